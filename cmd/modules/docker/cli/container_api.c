#include "cmd/modules/docker/cli/container_api.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/map.h"
#include "mesh/format/json.h"
#include "mesh/schema/model.h"

#define WITHOUT_PROCESS "created configured initialized stopped exited removing dead"
#define UNHEALTHY       "the health check of the container fails"

static const struct node *first_child(const struct node *n)
{
    return n ? n->first : NULL;
}

static void add_address(struct container *c, const struct addr *a)
{
    if (c->address_count < CONTAINER_ADDRESSES_MAX)
        c->addresses[c->address_count++] = *a;
}

/* Neighbours on its bridge reach a container there, too. Source: RFC 4291, appendix A. */
static bool link_local_of(struct str mac, struct addr *out)
{
    static const uint8_t places[] = {8, 9, 10, 13, 14, 15};
    struct str part;
    uint64_t byte;

    *out = (struct addr){.family = 6, .ip = {0xfe, 0x80, [11] = 0xff, 0xfe}};
    for (size_t i = 0; i < COUNT(places); i++) {
        if (!str_next(&mac, ':', &part) || !str_hex(part, UINT8_MAX, &byte))
            return false;
        out->ip[places[i]] = (uint8_t)byte;
    }
    out->ip[8] ^= 2;
    return true;
}

/* The agent calls the first address. */
static void read_addresses(const struct node *n, struct container *c)
{
    static const char *const keys[] = {"IPAddress", "GlobalIPv6Address"};
    const struct node *networks = first_child(node_path(n, "NetworkSettings.Networks"));
    struct addr a;

    for (size_t i = 0; i < COUNT(keys); i++) {
        for (const struct node *net = networks; net; net = net->next) {
            if (addr_parse_ip(node_text(net, keys[i]), &a))
                add_address(c, &a);
        }
    }
    for (const struct node *net = networks; net && c->address_count > 0; net = net->next) {
        if (link_local_of(node_text(net, "MacAddress"), &a))
            add_address(c, &a);
    }
}

static int compare_bindings(const void *a, const void *b)
{
    const struct container_binding *left = a, *right = b;

    return left->host_port != right->host_port ? left->host_port - right->host_port
                                               : addr_order(&left->at, &right->at);
}

/* Docker lists them in another order each time. */
static void read_bindings(const struct node *n, struct arena *a, struct container *c)
{
    const struct node *ports = node_get(n, STR("Ports"));

    if (!ports || ports->kind != NODE_LIST)
        return;
    c->bindings = ARENA_ARRAY(a, ports->count + 1, struct container_binding);
    for (const struct node *p = ports->first; p; p = p->next) {
        if (str_eq(node_text(p, "Type"), STR("tcp")))
            container_add_binding(c, node_text(p, "PrivatePort"), node_text(p, "PublicPort"),
                                  node_text(p, "IP"));
    }
    qsort(c->bindings, c->binding_count, sizeof(*c->bindings), compare_bindings);
}

static const struct node *read_labels(const struct node *n, struct arena *a)
{
    struct node *labels = node_new(a, NODE_MAP);

    for (const struct node *l = first_child(node_get(n, STR("Labels"))); l; l = l->next) {
        if (str_starts(l->key, STR(CONTAINER_LABEL_PREFIX)))
            node_set(labels, l->key, node_string(a, l->text));
    }
    return labels->count > 0 ? labels : NULL;
}

static struct str why_unready(const struct node *n)
{
    struct str status = node_text(n, "Status");

    if (str_eq(node_text(n, "State"), STR("stopping")))
        return STR(WITHDRAWN_STOPPING);
    if (!str_eq(node_text(n, "State"), STR("running")))
        return STR("the container is paused or restarting");
    if (str_contains(status, "(unhealthy)"))
        return STR(UNHEALTHY);
    return str_contains(status, "starting)") ? STR(WITHDRAWN_STARTING) : STR_NONE;
}

/* A container that others are linked to also has names such as "/web/db". */
static struct str read_name(const struct node *n)
{
    for (const struct node *x = first_child(node_get(n, STR("Names"))); x; x = x->next) {
        struct str name = str_sub(x->text, str_starts(x->text, STR("/")), x->text.n);

        if (!str_has(name, '/'))
            return name;
    }
    return STR_NONE;
}

static int compare_ids(const void *a, const void *b)
{
    const struct container *left = a, *right = b;

    return str_cmp(left->id, right->id);
}

