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
     "web/new=100; web/new=10 web/old=90", "web/old=100; web/old=100"},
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

static void open_plan(struct plan *p, const struct row *row, struct arena *a)
{
    struct node *routes = parse(arena_printf(a, "[%s]", row->routes).p, a);
    struct err err;

    *p = (struct plan){0};
    versions_init(&p->versions, parse(service, a), routes, parse(subsets, a), parse("[]", a), a);
    assert_int_equal(plan_find(p, routes, STR_NONE, &err), 0);
    assert_int_equal(plan_start(p, STR("v1"), str_from(row->to), &err), 0);
}

static const char *weights(const struct node *route, struct arena *a)
{
    const struct route_form *f = route_form_of(node_text(route, "kind"));
    struct str all = STR("");

    for (const struct node *r = node_first(route, f->rules); r; r = r->next)
        all = arena_printf(a, "%.*s%s%.*s", STR_ARG(all), all.n ? "; " : "",
                           STR_ARG(weights_describe(f, r, a)));
    return all.p;
}

static struct node *step(struct plan *p, unsigned percent, struct arena *a)
{
    const struct node *routes =
        plan_step(p, percent, parse("{service: default/web, seconds: 1}", a));

    assert_int_equal(routes->count, 1);
    return routes->first;
}

TEST(each_form_of_route_gets_its_weights_and_the_server_restores_them_alike)
{
    for (const struct row *row = rows; row < rows + COUNT(rows); row++) {
        struct node *route;
        struct arena a;
        struct plan p;

        arena_init(&a);
        open_plan(&p, row, &a);
        route = step(&p, 5, &a);
        assert_string_equal(weights(route, &a), row->at_5);
        weights_restore(route, &a);
        assert_string_equal(weights(route, &a), row->taken_back);
        assert_true(node_eq(route, plan_step(&p, 0, NULL)->first));
        assert_string_equal(weights(plan_step(&p, 100, NULL)->first, &a), row->promoted);
        assert_string_equal(weights(plan_hold(&p, STR("v1"))->first, &a), row->held);
        versions_done(&p.versions);
        arena_done(&a);
    }
}

TEST(a_moved_rule_is_restored_and_weights_set_by_hand_stay)
{
    for (unsigned is_edited = 0; is_edited < 2; is_edited++) {
        struct node *route, *rule;
        struct arena a;
        struct plan p;

        arena_init(&a);
        open_plan(&p, &rows[0], &a);
        route = step(&p, 5, &a);
        rule = node_first(route, "spec.http");
        tree_insert(rule->parent, rule, parse(TESTERS, &a));
        if (is_edited)
            tree_set_number(&a, node_first(rule, "route"), "weight", 7);
        weights_restore(route, &a);
        assert_string_equal(weights(route, &a), is_edited ? "web/new=100; web/old=7 web/new=5"
                                                          : "web/new=100; web/old=100");
        assert_int_equal(weights_annotation(route).n, 0);
        versions_done(&p.versions);
        arena_done(&a);
    }
}

TEST(a_step_is_kept_while_its_old_version_is_in_a_worse_state)
{
    static const char *const states[] = {"withdrawn: sick", "lastResort: true", "name: well"};
    struct arena a;

    arena_init(&a);
    for (size_t old = 0; old < COUNT(states); old++) {
        for (size_t new = 0; new < COUNT(states); new ++) {
            const struct str text = arena_printf(
                &a, "{workloads: [{labels: {version: v1}, %s}, {labels: {version: v2}, %s}]}",
                states[old], states[new]);

            assert_int_equal(
                weights_why_kept(parse("{from: v1, to: v2}", &a), parse(text.p, &a), &a).n > 0,
                old < new);
        }
    }
    arena_done(&a);
}

TEST(a_damaged_annotation_changes_only_weights)
{
    static const char letters[] = "[]{},:\"019n-";
    uint64_t rng = 1;

    for (unsigned i = 0; i < 3000; i++) {
        struct arena a;
        struct plan p;
        struct node *route;
        struct str text;
        char *copy;

        arena_init(&a);
        open_plan(&p, &rows[3], &a);
        route = step(&p, 5, &a);
        text = weights_annotation(route);
        copy = arena_copy(&a, text.p, text.n);
        copy[random_next(&rng) % text.n] = letters[random_next(&rng) % strlen(letters)];
        tree_set(&a, route, "metadata.annotations." ROLLOUT_ANNOTATION, (struct str){copy, text.n});
        weights_restore(route, &a);
        assert_int_equal(weights_annotation(route).n, 0);
        assert_true(str_starts(str_from(weights(route, &a)), STR("web/new=100; web/new=")));
        versions_done(&p.versions);
        arena_done(&a);
    }
}
