/* The weights that a rollout gives each form of route, and how they are taken back. */
#include "cmd/modules/rollout/common/plan.h"

#include "cmd/operation/tree.h"
#include "mesh/base/random.h"
#include "mesh/format/yaml.h"
#include "test/test.h"

#define META(name) "metadata: {name: " name ", namespace: default}"
#define VS(rules)  "{kind: VirtualService, " META("web") ", spec: {hosts: [web], http: [" rules "]}}"
#define ROUTE(backends)                                                                            \
    "{kind: HTTPRoute, " META("web") ", spec: {parentRefs: [{kind: Service, name: web}], "         \
                                     "rules: [{backendRefs: [" backends "]}]}}"
#define TO(subset, weight) "{destination: {host: web, subset: " subset "}, weight: " #weight "}"
#define ONLY(subset)       "route: [{destination: {host: web, subset: " subset "}}]"
#define TESTERS            "{match: [{headers: {x: {exact: a}}}], " ONLY("new") "}"
#define SITE                                                                                       \
    "{kind: VirtualService, metadata: {name: web, namespace: default, labels: {weft/site: a}}, "   \
    "spec: {hosts: [a.example], gateways: [a], http: [{route: [{destination: {host: web}}]}]}}"

static const char service[] = "{namespace: default, name: web, service: {fqdn: "
                              "web.default.svc.cluster.local, ports: [{number: 80}]}}";
static const char subsets[] = "[{kind: DestinationRule, " META(
    "web") ", spec: {host: web, subsets: [{name: old, labels: {version: v1}}, "
           "{name: new, labels: {version: v2}}, {name: v0, labels: {version: v0}}]}}]";

static const struct row {
    const char *routes, *to;
    const char *at_5, *promoted, *taken_back, *held;
} rows[] = {
    {"", "v2", "web/old=95 web/new=5", "web/new=100", "web/old=100", "web/old=100"},
    {SITE, "v2", "web/old=95 web/new=5", "web/new=100", "web/old=100", "web/old=100"},
    {VS("{" ONLY("old") "}"), "1.2_B", "web/old=95 web/1-2-b=5", "web/1-2-b=100", "web/old=100",
     "web/old=100"},
    {VS(TESTERS ", {route: [" TO("new", 10) ", " TO("old", 90) "]}"), "v2",
     "web/new=100; web/new=5 web/old=95", "web/new=100; web/new=100",
     "web/new=100; web/new=10 web/old=90", "web/new=100; web/old=100"},
    {VS("{route: [" TO("v0", 10) ", " TO("old", 90) "]}"), "v2",
     "web/v0=1000 web/old=8550 web/new=450", "web/v0=10 web/new=90", "web/v0=10 web/old=90",
     "web/old=100"},
    {ROUTE("{name: web, port: 80}"), "v2", "web-v1=95 web-v2=5", "web-v2=1", "web-v1=1",
     "web-v1=1"},
    {ROUTE("{name: web, port: 80}, {name: other, port: 80}"), "v2", "web-v1=95 other=100 web-v2=5",
     "other=1 web-v2=1", "web-v1=1 other=1", "web-v1=1 other=1"},
};

static struct node *parse(const char *text, struct arena *a)
{
    struct node_document *d;
    struct findings f;

    findings_init(&f, a);
    assert_int_equal(yaml_parse(str_from(text), STR("test"), a, &d, &f), 0);
    return d->root;
}

static void open_plan(struct plan *p, const struct row *row, bool starts, struct arena *a)
{
    struct err err;
    bool is_done;

    *p = (struct plan){0};
    versions_init(&p->versions, parse(service, a), parse(subsets, a), parse("[]", a), a);
    assert_int_equal(plan_find(p, parse(arena_printf(a, "[%s]", row->routes).p, a), STR_NONE, &err),
                     0);
    if (starts)
        assert_int_equal(plan_start(p, STR("v1"), str_from(row->to), &is_done, &err), 0);
}

static const char *weights(const struct plan *p, struct arena *a)
{
    struct str all = STR("");

    for (const struct plan_rule *r = p->rules; r; r = r->next)
        all = arena_printf(a, "%.*s%s%.*s", STR_ARG(all), all.n ? "; " : "",
                           STR_ARG(weights_describe(r->form, r->rule, a)));
    return all.p;
}

static void step(struct plan *p, unsigned percent, struct arena *a)
{
    plan_step(p, percent, parse("{service: default/web, seconds: 1}", a));
}

TEST(each_form_of_route_gets_its_weights_and_the_server_restores_them_alike)
{
    for (const struct row *row = rows; row < rows + COUNT(rows); row++) {
        struct node *by_server;
        struct arena a;
        struct plan p;

        arena_init(&a);
        open_plan(&p, row, true, &a);
        step(&p, 5, &a);
        assert_string_equal(weights(&p, &a), row->at_5);
        by_server = node_copy(&a, p.rules->route);
        weights_restore(by_server, &a);
        plan_step(&p, 100, NULL);
        assert_string_equal(weights(&p, &a), row->promoted);
        plan_step(&p, 0, NULL);
        assert_string_equal(weights(&p, &a), row->taken_back);
        assert_true(node_eq(by_server, p.rules->route));
        versions_done(&p.versions);
        open_plan(&p, row, false, &a);
        plan_hold(&p, STR("v1"));
        assert_string_equal(weights(&p, &a), row->held);
        versions_done(&p.versions);
        arena_done(&a);
    }
}

TEST(a_moved_rule_is_restored_and_weights_set_by_hand_stay)
{
    for (unsigned is_edited = 0; is_edited < 2; is_edited++) {
        struct arena a;
        struct plan p;

        arena_init(&a);
        open_plan(&p, &rows[0], true, &a);
        step(&p, 5, &a);
        tree_insert(p.rules->rule->parent, p.rules->rule, parse(TESTERS, &a));
        if (is_edited)
            tree_set_number(&a, node_first(p.rules->rule, "route"), "weight", 7);
        weights_restore(p.rules->route, &a);
        assert_string_equal(weights(&p, &a), is_edited ? "web/old=7 web/new=5" : "web/old=100");
        assert_int_equal(weights_annotation(p.rules->route).n, 0);
        versions_done(&p.versions);
        arena_done(&a);
    }
}

TEST(a_damaged_annotation_changes_only_weights)
{
    static const char letters[] = "[]{},:\"019n-";
    uint64_t rng = 1;

    for (unsigned i = 0; i < 3000; i++) {
        struct arena a;
        struct plan p;
        struct str text;
        char *copy;

        arena_init(&a);
        open_plan(&p, &rows[3], true, &a);
        step(&p, 5, &a);
        text = weights_annotation(p.rules->route);
        copy = arena_copy(&a, text.p, text.n);
        copy[random_next(&rng) % text.n] = letters[random_next(&rng) % strlen(letters)];
        tree_set(&a, p.rules->route, "metadata.annotations." ROLLOUT_ANNOTATION,
                 (struct str){copy, text.n});
        weights_restore(p.rules->route, &a);
        assert_int_equal(weights_annotation(p.rules->route).n, 0);
        assert_true(str_starts(str_from(weights(&p, &a)), STR("web/new=100; web/new=")));
        versions_done(&p.versions);
        arena_done(&a);
    }
}
