/* Documents and registrations become services and workloads. */
#include "mesh/base/array.h"
#include "mesh/catalog/declared_networks.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/gateway_identities.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/role_holder.h"
#include "mesh/catalog/routed.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/document/decode.h"
#include "mesh/schema/by_address.h"
#include "mesh/schema/identity.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/workload_entry.h"
#include "mesh/snapshot/snapshot.h"

struct catalog_builder {
    const struct catalog_input *in;
    struct catalog *c;
    size_t service_cap, workload_cap;
    struct service **services; /* grows; copied to the arena at the end */
    struct workload **workloads;
    struct str default_export_to; /* of services */
    struct object **peer_policies; /* the PeerAuthentications, which each port of each workload asks */
    size_t peer_policy_count;
    struct map places; /* "IP:PORT NETWORK" of registered workloads, and "IP NETWORK" of their hosts -> the struct registered * */
    struct map registered_ports; /* port_key() of a port that no document defines -> its row */
    struct map first_entries; /* service key -> the oldest ServiceEntry of it, a struct object * */
};

/* ---- services ---- */

static struct str port_key(struct catalog_builder *b, const struct service *s, uint16_t number)
{
    return arena_printf(&b->c->arena, "%.*s:%u", STR_ARG(s->key), number);
}

static void add_port(struct arena *a, struct service *s, struct service_port port)
{
    struct service_port *ports;

    for (size_t i = 0; i < s->port_count; i++) {
        if (s->ports[i].number == port.number)
            return; /* first definition of a number stays */
    }
    port.name = arena_str(a, port.name);
    for (size_t i = 0; i < s->port_count; i++) { /* endpoints find their port by this name */
        if (str_eq(s->ports[i].name, port.name))
            port.name = arena_printf(a, "%.*s-%u", STR_ARG(port.name), port.number);
    }
    ports = ARENA_ARRAY(a, s->port_count + 1, struct service_port);
    for (size_t i = 0; i < s->port_count; i++)
        ports[i] = s->ports[i];
    port.protocol = arena_str(a, port.protocol);
    ports[s->port_count] = port;
    s->ports = ports;
    s->port_count++;
}

/* The service of that host name in that namespace, made if there is none yet. */
static struct service *service_for(struct catalog_builder *b, struct str ns, struct str name, struct str fqdn)
{
    struct arena *a = &b->c->arena;
    struct str key = model_service_key(a, ns, fqdn);
    struct service *s = map_get(&b->c->by_service, key);

    if (s)
        return s;
    s = ARENA_NEW(a, struct service);
    s->key = key;
    s->ns = arena_str(a, ns);
    s->name = arena_str(a, name);
    s->fqdn = arena_str(a, fqdn);
    s->export_to = b->default_export_to;
    ARRAY_PUSH(b->services, b->c->service_count, b->service_cap, s);
    map_put(&b->c->by_service, key, s);
    return s;
}

static struct workload *add_workload(struct catalog_builder *b, struct str service)
{
    struct workload *w = ARENA_NEW(&b->c->arena, struct workload);

    w->service = service;
    w->weight = 1;
    ARRAY_PUSH(b->workloads, b->c->workload_count, b->workload_cap, w);
    return w;
}

static void copy_labels(struct arena *a, const struct labels *from, struct labels *to)
{
    to->items = ARENA_ARRAY(a, from->count + 1, struct label);
    to->count = from->count;
    for (size_t i = 0; i < from->count; i++)
        to->items[i] =
            (struct label){arena_str(a, from->items[i].key), arena_str(a, from->items[i].value)};
}

static struct str upper(struct arena *a, struct str s)
{
    struct buf b;
    struct str out;

    buf_init(&b, 256);
    for (size_t i = 0; i < s.n; i++)
        buf_addc(&b, (char)(s.p[i] >= 'a' && s.p[i] <= 'z' ? s.p[i] - 32 : s.p[i]));
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

static struct str service_identity(struct catalog_builder *b, struct str ns, struct str account)
{
    struct buf text;
    struct str out;

    buf_init(&text, 4096);
    identity_service(&text, b->in->trust_domain, ns, account);
    out = arena_str(&b->c->arena, buf_str(&text));
    buf_done(&text);
    return out;
}

/* Of the host's network: the same address may be another host's elsewhere. */
static struct str place(struct catalog_builder *b, const struct registered *r, const struct addr *address, uint16_t port)
{
    char text[ADDR_TEXT_MAX];
    struct addr at = *address;

