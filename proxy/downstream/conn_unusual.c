/* Unusual requests (proxy/wire/http1_unusual.h) at a port without a declared protocol.
 *
 * Detection only shows that a connection begins like HTTP. From its first unusual request on, it is
 * therefore relayed as TCP, unless a rule has to see its requests. Then it stays HTTP, and what
 * cannot be judged is refused. The tunnel is admitted like any other, also after a change.
 */
#include "proxy/downstream/conn_parts.h"

#include "mesh/base/mem.h"
#include "proxy/http/admit.h"

/* A policy with conditions on requests refuses a TCP connection unless it allows all of them. */
bool conn_must_read_requests(struct conn *c, const struct listener *l)
{
    return l->token_count + l->authorizer_count + l->extension_count + l->limit_count > 0 ||
           (l->policy_count > 0 && !conn_is_authorized(c, l));
}

static bool has_rules(const struct vhost *v)
{
    for (size_t i = 0; i < v->route_count; i++) {
        if (v->routes[i].document.n > 0 || v->routes[i].action != ROUTE_FORWARD)
            return true;
    }
    return false;
}

/* Does a document route the request that begins with `text`? Other sites may share the address of a
 * ServiceEntry, so REGISTRY_ONLY and an egress proxy count as such documents there. */
static bool is_routed(const struct snapshot *s, const struct listener *l, struct str text)
{
    const struct vhost *v = route_table_find(l->http, l->default_host), *named;
    const struct cluster *to;
    struct str awaited;

    if (!v || has_rules(v))
        return true;
    if (l->default_host.n > 0)
        return false;
    to = snapshot_cluster(s, v->routes[0].clusters[0].cluster);
    if (!to || to->kind != CLUSTER_ORIGINAL_DST)
        return true;
    named = snapshot_vhost(s, l, conn_find_host(text), &awaited);
    return named != v && (!named || has_rules(named) || l->service.n == 0 || addr_is_any(&l->at));
}

static bool may_relay(struct conn *c, struct str text)
{
    const struct admit_verdict v = admit_client(&c->client);
    const struct listener *l = v.listener;

    if (v.result != ADMIT_YES || l->protocol == APP_HTTP || l->is_pending || c->relay ||
        conn_must_read_requests(c, l))
        return false;
    return l->kind == LISTENER_INBOUND ||
           (l->tcp_count > 0 && !(l->http && is_routed(v.snap->root, l, text)));
}

bool conn_on_unusual(void *owner, struct str text, const struct http_head *h)
{
    struct conn *c = owner;

    c->leaves_http = may_relay(c, text);
    if (c->leaves_http)
        task_wake(&c->task, N_GO);
    else if (h && h->has_connection_login && c->client.info.kind == LISTENER_INBOUND)
        c->client.has_own_pool = true;
    return c->leaves_http;
}

/* The tunnel begins now, so it gets the current rules. */
enum conn_state conn_leave_http(struct conn *c)
{
    const struct admit_verdict v = admit_client(&c->client);

    if (v.result == ADMIT_YES) {
        struct snap *old = c->snap;

        c->snap = snap_ref(v.snap);
        c->client.info.listener = v.listener;
        snap_unref(old);
    }
    conn_end_silence(c);
    c->io = MEM_NEW(struct io);
    c->first_eof = c->http1.codec.io.eof_in;
    http1_take_io(&c->http1, c->io, &c->task, 0, &c->first);
    http1_close(&c->http1);
    c->client.codec = NULL;
    return CONN_TUNNEL;
}
