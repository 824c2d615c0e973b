/* Extension providers of the MeshConfig, and the services that they name. */
#include "mesh/compile/parts.h"

#include "mesh/compile/compile.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/message_text.h"
#include "mesh/snapshot/export_target.h"

#define EXPORT_MS 10000 /* the default timeout of a call to a collector */

const struct extension_provider *compile_provider(const struct compiler *b, struct str name)
{
    for (size_t i = 0; b->mesh && i < b->mesh->providers_count; i++) {
        if (str_eq(b->mesh->providers[i].name, name))
            return &b->mesh->providers[i];
    }
    return NULL;
}

const struct service *compile_provider_service(struct compiler *b, struct str name)
{
    struct str ns = b->c->root_namespace;

    (void)str_cut(&name, '/', &ns); /* NAMESPACE/HOST, or HOST alone */
    return compile_service_at(b, model_fqdn(&b->tmp, name, ns, b->c->domain));
}

static void fill_headers(struct arena *a, const struct collector_header *from, size_t count,
                         struct export_target *to)
{
    to->headers = ARENA_ARRAY(a, count, struct export_header);
    for (size_t i = 0; i < count; i++)
        to->headers[to->header_count++] =
            (struct export_header){arena_lower(a, from[i].name), arena_str(a, from[i].variable),
                                   arena_str(a, from[i].value)};
}

/* The Content-Type header selects the encoding of OTLP. */
static bool wants_json(const struct export_target *to)
{
    for (size_t i = 0; i < to->header_count; i++) {
        if (str_eq(to->headers[i].name, STR("content-type")) &&
            str_starts(to->headers[i].value, STR("application/json")))
            return true;
    }
    return false;
}

static int64_t timeout_of(int64_t ns)
{
    return MAX(compile_ms_or(ns, EXPORT_MS), 1);
}

/* NULL if the service has no workload, or several. */
static const struct workload *only_workload(const struct catalog *c, const struct service *s)
{
    const struct workload *found = NULL;

    for (size_t i = 0; i < c->workload_count; i++) {
        if (!str_eq(c->workloads[i]->service, s->key) || c->workloads[i]->withdrawn.n)
            continue;
        if (found)
            return NULL;
        found = c->workloads[i];
    }
    return found;
}

static struct str server_of(const struct catalog *c, struct arena *a, const struct service *s,
                            uint32_t number)
{
    const struct workload *w = s->is_external ? only_workload(c, s) : NULL;
    const struct service_port *port = NULL;
    uint32_t target;

    for (size_t i = 0; i < s->port_count; i++) {
        if (s->ports[i].number == number)
            port = &s->ports[i];
    }
    if (!port || !w || !str_eq_nocase(w->dns_name, s->fqdn))
        return STR_NONE;
    target = port->target_port ? port->target_port : number;
    for (size_t i = 0; i < w->port_count; i++) {
        if (str_eq(w->ports[i].name, port->name) && w->ports[i].target_port)
            target = w->ports[i].target_port;
    }
    return arena_printf(a, "%.*s:%u", STR_ARG(s->fqdn), target);
}

bool compile_export_target(struct compiler *b, struct arena *a, struct str provider,
                           const struct collector *from, const struct export_target *usual,
                           struct export_target *to)
{
    const struct service *s = compile_provider_service(b, from->service);
    struct str host;

    if (!s || !message_text_is_safe(from->http ? from->http->path : from->path))
        return false;
    host = arena_lower(a, s->fqdn);
    *to = *usual;
    to->provider = arena_str(a, provider);
    to->cluster = compile_cluster_name(a, (uint16_t)from->port, STR_NONE, host);
    to->authority = arena_printf(a, "%.*s:%u", STR_ARG(host), from->port);
    to->server = server_of(b->c, a, s, from->port);
    if (!compile_is_subscribed(b, s))
        to->pending = arena_str(a, s->key);
    if (from->path.n)
        to->path = arena_str(a, from->path);
    if (from->http) {
        to->protocol = EXPORT_OTLP_HTTP;
        to->path = arena_str(a, from->http->path);
        to->timeout_ms = timeout_of(from->http->timeout_ns);
        fill_headers(a, from->http->headers, from->http->headers_count, to);
        to->is_json = wants_json(to);
    } else if (from->grpc) {
        to->timeout_ms = timeout_of(from->grpc->timeout_ns);
        fill_headers(a, from->grpc->headers, from->grpc->headers_count, to);
    } else {
        to->timeout_ms = to->protocol == EXPORT_ZIPKIN ? timeout_of(from->timeout_ns) : EXPORT_MS;
        fill_headers(a, from->headers, from->headers_count, to);
    }
    return true;
}