    at.port = port;
    return arena_printf(&b->c->arena, "%s %.*s", addr_format(&at, text), STR_ARG(labels_get(&r->service.labels, STR(NETWORK_LABEL))));
}

static void find_places(struct catalog_builder *b)
{
    for (size_t i = 0; i < b->in->registered_count; i++) {
        const struct registered *r = &b->in->registered[i];

        map_put(&b->places, place(b, r, &r->address, 0), (void *)(uintptr_t)r);
        if (!r->service.is_gateway)
            map_put(&b->places, place(b, r, &r->address, r->service.port), (void *)(uintptr_t)r);
    }
}

/* What its PeerAuthentication takes there. */
static int mode_of(struct catalog_builder *b, const struct workload *w, uint16_t port)
{
    return catalog_mtls_mode(b->peer_policies, b->peer_policy_count, b->in->root_namespace, w->ns, &w->labels, port);
}

static void find_peer_policies(struct catalog_builder *b)
{
    for (size_t i = 0; i < b->in->object_count; i++)
        b->peer_policy_count += b->in->objects[i]->meta.kind->id == KIND_PEER_AUTHENTICATION;
    b->peer_policies = ARENA_ARRAY(&b->c->arena, b->peer_policy_count + 1, struct object *);
    b->peer_policy_count = 0;
    for (size_t i = 0; i < b->in->object_count; i++) {
        if (b->in->objects[i]->meta.kind->id == KIND_PEER_AUTHENTICATION)
            b->peer_policies[b->peer_policy_count++] = b->in->objects[i];
    }
}

/* A host cannot claim what is the first address of another one. */
static void copy_other_addresses(struct catalog_builder *b, const struct registered *r, struct workload *w)
{
    const struct local_service *s = &r->service;

    w->other_addresses = ARENA_ARRAY(&b->c->arena, s->other_address_count + 1, struct addr);
    for (size_t i = 0; i < s->other_address_count; i++) {
        const struct registered *owner = map_get(&b->places, place(b, r, &s->other_addresses[i], 0));

        if (!owner || str_eq(owner->host_id, r->host_id))
            w->other_addresses[w->other_address_count++] = s->other_addresses[i];
    }
}

static bool opens(const struct catalog_builder *b, const struct registered *r, uint16_t port)
{
    for (size_t i = 0; i < b->c->object_count; i++) {
        const struct gateway *g = b->c->objects[i]->spec;

        if (b->c->objects[i]->meta.kind->id != KIND_GATEWAY ||
            !gateway_reaches(b->c->objects[i], r->service.ns) ||
            !entitlement_selects_gateway(&r->service, b->c->objects[i]->meta.ns, &g->selector))
            continue;
        for (size_t k = 0; k < g->servers_count; k++) {
            if (g->servers[k].port.number == port)
                return true;
        }
    }
    return false;
}

/* Where the workload has that port of a service; 0: nowhere. A gateway listens where its Gateways say, whatever targetPort is: in
 * Kubernetes that tells the two apart. */
static uint16_t port_at(struct catalog_builder *b, const struct registered *r, const struct service_port *p)
{
    uint16_t target = model_target(&r->service, p->number, p->target_port);

    if (!r->service.is_gateway)
        return target != r->service.port && map_get(&b->places, place(b, r, &r->address, target)) ? 0 : target;
    return opens(b, r, p->number) ? p->number : opens(b, r, target) ? target : 0;
}

/* While the port of a service is changed host by host, each host has only one of the two. */
static bool lacks_port(struct catalog_builder *b, const struct service *s,
                       const struct local_service *svc, const struct service_port *p)
{
    return !svc->is_gateway && str_eq(svc->name, s->name) &&
           model_target(svc, p->number, p->target_port) != svc->port &&
           map_get(&b->registered_ports, port_key(b, s, p->number));
}

/* A registered workload as an endpoint of `service`, with the ports under the names the service
 * gives them. */
static void add_registered(struct catalog_builder *b, const struct service *s, const struct registered *r)
{
    struct arena *a = &b->c->arena;
    struct workload *w = add_workload(b, s->key);
    const struct local_service *svc = &r->service;

    w->name = arena_str(a, svc->name);
    w->ns = arena_str(a, svc->ns);
    w->account = arena_str(a, svc->account);
    if (!svc->is_gateway) /* which is dialled also from its own host */
        w->host_id = arena_str(a, r->host_id);
    w->host = arena_str(a, r->host);
    w->address = r->address;
    w->identity = service_identity(b, svc->ns, svc->account);
    w->is_mesh = !svc->is_gateway; /* there the Gateway says which TLS it wants */
    w->is_member = svc->is_member;
    copy_other_addresses(b, r, w);
    w->is_last_resort = r->is_last_resort || svc->is_deploying;
    w->is_deploying = svc->is_deploying && !r->is_last_resort;
    w->marked_until_ms = r->marked_until_ms;
    w->role_term = r->role_term;
    w->registered_port = svc->port;
    w->withdrawn = arena_str(a, svc->withdrawn);
    w->instance = arena_str(a, svc->instance);
    if (str_eq(svc->name, s->name))
        w->consul = arena_str(a, svc->consul);
    /* its agent knows no other name of it */
    if (svc->is_refusing && !svc->is_gateway && str_eq(svc->name, s->name))
        w->refusing_port = svc->port;
    w->weight = r->weight ? r->weight : 1;
    w->locality = arena_str(a, r->locality);
    copy_labels(a, &svc->labels, &w->labels);
    w->network = labels_get(&w->labels, STR(NETWORK_LABEL));
    w->ports = ARENA_ARRAY(a, s->port_count + 1, struct service_port);
    for (size_t i = 0; i < s->port_count; i++) {
        uint16_t own = lacks_port(b, s, svc, &s->ports[i]) ? 0 : port_at(b, r, &s->ports[i]);
        uint16_t target = own ? own : model_target(svc, s->ports[i].number, s->ports[i].target_port);
        int mode = catalog_service_mtls(b->peer_policies, b->peer_policy_count, b->in->root_namespace, svc, target).mode;

        w->ports[w->port_count++] = (struct service_port){.name = s->ports[i].name,
                                                          .target_port = target,
                                                          .protocol = s->ports[i].protocol,
                                                          .is_plain = mode == MTLS_DISABLE,
                                                          .is_strict = mode == MTLS_STRICT,
                                                          .is_anothers = own == 0};
    }
}

static struct service *service_of(struct catalog_builder *b, const struct local_service *svc)
{
    struct str fqdn = model_fqdn(&b->c->arena, svc->name, svc->ns, b->in->domain);

