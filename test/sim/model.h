/* What the administrator has done so far, and what the manual promises each caller in that state.
 * It includes nothing of the product, and knows no time; judge.h decides when a promise is due. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum host_id { WEB1, WEB2, CLIENT, EDGE, CONTROL, OUTSIDE, HOSTS };
#define WEB_HOSTS 2 /* the first ones, which run the applications */

/* shop has a file in services.d, and may be renamed to store. wiki comes from `weft service add`.
 * db is a TCP service with an exclusive role. cart registers itself by Consul's API. */
enum service_id { SHOP, WIKI, DB, CART, STORE, SERVICES };
#define APPLICATIONS 4 /* the first ones */
#define PORTS        3 /* at which an application may run */

enum build {
    BUILD_GOOD,
    BUILD_BAD,     /* passes its check, and answers all else with 500 */
    BUILD_SICK,    /* fails its check too */
    BUILD_UNREADY, /* fails only its check */
    BUILD_NONE,    /* it does not run */
};

enum policy { ALLOW_ALL, ALLOW_CLIENT, ALLOW_GATEWAY, ALLOW_NOBODY };
enum fault { FAULT_NONE, FAULT_DOWN, FAULT_PAUSED, FAULT_CUT_OFF };

struct program {
    enum build build;
    enum service_id left_by; /* at a former port */
    bool is_unread;          /* its port has been in services.d only while the agent was down */
};

struct instance {
    bool is_registered, is_drained, is_standby, has_failed_deploy;
    enum service_id service;
    unsigned port; /* index of `programs` */
    struct program programs[PORTS];
};

struct model {
    struct instance instances[WEB_HOSTS][APPLICATIONS];
    struct {
        bool is_strict, had_policy, has_site, had_site, uses_unhealthy;
        enum policy policy;
    } services[SERVICES];
    /* The database that must have the role even if the other claims it, or NULL. */
    const struct instance *promoted;
    bool is_strict, has_alias;
    bool has_renamed_in_fault; /* so an agent may not have compared the two names yet */
    enum fault faults[HOSTS];
    bool is_ejected[HOSTS];
    /* The server lacks documents, and those above are the ones that the hosts keep. */
    bool is_behind, needs_agreement;
    bool lacks_rules[HOSTS];
};

enum caller {
    CALLER_CLIENT,   /* on its host, by the service's name */
    CALLER_VISITOR,  /* from outside, through the gateway */
    CALLER_CONSUL,   /* asks the client's agent for the passing instances */
    CALLER_STRANGER, /* from outside, at the port of a program */
};

struct route {
    enum caller caller;
    enum service_id service; /* of a stranger: the application */
    enum host_id host;       /* only of a stranger, like `port` */
    unsigned port;
};

enum outcome { OUTCOME_UNUSED, OUTCOME_ANY, OUTCOME_SERVED, OUTCOME_REFUSED };

struct promise {
    enum outcome outcome;
    /* The kinds of findings if a call or a stream breaks it. */
    const char *by_call, *by_stream;
};

extern const char *const host_names[HOSTS + 1], *const service_names[SERVICES + 1];

enum service_id model_application(enum service_id service);
uint16_t model_port(enum service_id service, unsigned index);
bool model_is_guarded(const struct model *m, enum service_id service);
/* Does a rename lose a policy, so that the agent closes the port? */
bool model_loses_policy(const struct model *m, enum service_id from, enum service_id to);
/* Does the service's policy admit the client, or the gateway of a visitor? */
bool model_allows(const struct model *m, enum caller caller, enum service_id service);
struct promise model_promise(const struct model *m, const struct route *r);
void model_take_documents(struct model *to, const struct model *from);
bool model_has_documents(const struct model *m, const struct model *of);
/* Would the documents of `m` let in a caller whom those of `than` refuse? */
bool model_admits_more(const struct model *m, const struct model *than);
bool model_has_fault(const struct model *m);
/* Do two databases run as primaries, of which either may have the role? */
bool model_has_rivals(const struct model *m);
/* Is this a primary that must get no calls? */
bool model_is_stale(const struct model *m, const struct instance *x);
/* The kind of finding if `weft status` says OK in a quiet mesh even without calls, or NULL. */
const char *model_find_problem(const struct model *m);
/* While other instances serve, that is only a note for the time of a restart. */
bool model_has_failed_check(const struct model *m);
