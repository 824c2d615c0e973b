#include "test/test.h"

#include "mesh/format/members.h"

struct inner {
    struct str name;
    double weight;
};

struct outer {
    struct str text, empty;
    bool yes, no;
    uint8_t byte;
    uint16_t half;
    uint32_t word;
    int debt;
    int64_t loss;
    size_t size;
    enum { RED, GREEN } colour;
    unsigned bits;
    struct addr at, nowhere;
    struct cidr *nets;
    size_t net_count;
    struct inner in, unset, *there, *absent;
    struct inner *list, **pointers;
    size_t list_count, pointer_count;
    const uint16_t *codes;
    size_t code_count;
    struct str *names;
    size_t name_count;
};

static const char *const colours[] = {"red", "green"};
static const char *const flags[] = {"a", "b", "c", NULL};

static void print_shout(struct json_writer *w, const void *value)
{
    const struct str *s = value;

    json_strf(w, NULL, "%.*s!", STR_ARG(*s));
}

static bool is_silent(const void *value)
{
    return ((const struct str *)value)->n == 0;
}

static const struct custom shout = {print_shout, is_silent, NULL};

static const struct member inner_rows[] = {
    MEMBER("name", struct inner, name),
    MEMBER("weight", struct inner, weight),
};
static const struct shape inner_shape = SHAPE(inner_rows);

static void check_print(const struct member *rows, size_t count, const void *value, const char *want)
{
    const struct shape s = {rows, count};
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, 4096);
    members_print(&w, &s, value);
    CHECK_STR(str_from(buf_cstr(&b)), want);
    buf_done(&b);
}

#define CHECK_PRINT(rows, value, want) check_print(rows, COUNT(rows), value, want)

TEST(every_kind_of_value_is_printed_by_its_type)
{
    static const struct member rows[] = {
        MEMBER("text", struct outer, text),     MEMBER("yes", struct outer, yes),   MEMBER("no", struct outer, no),
        MEMBER("byte", struct outer, byte),     MEMBER("half", struct outer, half), MEMBER("word", struct outer, word),
        MEMBER("debt", struct outer, debt),     MEMBER("loss", struct outer, loss), MEMBER("size", struct outer, size),
        NAMED("colour", struct outer, colour, colours),
        MEMBER_AS("bits", struct outer, bits, AS_BITS, .names = flags),
        MEMBER("at", struct outer, at),
        MEMBER_AS("shout", struct outer, text, AS_CUSTOM, .custom = &shout),
    };
    const struct outer o = {.text = STR("a\"b"), .yes = true, .byte = 255, .half = 65535, .word = UINT32_MAX, .debt = -7,
                            .loss = INT64_MIN, .size = 12, .colour = GREEN, .bits = 5,
                            .at = {.family = 4, .port = 80, .ip = {10, 0, 0, 1}}};

    CHECK_PRINT(rows, &o,
                "{\"text\":\"a\\\"b\",\"yes\":true,\"no\":false,\"byte\":255,\"half\":65535,\"word\":4294967295,\"debt\":-7,"
                "\"loss\":-9223372036854775808,\"size\":12,\"colour\":\"green\",\"bits\":[\"a\",\"c\"],\"at\":\"10.0.0.1:80\","
                "\"port\":80,\"shout\":\"a\\\"b!\"}");
}

TEST(what_is_optional_and_says_nothing_is_left_out)
{
    static const struct member rows[] = {
        MEMBER("empty", struct outer, empty, .is_optional = true),
        MEMBER("no", struct outer, no, .is_optional = true),
        MEMBER("size", struct outer, size, .is_optional = true),
        NAMED("colour", struct outer, colour, colours, .is_optional = true),
        MEMBER("nowhere", struct outer, nowhere, .is_optional = true),
        LIST("codes", struct outer, codes, code_count, AS_NUMBER, .is_optional = true),
        OBJECT("unset", struct outer, unset, inner_shape, .is_optional = true),
        OBJECT("absent", struct outer, absent, inner_shape, .place = PLACE_POINTER),
        MEMBER_AS("shout", struct outer, empty, AS_CUSTOM, .custom = &shout, .is_optional = true),
        OBJECT("in", struct outer, in, inner_shape, .is_optional = true),
    };
    const struct outer o = {.in = {.weight = 0.5}};

    CHECK_PRINT(rows, &o, "{\"in\":{\"name\":\"\",\"weight\":0.5}}");
}

