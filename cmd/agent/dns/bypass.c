#include "cmd/agent/dns/bypass.h"

#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/dns/dns_search.h"
#include "cmd/agent/dns/resolved.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/bounded.h"
#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/compile/unknown.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "mesh/snapshot/snapshot.h"

#define POLL_MS   10 /* while queries wait */
#define HTTP_PORT 80
/* How long queries wait for systemd-resolved, whose own query may be one of them. */
#define STUB_WAIT_MS 200

/* How this host reaches a real address. */
struct way_out {
    struct addr real, source; /* family 0: there is none */
    uint32_t mtu;
};

struct outside_host {
    struct bypass *owner;
    struct list_node link; /* in owner->awaited */
    struct way_out v4, v6;
    struct lookup *lookup;      /* NULL: none is under way */
    struct lookup *stub_lookup; /* likewise, at systemd-resolved */
    bool is_split;              /* systemd-resolved knows a real address, which takes precedence */
    int64_t wait_until_ms, stub_until_ms, fresh_until_ms;
    struct search_wait *waits;
};

struct bypass {
    struct agent_state *agent;
    void (*changed)(void *arg);
    void *arg;
    struct resolver *resolver, *upstream; /* see resolved_is_in_front() */
    struct map hosts;                     /* service key -> struct outside_host, owned */
    struct list_node awaited;             /* the hosts whose queries have to wait */
    bool has_changed;                     /* since the last plan */
    struct task task;
    struct timer timer;
    struct capture_bypass *rows; /* of the last plan */
    struct problem *problem;
};

/* A wildcard has one virtual address for many hosts, and the mesh's own domain has no real ones. */
static const struct service *find_entry(const struct bypass *b, struct str key, struct arena *a)
{
    const struct catalog *c = &b->agent->catalog;
    const struct service *s = agent_find_service(b->agent, key, a);

    if (!s || s->since_s == 0 || !s->vip4.family || str_has(s->fqdn, '*') ||
        str_ends(s->fqdn, arena_printf(a, ".%.*s", STR_ARG(c->domain))))
        return NULL;
    return s;
}

static bool has_address(const struct outside_host *h)
{
    return h->v4.real.family || h->v6.real.family;
}

/* ---- resolving ---- */

/* Ask the kernel for its route. Nothing is sent. */
static bool find_way(const struct addr *real, struct way_out *out)
{
    struct sockaddr_storage to, from;
    socklen_t to_size = addr_to_sockaddr(real, &to), from_size = sizeof(from);
    int fd = socket(to.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0), mtu = 0;
    socklen_t mtu_size = sizeof(mtu);
    struct way_out way = {.real = *real};
    bool is_found = fd >= 0 && connect(fd, (struct sockaddr *)&to, to_size) == 0 &&
                    getsockname(fd, (struct sockaddr *)&from, &from_size) == 0 &&
                    addr_from_sockaddr((struct sockaddr *)&from, &way.source) &&
                    getsockopt(fd, real->family == 4 ? IPPROTO_IP : IPPROTO_IPV6,
                               real->family == 4 ? IP_MTU : IPV6_MTU, &mtu, &mtu_size) == 0;

    if (fd >= 0)
        (void)close(fd); /* it carried nothing */
    way.real.port = way.source.port = 0;
    way.mtu = (uint32_t)mtu;
    if (is_found)
        *out = way;
    return is_found;
}

/* The address in use stays for as long as the name has it. Returns true if `way` has changed. */
static bool choose(const struct resolver_answer *answer, uint8_t family, struct way_out *way)
{
    struct way_out before = *way;

    *way = (struct way_out){0};
    for (size_t i = 0; i < answer->count; i++) {
        const struct addr *real = &answer->addrs[i];

        if (real->family == family && addr_is_reachable(real) && !addr_is_virtual(real) &&
            (!way->real.family || addr_same_ip(real, &before.real)))
            (void)find_way(real, way); /* without a route, another address is used */
    }
    return !addr_eq(&way->real, &before.real) || !addr_eq(&way->source, &before.source) ||
           way->mtu != before.mtu;
}

static void store_answer(struct outside_host *h, const struct resolver_answer *answer)
{
    struct bypass *b = h->owner;
    int64_t ttl_ms = answer ? (int64_t)answer->ttl_s * 1000 : 0;

    h->fresh_until_ms = loop_now_ms(b->agent->loop) + MAX(ttl_ms, BYPASS_HOLD_MS);
    if (answer) {
        b->has_changed |= choose(answer, 4, &h->v4);
        b->has_changed |= choose(answer, 6, &h->v6);
    }
    task_wake(&b->task, 1);
    if (b->has_changed)
        b->changed(b->arg);
}

static void on_resolved(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct outside_host *h = arg;

    (void)err; /* many entries have names that exist only in the mesh */
    h->lookup = NULL;
    if (!h->is_split)
        store_answer(h, answer);
}

