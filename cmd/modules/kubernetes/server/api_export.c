/* Exports the services of this mesh as ServiceEntries for a cluster with Istio, whose sidecars
 * reach them through the gateways of this mesh with AUTO_PASSTHROUGH. */
#include "cmd/modules/kubernetes/server/export_routes.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/state/module.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "pki/ca.h"

#define TLS_MODE_LABEL "security.istio.io/tlsMode"

static const char *const api_export_query[] = {"namespace", NULL};

/* The gateways of the mesh's own hosts, and the documents that may select them. */
struct exporter {
    const struct catalog *all;
    struct registered *gateways;
    size_t gateway_count;
    const struct object **documents;
    size_t document_count;
    struct arena *arena;
};

static struct str network_of(const struct registered *r)
{
    return labels_get(&r->service.labels, STR(NETWORK_LABEL));
}

static struct exporter export_of(struct publish *p, struct arena *a)
{
    const struct catalog *all = publish_catalog(p);
    struct exporter x = {.all = all,
                         .documents = ARENA_ARRAY(a, all->object_count + 1, const struct object *),
                         .arena = a};
    size_t count = publish_registered(p, a, &x.gateways);

    for (size_t i = 0; i < count; i++) {
        if (x.gateways[i].service.is_gateway && network_of(&x.gateways[i]).n > 0)
            x.gateways[x.gateway_count++] = x.gateways[i];
    }
    for (size_t i = 0; i < all->object_count; i++) {
        if (all->objects[i]->meta.kind->id == KIND_GATEWAY)
            x.documents[x.document_count++] = all->objects[i];
    }
    return x;
}

static bool is_instance(const struct workload *w)
{
    return w->host_id.n > 0 && w->is_mesh;
}

/* Is it an instance that a gateway of the network dials? An empty network stands for any. */
static bool is_instance_in(const struct workload *w, struct str network)
{
    return is_instance(w) && (network.n == 0 || w->network.n == 0 || str_eq(w->network, network));
}

static bool runs_in(const struct service *s, struct str network)
{
    for (size_t i = 0; i < s->workload_count; i++) {
        if (is_instance_in(s->workloads[i], network))
            return true;
    }
    return false;
}

static bool is_exported_to(const struct service *s, struct str ns)
{
    return s->export_to.n == 0 || str_has_word(s->export_to, STR("*")) ||
           str_has_word(s->export_to, ns) ||
           (str_has_word(s->export_to, STR(".")) && str_eq(s->ns, ns));
}

static bool passes(const struct exporter *x, const struct local_service *gateway, uint16_t port,
                   const struct service *s)
{
    for (size_t i = 0; i < x->document_count; i++) {
        const struct object *o = x->documents[i];
        const struct gateway *g = o->spec;

        if (!gateway_reaches(o, gateway->ns) ||
            !entitlement_selects_gateway(gateway, o->meta.ns, &g->selector))
            continue;
        for (size_t k = 0; k < g->servers_count; k++) {
            if ((port == 0 || g->servers[k].port.number == port) &&
                catalog_passes(o, &g->servers[k], s))
                return true;
        }
    }
    return false;
}

static bool leads_to(const struct exporter *x, const struct network_gateway *g,
                     const struct service *s)
{
    for (size_t i = 0; i < x->gateway_count; i++) {
        const struct registered *r = &x->gateways[i];
        /* otherwise it is a balancer that MeshNetworks names, in front of all of them */
        bool is_registered = g->own_at.family != 0 && addr_same_ip(&g->own_at, &r->address);

        if (str_eq(network_of(r), g->network) && is_exported_to(s, r->service.ns) &&
            runs_in(s, g->network) && passes(x, &r->service, is_registered ? g->own_at.port : 0, s))
            return true;
    }
    return false;
}

/* One that is away or drained is listed only if no other leads to the service. */
static bool is_listed(const struct exporter *x, const struct network_gateway *g,
                      const struct service *s)
{
    for (size_t i = 0; g->is_last_resort && i < x->all->gateway_count; i++) {
        if (!x->all->gateways[i].is_last_resort && leads_to(x, &x->all->gateways[i], s))
            return false;
    }
    return leads_to(x, g, s);
}

