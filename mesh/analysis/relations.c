#include "mesh/analysis/relations.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/analysis/parts.h"
#include "mesh/base/concat.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/lent_credential.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

static struct str key_of(enum relation relation, struct str text, struct arena *a)
{
    const char number = (char)relation; /* below the letters */

    return arena_lower(a, CONCAT(a, (struct str){&number, 1}, text));
}

/* ---- filing a document ---- */

struct filing {
    struct validate_index *index;
    struct object *object;
    bool is_added;
    struct arena *a;
    bool names_hosts;
    struct str last_destination;
};

static void file(const struct filing *f, enum relation relation, struct str key)
{
    if (key.n > 0)
        index_file(&f->index->related, key_of(relation, key, f->a), f->object, f->is_added);
}

static void file_gateway(const struct filing *f, struct str site)
{
    const struct gateway *g = f->object->spec;

    file(f, RELATED_SITE, site);
    file(f, RELATED_SITE, site.n ? f->object->meta.name : STR_NONE);
    for (size_t i = 0; i < g->servers_count; i++) {
        const struct server_tls *t = g->servers[i].tls;
        struct credential_place p;

        for (size_t k = 0; site.n && k < g->servers[i].hosts_count; k++)
            file(f, RELATED_SITE, g->servers[i].hosts[k]);
        if (!t)
            continue;
        file(f, RELATED_CREDENTIAL, t->ca_cert_credential_name);
        for (size_t k = 0; lent_credential_at(t, STR_NONE, k, &p); k++)
            file(f, RELATED_CREDENTIAL, p.name);
    }
}

static void file_bindings(const struct filing *f, const struct str *gateways, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(gateways[i], STR("mesh")))
            file(f, RELATED_GATEWAY, model_gateway_ref(f->a, gateways[i], f->object->meta.ns));
    }
}

/* A derived document may have thousands of rules, and neighbours often have one destination. */
static void file_destination(struct filing *f, const struct destination *d)
{
    if (!d || str_eq(d->host, f->last_destination))
        return;
    f->last_destination = d->host;
    file(f, RELATED_DESTINATION, model_fqdn(f->a, d->host, f->object->meta.ns, f->index->domain));
}

static void file_l4_rules(struct filing *f, const struct l4_rule *rules, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < rules[i].route_count; k++)
            file_destination(f, &rules[i].route[k].destination);
        for (size_t k = 0; k < rules[i].match_count; k++)
            file_bindings(f, rules[i].match[k].gateways, rules[i].match[k].gateways_count);
    }
}

/* These are the references that routes_check_references() checks. */
static void file_routes(struct filing *f)
{
    const struct virtual_service *vs = f->object->spec;

    file_bindings(f, vs->gateways, vs->gateways_count);
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        file_destination(f, r->mirror);
        for (size_t k = 0; k < r->route_count; k++)
            file_destination(f, &r->route[k].destination);
        for (size_t k = 0; k < r->mirrors_count; k++)
            file_destination(f, &r->mirrors[k].destination);
        for (size_t k = 0; k < r->match_count; k++)
            file_bindings(f, r->match[k].gateways, r->match[k].gateways_count);
    }
    file_l4_rules(f, vs->tcp, vs->tcp_count);
    file_l4_rules(f, vs->tls, vs->tls_count);
}

static void file_host(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct filing *f = arg;
    const struct str host = a == ATTRIBUTE_REQUEST_HOST ? url_host_of(value) : value;

    (void)at;
    if (a != ATTRIBUTE_REQUEST_HOST && a != ATTRIBUTE_REQUESTED_SERVER_NAME)
        return;
    f->names_hosts = true;
    file(f, RELATED_HOST, str_starts(host, STR("*")) ? STR("*") : host);
}

