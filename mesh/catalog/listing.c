#include "mesh/catalog/listing.h"

#include <stdlib.h>

#include "mesh/base/ascii.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/parts.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/instance_state.h"

/* ---- writing ---- */

bool listing_exists(const struct service *s)
{
    return s->since_s == 0;
}

static bool is_shown(const struct workload *w)
{
    return w->address.family && !w->socket.n && !w->export_to.n &&
           instance_state_of(w->withdrawn) != INSTANCE_DEREGISTERED;
}

static bool is_regular(const struct workload *w)
{
    return is_shown(w) && !w->withdrawn.n && !w->is_last_resort;
}

static bool has_regular(const struct service *s)
{
    bool has = false;

    for (size_t i = 0; i < s->workload_count; i++)
        has |= is_regular(s->workloads[i]);
    for (const struct workload *w = s->listed; w; w = w->next)
        has |= is_regular(w);
    return has;
}

/* Return the port that the workload has registered, or else the first one that it has. */
static uint16_t port_of(const struct workload *w)
{
    uint16_t port = 0;

    for (size_t i = 0; i < w->port_count; i++) {
        if (!w->ports[i].is_anothers && (!port || w->ports[i].target_port == w->registered_port))
            port = w->ports[i].target_port;
    }
    return port;
}

/* An instance in a deploy and a withdrawn gateway are last resorts on a host that is up. */
static bool is_host_lost(const struct workload *w)
{
    const bool is_gateway = !w->is_mesh && !w->consul.n;

    return w->is_last_resort && !w->is_deploying && !(is_gateway && w->withdrawn.n);
}

/* As in Consul, an instance whose host is gone is critical. One in a deploy counts only while no
 * other one serves. */
static void write_instance(const struct workload *w, bool has_others, struct json_writer *json)
{
    char text[ADDR_TEXT_MAX];

    if (!is_shown(w))
        return;
    json_object(json, NULL);
    json_str(json, "host", w->host.n ? w->host : w->name);
    json_cstr(json, "address", addr_format_ip(&w->address, text));
    json_flag(json, "critical",
              w->withdrawn.n || (w->is_last_resort && (has_others || !w->is_deploying)));
    json_flag(json, "unchecked", instance_state_of(w->withdrawn) == INSTANCE_UNCHECKED);
    json_flag(json, "drained", instance_state_of(w->withdrawn) == INSTANCE_DRAINED);
    json_flag(json, "lost", is_host_lost(w));
    if (w->consul.n) {
        json_str(json, "consul", w->consul);
    } else {
        json_str_if(json, "instance", w->instance);
        json_uint(json, "port", port_of(w));
        json_uint(json, "weight", w->weight);
    }
    json_end(json);
}

static void write_listing(const struct service *s, bool with_instances, struct buf *b)
{
    struct json_writer json = json_writer(b);
    const bool has_others = has_regular(s);

    json_object(&json, NULL);
    json_str(&json, "namespace", s->ns);
    json_str(&json, "name", s->name);
    json_flag(&json, "yieldsName", s->yields_name);
    if (with_instances) {
        json_array(&json, "instances");
        for (size_t i = 0; i < s->workload_count; i++)
            write_instance(s->workloads[i], has_others, &json);
        for (const struct workload *w = s->listed; w; w = w->next)
            write_instance(w, has_others, &json);
        json_end(&json);
    }
    json_end(&json);
}

void listing_write(const struct service *s, struct buf *json)
{
    write_listing(s, true, json);
    if (!json->failed)
        return;
    buf_clear(json);
    write_listing(s, false, json);
}

/* ---- reading one ---- */

struct str listing_mesh_name(struct str name, struct arena *a)
{
    char *text = arena_alloc(a, name.n + 1);

    for (size_t i = 0; i < name.n; i++)
        text[i] = (char)(name.p[i] == '_' || name.p[i] == '.' ? '-' : ascii_lower(name.p[i]));
    text[name.n] = '\0';
    return (struct str){text, name.n};
}

static uint32_t read_number(const struct node *n, const char *path, uint32_t max, uint32_t absent)
{
    uint64_t value;

    return str_uint(node_text(n, path), 0, max, &value) ? (uint32_t)value : absent;
}

