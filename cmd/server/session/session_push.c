/* Sending an agent its view.
 *
 * `held` is the view that was last sent. A push brings it up to date and sends the difference,
 * which takes effect at the commit that follows. One push is in progress at a time, so a slow agent
 * gets the latest state instead of every intermediate one.
 *
 * A change that does not affect a view causes only a pong with the new revision, at most one in
 * STAMP_MS. So every agent can tell a restored server that it lacks that revision.
 *
 * Every agent learns of every new service, which would make the pushes grow with the square of the
 * hosts that join. These announcements therefore keep to a rate, and wait in a queue of their own.
 * Any other push takes them along. While a crowd joins, each announcement is outdated at once, so
 * the rate is lower, and leaves the time to the joins. */
#include <string.h>

#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/sketch.h"
#include "mesh/os/log.h"
#include "mesh/view/change_set.h"
#include "store/records/registry.h"
#include "store/store.h"

#define PUSHES_AT_ONCE 16         /* of a change to all, in one turn of the loop */
#define NEVER          UINT64_MAX /* in place of a revision */

/* 2,000 a second, which 100 hosts cannot reach. A quiet server has saved enough for all hosts. */
#define ANNOUNCEMENT_US 500
#define SAVED_US        ((int64_t)LIMIT_HOSTS * ANNOUNCEMENT_US)

#define STAMP_MS 1000

#define CROWD_SERVICES 40u /* new ones within CROWD_MS */
#define CROWD_MS       2000
#define CROWD_SLOWDOWN 10

enum { NOTE_PUSH = 1, NOTE_STAMP = 2 };

struct viewer session_viewer(const struct session *x)
{
    const struct registry_host *h = registry_host(x->server->registry, str_from(x->host_id));
    struct viewer v = {.ns = str_from(x->ns),
                       .network = str_from(x->network),
                       .services = x->registration.services,
                       .service_count = x->registration.service_count,
                       .subscriptions = &x->subscriptions,
                       .wants_listings = x->wants_listings,
                       .wants_selectors = true};

    if (!h || !addr_parse_ip(h->address, &v.address))
        v.address = (struct addr){0};
    return v;
}

static bool update_view(struct session *x, struct io *io)
{
    const struct viewer v = session_viewer(x);

    return held_update(&x->held, x->server->publish, &v, io);
}

static void send_commit(struct session *x, uint64_t revision)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, 512);
    w = message_begin(&b, MESSAGE_COMMIT);
    json_uint(&w, "seq", ++x->seq_sent);
    json_uint(&w, "revision", revision);
    if (!x->is_held) {
        session_write_stamp(x, revision, &w);
        session_write_store_seq(x, &w);
    }
    json_cstr(&w, "sum", held_sum(&x->held));
    json_end(&w);
    session_send(x, &b);
    x->revision_sent = revision;
    x->pushed_ms = loop_now_ms(x->server->loop);
    stats_pushed(&x->server->stats, x->sent_bytes);
    x->sent_bytes = 0;
}

/* The names that a change touches determine the affected sessions (mesh/view/change_set.h). This
 * session was not among them, although its view differs. */
static void report_missed_change(struct session *x)
{
    if (!x->is_checked || !publish_is_settled(x->server->publish) ||
        x->subscription_changes != x->checked_subscriptions)
        return;
    x->server->stats.missed_changes++;
    log_error("a change concerns an agent that was not told, and is told now; please report this "
              "host=%s revision=%llu",
              x->host_name, (unsigned long long)publish_revision(x->server->publish));
}

/* Register the names that the view depends on. After a nack, any change causes another attempt. */
static void register_dependencies(struct session *x)
{
    view_reader_set(&x->server->sessions->readers, &x->reader, &x->held.view.lists.names,
                    x->nack || x->awaits_publish);
}

void session_await_publish(struct session *x)
{
    x->awaits_publish = true;
    register_dependencies(x);
}

/* Add "drop" to the welcome, and put what the agent lacks into `frames`. Returns false if it needs
 * the whole view. */
static bool reconcile(const struct session *x, struct json_writer *welcome, struct buf *frames)
{
    struct sketch_difference difference;
    struct sketch theirs;

    if (!sketch_read(str_from(x->hello.sketch), &theirs) ||
        !view_reconcile(&x->held.view, &theirs, &difference, frames))
        return false;
    sketch_difference_write(&difference, welcome, "drop");
    return true;
}

