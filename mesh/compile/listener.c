/* Listeners of this host's own traffic: outbound, one for each address and port of every service
 * that is visible; inbound, one for each port that is taken in (ingress.c says which). */
#include "mesh/compile/own_headers.h"
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include <string.h>

#include "mesh/base/concat.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/common.h"
#include "mesh/schema/container_port.h"

static void unref_listener(struct part *p)
{
    struct listener *l = CONTAINER(p, struct listener, part);

    for (size_t i = 0; i < l->extension_count; i++)
        part_unref(l->extensions[i]);
    part_unref(l->http);
    part_unref(l->common);
}

struct listener *compile_new_listener(struct str name, enum listener_kind kind,
                                      enum app_protocol protocol, const struct addr *at)
{
    struct listener *l = part_new(sizeof(struct listener));

    l->part.unref_children = unref_listener;
    l->name = arena_str(&l->part.arena, name);
    l->kind = kind;
    l->protocol = protocol;
    l->at = *at;
    return l;
}

void compile_version(struct listener *l, struct str word)
{
    l->is_http2 |= app_is_http2(word);
    l->is_grpc_web |= app_is_grpc_web(word);
}

void compile_listener_who(struct listener *l, const struct workload_labels *who)
{
    struct arena *a = &l->part.arena;

    l->workload = arena_str(a, who->workload);
    l->workload_ns = arena_str(a, who->ns);
    l->app = arena_str(a, who->app);
    l->version = arena_str(a, who->version);
    l->canonical_service = arena_str(a, who->canonical_service);
    l->canonical_revision = arena_str(a, who->canonical_revision);
    l->network = who->network.n ? arena_str(a, who->network) : STR_NONE;
}

/* ---- outbound ---- */

/* May something else than the service answer there? Not at the addresses that the mesh gives out, nor at others of 240.0.0.0/4,
 * which no network has. */
static bool is_shared(const struct service *s, const struct addr *at)
{
    bool is_reserved = at->family == 4 && at->ip[0] >= 240;

    if (!at->family || s->is_original_dst)
        return true;
    return s->is_external && !is_reserved && !addr_same_ip(at, &s->vip4) && !addr_same_ip(at, &s->vip6);
}

/* A proxy in front of the caller may pass on the Host that it was asked for, so a name that nobody has means whoever was dialled:
 * the service, or the address itself where other sites may be. */
static void route_unknown_hosts(struct compiler *b, const struct service *s, struct listener *l, struct table *t)
{
    if (s->is_named)
        return; /* nobody else is to be looked up */
    if (is_shared(s, &l->at))
        compile_unknown_hosts(b, t);
    else
        l->default_host = arena_lower(&l->part.arena, s->fqdn);
}

static void take_service(struct compiler *b, struct listener *l, const struct service *s, const struct service_port *port)
{
    l->is_pending = !compile_is_subscribed(b, s);
    if (l->is_pending)
        l->service = arena_str(&l->part.arena, s->key);
    else if (l->protocol != APP_HTTP)
        compile_service_tcp(b, l, s, port);
}

struct address_key {
    uint8_t bytes[20];
};

static struct str key_of(const struct addr *at, unsigned bits, struct address_key *k)
{
    *k = (struct address_key){{at->family, (uint8_t)bits, (uint8_t)(at->port >> 8), (uint8_t)at->port}};
    memcpy(k->bytes + 4, at->ip, at->family == 6 ? 16 : 4);
    return (struct str){(const char *)k->bytes, sizeof(k->bytes)};
}

struct listener *compile_outbound_at(const struct compiler *b, const struct addr *at, unsigned bits)
{
    return map_get(&b->outbound, key_of(at, bits, &(struct address_key){0}));
}

void compile_add_outbound(struct compiler *b, struct listener *l)
{
    map_put(&b->outbound, key_of(&l->at, l->block_bits, &(struct address_key){0}), l);
    snapshot_add_listener(b->out, l);
}

/* One address of a service. Its port is what clients address: that of the service, or 80 as its alias. */
struct outbound_place {
    const struct service *service;
    struct service_port port;
    struct addr at;
    unsigned bits;       /* of a block, or 0 */
    struct table *table; /* NULL for TCP */
};

struct kept_listener {
    struct outbound_place place;
    size_t index; /* in the snapshot */
    struct kept_listener *next;
};

