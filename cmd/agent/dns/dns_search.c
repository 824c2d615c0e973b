/* Both address families are queried, because a name must not belong to the mesh in one family and
 * to the network in the other. */
#include "cmd/agent/dns/dns_search.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/format/dns.h"
#include "mesh/os/loop.h"

enum { NOTE_READ = BIT(0), NOTE_WRITE = BIT(1), NOTE_AGAIN = BIT(2) };

/* The queries: the name itself and a nonexistent sibling, each in both families. */
enum { NAME_A, NAME_AAAA, OTHER_A, OTHER_AAAA, QUESTIONS };

struct question {
    uint8_t query[DNS_UDP_MAX];
    size_t n;
    bool is_answered, failed;
    struct addr addrs[DNS_ADDRS_MAX];
    size_t count;
};

/* The lookup of one name, and later its cached result. */
struct inquiry {
    struct dns_search *owner;
    struct task task;
    struct watch watch;
    struct timer timer;
    struct reap reap;
    struct search_wait *waits;
    struct question *questions; /* QUESTIONS of them; NULL once the result is known */
    unsigned tries;
    enum search_owner result;
    int64_t until_ms;
};

struct dns_search {
    struct loop *loop;
    uint32_t mark;
    struct map names; /* -> inquiry */
};

/* ---- classification ---- */

static bool share_address(const struct question *a, const struct question *b)
{
    for (size_t i = 0; i < a->count; i++) {
        for (size_t k = 0; k < b->count; k++) {
            if (addr_same_ip(&a->addrs[i], &b->addrs[k]))
                return true;
        }
    }
    return false;
}

/* Returns SEARCH_UNKNOWN while the result depends on an outstanding response. */
static enum search_owner classify(const struct question *q)
{
    bool open = false;

    for (size_t i = NAME_A; i <= NAME_AAAA; i++) {
        const struct question *name = &q[i], *other = &q[i + OTHER_A];

        if (!name->is_answered || (name->count > 0 && !other->is_answered))
            open = true;
        else if (name->count > 0 && !share_address(name, other))
            return SEARCH_OUTSIDE;
    }
    return open ? SEARCH_UNKNOWN : SEARCH_MESH;
}

/* Classify a name after the last attempt. One that has addresses stays with the network. */
static enum search_owner classify_timeout(const struct question *q)
{
    return q[NAME_A].count + q[NAME_AAAA].count > 0 ? SEARCH_OUTSIDE : SEARCH_MESH;
}

static void stop_queries(struct inquiry *i)
{
    watch_close(&i->watch);
    timer_stop(&i->timer);
    task_forget(&i->task);
    mem_free(i->questions);
    i->questions = NULL;
}

static void finish(struct inquiry *i, enum search_owner result, bool is_sure)
{
    struct search_wait *w;

    stop_queries(i);
    i->result = result;
    i->until_ms = loop_now_ms(i->owner->loop) + (is_sure ? SEARCH_KEEP_MS : SEARCH_SHORT_MS);
    while ((w = i->waits)) {
        dns_search_cancel(w);
        w->done(w);
    }
}

/* ---- queries ---- */

static void send_unanswered(const struct inquiry *i)
{
    for (size_t k = 0; k < QUESTIONS; k++) {
        const struct question *q = &i->questions[k];

        if (!q->is_answered) /* a lost query is sent again */
            (void)send(i->watch.fd, q->query, q->n, MSG_DONTWAIT | MSG_NOSIGNAL);
    }
}

static void handle_response(struct inquiry *i, struct str message)
{
    struct dns_answer a;

    for (size_t k = 0; k < QUESTIONS; k++) {
        struct question *q = &i->questions[k];

        if (q->is_answered || !dns_is_answer((struct str){(const char *)q->query, q->n}, message))
            continue;
        q->is_answered = true;
        q->failed =
            !dns_parse_answer(message, &a) || (a.rcode != DNS_NOERROR && a.rcode != DNS_NXDOMAIN);
        if (!q->failed) {
            memcpy(q->addrs, a.addrs, a.count * sizeof(a.addrs[0]));
            q->count = a.count;
        }
        return;
    }
}

static bool any_failed(const struct question *q)
{
    return q[NAME_A].failed || q[NAME_AAAA].failed || q[OTHER_A].failed || q[OTHER_AAAA].failed;
}

static void run(struct task *t, unsigned notes)
{
    struct inquiry *i = CONTAINER(t, struct inquiry, task);
    char room[4096];
    enum search_owner result;
    bool refused = false;

    while (notes & NOTE_READ) {
        ssize_t n = recv(i->watch.fd, room, sizeof(room), 0);

        if (n < 0) {
            refused = errno != EAGAIN && errno != EINTR;
            break;
        }
        handle_response(i, (struct str){room, (size_t)n});
    }
    result = classify(i->questions);
    if (result != SEARCH_UNKNOWN) {
        finish(i, result, !any_failed(i->questions));
    } else if (refused || ((notes & NOTE_AGAIN) && ++i->tries >= SEARCH_TRIES)) {
        finish(i, classify_timeout(i->questions), false);
    } else if (notes & NOTE_AGAIN) {
        send_unanswered(i);
        timer_in(&i->timer, SEARCH_AGAIN_MS);
    }
}

