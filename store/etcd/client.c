/* One mutex guards everything that both threads see. The thread's callbacks only record what has
 * happened; its task does the rest. */
#include "store/etcd/client.h"

#include <poll.h>
#include <pthread.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/loop.h"
#include "store/etcd/wire.h"

#define KEEP_MS       500
#define TICK_MS       50 /* deadlines are looked at so often while a call is open */
#define PAUSE_MS      50 /* before the next member, times the rounds that have failed */
#define PAUSE_MAX_MS  400
#define DOUBLINGS_MAX 3u
#define LIST_MS       20000
#define BYTES_PER_MS  2000u       /* a large request gets more time */
#define BACKLOG_BYTES (64u << 20) /* of a watch; beyond it the watch ends */

static const char *const methods[] = {
    [ETCD_RANGE] = "/etcdserverpb.KV/Range",
    [ETCD_LIST] = "/etcdserverpb.KV/Range",
    [ETCD_TXN] = "/etcdserverpb.KV/Txn",
    [ETCD_WATCH] = "/etcdserverpb.Watch/Watch",
    [ETCD_LEASE_GRANT] = "/etcdserverpb.Lease/LeaseGrant",
    [ETCD_LEASE_KEEP] = "/etcdserverpb.Lease/LeaseKeepAlive",
    [ETCD_LEASE_REVOKE] = "/etcdserverpb.Lease/LeaseRevoke",
};

struct reply {
    struct list_node link;
    struct str text;
};

struct etcd_call {
    struct list_node link;
    struct etcd_client *client;
    enum etcd_method method;
    struct str request;
    void *attempt; /* the transport's call, or NULL */
    unsigned attempts;
    int64_t deadline_ms;
    struct list_node replies; /* of a watch */
    size_t reply_bytes;
    struct etcd_answer answer;
    bool is_answered;
    bool is_ended; /* by its owner; the thread frees it */
};

struct member {
    struct str url;
    struct err failure; /* ERR_NONE: it has answered since */
};

struct etcd_client {
    const struct etcd_transport *transport;
    struct etcd_settings settings;
    struct arena arena;
    pthread_t thread;
    pthread_mutex_t mutex;
    int owner_fd, thread_fd; /* each wakes its side */
    struct list_node calls;
    struct member members[ETCD_ENDPOINTS_MAX];
    size_t member_count, current;
    int64_t lease, pulse_ms;
    uint64_t failures;
    bool is_stopping;
    /* The thread's own. */
    struct loop *loop;
    struct task task;
    struct watch wake;
    struct timer timer;
    void *channel;
    bool is_ready, is_broken;
    unsigned failures_in_a_row;
    int64_t connect_ms; /* with a channel its deadline, else when to open one */
    struct etcd_call *renewal;
    int64_t renew_ms;
};

int64_t etcd_now_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

static void signal_fd(int fd)
{
    (void)eventfd_write(fd, 1); /* fails only if it is signalled already */
}

static void reset_fd(int fd)
{
    eventfd_t count;

    (void)eventfd_read(fd, &count); /* fails only if it is not signalled */
}

/* ---- with the mutex ---- */

static struct etcd_call *add_call(struct etcd_client *c, enum etcd_method method,
                                  struct str request)
{
    struct etcd_call *call = MEM_NEW(struct etcd_call);

    call->client = c;
    call->method = method;
    call->request = str_copy(request);
    list_init(&call->replies);
    list_push(&c->calls, &call->link);
    return call;
}

static bool take_reply(struct etcd_call *call, struct str *text)
{
    struct reply *r;

    if (list_is_empty(&call->replies))
        return false;
    r = CONTAINER(call->replies.next, struct reply, link);
    call->replies.next = r->link.next;
    r->link.next->prev = &call->replies;
    call->reply_bytes -= r->text.n;
    *text = r->text;
    mem_free(r);
    return true;
}

static void free_call(struct etcd_call *call)
{
    struct str text;

    while (take_reply(call, &text))
        str_free(text);
    list_remove(&call->link);
    str_free(call->request);
    str_free(call->answer.text);
    mem_free(call);
}

static void set_text(struct etcd_call *call, struct str text)
{
    str_free(call->answer.text);
    call->answer.text = str_copy(text);
}

static void answer(struct etcd_call *call, int status)
{
    call->answer.status = status;
    call->answer.was_retried = call->attempts > 1;
    call->is_answered = true;
    if (call != call->client->renewal)
        signal_fd(call->client->owner_fd);
}

