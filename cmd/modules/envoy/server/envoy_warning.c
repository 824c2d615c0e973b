/* What a command says about hosts with Envoy when it takes access away. */
#include "cmd/modules/envoy/server/envoy_changes.h"
#include "cmd/modules/envoy/server/envoys.h"

#include "cmd/server/api/call/api_call.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/change/change.h"
#include "cmd/server/explain/impact.h"
#include "cmd/server/publish/presence.h"
#include "store/store.h"

/* Collect the ids of the hosts that have ever had an Envoy. A store that fails has none. */
static void find_known(struct store *store, struct arena *a, struct map *ids)
{
    const struct store_range range = {.prefix = registry_agentless_path(a, STR("")),
                                      .keys_only = true};
    struct store_kv *rows;
    struct err ignored;
    size_t count;

    if (store_list(store, &range, a, &rows, &count, NULL, &ignored))
        return;
    for (size_t i = 0; i < count; i++)
        map_put(ids, str_sub(rows[i].key, range.prefix.n, SIZE_MAX), ids);
}

/* One that is away follows when it returns. */
static bool has_envoy(const struct api_call *c, const struct registry_host *h,
                      const struct map *known)
{
    const struct presences *presences = c->server->presences;

    return agentless_is_connected(c->server, h->id) || presence_is_agentless(presences, h->id) ||
           (!presence_has_agent(presences, h->id) && map_get(known, h->id));
}

/* The names of the hosts with Envoy that the caller may see. */
static struct node *list_hosts(const struct api_call *c, struct arena *a)
{
    const struct registry *registry = c->server->registry;
    struct node *names = node_new(a, NODE_LIST);
    const struct registry_host *h;
    struct map known = {0};

    find_known(c->server->store, a, &known);
    for (size_t i = 0; (h = registry_host_each(registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && has_envoy(c, h, &known) &&
            read_access_allows_host(&c->caller, registry, h->id))
            node_append(names, node_string(a, arena_str(a, h->name)));
    }
    map_done(&known);
    return names;
}

/* Such as "edge and 2 more". The list is not empty. */
static struct str name_hosts(const struct node *names, struct arena *a)
{
    struct str first = names->first->text;

    for (const struct node *n = names->first; n; n = n->next)
        first = str_cmp(n->text, first) < 0 ? n->text : first;
    return names->count > 1 ? arena_printf(a, "%.*s and %zu more", STR_ARG(first), names->count - 1)
                            : first;
}

/* What the drains on these hosts mean. */
static struct str describe_drains(const struct server_state *s, const struct node *names,
                                  struct arena *a)
{
    struct node *slow = node_new(a, NODE_LIST);

    for (const struct node *n = names->first; n; n = n->next) {
        const struct registry_host *h = registry_host_named(s->registry, n->text);

        if (h && !envoy_record_has_short_drain(s, h->id))
            node_append(slow, node_string(a, n->text));
    }
    if (slow->count == 0)
        return STR("allowed streams there end too, within 45 s, and must reconnect");
    return arena_printf(
        a, "allowed streams there end too, and must reconnect. Envoy on %.*s " ENVOY_SLOW_DRAIN,
        STR_ARG(name_hosts(slow, a)));
}

/* Have the impact find the Envoys that the change drains, and then name them. */
int envoy_warning_of_change(const struct server_apply *q)
{
    struct change *x = q->change;
    struct impact *m = q->impact;

    if (q->step == SERVER_APPLY_QUEUED) {
        m->agentless = x->findings.errors ? NULL : list_hosts(q->call, x->arena);
        m->would_drain = envoy_would_drain;
        m->may_drain = envoy_change_may_drain;
    } else if (q->step == SERVER_APPLY_EXAMINED && m->drained->count > 0) {
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "Envoy on %.*s drains the listeners from which this change takes access away, "
                     "or whose filters it changes",
                     STR_ARG(name_hosts(m->drained, x->arena)))
            ->hint = describe_drains(q->call->server, m->drained, x->arena);
    }
    return 0;
}

static struct str describe_ejection(const struct api_call *c, struct arena *a)
{
    const struct node *hosts = list_hosts(c, a);

    if (hosts->count == 0)
        return STR_NONE;
    return arena_printf(
        a, "Envoy on %.*s drains the listeners that may have a connection with the host; %.*s",
        STR_ARG(name_hosts(hosts, a)), STR_ARG(describe_drains(c->server, hosts, a)));
}

const char *envoy_warning_name_proxies(struct api_call *c)
{
    struct arena *a = &c->arena;
    const struct node *hosts = list_hosts(c, a);

    return hosts->count ? arena_printf(a, "Envoy on %.*s", STR_ARG(name_hosts(hosts, a))).p : NULL;
}

static struct str describe_removal(struct api_call *c, struct str name, struct arena *a)
{
    const char *hosts = envoy_warning_name_proxies(c);

    if (!hosts)
        return STR_NONE;
    return arena_printf(a,
                        "%s keeps the streams and TCP connections that the host has "
                        "open; to end them: weft host eject %.*s",
                        hosts, STR_ARG(name));
}

void envoy_warning_of_host(struct api_call *c, struct str removed)
{
    json_str_if(&c->writer, "envoyWarning",
                removed.n > 0 ? describe_removal(c, removed, &c->arena)
                              : describe_ejection(c, &c->arena));
}
