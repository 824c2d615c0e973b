/* Listeners and their filter chains. What an agent decides step by step from the first bytes, Envoy
 * matches: by server name, then by TLS or plaintext, then by ALPN, without going back. So there is
 * a chain for each outcome. */
#include "cmd/modules/envoy/translate/piece.h"

#include "mesh/snapshot/extension.h"
#include "mesh/snapshot/refusals.h"
#include "proxy/http/edge_headers.h"
#include "proxy/http/route.h"
#include "proxy/wire/proxy_header.h"

#define SILENCE_MS                                                                                 \
    1000 /* for the first bytes, where the server may speak first and MeshConfig gives no time */

/* Each attempt may pick the same endpoint, until the pauses have let its ejection take effect. */
#define SPARE_ATTEMPTS   3u
#define FEWEST_ATTEMPTS  5u
#define AWAITED_FAILURES 10u /* a later ejection is not waited for */
#define CONNECT_PAUSE_MS 20
#define GREETING_MS                                                                                \
    500 /* the same at a port that is declared as TCP; only a ClientHello is awaited */

#define MESH_HTTP_ALPN "istio-http/1.0 istio-http/1.1 istio-h2"
#define MESH_TCP_ALPN  "istio-peer-exchange istio"
#define PLAIN_HTTP     "http/1.0 http/1.1 h2c" /* as the HTTP inspector names them */

static struct msg add_chain(struct msg listener, const char *transport, const char *protocols)
{
    struct msg chain = msg_at(listener, "filter_chains[]");

    msg_opt_text(chain, "filter_chain_match.transport_protocol", str_from(transport));
    for (struct str rest = str_from(protocols), one; str_next(&rest, ' ', &one);)
        msg_text(chain, "filter_chain_match.application_protocols[]", one);
    return chain;
}

/* ---- TCP ---- */

static void add_tcp_cluster_settings(struct msg proxy, const struct cluster *c)
{
    msg_duration(proxy, "idle_timeout", c->tcp_idle_ms);
    msg_opt_duration(proxy, "max_downstream_connection_duration", c->age_ms_max);
    if (c->kind == CLUSTER_ENDPOINTS) {
        const uint32_t failures = MIN(envoy_failures_to_eject(c), AWAITED_FAILURES);

        msg_uint(proxy, "max_connect_attempts", MAX(failures + SPARE_ATTEMPTS, FEWEST_ATTEMPTS));
        msg_duration(proxy, "backoff_options.base_interval", CONNECT_PAUSE_MS);
    }
    if (c->hash.by == HASH_BY_SOURCE)
        msg_at(proxy, "hash_policy[].source_ip");
    if (c->forward_to.n) {
        msg_text(proxy, "tunneling_config.hostname", c->forward_to);
        msg_bool(proxy, "tunneling_config.use_post", c->forwards_by_post);
    }
}

struct str envoy_tcp_route_name(struct arena *a, const struct listener *l,
                                const struct tcp_route *r)
{
    struct str digest = STR_NONE;

    for (size_t i = 0; i < r->server_name_count; i++)
        digest = envoy_digest(
            a, arena_printf(a, "%.*s %.*s", STR_ARG(digest), STR_ARG(r->server_names[i])));
    return digest.n ? arena_printf(a, "%.*s.%.*s", STR_ARG(l->name), STR_ARG(digest)) : l->name;
}

/* That of a route is discovered, so that other weights or destinations do not change the chain. */
static struct msg add_tcp_proxy(struct translator *t, struct msg chain, const struct listener *l,
                                const struct tcp_route *r)
{
    struct discovered_filter f = {.type = MSG_TCP_PROXY, .is_tcp = true};

    if (l->kind == LISTENER_INBOUND || l->is_for_mesh) /* no document routes these */
        return msg_extension(chain, "filters[]", "envoy.filters.network.tcp_proxy", MSG_TCP_PROXY);
    f.name = arena_printf(&t->arena, "%.*s" ENVOY_PROXY_SUFFIX,
                          STR_ARG(envoy_tcp_route_name(&t->arena, l, r)));
    f.config = msg_any(msg_new(&t->arena), MSG_TCP_PROXY);
    envoy_discovered_filter(t, chain, &f);
    return f.config;
}

