#include "cmd/modules/providers/server/claims.h"

#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "pki/jwk.h"

#define SHOWN_BYTES 200u          /* of a claim in a message */
#define SECONDS_MAX 253402300799. /* the end of the year 9999 */

static struct str shown(struct str s)
{
    return str_sub(s, 0, SHOWN_BYTES);
}

/* ---- the token ---- */

static bool read_time(const struct node *n, int64_t *ms)
{
    double seconds;

    if (!n || n->kind != NODE_NUMBER || !str_double(n->text, &seconds) || seconds < 0)
        return false;
    *ms = (int64_t)(MIN(seconds, SECONDS_MAX) * 1000);
    return true;
}

struct str claims_digest(const struct jwt *token, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(token->text, hash);
    return arena_hex(a, hash, sizeof(hash));
}

int64_t claims_expiry_ms(const struct node *claims)
{
    int64_t ms;

    return read_time(node_get(claims, STR("exp")), &ms) ? ms : 0;
}

static int refuse_time(const char *what, int64_t at_ms, int64_t now_ms, struct err *err)
{
    struct buf text;

    buf_init(&text, ERR_TEXT_MAX);
    time_format(&text, at_ms, false);
    buf_adds(&text, ", and the server's clock says ");
    time_format(&text, now_ms, false);
    (void)err_set(err, ERR_DENIED, "the token %s %.*s; get a new token, or set the clocks", what,
                  STR_ARG(buf_str(&text)));
    buf_done(&text);
    return -1;
}

static int check_times(const struct node *claims, int64_t now_ms, struct err *err)
{
    const struct node *nbf = node_get(claims, STR("nbf"));
    int64_t expires_ms, starts_ms = 0;

    if (!read_time(node_get(claims, STR("exp")), &expires_ms))
        return err_set(err, ERR_DENIED, "the token has no time of expiry (exp)");
    if (nbf && !read_time(nbf, &starts_ms))
        return err_set(err, ERR_DENIED, "the claim nbf of the token is not a time");
    if (now_ms >= expires_ms)
        return refuse_time("expired at", expires_ms, now_ms, err);
    if (starts_ms > now_ms + CLAIMS_SKEW_MS)
        return refuse_time("is not valid before", starts_ms, now_ms, err);
    return 0;
}

static bool is_string(const struct node *n, struct str text)
{
    return n && n->kind == NODE_STRING && str_eq(n->text, text);
}

static bool has_audience(const struct node *aud, struct str audience)
{
    for (const struct node *n = aud && aud->kind == NODE_LIST ? aud->first : NULL; n; n = n->next) {
        if (is_string(n, audience))
            return true;
    }
    return is_string(aud, audience);
}

/* The client to which the token was issued, if it is one of the provider's; else `audience`. */
static struct str client_of(const struct identity_provider *p, const struct node *claims)
{
    const struct str device = p->login ? p->login->device_client_id : STR_NONE;

    return device.n > 0 && is_string(node_get(claims, STR("aud")), device) ? device : p->audience;
}

int claims_check_parties(const struct identity_provider *p, const struct node *claims,
                         struct err *err)
{
    const struct node *azp = node_get(claims, STR("azp"));
    const struct str client = client_of(p, claims);

    if (!is_string(node_get(claims, STR("iss")), p->issuer))
        return err_set(err, ERR_DENIED, "the token's issuer is \"%.*s\", not \"%.*s\"",
                       STR_ARG(shown(node_text(claims, "iss"))), STR_ARG(shown(p->issuer)));
    if (!has_audience(node_get(claims, STR("aud")), client))
        return err_set(err, ERR_DENIED, "the token's audience (aud) does not have \"%.*s\"",
                       STR_ARG(shown(p->audience)));
    if (p->login && azp && !is_string(azp, client))
        return err_set(err, ERR_DENIED, "the token was issued to another client (azp), \"%.*s\"",
                       STR_ARG(shown(azp->text)));
    return 0;
}

enum claims_verdict claims_verify(const struct identity_provider *p, struct jwk_set *keys,
                                  const struct jwt *token, int64_t now_ms, struct err *err)
{
    enum jwk_verdict signature;

    if (str_starts(token->alg, STR("HS")) || str_eq_nocase(token->alg, STR("none"))) {
        (void)err_set(err, ERR_DENIED, "the algorithm %.*s is not accepted: it has no public key",
                      STR_ARG(shown(token->alg)));
        return CLAIMS_BAD;
    }
    /* Before the signature, so that the token of another issuer causes no fetch of keys. */
    if (claims_check_parties(p, token->claims, err))
        return CLAIMS_BAD;
    signature = jwk_set_verify(keys, token->alg, token->kid, token->text, token->signature);
    if (signature == JWK_NO_KEY) {
        (void)err_set(err, ERR_DENIED,
                      "no key of the issuer with the ID \"%.*s\" verifies its %.*s",
                      STR_ARG(shown(token->kid)), STR_ARG(shown(token->alg)));
        return CLAIMS_UNKNOWN_KEY;
    }
    if (signature != JWK_GOOD) {
        (void)err_set(err, ERR_DENIED, "the token's signature is wrong");
        return CLAIMS_BAD_SIGNATURE;
    }
    return check_times(token->claims, now_ms, err) ? CLAIMS_NOT_NOW : CLAIMS_GOOD;
}