static struct listener *make_outbound(struct compiler *b, const struct outbound_place *p, const struct reuse_mark *mark)
{
    const struct service *s = p->service;
    char text[ADDR_TEXT_MAX];
    const struct str name = p->bits ? arena_printf(&b->tmp, "%s/%u_%u", addr_format_ip(&p->at, text), p->bits, p->at.port)
                                    : arena_printf(&b->tmp, "%s_%u", addr_format_ip(&p->at, text), p->at.port);
    struct listener *l = compile_new_listener(name, LISTENER_OUTBOUND, app_protocol_of(p->port.protocol), &p->at);

    reuse_read(b->reuse, FACT_SERVICE, arena_lower(&b->tmp, s->fqdn));
    l->block_bits = p->bits;
    compile_version(l, p->port.protocol);
    l->service = arena_str(&l->part.arena, s->key);
    l->identity = arena_str(&l->part.arena, b->identity);
    compile_listener_who(l, &b->who);
    if (p->table) {
        l->http = part_ref(p->table->made);
        route_unknown_hosts(b, s, l, p->table);
    }
    take_service(b, l, s, &p->port);
    reuse_end(b->reuse, mark, &l->part);
    return l;
}

/* Modules add to all listeners later, and other services to those of many addresses. */
static struct listener *keep_outbound(struct compiler *b, const struct outbound_place *p, struct reuse_mark *mark)
{
    struct inputs *in = &b->inputs;
    struct listener *l;

    inputs_begin(in, "outbound", p->service->key);
    inputs_text(in, key_of(&p->at, p->bits, &(struct address_key){0}));
    inputs_number(in, p->port.number);
    inputs_text(in, p->port.protocol);
    inputs_digest(in, b->who_digest);
    if (b->modules || p->bits || addr_is_any(&p->at))
        inputs_unknown(in);
    l = reuse_find(b->reuse, in, mark);
    if (l && p->table) {
        const struct kept_listener kept = {*p, b->out->listener_count, b->kept};

        b->kept = arena_copy(&b->tmp, &kept, sizeof(kept));
        p->table->former = l->http;
    }
    return l;
}

static void outbound_listener(struct compiler *b, const struct service *s,
                              const struct service_port *port, struct addr at, unsigned bits, uint16_t number,
                              struct table *t)
{
    const struct outbound_place place = {s, *port, addr_with_port(at, number), bits, t};
    struct listener *l = compile_outbound_at(b, &place.at, bits);
    struct reuse_mark mark;

    if (l) { /* two services at one address: the first has it, unless names tell */
        if (l->protocol == APP_TCP && l->reads_sni && !l->is_pending && compile_shares_by_name(l, port))
            take_service(b, l, s, port);
        return;
    }
    l = keep_outbound(b, &place, &mark);
    compile_add_outbound(b, l ? l : make_outbound(b, &place, &mark));
}

static bool is_unchanged(const struct table *t)
{
    const struct route_table *former = t->former;

    return former && former->vhost_count == t->count && former->port == t->made->port &&
           former->has_ports == t->made->has_ports &&
           (t->count == 0 || memcmp(former->vhosts, t->vhosts, t->count * sizeof(struct vhost *)) == 0);
}

/* All listeners of a table must have the same version of it. */
void compile_outbound_end(struct compiler *b)
{
    struct listener **all = b->out->listeners;
    const struct map_entry *e;
    struct reuse_mark mark;

    for (size_t i = 0; (e = map_each(&b->tables, &i));)
        ((struct table *)e->value)->is_unchanged = is_unchanged(e->value);
    for (size_t i = 0; b->kept && i < b->out->listener_count; i++) {
        struct listener *l = all[i];
        const struct table *t = l->http && !l->part.is_sealed ? map_get(&b->tables, l->http->name) : NULL;

        if (t && t->is_unchanged) {
            part_unref(l->http);
            l->http = part_ref(t->former);
        }
    }
    for (const struct kept_listener *k = b->kept; k; k = k->next) {
        struct listener *kept = all[k->index];

        if (k->place.table->is_unchanged)
            continue;
        reuse_begin_again(b->reuse, &kept->part, &mark);
        all[k->index] = make_outbound(b, &k->place, &mark);
        part_unref(kept);
    }
}

/* The port as callers see it: an entry of their Sidecar may say what is spoken there. */
static struct service_port seen_port(const struct compiler *b, const struct service *s, const struct service_port *port)
{
    const struct sidecar_port *p = scope_port(&b->scope, s, port->number);
    struct service_port seen = *port;

    if (p && p->protocol.n)
        seen.protocol = p->protocol;
    seen.protocol = common_protocol_at(seen.protocol, port->number);
    return seen;
}

