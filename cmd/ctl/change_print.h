/* What a change did or would do, for people. */
#pragma once

#include "cmd/ctl/change_flags.h"

/* The whole response to an apply, a deletion or a rollback. */
void change_print(const struct node *answer);
/* The part of it with the differences, and what they do to hosts, ports and calls. */
void change_print_preview(const struct node *answer);
/* The `diff` of each of its results, as a unified diff. Returns the number of documents. */
size_t change_print_diffs(const struct node *answer);
/* Its warnings, for documents that a command has made: the user knows no file and line of them. */
void change_print_warnings(const struct node *answer);
void change_print_order(const struct order *o); /* its response, as -o says */
/* Send the change, print its result, and wait. Returns an exit code. */
int order_submit(struct order *o);