    return service_for(b, svc->ns, svc->name, fqdn);
}

/* Take the name of a cookie or header from a label. A document's replaces the registrations', of
 * which the first in alphabetical order counts. Istio allows ":PATH" after a cookie's name. */
static void take_session_name(struct arena *a, struct str value, bool is_of_document, struct str *to)
{
    struct str name = value;
    struct err ignored;

    (void)str_cut(&value, ':', &name); /* most have none */
    if (name.n > 0 && common_check_token(name, &ignored) == 0 &&
        (is_of_document || to->n == 0 || str_cmp(name, *to) < 0))
        *to = arena_str(a, name);
}

static void take_session_labels(struct arena *a, const struct labels *l, bool is_of_document, struct service *s)
{
    take_session_name(a, labels_get(l, STR(SESSION_COOKIE_LABEL)), is_of_document, &s->session_cookie);
    take_session_name(a, labels_get(l, STR(SESSION_HEADER_LABEL)), is_of_document, &s->session_header);
}

/* Hosts may declare different protocols. Callers use that of the registered name. */
static void registered_port(struct catalog_builder *b, const struct local_service *svc)
{
    struct arena *a = &b->c->arena;
    const struct local_service *named;
    struct service *s;
    struct str key;

    if (svc->is_gateway)
        return;
    s = service_of(b, svc);
    s->yields_name |= svc->yields_name;
    take_session_labels(a, &svc->labels, false, s);
    key = port_key(b, s, svc->service_port);
    named = map_get(&b->registered_ports, key);
    if (!named) {
        named = svc;
        map_put(&b->registered_ports, key, (void *)(uintptr_t)svc);
    }
    add_port(a, s,
             (struct service_port){.number = svc->service_port,
                                   .target_port = svc->port,
                                   .name = named->protocol.n ? named->protocol : STR("default"),
                                   .protocol = upper(a, named->protocol)});
}

static void registered_ports(struct catalog_builder *b)
{
    for (size_t i = 0; i < b->in->known_count; i++) {
        const struct local_service *svc = &b->in->known[i];

        if (!svc->is_gateway)
            map_put(&b->registered_ports, port_key(b, service_of(b, svc), svc->service_port),
                    (void *)(uintptr_t)svc);
    }
    for (size_t i = 0; i < b->in->registered_count; i++)
        registered_port(b, &b->in->registered[i].service);
    for (size_t i = 0; i < b->in->known_count; i++)
        registered_port(b, &b->in->known[i]);
}

static void add_listed(struct catalog_builder *b, const struct registered *r)
{
    struct arena *a = &b->c->arena;
    struct service *s = service_of(b, &r->service);
    struct workload *w = ARENA_NEW(a, struct workload);

    *w = (struct workload){.host = arena_str(a, r->host),
                           .address = r->address,
                           .is_last_resort = r->is_last_resort,
                           .withdrawn = arena_str(a, r->service.withdrawn),
                           .consul = arena_str(a, r->service.consul),
                           .next = s->listed};
    s->listed = w;
    s->yields_name |= r->service.yields_name;
}

static void registered_endpoints(struct catalog_builder *b)
{
    for (size_t i = 0; i < b->in->registered_count; i++) {
        const struct local_service *svc = &b->in->registered[i].service;

        if (!svc->is_gateway)
            add_registered(b, service_of(b, svc), &b->in->registered[i]);
        else if (model_is_only_listed(svc))
            add_listed(b, &b->in->registered[i]);
    }
}

/* Registered workloads of the namespace with these labels, but for those that serve `s` by their
 * name anyway. */
static void add_matching(struct catalog_builder *b, const struct service *s, const struct labels *want)
{
    for (size_t i = 0; i < b->in->registered_count; i++) {
        const struct registered *r = &b->in->registered[i];

        if (str_eq(r->service.ns, s->ns) && !model_is_only_listed(&r->service) &&
            entitlement_selects(&r->service, s->ns, want) &&
            (r->service.is_gateway || service_of(b, &r->service) != s))
            add_registered(b, s, r);
    }
}

static struct service *service_of_document(struct catalog_builder *b, const struct object *o)
{
    struct str fqdn = model_fqdn(&b->c->arena, o->meta.name, o->meta.ns, b->in->domain);

