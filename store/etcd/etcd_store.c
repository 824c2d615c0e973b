/* The engine's step, and what it learns from the summary: whether the copy is current, whether etcd
 * still has this mesh's history, and who is live. */
#include "store/etcd/etcd_parts.h"

#include <assert.h>
#include <stdio.h>

#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/protobuf.h"

#define READ_MS      1000
#define TICK_MS      200
#define SILENT_MS    3000 /* without an answer for so long, etcd is reported as unreachable */
#define REVOKE_MS    1000
#define SOURCE_BYTES 32768u

#define RECOVERY                                                                                   \
    "This server keeps its copy. Of the servers that say so, take the one with the highest seq "   \
    "(weft status), stop the others, and run weft server recover on it"

enum { POSITION_LAST = 1, POSITION_REVISION };

/* ---- faults ---- */

void etcd_fault(struct fault *f, enum etcd_trouble trouble, const char *fmt, ...)
{
    va_list ap;

    f->trouble = trouble;
    f->why.code = trouble == ETCD_TROUBLE_FULL ? ERR_FULL : ERR_IO;
    va_start(ap, fmt);
    (void)vsnprintf(f->why.text, sizeof(f->why.text), fmt, ap);
    va_end(ap);
}

void etcd_fault_of_answer(struct fault *f, const struct etcd_settings *s,
                          const struct etcd_answer *answer)
{
    struct str text = str_sub(answer->text, 0, ERR_TEXT_MAX / 4);
    size_t at;

    if (answer->status == ETCD_OK)
        etcd_fault(f, ETCD_TROUBLE_UNREACHABLE,
                   "a reply from %s is malformed: check that these are members of etcd",
                   s->endpoints);
    else if (answer->status == ETCD_RESOURCE_EXHAUSTED && str_find(text, STR("space"), &at))
        etcd_fault(
            f, ETCD_TROUBLE_FULL,
            "etcd's quota is used up, so nothing can change and no certificate is renewed: %s",
            s->is_managed
                ? "weft frees space by itself; see weft status"
                : "run etcdctl compact and etcdctl defrag, or raise --quota-backend-bytes, and "
                  "then etcdctl alarm disarm");
    else
        etcd_fault(f, ETCD_TROUBLE_DENIED,
                   "etcd refuses this server (%.*s): check that the common name of %s is a user "
                   "who may read and write the prefix %s/, and that etcd has its default limits",
                   STR_ARG(text), s->cert_file, s->prefix);
}

bool etcd_is_sound(const struct etcd_store *e)
{
    return !e->read_fault.trouble && !e->copy_fault.trouble && !e->final_fault.trouble;
}

/* ---- what the copy keeps ---- */

void etcd_write_position(const struct layout_last *last, int64_t revision, struct buf *out)
{
    size_t at = protobuf_begin(out, POSITION_LAST);

    layout_write_last(last, out);
    protobuf_end(out, at);
    protobuf_uint(out, POSITION_REVISION, (uint64_t)revision);
}

int etcd_enter(struct store *s, const struct etcd_settings *settings, const char *id,
               struct str claim, const struct layout_last *last, int64_t revision, struct err *err)
{
    uint8_t random[(LAYOUT_ID_MAX - 1) / 2];
    struct buf source, position;
    struct json_writer w = json_writer(&source);
    int rc;

    buf_init(&source, SOURCE_BYTES);
    buf_init(&position, SOURCE_BYTES);
    random_bytes(random, sizeof(random));
    json_object(&w, NULL);
    if (id)
        json_cstr(&w, "id", id);
    else
        json_hex(&w, "id", random, sizeof(random));
    json_str_if(&w, "claim", claim);
    etcd_settings_write(settings, &w);
    json_end(&w);
    etcd_write_position(last, revision, &position);
    rc = source.failed ? err_set(err, ERR_LIMIT, "the settings of etcd are too long")
                       : replica_enter(s, buf_str(&source), buf_str(&position), err);
    buf_done(&source);
    buf_done(&position);
    return rc;
}

