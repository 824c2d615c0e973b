/* The verdicts, as the rows of the store have them. */
#include "cmd/server/publish/presence_parts.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/mem.h"
#include "store/records/absence.h"
#include "store/records/registry.h"

#define RECONNECT_MS 13000 /* after a server has started or vanished; see BACKOFF_OUTAGE_MS */

enum presence presence_classify(const struct absence *a, int64_t withdraw_ms, int64_t remove_ms)
{
    if (a->away_ms - a->held_ms >= remove_ms)
        return PRESENCE_GONE;
    if (a->away_ms - a->held_ms >= withdraw_ms)
        return PRESENCE_WITHDRAWN;
    return a->has_left || a->away_ms >= PRESENCE_LOST_MS ? PRESENCE_LAST_RESORT : PRESENCE_IN_USE;
}

const char *presence_name(enum presence presence)
{
    static const char *const names[] = {"in use", "last resort", "withdrawn", "removed"};

    return names[presence];
}

static enum presence stored_state(const struct presences *p, struct str host_id)
{
    const struct verdict *v = map_get(&p->verdicts, host_id);

    return v ? v->state : PRESENCE_IN_USE;
}

/* A single server does not wait for its own rows, so that a full disk keeps no dead host in use. */
enum presence presence_of(const struct presences *p, struct str host_id)
{
    const struct presence_member *m =
        store_is_shared(p->server->store) ? NULL : map_get(&p->judge.members, host_id);

    return m ? m->state : stored_state(p, host_id);
}

int64_t presence_away_ms(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);
    const struct attendance *own = map_get(&p->reporter.sessions, host_id);
    const struct verdict *v = map_get(&p->verdicts, host_id);

    if (m)
        return m->claims ? -1 : judge_away_ms(p, m);
    if (own && !own->is_over)
        return -1;
    return v ? v->absence.away_ms + MAX(loop_wall_ms(p->server->loop) - v->written_ms, 0) : 0;
}

/* Returns DEPARTURE_FAILURE also for a host that has not left. */
static enum departure departure_of(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);
    const struct verdict *v = map_get(&p->verdicts, host_id);

    if (m)
        return m->has_left ? m->how : DEPARTURE_FAILURE;
    return v && v->absence.has_left ? v->absence.how : DEPARTURE_FAILURE;
}

bool presence_has_stopped(const struct presences *p, struct str host_id)
{
    return departure_of(p, host_id) != DEPARTURE_FAILURE;
}

bool presence_is_shut_down(const struct presences *p, struct str host_id)
{
    return departure_of(p, host_id) == DEPARTURE_SHUTDOWN;
}

bool presence_is_awaited(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);
    int64_t now_ms = loop_now_ms(p->server->loop);

    if (!p->judge.job.is_running)
        return !map_get(&p->verdicts, host_id) && !map_get(&p->reporter.sessions, host_id) &&
               now_ms - p->upset_ms < PRESENCE_GRACE_MS;
    return m && m->is_unseen && m->state < PRESENCE_WITHDRAWN &&
           (now_ms < m->grace_ms || now_ms - p->judge.started_ms < PRESENCE_AWAITED_MS);
}

bool presence_is_expected(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);

    return m && m->is_unseen && m->before_ms == 0 && presence_of(p, host_id) == PRESENCE_IN_USE;
}

/* The host's absence is no measure, because a single server begins to count it only later. */
bool presence_is_reconnecting(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);

    return m && presence_is_expected(p, host_id) &&
           loop_now_ms(p->server->loop) - m->unseen_ms < RECONNECT_MS;
}

bool presence_has_returned(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);

    return m && m->claims && !m->is_outdated;
}

static const struct attendance *proxy_of(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);
    const struct attendance *a =
        m && m->claims ? &m->claims->session : map_get(&p->reporter.sessions, host_id);

    return a && !a->is_over ? a : NULL;
}

