#include "cmd/server/api/dispatch/dispatch.h"

#include <string.h>

#include "cmd/server/api/dispatch/forward.h"
#include "cmd/server/api/dispatch/input_check.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/auth/audit.h"
#include "cmd/server/auth/local_user.h"
#include "cmd/server/peers/peers.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "pki/ca.h"
#include "pki/token.h"
#include "proxy/rpc/response_warning.h"
#include "store/records/operator_rows.h"
#include "store/store.h"

/* Does the path fit the pattern? Segments in braces go to params. */
static bool path_matches(struct str pattern, struct str path, struct api_call *c)
{
    struct str want, have;

    c->param_count = 0;
    pattern = str_sub(pattern, 1, pattern.n);
    if (!str_starts(path, STR("/")))
        return false;
    path = str_sub(path, 1, path.n);
    while (str_next(&pattern, '/', &want)) {
        if (!str_next(&path, '/', &have) || have.n == 0)
            return false;
        if (want.p[0] == '{')
            c->params[c->param_count++] = have;
        else if (!str_eq(want, have))
            return false;
    }
    return path.n == 0;
}

static void refuse_path(struct serve_request *r, const struct buf *allowed)
{
    if (allowed->n) {
        serve_header(r, "allow", buf_str(allowed));
        reply_problem(r, 405, "Method Not Allowed", "this path is known, but not with this method");
    } else {
        reply_problem(r, 404, "Not Found", "no such path");
    }
}

static void audit_bad_token(struct api_call *c)
{
    struct operator_row row;
    struct err unknown;

    if (role_find_credential(c->server, c->r, &c->arena, &row, &unknown) == 0)
        audit_refusal(c->server, c->r, STR("expired or revoked"), STR_NONE);
    else
        audit_refusal(c->server, c->r, STR("unknown token"),
                      role_describe_token(c->server, c->r, &c->arena));
}

static void refuse_unknown(struct api_call *c)
{
    struct operator_row row;
    struct err err;

    if (!role_has_token(c->r))
        (void)err_set(&err, ERR_DENIED, "this needs %s",
                      c->route->access == ACCESS_AGENT ? "the certificate of a host"
                                                       : "an operator's token: weft login");
    else if (role_credential(c->server, c->r, &c->arena, &row, &err) == 0)
        (void)err_set(&err, ERR_DENIED, "this server does not know the role of the credential");
    if (err.code != ERR_DENIED) {
        reply_err(c->r, &err);
        return;
    }
    if (role_has_token(c->r))
        audit_bad_token(c);
    serve_header(c->r, "www-authenticate", STR("Bearer realm=\"weft\""));
    reply_problem(c->r, 401, http_reason(401), err.text);
}

static void refuse_role(struct api_call *c)
{
    const struct serve_request *r = c->r;
    bool has_token = role_has_token(r);
    struct str why = STR("this needs another identity than the one shown");

    if (c->caller.role == ROLE_NONE && (has_token || (r->uid < 0 && r->peer_uri.n == 0))) {
        refuse_unknown(c);
        return;
    }
    if (has_token) {
        why = arena_printf(&c->arena, "this needs the role %s, and the credential has the role %s",
                           access_name(c->route->access), role_name(c->caller.role));
    } else if (r->uid >= 0 && local_user_failure(r)) {
        why = arena_printf(&c->arena,
                           "the server cannot tell whether user %lld is in the group weft-admin or "
                           "weft-view: %s; try again, or use sudo",
                           (long long)r->uid, local_user_failure(r));
        reply_problem(c->r, 503, http_reason(503), str_cstr(why));
        return;
    } else if (r->uid >= 0) {
        why = STR("only root and members of the group weft-admin (to read: weft-view) may do this");
    }
    audit_refusal(c->server, r, STR("role too low"), STR_NONE);
    reply_problem(c->r, 403, http_reason(403), str_cstr(why));
}

/* Returns false after responding. */
static bool read_limits(struct api_call *c)
{
    struct err err;

    if (role_limits(c->server, c->r, c->route->access, &c->arena, &c->caller, &err)) {
        reply_err(c->r, &err);
        return false;
    }
    if (!c->caller.reads_own || c->route->filters || c->route->access == ACCESS_ANYONE)
        return true;
    api_refuse_reading(c);
    return false;
}

