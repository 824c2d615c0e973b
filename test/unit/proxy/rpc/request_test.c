#include "proxy/rpc/request.h"

#include "mesh/format/node.h"
#include "test/test.h"

struct example {
    struct str name;
    bool force;
    int64_t uses, ttl_ms, deadline_ms;
    const struct node *headers;
};

static const struct request_member members[] = {
    {"name", REQUEST_TEXT, offsetof(struct example, name), .is_required = true},
    {"force", REQUEST_BOOL, .offset = offsetof(struct example, force)},
    {"uses", REQUEST_COUNT, offsetof(struct example, uses), .max = 10},
    {"ttl", REQUEST_DURATION, .offset = offsetof(struct example, ttl_ms)},
    {"deadline", REQUEST_DURATION, offsetof(struct example, deadline_ms), .may_be_empty = true},
    {"headers", REQUEST_OBJECT, .offset = offsetof(struct example, headers)},
    {0},
};

TEST(members_are_read_and_absent_ones_keep_their_defaults)
{
    struct example e = {.ttl_ms = 7, .deadline_ms = 8};
    struct arena a;
    struct err err;

    arena_init(&a);
    CHECK_INT(request_read(STR("{\"name\":1,\"force\":true,\"uses\":\"10\",\"deadline\":\"\","
                               "\"headers\":{\"a\":1}}"),
                           members, &a, &e, &err),
              0);
    CHECK_STR(e.name, "1");
    CHECK(e.force && e.uses == 10 && e.ttl_ms == 7 && e.deadline_ms == 8 && e.headers->count == 1);
    CHECK_INT(request_read(STR("{\"name\":\"a\",\"ttl\":\"2s\"}"), members, &a, &e, &err), 0);
    CHECK_INT(e.ttl_ms, 2000);
    arena_done(&a);
}

TEST(an_error_names_the_member)
{
    static const char *const rows[][2] = {
        {"", "name is missing"},
        {"[]", "expected a JSON object, not a list"},
        {"{\"name\":\"\"}", "name must not be empty"},
        {"{\"name\":[]}", "name must be a string, not a list"},
        {"{\"force\":\"true\"}", "force must be true or false"},
        {"{\"uses\":11}", "uses must be a number between 1 and 10"},
        {"{\"ttl\":\"\"}", "ttl \"\" is not a duration like 30s or 1h"},
        {"{\"ttl\":\"-1s\"}", "ttl \"-1s\" is not a duration like 30s or 1h"},
        {"{\"headers\":[]}", "headers must be an object"},
        {"{\"tll\":1}",
         "unknown member \"tll\"; this request has name, force, uses, ttl, deadline, headers"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct example e;
        struct arena a;
        struct err err;

        arena_init(&a);
        CHECK_INT(request_read(str_from(rows[i][0]), members, &a, &e, &err), -1);
        CHECK_TEXT(err.text, rows[i][1]);
        arena_done(&a);
    }
}

TEST(a_list_is_an_array_or_a_string_with_commas)
{
    static const struct request_member list[] = {{"services", REQUEST_LIST, .offset = 0}, {0}};
    static const char *const good[] = {"{\"services\":\"a,b/c\"}",
                                       "{\"services\":[\"a\",\"b/c\"]}"};
    static const char *const bad[] = {"{\"services\":[]}", "{\"services\":[\"\"]}",
                                      "{\"services\":[\"a,b\"]}", "{\"services\":[[]]}",
                                      "{\"services\":{}}"};
    struct arena a;
    struct err err;
    struct str value;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(good); i++) {
        CHECK_INT(request_read(str_from(good[i]), list, &a, &value, &err), 0);
        CHECK_STR(value, "a,b/c");
    }
    for (size_t i = 0; i < COUNT(bad); i++)
        CHECK_INT(request_read(str_from(bad[i]), list, &a, &value, &err), -1);
    arena_done(&a);
}

struct query {
    struct str name, note;
    bool force, prune;
};

static const struct request_member parameters[] = {
    {"name", REQUEST_TEXT, .offset = offsetof(struct query, name)},
    {"note", REQUEST_TEXT, offsetof(struct query, note), .if_empty = "there is none"},
    {"force", REQUEST_BOOL, offsetof(struct query, force), .takes_digits = true},
    {"prune", REQUEST_BOOL, offsetof(struct query, prune), .if_empty = "it counts as true"},
    {0},
};

TEST(a_query_is_read_by_its_table_and_its_empty_values_get_warnings)
{
    struct query q = {0};
    struct arena a;
    struct request_reader reader = {.arena = &a};
    struct err err;

    arena_init(&a);
    CHECK_INT(request_check_query(&reader, STR("&name=a+b%2B&force&force=1&note=&prune=&prune="),
                                  parameters, &q, &err),
              0);
    CHECK_STR(q.name, "a b+");
    CHECK(q.force && q.prune && q.note.n == 0 && reader.warnings->count == 2);
    CHECK(node_list_has(reader.warnings, STR("note is empty, so there is none")));
    CHECK(node_list_has(reader.warnings, STR("prune is empty, so it counts as true")));
    arena_done(&a);
}

TEST(a_change_refuses_a_mistaken_query_and_a_read_only_an_unknown_name)
{
    static const char *const rows[][2] = {
        {"nmae=a", "unknown query parameter \"nmae\"; this request has name, note, force, prune"},
        {"name=", "name must not be empty"},
        {"note", "note must not be empty"},
        {"force=", "force must not be empty"},
        {"prune=1", "prune must be true or false"},
        {"force=false&force", "force is given twice"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct arena a;
        struct request_reader reader = {.arena = &a};
        struct err err;

        arena_init(&a);
        CHECK_INT(request_check_query(&reader, str_from(rows[i][0]), parameters, NULL, &err), -1);
        CHECK_TEXT(err.text, rows[i][1]);
        reader.only_reads = true;
        CHECK_INT(request_check_query(&reader, str_from(rows[i][0]), parameters, NULL, &err),
                  i == 0 ? -1 : 0);
        arena_done(&a);
    }
}
