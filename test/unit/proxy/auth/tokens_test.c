/* A worker verifies a token once, and remembers no token that it has not verified. */
#include "proxy/auth/tokens.h"

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "pki/jwk.h"
#include "test/test.h"

#define SECRET "0123456789abcdef0123456789abcdef"
#define KEY    "\"kty\":\"oct\",\"k\":\"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY\""
#define OTHER  "\"kty\":\"oct\",\"k\":\"QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE\""
#define USERS  (3 * TOKENS_KEPT)

static enum token_status verify(struct worker *w, const struct token_rule *rule, const char *secret,
                                unsigned user)
{
    static const char header[] = "{\"alg\":\"HS256\"}";
    struct verified_token *t = NULL;
    enum token_status status;
    uint8_t mac[HASH_BYTES];
    char claims[64];
    struct buf b;

    snprintf(claims, sizeof(claims), "{\"exp\":%u}", user);
    buf_init(&b, 1024);
    base64url_encode(&b, header, strlen(header));
    buf_addc(&b, '.');
    base64url_encode(&b, claims, strlen(claims));
    hash_hmac(str_from(secret), buf_str(&b), mac);
    buf_addc(&b, '.');
    base64url_encode(&b, mac, sizeof(mac));
    status = tokens_verify(w, rule, buf_str(&b), &t);
    if (status == TOKEN_VALID)
        CHECK_INT((unsigned)t->expires_s, user);
    token_unref(t);
    buf_done(&b);
    return status;
}

TEST(the_tokens_of_many_users_are_verified_once_for_a_key_set)
{
    const struct token_rule rule = {.keys_id = STR("a"), .keys = STR("{" KEY "}")},
                            other = {.keys_id = STR("b"), .keys = STR("{" OTHER "}")};
    struct worker *w = MEM_NEW(struct worker);
    struct jwk_set **keys;
    struct err err;

    w->loop = loop_new(&err);
    tokens_init(w);
    for (unsigned user = 0; user < USERS; user++) {
        CHECK_INT(verify(w, &rule, "forged", user), TOKEN_BAD_SIGNATURE);
        CHECK_INT(verify(w, &rule, SECRET, user), TOKEN_VALID);
    }
    for (unsigned user = 0; user < USERS; user++) {
        CHECK_INT(verify(w, &rule, "forged", user), TOKEN_BAD_SIGNATURE);
        CHECK_INT(verify(w, &other, SECRET, user), TOKEN_BAD_SIGNATURE);
    }
    /* An issuer begins with its keys. Without them, only what is remembered is valid. */
    keys = map_get(w->slots[SLOT_TOKENS], rule.keys_id);
    jwk_set_free(*keys);
    *keys = NULL;
    for (unsigned user = 0; user < USERS; user++)
        CHECK_INT(verify(w, &rule, SECRET, user), TOKEN_VALID);
    CHECK_INT(verify(w, &rule, SECRET, USERS), TOKEN_NO_KEY);
    tokens_done(w);
    loop_free(w->loop);
    mem_free(w);
}