/* An ALLOW policy concerns the hosts that it does not name too. */
static void file_policy(struct filing *f)
{
    const struct authorization_policy *p = f->object->spec;

    if (p->provider)
        file(f, RELATED_CREDENTIAL, p->provider->credential_name);
    if (p->action != AUTHZ_ALLOW)
        authorization_each_value(p, file_host, f);
    if (!f->names_hosts)
        file(f, RELATED_HOST, STR(UNNAMED_HOST));
}

void relations_set(struct validate_index *x, struct object *o, bool is_added, struct arena *a)
{
    const struct str site = labels_get(&o->meta.labels, STR(SITE_LABEL));
    const enum kind_id kind = o->meta.kind->id;
    struct filing f = {.index = x, .object = o, .is_added = is_added, .a = a};

    file(&f, RELATED_OWNER, labels_get(&o->meta.annotations, STR(OWNER_ANNOTATION)));
    file(&f, RELATED_LABEL, site);
    if (kind == KIND_GATEWAY)
        file_gateway(&f, site);
    if (kind == KIND_VIRTUAL_SERVICE)
        file_routes(&f);
    if (kind == KIND_AUTHORIZATION_POLICY)
        file_policy(&f);
    /* A site's own limit is only for its routes. */
    if (site.n == 0 &&
        (kind == KIND_REQUEST_AUTHENTICATION || kind == KIND_RATE_LIMIT || o->meta.kind->filter))
        file(&f, RELATED_HOST, STR(UNNAMED_HOST));
}

/* ---- finding documents ---- */

void related_add(struct related *r, const struct validate_index *x, enum relation relation,
                 struct str key)
{
    const struct multimap_list found = multimap_get(&x->related, key_of(relation, key, r->arena));

    for (size_t i = 0; i < found.count; i++)
        object_list_add(&r->list, r->arena, found.items[i]);
}

void related_add_named(struct related *r, const struct validate_index *x, enum kind_id kind,
                       struct str ns, struct str name)
{
    const struct object_meta m = {.kind = kind_get(kind), .ns = ns, .name = name};
    struct object *o = index_labelled(x, object_label(r->arena, &m));

    if (o)
        object_list_add(&r->list, r->arena, o);
}

void related_add_site(struct related *r, const struct validate_index *x, struct str label)
{
    related_add(r, x, RELATED_LABEL, label);
    for (size_t i = 0, count = r->list.count; i < count; i++) {
        const struct object *o = r->list.items[i];

        for (enum site_restriction k = 0; site_is_gateway(o) && k < SITE_RESTRICTIONS; k++)
            related_add_named(r, x, KIND_AUTHORIZATION_POLICY, o->meta.ns,
                              site_policy_name(r->arena, o->meta.name, k));
    }
    related_add(r, x, RELATED_OWNER, arena_printf(r->arena, SITE_OWNER "%.*s", STR_ARG(label)));
}

struct object_list related_policies(struct world *w, const struct gateway *g)
{
    struct related r = {.arena = &w->scratch};

    related_add(&r, w->index, RELATED_HOST, STR("*"));
    for (size_t i = 0; i < g->servers_count; i++) {
        for (size_t k = 0; k < g->servers[i].hosts_count; k++)
            related_add(&r, w->index, RELATED_HOST, site_bare_host(g->servers[i].hosts[k]));
    }
    return related_sorted(&r);
}

static int compare(const void *x, const void *y)
{
    const struct object_meta *a = &(*(struct object *const *)x)->meta,
                             *b = &(*(struct object *const *)y)->meta;
    const int order =
        a->kind == b->kind ? str_cmp(a->ns, b->ns) : strcmp(a->kind->name, b->kind->name);

    return order ? order : str_cmp(a->name, b->name);
}

struct object_list related_sorted(struct related *r)
{
    struct object_list distinct = {0};

    if (r->list.count > 1)
        qsort(r->list.items, r->list.count, sizeof(struct object *), compare);
    for (size_t i = 0; i < r->list.count; i++) {
        if (i == 0 || r->list.items[i] != r->list.items[i - 1])
            object_list_add(&distinct, r->arena, r->list.items[i]);
    }
    return distinct;
}