/* A gateway routes only mutual TLS. */
static bool takes_mutual_tls(const struct service *s, size_t port)
{
    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];

        if (is_instance(w) && port < w->port_count && !w->ports[port].is_plain &&
            !w->ports[port].is_anothers)
            return true;
    }
    return false;
}

/* Does its exportTo keep it from all gateways? That is its owner's choice, and no problem. */
static bool is_private(const struct exporter *x, const struct service *s)
{
    for (size_t i = 0; i < x->gateway_count; i++) {
        if (is_exported_to(s, x->gateways[i].service.ns))
            return false;
    }
    return x->gateway_count > 0 &&
           (str_eq(str_trim(s->export_to), STR(".")) || str_eq(str_trim(s->export_to), STR("~")));
}

/* Returns NULL if a sidecar can call the service. */
static const char *obstacle(const struct exporter *x, const struct service *s)
{
    bool has_port = false, has_gateway = false;

    for (size_t i = 0; i < s->port_count; i++)
        has_port |= takes_mutual_tls(s, i);
    for (size_t i = 0; i < x->all->gateway_count; i++)
        has_gateway |= leads_to(x, &x->all->gateways[i], s);
    if (!has_port)
        return "a PeerAuthentication disables mutual TLS on all its ports";
    if (x->gateway_count == 0)
        return "no gateway runs on a host with the setting network";
    return has_gateway ? NULL
                       : "no Gateway with AUTO_PASSTHROUGH in its network has it among its hosts";
}

/* ---- an entry ---- */

static struct str port_name(const struct exporter *x, const struct service_port *p)
{
    return p->name.n > 0 ? p->name : arena_printf(x->arena, "port-%u", p->number);
}

static void write_ports(const struct exporter *x, const struct service *s, struct json_writer *w)
{
    json_array(w, "ports");
    for (size_t i = 0; i < s->port_count; i++) {
        if (!takes_mutual_tls(s, i))
            continue;
        json_object(w, NULL);
        json_uint(w, "number", s->ports[i].number);
        json_str(w, "name", port_name(x, &s->ports[i]));
        json_str_if(w, "protocol", common_protocol_at(s->ports[i].protocol, s->ports[i].number));
        json_end(w);
    }
    json_end(w);
}

static void write_identities(const struct service *s, struct json_writer *w)
{
    struct map seen;

    map_init(&seen);
    json_array(w, "subjectAltNames");
    for (size_t i = 0; i < s->workload_count; i++) {
        struct str identity = s->workloads[i]->identity;

        if (!is_instance(s->workloads[i]) || map_get(&seen, identity))
            continue;
        map_put(&seen, identity, w);
        json_str(w, NULL, identity);
    }
    json_end(w);
    map_done(&seen);
}

/* Return the keys of the labels that tell subsets apart, separated by blanks. */
static struct str subset_keys(const struct exporter *x, const struct service *s)
{
    struct concerned rules = catalog_rules_of(x->all, s->fqdn);
    struct str keys = STR("version");

    for (const struct object *o; (o = catalog_next_rule(&rules));) {
        const struct destination_rule *r = o->spec;

        for (size_t i = 0; o->meta.kind->id == KIND_DESTINATION_RULE && i < r->subsets_count; i++) {
            const struct labels *l = &r->subsets[i].labels;

            for (size_t k = 0; k < l->count; k++) {
                if (!str_has_word(keys, l->items[k].key))
                    keys = arena_printf(x->arena, "%.*s %.*s", STR_ARG(keys),
                                        STR_ARG(l->items[k].key));
            }
        }
    }
    return keys;
}

/* Return the workload's values of these labels as one text. */
static struct str values_of(const struct exporter *x, const struct workload *w, struct str keys)
{
    struct str values = STR(""), key;

    while (str_next(&keys, ' ', &key))
        values = arena_printf(x->arena, "%.*s%.*s\n", STR_ARG(values),
                              STR_ARG(labels_get(&w->labels, key)));
    return values;
}

static void write_endpoint(const struct exporter *x, const struct service *s,
                           const struct network_gateway *g, const struct labels *labels,
                           struct str keys, struct json_writer *w)
{
    char text[ADDR_TEXT_MAX];

