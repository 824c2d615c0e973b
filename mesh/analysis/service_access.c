#include "mesh/analysis/service_access.h"

#include "mesh/base/concat.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/role.h"

/* ---- one service ---- */

static struct str place_of(struct arena *a, struct str ns, struct str host_id, unsigned port)
{
    return CONCAT(a, ns, STR(" "), host_id, (struct str){(const char *)&port, sizeof(port)});
}

static void find_instances(const struct access_mesh *m, struct arena *a, struct access_service *s)
{
    struct map places = {0};

    for (size_t i = 0; s->service && i < s->service->workload_count; i++) {
        const struct workload *w = s->service->workloads[i];

        map_put(&places, place_of(a, w->ns, w->host_id, w->registered_port), s);
    }
    s->instances = ARENA_ARRAY(a, m->registered_count + 1, const struct registered *);
    s->is_instance = ARENA_ARRAY(a, m->registered_count + 1, bool);
    for (size_t i = 0; i < m->registered_count; i++) {
        const struct registered *r = &m->registered[i];

        s->is_instance[i] = str_eq(r->service.ns, s->ns) &&
                            (str_eq(r->service.name, s->name) ||
                             map_get(&places, place_of(a, s->ns, r->host_id, r->service.port)));
        if (s->is_instance[i])
            s->instances[s->instance_count++] = r;
    }
    map_done(&places);
}

bool access_find_service(const struct access_mesh *m, struct str ns, struct str name,
                         struct arena *a, struct access_service *out)
{
    const struct str fqdn = model_fqdn(a, name, ns, m->catalog->domain);
    const struct service *s = map_get(&m->catalog->by_service, model_service_key(a, ns, fqdn));
    struct label *app = ARENA_NEW(a, struct label);

    *out = (struct access_service){.ns = ns, .name = s ? s->name : name, .service = s};
    *app = (struct label){STR("app"), out->name};
    out->stand_in = (struct local_service){.ns = ns, .name = out->name, .labels = {app, 1}};
    find_instances(m, a, out);
    return s || out->instance_count > 0;
}

static size_t judged_count(const struct access_service *s)
{
    return MAX(s->instance_count, (size_t)1);
}

static bool applies(const struct catalog *c, const struct object *o, const struct local_service *s)
{
    return catalog_is_for(c, o->meta.ns, catalog_policy_target(o), s);
}

/* Return another name of the port of `r`, or NULL. The policies of each name apply to all. */
static const struct local_service *next_name(const struct access_mesh *m,
                                             const struct registered *r, size_t *at)
{
    for (bool has_role = role_is_set(&r->service.labels); has_role && *at < m->registered_count;) {
        const struct registered *other = &m->registered[(*at)++];

        if (role_shares_port(&r->service, &other->service) && str_eq(other->host_id, r->host_id))
            return &other->service;
    }
    return NULL;
}

static bool reaches(const struct access_mesh *m, const struct object *o,
                    const struct access_service *s, size_t instance)
{
    const struct local_service *name;
    size_t at = 0;

    if (s->instance_count == 0)
        return applies(m->catalog, o, &s->stand_in);
    name = &s->instances[instance]->service;
    while (name && !applies(m->catalog, o, name))
        name = next_name(m, s->instances[instance], &at);
    return name != NULL;
}

/* A policy of a whole namespace is shared even while that has only one service. */
static bool is_shared(const struct access_mesh *m, const struct access_service *s,
                      const struct object *policy)
{
    const struct policy_target *t = catalog_policy_target(policy);

    if (!str_eq(policy->meta.ns, s->ns) || policy_target_at(t, 1) ||
        (!policy_target_at(t, 0) && t->selector.labels.count == 0))
        return true;
    for (size_t i = 0; i < m->registered_count; i++) {
        if (!s->is_instance[i] && applies(m->catalog, policy, &m->registered[i].service))
            return true;
    }
    return false;
}

enum access_reach access_reach(const struct access_mesh *m, const struct access_service *s,
                               const struct object *policy)
{
    size_t reached = 0;

    if (!catalog_policy_target(policy) || (s->service && s->service->is_external))
        return ACCESS_REACHES_NONE;
    for (size_t i = 0; i < judged_count(s); i++)
        reached += reaches(m, policy, s, i);
    if (reached == 0)
        return ACCESS_REACHES_NONE;
    if (reached < judged_count(s))
        return ACCESS_REACHES_PART;
    return is_shared(m, s, policy) ? ACCESS_REACHES_SHARED : ACCESS_REACHES_OWN;
}

static bool is_enforced(const struct object *o)
{
    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY && !authorization_is_dry_run(o);
}

bool access_is_allow(const struct object *o)
{
    return is_enforced(o) && ((const struct authorization_policy *)o->spec)->action == AUTHZ_ALLOW;
}

static bool has_allow(const struct access_mesh *m, const struct access_service *s, size_t instance)
{
    const struct catalog *c = m->catalog;

    for (size_t i = 0; i < c->object_count; i++) {
        if (access_is_allow(c->objects[i]) && reaches(m, c->objects[i], s, instance))
            return true;
    }
    return false;
}

