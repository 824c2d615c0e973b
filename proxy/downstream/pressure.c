#include "proxy/downstream/pressure.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/downstream/conn_parts.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/http/exchange.h"
#include "proxy/wire/held.h"

#define STALL_MS        500 /* a holder that moves less than STALL_BYTES in this time is stalled */
#define STALL_BYTES     4096u
#define PATIENCE_MS     1500 /* without room for paused readers: holders that move are ended too */
#define SCAN_MS         100
#define RESUME_MS       5
#define FORGET_MS       3000        /* without a scan: earlier samples are void */
#define HANDSHAKE_BYTES (40u << 10) /* the state of TLS, which is not in slices */
#define LOG_MS          10000

/* A request, or a connection without what its requests hold. */
struct holder {
    struct conn *conn;
    struct exchange *exchange;
    size_t bytes;
    bool is_stalled;
};

struct scan {
    struct holder *holders;
    size_t count, room;
    int64_t now_ms, valid_from_ms;
    bool is_desperate; /* nothing else has helped, and memory is short */
};

struct pressure {
    struct task task;
    struct timer timer;
    struct worker *worker;
    int64_t scanned_ms, valid_from_ms; /* the last scan; the first of those that led up to it */
    int64_t full_since_ms;             /* 0: there was room at the last look */
    int64_t logged_ms;
};

/* ---- who holds what ---- */

static void add_holder(struct scan *s, struct holder h, struct progress *p, uint64_t moved)
{
    if (h.bytes == 0) {
        p->at_ms = 0;
        return;
    }
    if (p->at_ms < s->valid_from_ms || moved - p->bytes >= STALL_BYTES)
        *p = (struct progress){moved, s->now_ms};
    h.is_stalled = s->now_ms - p->at_ms >= STALL_MS;
    ARRAY_PUSH(s->holders, s->count, s->room, h);
}

/* A complete request that waits for its answer is not stalled, though it keeps its body. What
 * extensions hold is not known. Both count only as a last resort. */
static void add_exchange(struct scan *s, struct conn *c, struct exchange *x)
{
    const struct stream *up = x->attempt ? x->attempt->stream : NULL;
    size_t bytes = stream_held(x->down) + (up ? stream_held(up) : 0);
    uint64_t moved = x->down->out_body_bytes + (up ? up->out_body_bytes : x->down->in_body_bytes);

    if (bytes > 0 || !x->down->in_ended || s->is_desperate)
        bytes += bytes_footprint(&x->replay);
    if (s->is_desperate && x->filters.extensions)
        bytes += BYTES_SLICE;
    add_holder(s, (struct holder){.conn = c, .exchange = x, .bytes = bytes}, &x->progress, moved);
}

/* A multiplexed connection is no holder: its streams are. */
static void add_conn(struct scan *s, struct conn *c)
{
    struct list_node *all = &c->client.exchanges;
    struct holder h = {.conn = c, .bytes = bytes_footprint(&c->first)};
    uint64_t moved = 0;

    if (c->tunnel) {
        const struct tunnel *t = c->tunnel;

        h.bytes += io_held(&t->down) + io_held(&t->up) + bytes_footprint(&t->first);
        moved = t->down.bytes_out + t->up.bytes_out;
    } else if (c->client.codec) {
        h.bytes += codec_held(c->client.codec);
        moved = c->client.codec->io.bytes_out;
    } else if (c->io) {
        h.bytes += io_held(c->io) + (c->state == CONN_HANDSHAKE ? HANDSHAKE_BYTES : 0);
    }
    add_holder(s, h, &c->progress, moved);
    for (struct list_node *at = all->next; at != all; at = at->next)
        add_exchange(s, c, CONTAINER(at, struct exchange, link));
}

static struct scan find_holders(struct pressure *p, bool is_desperate)
{
    struct worker *w = p->worker;
    struct scan s = {.now_ms = loop_now_ms(w->loop), .is_desperate = is_desperate};

    if (p->scanned_ms == 0 || s.now_ms - p->scanned_ms > FORGET_MS)
        p->valid_from_ms = s.now_ms;
    p->scanned_ms = s.now_ms;
    s.valid_from_ms = p->valid_from_ms;
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if (!c->aborted)
            add_conn(&s, c);
    }
    return s;
}

/* ---- freeing memory ---- */

static int stalled_and_large_first(const void *a, const void *b)
{
    const struct holder *x = a, *y = b;

    if (x->is_stalled != y->is_stalled)
        return x->is_stalled ? -1 : 1;
    return (x->bytes < y->bytes) - (x->bytes > y->bytes);
}

