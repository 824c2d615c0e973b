/* Reading stops at the first list or document that is over a bound, and what is stored has none. */
#include "mesh/base/limits.h"
#include "test/unit/fixtures/derive_world.h"

#define ENTRY "{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {name: e}, "
#define WRONG "---\n{apiVersion: v1, kind: Unheard}\n"

/* `each` may have a %zu. */
static struct str repeated(struct arena *a, const char *head, const char *each, size_t count,
                           const char *tail)
{
    struct str before = str_from(each), after = STR_NONE, text;
    struct buf b;
    size_t at;

    if (str_find(before, STR("%zu"), &at)) {
        after = str_sub(before, at + 3, before.n);
        before.n = at;
    }
    buf_init(&b, SIZE_MAX / 2);
    buf_adds(&b, head);
    for (size_t i = 0; i < count; i++) {
        buf_add(&b, before);
        if (after.n)
            buf_printf(&b, "%zu%.*s", i, STR_ARG(after));
    }
    buf_adds(&b, tail);
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

static void read_as(struct docs *d, struct str text, const char *file, struct documents_how how)
{
    *d = (struct docs){0};
    findings_init(&d->findings, &d->arena);
    d->result = documents_read(text, str_from(file), &how, &d->arena, &d->objects, &d->findings);
}

static void check_only_error(size_t row, const struct docs *d, const char *pieces)
{
    CHECK_INT(d->result, -1);
    CHECK_INT(d->findings.errors, 1);
    CHECK_INT(d->findings.first->code, FIND_LIMIT);
    check_pieces(row, d->findings.first->detail, pieces);
}

TEST(a_data_file_costs_no_more_than_one_document)
{
    static const struct {
        const char *file, *head, *each, *tail, *error;
    } rows[] = {
        {"a.json", "[", "0,", "0]", "300000 values"},
        {"a.yaml", "[", "0,", "0]", "300000 values"},
        {"a.yaml", "", "- 0\n", "", "300000 values"},
        {"a.yaml", "", "k%zu: 0\n", "", "300000 values"},
        {"a.yaml", "", "--- 0\n", "", "20000 documents"},
        {"a.yaml", "items:\n", "- 0\n", "", "20000 documents"},
        {"a.json", "{\"items\":[", "0,", "0]}", "20000 documents"},
        {"a.ini", "[data]\n", "k = 0\n", "", "300000 values"},
        {"a.ini", "", "[data]\n", "", "20000 documents"},
        {"a.ini", "[Gateway g]\nservers = [\n", " 0,0,0,0,0,0,0,0,\n", " 0]\n", "300000 values"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const size_t count = strlen(rows[i].each) > 10 ? 200000 : 1000000;
        struct arena a = {0};
        struct docs d;

        read_as(&d, repeated(&a, rows[i].head, rows[i].each, count, rows[i].tail), rows[i].file,
                (struct documents_how){.budget = &(struct read_budget){0}});
        check_only_error(i, &d, rows[i].error);
        CHECK(d.arena.bytes < 64u << 20);
        docs_done(&d);
        arena_done(&a);
    }
}

TEST(an_alias_pays_for_its_text)
{
    struct arena a = {0};
    const struct str head = repeated(&a, "- &long ", "0123456789abcdef", 4096, "\n");
    struct docs d;

    read_as(&d, repeated(&a, head.p, "- *long\n", 100, ""), "a.yaml",
            (struct documents_how){.budget = &(struct read_budget){0}});
    check_only_error(0, &d, "larger than 4 MiB");
    docs_done(&d);
    arena_done(&a);
}

TEST(the_files_of_an_apply_share_one_budget)
{
    struct read_budget budget = {.values = LIMIT_APPLY_VALUES - 4};
    struct docs d;

    read_as(&d, STR(NAMESPACE("shop", "")), "a.yaml", (struct documents_how){.budget = &budget});
    check_only_error(0, &d, "1500000 values in one apply");
    docs_done(&d);
    read_as(&d, STR(WRONG), "b.yaml", (struct documents_how){.budget = &budget});
    CHECK(d.result == -1 && !d.findings.first);
    docs_done(&d);
}

TEST(a_list_has_as_many_items_as_an_apply_has_documents)
{
    struct arena a = {0};
    struct docs d;

    read_as(&d,
            repeated(&a, "apiVersion: v1\nitems:\n",
                     "- {apiVersion: v1, kind: Namespace, metadata: {name: n%zu}}\n",
                     LIMIT_APPLY_DOCUMENTS, "kind: List\n"),
            "a.yaml", (struct documents_how){.budget = &(struct read_budget){0}});
    CHECK_INT(d.result, 0);
    CHECK_INT(d.objects.count, LIMIT_APPLY_DOCUMENTS);
    docs_done(&d);
    arena_done(&a);
}

TEST(a_list_over_its_bound_is_refused_unless_it_is_stored_or_deleted)
{
    static const size_t bounds[] = {1024, 256, 1024};
    static const char *const heads[][3] = {
        {ENTRY "spec: {hosts: [a.test], exportTo: [", "n%zu,", "]}}\n"},
        {"{apiVersion: v1, kind: Namespace, metadata: {name: n, labels: {", "k%zu: v,", "}}}\n"},
        {"{apiVersion: v1, kind: Namespace, metadata: {name: n, annotations: {", "k%zu: v,",
         "}}}\n"},
    };

    for (size_t i = 0; i < COUNT(heads); i++) {
        struct arena a = {0};
        const struct str full = repeated(&a, heads[i][0], heads[i][1], bounds[i], heads[i][2]),
                         over = repeated(&a, heads[i][0], heads[i][1], bounds[i] + 1, heads[i][2]);
        struct docs d;

        read_as(&d, full, "a.yaml", (struct documents_how){.budget = &(struct read_budget){0}});
        CHECK_INT(d.result, 0);
        docs_done(&d);
        read_as(&d, arena_printf(&a, "%s" WRONG, over.p), "a.yaml",
                (struct documents_how){.budget = &(struct read_budget){0}});
        check_only_error(i, &d, arena_printf(&a, "at most %zu elements", bounds[i]).p);
        docs_done(&d);
        read_as(&d, over, "a.yaml", (struct documents_how){0});
        CHECK(d.result == 0 && d.objects.items[0]->node);
        docs_done(&d);
        read_as(
            &d, over, "a.yaml",
            (struct documents_how){.budget = &(struct read_budget){0}, .is_for_deletion = true});
        CHECK(d.result == 0 && d.objects.count == 1 && d.objects.items[0]->meta.name.n == 1);
        docs_done(&d);
        arena_done(&a);
    }
}
