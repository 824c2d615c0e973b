/* The first HTTP filter of gateways and inbound listeners: a Lua script that does what an agent
 * does to a request before any rule sees it.
 *
 * It refuses the paths that proxy/auth/path.h refuses, and a peer whose certificate was revoked
 * after the handshake. It removes the headers that only proxies, tokens and authorizers may set
 * (proxy/http/edge_headers.h, login_headers.h). It also leaves the other spellings of the request
 * (proxy/auth/variants.h) in dynamic metadata, for authorization.c and limits.c. Envoy passes a
 * request on if a script fails, so this one answers with 500 then.
 *
 * The script also has the functions of edits.c. An outbound listener has little else. */
#include "cmd/modules/envoy/translate/parts.h"

#include <ctype.h>

#include "proxy/http/edge_headers.h"
#include "proxy/http/login_headers.h"

static const char paths_code[] =
    "local function byte_of(hex) return string.char(tonumber(hex, 16)) end\n"
    "local function decode(path) return (path:gsub('%%(%x%x)', byte_of)) end\n"
    "local function bare(path) return (path:gsub(';[^/]*', '')) end\n"
    "local function has_parent(path) return (decode(path) .. '/'):find('[/\\\\]%.%.[/\\\\]') end\n"
    "local function decode_plain(path, plain)\n"
    "  path = path:gsub('%%(%x%x)', function(hex) return byte_of(hex):match(plain) end)\n"
    "  return (path:gsub('\\\\', '/'))\n"
    "end\n"
    "local function resolve(path)\n"
    "  local kept, last = {}, nil\n"
    "  path = decode_plain(path, '[%w._~/\\\\-]')\n"
    /* not JSON output */
    "  path = path:gsub('[\"<>^`{|}]', function(c) return ('%%%02X'):format(c:byte()) end)\n"
    "  for segment in path:gmatch('/([^/]*)') do\n"
    "    last = segment\n"
    "    if segment == '..' then kept[#kept] = nil\n"
    "    elseif segment ~= '.' then kept[#kept + 1] = segment end\n"
    "  end\n"
    "  if last == '.' or last == '..' then kept[#kept + 1] = '' end\n"
    "  return (('/' .. table.concat(kept, '/')):gsub('/+', '/'))\n"
    "end\n"
    "local function is_refused(path)\n"
    "  return path:find('%%00') or decode_plain(path, '[.]'):find('/%.%.;')\n"
    "end\n"
    "local function note_paths(note, path)\n"
    "  local all, late = {}, decode(path)\n"
    "  local function add(other)\n"
    "    local resolved = resolve(other)\n"
    "    all[#all + 1] = resolved\n"
    "    all[#all + 1] = resolved:gsub('%%..', string.upper)\n"
    "    all[#all + 1] = decode(resolved)\n"
    "    return has_parent(other) and resolved or path\n"
    "  end\n"
    "  note('" ENVOY_PATH_MOVED "', add(path))\n"
    "  note('" ENVOY_PATH_RESOLVED "', all[1])\n"
    "  note('" ENVOY_PATH_BARE "1', bare(path))\n"
    "  note('" ENVOY_PATH_BARE "2', path:find(';') and add(bare(path)) or path)\n"
    "  note('" ENVOY_PATH_BARE "3', late ~= path and late:find(';') and add(bare(late)) or path)\n"
    "  all[#all + 1] = bare(path)\n"
    "  note(':path', all)\n"
    "  return all\n"
    "end\n"
    "local function read_path(note, path)\n"
    "  local is_odd = path:find('[%%\\\\;\"<>^`{|}]') or path:find('/[/.]')\n"
    "  local all = is_odd and note_paths(note, path) or {}\n"
    "  all[#all + 1] = path\n"
    "  for _, prefix in ipairs(prefixes) do\n"
    "    for _, one in ipairs(all) do\n"
    "      if one:sub(1, #prefix):lower() == prefix:lower() then note(prefix, 'yes') end\n"
    "    end\n"
    "  end\n"
    "end\n";

