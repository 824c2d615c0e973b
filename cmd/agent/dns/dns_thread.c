#include "cmd/agent/dns/dns_thread.h"

#include <pthread.h>
#include <semaphore.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "cmd/agent/dns/dns_search.h"
#include "mesh/base/arena.h"
#include "mesh/base/bounded.h"
#include "mesh/base/clock.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/format/dns.h"
#include "mesh/os/loop.h"

#define FRESH_MS    1000
#define DELIVERY_MS 100  /* a result lasts this long at least, for the queries that have waited */
#define CROWDED     256u /* with more questions, they are kept only for FRESH_MS */

enum { NOTE_MAIL = 1, NOTE_RENEW = 2, NOTE_BEGIN = 4 };

enum question_kind { QUESTION_PREPARE, QUESTION_TARGETS };

struct result {
    int64_t made_ms, until_ms; /* until_ms 0: there is none, and queries wait */
    enum dns_readiness readiness;
    enum dns_finding finding;
    struct dns_target *targets;
    size_t target_count;
    struct arena arena;
};

/* The server's thread makes it, and only the control thread frees it. */
struct question {
    struct dns_thread *owner;
    enum question_kind kind;
    struct str key, port;    /* owned */
    struct search_wait wait; /* the control thread's, while a callback has no result */
    /* Under the lock. */
    bool is_wanted;  /* the control thread is to compute the result */
    bool is_awaited; /* by a query */
    int64_t asked_ms;
    struct result result;
};

struct dns_thread {
    struct dns_thread_options options;
    struct task task;  /* of the control thread */
    struct watch mail; /* an eventfd that wakes it */
    uint64_t turns;    /* of the server's loop, at the last check */

    pthread_t thread;
    sem_t begin;     /* the thread waits for it */
    bool is_serving; /* that is posted; the control thread's */
    struct loop *loop;
    struct dns_server *server;
    struct search_wait *waits; /* the queries that wait for any result */
    struct post resume;
    struct map reported; /* the keys that were looked up since reported_ms */
    int64_t reported_ms;

    pthread_mutex_t lock; /* for the following */
    struct map questions;
    struct map looked_up; /* the keys that on_lookup has yet to get */
    bool has_mail, has_wanted, is_resuming;
};

struct call {
    struct post post;
    struct dns_thread *owner;
    void (*fn)(struct dns_server *d, void *arg);
    void *arg;
    sem_t done;
};

static void copy_targets(const struct dns_target *from, size_t count, struct dns_targets *to)
{
    to->items = ARENA_ARRAY(to->arena, count + 1, struct dns_target);
    to->count = count;
    for (size_t i = 0; i < count; i++) {
        to->items[i] = from[i];
        to->items[i].name = arena_str(to->arena, from[i].name);
    }
}

/* ---- on the server's thread ---- */

/* Wakes the control thread. The caller holds the lock. */
static void send_mail(struct dns_thread *t)
{
    if (!t->has_mail)
        (void)eventfd_write(t->mail.fd, 1); /* the counter cannot be full */
    t->has_mail = true;
}

static void forget_reports(struct dns_thread *t)
{
    map_done(&t->reported);
    map_init(&t->reported);
    t->reported_ms = loop_now_ms(t->loop);
}

/* Has on_lookup called, unless that was done for this key a moment ago. */
static void note_lookup(void *arg, struct str name, struct str key)
{
    struct dns_thread *t = arg;

    (void)name; /* the key identifies the service */
    if (loop_now_ms(t->loop) - t->reported_ms >= FRESH_MS)
        forget_reports(t);
    if (map_put(&t->reported, key, t))
        return;
    (void)pthread_mutex_lock(&t->lock);
    (void)map_put(&t->looked_up, key, t); /* only the key matters */
    send_mail(t);
    (void)pthread_mutex_unlock(&t->lock);
}

/* Returns the question, which is added if it is new; NULL at the limit. The caller holds the lock.
 */
static struct question *find_question(struct dns_thread *t, enum question_kind kind, struct str key,
                                      struct str port)
{
    struct question *q;
    struct arena arena;
    struct str name;

    arena_init(&arena);
    name = arena_printf(&arena, "%u %.*s %.*s", kind, STR_ARG(key), STR_ARG(port));
    q = map_get(&t->questions, name);
    if (!q && t->questions.count < DNS_QUESTIONS_MAX) {
        q = MEM_NEW(struct question);
        *q = (struct question){
            .owner = t, .kind = kind, .key = str_copy(key), .port = str_copy(port)};
        (void)map_put(&t->questions, name, q); /* it is new */
    }
    arena_done(&arena);
    return q;
}

/* Returns true if the question has a result; otherwise `w` waits. The caller holds the lock. */
static bool ask(struct dns_thread *t, struct question *q, struct search_wait *w)
{
    int64_t now_ms = clock_monotonic_ms();
    bool has_result = now_ms < q->result.until_ms;

    q->asked_ms = now_ms;
    if (!has_result || now_ms - q->result.made_ms >= FRESH_MS) {
        q->is_wanted = t->has_wanted = true;
        send_mail(t);
    }
    q->is_awaited |= !has_result;
    if (!has_result)
        dns_search_enqueue(&t->waits, w);
    return has_result;
}

