#include "cmd/modules/docker/agent/container_list.h"

#include <string.h>

#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/container_port.h"
#include "mesh/schema/identity.h"

#define SERVICE_LABEL CONTAINER_LABEL_PREFIX "service"

/* The keys of services.d that a label may set, besides label.KEY. An image can have labels, so
 * none of them chooses an identity or an address. */
#define KEYS                                                                                       \
    "protocol service_port version weight metrics check check_interval check_timeout check_delay " \
    "check_failures check_successes check_role check_closes_connections"

/* ---- the list ---- */

static const struct node *first_of(const struct node *object, const char *key)
{
    const struct node *list = node_get(object, str_from(key));

    return list && list->kind == NODE_LIST ? list->first : NULL;
}

void container_add_binding(struct container *c, struct str port, struct str host_port,
                           struct str ip)
{
    enum container_reach reach;
    uint64_t inner, outer;
    struct addr at;

    if (!addr_parse_ip(ip, &at)) /* Podman leaves it out */
        at = (struct addr){.family = 4};
    reach = addr_is_any(&at)        ? CONTAINER_AT_ALL
            : addr_is_loopback(&at) ? CONTAINER_AT_LOOPBACK
                                    : CONTAINER_AT_ONE;
    if (str_uint(port, 1, UINT16_MAX, &inner) && str_uint(host_port, 1, UINT16_MAX, &outer))
        c->bindings[c->binding_count++] =
            (struct container_binding){(uint16_t)inner, (uint16_t)outer, reach, at};
}

static void parse_bindings(const struct node *list, struct arena *a, struct container *c)
{
    if (!list || list->kind != NODE_LIST)
        return;
    c->bindings = ARENA_ARRAY(a, list->count + 1, struct container_binding);
    for (const struct node *n = list->first; n; n = n->next)
        container_add_binding(c, node_text(n, "port"), node_text(n, "hostPort"),
                              node_text(n, "at"));
}

static int parse_container(const struct node *n, struct container *c, struct err *err)
{
    const struct node *labels = node_get(n, STR("labels"));
    uint64_t port;

    c->id = node_text(n, "id");
    c->name = node_text(n, "name");
    c->unready = node_text(n, "unready");
    c->refusal = node_text(n, "refusal");
    c->has_image_labels = node_is_true(n, "imageLabels");
    c->is_internal = node_is_true(n, "internal");
    c->has_no_icc = node_is_true(n, "noIcc");
    c->has_host_network = node_is_true(n, "hostNetwork");
    c->network_of = node_text(n, "networkOf");
    c->labels = labels && labels->kind == NODE_MAP ? labels : NULL;
    c->host_port = str_uint(node_text(n, "hostPort"), 1, UINT16_MAX, &port) ? (uint16_t)port : 0;
    if (!identity_label_ok(c->id))
        return err_set(err, ERR_INVALID, "a container has no valid id");
    for (const struct node *a = first_of(n, "addresses");
         a && c->address_count < CONTAINER_ADDRESSES_MAX; a = a->next) {
        if (!addr_parse_ip(a->text, &c->addresses[c->address_count++]))
            return err_set(err, ERR_INVALID, "container %.*s has an invalid address",
                           STR_ARG(c->id));
    }
    return 0;
}

static int parse_list(struct str line, struct container_list *l, struct err *err)
{
    const struct node *all, *error;
    struct node *root;
    size_t room = 1;

    if (json_read(arena_str(&l->arena, line), &l->arena, &root, err))
        return -1;
    all = node_get(root, STR("containers"));
    if (!all || all->kind != NODE_LIST)
        return err_set(err, ERR_INVALID, "there is no list of containers");
    error = first_of(root, "errors");
    l->error = error ? error->text : STR_NONE;
    l->rootless = node_text(root, "rootless");
    l->unlisted = first_of(root, "unlisted");
    for (const struct node *n = l->unlisted; n; n = n->next)
        room++;
    l->items = ARENA_ARRAY(&l->arena, all->count + room, struct container);
    for (const struct node *n = all->first; n; n = n->next) {
        parse_bindings(node_get(n, STR("published")), &l->arena, &l->items[l->count]);
        if (parse_container(n, &l->items[l->count++], err))
            return -1;
    }
    return 0;
}

