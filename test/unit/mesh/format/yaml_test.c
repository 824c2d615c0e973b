#include "test/corpus.h"
#include "test/test.h"

#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"
#include "mesh/os/file.h"

static struct arena arena;
static struct findings findings;

static struct node_document *parse(const char *text)
{
    struct node_document *d = NULL;

    arena_done(&arena);
    findings_init(&findings, &arena);
    if (yaml_parse(str_from(text), STR("x.yaml"), &arena, &d, &findings) != 0)
        return NULL;
    CHECK_INT(findings.errors, 0);
    return d;
}

static const char *as_json(const struct node *n)
{
    static char out[4000];
    struct buf b;

    buf_init(&b, sizeof(out) - 1);
    json_write(n, 0, &b);
    snprintf(out, sizeof(out), "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
    return out;
}

static void becomes(const char *text, const char *json)
{
    struct node_document *d = parse(text);

    if (!d && findings.first)
        print_error("%.*s\n", STR_ARG(findings.first->detail));
    CHECK(d != NULL);
    CHECK_TEXT(as_json(d->root), json);
}

static void refused(const char *text, enum finding_code code, unsigned line, unsigned column)
{
    CHECK(parse(text) == NULL);
    CHECK_INT(findings.errors, 1);
    CHECK_INT(findings.first->code, code);
    CHECK_INT(findings.first->line, line);
    CHECK_INT(findings.first->column, column);
}

TEST(plain_scalars_are_what_kubernetes_users_expect)
{
    becomes("[true, False, null, ~, 80, -1.5e3, '80', \"true\"]",
            "[true,false,null,null,80,-1.5e3,\"80\",\"true\"]");
    becomes("[on, off, yes, no, y, 0x10, 010, +1, .5, 1_000, 1.2.3.4, 10s, '']",
            "[\"on\",\"off\",\"yes\",\"no\",\"y\",\"0x10\",\"010\",\"+1\",\".5\",\"1_000\","
            "\"1.2.3.4\",\"10s\",\"\"]");
    becomes("a:\nb: ''\n", "{\"a\":null,\"b\":\"\"}");
    becomes("[!!str 80, ! 80, !!int \"80\", !!null '', !!bool \"true\"]",
            "[\"80\",\"80\",80,null,true]");
    becomes("exportTo: [.]\nhost: \"*\"", "{\"exportTo\":[\".\"],\"host\":\"*\"}");
}

TEST(an_address_may_end_in_colons_within_brackets)
{
    becomes("[1.2.3.4, 001:db8::]", "[\"1.2.3.4\",\"001:db8::\"]");
    becomes("{a: fe80::, b: [0::, 1::], \"c::\": 'd::'}\n",
            "{\"a\":\"fe80::\",\"b\":[\"0::\",\"1::\"],\"c::\":\"d::\"}");
    CHECK_INT(parse("\xC3\xA4: [1::]\n---\nb: 1\n")->next->offset, 10);
    refused("a: [b:,c]\n", FIND_PARSE, 1, 6);
    CHECK_STR(findings.first->hint, "quote a value that ends in ':' or has one before ',' or ']'");
}

TEST(block_scalars_may_hold_anything)
{
    becomes("a: |\n  x\n  ---\n  y\nb: >-\n  one\n  two\n",
            "{\"a\":\"x\\n---\\ny\\n\",\"b\":\"one two\"}");
}

TEST(every_node_knows_its_place)
{
    struct node_document *d = parse("# web\nspec:\n  hosts:\n  - a\n  - b\n  \xC3\xA4: 1\n");
    struct node *n = node_path(d->root, "spec.hosts");

    CHECK_INT(n->key_line, 3);
    CHECK_INT(n->key_column, 3);
    CHECK_INT(n->first->line, 4);
    CHECK_INT(n->first->column, 5);
    CHECK_INT(node_path(d->root, "spec")->line, 3);
    CHECK_INT(node_path(d->root, "spec.\xC3\xA4")->column, 6);
}

TEST(a_stream_is_cut_into_its_documents)
{
    static const char text[] =
        "# \xC3\xA4 first\na: 1\n---\n# nothing\n---\nb: 2\n...\n--- c\n---\n";
    struct node_document *d = parse(text);
    struct str all = STR(text);

    CHECK_INT(d->number, 1);
    CHECK_STR(d->file, "x.yaml");
    CHECK_STR(str_sub(all, d->offset, d->length), "# \xC3\xA4 first\na: 1\n");
    d = d->next;
    CHECK_INT(d->number, 2); /* the empty one does not count */
    CHECK_TEXT(as_json(d->root), "{\"b\":2}");
    CHECK_STR(str_sub(all, d->offset, d->length), "---\nb: 2\n...");
    d = d->next;
    CHECK_TEXT(as_json(d->root), "\"c\"");
    CHECK(d->next == NULL);
    CHECK(parse("") == NULL && findings.errors == 0);
    CHECK(parse("# only\n---\n---\n# comments\n") == NULL && findings.errors == 0);
    CHECK_INT(parse("a: 1\n---\nb: 1\n")->next->offset, 5);
}

TEST(each_document_reads_alike_alone)
{
    static const char text[] = "a: \"\xE2\x82\xAC\"\n--- # x\nb: [1,\n 2]\n---\n- c\n";
    struct node_document *d = parse(text), *alone;
    struct arena other;

    arena_init(&other);
    for (; d; d = d->next) {
        CHECK_INT(yaml_parse(str_sub(STR(text), d->offset, d->length), STR("y"), &other, &alone,
                             &findings),
                  0);
        CHECK(alone->next == NULL);
        CHECK(node_eq(alone->root, d->root));
    }
    arena_done(&other);
}

TEST(aliases_are_copies)
{
    becomes("a: &x [1, {b: 2}]\nc: *x\nd: &y text\n*y : z\n",
            "{\"a\":[1,{\"b\":2}],\"c\":[1,{\"b\":2}],\"d\":\"text\",\"text\":\"z\"}");
    becomes("[&x 1, &x 2, *x]", "[1,2,2]"); /* the latest wins */
    refused("a: *none\n", FIND_PARSE, 1, 4);
    refused("a: &x [*x]\n", FIND_PARSE, 1, 8);
    refused("&x a: 1\n---\nb: *x\n", FIND_PARSE, 3, 4); /* anchors end with their document */
    refused("a: &x [1]\n*x : 2\n", FIND_PARSE, 2, 1);
}

TEST(merge_keys_fill_in_what_is_missing)
{
    becomes("x: &x {a: 1, b: 2}\ny: &y {b: 3, c: 4}\nz:\n  <<: [*x, *y]\n  a: 0\n",
            "{\"x\":{\"a\":1,\"b\":2},\"y\":{\"b\":3,\"c\":4},\"z\":{\"a\":0,\"b\":2,\"c\":4}}");
    becomes("<<: {a: 1}\nb: 2\n", "{\"b\":2,\"a\":1}");
    becomes("\"<<\": 1\n", "{\"<<\":1}"); /* quoted it is a name like any other */
    refused("<<: 1\n", FIND_PARSE, 1, 5);
    refused("<<: [1]\n", FIND_PARSE, 1, 5);
}

TEST(a_small_text_cannot_make_a_large_tree)
{
    static const char bomb[] =
        "a: &a [1,1,1,1,1,1,1,1,1,1]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a,*a,*a]\n"
        "c: &c [*b,*b,*b,*b,*b,*b,*b,*b,*b,*b]\n"
        "d: &d [*c,*c,*c,*c,*c,*c,*c,*c,*c,*c]\n"
        "e: &e [*d,*d,*d,*d,*d,*d,*d,*d,*d,*d]\n"
        "f: &f [*e,*e,*e,*e,*e,*e,*e,*e,*e,*e]\n";

    CHECK(parse(bomb) == NULL);
    CHECK_INT(findings.first->code, FIND_LIMIT);
}

TEST(nesting_is_bounded_also_through_aliases)
{
    char text[4 * LIMIT_NODE_DEPTH + 100] = {0};
    size_t half = LIMIT_NODE_DEPTH / 2;

    memset(text, '[', LIMIT_NODE_DEPTH);
    memset(text + LIMIT_NODE_DEPTH, ']', LIMIT_NODE_DEPTH);
    CHECK(parse(text) != NULL);
    memset(text, '[', LIMIT_NODE_DEPTH + 1);
    refused(text, FIND_LIMIT, 1, LIMIT_NODE_DEPTH + 1);
    /* [&x [[..]], [[.. *x ..]]] */
    snprintf(text, sizeof(text), "[&x %.*s1%.*s, %.*s*x %.*s]", (int)half,
             "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[", (int)half, "]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]",
             (int)half - 1, "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[", (int)half - 1,
             "]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]");
    CHECK(parse(text) != NULL); /* exactly at the bound */
    snprintf(text, sizeof(text), "[&x %.*s1%.*s, %.*s*x %.*s]", (int)half,
             "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[", (int)half, "]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]",
             (int)half, "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[", (int)half,
             "]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]");
    CHECK(parse(text) == NULL);
    CHECK_INT(findings.first->code, FIND_LIMIT);
}

TEST(problems_are_reported_where_they_are)
{
    refused("a: 1\nb: 2\na: 3\n", FIND_DUPLICATE_KEY, 3, 1);
    refused("a: 1\nb: [1\nc: 2\n", FIND_PARSE, 3, 2);
    refused("a: !secret x\n", FIND_PARSE, 1, 4);
    refused("a: !!binary aGk=\n", FIND_PARSE, 1, 4);
    refused("a: !!int x\n", FIND_PARSE, 1, 4);
    refused("a: !!set {x}\n", FIND_PARSE, 1, 4);
    refused("? [a]\n: 1\n", FIND_PARSE, 1, 3);
    refused("true: 1\n", FIND_PARSE, 1, 1);
    refused("~: 1\n", FIND_PARSE, 1, 1);
    refused("a: 1\nb: \xFF\n", FIND_PARSE, 2, 4);
    refused("a: 1\n\tb: 2\n", FIND_PARSE, 2, 1);
    becomes("80: STRICT\n", "{\"80\":\"STRICT\"}"); /* numbers are taken by their text */
}

static void written_as(const char *json, const char *yaml)
{
    struct arena a;
    struct buf b;
    struct node *n;
    struct node_document *d;
    struct err err;

    arena_init(&a);
    CHECK_INT(json_read(str_from(json), &a, &n, &err), 0);
    buf_init(&b, 10000);
    yaml_write(n, &b);
    CHECK_TEXT(buf_cstr(&b), yaml);
    d = parse(b.p); /* and it reads back as the same */
    CHECK(d != NULL);
    CHECK_TEXT(as_json(d->root), json);
    buf_done(&b);
    arena_done(&a);
}

TEST(trees_are_written_in_block_style)
{
    written_as("{\"kind\":\"Gateway\",\"spec\":{\"servers\":[{\"port\":80,\"hosts\":[\"*\"]},{}],"
               "\"none\":null,\"empty\":[]}}",
               "kind: Gateway\nspec:\n  servers:\n    - port: 80\n      hosts:\n        - \"*\"\n"
               "    - {}\n  none: null\n  empty: []\n");
    written_as("[[1,[2]],\"x\"]", "- - 1\n  - - 2\n- x\n");
    written_as("\"alone\"", "alone\n");
    written_as("[{\"a\":{\"b\":[{\"c\":1}]}}]", "- a:\n    b:\n      - c: 1\n");
}

TEST(strings_are_quoted_where_they_would_read_as_something_else)
{
    written_as(
        "[\"true\",\"Yes\",\"80\",\"1e3\",\"0x1F\",\"\",\"~\",\"a: b\",\"a #b\",\"#a\",\"-\"]",
        "- \"true\"\n- \"Yes\"\n- \"80\"\n- \"1e3\"\n- \"0x1F\"\n- \"\"\n- \"~\"\n"
        "- \"a: b\"\n- \"a #b\"\n- \"#a\"\n- \"-\"\n");
    written_as(
        "[\"10.0.0.0/8\",\"1.2.3.4\",\"10s\",\"a b\",\"a:b\",\"/x?y\",\"2024-01-01\",\"a:\"]",
        "- 10.0.0.0/8\n- 1.2.3.4\n- 10s\n- a b\n- a:b\n- \"/x?y\"\n- \"2024-01-01\"\n- \"a:\"\n");
    written_as("{\"true\":1,\"a/b.c\":2,\"80\":3,\"<<\":4}",
               "\"true\": 1\na/b.c: 2\n\"80\": 3\n\"<<\": 4\n");
}

TEST(a_very_long_key_reads_back)
{
    static char json[3000], yaml[3000];

    snprintf(json, sizeof(json), "[{\"k%01500d\":[1],\"b\":2}]", 1);
    snprintf(yaml, sizeof(yaml), "- ? k%01500d\n  :\n    - 1\n  b: 2\n", 1);
    written_as(json, yaml);
}

TEST(a_control_character_is_reported_where_it_stands)
{
    refused("a: 1\nb: |\n  \xC3\xA9\x1b\n", FIND_PARSE, 3, 4);
}

TEST(several_lines_become_a_block)
{
    written_as("{\"a\":\"x\\n  y\\n\\nz\\n\",\"b\":[\"p\\nq\"]}",
               "a: |\n  x\n    y\n\n  z\nb:\n  - |-\n    p\n    q\n");
    written_as("{\"a\":\" x\\ny\",\"b\":\"x\\n\\n\",\"c\":\"x\\r\\ny\"}",
               "a: \" x\\ny\"\nb: \"x\\n\\n\"\nc: \"x\\r\\ny\"\n");
    written_as("\"p\\nq\\n\"", "|\n  p\n  q\n");
}

struct tally {
    unsigned rows, bad, bad_taken, good, good_taken, compared, equal;
};

/* One row of yaml-test-suite: the text, whether it must fail, and the JSON that it means. */
static void count_case(struct str line, struct tally *t)
{
    struct arena a;
    struct findings f;
    struct node *row, *want;
    struct node_document *d = NULL;
    struct err err;
    bool taken;

    arena_init(&a);
    findings_init(&f, &a);
    CHECK_INT(json_read(line, &a, &row, &err), 0);
    taken = yaml_parse(node_text(row, "yaml"), STR("suite"), &a, &d, &f) == 0;
    CHECK(taken == (f.errors == 0));
    t->rows++;
    if (node_is_true(row, "fail")) {
        t->bad++;
        t->bad_taken += taken;
    } else {
        t->good++;
        t->good_taken += taken;
        /* Rows of several documents hold several JSON values, which json_read refuses. */
        if (d && !d->next && json_read(node_text(row, "json"), &a, &want, &err) == 0) {
            t->compared++;
            t->equal += node_eq(d->root, want);
        }
    }
    arena_done(&a);
}

/* libyaml is lenient here and there, and knows YAML 1.1; keys that are not strings and foreign tags
 * we refuse ourselves. The figures say how far that goes: better ones may replace them, worse ones
 * are a regression. */
TEST(yaml_test_suite_is_mostly_understood)
{
    const char *path = corpus_path("yaml/yaml-test-suite.jsonl");
    struct buf rows;
    struct str rest, line;
    struct err err;
    struct tally t = {0};

    buf_init(&rows, 16u << 20);
    CHECK_INT(file_read(path, &rows, &err), 0);
    for (rest = buf_str(&rows); str_next(&rest, '\n', &line);)
        count_case(line, &t);
    buf_done(&rows);
    CHECK_INT(t.rows, 402);
    CHECK_INT(t.bad, 94);
    CHECK(t.bad_taken <= 15);
    CHECK(t.good_taken >= 224);
    CHECK(t.compared >= 206 && t.compared - t.equal <= 6);
}
