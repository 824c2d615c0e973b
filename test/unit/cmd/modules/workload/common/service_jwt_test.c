/* The JWTs of services: their settings, and tokens that are wrong in one respect. */
#include "cmd/modules/workload/common/service_jwt.h"

#include "pki/jwk.h"
#include "test/unit/fixtures/jwt_world.h"

#define NOW_MS 1800000000000ll

TEST(an_issuer_is_an_https_url_to_which_a_path_can_be_appended)
{
    static const char *const good[] = {"https://id.example.com", "https://id.example.com/a/b",
                                       "https://10.0.0.5:8443", "https://[fd00::1]/prod"};
    static const char *const bad[] = {"",
                                      "id.example.com",
                                      "http://id.example.com",
                                      "https://",
                                      "https:///prod",
                                      "https://:443",
                                      "https://id.example.com/",
                                      "https://id.example.com?a=b",
                                      "https://id.example.com#a",
                                      "https://ann@id.example.com",
                                      "https://id.example.com/a b",
                                      "https://id.example.com/\xc3\xa4"};
    char longest[SERVICE_JWT_TEXT_MAX + 1] = "https://";
    struct err err;

    for (size_t i = 0; i < COUNT(good); i++)
        CHECK_INT(service_jwt_check_issuer(str_from(good[i]), &err), 0);
    for (size_t i = 0; i < COUNT(bad); i++)
        CHECK_INT(service_jwt_check_issuer(str_from(bad[i]), &err), -1);
    memset(longest + 8, 'a', sizeof(longest) - 8);
    CHECK_INT(service_jwt_check_issuer((struct str){longest, sizeof(longest) - 1}, &err), 0);
    CHECK_INT(service_jwt_check_issuer((struct str){longest, sizeof(longest)}, &err), -1);
}

TEST(an_audience_is_short_and_printable)
{
    char longest[SERVICE_JWT_TEXT_MAX + 1];
    struct err err;

    memset(longest, 'a', sizeof(longest));
    CHECK_INT(service_jwt_check_audience(STR("api://AzureADTokenExchange"), &err), 0);
    CHECK_INT(service_jwt_check_audience((struct str){longest, sizeof(longest) - 1}, &err), 0);
    CHECK_INT(service_jwt_check_audience((struct str){longest, sizeof(longest)}, &err), -1);
    CHECK_INT(service_jwt_check_audience(STR(""), &err), -1);
    CHECK_INT(service_jwt_check_audience(STR("a\nb"), &err), -1);
}

static int verify(struct service_jwt_verifier v, struct str token)
{
    struct service_jwt claims;
    struct jwt parts;
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    rc = service_jwt_verify(&v, token, &a, &parts, &claims, &err);
    CHECK(rc == 0 || err.code == ERR_INVALID);
    arena_done(&a);
    return rc;
}

TEST(a_token_that_is_wrong_in_one_respect_is_refused)
{
    struct err err;
    const struct service_jwt_verifier good = {.keys = jwk_set_new(jwt_world()->jwks, &err),
                                              .trust_domain = STR("cluster.local"),
                                              .audience = STR("vault"),
                                              .now_ms = NOW_MS + SERVICE_JWT_LIFETIME_MS - 1};
    struct service_jwt_verifier v;
    struct str token, other;
    struct service_jwt claims;
    struct jwt own, theirs;
    struct arena a;

    arena_init(&a);
    token = jwt_world_sign(STR(ORDERS_URI), STR("vault"), NOW_MS, &a);
    CHECK_INT(verify(good, token), 0);
    v = good, v.now_ms++;
    CHECK_INT(verify(v, token), -1);
    v = good, v.audience = STR("vault2");
    CHECK_INT(verify(v, token), -1);
    v = good, v.trust_domain = STR("other.example");
    CHECK_INT(verify(v, token), -1);
    v = good, v.keys = NULL;
    CHECK_INT(verify(v, token), -1);
    other = jwt_world_sign(STR(ORDERS_URI "2"), STR("vault"), NOW_MS, &a);
    CHECK(service_jwt_read(token, &a, &own, &claims) && jwt_read(other, &a, &theirs));
    CHECK_INT(verify(good, arena_printf(&a, "%.*s%s", STR_ARG(theirs.text), token.p + own.text.n)),
              -1);
    CHECK_INT(verify(good, arena_printf(&a, "eyJhbGciOiJub25lIn0.%.*s.AA", STR_ARG(own.payload))),
              -1); /* "alg": "none" */
    CHECK_INT(verify(good, STR("a.b.c")), -1);
    jwk_set_free(good.keys);
    arena_done(&a);
}