static int load(struct etcd_store *e, struct err *err)
{
    struct str source, position;
    struct protobuf p;
    struct node *object;

    if (replica_read(e->store, &e->arena, &source, &position, err) ||
        json_read(source, &e->arena, &object, err))
        return -1;
    e->settings = etcd_settings_read(object, &e->arena);
    e->id = arena_str(&e->arena, node_text(object, "id")).p;
    e->claim = node_text(object, "claim");
    for (p = protobuf_read(position); protobuf_next(&p);) {
        if (p.field == POSITION_LAST && !layout_read_last(p.text, &e->copy))
            p.failed = true;
        else if (p.field == POSITION_REVISION)
            e->revision = (int64_t)(p.number & INT64_MAX);
    }
    if (p.failed || e->copy.seq != store_seq(e->store))
        return err_set(err, ERR_IO,
                       "the copy of etcd was changed by another program: join this server again");
    return 0;
}

struct str etcd_store_id(struct store *s, struct arena *a)
{
    struct str source, position;
    struct node *object;
    struct err unread; /* etcd_store_open reports it */

    if (replica_read(s, a, &source, &position, &unread) || json_read(source, a, &object, &unread))
        return STR_NONE;
    return node_text(object, "id");
}

int etcd_store_point(struct store *s, const struct etcd_settings *settings, struct err *err)
{
    struct etcd_store *e = MEM_NEW(struct etcd_store);
    int rc = 0;

    e->store = s;
    arena_init(&e->arena);
    if (store_is_shared(s))
        rc = load(e, err);
    else if (store_seq(s) > 0)
        rc = err_set(err, ERR_CONFLICT, "the database is not empty");
    if (rc == 0)
        rc = etcd_enter(s, settings, e->id, e->claim, &e->copy, e->revision, err);
    arena_done(&e->arena);
    mem_free(e);
    return rc;
}

/* ---- the role ---- */

static void list_servers(struct etcd_store *e)
{
    e->servers = ARENA_ARRAY(&e->summary_arena, e->summary.live_count + 1, struct store_server);
    for (size_t i = 0; i < e->summary.live_count; i++) {
        e->servers[i] = e->summary.live[i].server;
        e->servers[i].is_self = strcmp(e->servers[i].id, e->id) == 0;
        e->servers[i].is_resting = e->summary.live[i].is_resting;
    }
}

void etcd_update_role(struct etcd_store *e)
{
    struct store_role *role = &e->role;

    if (!store_is_shared(e->store))
        return;
    role->is_stale =
        !etcd_is_sound(e) || !e->current_ms || etcd_now_ms() - e->current_ms > ETCD_STALE_MS;
    role->is_writer = etcd_has_won(e) && !role->is_stale && !e->copy.successor[0];
    role->id = e->id;
    role->servers = e->servers;
    role->server_count = e->summary.live_count;
    for (size_t i = 0; i < role->server_count; i++) {
        struct store_server *s = &e->servers[i];

        s->is_writer =
            s->is_self ? role->is_writer : !role->is_writer && s->since == e->summary.writer.lease;
        s->is_contested = s->is_self && e->candidacy.contested_ms;
        s->is_twin = s->is_self && e->twin_fault.trouble;
    }
    replica_set_role(e->store, role);
}

static uint64_t role_digest(const struct etcd_store *e)
{
    const struct store_server *servers;
    size_t count = store_servers(e->store, &servers);
    uint64_t digest = 8u + 4u * store_is_shared(e->store) + 2u * store_is_writer(e->store) +
                      store_is_stale(e->store);

    for (size_t i = 0; i < count; i++) {
        const struct store_server *s = &servers[i];
        unsigned flags = 16u * s->is_alone + 8u * s->is_resting + 4u * s->is_contested +
                         2u * s->is_twin + s->is_writer;

        digest = digest * 1000003u + (uint64_t)s->since * 32u + flags;
    }
    return digest;
}

/* ---- the summary ---- */

struct etcd_call *etcd_read_summary(struct etcd_client *c, const struct layout *l)
{
    struct etcd_call *call;
    struct buf request;
    struct arena a;

