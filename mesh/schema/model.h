/* The catalog: what one agent may see, in plain structs, and what the server makes from documents
 * and registrations. Compile reads it; sync carries it as JSON resources.
 *
 * Keys: a service is "NAMESPACE/FQDN"; reviews in default is
 * "default/reviews.default.svc.cluster.local".
 * Ownership: everything lives in the catalog's arena.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/multimap.h"
#include "mesh/format/node.h"
#include "mesh/schema/caller_key.h"

struct object; /* mesh/document/decode.h: a decoded document */
struct health_check;

/* Says which network a workload is in. Hosts of different networks may have no route to each other. */
#define NETWORK_LABEL "topology.istio.io/network"
/* Of a gateway: hosts of its network come to others through it. */
#define RELAY_LABEL "weft/relay"
/* Of a service that has callers of its own on its host (caller_key.h): so the server knows, too. */
#define CALLERS_LABEL "weft/callers"
/* "true": callers that no service names call as this service. "false": they never do. */
#define DEFAULT_CALLER_LABEL "weft/default-caller"
/* Set while a service changes its account: callers accept the identity of this one too. */
#define FORMER_ACCOUNT_LABEL "weft/former-account"
/* Each gateway has this label. By default its value is the gateway's name; targetRefs match it. */
#define GATEWAY_NAME_LABEL "gateway.networking.k8s.io/gateway-name"

/* Of a Service, a ServiceEntry or a registration: the name of the cookie, or of the header, that
 * keeps a client with its endpoint. */
#define SESSION_COOKIE_LABEL "istio.io/persistent-session"
#define SESSION_HEADER_LABEL "istio.io/persistent-session-header"

struct label {
    struct str key, value;
};

struct labels {
    struct label *items;
    size_t count;
};

struct service_port {
    uint16_t number;      /* what clients address */
    uint16_t target_port; /* default on the endpoint */
    struct str name;      /* "http", unique within the service */
    struct str protocol;  /* Istio's word, upper case: HTTP, TCP, GRPC, ...; empty: sniffed */
    bool is_plain;        /* of a workload: its PeerAuthentication disables mTLS on this port */
    bool is_anothers;     /* of a workload: another one of its host has that port; clients must not come here for it */
    bool is_strict;       /* of a workload: its PeerAuthentication takes nothing but mTLS on this port; by catalog_build, else false */
};

/* An address of an instance, and the port of its service that it stands for. */
struct routed_address {
    struct addr at;
    struct str network; /* of the instance, or empty */
    uint16_t port;
};

/* One whose instance has been removed, and that programs of this host still dial. */
struct former_address {
    struct routed_address from;
    const struct former_address *next; /* of the same service */
};

/* A name, its ports and its virtual addresses. */
struct service {
    struct str key, ns, name, fqdn; /* name: short; for a ServiceEntry host it is the host itself */
    struct addr vip4, vip6;         /* family 0 if there is none */
    struct addr *addresses; /* further addresses to capture (ServiceEntry addresses); port 0 */
    size_t address_count;
    struct cidr *blocks; /* the same, of more than one address */
    size_t block_count;
    struct service_port *ports;
    size_t port_count;
    bool is_external;     /* MESH_EXTERNAL: no mesh identity, no auto mTLS */
    bool is_original_dst; /* resolution NONE: dial where the client was going */
    bool is_named;        /* resolution DYNAMIC_DNS: dial the host that the client names */
    bool yields_name;     /* NAME.mesh means it only in its own namespace */
    bool routes_by_address; /* calls to the addresses of its instances are routed (by_address.h); by catalog_build, else false */
    struct routed_address *routed; /* those addresses, in order */
    size_t routed_count;
    struct str monitors;  /* as in MONITORS_ANNOTATION */
    struct str sans;      /* subjectAltNames, space-separated */
    struct str session_cookie, session_header; /* by their labels; or empty */
    struct str export_to; /* space-separated as in the document; empty is "*" */
    int64_t since_s;      /* creation of its ServiceEntry, 1 if unknown; 0: registered, or a Service */
    struct workload **workloads; /* where it runs; by catalog_build, else none */
    size_t workload_count;
    bool has_networks; /* some of them say theirs; likewise */
    bool has_private_workloads; /* some of them have an `export_to`; likewise */
    struct service *same_name; /* the next one of this fqdn; by catalog_build, else NULL */
    struct workload *listed;   /* instances that are only listed, by their `next`; by catalog_build, else NULL */
    struct str members;        /* the resource "members/KEY" (sync.h); by catalog_build, else empty */
    uint64_t digest;           /* of the resource that an agent has read it from; else 0 */
};

