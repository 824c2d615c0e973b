/* What the files explain*.c share. */
#pragma once

#include "cmd/server/explain/compiled_views.h"
#include "cmd/server/explain/explain.h"
#include "proxy/auth/authenticate.h"
#include "store/records/registry.h"

#define DESTINATIONS_MAX 8u

enum step_kind {
    STEP_CALLER,
    STEP_CLIENT,
    STEP_LISTENER,
    STEP_ADDRESS,
    STEP_HEADERS,
    STEP_ROUTE,
    STEP_FAULT,
    STEP_LIMIT,
    STEP_BALANCER,
    STEP_RETRIES,
    STEP_PROTOCOL,
    STEP_ENDPOINTS,
    STEP_TLS,
    STEP_MTLS,
    STEP_TOKEN,
    STEP_EXTENSION,
    STEP_POLICY,
    STEP_NO_MATCH,
    STEP_KINDS,
};

struct step {
    struct step *next;
    enum step_kind kind;
    struct str result;
    struct str public_result; /* for readers outside the namespace of `document` */
    uint64_t sum;        /* a hash of the result; of a list of endpoints, the sum of their hashes */
    struct str document; /* the deciding document as "KIND NS/NAME", or empty */
    unsigned rule;       /* from 1; 0 stands for the whole document */
    bool refuses;
    struct str closed_service; /* as NAMESPACE/NAME, if its ALLOW policies refuse a member */
};

struct explanation {
    struct server_state *server;
    const struct catalog *all;
    struct compiled_views *views; /* of `all` */
    struct arena *a;
    struct explain_query query;
    struct step *first, **end;
    bool is_refused;
    bool refuses_unknown; /* the caller may not call destinations without an entry */
    bool may_be_unknown;  /* if it may, a name that no service has needs no explanation */
    bool is_connection;   /* the call is known not to be HTTP */
    bool has_own_tls;     /* and begins with the TLS of its program */
    bool is_by_address;   /* only the called agent sees whether it is HTTP */
    bool is_tls_disabled; /* at the port that is called */
    bool is_recorded;     /* only the documents count, not which hosts are away at the moment */
    /* the caller */
    const struct registry_host *host;
    struct str agent_version; /* as in struct recorded_call */
    struct str service;       /* the key of the calling service; empty if the caller is a host */
    const struct host_view *view;
    struct addr source;           /* the address that the called host sees */
    const struct snapshot *rules; /* of the view: the rules that apply to the caller */
    struct str identity;          /* that the called host sees */
    struct addr forwarded_for;    /* the client of a gateway; family 0: none */
    bool is_client_unknown;       /* there is such a client, and its address is not known */
    enum handshake handshake;     /* of that client */
    bool lacks_name;              /* as in struct prediction */
    /* the called service */
    const struct service *to;
    uint16_t port;
    struct addr address;
    struct stream stream;                      /* holds the request */
    struct str destinations[DESTINATIONS_MAX]; /* the services that its routes lead to */
    size_t destination_count;
};

/* The call as the agent of one endpoint sees it. */
struct judged {
    struct connection_info client;
    struct identity peer;
    struct stream_info info;
    struct stream stream;
    struct authentication tokens;
    const struct policy_set *refusing_set;
    const struct authorization_rule *refusing_rule;
};

/* Set the view of the caller's host, which calls the service with this key or none. */
int explain_load_view(struct explanation *e, struct str service, struct err *err);
struct step *explain_add_step(struct explanation *e, enum step_kind kind, struct str result);
struct step *explain_refuse(struct explanation *e, enum step_kind kind, struct str result,
                            struct str document, unsigned rule);
/* A service that has callers of its own has rules of its own for them, too. */
void explain_find_rules(struct explanation *e);
/* Return the key of the service that has this name in the loaded view, or an empty text. */
struct str explain_resolve(struct explanation *e, struct str name);
/* Find the service by any name that the caller may use. The rules are compiled twice, first to
 * resolve the name. */
int explain_find_service(struct explanation *e, struct str name, struct err *err);
int explain_find_port(struct explanation *e, struct str text, struct err *err);
const struct listener *explain_find_listener(struct explanation *e);
int explain_make_request(struct explanation *e, struct str name, struct err *err);
/* Set x-forwarded-proto, as the first proxy does before it applies any rule. */
void explain_set_scheme(struct explanation *e, struct str scheme, bool is_client_believed);
/* How the caller sees a refusal: a request gets `status`, and a TCP connection has none. */
struct str explain_refusal(const struct explanation *e, const char *why, unsigned status);
/* Follow the routes of an outbound listener or a gateway. `info` has the request. */
void explain_routes(struct explanation *e, const struct listener *l, struct stream_info *info);
void explain_outbound(struct explanation *e, const struct listener *l);

/* ---- explain_headers.c ---- */

/* Put the headers of a query into the request, as a proxy would read them. */
int explain_read_headers(struct explanation *e, const struct node *headers, struct err *err);
/* Edit the request as a gateway does before any rule, and name the headers that it drops. */
void explain_edge_headers(struct explanation *e, const struct listener *l, const struct addr *from);
/* Name the route's limit on bodies. Returns false if the request's length exceeds it. */
bool explain_body(struct explanation *e, const struct route *r, const struct http_head *h);
/* Is the request redirected to HTTPS before any filter? */
bool explain_is_redirected_early(const struct listener *l, const struct stream_info *info);

/* ---- explain_judge.c ---- */

/* Returns false if the path is refused. */
bool explain_normalise(struct explanation *e, const struct snapshot *rules, enum listener_kind kind,
                       struct http_head *h);
/* Their code is not run here, so the result holds only if they let the call pass. */
void explain_extensions(struct explanation *e, const struct listener *l, bool is_http);
/* Name the limits that count the request. What they have left is not known here. */
void explain_limits(struct explanation *e, const struct listener *l,
                    const struct stream_info *info);
/* Run the authorizers, tokens and policies of a listener. The caller releases j->tokens. */
void explain_filters(struct explanation *e, const struct host_view *v,
                     const struct local_service *s, const struct listener *l, struct judged *j);
void explain_call(struct explanation *e, const struct registry_host *h, const struct endpoint *at,
                  bool is_mutual);

/* ---- explain_gateway.c ---- */

/* The server of a gateway in e->view that takes the request at this port, or NULL. */
const struct listener *explain_find_gateway(const struct explanation *e, uint16_t port);
/* A call of the client `from` that arrives at e->address. */
void explain_gateway(struct explanation *e, const struct listener *l, const struct addr *from);