/* ---- conditions ---- */

const struct node *claims_find(const struct node *claims, const struct str *path, size_t count)
{
    const struct node *n = claims;

    if (count == 1 && str_eq(path[0], STR("email")) &&
        str_eq_nocase(node_text(claims, "email_verified"), STR("false")))
        return NULL;
    for (size_t i = 0; n && i < count; i++)
        n = node_get(n, path[i]);
    return n;
}

struct str claims_text(const struct node *claims, const struct str *path, size_t count)
{
    const struct node *n = claims_find(claims, path, count);

    return n && (n->kind == NODE_STRING || n->kind == NODE_NUMBER) ? n->text : STR("");
}

struct str claims_path_text(const struct str *path, size_t count, struct arena *a)
{
    struct str text = STR("");

    for (size_t i = 0; i < count; i++)
        text = arena_printf(a, "%.*s%s%.*s", STR_ARG(text), i ? ", " : "", STR_ARG(path[i]));
    return arena_printf(a, "[%.*s]", STR_ARG(text));
}

static bool value_fits(const struct claim_condition *c, const struct node *n)
{
    if (n->kind != NODE_STRING && n->kind != NODE_NUMBER && n->kind != NODE_BOOL)
        return false;
    for (size_t i = 0; i < c->values_count; i++) {
        struct str value = c->values[i];

        if (str_ends(value, STR("*")) ? str_starts(n->text, str_sub(value, 0, value.n - 1))
                                      : str_eq(n->text, value))
            return true;
    }
    return false;
}

static bool holds(const struct claim_condition *c, const struct node *claims)
{
    const struct node *claim = claims_find(claims, c->claim, c->claim_count);

    if (!claim || claim->kind != NODE_LIST)
        return claim && value_fits(c, claim);
    for (const struct node *n = claim->first; n; n = n->next) {
        if (value_fits(c, n))
            return true;
    }
    return false;
}

const struct claim_condition *claims_failing(const struct node *claims,
                                             const struct claim_condition *when, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!holds(&when[i], claims))
            return &when[i];
    }
    return NULL;
}

/* ---- rules ---- */

const struct host_rule *claims_host_rule(const struct identity_provider *p,
                                         const struct node *claims)
{
    for (size_t i = 0; i < p->hosts_count; i++) {
        if (!claims_failing(claims, p->hosts[i].when, p->hosts[i].when_count))
            return &p->hosts[i];
    }
    return NULL;
}

const struct operator_rule *claims_operator_rule(const struct identity_provider *p,
                                                 const struct node *claims)
{
    for (size_t i = 0; i < p->operators_count; i++) {
        if (!claims_failing(claims, p->operators[i].when, p->operators[i].when_count))
            return &p->operators[i];
    }
    return NULL;
}

bool claims_lack(const struct node *claims, struct str claim, struct str name)
{
    return !node_get(claims, claim) && (name.n == 0 || str_eq(claim, name));
}

bool claims_is_undecided(const struct operator_rule *r, const struct node *claims, struct str name)
{
    bool is = false;

    for (size_t i = 0; i < r->when_count; i++) {
        const struct claim_condition *c = &r->when[i];

        if (!claims_lack(claims, c->claim[0], STR_NONE) && !holds(c, claims))
            return false;
        is |= claims_lack(claims, c->claim[0], name);
    }
    return is;
}

/* ---- jobs ---- */

struct str claims_job(const struct node *claims, struct arena *a)
{
    /* Of GitHub, GitLab, Buildkite and HCP Terraform. */
    static const char *const names[] = {"run_id",       "run_attempt",      "actor",
                                        "pipeline_id",  "job_id",           "user_login",
                                        "build_number", "terraform_run_id", "sha"};
    struct str text = STR("");

    for (size_t i = 0; i < COUNT(names); i++) {
        const struct str value = node_text(claims, names[i]);

        if (value.n > 0)
            text = arena_printf(a, "%.*s%s%s=%.*s", STR_ARG(text), text.n ? " " : "", names[i],
                                STR_ARG(shown(value)));
    }
    return text;
}
