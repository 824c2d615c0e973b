#include "mesh/kinds/host_tally.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/mem.h"

struct tallied {
    struct str host;
    double amount;
    double sum; /* of this amount and those before it, once they are sorted */
};

static bool is_wildcard(struct str host)
{
    return str_starts(host, STR("*"));
}

static struct str without_star(struct str host)
{
    return str_sub(host, is_wildcard(host), host.n);
}

static double amount_in(const struct map *m, struct str key)
{
    const double *found = map_get(m, key);

    return found ? *found : 0;
}

void host_tally_add(struct host_tally *t, struct str host, double amount)
{
    const struct str end = without_star(host);
    struct map *m = is_wildcard(host) ? &t->wildcards : &t->names;
    const double sum = amount_in(m, end) + amount;

    map_put(m, end, arena_copy(&t->arena, &sum, sizeof(sum)));
    t->has_end[end.n % HOST_TALLY_LENGTHS] |= is_wildcard(host);
    ARRAY_PUSH(t->all, t->count, t->cap, (struct tallied){host, amount, 0});
    t->is_sorted = false;
}

static double sum_of_wildcards(const struct host_tally *t, struct str text, size_t from)
{
    double sum = 0;

    for (size_t i = from; t->wildcards.count > 0 && i <= text.n; i++) {
        if (t->has_end[(text.n - i) % HOST_TALLY_LENGTHS])
            sum += amount_in(&t->wildcards, str_sub(text, i, text.n));
    }
    return sum;
}

double host_tally_covering(const struct host_tally *t, struct str host)
{
    return sum_of_wildcards(t, without_star(host), 0) + amount_in(&t->names, host);
}

/* Compare from the last character on. 0: one is the end of the other. */
static int compare_ends(struct str a, struct str b)
{
    for (size_t i = 1; i <= MIN(a.n, b.n); i++) {
        if (a.p[a.n - i] != b.p[b.n - i])
            return a.p[a.n - i] < b.p[b.n - i] ? -1 : 1;
    }
    return 0;
}

static int compare_tallied(const void *x, const void *y)
{
    const struct str a = ((const struct tallied *)x)->host, b = ((const struct tallied *)y)->host;
    const int order = compare_ends(a, b);

    return order ? order : (a.n > b.n) - (a.n < b.n);
}

static void sort(struct host_tally *t)
{
    if (t->count > 0)
        qsort(t->all, t->count, sizeof(*t->all), compare_tallied);
    for (size_t i = 0; i < t->count; i++)
        t->all[i].sum = t->all[i].amount + (i > 0 ? t->all[i - 1].sum : 0);
    t->is_sorted = true;
}

/* The sum of the hosts that come before those with this end, or up to the last of these. */
static double sum_until(const struct host_tally *t, struct str end, bool includes_them)
{
    size_t low = 0, high = t->count;

    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        const struct str host = t->all[middle].host;
        const int order = compare_ends(host, end);

        if (order < 0 || (order == 0 && (includes_them || host.n < end.n)))
            low = middle + 1;
        else
            high = middle;
    }
    return low > 0 ? t->all[low - 1].sum : 0;
}

double host_tally_overlapping(struct host_tally *t, struct str host)
{
    const struct str end = without_star(host);

    if (!is_wildcard(host))
        return host_tally_covering(t, host);
    if (!t->is_sorted)
        sort(t);
    return sum_of_wildcards(t, end, 1) + sum_until(t, end, true) - sum_until(t, end, false);
}

void host_tally_done(struct host_tally *t)
{
    map_done(&t->names);
    map_done(&t->wildcards);
    mem_free(t->all);
    arena_done(&t->arena);
}
