/* struct agent, and the functions that the files of this folder share. Each file calls only those
 * below it:
 *
 *     agent.c          assembles the parts, and reacts to events
 *     agent_stop.c     stops or retires the agent
 *     agent_loop.c     follows changes of the host
 *     standalone.c     reads the configuration from a folder instead of a server
 *     agent_commit.c   applies commits
 *     agent_host.c     describes this host to the compiler, and applies capture rules and names
 */
#pragma once

#include "cmd/agent/access_log.h"
#include "cmd/agent/host/host_addresses.h"
#include "cmd/agent/host/host_changes.h"
#include "cmd/agent/host/main_address.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/ports/app_ports.h"
#include "cmd/agent/ports/director.h"
#include "cmd/agent/ports/loopback_apps.h"
#include "cmd/agent/state/concurrency.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/hash.h"

enum { NOTE_SIGNAL = 1, NOTE_SAVE = 2, NOTE_LISTINGS = 4, NOTE_DRAIN = 8, NOTE_CAPTURE = 16 };

struct agent {
    struct agent_state state;
    struct agent_parts parts;

    /* Parts that the pages do not report on. */
    struct problem *not_built;
    struct concurrency concurrency;
    struct issuers *issuers;
    struct programs *programs;
    struct app_ports app_ports;
    struct loopback_apps loopback_apps;
    struct host_loop *host_loop;
    struct host_changes changes;
    struct host_addresses addresses;
    struct main_address main_address;
    struct problem *lost_address;
    struct director director;
    struct endpoint_names *endpoint_names;
    struct former_addresses *former_addresses; /* NULL if standalone */
    struct standalone *standalone;             /* NULL: a member of a mesh */
    struct direct *direct; /* connections that bypass the agent; NULL: not known */
    struct reversed_flows *reversed_flows;
    struct backstop *backstop; /* NULL: capture is off */
    struct problem *backstop_problem, *guard_problem;
    int64_t first_plan_ms; /* 0: none has been stored for the next boot */
    int64_t guard_due_ms;  /* when to store an unchanged plan again; 0: never */
    struct report *report;
    struct handover *handover;
    struct access_log_file access_log;

    struct task task;
    struct timer save_timer, drain_timer, listings_timer;
    struct watch signals;
    struct watch capture_watch;                 /* of a plan under way; fd -1: none */
    uint8_t capture_digest[HASH_BYTES];         /* of the last plan */
    struct problem *pairs_problem;              /* the plan lacks some addresses */
    uint8_t warned[HASH_BYTES];                 /* of the warnings that were logged last */
    int64_t idle_checked_ms;                    /* when subscriptions were checked for use */
    int64_t drain_until_ms;                     /* 0: not stopping */
    struct arena services_arena;                /* holds `local` of the state */
    struct arena self_arena, former_self_arena; /* `self` and `excluded`, now and before */
    char *identity;          /* of callers that belong to no service; NULL if standalone */
    uint64_t last_documents; /* their digest at the last load or attempt to save */
    bool has_save_failed;
    bool has_had_rules;   /* a plan of this process has been in force */
    bool has_restarted;   /* it began with a stored configuration */
    bool is_save_awaited; /* by the acknowledgement of a revision, or by a command */
    bool catalog_is_old;  /* endpoints or the fallback have changed since it was read */
};

/* ---- agent_commit.c ---- */

/* Compile a catalog and apply it. On success the agent owns `c`. */
int agent_commit_catalog(struct agent *a, struct catalog *c, struct findings *f);
/* Report readiness once traffic is captured. If the rules are refused, that is logged, and the
 * agent serves anyway. */
void agent_note_ready(struct agent *a);
void agent_close_modules(struct agent *a, enum module_stage stage);
/* Pass the listings of `held` to the DNS server and the modules. */
void agent_follow_listings(struct agent *a);
/* Read the catalog again if it is old, and discard the findings. */
void agent_read_catalog_again(struct agent *a);
void agent_review_former_addresses(struct agent *a);
/* Follow the containers of this host, the ports that are published to them, and the services
 * that modules add. */
void agent_apply_containers(struct agent *a);
/* Apply a commit that changes only endpoints, without compiling. Returns -1, and does nothing, for
 * any other commit. */