/* The first reason is the one to tell. */
static void give_up(struct etcd_client *c, enum err_code code, struct str why)
{
    if (!c->is_broken)
        (void)err_set(&c->members[c->current].failure, code, "%.*s", STR_ARG(why));
    c->is_broken = true;
}

/* With these another member may do better. They do not say that nothing has happened. */
static bool is_passing(int status)
{
    return status == ETCD_UNAVAILABLE || status == ETCD_UNKNOWN || status == ETCD_CANCELLED ||
           status == ETCD_DEADLINE_EXCEEDED || status == ETCD_INTERNAL;
}

static void queue_reply(struct etcd_call *call, struct str text)
{
    struct reply *r;

    if (call->reply_bytes > BACKLOG_BYTES) {
        answer(call, ETCD_CANCELLED);
        return;
    }
    r = MEM_NEW(struct reply);
    r->text = str_copy(text);
    list_push(&call->replies, &r->link);
    call->reply_bytes += text.n;
    signal_fd(call->client->owner_fd);
}

static void take_status(struct etcd_call *call, int status, struct str text)
{
    struct etcd_client *c = call->client;

    if (is_passing(status)) {
        give_up(c, ERR_IO, text);
        return;
    }
    c->members[c->current].failure.code = ERR_NONE;
    c->failures_in_a_row = 0;
    if (status != ETCD_OK)
        set_text(call, text);
    answer(call, status);
}

/* ---- the thread ---- */

static void on_reply(void *arg, int status, struct str text)
{
    struct etcd_call *call = arg;
    struct etcd_client *c = call->client;

    pthread_mutex_lock(&c->mutex);
    if (status != ETCD_MESSAGE)
        call->attempt = NULL;
    if (!call->is_answered) {
        if (status != ETCD_MESSAGE)
            take_status(call, status, text);
        else if (call->method == ETCD_WATCH)
            queue_reply(call, text);
        else
            set_text(call, text);
    }
    pthread_mutex_unlock(&c->mutex);
    task_wake(&c->task, 1);
}

static void on_channel(void *arg, const struct err *err)
{
    struct etcd_client *c = arg;

    pthread_mutex_lock(&c->mutex);
    if (err)
        give_up(c, err->code, str_from(err->text));
    else
        c->is_ready = true;
    pthread_mutex_unlock(&c->mutex);
    task_wake(&c->task, 1);
}

static int64_t patience_ms(const struct etcd_client *c, unsigned failures)
{
    return (int64_t)ETCD_TRY_MS << MIN(failures / c->member_count, DOUBLINGS_MAX);
}

static void close_channel(struct etcd_client *c)
{
    if (c->channel)
        c->transport->close(c->channel);
    c->channel = NULL;
    c->is_ready = c->is_broken = false;
    for (struct list_node *n = c->calls.next; n != &c->calls; n = n->next) {
        struct etcd_call *call = CONTAINER(n, struct etcd_call, link);

        call->attempt = NULL;
        if (call->method == ETCD_WATCH && call->attempts > 0 && !call->is_answered)
            answer(call, ETCD_UNAVAILABLE);
    }
}

static void leave_member(struct etcd_client *c, int64_t now)
{
    int64_t rounds = (int64_t)(++c->failures_in_a_row / c->member_count);

    close_channel(c);
    c->failures++;
    c->current = (c->current + 1) % c->member_count;
    c->connect_ms = now + MIN(rounds * PAUSE_MS, PAUSE_MAX_MS);
}

static void open_channel(struct etcd_client *c, int64_t now)
{
    struct err err;

    pthread_mutex_unlock(&c->mutex); /* it reads files */
    c->channel =
        c->transport->open(c->loop, &c->settings, c->members[c->current].url, on_channel, c, &err);
    pthread_mutex_lock(&c->mutex);
    c->connect_ms = now + patience_ms(c, c->failures_in_a_row);
    if (!c->channel)
        give_up(c, ERR_DENIED, str_from(err.text));
}

static void send_call(struct etcd_client *c, struct etcd_call *call, int64_t now)
{
    int64_t ms = call->method == ETCD_LIST ? LIST_MS : patience_ms(c, call->attempts);

    call->attempt =
        c->transport->call(c->channel, methods[call->method], call->request, on_reply, call);
    if (!call->attempt) {
        give_up(c, ERR_IO, STR("the connection takes no more calls"));
        return;
    }
    call->attempts++;
    call->deadline_ms = now + ms + (int64_t)(call->request.n / BYTES_PER_MS);
}

