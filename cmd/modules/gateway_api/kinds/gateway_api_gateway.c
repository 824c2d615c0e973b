/* The Gateway of the Kubernetes Gateway API: its fields and its rules. */
#include "cmd/modules/gateway_api/kinds/gateway_api_parts.h"

#define NO_WAYPOINT "agents already do the work of a waypoint; leave this Gateway out"

/* Rows of designated initialisers, which clang-format cannot lay out. */
/* clang-format off */

/* ---- listeners ---- */

#define CREDENTIAL_ROWS(default_kind, namespace_meaning)                                           \
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_ref, group), .flags = FIELD_KEEPS_EMPTY, GWAPI_FREE,   \
     .meaning = "Must be empty."},                                                                 \
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_ref, kind), SCHEMA_DEFAULT(default_kind), GWAPI_FREE,   \
     .meaning = default_kind ", which stands for a Credential."},                                  \
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_ref, name), .flags = FIELD_REQUIRED,                    \
     .check = common_check_name, GWAPI_FREE, .meaning = "Name of the Credential."},                \
    {"namespace", FIELD_STRING, SCHEMA_AT(gwapi_ref, ns), GWAPI_FREE,                              \
     .meaning = namespace_meaning}

static const struct field certificate_fields[] = {
    CREDENTIAL_ROWS("Secret", "Another namespace than the Gateway's needs a ReferenceGrant there.")};
static SCHEMA(certificate_schema, "SecretObjectReference", gwapi_ref, certificate_fields);

static const struct field_value tls_modes[] = {
    SCHEMA_VALUE("Terminate", GWAPI_TERMINATE),
    SCHEMA_VALUE("Passthrough", GWAPI_PASSTHROUGH),
    {.name = NULL},
};

static const struct field listener_tls_fields[] = {
    {"mode", FIELD_ENUM, SCHEMA_AT(gwapi_listener_tls, mode), .values = tls_modes, GWAPI_FREE,
     .meaning = "Whether the gateway ends TLS. Passthrough needs protocol TLS."},
    {"certificateRefs", FIELD_MESSAGES, SCHEMA_LIST(gwapi_listener_tls, certificates),
     .message = &certificate_schema, .most = 64, GWAPI_FREE,
     .meaning = "A client gets a certificate for its server name, with RSA or ECDSA as it "
                "understands. Missing ones are skipped."},
    {"options", FIELD_LABELS, SCHEMA_AT(gwapi_listener_tls, options), .flags = FIELD_FREE_KEYS,
     GWAPI_BY_KIND,
     .meaning = "The only key is " GWAPI_TERMINATE_MODE ": SIMPLE, MUTUAL, OPTIONAL_MUTUAL or "
                "ISTIO_MUTUAL, as tls.mode of Istio's Gateway."},
};
static SCHEMA(listener_tls_schema, "ListenerTLSConfig", gwapi_listener_tls, listener_tls_fields);

static const struct field_value operators[] = {
    SCHEMA_VALUE("In", GWAPI_IN),
    SCHEMA_VALUE("NotIn", GWAPI_NOT_IN),
    SCHEMA_VALUE("Exists", GWAPI_EXISTS),
    SCHEMA_VALUE("DoesNotExist", GWAPI_DOES_NOT_EXIST),
    {.name = NULL},
};

static const struct field expression_fields[] = {
    {"key", FIELD_STRING, SCHEMA_AT(gwapi_expression, key), .flags = FIELD_REQUIRED,
     .check = common_check_label_key, GWAPI_FREE, .meaning = "The label."},
    {"operator", FIELD_ENUM, SCHEMA_AT(gwapi_expression, op), .values = operators,
     .flags = FIELD_REQUIRED, GWAPI_FREE,
     .meaning = "The test. NotIn also holds for a namespace without the label."},
    {"values", FIELD_STRINGS, SCHEMA_LIST(gwapi_expression, values), GWAPI_FREE,
     .meaning = "The values of In and NotIn."},
};
static SCHEMA(expression_schema, "LabelSelectorRequirement", gwapi_expression, expression_fields);