    return service_for(b, o->meta.ns, o->meta.name, fqdn);
}

/* "a, b" of the annotation, as "a b". */
static struct str exports_of(struct arena *a, const struct object *o)
{
    struct str rest = labels_get(&o->meta.annotations, STR(EXPORT_TO_ANNOTATION)), item, out;
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    while (str_next(&rest, ',', &item))
        buf_printf(&b, "%s%.*s", b.n ? " " : "", STR_ARG(str_trim(item)));
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

static void service_ports(struct catalog_builder *b, const struct object *o)
{
    const struct service_document *d = o->spec;
    struct arena *a = &b->c->arena;
    struct service *s = service_of_document(b, o);
    struct addr ip;

    if (labels_get(&o->meta.annotations, STR(EXPORT_TO_ANNOTATION)).n)
        s->export_to = exports_of(a, o);
    take_session_labels(a, &o->meta.labels, true, s);
    s->routes_by_address = str_eq(labels_get(&o->meta.annotations, STR(BY_ADDRESS_ANNOTATION)), STR(BY_ADDRESS_ROUTED));
    s->monitors = arena_str(a, labels_get(&o->meta.annotations, STR(MONITORS_ANNOTATION)));
    for (size_t i = 0; i < d->ports_count; i++) {
        const struct service_document_port *p = &d->ports[i];

        map_del(&b->registered_ports, port_key(b, s, (uint16_t)p->port));
        add_port(a, s,
                 (struct service_port){.number = (uint16_t)p->port,
                                       .target_port = (uint16_t)p->target_port,
                                       .name = p->name,
                                       .protocol = p->protocol});
    }
    if (addr_parse_ip(d->cluster_ip, &ip)) {
        s->addresses = ARENA_ARRAY(a, 1, struct addr);
        s->addresses[0] = ip;
        s->address_count = 1;
    }
}

static struct str join(struct arena *a, const struct str *items, size_t count)
{
    struct buf b;
    struct str out;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    for (size_t i = 0; i < count; i++) {
        if (i)
            buf_addc(&b, ' ');
        buf_add(&b, items[i]);
    }
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

/* The port of a workload of `e`. Entries for one host may give a port different names and targets, or lack it. */
static struct service_port entry_port(struct catalog_builder *b, const struct service *s, const struct service_entry *e,
                                      const struct workload_entry *we, const struct service_port *port)
{
    struct service_port out = {.name = port->name, .target_port = port->target_port, .protocol = port->protocol,
                               .is_anothers = e->ports_count > 0};
    struct str name = port->name;

    for (size_t i = 0; i < e->ports_count; i++) {
        if (e->ports[i].number != port->number)
            continue;
        out.is_anothers = false;
        name = e->ports[i].name;
        if (e->ports[i].target_port)
            out.target_port = (uint16_t)e->ports[i].target_port;
        else if (map_get(&b->first_entries, s->key))
            out.target_port = port->number;
    }
    for (size_t i = 0; i < we->ports_count; i++) {
        if (str_eq(we->ports[i].key, name) || str_eq(we->ports[i].key, port->name))
            out.target_port = (uint16_t)we->ports[i].value;
    }
    return out;
}

static void add_entry(struct catalog_builder *b, const struct service *s, const struct service_entry *e,
                      struct str ns, struct str name, const struct workload_entry *we,
                      const struct labels *labels)
{
    struct arena *a = &b->c->arena;
    struct workload *w;
    struct str path = check_is_unix(we->address) ? str_sub(we->address, sizeof("unix://") - 1, we->address.n) : STR_NONE;
    struct addr ip = path.n ? addr_of_socket(path) : (struct addr){0};
    struct str network = we->network.n ? we->network : labels_get(labels, STR(NETWORK_LABEL));

    if (!path.n && !addr_parse_ip(we->address, &ip) && !(we->address.n ? service_entry_asks_dns(e) : network.n > 0))
        return;
    if (network.n == 0 && e->location == LOCATION_MESH_INTERNAL)
        network = declared_network_at(b->c, &ip);
    w = add_workload(b, s->key);
    w->network = arena_str(a, network);
    w->name = arena_str(a, name);
    w->ns = arena_str(a, ns);
    w->account = arena_str(a, we->service_account);
    w->address = ip;
    w->socket = arena_str(a, path);
    if (!ip.family)
        w->dns_name = arena_str(a, we->address);
    w->uses_first_address = !ip.family && e->resolution == RESOLUTION_DNS_ROUND_ROBIN;
    w->locality = arena_str(a, we->locality);
    w->weight = we->weight ? we->weight : 1;
    copy_labels(a, labels, &w->labels);
    if (e->location == LOCATION_MESH_INTERNAL && we->service_account.n)
        w->identity = service_identity(b, ns, we->service_account);
    w->is_mesh = e->location == LOCATION_MESH_INTERNAL && workload_entry_has_proxy(we);
    w->ports = ARENA_ARRAY(a, s->port_count + 1, struct service_port);
    for (size_t i = 0; i < s->port_count; i++) {
        struct service_port port = entry_port(b, s, e, we, &s->ports[i]);

        port.is_plain = mode_of(b, w, port.target_port) == MTLS_DISABLE;
        w->ports[w->port_count++] = port;
    }
}

/* Endpoints by selector: WorkloadEntries and registered workloads of the namespace. */
static void add_selected(struct catalog_builder *b, const struct service *s, const struct service_entry *e,
                         struct str ns, const struct labels *want)
{
    for (size_t i = 0; i < b->in->object_count; i++) {
        const struct object *o = b->in->objects[i];
        const struct workload_entry *we = o->spec;

        if (o->meta.kind->id == KIND_WORKLOAD_ENTRY && str_eq(o->meta.ns, ns) &&
            labels_match(&we->labels, want))
            add_entry(b, s, e, ns, o->meta.name, we, &we->labels);
    }
    add_matching(b, s, want);
}

/* Its WorkloadEntries are those of a ServiceEntry in the mesh. */
static void service_endpoints(struct catalog_builder *b, const struct object *o)
{
    static const struct service_entry in_mesh = {.location = LOCATION_MESH_INTERNAL, .resolution = RESOLUTION_STATIC};
    const struct service_document *d = o->spec;

    if (d->selector.count)
        add_selected(b, service_of_document(b, o), &in_mesh, o->meta.ns, &d->selector);
}

/* What the first ServiceEntry of a host says of the service as a whole. */
static void describe(struct catalog_builder *b, struct service *s, const struct object *o)
{
    const struct service_entry *e = o->spec;
    struct arena *a = &b->c->arena;
    int64_t since_s = o->meta.created_ms / 1000;

    s->is_external = e->location == LOCATION_MESH_EXTERNAL;
    s->is_original_dst = e->resolution == RESOLUTION_NONE;
    s->is_named = e->resolution == RESOLUTION_DYNAMIC_DNS;
    s->sans = join(a, e->subject_alt_names, e->subject_alt_names_count);
    take_session_labels(a, &o->meta.labels, true, s);
    if (e->export_to_count)
        s->export_to = join(a, e->export_to, e->export_to_count);
    s->since_s = since_s > 0 ? since_s : 1;
    s->addresses = ARENA_ARRAY(a, e->addresses_count + 1, struct addr);
    s->blocks = ARENA_ARRAY(a, e->addresses_count + 1, struct cidr);
    for (size_t i = 0; i < e->addresses_count; i++) {
        struct cidr one;

        if (!cidr_parse(e->addresses[i], &one))
            continue; /* it was checked */
        if (one.bits == (one.base.family == 4 ? 32 : 128))
            s->addresses[s->address_count++] = one.base;
        else
            s->blocks[s->block_count++] = one;
    }
}

/* The service of a host of this entry, described by it if it is the first; NULL if the entry has no
 * part in it, because an older one of its namespace says otherwise. */
static struct service *service_of_entry(struct catalog_builder *b, struct object *o, struct str host)
{
    struct service *s = map_get(&b->c->by_service, model_service_key(&b->c->arena, o->meta.ns, host));
    const struct object *first = s ? map_get(&b->first_entries, s->key) : NULL;

