/* The lease, the key that says that this server is live, and the election.
 *
 * Safety rests on none of this, but on the guard: an election is a transaction like any other, so
 * it voids whatever the former writer has under way. Every decision is made on a new summary.
 */
#include "store/etcd/etcd_parts.h"

#include "mesh/base/random.h"
#include "mesh/base/version.h"

#define LEASE_SECONDS 3
#define TWIN_MS       (LEASE_SECONDS * INT64_C(3000)) /* a lease that lasts so long is renewed */
#define LOOK_MS       500
#define ANSWER_MS     4000
#define PROBE_MS      2000 /* while etcd refuses writes, the live key is put again so often */

static bool is_resting(const struct etcd_store *e)
{
    return etcd_now_ms() < e->candidacy.rest_until_ms;
}

static struct layout_server self(const struct etcd_store *e)
{
    const struct etcd_store_options *o = &e->options;

    return (struct layout_server){.server = {.id = e->id,
                                             .name = o->name,
                                             .address = o->address,
                                             .version = o->version,
                                             .format = o->format,
                                             .is_alone = !e->engine.is_linked},
                                  .lease = e->candidacy.lease,
                                  .is_resting = is_resting(e)};
}

bool etcd_has_won(const struct etcd_store *e)
{
    return e->candidacy.term && e->candidacy.term == e->copy.term;
}

/* ---- the lease ---- */

void etcd_drop_lease(struct etcd_store *e)
{
    struct candidacy *c = &e->candidacy;
    struct buf request;

    etcd_call_end(&c->grant);
    etcd_call_end(&c->announce);
    c->term = 0;
    c->announced_round = 0;
    if (!c->lease)
        return;
    buf_init(&request, ETCD_REQUEST_MAX);
    etcd_write_lease(&request, c->lease);
    etcd_call_end(&c->revoke);
    c->revoke = etcd_call_start(e->client, ETCD_LEASE_REVOKE, buf_str(&request));
    buf_done(&request);
    c->lease = 0;
    etcd_client_keep(e->client, 0);
}

void etcd_resign(struct store_engine *engine, int64_t for_ms)
{
    struct etcd_store *e = CONTAINER(engine, struct etcd_store, engine);

    e->candidacy.rest_until_ms = etcd_now_ms() + for_ms;
    if (e->candidacy.term)
        etcd_drop_lease(e);
    etcd_update_role(e);
    task_wake(&e->task, 1);
}

static void note_refusal(struct etcd_store *e, const struct etcd_answer *answer)
{
    etcd_fault_of_answer(&e->write_fault, &e->settings, answer);
    e->candidacy.retry_ms = etcd_now_ms() + PROBE_MS;
}

static void grant_step(struct etcd_store *e)
{
    struct candidacy *c = &e->candidacy;
    const struct etcd_answer *answer;
    struct etcd_reply reply;
    struct buf request;

    if (!c->grant) {
        buf_init(&request, ETCD_REQUEST_MAX);
        etcd_write_grant(&request, LEASE_SECONDS);
        c->grant = etcd_call_start(e->client, ETCD_LEASE_GRANT, buf_str(&request));
        buf_done(&request);
    }
    answer = etcd_call_answer(c->grant);
    if (!answer)
        return;
    if (answer->status == ETCD_OK && etcd_read_grant(answer->text, &reply)) {
        c->lease = reply.lease;
        etcd_client_keep(e->client, c->lease);
    } else {
        note_refusal(e, answer);
    }
    etcd_call_end(&c->grant);
}

/* ---- the live key ---- */

/* A prefix without a mesh must stay empty, for the move that fills it again. */
static void announce(struct etcd_store *e)
{
    struct layout_server me = self(e);
    struct buf txn;
    struct arena a;

    arena_init(&a);
    buf_init(&txn, ETCD_REQUEST_MAX);
    etcd_if_present(&txn, layout_key(&e->layout, LAYOUT_LAST, STR_NONE, &a));
    layout_put_live(&e->layout, &me, &txn);
    e->candidacy.announce = etcd_call_start(e->client, ETCD_TXN, buf_str(&txn));
    e->candidacy.announced_resting = me.is_resting;
    e->candidacy.announced_linked = e->engine.is_linked;
    buf_done(&txn);
    arena_done(&a);
}

