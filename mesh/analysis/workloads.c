/* The registered workloads and the WorkloadEntries, by namespace, name, account, host and label.
 *
 * Most changes have a few documents, for which a search of all workloads is cheaper than an index.
 * The index is built when a run has made more queries than that. */
#include "mesh/analysis/parts.h"

#include "mesh/kinds/workload_entry.h"

#define SEARCHES_MAX 16u /* without an index */
#define HINTS_MAX    20u /* in a run; each one looks at all workloads */

bool workloads_are_known(const struct world *w)
{
    return w->scope && w->scope->workloads;
}

static struct labels join_labels(const struct labels *first, const struct labels *second,
                                 struct arena *a)
{
    struct labels all = {ARENA_ARRAY(a, first->count + second->count + 1, struct label), 0};

    for (size_t i = 0; i < first->count; i++)
        all.items[all.count++] = first->items[i];
    for (size_t i = 0; i < second->count; i++)
        all.items[all.count++] = second->items[i];
    return all;
}

static void list_all(struct world *w)
{
    struct multimap_list entries = world_of_kind(w, KIND_WORKLOAD_ENTRY);
    struct known_workload *registered = NULL;
    size_t count;
    void **all;

    if (w->workloads.is_listed || !workloads_are_known(w))
        return;
    count = w->scope->workloads(w->scope->arg, &w->scratch, &registered);
    all = ARENA_ARRAY(&w->scratch, count + entries.count + 1, void *);
    for (size_t i = 0; i < count; i++)
        all[i] = &registered[i];
    for (const struct object *o; (o = pop_last(&entries));) {
        const struct workload_entry *e = o->spec;
        struct known_workload *x = ARENA_NEW(&w->scratch, struct known_workload);

        *x = (struct known_workload){.role = ROLE_OF_ENTRY,
                                     .ns = o->meta.ns,
                                     .account = e->service_account,
                                     .labels =
                                         join_labels(&e->labels, &o->meta.labels, &w->scratch)};
        all[count++] = x;
    }
    w->workloads.all = (struct multimap_list){all, count};
    w->workloads.is_listed = true;
}

/* `sign` tells the kinds of keys apart. */
static struct str key_of(struct world *w, struct str first, char sign, struct str second)
{
    return arena_printf(&w->scratch, "%.*s%c%.*s", STR_ARG(first), sign, STR_ARG(second));
}

static void build_index(struct world *w)
{
    struct workload_table *t = &w->workloads;

    for (size_t i = 0; i < t->all.count; i++) {
        struct known_workload *x = t->all.items[i];

        multimap_add(&t->by_key, x->ns, x);
        multimap_add(&t->by_key, key_of(w, x->ns, ' ', x->name), x);
        multimap_add(&t->by_key, key_of(w, x->ns, '@', x->account), x);
        multimap_add(&t->by_key, key_of(w, STR(""), '/', x->host), x);
        for (size_t k = 0; k < x->labels.count; k++)
            multimap_add(&t->by_key,
                         key_of(w, x->labels.items[k].key, '=', x->labels.items[k].value), x);
    }
}

static void narrow(const struct world *w, struct str key, struct multimap_list *shortest)
{
    struct multimap_list list = multimap_get(&w->workloads.by_key, key);

    if (list.count < shortest->count)
        *shortest = list;
}

struct selection workloads_select(struct world *w, struct workload_query q)
{
    struct selection s = {.query = q};

    list_all(w);
    s.rest = w->workloads.all;
    if (++w->workloads.queries < SEARCHES_MAX)
        return s;
    if (w->workloads.queries == SEARCHES_MAX)
        build_index(w);
    if (q.ns.n)
        narrow(w, q.ns, &s.rest);
    if (q.ns.n && q.name.n)
        narrow(w, key_of(w, q.ns, ' ', q.name), &s.rest);
    if (q.ns.n && q.account.n)
        narrow(w, key_of(w, q.ns, '@', q.account), &s.rest);
    if (q.host.n)
        narrow(w, key_of(w, STR(""), '/', q.host), &s.rest);
    for (size_t i = 0; q.labels && i < q.labels->count; i++) {
        const struct label *l = &q.labels->items[i];

        narrow(w, key_of(w, l->key, '=', l->value), &s.rest);
    }
    return s;
}

static bool fits(struct str wanted, struct str value)
{
    return wanted.n == 0 || str_eq(wanted, value);
}

const struct known_workload *selection_next(struct selection *s)
{
    const struct workload_query *q = &s->query;

    while (s->rest.count) {
        const struct known_workload *x = s->rest.items[--s->rest.count];

        if ((x->role & q->roles) && fits(q->ns, x->ns) && fits(q->name, x->name) &&
            fits(q->account, x->account) && fits(q->host, x->host) &&
            (!q->labels || labels_match(&x->labels, q->labels)))
            return x;
    }
    return NULL;
}

const struct known_workload *workloads_first(struct world *w, struct workload_query q)
{
    struct selection s = workloads_select(w, q);

    return selection_next(&s);
}

const struct map *workloads_namespaces(struct world *w)
{
    struct workload_table *t = &w->workloads;

    list_all(w);
    for (size_t i = t->namespaces.count ? t->all.count : 0; i < t->all.count; i++)
        map_put(&t->namespaces, ((const struct known_workload *)t->all.items[i])->ns, t);
    return &t->namespaces;
}

/* ---- hints ---- */

static bool is_near(struct str a, struct str b)
{
    /* Two swapped letters are a distance of 2. */
    return a.n > 0 && b.n > 0 && str_distance(a, b, 2) <= (a.n > 2 && a.p[0] == b.p[0] ? 2u : 1u);
}

static struct str near_label(struct world *w, struct workload_query q, const struct label *l,
                             struct arena *a)
{
    struct selection s = workloads_select(w, (struct workload_query){.roles = q.roles, .ns = q.ns});
    struct str best = STR_NONE;

    for (const struct known_workload *x; (x = selection_next(&s));) {
        struct str value = labels_get(&x->labels, l->key);

        if (str_eq(value, l->value))
            return STR_NONE;
        if (best.n == 0 && is_near(l->value, value))
            best = value;
    }
    return best.n ? arena_printf(a, "did you mean %.*s=%.*s?", STR_ARG(l->key), STR_ARG(best))
                  : STR_NONE;
}

struct str workloads_hint(struct world *w, struct workload_query q, struct arena *a)
{
    struct workload_query anywhere = q;
    const struct known_workload *x;
    struct str hint = STR_NONE;

    if (w->workloads.hints++ >= HINTS_MAX || !q.labels || q.labels->count == 0)
        return STR_NONE;
    anywhere.ns = STR_NONE;
    x = workloads_first(w, anywhere);
    if (x)
        return arena_printf(a, "there is one in the namespace %.*s", STR_ARG(x->ns));
    for (size_t i = 0; i < q.labels->count && hint.n == 0; i++)
        hint = near_label(w, q, &q.labels->items[i], a);
    return hint;
}
