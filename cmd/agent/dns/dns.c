#include "cmd/agent/dns/dns_parts.h"

#include <errno.h>
#include <unistd.h>

#include "mesh/base/arena.h"
#include "mesh/base/mem.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/directory.h"

/* ---- names ---- */

static const struct dns_entry *found(struct dns_server *d, const struct directory_entry *s, bool is_reverse)
{
    size_t n = 0;

    if (s->ip4.family)
        d->found_addrs[n++] = s->ip4;
    if (s->ip6.family && d->directory_has_ipv6)
        d->found_addrs[n++] = s->ip6;
    if (is_reverse)
        d->found = (struct dns_entry){.kind = DNS_REVERSE, .name = s->fqdn, .host = s->fqdn};
    else
        d->found = (struct dns_entry){s->is_external ? DNS_SHARED : DNS_OWN, s->fqdn, s->key, d->found_addrs, n, STR_NONE};
    return n ? &d->found : NULL;
}

/* A name of the table comes first, but for its wildcards. What is found in the directory is valid until the next call. */
static const struct dns_entry *find_name(struct dns_server *d, struct str name)
{
    const struct dns_entry *e = dns_table_find(d->table, name), *other = NULL;
    struct directory_entry s;
    struct addr at;

    if (!d->directory || (e && !str_starts(e->name, STR("*"))))
        return e;
    if (directory_find(d->directory, name, &s))
        other = found(d, &s, false);
    else if (dns_reverse_address(name, &at) && (at.family == 4 || d->directory_has_ipv6) &&
             directory_find_address(d->directory, &at, &s))
        other = found(d, &s, true);
    return other ? other : e;
}

/* ---- the table ---- */

/* Tell of the question; the table may be another one afterwards. */
static const struct dns_entry *tell(struct dns_server *d, struct str name,
                                    const struct dns_entry *e)
{
    if (!d->options.on_lookup || e->kind == DNS_REVERSE)
        return e;
    d->looking = true;
    d->options.on_lookup(d->options.arg, name, e->key);
    d->looking = false;
    dns_table_free(d->stale);
    d->stale = NULL;
    part_unref(d->stale_directory);
    d->stale_directory = NULL;
    return d->table ? find_name(d, name) : NULL;
}

/* "web" of web.corp.test, where corp.test is searched and the mesh has a web. */
static const struct dns_entry *find_short(struct dns_server *d, struct str name,
                                          struct str *found)
{
    for (size_t i = 0; i < d->resolv_conf.search_count; i++) {
        struct str domain = str_from(d->resolv_conf.search[i]);
        const struct dns_entry *e;
        struct str head;

        if (name.n < domain.n + 2 || name.p[name.n - domain.n - 1] != '.' ||
            !str_eq(str_sub(name, name.n - domain.n, name.n), domain))
            continue;
        head = str_sub(name, 0, name.n - domain.n - 1);
        e = find_name(d, head);
        if (e && e->kind != DNS_REVERSE) {
            *found = head;
            return e;
        }
    }
    return NULL;
}

/* The machine may be what the program means, as in "ssh web", so this is only a note. */
static void report_hidden(struct dns_server *d, struct str service, struct str machine)
{
    const struct dns_entry *e = find_name(d, service);

    if (e && e->kind == DNS_OWN)
        problem_raise_on(machine, PROBLEM_NOTE,
                         "the name %.*s leads to the machine %.*s, so calls by that name may miss "
                         "the rules and the other instances of the service %.*s: call it as "
                         "%.*s.mesh",
                         STR_ARG(service), STR_ARG(machine), STR_ARG(service), STR_ARG(service));
}

/* The mesh's entry that a question is about, NULL if it is another's. */
static const struct dns_entry *find_entry(struct dns_server *d, const struct dns_query *q,
                                          const struct addr *nameserver, struct search_wait *w,
                                          enum way *way)
{
    struct str name = {q->name, q->name_bytes}, head;
    const struct dns_entry *e;
    bool is_wild;

