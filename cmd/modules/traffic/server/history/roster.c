#include "cmd/modules/traffic/server/history/roster.h"

#include "cmd/modules/traffic/server/history/parties.h"
#include "cmd/modules/traffic/server/history/windows.h"
#include "cmd/server/publish/presence.h"
#include "mesh/schema/instance_state.h"
#include "mesh/schema/locality.h"
#include "store/records/registry.h"

#define JOURNAL_EPOCH_DIGITS 15u

void roster_init(struct roster *r)
{
    arena_init(&r->arena);
    map_init(&r->hosts);
    map_init(&r->services);
    map_init(&r->expected);
}

void roster_done(struct roster *r)
{
    map_done(&r->hosts);
    map_done(&r->services);
    map_done(&r->expected);
    arena_done(&r->arena);
}

struct roster_host *roster_add_host(struct roster *r, struct roster_host host)
{
    struct roster_host *h = ARENA_NEW(&r->arena, struct roster_host);

    *h = host;
    map_put(&r->hosts, h->name, h);
    return h;
}

void roster_add_instance(struct roster *r, struct roster_host *h, struct roster_instance instance)
{
    struct roster_instance *one = ARENA_NEW(&r->arena, struct roster_instance);
    struct roster_places *place = ARENA_NEW(&r->arena, struct roster_places);

    *one = instance;
    one->next = h->instances;
    h->instances = one;
    place->host = h;
    place->kind = one->service.kind;
    place->next = map_put(&r->services, party_key(&one->service, &r->arena), place);
}

/* ---- questions ---- */

const struct roster_host *roster_host_of(const struct roster *r, struct str instance)
{
    struct str name = instance;

    (void)str_cut(&instance, ':', &name); /* without a port, it stays whole */
    return map_get(&r->hosts, name);
}

const struct roster_places *roster_places_of(const struct roster *r, const struct party *service)
{
    const struct roster_places *first;
    struct arena a;

    arena_init(&a);
    first = map_get(&r->services, party_key(service, &a));
    arena_done(&a);
    return first;
}

bool roster_is_away(const struct roster_host *h)
{
    return h && h->state >= ROSTER_LOST;
}

bool roster_calls_as(const struct roster *r, const struct party *caller,
                     const struct party *service)
{
    const struct roster_host *h;

    if (caller->kind != PARTY_HOST)
        return is_same_party(caller, service);
    h = map_get(&r->hosts, caller->name);
    for (const struct roster_instance *one = h ? h->instances : NULL; one; one = one->next) {
        if (is_same_party(&one->service, service))
            return true;
    }
    return false;
}

/* ---- reading the server's state ---- */

static void index_members(struct map *by_key, const struct node *object)
{
    map_init(by_key);
    for (const struct node *n = object ? object->first : NULL; n; n = n->next)
        map_put(by_key, n->key, (void *)(uintptr_t)n);
}

static enum roster_state state_of(const struct server_state *s, const struct registry_host *h,
                                  bool is_heard, bool was_heard)
{
    if (is_heard)
        return ROSTER_PRESENT;
    if (presence_of(s->presences, h->id) == PRESENCE_IN_USE ||
        presence_is_awaited(s->presences, h->id))
        return was_heard ? ROSTER_UNHEARD : ROSTER_PRESENT; /* an Envoy never reports */
    if (!presence_has_stopped(s->presences, h->id))
        return ROSTER_LOST;
    return h->remove_after_ms > 0 ? ROSTER_RETIRED : ROSTER_STOPPED;
}

/* A cursor begins with the epoch of the agent's journal. */
static struct str agent_run_of(const struct node *cursor)
{
    struct str rest = cursor ? cursor->text : STR_NONE, epoch;

    return str_cut(&rest, '.', &epoch) && epoch.n >= JOURNAL_EPOCH_DIGITS ? epoch : STR_NONE;
}

static struct str zone_of(struct str locality, struct arena *a)
{
    const struct locality l = locality_of(locality);

    if (l.zone.n == 0)
        return l.region;
    return arena_printf(a, "%.*s/%.*s", STR_ARG(l.region), STR_ARG(l.zone));
}

/* The labels that begin with "weft/" are the agent's own, and change without an edit. */
static struct str labels_of(const struct registry_workload *w, struct arena *a)
{
    struct str text;
    struct buf all;

    buf_init(&all, SIZE_MAX);
    for (size_t i = 0; i < w->label_count; i++) {
        const struct registry_label *l = &w->labels[i];

        if (!str_starts(l->name, STR("weft/")))
            buf_printf(&all, "%.*s=%.*s\n", STR_ARG(l->name), STR_ARG(l->value));
    }
    text = arena_str(a, buf_str(&all));
    buf_done(&all);
    return text;
}

static void add_workloads(struct roster *r, const struct server_state *s, struct roster_host *host,
                          struct str id, const struct node *sockets)
{
    size_t count;
    const struct registry_workload *all = registry_workloads_of(s->registry, id, &count);

    for (size_t i = 0; i < count; i++) {
        const struct registry_workload *w = &all[i];
        const struct node *socket =
            node_get(sockets, arena_printf(&r->arena, "%.*s/%.*s %.*s", STR_ARG(w->ns),
                                           STR_ARG(w->service), STR_ARG(w->instance)));

        if (host->zone.n == 0)
            host->zone = zone_of(w->locality, &r->arena);
        roster_add_instance(r, host,
                            (struct roster_instance){
                                .service = parties_of_workload(w),
                                .name = w->instance,
                                .labels = labels_of(w, &r->arena),
                                .run = socket ? socket->text : STR_NONE,
                                .port = w->port_count > 0 ? w->ports[0].port : 0,
                                .is_withdrawn = w->withdrawn.n > 0,
                                .is_drained = instance_state_of(w->withdrawn) == INSTANCE_DRAINED,
                                .is_standby = instance_state_of(w->withdrawn) == INSTANCE_STANDBY});
    }
}

void roster_read(struct roster *r, const struct server_state *s, const struct node *answer,
                 const struct node *after, const struct node *localities)
{
    int64_t now_ms = loop_wall_ms(s->loop);
    const struct registry_host *h;
    struct map heard, known, facts, places;

    index_members(&heard, node_get(answer, STR("next")));
    index_members(&known, after);
    index_members(&facts, node_get(answer, STR("facts")));
    index_members(&places, localities);
    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        const struct node *cursor = map_get(&heard, h->id), *place = map_get(&places, h->id);
        struct roster_host host = {.name = h->name, .agent_run = agent_run_of(cursor)};

        if (h->state != REGISTRY_ACTIVE)
            continue;
        host.zone = place ? zone_of(place->text, &r->arena) : STR_NONE;
        host.state = state_of(s, h, cursor != NULL, map_get(&known, h->id) != NULL);
        if (roster_is_away(&host))
            host.away_since_ms = now_ms - MAX(presence_away_ms(s->presences, h->id), 0);
        add_workloads(r, s, roster_add_host(r, host), h->id,
                      node_get(map_get(&facts, h->id), STR("sockets")));
    }
    parties_expected(s, &r->arena, &r->expected);
    map_done(&heard);
    map_done(&known);
    map_done(&facts);
    map_done(&places);
}
