#include "cmd/modules/traffic/server/bypass.h"

#include <stdlib.h>

#include "cmd/modules/traffic/server/history/parties.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "mesh/catalog/scope.h"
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

struct direct_key {
    const struct history_key *key;
    const struct direct_key *next; /* of the same service */
};

struct bypass {
    const struct server_state *server;
    const struct history *history;
    struct map keys;        /* party_key() of a service -> struct direct_key */
    struct parties parties; /* begun for the first caller that has only an address */
    struct object_list sidecars;
    struct arena *arena;
};

struct search {
    struct bypass *all;
    const struct server_state *server;
    const struct service *service;
    struct str host;
    int64_t from_ms;
    struct map callers;        /* "KIND NAMESPACE/NAME" -> struct tally */
    struct map instance_hosts; /* the set of their names */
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

/* An instance is named by its host, with a port if that has several. */
static bool is_on_host(struct str instance, struct str host)
{
    struct str name = instance;

    (void)str_cut(&instance, ':', &name); /* most have no port */
    return host.n == 0 || name.n == 0 || str_eq(name, host);
}

/* Do the calls of a member pass no agent that can route them? Any other member makes at most one
 * more call on each HTTP connection that it has kept. */
static bool passes_no_router(const struct search *x, const struct history_key *k)
{
    const struct registry_host *h = registry_host_named(x->server->registry, k->name.host);

    return h && k->plain_ms >= MAX(x->from_ms, h->created_ms + JOINING_MS);
}

/* Return the namespace and the labels with which a member calls. */
static struct caller caller_at(const struct search *x, const struct registry_host *h,
                               const struct party *from)
{
    struct labels *labels = ARENA_NEW(x->arena, struct labels);
    size_t count, i = 0;
    const struct registry_workload *w = registry_workloads_of(x->server->registry, h->id, &count);

    while (i < count && !(str_eq(w[i].ns, from->ns) && str_eq(w[i].service, from->name)))
        i++;
    if (i == count)
        return (struct caller){.ns = registry_host_namespace(h), .labels = labels};
    labels->count = w[i].label_count;
    labels->items = ARENA_ARRAY(x->arena, labels->count + 1, struct label);
    for (size_t k = 0; k < labels->count; k++)
        labels->items[k] = (struct label){w[i].labels[k].name, w[i].labels[k].value};
    return (struct caller){
        .ns = w[i].ns, .labels = labels, .is_gateway = from->kind == PARTY_GATEWAY};
}

static bool sees_service(const struct search *x, const struct caller *who)
{
    struct scope scope;
    bool sees;

    scope_init(&scope, x->all->sidecars.items, x->all->sidecars.count,
               str_from(x->server->settings.root_namespace), who);
    sees = service_is_exported(x->service, who->ns) && scope_sees(&scope, x->service);
    scope_done(&scope);
    return sees;
}

/* Find the reasons why the caller's host does not route the calls to this service. */
static void examine_host(const struct search *x, struct str host, struct bypass_caller *c)
{
    const struct registry_host *h = registry_host_named(x->server->registry, host);
    struct caller who;

    if (!h)
        return;
    who = caller_at(x, h, &c->party);
    c->has_envoy = presence_is_agentless(x->server->presences, h->id);
    c->lacks_service = !sees_service(x, &who);
    c->is_unroutable |= c->has_envoy || c->lacks_service;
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
    if (!x->all->parties.server)
        parties_init(&x->all->parties, x->server, x->all->history);
    joined = parties_find_member(&x->all->parties, c.party.name, &c.party);
    if (joined)
        *host = joined->name;
    c.is_unroutable = c.keeps_connection || !joined;
    return c;
}

static void count_key(struct search *x, const struct history_key *k)
{
    struct str host;
    struct bypass_caller c = find_caller(x, k, &host);
    const struct party *from = &c.party;
    const struct str key =
        arena_printf(x->arena, "%d %.*s", (int)from->kind, STR_ARG(party_key(from, x->arena)));
    struct tally *t = map_get(&x->callers, key);

    examine_host(x, host, &c);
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
    t->caller.has_envoy |= c.has_envoy;
    t->caller.lacks_service |= c.lacks_service;
    t->caller.is_unroutable |= c.is_unroutable;
    t->is_selected |= is_on_host(k->name.instance, x->host);
}

static int compare_callers(const void *x, const void *y)
{
    const struct bypass_caller *a = x, *b = y;
    const int order = str_cmp(a->party.name, b->party.name);

    return order ? order : str_cmp(a->party.ns, b->party.ns);
}

struct bypass *bypass_begin(const struct server_state *server, const struct history *h,
                            struct arena *a)
{
    struct bypass *b = ARENA_NEW(a, struct bypass);
    const struct map_entry *e;
    struct object *const *objects;
    size_t count;

