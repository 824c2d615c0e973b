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
#define REPEATS_MAX   20u /* of a call at one member, at its request */
#define LINKS_MAX     4u
#define LINGER_MS     20000 /* a member that was left may answer its calls for so long */
#define SLOW_MAX_MS   2500  /* the patience with a cluster that has proved slow */
#define SLOW_KEEP_MS  30000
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

struct attempt {
    struct etcd_call *call;
    void *handle; /* the transport's call, or NULL */
    int64_t sent_ms;
};

struct etcd_call {
    struct list_node link;
    struct etcd_client *client;
    enum etcd_method method;
    struct str request;
    struct attempt on[LINKS_MAX]; /* by link */
    unsigned attempts;            /* that may have had an effect */
    unsigned repeats;
    int64_t deadline_ms;      /* of the attempt on the current link */
    struct list_node replies; /* of a watch */
    size_t reply_bytes;
    struct etcd_answer answer;
    bool is_answered;
    bool is_ended; /* by its owner; the thread frees it */
};

struct member {
    char url[ETCD_ENDPOINT_MAX + 1];
    struct err failure; /* ERR_NONE: it has answered since */
    uint64_t cluster;   /* that it named last; 0: not known */
    unsigned turns;     /* connections to it so far */
};

enum link_state { LINK_CLOSED, LINK_CONNECTING, LINK_CONNECTED, LINK_ASKED, LINK_READY };

/* A connection to a member. New calls go to the current link; the others only await answers. */
struct link {
    struct etcd_client *client;
    char url[ETCD_ENDPOINT_MAX + 1];
    void *channel;
    enum link_state state;
    bool has_failed;     /* it gets no more calls */
    bool is_broken;      /* and will answer none */
    int64_t deadline_ms; /* to become ready; once it was left, to answer */
};

