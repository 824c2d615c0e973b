/* The state that all parts of an agent share, and the way in which a part reaches the agent.
 *
 * Flow:      a part reads this state and reports changes with agent_notify(). agent.c decides which
 *            other parts follow.
 * Ownership: struct agent, which is private to cmd/agent, contains the state. It outlives every
 *            part. Only cmd/agent writes it, except where a member names another writer.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/config/module.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/config/settings.h"
#include "mesh/catalog/sync.h"
#include "mesh/os/inherit.h"
#include "mesh/os/loop.h"

struct agent;
struct coverage;
struct listings;
struct moves;
struct proxy;
struct reserve;
struct snapshot;
struct state_dir;
struct transition;
struct uplink;
struct withdrawals;

enum agent_event {
    AGENT_INPUTS_CHANGED,     /* an input of the compiler, such as the keys of an issuer */
    AGENT_FALLBACK_CHANGED,   /* the resources that are borrowed from the reserve */
    AGENT_REFUSALS_CHANGED,   /* the services that are refused, lack their rules or have retired */
    AGENT_CAPTURE_CHANGED,    /* an input of the capture rules, such as a bridge */
    AGENT_CONTAINERS_CHANGED, /* containers, or the ports that are published to them */
    AGENT_SOURCE_CHANGED,     /* what a module's add_services goes by */
    AGENT_OFFER_CHANGED,      /* the set of services that callers may use */
    AGENT_CALLERS_KNOW,       /* uplink.offers_known has grown */
    AGENT_STATUS_CHANGED,     /* a problem or the status line */
    AGENT_NAMESPACE_CHANGED,  /* that of callers that belong to no service */
    AGENT_CERTS_CHANGED,      /* the certificate of a service, or the keys for JWTs */
    AGENT_HOST_CERT_CHANGED,  /* the certificate with which the host connects to servers */
    AGENT_STATE_SAVED,        /* a file that draining predecessors read */
};

/* The steps of a drain, or of a deploy, at one port. */
enum port_step {
    PORT_DRAIN,
    PORT_COUNT,
    PORT_END,
    PORT_UNDRAIN,
    /* These two are repeated, and return 0 once the requests in progress have ended. */
    PORT_FINISH,  /* hold calls, except while a long request is in progress */
    PORT_HOLD,    /* hold calls, and wait for no long request */
    PORT_RELEASE, /* returns the milliseconds for which calls were held */
    PORT_STEPS
};

struct agent_hooks {
    unsigned (*step_predecessors)(struct agent *a, enum port_step step, uint16_t port);
    void (*end_named_in_predecessors)(struct agent *a, uint64_t key, bool ends_http);
    unsigned (*activity)(struct agent *a);
    bool (*is_alive)(struct agent *a);
    void (*notify)(struct agent *a, enum agent_event event);
    void (*subscribe)(struct agent *a, struct str service_key);
    void (*refresh_catalog)(struct agent *a);
    int (*reload)(struct agent *a, struct err *err);
    bool (*write_page)(struct agent *a, struct str name, struct buf *out); /* false: no such page */
};

/* What the agent has given up (confinement.h). A reason has ERR_NONE if it does not apply. */
struct agent_confinement {
    bool has_deputy;
    struct err keeps_admin; /* why it has not dropped CAP_NET_ADMIN */
    struct err no_filter;   /* why its system calls are not filtered */
};

#define AGENT_MODULES_MAX 15

struct module_slot {
    const struct agent_module *hooks;
    void *self; /* NULL while it is closed */
};

/* Run the next statement for each open module that has the hook. */
#define EACH_MODULE(m, state, hook)                                                                \
    for (const struct module_slot *m = (state)->modules; m->hooks; m++)                            \
        if (m->self && m->hooks->hook)

struct agent_state {
    struct agent *owner;
    const struct agent_hooks *hooks;
    struct loop *loop;
    int64_t started_ms;

    /* This host. */
    struct agent_settings settings;
    struct agent_confinement confinement;
    struct agent_member member;   /* link.c writes a new name */
    struct local_set local;       /* groups.c appends the services of groups */
    struct local_service *listed; /* registered, but without rules; a module writes it */
    size_t listed_count;
    struct map refused;              /* a set of "NS/NAME"; link.c writes the server's answer */
    bool is_shut_out;                /* ejected or removed, so all are refused; see coverage.h */
    struct self self;                /* the compiler's input: `local` without what is refused */
    struct capture_exclude excluded; /* by the settings, plus the users of direct gRPC */