static void outbound_port(struct compiler *b, const struct service *s, const struct service_port *of,
                          uint16_t number)
{
    struct service_port seen = seen_port(b, s, of);
    const struct service_port *port = &seen;
    struct table *t = NULL;
    struct addr *addresses, any = {.family = 4};
    char text[STR_UINT_MAX];
    size_t n = compile_service_addresses(b, s, &addresses);

    if (!scope_sees_port(&b->scope, s, of->number))
        return;
    if (app_protocol_of(port->protocol) != APP_TCP) {
        t = compile_table_for(b, str_of_uint(number, text));
        t->made->port = number;
        compile_service_vhost(b, s, port, t, number);
    }
    for (size_t i = 0; i < n; i++)
        outbound_listener(b, s, port, addresses[i], 0, number, t);
    for (size_t i = 0; i < s->block_count; i++)
        outbound_listener(b, s, port, s->blocks[i].base, s->blocks[i].bits, number, t);
    if (service_has_no_address(s))
        compile_add_any_address(b, s, port);
    else if (n + s->block_count == 0) /* wildcard hosts, resolution NONE: any address with that port, where capture brings
                                    it here */
        outbound_listener(b, s, port, any, 0, number, t);
    else
        compile_known_by_name(b, s, port, number);
}

static const struct service_port *port_numbered(const struct service *s, uint16_t number)
{
    for (size_t i = 0; i < s->port_count; i++) {
        if (s->ports[i].number == number)
            return &s->ports[i];
    }
    return NULL;
}

/* "http://web/" works although web listens on 8080: the first HTTP port answers on 80 too, if
 * nothing else does. */
static void outbound_alias(struct compiler *b, const struct service *s)
{
    if (port_numbered(s, 80) ||
        (!s->vip4.family && !s->vip6.family && (s->is_external || s->address_count == 0)))
        return;
    for (size_t i = 0; i < s->port_count; i++) {
        if (app_protocol_of(s->ports[i].protocol) == APP_HTTP &&
            scope_sees_port(&b->scope, s, s->ports[i].number)) {
            outbound_port(b, s, &s->ports[i], 80);
            return;
        }
    }
}

void compile_outbound(struct compiler *b)
{
    map_reserve(&b->outbound, 2 * b->c->subscribed.count);
    for (size_t i = 0; i < b->seen_count; i++) {
        if (compile_is_unused(b, b->services[i]))
            compile_unused_by_name(b, b->services[i]);
        for (size_t k = 0; k < b->services[i]->port_count && !compile_is_unused(b, b->services[i]); k++)
            outbound_port(b, b->services[i], &b->services[i]->ports[k],
                          b->services[i]->ports[k].number);
    }
    for (size_t i = 0; i < b->seen_count; i++) {
        if (!compile_is_unused(b, b->services[i]))
            outbound_alias(b, b->services[i]);
    }
    compile_unregistered_hosts(b, compile_table_for(b, STR("80")));
}

/* ---- inbound ---- */

/* No timeout, and nothing is done twice: those are the caller's business. */
static void inbound_table(struct compiler *b, struct listener *l, struct str name, struct str cluster,
                          uint16_t port)
{
    struct table *t = compile_table_for(b, name);
    struct vhost_builder v = compile_vhost_begin(b, arena_printf(&b->tmp, "inbound|http|%u", port));
    struct arena *a = &v.vhost->part.arena;
    struct route *r = compile_new_route(&v);

    v.vhost->domains = ARENA_ARRAY(a, 1, struct str);
    v.vhost->domains[0] = STR("*");
    v.vhost->domain_count = 1;
    r->name = STR("default");
    r->clusters = ARENA_NEW(a, struct weighted_cluster);
    r->clusters[0].cluster = arena_str(a, cluster);
    r->clusters[0].weight = 1;
    r->cluster_count = 1;
    r->weight_total = 1;
    compile_inbound_retry(&r->retry);
    compile_vhost_end(&v, t);
    l->http = part_ref(t->made);
}

/* PERMISSIVE is for the callers that a port had before it was in the mesh. The port that the agent
 * opens for a container had none. */
static enum mtls_mode inbound_mode(const struct compiler *b, const struct inbound *in)
{
    const struct local_service *s = in->service;
    enum mtls_mode mode;