static const struct field selector_fields[] = {
    {"matchLabels", FIELD_LABELS, SCHEMA_AT(gwapi_selector, labels), GWAPI_FREE,
     .meaning = "Labels that the Namespace must have. The label kubernetes.io/metadata.name is "
                "always its name."},
    {"matchExpressions", FIELD_MESSAGES, SCHEMA_LIST(gwapi_selector, expressions),
     .message = &expression_schema, GWAPI_FREE, .meaning = "Further tests, which must all hold."},
};
static SCHEMA(selector_schema, "LabelSelector", gwapi_selector, selector_fields);

static const struct field_value origins[] = {
    SCHEMA_VALUE("Same", GWAPI_FROM_SAME),
    SCHEMA_VALUE("All", GWAPI_FROM_ALL),
    SCHEMA_VALUE("Selector", GWAPI_FROM_SELECTOR),
    {.name = NULL},
};

static const struct field namespaces_fields[] = {
    {"from", FIELD_ENUM, SCHEMA_AT(gwapi_namespaces, from), .values = origins, GWAPI_BY_KIND,
     .meaning = "The Gateway's namespace, all namespaces, or those of the selector."},
    {"selector", FIELD_MESSAGE, SCHEMA_AT(gwapi_namespaces, selector), .message = &selector_schema,
     GWAPI_BY_KIND, .meaning = "Selects namespaces by the labels of their Namespace documents."},
};
static SCHEMA(namespaces_schema, "RouteNamespaces", gwapi_namespaces, namespaces_fields);

static const struct field route_kind_fields[] = {
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_ref, group), SCHEMA_DEFAULT(GWAPI_GROUP), GWAPI_FREE,
     .meaning = "API group of the kind."},
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_ref, kind), .flags = FIELD_REQUIRED, GWAPI_FREE,
     .meaning = "HTTPRoute, GRPCRoute, TLSRoute or TCPRoute."},
};
static SCHEMA(route_kind_schema, "RouteGroupKind", gwapi_ref, route_kind_fields);

static const struct field allowed_fields[] = {
    {"namespaces", FIELD_EMBED, SCHEMA_AT(gwapi_allowed_routes, namespaces),
     .message = &namespaces_schema, GWAPI_BY_KIND, .meaning = "Namespaces whose routes may attach."},
    {"kinds", FIELD_MESSAGES, SCHEMA_LIST(gwapi_allowed_routes, kinds),
     .message = &route_kind_schema, .most = 8, GWAPI_FREE,
     .meaning = "Kinds of routes that may attach; all that suit the protocol when not given."},
};
static SCHEMA(allowed_schema, "AllowedRoutes", gwapi_allowed_routes, allowed_fields);

static const struct field_value protocols[] = {
    SCHEMA_VALUE("HTTP", GWAPI_HTTP),
    SCHEMA_VALUE("HTTPS", GWAPI_HTTPS),
    SCHEMA_VALUE("TLS", GWAPI_TLS),
    SCHEMA_VALUE("TCP", GWAPI_TCP),
    GWAPI_REFUSED_VALUE("UDP", "the mesh carries TCP only; leave the listener out"),
    GWAPI_REFUSED_VALUE("HBONE", NO_WAYPOINT),
    {.name = NULL},
};

static const struct field listener_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_listener, name), .flags = FIELD_REQUIRED,
     .check = common_check_name, GWAPI_FREE,
     .meaning = "Name of the listener, which a route gives as sectionName."},
    {"hostname", FIELD_STRING, SCHEMA_AT(gwapi_listener, hostname), .check = gwapi_check_hostname,
     GWAPI_BY_KIND,
     .meaning = "The host, or a wildcard such as *.example.com; every host when not given."},
    {"port", FIELD_UINT32, SCHEMA_AT(gwapi_listener, port), SCHEMA_BOUNDS(1, 65535),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_FREE, .meaning = "Port to listen on."},
    {"protocol", FIELD_ENUM, SCHEMA_AT(gwapi_listener, protocol), .values = protocols,
     .flags = FIELD_REQUIRED, GWAPI_FREE,
     .meaning = "The protocol of clients. Only HTTPS and TLS can share a port."},
    {"tls", FIELD_MESSAGE, SCHEMA_AT(gwapi_listener, tls), .message = &listener_tls_schema,
     GWAPI_FREE, .meaning = "Needed for the protocols HTTPS and TLS."},
    {"allowedRoutes", FIELD_EMBED, SCHEMA_AT(gwapi_listener, allowed), .message = &allowed_schema,
     GWAPI_BY_KIND,
     .meaning = "Routes that may attach; those of the Gateway's namespace when not given."},
};
static SCHEMA(listener_schema, "Listener", gwapi_listener, listener_fields);

