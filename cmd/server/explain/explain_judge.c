/* What the agent that receives a call, at a gateway or before an application, decides about it. */
#include "cmd/server/explain/explain_parts.h"

#include <string.h>

#include "cmd/server/explain/explain_allow.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/decode.h"
#include "mesh/snapshot/extension.h"
#include "mesh/snapshot/refusals.h"
#include "pki/jwk.h"
#include "proxy/auth/authorize.h"
#include "proxy/auth/limit_match.h"
#include "proxy/auth/path.h"

/* Only the agent fetches the keys of a jwksUri, so such a signature is assumed to be valid. */
static enum token_status verify_token(void *arg, const struct token_rule *r, struct str text,
                                      struct verified_token **out)
{
    enum token_status status;
    struct jwk_set *keys;
    struct err err;

    (void)arg;
    if (r->state != ISSUER_KEYS_KNOWN) {
        *out = token_decode(text);
        return *out ? TOKEN_VALID : TOKEN_MALFORMED;
    }
    keys = jwk_set_new(r->keys, &err);
    status = token_verify(keys, text, out);
    jwk_set_free(keys);
    return status;
}

/* Put the token at the first location of its issuer's rule, or of the first rule. */
static void add_token(struct http_head *h, const struct listener *l, struct str text)
{
    struct verified_token *t = token_decode(text);
    const struct token_rule *r = l->tokens;

    for (size_t i = l->token_count; t && i-- > 0;) {
        if (str_eq(l->tokens[i].issuer, t->issuer))
            r = &l->tokens[i];
    }
    token_unref(t);
    if (r->header_count > 0)
        http_add(h, r->headers[0].name,
                 arena_printf(h->arena, "%.*s%.*s", STR_ARG(r->headers[0].prefix), STR_ARG(text)));
    else if (r->param_count > 0)
        h->path = http_query_set(h->arena, h->path, r->params[0], text);
    else
        http_add(h, STR("cookie"),
                 arena_printf(h->arena, "%.*s=%.*s", STR_ARG(r->cookies[0]), STR_ARG(text)));
}

static void check_tokens(struct explanation *e, const struct listener *l, struct judged *j)
{
    const struct authenticator a = {.rules = l->tokens,
                                    .rule_count = l->token_count,
                                    .now_s = loop_wall_ms(e->server->loop) / 1000,
                                    .verify = verify_token};
    struct str text = e->query.token;
    struct http_head *h = &j->stream.in_head;
    enum token_status status;

    if (l->token_count == 0 || !j->info.stream)
        return;
    if (text.n > 0)
        add_token(h, l, text);
    authentication_drop_outputs(a.rules, a.rule_count, h);
    status = authenticate(&a, h, &j->tokens);
    if (status != TOKEN_VALID) {
        explain_refuse(e, STEP_TOKEN,
                       arena_printf(e->a, "refused (%.*s): %u", STR_ARG(token_status_text(status)),
                                    token_status_http(status)),
                       STR_NONE, 0);
        return;
    }
    j->info.token = authentication_facts(&j->tokens);
    authentication_apply(&j->tokens, h);
    for (const struct request_token *t = j->tokens.tokens; t && t->token; t = t->next)
        explain_add_step(
            e, STEP_TOKEN,
            arena_printf(e->a, "of %.*s, %s", STR_ARG(t->token->issuer),
                         t->rule->state == ISSUER_KEYS_KNOWN
                             ? "valid"
                             : "valid if its signature is, which only the agent can verify"));
}

/* "ns[default]-policy[web]-rule[0]" as a document and its rule. */
static struct str document_of(struct arena *a, struct str name, unsigned *rule)
{
    struct str ns, policy, number;
    uint64_t n = 0;

    if (!str_cut(&name, ']', &ns) || !str_cut(&name, ']', &policy) || !str_cut(&name, ']', &number))
        return STR_NONE;
    ns = str_sub(ns, strlen("ns["), ns.n);
    policy = str_sub(policy, strlen("-policy["), policy.n);
    *rule = str_uint(str_sub(number, strlen("-rule["), number.n), 0, UINT32_MAX - 1, &n)
                ? (unsigned)n + 1
                : 0;
    return arena_printf(a, "AuthorizationPolicy %.*s/%.*s", STR_ARG(ns), STR_ARG(policy));
}

