/* Framing, and decoding: resources into an agent's catalog, and registrations for the server. */
#include "mesh/catalog/sync.h"

#include <string.h>

#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/listing.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/role_holder.h"
#include "mesh/catalog/service_table.h"
#include "mesh/document/copy.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/common.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/locality.h"
#include "mesh/schema/role.h"
#include "mesh/snapshot/member_table.h"

/* ---- framing ---- */

void sync_frame(struct buf *out, struct str body)
{
    uint32_t n = (uint32_t)body.n;
    const char head[4] = {(char)(n >> 24), (char)(n >> 16), (char)(n >> 8), (char)n};

    assert(body.n <= LIMIT_SYNC_FRAME_BYTES);
    buf_add(out, (struct str){head, sizeof(head)});
    buf_add(out, body);
}

size_t sync_frame_size(const char head[SYNC_HEAD_BYTES])
{
    size_t n = 0;

    for (size_t i = 0; i < SYNC_HEAD_BYTES; i++)
        n = n << 8 | (unsigned char)head[i];
    return n;
}

/* ---- resources -> catalog ---- */

void catalog_init(struct catalog *c)
{
    *c = (struct catalog){0};
    arena_init(&c->arena);
    map_init(&c->by_service);
    map_init(&c->objects_by_name);
    map_init(&c->subscribed);
    multimap_init(&c->rules_by_host);
    multimap_init(&c->wild_rules);
    map_init(&c->services_by_fqdn);
}

void catalog_done(struct catalog *c)
{
    map_done(&c->by_service);
    map_done(&c->objects_by_name);
    map_done(&c->subscribed);
    multimap_done(&c->rules_by_host);
    multimap_done(&c->wild_rules);
    map_done(&c->services_by_fqdn);
    arena_done(&c->arena);
    for (size_t i = 0; i < c->source_count; i++)
        resource_unref(c->sources[i]);
    mem_free(c->sources);
    service_table_unref(c->known);
    part_unref(c->members);
    *c = (struct catalog){0};
}

/* The state while one resource is read. Its nodes are ten times the size of the text, and are freed
 * afterwards. */
struct sync_reading {
    struct catalog *c;
    struct arena *into; /* for the results: the catalog's arena, or a service's */
    struct arena nodes;
    struct str text;
    struct resource *from;
    size_t workload_cap, gateway_cap;
};

#define SERVICE_ROOM 64u /* bytes besides the ports: most services have two empty lists */

/* A string points into the resource's text, unless it had escapes and must be copied. */
static struct str retain(struct sync_reading *r, struct str s)
{
    bool is_source = s.n == 0 || (s.p >= r->text.p && s.p < r->text.p + r->text.n);

    return is_source ? s : arena_str(r->into, s);
}

static struct str retain_text(struct sync_reading *r, const struct node *n, const char *name)
{
    return retain(r, node_text(n, name));
}

static bool read_ip(const struct node *n, const char *name, struct addr *out)
{
    struct str text = node_text(n, name);

    return text.n == 0 || addr_parse_ip(text, out);
}

static bool read_port(const struct node *n, const char *name, uint16_t *out)
{
    struct str text = node_text(n, name);
    uint64_t value = 0;

    if (text.n && !str_uint(text, 0, 65535, &value))
        return false;
    *out = (uint16_t)value;
    return true;
}

static bool read_ports(struct sync_reading *r, const struct node *n, struct service_port **out,
                       size_t *count)
{
    const struct node *list = node_get(n, STR("ports"));
    struct service_port *ports = ARENA_ARRAY(r->into, list ? list->count : 0, struct service_port);
    size_t i = 0;

    for (const struct node *p = list ? list->first : NULL; p; p = p->next, i++) {
        ports[i] = (struct service_port){.name = retain_text(r, p, "name"),
                                         .protocol = retain_text(r, p, "protocol"),
                                         .is_plain = node_is_true(p, "plain"),
                                         .is_anothers = node_is_true(p, "anothers")};
        if (!read_port(p, "number", &ports[i].number) ||
            !read_port(p, "targetPort", &ports[i].target_port))
            return false;
    }
    *out = ports;
    *count = i;
    return true;
}