/* ---- client certificates ---- */

static const struct field authority_fields[] = {
    CREDENTIAL_ROWS("ConfigMap", "Must be the Gateway's own namespace.")};
static SCHEMA(authority_schema, "ObjectReference", gwapi_ref, authority_fields);

static const struct field_value validation_modes[] = {
    SCHEMA_VALUE("AllowValidOnly", 0),
    GWAPI_REFUSED_VALUE("AllowInsecureFallback",
                        "to admit clients without a certificate, set the listener's tls.options "
                        GWAPI_TERMINATE_MODE " to OPTIONAL_MUTUAL instead"),
    {.name = NULL},
};

static const struct field validation_fields[] = {
    {"caCertificateRefs", FIELD_MESSAGES, SCHEMA_LIST(gwapi_validation, authorities),
     .message = &authority_schema, .flags = FIELD_REQUIRED, GWAPI_FREE,
     .meaning = "One Credential, whose caCertificates are the authorities of clients."},
    {"mode", FIELD_ENUM, SCHEMA_AT(gwapi_validation, mode), .values = validation_modes, GWAPI_FREE,
     .meaning = "A client without a valid certificate is refused."},
};
static SCHEMA(validation_schema, "FrontendTLSValidation", gwapi_validation, validation_fields);

static const struct field client_check_fields[] = {
    {"validation", FIELD_MESSAGE, SCHEMA_AT(gwapi_client_check, validation),
     .message = &validation_schema, GWAPI_FREE, .meaning = "Demands a certificate from clients."},
};
static SCHEMA(client_check_schema, "TLSConfig", gwapi_client_check, client_check_fields);

static const struct field port_check_fields[] = {
    {"port", FIELD_UINT32, SCHEMA_AT(gwapi_port_check, port), SCHEMA_BOUNDS(1, 65535),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_FREE, .meaning = "Port of HTTPS listeners."},
    {"tls", FIELD_MESSAGE, SCHEMA_AT(gwapi_port_check, tls), .message = &client_check_schema,
     .flags = FIELD_REQUIRED, GWAPI_FREE, .meaning = "Replaces the default on this port."},
};
static SCHEMA(port_check_schema, "TLSPortConfig", gwapi_port_check, port_check_fields);

static const struct field frontend_fields[] = {
    {"default", FIELD_MESSAGE, SCHEMA_AT(gwapi_frontend, all), .message = &client_check_schema,
     .flags = FIELD_REQUIRED, GWAPI_FREE, .meaning = "Applies to all HTTPS listeners."},
    {"perPort", FIELD_MESSAGES, SCHEMA_LIST(gwapi_frontend, per_port),
     .message = &port_check_schema, .most = 64, GWAPI_FREE, .meaning = "Exceptions by port."},
};
static SCHEMA(frontend_schema, "FrontendTLSConfig", gwapi_frontend, frontend_fields);

static const struct field gateway_tls_fields[] = {
    {"frontend", FIELD_MESSAGE, SCHEMA_AT(gwapi_gateway_tls, frontend),
     .message = &frontend_schema, GWAPI_FREE, .meaning = "Certificates of clients."},
    {"backend", FIELD_EMBED, SCHEMA_AT(gwapi_gateway_tls, backend),
     .message = &gwapi_backend_tls_schema, GWAPI_FREE_0_9,
     .meaning = "The gateway's certificate for backends."},
};
static SCHEMA(gateway_tls_schema, "GatewayTLSConfig", gwapi_gateway_tls, gateway_tls_fields);