/* An address is compared as its family and its bits, in a text such as "411000000...". */
static const char addresses_code[] =
    "local function add_bits(bits, number, count)\n"
    "  for i = count - 1, 0, -1 do bits[#bits + 1] = math.floor(number / 2 ^ i) % 2 end\n"
    "end\n"
    "local function bits_of(ip)\n"
    "  local four, bits = ip:match('%d+%.[%d.]+$'), {}\n"
    "  for part in (four or ''):gmatch('%d+') do add_bits(bits, tonumber(part), 8) end\n"
    "  if four then return '4' .. table.concat(bits) end\n"
    "  ip = ip:gsub('::', (':0'):rep(8 - select(2, ip:gsub('%x+', ''))) .. ':')\n"
    "  for part in ip:gmatch('%x+') do add_bits(bits, tonumber(part, 16), 16) end\n"
    "  return '6' .. table.concat(bits)\n"
    "end\n"
    "local function ip_of(address)\n"
    "  return address:match('^%[(.*)%]') or address:match('^[^:]*')\n"
    "end\n"
    "local function is_proxy(ip)\n"
    "  local bits = proxies[1] and bits_of(ip)\n"
    "  for _, prefix in ipairs(proxies) do\n"
    "    if bits:sub(1, #prefix) == prefix then return true end\n"
    "  end\n"
    "end\n"
    "local function may_name_client(info)\n"
    "  local tls = has_members and info:downstreamSslConnection()\n"
    "  return tls and (gateways[tls:uriSanPeerCertificate()[1] or ''] or\n"
    "                  is_proxy(ip_of(info:downstreamDirectRemoteAddress())))\n"
    "end\n"
    "local function client_behind(forwarded)\n"
    "  local ips, client = {}, nil\n"
    "  for item in forwarded:gmatch('[^, ]+') do\n"
    "    ips[#ips + 1] = item:match('^%[([%x:.]+)%]') or item:match('^%d+%.%d+%.%d+%.%d+') or\n"
    "                    item:match('^%x*:[%x:.]+$') or false\n"
    "  end\n"
    "  if not (ips[#ips] and (trusts_all or is_proxy(ips[#ips]))) then return end\n"
    "  if hops > 0 then return ips[#ips - hops] end\n"
    "  for i = #ips - 1, 1, -1 do\n"
    "    client = ips[i] or client\n"
    "    if not (ips[i] and is_proxy(client)) then break end\n"
    "  end\n"
    "  return client\n"
    "end\n"
    "local function read_client(note, info, forwarded)\n"
    "  local is_believed = forwarded and may_name_client(info)\n"
    "  local peer = is_believed and '' or ',' .. ip_of(info:downstreamDirectRemoteAddress())\n"
    "  local client = forwarded and proxies[1] and client_behind(forwarded .. peer)\n"
    "  if forwarded and not (is_believed or client) then note('" ENVOY_UNBELIEVED "', 'yes') end\n"
    "  if client then note('" ENVOY_CLIENT "', bits_of(client)) end\n"
    "  if reads_network then\n"
    "    local at = (is_believed or is_gateway) and info:downstreamRemoteAddress()\n"
    "    at = at or info:downstreamDirectRemoteAddress()\n"
    "    note('" ENVOY_NETWORK "', bits_of(client or ip_of(at)):sub(1, 65))\n"
    "  end\n"
    "  return is_believed\n"
    "end\n";

/* Envoy has appended the peer's address to x-forwarded-for, and has set x-forwarded-proto and
 * perhaps x-forwarded-port. */
