/* Verifies the tokens of OpenID Connect providers, for the logins of operators and for joins. */
#include "cmd/server/state/module.h"
#include "cmd/modules/providers/server/admission.h"
#include "cmd/modules/providers/server/api_login.h"
#include "cmd/modules/providers/server/api_providers.h"
#include "cmd/modules/providers/server/login.h"
#include "cmd/modules/providers/server/review.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/change/change.h"

extern const struct server_module providers_server;

struct providers *providers_of(const struct server_state *s)
{
    return server_module_state(s, &providers_server);
}

static void *open_module(struct api *api, struct err *err)
{
    return providers_new(api->server, err);
}

static void close_module(void *state)
{
    providers_free(state);
}

static void on_event(struct server_state *s, const struct server_event *e)
{
    if (e->type == SERVER_HOST_ADMITTED)
        admission_note_address(s, node_text(e->join, "provider"),
                               node_text(e->join, "meshAddress"));
}

static void add_problems(const struct api *api, const struct map *elsewhere, struct problems *p)
{
    (void)elsewhere;
    providers_problems(api->server, p);
}

static int on_change(struct change *x, enum server_change_step step)
{
    if (step == SERVER_CHANGE_WARN)
        review_warn_of_change(x->to->server, &x->objects, x->deletion_count, &x->findings);
    return 0;
}

static void revoke_logins(struct api_call *c)
{
    c->params[0] = login_name(c->params[0], c->params[1], &c->arena);
    api_revoke_operator(c);
}

/* clang-format off */
static const struct api_route routes[] = {
    {"DELETE", "/v1/operators/{provider}/{operator}", ACCESS_ADMIN, revoke_logins,
     .summary = "Revoke the credentials of somebody's logins", .query = api_revoke_operator_query},
    {"GET", "/v1/login", ACCESS_ANYONE, api_list_logins,
     .summary = "List the providers that offer a login"},
    {"POST", "/v1/login", ACCESS_ANYONE, api_log_in, .body_max = LOGIN_BODY_BYTES,
     .summary = "Exchange a provider's token for a credential", .body = api_login_body,
     .details = "503 with Retry-After while the provider's keys are fetched."},
    {"DELETE", "/v1/login", ACCESS_VIEW, api_log_out, .filters = true,
     .summary = "Revoke the caller's credential, if it came by a login"},
    {"GET", "/v1/address", ACCESS_VIEW, api_get_address, .filters = true,
     .summary = "Read the address of the mesh, for joining and logging in by a provider"},
    {"POST", "/v1/providers/{provider}/check", ACCESS_ADMIN, api_check_provider,
     .summary = "Show how a provider judges a token", .body = api_check_provider_body,
     .details = "Returns its `claims`, whether it is `valid`, and the rules for `join` and "
                "`login`."},
    {0},
};
/* clang-format on */

const struct server_module providers_server = {
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .problems = add_problems,
    .expiries = admission_list_addresses,
    .on_change = on_change,
    .admit = admission_judge,
    .join_rules = admission_list_rules,
    .routes = routes,
};