static void on_stub_answer(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct outside_host *h = arg;
    bool was_split = h->is_split;

    (void)err; /* the nameservers behind it are asked too */
    h->stub_lookup = NULL;
    h->is_split = answer && !addr_is_virtual(&answer->addrs[0]);
    if (h->is_split)
        store_answer(h, answer);
    else if (was_split)
        h->fresh_until_ms = 0; /* the other answer may have been discarded */
}

static void resolve(struct outside_host *h, const struct service *s, bool must_wait)
{
    struct bypass *b = h->owner;
    struct agent_state *a = b->agent;
    bool has_stub = resolved_is_in_front(a->settings.resolv_conf);
    char host_port[512];

    /* The final dot keeps the search list out. */
    (void)snprintf(host_port, sizeof(host_port), "%.*s.:1", STR_ARG(s->fqdn));
    h->lookup = resolver_find(has_stub ? b->upstream : b->resolver, host_port, on_resolved, h);
    h->is_split &= has_stub;
    if (has_stub && !h->stub_lookup) {
        h->stub_lookup = resolver_find(b->resolver, host_port, on_stub_answer, h);
        h->stub_until_ms = loop_now_ms(a->loop) + STUB_WAIT_MS;
    }
    if (!must_wait || !list_is_empty(&h->link))
        return;
    h->wait_until_ms = loop_now_ms(a->loop) + BYPASS_WAIT_MS;
    list_push(&b->awaited, &h->link);
    if (b->timer.at_ms == 0)
        timer_in(&b->timer, POLL_MS);
}

static struct outside_host *add_host(struct bypass *b, const struct service *s)
{
    struct outside_host *h = MEM_NEW(struct outside_host);

    h->owner = b;
    list_init(&h->link);
    map_put(&b->hosts, s->key, h);
    resolve(h, s, true);
    return h;
}

static void free_host(struct outside_host *h)
{
    if (h->lookup)
        resolver_cancel(h->lookup);
    if (h->stub_lookup)
        resolver_cancel(h->stub_lookup);
    list_remove(&h->link);
    mem_free(h);
}

/* ---- queries ---- */

enum dns_readiness bypass_prepare(struct bypass *b, struct str service_key, struct search_wait *w)
{
    struct outside_host *h = map_get(&b->hosts, service_key);

    if (!h || (!h->lookup && loop_now_ms(b->agent->loop) >= h->fresh_until_ms)) {
        const struct service *s;
        struct arena a;

        arena_init(&a);
        s = find_entry(b, service_key, &a);
        if (s && h)
            resolve(h, s, has_address(h));
        else if (s)
            h = add_host(b, s);
        arena_done(&a);
    }
    if (h && !list_is_empty(&h->link)) {
        dns_search_enqueue(&h->waits, w);
        return DNS_NOT_READY;
    }
    return h && h->v4.real.family && !h->v6.real.family ? DNS_READY_IPV4 : DNS_READY;
}

int64_t bypass_ready_until_ms(const struct bypass *b, struct str service_key)
{
    const struct outside_host *h = map_get(&b->hosts, service_key);

    return h && has_address(h) ? h->fresh_until_ms : INT64_MAX;
}

static void release_queries(struct outside_host *h)
{
    list_remove(&h->link);
    dns_search_resume(&h->waits);
}

/* A name that the nameservers do not know may belong to a VPN. */
static bool is_resolving(const struct outside_host *h)
{
    return (h->lookup && !h->is_split) || (h->stub_lookup && (h->is_split || !has_address(h)) &&
                                           loop_now_ms(h->owner->agent->loop) < h->stub_until_ms);
}

static void run(struct task *t, unsigned notes)
{
    struct bypass *b = CONTAINER(t, struct bypass, task);
    struct agent_state *a = b->agent;
    struct list_node *next;
    bool is_in_force;

    (void)notes;
    if (b->has_changed)
        agent_notify(a, AGENT_CAPTURE_CHANGED);
    is_in_force = !a->capture || capture_state(a->capture) != CAPTURE_UNDER_WAY;
    for (struct list_node *at = b->awaited.next; at != &b->awaited; at = next) {
        struct outside_host *h = CONTAINER(at, struct outside_host, link);

        next = at->next;
        if ((!is_resolving(h) && (is_in_force || !has_address(h))) ||
            loop_now_ms(a->loop) >= h->wait_until_ms)
            release_queries(h);
    }
    if (!list_is_empty(&b->awaited))
        timer_in(&b->timer, POLL_MS);
}

/* ---- the catalog and the plan ---- */

/* A program may have kept a virtual address since before this agent started, so subscriptions count
 * like queries. */
