/* Every token of a request is verified, wherever an application may find it. */
#include "proxy/auth/authenticate.h"

#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "pki/jwk.h"
#include "test/test.h"

#define NOW_S  1000000
#define SECRET "0123456789abcdef0123456789abcdef"
#define KEYS   "{\"kty\":\"oct\",\"k\":\"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY\"}"

struct request {
    struct arena arena;
    struct http_head head;
    struct token_rule rules[2];
    struct authentication result;
};

static enum token_status verify(void *arg, const struct token_rule *rule, struct str text,
                                struct verified_token **out)
{
    struct err err;
    struct jwk_set *keys = jwk_set_new(rule->keys, &err);
    enum token_status status = token_verify(keys, text, out);

    (void)arg;
    jwk_set_free(keys);
    return rule->state == ISSUER_KEYS_AWAITED ? TOKEN_KEYS_AWAITED : status;
}

/* The issuer "a" has the usual locations and more; "b" has one header of its own. */
static void request_init(struct request *r)
{
    static struct token_header headers[] = {{STR_INIT("authorization"), STR_INIT("Bearer ")},
                                            {STR_INIT("x-jwt"), STR_INIT("")},
                                            {STR_INIT("x-other"), STR_INIT("")}};
    static struct str param = STR_INIT("access_token"), cookie = STR_INIT("session");
    static struct token_output output = {STR_INIT("x-user"), STR_INIT("sub")};

    *r = (struct request){0};
    arena_init(&r->arena);
    http_head_init(&r->head, &r->arena, true);
    r->head.method = STR("GET");
    r->head.path = STR("/?a=1");
    r->rules[0] = (struct token_rule){.issuer = STR("a"),
                                      .keys = STR(KEYS),
                                      .headers = headers,
                                      .header_count = 2,
                                      .params = &param,
                                      .param_count = 1,
                                      .cookies = &cookie,
                                      .cookie_count = 1,
                                      .outputs = &output,
                                      .output_count = 1};
    r->rules[1] = (struct token_rule){.issuer = STR("b"),
                                      .keys = STR(KEYS),
                                      .headers = &headers[2],
                                      .header_count = 1,
                                      .outputs = &output,
                                      .output_count = 1};
}

static void request_done(struct request *r)
{
    authentication_done(&r->result);
    arena_done(&r->arena);
}

static enum token_status run(struct request *r)
{
    const struct authenticator a = {r->rules, COUNT(r->rules), NOW_S, verify, NULL};

    authentication_done(&r->result);
    return authenticate(&a, &r->head, &r->result);
}

static struct str sign(struct request *r, const char *secret, const char *claims)
{
    static const char header[] = "{\"alg\":\"HS256\"}";
    uint8_t mac[HASH_BYTES];
    struct str token;
    struct buf b;

    buf_init(&b, 1024);
    base64url_encode(&b, header, strlen(header));
    buf_addc(&b, '.');
    base64url_encode(&b, claims, strlen(claims));
    hash_hmac(str_from(secret), buf_str(&b), mac);
    buf_addc(&b, '.');
    base64url_encode(&b, mac, sizeof(mac));
    token = arena_str(&r->arena, buf_str(&b));
    buf_done(&b);
    return token;
}

#define ANN "{\"iss\":\"a\",\"sub\":\"ann\"}"

/* A header with the text before the token; without a header, a parameter. */
static const struct location {
    const char *header, *before;
} locations[] = {
    {"authorization", "Bearer "},
    {"authorization", "bearer "},
    {"authorization", "Bearer\t"},
    {"authorization", "Bearer   "},
    {"x-jwt", ""},
    {"x_jwt", ""},
    {"cookie", "session="},
    {"cookie", "a=1; session = "},
    {NULL, "&access_token="},
    {NULL, "&access%5Ftoken="},
};

static void put(struct request *r, const struct location *at, struct str token)
{
    struct str text = arena_printf(&r->arena, "%s%.*s", at->before, STR_ARG(token));

    if (at->header)
        http_add(&r->head, str_from(at->header), text);
    else
        r->head.path = arena_printf(&r->arena, "%.*s%.*s", STR_ARG(r->head.path), STR_ARG(text));
}

TEST(a_forged_token_is_refused_beside_a_valid_one_in_any_location)
{
    for (size_t i = 0; i < COUNT(locations) * COUNT(locations) * 3; i++) {
        size_t first = i / 3 % COUNT(locations), second = i / 3 / COUNT(locations);
        size_t forged = i % 3; /* 2: neither */
        struct request r;

        request_init(&r);
        put(&r, &locations[first], sign(&r, forged == 0 ? "wrong" : SECRET, ANN));
        put(&r, &locations[second], sign(&r, forged == 1 ? "wrong" : SECRET, ANN));
        if (run(&r) != (forged == 2 ? TOKEN_VALID : TOKEN_BAD_SIGNATURE))
            fail_msg("locations %zu and %zu, forged %zu", first, second, forged);
        request_done(&r);
    }
}

