#include "cmd/agent/firewall/firewall_reader.h"

#include <errno.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <sys/socket.h>
#include <time.h>

#include "cmd/agent/capture/generation.h"
#include "cmd/agent/capture/legacy_tables.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/firewall/legacy_watch.h"
#include "cmd/agent/ruleset/kernel_sets.h"
#include "cmd/agent/ruleset/ruleset.h"
#include "mesh/base/mem.h"
#include "mesh/os/offload.h"

#define BURST_MS    100  /* after a change: others usually follow */
#define PAUSE_MS    1000 /* between two readings, and ten times what the last one has cost */
#define READ_MS     30000
#define EVENT_BYTES 8192

enum { NOTE_EVENT = 1, NOTE_TIMER = 2, NOTE_LEGACY = 4 };

/* What one reading passes on to the next. */
struct summary {
    int64_t generation;
    uint64_t large, ipsets;
    uint64_t legacy; /* the part of `generation` that is not from nftables */
    bool has_legacy, tests_user, tests_ipset;
};

struct reading {
    struct summary seen; /* that of the last reading at first */
    bool judges_calls, reads_large, is_unchanged;
    struct firewall_facts found; /* `rules` is NULL if they were not read */
};

struct firewall_reader {
    struct firewall_reader_options options;
    struct firewall_facts facts;
    struct summary seen;
    struct task task;
    struct timer timer; /* for the next reading */
    struct watch events;
    struct legacy_watch legacy;
    struct offload *job;
    int64_t next_read_ms, next_large_ms;
    bool is_wanted_again; /* a reading, after the one under way */
};

/* ---- a reading, on any thread ---- */

static int64_t thread_time_ms(void)
{
    struct timespec now = {0};

    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now); /* Linux always has it */
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void analyze_rules(struct reading *x)
{
    const struct ruleset *rules = x->found.rules;

    for (enum ruleset_path path = 0; path <= RULESET_DOCKER_USER; path++)
        x->found.refusing |= ruleset_may_refuse(rules, path) ? BIT(path) : 0;
    x->seen.tests_user = ruleset_tests_user(rules);
    x->seen.tests_ipset = false;
    for (enum ruleset_path path = 0; path <= RULESET_FORWARD; path++)
        x->seen.tests_ipset |= ruleset_tests_ipset(rules, path);
}

static void read_rules(void *data)
{
    struct reading *x = data;
    struct summary *s = &x->seen;
    const struct summary before = *s;
    const int64_t began_ms = thread_time_ms();

    s->generation = firewall_generation(x->reads_large ? &s->large : NULL);
    s->has_legacy = legacy_is_used();
    if (s->has_legacy)
        s->legacy = (uint64_t)s->generation - (uint64_t)firewall_count_transactions();
    x->is_unchanged =
        s->generation >= 0 && s->generation == before.generation && s->large == before.large;
    if (!x->is_unchanged)
        x->found.rules = ruleset_read(&x->found.failure);
    if (x->found.rules && x->judges_calls)
        analyze_rules(x);
    s->ipsets = s->tests_ipset ? kernel_ipset_digest() : 0;
    if (s->tests_user)
        x->found.users = account_local_uids();
    x->found.cost_ms = thread_time_ms() - began_ms;
}

static void free_reading(void *data)
{
    struct reading *x = data;

    ruleset_free(x->found.rules);
    mem_free(x->found.users.items);
    mem_free(x);
}

/* ---- its result ---- */

static struct reading *new_reading(struct firewall_reader *r)
{
    struct reading *x = MEM_NEW(struct reading);
    const int64_t now_ms = loop_now_ms(r->options.loop);

    x->seen = r->seen;
    if (r->facts.failure.code)
        x->seen.generation = -1;
    x->judges_calls = r->options.judges_calls;
    x->reads_large = now_ms >= r->next_large_ms;
    if (x->reads_large)
        r->next_large_ms = now_ms + GENERATION_LARGE_MS;
    return x;
}

static struct str bytes_of(struct account_ids ids)
{
    return (struct str){(const char *)ids.items, ids.count * sizeof(*ids.items)};
}

/* Moves the result into the facts, and returns a set of enum firewall_news. */
static unsigned take_reading(struct firewall_reader *r, struct reading *x)
{
    struct firewall_facts *f = &r->facts;
    const struct account_ids former = f->users;
    unsigned news = 0;

    r->next_read_ms = loop_now_ms(r->options.loop) + PAUSE_MS + 10 * x->found.cost_ms;
    if (x->seen.legacy != r->seen.legacy || x->seen.large != r->seen.large)
        news |= FIREWALL_FOREIGN;
    if (x->found.rules || x->seen.ipsets != r->seen.ipsets)
        news |= FIREWALL_CHANGED;
    r->seen = x->seen;
    if (r->seen.has_legacy)
        (void)legacy_watch_renew(&r->legacy, LEGACY_FOLDER); /* the poll remains */
    if (!x->found.rules && !x->is_unchanged) {
        if (x->seen.generation >= 0 || x->found.failure.code == ERR_LIMIT)
            f->failure = x->found.failure; /* otherwise the kernel has no nftables */
        return news;
    }
    f->failure.code = ERR_NONE;
    if (x->found.rules) {
        ruleset_free(f->rules);
        f->rules = ruleset_ref(x->found.rules);
        f->version++;
        f->generation = x->seen.generation;
        f->large = x->seen.large;
        f->cost_ms = x->found.cost_ms;
        f->refusing = x->found.refusing;
    }
    f->users = x->found.users;
    x->found.users = former;
    return str_eq(bytes_of(former), bytes_of(f->users)) ? news : news | FIREWALL_NEW_USERS;
}