static const struct node *first_of(const struct node *n, struct str name, enum node_kind kind)
{
    const struct node *member = node_get(n, name);

    return member && member->kind == kind ? member->first : NULL;
}

static void write_meta(const struct node *n, struct json_writer *w)
{
    json_str(w, NULL, n->text);
}

static void write_tagged_address(const struct node *n, struct json_writer *w)
{
    json_object(w, NULL);
    json_str(w, "Address", node_text(n, "Address"));
    json_uint(w, "Port", read_number(n, "Port", UINT16_MAX, 0));
    json_end(w);
}

/* Write an object anew, so that its values have the type that clients expect. */
static struct str copy_object(const struct node *first,
                              void (*write)(const struct node *n, struct json_writer *w),
                              struct arena *a)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct str copy;

    buf_init(&text, SIZE_MAX);
    json_object(&w, NULL);
    for (const struct node *n = first; n; n = n->next) {
        json_key(&w, n->key);
        write(n, &w);
    }
    json_end(&w);
    copy = arena_str(a, buf_str(&text));
    buf_done(&text);
    return copy;
}

static void read_consul(const struct node *n, struct arena *a, struct listed_instance *one)
{
    const struct node *tags = first_of(n, STR("Tags"), NODE_LIST);
    const struct node *tagged = first_of(n, STR("TaggedAddresses"), NODE_MAP);

    if (node_text(n, "ID").n)
        one->id = arena_str(a, node_text(n, "ID"));
    if (str_eq(listing_mesh_name(node_text(n, "Service"), a), one->name))
        one->name = arena_str(a, node_text(n, "Service"));
    one->address = arena_str(a, node_text(n, "Address"));
    if (one->address.n && !addr_parse_ip(one->address, &one->at))
        one->at = node_is_true(n, "AtHost") ? one->host_address : (struct addr){0};
    one->at.port = (uint16_t)read_number(n, "Port", UINT16_MAX, 0);
    one->tags = ARENA_ARRAY(a, tags ? tags->parent->count : 0, struct str);
    for (; tags; tags = tags->next)
        one->tags[one->tag_count++] = arena_str(a, tags->text);
    one->meta = copy_object(first_of(n, STR("Meta"), NODE_MAP), write_meta, a);
    if (tagged)
        one->tagged_addresses = copy_object(tagged, write_tagged_address, a);
    one->passing_weight = read_number(n, "Weights.Passing", UINT16_MAX, 1);
    one->warning_weight = read_number(n, "Weights.Warning", UINT16_MAX, 1);
    one->has_tag_override = node_is_true(n, "EnableTagOverride");
    if (str_eq(node_text(n, "Status"), STR("warning")))
        one->status = LISTED_WARNING;
    one->node_maintenance = arena_str(a, node_text(n, "NodeMaintenance"));
}

const char *listed_status_name(enum listed_status status)
{
    static const char *const names[] = {
        [LISTED_PASSING] = "passing", [LISTED_WARNING] = "warning", [LISTED_CRITICAL] = "critical"};

    return names[status];
}

struct listed_check listed_maintenance(struct str service_id, struct str reason, struct arena *a)
{
    return (struct listed_check){
        .id = service_id.n ? arena_printf(a, "_service_maintenance:%.*s", STR_ARG(service_id))
                           : STR("_node_maintenance"),
        .name = service_id.n ? STR("Service Maintenance Mode") : STR("Node Maintenance Mode"),
        .type = STR("maintenance"),
        .notes = reason,
        .status = LISTED_CRITICAL};
}

static struct listed_check read_check(const struct node *n, struct arena *a)
{
    struct listed_check check = {.id = arena_str(a, node_text(n, "CheckID")),
                                 .name = arena_str(a, node_text(n, "Name")),
                                 .type = arena_str(a, node_text(n, "Type")),
                                 .notes = arena_str(a, node_text(n, "Notes"))};

    while (check.status < LISTED_CRITICAL &&
           !str_eq(node_text(n, "Status"), str_from(listed_status_name(check.status))))
        check.status++;
    return check;
}

static int compare_checks(const void *x, const void *y)
{
    const struct listed_check *a = x, *b = y;

    return str_cmp(a->id, b->id);
}

