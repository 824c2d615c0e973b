/* c-ares calls back while it reads its sockets. Each caller is therefore notified from a task of
 * its own, where it may do anything.
 */
#include "mesh/os/resolver.h"

#include <ares.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>

#include "mesh/base/mem.h"
#include "mesh/os/loop.h"

#ifndef ARES_OPT_QUERY_CACHE
#define ARES_OPT_QUERY_CACHE (1 << 21) /* older versions ignore it */
#endif

#define SYSTEM_CONF "/etc/resolv.conf"
#define HOST_MAX    256u
#define MOVES_MAX   3u /* of one lookup, so that it ends even if resolv.conf keeps changing */

enum { NOTE_READ = BIT(0), NOTE_WRITE = BIT(1), NOTE_TIMER = BIT(2), NOTE_DONE = BIT(3) };

/* A socket that c-ares opens and closes. */
struct channel_socket {
    struct channel_socket *next;
    struct resolver *owner;
    struct task task;
    struct watch watch;
    struct reap reap;
};

struct resolver {
    struct loop *loop;
    char *conf;
    uint32_t mark;
    ares_channel channel;  /* NULL until the next query */
    struct stat read_conf; /* of the resolv.conf that the channel has read */
    struct channel_socket *sockets;
    struct lookup *lookups;
    size_t pending_count; /* queries that c-ares has not completed */
    bool is_moving;       /* the channel is being replaced */
    struct task task;
    struct timer timer;
};

struct lookup {
    struct lookup *next, **at; /* of the resolver's; at NULL: cancelled */
    struct resolver *owner;
    struct task task;
    struct reap reap;
    resolver_fn *done;
    void *arg;
    bool is_pending; /* c-ares is resolving it */
    bool must_move;  /* its channel is gone */
    unsigned move_count;
    char host[HOST_MAX];
    uint16_t port;
    struct resolver_answer answer;
    struct err err;
};

static void follow_conf(struct resolver *r);

/* ---- c-ares and the loop ---- */

static void rearm(struct resolver *r)
{
    struct timeval most = {.tv_sec = RESOLVER_TRY_MS / 1000}, room, *next;

    timer_stop(&r->timer);
    if (!r->channel || r->pending_count == 0)
        return;
    next = ares_timeout(r->channel, &most, &room);
    timer_in(&r->timer, next->tv_sec * 1000 + next->tv_usec / 1000 + 1);
}

static void run_socket(struct task *t, unsigned notes)
{
    struct channel_socket *s = CONTAINER(t, struct channel_socket, task);
    struct resolver *r = s->owner;
    int fd = s->watch.fd;

    ares_process_fd(r->channel, notes & NOTE_READ ? fd : ARES_SOCKET_BAD,
                    notes & NOTE_WRITE ? fd : ARES_SOCKET_BAD);
    rearm(r);
}

static void run_timer(struct task *t, unsigned notes)
{
    struct resolver *r = CONTAINER(t, struct resolver, task);

    (void)notes;
    follow_conf(r);
    if (r->channel)
        ares_process_fd(r->channel, ARES_SOCKET_BAD, ARES_SOCKET_BAD);
    rearm(r);
}

static void reap_socket(struct reap *reap)
{
    mem_free(CONTAINER(reap, struct channel_socket, reap));
}

static void on_socket(void *arg, ares_socket_t fd, int readable, int writable)
{
    struct resolver *r = arg;
    struct channel_socket **at = &r->sockets, *s;

    while (*at && (*at)->watch.fd != fd)
        at = &(*at)->next;
    s = *at;
    if (!s && (readable || writable)) {
        s = MEM_NEW(struct channel_socket);
        s->owner = r;
        task_init(&s->task, r->loop, run_socket);
        watch_init(&s->watch, &s->task, fd, NOTE_READ, NOTE_WRITE);
        *at = s;
    }
    if (!s)
        return;
    watch_want(&s->watch, readable, writable);
    if (readable || writable)
        return;
    *at = s->next; /* c-ares closes it */
    (void)watch_detach(&s->watch);
    task_forget(&s->task);
    loop_reap(r->loop, &s->reap, reap_socket);
}

static int mark_socket(ares_socket_t fd, int type, void *arg)
{
    const struct resolver *r = arg;

    (void)type; /* UDP and TCP both get the mark */
    return setsockopt(fd, SOL_SOCKET, SO_MARK, &r->mark, sizeof(r->mark));
}