/* Is it the host of a ServiceEntry that has neither a virtual address nor `addresses`? */
static inline bool service_has_no_address(const struct service *s)
{
    return s->address_count + s->block_count == 0 &&
           (s->is_original_dst || (!s->is_named && str_starts(s->fqdn, STR("*"))));
}

/* Where other networks come in: a server of AUTO_PASSTHROUGH. */
struct network_gateway {
    struct str network;
    struct str locality; /* that callers take it to be in; empty: that of the workloads behind it */
    struct addr at;      /* for other networks */
    struct str dns_name; /* if `at` has only a port: agents look this up */
    struct addr own_at;  /* for its own */
    bool is_relay;       /* hosts of its network come to others through it */
    bool is_last_resort; /* its host may be gone */
    bool is_refusing;    /* it tries other instances when one refuses, and refuses only if all do */
};

/* One place where a service runs. */
struct workload {
    struct str service; /* key */
    struct str name;    /* workload name for metrics */
    struct str ns, account;
    struct str host_id, host;   /* empty for static ones */
    struct addr address;        /* port 0; family 0: agents look `dns_name` up, or only a gateway leads there */
    struct str dns_name;
    struct str network;         /* empty: everybody's */
    bool is_gateway;            /* `address` is that of a gateway of `network`, which stands for workloads behind it */
    bool is_relayed;            /* or of one of the caller's own network, which passes on to `network` */
    bool is_foreign;            /* dialled directly, although `network` is not the caller's */
    struct str socket;          /* "/path" or "@name" of a unix socket on the caller's host; `address` stands for it */
    bool uses_first_address;    /* of those that nameservers say, not all of them */
    struct service_port *ports; /* by name: target_port is where it listens; number 0 */
    size_t port_count;
    struct labels labels;
    struct str identity; /* SPIFFE URI, empty if it has none */
    bool is_mesh;        /* an agent with mTLS stands there */
    bool is_member;      /* and answers mTLS from callers that dial an address of the host; by catalog_build, else false */
    struct addr *other_addresses; /* of the host, port 0; by catalog_build, else none */
    size_t other_address_count;
    uint32_t weight;
    struct str locality;
    bool is_last_resort; /* used only while no other one of the service can be: its host may be gone */
    bool is_deploying;   /* it is a last resort only because of a deploy */
    int64_t marked_until_ms;  /* wall time until which the servers mark it as failing; else 0 */
    uint64_t role_term;       /* as in struct registered */
    uint16_t registered_port; /* by catalog_build, else 0 */
    struct str export_to; /* of its ServiceEntry, if that differs from the service's; by catalog_build, else empty */
    struct str withdrawn; /* why callers do not use it, as its agent says; empty: they may */
    uint16_t refusing_port; /* where its agent refuses calls to this service until it serves again; or 0 */
    struct str instance, consul; /* as in struct local_service; by catalog_build, else empty */
    struct workload *next;
    uint64_t digest;      /* of the resource that an agent has read it from; else 0 */
};

/* What a gateway does with headers that have '_' in their name. */
enum underscores { UNDERSCORES_UNSET, UNDERSCORES_DROPPED, UNDERSCORES_PASSED };

/* A service that runs on this very host behind this agent: compile's "self". A new member that views
 * or listeners depend on belongs in model_service_digest(). */
