#include "mesh/os/offload.h"

#include <errno.h>
#include <linux/futex.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/os/crash.h"
#include "mesh/os/loop.h"

#define GRACE_MS 20

enum { NOTE_DEADLINE = 1, NOTE_ENDED = 2 };

struct offload {
    struct offload_job job; /* with a copy of the subject */
    struct list_node link;  /* in `running` */

    atomic_bool has_started;

    /* Under `lock`. */
    uint32_t has_ended; /* also a futex, whose timeout needs no clock */
    bool is_abandoned;  /* the thread frees it */
    bool is_late;

    /* The loop's. */
    struct loop *loop; /* NULL: nothing is posted */
    struct post post;
    struct task task;
    struct timer timer;
    struct reap reap;
    bool awaits_post, is_closed;
    int64_t deadline_ms;
    offload_fn *done;
    void *owner;
    struct err failure; /* ERR_NONE if a thread was started */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct list_node running = {&running, &running};
static size_t running_count;

static struct offload *offload_new(const struct offload_job *job)
{
    struct offload *o = MEM_NEW(struct offload);

    o->job = *job;
    o->job.subject = str_copy(job->subject);
    return o;
}

static void offload_free(struct offload *o)
{
    if (o->job.release)
        o->job.release(o->job.data);
    str_free(o->job.subject);
    mem_free(o);
}

/* ---- the thread ---- */

static void *run_thread(void *arg)
{
    struct offload *o = arg;
    bool is_abandoned;

    crash_prepare_thread();
    o->has_started = true;
    o->job.work(o->job.data);
    pthread_mutex_lock(&lock);
    list_remove(&o->link);
    running_count--;
    o->has_ended = true;
    is_abandoned = o->is_abandoned;
    (void)syscall(SYS_futex, &o->has_ended, FUTEX_WAKE_PRIVATE, 1); /* nobody may be waiting */
    if (o->loop && !is_abandoned)
        loop_post(o->loop, &o->post); /* under the lock, so the loop still exists */
    pthread_mutex_unlock(&lock);
    if (is_abandoned)
        offload_free(o);
    return NULL;
}

static bool has_late_work(struct str subject)
{
    for (struct list_node *n = running.next; n != &running; n = n->next) {
        const struct offload *o = CONTAINER(n, const struct offload, link);

        if (o->is_late && str_eq(o->job.subject, subject))
            return true;
    }
    return false;
}

static int create_thread(struct offload *o)
{
    sigset_t all, before;
    pthread_t thread;
    int error;

    sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before); /* it fails only for a wrong first word */
    error = pthread_create(&thread, NULL, run_thread, o);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (error == 0)
        (void)pthread_detach(thread); /* nobody has joined it */
    return error;
}

static int start_thread(struct offload *o, struct err *err)
{
    const struct str subject = o->job.subject;
    int rc = 0, error;

    pthread_mutex_lock(&lock);
    if (has_late_work(subject)) {
        rc = err_set(err, ERR_IO, "%.*s does not answer", STR_ARG(subject));
    } else if ((error = running_count < OFFLOAD_THREADS_MAX ? create_thread(o) : EAGAIN)) {
        rc = err_set(err, ERR_LIMIT, "cannot start a thread for %.*s: %s", STR_ARG(subject),
                     strerror(error));
    } else {
        list_push(&running, &o->link);
        running_count++;
    }
    pthread_mutex_unlock(&lock);
    return rc;
}

static bool wait_once(struct offload *o, int64_t wait_ms)
{
    const struct timespec wait = {wait_ms / 1000, wait_ms % 1000 * 1000000};
    bool has_ended;

    while (syscall(SYS_futex, &o->has_ended, FUTEX_WAIT_PRIVATE, 0, &wait) && errno == EINTR)
        continue;
    pthread_mutex_lock(&lock);
    has_ended = o->has_ended;
    pthread_mutex_unlock(&lock);
    return has_ended;
}

/* A busy or paused machine must not make quick work late: the time counts from the thread's start,
 * and the thread gets a moment more after it has run out. */