    if (!d->table || !q->is_plain || q->class != DNS_IN)
        return NULL;
    e = find_name(d, name);
    if (e && e->kind == DNS_SHARED && q->type != DNS_A && q->type != DNS_AAAA)
        return NULL;
    is_wild = e && str_starts(e->name, STR("*")); /* it takes names that nobody has, too */
    if ((!e || is_wild) && find_short(d, name, &head)) {
        enum search_owner owner = SEARCH_MESH;

        if (nameserver->family)
            owner = dns_search_find(d->search, (struct str){q->name, q->name_bytes}, nameserver, w);

        if (owner == SEARCH_UNKNOWN)
            *way = WAY_WAIT;
        if (owner == SEARCH_OUTSIDE)
            report_hidden(d, head, name);
        if (owner == SEARCH_UNKNOWN || (owner != SEARCH_MESH && !is_wild))
            return NULL;
        if (owner == SEARCH_MESH) {
            name = head;
            e = find_name(d, name);
        }
    }
    return e ? tell(d, name, e) : NULL;
}

/* Returns NULL if the query has to wait. The result is valid until the next query. */
static const struct dns_entry *prepare(struct dns_server *d, const struct dns_entry *e,
                                       const struct dns_query *q, struct search_wait *w)
{
    enum dns_readiness readiness = e->kind == DNS_SHARED && d->options.prepare
                                       ? d->options.prepare(d->options.arg, e->key, w)
                                       : DNS_READY;

    if (readiness != DNS_READY_IPV4 || q->type != DNS_AAAA)
        return readiness == DNS_NOT_READY ? NULL : e;
    d->found = (struct dns_entry){.kind = DNS_SHARED, .name = e->name, .key = e->key};
    return &d->found;
}

static size_t format(const struct dns_entry *e, struct str message, const struct dns_query *q,
                     uint8_t *out, size_t max)
{
    enum dns_rcode rcode = DNS_NOERROR;

    if (q->has_edns && q->edns_version != 0)
        return dns_format_answer(message, q, DNS_BADVERS, NULL, 0, 0, out, max);
    if (!e || (e->kind == DNS_REVERSE && e->host.n == 0))
        rcode = DNS_NXDOMAIN;
    else if (e->kind == DNS_REVERSE && q->type == DNS_PTR)
        return dns_format_pointer(message, q, e->host, DNS_TTL_MESH, out, max);
    return dns_format_answer(message, q, rcode, e ? e->addrs : NULL, e ? e->count : 0, DNS_TTL_MESH,
                             out, max);
}

/* ---- instances ---- */

/* A question about the instances of a service. */
struct instance_query {
    const struct dns_entry *service;
    struct str port;     /* empty: all */
    struct str instance; /* the whole name of one; empty: the question is about all */
};

/* Only the full name of a service has instances below it. With short names, a service `dev` would
 * take every name of that top-level domain. */
static const struct dns_entry *find_parent(struct dns_server *d, struct str *name)
{
    struct str label;

    while (str_cut(name, '.', &label)) {
        const struct dns_entry *e = find_name(d, *name);

        if (e && e->kind == DNS_OWN && str_ends(e->key, *name) && e->key.n > name->n &&
            e->key.p[e->key.n - name->n - 1] == '/')
            return e;
    }
    return NULL;
}

/* `e` is the entry of the question's own name, or NULL. */
static bool is_about_instances(struct dns_server *d, const struct dns_query *q,
                               const struct dns_entry *e, struct instance_query *out)
{
    struct str name = {q->name, q->name_bytes}, service = name;

    *out = (struct instance_query){.service = e};
    if (!d->options.find_targets || !d->table || !q->is_plain || q->class != DNS_IN ||
        q->edns_version != 0)
        return false;
    if (e)
        return e->kind == DNS_OWN && q->type == DNS_SRV;
    if (dns_split_srv_name(name, &out->port, &service)) {
        e = find_name(d, service);
    } else {
        e = find_parent(d, &service);
        out->instance = name;
    }
    out->service = e && e->kind == DNS_OWN ? tell(d, service, e) : NULL;
    return out->service != NULL;
}