/* Returns whether the call has a deadline. */
static bool tend_call(struct etcd_client *c, struct etcd_call *call, int64_t now)
{
    if (call->attempt && (call->is_ended || call->is_answered)) {
        c->transport->cancel(call->attempt);
        call->attempt = NULL;
    }
    if (call->is_ended) {
        free_call(call);
        return false;
    }
    if (!call->is_answered && !call->attempt && c->is_ready && !c->is_broken)
        send_call(c, call, now);
    if (!call->attempt || call->method == ETCD_WATCH)
        return false;
    if (now > call->deadline_ms)
        give_up(c, ERR_IO, STR("no answer in time"));
    return true;
}

/* The reply does not matter: the owner sees in etcd whether its key is still there. */
static void renew_lease(struct etcd_client *c, int64_t now)
{
    struct buf request;

    if (c->renewal && (c->renewal->is_answered || !c->lease)) {
        c->renewal->is_ended = true;
        c->renewal = NULL;
    }
    if (c->renewal || !c->lease || now < c->renew_ms || now - c->pulse_ms > ETCD_PULSE_MS)
        return;
    buf_init(&request, 16);
    etcd_write_lease(&request, c->lease);
    c->renewal = add_call(c, ETCD_LEASE_KEEP, buf_str(&request));
    c->renew_ms = now + KEEP_MS;
    buf_done(&request);
}

static void run(struct task *t, unsigned notes)
{
    struct etcd_client *c = CONTAINER(t, struct etcd_client, task);
    int64_t now = etcd_now_ms();
    bool has_deadline = false;

    (void)notes; /* everything is looked at */
    reset_fd(c->thread_fd);
    pthread_mutex_lock(&c->mutex);
    renew_lease(c, now);
    if (!c->channel && now >= c->connect_ms)
        open_channel(c, now);
    else if (c->channel && !c->is_ready && now > c->connect_ms)
        give_up(c, ERR_IO, STR("no connection in time"));
    for (struct list_node *n = c->calls.next, *next; n != &c->calls; n = next) {
        next = n->next;
        has_deadline |= tend_call(c, CONTAINER(n, struct etcd_call, link), now);
    }
    if (c->is_broken)
        leave_member(c, now);
    if (!c->channel)
        timer_in(&c->timer, MAX(c->connect_ms - now, 1));
    else
        timer_in(&c->timer, has_deadline || !c->is_ready ? TICK_MS : KEEP_MS / 4);
    if (c->is_stopping)
        loop_stop(c->loop);
    pthread_mutex_unlock(&c->mutex);
}

static void *thread(void *arg)
{
    struct etcd_client *c = arg;

    c->transport->begin_thread();
    task_init(&c->task, c->loop, run);
    timer_init(&c->timer, &c->task, 1);
    watch_init(&c->wake, &c->task, c->thread_fd, 1, 0);
    watch_want(&c->wake, true, false);
    task_wake(&c->task, 1);
    loop_run(c->loop);
    pthread_mutex_lock(&c->mutex);
    close_channel(c);
    pthread_mutex_unlock(&c->mutex);
    (void)watch_detach(&c->wake); /* the owner closes it */
    timer_stop(&c->timer);
    task_forget(&c->task);
    loop_free(c->loop);
    c->transport->end_thread();
    return NULL;
}

/* ---- the owner ---- */

static void free_client(struct etcd_client *c)
{
    for (struct list_node *n = c->calls.next, *next; n != &c->calls; n = next) {
        next = n->next;
        free_call(CONTAINER(n, struct etcd_call, link));
    }
    if (c->owner_fd >= 0)
        close(c->owner_fd);
    if (c->thread_fd >= 0)
        close(c->thread_fd);
    pthread_mutex_destroy(&c->mutex);
    arena_done(&c->arena);
    mem_free(c);
}

struct etcd_client *etcd_client_start(const struct etcd_transport *t, const struct etcd_settings *s,
                                      struct err *err)
{
    struct etcd_client *c = MEM_NEW(struct etcd_client);
    struct str list, url;

    c->transport = t;
    arena_init(&c->arena);
    c->settings = etcd_settings_copy(s, &c->arena);
    list = str_from(c->settings.endpoints);
    while (c->member_count < ETCD_ENDPOINTS_MAX && str_next(&list, ',', &url))
        c->members[c->member_count++].url = url;
    list_init(&c->calls);
    pthread_mutex_init(&c->mutex, NULL);
    c->owner_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    c->thread_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (c->member_count == 0)
        (void)err_set(err, ERR_INVALID, "no member of etcd is named");
    else if (c->owner_fd < 0 || c->thread_fd < 0)
        (void)err_errno(err, ERR_IO, "the client of etcd");
    else
        c->loop = loop_new(err);
    if (c->loop && pthread_create(&c->thread, NULL, thread, c) == 0)
        return c;
    if (c->loop)
        (void)err_set(err, ERR_IO, "the client of etcd cannot start its thread");
    loop_free(c->loop);
    free_client(c);
    return NULL;
}

