/* Pools of members in one process, with a simulated clock: one second of 200 members takes a few
 * milliseconds. Each seed gives a different, reproducible run.
 */
#include "cmd/modules/gossip/swim/swim.h"

#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "test/test.h"

#define SLOTS  8192 /* milliseconds that a datagram or an answer may be under way */
#define PORT   7946
#define SECOND 1000
#define MINUTE (60 * SECOND)

enum letter_kind { DATAGRAM, QUESTION, ANSWER };

struct letter {
    struct letter *next;
    enum letter_kind kind;
    size_t from, to, n;
    char bytes[];
};

struct world;

struct host {
    struct world *world;
    struct swim *swim;
    struct addr address;
    int64_t stopped_until_ms; /* its process does not run; what is sent to it waits */
    unsigned group;           /* others do not reach it */
    unsigned loss;            /* percent of what it sends and gets, besides the world's */
    bool is_down;
};

struct world {
    struct host *hosts;
    size_t count;
    int64_t now_ms;
    uint64_t random;
    unsigned loss; /* percent */
    struct letter *slots[SLOTS], **ends[SLOTS];
    size_t false_deaths, deaths;
};

static bool happens(struct world *w, unsigned percent)
{
    return random_next(&w->random) % 100 < percent;
}

static struct addr address_of(size_t i)
{
    return (struct addr){.family = 4, .port = PORT, .ip = {10, 0, (uint8_t)(i >> 8), (uint8_t)i}};
}

static void post(struct world *w, enum letter_kind kind, size_t from, size_t to, struct str bytes,
                 int64_t delay_ms)
{
    size_t slot = (size_t)(w->now_ms + delay_ms) % SLOTS;
    struct letter *l = mem_alloc(sizeof(*l) + bytes.n);

    assert_true(delay_ms > 0 && delay_ms < SLOTS);
    *l = (struct letter){.kind = kind, .from = from, .to = to, .n = bytes.n};
    memcpy(l->bytes, bytes.p, bytes.n);
    *w->ends[slot] = l;
    w->ends[slot] = &l->next;
}

/* Returns NULL if no member has the address, or if it is unreachable from here. */
static struct host *reach(struct world *w, const struct host *from, const struct addr *to)
{
    size_t i = (size_t)to->ip[2] << 8 | to->ip[3];

    return i < w->count && addr_eq(&w->hosts[i].address, to) && !w->hosts[i].is_down &&
                   w->hosts[i].group == from->group
               ? &w->hosts[i]
               : NULL;
}

static bool is_lost(struct world *w, const struct host *from, const struct host *to)
{
    return happens(w, w->loss) || happens(w, from->loss) || happens(w, to->loss);
}

static void send_datagram(void *arg, const struct addr *to, struct str payload)
{
    struct host *h = arg, *other = reach(h->world, h, to);

    assert_true(payload.n <= SWIM_PACKET_BYTES);
    if (other && !is_lost(h->world, h, other))
        post(h->world, DATAGRAM, (size_t)(h - h->world->hosts), (size_t)(other - h->world->hosts),
             payload, 1 + (int64_t)(random_next(&h->world->random) % 3));
}

/* TCP sends again what was lost. */
static int64_t stream_delay(struct world *w, const struct host *from, const struct host *to)
{
    int64_t ms = 2;

    for (int64_t again = 200; is_lost(w, from, to); again *= 2)
        ms += again;
    return ms;
}

static void request(void *arg, const struct addr *to, struct str message, int64_t within_ms)
{
    struct host *h = arg, *other = reach(h->world, h, to);
    int64_t ms = other ? stream_delay(h->world, h, other) : 0;

    if (other && ms < MIN(within_ms, SLOTS))
        post(h->world, QUESTION, (size_t)(h - h->world->hosts), (size_t)(other - h->world->hosts),
             message, ms);
}

static void changed(void *arg, const struct swim_member *m, enum swim_state before)
{
    struct host *h = arg;
    const struct host *about = &h->world->hosts[(size_t)m->address.ip[2] << 8 | m->address.ip[3]];

    assert_true(before != SWIM_STATES || m->state == SWIM_IS_ALIVE);
    if (m->state != SWIM_IS_DEAD)
        return;
    h->world->deaths++;
    h->world->false_deaths += !about->is_down && about->group == h->group;
}

