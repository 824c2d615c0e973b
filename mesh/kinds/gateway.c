#include "mesh/kinds/gateway.h"

#include "mesh/base/map.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/gateway_responses.h"

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

/* Of a port of an edge proxy. */
static const struct field_value gateway_protocols[] = {
    {"HTTP", 0, FIELD_BUILT, NULL, 0},
    {"HTTPS", 1, FIELD_BUILT, NULL, 0},
    {"HTTP2", 2, FIELD_BUILT, NULL, 0},
    {"GRPC", 3, FIELD_BUILT, NULL, 0},
    {"GRPC-WEB", 4, FIELD_BUILT, NULL, 0},
    {"TLS", 5, FIELD_BUILT, NULL, 0},
    {"TCP", 6, FIELD_BUILT, NULL, 0},
    {"MONGO", 7, FIELD_BUILT, NULL, 0},
    {"REDIS", 8, FIELD_BUILT, NULL, 0},
    {"MYSQL", 9, FIELD_BUILT, NULL, 0},
    {"HTTP_PROXY", 10, FIELD_BUILT, NULL, 0}, /* HTTP, as in Istio */
    {"UDP", 11, FIELD_UNSUPPORTED, "the mesh carries TCP only; leave the server out", 0},
    {.name = NULL},
};

static const struct field port_fields[] = {
    {"number", FIELD_UINT32, SCHEMA_AT(gateway_port, number), SCHEMA_BOUNDS(0, 65535),
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = "Port to listen on."},
    {"protocol", FIELD_WORD, SCHEMA_AT(gateway_port, protocol), .values = gateway_protocols,
     .flags = FIELD_REQUIRED, .editor = EDITOR_FREE, .meaning = "What clients speak."},
    {"name", FIELD_STRING, SCHEMA_AT(gateway_port, name), .flags = FIELD_REQUIRED,
     .editor = EDITOR_FREE, .meaning = "Name of the port, unique within the Gateway."},
    {"targetPort", FIELD_ANY, SCHEMA_UNSUPPORTED("a Gateway has no target; set `number`"),
     .meaning = "Left over from ServiceEntry."},
};
static SCHEMA(port_schema, "Port", gateway_port, port_fields);

static int check_gateway_host(struct str s, struct err *err)
{
    struct str ns, host = s;
    struct addr ip;

    if (str_cut(&host, '/', &ns) && !str_eq(ns, STR("*")) && !str_eq(ns, STR(".")) &&
        common_check_dns_label(ns, err))
        return err_set(err, ERR_INVALID,
                       "\"%.*s\": the part before '/' is \"*\", \".\" or the name of a namespace",
                       STR_ARG(s));
    if (!addr_parse_ip(host, &ip))
        return common_check_full_host(host, err);
    return str_has(host, '.') ? 0
                              : err_set(err, ERR_INVALID, "\"%.*s\": Istio takes no IPv6 address as host of a Gateway; use \"*\"",
                                        STR_ARG(s));
}

static const struct field server_fields[] = {
    {"port", FIELD_EMBED, SCHEMA_AT(gateway_server, port), .message = &port_schema,
     .flags = FIELD_REQUIRED, .editor = EDITOR_FREE, .meaning = "Where it listens."},
    {"bind", FIELD_STRING, SCHEMA_AT(gateway_server, bind), .check = common_check_bind,
     .editor = EDITOR_NO_SOCKET,
     .meaning = "Address to listen on; all addresses when not given, also of IPv6. With port 0 it may be "
                "unix://@name or unix:///path, in a directory that the user weft can write, "
                "such as /run/weft."},
    {"hosts", FIELD_STRINGS, SCHEMA_LIST(gateway_server, hosts), .flags = FIELD_REQUIRED,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .check = check_gateway_host, .editor = EDITOR_FREE,
     .meaning = "Hosts served here, perhaps behind \"namespace/\"; VirtualServices attach where "
                "their hosts meet these."},
    {"tls", FIELD_MESSAGE, SCHEMA_AT(gateway_server, tls), .message = &server_tls_schema,
     .editor = EDITOR_FREE, .meaning = "TLS of the port."},
    {"defaultEndpoint", FIELD_ANY,
     SCHEMA_UNSUPPORTED("Istio never implemented it; route with a VirtualService"),
     .meaning = "Not used by Istio."},
    {"name", FIELD_STRING, SCHEMA_AT(gateway_server, name),
     .editor = EDITOR_FREE, .meaning = "Name of the server in statistics."},
};
static SCHEMA(server_schema, "Server", gateway_server, server_fields);

static const struct field gateway_fields[] = {
    {"servers", FIELD_MESSAGES, SCHEMA_LIST(gateway, servers), .message = &server_schema,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .flags = FIELD_REQUIRED, .editor = EDITOR_BY_KIND,
     .meaning = "One entry per port and set of hosts."},
    {"selector", FIELD_LABELS, SCHEMA_AT(gateway, selector), .flags = FIELD_SELECTOR,
     .editor = EDITOR_BY_KIND,
     .meaning = "Labels of the gateways that use this document; all gateways when not given. "
                "It applies in all namespaces, unless the document has the annotation "
                "weft/gateway-scope: namespace."},
};
SCHEMA(gateway_schema, "Gateway", gateway, gateway_fields);

