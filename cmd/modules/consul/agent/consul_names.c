#include "cmd/modules/consul/agent/consul_names.h"

#include "cmd/agent/dns/dns_search.h"
#include "cmd/modules/consul/agent/consul_lookups.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/catalog/listing.h"
#include "mesh/format/dns.h"
#include "mesh/os/problems.h"

enum name_kind { NAME_OTHER, NAME_SERVICE, NAME_NODE, NAME_ADDRESS };

struct consul_name {
    enum name_kind kind;
    struct str name, tag;
};

/* ---- names ---- */

/* Remove ".END" from the name. Returns false if it does not end so. */
static bool cut_end(struct str *name, struct str end)
{
    if (name->n < end.n + 2 || name->p[name->n - end.n - 1] != '.' ||
        !str_eq_nocase(str_sub(*name, name->n - end.n, end.n), end))
        return false;
    name->n -= end.n + 1;
    return true;
}

/* Read _NAME._TAG, the form of RFC 2782. */
static bool read_underscores(struct str text, struct consul_name *out)
{
    struct str name;

    if (!str_cut(&text, '.', &name) || !str_starts(name, STR("_")) || !str_starts(text, STR("_")) ||
        str_has(text, '.'))
        return false;
    *out = (struct consul_name){.kind = NAME_SERVICE, .name = str_sub(name, 1, name.n)};
    if (!str_eq(text, STR("_tcp")))
        out->tag = str_sub(text, 1, text.n);
    return true;
}

/* A tag may have dots. */
static struct consul_name read_service(struct str text)
{
    struct consul_name n = {.kind = NAME_SERVICE, .name = text};
    struct str label;

    if (read_underscores(text, &n))
        return n;
    while (str_cut(&n.name, '.', &label))
        n.tag = str_sub(text, 0, text.n - n.name.n - 1);
    return n;
}

/* `text` is without datacenter and domain. */
static struct consul_name read_relative(struct str text)
{
    struct consul_name n = {.kind = NAME_OTHER};

    if (cut_end(&text, STR("service")))
        return read_service(text);
    if (cut_end(&text, STR("node")))
        return (struct consul_name){.kind = NAME_NODE, .name = text};
    if (cut_end(&text, STR("addr")))
        return (struct consul_name){.kind = NAME_ADDRESS, .name = text};
    (void)read_underscores(text, &n);
    return n;
}

static struct consul_name read_name(const struct consul_zone *zone, struct str text)
{
    struct str local;

    if (!cut_end(&text, zone->domain))
        return (struct consul_name){.kind = NAME_OTHER};
    local = text;
    if (cut_end(&local, zone->datacenter))
        return read_relative(local);
    if (cut_end(&local, STR("dc")) && cut_end(&local, zone->datacenter))
        return read_relative(local);
    return read_relative(text);
}

static bool read_hex(struct str text, struct addr *out)
{
    *out = (struct addr){.family = text.n == 8 ? 4 : 6};
    return hex_decode(text, out->ip, out->family == 4 ? 4 : 16);
}

static bool find_host(const struct listings *all, struct str host, struct addr *out)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct listing *l = e->value;

        for (size_t k = 0; k < l->count; k++) {
            if (!str_eq_nocase(l->instances[k].host, host))
                continue;
            *out = l->instances[k].host_address;
            return true;
        }
    }
    return false;
}

/* ---- answers ---- */

static struct dns_target target_of(const struct consul_zone *zone,
                                   const struct listed_instance *one, struct arena *a)
{
    struct dns_target t = {.name = one->address, .addr = one->at, .priority = 1};
    const struct str hex = arena_hex(a, one->at.ip, one->at.family == 4 ? 4 : 16);

    t.weight =
        (uint16_t)(one->status == LISTED_WARNING ? one->warning_weight : one->passing_weight);
    t.name.n -= str_ends(t.name, STR("."));
    if (one->at.family && one->address.n == 0 &&
        dns_is_name(one->host)) /* HAProxy keeps servers by this name */
        t.name = arena_printf(a, "%.*s.node.%.*s.%.*s", STR_ARG(one->host),
                              STR_ARG(zone->datacenter), STR_ARG(zone->domain));
    else if (one->at.family)
        t.name = arena_printf(a, "%.*s.addr.%.*s.%.*s", STR_ARG(hex), STR_ARG(zone->datacenter),
                              STR_ARG(zone->domain));
    return t;
}