static void read_labels(struct sync_reading *r, const struct node *map, struct labels *out)
{
    size_t i = 0;

    out->items = ARENA_ARRAY(r->into, map ? map->count : 0, struct label);
    for (const struct node *n = map ? map->first : NULL; n; n = n->next)
        out->items[i++] = (struct label){retain(r, n->key), retain(r, n->text)};
    out->count = i;
}

static bool read_blocks(const struct sync_reading *r, struct service *s, const struct node *list)
{
    s->blocks = ARENA_ARRAY(r->into, list ? list->count : 0, struct cidr);
    for (const struct node *one = list ? list->first : NULL; one; one = one->next) {
        if (!cidr_parse(one->text, &s->blocks[s->block_count++]))
            return false;
    }
    return true;
}

static bool read_routed(struct sync_reading *r, struct service *s, const struct node *list)
{
    s->routed = ARENA_ARRAY(r->into, list ? list->count : 0, struct routed_address);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        struct routed_address one = {.network = retain_text(r, n, "network")};
        uint64_t port;

        if (!addr_parse(node_text(n, "address"), &one.at) ||
            !str_uint(node_text(n, "port"), 1, UINT16_MAX, &port))
            return false;
        one.port = (uint16_t)port;
        NEXT_SLOT(s->routed, s->routed_count, list->count) = one;
    }
    return true;
}

static bool fill_service(struct sync_reading *r, struct service *s, struct str key,
                         const struct node *n)
{
    const struct node *list = node_get(n, STR("addresses"));
    struct str since = node_text(n, "since");
    uint64_t since_s = 0;

    s->key = key;
    s->ns = retain_text(r, n, "namespace");
    s->name = retain_text(r, n, "name");
    s->fqdn = retain_text(r, n, "fqdn");
    s->is_external = node_is_true(n, "external");
    s->is_original_dst = node_is_true(n, "originalDst");
    s->is_named = node_is_true(n, "named");
    s->yields_name = node_is_true(n, "yieldsName");
    s->sans = retain_text(r, n, "sans");
    s->session_cookie = retain_text(r, n, "sessionCookie");
    s->session_header = retain_text(r, n, "sessionHeader");
    s->export_to = retain_text(r, n, "exportTo");
    s->monitors = retain_text(r, n, "monitors");
    if (s->ns.n == 0 || s->fqdn.n == 0 ||
        !str_eq(model_service_key(&r->nodes, s->ns, s->fqdn), key) ||
        !read_ip(n, "vip4", &s->vip4) || !read_ip(n, "vip6", &s->vip6) ||
        !read_ports(r, n, &s->ports, &s->port_count) ||
        !read_blocks(r, s, node_get(n, STR("blocks"))) ||
        !read_routed(r, s, node_get(n, STR("routed"))) ||
        (since.n && !str_uint(since, 0, INT64_MAX, &since_s)))
        return false;
    s->since_s = (int64_t)since_s;
    s->addresses = ARENA_ARRAY(r->into, list ? list->count : 0, struct addr);
    for (const struct node *ip = list ? list->first : NULL; ip; ip = ip->next) {
        if (!addr_parse_ip(ip->text, &s->addresses[s->address_count++]))
            return false;
    }
    return true;
}

bool catalog_read_service(const struct resource *r, struct arena *a, struct service *out)
{
    struct sync_reading reading = {.into = a, .text = {r->json, r->n}};
    struct str key = resource_key(r), kind;
    struct node *n;
    struct err ignored; /* catalog_read tells */
    bool good;

    arena_init(&reading.nodes);
    good = str_cut(&key, '/', &kind) &&
           json_read(reading.text, &reading.nodes, &n, &ignored) == 0 &&
           fill_service(&reading, out, key, n);
    arena_done(&reading.nodes);
    return good;
}

