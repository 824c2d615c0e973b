/* The hooks by which a module takes part in the agent. Each may be NULL, except `open` and `close`.
 *
 * Flow:      the core calls a hook of all open modules, in the order of cmd/modules/table.h. Hooks
 *            without `self` also run in commands, where no module is open.
 * Ownership: `self` is what `open` has returned.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct agent_parts;
struct agent_settings;
struct check_adapter;
struct dns_zone;
struct endpoint_set;
struct findings;
struct json_writer;
struct local_service;
struct local_set;
struct loop;
struct message;
struct page;
struct problems;
struct schema;
struct settings_section;

/* When a module opens. The last two close again when a successor serves. */
enum module_stage {
    MODULE_WITH_AGENT,  /* before services.d is read, and before the proxy exists */
    MODULE_WITH_HEALTH, /* after health checks and drains, and before the first snapshot */
    MODULE_WITH_LINK    /* after the saved configuration and the link; never if standalone */
};

enum module_event {
    MODULE_STARTED,      /* agent.c: the link and all modules are open; never if standalone */
    MODULE_SESSION,      /* announce.c: a new session has sent its hello */
    MODULE_SNAPSHOT,     /* agent_commit.c: a new one is in force */
    MODULE_ENDPOINTS,    /* endpoints.c: the calls of set_endpoints for one change have ended */
    MODULE_LISTINGS,     /* agent_commit.c: state.listings has changed */
    MODULE_SERVICES,     /* agent_commit.c: state.self has changed, even if nothing was compiled */
    MODULE_OFFER,        /* the services, or their health or drains, are about to be registered */
    MODULE_CALLERS_KNOW, /* agent.c: uplink.offers_known has grown */
    MODULE_CERTS,        /* agent.c: a certificate, or the keys for JWTs, have changed */
    MODULE_ADDRESS,      /* agent_host.c: the host has another main address */
    MODULE_PERIOD,       /* agent_loop.c: every five seconds */
    MODULE_FLUSH,        /* agent_loop.c: a command waits, so do now what would wait for a timer */
    MODULE_TAKE_OVER,    /* agent.c: a predecessor has ended its writes to the state folder */
    MODULE_STOP,         /* agent_stop.c: the agent begins to drain, and has no successor */
    MODULE_RETIRE        /* agent_stop.c: a successor serves; health checks and the link end next */
};

/* What a module does to an instance. Each value includes those before it. */
enum instance_effect {
    EFFECT_NONE,
    EFFECT_SETS_ASIDE,  /* callers use it only as a last resort */
    EFFECT_RESTARTS,    /* so it may fail its check */
    EFFECT_HIDES_HEALTH /* from callers, whose calls are held */
};

struct agent_module {
    enum module_stage stage;
    bool needs_server; /* a standalone agent does not open it */
    /* agent.c, at its stage. NULL stops the agent. */
    void *(*open)(struct agent_parts *a, struct err *err);
    /* agent.c, in reverse order, while health checks, drains and the link still exist. */
    void (*close)(void *self);
    /* Each event names its caller. */
    void (*on_event)(void *self, enum module_event event);

    /* settings.c reads these keys of agent.ini; agent_module_settings() returns their values. */
    const struct schema *settings;
    /* settings.c, after that. It may also set the members of `s` that are marked for modules. */
    int (*check_settings)(struct agent_settings *s, struct err *err);
    /* services.c, for each service, which it has read from the section `at`. */
    void (*check_service)(const struct agent_settings *settings, const struct local_set *before,
                          const struct local_service *s, struct str file,
                          const struct settings_section *at, struct findings *f);

    /* agent_host.c, after a reload and at each look at the host: append services to state.local.
     * With `is_new` those before have changed, and the module's own are gone. Return true if
     * `local` has changed; it must then end with the module's services. */
    bool (*add_services)(void *self, bool is_new);
    /* health.c and announce.c, whenever they judge an instance. The greatest effect counts. */
    enum instance_effect (*effect)(const void *self, const struct local_service *s);
    /* drains.c, for `weft undrain`: end the effects that would last. An empty name stands for all
     * services. Return true if there was one. */
    bool (*undrain)(void *self, struct str service);
    /* health.c uses the first for all its probes. */
    const struct check_adapter *checks;

    /* endpoints.c, for each cluster whose endpoints change without a new snapshot. */
    void (*set_endpoints)(void *self, struct endpoint_set *set);
    /* agent_commit.c, before it drops unused subscriptions: may calls bypass the proxy? */
    bool (*needs_subscriptions)(const void *self);
    /* certs.c, before it confirms a new authority: how long programs that have got certificates
     * from the module may go on using the former ones. */
    int64_t (*reread_ms)(const void *self);
    /* names.c asks the first module that has it, once. `loop` is that of the DNS server, which
     * owns the result. NULL: there is no zone. */
    struct dns_zone *(*open_zone)(const struct agent_settings *s, struct loop *loop);
    /* receive.c, for each message of the server that the core does not handle. */
    void (*receive)(void *self, const struct message *m);

    /* admin.c serves them, also while the module is closed. A row without a path ends them. */
    const struct page *pages;
    /* admin.c, for a page that a server asks for. False: the module has none of this name. */
    bool (*write_page)(void *self, struct str name, struct buf *out);
    /* admin.c: write members of /status. `self` is NULL while the module is closed. */
    void (*status)(const void *self, struct json_writer *w);
    /* admin.c: write members of a service in /status. `with_output`: secrets may be shown. */
    void (*describe_service)(const void *self, const struct local_service *s, bool with_output,
                             struct json_writer *w);
    /* agent.c: write members of the message that tells the server of this host's problems. */
    void (*describe_host)(const void *self, struct json_writer *w);
    /* host_problems.c, for /status, the metrics and the server. */
    void (*problems)(const void *self, struct problems *p);
    /* metrics_page.c, for each scrape, in the text format of Prometheus. */
    void (*metrics)(const void *self, struct buf *out);
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct agent_module *const agent_modules[];
