/* How a call is handled, and which documents decide it. No request is sent: the rules of both hosts
 * are compiled here as their agents do it, and judge a request that is made up. */
#include "cmd/server/explain/explain.h"

#include <string.h>

#include "cmd/server/explain/explain_address.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/compile/compile.h"
#include "mesh/compile/unknown.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/missing_service.h"
#include "mesh/schema/namespace_list.h"
#include "mesh/snapshot/closed_cluster.h"
#include "proxy/http/edit.h"
#include "proxy/http/received_path.h"
#include "proxy/http/route.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

/* Limit (Telemetry): Endpoints whose policies `weft explain` evaluates.
 * If exceeded: Further ones are only counted. */
#define ENDPOINTS_MAX 20u

int explain_load_view(struct explanation *e, struct str service, struct err *err)
{
    e->view = compiled_views_get(e->views, e->host, service, err);
    if (!e->view)
        return -1;
    e->source = e->view->self.address;
    return 0;
}

static const char *const step_names[STEP_KINDS] = {
    [STEP_CALLER] = "caller",     [STEP_CLIENT] = "client",       [STEP_LISTENER] = "listener",
    [STEP_ADDRESS] = "address",   [STEP_ROUTE] = "route",         [STEP_FAULT] = "fault",
    [STEP_LIMIT] = "limit",       [STEP_BALANCER] = "balancer",   [STEP_RETRIES] = "retries",
    [STEP_PROTOCOL] = "protocol", [STEP_ENDPOINTS] = "endpoints", [STEP_TLS] = "TLS",
    [STEP_MTLS] = "mTLS",         [STEP_TOKEN] = "token",         [STEP_EXTENSION] = "extension",
    [STEP_POLICY] = "policy",     [STEP_NO_MATCH] = "no match",   [STEP_HEADERS] = "headers",
};

struct step *explain_add_step(struct explanation *e, enum step_kind kind, struct str result)
{
    struct step *s = ARENA_NEW(e->a, struct step);

    s->kind = kind;
    s->result = s->public_result = result;
    s->sum = str_hash(result);
    *e->end = s;
    e->end = &s->next;
    return s;
}

struct step *explain_refuse(struct explanation *e, enum step_kind kind, struct str result,
                            struct str document, unsigned rule)
{
    struct step *s = explain_add_step(e, kind, result);

    s->document = document;
    s->rule = rule;
    s->refuses = e->is_refused = true;
    return s;
}

struct str explain_refusal(const struct explanation *e, const char *why, unsigned status)
{
    return e->stream.in_head.path.n ? arena_printf(e->a, "%s: %u", why, status)
                                    : arena_printf(e->a, "%s: the connection is closed", why);
}

/* ---- the caller ---- */

static bool offers(const struct registered *r, struct str name)
{
    struct str ns, rest = name;

    return str_cut(&rest, '/', &ns) ? str_eq(r->service.ns, ns) && str_eq(r->service.name, rest)
                                    : str_eq(r->service.name, name);
}

/* A host by its name, or one that offers a service of that name. A host with a gateway of its own
 * name stands for the gateway. */
static int find_caller(struct explanation *e, struct str name, struct err *err)
{
    struct registered *rows;
    size_t count = publish_registered(e->server->publish, e->a, &rows);

    e->host = registry_host_named(e->server->registry, name);
    for (size_t i = 0; !e->service.n && i < count; i++) {
        bool is_gateway = rows[i].service.is_gateway && !model_has_callers(&rows[i].service) &&
                          !model_is_only_listed(&rows[i].service);

        if (!offers(&rows[i], name) ||
            (e->host && !(is_gateway && str_eq(e->host->id, rows[i].host_id))))
            continue;
        e->host = registry_host(e->server->registry, rows[i].host_id);
        e->service = model_service_key(e->a, rows[i].service.ns,
                                       model_fqdn(e->a, rows[i].service.name, rows[i].service.ns,
                                                  str_from(e->server->settings.domain)));
    }
    return e->host ? 0
                   : err_set(err, ERR_MISSING,
                             "there is no host \"%.*s\", nor a service of that name on one",
                             STR_ARG(name));
}

void explain_find_rules(struct explanation *e)
{
    const struct snapshot *all = e->rules = e->view->rules;

    for (size_t i = 0; i < all->caller_count; i++) {
        if (str_eq(all->callers[i].service, e->service))
            e->rules = all->callers[i].rules;
    }
}

/* The gateway that the query names as its caller, or NULL. */
static const struct local_service *find_calling_gateway(const struct explanation *e)
{
    for (size_t i = 0; i < e->view->self.service_count; i++) {
        const struct local_service *s = &e->view->self.services[i];

        if (s->is_gateway && !model_has_callers(s) && !model_is_only_listed(s) &&
            str_eq(s->key, e->service))
            return s;
    }
    return NULL;
}

