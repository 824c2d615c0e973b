/* The connection to another server, which carries this one's calls and brings that one's beats. */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "proxy/rpc/fetch.h"

#define DIAL_MS       4000
#define QUIET_MS      15000 /* a server that is back within this time causes no warning */
#define REFUSAL_BYTES 4096u

static void note_failure(struct peer *x, const char *why, enum err_cause cause)
{
    const int64_t now_ms = loop_now_ms(x->peers->server->loop);

    if (!x->failure[0]) {
        log_info("connecting again server=%.*s: %s", STR_ARG(x->server.name), why);
        x->warn_ms = now_ms + QUIET_MS;
    } else if (x->warn_ms && now_ms >= x->warn_ms) {
        log_warn("no link to a server, trying again server=%.*s: %s", STR_ARG(x->server.name), why);
        x->warn_ms = 0;
    }
    str_fit(x->failure, sizeof(x->failure), str_from(why));
    x->server.failure = x->failure;
    x->server.cause = cause;
    x->server.is_reachable = false;
    task_wake(&x->peers->task, PEERS_SEND);
}

void outbound_close(struct peer *x, const char *why)
{
    if (x->dialling)
        fetch_cancel(x->dialling);
    x->dialling = NULL;
    channel_close(&x->channel);
    str_fit(x->failure, sizeof(x->failure), str_from(why));
    calls_on_broken(x);
}

static void on_broken(struct channel *c, const char *why)
{
    struct peer *x = CONTAINER(c, struct peer, channel);

    note_failure(x, why, CAUSE_NONE);
    outbound_close(x, why);
}

static void take_beat(struct peer *x, const struct envelope *e)
{
    struct peer_status *s = &x->server.status;

    x->server.is_reachable = true;
    *s = (struct peer_status){.sessions = (size_t)MAX(envelope_number(e, "sessions", 0), 0),
                              .links = (size_t)MAX(envelope_number(e, "links", 0), 0),
                              .callers = (size_t)MAX(envelope_number(e, "callers", 0), 0),
                              .seq = envelope_number(e, "seq", 0),
                              .is_stale = node_is_true(e->head, "stale"),
                              .is_cut_off = node_is_true(e->head, "cutOff"),
                              .is_starting = node_is_true(e->head, "starting"),
                              .is_well = node_is_true(e->head, "well")};
    str_fit(s->oldest_agent, sizeof(s->oldest_agent), node_text(e->head, "oldestAgent"));
    str_fit(s->oldest_agent_host, sizeof(s->oldest_agent_host),
            node_text(e->head, "oldestAgentHost"));
    x->channel.is_unheard = node_is_true(e->head, "deaf");
    if (!list_is_empty(&x->peers->queued))
        task_wake(&x->peers->task, PEERS_SEND);
}

static void on_message(struct channel *c, struct str type, const struct envelope *e)
{
    struct peer *x = CONTAINER(c, struct peer, channel);

    if (str_eq(type, STR("answer")))
        calls_on_answer(x, e);
    else if (str_eq(type, STR("beat")))
        take_beat(x, e);
    else if (str_eq(type, STR("renew")))
        x->should_renew = true;
}

static void note_refusal(struct peer *x, const struct fetch_answer *answer)
{
    struct node *problem = NULL;
    struct str code;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (json_read(answer->body, &a, &problem, &err))
        problem = NULL;
    code = node_text(problem, "code");
    note_failure(x,
                 arena_printf(&a, "it answered %u: %.*s", answer->status,
                              STR_ARG(node_text(problem, "detail")))
                     .p,
                 err_cause_named(code.p, code.n));
    arena_done(&a);
}

static void on_dialled(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    static const struct channel_ops ops = {on_message, on_broken};
    struct peer *x = arg;

    x->dialling = NULL;
    if (err) {
        note_failure(x, err->text, err->cause);
        return;
    }
    if (!answer->io) {
        superseded_take_answer(x, answer);
        note_refusal(x, answer);
        return;
    }
    if (!x->server.is_reachable)
        log_info("linked to a server server=%.*s", STR_ARG(x->server.name));
    channel_open(&x->channel, x->peers->server->loop, &ops);
    io_move(&x->channel.io, answer->io, &x->channel.task, 0);
    bytes_move(&x->channel.in, answer->first, answer->first->n);
    x->failure[0] = 0;
    x->server.failure = NULL;
    x->server.cause = CAUSE_NONE;
    x->should_renew = false;
    x->refusals = 0;
    task_wake(&x->peers->task, PEERS_SEND);
}

void outbound_dial(struct peer *x)
{
    const struct peers *p = x->peers;
    struct http_field fields[] = {
        {STR("weft-from"), p->all[0]->server.id},
        {STR("weft-to"), x->server.id},
        {STR(PEERS_EPOCH_FIELD), str_from(store_epoch(p->server->store))},
        {STR("weft-twin"), STR_NONE}, /* only if it is one */
    };
    struct fetch_request r = {.server = {.name = x->server.link.p},
                              .tls = p->dial_tls,
                              .path = STR(PEERS_PATH),
                              .host = STR("weft-server"),
                              .fields = fields,
                              .field_count = COUNT(fields) - !p->is_twin,
                              .upgrade = PEERS_PROTOCOL,
                              .answer_max = REFUSAL_BYTES,
                              .timeout_ms = DIAL_MS};
    struct arena a;

    /* A twin that does not know it yet would displace the links of the original. */
    if (x->channel.is_open || x->dialling || !p->dial_tls || (p->is_contested && !p->is_twin))
        return;
    arena_init(&a);
    fields[COUNT(fields) - 1].value =
        arena_printf(&a, "%s at %.*s", p->server->name, STR_ARG(p->all[0]->server.link));
    r.expect_uris = peers_identity(p, &a);
    x->dialling = fetch_start(p->server->loop, &r, on_dialled, x);
    arena_done(&a);
}

bool outbound_is_ready(const struct peer *x)
{
    return x->channel.is_open && x->channel.silent_ticks < TICKS_DOUBT && !x->channel.is_unheard;
}

void outbound_tick(struct peer *x)
{
    struct channel *c = &x->channel;
    bool has_lost = !x->server.is_live || (x->was_writer && !x->server.is_writer);

    if (c->silent_ticks == 0 && !c->is_unheard)
        x->was_writer = x->server.is_writer;
    if (c->is_open && ++c->silent_ticks > (has_lost ? TICKS_NO_LEASE : TICKS_DEAD))
        on_broken(c, "it does not respond");
    else if (c->is_open && has_lost && c->is_unheard)
        on_broken(c, "it receives nothing from this server");
    else if (c->is_open && x->should_renew && list_is_empty(&x->sent))
        channel_close(c);
    else if (c->is_open)
        peers_send_beat(x->peers, c);
    outbound_dial(x);
}