struct local_service {
    struct str key, ns, name, fqdn, account, identity;
    struct str instance;   /* where several of the service are on this host; empty: there is one */
    uint16_t port;         /* what peers dial: the application's, captured; or that of `listen` */
    uint16_t service_port; /* what clients address */
    struct addr listen;    /* the agent listens here itself, nothing is captured; family 0: captured */
    struct str protocol;   /* as service_port.protocol */
    struct addr
        app; /* where to reach the application: address (127.0.0.1 or the host's) and port */
    uint16_t metrics_port; /* where the application shows metrics of its own, and the page; 0: it has none */
    struct str metrics_path;
    struct labels labels;
    struct labels ungranted; /* those that give it nothing (mesh/catalog/entitlement.h) */
    struct labels namespace_only; /* those of `ungranted` that count for documents of its own namespace */
    struct str locality; /* region/zone/subzone, or empty */
    uint32_t weight;     /* among the endpoints of the service; 0: not set, which is 1 */
    const struct health_check *check; /* NULL: none */
    struct str withdrawn; /* why callers shall not use it: it is unhealthy, or drained; empty: they may */
    struct str consul; /* how it was registered by Consul's API, as JSON (mesh/catalog/listing.h); or empty */
    struct str listed; /* why such a one is only listed, and has `is_gateway`; known only to its host */
    const struct local_service *successor; /* it is taking this one's place, and its policies apply too; or NULL */
    uint16_t former_port; /* of a successor: the port at which its policies apply as at its own; else 0 */
    bool keeps_private;   /* in a registration: it is on loopback, and its agent knows private_loopback */
    bool finds_address;   /* no setting says where the application is; known only to its host */
    bool is_gateway; /* no application: labels select Gateways, port is 0. With `calls`: a program that serves nothing */
    bool yields_name; /* of a registered name: as in struct service */
    bool lacks_rules; /* the catalog may lack policies that select it, so it serves nobody */
    bool is_refusing;  /* it is withdrawn or claims an exclusive role, and its agent refuses calls to its name while it does not serve; of a gateway: as in struct network_gateway */
    bool is_deploying; /* a deploy replaces its program, or has failed: callers use it as a last resort */
    bool is_tentative; /* its port is left alone until a server accepts it; known only to its host */
    bool takes_proxy_header; /* a gateway behind a balancer that says so where connections come from */
    enum underscores underscores;
    bool is_member; /* the agent answers mTLS there: it has the certificate, and connections to the port come to it */
    struct addr *other_addresses; /* of the host, port 0, where it does so too */
    size_t other_address_count;
    struct caller_key calls; /* which callers of the host speak as this service */
    bool connects; /* these call by gRPC without the agent, with certificates of their own (cmd/modules/grpc/agent/xds.c) */
    bool has_workload_api; /* their user may use it (cmd/modules/workload/agent/workload_api.h) */
    struct labels jwts;    /* names and audiences of that user's JWTs (cmd/modules/workload/agent/jwts.h) */
};

/* What this agent opens for callers of this host, where nothing is redirected. */
struct local_listener {
    struct str name;
    struct addr bind;
    struct str service; /* as VirtualServices name a host; empty: HTTP, by the Host header */
    uint16_t port;      /* of the service; 0: its only one */
};

/* Keys of an issuer of tokens, as the agent has them. */
struct issuer_keys {
    int state; /* enum issuer_keys_state of mesh/snapshot/token_rule.h */
    struct str json;
};

/* What nameservers say of a host name, as the agent has it. */
struct name_addresses {
    struct addr *addrs; /* port 0, in their order as addresses */
    size_t count;
    struct addr first;  /* as the nameserver orders them */
    bool is_awaited;    /* it is being asked for the first time */
};

struct port_range {
    uint16_t first, last;
};

struct self {
    struct str host_id, host; /* ULID, name */
    struct str ns;            /* namespace of unmapped callers, "default" */
    struct addr address;      /* the host's own, port 0 */
    struct addr private_address; /* behind NAT, where no interface has `address`; else family 0 */
    struct addr *addresses;   /* all that other hosts can reach */
    size_t address_count;
    struct str locality;      /* region/zone/subzone, or empty */
    struct str network;       /* or empty */
    struct str identity;      /* of unmapped callers: spiffe://TD/ns/NS/sa/host-ID */
    struct local_service *services;
    size_t service_count;
    bool is_uncaptured; /* nothing is redirected: callers reach only what is bound */
    bool is_standalone; /* it has no server */
    bool takes_all;     /* connections to any destination are, whatever the policy is */
    const struct local_listener *listeners;
    size_t listener_count;
    const uint16_t *own_ports; /* of the agent: no document may take them */
    size_t own_port_count;
    const struct port_range *excluded; /* inbound ports that are never redirected */
    size_t excluded_count;
    const struct map *issuer_keys; /* by where they are fetched -> struct issuer_keys *; NULL: there are none */
    const struct map *name_addresses; /* by dns_name of workloads -> struct name_addresses *; NULL: there are none */
    const struct map *former_addresses; /* by the key of a service -> struct former_address *; NULL: there are none */
};

/* Whose the calls of a host are, for rules: those of the one service, or else gateway, if there is exactly one; the host's own
 * otherwise, in the namespace of its gateways where there is nothing else. Where services say which callers are theirs
 * (caller_key.h), all others are the host's own, in the namespace of these services if they have one in common.
 * DEFAULT_CALLER_LABEL overrides this. */
struct caller {
    const struct local_service *service; /* NULL: the host itself */
    struct str ns;
    const struct labels *labels; /* never NULL */
    bool is_gateway; /* nothing but gateways stands there: no Sidecar is for it */
    bool has_others; /* services of the host have callers of their own, each with its own Sidecar */
};

/* In place of a list that the server does not tell: every member may be a gateway. */
#define EVERY_MEMBER "*"

struct service_table;
struct member_table;
struct resource;

