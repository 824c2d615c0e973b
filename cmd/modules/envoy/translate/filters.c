/* Filters whose configuration is not part of their listener.
 *
 * Envoy drains a filter chain that changes: its connections keep the old filters, and are closed in
 * the end. So every chain has all the filters that can guard it, whether or not a rule uses them,
 * and they get their configuration in one of two ways:
 *
 *   - From the route table, which each request takes anew and as a whole. That suits all HTTP
 *     filters that can be configured for a route.
 *   - By extension discovery (ECDS), for the others and for network filters. An unused one has an
 *     idle configuration. Until Envoy has any, it answers with 500 or closes the connection.
 *
 * HTTP filters of both kinds are off until the table turns them on. A request without a route would
 * therefore pass none, and route.c sees to it that every request has one.
 *
 * While Envoy refuses a table, its chain has the new rules itself, besides those of the old table.
 *
 * Source: Envoy, "Extension configuration" and "Route based filter chain". */
#include "cmd/modules/envoy/translate/parts.h"

struct msg envoy_table_filter(struct msg manager, struct str name, enum msg_type type, bool is_on)
{
    struct msg filter = msg_at(manager, "http_filters[]");

    msg_text(filter, "name", name);
    if (!is_on)
        msg_bool(filter, "disabled", true);
    return msg_any(msg_at(filter, "typed_config"), type);
}

struct msg envoy_table_entry(struct translator *t, struct str name, enum msg_type type)
{
    return msg_any(msg_entry(t->table_filters, name), type);
}

static void put_resource(struct translator *t, struct str name, struct msg config)
{
    struct msg resource;

    (void)map_del(&t->made[XDS_FILTER], name); /* an idle one, if any */
    if (envoy_resource(t, XDS_FILTER, name, &resource))
        msg_put(resource, "typed_config", config.node);
}

void envoy_discovered_filter(struct translator *t, struct msg m, const struct discovered_filter *f)
{
    const enum msg_type rbac = f->is_tcp ? MSG_NETWORK_RBAC : MSG_HTTP_RBAC;
    const bool is_new = !map_get(&t->made[XDS_FILTER], f->name), is_used = f->config.node;
    struct msg filter = msg_at(m, f->is_tcp ? "filters[]" : "http_filters[]"),
               source = msg_at(filter, "config_discovery");

    msg_text(filter, "name", f->name);
    envoy_config_source(msg_at(source, "config_source"), &t->in->source, XDS_FILTER, f->name);
    msg_text(source, "type_urls[]", msg_type_url(f->type));
    if (f->type != rbac)
        msg_text(source, "type_urls[]", msg_type_url(rbac));
    if (!f->is_tcp && !(is_used && t->has_refused_table))
        msg_bool(filter, "disabled", true);
    if (!f->is_tcp && is_used)
        (void)msg_at(envoy_table_entry(t, f->name, MSG_ROUTE_FILTER_CONFIG), "config");
    if (is_used && (is_new || map_del(&t->out->idle_filters, f->name))) {
        put_resource(t, f->name, f->config);
    } else if (is_new) {
        put_resource(t, f->name, f->idle.node ? f->idle : envoy_rbac(m.arena, f->is_tcp));
        map_put(&t->out->idle_filters, f->name, t->in->subscriptions);
    }
}