static void add_service(struct catalog *c, struct service *s)
{
    c->services[c->service_count++] = s;
    map_put(&c->by_service, s->key, s);
}

static bool read_service(struct sync_reading *r, struct str key, const struct node *n)
{
    const struct node *ports = node_get(n, STR("ports"));
    size_t room = sizeof(struct service) + SERVICE_ROOM +
                  (ports ? ports->count : 0) * sizeof(struct service_port);
    struct read_resource *made = mem_zalloc(sizeof(*made) + room);

    arena_init_with(&made->arena, made + 1, room);
    r->into = &made->arena;
    made->service = ARENA_NEW(r->into, struct service);
    if (!fill_service(r, made->service, key, n)) {
        arena_done(&made->arena);
        mem_free(made);
        return false;
    }
    made->service->digest = hash_short(r->from->hash);
    r->from->read = made; /* freed with the resource */
    add_service(r->c, made->service);
    return true;
}

static struct workload *read_workload(struct sync_reading *r, struct str service,
                                      const struct node *n)
{
    struct workload *w = ARENA_NEW(r->into, struct workload);
    struct str weight = node_text(n, "weight");
    uint64_t value = 1;

    *w = (struct workload){.service = service,
                           .name = retain_text(r, n, "name"),
                           .ns = retain_text(r, n, "namespace"),
                           .account = retain_text(r, n, "account"),
                           .host_id = retain_text(r, n, "hostId"),
                           .host = retain_text(r, n, "host"),
                           .dns_name = retain_text(r, n, "dnsName"),
                           .socket = retain_text(r, n, "socket"),
                           .uses_first_address = node_is_true(n, "firstAddress"),
                           .identity = retain_text(r, n, "identity"),
                           .is_mesh = node_is_true(n, "mesh"),
                           .locality = retain_text(r, n, "locality"),
                           .network = retain_text(r, n, "network"),
                           .is_gateway = node_is_true(n, "gateway"),
                           .is_relayed = node_is_true(n, "relayed"),
                           .is_foreign = node_is_true(n, "foreign"),
                           .is_last_resort = node_is_true(n, "lastResort"),
                           .is_deploying = node_is_true(n, "deploying"),
                           .digest = hash_short(r->from->hash)};
    read_labels(r, node_get(n, STR("labels")), &w->labels);
    if (w->socket.n)
        w->address = addr_of_socket(w->socket);
    if (!read_ip(n, "address", &w->address) || (!w->address.family && !w->dns_name.n) ||
        !read_ports(r, n, &w->ports, &w->port_count) ||
        (weight.n && !str_uint(weight, 0, UINT32_MAX, &value)))
        return NULL;
    w->weight = value ? (uint32_t)value : 1;
    if (!str_int(node_text(n, "failingUntilMs"), 0, INT64_MAX, &w->marked_until_ms))
        w->marked_until_ms = 0;
    if (str_uint(node_text(n, "refusingPort"), 1, UINT16_MAX, &value))
        w->refusing_port = (uint16_t)value;
    if (str_uint(node_text(n, "roleTerm"), 1, INT64_MAX, &value))
        w->role_term = value;
    return w;
}

/* Make room for one more element of a heap array. */
static void *grow_array(void *array, size_t count, size_t *cap, size_t size)
{
    if (count < *cap)
        return array;
    *cap = *cap ? *cap * 2 : 64;
    return mem_realloc(array, *cap * size);
}

static bool read_workloads(struct sync_reading *r, struct str service, const struct node *list,
                           struct str withdrawn, struct read_resource *to, size_t room)
{
    for (const struct node *w = list ? list->first : NULL; w; w = w->next) {
        struct workload *one = read_workload(r, service, w);

        if (!one)
            return false;
        one->withdrawn = withdrawn;
        if (withdrawn.n && node_text(w, "withdrawn").n)
            one->withdrawn = retain_text(r, w, "withdrawn");
        NEXT_SLOT(to->workloads, to->workload_count, room) = one;
    }
    return true;
}

