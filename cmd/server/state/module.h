/* The hooks by which a module takes part in the server. Each may be NULL.
 *
 * Flow:      the core calls a hook of all modules, in the order of cmd/modules/table.h. In `open`,
 *            a module may also add what any part can: jobs, watchers of the store, handlers of
 *            sessions, routes between servers, and `port` (api_call.h).
 * Ownership: a module keeps its state in what `open` returns, and finds it by server_module_state.
 * Threads:   the server's loop. The hooks for settings and keys also run in commands on its files.
 */
#pragma once

#include "cmd/server/state/state.h"

struct api;
struct api_call;
struct api_route;
struct change;
struct change_result;
struct confine_review;
struct expiry_list;
struct findings;
struct impact;
struct instance_choice;
struct json_writer;
struct key_row;
struct ledger_admission;
struct ledger_token;
struct map;
struct object;
struct problems;
struct registry_host;
struct serve_request;
struct settings_type;

struct server_event {
    enum {
        SERVER_BECAME_WRITER,     /* server_parts.c, before the jobs start */
        SERVER_DISCONNECTING,     /* server.c and server_parts.c: no host may stay, because `why` */
        SERVER_AUTHORITY_CHANGED, /* rotation.c, for a new issuer or new roots */
        SERVER_HOLD_CHANGED,      /* hold.c: the hold or the start has begun or ended */
        SERVER_STAMP_CHANGED,     /* hold.c, for an agreement or a revocation */
        SERVER_HOST_ADMITTED,     /* enrol.c: it has stored the `join` that `admit` has accepted */
        /* These have a `host_id`. */
        SERVER_HOST_CERTIFIED, /* enrol.c: it has a new certificate until `not_after_ms` */
        SERVER_HOST_REGRANTED, /* session_follow.c: what it may offer has changed */
        SERVER_HOST_EVICTED,   /* session.c: it may not stay without an agent, because `why` */
        SERVER_HOST_EJECTED,   /* ejections.c, on every server, when its agents are told */
    } type;
    struct str host_id;
    const char *why;
    int64_t not_after_ms;
    const struct node *join;
};

/* The steps of every change of documents, also of one that the server makes itself. */
enum server_change_step {
    SERVER_CHANGE_CONFINE, /* an editor of all namespaces makes it; an error refuses it */
    SERVER_CHANGE_CHECK,   /* the set is validated; an error among the findings refuses it */
    SERVER_CHANGE_WARN,    /* it has no error */
    SERVER_CHANGE_PREVIEW, /* its result says what it would do to each document */
    SERVER_CHANGE_PREPARE, /* it writes documents, and is about to be committed */
};

/* The steps of a change that a caller of the API has asked for. */
enum server_apply_step {
    SERVER_APPLY_READ,     /* the core has read its parameters */
    SERVER_APPLY_QUEUED,   /* its documents are read, and its impact is not examined yet */
    SERVER_APPLY_EXAMINED, /* the impact is known; warnings can still be added */
    SERVER_APPLY_DONE,     /* it has succeeded, and the response follows */
};

struct server_apply {
    enum server_apply_step step;
    struct api_call *call;
    struct change *change;
    const struct change_result *result;
    struct impact *impact;
    struct node *notes; /* a map in the arena of the call, for what a later step needs */
    struct err *err; /* only with SERVER_APPLY_READ, which alone may fail; the status is then 400 */
};

/* A request to join that has the token of an identity provider. */
struct server_join {
    struct serve_request *r;
    const struct node *body;
    struct arena *arena;
    struct ledger_admission *admission; /* the result */
    struct str *job;                    /* likewise, for the audit log */
};

struct server_module {
    /* ---- life ---- */

    /* server_parts.c calls it after the core's parts are open, and before the first publication
     * and the listeners. NULL stops the server. */
    void *(*open)(struct api *api, struct err *err);
    /* server_parts.c, in reverse order, after the sessions and the listeners have closed. */
    void (*close)(void *state);
    /* The event's type names the caller. A module with a state gets it only while it is open. */
    void (*on_event)(struct server_state *s, const struct server_event *e);
    /* api.c puts them before the routes of documents. A row without a method ends them. */
    const struct api_route *routes;

    /* ---- server.ini ---- */

    /* settings.c reads them beside [server]. A row without a name ends them. */
    const struct settings_type *sections;
    /* settings.c, with all sections of a file whose values are valid by their tables. */
    void (*check_settings)(struct settings_section *all, struct str file, struct findings *f);
    /* ownership.c, for the files that belong to the server's account. A path may be NULL. */
    void (*each_file)(const struct server_settings *s, void (*fn)(void *arg, const char *path),
                      void *arg);
    /* server.c, before it filters system calls. Without the launcher no program can be started. */
    bool (*runs_programs)(const struct server_settings *s);

    /* ---- status ---- */