TEST(valid_tokens_are_removed_except_from_cookies)
{
    struct request r;

    request_init(&r);
    for (size_t i = 0; i < COUNT(locations); i++)
        put(&r, &locations[i], sign(&r, SECRET, ANN));
    CHECK_INT(run(&r), TOKEN_VALID);
    authentication_apply(&r.result, &r.head);
    CHECK(str_eq(r.head.path, STR("/?a=1")));
    CHECK_INT(http_count(&r.head, STR("cookie")), 2);
    CHECK_INT(http_count(&r.head, STR("x-user")), 1);
    CHECK_INT(r.head.count, 3);
    request_done(&r);
}

TEST(the_oldest_rule_gives_the_identity_and_its_headers)
{
    struct request r;
    struct str user;

    request_init(&r);
    http_add(&r.head, STR("x-other"), sign(&r, SECRET, "{\"iss\":\"b\",\"sub\":\"bob\"}"));
    http_add(&r.head, STR("x-jwt"), sign(&r, SECRET, ANN));
    CHECK_INT(run(&r), TOKEN_VALID);
    CHECK(str_eq(authentication_facts(&r.result)->subject, STR("ann")));
    authentication_apply(&r.result, &r.head);
    CHECK(http_get(&r.head, STR("x-user"), &user) && str_eq(user, STR("ann")));
    request_done(&r);
}

TEST(a_token_must_satisfy_a_rule_that_names_its_location)
{
    struct request r;

    request_init(&r);
    http_add(&r.head, STR("x-jwt"), sign(&r, SECRET, ANN));
    http_add(&r.head, STR("x-other"), sign(&r, SECRET, ANN));
    CHECK_INT(run(&r), TOKEN_UNKNOWN_ISSUER);
    request_done(&r);
}

TEST(a_valid_token_does_not_vouch_for_one_whose_keys_are_awaited)
{
    struct request r;

    request_init(&r);
    r.rules[1].state = ISSUER_KEYS_AWAITED;
    http_add(&r.head, STR("x-jwt"), sign(&r, SECRET, ANN));
    http_add(&r.head, STR("x-other"), sign(&r, "wrong", "{\"iss\":\"b\"}"));
    CHECK_INT(run(&r), TOKEN_KEYS_AWAITED);
    request_done(&r);
}

TEST(too_many_tokens_are_refused)
{
    struct request r;

    request_init(&r);
    for (size_t i = 0; i < LIMIT_REQUEST_TOKENS; i++)
        put(&r, &locations[0], sign(&r, SECRET, ANN));
    CHECK_INT(run(&r), TOKEN_VALID);
    put(&r, &locations[0], sign(&r, "wrong", ANN));
    CHECK_INT(run(&r), TOKEN_TOO_MANY);
    request_done(&r);
}

TEST(a_token_that_expired_at_the_epoch_is_expired)
{
    struct request r;

    request_init(&r);
    put(&r, &locations[0], sign(&r, SECRET, "{\"iss\":\"a\",\"exp\":0}"));
    CHECK_INT(run(&r), TOKEN_EXPIRED);
    request_done(&r);
}

TEST(a_token_must_be_for_an_audience_of_the_rule)
{
    static const struct {
        const char *claims;
        enum token_status status;
    } rows[] = {
        {"{\"iss\":\"a\",\"aud\":\"shop\"}", TOKEN_VALID},
        {"{\"iss\":\"a\",\"aud\":[\"bank\",\"shop\"]}", TOKEN_VALID},
        {"{\"iss\":\"a\",\"aud\":\"shops\"}", TOKEN_BAD_AUDIENCE},
        {"{\"iss\":\"a\",\"aud\":[\"bank\"]}", TOKEN_BAD_AUDIENCE},
        {"{\"iss\":\"a\"}", TOKEN_BAD_AUDIENCE},
    };
    static struct str audience = STR_INIT("shop");

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct request r;

        request_init(&r);
        r.rules[0].audiences = &audience;
        r.rules[0].audience_count = 1;
        put(&r, &locations[0], sign(&r, SECRET, rows[i].claims));
        CHECK_INT(run(&r), rows[i].status);
        request_done(&r);
    }
}

TEST(a_preflight_passes_without_its_tokens)
{
    struct request r;

    request_init(&r);
    r.rules[0].is_forwarded = true;
    r.head.method = STR("OPTIONS");
    http_add(&r.head, STR("origin"), STR("http://a.test"));
    http_add(&r.head, STR("access-control-request-method"), STR("GET"));
    for (size_t i = 0; i < COUNT(locations); i++)
        put(&r, &locations[i], sign(&r, "wrong", ANN));
    CHECK_INT(run(&r), TOKEN_VALID);
    CHECK(!authentication_facts(&r.result));
    authentication_apply(&r.result, &r.head);
    CHECK(str_eq(r.head.path, STR("/?a=1")));
    CHECK_INT(r.head.count, 2);
    request_done(&r);
}