static void add_endpoints(struct sync_reading *r, struct str service,
                          const struct read_resource *from)
{
    struct catalog *c = r->c;

    map_put(&c->subscribed, service, c);
    for (size_t i = 0; i < from->workload_count; i++) {
        c->workloads =
            grow_array(c->workloads, c->workload_count, &r->workload_cap, sizeof(*c->workloads));
        NEXT_SLOT(c->workloads, c->workload_count, r->workload_cap) = from->workloads[i];
    }
}

static bool read_endpoints(struct sync_reading *r, struct str service, const struct node *n)
{
    static const struct {
        struct str name, withdrawn;
    } lists[] = {
        {STR_INIT("workloads"), {0}},
        {STR_INIT("named"), {0}},
        {STR_INIT("unhealthy"), STR_INIT(WITHDRAWN_UNHEALTHY)},
        {STR_INIT("withdrawn"), STR_INIT(WITHDRAWN_DRAINED)},
    };
    struct read_resource *made = MEM_NEW(struct read_resource);
    size_t count = 0;
    bool good = true;

    r->into = &made->arena;
    for (const struct node *list = n->first; list; list = list->next)
        count += list->count;
    made->workloads = ARENA_ARRAY(r->into, count, struct workload *);
    for (size_t i = 0; i < COUNT(lists) && good; i++)
        good =
            read_workloads(r, service, node_get(n, lists[i].name), lists[i].withdrawn, made, count);
    if (!good) {
        arena_done(&made->arena);
        mem_free(made);
        return false;
    }
    r->from->read = made;
    add_endpoints(r, service, made);
    return true;
}

static bool read_members(struct catalog *c, struct str service, const struct node *n)
{
    if (!c->members)
        c->members = member_table_new();
    for (const struct node *who = n->first; who; who = who->next) {
        for (const struct node *list = who->first; list; list = list->next) {
            for (const struct node *at = list->first; at; at = at->next) {
                struct member_address m = {.identity = who->key,
                                           .service = service,
                                           .is_selected = node_is_true(who, "selected"),
                                           .is_strict = str_eq(list->key, STR("strict"))};

                if (!addr_parse(at->text, &m.at))
                    return false;
                member_table_add(c->members, &m);
            }
        }
    }
    return n->kind == NODE_MAP;
}

static void *move_to_arena(struct catalog *c, void *array, size_t count, size_t size)
{
    void *settled = arena_alloc(&c->arena, count * size);

    if (count)
        memcpy(settled, array, count * size);
    mem_free(array);
    return settled;
}

static void move_lists_to_arena(struct catalog *c)
{
    c->workloads = move_to_arena(c, c->workloads, c->workload_count, sizeof(*c->workloads));
    c->gateways = move_to_arena(c, c->gateways, c->gateway_count, sizeof(*c->gateways));
}

/* Usually all members are packed, and their table can be shared. */
void catalog_settle_members(struct catalog *c)
{
    if (c->members) {
        service_table_add_members(c->known, c->members);
        member_table_seal(c->members);
    } else if (c->known && c->known->members) {
        c->members = part_ref(c->known->members);
    }
}

void catalog_add_members(struct catalog *c, struct str service, struct str json)
{
    struct arena nodes;
    struct node *n;
    struct err err;

    arena_init(&nodes);
    if (json_read(json, &nodes, &n, &err) == 0) /* catalog_write_members writes JSON */
        (void)read_members(c, service, n);      /* likewise */
    arena_done(&nodes);
}

/* Findings outlive the catalog and may quote the text. A document with findings is not cached, so
 * that they are reported each time. */
