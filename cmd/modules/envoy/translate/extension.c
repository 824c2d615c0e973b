/* TrafficExtensions and WasmPlugins as Envoy's own Lua and Wasm filters. */
#include "cmd/modules/envoy/translate/piece.h"

#include "cmd/modules/extensions/common/script.h"
#include "mesh/snapshot/extension.h"

#define FETCH_MS 60000
#define FILE_URL "file://"

/* Returns false if Envoy cannot fetch the module. */
static bool fill_code(struct translator *t, struct msg m, const struct extension_module *module)
{
    bool is_web =
        str_starts(module->url, STR("http://")) || str_starts(module->url, STR("https://"));
    struct str cluster =
        is_web && module->sha256.n ? envoy_url_cluster(t, module->url, STR_NONE) : STR_NONE;

    if (str_starts(module->url, STR(FILE_URL)) && !module->sha256.n) {
        msg_text(m, "local.filename", str_sub(module->url, sizeof(FILE_URL) - 1, module->url.n));
    } else if (cluster.n) {
        envoy_http_uri(msg_at(m, "remote.http_uri"), module->url, cluster, FETCH_MS);
        msg_text(m, "remote.sha256", module->sha256);
    }
    return m.node->count > 0;
}

static void fill_plugin(struct msg m, const struct extension *e)
{
    msg_text(m, "name", e->name);
    msg_opt_text(m, "root_id", e->module.plugin);
    msg_word(m, "failure_policy", e->failure == EXTENSION_PASSES ? "FAIL_OPEN" : "FAIL_CLOSED");
    msg_text(m, "vm_config.vm_id", e->name);
    msg_word(m, "vm_config.runtime", "envoy.wasm.runtime.v8");
    if (e->module.config.n)
        msg_text(msg_any(msg_at(m, "configuration"), MSG_STRING_VALUE), "value", e->module.config);
    for (size_t i = 0; i < e->module.variable_count; i++) {
        const struct extension_variable *v = &e->module.variables[i];
        struct msg variables = msg_at(m, "vm_config.environment_variables");

        if (v->is_from_host)
            msg_text(variables, "host_env_keys[]", v->name);
        else
            node_set(msg_at(variables, "key_values").node, v->name, node_string(m.arena, v->value));
    }
}

static void add_wasm(struct translator *t, struct msg m, const struct extension *e, bool is_tcp)
{
    struct msg code = msg_new(m.arena);

    if (!fill_code(t, code, &e->module)) {
        envoy_problem(t,
                      "%.*s: Envoy cannot load the module, so its failStrategy applies; use a "
                      "file:// URL without sha256, or HTTP(S) with it",
                      STR_ARG(e->name));
        if (e->failure != EXTENSION_PASSES)
            envoy_deny_all(m, is_tcp);
        return;
    }
    m = is_tcp ? msg_extension(m, "filters[]", "envoy.filters.network.wasm", MSG_NETWORK_WASM)
               : msg_extension(m, "http_filters[]", "envoy.filters.http.wasm", MSG_HTTP_WASM);
    fill_plugin(msg_at(m, "config"), e);
    msg_put(m, "config.vm_config.code", code.node);
}

/* Envoy lets a message pass if its script fails. So the script becomes the body of a function, and
 * its handlers run in a protected call. The first part has no line break, so that errors name the
 * script's own lines. */
#define BEFORE_SCRIPT                                                                              \
    "local pcall, pairs, type, rawget = pcall, pairs, type, rawget; (function(...) "
#define AFTER_SCRIPT                                                                               \
    "\nend)()\n"                                                                                   \
    "local function protect(handler, refuse)\n"                                                    \
    "  return handler and function(h)\n"                                                           \
    "    local is_done, why = pcall(handler, h)\n"                                                 \
    "    if is_done then return end\n"                                                             \
    "    h:logErr(type(why) == 'string' and why or 'the script has failed')\n"                     \
    "    if rawget(_G, '" SCRIPT_FAIL_STRATEGY "') ~= 'FAIL_OPEN' then refuse(h) end\n"            \
    "  end\n"                                                                                      \
    "end\n"                                                                                        \
    "envoy_on_request = protect(rawget(_G, 'envoy_on_request'), function(h)\n"                     \
    "  h:respond({[':status'] = '503'})\n"                                                         \
    "end)\n"                                                                                       \
    "envoy_on_response = protect(rawget(_G, 'envoy_on_response'), function(h)\n"                   \
    "  local names = {}\n"                                                                         \
    "  for name in pairs(h:headers()) do names[name] = true end\n"                                 \
    "  for name in pairs(names) do h:headers():remove(name) end\n"                                 \
    "  h:headers():replace(':status', '500')\n"                                                    \
    "  local body = h:body()\n"                                                                    \
    "  if body then body:setBytes('') end\n"                                                       \
    "end)\n"

static bool fails_closed(struct str code)
{
    struct err err;
    struct script *s = script_new(code, NULL, NULL, &err);
    const bool is_closed = !s || script_fails_closed(s);

    script_free(s);
    return is_closed;
}

/* These calls make Envoy send the head on while the script still runs. */
static bool streams(struct str code)
{
    size_t at;

    return str_find(code, STR(":bodyChunks"), &at) || str_find(code, STR(":trailers"), &at);
}

static void add_lua(struct translator *t, struct msg m, const struct extension *e)
{
    if (streams(e->code) && fails_closed(e->code)) {
        envoy_problem(t,
                      "%.*s: Envoy cannot refuse a message if a script with bodyChunks() or "
                      "trailers() fails, so it refuses all requests; set %s = \"FAIL_OPEN\", or "
                      "select only hosts with an agent",
                      STR_ARG(e->name), SCRIPT_FAIL_STRATEGY);
        envoy_deny_all(m, false);
        return;
    }
    msg_text(msg_extension(m, "http_filters[]", "envoy.filters.http.lua", MSG_LUA),
             "default_source_code.inline_string",
             arena_printf(m.arena, BEFORE_SCRIPT "%.*s" AFTER_SCRIPT, STR_ARG(e->code)));
}

/* Subscribe to the services that the text names, since the code may call them. */
static void need_named(struct translator *t, struct str text)
{
    size_t at;

    envoy_reads_services(t);
    for (size_t i = 0; text.n && i < t->catalog->service_count; i++) {
        if (str_find(text, t->catalog->services[i]->fqdn, &at))
            envoy_need(t, t->catalog->services[i]->key);
    }
}

void envoy_extensions(struct translator *t, struct msg m, const struct listener *l, unsigned phases,
                      bool is_tcp)
{
    for (size_t i = 0; i < l->extension_count; i++) {
        const struct extension *e = l->extensions[i];

        if (phases & BIT(EXTENSION_LAST) &&
            (e->alias_count > 0 || e->phase == EXTENSION_BACKGROUND || e->module.vm_config.n > 0))
            envoy_problem(t,
                          "%.*s: Envoy gets no names of clusters, no background module and no VM "
                          "configuration; select only hosts with an agent",
                          STR_ARG(e->name));
        if (!(phases & BIT(e->phase)) || e->module.is_network != is_tcp)
            continue;
        need_named(t, e->kind == EXTENSION_LUA ? e->code : e->module.config);
        if (e->kind == EXTENSION_LUA)
            add_lua(t, m, e);
        else
            add_wasm(t, m, e, is_tcp);
    }
}