/* ---- the Gateway ---- */

#define NO_NAMED_ADDRESS "use type IPAddress with an address of the gateway's host, or leave addresses out"

static const struct field_value address_types[] = {
    SCHEMA_VALUE("IPAddress", 0),
    GWAPI_REFUSED_VALUE("Hostname", NO_NAMED_ADDRESS),
    GWAPI_REFUSED_VALUE("NamedAddress", NO_NAMED_ADDRESS),
    {.name = NULL},
};

static const struct field address_fields[] = {
    {"type", FIELD_WORD, SCHEMA_AT(gwapi_address, type), .values = address_types,
     SCHEMA_DEFAULT("IPAddress"), GWAPI_FREE, .meaning = "The type of the value."},
    {"value", FIELD_STRING, SCHEMA_AT(gwapi_address, value), GWAPI_FREE,
     .meaning = "An address of the gateway's host; all of them when not given."},
};
static SCHEMA(address_schema, "GatewaySpecAddress", gwapi_address, address_fields);

static const struct field infrastructure_fields[] = {
    {"labels", FIELD_LABELS, SCHEMA_AT(gwapi_infrastructure, labels), GWAPI_FREE,
     .meaning = "Without effect, and reported with a warning."},
    {"annotations", FIELD_LABELS, SCHEMA_AT(gwapi_infrastructure, annotations),
     .flags = FIELD_FREE_KEYS, GWAPI_FREE, .meaning = "Without effect, and reported with a warning."},
    {"parametersRef", FIELD_MESSAGE, SCHEMA_AT(gwapi_infrastructure, parameters),
     .message = &gwapi_parameters_schema, GWAPI_FREE_0_9,
     .meaning = "Without effect, and reported with a warning."},
};
static SCHEMA(infrastructure_schema, "GatewayInfrastructure", gwapi_infrastructure,
              infrastructure_fields);

static const struct field gateway_fields[] = {
    {"gatewayClassName", FIELD_STRING, SCHEMA_AT(gwapi_gateway, class_name), SCHEMA_BOUNDS(1, 253),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "Any name, such as istio; it chooses nothing. The gateways of the namespace whose "
                "label " GATEWAY_NAME_LABEL " is the Gateway's name serve it."},
    {"listeners", FIELD_MESSAGES, SCHEMA_LIST(gwapi_gateway, listeners),
     .message = &listener_schema, .most = 64, .flags = FIELD_REQUIRED, GWAPI_BY_KIND,
     .meaning = "One entry for each port and host."},
    {"addresses", FIELD_MESSAGES, SCHEMA_LIST(gwapi_gateway, addresses),
     .message = &address_schema, GWAPI_FREE,
     .meaning = "One address to listen on; all addresses when not given."},
    {"infrastructure", FIELD_EMBED, SCHEMA_AT(gwapi_gateway, infrastructure),
     .message = &infrastructure_schema, GWAPI_FREE,
     .meaning = "Describes what Kubernetes would deploy."},
    {"tls", FIELD_EMBED, SCHEMA_AT(gwapi_gateway, tls), .message = &gateway_tls_schema, GWAPI_FREE,
     .meaning = "TLS settings of all listeners."},
    {"allowedListeners", FIELD_ANY,
     SCHEMA_UNSUPPORTED("a ListenerSet is not read; write its listeners into the Gateway"),
     .meaning = "ListenerSets that may attach."},
    {"defaultScope", FIELD_ANY,
     SCHEMA_UNSUPPORTED("it is experimental; name the Gateway in the parentRefs of each route"),
     .meaning = "Makes this a default Gateway."},
};
SCHEMA(gwapi_gateway_schema, "GatewaySpec", gwapi_gateway, gateway_fields);

/* clang-format on */