/* Envoy cannot tell whether other bytes turn out to be a request, so their chain gets no filters.
 * A RateLimit alone must not drain it, and so closes it by a policy (policies.c). */
static bool closes_other_protocols(struct translator *t, const struct listener *l)
{
    if (!listener_reads_requests(l))
        return false;
    if (l->protocol == APP_SNIFF)
        envoy_problem(t,
                      "%.*s: %s applies, so Envoy closes connections that are not HTTP; declare "
                      "the protocol of the service",
                      STR_ARG(l->name),
                      l->token_count > 0   ? "a RequestAuthentication"
                      : l->limit_count > 0 ? "a RateLimit"
                                           : "an extension");
    return l->token_count > 0 || l->limit_count == 0;
}

static void add_tcp(struct translator *t, struct msg chain, const struct listener *l,
                    const struct tcp_route *r)
{
    const struct cluster *first;
    struct msg proxy;

    if (r)
        envoy_need(t, r->pending);
    if (!r || r->cluster_count == 0 || closes_other_protocols(t, l))
        return; /* a chain without filters closes the connection */
    t->listener = l;
    envoy_mark_chain(t, chain, l, r);
    envoy_admit_balancers(chain, l);
    envoy_authorizers(t, chain, l, true);
    envoy_extensions(t, chain, l, BIT(EXTENSION_AUTHN) | BIT(EXTENSION_AUTHZ), true);
    envoy_policies(t, chain, l, true);
    envoy_extensions(t, chain, l, BIT(EXTENSION_STATS) | BIT(EXTENSION_LAST), true);
    proxy = add_tcp_proxy(t, chain, l, r);
    msg_text(proxy, "stat_prefix", l->name);
    if (r->cluster_count == 1)
        msg_text(proxy, "cluster", envoy_destination(t, r->clusters[0].cluster));
    for (size_t i = 0; r->cluster_count > 1 && i < r->cluster_count; i++) {
        struct msg one;

        if (r->clusters[i].weight == 0)
            continue;
        one = msg_at(proxy, "weighted_clusters.clusters[]");
        msg_text(one, "name", envoy_destination(t, r->clusters[i].cluster));
        msg_uint(one, "weight", r->clusters[i].weight);
    }
    first = envoy_cluster(t, r->clusters[0].cluster);
    if (first)
        add_tcp_cluster_settings(proxy, first);
    envoy_access_logs(t, proxy, l);
}

/* ---- a service of the host ---- */

static void fill_inbound(struct translator *t, struct msg chain, const struct listener *l,
                         bool is_http, bool ends_tls)
{
    struct weighted_cluster app = {.cluster = l->cluster};

    if (ends_tls)
        envoy_server_tls(t, msg_at(chain, "transport_socket"), l, is_http);
    if (is_http)
        envoy_http(t, chain, l, ends_tls && !l->tls);
    else
        add_tcp(t, chain, l, &(struct tcp_route){.clusters = &app, .cluster_count = 1});
}

static void add_mesh_chains(struct translator *t, struct msg m, const struct listener *l)
{
    const char *alpn =
        l->is_http2 ? MESH_HTTP_ALPN " " MESH_TCP_ALPN " h2" : MESH_HTTP_ALPN " " MESH_TCP_ALPN;

    if (l->protocol == APP_SNIFF) {
        fill_inbound(t, add_chain(m, "tls", MESH_HTTP_ALPN), l, true, true);
        alpn = MESH_TCP_ALPN;
    }
    fill_inbound(t, add_chain(m, "tls", l->mtls == MTLS_STRICT ? NULL : alpn), l,
                 l->protocol == APP_HTTP, true);
    if (l->mtls == MTLS_PERMISSIVE) /* other TLS is passed to the application */
        fill_inbound(t, add_chain(m, "tls", NULL), l, false, false);
}

static void add_inbound_chains(struct translator *t, struct msg m, const struct listener *l)
{
    if (l->mtls != MTLS_DISABLE)
        add_mesh_chains(t, m, l);
    if (l->mtls == MTLS_STRICT)
        return;
    if (l->protocol == APP_SNIFF)
        fill_inbound(t, add_chain(m, "raw_buffer", PLAIN_HTTP), l, true, false);
    fill_inbound(t, add_chain(m, "raw_buffer", NULL), l, l->protocol == APP_HTTP, l->tls != NULL);
}