void etcd_client_stop(struct etcd_client *c)
{
    if (!c)
        return;
    pthread_mutex_lock(&c->mutex);
    c->is_stopping = true;
    pthread_mutex_unlock(&c->mutex);
    signal_fd(c->thread_fd);
    pthread_join(c->thread, NULL);
    free_client(c);
}

int etcd_client_fd(const struct etcd_client *c)
{
    return c->owner_fd;
}

bool etcd_client_wait(struct etcd_client *c, int64_t until_ms)
{
    struct pollfd p = {.fd = c->owner_fd, .events = POLLIN};
    int64_t left = until_ms - etcd_now_ms();

    if (left > 0)
        (void)poll(&p, 1, (int)left); /* the caller looks at its calls in any case */
    reset_fd(c->owner_fd);
    return left > 0;
}

void etcd_client_keep(struct etcd_client *c, int64_t lease)
{
    pthread_mutex_lock(&c->mutex);
    c->lease = lease;
    pthread_mutex_unlock(&c->mutex);
}

void etcd_client_pulse(struct etcd_client *c)
{
    pthread_mutex_lock(&c->mutex);
    c->pulse_ms = etcd_now_ms();
    pthread_mutex_unlock(&c->mutex);
}

void etcd_client_explain(struct etcd_client *c, struct err *out)
{
    bool is_denied = true;
    struct buf reasons;

    buf_init(&reasons, ERR_TEXT_MAX * 2 / 3); /* the remedy must fit behind them */
    pthread_mutex_lock(&c->mutex);
    for (size_t i = 0; i < c->member_count; i++) {
        const struct member *m = &c->members[i];

        buf_printf(&reasons, "%s%.*s: %s", i ? "; " : "", STR_ARG(m->url),
                   m->failure.code == ERR_NONE ? "no answer yet" : m->failure.text);
        is_denied &= m->failure.code == ERR_DENIED;
    }
    pthread_mutex_unlock(&c->mutex);
    if (is_denied)
        (void)err_set(out, ERR_DENIED,
                      "no secure connection to etcd (%.*s): check that %s signed the members' "
                      "certificates for these addresses, and that etcd trusts %s",
                      STR_ARG(buf_str(&reasons)), c->settings.ca_file, c->settings.cert_file);
    else
        (void)err_set(out, ERR_IO,
                      "etcd does not answer (%.*s): start or reconnect a majority of its members",
                      STR_ARG(buf_str(&reasons)));
    buf_done(&reasons);
}

uint64_t etcd_client_failures(struct etcd_client *c)
{
    uint64_t failures;

    pthread_mutex_lock(&c->mutex);
    failures = c->failures;
    pthread_mutex_unlock(&c->mutex);
    return failures;
}

struct etcd_call *etcd_call_start(struct etcd_client *c, enum etcd_method method,
                                  struct str request)
{
    struct etcd_call *call;

    pthread_mutex_lock(&c->mutex);
    call = add_call(c, method, request);
    pthread_mutex_unlock(&c->mutex);
    signal_fd(c->thread_fd);
    return call;
}

const struct etcd_answer *etcd_call_answer(struct etcd_call *call)
{
    bool is_answered;

    pthread_mutex_lock(&call->client->mutex);
    is_answered = call->is_answered && list_is_empty(&call->replies);
    pthread_mutex_unlock(&call->client->mutex);
    return is_answered ? &call->answer : NULL;
}

bool etcd_call_next(struct etcd_call *call, struct str *reply)
{
    bool has_one;

    pthread_mutex_lock(&call->client->mutex);
    has_one = take_reply(call, reply);
    pthread_mutex_unlock(&call->client->mutex);
    return has_one;
}

/* The thread frees an ended call at its next step. */
static bool end_call(struct etcd_call **call, bool even_if_sent)
{
    struct etcd_client *c = (*call)->client;
    bool ends;

    pthread_mutex_lock(&c->mutex);
    ends = even_if_sent || (*call)->attempts == 0;
    (*call)->is_ended = ends;
    pthread_mutex_unlock(&c->mutex);
    if (ends)
        *call = NULL;
    return ends;
}

bool etcd_call_withdraw(struct etcd_call **call)
{
    return end_call(call, false);
}

void etcd_call_end(struct etcd_call **call)
{
    if (*call)
        (void)end_call(call, true); /* it always ends */
}