static void explain_rule(struct explanation *e, const char *result, struct str name,
                         bool is_refused)
{
    unsigned rule = 0;
    struct str document = document_of(e->a, name, &rule);
    struct step *s = explain_add_step(e, STEP_POLICY, str_from(result));

    s->document = document;
    s->rule = rule;
    s->refuses = is_refused;
    e->is_refused = e->is_refused || is_refused;
}

static void explain_password(struct explanation *e, const struct authorizer *a,
                             const struct authorization_rule *r, bool is_tcp)
{
    const bool is_refused = is_tcp || a->user_count == 0;
    struct str result = STR("without a right one it gets 401");

    if (is_refused)
        result = explain_refusal(e, is_tcp ? "a connection has none" : "there are no users", 403);
    explain_rule(
        e,
        arena_printf(e->a, "it needs a password of %.*s; %.*s", STR_ARG(a->name), STR_ARG(result))
            .p,
        r->name, is_refused);
}

static void explain_authorizers(struct explanation *e, const struct listener *l, struct judged *j)
{
    bool is_tcp = j->info.stream == NULL;

    if (l->kind == LISTENER_GATEWAY && !e->is_client_unknown && authorize_refuses_address(&j->info))
        return;
    for (size_t i = 0; i < l->authorizer_count && !e->is_refused; i++) {
        const struct authorizer *a = &l->authorizers[i];
        bool is_usable =
            a->protocol == AUTHORIZER_GRPC || (a->protocol == AUTHORIZER_HTTP && !is_tcp);

        for (size_t k = 0; k < a->rule_count; k++) {
            const struct authorization_rule *r =
                a->rules[k].is_tcp == is_tcp && !a->rules[k].is_dry_run
                    ? authorize_find(&a->rules[k], &j->info)
                    : NULL;

            if (r && a->protocol == AUTHORIZER_PASSWORD)
                explain_password(e, a, r, is_tcp);
            else if (r)
                explain_rule(e,
                             arena_printf(e->a, "the provider \"%.*s\" %s", STR_ARG(a->name),
                                          is_usable
                                              ? "is asked, and must agree"
                                              : str_cstr(explain_refusal(
                                                    e, "cannot be asked about this call", 403)))
                                 .p,
                             r->name, !is_usable);
        }
    }
}

static void add_miss(void *arg, struct explain_miss miss, struct str document, unsigned rule)
{
    explain_refuse(arg, STEP_NO_MATCH, miss.reason, document, rule)->public_result =
        miss.public_reason;
}

static void note_refusing_rule(void *arg, const struct policy_set *set,
                               const struct authorization_rule *rule)
{
    struct judged *j = arg;

    j->refusing_set = set;
    j->refusing_rule = rule;
}

/* Behind a gateway, source.ip is the gateway's address, which is known. */
static bool reads_client_address(const struct clause_group *g, bool is_at_gateway)
{
    for (size_t i = 0; i < g->count; i++) {
        for (size_t k = 0; k < g->clauses[i].count; k++) {
            const enum attribute id = g->clauses[i].conditions[k].attribute.id;

            if (id == ATTRIBUTE_DOWNSTREAM_REMOTE_IP ||
                (is_at_gateway && id == ATTRIBUTE_DOWNSTREAM_DIRECT_REMOTE_IP))
                return true;
        }
    }
    return false;
}

static bool depends_on_client_address(const struct listener *l)
{
    for (size_t i = 0; i < l->policy_count; i++) {
        const struct policy_set *set = &l->policies[i];

        for (size_t k = 0; !set->is_dry_run && k < set->rule_count; k++) {
            for (size_t g = 0; g < set->rules[k].group_count; g++) {
                if (reads_client_address(&set->rules[k].groups[g], l->kind == LISTENER_GATEWAY))
                    return true;
            }
        }
    }
    return false;
}

