/* RateLimits as a Lua script. For each limit that applies to a request, it finds the key and asks
 * the limit's listener (limiter.c). Slow limits come first, so that a request that they refuse
 * takes nothing from the others. */
#include "cmd/modules/envoy/translate/parts.h"

#define LIMITS_FILTER "weft.limits"

/* A new limiter may still be starting, so a failed connection is repeated. */
static const char limits_code[] =
    "table.sort(limits, function(a, b) return a.rate < b.rate end)\n"
    "local function hex_of(c) return ('%%%02x'):format(c:byte()) end\n"
    "local function key_of(h, limit, notes)\n"
    "  local key = limit.note and notes[limit.note]\n"
    "  if limit.header then key = h:headers():getAtIndex(limit.header, 0) end\n"
    "  if limit.claim then\n"
    "    key = h:streamInfo():dynamicMetadata():get('" ENVOY_JWT_FILTER "')\n"
    "    for _, step in ipairs(limit.claim) do key = type(key) == 'table' and key[step] end\n"
    "  end\n"
    "  if type(key) == 'number' then key = ('%.17g'):format(key) end\n"
    "  if type(key) ~= 'string' then return '-' end\n"
    "  if #key > 4096 then key = key:sub(1, 2048) .. key:sub(-2048) end\n"
    "  return '=' .. key:gsub('[^%w]', hex_of)\n"
    "end\n"
    "local function ask(h, limit, key)\n"
    "  local request = {[':method'] = 'GET', [':path'] = '/', [':authority'] = 'limit',\n"
    "    ['x-envoy-retry-on'] = 'connect-failure', ['x-envoy-max-retries'] = '20',\n"
    "    [limit.secret] = key}\n"
    "  local options = {timeout_ms = 10000, trace_sampled = false, send_xff = false}\n"
    "  local answer, counts = h:httpCall(limit.cluster, request, nil, options), {}\n"
    "  local status = answer[':status']\n"
    "  if status ~= '204' and status ~= '429' then error(limit.cluster .. ': ' .. status) end\n"
    "  for name, value in pairs(limit.has_headers and answer or {}) do\n"
    "    if name:find('^x%-ratelimit%-') then counts[name] = value end\n"
    "  end\n"
    "  return status == '204', counts\n"
    "end\n"
    "local function count(h)\n"
    "  local notes = h:streamInfo():dynamicMetadata():get('" ENVOY_METADATA "') or {}\n"
    "  local rule, least, told = h:metadata():get('" ENVOY_RULE "'), math.huge, nil\n"
    "  for _, limit in ipairs(limits) do\n"
    "    if (not limit.rule or limit.rule == rule) and (not limit.path or notes[limit.path]) then\n"
    "      local has_room, counts = ask(h, limit, key_of(h, limit, notes))\n"
    "      local left = tonumber(counts['x-ratelimit-remaining'] or '')\n"
    "      if not has_room then\n"
    "        counts[':status'], counts['x-envoy-ratelimited'] = limit.status, 'true'\n"
    "        return counts\n"
    "      end\n"
    "      if left and left < least then least, told = left, counts end\n"
    "    end\n"
    "  end\n"
    "  if told then h:streamInfo():dynamicMetadata():set('" LIMITS_FILTER "', 'told', told) end\n"
    "end\n"
    "function envoy_on_request(h)\n"
    "  local ok, refusal = pcall(count, h)\n"
    "  if not ok then h:logErr(tostring(refusal)) h:respond({[':status'] = '500'}, '') end\n"
    "  if refusal then h:respond(refusal, 'local_rate_limited') end\n"
    "end\n"
    "function envoy_on_response(h)\n"
    "  local notes = h:streamInfo():dynamicMetadata():get('" LIMITS_FILTER "')\n"
    "  for name, value in pairs(notes and notes.told or {}) do h:headers():replace(name, value) "
    "end\n"
    "end\n";

static void add_field(struct buf *b, const char *name, struct str text)
{
    buf_printf(b, "%s = ", name);
    envoy_lua_string(b, text);
    buf_adds(b, ", ");
}

