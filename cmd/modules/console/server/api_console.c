/* What the console needs of the server: sessions on the TLS port. A request of a session
 * becomes one with the token of the operator who asked for the link. */
#include "cmd/modules/console/common/gate.h"
#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/audit.h"
#include "mesh/base/limits.h"

void api_create_link(struct api_call *c)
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
    if (gate_link(c->api->gate, c->r->head->authority, authorization, &url, &err)) {
        reply_err(c->r, &err);
    } else {
        json_str(api_begin(c), "url", buf_str(&url));
        json_time(&c->writer, "expires", loop_wall_ms(c->server->loop) + GATE_LINK_MS);
        api_end(c, 201);
    }
    buf_done(&url);
}

void api_audit_sign_in(void *api, struct serve_request *r, const struct str *credential)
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

void api_note_login(struct api_call *c)
{
    audit_console_login(c->server, c->r, STR("by weft console on the operator's machine"));
    (void)api_begin(c);
    api_end(c, 200);
}

void api_body_limit_with_console(const struct serve_request *r, size_t *max)
{
    const struct api *api = r->owner;
    struct str authorization;

    if (gate_is_for_console(r) && gate_admits(api->gate, r, &authorization))
        serve_replace_field(r, STR("authorization"), authorization);
    api_body_limit(r, max);
}

void api_handle_with_console(struct serve_request *r)
{
    const struct api *api = r->owner;

    if (!gate_is_for_console(r) || gate_handle(api->gate, r))
        api_handle(r);
}
