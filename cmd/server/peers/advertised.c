/* Tries the addresses that the other servers advertise, as an agent would after a fail-over.
 *
 * A network may let agents through and not servers, and an address may be that of a load balancer.
 * So a server is a problem only if none of its addresses leads to it and it has no agent.
 *
 * A server without a link is tried too, because it may run from a disk of before the move to etcd,
 * or may have been recovered, or may have gone on alone.
 */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/xxh64.h"
#include "mesh/os/problems.h"
#include "proxy/rpc/fetch.h"

#define TRY_MS        5000
#define ANSWER_BYTES  4096u
#define TICKS_GOOD    120u /* between rounds */
#define TICKS_FAILING 10u
#define ROUNDS_TOLD   2u /* a single failure may be a restart */

void advertised_forget(struct peer *x)
{
    if (x->advertised.fetch)
        fetch_cancel(x->advertised.fetch);
    x->advertised = (struct advertised){0};
    x->server.runs_alone = x->server.was_probed = false;
    x->server.moved_ms = 0;
}

static void end_round(struct peer *x)
{
    struct advertised *v = &x->advertised;
    bool is_good = v->round.has_led_there && !v->round.has_failed;

    v->bad_rounds = is_good ? 0 : v->bad_rounds + 1;
    v->wait_ticks = is_good ? TICKS_GOOD : TICKS_FAILING;
    x->server.moved_ms = v->round.moved_ms;
    v->last = v->round;
    v->round = (struct advertised_round){0};
}

/* Is it the address of a balancer before that server, and not one of its own machine? */
static bool is_shared_by(const struct peer_server *s, struct str address)
{
    struct str one;

    if (!s || str_eq(http_host_only(address), http_host_only(s->link)))
        return false;
    for (size_t i = 0; (one = peer_address_at(s, i)).n > 0; i++) {
        if (str_eq(one, address))
            return true;
    }
    return false;
}

static void take_move(struct peer *x, const struct fetch_answer *answer)
{
    struct advertised_round *r = &x->advertised.round;
    struct str text;
    int64_t moved_ms;

    if (!http_get(answer->head, STR(PEERS_MOVED_FIELD), &text) ||
        !str_int(text, 0, INT64_MAX / 2, &moved_ms))
        return;
    r->moved_ms = MAX(r->moved_ms, moved_ms);
    x->server.moved_ms = MAX(x->server.moved_ms, moved_ms);
}

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct peer *x = arg;
    struct advertised_round *r = &x->advertised.round;
    struct str address = peer_address_at(&x->server, r->tried++), id = x->server.id;
    const struct peer_server *other;

    x->advertised.fetch = NULL;
    x->server.was_probed = true;
    if (!err) {
        superseded_take_answer(x, answer);
        take_move(x, answer);
    }
    x->server.runs_alone = !err && !http_get(answer->head, STR(PEERS_ID_FIELD), &id);
    other = peers_find(x->peers, id);
    if (!err && x->server.is_reachable && (other == &x->server || is_shared_by(other, address))) {
        r->has_led_there = true;
        return;
    }
    if (r->has_failed)
        return;
    r->has_failed = err != NULL;
    if (err)
        (void)err_set(&r->why, ERR_IO, "%.*s, which does not lead to it (%s)", STR_ARG(address),
                      err->text);
    else
        (void)err_set(&r->why, ERR_IO, "%.*s, which leads to server %.*s", STR_ARG(address),
                      STR_ARG(other ? other->name : id));
}

static void try_address(struct peer *x, struct str address)
{
    struct http_field epoch = {STR(PEERS_EPOCH_FIELD),
                               str_from(store_epoch(x->peers->server->store))};
    struct fetch_request r = {.tls = x->peers->dial_tls,
                              .fields = &epoch,
                              .field_count = 1,
                              .path = STR("/healthz"),
                              .host = STR("weft-server"),
                              .answer_max = ANSWER_BYTES,
                              .timeout_ms = TRY_MS};
    struct arena a;

    arena_init(&a);
    r.server.name = arena_str(&a, address).p;
    r.expect_uris = peers_identity(x->peers, &a);
    x->advertised.fetch = fetch_start(x->peers->server->loop, &r, on_answer, x);
    arena_done(&a);
}

void advertised_tick(struct peer *x)
{
    struct advertised *v = &x->advertised;
    uint64_t hash = xxh64(x->server.advertise, x->server.is_reachable);
    /* A server that is cut off closes its port on purpose. */
    bool should_accept = !x->server.is_reachable || !x->server.status.is_cut_off;
    struct str address;

    if (!should_accept || hash != v->hash)
        advertised_forget(x);
    v->hash = hash;
    if (!should_accept || v->fetch || !x->peers->dial_tls || (v->wait_ticks && --v->wait_ticks))
        return;
    address = peer_address_at(&x->server, v->round.tried);
    if (address.n > 0)
        try_address(x, address);
    else if (v->round.tried > 0)
        end_round(x);
}

void advertised_problems(const struct peer *x, struct problems *out)
{
    const struct peer_server *s = &x->server;
    const struct advertised *v = &x->advertised;

    if (!s->is_reachable || v->bad_rounds < ROUNDS_TOLD)
        return;
    if (v->last.has_led_there || s->status.sessions > 0)
        problems_note(out, "server %.*s advertises %s; check that agents can use that address",
                      STR_ARG(s->name), v->last.why.text);
    else
        problems_add(out, PROBLEM_SERVER_ADDRESS,
                     "server %.*s advertises %s, so agents may not reach it: correct advertise "
                     "in its server.ini and restart it, or open that port, also to the other "
                     "servers",
                     STR_ARG(s->name), v->last.why.text);
}
