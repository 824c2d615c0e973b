#include "cmd/modules/workload/common/service_jwt.h"

#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/identity.h"
#include "pki/jwk.h"
#include "pki/key.h"

#define ALGORITHM   "RS256"
#define SECONDS_MAX (INT64_MAX / 4000)

/* ---- settings ---- */

static bool has_only(struct str s, char lowest, const char *excluded)
{
    for (size_t i = 0; i < s.n; i++) {
        if (s.p[i] < lowest || s.p[i] > '~' || strchr(excluded, s.p[i]))
            return false;
    }
    return true;
}

/* OpenID Connect Discovery 1.0, section 3. Verifiers append a path to it, so no slash ends it. */
int service_jwt_check_issuer(struct str url, struct err *err)
{
    const struct str scheme = STR("https://");
    struct str rest = str_sub(url, scheme.n, url.n), authority = STR_NONE;

    if (str_starts(url, scheme) && url.n <= SERVICE_JWT_TEXT_MAX &&
        has_only(url, '!', "?#@\"\\<>") && !str_ends(url, STR("/")) &&
        str_next(&rest, '/', &authority) && authority.n > 0 && authority.p[0] != ':')
        return 0;
    return err_set(err, ERR_INVALID,
                   "service_jwt_issuer must be an https URL without user, query, fragment or "
                   "final slash, such as https://id.example.com/prod");
}

int service_jwt_check_audience(struct str audience, struct err *err)
{
    if (audience.n > 0 && audience.n <= SERVICE_JWT_TEXT_MAX && has_only(audience, ' ', "") &&
        !str_starts(audience, STR(", ")) && !str_ends(audience, STR(", ")) &&
        !str_contains(audience, ", , "))
        return 0;
    return err_set(err, ERR_INVALID, "an audience has 1 to %u printable ASCII characters",
                   SERVICE_JWT_TEXT_MAX);
}

bool service_jwt_next_audience(struct str *audiences, struct str *one)
{
    size_t at;

    if (!str_find(*audiences, STR(", "), &at))
        at = audiences->n;
    *one = str_sub(*audiences, 0, at);
    *audiences = str_sub(*audiences, at + 2, audiences->n);
    return one->n > 0;
}

bool service_jwt_has_audience(struct str audiences, struct str one)
{
    for (struct str next; service_jwt_next_audience(&audiences, &next);) {
        if (str_eq(next, one))
            return true;
    }
    return false;
}

/* ---- signing ---- */

static void write_header(struct str key_id, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_cstr(&w, "alg", ALGORITHM);
    json_str(&w, "kid", key_id);
    json_cstr(&w, "typ", "JWT");
    json_end(&w);
}

static void write_claims(const struct service_jwt *c, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_str(&w, "iss", c->issuer);
    json_str(&w, "sub", c->subject);
    if (str_contains(c->audience, ", ")) {
        json_array(&w, "aud");
        for (struct str rest = c->audience, one; service_jwt_next_audience(&rest, &one);)
            json_str(&w, NULL, one);
        json_end(&w);
    } else {
        json_str(&w, "aud", c->audience);
    }
    json_int(&w, "iat", c->issued_ms / 1000);
    json_int(&w, "exp", c->expires_ms / 1000);
    json_str(&w, "namespace", c->ns);
    json_str(&w, "account", c->account);
    json_str(&w, "host", c->host);
    json_end(&w);
}

int service_jwt_sign(const struct service_jwt *claims, const struct key *key, struct str key_id,
                     struct buf *out, struct err *err)
{
    const size_t start = out->n;
    struct buf json, signature;
    int rc;

    buf_init(&json, JWT_BYTES_MAX);
    write_header(key_id, &json);
    base64url_encode(out, json.p, json.n);
    buf_addc(out, '.');
    buf_clear(&json);
    write_claims(claims, &json);
    base64url_encode(out, json.p, json.n);
    buf_done(&json);
    buf_init(&signature, KEY_SIGNED_MAX);
    rc = key_sign_any(key, str_sub(buf_str(out), start, out->n), &signature, err);
    buf_addc(out, '.');
    base64url_encode(out, signature.p, signature.n);
    buf_done(&signature);
    if (rc)
        return err_set(err, ERR_IO, "cannot sign the JWT");
    return out->failed ? err_set(err, ERR_LIMIT, "the JWT is too long") : 0;
}

/* ---- reading ---- */

bool service_jwt_read(struct str token, struct arena *a, struct jwt *parts,
                      struct service_jwt *claims)
{
    const struct node *c;
    int64_t issued, expires;

    if (!jwt_read(token, a, parts) || !parts->claims)
        return false;
    c = parts->claims;
    if (!str_int(node_text(c, "iat"), 0, SECONDS_MAX, &issued) ||
        !str_int(node_text(c, "exp"), issued + 1, SECONDS_MAX, &expires))
        return false;
    *claims = (struct service_jwt){.issuer = node_text(c, "iss"),
                                   .subject = node_text(c, "sub"),
                                   .audience = node_text(c, "aud"),
                                   .ns = node_text(c, "namespace"),
                                   .account = node_text(c, "account"),
                                   .host = node_text(c, "host"),
                                   .issued_ms = issued * 1000,
                                   .expires_ms = expires * 1000};
    for (const struct node *n = node_first(c, "aud"); n; n = n->next)
        claims->audience = arena_printf(a, "%.*s%s%.*s", STR_ARG(claims->audience),
                                        claims->audience.n ? ", " : "", STR_ARG(n->text));
    return claims->subject.n > 0 && claims->audience.n > 0;
}

int service_jwt_verify(const struct service_jwt_verifier *v, struct str token, struct arena *a,
                       struct jwt *parts, struct service_jwt *claims, struct err *err)
{
    struct identity id;

    if (!service_jwt_read(token, a, parts, claims))
        return err_set(err, ERR_INVALID, "the token is not a JWT of a service");
    if (!v->keys ||
        jwk_set_verify(v->keys, parts->alg, parts->kid, parts->text, parts->signature) != JWK_GOOD)
        return err_set(err, ERR_INVALID, "no key of this mesh has signed the token");
    if (identity_parse(claims->subject, &id, err) || !str_eq(id.trust_domain, v->trust_domain))
        return err_set(err, ERR_INVALID, "the token's subject is not in this trust domain");
    if (v->now_ms >= claims->expires_ms)
        return err_set(err, ERR_INVALID, "the token has expired");
    if (!service_jwt_has_audience(claims->audience, v->audience))
        return err_set(err, ERR_INVALID, "the token is for another audience");
    return 0;
}
