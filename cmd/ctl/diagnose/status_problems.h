/* What is wrong with a server and its hosts, for weft status, each with its remedy.
 *
 * Ownership: everything is in the arena, or points into the response of /v1/status.
 */
#pragma once

#include "cmd/common/host_verdict.h"

struct trouble {
    struct str cause, remedy; /* one line each, not yet escaped */
    bool is_sentence;         /* the remedy is a whole sentence, which has the cause too */
    struct trouble *next;
};

struct troubles {
    size_t active, troubled;           /* hosts */
    size_t away, awaited, only_behind; /* of the troubled ones */
    bool is_server_well;
    struct trouble *first;
    size_t hosts_left_out;
};

bool status_host_has_reason(const struct node *host, enum host_reason reason);
/* Find the troubles in a response of /v1/status, with those of at most `room` hosts. */
struct troubles status_troubles(struct arena *a, const struct node *status, size_t room);
/* Print the list under a heading, if it has anything but `shown`, which may be NULL. */
void status_print_troubles(const struct troubles *t, const struct trouble *shown);
/* Say in a few words what the code of a problem means. */
struct str status_problem_meaning(struct arena *a, struct str code);