void bypass_follow(struct bypass *b)
{
    const struct map *subscriptions = &b->agent->subscriptions;
    const struct map_entry *e;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; (e = map_each(&b->hosts, &i));) {
        const struct outside_host *h = e->value;

        if (list_is_empty(&h->link) && !map_get(subscriptions, e->key) &&
            !(has_address(h) && find_entry(b, e->key, &a)))
            free_host(map_del(&b->hosts, e->key));
        arena_done(&a);
    }
    for (size_t i = 0; (e = map_each(subscriptions, &i));) {
        const struct service *s = map_get(&b->hosts, e->key) ? NULL : find_entry(b, e->key, &a);

        if (s)
            (void)add_host(b, s);
        arena_done(&a);
    }
}

static void add_port(struct capture_bypass *row, uint16_t port)
{
    for (size_t i = 0; i < row->port_count; i++) {
        if (row->ports[i] == port)
            return;
    }
    if (row->port_count == CAPTURE_BYPASS_PORTS)
        row->keeps_tcp = true;
    else if (port != CAPTURE_SSH_PORT)
        NEXT_IN(row->ports, row->port_count) = port;
}

/* The row is zeroed, so that equal plans have equal bytes. An HTTP port is also served at 80. */
static void fill_row(struct capture_bypass *row, const struct service *s, const struct way_out *way)
{
    row->virtual = way->real.family == 4 ? s->vip4 : s->vip6;
    row->real = way->real;
    row->source = way->source;
    row->mtu = way->mtu;
    for (size_t i = 0; i < s->port_count; i++) {
        add_port(row, s->ports[i].number);
        if (app_protocol_of(s->ports[i].protocol) == APP_HTTP)
            add_port(row, HTTP_PORT);
    }
}

static size_t count_addresses(const struct bypass *b)
{
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(&b->hosts, &i));) {
        const struct outside_host *h = e->value;

        count += (size_t)(h->v4.real.family != 0) + (size_t)(h->v6.real.family != 0);
    }
    return count;
}

static void check_limit(struct bypass *b, size_t count)
{
    if (count <= CAPTURE_BYPASS_MAX) {
        problem_clear(&b->problem);
        return;
    }
    problem_raise(&b->problem, PROBLEM_BYPASS_LIMIT,
                  "the hosts of ServiceEntries that this host calls have more than %u addresses, "
                  "so some are reachable only at their declared ports: give entries `addresses`, "
                  "or limit them with a Sidecar",
                  CAPTURE_BYPASS_MAX);
}

void bypass_plan(struct bypass *b, struct capture_plan *p)
{
    size_t count = count_addresses(b);
    const struct map_entry *e;
    struct outbound_rule rule;
    struct arena a;

    b->has_changed = false;
    check_limit(b, count);
    /* Without capture, the declared ports would be translated, too, and escape their rules. */
    if (count == 0 || p->only_guard)
        return;
    rule = compile_outbound_rule(&b->agent->catalog, &b->agent->self);
    mem_free(b->rows);
    p->bypasses = b->rows = mem_array(count, sizeof(*b->rows));
    arena_init(&a);
    for (size_t i = 0; (e = map_each(&b->hosts, &i));) {
        const struct outside_host *h = e->value;
        const struct way_out *ways[] = {&h->v4, &h->v6};
        const struct service *s = has_address(h) ? find_entry(b, e->key, &a) : NULL;

        for (size_t k = 0; s && k < COUNT(ways) && p->bypass_count < CAPTURE_BYPASS_MAX; k++) {
            if (!ways[k]->real.family)
                continue;
            b->rows[bounded_index(p->bypass_count, count)].keeps_tcp = rule.refuses || rule.proxy;
            fill_row(&b->rows[p->bypass_count++], s, ways[k]);
        }
        arena_done(&a);
    }
}

struct bypass *bypass_new(struct agent_state *a, void (*changed)(void *arg), void *arg)
{
    struct bypass *b = MEM_NEW(struct bypass);

    b->agent = a;
    b->changed = changed;
    b->arg = arg;
    b->resolver = resolver_new(a->loop, a->settings.resolv_conf, a->settings.marks.own);
    b->upstream = resolver_new(a->loop, RESOLVED_CONF, a->settings.marks.own);
    map_init(&b->hosts);
    list_init(&b->awaited);
    task_init(&b->task, a->loop, run);
    timer_init(&b->timer, &b->task, 1);
    return b;
}

void bypass_free(struct bypass *b)
{
    const struct map_entry *e;

    if (!b)
        return;
    for (size_t i = 0; (e = map_each(&b->hosts, &i));)
        free_host(e->value);
    map_done(&b->hosts);
    resolver_free(b->resolver);
    resolver_free(b->upstream);
    timer_stop(&b->timer);
    task_forget(&b->task);
    problem_clear(&b->problem);
    mem_free(b->rows);
    mem_free(b);
}