static enum dns_readiness ask_readiness(void *arg, struct str key, struct search_wait *w)
{
    enum dns_readiness readiness = DNS_READY;
    struct dns_thread *t = arg;
    struct question *q;

    (void)pthread_mutex_lock(&t->lock);
    q = find_question(t, QUESTION_PREPARE, key, STR(""));
    if (q)
        readiness = ask(t, q, w) ? q->result.readiness : DNS_NOT_READY;
    (void)pthread_mutex_unlock(&t->lock);
    return readiness;
}

static enum dns_finding ask_targets(void *arg, struct str key, struct str port,
                                    struct search_wait *w, struct dns_targets *out)
{
    enum dns_finding finding = DNS_UNAVAILABLE;
    struct dns_thread *t = arg;
    struct question *q;

    (void)pthread_mutex_lock(&t->lock);
    q = find_question(t, QUESTION_TARGETS, key, port);
    if (q) {
        finding = ask(t, q, w) ? q->result.finding : DNS_AWAITED;
        copy_targets(q->result.targets, q->result.target_count, out);
    } else {
        t->has_wanted = true; /* the control thread then drops the old ones */
        send_mail(t);
    }
    (void)pthread_mutex_unlock(&t->lock);
    return finding;
}

static void resume_queries(struct post *p)
{
    struct dns_thread *t = CONTAINER(p, struct dns_thread, resume);

    (void)pthread_mutex_lock(&t->lock);
    t->is_resuming = false;
    (void)pthread_mutex_unlock(&t->lock);
    dns_search_resume(&t->waits);
}

static void run_call(struct post *p)
{
    struct call *c = CONTAINER(p, struct call, post);

    c->fn(c->owner->server, c->arg);
    forget_reports(c->owner); /* a commit may have ended subscriptions */
    (void)sem_post(&c->done); /* it cannot overflow */
}

static void await(sem_t *s)
{
    while (sem_wait(s) < 0)
        continue; /* a signal has interrupted it */
}

static void *serve(void *arg)
{
    struct dns_thread *t = arg;

    await(&t->begin);
    loop_run(t->loop);
    return NULL;
}

/* ---- on the control thread ---- */

/* Calls the question's callback. The result is empty if that has to wait. */
static struct result compute(struct question *q)
{
    const struct dns_thread_options *o = &q->owner->options;
    struct result r = {.until_ms = INT64_MAX};
    struct dns_targets found, kept = {.arena = &r.arena};
    struct arena scratch;

    if (q->kind == QUESTION_PREPARE) {
        r.readiness = o->server.prepare(o->server.arg, q->key, &q->wait);
        if (o->prepared_until_ms)
            r.until_ms = o->prepared_until_ms(o->server.arg, q->key);
    } else {
        arena_init(&scratch);
        found = (struct dns_targets){.arena = &scratch};
        r.finding = o->server.find_targets(o->server.arg, q->key, q->port, &q->wait, &found);
        copy_targets(found.items, found.count, &kept);
        r.targets = kept.items;
        r.target_count = kept.count;
        arena_done(&scratch);
    }
    r.made_ms = clock_monotonic_ms();
    r.until_ms = q->wait.at ? 0 : MAX(r.until_ms, r.made_ms + DELIVERY_MS);
    return r;
}

static void answer(struct search_wait *w)
{
    struct question *q = CONTAINER(w, struct question, wait);
    struct result r = compute(q), former;
    struct dns_thread *t = q->owner;
    bool must_resume;

    (void)pthread_mutex_lock(&t->lock);
    former = q->result;
    q->result = r;
    q->is_wanted = false;
    must_resume = r.until_ms && q->is_awaited && !t->is_resuming;
    q->is_awaited &= !r.until_ms;
    t->is_resuming |= must_resume;
    (void)pthread_mutex_unlock(&t->lock);
    if (must_resume)
        loop_post(t->loop, &t->resume);
    arena_done(&former.arena);
}

static void free_question(struct question *q)
{
    dns_search_cancel(&q->wait);
    arena_done(&q->result.arena);
    str_free(q->key);
    str_free(q->port);
    mem_free(q);
}

/* Drops the questions that are no longer asked, and answers those that are wanted, or all. */
static void review_questions(struct dns_thread *t, bool renews_all)
{
    const struct map_entry *e;
    struct question **due;
    size_t count = 0, cap;
    int64_t oldest_ms;

    (void)pthread_mutex_lock(&t->lock);
    oldest_ms = clock_monotonic_ms() - (t->questions.count > CROWDED ? FRESH_MS : DNS_KEEP_MS);
    cap = t->questions.count;
    due = mem_array(cap, sizeof(struct question *));
    for (size_t i = 0; (e = map_each(&t->questions, &i));) {
        struct question *q = e->value;

        if (q->wait.at)
            continue;
        if (!q->is_wanted && q->asked_ms < oldest_ms)
            free_question(map_del(&t->questions, e->key));
        else if (q->is_wanted || renews_all)
            NEXT_SLOT(due, count, cap) = q;
    }
    (void)pthread_mutex_unlock(&t->lock);
    for (size_t i = 0; i < count; i++) {
        due[i]->wait.done = answer;
        answer(&due[i]->wait);
    }
    mem_free(due);
}

