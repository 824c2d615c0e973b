/* The record of what an Envoy's filter chains grant (drain.c). It is stored, so
 * that a restart, or a move to another server, drains only what was taken away meanwhile. The Envoy
 * does not wait for that write. */
#include "cmd/modules/envoy/server/envoy_parts.h"
#include "cmd/modules/envoy/server/envoy_rows.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "store/records/registry.h"
#include "store/store.h"

#define ROUTE    "envoy.record"
#define RETRY_MS 5000
/* Limit (Servers): Stored record of what an Envoy's listeners allow.
 * If exceeded: Any change of their policies or routes drains them if the Envoy misses it. */
#define ROW_BYTES (1u << 20)

/* ---- on the writer ---- */

/* The body is the id of the host, a blank and the row. */
static void answer_request(struct peer_request *r)
{
    const struct server_state *s = r->owner;
    struct str row = r->body, host_id = STR_NONE;
    struct err err;

    (void)str_cut(&row, ' ', &host_id); /* no host has an empty id */
    if (envoy_row_write(s->store, host_id, row, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
}

struct peer_route envoy_record_route(struct server_state *s)
{
    return (struct peer_route){
        .name = ROUTE, .run = answer_request, .owner = s, .needs_writer = true};
}

/* ---- on the server of the Envoy ---- */

static void set_text(struct str *own, struct str text)
{
    str_free(*own);
    *own = text.n ? str_copy(text) : STR_NONE;
}

int envoy_record_load(struct envoy *e, struct err *err)
{
    struct envoy_row row;
    struct arena a;
    int rc;

    if (e->record.is_unsaved || e->record.call)
        return 0;
    arena_init(&a);
    rc = envoy_row_read(e->server->store, e->host_id, &a, &row, err);
    if (rc == 0) {
        set_text(&e->record.text, row.record);
        set_text(&e->record.node, row.node);
        e->record.has_short_drain = row.has_short_drain;
    }
    arena_done(&a);
    return rc;
}

static struct str without_grants(struct str record, struct arena *a)
{
    struct node *whole = NULL, *rest = node_new(a, NODE_MAP);
    struct err ignored; /* it was written here */
    struct buf text;

    if (json_read(record, a, &whole, &ignored))
        return STR("{}");
    for (const struct node *n = whole->first; n; n = n->next) {
        if (!str_eq(n->key, STR("grants")))
            node_set(rest, n->key, node_copy(a, n));
    }
    buf_init(&text, record.n + 1);
    json_write(rest, 0, &text);
    record = arena_str(a, buf_str(&text));
    buf_done(&text);
    return record;
}

static void on_saved(void *arg, const struct peer_answer *answer)
{
    struct envoy *e = arg;

    e->record.call = NULL;
    if (!answer->err) {
        envoy_record_save(e);
        return;
    }
    log_debug("the record of %s is not stored yet: %s", e->label, answer->err->text);
    e->record.is_unsaved = true;
    timer_in(&e->record.timer, RETRY_MS);
}

void envoy_record_save(struct envoy *e)
{
    struct envoy_row row = {e->record.node, e->record.text, e->record.has_short_drain};
    struct peer_question q = {.route = ROUTE, .follows = true};
    struct arena a;

    if (!e->record.is_unsaved || e->record.call)
        return;
    arena_init(&a);
    if (row.node.n + row.record.n > ROW_BYTES)
        row.record = without_grants(row.record, &a);
    q.body = envoy_row_encode(&row, &a);
    q.body = arena_printf(&a, "%.*s %.*s", STR_ARG(e->host_id), STR_ARG(q.body));
    e->record.is_unsaved = false;
    e->record.call = peers_call_writer(e->server->peers, &q, on_saved, e);
    arena_done(&a);
}

bool envoy_has_short_drain(const struct envoy *e)
{
    return e->source.has_drain_zone || e->node.has_short_drain;
}

void envoy_record_set(struct envoy *e, struct str text)
{
    if (str_eq(e->record.text, text) && str_eq(e->record.node, e->metadata) &&
        e->record.has_short_drain == envoy_has_short_drain(e))
        return;
    e->record.has_short_drain = envoy_has_short_drain(e);
    set_text(&e->record.text, text);
    set_text(&e->record.node, e->metadata);
    e->record.is_unsaved = true;
    envoy_record_save(e);
}

void envoy_record_done(struct envoy_record *r)
{
    peers_cancel(r->call);
    timer_stop(&r->timer);
    str_free(r->text);
    str_free(r->node);
}

bool envoy_record_has_short_drain(const struct server_state *s, struct str host_id)
{
    struct envoy_row row = {0};
    struct err ignored; /* it is not known to have one */
    struct arena a;
    int rc;

    arena_init(&a);
    rc = envoy_row_read(s->store, host_id, &a, &row, &ignored);
    arena_done(&a);
    return rc == 0 && row.has_short_drain;
}

/* ---- before a change ---- */

static int certify_nobody(void *arg, struct str identity, struct str *chain, struct str *key,
                          struct err *err)
{
    (void)arg;
    (void)identity;
    (void)err;
    *chain = *key = STR("none");
    return 0;
}

static bool has_chain(const struct node *listener, const struct node *chain)
{
    for (const struct node *n = node_first(listener, "filter_chains"); n; n = n->next) {
        if (node_eq(n, chain))
            return true;
    }
    return false;
}

/* Envoy drains a chain that changes, and all chains if anything else of their listener does. */
static bool replaces_chains(struct str former_json, struct str next_json, struct arena *a)
{
    struct node *former, *next;
    struct err ignored; /* it was written here */

    if (str_eq(former_json, next_json))
        return false;
    if (json_read(former_json, a, &former, &ignored) || json_read(next_json, a, &next, &ignored) ||
        former->count != next->count)
        return true;
    for (const struct node *n = former->first; n; n = n->next) {
        const struct node *other = node_get(next, n->key);

        if (!str_eq(n->key, STR("filter_chains")) && !(other && node_eq(n, other)))
            return true;
    }
    for (const struct node *n = node_first(former, "filter_chains"); n; n = n->next) {
        if (node_first(n, "filters") && !has_chain(next, n))
            return true;
    }
    return false;
}

static bool replaces_listeners(const struct envoy_config *former, const struct envoy_config *next)
{
    const struct map_entry *e;
    bool replaces = false;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; !replaces && (e = map_each(&former->resources[XDS_LISTENER], &i));) {
        const struct buf *other = map_get(&next->resources[XDS_LISTENER], e->key);

        replaces = other && replaces_chains(buf_str(e->value), buf_str(other), &a);
    }
    arena_done(&a);
    return replaces;
}

static bool compare_catalogs(struct envoy_input in, const struct catalog *after,
                             struct view_cache *views_after)
{
    struct envoy_config former = {0}, next = {0};
    struct err ignored; /* the Envoy would keep its configuration */
    bool drains = false;

    if (envoy_config_make(&in, &former, &ignored) == 0) {
        in.catalog = after;
        in.views = views_after;
        in.record = former.record;
        in.previous = &former;
        drains = envoy_config_make(&in, &next, &ignored) == 0 &&
                 (next.takes_access || replaces_listeners(&former, &next));
    }
    envoy_config_done(&former);
    envoy_config_done(&next);
    return drains;
}

bool envoy_would_drain(const struct server_state *s, const struct registry_host *h,
                       const struct catalog *const catalogs[2], struct view_cache *const views[2])
{
    struct map subscriptions = {0};
    struct envoy_node node;
    struct envoy_row row;
    struct err ignored; /* nothing is known of its listeners */
    struct self self;
    struct arena a;
    bool drains = false;

    arena_init(&a);
    if (envoy_row_read(s->store, h->id, &a, &row, &ignored) == 0 &&
        envoy_node_read(row.node, &a, &node, &ignored) == 0) {
        envoy_fill_self(s, h, &node, NULL, &a, &self);
        drains = compare_catalogs((struct envoy_input){.catalog = catalogs[0],
                                                       .views = views[0],
                                                       .self = &self,
                                                       .subscriptions = &subscriptions,
                                                       .source.api = ENVOY_REST, /* for JSON */
                                                       .roots = STR("none"),
                                                       .ticket_key = STR("none"),
                                                       .certify = certify_nobody},
                                  catalogs[1], views[1]);
    }
    map_done(&subscriptions);
    arena_done(&a);
    return drains;
}