/* A Sidecar can leave out the protocol of a port. A caller could then defeat detection, by an empty
 * line or a pause, and have a forged x-forwarded-client-cert relayed as TCP. So such a port takes
 * only HTTP, unless services.d declares another protocol for it. */
static const struct listener *without_detection(struct translator *t, const struct listener *l)
{
    enum app_protocol declared = APP_SNIFF;
    struct listener *copy;

    if (l->kind != LISTENER_INBOUND || l->protocol != APP_SNIFF)
        return l;
    for (size_t i = 0; i < t->in->self->service_count; i++) {
        const struct local_service *s = &t->in->self->services[i];

        if (str_eq(s->key, l->service) && s->listen.port == l->at.port)
            declared = app_protocol_of(s->protocol);
    }
    if (declared == APP_TCP)
        return l;
    if (declared == APP_SNIFF)
        envoy_problem(t,
                      "%.*s: Envoy takes only HTTP at a port without a protocol; declare it in "
                      "the Sidecar",
                      STR_ARG(l->name));
    copy = arena_copy(&t->arena, l, sizeof(*l));
    copy->protocol = APP_HTTP;
    return copy;
}

/* ---- gateways and callers ---- */

/* A listener of the snapshot that takes some server names of a bound listener. */
struct server {
    const struct listener *port, *l;
    struct node *names;              /* a list. An empty one stands for all others */
    const struct envoy_piece *piece; /* at a gateway */
    struct server *next;
};

struct server_list {
    struct translator *t;
    const struct listener *port;
    struct server *first, **end;
    struct map names, by_listener;
};

/* Find in the snapshot what an agent does with this server name. A wildcard stands for itself. */
static void add_server_name(struct server_list *all, struct str name)
{
    struct arena *a = &all->t->arena;
    const struct listener *l = all->port;
    const struct str key = {(const char *)&l, sizeof(const struct listener *)};
    struct server *s;

    if (str_eq(name, STR("*")) || (name.n && map_put(&all->names, name, all)))
        return;
    if (l->kind == LISTENER_GATEWAY)
        l = snapshot_chain(all->t->rules, &l->at, name);
    if (!l)
        return;
    s = map_get(&all->by_listener, key);
    if (!s) {
        s = *all->end = ARENA_NEW(a, struct server);
        *s = (struct server){.port = all->port, .l = l, .names = node_new(a, NODE_LIST)};
        all->end = &s->next;
        map_put(&all->by_listener, key, s);
    }
    node_append(s->names, node_string(a, name));
}

static void add_server_names(struct server_list *all, const struct listener *l)
{
    for (size_t i = 0; i < l->server_name_count; i++)
        add_server_name(all, l->server_names[i]);
    for (size_t i = 0; i < l->tcp_count; i++) {
        for (size_t k = 0; k < l->tcp[i].server_name_count; k++)
            add_server_name(all, l->tcp[i].server_names[k]);
    }
}

static struct server *list_servers(struct translator *t, const struct listener *port)
{
    struct server_list all = {.t = t, .port = port, .end = &all.first};

    for (size_t i = 0; i < t->rules->listener_count; i++) {
        if (addr_eq(&t->rules->listeners[i]->at, &port->at))
            add_server_names(&all, t->rules->listeners[i]);
    }
    add_server_name(&all, STR_NONE);
    map_done(&all.names);
    map_done(&all.by_listener);
    return all.first;
}

static struct msg add_named_chain(struct translator *t, struct msg m, const struct listener *l,
                                  const struct tcp_route *route)
{
    const struct msg chain =
        add_chain(m, "tls", l->is_for_mesh ? MESH_HTTP_ALPN " " MESH_TCP_ALPN : NULL);

    if (l->tls)
        envoy_server_tls(t, msg_at(chain, "transport_socket"), l, l->protocol == APP_HTTP);
    if (l->protocol == APP_HTTP)
        envoy_http(t, chain, l, false);
    else
        add_tcp(t, chain, l, route);
    return chain;
}

