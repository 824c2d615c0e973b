/* What the other documents of the mesh mean for the change of one. */
#include "mesh/analysis/access_change.h"
#include "mesh/analysis/access_parts.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/site.h"

#define ALL_NAMESPACES STR("*")

static bool is_guard(const struct object *o)
{
    const struct authorization_policy *p = o->spec;

    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY && p->action == AUTHZ_ALLOW &&
           !authorization_is_dry_run(o);
}

static struct str site_of(const struct object *o)
{
    return labels_get(&o->meta.labels, STR(SITE_LABEL));
}

const struct object *access_others_decode(struct str kind, struct str json, struct arena *a)
{
    const struct kind *k = kind_find(kind);
    struct object_list list = {0};
    struct findings ignored;

    if (!k || json.n == 0 ||
        (k->id != KIND_AUTHORIZATION_POLICY && k->id != KIND_GATEWAY &&
         k->id != KIND_KUBERNETES_GATEWAY))
        return NULL;
    findings_init(&ignored, a);
    if (documents_parse(json, STR_NONE, SYNTAX_JSON, a, &list, &ignored) || list.count != 1)
        return NULL;
    return list.items[0];
}

void access_others_done(struct access_others *others)
{
    map_done(&others->guarded);
    map_done(&others->served);
    map_done(&others->guards);
    map_done(&others->sites);
}

/* ---- afterwards ---- */

static void add_served(struct access_others *others, const struct object *o, struct buf *key)
{
    const struct gateway *g = o->spec;

    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        for (size_t i = 0; i < s->hosts_count; i++)
            map_put(&others->served, site_bare_host(s->hosts[i]), others);
    }
    buf_printf(key, "/%.*s", STR_ARG(site_of(o)));
    map_put(&others->served, buf_str(key), others);
}

static void add_guarded(struct access_others *others, const struct authorization_policy *p,
                        struct buf *key)
{
    for (size_t i = 0; i < p->target.selector.labels.count; i++) {
        const struct label *l = &p->target.selector.labels.items[i];

        buf_printf(key, "\n%.*s=%.*s", STR_ARG(l->key), STR_ARG(l->value));
    }
    if (!policy_target_at(&p->target, 0))
        map_put(&others->guarded, buf_str(key), others);
}

void access_others_add(struct access_others *others, const struct object *o)
{
    struct buf key;

    if (!o)
        return;
    buf_init(&key, SIZE_MAX);
    buf_add(&key, o->meta.ns);
    if (o->meta.kind->id == KIND_GATEWAY)
        add_served(others, o, &key);
    else if (o->meta.kind->id == KIND_KUBERNETES_GATEWAY)
        map_put(&others->served, STR("*"), others);
    else if (is_guard(o) && site_of(o).n == 0)
        add_guarded(others, o->spec, &key);
    buf_done(&key);
}

bool access_stays_guarded(const struct access_versions *v)
{
    const struct str ns = node_text(v->from_metadata, "namespace");
    struct buf key;
    bool stays;

    if (!v->others || node_path(v->from, "targetRef") || node_path(v->from, "targetRefs"))
        return false;
    buf_init(&key, SIZE_MAX);
    buf_add(&key, ns);
    for (const struct node *n = node_first(v->from, "selector.matchLabels"); n; n = n->next)
        buf_printf(&key, "\n%.*s=%.*s", STR_ARG(n->key), STR_ARG(n->text));
    stays = map_get(&v->others->guarded, buf_str(&key)) || map_get(&v->others->guarded, ns) ||
            map_get(&v->others->guarded, v->others->root_namespace);
    buf_done(&key);
    return stays;
}

/* ---- before ---- */

static void count_up(struct access_others *others, struct str key)
{
    size_t *count = map_get(&others->guards, key);

    if (!count) {
        count = ARENA_NEW(others->arena, size_t);
        *count = 0;
        map_put(&others->guards, key, count);
    }
    ++*count;
}

static size_t count_of(const struct access_others *others, struct str key)
{
    const size_t *count = map_get(&others->guards, key);

    return count ? *count : 0;
}

static struct str label_key(struct arena *a, struct str ns, struct str key)
{
    return arena_printf(a, "%.*s\n%.*s", STR_ARG(ns), STR_ARG(key));
}

static void count_guard(struct access_others *others, struct str ns, const struct labels *selector)
{
    count_up(others, ns);
    for (size_t i = 0; i < selector->count; i++) {
        const struct str key = label_key(others->arena, ns, selector->items[i].key);

        count_up(others, key);
        count_up(others, label_key(others->arena, key, selector->items[i].value));
    }
}

static void add_site(struct access_others *others, const struct object *o)
{
    const struct gateway *g = o->spec;
    struct arena *a = others->arena;
    struct node *hosts = node_new(a, NODE_LIST);

    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        for (size_t i = 0; i < s->hosts_count; i++)
            node_append(hosts, node_string(a, arena_str(a, site_bare_host(s->hosts[i]))));
    }
    map_put(&others->sites, arena_printf(a, "%.*s/%.*s", STR_ARG(o->meta.ns), STR_ARG(site_of(o))),
            hosts);
}

void access_others_add_former(struct access_others *others, const struct object *o)
{
    if (o && site_is_gateway(o))
        add_site(others, o);
    if (o && is_guard(o)) {
        const struct authorization_policy *p = o->spec;

        count_guard(others, o->meta.ns, &p->target.selector.labels);
        count_guard(others, ALL_NAMESPACES, &p->target.selector.labels);
    }
}

/* Does each ALLOW policy of the namespace demand another value for one label of the selector? */
static bool is_apart(const struct access_versions *v, struct str ns)
{
    const size_t all = count_of(v->others, ns);

    for (const struct node *n = node_first(v->to, "selector.matchLabels"); n; n = n->next) {
        const struct str key = label_key(v->arena, ns, n->key);

        if (count_of(v->others, key) == all &&
            count_of(v->others, label_key(v->arena, key, n->text)) == 0)
            return true;
    }
    return all == 0;
}

bool access_was_unguarded(const struct access_versions *v)
{
    const struct str ns = node_text(v->to_metadata, "namespace");

    if (!v->others || !v->others->arena)
        return false;
    if (v->others->root_namespace.n == 0 || str_eq(ns, v->others->root_namespace))
        return is_apart(v, ALL_NAMESPACES);
    return is_apart(v, ns) && is_apart(v, v->others->root_namespace);
}

static bool is_served(const struct access_versions *v, struct str host)
{
    const struct map *served = &v->others->served;
    struct str label;

    if (map_get(served, host) || map_get(served, STR("*")))
        return true;
    if (str_has(host, '*'))
        return served->count > 0;
    while (str_cut(&host, '.', &label)) {
        if (map_get(served, arena_printf(v->arena, "*.%.*s", STR_ARG(host))))
            return true;
    }
    return false;
}

bool access_site_goes(const struct access_versions *v)
{
    const struct str site = node_text(v->from_metadata, "labels." SITE_LABEL),
                     ns = node_text(v->from_metadata, "namespace"),
                     key = arena_printf(v->arena, "%.*s/%.*s", STR_ARG(ns), STR_ARG(site));
    const struct node *hosts = v->others ? map_get(&v->others->sites, key) : NULL, *n;

    if (v->to || !hosts || map_get(&v->others->served, key))
        return false;
    for (n = hosts->first; n && !is_served(v, n->text);)
        n = n->next;
    return !n;
}