int container_list_parse(struct str line, struct container_list *out, struct err *err)
{
    struct container_list l = {0};

    arena_init(&l.arena);
    if (parse_list(line, &l, err)) {
        container_list_done(&l);
        return -1;
    }
    *out = l;
    return 0;
}

static void add_copy(struct container_list *l, const struct container *from)
{
    struct container *c = &l->items[l->count];
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct err ignored; /* it has been parsed before */
    struct node *n;

    buf_init(&text, CONTAINER_LIST_BYTES);
    container_write(from, &w);
    if (json_read(arena_str(&l->arena, buf_str(&text)), &l->arena, &n, &ignored) == 0) {
        parse_bindings(node_get(n, STR("published")), &l->arena, c);
        l->count += parse_container(n, c, &ignored) == 0;
    }
    buf_done(&text);
}

const struct container *container_list_find(const struct container_list *l, struct str id)
{
    for (size_t i = 0; i < l->count; i++) {
        if (str_eq(l->items[i].id, id))
            return &l->items[i];
    }
    return NULL;
}

void container_list_keep_unlisted(struct container_list *l, const struct container_list *former)
{
    for (const struct node *n = l->unlisted; n; n = n->next) {
        const struct container *known = container_list_find(former, n->text);

        if (known && !container_list_find(l, n->text))
            add_copy(l, known);
    }
}

void container_list_done(struct container_list *l)
{
    arena_done(&l->arena);
    *l = (struct container_list){0};
}

void container_write(const struct container *c, struct json_writer *w)
{
    char text[ADDR_TEXT_MAX];

    json_object(w, NULL);
    json_str(w, "id", c->id);
    json_str(w, "name", c->name);
    json_str_if(w, "unready", c->unready);
    json_str_if(w, "refusal", c->refusal);
    json_flag(w, "imageLabels", c->has_image_labels);
    json_flag(w, "internal", c->is_internal);
    json_flag(w, "noIcc", c->has_no_icc);
    json_flag(w, "hostNetwork", c->has_host_network);
    json_str_if(w, "networkOf", c->network_of);
    json_array(w, "addresses");
    for (size_t i = 0; i < c->address_count; i++)
        json_cstr(w, NULL, addr_format_ip(&c->addresses[i], text));
    json_end(w);
    json_array(w, "published");
    for (size_t i = 0; i < c->binding_count; i++) {
        json_object(w, NULL);
        json_uint(w, "port", c->bindings[i].port);
        json_uint(w, "hostPort", c->bindings[i].host_port);
        json_cstr(w, "at", addr_format_ip(&c->bindings[i].at, text));
        json_end(w);
    }
    json_end(w);
    if (c->labels)
        json_node(w, "labels", c->labels);
    if (c->host_port)
        json_uint(w, "hostPort", c->host_port);
    json_end(w);
}

/* ---- labels ---- */

struct str container_allocation(const struct container *c)
{
    const size_t at = c->name.n - TEXT_UUID_BYTES;

    if (c->name.n <= TEXT_UUID_BYTES || c->name.p[at - 1] != '-' ||
        !text_is_uuid(str_sub(c->name, at, TEXT_UUID_BYTES)))
        return STR_NONE;
    return str_sub(c->name, at, TEXT_UUID_BYTES);
}

bool container_is_unjudged(const struct container *c)
{
    return c->refusal.n > 0 && !c->has_image_labels;
}

int container_read_service(const struct container *c, struct container_service *out,
                           struct err *err)
{
    const struct node *label = c->labels ? node_get(c->labels, STR(SERVICE_LABEL)) : NULL;
    struct container_service s = {.ns = STR("default")};
    struct str rest, head;
    uint64_t port = 0;
    bool has_port;