TEST(lists_pointers_and_inner_structs)
{
    static const struct member rows[] = {
        LIST("list", struct outer, list, list_count, AS_OBJECT, .of = &inner_shape),
        POINTERS("pointers", struct outer, pointers, pointer_count, inner_shape),
        LIST("codes", struct outer, codes, code_count, AS_NUMBER),
        LIST("names", struct outer, names, name_count, AS_TEXT),
        LIST("nets", struct outer, nets, net_count, AS_SUBNET),
        OBJECT(NULL, struct outer, there, inner_shape, .place = PLACE_POINTER),
    };
    static const uint16_t codes[] = {500, 503};
    struct inner two[] = {{STR("x"), 1}, {STR("y"), 2}}, *both[] = {&two[1], &two[0]};
    struct str names[] = {STR("n")};
    struct cidr net = {{.family = 4, .ip = {10}}, 8};
    const struct outer o = {.list = two, .list_count = 2, .pointers = both, .pointer_count = 2, .codes = codes, .code_count = 2,
                            .names = names, .name_count = 1, .nets = &net, .net_count = 1, .there = &two[0]};

    CHECK_PRINT(rows, &o,
                "{\"list\":[{\"name\":\"x\",\"weight\":1},{\"name\":\"y\",\"weight\":2}],\"pointers\":[{\"name\":\"y\",\"weight\":2},"
                "{\"name\":\"x\",\"weight\":1}],\"codes\":[500,503],\"names\":[\"n\"],\"nets\":[\"10.0.0.0/8\"],\"name\":\"x\","
                "\"weight\":1}");
}

/* Every value that rows lead to counts, and nothing else does. */
TEST(structs_are_equal_if_all_that_rows_name_is)
{
    static const struct member rows[] = {
        MEMBER("text", struct outer, text),
        MEMBER("yes", struct outer, yes),
        MEMBER("byte", struct outer, byte),
        MEMBER("loss", struct outer, loss, .is_optional = true),
        NAMED("colour", struct outer, colour, colours),
        MEMBER("at", struct outer, at),
        MEMBER_AS("shout", struct outer, empty, AS_CUSTOM, .custom = &shout),
        OBJECT("in", struct outer, in, inner_shape),
        OBJECT("absent", struct outer, absent, inner_shape, .place = PLACE_POINTER),
        LIST("list", struct outer, list, list_count, AS_OBJECT, .of = &inner_shape),
        POINTERS("pointers", struct outer, pointers, pointer_count, inner_shape),
        LIST("codes", struct outer, codes, code_count, AS_NUMBER),
        LIST("nets", struct outer, nets, net_count, AS_SUBNET),
    };
    static const struct shape s = SHAPE(rows);
    static const uint16_t codes[] = {500, 503}, other_codes[] = {500, 504};
    struct cidr net = {{.family = 4, .ip = {10}}, 8}, other_net = {{.family = 4, .ip = {10}}, 9};
    struct inner one = {STR("x"), 1}, like_one = {STR("x"), 1}, other = {STR("x"), 2};
    struct inner *pointer = &one, *like_pointer = &like_one, *other_pointer = &other;
    const struct outer o = {.text = STR("a"), .yes = true, .byte = 7, .loss = -1, .colour = GREEN, .empty = STR("b"),
                            .at = {.family = 4, .port = 80, .ip = {10, 0, 0, 1}}, .in = {STR("i"), 0.5}, .absent = &one, .list = &one,
                            .list_count = 1, .pointers = &pointer, .pointer_count = 1, .codes = codes, .code_count = 2, .nets = &net,
                            .net_count = 1};
    struct outer changed[16], same = o;
    size_t n = 0;

    same.word = 9; /* has no row */
    same.absent = same.list = &like_one;
    same.pointers = &like_pointer;
    CHECK(members_equal(&s, &o, &o));
    CHECK(members_equal(&s, &o, &same));
    for (size_t i = 0; i < COUNT(changed); i++)
        changed[i] = o;
    changed[n++].text = STR("A");
    changed[n++].yes = false;
    changed[n++].byte = 8;
    changed[n++].loss = 0;
    changed[n++].colour = RED;
    changed[n++].empty = STR("c");
    changed[n++].at.port = 81;
    changed[n++].at.ip[0] = 11;
    changed[n++].in.weight = 0.25;
    changed[n++].absent = NULL;
    changed[n++].absent = &other;
    changed[n++].list = &other;
    changed[n++].pointers = &other_pointer;
    changed[n++].codes = other_codes;
    changed[n++].code_count = 1;
    changed[n++].nets = &other_net;
    CHECK_INT(n, COUNT(changed));
    for (size_t i = 0; i < n; i++) {
        if (members_equal(&s, &o, &changed[i]) || members_equal(&s, &changed[i], &o))
            fail_msg("change %zu was not seen", i);
    }
}