static void explain_caller(struct explanation *e, struct str identity)
{
    const struct self *self = &e->view->self;
    const struct local_service *s = NULL;

    for (size_t i = 0; i < self->service_count; i++) {
        if (str_eq(self->services[i].identity, identity) &&
            (!s || str_eq(self->services[i].key, e->service)))
            s = &self->services[i];
    }
    if (s)
        explain_add_step(e, STEP_CALLER,
                         arena_printf(e->a, "%s %.*s/%.*s on host %.*s, %.*s",
                                      find_calling_gateway(e) ? "gateway" : "service",
                                      STR_ARG(s->ns), STR_ARG(s->name), STR_ARG(self->host),
                                      STR_ARG(identity)));
    else
        explain_add_step(e, STEP_CALLER,
                         arena_printf(e->a, "host %.*s%s, %.*s", STR_ARG(self->host),
                                      e->view->rules->caller_count
                                          ? ", for callers that no service names"
                                      : self->service_count > 1
                                          ? ", which offers several services and so calls as itself"
                                          : "",
                                      STR_ARG(identity)));
}

/* ---- the called service ---- */

static void compare_name(void *arg, const struct compile_name *n)
{
    missing_service_compare(arg, n->name, n->name);
}

/* What becomes of calls to destinations without an entry, as the end of a sentence. */
static struct str unknown_text(struct explanation *e)
{
    struct outbound_rule r = compile_outbound_rule(&e->view->catalog, &e->view->self);

    e->refuses_unknown = r.refuses;
    if (r.refuses)
        return STR(", and outboundTrafficPolicy is REGISTRY_ONLY: HTTP gets 502, other connections "
                   "are closed");
    return r.proxy
               ? arena_printf(e->a,
                              "; calls to destinations without an entry go to its egressProxy %.*s",
                              STR_ARG(r.proxy->host))
               : STR_NONE;
}

struct str explain_resolve(struct explanation *e, struct str name)
{
    struct str rest = name, ns;

    if (str_cut(&rest, '/', &ns))
        name = arena_printf(e->a, "%.*s.%.*s", STR_ARG(rest), STR_ARG(ns));
    return arena_str(e->a, compiled_views_resolve(e->view, name));
}

static int refuse_name(struct explanation *e, struct str name, struct str unknown, struct err *err)
{
    struct missing_service missing = {.arena = e->a, .name = name};
    struct str text;

    compile_names(&e->view->catalog, &e->view->self, compare_name, &missing);
    if (str_ends(name, STR(".mesh")))
        unknown = arena_printf(
            e->a, " (NAME.mesh means no service if several namespaces have one of that name)%.*s",
            STR_ARG(unknown));
    text = missing_service_text(&missing, arena_printf(e->a, " that %.*s sees%.*s",
                                                       STR_ARG(e->host->name), STR_ARG(unknown)));
    return err_set(err, ERR_MISSING, "%.*s", STR_ARG(text));
}

int explain_find_service(struct explanation *e, struct str name, struct err *err)
{
    struct str key, unknown;

    if (explain_load_view(e, STR_NONE, err))
        return -1;
    key = explain_resolve(e, name);
    unknown = unknown_text(e);
    if (key.n == 0 && e->may_be_unknown && !e->refuses_unknown)
        return err_set(err, ERR_MISSING, "no service has this name");
    if (key.n == 0)
        return refuse_name(e, name, unknown, err);
    if (explain_load_view(e, key, err))
        return -1;
    explain_find_rules(e);
    e->to = map_get(&e->view->catalog.by_service, key);
    return 0;
}

int explain_find_port(struct explanation *e, struct str text, struct err *err)
{
    uint64_t port = 0;
    bool has_alias;

    if (!e->to)
        return err_set(err, ERR_MISSING, "the rules of the caller lack this service");
    if (text.n && !str_uint(text, 1, UINT16_MAX, &port))
        return err_set(err, ERR_INVALID, "\"%.*s\" is not a port", STR_ARG(text));
    for (size_t i = 0; i < e->to->port_count; i++) {
        if (port == 0 || e->to->ports[i].number == port) {
            e->port = e->to->ports[i].number;
            return 0;
        }
    }
    /* The first HTTP port also answers on port 80, if the service has an address in the mesh. */
    has_alias = e->to->vip4.family || e->to->vip6.family ||
                (!e->to->is_external && e->to->address_count > 0);
    for (size_t i = 0; port == 80 && has_alias && i < e->to->port_count; i++) {
        if (app_protocol_of(e->to->ports[i].protocol) == APP_HTTP) {
            e->port = 80;
            return 0;
        }
    }
    return err_set(err, ERR_MISSING, "%.*s has no port %u", STR_ARG(e->to->fqdn), (unsigned)port);
}

/* Entries without an address share their listener, whatever their protocols are. */
static enum app_protocol find_protocol(const struct explanation *e, const struct listener *l)
{
    for (size_t i = 0; i < e->to->port_count && service_has_no_address(e->to); i++) {
        if (e->to->ports[i].number == e->port)
            return app_protocol_of(common_protocol_at(e->to->ports[i].protocol, e->port));
    }
    return l->protocol;
}