static void announce_step(struct etcd_store *e)
{
    struct candidacy *c = &e->candidacy;
    const struct etcd_answer *answer;

    if (!c->announce && (!c->announced_round || c->announced_resting != is_resting(e) ||
                         c->announced_linked != e->engine.is_linked || e->write_fault.trouble))
        announce(e);
    answer = c->announce ? etcd_call_answer(c->announce) : NULL;
    if (!answer)
        return;
    if (answer->status == ETCD_OK) {
        c->announced_round = e->round;
        e->write_fault.trouble = ETCD_TROUBLE_NONE;
        e->wants_read = true;
    } else if (answer->status == ETCD_NOT_FOUND) {
        etcd_drop_lease(e);
    } else {
        note_refusal(e, answer);
    }
    etcd_call_end(&c->announce);
}

static const struct layout_server *find_self(const struct etcd_store *e)
{
    for (size_t i = 0; i < e->summary.live_count; i++) {
        if (strcmp(e->summary.live[i].server.id, e->id) == 0)
            return &e->summary.live[i];
    }
    return NULL;
}

static bool is_elsewhere(const struct etcd_store *e, const struct store_server *s)
{
    return strcmp(s->name, e->options.name) != 0 || strcmp(s->address, e->options.address) != 0;
}

static void end_contest(struct etcd_store *e)
{
    e->candidacy.contested_ms = 0;
    e->twin_fault.trouble = ETCD_TROUBLE_NONE;
}

/* Another process has this server's key: the one before it, whose lease is about to end, or a twin
 * on a copy of the disk. Of two with one address, the process that the other servers reach takes
 * the key; of two with different ones, the process that is known as the original. Any other waits
 * until the key is gone. */
static void contest(struct etcd_store *e, const struct store_server *holder)
{
    struct candidacy *c = &e->candidacy;

    if (strcmp(holder->address, e->options.address) == 0 ? e->engine.is_reached
                                                         : e->options.is_original) {
        end_contest(e);
        c->announced_round = 0;
        return;
    }
    if (!c->contested_ms)
        c->contested_ms = etcd_now_ms();
    if (is_elsewhere(e, holder))
        etcd_fault(&e->twin_fault, ETCD_TROUBLE_TWIN,
                   "server %s at %s has the id of server %s at %s, so a state folder was copied: "
                   "stop the copy, empty its state folder, and add it with weft server join",
                   e->options.name, e->options.address, holder->name, holder->address);
    else if (c->announced_round || etcd_now_ms() - c->contested_ms > TWIN_MS)
        etcd_fault(&e->twin_fault, ETCD_TROUBLE_TWIN,
                   "another machine runs as server %s at %s, so this state folder was copied: "
                   "stop this server, empty its state folder, and add it with weft server join",
                   holder->name, holder->address);
    etcd_drop_lease(e);
}

/* Returns whether this server is live. */
static bool check_live(struct etcd_store *e)
{
    const struct layout_server *mine = find_self(e);
    struct candidacy *c = &e->candidacy;

    if (!mine)
        end_contest(e);
    if (c->announce || e->summary_round <= c->announced_round)
        return false;
    if (mine && mine->lease == c->lease) {
        c->live_lease = c->lease;
        return true;
    }
    if (mine && mine->lease != c->live_lease)
        contest(e, &mine->server);
    else if (c->announced_round)
        etcd_drop_lease(e);
    return false;
}

/* ---- the election ---- */

/* By format, and then by version. */
static bool is_older(const struct store_server *a, const struct store_server *b)
{
    return a->format != b->format ? a->format < b->format
                                  : version_compare(str_from(a->version), str_from(b->version)) < 0;
}

/* What the oldest program writes, all can read. */
static bool is_oldest(const struct etcd_store *e)
{
    struct layout_server me = self(e);

    for (size_t i = 0; i < e->summary.live_count; i++) {
        const struct layout_server *other = &e->summary.live[i];

        if (!other->is_resting && is_older(&other->server, &me.server))
            return false;
    }
    return true;
}

static void if_unchanged(struct etcd_store *e, const char *name, struct str value)
{
    struct proposal *p = &e->proposal;
    struct str key = layout_key(&e->layout, name, STR_NONE, &p->arena);

    if (value.n > 0)
        etcd_if_value(&p->request, key, value);
    else
        etcd_if_absent(&p->request, (struct etcd_span){.key = key});
}

