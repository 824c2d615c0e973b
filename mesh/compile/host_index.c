#include "mesh/compile/host_index.h"

#include <string.h>

#include "mesh/expr/match.h"

bool host_wildcards_next(struct host_wildcards *w, struct str *out)
{
    struct str suffix;

    do {
        if (w->next == w->host.n)
            return false;
        suffix = str_sub(w->host, ++w->next, w->host.n);
    } while (suffix.n >= sizeof(w->text)); /* no wildcard is so long */
    w->text[0] = '*';
    memcpy(w->text + 1, suffix.p, suffix.n);
    *out = (struct str){w->text, suffix.n + 1};
    return true;
}

void host_index_add(struct host_index *x, struct str host, void *value)
{
    multimap_add(&x->by_host, host, value);
    x->has_wildcards |= str_starts(host, STR("*"));
}

/* Only a search for a wildcard needs them. */
static void index_suffixes(struct host_index *x)
{
    struct map_entry *e;

    for (size_t at = 0; (e = map_each(&x->by_host.lists, &at));) {
        multimap_add(&x->by_suffix, STR(""), e);
        for (size_t i = 1; i < e->key.n; i++) {
            if (e->key.p[i] == '.')
                multimap_add(&x->by_suffix, str_sub(e->key, i, e->key.n), e);
        }
    }
}

static void each_at(const struct host_index *x, struct str host, host_index_fn *fn, void *arg)
{
    const struct multimap_list values = multimap_get(&x->by_host, host);

    for (size_t i = 0; i < values.count; i++)
        fn(arg, values.items[i]);
}

static void each_below(struct host_index *x, struct str wildcard, host_index_fn *fn, void *arg)
{
    struct multimap_list hosts;
    size_t dot;

    if (x->by_suffix.lists.count == 0)
        index_suffixes(x);
    hosts = multimap_get(&x->by_suffix, str_find(wildcard, STR("."), &dot)
                                            ? str_sub(wildcard, dot, wildcard.n)
                                            : STR(""));
    for (size_t i = 0; i < hosts.count; i++) {
        const struct str host = ((const struct map_entry *)hosts.items[i])->key;

        if (!str_eq(host, wildcard) && match_host_covers(wildcard, host))
            each_at(x, host, fn, arg);
    }
}

void host_index_each(struct host_index *x, struct str host, host_index_fn *fn, void *arg)
{
    struct host_wildcards above = {.host = host};
    struct str wildcard;

    if (str_starts(host, STR("*")))
        each_below(x, host, fn, arg);
    else
        each_at(x, host, fn, arg);
    while (x->has_wildcards && host_wildcards_next(&above, &wildcard))
        each_at(x, wildcard, fn, arg);
}

void host_index_done(struct host_index *x)
{
    multimap_done(&x->by_host);
    multimap_done(&x->by_suffix);
}