/* During a hold, an agent with rules gets the view for its endpoints, and to compare it. */
static bool gets_view(const struct session *x)
{
    return !x->is_held || x->has_rules;
}

/* An agent takes no rules from a server that has `diverged` within its own epoch. Unless it is
 * `held`, it looks for another server. */
static void write_verdict(const struct session *x, struct json_writer *w)
{
    json_cstr(w, "epoch",
              x->is_held && x->has_rules ? x->hello.epoch : store_epoch(x->server->store));
    json_flag(w, "diverged", x->is_held);
    json_flag(w, "held", x->is_held && !x->report.row.has_moved);
    json_flag(w, "agreed",
              !x->is_held && (x->report.row.reason != HOLD_NONE || x->report.predates_move));
}

/* Send the welcome, which precedes all resources. */
static void welcome(struct session *x)
{
    const struct server_state *s = x->server;
    struct str epoch = str_from(store_epoch(s->store));
    struct json_writer w;
    struct buf b, lacking;
    bool same, is_reconciled;

    (void)update_view(x, NULL);
    x->is_held = hold_is_on(s);
    x->has_rules = x->hello.epoch[0] != '\0';
    same = !x->is_held && x->report.row.reason == HOLD_NONE &&
           str_eq(str_from(x->hello.epoch), epoch) && strcmp(x->hello.sum, held_sum(&x->held)) == 0;
    if (!same && x->report.row.reason == HOLD_NONE && session_may_be_behind(x)) {
        session_close(x, "this server may have older state than the agent");
        return;
    }
    buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(&b, MESSAGE_WELCOME);
    write_verdict(x, &w);
    json_cstr(&w, "server", s->name);
    message_write_features(&w);
    json_bool(&w, "reset", !same);
    if (same) {
        session_write_stamp(x, publish_catalog(s->publish)->revision, &w);
        session_write_store_seq(x, &w);
    }
    is_reconciled = !same && gets_view(x) && reconcile(x, &w, &lacking);
    json_end(&w);
    session_send(x, &b);
    session_send_name(x);
    /* so that an empty view is committed, too */
    x->revision_sent = same ? x->hello.revision : NEVER;
    x->revision_acked = same ? x->hello.revision : 0;
    if (is_reconciled) {
        (void)io_write_str(&x->io, buf_str(&lacking)); /* a dead io is seen by the next read */
        buf_done(&lacking);
    } else if (!same) {
        held_done(&x->held);
    }
    mem_free(x->hello.epoch);
    mem_free(x->hello.sum);
    mem_free(x->hello.sketch);
    x->hello.epoch = x->hello.sum = x->hello.sketch = NULL;
    log_info("agent connected host=%s version=%s services=%zu in_sync=%d difference=%d",
             x->host_name, x->version, x->registration.service_count, same, is_reconciled);
}

static void cancel_announcement(struct session *x)
{
    if (x->is_announcing)
        list_remove(&x->waiting);
    x->is_announcing = false;
}

void session_push(struct session *x)
{
    uint64_t revision = publish_catalog(x->server->publish)->revision;
    bool differs, is_first = x->hello.epoch != NULL;

    /* A push is in progress; its acknowledgement starts the next one. */
    if (x->awaits_publish || x->seq_sent != x->seq_acked || (is_first && hold_delays_welcome(x))) {
        x->dirty = true;
        return;
    }
    x->dirty = false;
    cancel_announcement(x);
    if (is_first)
        welcome(x);
    if (x->closed)
        return;
    session_send_withheld(x);
    if (!gets_view(x)) {
        x->publication_acked = UINT64_MAX; /* it calls nobody, so nobody waits for it */
        return;
    }
    differs = update_view(x, &x->io);
    if (differs)
        report_missed_change(x);
    x->is_checked = false;
    if (differs || x->nack || x->revision_sent == NEVER)
        send_commit(x, revision);
    else if (is_first)
        session_pong(x);
    x->publication_sent = x->server->sessions->publication;
    if (x->seq_sent == x->seq_acked)
        x->publication_acked = x->publication_sent;
    register_dependencies(x);
}

bool session_is_synced(const struct session *x)
{
    return x->said_hello && !x->is_held && !x->dirty && list_is_empty(&x->waiting) &&
           x->seq_sent == x->seq_acked && !x->nack;
}