const struct listener *explain_find_listener(struct explanation *e)
{
    char text[ADDR_TEXT_MAX];
    const struct listener *l;
    enum app_protocol protocol;

    e->address = e->to->vip4.family     ? e->to->vip4
                 : e->to->vip6.family   ? e->to->vip6
                 : e->to->address_count ? e->to->addresses[0]
                 : e->to->block_count   ? e->to->blocks[0].base
                                        : e->address;
    e->address.port = e->port;
    l = snapshot_outbound(e->rules, &e->address);
    protocol = l ? find_protocol(e, l) : APP_SNIFF;
    if (protocol == APP_TCP && (l->reads_sni || l->protocol != APP_TCP)) {
        e->is_connection = true;
        e->stream.in_head.authority = http_host_name(e->stream.in_head.authority);
    }
    explain_add_step(
        e, STEP_ADDRESS,
        arena_printf(e->a, "%.*s:%u, %s%s", STR_ARG(e->to->fqdn), e->port,
                     service_has_no_address(e->to) ? "any address" : addr_format(&e->address, text),
                     protocol == APP_HTTP  ? ", HTTP"
                     : protocol == APP_TCP ? ", TCP"
                                           : ", protocol not declared"));
    if (!l)
        explain_refuse(e, STEP_ROUTE, STR("no listener serves this address"), STR_NONE, 0);
    return l;
}

/* ---- the request ---- */

int explain_make_request(struct explanation *e, struct str name, struct err *err)
{
    struct http_head *h = &e->stream.in_head;
    const struct node *headers = e->query.headers;
    struct str path = e->query.path, method = e->query.method;
    /* A client leaves out the port of its scheme. Without a service, it is a gateway's client. */
    bool is_default_port = e->port == 80 || (e->port == 443 && !e->to);

    http_head_init(h, e->a, true);
    h->version = 11;
    h->scheme = STR("http");
    h->method = method.n ? method : STR("GET");
    h->path = path.n ? path : STR("/");
    h->authority = arena_printf(e->a, is_default_port ? "%.*s" : "%.*s:%u", STR_ARG(name), e->port);
    if (!http_is_token(h->method) || h->path.p[0] != '/')
        return err_set(err, ERR_INVALID, "\"%.*s %.*s\" is no request", STR_ARG(method),
                       STR_ARG(path));
    return headers ? explain_read_headers(e, headers, err) : 0;
}

void explain_set_scheme(struct explanation *e, struct str scheme, bool is_client_believed)
{
    struct http_head *h = &e->stream.in_head;
    struct str given;

    if (!is_client_believed || !http_get(h, STR("x-forwarded-proto"), &given) ||
        !(str_eq(given, STR("http")) || str_eq(given, STR("https"))))
        http_set(h, STR("x-forwarded-proto"), scheme);
}

/* ---- the route ---- */