static bool read_object(struct sync_reading *r, struct str key, struct findings *f)
{
    const struct findings before = *f;
    struct finding *last = f->last;
    struct object_list list = {0};
    bool good =
        documents_parse(r->text, arena_str(f->arena, key), SYNTAX_JSON, &r->nodes, &list, f) == 0 &&
        list.count == 1;

    /* Nobody has written a derived document, and its routes may well hide each other's rules. */
    if (good && derive_is_reserved(list.items[0]->meta.name)) {
        *f = before;
        if (last)
            last->next = NULL;
    }
    if (good && f->last == last && !f->full) {
        r->from->read = MEM_NEW(struct read_resource);
        r->into = &r->from->read->arena;
    }
    if (good) {
        struct object *o = object_copy(list.items[0], r->into);

        o->digest = hash_short(r->from->hash);
        if (r->from->read)
            r->from->read->object = o;
        catalog_add_object(r->c, o);
    }
    if (f->last != last)
        arena_join(f->arena, &r->nodes);
    return good;
}

/* Gateways with a host name have a list of their own. */
static void write_named_gateways(const struct catalog *c, struct str network, struct json_writer *w)
{
    size_t count = 0;

    for (size_t i = 0; i < c->gateway_count; i++) {
        const struct network_gateway *g = &c->gateways[i];

        if (!g->dns_name.n || !str_eq(g->network, network))
            continue;
        if (count++ == 0)
            json_array(w, "named");
        json_object(w, NULL);
        json_str(w, "dnsName", g->dns_name);
        json_int(w, "port", g->at.port);
        json_end(w);
    }
    if (count > 0)
        json_end(w);
}

void catalog_write_gateways(const struct catalog *c, struct str network, struct buf *b)
{
    struct json_writer w = json_writer(b);
    char text[ADDR_TEXT_MAX];

    json_object(&w, NULL);
    json_array(&w, "gateways");
    for (size_t i = 0; i < c->gateway_count; i++) {
        if (str_eq(c->gateways[i].network, network) && !c->gateways[i].dns_name.n)
            json_cstr(&w, NULL, addr_format(&c->gateways[i].at, text));
    }
    json_end(&w);
    write_named_gateways(c, network, &w);
    json_end(&w);
}

static void add_gateway(struct sync_reading *r, const struct network_gateway *g)
{
    r->c->gateways = grow_array(r->c->gateways, r->c->gateway_count, &r->gateway_cap, sizeof(*g));
    r->c->gateways[r->c->gateway_count++] = *g;
}

static bool read_gateways(struct sync_reading *r, struct str network, const struct node *n)
{
    const struct node *list = node_get(n, STR("gateways"));

    for (const struct node *at = list ? list->first : NULL; at; at = at->next) {
        struct network_gateway g = {.network = network};

        if (!addr_parse(at->text, &g.at))
            return false;
        add_gateway(r, &g);
    }
    list = node_get(n, STR("named"));
    for (const struct node *at = list ? list->first : NULL; at; at = at->next) {
        struct network_gateway g = {.network = network, .dns_name = retain_text(r, at, "dnsName")};
        uint64_t port;

        if (!g.dns_name.n || !str_uint(node_text(at, "port"), 1, UINT16_MAX, &port))
            return false;
        g.at.port = (uint16_t)port;
        add_gateway(r, &g);
    }
    return true;
}

static bool read_mesh(struct sync_reading *r, const struct node *n)
{
    struct catalog *c = r->c;

    c->trust_domain = retain_text(r, n, "trustDomain");
    c->domain = retain_text(r, n, "domain");
    c->root_namespace = retain_text(r, n, "rootNamespace");
    c->gateway_identities =
        node_get(n, STR("gateways")) ? retain_text(r, n, "gateways") : STR(EVERY_MEMBER);
    return c->trust_domain.n && c->domain.n && c->root_namespace.n;
}

static bool read_as(struct sync_reading *r, struct str kind, struct str name, const struct node *n)
{
    if (str_eq(kind, STR("service")))
        return read_service(r, name, n);
    if (str_eq(kind, STR("endpoints")))
        return read_endpoints(r, name, n);
    if (str_eq(kind, STR("network")))
        return read_gateways(r, name, n);
    /* An unknown kind comes from a newer server, and is ignored. */
    return !str_eq(kind, STR("members")) || read_members(r->c, name, n);
}