    json_object(w, NULL);
    json_str(w, "address", g->dns_name.n ? g->dns_name : str_from(addr_format_ip(&g->at, text)));
    json_object(w, "ports");
    for (size_t i = 0; i < s->port_count; i++) {
        if (!takes_mutual_tls(s, i))
            continue;
        json_key(w, port_name(x, &s->ports[i]));
        json_uint(w, NULL, g->at.port);
    }
    json_end(w);
    json_object(w, "labels");
    json_cstr(w, TLS_MODE_LABEL, "istio");
    for (const struct label *l = labels->items; l && l < labels->items + labels->count; l++) {
        if (!str_has_word(keys, l->key) || str_eq(l->key, STR(TLS_MODE_LABEL)))
            continue;
        json_key(w, l->key);
        json_str(w, NULL, l->value);
    }
    json_end(w);
    json_end(w);
}

/* A sidecar calls a subset only if an endpoint has its labels, so the gateway is listed once for
 * each combination of them. */
static void write_endpoints(const struct exporter *x, const struct service *s,
                            const struct network_gateway *g, struct json_writer *w)
{
    const struct str keys = subset_keys(x, s);
    struct map seen;

    map_init(&seen);
    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *one = s->workloads[i];

        if (is_instance_in(one, g->network) && !map_put(&seen, values_of(x, one, keys), w))
            write_endpoint(x, s, g, &one->labels, keys, w);
    }
    map_done(&seen);
}

static void write_entry(const struct exporter *x, const struct service *s, struct json_writer *w)
{
    bool has_names = false;

    json_object(w, NULL);
    json_cstr(w, "apiVersion", "networking.istio.io/v1");
    json_cstr(w, "kind", "ServiceEntry");
    json_object(w, "metadata");
    json_strf(w, "name", EXPORT_PREFIX "%.*s", STR_ARG(s->name));
    json_str(w, "namespace", s->ns);
    json_object(w, "labels");
    json_cstr(w, "app.kubernetes.io/managed-by", "weft");
    json_end(w);
    json_end(w);
    json_object(w, "spec");
    json_strs(w, "hosts", &s->fqdn, 1);
    json_cstr(w, "location", "MESH_INTERNAL");
    write_ports(x, s, w);
    write_identities(s, w);
    json_array(w, "endpoints");
    for (size_t i = 0; i < x->all->gateway_count; i++) {
        if (!is_listed(x, &x->all->gateways[i], s))
            continue;
        write_endpoints(x, s, &x->all->gateways[i], w);
        has_names |= x->all->gateways[i].dns_name.n > 0;
    }
    json_end(w);
    json_cstr(w, "resolution", has_names ? "DNS" : "STATIC");
    json_end(w);
    json_end(w);
}

static void api_export_istio(struct api_call *c)
{
    const struct exporter x = export_of(c->server->publish, &c->arena);
    struct node *problems = node_new(&c->arena, NODE_LIST);
    struct node *routes = node_new(&c->arena, NODE_LIST);
    struct json_writer *w = api_begin(c);
    struct str ns = STR_NONE;
    struct map exported = {0};

    (void)reply_query(c->r, STR("namespace"), &c->arena, &ns); /* none: all */
    json_array(w, "items");
    for (size_t i = 0; i < x.all->service_count; i++) {
        struct service *s = x.all->services[i];
        const char *why;

        if ((ns.n > 0 && !str_eq(ns, s->ns)) || !runs_in(s, STR_NONE) || is_private(&x, s))
            continue;
        why = obstacle(&x, s);
        if (why) {
            const struct str text =
                arena_printf(&c->arena, "%.*s is left out: %s", STR_ARG(s->fqdn), why);

            node_append(problems, node_string(&c->arena, text));
            continue;
        }
        write_entry(&x, s, w);
        map_put(&exported, s->fqdn, s);
    }
    json_end(w);
    export_routes(c, &exported, ns, routes, problems);
    map_done(&exported);
    json_node(w, "routes", routes);
    json_node(w, "problems", problems);
    json_array(w, "caCertificates");
    json_object(w, NULL);
    json_strs(w, "trustDomains", &x.all->trust_domain, 1);
    json_str(w, "pem", ca_roots_pem(c->server->ca));
    json_end(w);
    json_end(w);
    api_end(c, 200);
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/export/istio", ACCESS_VIEW, api_export_istio,
     .summary = "Describe the services and roots for a cluster with Istio", .query = api_export_query},
    {0},
};
/* clang-format on */

const struct server_module kubernetes_server = {
    .routes = routes,
};
