/* Which checks a document gets, and which others a change concerns. */
#include "mesh/analysis/parts.h"

#include "mesh/analysis/ports.h"
#include "mesh/analysis/relations.h"
#include "mesh/analysis/sites.h"
#include "mesh/base/limits.h"
#include "mesh/document/derivation.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/namespace_list.h"

/* The MeshConfig's CA certificates get the same checks as a Credential's. */
static void check_authorities(const struct validate_scope *scope, const struct check *c,
                              const struct mesh_config *m)
{
    for (size_t i = 0; i < m->authorities_count; i++) {
        const struct credential k = {.node = m->authorities[i].node,
                                     .ca_certificates = m->authorities[i].pem};

        if (k.ca_certificates.n > 0)
            scope->check_credential(c, &k);
    }
}

typedef void check_fn(struct world *w, const struct check *c, const struct object *o);

static void check_secrets(struct world *w, const struct check *c, const struct object *o)
{
    if (!w->scope || !w->scope->check_credential)
        return;
    if (o->meta.kind->id == KIND_CREDENTIAL)
        w->scope->check_credential(c, o->spec);
    else
        check_authorities(w->scope, c, o->spec);
}

#define CHECKS_MAX 7

static check_fn *const checks[KIND_COUNT][CHECKS_MAX] = {
    [KIND_GATEWAY] = {gateways_check, sites_check, sites_check_policies},
    [KIND_VIRTUAL_SERVICE] = {routes_check, route_effects_check, merged_routes_check,
                              uncaptured_check, gateway_protections_check_routes,
                              gateway_protections_check_sites},
    [KIND_DESTINATION_RULE] = {destination_rules_check, destination_rules_check_wider,
                               destination_rules_check_subsets, selectors_check,
                               policy_effects_check, uncaptured_check},
    [KIND_SERVICE_ENTRY] = {services_check_entry, selectors_check, uncaptured_check_entry},
    [KIND_WORKLOAD_ENTRY] = {services_check_workload},
    [KIND_SERVICE] = {selectors_check},
    [KIND_SIDECAR] = {selectors_check},
    [KIND_PEER_AUTHENTICATION] = {selectors_check, policies_check},
    [KIND_REQUEST_AUTHENTICATION] = {selectors_check, ports_check_declared, ports_check_http},
    [KIND_AUTHORIZATION_POLICY] = {selectors_check, policies_check, connections_check,
                                   connections_check_addresses, gateway_protections_check_password},
    [KIND_TELEMETRY] = {selectors_check, policies_check_providers},
    [KIND_PROXY_CONFIG] = {selectors_check},
    [KIND_RATE_LIMIT] = {rate_limits_check, selectors_check, ports_check_declared,
                         ports_check_http},
    [KIND_CREDENTIAL] = {check_secrets},
    [KIND_MESH_CONFIG] = {check_secrets},
};

static void check_all(struct world *w, const struct object_list *about, struct findings *f)
{
    for (size_t i = 0; i < about->count; i++) {
        const struct object *o = about->items[i];
        check_fn *const *row = checks[o->meta.kind->id];
        const struct check c = {&o->meta, f};
        const size_t omitted = w->omitted_searches;

        for (size_t k = 0; k < CHECKS_MAX && row[k]; k++)
            row[k](w, &c, o);
        for (const struct document_module *const *m = document_modules; *m; m++) {
            if ((*m)->check)
                (*m)->check(w, &c, o);
        }
        if (w->omitted_searches > omitted && protection_is_in(o))
            UNSAFE(&c, FIND_LIMIT, NULL,
                   "too many comparisons are needed to check that this protection has an effect")
                ->hint = STR("apply it with fewer documents, or give it fewer hosts and ports");
    }
}

/* Replace the names of derived documents in the findings that follow `last`, which may be NULL. */
static void reword_findings(const struct world *w, struct findings *f, struct finding *last)
{
    const struct derivation *d = w->index->derivation;

    for (struct finding *x = last ? last->next : f->first; d && x; x = x->next) {
        x->object = derivation_reword(d, x->object, f->arena);
        x->detail = derivation_reword(d, x->detail, f->arena);
        x->hint = derivation_reword(d, x->hint, f->arena);
    }
}

