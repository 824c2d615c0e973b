#include "cmd/modules/grpc/agent/xds_rules.h"

#include "mesh/snapshot/directory.h"

#define HTTP_PORT 80

/* ---- the service that a name means ---- */

static bool read_port(struct str name, struct str *host, uint16_t *port)
{
    uint64_t number = HTTP_PORT;
    size_t colon = name.n;

    while (colon > 0 && name.p[colon - 1] != ':')
        colon--;
    *host = colon ? str_sub(name, 0, colon - 1) : name;
    if (colon && !str_uint(str_sub(name, colon, name.n), 1, UINT16_MAX, &number))
        return false;
    *port = (uint16_t)number;
    return true;
}

enum xds_found xds_find_place(const struct xds_view *v, struct str name, struct xds_place *p)
{
    struct directory_entry e;
    struct str host, key;
    uint16_t port;

    if (!read_port(name, &host, &port) || !directory_find(v->rules->directory, host, &e))
        return XDS_MISSING;
    *p = (struct xds_place){.at = e.ip4.family ? e.ip4 : e.ip6};
    p->at.port = port;
    if (!p->at.family)
        return XDS_MISSING;
    key = directory_awaited_at(v->rules->directory, &p->at);
    if (!key.n) {
        p->listener = snapshot_outbound(v->rules, &p->at);
        if (!p->listener || !addr_eq(&p->listener->at, &p->at))
            return XDS_MISSING; /* another port, or the agent does not proxy outbound calls */
        key = p->listener->is_pending ? p->listener->service : STR_NONE;
    }
    if (!key.n)
        return XDS_FOUND;
    v->need(v->arg, key);
    return XDS_PENDING;
}

/* outbound|PORT|SUBSET|HOST, and perhaps more. */
static bool read_cluster(struct str name, struct str *host, struct str *port)
{
    struct str subset, outbound;

    return str_cut(&name, '|', &outbound) && str_cut(&name, '|', port) &&
           str_cut(&name, '|', &subset) && str_next(&name, '|', host);
}

enum xds_found xds_find_cluster(const struct xds_view *v, struct str name)
{
    struct xds_place p;
    struct str host, port;
    enum xds_found found;
    struct buf place;

    if (!read_cluster(name, &host, &port))
        return XDS_MISSING;
    buf_init(&place, XDS_NAME_MAX + 1);
    buf_printf(&place, "%.*s:%.*s", STR_ARG(host), STR_ARG(port));
    found = xds_find_place(v, buf_str(&place), &p);
    buf_done(&place);
    return found;
}

/* ---- what gRPC cannot do ---- */

/* These functions return the unsupported feature in words, or NULL. */

static bool has_edits(const struct header_edits *e)
{
    return e->remove_count + e->set_count + e->add_count > 0;
}

/* Calls are POST requests. Clients differ in what a header that is absent matches. */
static const char *refuse_match(const struct route_match *m)
{
    if ((m->method.kind != MATCH_ANY &&
         !(m->method.kind == MATCH_EXACT && str_eq(m->method.text, STR("POST")))) ||
        m->scheme.kind != MATCH_ANY || m->authority.kind != MATCH_ANY || m->query_count > 0)
        return "a match by more than path and headers";
    for (size_t i = 0; i < m->header_count; i++) {
        const struct header_match *h = &m->headers[i];

        if (h->negate || h->value.kind == MATCH_ANY)
            return "withoutHeaders";
        if (h->claim.n || str_starts(h->name, STR(":")) || str_ends(h->name, STR("-bin")))
            return "a match by more than path and plain headers";
    }
    return NULL;
}

/* CORS is ignored: it concerns only browsers. */
static const char *refuse_route(const struct route *r)
{
    if (r->action != ROUTE_FORWARD || !r->cluster_count)
        return "redirect or directResponse";
    if (r->rewrite.kind != PATH_KEEP || r->rewrite.authority.text.n)
        return "rewrite";
    if (has_edits(&r->request) || has_edits(&r->response))
        return "changes of headers";
    if (r->fault || r->mirror_count)
        return r->fault ? "fault" : "mirror";
    if (r->body_bytes_max)
        return "maxRequestBytes";
    if (r->retry.per_try_timeout_ms)
        return "perTryTimeout";
    for (size_t i = 0; i < r->cluster_count; i++) {
        const struct weighted_cluster *w = &r->clusters[i];

        if (w->authority.text.n || has_edits(&w->request) || has_edits(&w->response))
            return "changes of headers";
    }
    return refuse_match(&r->match);
}

/* These settings are ignored because gRPC has equivalents: the choice among balancers that spread
 * calls evenly, limits of connections and pending requests (it uses one connection for each
 * endpoint), idle timeouts and keepalive. */