/* Give an instance checks that add up to its status. Without a `list` from its host, one check
 * stands for all. What weft has withdrawn although its checks pass is in maintenance. */
static void read_checks(const struct node *n, const struct node *list, struct arena *a,
                        struct listed_instance *one)
{
    bool is_explained = one->is_host_lost || one->node_maintenance.n > 0;

    one->checks = ARENA_ARRAY(a, (list ? list->count : 1) + 1, struct listed_check);
    for (const struct node *check = list ? list->first : NULL; check; check = check->next)
        one->checks[one->check_count++] = read_check(check, a);
    if (!list)
        one->checks[one->check_count++] = (struct listed_check){
            .id = arena_printf(a, "service:%.*s", STR_ARG(one->id)),
            .name = arena_printf(a, "Service '%.*s' check", STR_ARG(one->name)),
            .status = one->status};
    for (struct listed_check *c = one->checks; c < one->checks + one->check_count; c++) {
        is_explained |= c->status == LISTED_CRITICAL;
        if (c->status == LISTED_CRITICAL && one->is_unchecked)
            c->output = STR(WITHDRAWN_UNCHECKED);
    }
    if (list ? one->status == LISTED_CRITICAL && !is_explained : node_is_true(n, "drained"))
        one->checks[one->check_count++] = listed_maintenance(one->id, STR("withdrawn by weft"), a);
    qsort(one->checks, one->check_count, sizeof(*one->checks), compare_checks);
}

static int compare_instances(const void *x, const void *y)
{
    const struct listed_instance *a = x, *b = y;
    int order = str_cmp(a->host, b->host);

    return order ? order : str_cmp(a->id, b->id);
}

/* `former` may be NULL. */
static void await_host(struct listed_instance *one, const struct listing *former, struct listing *l)
{
    const struct listed_instance *was =
        former && former->count > 0
            ? bsearch(one, former->instances, former->count, sizeof(*one), compare_instances)
            : NULL;

    if (!was || was->is_host_lost)
        return;
    one->is_host_lost = false;
    one->status = was->status;
    l->has_awaited_host = true;
}

static void read_instance(const struct node *n, const struct listing *former, struct arena *nodes,
                          struct listing *l)
{
    struct arena *a = &l->part.arena;
    struct str instance = node_text(n, "instance"), text = node_text(n, "consul");
    struct listed_instance one = {
        .host = arena_str(a, node_text(n, "host")),
        .id = instance.n ? arena_printf(a, "%.*s-%.*s", STR_ARG(l->name), STR_ARG(instance))
                         : l->name,
        .name = l->name,
        .meta = STR("{}"),
        .passing_weight = MIN(read_number(n, "weight", UINT32_MAX, 1), (uint32_t)UINT16_MAX),
        .warning_weight = 1};
    struct node *consul = NULL, *checks;
    struct err ignored;

    if (!addr_parse_ip(node_text(n, "address"), &one.host_address) ||
        (text.n && json_read(text, nodes, &consul, &ignored)))
        return;
    one.at = one.host_address;
    one.at.port = (uint16_t)read_number(n, "port", UINT16_MAX, 0);
    if (consul)
        read_consul(consul, a, &one);
    if (node_is_true(n, "critical"))
        one.status = LISTED_CRITICAL;
    one.is_unchecked = node_is_true(n, "unchecked");
    one.is_host_lost = node_is_true(n, "lost");
    if (one.is_host_lost && !node_is_true(n, "drained"))
        await_host(&one, former, l);
    checks = consul ? node_get(consul, STR("Checks")) : NULL;
    read_checks(n, checks && checks->kind == NODE_LIST ? checks : NULL, a, &one);
    l->instances[l->count++] = one;
}

static struct listing *read_listing(const struct resource *r, const struct listing *former)
{
    struct listing *l = part_new(sizeof(*l));
    const struct node *list = NULL;
    struct err ignored; /* it stays without a name */
    struct arena nodes;
    struct node *n;