static size_t format_instances(const struct instance_query *iq, const struct dns_targets *t,
                               struct str message, const struct dns_query *q, uint8_t *out,
                               size_t max)
{
    if (iq->instance.n == 0)
        return dns_format_targets(message, q, t->items, q->type == DNS_SRV ? t->count : 0,
                                  DNS_TTL_MESH, out, max);
    for (size_t i = 0; i < t->count; i++) {
        if (str_eq(t->items[i].name, iq->instance))
            return dns_format_answer(message, q, DNS_NOERROR, &t->items[i].addr, 1, DNS_TTL_MESH,
                                     out, max);
    }
    return format(NULL, message, q, out, max);
}

/* Returns false if the query has to wait. */
static bool answer_instances(struct dns_server *d, const struct instance_query *iq,
                             struct str message, const struct dns_query *q, struct search_wait *w,
                             uint8_t *out, size_t max, size_t *n)
{
    struct arena arena;
    struct dns_targets targets = {.arena = &arena};
    enum dns_finding finding;

    arena_init(&arena);
    finding = d->options.find_targets(d->options.arg, iq->service->key, iq->port, w, &targets);
    if (finding == DNS_FOUND)
        *n = format_instances(iq, &targets, message, q, out, max);
    else if (finding == DNS_MISSING)
        *n = format(NULL, message, q, out, max);
    else if (finding == DNS_UNAVAILABLE)
        *n = dns_format_failure(message, out, max);
    d->stats.failed += finding == DNS_UNAVAILABLE;
    arena_done(&arena);
    return finding != DNS_AWAITED;
}

/* ---- the server ---- */

/* Return the length of the zone of a mesh name: the mesh's domain if it has that, or else its
 * parent. A single label is its own zone. */
static size_t zone_bytes_of(struct str name)
{
    struct str label;
    size_t at;

    if (str_find(name, STR(".svc."), &at))
        return name.n - at - (sizeof(".svc.") - 1);
    if (str_ends(name, STR(".mesh")))
        return sizeof("mesh") - 1;
    (void)str_cut(&name, '.', &label);
    return name.n;
}

/* A missing name is not cached, so that a new service is found at once. */
static size_t add_authority(const struct dns_query *q, uint8_t *out, size_t n, size_t max)
{
    uint32_t ttl_s = n > 0 && (out[3] & 0xf) == DNS_NXDOMAIN ? 0 : DNS_TTL_MESH;

    return dns_add_authority(q, zone_bytes_of((struct str){q->name, q->name_bytes}), ttl_s, out, n,
                             max);
}

enum way dns_decide(struct dns_server *d, size_t index, struct str message, bool is_udp,
                       struct search_wait *w, uint8_t *out, size_t *n)
{
    enum way way = WAY_FORWARD;
    const struct dns_entry *e;
    struct instance_query iq;
    struct dns_query q;
    size_t max;

    if (!dns_has_index(d, index) || !dns_parse_query(message, &q))
        return way;
    max = is_udp ? MIN(DNS_ANSWER_MAX, q.udp_bytes) : DNS_ANSWER_MAX;
    *n = d->zone ? d->zone->answer(d->zone, d->listings, index == DNS_ZONE, message, &q, w, out, max) : 0;
    if (w->at)
        return WAY_WAIT;
    if (*n == 0 && index == DNS_ZONE)
        return WAY_FORWARD;
    if (*n > 0) {
        d->stats.answered++;
        d->stats.failed += (out[3] & 0xf) == DNS_SERVFAIL;
        return WAY_ANSWER;
    }
    e = find_entry(d, &q, &d->servers[index], w, &way);
    if (way == WAY_WAIT)
        return way;
    if (is_about_instances(d, &q, e, &iq)) {
        if (!answer_instances(d, &iq, message, &q, w, out, max, n))
            return WAY_WAIT;
    } else if (e) {
        e = prepare(d, e, &q, w);
        if (!e)
            return WAY_WAIT;
        *n = format(e, message, &q, out, max);
    } else if (!d->servers[index].family) {
        *n = format(NULL, message, &q, out, max);
    }
    if (q.is_plain && (!e || e->kind != DNS_SHARED)) /* that zone is the nameserver's */
        *n = add_authority(&q, out, *n, max);
    d->stats.answered += *n > 0;
    return *n > 0 ? WAY_ANSWER : WAY_FORWARD;
}