static struct str print_destinations(struct arena *a, const struct weighted_cluster *c,
                                     size_t count, uint32_t total)
{
    struct str out;
    struct buf b;

    buf_init(&b, LIMIT_OBJECT_BYTES);
    buf_adds(&b, "to ");
    for (size_t i = 0; i < count; i++) {
        struct str rest = c[i].cluster, direction, port, subset;

        buf_adds(&b, i ? ", " : "");
        if (str_cut(&rest, '|', &direction) && str_cut(&rest, '|', &port) &&
            str_cut(&rest, '|', &subset))
            buf_printf(&b, "%.*s:%.*s%s%.*s", STR_ARG(rest), STR_ARG(port),
                       subset.n ? " subset " : "", STR_ARG(subset));
        else
            buf_add(&b, c[i].cluster);
        if (count > 1 && total > 0)
            buf_printf(&b, " (%.4g%%)", 100.0 * c[i].weight / total);
    }
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

/* Name the rule that a route was compiled from, as the user wrote it. */
static void name_origin(struct explanation *e, const struct route *r, struct step *s)
{
    struct object_meta m = {.kind = kind_get(KIND_VIRTUAL_SERVICE), .name = r->document};
    struct derived_origin from = {0};
    struct str kind;

    if (r->document_rule > 0 && str_cut(&m.name, ' ', &kind) && str_cut(&m.name, '/', &m.ns))
        from = derivation_rule_origin(e->views->derivation, &m, DERIVED_HTTP, r->document_rule - 1);
    /* The step outlives the snapshot. */
    s->document =
        from.document ? object_label(e->a, &from.document->meta) : arena_str(e->a, r->document);
    s->rule = r->document_rule;
    if (from.document)
        s->rule = kind_is_route(from.document->meta.kind->id) ? (unsigned)from.index + 1 : 0;
}

/* Returns false if every request is aborted. */
static bool explain_abort(struct explanation *e, const struct route *r)
{
    const struct route_fault *f = r->fault;
    struct step *s;

    if (!f || f->abort_ppm == 0)
        return true;
    s = explain_add_step(
        e, STEP_FAULT,
        arena_printf(e->a, "%.4g%% of the requests are aborted with %s%u", f->abort_ppm / 1e4,
                     f->grpc_status < 0 ? "" : "gRPC status ",
                     f->grpc_status < 0 ? f->abort_status : (unsigned)f->grpc_status));
    name_origin(e, r, s);
    s->refuses = f->abort_ppm >= 1000000;
    e->is_refused = e->is_refused || s->refuses;
    return !s->refuses;
}

static const struct route *find_route(struct explanation *e, const struct listener *l,
                                      struct stream_info *info)
{
    const struct http_head *h = &info->stream->in_head;
    const struct vhost *v = l->http ? listener_vhost(l, h->authority) : NULL;
    const struct route *r = NULL;
    struct step *s;

    if (!v || route_find(v, h, info, &r) != MATCH_YES) {
        explain_refuse(e, STEP_ROUTE, STR("no rule takes the request: it gets 404"), STR_NONE, 0);
        return NULL;
    }
    s = explain_add_step(
        e, STEP_ROUTE,
        r->action == ROUTE_REDIRECT
            ? arena_printf(e->a, "the client is redirected with %u", r->redirect.status)
        : r->action == ROUTE_DIRECT_RESPONSE
            ? arena_printf(e->a, "the rule answers %u by itself", r->answer.status)
            : print_destinations(e->a, r->clusters, r->cluster_count, r->weight_total));
    name_origin(e, r, s);
    info->rule = r->rule;
    if (!r->is_early_redirect)
        explain_limits(e, l, info);
    return explain_abort(e, r) && r->action == ROUTE_FORWARD && explain_body(e, r, h) ? r : NULL;
}

/* ---- endpoints ---- */

/* Endpoints with the same result are reported together. */
struct group {
    struct str places;
    uint64_t sum; /* of their hashes */
    struct step *first;
};

struct groups {
    struct group items[ENDPOINTS_MAX];
    size_t count;
    size_t judged, left; /* endpoints */
    bool lacks_hosts;    /* all endpoints of one destination are away */
};

static bool same_steps(const struct step *a, const struct step *b)
{
    for (; a && b; a = a->next, b = b->next) {
        if (a->kind != b->kind || !str_eq(a->result, b->result) ||
            !str_eq(a->document, b->document) || a->rule != b->rule)
            return false;
    }
    return !a && !b;
}

static void add_to_group(struct explanation *e, struct groups *g, struct str place,
                         struct step *steps)
{
    for (size_t i = 0; i < g->count; i++) {
        if (!same_steps(g->items[i].first, steps))
            continue;
        g->items[i].places =
            arena_printf(e->a, "%.*s, %.*s", STR_ARG(g->items[i].places), STR_ARG(place));
        g->items[i].sum += str_hash(place);
        return;
    }
    g->items[g->count++] = (struct group){place, str_hash(place), steps};
}

/* `through`: the gateway of another network, or NULL. */
static void explain_endpoint(struct explanation *e, const struct cluster *c,
                             const struct endpoint *at, const struct addr *through,
                             struct groups *g)
{
    const struct registry_host *h =
        at->host.n ? registry_host_named(e->server->registry, at->host) : NULL;
    struct explanation one = *e;
    char text[ADDR_TEXT_MAX], gateway[ADDR_TEXT_MAX];

    if (g->judged++ >= ENDPOINTS_MAX) {
        g->left++;
        return;
    }
    one.first = NULL;
    one.end = &one.first;
    one.is_refused = false;
    if (h && c->tls == CLUSTER_TLS_ORIGINATE)
        explain_add_step(
            &one, STEP_TLS,
            STR("a DestinationRule or BackendTLSPolicy starts TLS that is not the mesh's, which "
                "fails unless the application ends it"));
    if (c->tls == CLUSTER_TLS_PASSED) {
        explain_add_step(&one, STEP_POLICY,
                         STR("depends on the client, whose mutual TLS the gateway passes on"));
    } else if (h) {
        explain_call(&one, h, at, cluster_uses_mesh_tls(c, at));
    } else if (cluster_uses_mesh_tls(c, at)) {
        explain_add_step(&one, STEP_MTLS, STR("yes"));
        explain_add_step(&one, STEP_POLICY,
                         STR("unknown: it is no host of this mesh, and decides by its own"));
    } else {
        explain_add_step(&one, STEP_POLICY, STR("none: it is outside of the mesh"));
    }
    e->is_refused = e->is_refused || one.is_refused;
    add_to_group(
        e, g,
        arena_printf(e->a, "%.*s%s%s%s%s%s%s%s", STR_ARG(at->host), at->host.n ? " " : "",
                     at->socket.n                  ? arena_str(e->a, at->socket).p
                     : !at->addr.family && through ? "another network"
                                                   : addr_format(&at->addr, text),
                     at->is_deploying     ? " (in a deploy)"
                     : at->is_last_resort ? " (away)"
                                          : "",
                     at->marked_until_ms ? " (marked as failing: see weft status)" : "",
                     at->is_unhealthy ? " (unhealthy; used because of minHealthPercent)" : "",
                     through ? " through " : "", through ? addr_format(through, gateway) : ""),
        one.first);
}

/* Evaluate the workloads of the network behind a gateway. */
static void explain_behind(struct explanation *e, const struct cluster *c,
                           const struct addr *gateway, struct str network, struct groups *g)
{
    const struct service *s = map_get(&e->all->by_service, c->rule->service);
    const struct labels wanted = {c->rule->subset, c->rule->subset_count};

    for (size_t i = 0; s && i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];
        struct endpoint at = {.addr = w->address,
                              .host = w->host,
                              .is_mesh = w->is_mesh,
                              .is_last_resort = w->is_last_resort};

        if (!str_eq(w->network, network) || !labels_match(&w->labels, &wanted))
            continue;
        for (size_t k = 0; k < w->port_count; k++)
            at.addr.port =
                str_eq(w->ports[k].name, c->rule->port) ? w->ports[k].target_port : at.addr.port;
        explain_endpoint(e, c, &at, gateway, g);
    }
}

