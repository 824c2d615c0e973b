/* Compile proxyHeaders of the mesh's ProxyConfig. */
#include "mesh/compile/own_headers.h"

#include "mesh/schema/cert_parts.h"

enum client_cert_rule compile_client_cert(enum forward_client_cert f,
                                          enum client_cert_rule otherwise)
{
    switch (f) {
    case FORWARD_UNDEFINED:
        return otherwise;
    case FORWARD_SANITIZE:
        return CLIENT_CERT_DROP;
    case FORWARD_FORWARD_ONLY:
        return CLIENT_CERT_FORWARD;
    case FORWARD_APPEND_FORWARD:
        return CLIENT_CERT_APPEND;
    case FORWARD_SANITIZE_SET:
        return CLIENT_CERT_SET;
    case FORWARD_ALWAYS_FORWARD_ONLY:
        return CLIENT_CERT_KEEP;
    }
    return otherwise;
}

void compile_trusted_proxies(const struct mesh_config *m, struct listener *l)
{
    const struct gateway_topology *t = m && m->proxy ? m->proxy->topology : NULL;

    if (!t || t->trusted_blocks_count == 0)
        return;
    l->trusted_proxies = ARENA_ARRAY(&l->part.arena, t->trusted_blocks_count, struct pattern);
    l->trusted_proxy_count = t->trusted_blocks_count;
    l->trusted_hops = t->trusted_proxies;
    for (size_t i = 0; i < t->trusted_blocks_count; i++) {
        if (cidr_parse(t->trusted_blocks[i], &l->trusted_proxies[i].subnet))
            l->trusted_proxies[i].kind = PATTERN_SUBNET;
    }
}

static bool is_off(const struct proxy_header *h)
{
    return h && h->is_disabled;
}

static unsigned parts_of(const struct client_cert_details *d)
{
    return (d->cert ? CERT_PART_PEM : 0u) | (d->subject ? CERT_PART_SUBJECT : 0u) |
           (d->uri ? CERT_PART_URI : 0u) | (d->dns ? CERT_PART_DNS : 0u);
}

void compile_own_headers(const struct mesh_config *m, struct snapshot *s)
{
    const struct proxy_defaults *proxy = m ? m->proxy : NULL;
    const struct proxy_headers *from = proxy ? proxy->headers : NULL;
    struct own_headers *to = &s->headers;

    to->refuses_http10 = proxy && str_eq(labels_get(&proxy->metadata, STR(META_HTTP10)), STR("0"));
    if (!from)
        return;
    if (is_off(from->server))
        to->server = to->outbound_server = STR_NONE;
    else if (from->server && from->server->value.n > 0)
        to->server = to->outbound_server = arena_str(&s->arena, from->server->value);
    to->no_request_id = is_off(from->request_id);
    to->no_attempt_count = is_off(from->attempt_count);
    to->no_envoy = is_off(from->envoy);
    to->forwarded_host = from->forwarded_host && from->forwarded_host->is_enabled;
    to->forwarded_port = from->forwarded_port && from->forwarded_port->is_enabled;
    to->keeps_case = from->keeps_case;
    to->client_cert = compile_client_cert(from->client_cert, to->client_cert);
    if (from->details)
        to->cert_parts = to->gateway_cert_parts = parts_of(from->details);
}
