/* Brings new extensions to kept connections.
 *
 * Extensions are part of their filter chain, where they keep their state when routes change. A
 * connection keeps its chain while it is drained, but each request takes the new route table. So
 * the Lua filters of a chain are named after all its extensions, and each group of phases has spare
 * ones. Under those names, the table gives former chains the present scripts. A former chain that
 * lacks room for them, or a module that fails closed, refuses the request with 503.
 *
 * The record (drain.c) has the versions of each listener that has or had extensions, newest first:
 *
 *     "extensions": {LISTENER: {VERSION: {"replaced": TIME, "scripts": {PHASES: COUNT},
 *                                         "modules": [DIGEST...]}}} */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/snapshot/extension.h"
#include "proxy/http/unsent.h"

#define SPARE_FILTERS 2u
#define KEPT_VERSIONS 32u
#define KEPT_MS       3600000 /* by default, Envoy drains for 10 minutes */

static struct str version_of(struct arena *a, const struct listener *l, const struct node *parts)
{
    const struct str digest = parts ? envoy_digest_of_tree(a, parts) : STR("none");

    return envoy_digest(a, arena_printf(a, "%.*s %.*s", STR_ARG(l->name), STR_ARG(digest)));
}

static struct str filter_name(struct arena *a, struct str version, unsigned phases, size_t index)
{
    return arena_printf(a, "weft.lua.%.*s.%u.%zu", STR_ARG(version), phases, index);
}

static bool is_script(const struct node *filter)
{
    return node_path(filter, "typed_config.default_source_code") != NULL;
}

static bool fails_open(const struct node *filter)
{
    return str_eq(node_text(filter, "typed_config.config.failure_policy"), STR("FAIL_OPEN"));
}

/* ---- the table ---- */

/* Outbound listeners may share a table, which the first of them makes. */
static struct msg table_entry(struct translator *t, struct str name, enum msg_type type)
{
    struct node *table = map_get(&t->made[XDS_ROUTE], envoy_table_name(&t->arena, t->listener));

    if (!table)
        return envoy_table_entry(t, name, type);
    return msg_any(
        msg_entry(msg_at((struct msg){&t->arena, table}, "typed_per_filter_config"), name), type);
}

static void put_script(struct translator *t, struct str name, struct str code)
{
    msg_text(table_entry(t, name, MSG_LUA_PER_ROUTE), "source_code.inline_string", code);
}

static bool can_serve(struct arena *a, const struct node *former, const struct node *group)
{
    const struct node *modules = node_path(former, "modules");
    size_t scripts = 0;

    for (const struct node *f = node_first(group, "http_filters"); f; f = f->next) {
        if (is_script(f))
            scripts++;
        else if (!fails_open(f) && !(modules && node_list_has(modules, envoy_digest_of_tree(a, f))))
            return false;
    }
    return scripts <= node_uint(node_path(former, "scripts"), str_cstr(group->key)) + SPARE_FILTERS;
}

/* Callers in the mesh repeat the request on a new connection. */
static struct str refusal(const struct listener *l)
{
    if (l->kind != LISTENER_INBOUND)
        return STR("function envoy_on_request(h) h:respond({[':status'] = '503'}, '') end");
    return STR("function envoy_on_request(h)\n"
               "  h:respond({[':status'] = '503',\n"
               "             ['" UNSENT_HEADER "'] = '" UNSENT_RECONNECT "'}, '')\n"
               "end");
}

static void update_group(struct translator *t, const struct node *former, const struct node *group)
{
    const uint64_t had = node_uint(node_path(former, "scripts"), str_cstr(group->key));
    const unsigned phases = (unsigned)node_uint(group, "phases");
    struct arena *a = &t->arena;
    size_t i = 0;

    if (!can_serve(a, former, group)) {
        put_script(t, filter_name(a, former->key, phases, 0), refusal(t->listener));
        return;
    }
    for (const struct node *f = node_first(group, "http_filters"); f; f = f->next) {
        if (is_script(f))
            put_script(t, filter_name(a, former->key, phases, i++),
                       node_text(f, "typed_config.default_source_code.inline_string"));
    }
    for (; i < had; i++)
        msg_bool(table_entry(t, filter_name(a, former->key, phases, i), MSG_ROUTE_FILTER_CONFIG),
                 "disabled", true);
}