/* The network to which it is a gateway, or empty. */
static struct str network_behind(const struct explanation *e, const struct endpoint *at)
{
    const struct catalog *all = e->all;

    for (size_t i = 0; !at->relayed_to.n && i < all->gateway_count; i++) {
        if (addr_eq(&all->gateways[i].at, &at->addr))
            return all->gateways[i].network;
    }
    return at->relayed_to;
}

/* Report endpoints whose addresses only the agent resolves. */
static size_t explain_named_endpoints(struct explanation *e, const struct endpoint_rule *r)
{
    const struct catalog *c = &e->view->catalog;
    const struct labels wanted = {r->subset, r->subset_count};
    size_t count = 0;

    for (size_t i = 0; i < c->workload_count; i++) {
        const struct workload *w = c->workloads[i];

        if (!w->dns_name.n || !str_eq(w->service, r->service) || !labels_match(&w->labels, &wanted))
            continue;
        explain_add_step(
            e, STEP_ENDPOINTS,
            arena_printf(e->a, "%.*s, which the caller's agent looks up", STR_ARG(w->dns_name)));
        count++;
    }
    return count;
}

static void note_destination(struct explanation *e, const struct cluster *c)
{
    for (size_t i = 0; i < e->destination_count; i++) {
        if (str_eq(e->destinations[i], c->service_fqdn))
            return;
    }
    if (c->service_fqdn.n && e->destination_count < DESTINATIONS_MAX)
        e->destinations[e->destination_count++] = arena_str(e->a, c->service_fqdn);
}

/* Two ordinary settings replace a default with something weaker. */
static void explain_weaker_defaults(struct explanation *e, const struct cluster *c)
{
    if (c->kind != CLUSTER_ENDPOINTS)
        return;
    if (!c->is_adaptive && c->balance == BALANCE_LEAST_REQUEST)
        explain_add_step(e, STEP_BALANCER,
                         STR("loadBalancer.simple is LEAST_REQUEST; remove it to let callers "
                             "avoid instances that fail or are slow"));
    if (c->limits.has_retry_budget && c->limits.retry_window_ms == 0)
        explain_add_step(e, STEP_RETRIES,
                         STR("retryBudget replaces the default budget; without budgetInterval it "
                             "does not limit the retries of quick failures"));
}

/* A port that is declared as TCP may still have an HTTP server behind it, unless its protocol or
 * its number is that of a database or of mail. */
static bool never_speaks_http(const struct service_port *p)
{
    static const char *const protocols[] = {"MONGO", "MYSQL", "REDIS"};
    static const uint16_t numbers[] = {25, 1433, 3306, 5432, 5672, 6379, 11211, 27017};
    bool is_known = false;

    for (size_t i = 0; i < COUNT(protocols); i++)
        is_known |= str_eq_nocase(p->protocol, str_from(protocols[i]));
    for (size_t i = 0; i < COUNT(numbers); i++)
        is_known |= p->number == numbers[i];
    return is_known;
}

/* Returns false if a request is routed to a port that cannot answer it. */
static bool explain_protocol(struct explanation *e, const struct cluster *c)
{
    const struct service *s = c->rule ? map_get(&e->all->by_service, c->rule->service) : NULL;

    if (!s || !e->stream.in_head.path.n || c->protocol != APP_TCP ||
        c->tls == CLUSTER_TLS_ORIGINATE)
        return true;
    for (size_t i = 0; i < s->port_count; i++) {
        if (!str_eq(s->ports[i].name, c->rule->port) || !never_speaks_http(&s->ports[i]))
            continue;
        explain_refuse(e, STEP_PROTOCOL,
                       arena_printf(e->a,
                                    "an HTTP route leads to %.*s:%u, which is no HTTP port: 503",
                                    STR_ARG(s->fqdn), s->ports[i].number),
                       STR_NONE, 0);
        return false;
    }
    explain_add_step(e, STEP_PROTOCOL,
                     STR("the port is not declared as HTTP: requests get 503 unless the "
                         "application speaks it"));
    return true;
}

/* Returns false if the caller's agent fails every call. */
static bool explain_open(struct explanation *e, const struct cluster *c)
{
    const char *why = "the calling host refuses its settings of TLS, and weft status says why";

    if (cluster_is_closed(c))
        explain_refuse(e, STEP_TLS, explain_refusal(e, why, 503), STR_NONE, 0);
    return !cluster_is_closed(c);
}

