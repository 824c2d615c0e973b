#include "cmd/modules/extensions/documents/wasm.h"

#include <string.h>

#include "mesh/base/buf.h"
#include "mesh/kinds/check.h"
#include "cmd/modules/extensions/common/script_calls.h"
#include "mesh/expr/url.h"
#include "cmd/modules/extensions/documents/parts.h"

static bool is_url(struct str s, struct url *u, struct err *err)
{
    struct url ignored;

    return url_parse_request(s, u, err) == 0 && url_parse(s, &ignored, err) == 0;
}

/* As Istio reads it: what a request could not ask for stands behind "http://", so that "host/image:tag" is fine, but
 * "host:5000/image" has the scheme "host". */
static int check_url(struct str s, struct err *err)
{
    static const struct str schemes[] = {STR_INIT(""), STR_INIT("oci"), STR_INIT("http"), STR_INIT("https"), STR_INIT("file")};
    struct err why;
    struct url u;
    struct buf b;
    bool is_image;

    if (url_parse_request(s, &u, &why)) {
        buf_init(&b, s.n + sizeof("http://"));
        buf_printf(&b, "http://%.*s", STR_ARG(s));
        is_image = is_url(buf_str(&b), &u, &why);
        buf_done(&b);
        return is_image ? 0 : err_set(err, ERR_INVALID, "\"%.*s\" is not a URL: it has %s", STR_ARG(s), why.text);
    }
    if (!is_url(s, &u, &why))
        return err_set(err, ERR_INVALID, "\"%.*s\" is not a URL: it has %s", STR_ARG(s), why.text);
    for (size_t i = 0; i < COUNT(schemes); i++) {
        if (str_eq_nocase(u.scheme, schemes[i]))
            return 0;
    }
    return err_set(err, ERR_INVALID, "\"%.*s\": a URL begins with oci, http, https or file://%s", STR_ARG(s),
                   str_starts(str_sub(s, u.scheme.n, s.n), STR("://")) ? "" : "; write oci:// before a host with a port");
}

static int check_sha256(struct str s, struct err *err)
{
    bool ok = s.n == 64;

    for (size_t i = 0; ok && i < s.n; i++)
        ok = (s.p[i] >= '0' && s.p[i] <= '9') || (s.p[i] >= 'a' && s.p[i] <= 'f');
    return ok ? 0 : err_set(err, ERR_INVALID, "sha256 has 64 digits of 0-9 and a-f");
}

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */


static const struct field_value pull_values[] = {
    SCHEMA_VALUE("UNSPECIFIED_POLICY", PULL_UNSPECIFIED),
    SCHEMA_VALUE("IfNotPresent", PULL_IF_NOT_PRESENT),
    SCHEMA_VALUE("Always", PULL_ALWAYS),
    {.name = NULL},
};

static const struct field_value plugin_phase_values[] = {
    SCHEMA_VALUE("UNSPECIFIED_PHASE", PHASE_UNSPECIFIED),
    SCHEMA_VALUE("AUTHN", PHASE_AUTHN),
    SCHEMA_VALUE("AUTHZ", PHASE_AUTHZ),
    SCHEMA_VALUE("STATS", PHASE_STATS),
    {.name = NULL},
};

static const struct field_value extension_phase_values[] = {
    SCHEMA_VALUE("UNSPECIFIED", PHASE_UNSPECIFIED),
    SCHEMA_VALUE("AUTHN", PHASE_AUTHN),
    SCHEMA_VALUE("AUTHZ", PHASE_AUTHZ),
    SCHEMA_VALUE("STATS", PHASE_STATS),
    {.name = NULL},
};

static const struct field_value fail_values[] = {
    SCHEMA_VALUE("FAIL_CLOSE", FAIL_STRATEGY_CLOSE),
    SCHEMA_VALUE("FAIL_OPEN", FAIL_STRATEGY_OPEN),
    SCHEMA_VALUE("FAIL_RELOAD", FAIL_STRATEGY_RELOAD),
    {.name = NULL},
};

static const struct field_value type_values[] = {
    SCHEMA_VALUE("UNSPECIFIED_PLUGIN_TYPE", PLUGIN_UNSPECIFIED),
    SCHEMA_VALUE("HTTP", PLUGIN_HTTP),
    {"NETWORK", PLUGIN_NETWORK, 0, NULL, 0},
    {.name = NULL},
};