    arena_init(&a);
    buf_init(&request, ETCD_REQUEST_MAX);
    etcd_write_range(&request, layout_summary_span(l, &a), 0, 0);
    call = etcd_call_start(c, ETCD_RANGE, buf_str(&request));
    buf_done(&request);
    arena_done(&a);
    return call;
}

/* The last step of a move: its rows are in etcd, and the file has noted that it is a copy. */
static void open_mesh(struct etcd_store *e)
{
    struct layout_term first = {e->copy.term, e->copy.seq};
    struct str moving;
    struct buf txn;
    struct arena a;

    arena_init(&a);
    buf_init(&txn, ETCD_REQUEST_MAX);
    moving = layout_key(&e->layout, LAYOUT_MOVING, STR_NONE, &a);
    etcd_if_value(&txn, moving, e->claim);
    etcd_then_delete(&txn, (struct etcd_span){.key = moving});
    layout_put_terms(&e->layout, NULL, 0, first, &txn);
    (void)layout_put_last(&e->layout, &e->copy, &a, &txn); /* the next summary brings it */
    e->opening = etcd_call_start(e->client, ETCD_TXN, buf_str(&txn));
    buf_done(&txn);
    arena_done(&a);
}

static void opening_step(struct etcd_store *e)
{
    const struct etcd_answer *answer = e->opening ? etcd_call_answer(e->opening) : NULL;

    if (!answer)
        return;
    if (answer->status == ETCD_OK)
        e->wants_read = true;
    else
        etcd_fault_of_answer(&e->write_fault, &e->settings, answer);
    etcd_call_end(&e->opening);
}

/* The copy may have advanced while the summary was read. Such a summary tells nothing of its
 * descent, but it must have what the copy had before. */
static bool is_set_back(const struct etcd_store *e, const struct layout_summary *s)
{
    if (s->last.seq < e->copy.seq)
        return s->last.seq < e->read_seq;
    return e->copy.epoch[0] && layout_descent(s, &e->copy) == LAYOUT_DIVERGES;
}

static bool is_named_newest(const struct etcd_store *e, const struct layout_summary *s)
{
    return s->newest_name && strcmp(s->newest_name, e->options.name) == 0;
}

static void judge_history(struct etcd_store *e, const struct layout_summary *s)
{
    struct fault *f = &e->read_fault;

    if (is_set_back(e, s) || (e->options.only_follows && is_named_newest(e, s))) {
        etcd_fault(
            f, ETCD_TROUBLE_SET_BACK,
            "etcd was set back, as by restoring a snapshot: it lacks changes of this server, "
            "which is at seq %lld. " RECOVERY,
            (long long)e->copy.seq);
        etcd_mark_set_back(e, s, e->options.name);
    } else if (s->newest_name || etcd_is_behind_newest(e, s)) {
        const char *newest_name = s->newest_name ? s->newest_name : e->newest.name;

        etcd_fault(f, ETCD_TROUBLE_SUPERSEDED,
                   "etcd was set back, and server %s has changes that etcd and this server lack, "
                   "so this one accepts no changes and no agents. Do not use its copy, whatever "
                   "its seq: run weft status on %s, which names the remedy",
                   newest_name, newest_name);
        etcd_mark_set_back(e, s, newest_name);
    } else {
        f->trouble = ETCD_TROUBLE_NONE;
        etcd_call_end(&e->marking);
    }
}

static void judge_summary(struct etcd_store *e, const struct layout_summary *s)
{
    const char *prefix = e->settings.prefix;
    struct fault *f = &e->read_fault;

    if (s->sealed_last.n == 0)
        etcd_fault(f, ETCD_TROUBLE_SET_BACK,
                   "etcd has no mesh at %s: its data was deleted, or this is another cluster. %s",
                   prefix, e->copy.epoch[0] ? RECOVERY : "Check the endpoints");
    else if (!s->has_last || (e->copy.epoch[0] && strcmp(s->last.epoch, e->copy.epoch) != 0))
        etcd_fault(
            f, ETCD_TROUBLE_FOREIGN,
            "etcd has a mesh at %s that this server's store.key does not open: put the right "
            "store.key back, or, if the mesh was restored, join this server again (weft "
            "server join)",
            prefix);
    else
        judge_history(e, s);
}

