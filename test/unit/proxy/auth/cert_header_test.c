/* In which bytes of a tunnel an x-forwarded-client-cert is found. */
#include "proxy/auth/cert_header.h"

#include "test/h2.h"

#define GET     "GET / HTTP/1.1\r\nHost: web\r\n"
#define PREFACE "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

static void check_everywhere(struct str bytes, bool want)
{
    for (size_t cut = 0; cut <= bytes.n; cut++) {
        struct cert_header_search s = {0};

        cert_header_search_add(&s, str_sub(bytes, 0, cut));
        cert_header_search_add(&s, str_sub(bytes, cut, bytes.n));
        CHECK_INT(s.is_found, want);
    }
}

TEST(the_name_is_found_at_the_start_of_a_line)
{
    static const struct {
        struct str bytes;
        bool want;
    } rows[] = {
        {STR_INIT(GET "x-forwarded-client-cert"), true},
        {STR_INIT(GET "X_Forwarded_Client-CERT: a\r\n"), true},
        {STR_INIT(GET "a: b\r \tx-forwarded-client-cert: a"), true},
        {STR_INIT(GET "\r\n" GET "x-forwarded-client-cert: a"), true},
        {STR_INIT(GET "\r\n" PREFACE "\nx-forwarded-client-cert: a"), true},
        {STR_INIT(GET "\r\n" PREFACE PREFACE), true},
        {STR_INIT(GET "\r\n" PREFACE), false},
        {STR_INIT(GET "x-forwarded-for: a\r\nx-forwarded-client-cer\r\nt"), false},
        {STR_INIT(GET "vary: x-forwarded-client-cert\r\n"), false},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_everywhere(rows[i].bytes, rows[i].want);
}

/* A header block with this name, as nghttp2 encodes it: by the Huffman code. */
static struct str deflate_name(const char *name, uint8_t *room, size_t size)
{
    const nghttp2_nv field = {.name = (uint8_t *)(uintptr_t)name,
                              .namelen = strlen(name),
                              .value = (uint8_t *)(uintptr_t)"v",
                              .valuelen = 1};
    nghttp2_hd_deflater *d;
    ssize_t n;

    CHECK_INT(nghttp2_hd_deflate_new(&d, 4096), 0);
    n = nghttp2_hd_deflate_hd(d, room, size, &field, 1);
    nghttp2_hd_deflate_del(d);
    CHECK(n > 0 && (size_t)n < strlen(name));
    return (struct str){(const char *)room, (size_t)n};
}

/* The block is divided at each place between a padded HEADERS and a CONTINUATION. */
static void check_block(struct str before, struct str block, bool want)
{
    for (size_t cut = 0; cut <= block.n; cut++) {
        struct buf all, first;

        buf_init(&all, 1024);
        buf_init(&first, 1024);
        buf_add(&all, before);
        h2_frame(&all, NGHTTP2_SETTINGS, 0, 0, STR_NONE);
        h2_frame(&all, NGHTTP2_DATA, 0, 1, STR("abc"));
        buf_addc(&first, 2);
        buf_add(&first, str_sub(block, 0, cut));
        buf_add(&first, STR("\0\0"));
        h2_frame(&all, NGHTTP2_HEADERS, NGHTTP2_FLAG_PADDED, 3, buf_str(&first));
        h2_frame(&all, NGHTTP2_CONTINUATION, NGHTTP2_FLAG_END_HEADERS, 3,
                 str_sub(block, cut, block.n));
        check_everywhere(buf_str(&all), want);
        buf_done(&first);
        buf_done(&all);
    }
}

TEST(the_name_is_found_in_a_header_block)
{
    static const struct str before[] = {STR_INIT(PREFACE),
                                        STR_INIT(GET "upgrade: h2c\r\n\r\n" PREFACE)};
    uint8_t room[256];

    for (size_t i = 0; i < COUNT(before); i++) {
        check_block(before[i], STR("\0\27x-forwarded-client_cert\1v"), true);
        check_block(before[i], deflate_name("x-forwarded-client-cert", room, sizeof(room)), true);
        check_block(before[i], deflate_name("x_forwarded-client_cert", room, sizeof(room)), true);
        check_block(before[i], deflate_name("x-forwarded-client-cart", room, sizeof(room)), false);
    }
}

TEST(a_body_of_http2_may_have_any_content)
{
    struct buf all;

    buf_init(&all, 1024);
    buf_add(&all, STR(PREFACE));
    h2_frame(&all, NGHTTP2_DATA, 0, 1, STR(PREFACE "x-forwarded-client-cert: a"));
    check_everywhere(buf_str(&all), false);
    buf_done(&all);
}
