/* Istio's kinds WasmPlugin and TrafficExtension. The compiler adds their Lua scripts and
 * WebAssembly modules to the listeners of the workloads that they select. */
#include "cmd/modules/extensions/common/script.h"
#include "cmd/modules/extensions/documents/parts.h"
#include "mesh/analysis/parts.h"

/* No file can have this path. It appears in the agent's report of the failure. */
#define NO_MODULE "file:///dev/null/withheld-until-the-label-is-granted"

struct traffic_extension extension_of(const struct object *o)
{
    struct wasm_plugin *p = o->spec;

    if (o->meta.kind->id == KIND_TRAFFIC_EXTENSION)
        return *(const struct traffic_extension *)o->spec;
    return (struct traffic_extension){.target = p->target,
                                      .phase = p->phase,
                                      .priority = p->priority,
                                      .match = p->match,
                                      .match_count = p->match_count,
                                      .wasm = &p->module};
}

/* ---- where it runs ---- */

static const struct policy_target *target_of(const struct object *o)
{
    if (o->meta.kind->id == KIND_WASM_PLUGIN)
        return &((const struct wasm_plugin *)o->spec)->target;
    return &((const struct traffic_extension *)o->spec)->target;
}

static bool needs_http(const struct object *o)
{
    const struct wasm_module *m = extension_of(o).wasm;

    return !m || m->type != PLUGIN_NETWORK;
}

static bool runs_at(const struct object *o, uint16_t port)
{
    const struct traffic_extension use = extension_of(o);
    bool does = use.match_count == 0;

    for (size_t i = 0; i < use.match_count; i++) {
        const struct traffic_selector *m = &use.match[i];
        bool has_port = m->ports_count == 0;

        for (size_t k = 0; k < m->ports_count; k++)
            has_port |= m->ports[k].number == port;
        does |= has_port && m->mode != PLUGIN_CLIENT;
    }
    return does;
}

/* ---- whether it protects ---- */

static bool is_access_phase(enum plugin_phase phase)
{
    return phase == PHASE_AUTHN || phase == PHASE_AUTHZ;
}

bool extension_script_refuses(const struct lua_code *lua, enum plugin_phase phase)
{
    return is_access_phase(phase) || str_contains(lua->code, "respond");
}

/* What a module does is not known, so it counts unless its document says otherwise. */
static bool extension_may_refuse(const struct object *o)
{
    const struct traffic_extension t = extension_of(o);

    if (t.lua)
        return extension_script_refuses(t.lua, t.phase);
    return is_access_phase(t.phase) ||
           (t.wasm && t.phase != PHASE_STATS && t.wasm->fail != FAIL_STRATEGY_OPEN &&
            !extension_annotation_is_true(&o->meta, BACKGROUND_ANNOTATION));
}

static bool script_fails_open(struct str code)
{
    struct err ignored; /* a script that does not load refuses */
    struct script *s =
        str_contains(code, SCRIPT_FAIL_STRATEGY) ? script_new(code, NULL, NULL, &ignored) : NULL;
    const bool does = s && !script_fails_closed(s);

    script_free(s);
    return does;
}

static bool extension_guards(const struct object *o)
{
    const struct traffic_extension t = extension_of(o);

    if (!extension_may_refuse(o))
        return false;
    return t.lua ? !script_fails_open(t.lua->code) : t.wasm && t.wasm->fail != FAIL_STRATEGY_OPEN;
}

/* ---- secrets ---- */

static struct str credential_of(const struct object *o)
{
    const struct wasm_module *m = extension_of(o).wasm;

    return m ? m->secret : STR_NONE;
}

static bool has_settings(const struct wasm_module *m)
{
    bool has = m->config && m->config->first;

    for (size_t i = 0; m->vm && i < m->vm->env_count; i++)
        has |= m->vm->env[i].value.n > 0;
    return has;
}

/* The module itself must not run: without its settings it might let everything pass. */
static struct wasm_module unloadable(const struct wasm_module *m)
{
    return (struct wasm_module){
        .node = m->node, .url = STR(NO_MODULE), .fail = FAIL_STRATEGY_CLOSE, .type = m->type};
}

static void *strip_secrets(const struct object *o, struct arena *a)
{
    const struct wasm_module *m = extension_of(o).wasm;
    struct traffic_extension *t;
    struct wasm_plugin *p;

    if (!m || !has_settings(m))
        return NULL;
    if (o->meta.kind->id == KIND_WASM_PLUGIN) {
        p = arena_copy(a, o->spec, sizeof(*p));
        p->module = unloadable(m);
        return p;
    }
    t = arena_copy(a, o->spec, sizeof(*t));
    t->wasm = ARENA_NEW(a, struct wasm_module);
    *t->wasm = unloadable(m);
    return t;
}

/* ---- the kinds ---- */

static const struct filter_hooks filter_hooks = {.target = target_of,
                                                 .credential = credential_of,
                                                 .without_secrets = strip_secrets,
                                                 .may_refuse = extension_may_refuse,
                                                 .guards = extension_guards,
                                                 .needs_http = needs_http,
                                                 .runs_at = runs_at};

/* clang-format off */
#define EXTENSIONS "extensions.istio.io", {"v1alpha1"}

static const struct kind kinds[] = {
    {KIND_WASM_PLUGIN, "WasmPlugin", "wasmplugin", "wasmplugins", {NULL}, EXTENSIONS, true, &wasm_plugin_schema, FIELD_BUILT,
        wasm_plugin_validate,
        "A WebAssembly filter on the way of requests.",
        .filter = &filter_hooks},
    {KIND_TRAFFIC_EXTENSION, "TrafficExtension", "trafficextension", "trafficextensions", {NULL}, EXTENSIONS, true, &traffic_extension_schema, FIELD_BUILT,
        traffic_extension_validate,
        "A WebAssembly or Lua filter on the way of requests.",
        .filter = &filter_hooks},
};
/* clang-format on */

static const char *const annotations[] = {CLUSTERS_ANNOTATION,      FIRST_ANNOTATION,
                                          BACKGROUND_ANNOTATION,    VM_CONFIG_ANNOTATION,
                                          PLUGIN_CONFIG_ANNOTATION, NULL};

static const struct lasting_check lasting_checks[] = {
    {KIND_WASM_PLUGIN, extensions_check, 0, PROTECTING},
    {KIND_TRAFFIC_EXTENSION, extensions_check, 0, PROTECTING},
};

const struct document_module extensions_documents = {
    .kinds = kinds,
    .kind_count = COUNT(kinds),
    .annotations = annotations,
    .check = extensions_check,
    .lasting_checks = lasting_checks,
    .lasting_check_count = COUNT(lasting_checks),
    .compile_begin = extensions_compile_begin,
    .compile_listener = extensions_compile_listener,
    .compile_end = extensions_compile_end,
};
