/* What an agent does for a route, and the fields of Envoy's routes cannot say.
 *
 * Envoy overwrites `server` after a route's edits. So where one route edits that header, the
 * listener passes it through, and the other routes set it.
 *
 * A gateway's script writes `forwarded`. The route's metadata has the parameters that change.
 *
 * A redirect can neither drop the port of a request nor carry it to another host. The route marks
 * its response, and the script then writes the scheme and the authority as proxy/http/edit.c does.
 */
#include "cmd/modules/envoy/translate/parts.h"

#include "proxy/http/route_headers.h"

#define REDIRECT_MARK "x-weft-redirect"
#define FORWARDED_FOR STR("x-forwarded-for")
#define REAL_IP       STR("x-real-ip")
#define SERVER        STR("server")

static const char forwarded_code[] =
    "function align_forwarded(h)\n"
    "  local parameters = h:metadata():get('forwarded')\n"
    "  if not parameters then return end\n"
    "  local text = h:headers():get('forwarded'):gsub('(%a+)=[^;]*', parameters)\n"
    "  text = text:gsub(';+', ';'):match('^;?(.-);?$')\n"
    "  h:headers():remove('forwarded')\n"
    "  if text ~= '' then h:headers():add('forwarded', text) end\n"
    "end\n";

static const char location_code[] =
    "local function usual_port(scheme) return scheme == 'https' and 443 or 80 end\n"
    "local function port_of(authority) return tonumber(authority:match(':(%d+)$') or '') end\n"
    "function envoy_on_response(h)\n"
    "  local mark = h:headers():get('" REDIRECT_MARK "')\n"
    "  if not mark then return end\n"
    "  h:headers():remove('" REDIRECT_MARK "')\n"
    "  local named, port, asked, from = mark:match('^(%S+) (%S+) (%S+) ?(.*)')\n"
    "  local scheme, host, path = h:headers():get('location'):match('^(.-)://([^/]*)(.*)')\n"
    "  from = from == 'https' and from or 'http'\n"
    "  if not named:find('s') then scheme = from end\n"
    "  if not named:find('a') then host = nil end\n"
    "  local is_same_site, old_port = not host and scheme == from, port_of(asked) or "
    "usual_port(from)\n"
    "  local keeps_port = port == 'request' or (port == 'kept' and is_same_site)\n"
    "  port = tonumber(port) or port_of(host or '') or keeps_port and old_port or "
    "usual_port(scheme)\n"
    "  if not is_same_site or port ~= old_port then\n"
    "    asked = (host or asked):gsub(':%d*$', '')\n"
    "    if port ~= usual_port(scheme) then asked = asked .. ':' .. port end\n"
    "  end\n"
    "  h:headers():replace('location', scheme .. '://' .. asked .. path)\n"
    "end\n";

void envoy_edits_code(const struct translator *t, struct buf *code)
{
    if (t->edits & ENVOY_EDITS_FORWARDED)
        buf_adds(code, forwarded_code);
    if (t->edits & ENVOY_EDITS_LOCATION)
        buf_adds(code, location_code);
}

/* Return the HeaderValue of a new edit that sets a header. */
static struct msg add_edit(struct msg m, const char *list)
{
    m = msg_at(m, list);
    msg_word(m, "append_action", "OVERWRITE_IF_EXISTS_OR_ADD");
    return msg_at(m, "header");
}

/* ---- redirects ---- */

/* The script costs every call of a listener, so an outbound one does without where it can. */
bool envoy_edits_location(const struct listener *l, const struct route *r)
{
    const struct route_redirect *to = &r->redirect;

    if (r->action != ROUTE_REDIRECT || edits_name(&r->response, STR("location")))
        return false;
    if (l->kind != LISTENER_OUTBOUND || to->scheme.n > 0 || to->port > 0)
        return true;
    return to->implied_port == IMPLIED_PORT_OF_SCHEME ||
           (to->implied_port == IMPLIED_PORT_OF_REQUEST && to->authority.n > 0);
}

/* The mark has what the rule names, its port, and the authority and scheme of the request. */
static void mark_redirect(struct msg m, const struct route_redirect *r)
{
    static const char *const implied[] = {[IMPLIED_PORT_KEPT] = "kept",
                                          [IMPLIED_PORT_OF_REQUEST] = "request",
                                          [IMPLIED_PORT_OF_SCHEME] = "scheme"};
    const char *port = r->port ? arena_printf(m.arena, "%u", r->port).p : implied[r->implied_port];

    m = add_edit(m, "response_headers_to_add[]");
    msg_word(m, "key", REDIRECT_MARK);
    msg_text(m, "value",
             arena_printf(m.arena, "%c%c %s %%REQ(:authority)%% %%REQ(x-forwarded-proto)%%",
                          r->scheme.n ? 's' : '-', r->authority.n ? 'a' : '-', port));
}

