#include "cmd/agent/link/member_callers.h"

#include "mesh/base/arena.h"
#include "mesh/base/map.h"
#include "mesh/catalog/message.h"
#include "proxy/proxy.h"

#define CHECK_MS  1000 /* a TCP connection counts from its first byte, which adds no series */
#define REPEAT_MS 3600000

struct collection {
    struct map callers; /* -> int64_t *: the time of the last call */
    struct arena arena;
    int64_t now_ms;
};

static void add(void *arg, struct str caller, int64_t last_ms)
{
    struct collection *c = arg;
    int64_t *latest_ms = map_get(&c->callers, caller);

    if (!latest_ms) {
        latest_ms = ARENA_NEW(&c->arena, int64_t);
        map_put(&c->callers, caller, latest_ms);
    }
    *latest_ms = MAX(*latest_ms, last_ms ? last_ms : c->now_ms);
}

static void write_message(const struct collection *c, struct buf *out)
{
    struct json_writer w = message_begin(out, MESSAGE_CALLERS);
    const struct map_entry *e;

    json_array(&w, "callers");
    for (size_t i = 0; (e = map_each(&c->callers, &i));)
        json_str(&w, NULL, e->key);
    json_end(&w);
    json_array(&w, "agoMs");
    for (size_t i = 0; (e = map_each(&c->callers, &i));)
        json_int(&w, NULL, MAX(c->now_ms - *(const int64_t *)e->value, (int64_t)0));
    json_end(&w);
    json_end(&w);
}

bool member_callers_write(struct proxy *p, struct member_report *last, int64_t now_ms,
                          struct buf *out)
{
    struct collection c = {.now_ms = now_ms};
    size_t series = proxy_series(p);
    bool is_due = !last->sent_ms || now_ms - last->sent_ms >= REPEAT_MS;

    if (!is_due && series == last->series && now_ms - last->checked_ms < CHECK_MS)
        return false;
    map_init(&c.callers);
    arena_init(&c.arena);
    proxy_member_callers(p, add, &c);
    is_due = is_due || c.callers.count != last->callers;
    if (is_due)
        write_message(&c, out);
    *last =
        (struct member_report){series, c.callers.count, now_ms, is_due ? now_ms : last->sent_ms};
    arena_done(&c.arena);
    map_done(&c.callers);
    return is_due;
}
