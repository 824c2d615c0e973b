#include "cmd/server/provider/login.h"

#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

#define NAME_BYTES  128u /* of the part behind the provider */
#define SHOWN_BYTES 300u /* of a claim in a message */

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

/* Entra sends a reference in place of a long list of groups (OpenID Connect Core 1.0, 5.6.2). */
static int check_whole(const struct verified *v, struct provider_refusal *refusal)
{
    const struct node *names = node_get(v->token.claims, STR("_claim_names"));

    for (const struct node *n = names ? names->first : NULL; n; n = n->next) {
        if (n->key.n > 0 && claims_needs(v->provider, v->token.claims, n->key))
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
    const struct str subject = shown_claim(claims, "sub", a),
                     email = shown_claim(claims, "email", a),
                     groups = shown_claim(claims, "groups", a);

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

static struct str namespaces_of(const struct operator_rule *r, struct arena *a)
{
    struct str list = STR("");

    for (size_t i = 0; i < r->namespaces_count; i++)
        list =
            arena_printf(a, "%.*s%s%.*s", STR_ARG(list), i ? "," : "", STR_ARG(r->namespaces[i]));
    return list;
}

int login_credential(const struct verified *v, int64_t now_ms, struct arena *a,
                     struct operator_row *out, struct provider_refusal *refusal)
{
    static const struct str subject_claim = STR_INIT("sub");
    const struct node *claims = v->token.claims;
    const struct operator_rule *r = claims_operator_rule(v->provider, claims);
    const struct str *path;
    struct str value;
    size_t depth;

    if (check_whole(v, refusal))
        return -1;
    if (!r)
        return refuse_unfit(v, a, refusal);
    path = r->name_claim_count ? r->name_claim : &subject_claim;
    depth = MAX(r->name_claim_count, 1);
    value = claims_text(claims, path, depth);
    if (value.n == 0)
        return providers_refuse(
            refusal, 403, false,
            "the token does not have the claim %.*s, which names the credential, "
            "or says that it is not verified",
            STR_ARG(claims_path_text(path, depth, a)));
    *out = (struct operator_row){
        .name = login_name(v->name, value, a),
        .role = r->role,
        .namespaces = namespaces_of(r, a),
        .reads_own = r->reads_own || (str_eq(r->role, STR("view")) && r->namespaces_count > 0),
        .creator = arena_printf(a, "provider %.*s, rule %zu, subject %.*s", STR_ARG(v->name),
                                (size_t)(r - v->provider->operators) + 1,
                                STR_ARG(str_sub(node_text(claims, "sub"), 0, SHOWN_BYTES))),
        .created_ms = now_ms,
        .expires_ms = now_ms + identity_provider_ttl_ms(v->provider, r),
        .provider = v->name,
        .rules = providers_rule_digests(v->provider, a)[r - v->provider->operators],
        .is_bounded = !r->may_create_credentials,
        .spent = claims_digest(&v->token, a),
        .spent_until_ms = claims_expiry_ms(claims)};
    return 0;
}