/* ---- a channel for each resolv.conf ---- */

static const char *conf_of(const struct resolver *r)
{
    return r->conf ? r->conf : SYSTEM_CONF;
}

static bool has_changed(const struct resolver *r)
{
    struct stat now = {0};

    (void)stat(conf_of(r), &now); /* a missing file counts as empty */
    return now.st_ino != r->read_conf.st_ino || now.st_mtim.tv_sec != r->read_conf.st_mtim.tv_sec ||
           now.st_mtim.tv_nsec != r->read_conf.st_mtim.tv_nsec ||
           now.st_size != r->read_conf.st_size;
}

static int open_channel(struct resolver *r)
{
    char lookups[] = "fb"; /* files, then nameservers */
    /* Since 1.31, c-ares keeps answers unless qcache_max_ttl is 0; here the callers decide when to
     * ask again. The library may be newer than its header, so zeros follow the known members. */
    struct {
        struct ares_options known;
        char newer[128];
    } o = {.known = {.timeout = RESOLVER_TRY_MS,
                     .tries = RESOLVER_TRIES,
                     .lookups = lookups,
                     .sock_state_cb = on_socket,
                     .sock_state_cb_data = r,
                     .resolvconf_path = r->conf}};
    int flags = ARES_OPT_TIMEOUTMS | ARES_OPT_TRIES | ARES_OPT_LOOKUPS | ARES_OPT_SOCK_STATE_CB |
                ARES_OPT_QUERY_CACHE | (r->conf ? ARES_OPT_RESOLVCONF : 0);
    int rc;

    if (r->channel)
        return ARES_SUCCESS;
    r->read_conf = (struct stat){0};
    (void)stat(conf_of(r), &r->read_conf);
    rc = ares_init_options(&r->channel, &o.known, flags);
    if (rc != ARES_SUCCESS)
        r->channel = NULL;
    else if (r->mark)
        ares_set_socket_configure_callback(r->channel, mark_socket, r);
    return rc;
}

/* ---- lookups ---- */

static void reap_lookup(struct reap *reap)
{
    mem_free(CONTAINER(reap, struct lookup, reap));
}

/* Stop notifying the caller. The memory stays while c-ares may still call back. */
static void detach(struct lookup *k)
{
    if (!k->at)
        return;
    *k->at = k->next;
    if (k->next)
        k->next->at = k->at;
    k->at = NULL;
    task_forget(&k->task);
    if (!k->is_pending)
        loop_reap(k->owner->loop, &k->reap, reap_lookup);
}

static void notify_caller(struct task *t, unsigned notes)
{
    struct lookup *k = CONTAINER(t, struct lookup, task);
    resolver_fn *done = k->done;

    (void)notes;
    detach(k); /* the memory stays until the end of the turn */
    done(k->arg, k->answer.count ? &k->answer : NULL, k->answer.count ? NULL : &k->err);
}

static void add_address(struct lookup *k, const struct ares_addrinfo_node *n)
{
    struct resolver_answer *a = &k->answer;
    struct addr found;

    if (a->count == RESOLVER_ADDRS_MAX || !addr_from_sockaddr(n->ai_addr, &found))
        return;
    found.port = k->port;
    for (size_t i = 0; i < a->count; i++) {
        if (addr_eq(&a->addrs[i], &found))
            return;
    }
    a->addrs[a->count++] = found;
    a->ttl_s = MIN(a->ttl_s, (uint32_t)MAX(n->ai_ttl, 0));
}

/* An answer expires with the first record of its chain. */
static uint32_t ttl_of_aliases(const struct ares_addrinfo *result)
{
    uint32_t ttl_s = RESOLVER_TTL_MAX;

    for (const struct ares_addrinfo_cname *c = result ? result->cnames : NULL; c; c = c->next) {
        if (c->alias) /* an entry without one holds only the canonical name */
            ttl_s = MIN(ttl_s, (uint32_t)MAX(c->ttl, 0));
    }
    return ttl_s;
}