/* Names with the same TCP route, or without any, share a chain. */
static void add_named_chains(struct translator *t, struct msg m, const struct server *s)
{
    struct map by_route = {0};

    for (const struct node *name = s->names->first; name; name = name->next) {
        const struct tcp_route *route = route_tcp(s->l, &s->port->at, name->text);
        const struct str key = {(const char *)&route, sizeof(const struct tcp_route *)};
        struct msg chain = {m.arena, name->text.n ? map_get(&by_route, key) : NULL};

        if (!chain.node) {
            chain = add_named_chain(t, m, s->l, route);
            map_put(&by_route, key, chain.node);
        }
        msg_opt_text(chain, "filter_chain_match.server_names[]", name->text);
    }
    map_done(&by_route);
}

static void make_server(struct translator *t, const void *arg)
{
    const struct server *s = arg;
    const struct msg chains = msg_new(&t->arena);

    add_named_chains(t, chains, s);
    envoy_add_proxy_chains(chains, s->l);
    envoy_piece_add_chains(t, s->port->name, chains);
}

static void add_list(struct inputs *in, const struct node *texts)
{
    inputs_number(in, texts->count);
    for (const struct node *n = texts->first; n; n = n->next)
        inputs_text(in, n->text);
}

/* A port may have thousands of servers, so each is a piece. */
static struct server *translate_servers(struct translator *t, const struct listener *port)
{
    struct server *first = list_servers(t, port);

    for (struct server *s = first; s; s = s->next) {
        inputs_begin(&t->inputs, "server", port->name);
        envoy_add_part(t, s->l);
        add_list(&t->inputs, s->names);
        add_list(&t->inputs, envoy_sibling_hosts(t, s->l));
        s->piece = envoy_piece(t, make_server, s);
    }
    return first;
}

static void add_routing_chains(struct translator *t, struct msg m, const struct listener *l,
                               const struct server *servers)
{
    for (const struct server *s = servers; s; s = s->next) {
        for (size_t i = 0; s->piece && i < s->piece->chain_count; i++)
            msg_encoded(m, "filter_chains[]", buf_str(s->piece->chains[i]));
        if (!s->piece)
            add_named_chains(t, m, s);
    }
    if (l->http)
        envoy_http(t, add_chain(m, "raw_buffer", l->protocol == APP_SNIFF ? PLAIN_HTTP : NULL), l,
                   false);
    if (!l->http || l->protocol == APP_SNIFF)
        add_tcp(t, add_chain(m, "raw_buffer", NULL), l, route_tcp(l, &l->at, STR_NONE));
}

/* ---- listeners ---- */

static void add_listener_filters(const struct translator *t, struct msg m, const struct listener *l)
{
    bool looks_for_tls = l->reads_sni || (l->kind == LISTENER_INBOUND && l->mtls != MTLS_DISABLE);
    bool takes_silence =
        l->kind != LISTENER_GATEWAY && l->mtls != MTLS_STRICT && l->protocol != APP_HTTP;

    if (l->takes_proxy_header) {
        const struct msg rule =
            msg_at(msg_extension(m, "listener_filters[]", "envoy.filters.listener.proxy_protocol",
                                 MSG_PROXY_PROTOCOL),
                   "rules[]");

        msg_uint(rule, "tlv_type", PROXY_HEADER_TLV_SSL); /* for screen.c */
        msg_word(rule, "on_tlv_present.metadata_namespace", ENVOY_METADATA);
        msg_word(rule, "on_tlv_present.key", "ssl");
    }
    if (looks_for_tls)
        msg_extension(m, "listener_filters[]", "envoy.filters.listener.tls_inspector",
                      MSG_TLS_INSPECTOR);
    if (l->protocol == APP_SNIFF)
        msg_extension(m, "listener_filters[]", "envoy.filters.listener.http_inspector",
                      MSG_HTTP_INSPECTOR);
    if (takes_silence && (looks_for_tls || l->protocol == APP_SNIFF)) {
        const int64_t wait_ms = t->rules->detection_ms ? t->rules->detection_ms : SILENCE_MS;

        msg_duration(m, "listener_filters_timeout",
                     l->kind == LISTENER_INBOUND && l->protocol == APP_TCP
                         ? MIN(wait_ms, GREETING_MS)
                         : wait_ms);
        msg_bool(m, "continue_on_listener_filters_timeout", true);
    }
}