const struct gwapi_validation *gwapi_client_validation(const struct gwapi_gateway *g, uint32_t port)
{
    const struct gwapi_frontend *f = g->tls.frontend;
    const struct gwapi_client_check *found = f ? f->all : NULL;

    for (size_t i = 0; f && i < f->per_port_count; i++) {
        if (f->per_port[i].port == port)
            found = f->per_port[i].tls;
    }
    return found ? found->validation : NULL;
}

/* ---- checks of TLS ---- */

/* `kinds`: the words that stand for a Credential here. */
static void check_credential(const struct check *c, const struct gwapi_ref *r, struct str kinds)
{
    if (!gwapi_is_core_group(r->group) || !str_has_word(kinds, r->kind))
        FAIL(c, check_member(r->node, "kind"), FIND_UNSUPPORTED,
             "kind \"%.*s\" of the group \"%.*s\" is not supported here: leave out kind and group, "
             "and name a Credential",
             STR_ARG(r->kind), STR_ARG(r->group));
}

static void check_options(const struct check *c, const struct gwapi_listener_tls *t)
{
    for (size_t i = 0; i < t->options.count; i++) {
        const struct label *o = &t->options.items[i];
        const struct node *at = node_get(check_member(t->node, "options"), o->key);

        if (!str_eq(o->key, STR(GWAPI_TERMINATE_MODE)))
            FAIL(c, at, FIND_UNSUPPORTED,
                 "the option %.*s is not supported: the only one is " GWAPI_TERMINATE_MODE,
                 STR_ARG(o->key));
        else if (!str_has_word(STR("SIMPLE MUTUAL OPTIONAL_MUTUAL ISTIO_MUTUAL"), o->value))
            FAIL(c, at, FIND_VALUE,
                 "\"%.*s\" is not a mode: use SIMPLE, MUTUAL, OPTIONAL_MUTUAL or ISTIO_MUTUAL",
                 STR_ARG(o->value));
        else if (t->mode == GWAPI_PASSTHROUGH)
            FAIL(c, at, FIND_ONEOF, "this option needs mode Terminate");
    }
}

static void check_termination(const struct check *c, const struct gwapi_gateway *g,
                              const struct gwapi_listener *l)
{
    const struct gwapi_listener_tls *t = l->tls;
    struct str mode = labels_get(&t->options, STR(GWAPI_TERMINATE_MODE));
    bool uses_mesh_certificates = str_eq(mode, STR("ISTIO_MUTUAL"));

    if (uses_mesh_certificates && t->certificates_count > 0)
        FAIL(c, check_member(t->node, "certificateRefs"), FIND_ONEOF,
             "ISTIO_MUTUAL uses the mesh's certificates: leave certificateRefs out");
    else if (!uses_mesh_certificates && check_absent(t->node, "certificateRefs"))
        FAIL(c, t->node, FIND_REQUIRED,
             "mode Terminate needs certificateRefs with the name of a Credential");
    for (size_t i = 0; i < t->certificates_count; i++)
        check_credential(c, &t->certificates[i], STR("Secret"));
    if (!gwapi_client_validation(g, l->port))
        return;
    if (l->protocol == GWAPI_TLS)
        UNSAFE(c, FIND_WARNING, t->node,
               "tls.frontend applies only to HTTPS listeners, not to this one")
            ->hint = STR("to leave this port without client certificates, give it an entry in "
                         "perPort with tls: {}");
    else if (mode.n > 0 && !str_eq(mode, STR("MUTUAL")))
        FAIL(c, check_member(t->node, "options"), FIND_ONEOF,
             "tls.frontend demands client certificates on port %u: leave out the mode %.*s",
             l->port, STR_ARG(mode));
}