static void begin(struct world *w, size_t i)
{
    struct host *h = &w->hosts[i];
    char name[32];
    struct swim_options o = {
        .address = h->address, .seed = random_next(&w->random), .timing = swim_timing};

    (void)snprintf(name, sizeof(name), "host-%zu", i);
    o.name = str_from(name);
    o.io = (struct swim_io){send_datagram, request, changed, h};
    h->is_down = false;
    h->swim = swim_new(&o, w->now_ms);
    if (i > 0)
        swim_add_address(h->swim, &w->hosts[0].address, w->now_ms);
}

static void world_init(struct world *w, size_t count, uint64_t seed)
{
    *w = (struct world){.hosts = mem_array(count, sizeof(struct host)),
                        .count = count,
                        .random = seed,
                        .now_ms = 1000000};
    for (size_t i = 0; i < SLOTS; i++)
        w->ends[i] = &w->slots[i];
    for (size_t i = 0; i < count; i++) {
        w->hosts[i].world = w;
        w->hosts[i].address = address_of(i);
    }
    for (size_t i = 0; i < count; i++)
        begin(w, i);
}

static void deliver(struct world *w, struct letter *l)
{
    struct host *to = &w->hosts[l->to], *from = &w->hosts[l->from];
    struct str bytes = {l->bytes, l->n};
    struct buf answer;

    if (to->is_down || to->group != from->group)
        return;
    if (to->stopped_until_ms > w->now_ms) {
        post(w, l->kind, l->from, l->to, bytes, to->stopped_until_ms - w->now_ms);
        return;
    }
    if (l->kind == DATAGRAM) {
        swim_receive(to->swim, &from->address, bytes, w->now_ms);
    } else if (l->kind == ANSWER) {
        swim_receive_response(to->swim, bytes, w->now_ms);
    } else {
        buf_init(&answer, 1u << 20);
        swim_receive_request(to->swim, bytes, &answer, w->now_ms);
        if (answer.n)
            post(w, ANSWER, l->to, l->from, buf_str(&answer),
                 stream_delay(w, to, from) % (SLOTS - 1) + 1);
        buf_done(&answer);
    }
}

static void pass(struct world *w, int64_t ms)
{
    for (int64_t end = w->now_ms + ms; w->now_ms < end;) {
        size_t slot = (size_t)++w->now_ms % SLOTS;
        struct letter *l = w->slots[slot];

        w->slots[slot] = NULL;
        w->ends[slot] = &w->slots[slot];
        while (l) {
            struct letter *next = l->next;

            deliver(w, l);
            mem_free(l);
            l = next;
        }
        for (size_t i = 0; i < w->count; i++) {
            struct host *h = &w->hosts[i];

            if (!h->is_down && h->stopped_until_ms <= w->now_ms &&
                swim_due_ms(h->swim) <= w->now_ms)
                swim_turn(h->swim, w->now_ms);
        }
    }
}

static void world_done(struct world *w)
{
    for (size_t i = 0; i < SLOTS; i++) {
        for (struct letter *l = w->slots[i], *next; l; l = next) {
            next = l->next;
            mem_free(l);
        }
    }
    for (size_t i = 0; i < w->count; i++)
        swim_free(w->hosts[i].swim);
    mem_free(w->hosts);
}

static enum swim_state state_at(const struct world *w, size_t observer, size_t about)
{
    char name[32];
    const struct swim_member *m;

    (void)snprintf(name, sizeof(name), "host-%zu", about);
    m = swim_find(w->hosts[observer].swim, str_from(name));
    return m ? m->state : SWIM_STATES;
}

static size_t count_observers(const struct world *w, size_t about, enum swim_state state)
{
    size_t n = 0;

    for (size_t i = 0; i < w->count; i++)
        n += i != about && !w->hosts[i].is_down && state_at(w, i, about) == state;
    return n;
}

static bool all_see_all(const struct world *w)
{
    for (size_t i = 0; i < w->count; i++) {
        if (count_observers(w, i, SWIM_IS_ALIVE) != w->count - 1)
            return false;
    }
    return true;
}

/* Run until `n` other members see `about` in this state, and return the time that passed. */
static int64_t time_until(struct world *w, size_t about, enum swim_state state, size_t n,
                          int64_t max_ms)
{
    int64_t from = w->now_ms;

    while (count_observers(w, about, state) < n && w->now_ms - from < max_ms)
        pass(w, 20);
    return w->now_ms - from;
}

static void stop(struct world *w, size_t i)
{
    w->hosts[i].is_down = true;
}

TEST(members_find_each_other_through_one_address)
{
    static const size_t counts[] = {2, 3, 12, 60};

    for (size_t i = 0; i < COUNT(counts); i++) {
        struct world w;

        world_init(&w, counts[i], i);
        pass(&w, 20 * SECOND);
        CHECK(all_see_all(&w));
        CHECK_INT(w.deaths, 0);
        world_done(&w);
    }
}