static void add_decoded(struct sync_reading *r, struct str name, const struct read_resource *read)
{
    if (read->service)
        add_service(r->c, read->service);
    else if (read->object)
        catalog_add_object(r->c, read->object);
    else
        add_endpoints(r, name, read);
}

static void read_resource(struct sync_reading *r, struct findings *f)
{
    struct str key = resource_key(r->from), kind = STR_NONE, name = key;
    size_t before = f->errors;
    struct node *n;
    struct err err;
    bool good;

    if (listing_is_key(key)) /* listings_read() reads these */
        return;
    (void)str_cut(&name, '/', &kind); /* "mesh" has none */
    if (r->from->read) {
        add_decoded(r, name, r->from->read);
        return;
    }
    arena_init(&r->nodes);
    r->into = &r->c->arena;
    r->text = (struct str){r->from->json, r->from->n};
    if (str_eq(kind, STR("object"))) {
        good = read_object(r, key, f);
    } else if (json_read(r->text, &r->nodes, &n, &err)) {
        findings_add(f, FIND_PARSE, SEVERITY_ERROR, "resource %.*s: %s", STR_ARG(key), err.text);
        good = false;
    } else {
        good = str_eq(key, STR("mesh")) ? read_mesh(r, n) : read_as(r, kind, name, n);
    }
    if (!good && f->errors == before)
        findings_add(f, FIND_VALUE, SEVERITY_ERROR, "resource %.*s is malformed", STR_ARG(key));
    arena_done(&r->nodes);
}

int catalog_read(const struct resources *r, struct catalog *c, struct findings *f)
{
    struct sync_reading reading = {.c = c};
    struct resource **list = resources_sorted(r);
    size_t count = r->by_key.count, before = f->errors;

    c->services = ARENA_ARRAY(&c->arena, count + 1, struct service *);
    c->objects = ARENA_ARRAY(&c->arena, count + 1, struct object *);
    c->sources = mem_array(count + 1, sizeof(*c->sources));
    map_reserve(&c->objects_by_name, count);
    for (size_t i = 0; i < count; i++) {
        reading.from = c->sources[c->source_count++] = resource_ref(list[i]);
        read_resource(&reading, f);
    }
    mem_free(list);
    c->known = service_table_ref(r->known);
    move_lists_to_arena(c);
    catalog_settle_members(c);
    if (c->trust_domain.n == 0 && f->errors == before)
        findings_add(f, FIND_REQUIRED, SEVERITY_ERROR, "the resource mesh is missing");
    return f->errors == before ? 0 : -1;
}

/* ---- registrations ---- */

#define REASON_MAX 300u

/* Labels and protocol of one host reach every other: they are held to the syntax of documents. */
static int check_registration(const struct local_service *s, struct err *err)
{
    const struct field_value *v = schema_value(common_protocols, s->protocol, true);

    if (s->protocol.n && (!v || v->status != FIELD_BUILT))
        return err_set(err, ERR_INVALID,
                       "service %.*s: protocol \"%.*s\" is not known or not built",
                       STR_ARG(s->name), STR_ARG(s->protocol));
    if (locality_check(s->locality, err))
        return err_wrap(err, "service %.*s", STR_ARG(s->name));
    for (size_t i = 0; i < s->labels.count; i++) {
        if (common_check_label_key(s->labels.items[i].key, err) ||
            common_check_label_value(s->labels.items[i].value, err))
            return err_wrap(err, "service %.*s", STR_ARG(s->name));
    }
    return 0;
}

/* Read the host's further addresses, which callers in the whole mesh will dial. */
static bool read_other_addresses(const struct node *list, struct arena *a, struct local_service *s)
{
    if (!list)
        return true;
    if (list->count > LIMIT_HOST_ADDRESSES)
        return false;
    s->other_addresses = ARENA_ARRAY(a, list->count + 1, struct addr);
    for (const struct node *n = list->first; n; n = n->next) {
        struct addr *at = &s->other_addresses[s->other_address_count++];

        if (!addr_parse_ip(n->text, at) || !addr_is_reachable(at))
            return false;
    }
    return true;
}