/* Has the rules read soon, but not before the pause after the last reading has ended. */
static void schedule(struct firewall_reader *r, int64_t wait_ms)
{
    if (r->job)
        r->is_wanted_again = true;
    else if (!r->timer.at_ms)
        timer_set(&r->timer, MAX(loop_now_ms(r->options.loop) + wait_ms, r->next_read_ms));
}

static void on_read(void *owner, void *data, const struct err *failure)
{
    struct firewall_reader *r = owner;
    struct reading *x = data;
    unsigned news = FIREWALL_READ;

    r->job = NULL;
    legacy_watch_note_reading(&r->legacy, failure || !x->is_unchanged);
    if (failure) {
        r->facts.failure = *failure;
        r->next_read_ms = loop_now_ms(r->options.loop) + PAUSE_MS;
    } else {
        news |= take_reading(r, x);
    }
    if (r->is_wanted_again)
        schedule(r, 0);
    r->is_wanted_again = false;
    r->options.on_news(r->options.arg, news);
}

/* ---- events ---- */

static bool names_foreign_table(struct str events)
{
    const struct nlmsghdr *m;
    struct nft_object o;

    while ((m = nft_next_message(&events))) {
        struct str one = {(const char *)m, m->nlmsg_len};
        unsigned type = NFNL_MSG_TYPE(m->nlmsg_type);

        if (type != NFT_MSG_NEWGEN && nft_next_object(&one, type, &o) && !nft_is_own(&o))
            return true;
    }
    return events.n > 0; /* one was cut off */
}

/* Empties the queue. Returns true if an event was about another program's table, or was lost. */
static bool take_events(int fd)
{
    _Alignas(struct nlmsghdr) char room[EVENT_BYTES];
    bool is_foreign = false;
    ssize_t n;

    while ((n = recv(fd, room, sizeof(room), MSG_DONTWAIT)) > 0 || (n < 0 && errno == ENOBUFS))
        is_foreign = is_foreign || n < 0 || names_foreign_table((struct str){room, (size_t)n});
    return is_foreign;
}

static void run(struct task *t, unsigned notes)
{
    struct firewall_reader *r = CONTAINER(t, struct firewall_reader, task);
    const bool has_iptables_run = (notes & NOTE_LEGACY) && legacy_watch_take(&r->legacy);
    const bool is_foreign = (notes & NOTE_EVENT) && take_events(r->events.fd);

    if ((notes & NOTE_TIMER) && !r->job) {
        timer_stop(&r->timer); /* a poll in this turn may have set it again */
        r->job = offload_start(
            t->loop,
            &(struct offload_job){STR("the firewall"), new_reading(r), read_rules, free_reading},
            READ_MS, on_read, r);
    }
    if (!(notes & NOTE_EVENT) && !has_iptables_run)
        return;
    r->next_large_ms = 0;
    schedule(r, BURST_MS);
    r->options.on_news(r->options.arg,
                       is_foreign ? FIREWALL_STALE | FIREWALL_FOREIGN : FIREWALL_STALE);
}

/* ---- interface ---- */

void firewall_reader_poll(struct firewall_reader *r, bool must_read)
{
    const struct summary *s = &r->seen;

    if (s->has_legacy)
        (void)legacy_watch_renew(&r->legacy, LEGACY_FOLDER); /* the next poll tries again */
    if (must_read || (r->facts.failure.code && r->options.judges_calls) ||
        firewall_generation(NULL) != s->generation)
        r->next_large_ms = 0;
    if (r->next_large_ms == 0 || s->tests_user || s->tests_ipset ||
        (s->has_legacy && loop_now_ms(r->options.loop) >= r->next_large_ms))
        schedule(r, 0);
}

bool firewall_reader_is_busy(const struct firewall_reader *r)
{
    return r && (r->job || r->timer.at_ms);
}

void firewall_reader_hurry(struct firewall_reader *r)
{
    if (r && r->timer.at_ms)
        timer_in(&r->timer, 0);
}

const struct firewall_facts *firewall_reader_facts(const struct firewall_reader *r)
{
    return &r->facts;
}

struct firewall_reader *firewall_reader_new(const struct firewall_reader_options *o)
{
    struct firewall_reader *r = MEM_NEW(struct firewall_reader);
    const int events = nft_socket_subscribe(NFNLGRP_NFTABLES);
    struct reading *first;

    r->options = *o;
    r->facts.rules = ruleset_new(STR_NONE);
    r->facts.generation = r->seen.generation = -1;
    task_init(&r->task, o->loop, run);
    timer_init(&r->timer, &r->task, NOTE_TIMER);
    legacy_watch_init(&r->legacy, &r->task, NOTE_LEGACY);
    watch_init(&r->events, &r->task, events, NOTE_EVENT, 0);
    if (events >= 0)
        watch_want(&r->events, true, false);
    first = new_reading(r);
    read_rules(first);
    (void)take_reading(r, first); /* all of it is new */
    free_reading(first);
    return r;
}

void firewall_reader_free(struct firewall_reader *r)
{
    if (!r)
        return;
    offload_cancel(r->job);
    watch_close(&r->events);
    legacy_watch_done(&r->legacy);
    timer_stop(&r->timer);
    task_forget(&r->task);
    ruleset_free(r->facts.rules);
    mem_free(r->facts.users.items);
    mem_free(r);
}
