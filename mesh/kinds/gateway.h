/* networking.istio.io Gateway: the ports that edge proxies open. Fields: mesh/kinds/gateway.c. */
#pragma once

#include "mesh/kinds/tls_settings.h"

struct gateway_port {
    const struct node *node;
    uint32_t number;     /* 1..65535 */
    struct str protocol; /* upper case: "HTTP" */
    struct str name;     /* unique within the Gateway */
};

struct gateway_server {
    const struct node *node;
    struct gateway_port port;
    struct str bind;   /* an IP, or "unix:///path"; empty: all of IPv4 and IPv6 */
    struct str *hosts; /* "[ns/]dnsName", at least one */
    size_t hosts_count;
    struct server_tls *tls; /* NULL: none */
    struct str name;
};

struct gateway {
    const struct node *node;
    struct gateway_server *servers; /* at least one */
    size_t servers_count;
    struct labels selector; /* empty: every gateway */
};

/* With this annotation, a Gateway selects only gateways of its own namespace. */
#define GATEWAY_SCOPE_ANNOTATION "weft/gateway-scope"
#define GATEWAY_SCOPE_NAMESPACE  "namespace"

/* Marks the documents that `weft publish` has written for one site. */
#define SITE_LABEL "weft/site"

/* A name without a dot would mean a service, so documents write the host "wiki" as "wiki.". Return
 * such a host without its dot, and any other as it is. */
static inline struct str gateway_host_name(struct str host)
{
    const struct str label = str_sub(host, 0, host.n - 1);

    return str_ends(host, STR(".")) && !str_has(label, '.') && !str_has(label, '*') ? label : host;
}

bool gateway_is_scoped(const struct object *o);
/* May the Gateway select gateways of that namespace? */
bool gateway_reaches(const struct object *o, struct str ns);
bool gateway_has_auto_passthrough(const struct gateway *g);

extern const struct schema gateway_schema;
void gateway_validate(const struct check *c, const void *spec);