/* clang-format on */

/* ---- checks ---- */

static void check_gateway_port(const struct check *c, const struct gateway_server *s)
{
    if (s->port.node && s->port.number == 0 && !check_is_unix(s->bind) &&
        check_absent(s->port.node, "number"))
        FAIL(c, s->port.node, FIND_REQUIRED,
             "number is required: the port to listen on, from 1 to 65535");
    else if (s->port.node && s->port.number == 0 && !check_is_unix(s->bind))
        FAIL(c, check_member(s->port.node, "number"), FIND_VALUE,
             "number must be from 1 to 65535, not 0");
    if (s->port.number != 0 && check_is_unix(s->bind))
        FAIL(c, check_member(s->port.node, "number"), FIND_VALUE,
             "a server on a unix socket has no port number");
}

/* Not passed through, or with what ends TLS. */
static bool ends_anything(const struct server_tls *t)
{
    return (t->mode != SERVER_TLS_PASSTHROUGH && t->mode != SERVER_TLS_AUTO_PASSTHROUGH) || t->ca_certificates.n ||
           t->private_key.n || t->server_certificate.n;
}

static void check_gateway_tls(const struct check *c, const struct gateway_server *s)
{
    bool ends_tls = str_eq(s->port.protocol, STR("HTTPS")) || str_eq(s->port.protocol, STR("TLS"));
    bool is_http = str_eq(s->port.protocol, STR("HTTP")) ||
                   str_eq(s->port.protocol, STR("HTTP2")) || str_eq(s->port.protocol, STR("HTTP_PROXY")) ||
                   str_starts(s->port.protocol, STR("GRPC"));

    if (ends_tls && !s->tls)
        FAIL(c, s->port.node, FIND_REQUIRED, "a server for %.*s needs tls", STR_ARG(s->port.protocol))->hint =
            STR("give the server tls: {mode: SIMPLE, credentialName: NAME}, with the name of a Credential");
    if (!s->tls || !s->port.protocol.n)
        return;
    if (!ends_tls && is_http && ends_anything(s->tls))
        FAIL(c, s->tls->node, FIND_VALUE,
             "a port of plain HTTP has no TLS, but may have tls.httpsRedirect alone: write protocol HTTPS");
    else if (!ends_tls && is_http && !s->tls->https_redirect)
        WARN(c, s->tls->node, "on a port of plain HTTP only tls.httpsRedirect has an effect");
    else if (!ends_tls && !is_http)
        FAIL(c, s->tls->node, FIND_VALUE, "a port of protocol %.*s has no TLS: write protocol TLS",
             STR_ARG(s->port.protocol));
    if (!is_http && s->tls->https_redirect)
        WARN(c, check_member(s->tls->node, "httpsRedirect"),
             "httpsRedirect is for servers of plain HTTP");
    check_server_tls(c, s->tls);
}

static struct str scope_of(const struct object_meta *m)
{
    return labels_get(&m->annotations, STR(GATEWAY_SCOPE_ANNOTATION));
}

bool gateway_is_scoped(const struct object *o)
{
    return str_eq(scope_of(&o->meta), STR(GATEWAY_SCOPE_NAMESPACE));
}

bool gateway_reaches(const struct object *o, struct str ns)
{
    return str_eq(o->meta.ns, ns) || !gateway_is_scoped(o);
}

bool gateway_has_auto_passthrough(const struct gateway *g)
{
    for (size_t i = 0; i < g->servers_count; i++) {
        if (g->servers[i].tls && g->servers[i].tls->mode == SERVER_TLS_AUTO_PASSTHROUGH)
            return true;
    }
    return false;
}

void gateway_validate(const struct check *c, const void *spec)
{
    const struct gateway *g = spec;
    struct map port_names = {0}, names = {0};

    if (scope_of(c->m).n && !str_eq(scope_of(c->m), STR(GATEWAY_SCOPE_NAMESPACE)))
        FAIL(c, g->node, FIND_VALUE,
             "the annotation " GATEWAY_SCOPE_ANNOTATION " must be \"" GATEWAY_SCOPE_NAMESPACE "\"");
    gateway_check_responses(c, g);
    for (size_t i = 0; i < g->servers_count; i++) {
        const struct gateway_server *s = &g->servers[i];

        check_gateway_port(c, s);
        if (s->port.name.n && map_put(&port_names, s->port.name, &port_names))
            FAIL(c, check_member(s->port.node, "name"), FIND_VALUE,
                 "another server of this Gateway has a port named \"%.*s\"", STR_ARG(s->port.name));
        if (s->name.n && map_put(&names, s->name, &names))
            WARN(c, check_member(s->node, "name"), "another server of this Gateway is named \"%.*s\"",
                 STR_ARG(s->name));
        check_gateway_tls(c, s);
    }
    map_done(&port_names);
    map_done(&names);
}