static const struct attendance *agent_of(const struct presences *p, struct str host_id)
{
    const struct attendance *a = proxy_of(p, host_id);

    return a && a->from.family ? a : NULL;
}

bool presence_is_agentless(const struct presences *p, struct str host_id)
{
    return proxy_of(p, host_id) && !agent_of(p, host_id);
}

bool presence_has_agent(const struct presences *p, struct str host_id)
{
    return agent_of(p, host_id) != NULL;
}

struct str presence_network(const struct presences *p, struct str host_id)
{
    const struct attendance *a = agent_of(p, host_id);

    return a ? str_from(a->network) : STR_NONE;
}

void presence_count(const struct presences *p, size_t counts[PRESENCE_GONE])
{
    const struct registry_host *h;

    for (int i = 0; i < PRESENCE_GONE; i++)
        counts[i] = 0;
    for (size_t i = 0; (h = registry_host_each(p->server->registry, &i));) {
        enum presence state = presence_of(p, h->id);

        if (h->state == REGISTRY_ACTIVE && state < PRESENCE_GONE)
            counts[state]++;
    }
}

static void take_row(struct presences *p, const struct absence_row *row)
{
    struct verdict *v;

    if (row->is_over) {
        mem_free(map_del(&p->verdicts, row->host));
        return;
    }
    v = MEM_NEW(struct verdict);
    v->state = row->is_withdrawn ? PRESENCE_WITHDRAWN : PRESENCE_LAST_RESORT;
    v->absence = (struct absence){row->away_ms, row->has_left, row->how, row->held_ms};
    v->is_missing = row->is_missing;
    v->is_reached = row->is_reached;
    v->written_ms = row->written_ms ? row->written_ms : loop_wall_ms(p->server->loop);
    mem_free(map_put(&p->verdicts, row->host, v));
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct presences *p = arg;

    (void)seq;
    for (size_t i = 0; i < count; i++) {
        const struct absence_row row = absence_read(events[i].key, events[i].value);
        enum presence was = stored_state(p, row.host);

        take_row(p, &row);
        judge_check_row(p, row.host);
        if (stored_state(p, row.host) != was &&
            (store_is_shared(p->server->store) || !p->judge.job.is_running))
            publish_host_soon(p->server->publish, row.host);
    }
}

static void on_servers(struct store_observer *o)
{
    struct presences *p = CONTAINER(o, struct presences, observer);

    p->upset_ms = loop_now_ms(p->server->loop);
    reporter_follow_writer(p);
}

static int load(struct presences *p, struct err *err)
{
    struct absence_row *rows;
    struct arena a;
    size_t count;
    int rc;

    arena_init(&a);
    rc = absence_list(p->server->store, &a, &rows, &count, err);
    for (size_t i = 0; rc == 0 && i < count; i++)
        take_row(p, &rows[i]);
    arena_done(&a);
    return rc;
}

struct presences *presence_new(struct server_state *s, struct err *err)
{
    struct presences *p = MEM_NEW(struct presences);

    p->server = s;
    p->upset_ms = loop_now_ms(s->loop);
    map_init(&p->verdicts);
    reporter_init(p);
    claims_init(p);
    if (load(p, err) == 0)
        p->watch = store_watch_open(s->store, STR(ABSENCE_PREFIX), 0, on_rows, p, err);
    judge_init(p);
    store_observe(s->store, &p->observer, on_servers);
    if (p->watch)
        return p;
    presence_free(p);
    return NULL;
}

void presence_free(struct presences *p)
{
    const struct map_entry *e;

    if (!p)
        return;
    store_unobserve(&p->observer);
    store_watch_close(p->watch);
    judge_done(p);
    claims_done(p);
    reporter_done(p);
    for (size_t i = 0; (e = map_each(&p->verdicts, &i));)
        mem_free(e->value);
    map_done(&p->verdicts);
    mem_free(p);
}
