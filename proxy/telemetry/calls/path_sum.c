#include "proxy/telemetry/calls/path_sum.h"

#include <stdlib.h>

#include "mesh/base/bounded.h"

/* The requests of a service, by the end that has counted them. */
struct ends {
    uint64_t source, destination;
};

static bool is_of_source(const struct path_sum *s)
{
    return str_eq(s->reporter, STR("source"));
}

static void add_row(struct map *sums, struct arena *a, const struct node *n)
{
    const struct path_sum named = {.service = node_text(n, "service"),
                                   .reporter = node_text(n, "reporter"),
                                   .method = node_text(n, "method"),
                                   .path = node_text(n, "path"),
                                   .since = node_text(n, "since")};
    struct str key =
        arena_printf(a, "%d%.*s\n%.*s %.*s", is_of_source(&named), STR_ARG(named.service),
                     STR_ARG(named.method), STR_ARG(named.path));
    struct path_sum *s = map_get(sums, key);

    if (!s) {
        s = ARENA_NEW(a, struct path_sum);
        *s = named;
        map_put(sums, key, s);
    }
    if (str_cmp(named.since, s->since) < 0) /* all times have the same form */
        s->since = named.since;
    call_json_add(&s->counts, n);
}

static void add_to_end(struct map *services, struct arena *a, const struct path_sum *s)
{
    struct ends *e = map_get(services, s->service);

    if (!e) {
        e = ARENA_NEW(a, struct ends);
        map_put(services, s->service, e);
    }
    *(is_of_source(s) ? &e->source : &e->destination) += s->counts.n[COUNTER_CALLS];
}

static int compare(const void *a, const void *b)
{
    static const enum counter order[] = {COUNTER_FAILED, COUNTER_CALLS};
    const struct path_sum *x = *(struct path_sum *const *)a, *y = *(struct path_sum *const *)b;

    for (size_t i = 0; i < COUNT(order); i++) {
        if (x->counts.n[order[i]] != y->counts.n[order[i]])
            return x->counts.n[order[i]] < y->counts.n[order[i]] ? 1 : -1;
    }
    return str_cmp(x->path, y->path);
}

struct path_sum **path_sums(struct arena *a, const struct node *rows)
{
    const struct map_entry *e;
    struct map sums, services;
    struct path_sum **all;
    size_t count = 0;

    map_init(&sums);
    map_init(&services);
    for (const struct node *n = rows ? rows->first : NULL; n; n = n->next)
        add_row(&sums, a, n);
    for (size_t i = 0; (e = map_each(&sums, &i));)
        add_to_end(&services, a, e->value);
    all = ARENA_ARRAY(a, sums.count + 1, struct path_sum *);
    for (size_t i = 0; (e = map_each(&sums, &i));) {
        struct path_sum *s = e->value;
        const struct ends *ends = map_get(&services, s->service);

        if (is_of_source(s) == (ends->source >= ends->destination))
            NEXT_SLOT(all, count, sums.count) = s;
    }
    qsort(all, count, sizeof(struct path_sum *), compare);
    all[MIN(count, PATH_SUM_MAX)] = NULL;
    map_done(&sums);
    map_done(&services);
    return all;
}

void path_sums_write(struct path_sum *const *sums, struct json_writer *w)
{
    json_array(w, "services");
    for (const struct path_sum *s; (s = *sums); sums++) {
        json_object(w, NULL);
        json_str(w, "service", s->service);
        json_str(w, "reporter", s->reporter);
        json_str(w, "method", s->method);
        json_str(w, "path", s->path);
        json_str(w, "since", s->since);
        call_json_write(&s->counts, true, w);
        if (call_counts_timed(&s->counts) > 0) {
            json_uint(w, "p50Ms", call_counts_quantile(&s->counts, 50));
            json_uint(w, "p99Ms", call_counts_quantile(&s->counts, 99));
        }
        json_end(w);
    }
    json_end(w);
}