    if (in->tls)
        return MTLS_DISABLE;
    mode = shared_port_mtls_mode(b, s, in->port);
    if (s->successor && catalog_service_mtls(b->documents.items, b->documents.count, b->c->root_namespace,
                                             s->successor, s->successor->port).mode == MTLS_STRICT)
        return MTLS_STRICT;
    return mode == MTLS_PERMISSIVE && container_port_is_chosen(&s->labels, in->port) ? MTLS_STRICT : mode;
}

static void inbound_who(struct compiler *b, struct listener *l, const struct inbound *in)
{
    const struct local_service *s = in->service;
    const struct service *offered = in->offered;
    struct arena *a = &l->part.arena;
    struct workload_labels who;

    l->service = arena_str(a, s->key);
    l->identity = arena_str(a, s->identity);
    l->service_fqdn = offered ? arena_lower(a, offered->fqdn) : arena_str(a, s->fqdn);
    l->service_name = arena_str(a, offered ? offered->name : s->name);
    l->service_ns = arena_str(a, s->ns);
    compile_who_is(&b->tmp, &s->labels, s->name, s->ns, &who);
    compile_listener_who(l, &who);
}

/* Of the port where the application is, or of the one that clients address. */
static struct str inbound_protocol(const struct inbound *in)
{
    return common_protocol_at(common_protocol_at(in->protocol, in->port), in->offered_port ? in->offered_port : in->service->service_port);
}

/* A Sidecar's settings are known only by their addresses. */
void compile_inbound_inputs(struct compiler *b, const char *kind, const struct inbound *in)
{
    struct inputs *all = &b->inputs;

    inputs_begin(all, kind, in->protocol);
    inputs_digest(all, b->documents_digest);
    inputs_number(all, (uint64_t)in->offered_port << 16 | in->port);
    inputs_text(all, key_of(&in->listen, 0, &(struct address_key){0}));
    inputs_text(all, key_of(&in->app, 0, &(struct address_key){0}));
    inputs_text(all, key_of(model_local_address(b->self), 0, &(struct address_key){0}));
    inputs_text(all, in->app_socket);
    inputs_digest(all, in->offered ? in->offered->digest : 1);
    if (in->tls || in->pool || b->modules)
        inputs_unknown(all);
}

/* Returns NULL, or the reason why there is no listener. */
static const char *make_inbound(struct compiler *b, const struct inbound *in, struct str name, struct listener **out)
{
    struct str protocol = inbound_protocol(in);
    struct addr at = in->listen.family ? in->listen : (struct addr){.port = in->port};
    struct listener *l = compile_new_listener(name, LISTENER_INBOUND, app_protocol_of(protocol), &at);
    const char *why;

    compile_trusted_proxies(b->mesh, l);
    why = in->tls ? compile_tls_end(b, &l->part.arena, in->tls, in->service->ns, l->protocol == APP_HTTP, &l->tls) : NULL;
    if (why) {
        part_unref(l);
        return why;
    }
    l->is_bound = in->listen.family != 0;
    compile_version(l, protocol);
    l->cluster = arena_str(&l->part.arena, name);
    l->mtls = inbound_mode(b, in);
    inbound_who(b, l, in);
    compile_limits(b, in->service, l);
    compile_take_common_rules(l, compile_common_rules(b, in->service, l));
    compile_authorizers(b, in->service, l);
    compile_modules_listener(b, in->service, l);
    if (l->protocol != APP_TCP)
        inbound_table(b, l, name, name, in->port);
    if (l->protocol != APP_HTTP) {
        struct tcp_filling t = {.b = b, .listener = l};

        compile_add_plain_tcp_route(&t, STR("default"), name);
        compile_tcp_end(&t);
    }
    *out = l;
    return NULL;
}

const char *compile_inbound_port(struct compiler *b, const struct inbound *in)
{
    char text[STR_UINT_MAX];
    const struct str name = CONCAT(&b->tmp, STR("inbound|"), str_of_uint(in->port, text), STR("||"));
    struct reuse_mark mark;
    struct listener *l;

    if (map_get(&b->listeners, name))
        return "another service of this host has the port already";
    compile_inbound_inputs(b, "inbound listener", in);
    l = reuse_find(b->reuse, &b->inputs, &mark);
    if (!l) {
        const char *why = make_inbound(b, in, name, &l);

        reuse_end(b->reuse, &mark, why ? NULL : &l->part);
        if (why)
            return why;
    }
    map_put(&b->listeners, name, b);
    snapshot_add_listener(b->out, l);
    compile_inbound_cluster(b, in, name);
    return NULL;
}
