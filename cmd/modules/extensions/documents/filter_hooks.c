#include "cmd/modules/extensions/documents/filter_hooks.h"

#include "cmd/modules/extensions/common/script.h"

/* No file can have this path. It appears in the agent's report of the failure. */
#define NO_MODULE "file:///dev/null/withheld-until-the-label-is-granted"

/* What the two kinds share. */
struct extension_use {
    const struct traffic_selector *match;
    size_t match_count;
    const struct wasm_module *module; /* NULL: it is a script */
};

static struct extension_use use_of(const struct object *o)
{
    const struct traffic_extension *e = o->spec;
    const struct wasm_plugin *p = o->spec;

    if (o->meta.kind->id == KIND_WASM_PLUGIN)
        return (struct extension_use){p->match, p->match_count, &p->module};
    return (struct extension_use){e->match, e->match_count, e->wasm};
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
    const struct wasm_module *m = use_of(o).module;

    return !m || m->type != PLUGIN_NETWORK;
}

static bool runs_at(const struct object *o, uint16_t port)
{
    const struct extension_use use = use_of(o);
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
static bool module_may_refuse(const struct object *o, const struct wasm_module *m,
                              enum plugin_phase phase)
{
    return is_access_phase(phase) ||
           (m && phase != PHASE_STATS && m->fail != FAIL_STRATEGY_OPEN &&
            !extension_annotation_is_true(&o->meta, BACKGROUND_ANNOTATION));
}

static bool extension_may_refuse(const struct object *o)
{
    const struct traffic_extension *t = o->spec;
    const struct wasm_plugin *p = o->spec;

    if (o->meta.kind->id == KIND_WASM_PLUGIN)
        return module_may_refuse(o, &p->module, p->phase);
    return t->lua ? extension_script_refuses(t->lua, t->phase)
                  : module_may_refuse(o, t->wasm, t->phase);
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
    const struct traffic_extension *t = o->spec;
    const struct wasm_plugin *p = o->spec;

    if (!extension_may_refuse(o))
        return false;
    if (o->meta.kind->id == KIND_WASM_PLUGIN)
        return p->module.fail != FAIL_STRATEGY_OPEN;
    return t->lua ? !script_fails_open(t->lua->code)
                  : t->wasm && t->wasm->fail != FAIL_STRATEGY_OPEN;
}

/* ---- secrets ---- */

static struct str credential_of(const struct object *o)
{
    const struct wasm_module *m = use_of(o).module;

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

static void *strip_plugin(const struct wasm_plugin *from, struct arena *a)
{
    struct wasm_plugin *to;

    if (!has_settings(&from->module))
        return NULL;
    to = arena_copy(a, from, sizeof(*from));
    to->module = unloadable(&from->module);
    return to;
}

static void *strip_extension(const struct traffic_extension *from, struct arena *a)
{
    struct traffic_extension *to;

    if (!from->wasm || !has_settings(from->wasm))
        return NULL;
    to = arena_copy(a, from, sizeof(*from));
    to->wasm = ARENA_NEW(a, struct wasm_module);
    *to->wasm = unloadable(from->wasm);
    return to;
}

static void *strip_secrets(const struct object *o, struct arena *a)
{
    return o->meta.kind->id == KIND_WASM_PLUGIN ? strip_plugin(o->spec, a)
                                                : strip_extension(o->spec, a);
}

const struct filter_hooks extensions_filter_hooks = {.target = target_of,
                                                     .credential = credential_of,
                                                     .without_secrets = strip_secrets,
                                                     .may_refuse = extension_may_refuse,
                                                     .guards = extension_guards,
                                                     .needs_http = needs_http,
                                                     .runs_at = runs_at};