    *b = (struct bypass){.server = server, .history = h, .arena = a};
    for (size_t i = 0; h && (e = map_each(&h->keys.by_text, &i));) {
        const struct history_key *k = e->value;
        struct direct_key *one;

        if (k->name.edge.to.kind != PARTY_SERVICE ||
            (!history_is_by_address(k) && k->name.edge.from.kind != PARTY_ADDRESS) ||
            (k->open == 0 && k->served_ms < h->now_ms - BYPASS_RECENT_MS))
            continue;
        one = ARENA_NEW(a, struct direct_key);
        *one = (struct direct_key){k, map_put(&b->keys, party_key(&k->name.edge.to, a), one)};
    }
    objects = publish_objects(server->publish, &count);
    for (size_t i = 0; b->keys.count > 0 && i < count; i++) {
        if (objects[i]->meta.kind->id == KIND_SIDECAR)
            object_list_add(&b->sidecars, a, objects[i]);
    }
    return b;
}

void bypass_end(struct bypass *b)
{
    map_done(&b->keys);
    if (b->parties.server)
        parties_done(&b->parties);
}

struct bypass_list bypass_find(struct bypass *b, const struct service *s, struct str host)
{
    struct arena *a = b->arena;
    struct search x = {.all = b, .server = b->server, .service = s, .host = host, .arena = a};
    const struct direct_key *one =
        map_get(&b->keys, party_key(&(struct party){PARTY_SERVICE, s->ns, s->name}, a));
    struct bypass_list list = {0};
    const struct map_entry *e;

    if (!one)
        return list;
    x.from_ms = b->history->now_ms - BYPASS_RECENT_MS;
    if (s->routes_by_address)
        x.from_ms = MAX(x.from_ms, changed_ms(b->server, s, a) + DELIVERY_MS);
    for (size_t i = 0; i < s->workload_count; i++) {
        if (s->workloads[i]->host.n > 0)
            map_put(&x.instance_hosts, s->workloads[i]->host, &x);
    }
    for (; one; one = one->next) {
        if (one->key->open > 0 || one->key->served_ms >= x.from_ms)
            count_key(&x, one->key);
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
         has_client = false, has_envoy = false, lacks_service = false;
    struct str remedy = STR("");

    for (const struct bypass_caller *c = list.callers; c < list.callers + list.count; c++) {
        has_peer |= c->is_peer && !c->is_monitor;
        if (c->is_monitor || c->is_peer)
            continue;
        has_client = true;
        has_envoy |= c->has_envoy;
        lacks_service |= c->lacks_service;
        if (c->has_envoy || c->lacks_service)
            continue;
        has_stranger |= c->party.kind == PARTY_ADDRESS;
        has_connection |= c->keeps_connection;
        has_other |= c->party.kind != PARTY_ADDRESS && !c->keeps_connection;
    }
    if (!has_client)
        return STR("its instances may need that to reach each other");
    if (has_stranger)
        add_step(&remedy, STR("join their hosts to the mesh"), a);
    if (has_envoy)
        add_step(&remedy, STR("make those with Envoy call it by name"), a);
    if (lacks_service)
        add_step(&remedy, STR("let their Sidecar and its exportTo admit the service"), a);
    if (!s->routes_by_address && (has_stranger || has_connection || has_other || lacks_service))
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
