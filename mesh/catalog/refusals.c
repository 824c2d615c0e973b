/* An item has the policy's `namespace`, `name` and `selector`, the `ports` at which the rule may
 * match, and `conditions` like those of a rule's `when`. It refuses the identities for which
 * all conditions hold, or with `allows` all others. */
#include "mesh/catalog/refusals.h"

#include "mesh/kinds/kinds.h"
#include "mesh/schema/container_port.h"

static void note_value(void *arg, enum attribute a, struct str value, const struct node *at)
{
    (void)value; /* any will do */
    (void)at;    /* likewise */
    *(bool *)arg |= attribute_scope(a) == SCOPE_PEER;
}

bool refusals_are_in(const struct object *o)
{
    bool has = false;

    if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY)
        authorization_each_value_that(&o->meta, o->spec, true, note_value, &has);
    return has;
}

/* ---- ports ---- */

static bool lists_port(const struct str *list, size_t count, const struct labels *labels,
                       uint16_t port)
{
    for (size_t i = 0; i < count; i++) {
        const uint64_t listed = str_uint_or_zero(list[i], UINT16_MAX);

        if (listed == port || listed == container_port_named(labels, port))
            return true;
    }
    return false;
}

bool refusals_rule_has_port(const struct authz_rule *r, const struct labels *labels, uint16_t port)
{
    bool has = r->to_count == 0;
    struct attribute_ref a;

    for (size_t i = 0; i < r->to_count && !has; i++) {
        const struct authz_operation *o = &r->to[i].operation;

        has = (o->ports_count == 0 || lists_port(o->ports, o->ports_count, labels, port)) &&
              !lists_port(o->not_ports, o->not_ports_count, labels, port);
    }
    for (size_t i = 0; i < r->when_count && has; i++) {
        const struct authz_condition *c = &r->when[i];

        if (attribute_find(BY_KEY, c->key, &a) && a.id == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT)
            has = (c->values_count == 0 || lists_port(c->values, c->values_count, labels, port)) &&
                  !lists_port(c->not_values, c->not_values_count, labels, port);
    }
    return has;
}

/* ---- conditions ---- */

#define CONDITION(attribute, source, list)                                                         \
    {.key = attribute_name(BY_KEY, ATTRIBUTE_##attribute),                                         \
     .values = (source)->list,                                                                     \
     .values_count = (source)->list##_count,                                                       \
     .not_values = (source)->not_##list,                                                           \
     .not_values_count = (source)->not_##list##_count}

struct conditions {
    const struct authz_condition *items;
    size_t count;
};

static bool is_about_identity(const struct authz_condition *c)
{
    struct attribute_ref a;

    return c->values_count + c->not_values_count > 0 && attribute_find(BY_KEY, c->key, &a) &&
           attribute_scope(a.id) == SCOPE_PEER;
}

/* Do the conditions fail for a caller without an identity? */
static bool need_identity(struct conditions list)
{
    for (size_t i = 0; i < list.count; i++) {
        if (list.items[i].values_count > 0 && is_about_identity(&list.items[i]))
            return true;
    }
    return false;
}

/* To exclude "*" names nobody: it asks for the callers without an identity. */
static bool exclude_somebody(struct conditions list)
{
    for (size_t i = 0; i < list.count; i++) {
        const struct authz_condition *c = &list.items[i];

        for (size_t k = 0; k < c->not_values_count; k++) {
            if (!str_eq(c->not_values[k], STR("*")) && is_about_identity(c))
                return true;
        }
    }
    return false;
}

static void write_conditions(struct conditions list, struct json_writer *w)
{
    for (size_t i = 0; i < list.count; i++) {
        const struct authz_condition *c = &list.items[i];

        if (!is_about_identity(c))
            continue;
        json_object(w, NULL);
        json_str(w, "key", c->key);
        json_strs(w, "values", c->values, c->values_count);
        json_strs(w, "notValues", c->not_values, c->not_values_count);
        json_end(w);
    }
}

/* ---- items ---- */

static void begin_item(const struct refusal_place *at, struct json_writer *w)
{
    const struct object_meta *m = &at->policy->meta;

    json_object(w, NULL);
    json_str(w, "namespace", m->ns);
    json_str(w, "name", m->name);
    json_strs(w, "ports", at->ports, at->port_count);
}

static void write_source(const struct refusal_place *at, const struct authz_source *s,
                         struct conditions when, struct json_writer *w)
{
    const struct authorization_policy *p = at->policy->spec;
    const struct labels *selector = &p->target.selector.labels;
    const struct authz_condition fields[] = {
        CONDITION(PEER_PRINCIPAL, s, principals),
        CONDITION(PEER_NAMESPACE, s, namespaces),
        CONDITION(PEER_ACCOUNT, s, service_accounts),
        CONDITION(PEER_TRUST_DOMAIN, s, trust_domains),
    };
    const struct conditions from = {fields, COUNT(fields)};
    const bool allows = p->action == AUTHZ_ALLOW;

    if (allows == (need_identity(from) || need_identity(when)) ||
        (allows && !exclude_somebody(from) && !exclude_somebody(when)))
        return;
    begin_item(at, w);
    json_object(w, "selector");
    for (size_t i = 0; i < selector->count; i++) {
        json_key(w, selector->items[i].key);
        json_str(w, NULL, selector->items[i].value);
    }
    json_end(w);
    json_flag(w, "allows", allows);
    json_array(w, "conditions");
    write_conditions(from, w);
    write_conditions(when, w);
    json_end(w);
    json_end(w);
}

void refusals_write_rule(const struct refusal_place *at, const struct authz_rule *r,
                         struct json_writer *w)
{
    static const struct authz_source anybody;
    const struct conditions when = {r->when, r->when_count};

    if (r->from_count == 0)
        write_source(at, &anybody, when, w);
    for (size_t i = 0; i < r->from_count && !w->out->failed; i++)
        write_source(at, &r->from[i].source, when, w);
}

void refusals_write_everybody(const struct refusal_place *at, struct json_writer *w)
{
    begin_item(at, w);
    json_end(w);
}