static bool wait_for_end(struct offload *o, int64_t wait_ms)
{
    while (!o->has_started) {
        if (wait_once(o, 1))
            return true;
    }
    return wait_once(o, wait_ms) || wait_once(o, GRACE_MS);
}

/* Leave the job to its thread. Returns false if the work has ended already. */
static bool abandon(struct offload *o, bool is_late)
{
    bool is_running;

    pthread_mutex_lock(&lock);
    is_running = o->is_abandoned = !o->has_ended;
    o->is_late = is_late;
    pthread_mutex_unlock(&lock);
    return is_running;
}

static int fail_late(struct str subject, int64_t ms, struct err *err)
{
    return err_set(err, ERR_IO, "%.*s does not answer within %lld ms", STR_ARG(subject),
                   (long long)ms);
}

/* ---- on a loop ---- */

static void on_reap(struct reap *r)
{
    offload_free(CONTAINER(r, struct offload, reap));
}

static void leave_loop(struct offload *o)
{
    o->is_closed = true;
    timer_stop(&o->timer);
    task_forget(&o->task);
}

/* The work has ended, or has never started. */
static void finish(struct offload *o)
{
    const bool has_failed = o->failure.code != ERR_NONE;

    leave_loop(o);
    o->done(o->owner, has_failed ? NULL : o->job.data, has_failed ? &o->failure : NULL);
    if (!o->awaits_post)
        loop_reap(o->loop, &o->reap, on_reap);
}

static void on_post(struct post *p)
{
    struct offload *o = CONTAINER(p, struct offload, post);

    /* The thread may still be waking the loop, which its owner may free after this turn. */
    pthread_mutex_lock(&lock);
    pthread_mutex_unlock(&lock);
    o->awaits_post = false;
    if (o->is_closed)
        offload_free(o);
    else
        task_wake(&o->task, NOTE_ENDED);
}

static void run(struct task *t, unsigned notes)
{
    struct offload *o = CONTAINER(t, struct offload, task);
    offload_fn *done = o->done;
    void *owner = o->owner;
    struct err late;

    (void)fail_late(o->job.subject, o->deadline_ms, &late); /* always -1 */
    leave_loop(o);
    if ((notes & NOTE_ENDED) || !abandon(o, true))
        finish(o);
    else
        done(owner, NULL, &late);
}

struct offload *offload_start(struct loop *l, const struct offload_job *job, int64_t deadline_ms,
                              offload_fn *done, void *owner)
{
    struct offload *o = offload_new(job);

    o->loop = l;
    o->post.fn = on_post;
    o->deadline_ms = deadline_ms;
    o->done = done;
    o->owner = owner;
    task_init(&o->task, l, run);
    timer_init(&o->timer, &o->task, NOTE_DEADLINE);
    o->awaits_post = start_thread(o, &o->failure) == 0;
    if (!o->awaits_post)
        task_wake(&o->task, NOTE_ENDED);
    else if (deadline_ms > 0)
        timer_in(&o->timer, deadline_ms);
    return o;
}

void offload_hurry(struct offload *o, int64_t wait_ms)
{
    if (!o->awaits_post || wait_for_end(o, wait_ms))
        finish(o);
}

void offload_cancel(struct offload *o)
{
    if (!o)
        return;
    leave_loop(o);
    if (!o->awaits_post)
        offload_free(o);
    else
        (void)abandon(o, false); /* if the work has ended, its post frees it */
}

/* ---- without a loop ---- */

int offload_call(const struct offload_job *job, int64_t wait_ms, struct err *err)
{
    struct offload *o = offload_new(job);

    if (start_thread(o, err)) {
        offload_free(o);
        return -1;
    }
    if (!wait_for_end(o, wait_ms) && abandon(o, true))
        return fail_late(job->subject, wait_ms, err);
    o->job.release = NULL;
    offload_free(o);
    return 0;
}

int offload_detached(const struct offload_job *job, struct err *err)
{
    struct offload *o = offload_new(job);

    o->is_abandoned = true;
    if (start_thread(o, err) == 0)
        return 0;
    offload_free(o);
    return -1;
}