/* How long a method may take, after a member that was left for being slow has answered first. */
struct slowness {
    int64_t patience_ms, until_ms;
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
    size_t member_count, next_member;
    uint64_t cluster;    /* whose members are used; 0: not chosen yet */
    bool needs_majority; /* to choose it */
    int64_t lease, pulse_ms;
    uint64_t failures;
    bool is_stopping;
    /* The thread's own. */
    struct loop *loop;
    struct task task;
    struct watch wake;
    struct timer timer;
    struct link links[LINKS_MAX], *current; /* NULL between two members */
    struct slowness slowness[COUNT(methods)];
    unsigned failures_in_a_row;
    int64_t connect_ms; /* when to open the next link */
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
    for (size_t i = 0; i < LINKS_MAX; i++)
        call->on[i].call = call;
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

static struct member *find_member(struct etcd_client *c, struct str url)
{
    for (size_t i = 0; i < c->member_count; i++) {
        if (str_eq(str_from(c->members[i].url), url))
            return &c->members[i];
    }
    return NULL;
}

static struct member *member_of(const struct link *l)
{
    return find_member(l->client, str_from(l->url));
}

/* The members that stay keep their state. */
static void set_members(struct etcd_client *c, struct str list)
{
    struct member members[ETCD_ENDPOINTS_MAX] = {0};
    size_t count = 0;

    for (struct str url; count < ETCD_ENDPOINTS_MAX && str_next(&list, ',', &url); count++) {
        const struct member *known = find_member(c, url);

        if (known)
            members[count] = *known;
        str_fit(members[count].url, sizeof(members[count].url), url);
    }
    if (count == 0)
        return;
    memcpy(c->members, members, sizeof(members));
    c->member_count = count;
}

/* The first reason is the one to tell. */
static void give_up(struct link *l, enum err_code code, struct str why)
{
    struct member *m = member_of(l);

    if (m && !l->has_failed)
        (void)err_set(&m->failure, code, "%.*s", STR_ARG(why));
    l->has_failed = true;
}

/* With these another member may do better. They do not say that nothing has happened. A learner
 * answers UNAVAILABLE in etcd 3.4 and 3.5, and FAILED_PRECONDITION in 3.6. */
static bool is_passing(int status, struct str text)
{
    size_t at;

    return status == ETCD_UNAVAILABLE || status == ETCD_UNKNOWN || status == ETCD_CANCELLED ||
           status == ETCD_DEADLINE_EXCEEDED || status == ETCD_INTERNAL ||
           status == ETCD_DATA_LOSS ||
           (status == ETCD_FAILED_PRECONDITION && str_find(text, STR("learner"), &at)) ||
           (status == ETCD_RESOURCE_EXHAUSTED && str_find(text, STR("too many requests"), &at));
}

bool etcd_wants_repeat(int status, struct str text)
{
    size_t at;

    return status == ETCD_INVALID_ARGUMENT &&
           str_find(text, STR("revision of auth store is old"), &at);
}

/* Another cluster takes the place of the known one only if most members belong to it. */
static bool accept_cluster(struct link *l, uint64_t cluster)
{
    struct etcd_client *c = l->client;
    struct member *m = member_of(l);
    size_t votes = 0;

    if (m)
        m->cluster = cluster;
    for (size_t i = 0; i < c->member_count; i++)
        votes += c->members[i].cluster == cluster;
    if (2 * votes > c->member_count || (!c->cluster && !c->needs_majority))
        c->cluster = cluster;
    return c->cluster == cluster;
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

static void take_status(struct attempt *attempt, int status, struct str text)
{
    struct etcd_call *call = attempt->call;
    struct etcd_client *c = call->client;
    struct link *l = &c->links[attempt - call->on];
    struct member *m = member_of(l);
    int64_t now = etcd_now_ms();

    if (etcd_wants_repeat(status, text)) { /* tend_call sends it again */
        call->attempts--;
        if (++call->repeats % REPEATS_MAX == 0)
            give_up(l, ERR_IO, text);
        return;
    }
    if (is_passing(status, text)) {
        give_up(l, ERR_IO, text);
        return;
    }
    if (m)
        m->failure.code = ERR_NONE;
    c->failures_in_a_row = 0;
    if (l != c->current)
        c->slowness[call->method] =
            (struct slowness){MIN(2 * (now - attempt->sent_ms), SLOW_MAX_MS), now + SLOW_KEEP_MS};
    if (status != ETCD_OK)
        set_text(call, text);
    answer(call, status);
}

/* ---- the thread ---- */

/* A call that is not a watch has one reply, which is complete without its status. */
static void on_reply(void *arg, int status, struct str text)
{
    struct attempt *attempt = arg;
    struct etcd_call *call = attempt->call;
    struct etcd_client *c = call->client;

    pthread_mutex_lock(&c->mutex);
    if (status != ETCD_MESSAGE)
        attempt->handle = NULL;
    if (!call->is_answered) {
        if (status != ETCD_MESSAGE) {
            take_status(attempt, status, text);
        } else if (call->method == ETCD_WATCH) {
            queue_reply(call, text);
        } else {
            set_text(call, text);
            take_status(attempt, ETCD_OK, STR_NONE);
        }
    }
    pthread_mutex_unlock(&c->mutex);
    task_wake(&c->task, 1);
}

/* The answer to a link's first call, which tells the member's cluster. If etcd refuses the call,
 * the owner's calls will show why. */
static void on_greeting(void *arg, int status, struct str text)
{
    struct link *l = arg;
    struct etcd_client *c = l->client;
    uint64_t cluster = status == ETCD_MESSAGE ? etcd_read_cluster(text) : 0;

    pthread_mutex_lock(&c->mutex);
    if (cluster && !accept_cluster(l, cluster))
        give_up(l, ERR_IO, STR(ETCD_OTHER_CLUSTER));
    else if (is_passing(status, text))
        give_up(l, ERR_IO, text);
    else if (status != ETCD_MESSAGE && !l->has_failed)
        l->state = LINK_READY;
    pthread_mutex_unlock(&c->mutex);
    task_wake(&c->task, 1);
}

static void on_channel(void *arg, const struct err *err)
{
    struct link *l = arg;
    struct etcd_client *c = l->client;

    pthread_mutex_lock(&c->mutex);
    if (err) {
        give_up(l, err->code, str_from(err->text));
        l->is_broken = true;
    } else {
        l->state = LINK_CONNECTED;
    }
    pthread_mutex_unlock(&c->mutex);
    task_wake(&c->task, 1);
}

static int64_t patience_ms(const struct etcd_client *c, unsigned failures)
{
    return (int64_t)ETCD_TRY_MS << MIN(failures / c->member_count, DOUBLINGS_MAX);
}

static struct attempt *attempt_on(struct etcd_call *call, const struct link *l)
{
    return &call->on[l - l->client->links];
}

static void close_link(struct link *l)
{
    struct etcd_client *c = l->client;

    if (l->channel)
        c->transport->close(l->channel);
    for (struct list_node *n = c->calls.next; n != &c->calls; n = n->next)
        attempt_on(CONTAINER(n, struct etcd_call, link), l)->handle = NULL;
    *l = (struct link){.client = c};
}

static void leave_member(struct etcd_client *c, int64_t now)
{
    int64_t rounds = (int64_t)(++c->failures_in_a_row / c->member_count);

    for (struct list_node *n = c->calls.next; n != &c->calls; n = n->next) {
        struct etcd_call *call = CONTAINER(n, struct etcd_call, link);

        if (call->method == ETCD_WATCH && call->attempts > 0 && !call->is_answered)
            answer(call, ETCD_UNAVAILABLE);
    }
    c->current->deadline_ms = now + LINGER_MS;
    c->current = NULL;
    c->failures++;
    c->connect_ms = now + MIN(rounds * PAUSE_MS, PAUSE_MAX_MS);
}

/* It takes the place of a closed link, or else of the one that was left first. */
static void open_link(struct etcd_client *c, int64_t now)
{
    struct member *m = &c->members[c->next_member++ % c->member_count];
    const unsigned turn = m->turns++;
    struct link *l = c->links;
    struct err err;

    for (struct link *other = l; other < c->links + LINKS_MAX; other++)
        l = other->deadline_ms < l->deadline_ms ? other : l;
    close_link(l);
    c->current = l;
    memcpy(l->url, m->url, sizeof(l->url));
    l->state = LINK_CONNECTING;
    l->deadline_ms = now + patience_ms(c, c->failures_in_a_row);
    pthread_mutex_unlock(&c->mutex); /* it reads files */
    l->channel =
        c->transport->open(c->loop, &c->settings, str_from(l->url), turn, on_channel, l, &err);
    pthread_mutex_lock(&c->mutex);
    if (!l->channel)
        give_up(l, ERR_DENIED, str_from(err.text));
}

static void tend_current(struct link *l, int64_t now)
{
    struct etcd_client *c = l->client;

    if (!member_of(l) ||
        (!c->cluster && c->needs_majority && l->state == LINK_READY && member_of(l)->cluster))
        give_up(l, ERR_IO, STR(ETCD_OTHER_CLUSTER));
    if (l->state == LINK_CONNECTED && !l->has_failed) {
        l->state = LINK_ASKED;
        l->deadline_ms = now + patience_ms(c, c->failures_in_a_row);
        if (!c->transport->call(l->channel, ETCD_MEMBER_LIST, STR_NONE, on_greeting, l))
            give_up(l, ERR_IO, STR("the connection takes no calls"));
    }
    if (l->state != LINK_READY && now > l->deadline_ms)
        give_up(l, ERR_IO,
                l->state == LINK_ASKED ? STR("no answer in time") : STR("no connection in time"));
}

static void tend_former(struct link *l, int64_t now)
{
    struct etcd_client *c = l->client;
    bool is_awaited = false;

    for (struct list_node *n = c->calls.next; n != &c->calls; n = n->next)
        is_awaited |= attempt_on(CONTAINER(n, struct etcd_call, link), l)->handle != NULL;
    if (!is_awaited || l->is_broken || now > l->deadline_ms)
        close_link(l);
}

static void send_call(struct link *l, struct etcd_call *call, int64_t now)
{
    struct etcd_client *c = l->client;
    const struct slowness *slow = &c->slowness[call->method];
    struct attempt *attempt = attempt_on(call, l);
    int64_t ms = call->method == ETCD_LIST ? LIST_MS : patience_ms(c, call->attempts);

    attempt->handle =
        c->transport->call(l->channel, methods[call->method], call->request, on_reply, attempt);
    if (!attempt->handle) {
        give_up(l, ERR_IO, STR("the connection takes no more calls"));
        return;
    }
    attempt->sent_ms = now;
    call->attempts++;
    call->deadline_ms = now + MAX(ms, now < slow->until_ms ? slow->patience_ms : 0) +
                        (int64_t)(call->request.n / BYTES_PER_MS);
}

/* Returns whether the call has a deadline. */
static bool tend_call(struct etcd_client *c, struct etcd_call *call, int64_t now)
{
    struct link *l = c->current;

    if (call->is_ended || call->is_answered) {
        for (struct attempt *a = call->on; a < call->on + LINKS_MAX; a++) {
            if (a->handle)
                c->transport->cancel(a->handle);
            a->handle = NULL;
        }
        if (call->is_ended)
            free_call(call);
        return false;
    }
    if (!l || l->state != LINK_READY || l->has_failed)
        return false;
    if (!attempt_on(call, l)->handle)
        send_call(l, call, now);
    if (call->method == ETCD_WATCH)
        return false;
    if (now > call->deadline_ms)
        give_up(l, ERR_IO, STR("no answer in time"));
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
    if (!c->current && now >= c->connect_ms)
        open_link(c, now);
    if (c->current)
        tend_current(c->current, now);
    for (struct list_node *n = c->calls.next, *next; n != &c->calls; n = next) {
        next = n->next;
        has_deadline |= tend_call(c, CONTAINER(n, struct etcd_call, link), now);
    }
    if (c->current && c->current->has_failed)
        leave_member(c, now);
    for (struct link *l = c->links; l < c->links + LINKS_MAX; l++) {
        if (l != c->current && l->state != LINK_CLOSED)
            tend_former(l, now);
    }
    if (!c->current)
        timer_in(&c->timer, MAX(c->connect_ms - now, 1));
    else
        timer_in(&c->timer,
                 has_deadline || c->current->state != LINK_READY ? TICK_MS : KEEP_MS / 4);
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
    for (size_t i = 0; i < LINKS_MAX; i++)
        close_link(&c->links[i]);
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

    c->transport = t;
    arena_init(&c->arena);
    c->settings = etcd_settings_copy(s, &c->arena);
    c->cluster = s->cluster;
    set_members(c, str_from(s->endpoints));
    for (size_t i = 0; i < LINKS_MAX; i++)
        c->links[i].client = c;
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

void etcd_client_set_members(struct etcd_client *c, const char *endpoints)
{
    pthread_mutex_lock(&c->mutex);
    set_members(c, str_from(endpoints));
    pthread_mutex_unlock(&c->mutex);
    signal_fd(c->thread_fd);
}

uint64_t etcd_client_cluster(struct etcd_client *c)
{
    uint64_t cluster;

    pthread_mutex_lock(&c->mutex);
    cluster = c->cluster;
    pthread_mutex_unlock(&c->mutex);
    return cluster;
}

bool etcd_client_doubt(struct etcd_client *c)
{
    bool is_new;

    pthread_mutex_lock(&c->mutex);
    is_new = !c->settings.cluster && !c->needs_majority && c->member_count > 1;
    if (is_new) {
        c->cluster = 0;
        c->needs_majority = true;
    }
    pthread_mutex_unlock(&c->mutex);
    signal_fd(c->thread_fd);
    return is_new;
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

        buf_printf(&reasons, "%s%s: %s", i ? "; " : "", m->url,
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