static void explain_cluster(struct explanation *e, struct str name, struct groups *g)
{
    const struct cluster *c = snapshot_cluster(e->rules, name);
    size_t endpoints = c && c->endpoints ? c->endpoints->count : 0,
           names = c && c->rule ? explain_named_endpoints(e, c->rule) : 0, away = 0;

    if (c) {
        note_destination(e, c);
        if (!explain_protocol(e, c) || !explain_open(e, c))
            return;
        explain_weaker_defaults(e, c);
        if (c->http == CLUSTER_HTTP2 && !e->is_connection && endpoints + names > 0)
            explain_add_step(e, STEP_PROTOCOL, STR("HTTP/2, which the application must speak"));
    }
    if (c && c->kind == CLUSTER_ORIGINAL_DST) {
        explain_add_step(
            e, STEP_ENDPOINTS,
            c->named_port ? STR("the host that the client names, which its agent looks up")
            : c->target_port
                ? arena_printf(e->a, "port %u of the address that the client dials", c->target_port)
                : STR("the address that the client dials"));
        if (c->tls == CLUSTER_TLS_ORIGINATE)
            explain_add_step(e, STEP_TLS, STR("a DestinationRule starts TLS"));
        else if (cluster_uses_mesh_tls(c, NULL))
            explain_add_step(e, STEP_MTLS, STR("yes"));
        return;
    }
    if (endpoints + names == 0) {
        const struct weighted_cluster to = {.cluster = name};
        struct str absent = arena_printf(e->a, "the route leads %.*s, which does not exist",
                                         STR_ARG(print_destinations(e->a, &to, 1, 0)));

        explain_refuse(e, STEP_ENDPOINTS, explain_refusal(e, c ? "none" : absent.p, 503), STR_NONE,
                       0);
        return;
    }
    for (size_t i = 0; i < endpoints; i++) {
        const struct endpoint *at = &c->endpoints->endpoints[i];
        struct str network = c->rule ? network_behind(e, at) : STR_NONE;

        if (network.n)
            explain_behind(e, c, &at->addr, network, g);
        else
            explain_endpoint(e, c, at, NULL, g);
        away += at->is_last_resort && !at->is_deploying;
    }
    g->lacks_hosts |= away == endpoints + names;
}

static void explain_groups(struct explanation *e, const struct groups *g)
{
    for (size_t i = 0; i < g->count; i++) {
        explain_add_step(e, STEP_ENDPOINTS, g->items[i].places)->sum = g->items[i].sum;
        *e->end = g->items[i].first;
        while (*e->end)
            e->end = &(*e->end)->next;
    }
    if (g->left > 0)
        explain_add_step(e, STEP_ENDPOINTS,
                         arena_printf(e->a, "%zu more were not looked at", g->left));
    if (g->lacks_hosts && !e->is_recorded)
        explain_refuse(
            e, STEP_ENDPOINTS,
            explain_refusal(
                e, "all are away, so the call fails unless a host has only lost the server", 503),
            STR_NONE, 0);
}

/* Each destination gets the request as the route leaves it. */
static void explain_http_route(struct explanation *e, const struct listener *l,
                               struct stream_info *info, struct groups *g)
{
    const struct str received = e->stream.in_head.path;
    const struct route *r = find_route(e, l, info);

    for (size_t i = 0; r && i < r->cluster_count; i++) {
        if (r->clusters[i].weight == 0)
            continue;
        http_head_share(&e->stream.in_head, &info->stream->in_head, e->a);
        info->request = &e->stream.in_head;
        if (e->rules->keeps_received_paths && !str_eq(received, e->stream.in_head.path))
            e->stream.in_head.path = received_path_choose(info, r, received);
        if (edit_request(info, r, &r->clusters[i], &e->stream.in_head) == OUTCOME_NONE)
            explain_cluster(e, r->clusters[i].cluster, g);
        else
            explain_refuse(e, STEP_ROUTE, STR("the path cannot be rewritten"), STR_NONE, 0);
    }
}

static void explain_tcp_route(struct explanation *e, const struct listener *l, struct groups *g)
{
    const struct tcp_route *t =
        route_tcp(l, &e->address, e->is_connection ? e->stream.in_head.authority : STR_NONE);

    e->stream.in_head.path = STR_NONE; /* it is no request */
    if (!t) {
        explain_refuse(e, STEP_ROUTE, STR("no rule takes the connection: it is closed"), STR_NONE,
                       0);
        return;
    }
    explain_add_step(e, STEP_ROUTE,
                     print_destinations(e->a, t->clusters, t->cluster_count, t->weight_total));
    for (size_t i = 0; i < t->cluster_count; i++) {
        if (t->clusters[i].weight > 0)
            explain_cluster(e, t->clusters[i].cluster, g);
    }
}

void explain_routes(struct explanation *e, const struct listener *l, struct stream_info *info)
{
    struct groups g = {.count = 0};

    e->identity = snapshot_caller_identity(e->rules, l);
    if (!explain_is_redirected_early(l, info))
        explain_extensions(e, l, info->stream != NULL);
    if (info->stream)
        explain_http_route(e, l, info, &g);
    else
        explain_tcp_route(e, l, &g);
    explain_groups(e, &g);
}