static const struct field_value mode_values[] = {
    SCHEMA_VALUE("UNDEFINED", PLUGIN_MODE_UNDEFINED),
    SCHEMA_VALUE("CLIENT", PLUGIN_CLIENT),
    SCHEMA_VALUE("SERVER", PLUGIN_SERVER),
    SCHEMA_VALUE("CLIENT_AND_SERVER", PLUGIN_BOTH),
    {.name = NULL},
};

static const struct field_value source_values[] = {
    SCHEMA_VALUE("INLINE", ENV_INLINE),
    SCHEMA_VALUE("HOST", ENV_HOST),
    {.name = NULL},
};

static const struct field env_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(wasm_env, name), SCHEMA_BOUNDS(1, 256),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Name of the variable, unique."},
    {"valueFrom", FIELD_ENUM, SCHEMA_AT(wasm_env, source), .values = source_values,
     .editor = EDITOR_NO_HOST_VARIABLE,
     .meaning = "Where its value is from: written here, or the agent's own variable."},
    {"value", FIELD_STRING, SCHEMA_AT(wasm_env, value), SCHEMA_BOUNDS(0, 2048),
     .flags = FIELD_BOUNDED | FIELD_SENSITIVE, .editor = EDITOR_FREE,
     .meaning = "Its value, with INLINE only."},
};
static SCHEMA(env_schema, "EnvVar", wasm_env, env_fields);

static const struct field vm_fields[] = {
    {"env", FIELD_MESSAGES, SCHEMA_LIST(wasm_vm, env), .message = &env_schema, .most = 256,
     .editor = EDITOR_FREE, .meaning = "Variables that the module sees."},
};
static SCHEMA(vm_schema, "VmConfig", wasm_vm, vm_fields);

static const struct field port_fields[] = {
    {"number", FIELD_UINT32, SCHEMA_AT(port_selector, number), SCHEMA_BOUNDS(1, 65535),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "For SERVER, the port on which the application listens; for CLIENT, that of the called service or of the gateway."},
};
static SCHEMA(port_schema, "PortSelector", port_selector, port_fields);

static const struct field match_fields[] = {
    {"mode", FIELD_ENUM, SCHEMA_AT(traffic_selector, mode), .values = mode_values,
     .def = PLUGIN_BOTH, .editor = EDITOR_FREE,
     .meaning = "Requests of the workload (CLIENT), to it (SERVER), or both."},
    {"ports", FIELD_MESSAGES, SCHEMA_LIST(traffic_selector, ports),
     .message = &port_schema, .editor = EDITOR_FREE,
     .meaning = "Ports that it is for; all when not given."},
};
static SCHEMA(match_schema, "TrafficSelector", traffic_selector, match_fields);

/* `url` first; `at` is offsetof the module within the message. */
#define MODULE_ROWS                                                                                \
    {"url", FIELD_STRING, SCHEMA_AT(wasm_module, url), .flags = FIELD_REQUIRED,                    \
     .check = check_url, .editor = EDITOR_NO_LOCAL_URL,                                            \
     .meaning = "Where the module is: oci:// (also without it), http://, https:// or file://."},   \
    {"sha256", FIELD_STRING, SCHEMA_AT(wasm_module, sha256), .check = check_sha256,                \
     .editor = EDITOR_FREE, .meaning = "Digest that the module must have."},                       \
    {"imagePullPolicy", FIELD_ENUM, SCHEMA_AT(wasm_module, pull), .values = pull_values,           \
     .editor = EDITOR_FREE,                                                                        \
     .meaning = "When it is fetched again; IfNotPresent, but Always for the tag latest."},         \
    {"imagePullSecret", FIELD_STRING, SCHEMA_AT(wasm_module, secret), .editor = EDITOR_FREE,       \
     .meaning = "Credential of this namespace with a login (`registry`) for the image."},          \
    {"verificationKey", FIELD_ANY,                                                                 \
     SCHEMA_UNSUPPORTED("Istio never implemented it; use sha256"), .meaning = "Not used by Istio."},      \
    {"pluginConfig", FIELD_OBJECT, SCHEMA_AT(wasm_module, config),                                 \
     .flags = FIELD_SENSITIVE, .editor = EDITOR_FREE,                                              \
     .meaning = "Settings that the module reads, anything."},                                      \
    {"pluginName", FIELD_STRING, SCHEMA_AT(wasm_module, name), SCHEMA_BOUNDS(1, 256),              \
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,                                                \
     .meaning = "Which of the plugins of the module is used."},                                    \
    {"failStrategy", FIELD_ENUM, SCHEMA_AT(wasm_module, fail), .values = fail_values,              \
     .editor = EDITOR_FREE,                                                                        \
     .meaning = "Whether requests fail or pass while the module cannot run."},                     \
    {"vmConfig", FIELD_MESSAGE, SCHEMA_AT(wasm_module, vm), .message = &vm_schema,                 \
     .editor = EDITOR_FREE, .meaning = "What the module's machine gets."},                         \
    {"type", FIELD_ENUM, SCHEMA_AT(wasm_module, type), .values = type_values,                      \
     .editor = EDITOR_FREE,                                                                        \
     .meaning = "Whether it sees requests (HTTP) or bytes (NETWORK); HTTP when not given."}

