#include "cmd/modules/providers/server/login.h"

#include "cmd/modules/providers/documents/shared_issuers.h"
#include "cmd/modules/providers/server/review.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

#define NAME_BYTES  128u /* of the part behind the provider */
#define SHOWN_BYTES 300u /* of a claim in a message */
/* Limit (Hosts): Claims that are kept of a login. If exceeded: A change of its rule revokes it. */
#define KEPT_BYTES (64u << 10)

int login_add_claims(struct verified *v, struct str userinfo, struct arena *a,
                     struct provider_refusal *refusal)
{
    struct node *claims = node_copy(a, v->token.claims), *more;
    const struct str subject = node_text(claims, "sub");
    struct err err;

    if (json_read(userinfo, a, &more, &err) || more->kind != NODE_MAP || node_twin(more))
        return providers_refuse(refusal, 502, false,
                                "the provider's UserInfo response is not a JSON object");
    if (subject.n == 0 || !str_eq(subject, node_text(more, "sub")))
        return providers_refuse(refusal, 401, false,
                                "the access token is for another subject than the ID token");
    for (const struct node *n = more->first; n; n = n->next) {
        /* The token's email_verified does not overrule that of UserInfo. */
        const bool is_unverified =
            node_get(v->token.claims, STR("email_verified")) && !claims_find(more, &n->key, 1);

        if (!node_get(claims, n->key) && !is_unverified)
            node_set(claims, n->key, node_copy(a, n));
    }
    v->token.claims = claims;
    return 0;
}

/* Could this claim, which the token lacks, decide on the rights or on the name? An empty `name`
 * stands for any. */
static bool needs(const struct verified *v, struct str name, struct arena *a)
{
    const struct operator_rule *r = rights_grant(v->provider, v->token.claims, a).first;

    return rights_depend_on(v->provider, v->token.claims, name, a) ||
           (r && r->name_claim_count > 0 && claims_lack(v->token.claims, r->name_claim[0], name));
}

/* Rules only add rights, so a ready token gets what its own claims give. */
bool login_needs_userinfo(const struct verified *v, bool has_access_token, struct arena *a)
{
    if (!has_access_token && rights_grant(v->provider, v->token.claims, a).first)
        return false;
    return v->provider->login && needs(v, STR_NONE, a);
}

/* Entra sends a reference in place of a long list of groups (OpenID Connect Core 1.0, 5.6.2). */
static int check_whole(const struct verified *v, struct arena *a, struct provider_refusal *refusal)
{
    const struct node *names = node_get(v->token.claims, STR("_claim_names"));

    for (const struct node *n = names ? names->first : NULL; n; n = n->next) {
        if (n->key.n > 0 && needs(v, n->key, a))
            return providers_refuse(
                refusal, 403, false,
                "the provider has left the claim %.*s out of the token, because "
                "it is too long; have it send only the groups or roles that are "
                "assigned to this application",
                STR_ARG(str_sub(n->key, 0, SHOWN_BYTES)));
    }
    return 0;
}

static struct str shown_claim(const struct node *claims, const char *name, struct arena *a)
{
    const struct node *n = node_get(claims, str_from(name));
    struct json_writer w;
    struct str text;
    struct buf json;

    if (!n)
        return STR("");
    buf_init(&json, JWT_BYTES_MAX);
    w = json_writer(&json);
    json_node(&w, NULL, n);
    text = arena_printf(a, ", %s %.*s%s", name, STR_ARG(str_sub(buf_str(&json), 0, SHOWN_BYTES)),
                        json.n > SHOWN_BYTES ? "..." : "");
    buf_done(&json);
    return text;
}