static const char headers_code[] =
    "local function is_forged(name, plain, is_first)\n"
    "  local is_own = name == plain\n"
    "  if plain == 'x-forwarded-client-cert' then return not is_own end\n"
    "  if plain == 'x-envoy-external-address' and is_first and not is_gateway then return true "
    "end\n"
    "  if dropped[plain] or ((drops_dots or edited[plain]) and not is_own) then return true end\n"
    "  if is_gateway and (forwarding[plain] or plain:find('^x%-forwarded')) then\n"
    "    if not is_own or (is_first and not written[name]) then return true end\n"
    "  end\n"
    "  if is_gateway and not is_own and plain:find('^x%-envoy%-') then return true end\n"
    "  for _, pattern in ipairs(logins) do\n"
    "    if plain:find(pattern) and not kept[name] and not forwarding[name] then return true end\n"
    "  end\n"
    "end\n"
    "local function read_headers(note, headers, is_first)\n"
    "  local forged, values = {}, {}\n"
    "  for name, value in pairs(headers) do\n"
    "    local plain = name:gsub('[_.]', '-')\n"
    "    if name:sub(1, 1) ~= ':' and is_forged(name, plain, is_first) then\n"
    "      forged[#forged + 1] = name\n"
    "    else\n"
    "      for _, judged in ipairs(fields[plain] or {}) do\n"
    "        values[judged] = values[judged] or {}\n"
    "        table.insert(values[judged], value)\n"
    "      end\n"
    "    end\n"
    "  end\n"
    "  for _, name in ipairs(forged) do headers:remove(name) end\n"
    "  for name, list in pairs(values) do\n"
    "    if headers:getNumValues(name) > 1 then\n"
    "      list[#list + 1] = headers:get(name)\n"
    "      note('" ENVOY_JOINED "' .. name, list[#list])\n"
    "    end\n"
    "    note('" ENVOY_FIELD "' .. name, list)\n"
    "  end\n"
    "end\n"
    "local function correct_addresses(headers, ip)\n"
    "  for _, name in ipairs(addresses) do\n"
    "    if headers:get(name) then headers:replace(name, ip) end\n"
    "  end\n"
    "end\n"
    "local function add_forwarded(headers, ip)\n"
    "  local host, proto = headers:get(':authority') or '', headers:get('x-forwarded-proto')\n"
    "  headers:replace('x-real-ip', ip)\n"
    "  headers:replace('x-forwarded-host', host)\n"
    "  if ip:find(':') then ip = '\"[' .. ip .. ']\"' end\n"
    "  if host:find(':') then host = '\"' .. host .. '\"' end\n"
    "  headers:replace('forwarded', 'for=' .. ip .. ';host=' .. host .. ';proto=' .. proto)\n"
    "end\n";

static const char main_code[] =
    "local function read_host(note, authority)\n"
    "  local name, port = authority:match('^(.-):(%d*)$')\n"
    "  name = (name or authority):gsub('%.+$', '')\n"
    "  note(':authority', {name, name .. own_port, name .. ':' .. (tonumber(port or '') or '')})\n"
    "end\n"
    "local function spell_scheme(headers, name, scheme)\n"
    "  local values, is_odd = {}, false\n"
    "  for i = 1, headers:getNumValues(name) do\n"
    "    local value = headers:getAtIndex(name, i - 1)\n"
    "    local has_it = value:sub(1, #scheme):gsub('\\t$', ' '):lower() == scheme:lower()\n"
    "    values[i] = has_it and scheme .. value:sub(#scheme + 1) or value\n"
    "    is_odd = is_odd or values[i] ~= value\n"
    "  end\n"
    "  if not is_odd then return end\n"
    "  headers:remove(name)\n"
    "  for _, value in ipairs(values) do headers:add(name, value) end\n"
    "end\n"
    "local function is_revoked(info)\n"
    "  local tls = info:downstreamSslConnection()\n"
    "  if not tls or not revoked[tls:serialNumberPeerCertificate():lower()] then return end\n"
    "  if info.drainConnectionUponCompletion then info:drainConnectionUponCompletion() end\n"
    "  return true\n"
    "end\n"
    "local function has_tls_to_balancer(h)\n"
    "  local tlvs = h:connectionStreamInfo():dynamicMetadata():get('" ENVOY_METADATA "')\n"
    "  if tlvs and tlvs.ssl then return (tlvs.ssl:byte() or 0) % 2 == 1 end\n"
    "  return h:streamInfo():downstreamLocalAddress():find(':443$')\n"
    "end\n"
    "local function screen(h)\n"
    "  local headers = h:headers()\n"
    "  local path = (headers:get(':path') or ''):match('^[^?#]*')\n"
    "  local method = headers:get(':method') or ''\n"
    "  local forwarded, is_first = headers:get('x-forwarded-for'), nil\n"
    "  local ip = is_gateway and (forwarded or ''):match('([^, ]*)$')\n"
    "  local tls = reads_peer and h:streamInfo():downstreamSslConnection()\n"
    "  local function note(key, value)\n"
    "    h:streamInfo():dynamicMetadata():set('" ENVOY_METADATA "', key, value)\n"
    "  end\n"
    "  if next(revoked) and is_revoked(h:streamInfo()) then return '403' end\n"
    "  if cleans_paths and is_refused(path) then return '400' end\n"
    "  read_path(note, path)\n"
    "  if is_gateway then is_first = not (trusts_all or is_proxy(ip))\n"
    "  else is_first = not read_client(note, h:streamInfo(), forwarded) end\n"
    "  if is_gateway and reads_network then read_client(note, h:streamInfo()) end\n"
    "  read_headers(note, headers, is_first)\n"
    "  if not (headers:get('x-forwarded-proto') or ''):find('^https?$') then\n"
    "    headers:replace('x-forwarded-proto', is_tls and 'https' or 'http')\n"
    "  end\n"
    "  if has_balancer and is_first and has_tls_to_balancer(h) then\n"
    "    headers:replace('x-forwarded-proto', 'https')\n"
    "  end\n"
    "  for _, s in ipairs(schemes) do spell_scheme(headers, s[1], s[2]) end\n"
    "  if ip and is_first then headers:add('x-forwarded-for', ip) end\n"
    "  if ip and not is_first then ip = client_behind(forwarded or '') or ip end\n"
    "  if ip and not is_first then correct_addresses(headers, ip) end\n"
    "  if ip then add_forwarded(headers, ip) end\n"
    "  if ip and align_forwarded then align_forwarded(h) end\n"
    "  if reads_host then read_host(note, headers:get(':authority') or '') end\n"
    "  if method:find('%l') then note(':method', {method:upper()}) end\n"
    "  if tls then note('" ENVOY_PEER "', tls:uriSanPeerCertificate()[1] or '') end\n"
    "end\n"
    "function envoy_on_request(h)\n"
    "  local ok, status = pcall(screen, h)\n"
    "  if not ok then h:logErr(tostring(status)) end\n"
    "  if not ok or status then h:respond({[':status'] = ok and status or '500'}, '') end\n"
    "end\n";

