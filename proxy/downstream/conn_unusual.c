/* Unusual requests (proxy/wire/http1_unusual.h) at a port without a declared protocol.
 *
 * Detection only shows that a connection begins like HTTP. A request that cannot be served as HTTP
 * is therefore relayed as TCP to the service that was dialled, unless a rule has to see it or its
 * Host names another service. Then it stays HTTP, and what cannot be judged is refused. The tunnel
 * is admitted like any other, also after a change. It returns the connection if another request
 * follows (proxy/wire/http1_relay.h).
 */
#include "proxy/downstream/conn_parts.h"

#include "mesh/base/mem.h"
#include "proxy/http/admit.h"
#include "proxy/http/route.h"
#include "proxy/wire/http1_unusual.h"

/* A policy with conditions on requests refuses a TCP connection unless it allows all of them. */
bool conn_must_read_requests(struct conn *c, const struct listener *l)
{
    return l->token_count + l->authorizer_count + l->extension_count + l->limit_count > 0 ||
           (l->policy_count > 0 && !conn_is_authorized(c, l));
}

static bool may_relay(struct conn *c, struct str text)
{
    const struct admit_verdict v = admit_client(&c->client);
    const struct listener *l = v.listener;

    if (v.result != ADMIT_YES || l->protocol == APP_HTTP || l->is_pending || c->relay ||
        conn_must_read_requests(c, l))
        return false;
    if (l->kind == LISTENER_INBOUND)
        return true;
    return l->tcp_count > 0 &&
           (!l->http ||
            route_is_to_dialled(v.snap->root, l, http1_find_host(text), http1_is_for_proxy(text)));
}

bool conn_on_unusual(void *owner, struct str text)
{
    struct conn *c = owner;

    c->leaves_http = may_relay(c, text);
    if (c->leaves_http)
        task_wake(&c->task, N_GO);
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
