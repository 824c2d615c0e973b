/* Valid signatures are tested against Knot DNS, in test/e2e/gateway/test_acme.py. */
#include "cmd/modules/acme/server/dns_update.h"

#include "test/test.h"

#define LABEL "abcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijkl" /* 64 bytes */

static struct dns_update update(struct str name)
{
    return (struct dns_update){.zone = STR("a.test"),
                               .name = name,
                               .text = STR("text"),
                               .key_name = STR("weft."),
                               .secret = STR("secret"),
                               .id = 0x0102};
}

TEST(success_counts_only_with_the_signature_of_the_name_server)
{
    struct dns_update u = update(STR("_acme-challenge.a.test"));
    struct buf b;
    struct err err;

    buf_init(&b, 1024);
    CHECK_INT(dns_update_write(&u, 0, &b, &err), 0);
    CHECK_INT(dns_update_check(&u, STR("\1\2\xa8\0\0\0\0\0\0\0\0\0"), &err), -1);
    CHECK_TEXT(err.text, "the response is not signed with the key");
    b.p[2] = (char)0xa8; /* the request, reflected as a response */
    CHECK_INT(dns_update_check(&u, buf_str(&b), &err), -1);
    CHECK_TEXT(err.text, "the response is not signed with the key");
    for (size_t n = 0; n < b.n; n++) {
        CHECK_INT(dns_update_check(&u, (struct str){b.p, n}, &err), -1);
        CHECK_TEXT(err.text, "the response is malformed");
    }
    CHECK_INT(dns_update_check(&u, STR("\1\2\xa8\5\0\0\0\0\0\0\0\0"), &err), -1);
    CHECK(strstr(err.text, "REFUSED"));
    buf_done(&b);
}

TEST(a_name_that_does_not_fit_is_refused)
{
    struct dns_update u = update(STR(LABEL ".a.test"));
    struct buf b;
    struct err err;

    buf_init(&b, 1024);
    CHECK_INT(dns_update_write(&u, 0, &b, &err), -1);
    buf_done(&b);
}
