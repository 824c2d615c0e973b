#include "cmd/modules/gossip/swim/swim_packet.h"

#include "cmd/modules/gossip/swim/lzw.h"
#include "mesh/base/random.h"
#include "test/test.h"

/* Captured from serf 0.9.4: gossip about two members, and its push/pull state when it joins. */
static const uint8_t datagram[] = {
    0x0c, 0xcc, 0x1f, 0xe1, 0x1d, 0x09, 0x82, 0xa4, 0x41, 0x6c, 0x67, 0x6f, 0x00, 0xa3, 0x42, 0x75,
    0x66, 0xda, 0x00, 0x7a, 0x00, 0x0f, 0x08, 0x00, 0x40, 0x84, 0x20, 0x01, 0x43, 0xa4, 0x82, 0x90,
    0x21, 0x23, 0x87, 0xd4, 0x1f, 0x00, 0x00, 0x04, 0xac, 0x4a, 0xe2, 0x66, 0x4c, 0x18, 0x39, 0x6e,
    0xc2, 0xd0, 0x49, 0xf3, 0xc6, 0x4d, 0x00, 0x52, 0x4d, 0xca, 0xd0, 0x09, 0xa3, 0xea, 0x5f, 0x20,
    0x52, 0x72, 0xde, 0xb0, 0x29, 0x23, 0x0a, 0x8f, 0x0c, 0x52, 0x4e, 0xde, 0x90, 0x61, 0x39, 0xe7,
    0x25, 0x94, 0x37, 0x72, 0xe8, 0x34, 0xfb, 0xa0, 0x60, 0x94, 0x95, 0x39, 0x6e, 0x4c, 0x05, 0x28,
    0x20, 0x40, 0x40, 0x81, 0x02, 0x07, 0x13, 0x2e, 0x6c, 0xf8, 0x10, 0x40, 0x80, 0x89, 0x15, 0x2f,
    0x66, 0xdc, 0xd8, 0xf1, 0x63, 0xc8, 0x91, 0x25, 0x4f, 0xa6, 0x5c, 0xd9, 0x32, 0x06, 0x4c, 0x99,
    0x34, 0xbd, 0xde, 0xcc, 0xb9, 0xb3, 0xe7, 0xcf, 0xa0, 0x43, 0x8b, 0x1e, 0x0d, 0x08};

static const uint8_t stream[] = {
    0x09, 0x82, 0xa4, 0x41, 0x6c, 0x67, 0x6f, 0x00, 0xa3, 0x42, 0x75, 0x66, 0xda, 0x00, 0xcf, 0x00,
    0x0d, 0x0c, 0x22, 0xa5, 0xe4, 0x4d, 0x1a, 0x37, 0xc3, 0x4a, 0x39, 0x79, 0x43, 0xa6, 0xcc, 0x9c,
    0x00, 0xac, 0xaa, 0xcc, 0x29, 0x23, 0x67, 0x0a, 0x9d, 0x30, 0x74, 0xca, 0x30, 0x29, 0xe3, 0xa6,
    0x99, 0x00, 0x25, 0x87, 0x48, 0x05, 0x21, 0x43, 0x46, 0x0e, 0xa9, 0x3f, 0x00, 0x00, 0x08, 0x58,
    0x95, 0xc4, 0xcd, 0x98, 0x30, 0x72, 0xdc, 0x60, 0x4c, 0xf3, 0xc6, 0x4d, 0x00, 0x52, 0x4d, 0xca,
    0x5c, 0x54, 0xf5, 0x2f, 0x10, 0x29, 0x39, 0x6f, 0xd8, 0x94, 0x11, 0x85, 0x47, 0x06, 0x29, 0x27,
    0x61, 0xda, 0x0c, 0x9d, 0x63, 0x14, 0xca, 0x1b, 0x39, 0x74, 0x9a, 0x7d, 0x50, 0x50, 0xca, 0x22,
    0xc6, 0x32, 0x00, 0x46, 0x59, 0x99, 0xe3, 0xc6, 0x54, 0x80, 0x02, 0x02, 0x04, 0x14, 0x00, 0x6b,
    0x48, 0x55, 0x11, 0x3b, 0x1c, 0xe9, 0x30, 0xa1, 0x92, 0x46, 0x69, 0x00, 0x53, 0x67, 0xd3, 0xce,
    0xe1, 0x26, 0x00, 0x00, 0xb0, 0xbb, 0x78, 0xf3, 0xea, 0xdd, 0xcb, 0xb7, 0xaf, 0xdf, 0xbf, 0x80,
    0x03, 0x0b, 0x1e, 0x4c, 0xb8, 0xb0, 0xe1, 0xc3, 0x88, 0x13, 0x2b, 0x5e, 0xcc, 0xb8, 0xb1, 0xe3,
    0xc7, 0x90, 0x23, 0x4b, 0x9e, 0x4c, 0xb9, 0x70, 0xa9, 0xb5, 0x6d, 0xcb, 0x04, 0x58, 0xb5, 0xd1,
    0x0c, 0x9d, 0x9c, 0x6d, 0xc4, 0x50, 0x9c, 0x03, 0x49, 0x55, 0x94, 0x3a, 0x14, 0xf3, 0x60, 0x76,
    0xcb, 0xca, 0x2a, 0x9d, 0x3a, 0x73, 0x56, 0x3b, 0x0c, 0x24, 0x8a, 0x29, 0x80, 0x80};