TEST(a_death_is_known_to_all_within_seconds)
{
    static const struct {
        size_t count;
        int64_t first_ms, all_ms;
    } rows[] = {
        {2, 4000, 4000},
        {3, 4000, 4000},
        {12, 5000, 5500},
        {100, 8000, 9000},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        for (uint64_t seed = 0; seed < (rows[i].count < 100 ? 8 : 1); seed++) {
            struct world w;
            int64_t first, all;

            world_init(&w, rows[i].count, seed);
            pass(&w, 15 * SECOND);
            stop(&w, 1);
            first = time_until(&w, 1, SWIM_IS_DEAD, 1, MINUTE);
            all = first + time_until(&w, 1, SWIM_IS_DEAD, rows[i].count - 1, MINUTE);
            if (first > rows[i].first_ms || all > rows[i].all_ms)
                print_error("%zu members, seed %llu: dead after %lld ms, known after %lld ms\n",
                            rows[i].count, (unsigned long long)seed, (long long)first,
                            (long long)all);
            CHECK(first <= rows[i].first_ms && all <= rows[i].all_ms);
            CHECK_INT(w.false_deaths, 0);
            world_done(&w);
        }
    }
}

TEST(packet_loss_causes_no_false_positive)
{
    static const struct {
        size_t count;
        unsigned loss;
    } rows[] = {{3, 10}, {12, 10}, {12, 25}, {40, 10}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        for (uint64_t seed = 0; seed < 3; seed++) {
            struct world w;

            world_init(&w, rows[i].count, seed);
            w.loss = rows[i].loss;
            pass(&w, 2 * MINUTE);
            CHECK_INT(w.false_deaths, 0);
            world_done(&w);
        }
    }
}

TEST(an_unhealthy_member_does_not_declare_others_dead)
{
    for (uint64_t seed = 0; seed < 10; seed++) {
        struct world w;

        world_init(&w, 12, seed);
        pass(&w, 10 * SECOND);
        w.hosts[3].loss = 60;
        pass(&w, 2 * MINUTE);
        for (size_t i = 0; i < w.count; i++)
            CHECK(i == 3 || count_observers(&w, i, SWIM_IS_DEAD) == 0);
        CHECK(swim_health(w.hosts[3].swim) >= swim_health(w.hosts[5].swim));
        world_done(&w);
    }
}

TEST(two_halves_of_a_pool_find_each_other_again)
{
    /* the others are still remembered, or not */
    static const int64_t apart_ms[] = {10 * SECOND, 5 * MINUTE};

    for (size_t k = 0; k < COUNT(apart_ms); k++) {
        struct world w;

        world_init(&w, 12, k);
        pass(&w, 15 * SECOND);
        for (size_t i = 0; i < 6; i++)
            w.hosts[i].group = 1;
        pass(&w, apart_ms[k]);
        CHECK_INT(w.false_deaths, 0);
        for (size_t i = 0; i < 6; i++)
            CHECK_INT(count_observers(&w, i, SWIM_IS_ALIVE), 5);
        for (size_t i = 0; i < 6; i++)
            w.hosts[i].group = 0;
        pass(&w, MINUTE);
        CHECK(all_see_all(&w));
        world_done(&w);
    }
}

TEST(a_member_that_leaves_is_not_marked_dead)
{
    for (uint64_t seed = 0; seed < 8; seed++) {
        struct world w;

        world_init(&w, 12, seed);
        pass(&w, 15 * SECOND);
        swim_leave(w.hosts[4].swim, w.now_ms);
        CHECK(!swim_has_left(w.hosts[4].swim));
        pass(&w, 2 * SECOND);
        CHECK(swim_has_left(w.hosts[4].swim));
        stop(&w, 4);
        pass(&w, 5 * SECOND); /* a member that missed the message detects a failure */
        CHECK(count_observers(&w, 4, SWIM_HAS_LEFT) >= 10 &&
              count_observers(&w, 4, SWIM_IS_ALIVE) == 0);
        swim_free(w.hosts[4].swim); /* and it may come back */
        begin(&w, 4);
        pass(&w, 8 * SECOND);
        CHECK(all_see_all(&w));
        world_done(&w);
    }
}