/* A reset also frees what the kernel holds for the client. */
static void end_holder(const struct holder *h)
{
    struct conn *c = h->conn;

    if (c->client.codec && (!h->exchange || !c->http2))
        io_reset(&c->client.codec->io);
    if (h->exchange)
        exchange_abort(h->exchange, OUTCOME_OVERLOAD);
    if (!h->exchange || !c->http2)
        conn_abort(c, h->exchange ? OUTCOME_EVICTED : OUTCOME_OVERLOAD); /* logged once */
}

static void report(struct pressure *p, const struct holder *largest, size_t count)
{
    struct worker *w = p->worker;
    const struct connection_info *i = &largest->conn->client.info;
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    addr_format_ip(&i->remote, from);
    addr_format(&i->original, to);
    atomic_fetch_add_explicit(&w->proxy->overload.ended, count, memory_order_relaxed);
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_MEMORY_FULL,
                      "memory was short, and stalled connections were reset, the largest from %s "
                      "to %s: find the program that does not read or send, or give the agent more "
                      "memory (MemoryMax)",
                      from, to);
    if (p->logged_ms > 0 && loop_now_ms(w->loop) - p->logged_ms < LOG_MS)
        return;
    p->logged_ms = loop_now_ms(w->loop);
    log_warn("memory is short, resetting the largest stalled connections count=%zu client=%s to=%s",
             count, from, to);
}

/* Returns the bytes that will be freed. */
static size_t end_holders(struct pressure *p, struct scan *s, size_t wanted, bool spares_moving)
{
    size_t freed = 0, count = 0;

    if (wanted == 0 || s->count == 0)
        return 0;
    qsort(s->holders, s->count, sizeof(*s->holders), stalled_and_large_first);
    while (count < s->count && freed < wanted && (s->holders[count].is_stalled || !spares_moving)) {
        end_holder(&s->holders[count]);
        freed += s->holders[count++].bytes;
    }
    if (count > 0)
        report(p, &s->holders[0], count);
    return freed;
}

static void relieve(struct pressure *p)
{
    struct overload_watch *watch = &p->worker->watch;
    struct budget *b = &watch->budget;
    int64_t now_ms = loop_now_ms(p->task.loop);
    bool is_stuck = p->full_since_ms > 0 && now_ms - p->full_since_ms >= PATIENCE_MS;
    struct scan s = find_holders(p, is_stuck && watch->shortage > 0);
    size_t used = budget_used(b), excess = used >= b->limit ? used - b->limit / 4 * 3 : 0;
    size_t freed = end_holders(p, &s, MAX(excess, watch->shortage), !is_stuck);

    watch->shortage -= MIN(watch->shortage, freed);
    if (is_stuck)
        p->full_since_ms = now_ms;
    if (is_stuck && !s.is_desperate)
        b->exempt += excess - MIN(excess, freed); /* the rest is held by work in progress */
    mem_free(s.holders);
}

static void run(struct task *t, unsigned notes)
{
    struct pressure *p = CONTAINER(t, struct pressure, task);
    struct budget *b = &p->worker->watch.budget;
    int64_t now_ms = loop_now_ms(t->loop);
    size_t held = bytes_pool_held();

    (void)notes; /* the budget shows what is to do */
    b->exempt = MIN(b->exempt, held - MIN(held, b->limit / 2));
    if (budget_used(b) < b->limit)
        p->full_since_ms = 0;
    else if (p->full_since_ms == 0)
        p->full_since_ms = now_ms;
    budget_resume(b);
    if (now_ms - p->scanned_ms >= SCAN_MS)
        relieve(p);
    if (p->full_since_ms > 0 || !list_is_empty(&b->paused))
        timer_in(&p->timer, RESUME_MS);
}

/* ---- worker events ---- */

void pressure_init(struct worker *w)
{
    struct pressure *p = w->slots[SLOT_PRESSURE] = MEM_NEW(struct pressure);

    p->worker = w;
    task_init(&p->task, w->loop, run);
    timer_init(&p->timer, &p->task, BUDGET_NOTE_FULL);
    budget_init(&w->watch.budget, &p->task);
}

void pressure_close(struct worker *w)
{
    struct pressure *p = w->slots[SLOT_PRESSURE];

    budget_leave(&w->watch.budget);
    timer_stop(&p->timer);
    task_forget(&p->task);
}

void pressure_done(struct worker *w)
{
    mem_free(w->slots[SLOT_PRESSURE]);
}
