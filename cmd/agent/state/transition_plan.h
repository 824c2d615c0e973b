/* Decides what a host serves, from what it declares and what it has served so far. transition.h has
 * the rule. The function is pure, and its result points into its input.
 */
#pragma once

#include "mesh/schema/model.h"

struct declared_service {
    struct local_service service;
    struct str callers; /* its run_as, unit and containers, as one text */
    struct str file;
    bool is_in_file; /* any other only occupies its port */
    bool has_rules, has_certificate;
    bool is_blocked; /* its rules are not about to come: it is refused, or no server answers */
};

enum served_kind {
    SERVED_AS_DECLARED, /* but with its former labels while it lacks the rules for the new ones */
    SERVED_NOT_YET,     /* a new service that lacks its rules or its certificate */
    SERVED_FORMER_ACCOUNT,
    SERVED_FORMER_NAME, /* the service that had the port before */
    SERVED_FORMER_PORT, /* nothing is declared there any more */
};

struct served_service {
    enum served_kind kind;
    struct local_service service;
    struct str callers; /* those that were given its identity */
    struct str file;    /* that declared it; empty once it has given up its port */
    const struct declared_service *declared;  /* NULL for SERVED_FORMER_PORT */
    const struct declared_service *successor; /* of a former name or port; may be NULL */
    bool is_forwarded; /* a former port that leads to its successor, for hosts that are cut off */
    bool is_retiring;  /* what follows it is ready, so callers are told to leave it */
    uint64_t offer;    /* the registration that has told them; 0: none yet */
};

struct transition_facts {
    const struct declared_service *declared;
    size_t declared_count;
    const struct served_service *served; /* so far; only those whose rules are still known */
    size_t served_count;
    uint64_t known_offer;    /* the last registration that all connected callers follow */
    uint64_t complete_offer; /* the same if hosts that are cut off count too */
    size_t room;             /* for former names and ports, besides the declared services */
};

/* `out` has room for both lists of the facts. Returns its length; former ports come last. */
size_t transition_plan(const struct transition_facts *f, struct served_service *out);
bool transition_same_name(const struct local_service *a, const struct local_service *b);