static void aim_at(struct etcd_store *e, int64_t seq)
{
    if (!e->goal_ms || seq <= e->copy.seq) {
        e->goal_seq = seq;
        e->goal_ms = e->read_ms;
    }
    etcd_barrier_aim(e, e->barriers.main_ticket, seq);
}

/* Takes the arena if it keeps the summary. */
static void take_summary(struct etcd_store *e, const struct layout_summary *s, struct arena *a)
{
    if (s->sealed_last.n == 0 && !e->revision && e->claim.n > 0 && str_eq(s->moving, e->claim)) {
        if (!e->opening)
            open_mesh(e);
        return;
    }
    judge_summary(e, s);
    if (e->read_fault.trouble) {
        if (!e->settings.cluster && etcd_client_doubt(e->client))
            e->read_fault.trouble = ETCD_TROUBLE_NONE; /* other members may have the mesh */
        return;
    }
    arena_done(&e->summary_arena);
    arena_init(&e->summary_arena);
    arena_join(&e->summary_arena, a);
    e->summary = *s;
    e->summary_round = e->round;
    e->has_new_summary = true;
    list_servers(e);
    aim_at(e, s->last.seq);
    etcd_update_role(e);
}

static void read_step(struct etcd_store *e)
{
    const struct etcd_answer *answer = e->read ? etcd_call_answer(e->read) : NULL;
    struct layout_summary summary;
    struct etcd_reply reply;
    struct arena a;

    if (!answer)
        return;
    e->is_cut_off = false;
    arena_init(&a);
    if (answer->status == ETCD_OK && etcd_read_range(answer->text, &a, &reply)) {
        layout_read_summary(&e->layout, &reply, &a, &summary);
        take_summary(e, &summary, &a);
    } else {
        etcd_fault_of_answer(&e->read_fault, &e->settings, answer);
    }
    arena_done(&a);
    etcd_call_end(&e->read);
}

static void start_read(struct etcd_store *e)
{
    int64_t now = etcd_now_ms();

    if (e->read || (!e->wants_read && now - e->read_ms < READ_MS))
        return;
    e->wants_read = false;
    e->round++;
    e->barriers.main_ticket = etcd_barrier_ticket(e);
    e->read_ms = now;
    e->read_seq = e->copy.seq;
    e->read = etcd_read_summary(e->client, &e->layout);
}

/* ---- the step ---- */

static void stop_calls(struct etcd_store *e)
{
    etcd_call_end(&e->read);
    etcd_barrier_stop(e);
    etcd_call_end(&e->opening);
    etcd_call_end(&e->marking);
    etcd_queue_fail(e, "this server stops");
    etcd_drop_proposal(e);
    etcd_follow_stop(e);
    etcd_drop_lease(e);
}

/* The copy has the transaction that closes the mesh. */
static void close_mesh(struct etcd_store *e)
{
    struct err err;

    stop_calls(e);
    if (strcmp(e->copy.successor, e->id) != 0)
        etcd_fault(&e->final_fault, ETCD_TROUBLE_CLOSED, "the mesh has left etcd");
    else if (replica_leave(e->store, &err))
        etcd_fault(&e->copy_fault, ETCD_TROUBLE_COPY, "the move from etcd cannot end: %s",
                   err.text);
}

static void step(struct etcd_store *e)
{
    if (!store_is_shared(e->store))
        return;
    etcd_client_pulse(e->client);
    if (!e->final_fault.trouble && !e->copy.successor[0]) {
        opening_step(e);
        read_step(e);
        etcd_proposal_step(e);
        etcd_queue_step(e);
        etcd_follow_step(e);
        if (e->goal_ms && e->copy.seq >= e->goal_seq) {
            e->current_ms = MAX(e->current_ms, e->goal_ms);
            e->goal_ms = 0;
        }
        etcd_elect_step(e);
        start_read(e);
        etcd_barrier_step(e);
        e->has_new_summary = false;
    }
    if (e->copy.successor[0])
        close_mesh(e);
    else if (e->final_fault.trouble)
        stop_calls(e);
    etcd_update_role(e);
}