static void check_listener_tls(const struct check *c, const struct gwapi_gateway *g,
                               const struct gwapi_listener *l)
{
    bool needs_tls = l->protocol == GWAPI_HTTPS || l->protocol == GWAPI_TLS;

    if (needs_tls && !check_given(l->node, "tls"))
        FAIL(c, l->node, FIND_REQUIRED, "a listener for HTTPS or TLS needs tls")->hint =
            STR("write tls: {certificateRefs: [{name: NAME}]}, with the name of a Credential");
    if (!l->tls)
        return;
    check_options(c, l->tls);
    if (!needs_tls)
        FAIL(c, l->tls->node, FIND_VALUE, "tls needs the protocol HTTPS or TLS");
    else if (l->tls->mode == GWAPI_TERMINATE)
        check_termination(c, g, l);
    else if (l->protocol == GWAPI_HTTPS)
        FAIL(c, check_member(l->tls->node, "mode"), FIND_VALUE,
             "mode Passthrough needs the protocol TLS");
    else if (l->tls->certificates_count > 0)
        WARN(c, check_member(l->tls->node, "certificateRefs"),
             "mode Passthrough does not end TLS, so certificateRefs have no effect");
}

static void check_validation(const struct check *c, const struct gwapi_client_check *t)
{
    const struct gwapi_validation *v = t ? t->validation : NULL;

    if (v && v->authorities_count > 1)
        FAIL(
            c, v->authorities[1].node, FIND_UNSUPPORTED,
            "several caCertificateRefs are not supported: put all authorities into one Credential");
    if (v && v->authorities_count > 0)
        check_credential(c, v->authorities, STR("ConfigMap Secret"));
    if (v && v->authorities_count > 0 && v->authorities->ns.n > 0 &&
        !str_eq(v->authorities->ns, c->m->ns))
        FAIL(c, check_member(v->authorities->node, "namespace"), FIND_UNSUPPORTED,
             "authorities of another namespace are not supported: create the Credential in %.*s",
             STR_ARG(c->m->ns));
}

/* `port` 0: any. */
static bool has_https(const struct gwapi_gateway *g, uint32_t port)
{
    for (size_t i = 0; i < g->listeners_count; i++) {
        if (g->listeners[i].protocol == GWAPI_HTTPS && (!port || g->listeners[i].port == port))
            return true;
    }
    return false;
}

static bool has_open_https(const struct gwapi_gateway *g)
{
    for (size_t i = 0; i < g->listeners_count; i++) {
        if (g->listeners[i].protocol == GWAPI_HTTPS &&
            !gwapi_client_validation(g, g->listeners[i].port))
            return true;
    }
    return false;
}

static void check_frontend(const struct check *c, const struct gwapi_gateway *g)
{
    const struct gwapi_frontend *f = g->tls.frontend;

    check_validation(c, f->all);
    if (!has_https(g, 0))
        WARN(c, f->node, "tls.frontend has no effect: there is no HTTPS listener");
    for (size_t i = 0; i < f->per_port_count; i++) {
        const struct gwapi_port_check *p = &f->per_port[i];

        check_validation(c, p->tls);
        if (!has_https(g, p->port))
            UNSAFE_IF(p->tls && p->tls->validation && has_open_https(g), c, FIND_WARNING, p->node,
                      "this entry has no effect: port %u has no HTTPS listener", p->port);
        for (size_t j = 0; j < i; j++) {
            if (f->per_port[j].port == p->port)
                FAIL(c, p->node, FIND_VALUE, "port %u is given twice", p->port);
        }
    }
}

/* ---- checks of listeners ---- */

static void check_allowed(const struct check *c, const struct gwapi_allowed_routes *a)
{
    const struct gwapi_selector *s = a->namespaces.selector;

    if (a->namespaces.from == GWAPI_FROM_SELECTOR && !check_given(a->namespaces.node, "selector"))
        FAIL(c, a->namespaces.node, FIND_REQUIRED, "from: Selector needs a selector");
    if (a->namespaces.from != GWAPI_FROM_SELECTOR && s)
        UNSAFE_IF(a->namespaces.from == GWAPI_FROM_ALL, c, FIND_WARNING, s->node,
                  "the selector has no effect without from: Selector");
    for (size_t i = 0; s && i < s->expressions_count; i++) {
        const struct gwapi_expression *e = &s->expressions[i];

        if ((e->op == GWAPI_IN || e->op == GWAPI_NOT_IN) != (e->values_count > 0))
            FAIL(c, e->node, FIND_VALUE,
                 "In and NotIn need values; Exists and DoesNotExist have none");
    }
    for (size_t i = 0; i < a->kinds_count; i++) {
        if (!gwapi_is_route_kind(&a->kinds[i]))
            FAIL(c, a->kinds[i].node, FIND_UNSUPPORTED,
                 "routes of kind \"%.*s\" in the group \"%.*s\" are not supported: use HTTPRoute, "
                 "GRPCRoute, TLSRoute or TCPRoute of " GWAPI_GROUP,
                 STR_ARG(a->kinds[i].kind), STR_ARG(a->kinds[i].group));
    }
}