struct catalog {
    struct arena arena;
    struct resource **sources; /* references, on the heap: texts of catalog_read lie in them */
    size_t source_count;
    uint64_t revision;
    struct str epoch;
    struct str trust_domain, domain, root_namespace;
    struct str gateway_identities; /* of the callers that may name a client, with blanks; or EVERY_MEMBER */
    struct str namespace_gateways; /* on the server: those that may do so only in their own namespace */
    struct service **services;
    size_t service_count;
    struct workload **workloads;
    size_t workload_count;
    struct service_table *known; /* more services, of an agent: mesh/catalog/service_table.h. Referenced, or NULL */
    struct member_table *members; /* referenced; NULL: the server tells none, as one of the first release */
    struct object **objects; /* VirtualService, DestinationRule, Gateway, PeerAuthentication that
                                this agent may see */
    size_t object_count;
    struct map objects_by_name; /* see catalog_object */
    /* By catalog_build, else empty: the VirtualServices and DestinationRules among the objects by
     * their completed hosts, wildcards apart. */
    struct multimap rules_by_host, wild_rules;
    struct map services_by_fqdn; /* in lower case -> the first struct service * of that name */
    struct map by_service; /* key -> struct service * */
    struct network_gateway *gateways; /* of all networks; by catalog_build, else none */
    size_t gateway_count;
    struct map
        subscribed; /* key -> non-NULL: rules and endpoints of this service are complete here */
};

/* ---- index.c ---- */

struct mesh_config;

/* One more of the objects, for which there must be room. The first of a kind and name is the one that is found. */
void catalog_add_object(struct catalog *c, struct object *o);
/* The document of that kind (enum kind_id), namespace and name, or NULL. */
const struct object *catalog_object(const struct catalog *c, unsigned kind, struct str ns, struct str name);
const struct mesh_config *catalog_mesh_config(const struct catalog *c); /* the one that counts, or NULL */

/* ---- model.c ---- */

/* Do namespaces `ns` see the service, by its exportTo? */
bool service_is_exported(const struct service *s, struct str ns);

struct str labels_get(const struct labels *l, struct str key); /* empty if absent */
bool labels_have_key(const struct labels *l, struct str key);
bool labels_match(const struct labels *have,
                  const struct labels *want); /* every wanted one equal */

/* A digest of all that decides which documents apply to the service, and what its listeners are.
 * Its health and weight are left out. */
uint64_t model_service_digest(const struct local_service *s);
bool model_has_callers(const struct local_service *s);
/* Is it in Consul's answers, but neither an endpoint nor a gateway? */
bool model_is_only_listed(const struct local_service *s);
/* Is it a gateway, and not another of the services without a port? */
bool model_is_gateway(const struct local_service *s);
/* Has the service nothing but such instances? Agents then know it only by its listing. */
bool service_is_only_listed(const struct service *s);
/* `ns`: of a host that speaks as itself. Lives as long as the services. */
struct caller model_caller(const struct local_service *services, size_t count, struct str ns);

#define WITHDRAWN_DRAINED   "in maintenance"
#define WITHDRAWN_DEREGISTERED "deregistered" /* it is about to go, and is in no listing */
#define WITHDRAWN_STARTING "the container is starting"
#define WITHDRAWN_STOPPING "the container is stopping"
#define WITHDRAWN_UNCHECKED "not checked yet"
#define WITHDRAWN_UNHEALTHY "unhealthy" /* or the failure of the check, in words */
/* Is it withdrawn only because its health check fails? It may still be able to serve. */
bool workload_is_unhealthy(const struct workload *w);
/* Do callers keep it although it is withdrawn, and try it when no other serves? */
bool workload_may_be_tried(const struct workload *w);

/* Short names as Istio completes them: no dot, not "*", not an IP -> NAME.NS.svc.DOMAIN. */
struct str model_fqdn(struct arena *a, struct str host, struct str ns, struct str domain);
/* "ns/name" of the Gateway that a VirtualService in `ns` means: "name", "./name", "ns/name", or
 * Istio's old "name.ns" and "name.ns.svc.DOMAIN". "mesh" is itself. */
struct str model_gateway_ref(struct arena *a, struct str ref, struct str ns);
/* Where peers dial a service of the host with this address. Port 0. */
struct addr model_service_address(const struct local_service *s, const struct addr *host);
/* The host's address as its own programs know it. */
const struct addr *model_local_address(const struct self *self);
/* Where the workload listens for a port of a service: what it registered for that number, else what the service says. */
uint16_t model_target(const struct local_service *s, uint16_t number, uint16_t target);
struct str model_service_key(struct arena *a, struct str ns, struct str fqdn);
