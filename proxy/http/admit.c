#include "proxy/http/admit.h"

#include "mesh/snapshot/directory.h"
#include "proxy/http/route.h"
#include "proxy/wire/stream.h"

/* ---- the listener ---- */

/* Of several ports, the one that the service has registered is compiled last. */
static const struct listener *find_service(const struct snapshot *s, struct str service)
{
    for (size_t i = s->listener_count; i-- > 0;) {
        if (s->listeners[i]->kind == LISTENER_INBOUND && str_eq(s->listeners[i]->service, service))
            return s->listeners[i];
    }
    return NULL;
}

bool admit_lacks_tls(const struct client *c, const struct listener *l)
{
    if (l->kind == LISTENER_GATEWAY)
        return l->reads_sni && !c->by_name;
    return l->kind == LISTENER_INBOUND &&
           (l->tls ? !c->info.is_tls : l->mtls == MTLS_STRICT && !c->info.is_mutual);
}

enum outcome admit_plaintext_outcome(const struct client *c)
{
    return c->info.kind == LISTENER_GATEWAY ? OUTCOME_UNTRUSTED : OUTCOME_STRICT_PLAINTEXT;
}

bool admit_takes_connect(const struct listener *l)
{
    return l->token_count + l->authorizer_count + l->extension_count == 0;
}

struct admit_verdict admit_client(struct client *c)
{
    struct admit_verdict v = {.result = ADMIT_YES, .snap = client_snap(c)};

    if (!v.snap)
        return (struct admit_verdict){.result = ADMIT_NO_CALLER};
    v.listener = client_current_listener(c, v.snap->root);
    if (!v.listener && c->info.kind == LISTENER_INBOUND) {
        v.listener = find_service(v.snap->root, c->info.listener->service);
        v.result = ADMIT_MOVED;
    }
    if (!v.listener || (c->by_name && c->info.is_tls != (v.listener->tls != NULL)))
        v.result = ADMIT_NO_LISTENER;
    else if (admit_lacks_tls(c, v.listener))
        v.result = ADMIT_PLAINTEXT;
    return v;
}

/* ---- the route ---- */

struct str admit_awaited_service(const struct snapshot *s, const struct listener *l,
                                 const struct connection_info *c)
{
    const struct tcp_route *r;
    struct str awaited = STR_NONE;

    if (l->kind != LISTENER_OUTBOUND || c->sni.n == 0)
        return STR_NONE;
    if (l->http && addr_is_any(&l->at)) /* at a known address the name does not count */
        awaited = directory_awaited_host(s->directory, c->sni, l->http->port);
    r = awaited.n == 0 && l->reads_sni ? route_tcp(l, &c->original, c->sni) : NULL;
    return r ? r->pending : awaited;
}

/* When a site is removed, a wildcard site may match its visitors. That is no route for a stream to
 * a service that the wildcard does not publish. */
static bool forwards(const struct admit_verdict *v, const struct stream_info *s,
                     const struct weighted_cluster *to, size_t count, bool is_same_site)
{
    for (size_t i = 0; i < count; i++) {
        const struct cluster *c = snapshot_cluster(v->snap->root, to[i].cluster);

        if (c && c->kind != CLUSTER_NOWHERE &&
            (v->listener->kind != LISTENER_GATEWAY || is_same_site ||
             (s->cluster && str_eq(c->service_fqdn, s->cluster->service_fqdn))))
            return true;
    }
    return false;
}

static struct str first_name(const struct tcp_route *r)
{
    return r && r->server_name_count > 0 ? r->server_names[0] : STR_NONE;
}

static bool has_tcp_route(const struct admit_verdict *v, const struct stream_info *s)
{
    const struct connection_info *c = s->client;
    const struct listener *l = v->listener;
    const struct tcp_route *r = route_tcp(l, &c->original, c->sni);

    if (admit_awaited_service(v->snap->root, l, c).n > 0 || (r && r->pending.n > 0))
        return true;
    /* A connection outlives the declaration that its service speaks HTTP. */
    if (!r)
        return l->kind == LISTENER_OUTBOUND && l->protocol == APP_HTTP && l->service.n > 0;
    return forwards(
        v, s, r->clusters, r->cluster_count,
        str_eq(l->name, s->listener->name) &&
            str_eq(first_name(r), first_name(route_tcp(s->listener, &c->original, c->sni))));
}

static bool has_http_route(const struct admit_verdict *v, const struct stream_info *s,
                           const struct route *first)
{
    const struct route *r = NULL;
    struct str pending = STR_NONE;
    struct http_head head;
    struct arena arena;
    enum outcome why;

    arena_init(&arena);
    http_head_share(&head, &s->stream->in_head, &arena);
    why = route_request(v->snap->root, v->listener, &head, s, &r, &pending);
    arena_done(&arena);
    if (why != OUTCOME_NONE || pending.n > 0)
        return why == OUTCOME_NONE;
    return r->action == ROUTE_FORWARD &&
           forwards(v, s, r->clusters, r->cluster_count, str_eq(r->document, first->document));
}

bool admit_has_route(const struct admit_verdict *v, const struct stream_info *s,
                     const struct route *first)
{
    const struct listener *l = v->listener;

    if (l->kind == LISTENER_INBOUND || l->is_pending ||
        (l == s->listener && s->cluster && snapshot_cluster(v->snap->root, s->cluster->name)))
        return true;
    if (first && l->http)
        return has_http_route(v, s, first);
    return (!first || l->kind == LISTENER_OUTBOUND) && has_tcp_route(v, s);
}