/* ---- the script's settings ---- */

/* `folds`: '_' and '.' become '-'. `is_pattern`: other characters are escaped for string.find. */
static void add_characters(struct buf *b, struct str text, bool folds, bool is_pattern)
{
    for (size_t i = 0; i < text.n; i++) {
        const unsigned char c = folds && str_has(STR("_."), text.p[i]) ? '-' : (uint8_t)text.p[i];

        if (is_pattern && !isalnum(c))
            buf_addc(b, '%');
        if (isalnum(c) || c == '-' || c == '/')
            buf_addc(b, (char)c);
        else
            buf_printf(b, "\\%03u", c);
    }
}

static void add_string(struct buf *b, const char *before, struct str text, bool folds,
                       const char *after)
{
    buf_adds(b, before);
    buf_addc(b, '\'');
    add_characters(b, text, folds, false);
    buf_addc(b, '\'');
    buf_adds(b, after);
}

void envoy_lua_string(struct buf *b, struct str text)
{
    add_string(b, "", text, false, "");
}

static void add_member(struct buf *b, struct str name)
{
    if (name.n > 0)
        add_string(b, "[", name, true, "] = true, ");
}

static void add_set(struct buf *b, const char *variable, const struct str *names)
{
    buf_printf(b, "local %s = {", variable);
    for (; names->n > 0; names++)
        add_member(b, *names);
    buf_adds(b, "}\n");
}

static void add_flag(struct buf *b, const char *variable, bool value)
{
    buf_printf(b, "local %s = %s\n", variable, value ? "true" : "false");
}

/* Does the provider ask for exactly this header of the client? */
static bool is_in_check(const struct authorizer *a, const struct pattern *p)
{
    for (size_t i = 0; i < a->request_headers.count; i++) {
        if (str_eq(a->request_headers.items[i].text, p->text))
            return true;
    }
    return false;
}

static void add_login_patterns(struct translator *t, const struct authorizer *a, struct buf *b)
{
    for (size_t i = 0; i < a->upstream_headers.count; i++) {
        const struct pattern *p = &a->upstream_headers.items[i];

        if (!login_pattern_is_specific(p) || (p->kind == PATTERN_EXACT && login_keeps(p->text)))
            continue;
        if (is_in_check(a, p))
            envoy_problem(t,
                          "provider %.*s: Envoy removes a client's own %.*s before it asks the "
                          "provider; remove it from includeRequestHeadersInCheck",
                          STR_ARG(a->name), STR_ARG(p->text));
        buf_adds(b, p->kind == PATTERN_SUFFIX ? "'" : "'^");
        add_characters(b, p->text, true, true);
        buf_adds(b, p->kind == PATTERN_PREFIX ? "', " : "$', ");
    }
}

