/* TrafficExtensions and WasmPlugins as code of listeners: for whom, on which ports and ways, and in
 * which order. */
#include "test/unit/fixtures/compile_world.h"

#include "mesh/snapshot/extension.h"

static void extension(struct world *w, const char *ns, const char *name, const char *spec)
{
    world_apply(w, arena_printf(&w->arena,
                                "apiVersion: extensions.istio.io/v1alpha1\nkind: TrafficExtension\n"
                                "metadata: {name: %s, namespace: %s}\nspec: %s\n",
                                name, ns, spec)
                       .p);
}

/* "default/a default/b" */
static const char *extensions(struct world *w, const struct listener *l)
{
    CHECK(l);
    buf_clear(&w->text);
    for (size_t i = 0; i < l->extension_count; i++)
        buf_printf(&w->text, "%s%s", i ? " " : "",
                   l->extensions[i]->name.p + sizeof("TrafficExtension"));
    return arena_str(&w->arena, buf_str(&w->text)).p;
}

#define LUA "lua: {inlineCode: 'function envoy_on_request(h) end'}"

TEST_WITH_MODULES(extensions_apply_to_the_selected_workloads)
{
    struct world w;

    world_init(&w);
    world_local(&w, "default", "web", 9000, "http", "app=web");
    world_local(&w, "default", "db", 9001, "tcp", "app=db");
    world_local(&w, "shop", "cart", 9002, "http", "app=web");
    extension(&w, "default", "web", "{selector: {matchLabels: {app: web}}, " LUA "}");
    extension(&w, "istio-system", "mesh", "{" LUA "}");
    extension(&w, "default", "one", "{targetRefs: [{kind: Service, name: web}], " LUA "}");
    extension(&w, "other", "ns", "{" LUA "}");
    world_compile(&w);
    CHECK_TEXT(extensions(&w, snapshot_inbound(w.s, 9000)),
               "istio-system/mesh default/one default/web");
    /* A caller's agent may send requests to a TCP port, too. */
    CHECK_TEXT(extensions(&w, snapshot_inbound(w.s, 9001)), "istio-system/mesh");
    CHECK_TEXT(extensions(&w, snapshot_inbound(w.s, 9002)), "istio-system/mesh");
    world_done(&w);
}

TEST_WITH_MODULES(extensions_go_by_phase_and_priority)
{
    struct world w;
    const struct listener *l;

    world_init(&w);
    world_local(&w, "default", "web", 9000, "http", "app=web");
    extension(&w, "default", "a", "{" LUA "}");
    extension(&w, "default", "b", "{phase: STATS, " LUA "}");
    extension(&w, "default", "c", "{phase: AUTHZ, priority: -1, " LUA "}");
    extension(&w, "default", "d", "{phase: AUTHZ, " LUA "}");
    extension(&w, "default", "e", "{phase: AUTHZ, priority: 7, " LUA "}");
    extension(&w, "default", "f", "{phase: AUTHN, " LUA "}");
    world_compile(&w);
    l = snapshot_inbound(w.s, 9000);
    CHECK_TEXT(extensions(&w, l), "default/f default/e default/d default/c default/b default/a");
    CHECK_INT(l->filters.count, 6);
    CHECK_INT(l->filters.items[0].kind, FILTER_EXTENSION_AUTHN);
    CHECK_INT(l->filters.items[3].kind, FILTER_EXTENSION_AUTHZ);
    CHECK_INT(l->filters.items[4].kind, FILTER_EXTENSION);
    world_done(&w);
}

TEST_WITH_MODULES(extensions_match_ways_and_ports)
{
    struct world w;

    world_init(&w);
    world_local(&w, "default", "web", 9000, "http", "app=web");
    world_local(&w, "default", "web2", 9001, "http", "app=web");
    extension(&w, "default", "in", "{match: [{mode: SERVER}], " LUA "}");
    extension(&w, "default", "out", "{match: [{mode: CLIENT}], " LUA "}");
    extension(&w, "default", "port",
              "{match: [{mode: CLIENT}, {ports: [{number: 9001}]}], " LUA "}");
    world_compile(&w);
    CHECK_TEXT(extensions(&w, snapshot_inbound(w.s, 9000)), "default/in");
    CHECK_TEXT(extensions(&w, snapshot_inbound(w.s, 9001)), "default/in default/port");
    for (size_t i = 0; i < w.s->listener_count; i++) {
        if (w.s->listeners[i]->kind == LISTENER_OUTBOUND && w.s->listeners[i]->protocol != APP_TCP)
            CHECK_TEXT(extensions(&w, w.s->listeners[i]), "default/out default/port");
    }
    world_done(&w);
}