uint64_t session_revision(const struct session *x)
{
    return session_is_synced(x) ? MAX(x->revision_acked, publish_revision(x->server->publish))
                                : x->revision_acked;
}

void session_pong(struct session *x)
{
    uint64_t revision = session_revision(x);
    struct json_writer w;
    struct buf b;

    if (!session_is_synced(x) || (revision == x->revision_acked && !x->is_stamp_outdated)) {
        session_send_empty(x, MESSAGE_PONG);
        return;
    }
    buf_init(&b, 512);
    w = message_begin(&b, MESSAGE_PONG);
    json_uint(&w, "revision", revision);
    session_write_stamp(x, revision, &w);
    json_end(&w);
    session_send(x, &b);
    x->revision_sent = x->revision_acked = revision;
    x->is_stamp_outdated = false;
}

void session_welcome(struct session *x, const struct node *hello)
{
    struct err err;

    x->hello.epoch = str_dup(node_text(hello, "epoch"));
    x->hello.sum = str_dup(node_text(hello, "sum"));
    x->hello.sketch = str_dup(node_text(hello, "sketch"));
    if (!str_uint(node_text(hello, "revision"), 0, UINT64_MAX, &x->hello.revision))
        x->hello.revision = NEVER;
    if (!str_int(node_text(hello, "storeSeq"), 0, INT64_MAX, &x->hello.store_seq))
        x->hello.store_seq = 0;
    x->said_hello = true;
    session_set_present(x);
    if (session_check_history(x, hello, &err)) {
        session_close(x, err.text);
        return;
    }
    hold_report_hello(x);
    if (!x->closed)
        session_push(x);
}

void session_handle_ack(struct session *x, const struct node *msg, bool good)
{
    uint64_t seq = 0;

    if (!str_uint(node_text(msg, "seq"), 0, UINT64_MAX, &seq) || seq != x->seq_sent ||
        seq == x->seq_acked)
        return;
    x->seq_acked = seq;
    mem_free(x->nack);
    x->nack = NULL;
    if (good) {
        x->revision_acked = x->is_held ? 0 : x->revision_sent;
        x->publication_acked = x->publication_sent;
        stats_acked(&x->server->stats, x->pushed_ms, loop_now_ms(x->server->loop));
    } else {
        const struct node *errors = node_get(msg, STR("errors"));
        struct str first =
            errors && errors->first ? node_text(errors->first, "detail") : STR("no reason given");

        x->nack = session_clean_text(first);
        x->server->stats.nacks++;
        log_error("agent refused revision %llu and keeps the former host=%s: %s",
                  (unsigned long long)x->revision_sent, x->host_name, x->nack);
        register_dependencies(x);
    }
    if (x->dirty)
        session_push(x);
}

bool sessions_are_synced(const struct server_state *s)
{
    for (const struct session *x = s->sessions->first; x; x = x->next) {
        if (!session_is_synced(x))
            return false;
    }
    return publish_is_settled(s->publish);
}

/* A session that awaits its welcome goes to the front. */
static void enqueue(struct session *x)
{
    struct list_node *all = &x->server->sessions->waiting;

    cancel_announcement(x);
    x->awaits_publish = false;
    x->checked_subscriptions = x->subscription_changes;
    if (list_is_empty(&x->waiting))
        list_push(x->hello.epoch ? all->next : all, &x->waiting);
}

static void mark_affected(struct view_reader *r)
{
    struct session *x = CONTAINER(r, struct session, reader);

    x->is_checked = false;
    enqueue(x);
}

static void mark_announced(struct view_reader *r)
{
    struct session *x = CONTAINER(r, struct session, reader);

    x->is_checked = false;
    if (!list_is_empty(&x->waiting))
        return;
    list_push(&x->server->sessions->announcing, &x->waiting);
    x->is_announcing = true;
}

static void watch_for_crowd(struct sessions *all, const struct server_state *s)
{
    size_t services = publish_catalog(s->publish)->service_count;
    int64_t now_ms = loop_now_ms(s->loop);
    bool is_crowd = services >= all->crowd.services + CROWD_SERVICES;

    if (is_crowd && all->crowd.since_ms)
        all->crowd.until_ms = now_ms + CROWD_MS;
    if (is_crowd || now_ms - all->crowd.since_ms >= CROWD_MS) {
        all->crowd.since_ms = now_ms;
        all->crowd.services = services;
    }
}

