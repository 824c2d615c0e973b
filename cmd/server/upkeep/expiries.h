/* Everything in use that has an end, or that names a root or the addresses of servers.
 *
 * Flow:      expiry_sources.c has the table of sources, each of which lists its items. Status, the
 *            metric and the commands that would end an item all read that list, so a new kind needs
 *            only a row there. What is renewed by itself is listed too, and is announced only if
 *            the renewal is overdue.
 * Ownership: lists and texts live in the caller's arena.
 * Threads:   the server's loop.
 * Units:     *_ms wall clock milliseconds.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/os/problems.h"

#define EXPIRY_NO_END INT64_MAX

struct peer_server;
struct server_state;

struct expiry {
    const char *kind; /* with `name`, the labels of the metric; NULL: it has none */
    struct str name;
    struct str subject; /* "the join token 1a2b3c4d" */
    struct str remedy;
    int64_t end_ms;
    bool is_near;           /* its end is announced */
    const char *effect;     /* of its end, as a clause; may be NULL */
    enum problem_code code; /* PROBLEM_NOTE unless it is known to be in use */
    /* Of a token: */
    struct str address;  /* of the mesh, as it names it; empty if that is not recorded */
    int64_t created_ms;  /* 0: it is no token */
    const char *defect;  /* why it does not work now, as a predicate; NULL: no such reason */
    bool learns_address; /* its holder may have learned the present root and servers */
    struct expiry *next;
};

struct expiry_list {
    const struct server_state *server;
    struct arena *arena;
    int64_t now_ms;
    struct expiry *first, **end;
};

/* expiry_sources.c: list all, or only the mesh's own certificate authority. */
void expiry_list_init(struct expiry_list *l, const struct server_state *s, bool is_authority_only,
                      struct arena *a);
void expiry_list_add(struct expiry_list *l, const struct expiry *e); /* it is copied */

struct str expiry_time(struct arena *a, int64_t at_ms); /* for a sentence */

void expiries_problems(const struct server_state *s, struct problems *p);
void expiries_authority_problems(const struct server_state *s, struct problems *p);
void expiries_metric(const struct server_state *s, struct buf *out);

/* What a command would end. */
struct expiry_loss {
    struct str *sentences;
    size_t count;
    struct str in_use; /* one of them, about something that is known to be in use; may be empty */
};

/* The tokens that name no server but this one. */
struct expiry_loss expiries_of_removal(const struct server_state *s,
                                       const struct peer_server *leaving, struct arena *a);
/* The tokens that stop working when the rotation that is under way ends. */
struct expiry_loss expiries_of_rotation(const struct server_state *s, struct arena *a);