const char *xds_refuse_cluster(const struct cluster *c)
{
    if (c->kind != CLUSTER_ENDPOINTS || c->tls == CLUSTER_TLS_PASSED ||
        c->tls == CLUSTER_TLS_ORIGINATE || c->forward_to.n ||
        c->proxy_header != CLUSTER_HEADER_NONE)
        return "a service outside of the mesh";
    if (c->balance != BALANCE_LEAST_REQUEST && c->balance != BALANCE_ROUND_ROBIN &&
        c->balance != BALANCE_RANDOM)
        return "its loadBalancer";
    if (c->session.is_on)
        return "persistent sessions";
    if (c->outlier.is_on)
        return "outlierDetection";
    return c->age_ms_max || c->requests_per_connection || c->keeps_clients_apart
               ? "limits of a connection's life"
               : NULL;
}

enum xds_tls xds_tls_of(const struct cluster *c, const struct endpoint_set *set)
{
    size_t mesh = 0;

    if (c->tls != CLUSTER_TLS_AUTO)
        return c->tls == CLUSTER_TLS_OFF ? XDS_TLS_NEVER : XDS_TLS_MESH;
    for (size_t i = 0; i < set->count; i++)
        mesh += set->endpoints[i].is_mesh;
    return mesh == set->count ? XDS_TLS_MESH : mesh == 0 ? XDS_TLS_NEVER : XDS_TLS_MIXED;
}

/* Other networks are reached through gateways, and an application on this host speaks no TLS: its
 * agent does. */
static const char *refuse_endpoints(const struct cluster *c, const struct endpoint_set *set)
{
    enum xds_tls tls = xds_tls_of(c, set);

    if (set->count == 0)
        return "no endpoint is there";
    if (tls == XDS_TLS_MIXED)
        return "some endpoints have no agent";
    if (set->share_count || set->warmup.for_ms)
        return "its loadBalancer";
    for (size_t i = 0; i < set->count; i++) {
        const struct endpoint *e = &set->endpoints[i];

        if (e->is_local)
            return "an endpoint on this host";
        if (e->is_mixed || e->relayed_to.n || e->sni.n)
            return "an endpoint of another network";
        if (e->socket.n || !e->addr.family || (tls == XDS_TLS_MESH && !c->sans.n && !e->identity.n))
            return "an endpoint without address or identity";
    }
    return NULL;
}

/* True if the cluster's port is declared as HTTP/2. On other ports a PERMISSIVE agent leaves gRPC's
 * TLS to the application (conn_detect.c). */
static bool accepts_grpc_tls(const struct xds_view *v, const struct cluster *c)
{
    struct str host, port;
    const struct listener *l;
    struct directory_entry e;
    struct addr at;
    uint64_t number;

    if (!read_cluster(c->name, &host, &port) || !str_uint(port, 1, UINT16_MAX, &number) ||
        !directory_find(v->rules->directory, host, &e))
        return false;
    at = e.ip4.family ? e.ip4 : e.ip6;
    at.port = (uint16_t)number;
    l = snapshot_outbound(v->rules, &at);
    return l && l->is_http2 && addr_eq(&l->at, &at);
}

static const char *refuse_destination(const struct xds_view *v, struct str name)
{
    const struct cluster *c = snapshot_cluster(v->rules, name);
    const char *why = c ? xds_refuse_cluster(c) : "a destination that does not exist";
    const struct endpoint_set *set;

    if (why)
        return why;
    set = v->endpoints(v->arg, c);
    why = set ? refuse_endpoints(c, set) : "no endpoint is there";
    if (!why && xds_tls_of(c, set) == XDS_TLS_MESH && !accepts_grpc_tls(v, c))
        why = "a port that is not declared as grpc or http2";
    return why;
}

const char *xds_refuse_routes(const struct xds_view *v, const struct vhost *host)
{
    const char *why = NULL;

    if (!v->connects)
        return "the program has no certificate";
    if (!host || !host->route_count)
        return "no route for HTTP";
    for (size_t i = 0; i < host->route_count && !why; i++) {
        const struct route *r = &host->routes[i];

        why = refuse_route(r);
        for (size_t k = 0; k < r->cluster_count && !why; k++)
            why = refuse_destination(v, r->clusters[k].cluster);
    }
    return why;
}

const char *xds_grpc_refusal(const struct xds_view *v, struct str name)
{
    struct xds_place p;

    switch (xds_find_place(v, name, &p)) {
    case XDS_FOUND:
        return xds_refuse_routes(v, p.listener->http ? listener_vhost(p.listener, name) : NULL);
    case XDS_MISSING:
        return "no such service";
    case XDS_PENDING:
        break;
    }
    return "its rules are awaited";
}
