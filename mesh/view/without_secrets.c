#include "mesh/view/without_secrets.h"

#include <string.h>

#include "cmd/modules/extensions/documents/wasm.h"
#include "mesh/catalog/unusable_keys.h"
#include "mesh/document/redact.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/request_authentication.h"

/* No file can have this path. It appears in the agent's report of the failure. */
#define NO_MODULE "file:///dev/null/withheld-until-the-label-is-granted"

static void *strip_authentication(const struct request_authentication *from, struct arena *a)
{
    struct request_authentication *to = NULL;

    for (size_t i = 0; i < from->rules_count; i++) {
        if (from->rules[i].jwks.n == 0 || redact_is_public_key_set(from->rules[i].jwks))
            continue;
        if (!to) {
            to = arena_copy(a, from, sizeof(*from));
            to->rules = arena_copy(a, from->rules, from->rules_count * sizeof(*from->rules));
        }
        to->rules[i].jwks = unusable_keys(a);
    }
    return to;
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

const struct object *without_secrets(const struct object *o, struct arena *a)
{
    enum kind_id kind = o->meta.kind->id;
    struct object copy = {.meta = o->meta};

    if (kind == KIND_REQUEST_AUTHENTICATION)
        copy.spec = strip_authentication(o->spec, a);
    else if (kind == KIND_WASM_PLUGIN)
        copy.spec = strip_plugin(o->spec, a);
    else if (kind == KIND_TRAFFIC_EXTENSION)
        copy.spec = strip_extension(o->spec, a);
    return copy.spec ? arena_copy(a, &copy, sizeof(copy)) : NULL;
}
