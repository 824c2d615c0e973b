#include "cmd/modules/rollout/common/weights.h"

#include "cmd/operation/tree.h"
#include "mesh/base/map.h"
#include "mesh/format/json.h"

#define ANNOTATION_PATH "metadata.annotations." ROLLOUT_ANNOTATION
#define FINE_WEIGHT     1000u /* from this sum on, rounding changes no share noticeably */

const struct route_form route_forms[ROUTE_FORMS] = {
    {"VirtualService", "virtualservices", "spec.http", "route", true},
    {"HTTPRoute", "httproutes", "spec.rules", "backendRefs", false},
    {"GRPCRoute", "grpcroutes", "spec.rules", "backendRefs", false},
};

const struct route_form *route_form_of(struct str kind)
{
    for (size_t i = 0; i < ROUTE_FORMS; i++) {
        if (str_eq(kind, str_from(route_forms[i].kind)))
            return &route_forms[i];
    }
    return NULL;
}

uint64_t weights_get(const struct route_form *f, const struct node *destination)
{
    if (f->has_subsets && destination->parent->count == 1)
        return 100;
    return node_path(destination, "weight") ? node_uint(destination, "weight") : !f->has_subsets;
}

struct str weights_describe(const struct route_form *f, const struct node *rule, struct arena *a)
{
    struct str text;
    struct buf b;

    buf_init(&b, SIZE_MAX);
    for (const struct node *n = node_first(rule, f->destinations); n; n = n->next) {
        const struct str subset = node_text(n, "destination.subset");

        buf_printf(&b, "%s%.*s%s%.*s=%llu", b.n ? " " : "",
                   STR_ARG(node_text(n, f->has_subsets ? "destination.host" : "name")),
                   subset.n ? "/" : "", STR_ARG(subset), (unsigned long long)weights_get(f, n));
    }
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

void weights_split(const struct route_form *f, struct node *from, struct node *to, unsigned percent,
                   struct arena *a)
{
    uint64_t sum = from->parent->count == 2 ? 100 : weights_get(f, from) + weights_get(f, to);

    if (sum * percent % 100 != 0 && sum < FINE_WEIGHT) {
        for (struct node *n = from->parent->first; n; n = n->next)
            tree_set_number(a, n, "weight", weights_get(f, n) * 100);
        sum *= 100;
    }
    tree_set_number(a, to, "weight", sum * percent / 100);
    tree_set_number(a, from, "weight", sum - sum * percent / 100);
}

struct node *weights_record(const struct route_form *f, const struct node *rule, size_t index,
                            const struct node *first, struct arena *a)
{
    struct node *record = node_new(a, NODE_MAP), *list = tree_make(a, record, "first", NODE_LIST);

    for (const struct node *n = first->first; n; n = n->next) {
        const struct node *weight = node_path(n, "weight");

        node_append(list, weight ? node_copy(a, weight) : node_new(a, NODE_NULL));
    }
    tree_set_number(a, record, "index", index);
    tree_set(a, record, "now", weights_describe(f, rule, a));
    return record;
}

void weights_annotate(struct node *document, const struct node *annotation, struct node *rules,
                      struct arena *a)
{
    struct node *whole;
    struct buf text;

    tree_prune(node_path(document, ANNOTATION_PATH), node_path(document, "metadata"));
    if (!annotation)
        return;
    whole = node_copy(a, annotation);
    if (rules)
        node_set(whole, STR("rules"), rules);
    buf_init(&text, SIZE_MAX);
    json_write(whole, 0, &text);
    tree_set(a, document, ANNOTATION_PATH, arena_str(a, buf_str(&text)));
    buf_done(&text);
}

struct str weights_annotation(const struct node *document)
{
    return node_text(document, ANNOTATION_PATH);
}

const struct node *weights_parse(struct str annotation, struct arena *a)
{
    struct node *root;
    struct err ignored;

    if (annotation.n == 0 || json_read(annotation, a, &root, &ignored))
        return NULL;
    return node_text(root, "service").n && node_path(root, "seconds") ? root : NULL;
}

enum version_health weights_health(const struct node *endpoints, struct str version)
{
    enum version_health best = VERSION_ABSENT;

    for (const struct node *n = node_first(endpoints, "workloads"); n; n = n->next) {
        if (str_eq(node_text(n, "labels.version"), version) && !node_path(n, "withdrawn"))
            best = MAX(best, node_is_true(n, "lastResort") ? VERSION_LAST_RESORT : VERSION_HEALTHY);
    }
    return best;
}

struct str weights_why_kept(const struct node *annotation, const struct node *endpoints,
                            struct arena *a)
{
    const struct str from = node_text(annotation, "from"), to = node_text(annotation, "to"),
                     service = node_text(annotation, "service");

    if (weights_health(endpoints, from) >= weights_health(endpoints, to))
        return STR_NONE;
    return arena_printf(a,
                        "the rollout of %.*s is not taken back while %.*s has no healthy instance; "
                        "start one, or keep %.*s with weft rollout %.*s --hold %.*s",
                        STR_ARG(service), STR_ARG(from), STR_ARG(to), STR_ARG(service),
                        STR_ARG(to));
}

/* The destinations beyond the first ones are those that the rollout has added. */
static void restore_rule(struct node *destination, const struct node *weight, struct arena *a)
{
    for (; weight && destination; weight = weight->next, destination = destination->next) {
        tree_put(destination, STR("weight"),
                 weight->kind == NODE_NUMBER ? node_copy(a, weight) : NULL);
        if (!weight->next)
            tree_remove(destination->next);
    }
}

/* A rule that has moved is found by its weights. */
void weights_restore(struct node *document, struct arena *a)
{
    const struct route_form *f = route_form_of(node_text(document, "kind"));
    const struct node *annotation = weights_parse(weights_annotation(document), a);
    struct node *rules = f ? node_path(document, f->rules) : NULL;
    struct map moved = {0};

    weights_annotate(document, NULL, NULL, a);
    if (!rules || rules->kind != NODE_LIST)
        return;
    node_index(a, rules);
    for (const struct node *r = node_first(annotation, "rules"); r; r = r->next) {
        const uint64_t index = node_uint(r, "index");
        const struct node *rule = index < rules->count ? node_at(rules, index) : NULL;

        if (rule && str_eq(weights_describe(f, rule, a), node_text(r, "now")))
            restore_rule(node_first(rule, f->destinations), node_first(r, "first"), a);
        else
            map_put(&moved, node_text(r, "now"), node_first(r, "first"));
    }
    for (const struct node *rule = rules->first; rule && moved.count > 0; rule = rule->next)
        restore_rule(node_first(rule, f->destinations),
                     map_get(&moved, weights_describe(f, rule, a)), a);
    map_done(&moved);
}
