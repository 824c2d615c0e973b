#include "cmd/server/traffic/bypass.h"

#include <stdlib.h>

#include "cmd/server/publish/publish.h"
#include "cmd/server/traffic/history/history.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/by_address.h"
#include "store/records/revision.h"

#define CALLERS_NAMED 4u
#define DELIVERY_MS   2000 /* for a change to reach the callers */

struct tally {
    struct bypass_caller caller;
    size_t instances;
    bool is_selected;
};

struct search {
    const struct service *service;
    struct str host;
    int64_t from_ms;
    struct map callers; /* the text of a caller -> struct tally */
    struct map pairs;   /* the set of callers with an instance */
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

static void count_key(struct search *x, const struct history_key *k)
{
    const struct call_name *n = &k->name;
    const struct party *from = &n->edge.from;
    struct tally *t = map_get(&x->callers, k->texts[BY_CALLER]);

    if (!t) {
        t = ARENA_NEW(x->arena, struct tally);
        t->caller.party = (struct party){from->kind, arena_str(x->arena, from->ns),
                                         arena_str(x->arena, from->name)};
        t->caller.is_monitor = true;
        map_put(&x->callers, k->texts[BY_CALLER], t);
    }
    t->caller.is_monitor &=
        str_eq(n->route, STR(HISTORY_SCRAPE)) ||
        by_address_is_monitor(x->service->monitors, from->name, from->ns, n->host);
    t->caller.has_open_connection |= k->open > 0;
    t->is_selected |= is_on_host(n->instance, x->host);
    if (n->instance.n > 0)
        t->instances += !map_put(&x->pairs,
                                 arena_printf(x->arena, "%.*s\n%.*s", STR_ARG(k->texts[BY_CALLER]),
                                              STR_ARG(n->instance)),
                                 t);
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
    struct search x = {.service = s, .host = host, .arena = a};
    struct bypass_list list = {0};
    const struct map_entry *e;

    if (!h)
        return list;
    x.from_ms = h->now_ms - BYPASS_RECENT_MS;
    if (s->routes_by_address)
        x.from_ms = MAX(x.from_ms, changed_ms(server, s, a) + DELIVERY_MS);
    for (size_t i = 0; (e = map_each(&h->keys.by_text, &i));) {
        if (is_bypass(&x, e->value))
            count_key(&x, e->value);
    }
    list.callers = ARENA_ARRAY(a, x.callers.count + 1, struct bypass_caller);
    for (size_t i = 0; (e = map_each(&x.callers, &i));) {
        struct tally *t = e->value;

        t->caller.calls_every_instance = t->instances > 1 && t->instances >= s->workload_count;
        list.callers[list.count] = t->caller;
        list.count += t->is_selected;
    }
    qsort(list.callers, list.count, sizeof(*list.callers), compare_callers);
    map_done(&x.callers);
    map_done(&x.pairs);
    return list;
}

static struct str find_remedy(const struct service *s, bool has_member, bool has_stranger,
                              struct arena *a)
{
    const char *joining = has_stranger ? "join their hosts to the mesh" : "";
    const char *then = has_stranger && (has_member || !s->routes_by_address) ? ", and " : "";

    if (!s->routes_by_address)
        return arena_printf(
            a, "%s%sgive Service %.*s the annotation " BY_ADDRESS_ANNOTATION ": " BY_ADDRESS_ROUTED,
            joining, then, STR_ARG(s->name));
    return arena_printf(a, "%s%s%s", joining, then,
                        has_member ? BY_ADDRESS_ANNOTATION
                            " covers only new connections through an agent of 0.9.0 or later"
                                   : "");
}

struct str bypass_describe(const struct service *s, struct bypass_list list, struct arena *a)
{
    bool has_member = false, has_stranger = false;
    struct str names = STR("");
    size_t count = 0;

    for (size_t i = 0; i < list.count; i++) {
        const struct bypass_caller *c = &list.callers[i];

        if (c->is_monitor)
            continue;
        has_stranger |= c->party.kind == PARTY_ADDRESS;
        has_member |= c->party.kind != PARTY_ADDRESS;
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
                        STR_ARG(find_remedy(s, has_member, has_stranger, a)));
}