static int connect_to(const struct dns_search *s, const struct addr *nameserver)
{
    struct sockaddr_storage to;
    socklen_t size = addr_to_sockaddr(nameserver, &to);
    int fd = socket(to.ss_family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (fd < 0)
        return -1;
    if ((s->mark && setsockopt(fd, SOL_SOCKET, SO_MARK, &s->mark, sizeof(s->mark)) < 0) ||
        connect(fd, (struct sockaddr *)&to, size) < 0) {
        (void)close(fd);
        return -1;
    }
    return fd;
}

/* Replace the first label, so that a wildcard record that matches `name` also matches the result.
 */
static struct str other_name(struct str name, char text[DNS_NAME_MAX + 32])
{
    struct str rest = name, label = STR_NONE;
    int n;

    (void)str_cut(&rest, '.', &label); /* a name with a search domain has a dot */
    n = snprintf(text, DNS_NAME_MAX + 32, "weft-%08x.%.*s", (unsigned)random_u64(), STR_ARG(rest));
    return (struct str){text, (size_t)n};
}

static struct question *make_questions(struct str name)
{
    struct question *list = mem_array(QUESTIONS, sizeof(*list));
    uint16_t id = (uint16_t)random_u64();
    char text[DNS_NAME_MAX + 32];
    struct str other = other_name(name, text);

    for (unsigned i = 0; i < QUESTIONS; i++) {
        list[i].n = dns_format_query((uint16_t)(id + i), i < OTHER_A ? name : other,
                                     i % 2 == NAME_A ? DNS_A : DNS_AAAA, list[i].query,
                                     sizeof(list[i].query));
        list[i].is_answered = list[i].n == 0; /* a name that is too long does not exist */
    }
    return list;
}

static void free_inquiry(struct reap *r)
{
    mem_free(CONTAINER(r, struct inquiry, reap));
}

static void drop(struct inquiry *i)
{
    if (i->questions)
        finish(i, SEARCH_OUTSIDE, false);
    loop_reap(i->owner->loop, &i->reap, free_inquiry);
}

static struct inquiry *start(struct dns_search *s, struct str name, const struct addr *nameserver)
{
    int fd = connect_to(s, nameserver);
    struct inquiry *i;

    if (fd < 0)
        return NULL;
    i = MEM_NEW(struct inquiry);
    i->owner = s;
    i->questions = make_questions(name);
    task_init(&i->task, s->loop, run);
    watch_init(&i->watch, &i->task, fd, NOTE_READ, NOTE_WRITE);
    watch_want(&i->watch, true, false);
    timer_init(&i->timer, &i->task, NOTE_AGAIN);
    timer_in(&i->timer, SEARCH_AGAIN_MS);
    send_unanswered(i);
    return i;
}

/* ---- interface ---- */

enum search_owner dns_search_find(struct dns_search *s, struct str name,
                                  const struct addr *nameserver, struct search_wait *w)
{
    struct inquiry *i = map_get(&s->names, name);

    if (i && !i->questions && i->until_ms > loop_now_ms(s->loop))
        return i->result;
    if (i && !i->questions) {
        (void)map_del(&s->names, name); /* the value is `i` */
        drop(i);
        i = NULL;
    }
    if (!i) {
        if (s->names.count >= SEARCH_MAX)
            dns_search_flush(s);
        i = start(s, name, nameserver);
        if (!i)
            return SEARCH_MESH;            /* the nameserver is unreachable */
        (void)map_put(&s->names, name, i); /* the key is new */
    }
    dns_search_enqueue(&i->waits, w);
    return SEARCH_UNKNOWN;
}

/* Inlined in dns_search_resume, it makes gcc 14 warn of a pointer to a list that ends up empty. */
__attribute__((noinline)) void dns_search_enqueue(struct search_wait **list, struct search_wait *w)
{
    w->next = *list;
    w->at = list;
    if (w->next)
        w->next->at = &w->next;
    *list = w;
}

void dns_search_cancel(struct search_wait *w)
{
    if (!w->at)
        return;
    *w->at = w->next;
    if (w->next)
        w->next->at = w->at;
    w->at = NULL;
    w->next = NULL;
}

void dns_search_resume(struct search_wait **list)
{
    struct search_wait *resumed = NULL, *w;

    while ((w = *list)) {
        dns_search_cancel(w);
        dns_search_enqueue(&resumed, w);
    }
    while ((w = resumed)) {
        dns_search_cancel(w);
        w->done(w);
    }
}

void dns_search_move(struct search_wait *from, struct search_wait *to)
{
    to->next = from->next;
    to->at = from->at;
    *to->at = to;
    if (to->next)
        to->next->at = &to->next;
    from->at = NULL;
    from->next = NULL;
}

struct dns_search *dns_search_new(struct loop *loop, uint32_t mark)
{
    struct dns_search *s = MEM_NEW(struct dns_search);

    s->loop = loop;
    s->mark = mark;
    map_init(&s->names);
    return s;
}

void dns_search_flush(struct dns_search *s)
{
    struct map old = s->names;
    const struct map_entry *e;

    map_init(&s->names); /* a waiter may start a new lookup */
    for (size_t i = 0; (e = map_each(&old, &i));)
        drop(e->value);
    map_done(&old);
}

void dns_search_free(struct dns_search *s)
{
    if (!s)
        return;
    dns_search_flush(s);
    map_done(&s->names);
    mem_free(s);
}