int agent_commit_endpoints(struct agent *a, struct resources *r, struct str epoch,
                           uint64_t revision);
/* Bring all parts up to date after a change to the services or addresses of this host.
 * `is_offer_new` is false if the registration, health checks and certificates stay the same. */
void agent_apply_services(struct agent *a, bool is_offer_new);
int agent_compile_commit(struct agent *a, struct resources *r, struct str epoch, uint64_t revision,
                         struct findings *f);
bool agent_is_in_force(const struct agent *a);
void agent_compile_again(struct agent *a);
/* Apply the new addresses of an endpoint that has a DNS name. */
void agent_take_addresses(void *arg, struct str name);
void agent_drop_idle_subscriptions(struct agent *a);
/* Rules of the reserve that cannot be compiled must not stand in the way of later changes. */
void agent_apply_fallback(struct agent *a);
/* Callbacks of the link, of the parts and of the proxy. */
int agent_take_commit(struct agent *a, struct resources *r, struct str epoch, uint64_t revision,
                      struct findings *f);
void agent_request_service(struct agent *a, struct str key);
void agent_acknowledge(struct agent *a);
void agent_need_service(void *arg, struct str key);
void agent_need_name(void *arg, struct str name);
void agent_need_keys(void *arg, struct str source);
void agent_give_addresses(void *arg, struct str name, const struct addr *addrs, size_t count);

/* ---- agent_loop.c ---- */

void agent_loop_init(struct agent *a); /* before the parts first read the host */
void agent_loop_start(struct agent *a);
void agent_loop_stop(struct agent *a);
void agent_loop_done(struct agent *a);
/* With capture: follow routing and the firewall too. The facts live until agent_loop_done. */
const struct firewall_facts *agent_loop_watch_kernel(struct agent *a);

/* ---- agent_stop.c ---- */

/* Begin to drain and stop. A second call stops at once. */
void agent_stop(struct agent *a);
/* Advance the drain; the drain timer calls this. */
void agent_drain(struct agent *a);
/* These three are callbacks of struct handover_hooks. */
void agent_retire(struct agent *a, bool is_captured);
void agent_end_soon(struct agent *a);
void agent_resume(struct agent *a);

/* ---- agent_host.c ---- */

/* Fill state.self from `local`, without the services that cannot be offered. */
void agent_build_self(struct agent *a, const struct local_set *local, struct arena *arena);
void agent_rebuild_self(struct agent *a);
/* Give the services the addresses at which their applications listen. Returns true if one has
 * changed; the loop then registers the services again. */
bool agent_find_applications(struct agent *a);
/* Read services.d into a fresh arena. After a failure the services in force stay. */
int agent_read_services(struct agent *a, struct err *err);
/* Let the modules add their services to those of the files anew. */
void agent_add_services(struct agent *a);
/* Bring the services that follow those of the files up to date. True: they have changed. */
bool agent_update_services(struct agent *a);
int agent_init_self(struct agent *a, struct err *err);
/* Update the addresses that other hosts can dial, also the main one. True: they have changed. */
bool agent_find_addresses(struct agent *a, bool has_network_changed);
/* Set the namespace and identity of callers that belong to no service. */
void agent_name_callers(struct agent *a);
/* Watch for the end of a plan under way. Each call into capture may change its descriptor. */
void agent_watch_capture(struct agent *a);
void agent_unwatch_capture(struct agent *a);
/* Install the capture rules even if the plan is the same: another program may have changed them. */
int agent_apply_capture(struct agent *a, struct err *err);
/* Install the capture rules if the plan has changed. A failure is logged. */
void agent_refresh_capture(struct agent *a);
/* May the plan, or what is stored of it, have changed with time alone? */
bool agent_is_capture_due(const struct agent *a);
/* Apply a new snapshot to capture and names. A failure does not reject the commit: the proxy
 * serves, and the periodic check tries again. */
void agent_apply_host(struct agent *a);

/* ---- standalone.c ---- */

/* Derive the identity of the host from the certificates in the folder. */
struct standalone *standalone_new(struct agent *a, struct err *err);
/* Load the folder for the first time, and watch it for changes. */
int standalone_start(struct standalone *s, struct err *err);
/* Load the folder again. A failure is left in state.standalone_problem. */
void standalone_reload(struct standalone *s);
void standalone_free(struct standalone *s);
