#include "proxy/downstream/shares.h"

#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/downstream/conn.h"

#define REPORT_MS 10000
#define EVICT_MS  100 /* for which the result of a search for idle connections holds */
#define REMEDY                                                                                     \
    "find the program that leaks connections, or raise the agent's limit of open files "           \
    "(LimitNOFILE)"

enum { OF_SERVICE, OF_CLIENT, SHARES };

/* How many times the remaining room each may hold. */
static const unsigned factors[SHARES] = {[OF_SERVICE] = 8, [OF_CLIENT] = 4};

struct shares {
    struct map counts; /* key -> the number itself */
    int64_t report_at_ms, evict_at_ms;
    unsigned places; /* that the last search has freed, and that are not taken yet */
};

static struct str as_text(const uint64_t *key)
{
    return (struct str){(const char *)key, sizeof(*key)};
}

static uintptr_t count_of(const struct shares *s, const uint64_t *key)
{
    return (uintptr_t)map_get(&s->counts, as_text(key));
}

static void set_count(struct shares *s, const uint64_t *key, uintptr_t count)
{
    if (count > 0)
        (void)map_put(&s->counts, as_text(key), (void *)count);
    else
        (void)map_del(&s->counts, as_text(key));
}

static bool is_time_to_report(struct worker *w)
{
    struct shares *s = w->slots[SLOT_SHARES];

    if (loop_now_ms(w->loop) < s->report_at_ms)
        return false;
    s->report_at_ms = loop_now_ms(w->loop) + REPORT_MS;
    return true;
}

void shares_report_refusal(const struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    if (!is_time_to_report(c->client.worker))
        return;
    addr_format_ip(&i->remote, from);
    addr_format(&i->original, to);
    log_warn("there is little room for connections, refusing those of the largest user client=%s "
             "to=%s",
             from, to);
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_CONNECTIONS_FULL,
                      "connections to %s took most of the agent's room, and further ones were "
                      "refused, as from %s: " REMEDY,
                      to, from);
}

void shares_report_full(struct worker *w)
{
    if (!is_time_to_report(w))
        return;
    log_warn("there is no room for connections, new ones wait");
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_CONNECTIONS_FULL,
                      "the agent had no room for connections, and new ones had to wait: " REMEDY);
}

/* Evicted connections stay in the load until they have closed, so their places are counted. */
static bool take_place_of_idle(struct worker *w)
{
    struct shares *s = w->slots[SLOT_SHARES];

    if (loop_now_ms(w->loop) >= s->evict_at_ms) {
        s->places = conn_evict(w);
        s->evict_at_ms = loop_now_ms(w->loop) + EVICT_MS;
    }
    if (s->places == 0)
        return false;
    if (--s->places == 0)
        s->evict_at_ms = 0;
    return true;
}

/* A service of this host is known by its port, whichever address was called. */
static void find_keys(const struct connection_info *i, uint64_t keys[SHARES])
{
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];
    uint64_t service = i->kind == LISTENER_INBOUND
                           ? i->original.port
                           : str_hash(str_from(addr_format(&i->original, to)));

    addr_format_ip(&i->remote, from);
    keys[OF_SERVICE] = service;
    keys[OF_CLIENT] = service + str_hash(str_from(from));
}

bool shares_enter(struct conn *c)
{
    struct worker *w = c->client.worker;
    struct shares *s = w->slots[SLOT_SHARES];
    unsigned room = w->proxy->admission.per_worker;
    unsigned load = atomic_load_explicit(&w->load, memory_order_relaxed);
    uint64_t keys[SHARES];
    bool fits = true;

    if (load <= room / 2 || c->share_keys[OF_SERVICE] || c->is_pair)
        return true;
    find_keys(&c->client.info, keys);
    for (size_t i = 0; i < SHARES; i++)
        fits &= count_of(s, &keys[i]) <= (uintptr_t)factors[i] * (room - MIN(load, room));
    if (!fits && !take_place_of_idle(w))
        return false;
    for (size_t i = 0; i < SHARES; i++) {
        c->share_keys[i] = keys[i];
        set_count(s, &keys[i], count_of(s, &keys[i]) + 1);
    }
    return true;
}

bool shares_allow_waiting(const struct worker *w)
{
    unsigned room = w->proxy->admission.per_worker;

    return atomic_load_explicit(&w->load, memory_order_relaxed) < room - room / 20;
}

void shares_leave(struct conn *c)
{
    struct shares *s = c->client.worker->slots[SLOT_SHARES];

    for (size_t i = 0; i < SHARES && c->share_keys[OF_SERVICE]; i++)
        set_count(s, &c->share_keys[i], count_of(s, &c->share_keys[i]) - 1);
}

void shares_init(struct worker *w)
{
    struct shares *s = w->slots[SLOT_SHARES] = MEM_NEW(struct shares);

    map_init(&s->counts);
}

void shares_done(struct worker *w)
{
    struct shares *s = w->slots[SLOT_SHARES];

    map_done(&s->counts);
    mem_free(s);
}