static void begin(struct dns_thread *t)
{
    if (!t->is_serving)
        (void)sem_post(&t->begin); /* it cannot overflow */
    t->is_serving = true;
}

/* Takes the look-ups first, because they subscribe to the services that questions wait for. */
static void run(struct task *task, unsigned notes)
{
    struct dns_thread *t = CONTAINER(task, struct dns_thread, task);
    const struct dns_options *o = &t->options.server;
    const struct map_entry *e;
    struct map looked_up;
    eventfd_t ignored;
    bool has_wanted;

    begin(t);
    (void)eventfd_read(t->mail.fd, &ignored); /* it may be empty */
    (void)pthread_mutex_lock(&t->lock);
    looked_up = t->looked_up;
    map_init(&t->looked_up);
    has_wanted = t->has_wanted;
    t->has_mail = t->has_wanted = false;
    (void)pthread_mutex_unlock(&t->lock);
    for (size_t i = 0; (e = map_each(&looked_up, &i));)
        o->on_lookup(o->arg, STR(""), e->key);
    map_done(&looked_up);
    if (has_wanted || (notes & NOTE_RENEW))
        review_questions(t, notes & NOTE_RENEW);
}

/* ---- interface ---- */

void dns_thread_call(struct dns_thread *t, void (*fn)(struct dns_server *d, void *arg), void *arg)
{
    struct call c = {.post.fn = run_call, .owner = t, .fn = fn, .arg = arg};

    if (!t->is_serving) {
        fn(t->server, arg);
        return;
    }
    (void)sem_init(&c.done, 0, 0); /* it cannot fail for these values */
    loop_post(t->loop, &c.post);
    await(&c.done);
    (void)sem_destroy(&c.done);
}

bool dns_thread_is_alive(struct dns_thread *t)
{
    uint64_t turns = loop_turns(t->loop);
    bool has_run = turns != t->turns, is_alive;

    t->turns = turns;
    if (has_run)
        return true;
    (void)pthread_mutex_lock(&t->lock);
    is_alive = !t->is_resuming;
    t->is_resuming = true;
    (void)pthread_mutex_unlock(&t->lock);
    if (is_alive)
        loop_post(t->loop, &t->resume); /* it does no harm, and needs a turn */
    return is_alive;
}

const struct dns_server *dns_thread_server(const struct dns_thread *t)
{
    return t->server;
}

void dns_thread_renew(struct dns_thread *t)
{
    task_wake(&t->task, NOTE_RENEW);
}

/* Frees everything while the server's thread does not run. */
static void free_thread(struct dns_thread *t)
{
    const struct map_entry *e;

    dns_server_close(t->server);
    loop_free(t->loop);
    for (size_t i = 0; (e = map_each(&t->questions, &i));)
        free_question(e->value);
    map_done(&t->questions);
    map_done(&t->looked_up);
    map_done(&t->reported);
    watch_close(&t->mail);
    task_forget(&t->task);
    (void)pthread_mutex_destroy(&t->lock);
    (void)sem_destroy(&t->begin);
    mem_free(t);
}

static int start(struct dns_thread *t, struct err *err)
{
    struct dns_options o = t->options.server;

    if (t->mail.fd < 0)
        return err_errno(err, ERR_IO, "cannot make an eventfd");
    o.loop = t->loop = loop_new(err);
    o.on_lookup = o.on_lookup ? note_lookup : NULL;
    o.prepare = o.prepare ? ask_readiness : NULL;
    o.find_targets = o.find_targets ? ask_targets : NULL;
    o.arg = t;
    t->server = t->loop ? dns_server_open(&o, err) : NULL;
    if (!t->server)
        return -1;
    if (pthread_create(&t->thread, NULL, serve, t) != 0)
        return err_set(err, ERR_IO, "the thread for DNS cannot be started");
    (void)pthread_setname_np(t->thread, "weft-dns"); /* for ps -T */
    watch_want(&t->mail, true, false);
    task_wake(&t->task, NOTE_BEGIN);
    return 0;
}

struct dns_thread *dns_thread_open(const struct dns_thread_options *o, struct err *err)
{
    struct dns_thread *t = MEM_NEW(struct dns_thread);

    t->options = *o;
    t->resume.fn = resume_queries;
    map_init(&t->questions);
    map_init(&t->looked_up);
    map_init(&t->reported);
    (void)pthread_mutex_init(&t->lock, NULL);
    (void)sem_init(&t->begin, 0, 0); /* it cannot fail for these values */
    task_init(&t->task, o->server.loop, run);
    watch_init(&t->mail, &t->task, eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK), NOTE_MAIL, 0);
    if (start(t, err) == 0)
        return t;
    free_thread(t);
    return NULL;
}

void dns_thread_close(struct dns_thread *t)
{
    if (!t)
        return;
    loop_stop(t->loop);
    begin(t);
    (void)pthread_join(t->thread, NULL);
    free_thread(t);
}
