/* The hooks by which a module brings kinds of documents, and takes part in their analysis and
 * compilation.
 *
 * Flow:    the server, the agent and the command line call the same hooks. Without its module a
 *          kind is unknown, so a stored document of it cannot be read, which stops publication.
 * Threads: the hooks keep no state, and are called on any thread.
 */
#pragma once

#include "mesh/kinds/kinds.h"

struct compiler;
struct derivation;
struct derivation_hooks;
struct lasting_check;
struct listener;
struct local_service;
struct request_sets;
struct workload_query;
struct world;

/* Each hook may be NULL. */
struct document_module {
    const struct kind *kinds;
    size_t kind_count;
    /* The annotations that it reads, and then NULL. Validation reports those that resemble one. */
    const char *const *annotations;
    /* Those that an editor of some namespaces may set, with blanks between them. */
    const char *editors_annotations;
    /* How it derives the core's documents from its own. Only one module can have these. */
    const struct derivation_hooks *derivation;

    /* The analysis calls this for each document of any kind, after the core's checks. */
    void (*check)(struct world *w, const struct check *c, const struct object *o);
    /* It calls this last for a change without errors, which is then in the index. `before` is the
     * derivation without the change. */
    void (*check_change)(struct world *w, const struct derivation *before, struct findings *f);
    /* It calls this for a protection whose selector, at `at`, matches no workload. Returns true if
     * the module has reported why. */
    bool (*check_selector)(struct world *w, const struct check *c, const struct workload_query *q,
                           const struct node *at);
    /* It runs these again on stored documents (mesh/analysis/parts.h). */
    const struct lasting_check *lasting_checks;
    size_t lasting_check_count;

    /* The compiler calls this when it has the documents. If the result is not NULL, it passes that
     * to the next two, which are then required. */
    void *(*compile_begin)(struct compiler *b);
    /* It calls this for each listener. `s` is the service or gateway that the listener works for,
     * or NULL for callers that are no service. */
    void (*compile_listener)(void *state, struct compiler *b, const struct local_service *s,
                             struct listener *l);
    void (*compile_end)(void *state);
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct document_module *const document_modules[];

/* What the core asks a kind that adds a filter to the workloads that it selects. All are required.
 */
struct filter_hooks {
    /* The catalog and the views ask this to find the hosts that get the document. */
    const struct policy_target *(*target)(const struct object *o);
    /* A view asks for the Credential that goes with the document; empty: none. */
    struct str (*credential)(const struct object *o);
    /* A view asks for the spec that a host without a grant gets, or NULL if it has no secret. */
    void *(*without_secrets)(const struct object *o, struct arena *a);
    /* protection_is_in() asks whether the filter may refuse calls. */
    bool (*may_refuse)(const struct object *o);
    /* The agent asks the rest when it decides which ports to close. Does the filter also refuse
     * calls when it fails? This may be slow. */
    bool (*guards)(const struct object *o);
    bool (*needs_http)(const struct object *o);
    bool (*runs_at)(const struct object *o, uint16_t inbound_port);
};

enum route_role { ROUTE_PARENT, ROUTE_BACKEND, ROUTE_MIRROR };

/* What a route attaches to, or leads to. */
struct route_reference {
    enum route_role role;
    struct str kind; /* Gateway, Service, ServiceEntry, or Hostname, whose `name` is a host */
    struct str ns, name;
    const struct route_reference *next;
};

/* What the core asks a kind of routes, from which VirtualServices are derived. */
struct route_hooks {
    /* The server asks for the hosts that a route names, to describe a service and to keep apart the
     * teams that share a host. Returns their number. */
    size_t (*hosts)(const struct object *o, const struct str **out);
    /* The server and the analysis ask this to find the routes of a service or gateway. */
    const struct route_reference *(*references)(const struct object *o, struct arena *a);
    /* request_sets_add() calls this. It is NULL for routes of connections. */
    void (*add_requests)(struct request_sets *all, const struct object *o);
    /* The analysis calls this for each stored route when a change takes a host away. */
    void (*check_backends)(struct world *w, const struct check *c, const struct object *o);
};