/* Collect the instances that serve, in random order, and return their number. */
static size_t collect(const struct consul_zone *zone, const struct listing *l,
                      const struct consul_name *n, struct arena *a, struct dns_target *out,
                      size_t cap)
{
    size_t count = 0;

    for (const struct listed_instance *one = l->instances; one < l->instances + l->count; one++) {
        size_t at = (size_t)(random_u64() % (count + 1));

        if (one->status == LISTED_CRITICAL || !str_eq_nocase(one->name, n->name) ||
            (n->tag.n && !listed_has_tag(one, n->tag)))
            continue;
        NEXT_SLOT(out, count, cap) = out[at];
        out[at] = target_of(zone, one, a);
    }
    return count;
}

/* Copy each address once, and return their number. */
static size_t distinct_addresses(const struct dns_target *targets, size_t count, struct addr *out,
                                 size_t cap)
{
    struct map seen;
    size_t n = 0;

    map_init(&seen);
    for (size_t i = 0; i < count; i++) {
        const struct str ip = {(const char *)targets[i].addr.ip,
                               targets[i].addr.family == 4 ? 4 : 16};

        if (targets[i].addr.family && !map_put(&seen, ip, &seen))
            NEXT_SLOT(out, n, cap) = targets[i].addr;
    }
    map_done(&seen);
    return n;
}

/* Return our instances, and those of the previous Consul on which we have no verdict. */
static struct listing merge(const struct listing *ours, const struct consul_found *theirs,
                            struct arena *a)
{
    const size_t own = ours ? ours->count : 0;
    struct listing l = {.instances =
                            ARENA_ARRAY(a, own + theirs->count + 1, struct listed_instance)};

    for (; l.count < own; l.count++) {
        l.instances[l.count] = ours->instances[l.count];
        if (theirs->has_failed && theirs->count == 0 && l.instances[l.count].is_unchecked)
            l.instances[l.count].status =
                LISTED_WARNING; /* it has just moved in, and Consul restarts */
    }
    for (size_t i = 0; i < theirs->count; i++) {
        const struct listed_instance *one = &theirs->instances[i];
        size_t k = 0;

        while (k < own && (l.instances[k].is_unchecked || !addr_eq(&l.instances[k].at, &one->at) ||
                           (!one->at.family && !str_eq(l.instances[k].address, one->address))))
            k++;
        if (k == own)
            NEXT_SLOT(l.instances, l.count, own + theirs->count) = *one;
        if (k == own || theirs->has_failed || !str_eq(l.instances[k].id, one->id))
            continue;
        l.instances[k].tags = one->tags; /* as in the API; ours may be an outdated copy */
        l.instances[k].tag_count = one->tag_count;
    }
    return l;
}

static size_t answer_alias(const struct consul_zone *zone, struct str name, struct str message,
                           const struct dns_query *q, struct search_wait *w, uint8_t *out,
                           size_t max)
{
    const struct consul_found *found = zone->lookups
                                           ? consul_lookups_find(zone->lookups, false, name, w)
                                           : &(struct consul_found){0};
    struct addr addrs[DNS_ADDRS_MAX];
    size_t count = 0;

    for (; found && count < MIN(found->count, COUNT(addrs)); count++)
        addrs[count] = found->instances[count].at;
    return found ? dns_format_alias(message, q, name, addrs, count, out, max) : 0;
}

static size_t answer_service(const struct consul_zone *zone, const struct listing *ours,
                             const struct consul_name *name, struct str message,
                             const struct dns_query *q, struct search_wait *w, uint8_t *out,
                             size_t max)
{
    const struct consul_found *theirs =
        zone->previous.family && (zone->merges || str_eq(name->name, STR("consul")))
            ? consul_lookups_find(zone->lookups, true, name->name, w)
            : &(struct consul_found){0};
    struct dns_target *targets;
    struct addr *addrs;
    struct listing l;
    struct arena a;
    size_t count, distinct, n;

    if (!theirs || (!ours && theirs->count == 0))
        return 0;
    if (ours && !ours->is_known)
        return dns_format_failure(message, out, max);
    if (!ours && str_eq(name->name, STR("consul")))
        problem_keep_on(name->name, PROBLEM_NOTE_CONSUL,
                        "a client has looked up Consul's own servers");
    arena_init(&a);
    l = merge(ours, theirs, &a);
    targets = ARENA_ARRAY(&a, l.count + 1, struct dns_target);
    addrs = ARENA_ARRAY(&a, l.count + 1, struct addr);
    count = collect(zone, &l, name, &a, targets, l.count);
    distinct = distinct_addresses(targets, count, addrs, l.count);
    if (count > 0 && q->type == DNS_SRV)
        n = dns_format_targets(message, q, targets, count, 0, out, max);
    else if (count > 0 && distinct == 0)
        n = answer_alias(zone, targets[0].name, message, q, w, out, max);
    else if (count == 0 && theirs->has_failed)
        n = dns_format_failure(message, out, max);
    else
        n = dns_format_answer(message, q, count ? DNS_NOERROR : DNS_NXDOMAIN, addrs, distinct, 0,
                              out, max);
    arena_done(&a);
    return n;
}