static void stand(struct etcd_store *e)
{
    const struct layout_summary *s = &e->summary;
    struct candidacy *c = &e->candidacy;
    struct layout_server me = self(e);
    struct proposal *p;
    struct err unread; /* another server can stand */
    uint64_t sum;

    if (etcd_sum_for_term(e, &sum, &unread))
        return;
    random_bytes(&c->term, sizeof(c->term));
    c->term |= 1;
    p = etcd_propose(e, c->term, s->sealed_last);
    p->last.sum = sum;
    if_unchanged(e, LAYOUT_WRITER, s->sealed_writer);
    if_unchanged(e, LAYOUT_SET_BACK, s->sealed_set_back);
    str_free(c->sealed_writer);
    c->sealed_writer = str_copy(layout_put_writer(&e->layout, &me, &p->arena, &p->request));
    layout_put_terms(&e->layout, s->terms, s->term_count,
                     (struct layout_term){c->term, p->last.seq}, &p->request);
    etcd_send_proposal(e);
    e->counts.elections++;
}

/* A summary that was read before the election says nothing about it. */
static void check_term(struct etcd_store *e)
{
    const struct layout_summary *s = &e->summary;

    if (etcd_has_won(e) && s->last.seq >= e->copy.seq &&
        !str_eq(s->sealed_writer, e->candidacy.sealed_writer))
        e->candidacy.term = 0;
    else if (etcd_has_won(e) && !is_oldest(e))
        etcd_resign(&e->engine, 0);
}

/* The key of this server's former process need not be waited for. */
static bool may_stand(const struct etcd_store *e)
{
    const struct layout_summary *s = &e->summary;

    if (e->options.is_held || e->copy.seq < e->newest.seq)
        return false;
    return !etcd_has_won(e) && !e->proposal.is_open && !is_resting(e) && !e->write_fault.trouble &&
           is_oldest(e) && (!s->writer.lease || strcmp(s->writer.server.id, e->id) == 0);
}

void etcd_store_release(struct etcd_store *e)
{
    e->options.is_held = false;
    e->wants_read = true;
    task_wake(&e->task, 1);
}

void etcd_elect_step(struct etcd_store *e)
{
    struct candidacy *c = &e->candidacy;

    if (c->revoke && etcd_call_answer(c->revoke))
        etcd_call_end(&c->revoke);
    if (e->options.only_follows || !e->summary_round || !etcd_is_sound(e)) {
        etcd_drop_lease(e);
        return;
    }
    if (e->has_new_summary) {
        check_term(e);
        if (check_live(e) && may_stand(e) && e->summary.last.seq == e->copy.seq)
            stand(e);
    }
    if (c->contested_ms || etcd_now_ms() < c->retry_ms)
        return;
    if (!c->lease)
        grant_step(e);
    if (c->lease)
        announce_step(e);
}

/* ---- from outside ---- */

/* Returns whether etcd has answered. */
static bool wait_for_summary(struct etcd_client *c, const struct layout *l, struct arena *a,
                             struct layout_summary *s)
{
    struct etcd_call *call = etcd_read_summary(c, l);
    int64_t until = etcd_now_ms() + ANSWER_MS;
    const struct etcd_answer *answer;
    struct etcd_reply reply;
    bool is_read;

    while (!(answer = etcd_call_answer(call)) && etcd_now_ms() < until)
        (void)etcd_client_wait(c, until);
    is_read = answer && answer->status == ETCD_OK && etcd_read_range(answer->text, a, &reply);
    if (is_read)
        layout_read_summary(l, &reply, a, s);
    etcd_call_end(&call);
    return is_read;
}

bool etcd_is_marked_set_back(const struct etcd_transport *t, const struct etcd_settings *settings,
                             const struct etcd_key *key, struct arena *a)
{
    const struct layout l = {str_from(settings->prefix), *key};
    struct layout_summary s;
    struct err unusable;
    struct etcd_client *c = etcd_client_start(t, settings, &unusable);
    bool is_marked = c && wait_for_summary(c, &l, a, &s) && s.newest_name;

    etcd_client_stop(c);
    return is_marked;
}

struct str etcd_find_live_server(const struct etcd_transport *t,
                                 const struct etcd_settings *settings, const struct etcd_key *key,
                                 struct arena *a)
{
    const struct layout l = {str_from(settings->prefix), *key};
    int64_t until = etcd_now_ms() + (int64_t)LEASE_SECONDS * 2000;
    struct str name = STR_NONE;
    struct err unusable;
    struct etcd_client *c = etcd_client_start(t, settings, &unusable);

    while (c) {
        int64_t next = etcd_now_ms() + LOOK_MS;
        struct layout_summary s;

        if (wait_for_summary(c, &l, a, &s))
            name = s.live_count > 0 ? arena_str(a, str_from(s.live[0].server.name)) : STR_NONE;
        if (name.n == 0 || etcd_now_ms() >= until)
            break;
        while (etcd_client_wait(c, next))
            continue;
    }
    etcd_client_stop(c);
    return name;
}