void validate_stored(const struct validate_index *index, const struct object_list *some,
                     const struct validate_scope *scope, struct findings *f)
{
    struct finding *last = f->last;
    struct world w;

    world_init(&w, index, scope);
    check_all(&w, some, f);
    skipped_policies_check(&w, f);
    reword_findings(&w, f, last);
    world_done(&w);
}

bool validate_repetition(const struct validate_index *index, const struct validate_scope *scope,
                         struct findings *f)
{
    struct repetition sum;
    struct world w;

    world_init(&w, index, scope);
    sum = repetition_of_mesh(&w);
    if (f && sum.most && repetition_is_over(&sum))
        repetition_fail(&w, &sum, NULL, f);
    world_done(&w);
    return !repetition_is_over(&sum);
}

void validate_set(const struct object_list *all, const struct validate_scope *scope,
                  struct findings *f)
{
    struct validate_index *index =
        validate_index_new(scope && scope->domain ? str_from(scope->domain) : STR("cluster.local"));
    struct derivation *derived = derive(all->items, all->count, index->domain, NULL);

    for (size_t i = 0; i < all->count; i++)
        validate_index_set(index, all->items[i], true);
    validate_index_set_derivation(index, derived);
    if (validate_repetition(index, scope, f))
        validate_stored(index, all, scope, f);
    validate_index_free(index);
    derivation_free(derived);
}

/* ---- what a change takes away from others ---- */

static bool touches(const struct world *w, enum kind_id kind)
{
    bool has = false;

    for (size_t i = 0; i < w->touched->count && !has; i++)
        has = w->touched->items[i]->meta.kind->id == kind;
    return has;
}

static bool touches_mesh_mode(const struct world *w)
{
    bool has = false;

    for (size_t i = 0; i < w->touched->count && !has; i++) {
        const struct object_meta *m = &w->touched->items[i]->meta;

        has = m->kind->id == KIND_PEER_AUTHENTICATION && str_eq(m->ns, w->root_namespace);
    }
    return has;
}

static void note_if_lost(struct world *w, struct str host, struct str ns)
{
    struct str fqdn = world_fqdn(w, host, ns);

    if (multimap_get(&w->index->documented, fqdn).count == 0)
        map_put(&w->lost_hosts, fqdn, w);
}

/* `old` is a document that the change replaces or deletes. */
static void note_lost_hosts(struct world *w, const struct object *old)
{
    const struct service_entry *e = old->spec;

    if (old->meta.kind->id == KIND_SERVICE)
        note_if_lost(w, old->meta.name, old->meta.ns);
    for (size_t i = 0; old->meta.kind->id == KIND_SERVICE_ENTRY && i < e->hosts_count; i++)
        note_if_lost(w, e->hosts[i], old->meta.ns);
}

/* Check the documents of a kind among these, or with NULL all of that kind. Those of the change,
 * which have nodes, were checked. */
static void recheck(struct world *w, enum kind_id kind, struct related *some, check_fn *check,
                    struct findings *found)
{
    const struct multimap_list all = world_of_kind(w, kind);
    const struct object_list list = some ? related_sorted(some) : (struct object_list){0};