/* ---- forwarded ---- */

/* Does the route leave a header with a fixed value, or with none? */
static bool find_fixed(const struct route *r, struct str name, struct str *value)
{
    const struct header_edits *e = &r->request;

    for (size_t i = e->set_count; i-- > 0;) {
        if (str_eq(e->set[i].name, name)) {
            *value = e->set[i].value.text;
            return e->set[i].value.count == 0 && value->n > 0;
        }
    }
    *value = STR("");
    for (size_t i = 0; i < e->remove_count; i++) {
        if (str_eq(e->remove[i], name))
            return true;
    }
    return false;
}

/* Return the parameters of `forwarded` that the route changes. */
static struct msg forwarded_parameters(struct arena *a, const struct route *r)
{
    const struct msg all = msg_new(a);
    struct str value;

    if (edits_name(&r->request, STR("forwarded")))
        return all;
    if (find_fixed(r, FORWARDED_FOR, &value) || (find_fixed(r, REAL_IP, &value) && value.n > 0))
        msg_text(all, "for", forwarded_parameter(a, STR("for"), value));
    if (find_fixed(r, STR("x-forwarded-host"), &value))
        msg_text(all, "host", forwarded_parameter(a, STR("host"), value));
    if (find_fixed(r, STR("x-forwarded-proto"), &value))
        msg_text(all, "proto", forwarded_parameter(a, STR("proto"), value));
    return all;
}

/* Policies may read x-real-ip, so the route changes it. */
static void align_forwarded(struct translator *t, struct msg m, const struct route *r)
{
    const struct msg parameters = forwarded_parameters(m.arena, r);
    struct str value;

    if (parameters.node->count > 0)
        msg_put(msg_entry(msg_at(m, "metadata.filter_metadata"), STR(ENVOY_LUA_METADATA)),
                "forwarded", parameters.node);
    if (edits_name(&r->request, REAL_IP) || !find_fixed(r, FORWARDED_FOR, &value))
        return;
    if (forwarded_address(value).n > 0)
        envoy_header_value(t, add_edit(m, "request_headers_to_add[]"), REAL_IP,
                           &(struct header_format){.text = forwarded_address(value)});
    else
        msg_text(m, "request_headers_to_remove[]", REAL_IP);
}

/* ---- all ---- */

static bool has_destination_that_edits_server(const struct route *r)
{
    for (size_t i = 0; i < r->cluster_count; i++) {
        if (edits_name(&r->clusters[i].response, SERVER))
            return true;
    }
    return false;
}

static unsigned edits_of(struct arena *a, const struct listener *l, const struct route *r)
{
    unsigned edits = envoy_edits_location(l, r) ? ENVOY_EDITS_LOCATION : 0;

    if (edits_name(&r->response, SERVER) || has_destination_that_edits_server(r))
        edits |= ENVOY_EDITS_SERVER;
    if (l->kind == LISTENER_GATEWAY && edits_exist(&r->request) &&
        forwarded_parameters(a, r).node->count > 0)
        edits |= ENVOY_EDITS_FORWARDED;
    return edits;
}

unsigned envoy_find_edits(struct arena *a, const struct listener *l)
{
    unsigned edits = 0;

    for (size_t i = 0; l->kind != LISTENER_INBOUND && l->http && i < l->http->vhost_count; i++) {
        const struct vhost *v = l->http->vhosts[i];

        for (size_t k = 0; k < v->route_count; k++)
            edits |= edits_of(a, l, &v->routes[k]);
    }
    return edits;
}

void envoy_own_headers(struct translator *t, struct msg m, const struct route *r,
                       const struct weighted_cluster *to)
{
    const struct listener *l = t->listener;
    const struct own_headers *own = &t->rules->headers;
    const struct str server = l->kind == LISTENER_OUTBOUND ? own->outbound_server : own->server;

    if ((t->edits & ENVOY_EDITS_SERVER) && server.n > 0 && !route_edits_response(r, to, SERVER) &&
        (to || !has_destination_that_edits_server(r)))
        envoy_header_value(t, add_edit(m, "response_headers_to_add[]"), SERVER,
                           &(struct header_format){.text = server});
    if (to)
        return;
    if (envoy_edits_location(l, r))
        mark_redirect(m, &r->redirect);
    if (l->kind == LISTENER_GATEWAY && edits_exist(&r->request))
        align_forwarded(t, m, r);
}