static void stamp_soon(struct sessions *all, const struct server_state *s)
{
    if (publish_catalog(s->publish)->revision != all->stamped_revision)
        timer_set(&all->stamp_timer, MAX(all->stamped_ms + STAMP_MS, loop_now_ms(s->loop)));
}

void sessions_renew_stamps(struct sessions *all)
{
    for (struct session *x = all->first; x; x = x->next)
        x->is_stamp_outdated = x->said_hello && !x->hello.epoch;
    if (all->first)
        timer_in(&all->stamp_timer, 0);
}

/* A session that is busy with a push is told at the next turn of the timer. */
static void stamp_all(struct sessions *all, const struct server_state *s)
{
    const uint64_t revision = publish_revision(s->publish);
    bool is_complete = true;

    for (struct session *x = NULL; (x = session_each(s, x));) {
        if (x->is_held || x->nack || (x->revision_sent == revision && !x->is_stamp_outdated))
            continue;
        if (session_is_synced(x))
            session_pong(x);
        else
            is_complete = false;
    }
    all->stamped_ms = loop_now_ms(s->loop);
    if (is_complete)
        all->stamped_revision = revision;
    else
        timer_in(&all->stamp_timer, STAMP_MS);
}

/* Queue a push for each affected session. A few run in each turn of the loop, so that the API stays
 * responsive. In a check, all sessions are queued, and those with an unexpected difference are
 * logged. */
static void on_published(void *arg, const struct change_set *touched, bool is_check)
{
    struct sessions *all = arg;

    all->publication++;
    if (all->first) {
        all->published_seq = store_seq(all->first->server->store);
        watch_for_crowd(all, all->first->server);
    }
    for (struct session *x = all->first; is_check && x; x = x->next) {
        x->is_checked |= list_is_empty(&x->waiting) && !x->dirty;
        enqueue(x);
    }
    view_readers_each(&all->readers, touched, mark_affected);
    view_readers_each_announced(&all->readers, touched, mark_announced);
    task_wake(&all->push_task, NOTE_PUSH);
    if (all->first)
        stamp_soon(all, all->first->server);
}

static bool has_readers(void *arg)
{
    return ((const struct sessions *)arg)->first != NULL;
}

/* Returns NULL if no session is due. */
static struct session *next_to_push(struct sessions *all)
{
    struct session *x;
    int64_t now_us;

    if (!list_is_empty(&all->waiting))
        return CONTAINER(all->waiting.next, struct session, waiting);
    if (list_is_empty(&all->announcing))
        return NULL;
    x = CONTAINER(all->announcing.next, struct session, waiting);
    now_us = loop_now_ms(x->server->loop) * 1000;
    if (all->announced_us > now_us)
        return NULL;
    all->announced_us = MAX(all->announced_us, now_us - SAVED_US) + ANNOUNCEMENT_US;
    if (now_us < all->crowd.until_ms * 1000)
        all->announced_us += (CROWD_SLOWDOWN - 1) * (int64_t)ANNOUNCEMENT_US;
    return x;
}

static void push_some(struct task *t, unsigned notes)
{
    struct sessions *all = CONTAINER(t, struct sessions, push_task);
    struct session *x = NULL;

    if ((notes & NOTE_STAMP) && all->first)
        stamp_all(all, all->first->server);
    for (unsigned i = 0; i < PUSHES_AT_ONCE && (x = next_to_push(all)); i++) {
        list_remove(&x->waiting);
        x->is_announcing = false;
        x->dirty = true;
        task_wake(&x->task, SESSION_PUSH);
    }
    if (x)
        timer_in(&all->push_timer, 0); /* the next turn */
    else if (!list_is_empty(&all->announcing))
        timer_in(&all->push_timer, PUSHES_AT_ONCE * ANNOUNCEMENT_US / 1000);
}

void sessions_init_pushes(struct sessions *all, struct server_state *s)
{
    list_init(&all->announcing);
    all->announced_us = loop_now_ms(s->loop) * 1000 - SAVED_US;
    task_init(&all->push_task, s->loop, push_some);
    timer_init(&all->push_timer, &all->push_task, NOTE_PUSH);
    timer_init(&all->stamp_timer, &all->push_task, NOTE_STAMP);
    all->listener = (struct publish_listener){
        .on_published = on_published, .has_readers = has_readers, .arg = all};
    publish_listen(s->publish, &all->listener);
}