static size_t answer(const struct consul_zone *zone, const struct listings *all, struct str message,
                     const struct dns_query *q, struct search_wait *w, uint8_t *out, size_t max)
{
    const struct consul_name n = read_name(zone, (struct str){q->name, q->name_bytes});
    struct addr at;

    if (n.kind == NAME_OTHER)
        return 0;
    if (n.kind != NAME_ADDRESS && !all)
        return dns_format_failure(message, out, max);
    if (n.kind == NAME_SERVICE)
        return answer_service(zone, listings_find(all, n.name), &n, message, q, w, out, max);
    if (n.kind == NAME_NODE ? !find_host(all, n.name, &at) : !read_hex(n.name, &at))
        return 0;
    return dns_format_answer(message, q, DNS_NOERROR, &at, 1, 0, out, max);
}

size_t consul_names_answer(const struct consul_zone *zone, const struct listings *all,
                           struct str message, const struct dns_query *q, struct search_wait *w,
                           uint8_t *out, size_t max)
{
    if (zone->domain.n == 0 || !q->is_plain || q->class != DNS_IN || q->edns_version != 0)
        return 0;
    return dns_add_authority(q, zone->domain.n, 0, out, answer(zone, all, message, q, w, out, max),
                             max);
}

/* ---- the zone in the DNS server ---- */

/* Forwarding could loop, because the host's nameserver may be what asks. */
static size_t deny(struct str domain, struct str message, const struct dns_query *q, uint8_t *out,
                   size_t max)
{
    const struct str name = {q->name, q->name_bytes};
    const enum dns_rcode rcode = q->has_edns && q->edns_version != 0 ? DNS_BADVERS : DNS_NXDOMAIN;

    if (!q->is_plain || !str_ends(name, domain) ||
        (name.n > domain.n && name.p[name.n - domain.n - 1] != '.'))
        return dns_format_answer(message, q, DNS_REFUSED, NULL, 0, 0, out, max);
    return dns_add_authority(q, domain.n, 0, out,
                             dns_format_answer(message, q, rcode, NULL, 0, 0, out, max), max);
}

static size_t answer_query(struct dns_zone *z, const struct listings *all, bool is_at_port,
                           struct str message, const struct dns_query *q, struct search_wait *w,
                           uint8_t *out, size_t max)
{
    const struct consul_zone *names = CONTAINER(z, struct consul_zone, hooks);
    const size_t n = consul_names_answer(names, all, message, q, w, out, max);

    if (w->at || !is_at_port)
        return n;
    if (n == 0)
        return z->nameserver.family ? 0 : deny(names->domain, message, q, out, max);
    if (q->type != DNS_SRV) /* HAProxy drops addresses that are marked as truncated */
        dns_clear_cut(out);
    return n;
}

static void note_name(const struct dns_query *q)
{
    const char *remedy = "change the client to the name of a service in this datacenter";

    if (q->type == DNS_PTR)
        remedy = "weft has no reverse names, so stop forwarding those to this port";
    else if (strstr(q->name, ".node."))
        remedy = "weft knows only hosts that have a service, so register one there";
    if (strchr(q->name, '.')) /* not the domain itself */
        problem_keep_on(str_from(remedy), PROBLEM_NOTE_CONSUL,
                        "a client has looked up a name that only Consul answers, such as %s: %s",
                        q->name, remedy);
}

static void close_zone(struct dns_zone *z)
{
    struct consul_zone *x = CONTAINER(z, struct consul_zone, hooks);

    consul_lookups_free(x->lookups);
    mem_free(x);
}

struct dns_zone *consul_zone_open(const struct agent_settings *s, struct loop *loop)
{
    const struct consul_settings *c = consul_settings(s);
    struct consul_zone *x;

    if (c->domain.n == 0)
        return NULL;
    x = MEM_NEW(struct consul_zone);
    *x = (struct consul_zone){.domain = c->domain,
                              .datacenter = c->datacenter,
                              .previous = c->previous,
                              .merges = c->merges,
                              .resolv_conf = s->resolv_conf,
                              .mark = s->marks.own,
                              .lookups = consul_lookups_new(x, loop)};
    x->hooks = (struct dns_zone){
        .port = c->dns_port,
        .nameserver = c->previous_dns,
        .port_remedy = "if Consul still needs that port, set consul_dns = off in agent.ini",
        .answer = answer_query,
        .on_forwarded = note_name,
        .close = close_zone};
    return &x->hooks;
}