static void add_edited(struct buf *b, const struct header_edits *e)
{
    for (size_t i = 0; i < e->remove_count; i++)
        add_member(b, e->remove[i]);
    for (size_t i = 0; i < e->set_count; i++)
        add_member(b, e->set[i].name);
}

/* The script runs before the route is known, so it gets the headers that any route replaces. */
static void add_all_edited(struct buf *b, const struct listener *l)
{
    buf_adds(b, "local edited = {");
    for (size_t i = 0; l->http && i < l->http->vhost_count; i++) {
        const struct vhost *v = l->http->vhosts[i];

        for (const struct route *r = v->routes; r < v->routes + v->route_count; r++) {
            add_edited(b, &r->request);
            for (size_t k = 0; k < r->cluster_count; k++)
                add_edited(b, &r->clusters[k].request);
        }
    }
    buf_adds(b, "}\n");
}

static void add_forged_headers(struct translator *t, struct buf *b, const struct listener *l)
{
    const bool is_gateway = l->kind == LISTENER_GATEWAY;

    add_flag(b, "is_gateway", is_gateway);
    add_flag(b, "is_tls", l->tls);
    add_flag(b, "has_balancer", l->takes_proxy_header && !l->takes_any_balancer);
    add_flag(b, "drops_dots", is_gateway && l->underscores_by_default && l->authorizer_count > 0);
    add_all_edited(b, l);
    add_set(b, "forwarding", edge_forwarding_headers);
    add_set(b, "kept", login_kept_headers);
    buf_adds(b, "local addresses = {");
    for (size_t i = 0; i < EDGE_ADDRESS_HEADERS; i++)
        add_string(b, "", edge_forwarding_headers[i], false, ", ");
    buf_adds(b, "}\n");
    buf_printf(b, "local written = {['x-forwarded-proto'] = true, ['x-forwarded-port'] = %s}\n",
               t->rules->headers.forwarded_port ? "true" : "false");
    buf_adds(b, "local dropped = {");
    add_member(b, STR("x-envoy-peer-metadata"));
    add_member(b, STR("x-envoy-peer-metadata-id"));
    for (size_t i = 0; i < l->token_count; i++) {
        add_member(b, l->tokens[i].payload_header);
        for (size_t k = 0; k < l->tokens[i].output_count; k++)
            add_member(b, l->tokens[i].outputs[k].header);
    }
    buf_adds(b, "}\nlocal logins = {");
    for (size_t i = 0; login_is_guarded(l) && i < l->authorizer_count; i++)
        add_login_patterns(t, &l->authorizers[i], b);
    buf_adds(b, "}\n");
}

/* Envoy finds a token only after the exact text of a scheme such as "Bearer ". */
static void add_schemes(struct buf *b, const struct listener *l)
{
    buf_adds(b, "local schemes = {");
    for (size_t i = 0; i < l->token_count; i++) {
        for (size_t k = 0; k < l->tokens[i].header_count; k++) {
            const struct token_header *h = &l->tokens[i].headers[k];

            if (!str_ends(h->prefix, STR(" ")))
                continue;
            add_string(b, "{", h->name, false, ", ");
            add_string(b, "", h->prefix, false, "}, ");
        }
    }
    buf_adds(b, "}\n");
}

static bool has_members(const struct listener *l)
{
    return l->tls ? l->tls->client == TLS_CLIENT_MESH : l->kind == LISTENER_INBOUND;
}

/* Write who may name a client. */
static void add_believed(const struct translator *t, struct buf *b, const struct listener *l)
{
    const bool is_gateway = l->kind == LISTENER_GATEWAY;

    buf_printf(b, "local hops = %u\n", l->trusted_hops);
    add_flag(b, "has_members", has_members(l));
    add_flag(b, "trusts_all", l->trusted_hops > 0 && l->trusted_proxy_count == 0);
    add_string(b, "local gateways, proxies = {}, {}\nfor name in (",
               is_gateway ? STR_NONE : t->rules->gateway_identities, false,
               "):gmatch('%S+') do gateways[name] = true end\nfor bits in ('");
    for (size_t i = 0; i < l->trusted_proxy_count; i++) {
        const struct cidr *subnet = &l->trusted_proxies[i].subnet;

        buf_printf(b, " %u", subnet->base.family);
        for (unsigned k = 0; k < subnet->bits; k++)
            buf_addc(b, subnet->base.ip[k / 8] & (0x80u >> k % 8) ? '1' : '0');
    }
    buf_adds(b, "'):gmatch('%d+') do proxies[#proxies + 1] = bits end\n");
}

