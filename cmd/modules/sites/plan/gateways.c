/* Which gateways serve a site, and the labels that select them. */
#include "cmd/modules/sites/plan/parts.h"

#include "cmd/modules/gateway_api/kinds/gateway_api.h"

/* NAME, or NAMESPACE/NAME outside of the namespace "default". */
static struct str gateway_name(const struct node *g, struct arena *a)
{
    struct str ns = node_text(g, "namespace"), name = node_text(g, "name");

    return str_eq(ns, STR("default")) ? name
                                      : arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name));
}

static bool is_named(const struct node *g, struct str name)
{
    struct str ns;

    return (!str_cut(&name, '/', &ns) || tree_has(g, "namespace", ns)) && tree_has(g, "name", name);
}

static bool is_chosen(const struct planner *p, const struct node *g)
{
    struct str rest = p->gateways, name;

    while (str_next(&rest, ',', &name)) {
        if (is_named(g, name))
            return true;
    }
    return p->gateways.n == 0;
}

static bool has_label(const struct node *g, const struct node *label)
{
    const struct node *own = node_get(node_get(g, STR("labels")), label->key);

    return own && str_eq(own->text, label->text);
}

/* Return the labels that all chosen gateways have in common with `first`; with `only`, that one. */
static struct node *common_labels(const struct planner *p, const struct node *first,
                                  struct str only)
{
    struct node *labels = node_new(p->a, NODE_MAP);

    for (const struct node *l = node_first(first, "labels"); l; l = l->next) {
        const struct node *g = first;

        while (g && (!is_chosen(p, g) || has_label(g, l)))
            g = g->next;
        /* An agent before release 0.8 does not have the label of its gateway's name. */
        if (str_eq(l->key, STR(GATEWAY_NAME_LABEL)) && tree_has(first, "name", l->text))
            continue;
        if (!g && (only.n == 0 || str_eq(l->key, only)))
            node_set(labels, l->key, node_string(p->a, l->text));
    }
    return labels;
}

/* Return a gateway that was not chosen and that the selector takes, or NULL. */
static const struct node *find_unwanted(const struct planner *p)
{
    for (const struct node *g = node_first(p->facts->sites, "gateways"); g; g = g->next) {
        const struct node *l = p->selector->first;

        while (l && has_label(g, l))
            l = l->next;
        if (!l && !is_chosen(p, g) && tree_has(g, "namespace", p->plan.ns))
            return g;
    }
    return NULL;
}

/* Select by the name alone where that is enough, because other labels may change. */
static int choose_selector(struct planner *p, const struct node *first, struct err *err)
{
    const struct node *unwanted;

    p->selector = common_labels(p, first, STR("app"));
    if (p->selector->count == 0 || find_unwanted(p))
        p->selector = common_labels(p, first, STR_NONE);
    unwanted = find_unwanted(p);
    if (p->selector->count > 0 && !unwanted)
        return 0;
    return err_set(err, ERR_INVALID,
                   "no label selects just %.*s%s%.*s; add one in the section [gateway NAME] of "
                   "services.d",
                   STR_ARG(p->gateways), unwanted ? ", and not also " : "",
                   STR_ARG(unwanted ? gateway_name(unwanted, p->a) : STR_NONE));
}

/* Return the gateways that serve the site now, with commas. */
static struct str present_gateways(const struct planner *p)
{
    struct str list = STR_NONE;

    for (const struct node *g = node_first(p->listed, "gateways"); g; g = g->next)
        list = arena_printf(p->a, "%.*s%s%.*s/%.*s", STR_ARG(list), list.n ? "," : "",
                            STR_ARG(node_text(g, "namespace")), STR_ARG(node_text(g, "name")));
    return list;
}

static int choose_gateways(struct planner *p, struct err *err)
{
    const struct node *all = node_first(p->facts->sites, "gateways"), *first = NULL, *g;
    struct str rest = p->gateways, name;
    struct candidates names = {0};

    if (!all)
        return err_set(err, ERR_MISSING,
                       "the mesh has no gateway; run weft token create, and on the host that faces "
                       "the clients: weft join TOKEN --gateway --start");
    for (g = all; g; g = g->next)
        candidates_add(&names, gateway_name(g, p->a));
    if (rest.n == 0 && names.count > 1)
        return err_set(err, ERR_INVALID, "there are several gateways; choose with --gateway: %s",
                       candidates_format(&names, p->a));
    while (str_next(&rest, ',', &name)) {
        for (g = all; g && !is_named(g, name);)
            g = g->next;
        if (!g)
            return err_set(err, ERR_MISSING, "there is no gateway %.*s; the gateways are: %s",
                           STR_ARG(name), candidates_format(&names, p->a));
    }
    for (g = all; g; g = g->next) {
        if (!is_chosen(p, g))
            continue;
        if (first && !tree_has(g, "namespace", p->plan.ns))
            return err_set(err, ERR_INVALID,
                           "the gateways of a site must be in one namespace; choose with --gateway "
                           "NAMESPACE/NAME: %s",
                           candidates_format(&names, p->a));
        first = first ? first : g;
        p->plan.ns = node_text(first, "namespace");
    }
    return choose_selector(p, first, err);
}

/* Documents that have selected the former gateways follow, also into another namespace. */
static void move_documents(struct planner *p, const struct node *former)
{
    for (struct node *d = p->plan.documents->first; d; d = d->next) {
        const struct node *own = node_path(
            d, tree_has(d, "kind", STR("Gateway")) ? "spec.selector" : "spec.selector.matchLabels");

        tree_set(p->a, d, "metadata.namespace", p->plan.ns);
        if (own &&
            (tree_has(d, "kind", STR("AuthorizationPolicy")) || (former && node_eq(own, former))))
            tree_put(own->parent, own->key, node_copy(p->a, p->selector));
    }
}

int site_choose_gateways(struct planner *p, struct err *err)
{
    struct node *spec = site_find_spec(p, "Gateway", ""),
                *former = spec ? tree_make(p->a, spec, "selector", NODE_MAP) : NULL;
    const struct str named = site_given_list(p, SET_GATEWAY);

    p->gateways = named.n ? named : present_gateways(p);
    if (spec && named.n == 0) {
        p->selector = former;
        p->plan.ns = node_text(spec->parent, "metadata.namespace");
        return 0;
    }
    if (choose_gateways(p, err))
        return -1;
    move_documents(p, former);
    return 0;
}

bool site_shares_gateway(const struct planner *p, const struct node *other)
{
    const struct node *g = node_first(other, "gateways");

    while (g && !is_chosen(p, g))
        g = g->next;
    return g && tree_has(other, "namespace", p->plan.ns);
}

void site_show_gateways(struct planner *p)
{
    struct candidates all = {0}, own = {0};

    for (const struct node *g = node_first(p->facts->sites, "gateways"); g; g = g->next)
        candidates_add(&all, gateway_name(g, p->a));
    for (const struct node *g = node_first(p->listed, "gateways"); g; g = g->next)
        candidates_add(&own, gateway_name(g, p->a));
    for (size_t i = 0; all.count > 1 && i < own.count; i++)
        site_show_value(p, SET_GATEWAY, own.items[i]);
}