#define ISSUERS 12u

static enum token_status count_and_verify(void *arg, const struct token_rule *rule, struct str text,
                                          struct verified_token **out)
{
    ++*(size_t *)arg;
    return verify(NULL, rule, text, out);
}

static struct str sign_as(struct request *r, const char *secret, size_t issuer)
{
    return sign(r, secret, arena_printf(&r->arena, "{\"iss\":\"%zu\"}", issuer).p);
}

TEST(a_token_is_verified_by_the_first_rule_and_by_that_of_its_issuer)
{
    static const struct {
        const char *secret;
        size_t issuer, verifications;
        enum token_status status;
    } rows[] = {{SECRET, 0, 1, TOKEN_VALID},
                {SECRET, ISSUERS - 1, 2, TOKEN_VALID},
                {"wrong", ISSUERS - 1, 2, TOKEN_BAD_SIGNATURE},
                {SECRET, ISSUERS, 1, TOKEN_UNKNOWN_ISSUER}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct token_rule rules[ISSUERS];
        size_t count = 0;
        const struct authenticator a = {rules, ISSUERS, NOW_S, count_and_verify, &count};
        struct request r;

        request_init(&r);
        for (size_t k = 0; k < ISSUERS; k++) {
            rules[k] = r.rules[0];
            rules[k].issuer = arena_printf(&r.arena, "%zu", k);
        }
        put(&r, &locations[0], sign_as(&r, rows[i].secret, rows[i].issuer));
        CHECK_INT(authenticate(&a, &r.head, &r.result), rows[i].status);
        CHECK_INT(count, rows[i].verifications);
        request_done(&r);
    }
}

static size_t draw(uint64_t *seed, size_t below)
{
    *seed = *seed * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(*seed >> 33) % below;
}

/* Most have the locations of the rule before them, or differ in one. */
static struct token_rule draw_rule(uint64_t *seed, struct token_rule rule, struct arena *a)
{
    static struct token_header headers[] = {{STR_INIT("authorization"), STR_INIT("Bearer ")},
                                            {STR_INIT("authorization"), STR_INIT("")},
                                            {STR_INIT("x-jwt"), STR_INIT("")}};
    static struct str names[] = {STR_INIT("access_token"), STR_INIT("session")};
    const size_t issuer = draw(seed, 5), change = draw(seed, 8);

    rule.issuer = issuer < 4 ? arena_printf(a, "%zu", issuer) : STR_NONE;
    rule.headers = change == 0 ? &headers[draw(seed, COUNT(headers))] : rule.headers;
    rule.header_count = change == 0 ? draw(seed, 2) : rule.header_count;
    rule.params = change == 1 ? &names[draw(seed, 2)] : rule.params;
    rule.cookies = change == 2 ? &names[draw(seed, 2)] : rule.cookies;
    return rule;
}

/* Behind a rule without locations, each rule searches the request. */
TEST(rules_that_share_their_locations_judge_as_if_each_searched)
{
    uint64_t seed = 1;
    size_t valid = 0;

    for (size_t round = 0; round < 2000; round++) {
        struct token_rule rules[ISSUERS], apart[2 * ISSUERS] = {0};
        const size_t count = 1 + draw(&seed, ISSUERS);
        const struct authenticator a = {rules, count, NOW_S, verify, NULL};
        const struct authenticator plain = {apart, 2 * count, NOW_S, verify, NULL};
        const struct request_token *got, *wanted;
        struct authentication expected;
        struct request r;

        request_init(&r);
        for (size_t i = 0; i < count; i++)
            apart[2 * i] = rules[i] = draw_rule(&seed, i ? rules[i - 1] : r.rules[0], &r.arena);
        for (size_t n = draw(&seed, 4); n > 0; n--) {
            const struct location *at = &locations[draw(&seed, COUNT(locations))];
            const char *secret = draw(&seed, 6) ? SECRET : "wrong";

            put(&r, at, sign_as(&r, secret, draw(&seed, 5)));
        }
        CHECK_INT(authenticate(&a, &r.head, &r.result), authenticate(&plain, &r.head, &expected));
        for (got = r.result.tokens, wanted = expected.tokens; got && wanted; valid++) {
            CHECK(got->text.p == wanted->text.p && 2 * (got->rule - rules) == wanted->rule - apart);
            got = got->next;
            wanted = wanted->next;
        }
        CHECK(!got && !wanted);
        authentication_done(&expected);
        request_done(&r);
    }
    CHECK(valid > 500);
}