#define BYTES(a) ((struct str){(const char *)(a), sizeof(a)})

struct seen {
    size_t count;
    struct swim_message m[4];
    char names[4][16];
};

static void see(void *arg, const struct swim_message *m, struct str raw)
{
    struct seen *s = arg;

    CHECK(raw.n > 0);
    str_fit(s->names[s->count], sizeof(s->names[0]), m->node);
    s->m[s->count++] = *m;
}

TEST(serfs_datagrams_are_read)
{
    char text[ADDR_TEXT_MAX];
    struct seen s = {0};

    CHECK(swim_packet_read(BYTES(datagram), see, &s));
    CHECK_INT(s.count, 2);
    CHECK_INT(s.m[0].type, SWIM_ALIVE);
    CHECK_TEXT(s.names[0], "s2");
    CHECK_TEXT(s.names[1], "s1");
    CHECK_TEXT(addr_format(&s.m[0].address, text), "127.0.0.2:7946");
    CHECK_INT(s.m[0].incarnation, 1);
    CHECK_INT(s.m[0].versions[VERSION_MAX], 5);
}

TEST(a_damaged_datagram_is_refused)
{
    uint8_t copy[sizeof(datagram)];
    struct seen s = {0};

    for (size_t i = 1; i < sizeof(copy); i++) { /* the first byte announces a checksum */
        memcpy(copy, datagram, sizeof(copy));
        copy[i] ^= 4;
        CHECK(!swim_packet_read(BYTES(copy), see, &s));
    }
    CHECK_INT(s.count, 0);
}

TEST(serfs_streams_are_read_when_they_are_whole)
{
    struct swim_message m;
    struct buf room;
    struct str all;
    size_t n;

    for (size_t i = 0; i < sizeof(stream); i++)
        CHECK_INT(swim_measure(str_sub(BYTES(stream), 0, i), &n), MSGPACK_SHORT);
    CHECK_INT(swim_measure(BYTES(stream), &n), MSGPACK_OK);
    CHECK_INT(n, sizeof(stream));
    buf_init(&room, 10000);
    CHECK(swim_unpack(BYTES(stream), &room, &all));
    for (size_t i = 0; i < all.n; i++)
        CHECK_INT(swim_measure(str_sub(all, 0, i), &n), MSGPACK_SHORT);
    CHECK_INT(swim_measure(all, &n), MSGPACK_OK);
    CHECK_INT(n, all.n);
    CHECK_INT(swim_read(&all, &m), MSGPACK_OK);
    CHECK(m.type == SWIM_SYNC && m.is_join && m.node_count == 1);
    CHECK_INT(swim_read_state(&all, &m), MSGPACK_OK);
    CHECK_STR(m.node, "s2");
    buf_done(&room);
}