/* It shows what the token says of its holder, and nothing of the rules. */
static int refuse_unfit(const struct verified *v, struct arena *a, struct provider_refusal *refusal)
{
    const struct node *claims = v->token.claims;
    const struct operator_rule *r = claims_operator_rule(v->provider, claims);
    const struct str subject = shown_claim(claims, "sub", a),
                     email = shown_claim(claims, "email", a),
                     groups = shown_claim(claims,
                                          node_get(claims, STR("roles")) ? "roles" : "groups", a);

    if (r && shared_issuer_admits_strangers(v->provider->issuer, r->when, r->when_count))
        return providers_refuse_open_rule(v, (size_t)(r - v->provider->operators), refusal);
    return providers_refuse(refusal, 403, false,
                            "no rule of the provider %.*s gives a role to this token%.*s%.*s%s%.*s",
                            STR_ARG(v->name), STR_ARG(subject), STR_ARG(email),
                            email.n && !claims_find(claims, &STR("email"), 1) ? " (not verified)"
                                                                              : "",
                            STR_ARG(groups.n ? groups : STR(", no groups")));
}

/* Names are shown in logs and typed in commands. The row's creator has the subject as it is. */
struct str login_name(struct str provider, struct str value, struct arena *a)
{
    struct str rest = arena_lower(a, str_sub(value, 0, NAME_BYTES));
    char *plain = ARENA_ARRAY(a, rest.n + 1, char), *end = plain;

    while (rest.n > 0) {
        const size_t bytes = MAX(str_utf8(rest), 1);
        const char c = rest.p[0];

        memcpy(end, rest.p, bytes);
        if (bytes == 1 && !(c >= 'a' && c <= 'z') && !(c >= '0' && c <= '9') &&
            !str_has(STR("._@:+-"), c))
            *end = '_';
        end += bytes;
        rest = str_sub(rest, bytes, rest.n);
    }
    return arena_printf(a, "%.*s/%s", STR_ARG(provider), plain);
}

/* The claims as JSON, by which a change of the rules judges the login again; empty if too long. */
static struct str keep_claims(const struct node *claims, struct arena *a)
{
    struct buf json;
    struct json_writer w = json_writer(&json);
    struct str text;

    buf_init(&json, KEPT_BYTES);
    json_node(&w, NULL, claims);
    text = json.failed ? STR_NONE : arena_str(a, buf_str(&json));
    buf_done(&json);
    return text;
}

int login_credential(const struct verified *v, int64_t now_ms, struct arena *a,
                     struct operator_row *out, struct provider_refusal *refusal)
{
    static const struct str subject_claim = STR_INIT("sub");
    const struct identity_provider *p = v->provider;
    const struct node *claims = v->token.claims;
    const struct grant g = rights_grant(v->provider, claims, a);
    const struct str *path;
    struct str value;
    size_t depth;

    if (check_whole(v, a, refusal))
        return -1;
    if (!g.first)
        return refuse_unfit(v, a, refusal);
    path = g.first->name_claim_count ? g.first->name_claim : &subject_claim;
    depth = MAX(g.first->name_claim_count, 1);
    value = claims_text(claims, path, depth);
    if (value.n == 0)
        return providers_refuse(
            refusal, 403, false,
            "the token does not have the claim %.*s, which names the credential, "
            "or says that it is not verified",
            STR_ARG(claims_path_text(path, depth, a)));
    *out = (struct operator_row){
        .name = login_name(v->name, value, a),
        .creator = arena_printf(a, "provider %.*s, rule%s %.*s, subject %.*s", STR_ARG(v->name),
                                str_has(g.numbers, ',') ? "s" : "", STR_ARG(g.numbers),
                                STR_ARG(str_sub(node_text(claims, "sub"), 0, SHOWN_BYTES))),
        .created_ms = now_ms,
        .expires_ms = now_ms + g.ttl_ms,
        .provider = v->name,
        .rules = review_rule_digests(p, a)[g.last - p->operators],
        .job = v->job,
        .spent = claims_digest(&v->token, a),
        .spent_until_ms = claims_expiry_ms(claims),
        .claims = keep_claims(claims, a),
        .is_token_reusable = g.is_token_reusable};
    rights_to_row(&g.rights, out);
    return 0;
}