#define PLACE_ROWS(s, phases)                                                                      \
    {"phase", FIELD_ENUM, SCHEMA_AT(s, phase), .values = (phases), .editor = EDITOR_FREE,          \
     .meaning = "Where in the chain of filters; at its end when not given."},                      \
    {"priority", FIELD_INT32, SCHEMA_HAS(s, priority),                                             \
     .editor = EDITOR_FREE, .meaning = "Within a phase the higher one comes first."},              \
    {"match", FIELD_MESSAGES, SCHEMA_LIST(s, match), .message = &match_schema,                     \
     .editor = EDITOR_FREE, .meaning = "Traffic that it sees, alternatives; all when not given."}

static const struct field module_fields[] = {MODULE_ROWS};
static SCHEMA(module_schema, "WasmConfig", wasm_module, module_fields);

static_assert(offsetof(struct wasm_plugin, module) == 0, "MODULE_ROWS count from the start");

static const struct field wasm_plugin_fields[] = {
    POLICY_TARGET_ROWS(wasm_plugin, EDITOR_BY_KIND),
    MODULE_ROWS,
    PLACE_ROWS(wasm_plugin, plugin_phase_values),
};
SCHEMA(wasm_plugin_schema, "WasmPlugin", wasm_plugin, wasm_plugin_fields);

static const struct field lua_fields[] = {
    {"inlineCode", FIELD_STRING, SCHEMA_AT(lua_code, code), SCHEMA_BOUNDS(1, 65536),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED,
     .meaning = "Lua with the functions envoy_on_request and envoy_on_response."},
};
static SCHEMA(lua_schema, "LuaConfig", lua_code, lua_fields);

static const struct field traffic_extension_fields[] = {
    POLICY_SELECTOR_ROW(traffic_extension, EDITOR_BY_KIND),
    POLICY_TARGETS_ROW(traffic_extension, EDITOR_BY_KIND),
    PLACE_ROWS(traffic_extension, extension_phase_values),
    {"wasm", FIELD_MESSAGE, SCHEMA_AT(traffic_extension, wasm), .message = &module_schema,
     .oneof = "filter_config", .editor = EDITOR_FREE, .meaning = "A WebAssembly module."},
    {"lua", FIELD_MESSAGE, SCHEMA_AT(traffic_extension, lua), .message = &lua_schema,
     .oneof = "filter_config", .editor = EDITOR_NO_HOST_ACCESS, .meaning = "A piece of Lua."},
};
SCHEMA(traffic_extension_schema, "TrafficExtension", traffic_extension, traffic_extension_fields);

/* clang-format on */

/* ---- annotations ---- */

bool cluster_alias_next(struct str *rest, struct cluster_alias *out)
{
    struct str item, target, name, host;
    uint64_t port;

    do {
        if (!str_next(rest, ',', &item))
            return false;
        target = item = str_trim(item);
    } while (item.n == 0);
    if (str_cut(&target, '=', &name) && str_cut(&target, ':', &host) && str_trim(name).n > 0 &&
        str_trim(host).n > 0 && !str_has(host, '|') && str_uint(target, 1, UINT16_MAX, &port))
        *out = (struct cluster_alias){str_trim(name), str_trim(host), (uint16_t)port};
    else
        *out = (struct cluster_alias){.name = item};
    return true;
}

bool extension_annotation_is_true(const struct object_meta *m, const char *key)
{
    return str_eq(labels_get(&m->annotations, str_from(key)), STR("true"));
}

static bool has_alias(struct str aliases, struct str name)
{
    struct cluster_alias alias;

    while (cluster_alias_next(&aliases, &alias)) {
        if (str_eq(alias.name, name))
            return true;
    }
    return false;
}