TEST(all_that_is_written_can_be_read)
{
    const struct swim_message m = {.sequence = 70000,
                                   .incarnation = 3,
                                   .node = STR("a-name-that-is-longer-than-31-bytes"),
                                   .from = STR("b"),
                                   .source_node = STR("c"),
                                   .address = {.family = 4, .port = 7946, .ip = {10, 1, 2, 3}},
                                   .source = {.family = 6, .port = 1, .ip = {0x20, 1, [15] = 9}},
                                   .meta = STR("\0\377"),
                                   .versions = {1, 5, 2, 2, 5, 5},
                                   .state = SWIM_IS_DEAD,
                                   .wants_nack = true,
                                   .bytes = STR("x")};
    struct swim_message got;
    struct str text;
    struct buf b;

    buf_init(&b, 1000);
    for (enum swim_type type = 0; type <= SWIM_STATE; type++) {
        struct swim_message one = m;

        if (type == SWIM_COMPOUND || type == SWIM_ENCRYPTED || type == SWIM_CRC)
            continue;
        one.type = type;
        buf_clear(&b);
        swim_write(&b, &one);
        text = buf_str(&b);
        CHECK_INT(type == SWIM_STATE ? swim_read_state(&text, &got) : swim_read(&text, &got),
                  MSGPACK_OK);
        CHECK_INT(text.n, 0);
        CHECK_INT(got.type, type);
        if (type == SWIM_PING || type == SWIM_INDIRECT_PING)
            CHECK(got.sequence == 70000 && str_eq(got.node, m.node) &&
                  str_eq(got.source_node, m.source_node) && addr_eq(&got.source, &m.source));
        if (type == SWIM_INDIRECT_PING)
            CHECK(addr_eq(&got.address, &m.address) && got.wants_nack);
        if (type == SWIM_ALIVE || type == SWIM_STATE)
            CHECK(addr_eq(&got.address, &m.address) && str_eq(got.meta, m.meta) &&
                  got.incarnation == 3 && got.has_versions);
        if (type == SWIM_DEAD || type == SWIM_SUSPECT)
            CHECK(str_eq(got.from, m.from) && str_eq(got.node, m.node) && got.incarnation == 3);
    }
    buf_done(&b);
}

TEST(unknown_keys_are_skipped)
{
    struct str text =
        STR("\x0b\x83\xa3New\x92\x81\xa1x\xc0\xcb\0\0\0\0\0\0\0\0\xa5SeqNo\xd1\x01\x02\xa5"
            "Other\xd6\x01\x01\x02\x03\x04");
    struct swim_message m;

    CHECK_INT(swim_read(&text, &m), MSGPACK_OK);
    CHECK_INT(m.sequence, 0x102);
    CHECK_INT(text.n, 0);
}

TEST(values_of_the_wrong_kind_or_size_are_refused)
{
    static const struct str rows[] = {
        STR_INIT("\x0b\x81\xa5SeqNo\xa1x"),                /* a text for a number */
        STR_INIT("\x0b\x81\xa5SeqNo\xff"),                 /* a negative one */
        STR_INIT("\x0b\x81\xa5SeqNo\xcf\0\0\0\1\0\0\0\0"), /* one of more than 32 bits */
        STR_INIT("\x04\x81\xa4"
                 "Port\xce\0\1\0\0"), /* no port */
        STR_INIT("\x04\x81\xa4"
                 "Addr\xa3"
                 "abc"),                     /* no address */
        STR_INIT("\x04\x81\xa3Vsn\xa2\1\5"), /* too few versions */
        STR_INIT("\x04\x91\1"),              /* no map */
        STR_INIT("\x0b\xc1"),
        STR_INIT("\x32\x80"), /* no type */
    };
    struct swim_message m;

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str text = rows[i];

        CHECK_INT(swim_read(&text, &m), MSGPACK_BAD);
        CHECK_INT(text.n, rows[i].n);
    }
}

