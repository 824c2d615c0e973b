#include "test/test.h"

#include "mesh/base/buf.h"
#include "mesh/base/mem.h"

static const char *json(struct str s, char *out, size_t room)
{
    struct buf b;

    buf_init(&b, 1000);
    buf_json(&b, s);
    snprintf(out, room, "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
    return out;
}

static const char *duration(int64_t ns, char *out, size_t room)
{
    struct buf b;

    buf_init(&b, 1000);
    buf_duration(&b, ns);
    snprintf(out, room, "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
    return out;
}

TEST(text_grows_piece_by_piece)
{
    struct buf b;

    buf_init(&b, 10000);
    for (int i = 0; i < 1000; i++)
        buf_printf(&b, "%d,", i % 10);
    buf_adds(&b, "end");
    buf_addc(&b, '.');
    CHECK_INT(b.n, 2004);
    CHECK(!b.failed);
    CHECK_STR(str_sub(buf_str(&b), 1998, 99), "9,end.");
    buf_done(&b);
}

TEST(the_maximum_cuts_and_the_failure_sticks)
{
    struct buf b;

    buf_init(&b, 5);
    buf_adds(&b, "abc");
    buf_adds(&b, "defg");
    CHECK(b.failed);
    CHECK_STR(buf_str(&b), "abcde");
    buf_adds(&b, "h"); /* nothing is appended behind a gap */
    CHECK_STR(buf_str(&b), "abcde");
    CHECK(buf_steal(&b) == NULL);
    buf_adds(&b, "fresh"); /* as after init */
    CHECK(!b.failed);
    buf_clear(&b);
    CHECK_STR(buf_str(&b), "");
    buf_done(&b);
}

TEST(long_formats_are_not_cut)
{
    struct buf b;

    buf_init(&b, 2000);
    buf_printf(&b, "%01000d", 7);
    CHECK_INT(b.n, 1000);
    buf_printf(&b, "%01500d", 7);
    CHECK(b.failed);
    CHECK_INT(b.n, 2000);
    buf_done(&b);
}

TEST(a_stolen_text_ends_in_nul)
{
    struct buf b;
    char *p;

    buf_init(&b, 100);
    p = buf_steal(&b);
    CHECK_TEXT(p, "");
    free(p);
    buf_adds(&b, "x");
    p = buf_steal(&b);
    CHECK_TEXT(p, "x");
    CHECK_INT(b.n, 0);
    free(p);
}

TEST(json_strings_are_escaped_and_always_utf8)
{
    char out[200];

    CHECK_TEXT(json(STR("a\"b\\c\n\t\x01/"), out, sizeof(out)), "\"a\\\"b\\\\c\\n\\t\\u0001/\"");
    CHECK_TEXT(json(STR("\xC3\xA4\xF0\x9F\x98\x80"), out, sizeof(out)),
               "\"\xC3\xA4\xF0\x9F\x98\x80\"");
    CHECK_TEXT(json(STR("a\xFF"
                        "b\xC3"),
                    out, sizeof(out)),
               "\"a\xEF\xBF\xBD"
               "b\xEF\xBF\xBD\"");
    CHECK_TEXT(json(STR("\xC2\x85\xE2\x80\xA8\xEF\xBF\xBF\xEF\xBB\xBF\xC2\xA0"), out, sizeof(out)),
               "\"\\u0085\\u2028\\uffff\\ufeff\xC2\xA0\""); /* line breaks to others */
    CHECK_TEXT(json(STR_NONE, out, sizeof(out)), "\"\"");
}

TEST(durations_are_printed_as_go_prints_them)
{
    static const struct {
        int64_t ns;
        const char *text;
    } rows[] = {
        {0,             "0s"          },
        {1,             "1ns"         },
        {1500,          "1.5\xc2\xb5s"},
        {300000000,     "300ms"       },
        {1000000001,    "1.000000001s"},
        {90000000000,   "1m30s"       },
        {60000000000,   "1m"          },
        {3600000000000, "1h"          },
        {3661500000000, "1h1m1.5s"    },
        {-1500000000,   "-1.5s"       },
    };
    char out[100];

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_TEXT(duration(rows[i].ns, out, sizeof(out)), rows[i].text);
}

TEST(every_printed_duration_reads_back)
{
    static const int64_t values[] = {1,         999,          1001, 123456789, 86399999999999,
                                     INT64_MAX, INT64_MIN + 1};
    char out[100];
    int64_t back;

    for (size_t i = 0; i < COUNT(values); i++) {
        CHECK(str_duration(str_from(duration(values[i], out, sizeof(out))), &back));
        CHECK(back == values[i]);
    }
}

#define MODEL_BYTES 1500

/* What a buf should hold. */
struct model {
    char text[MODEL_BYTES];
    size_t n, max;
    bool failed;
};

static size_t below(unsigned *seed, size_t limit)
{
    return (size_t)rand_r(seed) % limit;
}

static void model_add(struct model *m, struct str s)
{
    size_t n = MIN(s.n, m->max - m->n);

    if (m->failed)
        return;
    memcpy(m->text + m->n, s.p, n);
    m->n += n;
    m->failed = n < s.n;
}

static void append_at_random(struct buf *b, struct model *m, unsigned *seed)
{
    char text[600], *to;
    struct str s = {text, below(seed, below(seed, 2) ? 4 : sizeof(text))};

    for (size_t i = 0; i < sizeof(text); i++)
        text[i] = (char)('a' + below(seed, 26));
    switch (below(seed, 4)) {
    case 0:
        buf_add(b, s);
        break;
    case 1:
        s.n = 1;
        buf_addc(b, text[0]);
        break;
    case 2:
        buf_printf(b, "%.*s", STR_ARG(s));
        break;
    default:
        to = buf_spare(b, s.n);
        if (!to)
            return;
        memcpy(to, s.p, s.n);
        s.n = below(seed, s.n + 1);
        buf_commit(b, s.n);
    }
    model_add(m, s);
}

static void shorten_at_random(struct buf *b, struct model *m, unsigned *seed)
{
    size_t at = below(seed, m->n + 1), n = below(seed, m->n - at + 1);

    switch (below(seed, 5)) {
    case 0:
        buf_truncate(b, at);
        m->n = at;
        break;
    case 1:
        buf_rewind(b, at);
        m->n = at;
        m->failed = false;
        break;
    case 2:
        buf_remove(b, at, n);
        memmove(m->text + at, m->text + at + n, m->n - at - n);
        m->n -= n;
        break;
    case 3:
        buf_shrink(b);
        CHECK(b->cap <= b->n + 1);
        break;
    default:
        buf_clear(b);
        m->n = 0;
        m->failed = false;
    }
}

TEST(a_nul_follows_the_contents_after_any_changes)
{
    for (unsigned round = 1; round <= 200; round++) {
        unsigned seed = round;
        struct model m = {.max = below(&seed, round % 4 ? MODEL_BYTES : 4)};
        struct buf b;
        char *stolen;

        buf_init(&b, m.max);
        for (int step = 0; step < 40; step++) {
            CHECK_INT(b.failed, m.failed);
            CHECK(str_eq(buf_str(&b), (struct str){m.text, m.n}));
            CHECK_INT(strlen(buf_cstr(&b)), m.n);
            CHECK(!b.p || b.n < b.cap);
            if (below(&seed, 3))
                append_at_random(&b, &m, &seed);
            else
                shorten_at_random(&b, &m, &seed);
        }
        stolen = buf_steal(&b);
        CHECK(m.failed ? !stolen : str_eq(str_from(stolen), (struct str){m.text, m.n}));
        mem_free(stolen);
    }
}

TEST(reserved_room_is_used_without_a_copy)
{
    const char *start;
    struct buf b;

    buf_init(&b, 5000);
    buf_adds(&b, "ab");
    buf_reserve(&b, SIZE_MAX);
    start = b.p;
    while (b.n < 5000)
        buf_addc(&b, 'c');
    CHECK(b.p == start && !b.failed && str_starts(buf_str(&b), STR("abc")));
    buf_done(&b);
}