/* Collect the due waits first: a callback may add or cancel waits. */
static void end_waits(struct etcd_store *e, bool all)
{
    bool is_alone = !store_is_shared(e->store);
    int64_t now = etcd_now_ms();
    struct list_node due = {0}, *n;

    list_init(&due);
    for (struct list_node *next = e->waits.next; (n = next) != &e->waits;) {
        const struct store_wait *w = CONTAINER(n, struct store_wait, link);

        next = n->next;
        if (all || is_alone || now >= w->deadline_ms || (w->round && e->role.is_stale) ||
            (!w->round && e->copy.seq >= w->seq)) {
            list_remove(n);
            list_push(&due, n);
        }
    }
    while ((n = due.next) != &due) {
        struct store_wait *w = CONTAINER(n, struct store_wait, link);

        list_remove(n);
        w->fn(w, is_alone || (!w->round && e->copy.seq >= w->seq));
    }
}

static void run(struct task *t, unsigned notes)
{
    struct etcd_store *e = CONTAINER(t, struct etcd_store, task);
    uint64_t digest;

    (void)notes;                          /* everything is looked at */
    (void)etcd_client_wait(e->client, 0); /* only resets the descriptor */
    step(e);
    timer_in(&e->timer, etcd_barrier_is_due(e) ? ETCD_BARRIER_MS : TICK_MS);
    digest = role_digest(e);
    if (digest != e->told) {
        e->told = digest;
        replica_tell_observers(e->store);
    }
    end_waits(e, false);
}

static void add_wait(struct store_engine *engine, struct store_wait *w)
{
    struct etcd_store *e = CONTAINER(engine, struct etcd_store, engine);

    if (w->seq == 0 && !etcd_omits(OMIT_BARRIER)) {
        /* A read that is under way may be older than the call. */
        w->round = e->barriers.wanted = e->barriers.tickets + 1;
        e->wants_read = true;
    }
    w->deadline_ms = etcd_now_ms() + STORE_WAIT_MS;
    list_push(&e->waits, &w->link);
    task_wake(&e->task, 1);
}

/* ---- the owner ---- */

static void free_engine(struct etcd_store *e)
{
    str_free(e->sealed_last);
    str_free(e->candidacy.sealed_writer);
    arena_done(&e->summary_arena);
    arena_done(&e->arena);
    mem_free(e);
}

struct etcd_store *etcd_store_open(const struct etcd_store_options *o, struct err *err)
{
    struct etcd_store *e = MEM_NEW(struct etcd_store);

    arena_init(&e->arena);
    arena_init(&e->summary_arena);
    e->store = o->store;
    if (load(e, err) == 0)
        e->client = etcd_client_start(o->transport, &e->settings, err);
    if (!e->client) {
        free_engine(e);
        return NULL;
    }
    e->options = *o;
    e->options.name = arena_str(&e->arena, str_from(o->name)).p;
    e->options.address = arena_str(&e->arena, str_from(o->address)).p;
    e->options.version = arena_str(&e->arena, str_from(o->version)).p;
    e->layout = (struct layout){str_from(e->settings.prefix), o->key};
    e->engine = (struct store_engine){.wait = add_wait, .resign = etcd_resign};
    etcd_queue_init(e);
    e->wants_read = true;
    list_init(&e->waits);
    task_init(&e->task, o->loop, run);
    timer_init(&e->timer, &e->task, 1);
    watch_init(&e->news, &e->task, etcd_client_fd(e->client), 1, 0);
    watch_want(&e->news, true, false);
    task_wake(&e->task, 1);
    replica_attach(e->store, &e->engine);
    etcd_follow_begin(e);
    etcd_update_role(e);
    return e;
}