/* The client pins these roots from now on. During a rotation either may be the one that stays. */
static void name_roots(const struct api_call *c)
{
    struct ca_view ca;
    struct buf pins;

    ca_view(c->server->ca, &ca);
    buf_init(&pins, 8 * HASH_BYTES);
    hex_encode(&pins, ca.current->root.pin, HASH_BYTES);
    if (ca.next && ca.new_root) {
        buf_addc(&pins, ',');
        hex_encode(&pins, ca.next->root.pin, HASH_BYTES);
    }
    serve_header(c->r, "weft-roots", buf_str(&pins));
    buf_done(&pins);
}

/* The client tries these when this server does not answer. */
static void name_servers(struct api_call *c)
{
    struct str all[TOKEN_ENDPOINTS_MAX], list = STR("");
    size_t count = peers_addresses(c->server->peers, STR_NONE, all, COUNT(all));

    for (size_t i = 0; i < count; i++)
        list = arena_printf(&c->arena, "%.*s%s%.*s", STR_ARG(list), i ? "," : "", STR_ARG(all[i]));
    if (http_is_value(list))
        serve_header(c->r, "weft-servers", list);
}

/* A caller may be NAMESPACE/NAME, a SPIFFE ID or a block of addresses. */
static bool decode_params(struct api_call *c)
{
    const bool ends_in_caller = str_ends(str_from(c->route->path), STR("{caller}"));

    for (size_t i = 0; i < c->param_count; i++) {
        if (!reply_segment(&c->arena, c->params[i], &c->params[i]) ||
            (str_has(c->params[i], '/') && !(ends_in_caller && i + 1 == c->param_count))) {
            reply_problem(c->r, 404, "Not Found", "nothing has a name like the one in this path");
            return false;
        }
    }
    return true;
}

/* HEAD is GET whose body the codec leaves out. */
static bool method_fits(const char *want, struct str have)
{
    return str_eq(have, str_from(want)) || (str_eq(have, STR("HEAD")) && strcmp(want, "GET") == 0);
}

/* The methods of the routes that have the path but not the method go to `allowed`. */
static const struct api_route *find_route(struct api_call *c, const struct serve_request *r,
                                          struct buf *allowed)
{
    const struct api *api = r->owner;

    for (const struct api_route *route = api->routes; route->method; route++) {
        if (!path_matches(str_from(route->path), r->path, c))
            continue;
        if (method_fits(route->method, r->method))
            return route;
        if (allowed)
            buf_printf(allowed, "%s%s", allowed->n ? ", " : "", route->method);
    }
    return NULL;
}

/* During an upgrade, the writer may check less. The warnings are left to the writer. */
static void check_and_forward(struct api_call *c)
{
    if (!input_check(c))
        return;
    serve_warn(c->r, NULL, WARNING_SENTENCE);
    forward_request(c);
}

void api_dispatch(struct serve_request *r)
{
    struct api *api = r->owner;
    struct api_call c = {
        .api = api, .server = api->server, .r = r, .caller = caller_of(api->server, r)};
    struct buf allowed;

    buf_init(&allowed, 64);
    arena_init(&c.arena);
    if (c.caller.role != ROLE_NONE && role_has_token(r)) {
        name_roots(&c);
        name_servers(&c);
        if (!r->origin) /* else the server that has forwarded it did */
            audit_use(c.server, r);
    }
    c.route = find_route(&c, r, &allowed);
    if (!c.route)
        refuse_path(r, &allowed);
    else if (!role_has_access(c.caller.role, c.route->access))
        refuse_role(&c);
    else if (forward_is_needed(&c))
        check_and_forward(&c);
    else if (read_limits(&c) && input_check(&c) && decode_params(&c))
        peer_query_run(&c);
    store_defer_end(c.server->store);
    buf_done(&c.out);
    arena_done(&c.arena);
    buf_done(&allowed);
}

const struct api_route *api_permitted_route(const struct serve_request *r)
{
    const struct api *api = r->owner;
    struct api_call c = {0};
    const struct api_route *route = find_route(&c, r, NULL);

    return route && role_has_access(caller_of(api->server, r).role, route->access) ? route : NULL;
}

const struct api_route *api_writing_route(const struct serve_request *r)
{
    const struct api_route *route = api_permitted_route(r);

    return route && route->place == API_BY_METHOD && strcmp(route->method, "GET") != 0 ? route
                                                                                       : NULL;
}

void api_body_limit(const struct serve_request *r, size_t *max)
{
    const struct api *api = r->owner;
    enum role role = caller_of(api->server, r).role;
    struct api_call c = {0};
    const struct api_route *route = find_route(&c, r, NULL);

    if (role != ROLE_NONE)
        *max = LIMIT_API_BODY_BYTES;
    if (route && role_has_access(role, route->access))
        *max = MAX(*max, route->body_max);
}
