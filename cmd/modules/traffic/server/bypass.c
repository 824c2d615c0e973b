#include "cmd/modules/traffic/server/bypass.h"

#include <stdlib.h>

#include "cmd/modules/traffic/server/history/parties.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/base/version.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/by_address.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

#define CALLERS_NAMED 4u
#define DELIVERY_MS   2000  /* for a change to reach the callers */
#define JOINING_MS    15000 /* for the agent of a new host to capture its calls */

struct tally {
    struct bypass_caller caller;
    bool is_selected;
};

struct search {
    const struct server_state *server;
    const struct history *history;
    const struct service *service;
    struct str host;
    int64_t from_ms;
    struct map callers;        /* "KIND NAMESPACE/NAME" -> struct tally */
    struct map instance_hosts; /* the set of their names */
    struct parties parties;    /* begun for the first caller that has only an address */
    struct arena *arena;
};

/* Return when the Service was last changed, or 0 if that is not known. */
static int64_t changed_ms(const struct server_state *server, const struct service *s,
                          struct arena *a)
{
    const struct object *o =
        catalog_object(publish_catalog(server->publish), KIND_SERVICE, s->ns, s->name);
    struct revision_entry entry;
    struct err ignored; /* more callers are listed then */

    if (!o || revision_find(server->revisions, (int64_t)o->meta.revision, a, &entry, &ignored))
        return 0;
    return entry.at_ms;
}

static bool is_bypass(const struct search *x, const struct history_key *k)
{
    const struct party service = {PARTY_SERVICE, x->service->ns, x->service->name};

    return is_same_party(&k->name.edge.to, &service) &&
           (history_is_by_address(k) || k->name.edge.from.kind == PARTY_ADDRESS) &&
           (k->open > 0 || k->served_ms >= x->from_ms);
}

/* An instance is named by its host, with a port if that has several. */
static bool is_on_host(struct str instance, struct str host)
{
    struct str name = instance;

    (void)str_cut(&instance, ':', &name); /* most have no port */
    return host.n == 0 || name.n == 0 || str_eq(name, host);
}

static bool is_before_routing(const char *version)
{
    return version[0] && version_compare(str_from(version), STR(BY_ADDRESS_RELEASE)) < 0;
}

/* Of the agents at another server, only the oldest version is known. */
static bool may_have_older_agent(const struct server_state *s, const struct registry_host *h)
{
    const struct session *x = session_of(s, h->id);
    bool may = x && is_before_routing(session_version(x));

    for (size_t i = 1; !x && i < peers_count(s->peers); i++)
        may |= is_before_routing(peers_at(s->peers, i)->status.oldest_agent);
    return may;
}

/* Do the calls of a member pass no agent that can route them? Any other member makes at most one
 * more call on each HTTP connection that it has kept. */
static bool passes_no_router(const struct search *x, const struct history_key *k)
{
    const struct registry_host *h = registry_host_named(x->server->registry, k->name.host);

    return h && (k->plain_ms >= MAX(x->from_ms, h->created_ms + JOINING_MS) ||
                 may_have_older_agent(x->server, h));
}

static bool is_peer(const struct search *x, const struct call_name *n)
{
    const struct party service = {PARTY_SERVICE, x->service->ns, x->service->name};
    const struct str host = n->edge.from.kind == PARTY_HOST ? n->edge.from.name : n->host;

    return n->instance.n > 0 && (host.n == 0 || !is_on_host(n->instance, host)) &&
           (is_same_party(&n->edge.from, &service) || map_get(&x->instance_hosts, host));
}

/* A caller that has joined since gets its present name, and *host that of its host. */
static struct bypass_caller find_caller(struct search *x, const struct history_key *k,
                                        struct str *host)
{
    const struct call_name *n = &k->name;
    /* Only the destination knows that a connection is not HTTP, which would end by itself. */
    struct bypass_caller c = {
        .party = n->edge.from,
        .keeps_connection = k->open > 0 && (n->is_destination || x->service->routes_by_address)};
    const struct registry_host *joined;

    *host = n->host;
    if (c.party.kind != PARTY_ADDRESS) {
        c.is_unroutable = c.keeps_connection || passes_no_router(x, k);
        return c;
    }
    if (!x->parties.server)
        parties_init(&x->parties, x->server, x->history);
    joined = parties_find_member(&x->parties, c.party.name, &c.party);
    if (joined)
        *host = joined->name;
    c.is_unroutable = c.keeps_connection || !joined;
    return c;
}

static void count_key(struct search *x, const struct history_key *k)
{
    struct str host;
    const struct bypass_caller c = find_caller(x, k, &host);
    const struct party *from = &c.party;
    const struct str key =
        arena_printf(x->arena, "%d %.*s", (int)from->kind, STR_ARG(party_key(from, x->arena)));
    struct tally *t = map_get(&x->callers, key);

    if (x->service->routes_by_address && !c.is_unroutable)
        return;
    if (!t) {
        t = ARENA_NEW(x->arena, struct tally);
        t->caller.party = (struct party){from->kind, arena_str(x->arena, from->ns),
                                         arena_str(x->arena, from->name)};
        t->caller.is_monitor = true;
        map_put(&x->callers, key, t);
    }
    t->caller.is_monitor &= str_eq(k->name.route, STR(HISTORY_SCRAPE)) ||
                            by_address_is_monitor(x->service->monitors, from->name, from->ns, host);
    t->caller.is_peer |= is_peer(x, &k->name);
    t->caller.keeps_connection |= c.keeps_connection;
    t->caller.is_unroutable |= c.is_unroutable;
    t->is_selected |= is_on_host(k->name.instance, x->host);
}