void explain_outbound(struct explanation *e, const struct listener *l)
{
    struct judged j = {
        .client = {.kind = LISTENER_OUTBOUND, .remote = e->source, .original = e->address}};

    j.info = (struct stream_info){.client = &j.client,
                                  .arena = e->a,
                                  .listener = l,
                                  .rules = e->rules,
                                  .stream = l->protocol == APP_TCP || e->is_connection ? NULL
                                                                                       : &j.stream};
    if (j.info.stream)
        explain_set_scheme(e, STR("http"), true);
    http_head_share(&j.stream.in_head, &e->stream.in_head, e->a);
    if (!j.info.stream || explain_normalise(e, e->rules, l->kind, &j.stream.in_head))
        explain_routes(e, l, &j.info);
}

/* A gateway follows its own routes, not those of the mesh. So this is a call that one of them sends
 * to the service. */
static void explain_from_gateway(struct explanation *e, const struct local_service *gateway,
                                 const struct listener *l)
{
    const struct weighted_cluster to = {
        .cluster = compile_cluster_name(e->a, e->port, STR_NONE, arena_lower(e->a, e->to->fqdn))};
    struct groups g = {.count = 0};

    e->identity = gateway->identity;
    if (l->protocol == APP_TCP)
        e->stream.in_head.path = STR_NONE;
    explain_add_step(e, STEP_ROUTE,
                     arena_printf(e->a, "%.*s, if a route of the gateway leads there",
                                  STR_ARG(print_destinations(e->a, &to, 1, 0))));
    explain_cluster(e, to.cluster, &g);
    explain_groups(e, &g);
}

/* ---- where it is written ---- */

/* The line of a rule in the text that was applied; 0: it is not known. */
static unsigned line_of(struct explanation *e, const struct revision_object *o, unsigned rule)
{
    struct object_list list = {0};
    const struct node *rules;
    struct findings f;
    struct str source;
    struct err err;
    unsigned at = 0;

    if (rule == 0 || o->line == 0)
        return o->line;
    findings_init(&f, e->a);
    if (revision_source(e->server->revisions, o, e->a, &source, &err) ||
        documents_parse(source, o->file, SYNTAX_AUTO, e->a, &list, &f) || list.count == 0 ||
        !list.items[0]->node)
        return o->line;
    rules = node_path(list.items[0]->node,
                      str_eq(o->kind, STR("VirtualService")) ? "spec.http" : "spec.rules");
    for (const struct node *n = rules ? rules->first : NULL; n; n = n->next) {
        if (++at == rule)
            return n->line ? o->line + n->line - 1 : o->line;
    }
    return o->line;
}

static void print_place(struct explanation *e, const struct step *s, struct json_writer *w)
{
    struct str name = s->document, kind, ns;
    const struct revision_object *o;

    if (!str_cut(&name, ' ', &kind) || !str_cut(&name, '/', &ns))
        return;
    json_str(w, "document", s->document);
    if (s->rule)
        json_uint(w, "rule", s->rule);
    o = revision_get(e->server->revisions, kind, ns, name);
    if (!o || o->file.n == 0)
        return;
    json_str(w, "file", o->file);
    json_uint(w, "line", line_of(e, o, s->rule));
}

static struct str readable_result(const struct step *s, struct str namespaces)
{
    struct str rest = s->document, kind, ns = STR_NONE;

    if (str_cut(&rest, ' ', &kind))
        (void)str_cut(&rest, '/', &ns);
    return namespace_list_allows(namespaces, ns) ? s->result : s->public_result;
}

static struct str without_default_namespace(struct str name)
{
    return str_starts(name, STR("default/")) ? str_sub(name, strlen("default/"), name.n) : name;
}

/* Name the caller's identity as weft allow reads it. */
static struct str name_caller(const struct explanation *e)
{
    const struct self *self = &e->view->self;

    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];

        if (str_eq(s->identity, e->identity))
            return without_default_namespace(
                arena_printf(e->a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name)));
    }
    return str_eq(e->identity, self->identity)
               ? arena_printf(e->a, "host:%.*s", STR_ARG(self->host))
               : e->identity;
}

/* Write the command that would let the caller in, if only its name is missing from a policy. */
static void write_remedy(const struct explanation *e, struct json_writer *w)
{
    const struct step *s = e->first;

    while (s && !s->closed_service.n)
        s = s->next;
    if (s)
        json_strf(w, "remedy", "weft allow %s %s", str_cstr(arena_str(e->a, name_caller(e))),
                  str_cstr(without_default_namespace(s->closed_service)));
}

void explain_write(struct explanation *e, struct str namespaces, struct json_writer *w)
{
    json_bool(w, "allowed", !e->is_refused);
    json_str(w, "host", e->host->name);
    json_str_if(w, "identity", e->identity);
    json_str_if(w, "caller", e->identity.n ? name_caller(e) : STR_NONE);
    write_remedy(e, w);
    json_strs(w, "destinations", e->destinations, e->destination_count);
    json_array(w, "steps");
    for (const struct step *s = e->first; s; s = s->next) {
        json_object(w, NULL);
        json_cstr(w, "name", step_names[s->kind]);
        json_str(w, "result", readable_result(s, namespaces));
        json_flag(w, "refuses", s->refuses);
        print_place(e, s, w);
        json_end(w);
    }
    json_end(w);
}

