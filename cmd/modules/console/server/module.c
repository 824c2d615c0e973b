/* The web console on the server's TLS port. A request of a browser's session becomes one with the
 * token of the operator who asked for the link. */
#include "cmd/server/state/module.h"
#include "cmd/modules/console/common/gate.h"
#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/auth/audit.h"
#include "mesh/base/limits.h"

extern const struct server_module console_server;

static struct gate *gate_of(const struct api *api)
{
    return server_module_state(api->server, &console_server);
}

static void create_link(struct api_call *c)
{
    struct str authorization;
    struct buf url;
    struct err err;

    if (c->r->uid >= 0 || !http_get(c->r->head, STR("authorization"), &authorization)) {
        reply_problem(c->r, 409, "Conflict",
                      "a link to the server's port belongs to an operator's credential: use weft "
                      "login, or run weft console without --direct");
        return;
    }
    buf_init(&url, LIMIT_API_BODY_BYTES);
    if (gate_link(gate_of(c->api), c->r->head->authority, authorization, &url, &err)) {
        reply_err(c->r, &err);
    } else {
        json_str(api_begin(c), "url", buf_str(&url));
        json_time(&c->writer, "expires", loop_wall_ms(c->server->loop) + GATE_LINK_MS);
        api_end(c, 201);
    }
    buf_done(&url);
}

static void audit_sign_in(void *api, struct serve_request *r, const struct str *credential)
{
    const struct server_state *s = ((const struct api *)api)->server;

    if (!credential) {
        audit_refusal(s, r, STR("unknown link"), STR("it was used before, or has expired"));
        return;
    }
    serve_replace_field(r, STR("authorization"), *credential);
    if (caller_of(s, r).role == ROLE_NONE) /* the session will get no answer from the API */
        audit_refusal(s, r, STR("expired or revoked"), STR_NONE);
    else
        audit_console_login(s, r, STR("by a link to the server's port"));
}

static void note_login(struct api_call *c)
{
    audit_console_login(c->server, c->r, STR("by weft console on the operator's machine"));
    (void)api_begin(c);
    api_end(c, 200);
}

static void limit_body(const struct serve_request *r, size_t *max)
{
    struct str authorization;

    if (gate_is_for_console(r) && gate_admits(gate_of(r->owner), r, &authorization))
        serve_replace_field(r, STR("authorization"), authorization);
    api_body_limit(r, max);
}

static void handle(struct serve_request *r)
{
    if (!gate_is_for_console(r) || gate_handle(gate_of(r->owner), r))
        api_handle(r);
}

static void *open_module(struct api *api, struct err *err)
{
    struct gate *gate = gate_new(api->server->loop, true);

    (void)err;
    gate_observe(gate, audit_sign_in, api);
    api->port.handle = handle;
    api->port.body_limit = limit_body;
    return gate;
}

static void close_module(void *state)
{
    gate_free(state);
}

/* clang-format off */
static const struct api_route routes[] = {
    {"POST", "/v1/console/links", ACCESS_VIEW, create_link, .filters = true,
     .summary = "Create a link to the console of this server",
     .place = API_ANY_SERVER,
     .details = "Returns a `url` that works once, until it `expires`. 409 on the socket."},
    {"POST", "/v1/console/logins", ACCESS_VIEW, note_login, .filters = true,
     .summary = "Record that the caller opens a console on its own machine", .place = API_ANY_SERVER},
    {0},
};
/* clang-format on */

const struct server_module console_server = {
    .open = open_module,
    .close = close_module,
    .routes = routes,
};