TEST(a_packet_is_filled_to_its_limit)
{
    const struct swim_message m = {
        .type = SWIM_SUSPECT, .node = STR("node"), .from = STR("from"), .incarnation = 1};
    struct swim_packet p;
    struct seen s = {0};
    struct buf one, out;
    size_t n = 0;

    buf_init(&one, 1000);
    buf_init(&out, SWIM_PACKET_BYTES);
    swim_write(&one, &m);
    swim_packet_init(&p, 40);
    while (swim_packet_add(&p, buf_str(&one)))
        n++;
    swim_packet_write(&p, true, &out);
    CHECK(!out.failed && out.n <= SWIM_PACKET_BYTES - 40 &&
          out.n + one.n + 2 > SWIM_PACKET_BYTES - 40);
    CHECK_INT(p.count, n);
    buf_clear(&out);
    swim_packet_init(&p, 0);
    CHECK(swim_packet_add(&p, buf_str(&one)) && swim_packet_add(&p, buf_str(&one)));
    swim_packet_write(&p, false, &out);
    CHECK(swim_packet_read(buf_str(&out), see, &s));
    CHECK_INT(s.count, 2);
    buf_done(&out);
    buf_done(&one);
}

/* ---- LZW: what Go's writer would make of a text, slowly ---- */

struct writer {
    struct buf out;
    uint32_t bits, width, next;
    unsigned bit_count;
    uint32_t keys[4096]; /* a code and a byte, of each entry */
};

static void put_code(struct writer *w, uint32_t code)
{
    w->bits |= code << w->bit_count;
    for (w->bit_count += w->width; w->bit_count >= 8; w->bit_count -= 8) {
        buf_addc(&w->out, (char)w->bits);
        w->bits >>= 8;
    }
}

static void start_table(struct writer *w)
{
    put_code(w, 256);
    w->width = 9;
    w->next = 257;
}

static void compress_text(struct writer *w, struct str s)
{
    uint32_t code = (uint8_t)s.p[0];

    w->width = 9;
    start_table(w);
    for (size_t i = 1; i <= s.n; i++) {
        uint32_t key = i < s.n ? code << 8 | (uint8_t)s.p[i] : 0, at = 258;

        while (i < s.n && at <= w->next && w->keys[at] != key)
            at++;
        if (i < s.n && at <= w->next) {
            code = at;
            continue;
        }
        put_code(w, code);
        code = i < s.n ? (uint8_t)s.p[i] : 257; /* which ends it */
        if (++w->next == 1u << w->width)
            w->width++;
        if (w->next == 4095)
            start_table(w);
        else
            w->keys[w->next] = key;
    }
    put_code(w, code);
    put_code(w, 0); /* the rest of the last byte */
}

TEST(compressed_texts_of_any_length_are_read)
{
    static char text[60000];
    static const unsigned letters[] = {1, 2, 20, 256};
    static struct writer w;
    uint64_t random = 1;
    struct buf out;

    for (size_t k = 0; k < COUNT(letters); k++) {
        for (size_t n = 1; n <= sizeof(text); n = n * 7 + 1) {
            for (size_t i = 0; i < n; i++)
                text[i] = (char)(random_next(&random) % letters[k]);
            w = (struct writer){0};
            buf_init(&w.out, 200000);
            buf_init(&out, n);
            compress_text(&w, (struct str){text, n});
            CHECK(lzw_decode(buf_str(&w.out), &out));
            CHECK(str_eq(buf_str(&out), (struct str){text, n}));
            buf_clear(&out);
            out.max = n - 1; /* one byte too many */
            CHECK(!lzw_decode(buf_str(&w.out), &out));
            buf_done(&out);
            buf_done(&w.out);
        }
    }
}
