#include "cmd/modules/consul/agent/consul_lookups.h"

#include <stdio.h>

#include "cmd/agent/dns/dns_search.h"
#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/dns.h"
#include "mesh/format/json.h"
#include "mesh/os/loop.h"
#include "mesh/os/resolver.h"
#include "proxy/rpc/fetch.h"

#define FRESH_MS  1000
#define CONSUL_MS 1000 /* for an answer; resolvers give up after a few seconds */
/* Limit (Capture): Different names for which Consul's DNS asks the previous Consul or a nameserver
 * in a second. If exceeded: Further answers lack what they would say. */
#define ENTRIES_MAX 1024u

struct entry {
    struct loop *loop;
    struct consul_found found;
    struct arena arena;
    int64_t until_ms;
    struct lookup *lookup; /* at most one of these two is under way */
    struct fetch *fetch;
    struct search_wait *waits;
};

struct consul_lookups {
    const struct consul_zone *zone;
    struct loop *loop;
    struct resolver *resolver; /* made when it is first needed */
    struct map entries;
};

static void begin_result(struct entry *e, size_t count)
{
    arena_done(&e->arena);
    arena_init(&e->arena);
    e->found = (struct consul_found){.instances =
                                         ARENA_ARRAY(&e->arena, count + 1, struct listed_instance)};
}

static void finish(struct entry *e, bool has_failed)
{
    e->lookup = NULL;
    e->fetch = NULL;
    e->found.has_failed = has_failed;
    e->until_ms = loop_now_ms(e->loop) + FRESH_MS;
    dns_search_resume(&e->waits);
}

static void on_addresses(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct entry *e = arg;

    if (!err)
        begin_result(e, answer->count);
    for (size_t i = 0; !err && i < answer->count; i++)
        NEXT_SLOT(e->found.instances, e->found.count, answer->count).at = answer->addrs[i];
    finish(e, err != NULL);
}

static void read_row(const struct node *row, struct arena *a, struct listed_instance *one)
{
    const struct node *tags = node_first(row, "Service.Tags");

    one->id = node_text(row, "Service.ID");
    one->name = node_text(row, "Service.Service");
    one->address =
        node_text(row, node_text(row, "Service.Address").n ? "Service.Address" : "Node.Address");
    if (!addr_parse_ip(one->address, &one->at))
        one->at = (struct addr){0};
    else
        one->address = node_text(row, "Service.Address");
    one->host = node_text(row, "Node.Node");
    one->at.port = (uint16_t)node_uint(row, "Service.Port");
    one->passing_weight = (uint32_t)MAX(node_uint(row, "Service.Weights.Passing"), (uint64_t)1);
    one->tags = ARENA_ARRAY(a, tags ? tags->parent->count : 0, struct str);
    for (; tags; tags = tags->next)
        NEXT_SLOT(one->tags, one->tag_count, tags->parent->count) = tags->text;
    for (const struct node *check = node_first(row, "Checks"); check; check = check->next) {
        if (str_eq(node_text(check, "Status"), STR("critical")))
            one->status = LISTED_CRITICAL;
    }
}

static void on_instances(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct entry *e = arg;
    struct node *rows = NULL;
    struct err ignored; /* the queries of the API report Consul's failures */
    struct arena a;

    arena_init(&a);
    if (!err && answer->status == 200 &&
        json_read(arena_str(&a, answer->body), &a, &rows, &ignored) == 0) {
        begin_result(e, rows->count);
        for (const struct node *row = rows->first; row; row = row->next)
            read_row(row, &a, &NEXT_SLOT(e->found.instances, e->found.count, rows->count));
        arena_join(&e->arena, &a);
    }
    arena_done(&a);
    finish(e, !rows);
}

static void start(struct consul_lookups *all, struct entry *e, struct str key)
{
    const struct fetch_request r = {
        .server = {.addrs = &all->zone->previous, .addr_count = 1, .mark = all->zone->mark},
        .path = key,
        .answer_max = LIMIT_RESOURCE_BYTES,
        .timeout_ms = CONSUL_MS};

    if (key.p[0] == '/') {
        e->fetch = fetch_start(all->loop, &r, on_instances, e);
        return;
    }
    if (!all->resolver) /* without the mark, so that the names of the mesh are found too */
        all->resolver = resolver_new(all->loop, all->zone->resolv_conf, 0);
    e->lookup = resolver_find(all->resolver, str_cstr(key), on_addresses, e);
}

/* Drop all entries, or those that are neither fresh nor under way. */
static void drop(struct consul_lookups *all, bool drops_all)
{
    const struct map_entry *at;

    for (size_t i = 0; (at = map_each(&all->entries, &i));) {
        struct entry *e = at->value;

        if (!drops_all && (e->lookup || e->fetch || loop_now_ms(e->loop) < e->until_ms))
            continue;
        if (e->fetch)
            fetch_cancel(e->fetch);
        arena_done(&e->arena);
        mem_free(map_del(&all->entries, at->key));
    }
}

const struct consul_found *consul_lookups_find(struct consul_lookups *all, bool is_service,
                                               struct str name, struct search_wait *w)
{
    static const struct consul_found failure = {.has_failed = true};
    char text[DNS_NAME_MAX + 32];
    const struct str key = {
        text, (size_t)snprintf(text, sizeof(text),
                               is_service ? "/v1/health/service/%.*s?stale" : "%.*s:1",
                               STR_ARG(str_sub(name, 0, DNS_NAME_MAX)))};
    struct entry *e = map_get(&all->entries, key);

    if (!e && all->entries.count >= ENTRIES_MAX)
        drop(all, false);
    if (!e && (all->entries.count >= ENTRIES_MAX || !http_is_token(name) || str_has(name, '%') ||
               str_has(name, '#')))
        return &failure;
    if (!e) {
        e = MEM_NEW(struct entry);
        e->loop = all->loop;
        (void)map_put(&all->entries, key, e); /* it is new */
    }
    if (loop_now_ms(e->loop) < e->until_ms)
        return &e->found;
    if (!e->lookup && !e->fetch)
        start(all, e, key);
    dns_search_enqueue(&e->waits, w);
    return NULL;
}

struct consul_lookups *consul_lookups_new(const struct consul_zone *zone, struct loop *loop)
{
    struct consul_lookups *all = MEM_NEW(struct consul_lookups);

    all->zone = zone;
    all->loop = loop;
    map_init(&all->entries);
    return all;
}

void consul_lookups_free(struct consul_lookups *all)
{
    resolver_free(all->resolver);
    drop(all, true);
    map_done(&all->entries);
    mem_free(all);
}
