#include "cmd/agent/ports/port_policies.h"

#include "mesh/catalog/selectors.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/protection.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/snapshot.h"

#define NAMED_DOCUMENTS 8u /* of each kind, for messages */

/* ---- documents ---- */

/* Does the document restrict the callers of some instance? */
static bool restricts(const struct object *o)
{
    return o->meta.kind->filter ? o->meta.kind->filter->guards(o)
                                : selectors_may_restrict(o) && protection_is_in(o);
}

static bool needs_http(const struct object *o)
{
    if (o->meta.kind->filter)
        return o->meta.kind->filter->needs_http(o);
    return o->meta.kind->id == KIND_REQUEST_AUTHENTICATION || o->meta.kind->id == KIND_RATE_LIMIT;
}

static unsigned count_port(const struct str *ports, size_t count, uint16_t port)
{
    for (size_t i = 0; i < count; i++) {
        if (str_uint_or_zero(ports[i], UINT16_MAX) == port)
            return 1;
    }
    return 0;
}

/* Count the conditions that name the port in order to refuse calls there. */
static unsigned count_refusals(const struct authorization_policy *policy, uint16_t port)
{
    const bool allows = policy->action == AUTHZ_ALLOW;
    unsigned count = 0;

    for (size_t i = 0; i < policy->rules_count; i++) {
        const struct authz_rule *r = &policy->rules[i];

        for (size_t k = 0; k < r->to_count; k++) {
            const struct authz_operation *to = &r->to[k].operation;

            count += allows ? count_port(to->not_ports, to->not_ports_count, port)
                            : count_port(to->ports, to->ports_count, port);
        }
        for (size_t k = 0; k < r->when_count; k++) {
            const struct authz_condition *when = &r->when[k];

            if (str_eq(when->key, STR("destination.port")))
                count += allows ? count_port(when->not_values, when->not_values_count, port)
                                : count_port(when->values, when->values_count, port);
        }
    }
    return count;
}

static struct mtls_choice mode_at(const struct catalog *c, const struct local_service *s,
                                  uint16_t port)
{
    return catalog_service_mtls(c->objects, c->object_count, c->root_namespace, s, port);
}

/* ---- another port ---- */

static bool misses_port(const struct object *o, const struct local_service *s, uint16_t other)
{
    const uint16_t named = container_port_named(&s->labels, s->port);

    if (o->meta.kind->filter)
        return o->meta.kind->filter->runs_at(o, other) &&
               !o->meta.kind->filter->runs_at(o, named) && restricts(o);
    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY && selectors_is_access_policy(o) &&
           count_refusals(o->spec, other) >
               MAX(count_refusals(o->spec, s->port), count_refusals(o->spec, named));
}

const struct object *port_policies_find_missed(const struct catalog *c,
                                               const struct local_service *s, uint16_t other)
{
    struct mtls_choice there;

    if (other == 0 || other == s->port || other == container_port_named(&s->labels, s->port))
        return NULL;
    there = mode_at(c, s, other);
    if (there.mode == MTLS_STRICT && mode_at(c, s, s->port).mode != MTLS_STRICT)
        return there.by;
    for (size_t i = 0; i < c->object_count; i++) {
        const struct object *o = c->objects[i];

        if ((o->meta.kind->filter || o->meta.kind->id == KIND_AUTHORIZATION_POLICY) &&
            catalog_is_for(c, o->meta.ns, catalog_policy_target(o), s) && misses_port(o, s, other))
            return o;
    }
    return NULL;
}

/* ---- another name, namespace, labels or protocol ---- */

/* Returns RESTRICTION_KINDS for what cannot refuse at this port, and for a PeerAuthentication. */
static enum restriction_kind kind_of(const struct object *o, uint16_t port)
{
    const struct authorization_policy *p = o->spec;

    if (o->meta.kind->filter)
        return o->meta.kind->filter->runs_at(o, port) ? RESTRICTION_EXTENSION : RESTRICTION_KINDS;
    if (o->meta.kind->id == KIND_REQUEST_AUTHENTICATION)
        return RESTRICTION_TOKENS;
    if (o->meta.kind->id == KIND_RATE_LIMIT)
        return RESTRICTION_LIMIT;
    if (o->meta.kind->id != KIND_AUTHORIZATION_POLICY || !selectors_is_access_policy(o))
        return RESTRICTION_KINDS;
    if (p->action == AUTHZ_ALLOW)
        return RESTRICTION_ALLOW;
    return p->action == AUTHZ_DENY ? RESTRICTION_DENY : RESTRICTION_CUSTOM;
}

static bool has_selector(const struct object *o)
{
    const struct policy_target *t;

    if (o->meta.kind->id == KIND_PEER_AUTHENTICATION)
        return ((const struct peer_authentication *)o->spec)->selector.labels.count > 0;
    t = catalog_policy_target(o);
    return t->selector.labels.count > 0 || policy_target_at(t, 0);
}

static unsigned count_all(const struct restriction *r)
{
    return r->own + r->of_namespace + r->of_mesh;
}