/* They are in one text, because a Lua function can have only so many constants. */
static void add_revoked(const struct translator *t, struct buf *b, const struct listener *l)
{
    buf_printf(b,
               "local revoked = {}\n"
               "for serial in ('%.*s'):gmatch('%%x+') do revoked[serial] = true end\n",
               STR_ARG(has_members(l) ? t->in->revoked_serials : STR_NONE));
}

/* `keys` are those of the metadata that rules read. */
static void add_readings(struct translator *t, struct buf *b, const struct listener *l,
                         const struct node *keys)
{
    add_flag(b, "cleans_paths", snapshot_path_mode(t->rules, l->kind) != PATH_AS_IS);
    add_flag(b, "reads_host", node_get(keys, STR(":authority")));
    add_flag(b, "reads_peer", node_get(keys, STR(ENVOY_PEER)));
    add_flag(b, "reads_network", node_get(keys, STR(ENVOY_NETWORK)));
    buf_printf(b, "local own_port = ':%u'\nlocal prefixes = {", l->at.port);
    for (const struct node *n = keys->first; n; n = n->next) {
        if (str_starts(n->key, STR("/")))
            add_string(b, "", n->key, false, ", ");
    }
    buf_adds(b, "}\nlocal fields = {}\nfor _, name in ipairs({");
    for (const struct node *n = keys->first; n; n = n->next) {
        if (str_starts(n->key, STR(ENVOY_FIELD)))
            add_string(b, "", str_sub(n->key, strlen(ENVOY_FIELD), n->key.n), false, ", ");
    }
    buf_adds(b, "}) do\n"
                "  local plain = name:gsub('[_.]', '-')\n"
                "  fields[plain] = {name, unpack(fields[plain] or {})}\n"
                "end\n");
}

struct str envoy_reading(struct translator *t, struct str key)
{
    (void)msg_entry(t->readings, key);
    return key;
}

static void add_screen(struct translator *t, struct buf *code, const struct listener *l)
{
    add_forged_headers(t, code, l);
    add_schemes(code, l);
    add_believed(t, code, l);
    add_revoked(t, code, l);
    add_readings(t, code, l, t->readings.node);
    buf_adds(code, paths_code);
    buf_adds(code, addresses_code);
    buf_adds(code, headers_code);
    buf_adds(code, main_code);
}

static const char spellings_code[] =
    "function envoy_on_request(h)\n"
    "  local headers, forged = h:headers(), {}\n"
    "  for name in pairs(headers) do\n"
    "    local plain = name:gsub('[_.]', '-')\n"
    "    if plain ~= name and edited[plain] then forged[#forged + 1] = name end\n"
    "  end\n"
    "  for _, name in ipairs(forged) do headers:remove(name) end\n"
    "end\n";

/* For callers, the script only removes the other spellings of the headers that routes replace. */
static void add_caller_screen(struct buf *code, const struct listener *l)
{
    struct buf edited;

    buf_init(&edited, SIZE_MAX / 2);
    add_all_edited(&edited, l);
    if (str_has(buf_str(&edited), '-')) { /* an edited header has other spellings */
        buf_add(code, buf_str(&edited));
        buf_adds(code, spellings_code);
    }
    buf_done(&edited);
}

void envoy_screen(struct translator *t, struct str filter, const struct listener *l)
{
    struct buf code;

    buf_init(&code, SIZE_MAX / 2); /* the size of the documents bounds it */
    envoy_edits_code(t, &code);
    if (l->kind == LISTENER_OUTBOUND)
        add_caller_screen(&code, l);
    else
        add_screen(t, &code, l);
    if (code.n > 0)
        msg_text(envoy_table_entry(t, filter, MSG_LUA_PER_ROUTE), "source_code.inline_string",
                 arena_str(&t->arena, buf_str(&code)));
    buf_done(&code);
}
