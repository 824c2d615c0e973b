#include "cmd/modules/envoy/translate/node.h"

#include "cmd/modules/xds/msg.h"
#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/sync.h"
#include "mesh/format/json.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/locality.h"

static void add_bind(struct msg m, const struct addr *at)
{
    char text[ADDR_TEXT_MAX];

    if (at->family)
        msg_text(m, "bind", arena_str(m.arena, str_from(addr_format(at, text))));
}

static void add_service(struct msg root, struct local_service s)
{
    struct msg m = {root.arena, NULL};
    struct buf text;
    struct err err;

    s.is_member = !s.is_gateway;
    buf_init(&text, LIMIT_API_BODY_BYTES);
    sync_write_registration(&s, &text);
    if (json_read(arena_str(m.arena, buf_str(&text)), m.arena, &m.node, &err))
        m = msg_new(m.arena); /* it was too long: envoy_node_read refuses this */
    buf_done(&text);
    add_bind(m, &s.listen);
    if (s.takes_proxy_header)
        msg_bool(m, "proxyProtocol", true);
    if (s.underscores != UNDERSCORES_UNSET)
        msg_bool(m, "underscores", s.underscores == UNDERSCORES_PASSED);
    msg_put(root, "services[]", m.node);
}

struct str envoy_node_write(const struct envoy_node *n, struct arena *a)
{
    struct msg root = msg_new(a);
    struct buf text;
    struct str out;

    msg_opt_text(root, "network", n->network);
    msg_opt_text(root, "locality", n->locality);
    msg_opt_text(root, "socketFolder", n->socket_folder);
    if (n->has_ipv6)
        msg_bool(root, "ipv6", true);
    if (n->has_short_drain)
        msg_bool(root, "shortDrain", true);
    if (n->has_private_admin)
        msg_bool(root, "privateAdmin", true);
    for (size_t i = 0; i < n->service_count; i++)
        add_service(root, n->services[i]);
    for (size_t i = 0; i < n->listener_count; i++) {
        struct msg m = msg_at(root, "listeners[]");

        msg_text(m, "name", n->listeners[i].name);
        add_bind(m, &n->listeners[i].bind);
        msg_opt_text(m, "service", n->listeners[i].service);
        msg_uint(m, "port", n->listeners[i].port);
    }
    buf_init(&text, LIMIT_API_BODY_BYTES);
    json_write(root.node, 0, &text);
    out = arena_str(a, buf_str(&text));
    buf_done(&text);
    return out;
}

static int read_service(const struct node *n, struct arena *a, struct local_service *s,
                        struct err *err)
{
    if (sync_read_registration(n, a, s, err))
        return -1;
    if (!s->is_gateway && (!addr_parse(node_text(n, "bind"), &s->listen) ||
                           s->listen.port != s->port || !s->app.port))
        return err_set(err, ERR_INVALID,
                       "service %.*s needs an address to listen at, and one of the application",
                       STR_ARG(s->name));
    s->takes_proxy_header = node_is_true(n, "proxyProtocol");
    if (node_get(n, STR("underscores")))
        s->underscores = node_is_true(n, "underscores") ? UNDERSCORES_PASSED : UNDERSCORES_DROPPED;
    return 0;
}

static int read_listener(const struct node *n, struct local_listener *l, struct err *err)
{
    uint64_t port;

    l->name = node_text(n, "name");
    l->service = node_text(n, "service");
    if (!identity_label_ok(l->name) || !addr_parse(node_text(n, "bind"), &l->bind) ||
        !l->bind.port || !str_uint(node_text(n, "port"), 0, UINT16_MAX, &port))
        return err_set(err, ERR_INVALID, "a listener needs name, bind and port");
    l->port = (uint16_t)port;
    return 0;
}

/* One that is absent is empty. */
static const struct node *list_of(const struct node *root, const char *key, size_t max,
                                  struct arena *a, struct err *err)
{
    const struct node *list = node_get(root, str_from(key));

    if (!list)
        return node_new(a, NODE_LIST);
    if (list->kind == NODE_LIST && list->count <= max)
        return list;
    (void)err_set(err, ERR_INVALID, "%s must be a list of at most %zu", key, max);
    return NULL;
}

int envoy_node_read(struct str text, struct arena *a, struct envoy_node *out, struct err *err)
{
    const struct node *listeners;
    struct envoy_node n = {0};
    struct node *root;

    if (text.n == 0 || text.n > LIMIT_API_BODY_BYTES ||
        json_read(arena_str(a, text), a, &root, err) || root->kind != NODE_MAP)
        return err_set(err, ERR_INVALID,
                       "node.metadata.weft is missing or damaged: start Envoy with the file that "
                       "weft envoy-bootstrap writes");
    n.network = node_text(root, "network");
    n.locality = node_text(root, "locality");
    n.socket_folder = node_text(root, "socketFolder");
    n.has_ipv6 = node_is_true(root, "ipv6");
    n.has_short_drain = node_is_true(root, "shortDrain");
    n.has_private_admin = node_is_true(root, "privateAdmin");
    n.registrations = list_of(root, "services", LIMIT_SERVICES_PER_HOST, a, err);
    listeners = list_of(root, "listeners", LIMIT_LISTENERS_PER_HOST, a, err);
    if (!n.registrations || !listeners || (n.locality.n && locality_check(n.locality, err)))
        return -1;
    n.services = ARENA_ARRAY(a, n.registrations->count + 1, struct local_service);
    n.listeners = ARENA_ARRAY(a, listeners->count + 1, struct local_listener);
    for (const struct node *one = n.registrations->first; one; one = one->next) {
        struct local_service *s = &NEXT_SLOT(n.services, n.service_count, n.registrations->count);

        if (read_service(one, a, s, err))
            return -1;
        if (s->is_gateway && n.registrations->count + listeners->count > 1)
            return err_set(err, ERR_INVALID,
                           "gateway %.*s: an Envoy calls with one identity, so a gateway has no "
                           "other sections in services.d",
                           STR_ARG(s->name));
    }
    for (const struct node *one = listeners->first; one; one = one->next) {
        if (read_listener(one, &NEXT_SLOT(n.listeners, n.listener_count, listeners->count), err))
            return -1;
    }
    *out = n;
    return 0;
}