/* `module` is NULL for a script. */
static void check_annotations(const struct check *c, enum plugin_phase phase,
                              const struct wasm_module *module)
{
    static const char *const flags[] = {FIRST_ANNOTATION, BACKGROUND_ANNOTATION};
    static const char *const of_modules[] = {BACKGROUND_ANNOTATION, VM_CONFIG_ANNOTATION,
                                             PLUGIN_CONFIG_ANNOTATION};
    const struct labels *all = &c->m->annotations;
    struct str rest = labels_get(all, STR(CLUSTERS_ANNOTATION));
    struct cluster_alias alias;

    while (cluster_alias_next(&rest, &alias)) {
        if (alias.port == 0)
            FAIL(c, NULL, FIND_VALUE, "annotation " CLUSTERS_ANNOTATION ": \"%.*s\" is not NAME=HOST:PORT",
                 STR_ARG(alias.name));
        else if (has_alias(rest, alias.name))
            FAIL(c, NULL, FIND_VALUE, "annotation " CLUSTERS_ANNOTATION ": \"%.*s\" is given twice",
                 STR_ARG(alias.name));
    }
    for (size_t i = 0; i < COUNT(flags); i++) {
        if (labels_get(all, str_from(flags[i])).n && !extension_annotation_is_true(c->m, flags[i]) &&
            !str_eq(labels_get(all, str_from(flags[i])), STR("false")))
            FAIL(c, NULL, FIND_VALUE, "annotation %s must be \"true\" or \"false\"", flags[i]);
    }
    for (size_t i = 0; !module && i < COUNT(of_modules); i++) {
        if (labels_get(all, str_from(of_modules[i])).n)
            FAIL(c, NULL, FIND_VALUE, "annotation %s is only for WebAssembly modules", of_modules[i]);
    }
    if (extension_annotation_is_true(c->m, FIRST_ANNOTATION) &&
        (phase != PHASE_AUTHN || (module && module->type == PLUGIN_NETWORK)))
        FAIL(c, NULL, FIND_VALUE, "annotation " FIRST_ANNOTATION " needs an HTTP extension with phase AUTHN");
    if (module && module->config && labels_get(all, STR(PLUGIN_CONFIG_ANNOTATION)).n)
        FAIL(c, check_member(module->node, "pluginConfig"), FIND_VALUE,
             "give either pluginConfig or the annotation " PLUGIN_CONFIG_ANNOTATION);
}

/* ---- checks ---- */

static void check_module(const struct check *c, const struct wasm_module *m)
{
    struct err err;
    struct url u;
    size_t at;

    if (str_find(m->url, STR("://"), &at) && url_parse_request(m->url, &u, &err) && check_url(m->url, &err) == 0)
        WARN(c, check_member(m->node, "url"), "\"%.*s\" is not a URL and counts as the name of an image", STR_ARG(m->url));
    for (size_t i = 0; m->vm && i < m->vm->env_count; i++) {
        const struct wasm_env *e = &m->vm->env[i];

        if (e->source == ENV_HOST && check_given(e->node, "value"))
            FAIL(c, check_member(e->node, "value"), FIND_VALUE,
                 "value is for valueFrom INLINE; with HOST the agent's own variable is taken");
        for (size_t j = 0; j < i; j++) {
            if (e->name.n && str_eq(e->name, m->vm->env[j].name)) {
                FAIL(c, check_member(e->node, "name"), FIND_VALUE, "\"%.*s\" is given twice",
                     STR_ARG(e->name));
                break;
            }
        }
    }
}

/* A port is named once in each match. */
static void check_matches(const struct check *c, const struct traffic_selector *match, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct traffic_selector *m = &match[i];

        for (size_t j = 0; j < m->ports_count; j++) {
            for (size_t k = 0; k < j; k++) {
                if (m->ports[j].number && m->ports[j].number == m->ports[k].number)
                    FAIL(c, m->ports[j].node, FIND_VALUE, "port %u is given twice", m->ports[j].number);
            }
        }
    }
}

/* A setting that is declared local would have no effect. */
static void check_script_settings(const struct check *c, const struct lua_code *lua,
                                  struct script *s)
{
    static const char *const names[] = {SCRIPT_FAIL_STRATEGY, SCRIPT_MAX_STEPS, SCRIPT_MAX_BODY};
    size_t at;

    for (size_t i = 0; i < COUNT(names); i++) {
        if (str_find(lua->code, str_from(names[i]), &at) && !script_defines(s, names[i]))
            WARN(c, check_member(lua->node, "inlineCode"),
                 "%s is not set after loading, so its default applies%s; set it as a global, outside "
                 "of any function",
                 names[i], strcmp(names[i], SCRIPT_FAIL_STRATEGY) == 0 ? " until a function has set that global" : "");
    }
}

