/* Connections to a real address that are served by their first request, or as calls to a service.
 *
 * The port of a ServiceEntry without an address is captured for all destinations. A connection
 * there whose Host no document names is relayed as bytes, so that it is not changed.
 *
 * With a search domain or an entry in /etc/hosts, "web" resolves to the machine web although the
 * mesh has a service web. The call then arrives as one to a host's own address, to which no rules
 * apply. If its Host header names the service, it is served as a call to the virtual address. A
 * request for the machine's full name or address still goes to the machine, unless the service
 * routes calls by address (mesh/schema/by_address.h). Then all calls but scrapes go to the virtual
 * address.
 */
#include "proxy/downstream/conn_parts.h"

#include <stdio.h>

#include "mesh/schema/by_address.h"
#include "mesh/schema/identity.h"
#include "mesh/snapshot/directory.h"
#include "proxy/upstream/balance/pick.h"
#include "proxy/upstream/predial.h"
#include "proxy/wire/http1_unusual.h"

/* Find the virtual address of the mesh service `name`, if it may speak HTTP at `port`. */
static bool find_service(const struct snapshot *s, struct str name, uint16_t port, struct addr *out)
{
    struct directory_entry service;
    const struct listener *l;

    if (!directory_find(s->directory, name, &service) || service.is_external)
        return false;
    *out = service.ip4.family ? service.ip4 : service.ip6;
    out->port = port;
    if (service.is_awaited)
        return directory_awaited_host(s->directory, name, port).n > 0;
    l = snapshot_outbound(s, out);
    return l && l->http && str_eq(l->service, service.key);
}

bool conn_may_name_service(const struct conn *c)
{
    const struct snapshot *s = c->snap->root;
    const struct listener *l = c->client.info.listener;
    const struct addr *to = &c->client.info.original;
    const struct cluster *members;
    struct endpoint member;
    struct identity id;
    struct addr ignored;
    struct err err;
    char name[256];

    if (l->kind != LISTENER_OUTBOUND || addr_is_virtual(to) || l != snapshot_members(s) ||
        c->client.is_to_alias)
        return false;
    members = snapshot_cluster(s, l->tcp[0].clusters[0].cluster);
    if (!pick_find_dialled(c->client.worker, members, to, &member) ||
        identity_parse(member.identity, &id, &err))
        return false;
    (void)snprintf(name, sizeof(name), "%.*s.%.*s", STR_ARG(id.account), STR_ARG(id.ns));
    return find_service(s, str_from(name), to->port, &ignored);
}

static void replace_destination(struct conn *c, const struct addr *service)
{
    struct connection_info *i = &c->client.info;

    predial_discard(c->client.worker, &i->remote, &i->original);
    i->dialled = i->original;
    i->original = *service;
}

bool conn_take_named_service(struct conn *c, struct str head)
{
    struct addr service;

    if (!find_service(c->snap->root, http_host_name(http1_find_host(head)),
                      c->client.info.original.port, &service))
        return false;
    replace_destination(c, &service);
    return true;
}

const struct address_route *conn_address_route(const struct conn *c)
{
    return listener_address_route(c->client.info.listener, &c->client.info.original);
}

/* The called agent ends the connection after it, so that no other request follows. */
static bool is_scrape(struct str head)
{
    return http1_find_header(head, STR(SCRAPE_HEADER)).n > 0 && by_address_is_for_metrics(head) &&
           http1_find_header(head, STR("upgrade")).n == 0;
}

bool conn_take_address_route(struct conn *c, struct str head)
{
    const struct address_route *r = conn_address_route(c);
    struct connection_info *i = &c->client.info;

    if (!r || i->dialled.family || is_scrape(head))
        return false;
    routed_dials_note(
        &c->client.worker->proxy->routed_dials,
        &(struct routed_dial){r->at, r->service, r->to.port, loop_wall_ms(c->client.worker->loop)});
    replace_destination(c, &r->to);
    i->is_routed = true;
    i->container = (struct addr){0};
    c->client.is_to_alias = false;
    return true;
}

bool conn_is_at_entry_port(const struct conn *c)
{
    const struct snapshot *s = c->snap->root;
    const struct listener *l = c->client.info.listener;

    return l->kind == LISTENER_OUTBOUND && !s->unknown && !l->is_bound && !l->block_bits &&
           l->at.family && addr_is_any(&l->at);
}

bool conn_names_no_entry(const struct conn *c, struct str head)
{
    const struct snapshot *s = c->snap->root;
    const struct listener *l = c->client.info.listener;
    struct directory_entry service;
    struct str host, awaited;

    /* An entry whose protocol is not declared would take the bytes. */
    if (!conn_is_at_entry_port(c) || !l->http || l->service.n > 0)
        return false;
    host = http1_find_host(head);
    if (host.n == 0)
        return false;
    if (directory_find(s->directory, http_host_name(host), &service))
        return !service.is_external;
    return snapshot_vhost(s, l, host, &awaited) == route_table_find(l->http, STR_NONE);
}
