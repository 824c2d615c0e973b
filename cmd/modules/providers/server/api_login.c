/* /v1/login: an operator's credential for the token of an IdentityProvider. */
#include "cmd/modules/providers/server/api_login.h"

#include "cmd/modules/providers/server/login.h"
#include "cmd/server/api/routes/api_operators.h"
#include "cmd/server/auth/throttle.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/kinds/kinds.h"
#include "pki/key.h"
#include "pki/token.h"
#include "store/records/ledger.h"
#include "store/store.h"

#define REFUSALS_MINUTE 60 /* from one address: 429 */

/* A request, which may have to wait for UserInfo. */
struct login {
    struct server_state *server;
    struct serve_request *r;
    struct arena arena;
    struct str provider, id_token, access_token;
    struct verified verified; /* its document is valid only in one turn */
    struct str userinfo;
    bool has_userinfo;
    struct fetch *fetch;
    struct store_wait turn;
};

#define AT(member) offsetof(struct login, member)
const struct request_member api_login_body[] = {
    {"provider", REQUEST_TEXT, AT(provider), .is_required = true},
    {"idToken", REQUEST_TEXT, AT(id_token), .is_required = true},
    {"accessToken", REQUEST_TEXT, AT(access_token),
     .if_empty = "only the claims of the ID token count"},
    {0},
};

void api_list_logins(struct api_call *c)
{
    size_t count;
    struct object *const *objects = publish_objects(c->server->publish, &count);
    struct json_writer *w = api_begin(c);

    json_array(w, "items");
    for (size_t i = 0; i < count; i++) {
        const struct identity_provider *p = objects[i]->spec;

        if (objects[i]->meta.kind->id != KIND_IDENTITY_PROVIDER || !p->login)
            continue;
        json_object(w, NULL);
        json_str(w, "name", objects[i]->meta.name);
        json_str(w, "issuer", p->issuer);
        json_str(w, "clientId", p->audience);
        json_str_if(w, "clientSecret", p->login->client_secret);
        json_str_if(w, "redirectUri", p->login->redirect_uri);
        json_str_if(w, "deviceClientId", p->login->device_client_id);
        json_str_if(w, "deviceClientSecret", p->login->device_client_secret);
        json_strs(w, "scopes", p->login->scopes, p->login->scopes_count);
        json_str_if(w, "caCertificates", p->ca_certificates);
        json_end(w);
    }
    api_end(c, 200);
}

static void login_free(struct login *l)
{
    if (l->fetch)
        fetch_cancel(l->fetch);
    store_wait_cancel(&l->turn);
    arena_done(&l->arena);
    mem_free(l);
}

static void on_gone(struct serve_request *r)
{
    login_free(r->user);
}

static bool count_refusals(struct login *l, unsigned count)
{
    const struct str source = throttle_source(&l->r->peer, &l->arena);

    return throttle_take(l->server->throttle,
                         arena_printf(&l->arena, "login %.*s", STR_ARG(source)), count,
                         REFUSALS_MINUTE, loop_now_ms(l->server->loop));
}

static void refuse(struct login *l, const struct provider_refusal *refusal)
{
    if (refusal->status != 503)
        (void)count_refusals(l, 1);
    l->r->on_gone = NULL;
    providers_reply(l->server, l->r, "login", &l->verified, refusal);
    login_free(l);
}

static void grant(struct login *l, struct operator_row *row)
{
    struct provider_refusal refusal;
    struct ledger_audit audit;
    struct err err;

    role_audit(l->server, l->r, "operator.login", &l->arena, &audit);
    audit.actor = row->creator;
    audit.job = row->job;
    l->r->on_gone = NULL;
    if (api_issue_operator(l->server, l->r, row, &audit, &l->arena, &err) == 0) {
        login_free(l);
    } else if (err.code == ERR_DENIED) {
        (void)providers_refuse(&refusal, 401, false, "%s", err.text);
        refusal.why.cause = err.cause;
        refuse(l, &refusal);
    } else {
        reply_err(l->r, &err);
        login_free(l);
    }
}

static void on_userinfo(void *arg, const struct fetch_answer *answer, const struct err *err);

