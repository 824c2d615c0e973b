/* The entrance of the API. A request waits until this server's copy of the store has every write
 * that was acknowledged before it arrived. A request that writes then waits for its turn at the
 * writer. With a single server nothing waits for these. A request that has a token or asks for
 * credentials first waits until the hosts can have shown a lost revocation (session/hold.h).
 *
 * Errors:  if that cannot be established, the request is served from the copy with a Warning field,
 *          but no host is told that it is not a member.
 * Threads: the server's loop.
 */
#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/session/hold.h"
#include "mesh/base/mem.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/store.h"

#define WARNING                                                                                    \
    "299 - \"this server has lost contact with etcd, so its answer may be out of date; see weft "  \
    "status\""

struct waiting {
    struct store_wait wait;
    struct hold_wait start;
    struct serve_request *r;
    bool is_current;
};

/* Probes and scrapes describe the server itself, and must not wait for etcd. */
static bool is_exempt(const struct serve_request *r)
{
    return str_eq(r->path, STR("/healthz")) || str_eq(r->path, STR("/readyz")) ||
           str_eq(r->path, STR("/metrics"));
}

/* Nothing in this server's copy decides on it, and the writer has a barrier of its own. */
static bool is_only_passed_on(const struct store *store, const struct serve_request *r)
{
    const struct api_route *route = store_is_writer(store) ? NULL : api_writing_route(r);

    return route && route->access == ACCESS_ANYONE;
}

/* The host may have joined, or been approved, since the copy was last current. */
static bool is_unknown_host(const struct server_state *s, const struct serve_request *r)
{
    const struct api_caller caller = caller_of(s, r);
    const struct registry_host *h;

    if (caller.role != ROLE_AGENT)
        return false;
    h = registry_host(s->registry, caller.host_id);
    return h ? h->state == REGISTRY_PENDING : !ledger_ejected(s->store, caller.host_id);
}

static void pass(struct serve_request *r, bool is_current)
{
    const struct api *api = r->owner;
    struct err err;

    if (!is_current && is_unknown_host(api->server, r)) {
        (void)err_set(&err, ERR_IO,
                      "this server has lost contact with etcd, and cannot tell whether this host "
                      "is a member; try again, or another server");
        reply_err(r, &err);
        return;
    }
    if (!is_current)
        serve_header(r, "warning", STR(WARNING));
    api_dispatch(r);
}

static void on_turn(struct store_wait *wait, bool has_turn)
{
    struct waiting *w = CONTAINER(wait, struct waiting, wait);
    struct serve_request *r = w->r;
    bool is_current = w->is_current;

    (void)has_turn; /* always */
    mem_free(w);
    r->user = NULL;
    r->on_gone = NULL;
    pass(r, is_current);
}

static void on_passed(struct store_wait *wait, bool is_current)
{
    struct waiting *w = CONTAINER(wait, struct waiting, wait);
    struct store *store = ((const struct api *)w->r->owner)->server->store;
    const struct api_route *route = store_is_shared(store) ? api_writing_route(w->r) : NULL;

    w->is_current = is_current;
    if (!route || store_take_turn(store, route->defers, wait, on_turn))
        on_turn(wait, true);
}

static void on_gone(struct serve_request *r)
{
    struct waiting *w = r->user;

    list_remove(&w->start.link);
    store_wait_cancel(&w->wait);
    mem_free(w);
}

static void on_started(struct hold_wait *start)
{
    struct waiting *w = CONTAINER(start, struct waiting, start);
    struct store *store = ((const struct api *)w->r->owner)->server->store;

    if (store_barrier(store, &w->wait, on_passed))
        on_passed(&w->wait, !store_is_stale(store));
}

static bool may_be_revoked(const struct serve_request *r)
{
    const struct api_route *route;

    if (role_has_token(r))
        return true;
    route = api_permitted_route(r);
    return route && route->issues_credentials;
}

void api_handle(struct serve_request *r)
{
    struct server_state *s = ((const struct api *)r->owner)->server;
    struct waiting *w;

    r->api = "server";
    if (is_exempt(r) || is_only_passed_on(s->store, r)) {
        api_dispatch(r);
        return;
    }
    w = MEM_NEW(struct waiting);
    w->r = r;
    r->user = w;
    r->on_gone = on_gone;
    w->start.resume = on_started;
    list_init(&w->start.link);
    if (!may_be_revoked(r) || hold_passes(s, &w->start))
        on_started(&w->start);
}
