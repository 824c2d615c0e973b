/* Listeners for ServiceEntries that have no address, neither a virtual one nor `addresses`.
 *
 * Only the Host header or the server name says that a connection is for such an entry, so its
 * ports are captured at all addresses, as in Istio. One listener serves all entries of a port, in
 * whatever order they come: HTTP by its route table, TLS by a route for each server name, and other
 * bytes by the first entry whose protocol carries no name. The rest is unknown (unknown.h).
 */
#include "mesh/compile/parts.h"

#include "mesh/kinds/common.h"

struct entry_port {
    const struct service *service;
    struct service_port port;
    struct entry_port *next;
};

/* The entries of one port, by precedence. */
struct port_entries {
    uint16_t number;
    struct entry_port *first, **end;
};

static struct port_entries *entries_of(struct compiler *b, uint16_t number)
{
    const struct str key = {(const char *)&number, sizeof(number)};
    struct port_entries *all = map_get(&b->any_address, key);

    if (all)
        return all;
    all = ARENA_NEW(&b->tmp, struct port_entries);
    *all = (struct port_entries){.number = number, .end = &all->first};
    map_put(&b->any_address, key, all);
    return all;
}

void compile_add_any_address(struct compiler *b, const struct service *s,
                             const struct service_port *port)
{
    struct port_entries *all = entries_of(b, port->number);
    struct entry_port *e = ARENA_NEW(&b->tmp, struct entry_port);

    *e = (struct entry_port){.service = s, .port = *port};
    *all->end = e;
    all->end = &e->next;
}

/* Only connections with the name of an entry wait for its rules. */
static void route_server_names(struct compiler *b, struct listener *l,
                               const struct port_entries *all)
{
    struct tcp_filling pending = {.b = b, .listener = l};

    for (const struct entry_port *e = all->first; e; e = e->next) {
        if (app_is_tls(e->port.protocol) && compile_is_subscribed(b, e->service))
            compile_service_tcp(b, l, e->service, &e->port);
    }
    compile_keep_tcp_routes(&pending);
    for (const struct entry_port *e = all->first; e; e = e->next) {
        if (!app_is_tls(e->port.protocol) || compile_is_subscribed(b, e->service))
            continue;
        compile_add_pending_name(&pending, e->service);
        l->reads_sni = true;
    }
    compile_unknown_tcp(&pending);
    compile_tcp_end(&pending);
}

/* Returns false if every entry of the port is HTTP or TLS. */
static bool route_other_bytes(struct compiler *b, struct listener *l,
                              const struct port_entries *all)
{
    const struct entry_port *e = all->first;

    while (e && (app_protocol_of(e->port.protocol) == APP_HTTP || app_is_tls(e->port.protocol)))
        e = e->next;
    if (!e)
        return false;
    if (l->is_pending)
        return true;
    l->service = arena_str(&l->part.arena, e->service->key);
    l->is_pending = !compile_is_subscribed(b, e->service);
    if (!l->is_pending)
        compile_service_tcp(b, l, e->service, &e->port);
    return true;
}

static bool has_http_service(const struct compiler *b, uint16_t number)
{
    for (size_t i = 0; i < b->seen_count; i++) {
        const struct service *s = b->services[i];

        for (size_t k = 0; k < s->port_count; k++) {
            if (s->ports[k].number == number && scope_sees_port(&b->scope, s, number) &&
                app_protocol_of(common_protocol_at(s->ports[k].protocol, number)) != APP_TCP)
                return true;
        }
    }
    return false;
}

static void fill_listener(struct compiler *b, const struct port_entries *all)
{
    struct listener *l = compile_listener_of_port(b, all->number);
    bool reads_http = false, takes_bytes;

    route_server_names(b, l, all);
    takes_bytes = route_other_bytes(b, l, all);
    for (const struct entry_port *e = all->first; e; e = e->next) {
        reads_http |= app_protocol_of(e->port.protocol) != APP_TCP;
        compile_version(l, e->port.protocol);
    }
    /* Where all destinations are captured, requests also find other services here, or get 502. */
    if (compile_takes_unknown(b) && !reads_http)
        reads_http = takes_bytes ? has_http_service(b, all->number) : l->protocol != APP_TCP;
    l->protocol = reads_http ? APP_SNIFF : APP_TCP;
    if (reads_http)
        return;
    part_unref(l->http);
    l->http = NULL;
}

/* The kernel captures a port for all callers of a host, also for those who do not see its entry. */
static void add_ports_of_others(struct compiler *b)
{
    for (size_t i = 0; i < b->c->service_count; i++) {
        const struct service *s = b->c->services[i];

        for (size_t k = 0; k < s->port_count && service_has_no_address(s); k++)
            (void)entries_of(b, s->ports[k].number); /* made if absent */
    }
}

void compile_any_addresses(struct compiler *b)
{
    const struct map_entry *e;

    if (!b->self->is_uncaptured && !compile_takes_unknown(b))
        add_ports_of_others(b);
    for (size_t i = 0; (e = map_each(&b->any_address, &i));)
        fill_listener(b, e->value);
}