/* Replace the id or name after "container:" by the id of a listed container. */
static void find_networks(struct container_list *l)
{
    struct map by_name = {0};

    for (size_t i = 0; i < l->count; i++) {
        if (l->items[i].name.n > 0)
            map_put(&by_name, l->items[i].name, &l->items[i]);
    }
    for (size_t i = 0; i < l->count; i++) {
        struct container *c = &l->items[i];
        const struct container key = {.id = str_sub(c->network_of, 0, CONTAINER_ID_BYTES)};
        const struct container *owner;

        if (c->network_of.n == 0)
            continue;
        owner = bsearch(&key, l->items, l->count, sizeof(key), compare_ids);
        owner = owner ? owner : map_get(&by_name, c->network_of);
        c->has_host_network |= owner && owner->has_host_network;
        c->network_of =
            owner && !c->has_host_network && c->address_count == 0 ? owner->id : STR_NONE;
    }
    map_done(&by_name);
}

static void read_network(const struct node *n, struct container *c)
{
    const struct str mode = node_text(n, "HostConfig.NetworkMode"), shared = STR("container:");

    c->has_host_network =
        str_eq(mode, STR("host")) || node_path(n, "NetworkSettings.Networks.host");
    if (str_starts(mode, shared))
        c->network_of = str_sub(mode, shared.n, mode.n);
}

static int read_body(struct str answer, struct arena *a, struct node **out, struct err *err)
{
    size_t end;

    if (!str_starts(answer, STR("HTTP/1.")) || !str_find(answer, STR("\r\n\r\n"), &end))
        return err_set(err, ERR_IO, "the answer is not HTTP");
    if (!str_eq(str_sub(answer, 9, 3), STR("200")))
        return err_set(err, ERR_IO, "the answer has the status %.*s",
                       STR_ARG(str_sub(answer, 9, 3)));
    return json_read(arena_str(a, str_sub(answer, end + 4, answer.n)), a, out, err);
}

static int parse_answer(struct str answer, struct container_list *l, struct err *err)
{
    struct node *root;

    if (read_body(answer, &l->arena, &root, err))
        return -1;
    if (root->kind != NODE_LIST)
        return err_set(err, ERR_IO, "the answer is not a list");
    l->items = ARENA_ARRAY(&l->arena, root->count + 1, struct container);
    for (const struct node *n = root->first; n; n = n->next) {
        struct container *c = &l->items[l->count];

        if (str_has_word(STR(WITHOUT_PROCESS), node_text(n, "State")))
            continue;
        l->count++;
        c->id = str_sub(node_text(n, "Id"), 0, CONTAINER_ID_BYTES);
        c->name = read_name(n);
        c->image = node_text(n, "ImageID");
        c->unready = why_unready(n);
        c->labels = read_labels(n, &l->arena);
        read_network(n, c);
        read_addresses(n, c);
        read_bindings(n, &l->arena, c);
    }
    qsort(l->items, l->count, sizeof(*l->items), compare_ids);
    find_networks(l);
    return 0;
}

int container_api_parse_list(struct str answer, struct container_list *out, struct err *err)
{
    struct container_list l = {0};

    arena_init(&l.arena);
    if (parse_answer(answer, &l, err)) {
        container_list_done(&l);
        return -1;
    }
    *out = l;
    return 0;
}

void container_api_read_ports(struct container *c, struct str answer, struct arena *a)
{
    const struct node *ports = NULL;
    struct arena scratch;
    struct node *root;
    struct err ignored; /* the container may have ended */
    size_t count = 0;

    arena_init(&scratch);
    if (read_body(answer, &scratch, &root, &ignored) == 0)
        ports = first_child(node_path(root, "NetworkSettings.Ports"));
    for (const struct node *p = ports; p; p = p->next)
        count += p->first ? p->count : 0;
    if (count > 0) {
        c->bindings = ARENA_ARRAY(a, count, struct container_binding);
        c->binding_count = 0;
        for (const struct node *p = ports; p; p = p->next) {
            struct str protocol = p->key, port;
            bool is_tcp = str_cut(&protocol, '/', &port) && str_eq(protocol, STR("tcp"));

            for (const struct node *b = p->first; b && is_tcp; b = b->next)
                container_add_binding(c, port, node_text(b, "HostPort"), node_text(b, "HostIp"));
        }
        qsort(c->bindings, c->binding_count, sizeof(*c->bindings), compare_bindings);
    }
    arena_done(&scratch);
}