static struct str add_name(struct str names, struct str name, struct arena *a)
{
    return arena_printf(a, "%.*s%s%.*s", STR_ARG(names), names.n ? " " : "", STR_ARG(name));
}

static void add_document(const struct catalog *c, const struct object *o, struct restriction *to,
                         struct arena *a)
{
    if (count_all(to) < NAMED_DOCUMENTS)
        to->names = add_name(to->names, selectors_document_name(o, a), a);
    if (has_selector(o))
        to->own++;
    else if (str_eq(o->meta.ns, c->root_namespace))
        to->of_mesh++;
    else
        to->of_namespace++;
}

static void add_mode(const struct catalog *c, struct mtls_choice choice, struct restrictions *to,
                     struct arena *a)
{
    if (choice.mode == MTLS_STRICT && choice.by)
        add_document(c, choice.by, &to->of[RESTRICTION_STRICT], a);
    else if (choice.mode == MTLS_STRICT) /* as every service on loopback is */
        to->of[RESTRICTION_STRICT].of_mesh++;
    else if (choice.by && has_selector(choice.by))
        to->has_own_mode = true;
    else if (choice.by && !str_eq(choice.by->meta.ns, c->root_namespace))
        to->has_namespace_mode = true;
}

struct restrictions port_policies_list(const struct candidate_index *documents,
                                       const struct local_service *const *names, size_t count,
                                       bool is_tcp, struct arena *a)
{
    const uint16_t port = container_port_named(&names[0]->labels, names[0]->port);
    const struct object_list list = candidates_for(documents, names, count, a);
    const struct catalog *c = documents->catalog;
    struct restrictions all = {0};

    for (size_t i = 0; i < count; i++)
        add_mode(c,
                 catalog_service_mtls(list.items, list.count, c->root_namespace, names[i],
                                      names[i]->port),
                 &all, a);
    for (size_t i = 0; i < list.count; i++) {
        const struct object *o = list.items[i];
        const enum restriction_kind kind = kind_of(o, port);
        bool applies = false;

        for (size_t k = 0; kind != RESTRICTION_KINDS && k < count && !applies; k++)
            applies = catalog_is_for(c, o->meta.ns, catalog_policy_target(o), names[k]);
        if (applies && !(is_tcp && needs_http(o)) && restricts(o))
            add_document(c, o, &all.of[kind], a);
    }
    return all;
}

/* `held` has this host's documents by their names, and `listed` names those of other labels. */
static void drop_deleted(struct restriction *r, const struct map *held, struct str listed,
                         struct arena *a)
{
    struct restriction kept = {.of_namespace = r->of_namespace, .of_mesh = r->of_mesh};
    struct str rest = r->names, name;
    unsigned count = 0;

    for (; str_next(&rest, ' ', &name); count++) {
        const struct object *o = map_get(held, name);

        if (o ? !restricts(o) : !str_has_word(listed, name))
            continue;
        kept.names = add_name(kept.names, name, a);
        kept.own += !o || has_selector(o);
    }
    kept.own = MIN(kept.own, r->own);
    if (count < NAMED_DOCUMENTS) /* or else some may have no name */
        *r = kept;
}

bool port_policies_drop_deleted(struct restrictions *r, const struct catalog *c,
                                const struct resource *selectors, struct arena *a)
{
    struct map held = {0};
    struct str listed;

    if (!selectors_read_documents(selectors, a, &listed))
        return false;
    for (size_t i = 0; i < c->object_count; i++) {
        if (selectors_may_restrict(c->objects[i]))
            map_put(&held, selectors_document_name(c->objects[i], a), c->objects[i]);
    }
    for (enum restriction_kind kind = 0; kind < RESTRICTION_KINDS; kind++)
        drop_deleted(&r->of[kind], &held, listed, a);
    map_done(&held);
    return true;
}

/* Count the documents that depend on what the edit has changed. */
static unsigned count_particular(const struct restriction *r, bool has_same_namespace)
{
    return r->own + (has_same_namespace ? 0 : r->of_namespace);
}

static bool is_weaker(const struct restrictions *before, const struct restrictions *after,
                      enum restriction_kind kind, bool has_same_namespace)
{
    const unsigned had = count_particular(&before->of[kind], has_same_namespace);
    const bool is_excepted =
        kind == RESTRICTION_STRICT &&
        (after->has_own_mode || (after->has_namespace_mode && !has_same_namespace));

    if (kind >= RESTRICTION_DENY)
        return had > count_particular(&after->of[kind], has_same_namespace);
    return count_all(&after->of[kind]) == 0 && (had > 0 || is_excepted);
}

struct str port_policies_find_lost(const struct restrictions *before,
                                   const struct restrictions *after, bool has_same_namespace)
{
    for (enum restriction_kind kind = 0; kind < RESTRICTION_KINDS; kind++) {
        struct str names = before->of[kind].names, name;

        if (names.n == 0 || !is_weaker(before, after, kind, has_same_namespace))
            continue;
        while (str_next(&names, ' ', &name)) {
            if (!str_has_word(after->of[kind].names, name))
                return name;
        }
        return STR("one of its policies"); /* beyond NAMED_DOCUMENTS */
    }
    return STR_NONE;
}