static void answered(void *arg, int status, int timeouts, struct ares_addrinfo *result)
{
    struct lookup *k = arg;

    (void)timeouts; /* the status covers them */
    k->is_pending = false;
    k->owner->pending_count--;
    if (k->at && k->owner->is_moving && k->move_count < MOVES_MAX) {
        k->must_move = true;
    } else if (k->at) {
        k->answer.ttl_s = ttl_of_aliases(result);
        for (const struct ares_addrinfo_node *n = result ? result->nodes : NULL; n; n = n->ai_next)
            add_address(k, n);
        k->answer.ttl_s = MAX(k->answer.ttl_s, RESOLVER_TTL_MIN);
        if (k->answer.count == 0)
            (void)err_set(&k->err, ERR_IO, "%s cannot be looked up: %s", k->host,
                          status == ARES_SUCCESS ? "it has no address" : ares_strerror(status));
        task_wake(&k->task, NOTE_DONE);
    } else {
        loop_reap(k->owner->loop, &k->reap, reap_lookup);
    }
    if (result)
        ares_freeaddrinfo(result);
}

/* "name:80" into its parts. */
static bool split(struct lookup *k, const char *host_port)
{
    const char *colon = strrchr(host_port, ':');
    uint64_t port;

    if (!colon || colon == host_port || (size_t)(colon - host_port) >= sizeof(k->host) ||
        !str_uint(str_from(colon + 1), 1, UINT16_MAX, &port))
        return false;
    (void)snprintf(k->host, sizeof(k->host), "%.*s", (int)(colon - host_port), host_port);
    k->port = (uint16_t)port;
    return true;
}

static void start_query(struct lookup *k)
{
    const struct ares_addrinfo_hints hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct resolver *r = k->owner;
    int rc = open_channel(r);

    if (rc != ARES_SUCCESS) {
        (void)err_set(&k->err, ERR_IO, "%s cannot be looked up: %s", k->host, ares_strerror(rc));
        task_wake(&k->task, NOTE_DONE);
        return;
    }
    k->is_pending = true;
    r->pending_count++;
    ares_getaddrinfo(r->channel, k->host, NULL, &hints, answered, k); /* may answer at once */
    rearm(r);
}

/* After a change of resolv.conf, the lookups under way start again at the new nameservers. */
static void follow_conf(struct resolver *r)
{
    if (!r->channel || !has_changed(r))
        return;
    r->is_moving = true;
    ares_destroy(r->channel); /* calls back for all that it has */
    r->channel = NULL;
    r->is_moving = false;
    for (struct lookup *k = r->lookups; k; k = k->next) {
        if (!k->must_move)
            continue;
        k->must_move = false;
        k->move_count++;
        start_query(k);
    }
}

struct lookup *resolver_find(struct resolver *r, const char *host_port, resolver_fn *done,
                             void *arg)
{
    struct lookup *k = MEM_NEW(struct lookup);

    k->owner = r;
    k->done = done;
    k->arg = arg;
    k->next = r->lookups;
    k->at = &r->lookups;
    if (k->next)
        k->next->at = &k->next;
    r->lookups = k;
    task_init(&k->task, r->loop, notify_caller);
    if (addr_parse(str_from(host_port), &k->answer.addrs[0])) {
        k->answer.count = 1;
        k->answer.ttl_s = RESOLVER_TTL_MAX;
        task_wake(&k->task, NOTE_DONE);
    } else if (!split(k, host_port)) {
        (void)err_set(&k->err, ERR_INVALID, "%s is not HOST:PORT", host_port);
        task_wake(&k->task, NOTE_DONE);
    } else {
        follow_conf(r);
        start_query(k);
    }
    return k;
}

void resolver_cancel(struct lookup *k)
{
    detach(k);
}

struct resolver *resolver_new(struct loop *l, const char *resolv_conf, uint32_t mark)
{
    struct resolver *r = MEM_NEW(struct resolver);

    r->loop = l;
    r->conf = resolv_conf ? str_dup(str_from(resolv_conf)) : NULL;
    r->mark = mark;
    task_init(&r->task, l, run_timer);
    timer_init(&r->timer, &r->task, NOTE_TIMER);
    return r;
}

void resolver_free(struct resolver *r)
{
    if (!r)
        return;
    while (r->lookups)
        detach(r->lookups);
    if (r->channel)
        ares_destroy(r->channel); /* calls back for all that it has, and closes its sockets */
    timer_stop(&r->timer);
    task_forget(&r->task);
    mem_free(r->conf);
    mem_free(r);
}