void dns_correct(struct dns_server *d, size_t index, uint8_t *answer, size_t n)
{
    const struct dns_entry *e;
    struct dns_answer a;

    if (index == DNS_ZONE && dns_parse_answer((struct str){(const char *)answer, n}, &a) && a.question.is_plain && (answer[6] || answer[7]))
        d->zone->on_forwarded(&a.question);
    if (n < DNS_HEADER || (answer[3] & 0xf) != DNS_NXDOMAIN || !d->table ||
        !dns_parse_answer((struct str){(const char *)answer, n}, &a))
        return;
    e = find_name(d, (struct str){a.question.name, a.question.name_bytes});
    if (e && e->kind == DNS_SHARED)
        dns_admit_name(answer, n);
}

bool dns_server_gives(struct dns_server *d, struct str name, const struct addr *a)
{
    const struct dns_entry *e = d->table ? find_name(d, name) : NULL;

    for (size_t i = 0; e && i < e->count; i++) {
        if (addr_same_ip(&e->addrs[i], a))
            return true;
    }
    return false;
}

void dns_server_apply(struct dns_server *d, struct dns_table *t)
{
    struct dns_table *old = d->table;

    d->table = t;
    if (d->looking && !d->stale)
        d->stale = old;
    else
        dns_table_free(old);
}

void dns_server_set_directory(struct dns_server *d, struct directory *services, bool has_ipv6)
{
    struct directory *old = d->directory;

    d->directory = services ? part_ref(services) : NULL;
    d->directory_has_ipv6 = has_ipv6;
    if (d->looking && !d->stale_directory)
        d->stale_directory = old;
    else
        part_unref(old);
}

void dns_server_set_listings(struct dns_server *d, struct listings *all)
{
    part_unref(d->listings);
    d->listings = all ? part_ref(all) : NULL;
}

int dns_server_set_nameservers(struct dns_server *d, const struct addr *servers, size_t count,
                               struct err *err)
{
    bool changed;

    if (count > DNS_SERVERS_MAX)
        return err_set(err, ERR_LIMIT, "%zu nameservers; at most %u", count, DNS_SERVERS_MAX);
    if (d->options.port == 0 || d->options.port + DNS_SERVERS_MAX > 65536)
        return err_set(err, ERR_INVALID, "port %u leaves no room for one port per nameserver",
                       d->options.port);
    while (d->port_count < count) {
        if (dns_open_port(d, d->port_count, servers[d->port_count].family == 6 ? 6 : 4, err) < 0)
            return -1;
        d->port_count++;
    }
    for (size_t i = 0; i < count; i++) {
        if (dns_open_beside(d, i, &servers[i], err) < 0)
            return -1;
    }
    changed = d->server_count != count;
    for (size_t i = 0; i < count; i++) {
        struct addr server = servers[i];

        if (server.port == 0)
            server.port = 53;
        changed |= !addr_eq(&server, &d->servers[i]);
        d->servers[i] = server;
    }
    d->server_count = count;
    if (changed)
        dns_search_flush(d->search);
    return 0;
}

void dns_server_set_search(struct dns_server *d, const struct dns_resolv_conf *c)
{
    d->resolv_conf = *c;
}

static void send_pulse(struct task *t, unsigned notes)
{
    struct dns_server *d = CONTAINER(t, struct dns_server, pulse_task);

    (void)notes; /* the timer's alone */
    for (size_t i = 0; i < COUNT(d->pulse_fds); i++) {
        if (d->pulse_fds[i] >= 0)
            (void)send(d->pulse_fds[i], "", 1, MSG_DONTWAIT | MSG_NOSIGNAL); /* the rules drop it: that it was sent is all */
    }
    timer_in(&d->pulse, DNS_PULSE_MS);
}

