#include "cmd/server/api/fleet_events.h"

#include "cmd/server/api/api.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/sync.h"
#include "store/records/registry.h"

struct fleet_item {
    struct fleet_item *next; /* among the changed ones */
    enum fleet_topic topic;
    struct str key;
    struct str scope; /* the name of a host, or the namespace of a service */
    struct str json;
    uint64_t update; /* the last one that found it */
    bool is_deleted; /* it is then only in the list of changes */
};

unsigned fleet_events_topic(struct str name)
{
    if (str_eq_nocase(name, STR("hosts")))
        return BIT(FLEET_HOSTS);
    return str_eq_nocase(name, STR("endpoints")) ? BIT(FLEET_ENDPOINTS) : 0;
}

/* ---- finding changes ---- */

static void free_item(struct fleet_item *item)
{
    str_free(item->key);
    str_free(item->scope);
    str_free(item->json);
    mem_free(item);
}

static void add_change(struct fleet_events *f, struct fleet_item *item)
{
    item->next = f->changed;
    f->changed = item;
}

static void clear_changes(struct fleet_events *f)
{
    while (f->changed) {
        struct fleet_item *item = f->changed;

        f->changed = item->next;
        if (item->is_deleted)
            free_item(item);
    }
}

static void compare(struct fleet_events *f, enum fleet_topic topic, struct str key,
                    struct str scope, struct str json)
{
    struct fleet_item *item = map_get(&f->items[topic], key);

    if (!item) {
        item = MEM_NEW(struct fleet_item);
        item->topic = topic;
        item->key = str_copy(key);
        map_put(&f->items[topic], key, item);
    }
    item->update = f->updates;
    if (str_eq(item->json, json))
        return;
    str_free(item->scope);
    str_free(item->json);
    item->scope = str_copy(scope);
    item->json = str_copy(json);
    add_change(f, item);
}

static struct json_writer begin_item(struct buf *text, enum fleet_topic topic)
{
    struct json_writer w = json_writer(text);

    json_object(&w, NULL);
    json_cstr(&w, "kind", topic == FLEET_HOSTS ? "Host" : "Endpoints");
    return w;
}

static void compare_hosts(struct fleet_events *f, const struct server_state *s, struct buf *text)
{
    const struct registry_host *h;

    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        struct json_writer w = begin_item(text, FLEET_HOSTS);

        api_write_stored_host(s, &w, h);
        json_end(&w);
        compare(f, FLEET_HOSTS, h->id, h->name, buf_str(text));
        buf_clear(text);
    }
}

static void compare_endpoints(struct fleet_events *f, const struct catalog *c, struct buf *text)
{
    for (size_t i = 0; i < c->service_count; i++) {
        const struct service *s = c->services[i];
        struct json_writer w = begin_item(text, FLEET_ENDPOINTS);

        json_str(&w, "service", s->key);
        catalog_write_workloads(s->workloads, s->workload_count, json_slot(&w, "endpoints"));
        json_end(&w);
        compare(f, FLEET_ENDPOINTS, s->key, s->ns, buf_str(text));
        buf_clear(text);
    }
}

/* Delete the items that this update has not found. */
static void sweep(struct fleet_events *f)
{
    const struct map_entry *e;

    for (size_t topic = 0; topic < FLEET_TOPICS; topic++) {
        for (size_t i = 0; (e = map_each(&f->items[topic], &i));) {
            struct fleet_item *item = e->value;

            if (item->update == f->updates)
                continue;
            (void)map_del(&f->items[topic], item->key); /* the value is `item` */
            item->is_deleted = true;
            add_change(f, item);
        }
    }
}

void fleet_events_update(struct fleet_events *f, const struct server_state *s, unsigned topics)
{
    struct buf text;

    if (!topics) {
        fleet_events_done(f);
        return;
    }
    clear_changes(f);
    f->updates++;
    buf_init(&text, FLEET_TEXT_MAX);
    if (topics & BIT(FLEET_HOSTS))
        compare_hosts(f, s, &text);
    if (topics & BIT(FLEET_ENDPOINTS))
        compare_endpoints(f, publish_catalog(s->publish), &text);
    buf_done(&text);
    sweep(f); /* last, so that a deletion is sent before the host that takes over its name */
}

void fleet_events_done(struct fleet_events *f)
{
    f->updates++;
    clear_changes(f);
    sweep(f);
    clear_changes(f);
    for (size_t topic = 0; topic < FLEET_TOPICS; topic++)
        map_done(&f->items[topic]);
}

/* ---- writing ---- */

static void write_deletion(const struct fleet_item *item, struct buf *out)
{
    struct json_writer w;

    buf_adds(out, "event: deleted\ndata: ");
    w = begin_item(out, item->topic);
    json_str(&w, item->topic == FLEET_HOSTS ? "id" : "service", item->key);
    if (item->topic == FLEET_HOSTS && item->is_deleted)
        json_str(&w, "name", item->scope);
    json_end(&w);
    buf_adds(out, "\n\n");
}

static void write_modification(const struct fleet_item *item, const struct api_caller *caller,
                               struct buf *out)
{
    struct json_writer w;

    buf_adds(out, "event: modified\ndata: ");
    if (item->topic == FLEET_HOSTS && caller->reads_own) {
        w = json_writer(out);
        json_object(&w, NULL);
        read_access_write_host(caller, item->json, &w);
        json_end(&w);
    } else {
        buf_add(out, item->json);
    }
    buf_adds(out, "\n\n");
}

/* A host that leaves the caller's namespaces is deleted, as far as the caller can see. */
static void write_item(const struct fleet_item *item, const struct server_state *s,
                       const struct api_caller *caller, struct fleet_reader *r, struct buf *out)
{
    bool is_visible = true, was_visible = true;

    if (!(r->topics & BIT(item->topic)))
        return;
    if (item->topic == FLEET_ENDPOINTS) {
        is_visible = was_visible = read_access_allows(caller, item->scope);
    } else if (caller->reads_own) {
        is_visible = read_access_allows_host(caller, s->registry, item->key);
        was_visible = map_del(&r->hosts, item->key) != NULL;
        if (is_visible)
            map_put(&r->hosts, item->key, r);
    }
    if (is_visible && !item->is_deleted)
        write_modification(item, caller, out);
    else if (was_visible)
        write_deletion(item, out);
}

void fleet_events_write(const struct fleet_events *f, const struct server_state *s,
                        const struct api_caller *caller, struct fleet_reader *r, struct buf *out)
{
    const struct map_entry *e;

    if (r->has_state) {
        for (const struct fleet_item *item = f->changed; item; item = item->next)
            write_item(item, s, caller, r, out);
        return;
    }
    for (size_t topic = 0; topic < FLEET_TOPICS; topic++) {
        for (size_t i = 0; (e = map_each(&f->items[topic], &i));)
            write_item(e->value, s, caller, r, out);
    }
    buf_adds(out, "event: synced\ndata: {}\n\n");
    r->has_state = true;
}

void fleet_reader_done(struct fleet_reader *r)
{
    map_done(&r->hosts);
}
