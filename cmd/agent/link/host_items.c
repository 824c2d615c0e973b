#include "cmd/agent/link/host_items.h"

#include "cmd/agent/ports/backend_ports.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/port_holder.h"
#include "mesh/os/sockdiag.h"
#include "proxy/proxy.h"
#include "proxy/telemetry/calls/record_query.h"
#include "proxy/worker/aliases.h"
#include "proxy/worker/plaintext.h"
#include "proxy/worker/policy_counts.h"

#define OWN_PORT_FIRST 15000 /* the usual ports of both daemons */
#define OWN_PORT_LAST  15099

/* ---- ports outside the mesh ---- */

struct port_search {
    struct agent_state *agent;
    struct json_writer *writer;
    struct map written; /* a set of ports, which may have many sockets */
};

static bool is_in_mesh(struct agent_state *a, const struct addr *at)
{
    struct addr called = addr_is_any(at) ? a->self.address : *at;
    struct alias alias;

    called.port = at->port;
    return (at->port >= OWN_PORT_FIRST && at->port <= OWN_PORT_LAST) ||
           agent_has_port(&a->settings, at->port) || snapshot_inbound(a->snapshot, at->port) ||
           snapshot_bound(a->snapshot, at) ||
           aliases_find(proxy_aliases(a->proxy), &called, &alias);
}

/* False if the port is in the set already. */
static bool note_port(struct port_search *x, uint16_t port)
{
    const void *key = &port;

    return !map_put(&x->written, (struct str){key, sizeof(port)}, x);
}

static void write_if_outside(const struct sockdiag_socket *s, void *arg)
{
    struct port_search *x = arg;
    char at[ADDR_TEXT_MAX];

    if (addr_is_loopback(&s->local) || port_is_of_system(s->local.port) ||
        is_in_mesh(x->agent, &s->local) || x->written.count >= RECORD_QUERY_LIMIT ||
        !note_port(x, s->local.port))
        return;
    json_cstr(x->writer, NULL, addr_format(&s->local, at));
}

/* The ports that close with the query's service. Neither these nor closed ones stay open. */
static void write_closing(struct port_search *x, const struct record_query *q)
{
    const struct snapshot *s = x->agent->snapshot;
    struct backend_ports closed = backend_ports_list(x->agent);

    for (size_t i = 0; i < closed.count; i++) {
        if (!closed.items[i].has_other_use)
            (void)note_port(x, closed.items[i].port); /* it may be listed twice */
    }
    json_array(x->writer, "closing");
    for (size_t i = 0; i < s->listener_count; i++) {
        const uint16_t port = backend_ports_behind(x->agent, s->listeners[i]);
        struct str fqdn = s->listeners[i]->service, ns;

        if (port && str_cut(&fqdn, '/', &ns) && record_query_wants_service(q, fqdn) &&
            note_port(x, port))
            json_uint(x->writer, NULL, port);
    }
    json_end(x->writer);
    mem_free(closed.items);
}

static void write_outside(struct agent_state *a, const struct record_query *q,
                          struct json_writer *w)
{
    struct port_search x = {.agent = a, .writer = w};
    struct sockdiag table = {0};
    struct err err;

    json_array(w, "services");
    for (size_t i = 0; i < a->self.service_count; i++)
        json_str(w, NULL, a->self.services[i].key);
    json_end(w);
    write_closing(&x, q);
    json_array(w, "listening");
    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), write_if_outside, &x, &err))
        log_debug("the listening sockets are not known: %s", err.text);
    json_end(w);
    sockdiag_close(&table);
    map_done(&x.written);
}

static bool has_service(const struct self *self, const struct record_query *q)
{
    size_t i = 0;

    while (i < self->service_count && !record_query_wants_service(q, self->services[i].fqdn))
        i++;
    return i < self->service_count;
}

void host_items_write(struct agent_state *a, const struct record_query *q, struct buf *json)
{
    struct json_writer w = json_writer(json);

    json_object(&w, NULL);
    json_array(&w, "items");
    if (a->snapshot && has_service(&a->self, q)) {
        json_object(&w, NULL);
        if (q->wants_trials)
            policy_counts_write_callers(proxy_policy_counts(a->proxy), &w);
        else
            write_outside(a, q, &w);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
}

/* ---- connections from before the capture ---- */

static void set_text(struct node *map, const char *name, const char *text, struct arena *a)
{
    node_set(map, str_from(name), node_string(a, arena_str(a, str_from(text))));
}

static struct node *make_older(const struct agent_state *agent, const struct addr *caller,
                               struct arena *a)
{
    struct node *item = node_new(a, NODE_MAP);
    struct addr to = agent->self.address;
    char at[ADDR_TEXT_MAX];

    to.port = caller->port;
    set_text(item, "side", "inbound", a);
    set_text(item, "from", addr_format_ip(caller, at), a);
    set_text(item, "to", addr_format(&to, at), a);
    node_set(item, STR("direct"), node_bool(a, true));
    node_set(item, STR("older"), node_bool(a, true));
    return item;
}

/* It is a row of proxy/telemetry/calls/call_summary.h. */
static struct node *make_older_edge(const struct agent_state *agent,
                                    const struct plaintext_caller *c, struct arena *a)
{
    struct node *row = node_new(a, NODE_MAP);
    struct addr to = agent->self.address;
    char at[ADDR_TEXT_MAX];

    to.port = c->at.port;
    set_text(row, "reporter", "destination", a);
    set_text(row, "address", addr_format_ip(&c->at, at), a);
    set_text(row, "service", addr_format(&to, at), a);
    node_set(row, STR("port"), node_number(a, to.port));
    node_set(row, STR("tcp"), node_bool(a, true));
    node_set(row, STR("byAddress"), node_bool(a, true));
    node_set(row, STR("open"), node_number(a, c->older));
    return row;
}

void host_items_add_older(struct agent_state *a, const struct record_query *q, struct buf *json)
{
    size_t count;
    uint64_t last;
    struct plaintext_caller *list = plaintext_read(proxy_plaintext(a->proxy), 0, &count, &last);
    struct node *root = NULL;
    struct err ignored; /* the text is cut off only if the buffer has failed */
    struct arena arena;

    arena_init(&arena);
    for (size_t i = 0; list && i < count; i++) {
        if (list[i].older > 0 &&
            (root || json_read(arena_str(&arena, buf_str(json)), &arena, &root, &ignored) == 0))
            node_append(node_get(root, q->wants_edges ? STR("services") : STR("items")),
                        q->wants_edges ? make_older_edge(a, &list[i], &arena)
                                       : make_older(a, &list[i].at, &arena));
    }
    if (root) {
        buf_clear(json);
        json_write(root, 0, json);
    }
    arena_done(&arena);
    mem_free(list);
}