static void check_subnets(struct translator *t, const struct listener *l)
{
    for (size_t i = 0; i < l->tcp_count && addr_is_any(&l->at); i++) {
        if (l->tcp[i].subnet_count)
            envoy_problem(t,
                          "%.*s: rules with destinationSubnets do not match at Envoy; bind the "
                          "listener to one address",
                          STR_ARG(l->name));
    }
}

/* Envoy refuses the whole listener if it cannot bind one of its addresses. */
static bool takes_ipv6(const struct translator *t, const struct listener *l)
{
    const struct addr any = {.family = 6, .port = l->at.port};

    return l->takes_ipv6 && t->in->has_ipv6 && snapshot_bound(t->rules, &any) == l;
}

static void add_listener(struct translator *t, const struct listener *l,
                         const struct server *servers)
{
    struct msg m;

    if (!envoy_resource(t, XDS_LISTENER, l->name, &m))
        return;
    envoy_address(msg_at(m, "address"), &l->at, l->socket);
    if (takes_ipv6(t, l))
        envoy_address(msg_at(m, "additional_addresses[].address"),
                      &(struct addr){.family = 6, .port = l->at.port}, STR_NONE);
    if (edge_lacks_balancers(l))
        envoy_problem(t, EDGE_LACKS_BALANCERS);
    msg_word(m, "traffic_direction", l->kind == LISTENER_INBOUND ? "INBOUND" : "OUTBOUND");
    l = without_detection(t, l);
    add_listener_filters(t, m, l);
    if (l->kind == LISTENER_INBOUND)
        add_inbound_chains(t, m, l);
    else
        add_routing_chains(t, m, l, servers);
    if (l->kind == LISTENER_GATEWAY)
        envoy_add_proxy_chains(m, l);
}

static bool has_socket(const struct listener *l)
{
    return l->is_bound && !l->is_chain;
}

struct port {
    const struct listener *l;
    const struct server *servers;
};

static void make_port(struct translator *t, const void *arg)
{
    const struct port *p = arg;

    add_listener(t, p->l, p->servers);
}

static void translate_port(struct translator *t, const struct listener *l)
{
    const struct port p = {l, l->kind == LISTENER_GATEWAY && l->reads_sni ? translate_servers(t, l)
                                                                          : NULL};

    inputs_begin(&t->inputs, "listener", STR_NONE);
    envoy_add_part(t, l);
    inputs_number(&t->inputs, takes_ipv6(t, l));
    for (const struct server *s = p.servers; s; s = s->next)
        inputs_number(&t->inputs, s->piece->chains_digest);
    (void)envoy_piece(t, make_port, &p);
}

static void make_outbound(struct translator *t, const void *arg)
{
    (void)arg; /* it takes all of the snapshot */
    for (size_t i = 0; i < t->rules->listener_count; i++) {
        const struct listener *l = t->rules->listeners[i];

        if (l->kind == LISTENER_OUTBOUND && has_socket(l))
            add_listener(t, l, l->reads_sni ? list_servers(t, l) : NULL);
    }
}

/* The listeners for callers share their route tables, so they are one piece. */
static void translate_outbound(struct translator *t)
{
    inputs_begin(&t->inputs, "outbound listeners", STR_NONE);
    for (size_t i = 0; i < t->rules->listener_count; i++) {
        if (t->rules->listeners[i]->kind == LISTENER_OUTBOUND)
            envoy_add_part(t, t->rules->listeners[i]);
    }
    (void)envoy_piece(t, make_outbound, NULL);
}

void envoy_listeners(struct translator *t)
{
    for (size_t i = 0; i < t->rules->listener_count; i++) {
        const struct listener *l = t->rules->listeners[i];

        if (l->is_pending)
            envoy_need(t, l->service);
        check_subnets(t, l);
        if (l->kind != LISTENER_OUTBOUND && has_socket(l))
            translate_port(t, l);
    }
    translate_outbound(t);
}
