/* Names and selectors of the Kubernetes Gateway API, and its ReferenceGrant. */
#include "cmd/modules/gateway_api/kinds/gateway_api_parts.h"
#include "mesh/kinds/kinds.h"

/* ---- names ---- */

bool gwapi_is_core_group(struct str group)
{
    return group.n == 0 || str_eq(group, STR("core"));
}

int gwapi_check_hostname(struct str s, struct err *err)
{
    if (str_eq(s, STR("*")))
        return err_set(err, ERR_INVALID,
                       "\"*\" is not a host name: leave it out to serve every host");
    if (str_has(s, '.') ? common_check_full_host(s, err) : common_check_host(s, err))
        return -1;
    return common_check_name(str_starts(s, STR("*.")) ? str_sub(s, 2, s.n) : s, err);
}

/* ---- selectors of namespaces ---- */

static const struct str *find_label(const struct str *ns, const struct labels *labels,
                                    struct str key)
{
    if (str_eq(key, STR(GWAPI_NAMESPACE_LABEL)))
        return ns;
    for (size_t i = 0; labels && i < labels->count; i++) {
        if (str_eq(labels->items[i].key, key))
            return &labels->items[i].value;
    }
    return NULL;
}

static bool expression_holds(const struct gwapi_expression *e, const struct str *value)
{
    bool is_listed = false;

    if (e->op == GWAPI_EXISTS || e->op == GWAPI_DOES_NOT_EXIST)
        return (value != NULL) == (e->op == GWAPI_EXISTS);
    for (size_t i = 0; value && i < e->values_count; i++)
        is_listed = is_listed || str_eq(e->values[i], *value);
    return is_listed == (e->op == GWAPI_IN);
}

bool gwapi_selector_matches(const struct gwapi_selector *s, struct str ns,
                            const struct labels *labels)
{
    for (size_t i = 0; i < s->labels.count; i++) {
        const struct str *value = find_label(&ns, labels, s->labels.items[i].key);

        if (!value || !str_eq(*value, s->labels.items[i].value))
            return false;
    }
    for (size_t i = 0; i < s->expressions_count; i++) {
        if (!expression_holds(&s->expressions[i], find_label(&ns, labels, s->expressions[i].key)))
            return false;
    }
    return true;
}

bool gwapi_selector_uses(const struct gwapi_selector *s, struct str key)
{
    bool found = false;

    for (size_t i = 0; i < s->labels.count; i++)
        found = found || str_eq(s->labels.items[i].key, key);
    for (size_t i = 0; i < s->expressions_count; i++)
        found = found || str_eq(s->expressions[i].key, key);
    return found;
}

/* ---- ReferenceGrant ---- */

/* Rows of designated initialisers, which clang-format cannot lay out. */
/* clang-format off */

static const struct field from_fields[] = {
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_ref, group), .flags = FIELD_KEEPS_EMPTY, GWAPI_FREE,
     .meaning = "API group of the documents: " GWAPI_GROUP "."},
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_ref, kind), .flags = FIELD_REQUIRED, GWAPI_FREE,
     .meaning = "HTTPRoute, GRPCRoute, TLSRoute, TCPRoute or Gateway."},
    {"namespace", FIELD_STRING, SCHEMA_AT(gwapi_ref, ns), .flags = FIELD_REQUIRED,
     .check = common_check_label, GWAPI_FREE, .meaning = "Namespace of the documents."},
};
static SCHEMA(from_schema, "ReferenceGrantFrom", gwapi_ref, from_fields);

static const struct field to_fields[] = {
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_ref, group), .flags = FIELD_KEEPS_EMPTY, GWAPI_FREE,
     .meaning = "Empty for a Service or Secret."},
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_ref, kind), .flags = FIELD_REQUIRED, GWAPI_FREE,
     .meaning = "Service, or Secret, which stands for a Credential."},
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_ref, name), SCHEMA_BOUNDS(1, 253),
     .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "Its name; all of the kind in this namespace when not given."},
};
static SCHEMA(to_schema, "ReferenceGrantTo", gwapi_ref, to_fields);

static const struct field grant_fields[] = {
    {"from", FIELD_MESSAGES, SCHEMA_LIST(gwapi_grant, from), .message = &from_schema, .most = 16,
     .flags = FIELD_REQUIRED, GWAPI_FREE, .meaning = "The documents that get the permission."},
    {"to", FIELD_MESSAGES, SCHEMA_LIST(gwapi_grant, to), .message = &to_schema, .most = 16,
     .flags = FIELD_REQUIRED, GWAPI_FREE,
     .meaning = "The backends or certificates of this namespace that they may name."},
};
SCHEMA(gwapi_grant_schema, "ReferenceGrantSpec", gwapi_grant, grant_fields);

/* clang-format on */

bool gwapi_is_route_kind(const struct gwapi_ref *r)
{
    const struct kind *k = kind_find(r->kind);

    return k && kind_is_route(k->id) && str_eq(r->group, STR(GWAPI_GROUP));
}

/* An entry for other kinds permits nothing, and may stand beside one that is needed. */
void gwapi_grant_validate(const struct check *c, const void *spec)
{
    const struct gwapi_grant *g = spec;

    for (size_t i = 0; i < g->from_count; i++) {
        const struct gwapi_ref *r = &g->from[i];

        if (!gwapi_is_route_kind(r) &&
            !(str_eq(r->kind, STR("Gateway")) && str_eq(r->group, STR(GWAPI_GROUP))))
            WARN(c, r->node,
                 "this entry has no effect: only routes and Gateways of the group " GWAPI_GROUP
                 " refer to other namespaces");
    }
    for (size_t i = 0; i < g->to_count; i++) {
        if (g->to[i].group.n > 0 || !str_has_word(STR("Service Secret"), g->to[i].kind))
            WARN(c, g->to[i].node,
                 "this entry has no effect: only a Service or Secret of the group \"\" can be used "
                 "from another namespace");
    }
}