    memcpy(l->hash, r->hash, sizeof(l->hash));
    arena_init(&nodes);
    if (json_read((struct str){r->json, r->n}, &nodes, &n, &ignored) == 0) {
        l->ns = arena_str(&l->part.arena, node_text(n, "namespace"));
        l->name = arena_str(&l->part.arena, node_text(n, "name"));
        l->yields_name = node_is_true(n, "yieldsName");
        list = node_get(n, STR("instances"));
    }
    if (list) {
        l->is_known = true;
        l->instances = ARENA_ARRAY(&l->part.arena, list->count + 1, struct listed_instance);
        for (const struct node *one = list->first; one; one = one->next)
            read_instance(one, former, &nodes, l);
        qsort(l->instances, l->count, sizeof(*l->instances), compare_instances);
    }
    arena_done(&nodes);
    return l;
}

/* ---- reading all ---- */

static bool is_one(struct str key)
{
    return str_starts(key, STR(LISTING_KIND "/"));
}

bool listing_is_key(struct str key)
{
    return is_one(key) || str_eq(key, STR(LISTINGS_KEY));
}

static void release_listings(struct part *p)
{
    struct listings *all = CONTAINER(p, struct listings, part);
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        part_unref(e->value);
    map_done(&all->by_key);
    map_done(&all->by_name);
}

static bool is_current(const struct listing *l, const struct resource *r, bool awaits_hosts)
{
    return l && hash_eq(l->hash, r->hash) && (awaits_hosts || !l->has_awaited_host);
}

static bool is_unchanged(const struct resources *r, const struct listings *before,
                         bool awaits_hosts)
{
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(&r->by_key, &i));) {
        if (is_one(e->key) && !is_current(map_get(&before->by_key, e->key), e->value, awaits_hosts))
            return false;
        count += is_one(e->key);
    }
    return count == before->by_key.count;
}

static int claim_of(const struct listings *all, const struct listing *l)
{
    return str_eq(l->ns, all->ns) ? 2 : !l->yields_name;
}

/* A name means the service with the strongest claim, and none if several have that claim. */
static void give_names(struct listings *all)
{
    const struct map_entry *e;
    struct map strongest;

    map_init(&strongest);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        struct listing *l = e->value;
        const struct listing *rival = map_get(&strongest, l->name);

        if (rival && rival->count > 0 && l->count > 0)
            all->shared_name = l->name;
        if (!rival || claim_of(all, l) > claim_of(all, rival)) {
            map_put(&strongest, l->name, l);
            if (claim_of(all, l) > 0)
                map_put(&all->by_name, l->name, l);
        } else if (claim_of(all, l) == claim_of(all, rival)) {
            map_del(&all->by_name, l->name);
        }
    }
    map_done(&strongest);
}

struct listings *listings_read(const struct resources *r, struct str ns, struct listings *before,
                               bool awaits_hosts)
{
    struct resource **sorted;
    struct listings *all;

    if (!map_get(&r->by_key, STR(LISTINGS_KEY)))
        return NULL;
    if (before && str_eq(before->ns, ns) && is_unchanged(r, before, awaits_hosts))
        return part_ref(before);
    all = part_new(sizeof(*all));
    all->part.unref_children = release_listings;
    all->ns = arena_str(&all->part.arena, ns);
    map_init(&all->by_key);
    map_init(&all->by_name);
    sorted = resources_sorted(r);
    for (size_t i = 0; i < r->by_key.count; i++) {
        const struct str key = resource_key(sorted[i]);
        struct listing *former = before ? map_get(&before->by_key, key) : NULL;

        if (is_current(former, sorted[i], awaits_hosts))
            map_put(&all->by_key, key, part_ref(former));
        else if (is_one(key))
            map_put(&all->by_key, key, read_listing(sorted[i], awaits_hosts ? former : NULL));
    }
    mem_free(sorted);
    give_names(all);
    return all;
}

const struct listing *listings_find(const struct listings *all, struct str name)
{
    const struct listing *l;
    struct arena a;

    arena_init(&a);
    l = map_get(&all->by_name, listing_mesh_name(name, &a));
    arena_done(&a);
    return l;
}

bool listed_has_tag(const struct listed_instance *one, struct str tag)
{
    for (size_t i = 0; i < one->tag_count; i++) {
        if (str_eq_nocase(one->tags[i], tag))
            return true;
    }
    return false;
}
