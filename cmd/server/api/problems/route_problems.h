/* Routes that were sound when they were applied, and that a later registration has broken. */
#pragma once

struct catalog;
struct problems;

void route_problems(const struct catalog *c, struct problems *p);