    /* server_problems.c, for weft status and the metrics. `elsewhere` is as in listening.h. */
    void (*problems)(const struct api *api, const struct map *elsewhere, struct problems *p);
    /* api_status.c: write members of /v1/status. */
    void (*status)(const struct server_state *s, struct json_writer *w);
    /* control_metrics.c, for each scrape. */
    void (*metrics)(const struct server_state *s, struct buf *out);
    /* expiry_sources.c, whenever it lists what has an end. */
    void (*expiries)(struct expiry_list *l);
    /* api_host.c: write members of a host's object. */
    void (*describe_host)(const struct server_state *s, const struct registry_host *h,
                          struct json_writer *w);
    /* api_host.c, for a host whose only fault is that health checks fail. */
    bool (*may_restart)(const struct server_state *s, const struct registry_host *h);
    /* api_drain.c: add a sentence for each service whose callers would go on calling the chosen
     * instances. Commands ask again when the drain is done. */
    void (*warn_of_drain)(struct api_call *c, const struct instance_choice *choice,
                          struct node *list);

    /* ---- hosts without an agent: one module may keep them in `agentless` (state.h) ---- */

    /* The API, with a value of that map: write what session_json() would. */
    void (*describe_agentless)(const void *host, struct json_writer *w);
    /* rotation.c, likewise: does the host use only the present roots and issuer? */
    bool (*follows_authority)(const void *host);
    /* propagation.c: is a host about to get this publication? `late` gets one that lacks it. */
    bool (*awaits)(const struct server_state *s, uint64_t publication, struct str *late);
    /* api_host.c, after it has taken access from a host: write what that means for the others into
     * the response. `removed` is the host's name if it was removed, and else empty. */
    void (*warn_of_host)(struct api_call *c, struct str removed);
    /* api_host.c, for a sentence: name the proxies that the caller may see, or return NULL. */
    const char *(*name_proxies)(struct api_call *c);

    /* ---- documents ---- */

    /* change.c, at each step. Only SERVER_CHANGE_PREPARE may fail; it sets the result's `err`. */
    int (*on_change)(struct change *x, enum server_change_step step);
    /* api_change.c, at each step. */
    int (*on_apply)(const struct server_apply *q);
    /* confine.c, for each document that an editor of some namespaces writes or deletes: refuse with
     * review_refuse() what it may not do. Return true if editors may write this kind of the
     * module; without that answer they may not. */
    bool (*may_edit)(struct confine_review *r, bool is_deleted);
    /* confine_shares.c, for a stored route: review it as if it took all requests for the host. */
    void (*review_whole_host)(const struct confine_review *r, struct str host);
    /* api_model.c, for each document that it sends: return its `status`, or NULL. This may bring
     * the catalog up to date. `elsewhere` is as in listening.h. */
    struct node *(*document_status)(const struct api *api, const struct map *elsewhere,
                                    const struct object_meta *m, struct arena *a);

    /* ---- joins ---- */

    /* enrol.c asks the first module that has it; without one, the join is refused. Return 0 to
     * admit the host, or respond and return the status. */
    unsigned (*admit)(struct server_state *s, const struct server_join *join);
    /* reserved_names.c, for each document of a new revision: list the join tokens that would give
     * hosts what its rules give them, and return their number. */
    size_t (*join_rules)(const struct object *o, struct arena *a, struct ledger_token **out);

    /* ---- keys ---- */

    /* authority_row.c gives it a new passphrase, and daily_backup.c a backup when it changes. */
    const struct key_row *key_row;
    /* carry_over.c, in a restore: take what must outlast it from the replaced database. */
    int (*carry_over)(struct store *s, struct store *old, bool has_same_passphrase,
                      struct err *err);
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct server_module *const server_modules[];

/* Call a hook that returns nothing, in each module that has it. */
#define SERVER_MODULES_CALL(hook, ...)                                                             \
    do {                                                                                           \
        for (const struct server_module *const *each = server_modules; *each; each++) {            \
            if ((*each)->hook)                                                                     \
                (*each)->hook(__VA_ARGS__);                                                        \
        }                                                                                          \
    } while (0)

/* Assign to `answer` what a hook returns, in one module after the other, while it is 0 or NULL. */
#define SERVER_MODULES_ASK(answer, hook, ...)                                                      \
    do {                                                                                           \
        for (const struct server_module *const *each = server_modules; *each; each++) {            \
            if ((*each)->hook && !(answer))                                                        \
                (answer) = (*each)->hook(__VA_ARGS__);                                             \
        }                                                                                          \
    } while (0)

int server_modules_open(struct server_state *s, struct api *api, struct err *err) MUST_USE;
void server_modules_close(struct server_state *s); /* also if none or only some are open */
/* Return what the module's `open` has returned, or NULL while it is not open. */
void *server_module_state(const struct server_state *s, const struct server_module *m);
void server_modules_tell(struct server_state *s, const struct server_event *e);
int server_modules_change(struct change *x, enum server_change_step step);