    for (size_t i = 0; i < (some ? list.count : all.count); i++) {
        const struct object *o = some ? list.items[i] : all.items[i];
        struct findings own;
        const struct check c = {&o->meta, &own};

        /* The routes of a derived VirtualService are checked themselves. */
        if (o->meta.kind->id != kind || (kind == KIND_VIRTUAL_SERVICE && world_is_derived(w, o)))
            continue;
        findings_init(&own, found->arena);
        check(w, &c, o);
        for (struct finding *x = own.first; x; x = x->next) {
            if (x->is_unsafe) /* see check_exposed() */
                continue;
            if (x->severity == SEVERITY_WARNING && (o->node || x->code == FIND_NO_CREDENTIAL))
                continue;
            /* An error of the document itself is not due to this change. */
            if (x->severity == SEVERITY_ERROR && x->object.n && world_is_bystander(w, &c))
                continue;
            if (x->severity == SEVERITY_ERROR && w->scope &&
                !namespace_list_allows(w->scope->own_namespaces, o->meta.ns)) {
                x->severity = SEVERITY_WARNING;
                x->hint = STR("tell those who maintain it");
            }
            if (x->severity == SEVERITY_WARNING) { /* the file may be anybody's */
                x->file = STR_NONE;
                x->line = x->column = x->document = 0;
            }
            findings_take(found, x);
        }
    }
}

/* The documents that refer to those of a change. */
struct dependents {
    struct related of_credentials, routes, sites;
    bool has_all_routes;
};

/* Return the name without this end. */
static struct str stem_of(struct str name, struct str end)
{
    return str_sub(name, 0, name.n - (str_ends(name, end) ? end.n : 0));
}

/* `old` is the stored version of the document, or NULL. */
static void add_dependents(struct world *w, const struct object_meta *m, const struct object *old,
                           struct dependents *d)
{
    const enum kind_id kind = m->kind->id;

    if (kind == KIND_CREDENTIAL) {
        related_add(&d->of_credentials, w->index, RELATED_CREDENTIAL, m->name);
        related_add(&d->of_credentials, w->index, RELATED_CREDENTIAL,
                    stem_of(m->name, STR("-cacert")));
    }
    if (kind == KIND_GATEWAY)
        related_add(&d->routes, w->index, RELATED_GATEWAY,
                    arena_printf(&w->scratch, "%.*s/%.*s", STR_ARG(m->ns), STR_ARG(m->name)));
    if (kind == KIND_DESTINATION_RULE && old) {
        const struct str fqdn =
            world_fqdn(w, ((const struct destination_rule *)old->spec)->host, m->ns);

        related_add(&d->routes, w->index, RELATED_DESTINATION, fqdn);
        d->has_all_routes |= str_has(fqdn, '*');
    }
    if (kind == KIND_VIRTUAL_SERVICE || kind == KIND_RATE_LIMIT)
        related_add_named(&d->sites, w->index, KIND_GATEWAY, m->ns, m->name);
    for (enum site_restriction i = 0; kind == KIND_AUTHORIZATION_POLICY && i < SITE_RESTRICTIONS;
         i++)
        related_add_named(&d->sites, w->index, KIND_GATEWAY, m->ns,
                          stem_of(m->name, site_policy_name(&w->scratch, STR(""), i)));
}

/* The routes of gateways to the hosts of a new VirtualService may bypass its subsets. */
static void add_bypassing(struct world *w, const struct object *o, struct dependents *d)
{
    const struct virtual_service *vs = o->spec;

    if (o->meta.kind->id != KIND_VIRTUAL_SERVICE || !validate_index_find(w->index, &o->meta) ||
        !virtual_service_is_for_mesh(vs))
        return;
    for (size_t i = 0; i < vs->hosts_count; i++)
        related_add(&d->routes, w->index, RELATED_DESTINATION,
                    world_fqdn(w, vs->hosts[i], o->meta.ns));
}