static bool has_caught_up(const struct etcd_store *e)
{
    if (!store_is_shared(e->store) || !etcd_is_sound(e) || e->write_fault.trouble)
        return true;
    if (e->role.is_stale || e->options.only_follows)
        return !e->role.is_stale;
    if (e->candidacy.contested_ms) /* it takes the other servers, or time, to decide that */
        return true;
    return e->candidacy.live_lease && (e->options.is_held || store_writer(e->store));
}

bool etcd_store_catch_up(struct etcd_store *e, int64_t ms)
{
    int64_t until = etcd_now_ms() + ms;

    for (step(e); !has_caught_up(e) && etcd_now_ms() < until; step(e))
        (void)etcd_client_wait(e->client, MIN(until, etcd_now_ms() + TICK_MS));
    task_wake(&e->task, 1);
    return !store_is_stale(e->store);
}

int etcd_store_learn(struct etcd_store *e, const char *members, struct err *err)
{
    struct etcd_settings next = e->settings;
    struct arena a;
    int rc = 0;

    if (!store_is_shared(e->store) || e->role.is_stale)
        return 0;
    arena_init(&a);
    next.cluster = etcd_client_cluster(e->client);
    if (members && members[0]) {
        next.endpoints = etcd_settings_follow(&e->settings, members, &a);
        next.members = members;
    }
    if (next.cluster != e->settings.cluster || strcmp(next.members, e->settings.members) != 0 ||
        strcmp(next.endpoints, e->settings.endpoints) != 0) {
        rc = etcd_store_point(e->store, &next, err);
        replica_attach(e->store, &e->engine);
        etcd_update_role(e);
        if (rc == 0) {
            e->settings = etcd_settings_copy(&next, &e->arena);
            etcd_client_set_members(e->client, next.endpoints);
        }
    }
    arena_done(&a);
    return rc;
}

void etcd_store_accept_keys(struct etcd_store *e, const struct etcd_key *key)
{
    assert(etcd_key_eq(&key->seal, &e->layout.key.seal));
    e->layout.key = *key;
}

int etcd_store_leave(struct etcd_store *e, struct err *err)
{
    if (etcd_commit_closing(e, err))
        return -1;
    step(e);
    if (!store_is_shared(e->store))
        return 0;
    *err = e->copy_fault.why;
    return -1;
}

void etcd_store_close(struct etcd_store *e)
{
    int64_t until = etcd_now_ms() + REVOKE_MS;

    if (!e)
        return;
    stop_calls(e);
    while (e->candidacy.revoke && !etcd_call_answer(e->candidacy.revoke) &&
           etcd_client_wait(e->client, until))
        continue;
    etcd_call_end(&e->candidacy.revoke);
    replica_attach(e->store, NULL);
    etcd_queue_done(e);
    end_waits(e, true);
    (void)watch_detach(&e->news); /* the client closes it */
    timer_stop(&e->timer);
    task_forget(&e->task);
    etcd_client_stop(e->client);
    free_engine(e);
}

void etcd_store_status(struct etcd_store *e, struct etcd_status *out)
{
    const struct fault *const faults[] = {&e->final_fault, &e->read_fault,  &e->copy_fault,
                                          &e->twin_fault,  &e->write_fault, &e->stray_fault};
    int64_t now = etcd_now_ms();

    *out = e->counts;
    out->settings = &e->settings;
    out->successor = e->copy.successor;
    out->current_ms = e->current_ms ? now - e->current_ms : -1;
    out->revision = MAX(e->revision, e->summary.revision);
    out->member_failures = etcd_client_failures(e->client);
    if (e->read && !etcd_call_answer(e->read) &&
        (now - e->read_ms > SILENT_MS || (e->round == 1 && out->member_failures > 0))) {
        etcd_client_explain(e->client, &out->why);
        out->trouble = out->why.code == ERR_DENIED ? ETCD_TROUBLE_DENIED : ETCD_TROUBLE_UNREACHABLE;
    }
    for (size_t i = 0; !out->trouble && i < COUNT(faults); i++) {
        out->trouble = faults[i]->trouble;
        out->why = faults[i]->why;
    }
}