/* Report whether a listener conflicts with an earlier one. */
static bool check_conflict(const struct check *c, const struct gwapi_listener *l,
                           const struct gwapi_listener *earlier)
{
    bool both_tls = l->tls && earlier->tls;

    if (l->name.n > 0 && str_eq(l->name, earlier->name))
        return FAIL(c, check_member(l->node, "name"), FIND_VALUE,
                    "another listener is named \"%.*s\"", STR_ARG(l->name));
    if (l->port != earlier->port || (int)earlier->protocol == GWAPI_NOT_READ)
        return false;
    if (l->protocol != earlier->protocol && !both_tls)
        return FAIL(c, check_member(l->node, "protocol"), FIND_VALUE,
                    "the listener %.*s has another protocol on port %u: use another port",
                    STR_ARG(earlier->name), l->port);
    if (str_eq(l->hostname, earlier->hostname))
        return FAIL(c, l->node, FIND_VALUE,
                    "the listener %.*s has the same port and hostname: change one of them",
                    STR_ARG(earlier->name));
    return false;
}

static void check_listener(const struct check *c, const struct gwapi_gateway *g,
                           const struct gwapi_listener *l)
{
    const struct gwapi_listener *earlier = g->listeners;

    if ((int)l->protocol == GWAPI_NOT_READ)
        return;
    if (l->protocol == GWAPI_TCP && l->hostname.n > 0)
        FAIL(c, check_member(l->node, "hostname"), FIND_VALUE,
             "TCP carries no host name: leave hostname out, or use the protocol TLS");
    check_listener_tls(c, g, l);
    check_allowed(c, &l->allowed);
    while (earlier != l && !check_conflict(c, l, earlier))
        earlier++;
}

/* ---- checks of the Gateway ---- */

static void check_addresses(const struct check *c, const struct gwapi_gateway *g)
{
    const struct gwapi_address *a = g->addresses;
    struct err err;

    if (g->addresses_count > 1)
        FAIL(c, a[1].node, FIND_UNSUPPORTED,
             "several addresses are not supported: give one, or none to listen on all");
    else if (g->addresses_count > 0 && str_eq(a->type, STR("IPAddress")) && a->value.n > 0 &&
             common_check_ip(a->value, &err))
        FAIL(c, check_member(a->node, "value"), FIND_VALUE, "%s", err.text);
}

void gwapi_gateway_validate(const struct check *c, const void *spec)
{
    const struct gwapi_gateway *g = spec;
    const struct gwapi_infrastructure *unused = &g->infrastructure;

    if (str_has_word(STR("istio-waypoint istio-east-west istio-remote"), g->class_name))
        FAIL(c, check_member(g->node, "gatewayClassName"), FIND_UNSUPPORTED,
             "the class %.*s is not supported: %s", STR_ARG(g->class_name),
             str_eq(g->class_name, STR("istio-waypoint"))
                 ? NO_WAYPOINT
                 : "gateways between networks are named in MeshNetworks; leave this Gateway out");
    if (unused->labels.count + unused->annotations.count > 0)
        WARN(c, unused->node,
             "infrastructure.labels and .annotations have no effect: weft deploys nothing");
    gwapi_check_parameters(c, unused->parameters);
    check_addresses(c, g);
    if (g->tls.frontend)
        check_frontend(c, g);
    for (size_t i = 0; i < g->listeners_count; i++)
        check_listener(c, g, &g->listeners[i]);
}
