/* Sending an agent its reserve: the rules and endpoints of every service that it sees, which it
 * keeps on disk for a first call while no server answers (cmd/agent/state/reserve.h).
 *
 * An agent asks for the next reserve when it has received one. The request waits in `current` until
 * a change for callers is published, and then in `due` for its turn. One reserve is made at a time,
 * a slice in each turn of the loop, and all of them together keep to BYTES_PER_S. A small mesh
 * therefore follows each change at once, and a large one as fast as that rate permits. If the
 * request has a sketch of the agent's lines, only those that differ are sent. */
#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/base/xxh64.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/sketch.h"
#include "mesh/catalog/sync.h"
#include "mesh/format/json_writer.h"
#include "store/store.h"

/* Limit (Servers): Size of the reserves that a server sends in a second, to all agents together.
 * If exceeded: Reserves are renewed later. */
#define BYTES_PER_S    (256u << 10)
#define BURST_MS       4000 /* of that rate can be saved up */
#define SLICE_BYTES    (32u << 10)
#define SLICE_SERVICES 256u
#define SKETCH_BYTES   (16u << 10) /* more than any has */

struct slice {
    struct reserves *all;
    size_t services_end, bytes_end;
};

/* As in the agent's file: the key, a blank and the resources. */
static void add_line(struct buf *lines, const struct service *s, const struct resources *set)
{
    struct json_writer w = json_writer(lines);
    const struct map_entry *e;

    buf_printf(lines, "%.*s ", STR_ARG(s->key));
    json_object(&w, NULL);
    for (size_t i = 0; (e = map_each(&set->by_key, &i));) {
        const struct resource *r = e->value;

        json_key(&w, e->key);
        json_raw(&w, NULL, (struct str){r->json, r->n});
    }
    json_end(&w);
    buf_addc(lines, '\n');
}

static bool add_service(void *arg, const struct service *s, const struct resources *set)
{
    const struct slice *slice = arg;
    struct reserves *all = slice->all;

    if (set)
        add_line(&all->lines, s, set);
    return ++all->next < slice->services_end && all->lines.n < slice->bytes_end;
}

static bool find_difference(struct str sketch, struct str lines, struct sketch_difference *out)
{
    struct sketch theirs;
    struct str line;

    if (!sketch_read(sketch, &theirs))
        return false;
    while (str_cut(&lines, '\n', &line))
        sketch_add(&theirs, xxh64(line, 0));
    return sketch_solve(&theirs, out);
}

static void send_lines(struct session *x, struct str lines)
{
    struct sketch_difference difference;
    bool is_partial = find_difference(x->reserve_sketch, lines, &difference), is_first = true;
    struct json_writer w;
    struct str line, key;
    struct buf b;

    do {
        buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
        w = message_begin(&b, MESSAGE_RESERVE);
        if (is_first)
            json_cstr(&w, "epoch", store_epoch(x->server->store));
        is_first = false;
        json_object(&w, "services");
        while (b.n < SLICE_BYTES && str_cut(&lines, '\n', &line)) {
            if ((is_partial && !sketch_difference_take(&difference, xxh64(line, 0))) ||
                !str_cut(&line, ' ', &key))
                continue;
            json_key(&w, key);
            json_raw(&w, NULL, line);
        }
        json_end(&w);
        json_flag(&w, "complete", lines.n == 0);
        if (lines.n == 0 && is_partial)
            sketch_difference_write(&difference, &w, "drop");
        json_end(&w);
        session_send_aside(x, &b);
    } while (lines.n > 0 && !x->closed);
}

static void forget_request(struct reserves *all, struct session *x)
{
    str_free(x->reserve_sketch);
    x->reserve_sketch = STR_NONE;
    if (all->sending == x)
        all->sending = NULL;
}

/* A publication between two slices may shift a service past `next`. The request that follows is
 * then due at once. */
static void make_slice(struct reserves *all, struct session *x)
{
    const struct catalog *c = publish_catalog(x->server->publish);
    const struct viewer v = session_viewer(x);
    const size_t before = all->lines.n;
    struct slice slice = {all, all->next + SLICE_SERVICES, before + SLICE_BYTES};
    int64_t now_ms = loop_now_ms(x->server->loop);

    catalog_view_reserve(c, &v, publish_views(x->server->publish), all->next, add_service, &slice);
    all->paid_ms = MAX(all->paid_ms, now_ms - BURST_MS) + 1 +
                   (int64_t)((all->lines.n - before) * 1000 / BYTES_PER_S);
    if (all->next < c->service_count)
        return;
    send_lines(x, buf_str(&all->lines));
    forget_request(all, x);
}

static void run(struct task *t, unsigned notes)
{
    struct reserves *all = CONTAINER(t, struct reserves, task);

    (void)notes; /* the timer's alone */
    if (!all->sending && list_is_empty(&all->due))
        return;
    if (!all->sending && all->paid_ms > loop_now_ms(all->loop)) {
        timer_set(&all->timer, all->paid_ms);
        return;
    }
    if (!all->sending) {
        all->sending = CONTAINER(all->due.next, struct session, reserve_request);
        all->sending->reserve_publication = all->publication;
        all->next = 0;
        buf_clear(&all->lines);
        list_remove(&all->sending->reserve_request);
    }
    make_slice(all, all->sending);
    timer_in(&all->timer, 0);
}

static void on_published(void *arg, const struct change_set *touched, bool is_check)
{
    struct reserves *all = arg;

    if (!is_check && !touched->all && !touched->affects_reserves)
        return;
    all->publication++;
    while (!list_is_empty(&all->current)) {
        struct list_node *request = all->current.next;

        list_remove(request);
        list_push(&all->due, request);
    }
    if (!list_is_empty(&all->due))
        timer_in(&all->timer, 0);
}

void session_request_reserve(struct session *x, const struct node *msg)
{
    struct reserves *all = &x->server->sessions->reserves;

    if (x->is_held || x->hello.epoch || !list_is_empty(&x->reserve_request) || all->sending == x)
        return;
    str_free(x->reserve_sketch);
    x->reserve_sketch = str_copy(str_sub(node_text(msg, "sketch"), 0, SKETCH_BYTES));
    if (x->reserve_publication == all->publication) {
        list_push(&all->current, &x->reserve_request);
        return;
    }
    list_push(&all->due, &x->reserve_request);
    timer_in(&all->timer, 0);
}

void session_cancel_reserve(struct session *x)
{
    struct reserves *all = &x->server->sessions->reserves;

    list_remove(&x->reserve_request);
    forget_request(all, x);
}

void reserves_init(struct reserves *all, struct server_state *s)
{
    all->loop = s->loop;
    all->publication = 1; /* a new session has 0 */
    buf_init(&all->lines, SIZE_MAX);
    list_init(&all->current);
    list_init(&all->due);
    task_init(&all->task, s->loop, run);
    timer_init(&all->timer, &all->task, 1);
    all->listener = (struct publish_listener){.on_published = on_published, .arg = all};
    publish_listen(s->publish, &all->listener);
}

void reserves_done(struct reserves *all)
{
    list_remove(&all->listener.link);
    buf_done(&all->lines);
    timer_stop(&all->timer);
    task_forget(&all->task);
}
