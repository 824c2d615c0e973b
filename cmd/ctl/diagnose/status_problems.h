/* The list of problems on the page of weft status. */
#pragma once

#include "cmd/common/troubles.h"

/* Like troubles_find(), with the proxies that the modules know. */
struct troubles status_troubles(struct arena *a, const struct node *status, size_t room);
/* Print the list under a heading, if it has anything but `shown`, which may be NULL. */
void status_print_troubles(const struct troubles *t, const struct trouble *shown);
