/* Verifies the tokens of OpenID Connect providers, for the logins of operators and for joins. */
#include "cmd/modules/providers/server/admission.h"
#include "cmd/modules/providers/server/api_login.h"
#include "cmd/modules/providers/server/login.h"
#include "cmd/modules/providers/server/review.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/hosts/enrol.h"
#include "pki/ca.h"
#include "pki/token.h"

static void api_get_address(struct api_call *c)
{
    struct str endpoints[TOKEN_ENDPOINTS_MAX];
    const size_t count = enrol_endpoints(c->server, endpoints);
    struct buf text;

    buf_init(&text, TOKEN_MAX);
    token_format_address(ca_pin(c->server->ca), endpoints, count, &text);
    json_str(api_begin(c), "address", buf_str(&text));
    api_end(c, 200);
    buf_done(&text);
}

struct check_request {
    struct str id_token;
};

static const struct request_member api_check_provider_body[] = {
    {"idToken", REQUEST_TEXT, offsetof(struct check_request, id_token), .is_required = true},
    {0},
};

static void write_rule(struct json_writer *w, const struct node *claims, size_t index,
                       const struct claim_condition *when, size_t count)
{
    const struct claim_condition *failing = claims_failing(claims, when, count);

    json_object(w, NULL);
    json_uint(w, "rule", index + 1);
    json_bool(w, "fits", !failing);
    if (failing) {
        const struct node *found = claims_find(claims, failing->claim, failing->claim_count);

        json_strs(w, "claim", failing->claim, failing->claim_count);
        json_strs(w, "values", failing->values, failing->values_count);
        if (found)
            json_node(w, "found", found);
    }
    json_end(w);
}

static void write_join(struct api_call *c, const struct verified *v)
{
    const struct identity_provider *p = v->provider;
    struct json_writer *w = &c->writer;
    struct provider_refusal refusal;
    struct ledger_admission admission;
    const int rc = admission_of(v, NULL, &c->arena, &admission, &refusal);

    json_object(w, "join");
    json_bool(w, "allowed", rc == 0);
    json_str(w, "detail", rc ? str_from(refusal.why.text) : admission.description);
    json_array(w, "rules");
    for (size_t i = 0; i < p->hosts_count; i++)
        write_rule(w, v->token.claims, i, p->hosts[i].when, p->hosts[i].when_count);
    json_end(w);
    json_end(w);
}

static void write_login(struct api_call *c, const struct verified *v)
{
    const struct identity_provider *p = v->provider;
    struct json_writer *w = &c->writer;
    struct provider_refusal refusal;
    struct operator_row row;
    const int rc = login_credential(v, 0, &c->arena, &row, &refusal);

    json_object(w, "login");
    json_bool(w, "allowed", rc == 0);
    if (rc)
        json_cstr(w, "detail", refusal.why.text);
    else
        json_strf(w, "detail", "%.*s: as %.*s, role %.*s%s%.*s", STR_ARG(row.creator),
                  STR_ARG(row.name), STR_ARG(row.role), row.namespaces.n ? " in " : "",
                  STR_ARG(row.namespaces));
    json_array(w, "rules");
    for (size_t i = 0; i < p->operators_count; i++)
        write_rule(w, v->token.claims, i, p->operators[i].when, p->operators[i].when_count);
    json_end(w);
    json_end(w);
}

static void api_check_provider(struct api_call *c)
{
    struct check_request request = {0};
    struct provider_refusal refusal;
    struct json_writer *w;
    struct verified v;
    int rc;

    api_read_body(c, &request);
    rc = providers_verify(c->server, c->params[0], request.id_token, &c->arena, &v, &refusal);
    if (!v.token.claims) {
        const unsigned status = v.provider ? 422 : 404;

        reply_problem(c->r, status, http_reason(status), refusal.why.text);
        return;
    }
    w = api_begin(c);
    json_bool(w, "valid", rc == 0);
    if (rc)
        json_cstr(w, "detail", refusal.why.text);
    json_flag(w, "awaitsKeys",
              providers_refresh(c->server, c->params[0]) || (rc && refusal.status == 503));
    json_node(w, "claims", v.token.claims);
    if (v.provider->hosts_count > 0)
        write_join(c, &v);
    if (v.provider->operators_count > 0)
        write_login(c, &v);
    api_end(c, 200);
}

/* ---- the module ---- */

extern const struct server_module providers_server;

struct providers *providers_of(const struct server_state *s)
{
    return server_module_state(s, &providers_server);
}

static void on_event(struct server_state *s, const struct server_event *e)
{
    if (e->type == SERVER_HOST_ADMITTED)
        admission_note_address(s, node_text(e->join, "provider"),
                               node_text(e->join, "meshAddress"));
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
     .issues_credentials = true,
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
    .open = providers_new,
    .close = providers_free,
    .on_event = on_event,
    .problems = providers_problems,
    .expiries = admission_list_addresses,
    .on_change = review_change,
    .admit = admission_judge,
    .join_rules = admission_list_rules,
    .routes = routes,
};