void container_api_read_health(struct container_list *list, struct str answer)
{
    struct err ignored; /* Podman 3 does not know the request */
    struct node *all;
    struct arena a;

    arena_init(&a);
    if (read_body(answer, &a, &all, &ignored))
        all = NULL;
    for (const struct node *n = first_child(all); n; n = n->next) {
        struct str id = str_sub(node_text(n, "Id"), 0, CONTAINER_ID_BYTES);
        struct str status = node_text(n, "Status");

        for (size_t i = 0; i < list->count; i++) {
            struct container *c = &list->items[i];

            if (!str_eq(c->id, id) || c->unready.n > 0)
                continue;
            if (str_eq(status, STR("unhealthy")))
                c->unready = STR(UNHEALTHY);
            else if (str_eq(status, STR("starting")))
                c->unready = STR(WITHDRAWN_STARTING);
        }
    }
    arena_done(&a);
}

static const struct node *network_of(const struct node *networks, const struct addr *at)
{
    struct cidr subnet;

    for (const struct node *n = first_child(networks); n; n = n->next) {
        for (const struct node *x = first_child(node_path(n, "IPAM.Config")); x; x = x->next) {
            if (cidr_parse(node_text(x, "Subnet"), &subnet) && cidr_has(&subnet, at))
                return n;
        }
    }
    return NULL;
}

static bool has_no_icc(const struct node *network)
{
    const struct node *options = node_get(network, STR("Options"));
    const struct node *icc =
        options ? node_get(options, STR("com.docker.network.bridge.enable_icc")) : NULL;

    return icc && str_eq(icc->text, STR("false"));
}

static void choose_address(struct container *c, const struct node *networks)
{
    for (size_t i = 0; i < c->address_count; i++) {
        const struct addr at = c->addresses[i];
        const struct node *network = network_of(networks, &at);

        if (!network || !str_eq(node_text(network, "Driver"), STR("bridge")))
            continue;
        c->is_internal = node_is_true(network, "Internal");
        if (c->is_internal)
            continue;
        c->has_no_icc = has_no_icc(network);
        memmove(c->addresses + 1, c->addresses, i * sizeof(at));
        c->addresses[0] = at;
        return;
    }
}

void container_api_choose_addresses(struct container_list *list, struct str answer)
{
    struct err ignored; /* the order of the runtime stays */
    struct node *networks;
    struct arena a;

    arena_init(&a);
    if (read_body(answer, &a, &networks, &ignored))
        networks = NULL;
    for (size_t i = 0; i < list->count; i++)
        choose_address(&list->items[i], networks);
    arena_done(&a);
}

static bool has_own_label(const struct container *c, const struct node *of_image)
{
    for (const struct node *l = first_child(c->labels); l; l = l->next) {
        const struct node *inherited = of_image ? node_get(of_image, l->key) : NULL;

        if (!inherited || !str_eq(inherited->text, l->text))
            return true;
    }
    return false;
}

void container_api_judge_labels(struct container *c, struct str answer)
{
    struct node *image;
    struct arena a;
    struct err err;
    bool is_read;

    arena_init(&a);
    c->refusal = STR_NONE;
    is_read = read_body(answer, &a, &image, &err) == 0;
    c->has_image_labels = is_read && !has_own_label(c, node_path(image, "Config.Labels"));
    if (str_eq(str_sub(answer, 9, 3), STR("404")))
        c->refusal = STR("its image has been deleted, so its labels may be those of the image; "
                         "start it anew from an image that exists");
    else if (!is_read)
        c->refusal = STR("its runtime does not tell the labels of its image; check that with "
                         "docker image inspect or podman image inspect");
    else if (c->has_image_labels)
        c->refusal = STR("its labels are those of its image, which may not choose an identity; to "
                         "accept them, start it with a further label, such as "
                         "weft.label.checked=yes");
    arena_done(&a);
}

static void remove_container(struct container_list *list, struct str id)
{
    size_t kept = 0;

    for (size_t i = 0; i < list->count; i++) {
        if (!str_eq(list->items[i].id, str_sub(id, 0, CONTAINER_ID_BYTES)))
            list->items[kept++] = list->items[i];
    }
    list->count = kept;
}

bool container_api_take_event(struct str line, struct container_list *list)
{
    struct err ignored; /* the lines of the HTTP header are not JSON */
    struct str action = STR_NONE;
    struct node *event;
    struct arena a;
    bool matters;

    arena_init(&a);
    if (json_read(line, &a, &event, &ignored) == 0)
        action = node_text(event, "Action");
    if (action.n > 0 && str_has_word(STR("die died"), action))
        remove_container(list, node_text(event, "Actor.ID"));
    matters = str_starts(action, STR("health_status")) ||
              (action.n > 0 &&
               str_has_word(STR("start die died pause unpause rename connect disconnect"), action));
    arena_done(&a);
    return matters;
}
