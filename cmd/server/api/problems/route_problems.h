/* Routes that were sound when they were applied, and that a later registration has broken. */
#pragma once

struct catalog;
struct derivation;
struct problems;

void route_problems(const struct catalog *c, struct problems *p);
/* Routes that an earlier release has stored, and that repeat too much to be served. */
void route_problems_of_size(const struct derivation *d, struct problems *p);