/* If the caller's host has a gateway, add to the error why the name may not be served there. */
static void mention_gateway(struct explanation *e, struct err *err)
{
    const struct snapshot *rules = e->view->rules;
    struct str ports = STR_NONE, text = arena_str(e->a, str_from(err->text));
    bool has_gateway = false;

    for (size_t i = 0; i < e->view->self.service_count; i++)
        has_gateway |= e->view->self.services[i].is_gateway;
    for (size_t i = 0; i < rules->listener_count; i++) {
        const struct listener *l = rules->listeners[i];

        if (l->kind == LISTENER_GATEWAY && !l->is_chain)
            ports = arena_printf(e->a, "%.*s%s%u", STR_ARG(ports), ports.n ? ", " : "", l->at.port);
    }
    if (has_gateway)
        (void)err_set(err, ERR_MISSING,
                      "%.*s, and its gateway (ports: %.*s) has no route or no certificate for it; "
                      "see weft analyze",
                      STR_ARG(text), STR_ARG(ports.n ? ports : STR("none")));
}

/* Does the caller's host have a gateway that serves the name to clients outside the mesh? Then
 * explain such a request. */
static bool explain_site(struct explanation *e, struct str name, struct err *err)
{
    static const uint16_t usual[] = {443, 80};
    const struct listener *l = NULL;
    uint64_t port = 0;
    struct err ignored;
    struct str taken;

    if ((e->query.port.n && !str_uint(e->query.port, 1, UINT16_MAX, &port)) ||
        explain_load_view(e, STR_NONE, &ignored))
        return false;
    for (size_t i = 0; !l && i < COUNT(usual); i++) {
        e->port = port ? (uint16_t)port : usual[i];
        l = explain_make_request(e, name, &ignored) ? NULL : explain_find_gateway(e, e->port);
        l = l && l->http && !listener_vhost(l, e->stream.in_head.authority) ? NULL : l;
    }
    if (!l) {
        mention_gateway(e, err);
        return false;
    }
    e->address = e->view->self.address;
    e->address.port = e->port;
    explain_add_step(e, STEP_CALLER,
                     arena_printf(e->a,
                                  "a client of the gateway on host %.*s, port %u; it calls as %.*s",
                                  STR_ARG(e->host->name), e->port, STR_ARG(l->identity)));
    taken = e->query.find_taken_port(e->query.arg, e->host, e->port);
    if (taken.n)
        explain_refuse(
            e, STEP_LISTENER,
            arena_printf(e->a, "%.*s; stop that program, or choose another port", STR_ARG(taken)),
            STR_NONE, 0);
    else
        explain_gateway(e, l, &(struct addr){0});
    return true;
}

/* The query names an instance by its address. */
static int explain_instance(struct explanation *e, const struct workload *w, struct addr to,
                            struct err *err)
{
    e->port = to.port;
    if (explain_load_view(e, STR_NONE, err) || explain_make_request(e, e->query.service, err))
        return -1;
    explain_find_rules(e);
    explain_caller(e, e->rules->default_identity);
    if (!explain_routed_address(e, &to))
        explain_direct_address(e, w, &to);
    return 0;
}

static int explain(struct explanation *e, struct err *err)
{
    struct str name = e->query.service;
    const struct local_service *gateway;
    const struct workload *instance = NULL;
    const struct listener *l;
    struct addr to;

    if (find_caller(e, e->query.caller, err))
        return -1;
    if (addr_parse(arena_printf(e->a, "%.*s:%.*s", STR_ARG(name), STR_ARG(e->query.port)), &to))
        instance = explain_find_instance(e->all, &to);
    if (instance)
        return explain_instance(e, instance, to, err);
    if (explain_find_service(e, name, err))
        return err->code == ERR_MISSING && explain_site(e, name, err) ? 0 : -1;
    if (explain_find_port(e, e->query.port, err) || explain_make_request(e, name, err))
        return -1;
    gateway = find_calling_gateway(e);
    explain_caller(e, gateway ? gateway->identity : e->rules->default_identity);
    l = explain_find_listener(e);
    if (l && gateway)
        explain_from_gateway(e, gateway, l);
    else if (l)
        explain_outbound(e, l);
    return 0;
}

struct explanation *explain_new(struct server_state *s, const struct explain_query *query,
                                struct arena *a, struct err *err)
{
    struct explanation *e = ARENA_NEW(a, struct explanation);

    if (publish_now(s->publish, err))
        return NULL;
    *e = (struct explanation){
        .server = s, .all = publish_catalog(s->publish), .a = a, .query = *query, .end = &e->first};
    e->views = ARENA_NEW(a, struct compiled_views);
    *e->views = (struct compiled_views){
        .server = s, .all = e->all, .derivation = publish_derivation(s->publish)};
    if (explain(e, err) == 0)
        return e;
    explain_free(e);
    return NULL;
}

void explain_free(struct explanation *e)
{
    compiled_views_done(e->views);
}