static void explain_policies(struct explanation *e, const struct catalog *c,
                             const struct local_service *s, struct judged *j)
{
    const struct listener *l = j->info.listener;
    const char *why = "refused, for there are ALLOW policies and none of their rules applies";

    if (e->is_client_unknown && depends_on_client_address(l))
        explain_add_step(e, STEP_ADDRESS,
                         STR("a policy depends on the client's address, which is not known here: a "
                             "real client may get another verdict"));
    if (authorize(l->policies, l->policy_count, &j->info, note_refusing_rule, j)) {
        explain_rule(e, j->info.allowed_by.n ? "allowed" : "allowed: no policy is against it",
                     j->info.allowed_by, false);
    } else if (j->refusing_rule) {
        explain_rule(e, str_cstr(explain_refusal(e, "refused", 403)), j->refusing_rule->name, true);
    } else {
        struct step *step =
            explain_refuse(e, STEP_POLICY, explain_refusal(e, why, 403), STR_NONE, 0);

        if (l->kind == LISTENER_INBOUND && j->client.is_mutual)
            step->closed_service =
                arena_printf(e->a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name));
        explain_allow(c, s, j->refusing_set, &j->info, add_miss, e);
    }
}

void explain_extensions(struct explanation *e, const struct listener *l, bool is_http)
{
    for (size_t i = 0; i < l->extension_count; i++) {
        const struct extension *x = l->extensions[i];

        if (is_http || x->module.is_network)
            explain_add_step(e, STEP_EXTENSION,
                             arena_printf(e->a,
                                          "a %s also decides: it may refuse or change the call",
                                          x->kind == EXTENSION_LUA ? "script" : "module"))
                ->document = arena_str(e->a, x->name);
    }
}

void explain_limits(struct explanation *e, const struct listener *l, const struct stream_info *info)
{
    static const char *const keys[] = {[LIMIT_KEY_NONE] = "",
                                       [LIMIT_KEY_ADDRESS] = " for each address",
                                       [LIMIT_KEY_PRINCIPAL] = " for each caller",
                                       [LIMIT_KEY_HEADER] = " for each value of the header ",
                                       [LIMIT_KEY_CLAIM] = " for each value of the claim "};

    for (size_t i = 0; info->stream && i < l->limit_count; i++) {
        const struct limit *x = &l->limits[i];

        if (limit_matches(info, x))
            explain_add_step(e, STEP_LIMIT,
                             arena_printf(e->a,
                                          "%.*s: %u per %.4g s (burst %u) at this instance%s%.*s; "
                                          "further requests get %u",
                                          STR_ARG(x->name), x->requests,
                                          (double)x->interval_ns / 1e9, x->burst, keys[x->key],
                                          STR_ARG(x->header), x->status))
                ->document = arena_printf(e->a, "RateLimit %.*s", STR_ARG(x->object));
    }
}

static struct str label_of(struct explanation *e, const struct object *o)
{
    return o ? object_label(e->a, &o->meta) : STR_NONE;
}

/* Returns false if the call is refused. */
static bool explain_tls(struct explanation *e, const struct host_view *v,
                        const struct local_service *s, const struct listener *l, bool is_mutual)
{
    struct mtls_choice c = catalog_service_mtls(v->catalog.objects, v->catalog.object_count,
                                                v->catalog.root_namespace, s, s->port);
    struct step *step;

    if (l->mtls == MTLS_STRICT && !is_mutual) {
        explain_refuse(e, STEP_MTLS,
                       !c.by && catalog_is_on_loopback(s)
                           ? STR("required for a program on loopback, but the caller sends "
                                 "plaintext: the connection is closed")
                           : STR("required, but the caller sends plaintext: the connection is "
                                 "closed"),
                       label_of(e, c.by), 0);
        return false;
    }
    if (l->mtls == MTLS_DISABLE && is_mutual && !l->tls) {
        explain_refuse(e, STEP_MTLS, STR("disabled, but a DestinationRule makes the caller use it"),
                       label_of(e, c.by), 0);
        return false;
    }
    step =
        explain_add_step(e, STEP_MTLS,
                         is_mutual ? l->mtls == MTLS_STRICT ? STR("yes, and required") : STR("yes")
                                   : STR("no, and not required"));
    step->document = label_of(e, c.by);
    return true;
}