/* Check the references that a change may break. */
static void check_dependents(struct world *w, struct findings *f)
{
    const struct related none = {.arena = &w->scratch};
    struct dependents d = {none, none, none, false};
    const struct map_entry *lost;

    for (size_t i = 0; i < w->touched->count; i++) {
        add_dependents(w, &w->touched->items[i]->meta, w->replaced[i], &d);
        add_bypassing(w, w->touched->items[i], &d);
    }
    for (size_t i = 0; (lost = map_each(&w->lost_hosts, &i));)
        related_add(&d.routes, w->index, RELATED_DESTINATION, lost->key);
    w->wants_breaks_only = true;
    mesh_settings_check_change(w, f);
    recheck(w, KIND_GATEWAY, &d.of_credentials, gateways_check_credentials, f);
    recheck(w, KIND_VIRTUAL_SERVICE, d.has_all_routes ? NULL : &d.routes, routes_check_references,
            f);
    for (enum kind_id kind = 0; w->lost_hosts.count > 0 && kind < KIND_COUNT; kind++) {
        const struct kind *k = kind_get(kind);

        if (k && k->route)
            recheck(w, kind, NULL, k->route->check_backends, f);
    }
    if (touches_mesh_mode(w))
        recheck(w, KIND_DESTINATION_RULE, NULL, destination_rules_check_strict, f);
    recheck(w, KIND_AUTHORIZATION_POLICY, &d.of_credentials, policies_check_users, f);
    recheck(w, KIND_GATEWAY, &d.sites, sites_check, f);
    if (touches(w, KIND_MESH_CONFIG)) {
        recheck(w, KIND_AUTHORIZATION_POLICY, NULL, policies_check_providers, f);
        recheck(w, KIND_TELEMETRY, NULL, policies_check_providers, f);
    }
}

static const struct object *find_stored(const void *index, const struct object_meta *m)
{
    return validate_index_find(index, m);
}

/* Return the derivation after the change, or NULL if the change does not alter it. */
static struct derivation *derive_after(const struct validate_index *index,
                                       const struct object_list *touched, size_t deletion_count)
{
    for (size_t i = 0; index->derivation && i < touched->count; i++) {
        if (derivation_reads(index->derivation, &touched->items[i]->meta))
            return derive_change(index->derivation, touched, deletion_count, find_stored, index);
    }
    return NULL;
}

/* A change, which can be put into the index and taken out again. */
struct trial {
    struct validate_index *index;
    const struct object_list *touched;
    size_t written_count;
    struct object **replaced;
    const struct derivation *before, *after; /* NULL after: the same */
};

static void trial_set(const struct trial *t, bool is_made)
{
    if (t->after && !is_made)
        validate_index_set_derivation(t->index, t->before);
    for (size_t i = 0; i < t->touched->count; i++) {
        if (t->replaced[i])
            validate_index_set(t->index, t->replaced[i], !is_made);
        if (i < t->written_count)
            validate_index_set(t->index, t->touched->items[i], is_made);
    }
    if (t->after && is_made)
        validate_index_set_derivation(t->index, t->after);
}

/* A mesh that an earlier release has taken over the limit accepts what does not add to that. */
static void check_repetition(struct world *w, const struct trial *t, struct findings *f)
{
    const struct object_list written = {t->touched->items, t->written_count, 0};
    struct repetition before, after;
    struct world earlier;

    if (!repetition_may_grow(w, &written, t->before))
        return;
    after = repetition_of_mesh(w);
    if (!repetition_is_over(&after))
        return;
    trial_set(t, false);
    world_init(&earlier, t->index, w->scope);
    before = repetition_of_mesh(&earlier);
    world_done(&earlier);
    trial_set(t, true);
    if (after.bytes > before.bytes + 1) /* the order of a sum changes its rounding */
        repetition_fail(w, &after, t->touched->items[0], f);
}

static size_t count_unsafe(struct world *w, const struct object *o)
{
    struct findings f;

    findings_init(&f, &w->scratch);
    w->steps = 0; /* the search for exposed documents has kept them within the limit together */
    unsafe_check(w, o, &f);
    return f.unsafe;
}

/* The editor may have no right to read `o`, so nothing of that is told. */
static void report_foreign(struct world *w, const struct object *o, struct findings *f)
{
    const bool is_of_root = str_eq(o->meta.ns, w->root_namespace);

    findings_add(f, FIND_REFERENCE, SEVERITY_UNSAFE, "this change would let requests bypass %s",
                 is_of_root ? "a protection of the root namespace"
                            : "the restrictions of a site in another namespace")
        ->hint = is_of_root
                     ? STR("ask an administrator, to whom the same change names the document")
                     : STR("the services behind that site must require mutual TLS; see "
                           "weft secure, or ask an administrator");
}