static void copy_labels(const struct node *map, struct arena *a, struct labels *out)
{
    out->items = ARENA_ARRAY(a, map ? map->count : 0, struct label);
    for (const struct node *n = map ? map->first : NULL; n; n = n->next)
        out->items[out->count++] = (struct label){arena_str(a, n->key), arena_str(a, n->text)};
}

/* Cut a text from an agent, and replace control characters so that it is safe to print. */
static struct str clean_text(struct str s, struct arena *a)
{
    struct str text = arena_str(a, str_sub(s, 0, REASON_MAX));
    char *copy = arena_alloc(a, text.n + 1);

    for (size_t i = 0; i < text.n; i++)
        copy[i] = (unsigned char)text.p[i] < ' ' || text.p[i] == 0x7f ? ' ' : text.p[i];
    copy[text.n] = '\0';
    return (struct str){copy, text.n};
}

void sync_read_promotion(const struct node *n, struct promotion *out)
{
    int64_t at_ms;

    if (str_int(node_text(n, "promotedAtMs"), 0, INT64_MAX / 2, &at_ms)) /* terms count on */
        *out = (struct promotion){.at_ms = at_ms, .is_recent = node_is_true(n, "justPromoted")};
}

int sync_read_registration(const struct node *n, struct arena *a, struct local_service *out,
                           struct err *err)
{
    struct local_service s = {.ns = arena_str(a, node_text(n, "namespace")),
                              .name = arena_str(a, node_text(n, "name")),
                              .account = arena_str(a, node_text(n, "account")),
                              .protocol = arena_str(a, node_text(n, "protocol")),
                              .locality = arena_str(a, node_text(n, "locality")),
                              .instance = arena_str(a, node_text(n, "instance")),
                              .withdrawn = clean_text(node_text(n, "withdrawn"), a),
                              .consul = arena_str(a, node_text(n, "consul")),
                              .is_gateway = node_is_true(n, "gateway"),
                              .is_deploying = node_is_true(n, "deploying"),
                              .keeps_private = node_is_true(n, "private"),
                              .is_refusing = node_is_true(n, "refusing"),
                              .is_member = node_is_true(n, "member")};
    struct str app = node_text(n, "app"), listen = node_text(n, "listen"),
               weight = node_text(n, "weight");
    uint64_t value = 0;

    if (n->kind != NODE_MAP || s.ns.n == 0 || s.name.n == 0 || s.account.n == 0)
        return err_set(err, ERR_INVALID, "a registration needs namespace, name and account");
    if (!read_port(n, "port", &s.port) || !read_port(n, "servicePort", &s.service_port) ||
        (app.n && !addr_parse(app, &s.app) && !addr_parse_ip(app, &s.app)) ||
        (!s.is_gateway && (s.port == 0 || s.service_port == 0)))
        return err_set(err, ERR_INVALID, "service %.*s: port, servicePort or app is not valid",
                       STR_ARG(s.name));
    if (listen.n && (!addr_parse(listen, &s.listen) || s.listen.port != s.port ||
                     !addr_is_reachable(&s.listen)))
        return err_set(err, ERR_INVALID, "service %.*s: no other host can reach %.*s",
                       STR_ARG(s.name), STR_ARG(listen));
    if ((weight.n && !str_uint(weight, 1, UINT32_MAX, &value)) ||
        (s.instance.n && !identity_label_ok(s.instance)))
        return err_set(err, ERR_INVALID, "service %.*s: weight or instance is not valid",
                       STR_ARG(s.name));
    s.weight = (uint32_t)value;
    if (!read_other_addresses(node_get(n, STR("addresses")), a, &s))
        return err_set(err, ERR_INVALID,
                       "service %.*s: addresses are up to %u that other hosts can reach",
                       STR_ARG(s.name), LIMIT_HOST_ADDRESSES);
    copy_labels(node_get(n, STR("labels")), a, &s.labels);
    if (check_registration(&s, err))
        return -1;
    *out = s;
    return 0;
}
