#include "cmd/server/auth/refusals.h"

#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "store/records/ledger.h"
#include "store/store.h"

#define ROUTE "audit.refusal"

static void write_row(const struct server_state *s, const struct ledger_audit *audit)
{
    struct err err;

    if (ledger_audit_write(s->store, audit, &err))
        log_warn("a refused request was not audited: %s", err.text);
}

void refusals_write(const struct server_state *s, const struct ledger_audit *audit)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    if (store_is_writer(s->store)) {
        write_row(s, audit);
        return;
    }
    if (!peers_reach_writer(s->peers)) {
        log_warn("a refused request was not audited, for there is no writer actor=\"%.*s\"",
                 STR_ARG(audit->actor));
        return;
    }
    buf_init(&b, PEERS_BODY_BYTES);
    json_object(&w, NULL);
    json_str(&w, "actor", audit->actor);
    json_str(&w, "source", audit->source);
    json_str(&w, "object", audit->object);
    json_str(&w, "verdict", audit->verdict);
    json_end(&w);
    (void)peers_call_writer(s->peers, &(struct peer_question){.route = ROUTE, .body = buf_str(&b)},
                            NULL, NULL);
    buf_done(&b);
}

static void on_refusal(struct peer_request *r)
{
    const struct server_state *s = r->owner;
    struct node *row;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (json_read(r->body, &a, &row, &err)) {
        peer_refuse(r, &err);
    } else {
        write_row(s, &(struct ledger_audit){.now_ms = loop_wall_ms(s->loop),
                                            .action = STR("refused"),
                                            .actor = node_text(row, "actor"),
                                            .source = node_text(row, "source"),
                                            .object = node_text(row, "object"),
                                            .verdict = node_text(row, "verdict")});
        peer_answer(r, STR_NONE);
    }
    arena_done(&a);
}

void refusals_add_route(struct server_state *s, struct peer_route *route)
{
    *route =
        (struct peer_route){.name = ROUTE, .run = on_refusal, .owner = s, .needs_writer = true};
    peers_add_route(s->peers, route);
}