/* Refuse a change that makes another document unsafe. One that was unsafe does not count. */
static void check_exposed(struct world *w, const struct trial *t, struct findings *f)
{
    struct world earlier;
    size_t *before;

    unsafe_find_exposed(w, f);
    if (w->exposed.count == 0)
        return;
    before = ARENA_ARRAY(&w->scratch, w->exposed.count, size_t);
    trial_set(t, false);
    world_init(&earlier, t->index, w->scope);
    earlier.changed_kinds = w->changed_kinds;
    for (size_t i = 0; i < w->exposed.count; i++)
        before[i] = count_unsafe(&earlier, w->exposed.items[i]);
    world_done(&earlier);
    trial_set(t, true);
    for (size_t i = 0; i < w->exposed.count; i++) {
        const struct object *o = w->exposed.items[i];
        struct finding *last = f->last;

        if (count_unsafe(w, o) <= before[i])
            continue;
        if (!w->scope || w->scope->restores != RESTORES_ALL)
            findings_refuse_unsafe(f);
        if (!world_is_own(w, o->meta.ns)) {
            report_foreign(w, o, f);
            continue;
        }
        w->steps = 0;
        unsafe_check(w, o, f);
        for (struct finding *x = last ? last->next : f->first; x; x = x->next) {
            x->file = STR_NONE;
            x->line = x->column = x->document = 0;
            x->hint = STR("this change causes that; change or delete that document first, or "
                          "together with this");
        }
    }
}

/* Refuse a change that gives a backend of a restricted site its first endpoint outside the mesh. A
 * backend that had one was accepted with --force, so this is no finding of a stored site. */
static void check_outside(struct world *w, const struct trial *t, struct findings *f)
{
    const struct outside_backend *b;
    struct world earlier;

    if (!(touches(w, KIND_WORKLOAD_ENTRY) || touches(w, KIND_SERVICE) ||
          touches(w, KIND_SERVICE_ENTRY)) ||
        (w->scope && w->scope->restores == RESTORES_ALL))
        return;
    b = sites_list_outside(w);
    if (!b)
        return;
    trial_set(t, false);
    world_init(&earlier, t->index, w->scope);
    for (; b; b = b->next) {
        const struct str site = world_is_own(w, b->gateway->meta.ns)
                                    ? labels_get(&b->gateway->meta.labels, STR(SITE_LABEL))
                                    : STR("a site in another namespace");

        if (!gateway_backends_is_outside(&earlier, &b->query))
            findings_add(f, FIND_REFERENCE, SEVERITY_ERROR,
                         "this gives %.*s an endpoint outside the mesh, and whoever reaches that "
                         "bypasses the restrictions of %.*s",
                         STR_ARG(b->query.host), STR_ARG(site))
                ->hint = STR("join that machine to the mesh; or let a firewall admit only the "
                             "gateway, and publish it as a service of another name with --force");
    }
    world_done(&earlier);
    trial_set(t, true);
}

/* A document that comes back must not take a route from under a policy that stays. */
static void check_coverage(struct world *w, const struct trial *t, struct findings *f)
{
    const size_t unsafe = f->unsafe;

    site_coverage_check(w, t->before, f);
    if (f->unsafe > unsafe && w->scope && w->scope->restores == RESTORES_SOME)
        findings_refuse_unsafe(f);
}

/* ---- unsafe documents that are sent again ---- */

static bool is_same_document(const struct object *sent, const struct object *stored)
{
    struct object stamped = *sent;
    struct arena a = {0};
    bool is;

    stamped.meta.created_ms = stored->meta.created_ms;
    is = node_eq(encode_object(&stamped, &a), encode_object(stored, &a));
    arena_done(&a);
    return is;
}

/* Return the documents that the change leaves as they are, or none if it has no unsafe finding to
 * tolerate. Errors that are only counted cannot be told apart. */