    if (!label)
        return err_set(err, ERR_MISSING, "it has no label " SERVICE_LABEL);
    if (c->refusal.n > 0)
        return err_set(err, ERR_DENIED, "%.*s", STR_ARG(c->refusal));
    rest = label->text;
    if (str_has(rest, '/') && str_cut(&rest, '/', &head))
        s.ns = head;
    has_port = str_has(rest, ':') && str_cut(&rest, ':', &head);
    s.name = has_port ? head : rest;
    if (!identity_label_ok(s.ns) || !identity_label_ok(s.name) ||
        (has_port && !str_uint(rest, 1, UINT16_MAX, &port)))
        return err_set(err, ERR_INVALID,
                       "the label " SERVICE_LABEL " is not [NAMESPACE/]NAME[:PORT], such as "
                       "orders:8080");
    s.port = (uint16_t)port;
    *out = s;
    return 0;
}

static bool is_allowed_key(struct str key)
{
    for (size_t i = 0; i < key.n; i++) {
        if (key.p[i] <= ' ' || key.p[i] >= 0x7f || strchr("=:;#", key.p[i]))
            return false;
    }
    return (str_starts(key, STR("label.")) && !str_starts(key, STR("label.weft/"))) ||
           str_has_word(STR(KEYS), key);
}

bool container_label_is_known(struct str key)
{
    return is_allowed_key(str_sub(key, strlen(CONTAINER_LABEL_PREFIX), key.n));
}

/* The other kinds of checks concern programs and units of the host. */
static bool is_network_check(struct str check)
{
    struct str kind = STR_NONE;

    check = str_trim(check);
    return str_next(&check, ' ', &kind) && str_has_word(STR("http https tcp grpc"), kind);
}

static int write_keys(const struct container *c, struct buf *out, struct err *err)
{
    for (const struct node *n = c->labels->first; n; n = n->next) {
        struct str key = str_sub(n->key, strlen(CONTAINER_LABEL_PREFIX), n->key.n);
        struct json_writer w = json_writer(out);

        if (str_eq(n->key, STR(SERVICE_LABEL)))
            continue;
        if (!is_allowed_key(key))
            return err_set(err, ERR_INVALID,
                           "the label %.*s is unknown; after " CONTAINER_LABEL_PREFIX
                           " can follow: service label.KEY " KEYS,
                           STR_ARG(n->key));
        if (str_eq(key, STR("check")) && !is_network_check(n->text))
            return err_set(err, ERR_INVALID,
                           "the check of a container is http, https, tcp or grpc; for a command, "
                           "use the health check of its runtime");
        buf_printf(out, "%.*s = ", STR_ARG(key));
        json_str(&w, NULL, n->text); /* strings in INI files are quoted as in JSON */
        buf_addc(out, '\n');
    }
    return 0;
}

int container_write_section(const struct container *c, const struct container_service *s,
                            const struct addr *host, struct buf *out, struct err *err)
{
    struct addr listen = *host;
    char text[ADDR_TEXT_MAX];

    if (c->address_count == 0)
        return err_set(err, ERR_INVALID,
                       "it has no address of its own; attach it to a bridge network, label the "
                       "container whose network it shares, or with the host's network register it "
                       "in services.d");
    buf_printf(out, "[service %.*s]\nnamespace = %.*s\ninstance = %.*s\ncontainers = %s\n",
               STR_ARG(s->name), STR_ARG(s->ns), STR_ARG(c->id),
               addr_format_ip(&c->addresses[0], text));
    if (s->port) {
        buf_printf(out, "address = %s\nport = %u\n", text, s->port);
        buf_printf(out, "label." CONTAINER_PORT_LABEL " = %u\n", s->port);
        listen.port = c->host_port;
        buf_printf(out, "listen = %s\n", addr_format(&listen, text));
        if (!node_get(c->labels, STR(CONTAINER_LABEL_PREFIX "service_port")))
            buf_printf(out, "service_port = %u\n", s->port);
        if (!node_get(c->labels, STR(CONTAINER_LABEL_PREFIX "check")))
            buf_adds(out, "check = tcp\n");
    }
    return write_keys(c, out, err);
}