static int ask_userinfo(struct login *l, struct provider_refusal *refusal)
{
    struct err err;

    if (l->access_token.n == 0)
        return providers_refuse(
            refusal, 401, false,
            "the token lacks claims that the rules need, and there is no access "
            "token to ask the provider for them; log in by browser or --device");
    l->fetch = providers_fetch_userinfo(providers_of(l->server), l->provider, l->access_token,
                                        on_userinfo, l, &err);
    if (!l->fetch)
        return providers_refuse(refusal, 502, false, "UserInfo cannot be asked: %s", err.text);
    l->r->user = l;
    l->r->on_gone = on_gone;
    return 0;
}

static bool needs_userinfo(struct login *l, const struct verified *v)
{
    return !l->has_userinfo && login_needs_userinfo(v, l->access_token.n > 0, &l->arena) &&
           providers_userinfo_url(providers_of(l->server), l->provider, &l->arena).n > 0;
}

/* It starts again after UserInfo, because the document may have changed in between. */
static void proceed(struct login *l)
{
    struct provider_refusal refusal;
    struct operator_row row;
    struct verified *v = &l->verified;
    int rc = providers_verify(l->server, l->provider, l->id_token, &l->arena, v, &refusal);

    if (rc == 0 && needs_userinfo(l, v)) {
        if (ask_userinfo(l, &refusal))
            refuse(l, &refusal);
        return;
    }
    if (rc == 0 && l->has_userinfo)
        rc = login_add_claims(v, l->userinfo, &l->arena, &refusal);
    if (rc || login_credential(v, loop_wall_ms(l->server->loop), &l->arena, &row, &refusal))
        refuse(l, &refusal);
    else
        grant(l, &row);
}

static void on_turn(struct store_wait *w, bool has_turn)
{
    struct login *l = CONTAINER(w, struct login, turn);
    struct provider_refusal refusal;

    (void)has_turn; /* always */
    if (store_is_writer(l->server->store)) {
        proceed(l);
        return;
    }
    (void)providers_refuse(&refusal, 503, false, "another server makes the changes now; try again");
    refuse(l, &refusal);
}

static void on_userinfo(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct provider_refusal refusal;
    struct login *l = arg;

    l->fetch = NULL;
    if (err) {
        (void)providers_refuse(&refusal, 502, false, "the provider's UserInfo: %s", err->text);
        refuse(l, &refusal);
    } else if (answer->status != 200) {
        (void)providers_refuse(&refusal, answer->status / 100 == 4 ? 401 : 502, false,
                               "the provider's UserInfo has answered with the status %u",
                               answer->status);
        refuse(l, &refusal);
    } else {
        l->userinfo = arena_str(&l->arena, answer->body);
        l->has_userinfo = true;
        if (store_take_turn(l->server->store, false, &l->turn, on_turn))
            on_turn(&l->turn, true);
    }
}

void api_log_in(struct api_call *c)
{
    struct login *l = MEM_NEW(struct login);
    struct err err;

    l->server = c->server;
    l->r = c->r;
    arena_init(&l->arena);
    if (!count_refusals(l, 0)) {
        serve_header(c->r, "retry-after", STR("60"));
        reply_problem(c->r, 429, http_reason(429), "too many requests; try again in a minute");
        login_free(l);
    } else if (request_read(arena_str(&l->arena, c->r->body), api_login_body, &l->arena, l, &err)) {
        reply_err(c->r, &err);
        login_free(l);
    } else {
        proceed(l);
    }
}

/* A credential that an administrator has made may be shared, so its holder does not end it. */
void api_log_out(struct api_call *c)
{
    struct ledger_audit audit;
    struct operator_row row;
    size_t count = 0;
    struct err err;

    role_audit(c->server, c->r, "operator.logout", &c->arena, &audit);
    if (role_credential(c->server, c->r, &c->arena, &row, &err) || row.spent.n == 0) {
        reply_problem(c->r, 409, http_reason(409), "this caller did not log in by a provider");
        return;
    }
    audit.object = row.id;
    if (operator_row_revoke(c->server->store, row.id, &audit, &count, &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_uint(api_begin(c), "revoked", count);
    api_end(c, 200);
}