static void add_claim(struct buf *b, struct str claim)
{
    const bool is_url = str_has(claim, '/');

    buf_adds(b, "claim = {'" ENVOY_JWT_PAYLOAD "', ");
    for (struct str step; !is_url && str_cut(&claim, '.', &step); buf_adds(b, ", "))
        envoy_lua_string(b, step);
    envoy_lua_string(b, claim);
    buf_adds(b, "}, ");
}

static void add_key(struct translator *t, struct buf *b, const struct limit *limit)
{
    switch (limit->key) {
    case LIMIT_KEY_NONE:
        break;
    case LIMIT_KEY_ADDRESS:
        add_field(b, "note", envoy_reading(t, STR(ENVOY_NETWORK)));
        break;
    case LIMIT_KEY_PRINCIPAL:
        add_field(b, "note", envoy_reading(t, STR(ENVOY_PEER)));
        break;
    case LIMIT_KEY_HEADER:
        add_field(b, "header", limit->header);
        break;
    case LIMIT_KEY_CLAIM:
        add_claim(b, limit->header);
        break;
    }
}

/* Each is a function of its own, because a Lua function can have only so many constants. */
static void add_limit(struct translator *t, struct buf *b, const struct limit *limit)
{
    const struct envoy_limiter limiter = envoy_limiter(t, limit);

    buf_printf(b, "add(function() return {rate = %u / %lld, status = '%u', has_headers = %s, ",
               limit->requests, (long long)limit->interval_ns, limit->status,
               limit->has_headers ? "true" : "false");
    add_field(b, "cluster", limiter.cluster);
    add_field(b, "secret", limiter.header);
    if (limit->rule.n)
        add_field(b, "rule", limit->rule);
    if (limit->path_prefix.n)
        add_field(b, "path", envoy_reading(t, limit->path_prefix));
    add_key(t, b, limit);
    buf_adds(b, "} end)\n");
}

static void find_rules(const struct listener *l, struct map *rules)
{
    for (size_t i = 0; l->http && i < l->http->vhost_count; i++) {
        const struct vhost *v = l->http->vhosts[i];

        for (size_t k = 0; k < v->route_count; k++) {
            if (v->routes[k].rule.n > 0 && !v->routes[k].is_early_redirect)
                map_put(rules, v->routes[k].rule, rules);
        }
    }
}

/* Empty if no limit applies at the listener. */
static struct str make_script(struct translator *t, const struct listener *l)
{
    struct str script = STR_NONE;
    struct map rules = {0};
    struct buf b;

    buf_init(&b, SIZE_MAX / 2); /* the size of the documents bounds it */
    find_rules(l, &rules);
    for (size_t i = 0; i < l->limit_count; i++) {
        if (l->limits[i].rule.n == 0 || map_get(&rules, l->limits[i].rule))
            add_limit(t, &b, &l->limits[i]);
    }
    if (b.n > 0)
        script = arena_printf(&t->arena,
                              "local limits = {}\n"
                              "local function add(make) limits[#limits + 1] = make() end\n%.*s%s",
                              STR_ARG(buf_str(&b)), limits_code);
    map_done(&rules);
    buf_done(&b);
    return script;
}

void envoy_limits(struct translator *t, struct msg manager, const struct listener *l)
{
    const struct str script = l->limit_count > 0 ? make_script(t, l) : STR_NONE;

    if (script.n > 0)
        msg_text(envoy_table_entry(t, STR(LIMITS_FILTER), MSG_LUA_PER_ROUTE),
                 "source_code.inline_string", script);
    if (script.n > 0 && t->has_refused_table) /* the old table must not replace this one */
        msg_text(envoy_table_filter(manager, STR(LIMITS_FILTER ".new"), MSG_LUA, true),
                 "default_source_code.inline_string", script);
    else if (script.n > 0 || l->kind != LISTENER_OUTBOUND)
        (void)envoy_table_filter(manager, STR(LIMITS_FILTER), MSG_LUA, false);
}