bool access_has_allow(const struct access_mesh *m, const struct access_service *s)
{
    for (size_t i = 0; i < judged_count(s); i++) {
        if (!has_allow(m, s, i))
            return false;
    }
    return true;
}

/* ---- open services ---- */

struct restriction {
    const struct object *policy;
    struct restriction *next;
};

/* A policy that denies only some operations lets every member make the other calls. */
static bool restricts_callers(const struct object *o)
{
    const struct authorization_policy *p = o->spec;

    if (!is_enforced(o) || p->action == AUTHZ_AUDIT)
        return false;
    if (p->action != AUTHZ_DENY)
        return true;
    for (size_t i = 0; i < p->rules_count; i++) {
        if (p->rules[i].from_count > 0 || p->rules[i].when_count > 0 || p->rules[i].to_count == 0)
            return true;
    }
    return false;
}

/* The policies that restrict callers, indexed so that a workload is matched with few of them. A key
 * is "NAMESPACE LABEL=VALUE" for a selector, "NAMESPACE NAME" for a target, and "NAMESPACE " for a
 * policy of a whole namespace. */
struct restrictions {
    const struct catalog *catalog;
    struct arena *arena;
    struct map lists; /* of struct restriction */
};

static struct str key_of(struct arena *a, struct str ns, struct str name, const struct label *l)
{
    if (l)
        return arena_printf(a, "%.*s %.*s=%.*s", STR_ARG(ns), STR_ARG(l->key), STR_ARG(l->value));
    return arena_printf(a, "%.*s %.*s", STR_ARG(ns), STR_ARG(name));
}

static void add_restriction(struct restrictions *all, const struct object *o, struct str name,
                            const struct label *l)
{
    struct restriction *r = ARENA_NEW(all->arena, struct restriction);

    r->policy = o;
    r->next = map_put(&all->lists, key_of(all->arena, o->meta.ns, name, l), r);
}

static const struct label *first_label(const struct labels *selector)
{
    return selector && selector->count > 0 ? &selector->items[0] : NULL;
}

static void index_policy(struct restrictions *all, const struct object *o)
{
    const struct policy_target *t = catalog_policy_target(o);
    const struct target_ref *ref;

    if (!policy_target_at(t, 0))
        add_restriction(all, o, STR(""), first_label(&t->selector.labels));
    for (size_t i = 0; (ref = policy_target_at(t, i)); i++) {
        const struct object *document = catalog_target(all->catalog, o->meta.ns, ref);
        const struct label *l = document ? first_label(catalog_service_selector(document)) : NULL;

        add_restriction(all, o, ref->name, NULL);
        if (l)
            add_restriction(all, o, STR(""), l);
    }
}

/* Improve *found by the policies under a key. An ALLOW policy is preferred to others. */
static void search_list(const struct restrictions *all, struct str key,
                        const struct local_service *s, const struct object **found)
{
    for (const struct restriction *r = map_get(&all->lists, key); r; r = r->next) {
        if (*found && access_is_allow(*found))
            return;
        if (applies(all->catalog, r->policy, s))
            *found = r->policy;
    }
}

static const struct object *find_restriction(const struct restrictions *all,
                                             const struct local_service *s)
{
    const struct str places[] = {s->ns, all->catalog->root_namespace};
    const struct object *found = NULL;
    struct arena a;

    arena_init(&a);
    search_list(all, key_of(&a, s->ns, s->name, NULL), s, &found);
    for (size_t i = 0; i < COUNT(places); i++) {
        search_list(all, key_of(&a, places[i], STR(""), NULL), s, &found);
        for (size_t k = 0; k < s->labels.count; k++)
            search_list(all, key_of(&a, places[i], STR(""), &s->labels.items[k]), s, &found);
    }
    arena_done(&a);
    return found;
}

bool access_has_any_allow(const struct catalog *c)
{
    for (size_t i = 0; i < c->object_count; i++) {
        if (access_is_allow(c->objects[i]))
            return true;
    }
    return false;
}

size_t access_open_services(const struct access_mesh *m, struct arena *a, struct str **names)
{
    struct restrictions all = {.catalog = m->catalog, .arena = a};
    struct map seen = {0};
    bool has_any_allow = false;
    size_t count = 0;

    for (size_t i = 0; i < m->catalog->object_count; i++) {
        if (restricts_callers(m->catalog->objects[i]))
            index_policy(&all, m->catalog->objects[i]);
    }
    *names = ARENA_ARRAY(a, m->registered_count + 1, struct str);
    for (size_t i = 0; i < m->registered_count; i++) {
        const struct local_service *s = &m->registered[i].service;
        const struct object *policy = NULL;
        size_t at = 0;
        struct str name;

        if (s->is_gateway)
            continue;
        for (const struct local_service *one = s; one && !policy;
             one = next_name(m, &m->registered[i], &at))
            policy = find_restriction(&all, one);
        if (policy) {
            has_any_allow = has_any_allow || access_is_allow(policy);
            continue;
        }
        name = arena_printf(a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name));
        if (!map_put(&seen, name, &seen))
            (*names)[count++] = name;
    }
    map_done(&seen);
    map_done(&all.lists);
    return has_any_allow ? count : 0;
}
