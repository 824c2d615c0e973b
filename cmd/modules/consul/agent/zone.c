#include "cmd/modules/consul/agent/zone.h"

#include "cmd/agent/dns/dns.h"
#include "cmd/agent/dns/dns_search.h"
#include "cmd/modules/consul/agent/consul_lookups.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/base/mem.h"
#include "mesh/format/dns.h"
#include "mesh/os/problems.h"

struct served_zone {
    struct dns_zone hooks;
    struct consul_zone names;
};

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

static size_t answer(struct dns_zone *z, const struct listings *all, bool is_at_port,
                     struct str message, const struct dns_query *q, struct search_wait *w,
                     uint8_t *out, size_t max)
{
    const struct consul_zone *names = &CONTAINER(z, struct served_zone, hooks)->names;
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
    struct served_zone *x = CONTAINER(z, struct served_zone, hooks);

    consul_lookups_free(x->names.lookups);
    mem_free(x);
}

struct dns_zone *consul_zone_open(const struct agent_settings *s, struct loop *loop)
{
    const struct consul_settings *c = consul_settings(s);
    struct served_zone *x;

    if (c->domain.n == 0)
        return NULL;
    x = MEM_NEW(struct served_zone);
    x->hooks = (struct dns_zone){
        .port = c->dns_port,
        .nameserver = c->previous_dns,
        .port_remedy = "if Consul still needs that port, set consul_dns = off in agent.ini",
        .answer = answer,
        .on_forwarded = note_name,
        .close = close_zone};
    x->names = (struct consul_zone){.domain = c->domain,
                                    .datacenter = c->datacenter,
                                    .previous = c->previous,
                                    .merges = c->merges,
                                    .resolv_conf = s->resolv_conf,
                                    .mark = s->marks.own,
                                    .lookups = consul_lookups_new(&x->names, loop)};
    return &x->hooks;
}
