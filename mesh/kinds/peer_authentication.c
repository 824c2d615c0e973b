#include "mesh/kinds/peer_authentication.h"

#include "mesh/kinds/check.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/namespace_list.h"

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

static const struct field_value mode_values[] = {
    {"UNSET", PEER_MTLS_UNSET, FIELD_BUILT, NULL, 0},
    {"DISABLE", PEER_MTLS_DISABLE, FIELD_BUILT, NULL, 0},
    {"PERMISSIVE", PEER_MTLS_PERMISSIVE, FIELD_BUILT, NULL, 0},
    {"STRICT", PEER_MTLS_STRICT, FIELD_BUILT, NULL, 0},
    {.name = NULL},
};

static const struct field mtls_fields[] = {
    {"mode", FIELD_ENUM, SCHEMA_AT(mutual_tls, mode), .values = mode_values,
     .editor = EDITOR_BY_KIND,
     .meaning = "STRICT accepts mutual TLS only, PERMISSIVE plaintext too, DISABLE plaintext only, "
                "UNSET inherits."},
};
static SCHEMA(mtls_schema, "MutualTLS", mutual_tls, mtls_fields);

/* The decoder lays a FIELD_MESSAGE_MAP out so. */
static_assert(offsetof(struct port_mtls, value) == 8,
              "a message follows its number at the next pointer");
static_assert(sizeof(struct port_mtls) == 8 + sizeof(struct mutual_tls), "without padding");

static const struct field peer_authentication_fields[] = {
    {"selector", FIELD_EMBED, SCHEMA_AT(peer_authentication, selector),
     .message = &match_labels_schema, .editor = EDITOR_FREE,
     .meaning = "Workloads it is for; none is the namespace, or the mesh in the root namespace."},
    {"mtls", FIELD_EMBED, SCHEMA_AT(peer_authentication, mtls), .message = &mtls_schema,
     .editor = EDITOR_FREE, .meaning = "Mode of all ports."},
    {"portLevelMtls", FIELD_MESSAGE_MAP, SCHEMA_LIST(peer_authentication, port_level),
     SCHEMA_BOUNDS(1, 65535), .message = &mtls_schema, .flags = FIELD_BOUNDED | FIELD_NOT_EMPTY,
     .editor = EDITOR_FREE,
     .meaning = "Mode of single ports; needs a selector. These are the ports on which the "
                "application listens, or the agent in its place."},
};
SCHEMA(peer_authentication_schema, "PeerAuthentication", peer_authentication,
       peer_authentication_fields);

/* clang-format on */

bool peer_authentication_is_floor_of(const struct object *o, struct str root_namespace, struct str ns)
{
    const struct labels *annotations = &o->meta.annotations;
    const struct peer_authentication *p = o->spec;

    return o->meta.kind->id == KIND_PEER_AUTHENTICATION && str_eq(o->meta.ns, root_namespace) &&
           p->mtls.mode == PEER_MTLS_STRICT && p->selector.labels.count == 0 &&
           str_eq(labels_get(annotations, STR(FLOOR_ANNOTATION)), STR("true")) &&
           !namespace_list_has(labels_get(annotations, STR(FLOOR_EXCEPT_ANNOTATION)), ns);
}

static bool is_lower(const struct mutual_tls *m)
{
    return m->mode == PEER_MTLS_DISABLE || m->mode == PEER_MTLS_PERMISSIVE;
}

const struct node *peer_authentication_find_lower(const struct peer_authentication *p)
{
    for (size_t i = 0; i < p->port_level_count; i++) {
        if (is_lower(&p->port_level[i].value))
            return p->port_level[i].value.node;
    }
    return is_lower(&p->mtls) ? p->mtls.node : NULL;
}

static void check_floor(const struct check *c, const struct peer_authentication *p)
{
    struct str floor = labels_get(&c->m->annotations, STR(FLOOR_ANNOTATION)),
               except = labels_get(&c->m->annotations, STR(FLOOR_EXCEPT_ANNOTATION)), ns;

    if (floor.n == 0 && except.n == 0)
        return;
    if (!str_eq(floor, STR("true")))
        FAIL(c, p->node, FIND_VALUE, "the annotation " FLOOR_ANNOTATION " must be \"true\"");
    else if (p->mtls.mode != PEER_MTLS_STRICT || p->selector.labels.count)
        FAIL(c, p->node, FIND_VALUE, "a floor has the mode STRICT and no selector");
    while (str_next(&except, ',', &ns)) {
        if (!identity_label_ok(str_trim(ns)))
            FAIL(c, p->node, FIND_VALUE,
                 "the annotation " FLOOR_EXCEPT_ANNOTATION " lists namespaces with commas, not \"%.*s\"",
                 STR_ARG(ns));
    }
}

void peer_authentication_validate(const struct check *c, const void *spec)
{
    const struct peer_authentication *p = spec;

    check_selector(c, &p->selector);
    check_floor(c, p);
    if (p->port_level_count && p->selector.labels.count == 0)
        FAIL(c, check_member(p->node, "portLevelMtls"), FIND_VALUE,
             "portLevelMtls needs a selector: a rule for a namespace or the mesh has no ports");
}