static int compare_callers(const void *x, const void *y)
{
    const struct bypass_caller *a = x, *b = y;
    const int order = str_cmp(a->party.name, b->party.name);

    return order ? order : str_cmp(a->party.ns, b->party.ns);
}

struct bypass_list bypass_find(const struct server_state *server, const struct history *h,
                               const struct service *s, struct str host, struct arena *a)
{
    struct search x = {.server = server, .history = h, .service = s, .host = host, .arena = a};
    struct bypass_list list = {0};
    const struct map_entry *e;

    if (!h)
        return list;
    x.from_ms = h->now_ms - BYPASS_RECENT_MS;
    if (s->routes_by_address)
        x.from_ms = MAX(x.from_ms, changed_ms(server, s, a) + DELIVERY_MS);
    for (size_t i = 0; i < s->workload_count; i++) {
        if (s->workloads[i]->host.n > 0)
            map_put(&x.instance_hosts, s->workloads[i]->host, &x);
    }
    for (size_t i = 0; (e = map_each(&h->keys.by_text, &i));) {
        if (is_bypass(&x, e->value))
            count_key(&x, e->value);
    }
    list.callers = ARENA_ARRAY(a, x.callers.count + 1, struct bypass_caller);
    for (size_t i = 0; (e = map_each(&x.callers, &i));) {
        const struct tally *t = e->value;

        list.callers[list.count] = t->caller;
        list.count += t->is_selected;
    }
    qsort(list.callers, list.count, sizeof(*list.callers), compare_callers);
    map_done(&x.callers);
    map_done(&x.instance_hosts);
    if (x.parties.server)
        parties_done(&x.parties);
    return list;
}

static void add_step(struct str *remedy, struct str step, struct arena *a)
{
    *remedy =
        arena_printf(a, "%.*s%s%.*s", STR_ARG(*remedy), remedy->n ? ", and " : "", STR_ARG(step));
}

static struct str find_remedy(const struct service *s, struct bypass_list list, struct arena *a)
{
    bool has_stranger = false, has_connection = false, has_other = false, has_peer = false,
         has_client = false;
    struct str remedy = STR("");

    for (const struct bypass_caller *c = list.callers; c < list.callers + list.count; c++) {
        has_peer |= c->is_peer && !c->is_monitor;
        if (c->is_monitor || c->is_peer)
            continue;
        has_client = true;
        has_stranger |= c->party.kind == PARTY_ADDRESS;
        has_connection |= c->keeps_connection;
        has_other |= c->party.kind != PARTY_ADDRESS && !c->keeps_connection;
    }
    if (!has_client)
        return STR("its instances may need that to reach each other");
    if (has_stranger)
        add_step(&remedy, STR("join their hosts to the mesh"), a);
    if (!s->routes_by_address)
        add_step(&remedy,
                 arena_printf(a,
                              "give Service %.*s the annotation " BY_ADDRESS_ANNOTATION
                              ": " BY_ADDRESS_ROUTED,
                              STR_ARG(s->name)),
                 a);
    if (!s->routes_by_address && has_peer)
        add_step(&remedy, STR("list the instances that call each other in " MONITORS_ANNOTATION),
                 a);
    if (s->routes_by_address && has_other)
        add_step(&remedy,
                 STR(BY_ADDRESS_ANNOTATION " covers only new connections through an agent "
                                           "of " BY_ADDRESS_RELEASE " or later"),
                 a);
    else if (has_connection)
        add_step(&remedy, STR("make them reconnect"), a);
    return remedy;
}

struct str bypass_describe(const struct service *s, struct bypass_list list, struct arena *a)
{
    struct str names = STR("");
    size_t count = 0;

    for (size_t i = 0; i < list.count; i++) {
        const struct bypass_caller *c = &list.callers[i];

        if (c->is_monitor)
            continue;
        if (count++ < CALLERS_NAMED)
            names = arena_printf(a, "%.*s%s%.*s", STR_ARG(names), names.n ? ", " : "",
                                 STR_ARG(party_label(&c->party, a)));
    }
    if (count == 0)
        return STR_NONE;
    if (count > CALLERS_NAMED)
        names = arena_printf(a, "%.*s and %zu more", STR_ARG(names), count - CALLERS_NAMED);
    return arena_printf(a, "%.*s %s %.*s by address, which bypasses its routes and drains; %.*s",
                        STR_ARG(names), count == 1 ? "calls" : "call", STR_ARG(s->name),
                        STR_ARG(find_remedy(s, list, a)));
}