struct call_review {
    const struct check *check;
    const struct node *code;
    bool fails_closed;
    bool is_idle_guard; /* it is meant to refuse, and sees no request */
};

static void warn_of_call(void *arg, enum script_call kind, struct str name)
{
    struct call_review *r = arg;
    const char *effect = r->fails_closed ? "is refused" : "passes without the rest of the script";

    switch (kind) {
    case SCRIPT_CALL_IGNORED:
        WARN(r->check, r->code, "%.*s() has no effect in weft%s", STR_ARG(name),
             str_eq(name, STR("setUpstreamOverrideHost")) ? ", and refuses the request if it is strict" : "");
        break;
    case SCRIPT_CALL_DOTTED:
        WARN(r->check, r->code, "%.*s() is called with a dot and not a colon; there the script fails, and the message %s",
             STR_ARG(name), effect);
        break;
    case SCRIPT_CALL_IDLE:
        UNSAFE_IF(r->is_idle_guard, r->check, FIND_WARNING, r->code,
                  "%.*s is never called: only the globals envoy_on_request and envoy_on_response are",
                  STR_ARG(name));
        break;
    case SCRIPT_CALL_ABSENT:
        WARN(r->check, r->code, "weft does not set \"%.*s\", so get() returns nil unless an extension has set it", STR_ARG(name));
        break;
    case SCRIPT_CALL_OPTION:
        WARN(r->check, r->code, "%.*s has no effect: httpCall() sends x-forwarded-for only if it is among its headers",
             STR_ARG(name));
        break;
    case SCRIPT_CALL_UNKNOWN:
        WARN(r->check, r->code,
             "neither weft nor the script defines %.*s; where it is used the script fails, and the message %s",
             STR_ARG(name), effect);
        break;
    case SCRIPT_CALL_CLUSTER:
        if (!str_starts(name, STR("outbound|")) && !str_starts(name, STR("inbound|")) &&
            !has_alias(labels_get(&r->check->m->annotations, STR(CLUSTERS_ANNOTATION)), name))
            WARN(r->check, r->code, "httpCall() names the cluster \"%.*s\", which does not exist, and will get 503",
                 STR_ARG(name))
                ->hint = arena_printf(r->check->f->arena, "add the annotation " CLUSTERS_ANNOTATION ": %.*s=HOST:PORT",
                                      STR_ARG(name));
        break;
    }
}

/* What cannot run is refused here, and not with the first request. */
static void check_script(const struct check *c, const struct lua_code *lua, enum plugin_phase phase)
{
    struct call_review review = {.check = c, .code = check_member(lua->node, "inlineCode")};
    struct err err;
    struct script *s;

    if (lua->code.n == 0)
        return; /* told already */
    s = script_new(lua->code, NULL, NULL, &err);
    if (!s) {
        FAIL(c, review.code, FIND_VALUE, "inlineCode: %s", err.text);
        return;
    }
    review.is_idle_guard = extension_script_refuses(lua, phase) && !script_has(s, "envoy_on_request");
    if (!script_has(s, "envoy_on_request") && !script_has(s, "envoy_on_response"))
        UNSAFE_IF(review.is_idle_guard, c, FIND_WARNING, review.code,
                  "the code has neither envoy_on_request nor envoy_on_response, and so does nothing");
    check_script_settings(c, lua, s);
    review.fails_closed = script_fails_closed(s);
    script_review_calls(s, lua->code, warn_of_call, &review);
    script_free(s);
}

void wasm_plugin_validate(const struct check *c, const void *spec)
{
    const struct wasm_plugin *p = spec;

    check_target(c, &p->target);
    check_annotations(c, p->phase, &p->module);
    check_module(c, &p->module);
    check_matches(c, p->match, p->match_count);
}

void traffic_extension_validate(const struct check *c, const void *spec)
{
    const struct traffic_extension *t = spec;

    check_target(c, &t->target);
    if (!t->wasm && !t->lua)
        FAIL(c, t->node, FIND_REQUIRED, "wasm or lua is required");
    check_annotations(c, t->phase, t->wasm);
    if (t->wasm)
        check_module(c, t->wasm);
    if (t->lua)
        check_script(c, t->lua, t->phase);
    check_matches(c, t->match, t->match_count);
}