static struct object_list list_unchanged(struct world *w, const struct trial *t,
                                         const struct findings *f)
{
    const struct finding *x = f->first;
    struct object_list list = {0};

    while (x && !x->is_unsafe)
        x = x->next;
    if (!x || !f->refuses_unsafe || f->errors > LIMIT_FINDINGS)
        return list;
    for (size_t i = 0; i < t->written_count; i++) {
        if (t->replaced[i] && is_same_document(t->touched->items[i], t->replaced[i]))
            object_list_add(&list, &w->scratch, t->touched->items[i]);
    }
    return list;
}

/* The findings that a document has by itself are the same as those of the stored one. */
static void tolerate_own(struct world *w, const struct trial *t, struct findings *f)
{
    const struct object_list unchanged = list_unchanged(w, t, f);
    struct map labels = {0};

    for (size_t i = 0; i < unchanged.count; i++)
        map_put(&labels, object_label(&w->scratch, &unchanged.items[i]->meta), w);
    for (struct finding *x = f->first; x; x = x->next) {
        if (x->is_unsafe && map_get(&labels, x->object))
            findings_tolerate(f, x);
    }
    map_done(&labels);
}

/* Each finding from before the change excuses one at the same place. */
static void tolerate_earlier(struct world *w, const struct trial *t, struct findings *f)
{
    const struct object_list unchanged = list_unchanged(w, t, f);
    struct findings before;
    struct world earlier;

    if (unchanged.count == 0)
        return;
    findings_init(&before, &w->scratch);
    trial_set(t, false);
    world_init(&earlier, t->index, w->scope);
    check_all(&earlier, &unchanged, &before);
    world_done(&earlier);
    trial_set(t, true);
    for (const struct finding *old = before.first; old; old = old->next) {
        struct finding *x = old->is_unsafe ? f->first : NULL;

        while (x && !(x->is_unsafe && x->code == old->code && str_eq(x->object, old->object) &&
                      str_eq(x->pointer, old->pointer)))
            x = x->next;
        if (x)
            findings_tolerate(f, x);
    }
}

void validate_change(struct validate_index *index, const struct object_list *touched,
                     size_t deletion_count, const struct validate_scope *scope, struct findings *f)
{
    const struct object_list written = {touched->items, touched->count - deletion_count, 0};
    struct trial t = {index, touched, written.count, NULL, index->derivation, NULL};
    struct derivation *after;
    struct finding *last = f->last;
    size_t errors = f->errors;
    struct world w;

    world_init(&w, index, scope);
    w.touched = touched;
    w.replaced = t.replaced = ARENA_ARRAY(&w.scratch, touched->count + 1, struct object *);
    for (size_t i = 0; i < touched->count; i++) {
        t.replaced[i] = validate_index_find(index, &touched->items[i]->meta);
        if (t.replaced[i] && world_is_derived(&w, t.replaced[i]))
            t.replaced[i] = NULL;
    }
    if (!scope || scope->restores == RESTORES_NOTHING)
        findings_refuse_unsafe(f);
    tolerate_own(&w, &t, f);
    if (f->errors > errors) { /* the set is analysed only if each document is valid */
        world_done(&w);
        return;
    }
    t.after = after = derive_after(index, touched, deletion_count);
    trial_set(&t, true);
    check_repetition(&w, &t, f);
    if (f->errors == errors) {
        check_all(&w, &written, f);
        tolerate_earlier(&w, &t, f);
        check_coverage(&w, &t, f);
    }
    for (size_t i = 0; i < touched->count; i++) {
        if (t.replaced[i])
            note_lost_hosts(&w, t.replaced[i]);
    }
    skipped_policies_check(&w, f);
    if (f->errors == errors)
        check_exposed(&w, &t, f);
    if (f->errors == errors)
        check_outside(&w, &t, f);
    if (f->errors == errors)
        check_dependents(&w, f);
    for (const struct document_module *const *m = document_modules; *m; m++) {
        if ((*m)->check_change && f->errors == errors)
            (*m)->check_change(&w, t.before, f);
    }
    reword_findings(&w, f, last);
    trial_set(&t, false);
    derivation_free(after);
    world_done(&w);
}