static void start_pulse(struct dns_server *d)
{
    static const struct addr at[] = {
        {.family = 4, .port = 53, .ip = {127, 0, 0, 1}},
        {.family = 6, .port = 53, .ip = {[15] = 1}    }
    };

    task_init(&d->pulse_task, d->options.loop, send_pulse);
    timer_init(&d->pulse, &d->pulse_task, 1);
    for (size_t i = 0; i < COUNT(at); i++)
        d->pulse_fds[i] = d->options.mark ? dns_connect(d, &at[i], SOCK_DGRAM, NULL) : -1;
    if (d->options.mark)
        task_wake(&d->pulse_task, 1);
}

static void stop_timers(struct dns_server *d)
{
    timer_stop(&d->zone_timer);
    task_forget(&d->zone_task);
    problem_clear(&d->zone_problem);
    timer_stop(&d->pulse);
    task_forget(&d->pulse_task);
    for (size_t i = 0; i < COUNT(d->pulse_fds); i++) {
        if (d->pulse_fds[i] >= 0)
            close(d->pulse_fds[i]);
        d->pulse_fds[i] = -1;
    }
}

static int check_mark(uint32_t mark, struct err *err)
{
    int fd = dns_socket(4, SOCK_DGRAM, mark);

    if (fd < 0)
        return err_errno(err, ERR_DENIED,
                         "cannot mark the sockets towards nameservers "
                         "(this needs the capability CAP_NET_ADMIN)");
    close(fd);
    return 0;
}

struct dns_server *dns_server_open(const struct dns_options *o, struct err *err)
{
    struct dns_server *d;

    if (check_mark(o->mark, err) < 0)
        return NULL;
    d = MEM_NEW(struct dns_server);
    d->options = *o;
    d->options.nameservers = NULL; /* copied, and the caller's may go */
    list_init(&d->asks);
    list_init(&d->sessions);
    list_init(&d->parked);
    d->search = dns_search_new(o->loop, o->mark);
    d->answer = mem_alloc(DNS_ANSWER_MAX);
    d->room = mem_alloc(DNS_MESSAGE_MAX);
    d->zone = o->open_zone ? o->open_zone(o->settings, o->loop) : NULL;
    task_init(&d->zone_task, o->loop, dns_open_zone_port);
    timer_init(&d->zone_timer, &d->zone_task, 1);
    if (d->zone && d->zone->port.family) {
        d->servers[DNS_ZONE] = d->zone->nameserver;
        dns_open_zone_port(&d->zone_task, 0);
    }
    start_pulse(d);
    if (dns_server_set_nameservers(d, o->nameservers, o->nameserver_count, err) < 0) {
        dns_server_close(d);
        return NULL;
    }
    return d;
}

static void free_server(struct reap *r)
{
    struct dns_server *d = CONTAINER(r, struct dns_server, reap);

    dns_table_free(d->table);
    dns_table_free(d->stale);
    part_unref(d->directory);
    part_unref(d->listings);
    part_unref(d->stale_directory);
    mem_free(d->answer);
    mem_free(d->room);
    mem_free(d);
}

void dns_server_close(struct dns_server *d)
{
    if (!d)
        return;
    stop_timers(d);
    dns_end_datagrams(d);
    dns_end_connections(d);
    dns_search_free(d->search);
    if (d->zone)
        d->zone->close(d->zone);
    dns_close_listeners(d);
    loop_reap(d->options.loop, &d->reap, free_server);
}

void dns_server_retire(struct dns_server *d)
{
    stop_timers(d);
    for (size_t i = 0; i < DNS_LISTENER_MAX; i++) {
        if (d->listeners[i].is_open)
            watch_want(&d->listeners[i].watch, false, false); /* answers leave by it */
    }
}

bool dns_server_is_idle(const struct dns_server *d)
{
    return d->stats.inflight == 0 && d->stats.sessions == 0;
}

void dns_server_stats(const struct dns_server *d, struct dns_stats *out)
{
    *out = (struct dns_stats){d->stats.answered, d->stats.forwarded, d->stats.failed,
                              d->stats.inflight, d->stats.sessions};
}