/* ---- the record ---- */

static void describe(struct msg version, const struct node *groups)
{
    for (const struct node *group = groups->first; group; group = group->next) {
        uint64_t scripts = 0;

        for (const struct node *f = node_first(group, "http_filters"); f; f = f->next) {
            if (is_script(f))
                scripts++;
            else
                msg_text(version, "modules[]", envoy_digest_of_tree(version.arena, f));
        }
        msg_opt_uint(msg_at(version, "scripts"), str_cstr(group->key), scripts);
    }
}

static void keep_former(struct translator *t, struct msg versions, const struct node *former,
                        const struct node *groups)
{
    const int64_t replaced_ms = (int64_t)node_uint(former, "replaced");
    struct msg copy = {&t->arena, node_copy(&t->arena, former)};

    if (node_get(versions.node, former->key) || versions.node->count > KEPT_VERSIONS ||
        (replaced_ms > 0 && t->in->now_ms - replaced_ms > KEPT_MS))
        return;
    if (replaced_ms == 0)
        msg_uint(copy, "replaced", (uint64_t)t->in->now_ms);
    node_set(versions.node, former->key, copy.node);
    for (const struct node *group = groups->first; group; group = group->next)
        update_group(t, former, group);
}

static void record_version(struct translator *t, struct str version, const struct node *groups)
{
    const struct listener *l = t->listener;
    const struct str bare = version_of(&t->arena, l, NULL);
    const struct node *before = map_get(&t->drains.former[RECORD_EXTENSIONS], l->name);
    const struct msg versions = msg_new(&t->arena);

    if (map_put(&t->drains.extended, l->name, versions.node))
        return; /* another chain of the listener has done it */
    describe(msg_entry(versions, version), groups);
    if (!before)
        keep_former(t, versions, msg_entry(msg_new(&t->arena), bare).node, groups);
    for (const struct node *former = before ? before->first : NULL; former; former = former->next)
        keep_former(t, versions, former, groups);
    if (versions.node->count > 1 || !str_eq(version, bare))
        (void)envoy_record(t, RECORD_EXTENSIONS, l->name, versions.node);
}

/* ---- the chain ---- */

static struct str group_name(struct arena *a, unsigned phases)
{
    return arena_printf(a, "%u", phases);
}

struct envoy_extensions envoy_make_extensions(struct translator *t, const unsigned *phases,
                                              size_t count)
{
    const struct msg groups = msg_new(&t->arena);
    bool has_any = false;
    struct str version;

    for (size_t i = 0; i < count; i++) {
        const struct msg group = msg_entry(groups, group_name(&t->arena, phases[i]));

        msg_uint(group, "phases", phases[i]);
        envoy_extensions(t, group, t->listener, phases[i], false);
        has_any |= node_first(group.node, "http_filters") != NULL;
    }
    version = version_of(&t->arena, t->listener, has_any ? groups.node : NULL);
    record_version(t, version, groups.node);
    return (struct envoy_extensions){.version = version, .next = groups.node->first};
}

void envoy_add_next_extensions(struct msg manager, struct envoy_extensions *e)
{
    const unsigned phases = (unsigned)node_uint(e->next, "phases");
    struct arena *a = manager.arena;
    size_t scripts = 0;

    for (const struct node *f = node_first(e->next, "http_filters"); f; f = f->next) {
        struct node *copy = node_copy(a, f);

        if (is_script(f))
            node_get(copy, STR("name"))->text = filter_name(a, e->version, phases, scripts++);
        msg_put(manager, "http_filters[]", copy);
    }
    for (size_t i = 0; i < SPARE_FILTERS; i++)
        (void)envoy_table_filter(manager, filter_name(a, e->version, phases, scripts + i), MSG_LUA,
                                 false);
    e->next = e->next->next;
}
