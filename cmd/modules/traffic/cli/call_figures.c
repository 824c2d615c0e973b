#include "cmd/modules/traffic/cli/call_figures.h"

/* Write a value in the greatest of the units, which grow by a factor of 1000, that it reaches. */
static struct str with_unit(struct arena *a, double value, const char *const *units)
{
    size_t i = 0;

    for (; value >= 1000 && units[i + 1]; i++)
        value /= 1000;
    return arena_printf(a, "%.*f %s", i > 0 && value < 10, value, units[i]);
}

struct str figures_of_connections(struct arena *a, const struct call_counts *c)
{
    static const char *const times[] = {"ms", "s", NULL};
    static const char *const sizes[] = {"B", "kB", "MB", "GB", NULL};
    double count = (double)MAX(c->n[COUNTER_CONNECTIONS], 1);
    struct str time = with_unit(a, (double)c->n[COUNTER_CONNECTION_MS] / count, times),
               to = with_unit(a, (double)c->n[COUNTER_BYTES_RECEIVED] / count, sizes),
               from = with_unit(a, (double)c->n[COUNTER_BYTES_SENT] / count, sizes);

    return arena_printf(a, "%.*s, %.*s to it and %.*s from it", STR_ARG(time), STR_ARG(to),
                        STR_ARG(from));
}