    /* The configuration in force. */
    struct resources held;
    char *epoch;
    uint64_t revision;             /* link.c advances it if a revision changes nothing here */
    struct map subscriptions;      /* by service key; subscriptions.c writes it */
    struct catalog catalog;        /* of `held`, and of what is borrowed from the reserve */
    struct listings *listings;     /* of `held`, if the settings want them; NULL: it has none */
    struct reserve *reserve;       /* NULL: standalone */
    struct snapshot *snapshot;     /* NULL before the first commit */
    struct coverage *coverage;     /* the services whose rules `held` has; NULL: standalone */
    struct transition *transition; /* NULL: standalone */
    struct moves *moves;           /* cmd/agent/ports/moves.h */
    struct default_caller *default_caller; /* NULL: standalone */
    char reload_problem[ERR_TEXT_MAX];
    char unused_settings[ERR_TEXT_MAX];    /* keys of agent.ini that wait for a restart */
    char standalone_problem[ERR_TEXT_MAX]; /* of the last load of the standalone folder */

    struct state_dir *files;
    unsigned unreachable_changes; /* of the list that unreachable_file.c has saved */
    struct proxy *proxy;
    struct capture *capture;  /* NULL: capture is off */
    struct uplink *uplink;    /* set by link.c; NULL: standalone, starting or replaced */
    struct inherit inherited; /* the predecessor's sockets; each part removes its own */

    /* health.c sets these two. They are NULL in an agent that is starting or replaced. */
    struct readiness *readiness;
    struct withdrawals *withdrawals;

    struct module_slot modules[AGENT_MODULES_MAX + 1]; /* one without hooks ends them */
    struct map held_ports;     /* a set, by the bytes of a uint16_t; a module writes it */
    struct runtimes *runtimes; /* a module sets it; NULL: nothing lists the containers */

    bool is_ready;
    bool is_host_stopping; /* the host is shutting down */
    bool is_stopping;      /* nothing is redirected any more */
    bool is_draining;      /* no new connection is accepted either */
    bool is_replaced;      /* a successor serves, and owns the files, the rules and the session */
};

/* Report a change. The agent reacts before this returns, and may call the reporting part. */
void agent_notify(struct agent_state *a, enum agent_event event);

/* Return what the module's `open` has returned, or NULL while it is closed. */
void *agent_module_state(const struct agent_state *a, const struct agent_module *module);
void agent_tell_modules(const struct agent_state *a, enum module_event event);
enum instance_effect agent_effect_on(const struct agent_state *a, const struct local_service *s);

/* Ask the server for a service, unless the agent has done so before. */
void agent_subscribe(struct agent_state *a, struct str service_key);

/* Bring the workloads of `catalog` up to date; a commit of endpoints alone leaves them old. This
 * invalidates pointers into the catalog. */
void agent_refresh_catalog(struct agent_state *a);

/* The account as which a server on this host runs: the agent's, or for root that of its state. */
uint32_t agent_own_user(const struct agent_state *a);

/* Take a step in this process. PORT_COUNT returns the number of connections that are left. */
unsigned agent_step_own_port(const struct agent_state *a, enum port_step step, uint16_t port);
/* The same here and in the processes that this one has replaced, which keep their connections. */
unsigned agent_step_port(const struct agent_state *a, enum port_step step, uint16_t port);
/* Like proxy_end_named(), here and in those processes. */
void agent_end_named(const struct agent_state *a, uint64_t key, bool ends_http);

/* Return the set of enum activity of this process and of those that it has replaced. Each call
 * has the result of the look that the call before has begun. */
unsigned agent_activity(const struct agent_state *a);
/* Have the other threads answered since the last call? */
bool agent_is_alive(const struct agent_state *a);

/* Find a service of the catalog by its key. A packed one is unpacked into `arena`. */
const struct service *agent_find_service(const struct agent_state *a, struct str key,
                                         struct arena *arena);

/* Read services.d and access_log of agent.ini again, or the folder of a standalone agent. A failure
 * is logged and changes nothing. */
int agent_reload(struct agent_state *a, struct err *err);

/* Return why the last reload failed, or "". */
const char *agent_reload_problem(const struct agent_state *a);

/* Initialize `out` with the key of a service in `refused`. */
void agent_service_name(struct str ns, struct str name, struct buf *out);
bool agent_is_refused(const struct agent_state *a, const struct local_service *s);

/* Set the members `fqdn`, `key` and `identity` of a service. */
void agent_name_service(const struct agent_state *a, struct local_service *s, struct arena *arena);
/* Return the services of `local`, then those at former ports (transition.h), and then NULL. */
const struct local_service *agent_service_at(const struct agent_state *a, size_t index);

/* Has the service an application whose port is captured, on a host that captures? */
bool agent_captures_port(const struct local_service *s);
