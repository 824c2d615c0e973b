#include "cmd/server/hosts/host_group.h"

#include <stdlib.h>

#include "cmd/server/publish/presence.h"
#include "mesh/os/log.h"
#include "store/records/ledger.h"
#include "store/store.h"

struct gone_host {
    const struct registry_host *host;
    int64_t away_ms;
};

/* Has the host stopped, or been silent for long? One that may be about to connect has not. */
static bool is_gone(const struct presences *p, const struct registry_host *h, int64_t away_ms)
{
    if (h->state != REGISTRY_ACTIVE || away_ms < 0)
        return false;
    return presence_has_stopped(p, h->id) ||
           (away_ms >= HOST_GROUP_LOST_MS && !presence_is_awaited(p, h->id));
}

static int by_absence(const void *x, const void *y)
{
    const struct gone_host *a = x, *b = y;

    return (a->away_ms < b->away_ms) - (a->away_ms > b->away_ms);
}

static int remove_host(struct server_state *s, const struct registry_host *h,
                       const struct ledger_join *join, struct arena *a, struct err *err)
{
    const struct ledger_audit audit = {
        .now_ms = join->now_ms,
        .actor = STR("server"),
        .source = STR("local"),
        .action = STR("host.remove"),
        .object = arena_printf(a, "host %.*s (%.*s)", STR_ARG(h->name), STR_ARG(h->id)),
        .message = arena_printf(a, "it is gone, and %.*s takes its place within maxHosts",
                                STR_ARG(join->host_name))};

    if (registry_host_delete(s->registry, h->id, &audit, err))
        return -1;
    store_hold_turns(s->store); /* the registry in memory still has the host */
    log_info("host removed: %.*s: %.*s", STR_ARG(audit.object), STR_ARG(audit.message));
    return 0;
}

static int make_room(struct server_state *s, const struct ledger_join *join, struct arena *a,
                     bool *has_room, struct err *err)
{
    struct registry_host *members;
    size_t count, gone_count = 0;
    struct gone_host *gone;

    if (ledger_group_members(s->store, join->admission, a, &members, &count, err))
        return -1;
    gone = ARENA_ARRAY(a, count + 1, struct gone_host);
    for (size_t i = 0; i < count; i++) {
        const int64_t away_ms = presence_away_ms(s->presences, members[i].id);

        if (is_gone(s->presences, &members[i], away_ms))
            gone[gone_count++] = (struct gone_host){&members[i], away_ms};
    }
    *has_room = count - gone_count < join->admission->hosts_max;
    qsort(gone, gone_count, sizeof(*gone), by_absence);
    for (size_t i = 0; *has_room && count - i >= join->admission->hosts_max; i++) {
        if (remove_host(s, gone[i].host, join, a, err))
            return -1;
    }
    return 0;
}

bool host_group_make_room(struct server_state *s, const struct ledger_join *join, struct arena *a)
{
    bool has_room = false;
    struct err err;

    if (!presence_is_complete(s->presences))
        return false;
    if (make_room(s, join, a, &has_room, &err) == 0)
        return has_room;
    log_warn("a host that is gone cannot be removed to make room: %s", err.text);
    return false;
}