bool explain_normalise(struct explanation *e, const struct snapshot *rules, enum listener_kind kind,
                       struct http_head *h)
{
    if (path_normalise(snapshot_path_mode(rules, kind), h->path, e->a, &h->path))
        return true;
    explain_refuse(e, STEP_ROUTE, STR("the path holds %00 or \"..;\": 400"), STR_NONE, 0);
    return false;
}

void explain_filters(struct explanation *e, const struct host_view *v,
                     const struct local_service *s, const struct listener *l, struct judged *j)
{
    j->info.client = &j->client;
    j->info.arena = e->a;
    j->info.listener = l;
    j->info.rules = v->rules;
    if (j->info.stream && !explain_normalise(e, v->rules, l->kind, &j->stream.in_head))
        return;
    if (explain_is_redirected_early(l, &j->info))
        return;
    explain_authorizers(e, l, j);
    if (!e->is_refused)
        check_tokens(e, l, j);
    if (!e->is_refused)
        explain_policies(e, &v->catalog, s, j);
}

static void judge_inbound(struct explanation *e, const struct host_view *v,
                          const struct endpoint *at, bool is_mutual)
{
    const struct listener *l = snapshot_inbound(v->rules, at->addr.port);
    struct judged j = {.client = {.kind = LISTENER_INBOUND,
                                  .is_mutual = is_mutual,
                                  .is_tls = is_mutual,
                                  .remote = e->source,
                                  .original = at->addr}};
    const struct local_service *s = NULL;
    struct err err;

    l = l ? l : snapshot_bound(v->rules, &at->addr);
    for (size_t i = 0; l && i < v->self.service_count; i++) {
        const struct local_service *one = &v->self.services[i];

        if (str_eq(one->key, l->service) && (!s || one->port == at->addr.port))
            s = one;
    }
    if (!s || l->kind != LISTENER_INBOUND) {
        explain_add_step(e, STEP_POLICY, STR("no policy: the port is not taken in by the agent"));
        return;
    }
    if (is_mutual) {
        j.client.peer_uri = e->identity;
        j.client.peer = identity_parse(e->identity, &j.peer, &err) == 0 ? &j.peer : NULL;
        j.info.remote = e->forwarded_for;
    }
    http_head_share(&j.stream.in_head, &e->stream.in_head, e->a);
    if (e->is_by_address && l->protocol == APP_TCP)
        j.stream.in_head.path = STR_NONE;
    j.info.stream = j.stream.in_head.path.n ? &j.stream : NULL;
    e->is_tls_disabled = l->mtls == MTLS_DISABLE;
    if (!explain_tls(e, v, s, l, is_mutual))
        return;
    if (e->has_own_tls && listener_reads_requests(l)) {
        explain_refuse(
            e, STEP_POLICY,
            STR("closed, because its own TLS would hide requests from a RateLimit, an "
                "extension or a RequestAuthentication: set protocol = tls for the service"),
            STR_NONE, 0);
        return;
    }
    explain_filters(e, v, s, l, &j);
    if (!e->is_refused) {
        explain_extensions(e, l, j.info.stream != NULL);
        explain_limits(e, l, &j.info);
    }
    authentication_done(&j.tokens);
}

void explain_call(struct explanation *e, const struct registry_host *h, const struct endpoint *at,
                  bool is_mutual)
{
    struct err err;
    const struct host_view *v = compiled_views_get(e->views, h, STR_NONE, &err);

    if (!v) {
        explain_refuse(e, STEP_POLICY,
                       arena_printf(e->a, "the rules of host %.*s cannot be built: %s",
                                    STR_ARG(h->name), err.text),
                       STR_NONE, 0);
        return;
    }
    judge_inbound(e, v, at, is_mutual);
}