TEST(a_name_may_come_back_from_another_address)
{
    for (uint64_t seed = 0; seed < 8; seed++) {
        struct world w;

        world_init(&w, 6, seed);
        pass(&w, 15 * SECOND);
        stop(&w, 5);
        CHECK(time_until(&w, 5, SWIM_IS_DEAD, 5, MINUTE) < 10 * SECOND);
        swim_free(w.hosts[5].swim);
        w.hosts[5].address.port = 9000;
        begin(&w, 5);
        pass(&w, 5 * SECOND);
        CHECK(all_see_all(&w));
        for (size_t i = 0; i < 5; i++)
            CHECK_INT(swim_find(w.hosts[i].swim, STR("host-5"))->address.port, 9000);
        world_done(&w);
    }
}

TEST(a_live_member_keeps_its_address)
{
    const struct addr from = address_of(1);
    struct swim_message m = {.type = SWIM_ALIVE,
                             .node = STR("host-1"),
                             .incarnation = 99,
                             .address = address_of(77),
                             .versions = {1, 5, 2, 2, 5, 5}};
    struct world w;
    struct buf b;

    world_init(&w, 3, 1);
    pass(&w, 10 * SECOND);
    buf_init(&b, 1000);
    swim_write(&b, &m);
    swim_receive(w.hosts[0].swim, &from, buf_str(&b), w.now_ms);
    CHECK(addr_eq(&swim_find(w.hosts[0].swim, STR("host-1"))->address, &from));
    CHECK_INT(swim_stats(w.hosts[0].swim)->conflicts, 1);
    buf_done(&b);
    world_done(&w);
}

TEST(false_suspicions_are_refuted)
{
    static const enum swim_type words[] = {SWIM_SUSPECT, SWIM_DEAD};

    for (size_t i = 0; i < COUNT(words); i++) {
        struct swim_message m = {
            .type = words[i], .node = STR("host-1"), .from = STR("host-2"), .incarnation = 7};
        const struct addr from = address_of(2);
        struct world w;
        struct buf b;

        world_init(&w, 12, i);
        pass(&w, 10 * SECOND);
        buf_init(&b, 1000);
        swim_write(&b, &m);
        swim_receive(w.hosts[0].swim, &from, buf_str(&b), w.now_ms);
        CHECK_INT(state_at(&w, 0, 1), words[i] == SWIM_DEAD ? SWIM_IS_DEAD : SWIM_IS_SUSPECT);
        pass(&w, 2 * SECOND);
        CHECK(all_see_all(&w));
        CHECK_INT(swim_self(w.hosts[1].swim)->incarnation, 8);
        buf_done(&b);
        world_done(&w);
    }
}

TEST(a_paused_process_does_not_declare_others_dead)
{
    for (uint64_t seed = 0; seed < 10; seed++) {
        struct world w;

        world_init(&w, 12, seed);
        pass(&w, 10 * SECOND);
        w.hosts[2].stopped_until_ms = w.now_ms + 7 * SECOND;
        pass(&w, 8 * SECOND);
        for (size_t i = 0; i < w.count; i++)
            CHECK(i == 2 || count_observers(&w, i, SWIM_IS_ALIVE) == w.count - 1);
        pass(&w, 5 * SECOND);
        CHECK(all_see_all(&w)); /* if it was declared dead, it has refuted that */
        world_done(&w);
    }
}

TEST(members_that_speak_no_common_version_stay_apart)
{
    const struct swim_message head = {.type = SWIM_SYNC, .node_count = 1, .is_join = true};
    struct swim_message m = {
        .type = SWIM_STATE, .node = STR("new"), .incarnation = 1, .address = address_of(9)};
    static const struct {
        uint8_t versions[SWIM_VERSIONS];
        bool is_taken;
    } rows[] = {
        {{1, 5, 2, 2, 5, 5}, true},
        {{1, 2, 2, 2, 6, 5}, true},
        {{3, 5, 3, 2, 5, 5}, false}, /* we speak 2 */
        {{1, 5, 2, 6, 7, 6}, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct buf b, answer;
        struct world w;

        world_init(&w, 1, 1);
        buf_init(&b, 1000);
        buf_init(&answer, 1000);
        memcpy(m.versions, rows[i].versions, sizeof(m.versions));
        swim_write(&b, &head);
        swim_write(&b, &m);
        swim_receive_request(w.hosts[0].swim, buf_str(&b), &answer, w.now_ms);
        CHECK(answer.n > 0);
        CHECK_INT(swim_count(w.hosts[0].swim), rows[i].is_taken ? 2 : 1);
        buf_done(&answer);
        buf_done(&b);
        world_done(&w);
    }
}
