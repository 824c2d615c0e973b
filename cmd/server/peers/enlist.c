/* The row of each server. A server tells the writer its name and addresses whenever its row
 * differs, so a change of server.ini takes effect at a restart. */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/version.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "store/records/ledger.h"

#define ROW_BYTES_MAX (16u << 10)

static bool is_same(const struct server_row *row, const struct peer_server *s)
{
    return str_eq(row->name, s->name) && str_eq(row->advertise, s->advertise) &&
           str_eq(row->link, s->link) && str_eq(row->version, s->version);
}

static int store_row(struct peers *p, const struct peer_request *r, struct arena *a,
                     struct err *err)
{
    struct ledger_audit audit = {.now_ms = loop_wall_ms(p->server->loop),
                                 .action = STR("server.enlist")};
    const struct server_row *before = map_get(&p->rows, r->from);
    struct server_row row = {.id = r->from,
                             .enlisted_ms = before ? before->enlisted_ms : audit.now_ms};
    struct node *body;

    if (before && before->is_removed)
        return err_set(err, ERR_DENIED, "this server was removed from the mesh");
    if (json_read(r->body, a, &body, err))
        return -1;
    row.name = node_text(body, "name");
    row.version = node_text(body, "version");
    row.advertise = node_text(body, "advertise");
    row.link = node_text(body, "link");
    row.first_link = !before ? row.link : before->first_link.n ? before->first_link : before->link;
    audit.actor = arena_printf(a, "server %.*s", STR_ARG(row.id));
    audit.object = row.name;
    audit.message =
        arena_printf(a, "version %.*s at %.*s", STR_ARG(row.version), STR_ARG(row.advertise));
    return server_row_put(p->server->store, &row, &audit, err);
}

static void on_enlist(struct peer_request *r)
{
    struct arena a;
    struct err err;

    arena_init(&a);
    if (store_row(r->owner, r, &a, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
    arena_done(&a);
}

void enlist_init(struct peers *p)
{
    p->enlist_route = (struct peer_route){
        .name = "server.enlist", .run = on_enlist, .owner = p, .needs_writer = true};
    peers_add_route(p, &p->enlist_route);
}

static void on_enlisted(void *arg, const struct peer_answer *answer)
{
    struct peers *p = arg;

    p->enlisting = NULL;
    if (answer->err)
        log_debug("this server is not listed yet: %s", answer->err->text);
}

/* After a restore or a move back to SQLite, the former servers belong to this mesh no more. */
static void forget_all(struct peers *p)
{
    struct err err;

    if (p->rows.count > 0 && server_rows_clear(p->server->store, &err))
        log_warn("the former servers stay listed until the next start: %s", err.text);
}

void enlist_step(struct peers *p)
{
    const struct peer_server *self = &p->all[0]->server;
    const struct server_row *row = map_get(&p->rows, self->id);
    struct buf body;
    struct json_writer w = json_writer(&body);

    if (!store_is_shared(p->server->store)) {
        forget_all(p);
        return;
    }
    if (p->enlisting || p->is_twin || store_is_stale(p->server->store) ||
        (row && (row->is_removed || (is_same(row, self) && row->first_link.n > 0))))
        return;
    buf_init(&body, ROW_BYTES_MAX);
    json_object(&w, NULL);
    json_str(&w, "name", self->name);
    json_str(&w, "version", self->version);
    json_str(&w, "advertise", self->advertise);
    json_str(&w, "link", self->link);
    json_end(&w);
    p->enlisting = peers_call_writer(p,
                                     &(struct peer_question){.route = p->enlist_route.name,
                                                             .body = buf_str(&body),
                                                             .follows = true},
                                     on_enlisted, p);
    buf_done(&body);
}