    if (!s) {
        s = service_for(b, o->meta.ns, host, host);
        describe(b, s, o);
        map_put(&b->first_entries, s->key, o);
        return s;
    }
    if (first)
        return service_entries_agree(first, o) ? s : NULL;
    return service_entry_adds(o->spec) ? s : NULL; /* registered, or a Service */
}

static void entry_ports(struct catalog_builder *b, struct object *o)
{
    const struct service_entry *e = o->spec;

    for (size_t h = 0; h < e->hosts_count; h++) {
        struct service *s = service_of_entry(b, o, e->hosts[h]);

        for (size_t i = 0; s && i < e->ports_count; i++) {
            map_del(&b->registered_ports, port_key(b, s, (uint16_t)e->ports[i].number));
            add_port(&b->c->arena, s,
                     (struct service_port){.number = (uint16_t)e->ports[i].number,
                                           .target_port = (uint16_t)e->ports[i].target_port,
                                           .name = e->ports[i].name,
                                           .protocol = e->ports[i].protocol});
        }
    }
}

/* An entry that adds to a service of the mesh keeps its own exportTo for the workloads from `first` on. */
static void keep_private(struct catalog_builder *b, const struct service *s, const struct service_entry *e, size_t first)
{
    struct str export_to = join(&b->c->arena, e->export_to, e->export_to_count);

    if (s->since_s || str_eq(export_to, STR("*")) || str_eq(export_to, s->export_to))
        return;
    for (size_t i = first; i < b->c->workload_count; i++)
        b->workloads[i]->export_to = export_to;
}

static void entry_endpoints(struct catalog_builder *b, struct object *o)
{
    const struct service_entry *e = o->spec;
    struct arena *a = &b->c->arena;

    for (size_t h = 0; h < e->hosts_count; h++) {
        const struct service *s = service_of_entry(b, o, e->hosts[h]);
        size_t first = b->c->workload_count;

        if (!s)
            continue;
        for (size_t i = 0; i < e->endpoints_count; i++) {
            struct str name = arena_printf(a, "%.*s-%zu", STR_ARG(o->meta.name), i);

            add_entry(b, s, e, o->meta.ns, name, &e->endpoints[i], &e->endpoints[i].labels);
        }
        if (e->workload_selector)
            add_selected(b, s, e, o->meta.ns, &e->workload_selector->labels);
        else if (e->endpoints_count == 0 && service_entry_asks_dns(e))
            add_entry(b, s, e, o->meta.ns, o->meta.name, &(struct workload_entry){.address = e->hosts[h]}, &(struct labels){0});
        keep_private(b, s, e, first);
    }
}

static void give_addresses(struct catalog_builder *b)
{
    for (size_t i = 0; i < b->c->service_count; i++) {
        struct service *s = b->services[i];

        /* Wildcards and services with addresses of their own need none; resolution NONE dials what
         * was addressed. With DYNAMIC_DNS the agent looks the names up in place of the callers. */
        if (s->address_count + s->block_count == 0 && !service_has_no_address(s))
            b->in->vip(b->in->vip_arg, s->ns, s->fqdn, &s->vip4, &s->vip6);
    }
}

/* Once for all who see the service. */
static void tell_members(struct catalog *c, struct service *s)
{
    struct buf b;

    if (s->is_external || service_is_only_listed(s))
        return;
    buf_init(&b, LIMIT_RESOURCE_BYTES);
    catalog_write_members(s, &b);
    s->members = b.failed ? STR("{}") : arena_str(&c->arena, buf_str(&b));
    buf_done(&b);
}

void catalog_build(const struct catalog_input *in, struct catalog *c)
{
    struct catalog_builder b = {.in = in, .c = c};
    struct arena *a = &c->arena;
    const struct mesh_config *mesh;

    c->revision = in->revision;
    c->epoch = arena_str(a, in->epoch);
    c->trust_domain = arena_str(a, in->trust_domain);
    c->domain = arena_str(a, in->domain);
    c->root_namespace = arena_str(a, in->root_namespace);
    catalog_set_objects(c, in->objects, in->object_count);
    map_init(&b.first_entries);
    map_init(&b.places);
    map_init(&b.registered_ports);
    b.in = in = declared_networks_place(c, in);
    mesh = catalog_mesh_config(c);
    if (mesh)
        b.default_export_to = join(a, mesh->service_export_to, mesh->service_export_to_count);
    find_peer_policies(&b);
    registered_ports(&b);
    for (size_t i = 0; i < c->object_count; i++) {
        if (c->objects[i]->meta.kind->id == KIND_SERVICE)
            service_ports(&b, c->objects[i]);
    }
    for (size_t i = 0; i < c->object_count; i++) { /* what the mesh runs itself goes first */
        if (c->objects[i]->meta.kind->id == KIND_SERVICE_ENTRY)
            entry_ports(&b, c->objects[i]);
    }
    find_places(&b);
    registered_endpoints(&b); /* once every service has all its ports */
    for (size_t i = 0; i < c->object_count; i++) {
        if (c->objects[i]->meta.kind->id == KIND_SERVICE)
            service_endpoints(&b, c->objects[i]);
        else if (c->objects[i]->meta.kind->id == KIND_SERVICE_ENTRY)
            entry_endpoints(&b, c->objects[i]);
    }
    give_addresses(&b);
    c->services = ARENA_ARRAY(a, c->service_count + 1, struct service *);
    for (size_t i = 0; i < c->service_count; i++)
        c->services[i] = b.services[i];
    c->workloads = ARENA_ARRAY(a, c->workload_count + 1, struct workload *);
    for (size_t i = 0; i < c->workload_count; i++)
        c->workloads[i] = b.workloads[i];
    mem_free(b.services);
    mem_free(b.workloads);
    map_done(&b.first_entries);
    map_done(&b.places);
    map_done(&b.registered_ports);
    catalog_index(c);
    for (size_t i = 0; i < c->service_count; i++) {
        struct service *s = c->services[i];
        const struct object *o = s->routes_by_address ? catalog_object(c, KIND_SERVICE, s->ns, s->name) : NULL;

        role_holder_choose(s);
        if (o)
            routed_find_addresses(s, o->spec, a);
    }
    c->gateway_identities = gateway_identities_list(in, GATEWAY_OF_MESH, a);
    c->namespace_gateways = gateway_identities_list(in, GATEWAY_OF_NAMESPACE, a);
    catalog_find_gateways(c, in);
    declared_networks_add_gateways(c, in);
    catalog_mark_refusing_gateways(c, in);
    for (size_t i = 0; i < c->service_count; i++)
        tell_members(c, c->services[i]);
}
