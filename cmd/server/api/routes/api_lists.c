/* Responses that list hosts, services or certificates: each one that existed at the start, in its
 * state when its slice is written. */
#include "cmd/server/api/call/api_page.h"
#include "cmd/server/api/dispatch/api_slices.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/base/bounded.h"
#include "mesh/catalog/sync.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

#define CERTIFICATES_PAGE 5000u

/* ---- hosts ---- */

struct host_list {
    struct str *ids;
    struct host_totals totals;
    host_list_end_fn *end;
};

static void write_host(struct api_slices *l, size_t i)
{
    struct host_list *hosts = l->items;
    struct server_state *s = l->call.server;
    const struct registry_host *h = registry_host(s->registry, hosts->ids[i]);

    if (!h)
        return;
    json_object(&l->call.writer, NULL);
    api_write_host(&l->call, &l->call.writer, h);
    json_end(&l->call.writer);
    hosts->totals.hosts++;
    hosts->totals.away += h->state == REGISTRY_ACTIVE && !session_of(s, h->id) &&
                          !agentless_is_connected(s, h->id) &&
                          !peer_query_host(l->call.peer_query, h->id);
}

static void end_hosts(struct api_slices *l)
{
    const struct host_list *hosts = l->items;

    json_end(&l->call.writer);
    peer_query_write_silent(l->call.peer_query, &l->call.writer);
    if (hosts->end)
        hosts->end(&l->call, &hosts->totals, &l->call.writer);
    api_name_origins(&l->call);
    api_end(&l->call, 200);
}

static struct api_slices *find_hosts(struct api_call *c, host_list_end_fn *end)
{
    struct api_slices *l = api_slices_new(c);
    struct host_list *hosts = l->items = ARENA_NEW(&l->call.arena, struct host_list);
    const struct registry_host *h;

    hosts->end = end;
    hosts->ids =
        ARENA_ARRAY(&l->call.arena, registry_host_count(c->server->registry) + 1, struct str);
    for (size_t i = 0; (h = registry_host_each(c->server->registry, &i));) {
        if (read_access_allows_host(&c->caller, c->server->registry, h->id))
            hosts->ids[l->count++] = arena_str(&l->call.arena, h->id);
    }
    return l;
}

void api_answer_hosts(struct api_call *c, host_list_begin_fn *begin, host_list_end_fn *end)
{
    struct api_slices *l = find_hosts(c, end);

    (void)begin(&l->call);
    api_slices_run(l, write_host, end_hosts);
}

void api_list_hosts(struct api_call *c)
{
    struct host_list *hosts;
    struct api_slices *l;
    struct api_page page;

    if (!api_page_read(c, SIZE_MAX, &page))
        return;
    l = find_hosts(c, NULL);
    hosts = l->items;
    hosts->ids += api_page_cut(c, &page, hosts->ids, &l->count);
    (void)api_page_begin(&l->call, &page);
    api_slices_run(l, write_host, end_hosts);
}

/* ---- services ---- */

/* Returns NULL if the service no longer exists. */
static const struct service *service_at(const struct api_slices *l, size_t i)
{
    const struct str *keys = l->items;

    return map_get(&publish_catalog(l->call.server->publish)->by_service, keys[i]);
}

static void write_service(struct api_slices *l, size_t i)
{
    const struct service *s = service_at(l, i);

    if (s)
        catalog_write_service(s, json_slot(&l->call.writer, NULL));
}

void api_write_endpoints(struct json_writer *w, const struct service *s)
{
    json_str(w, "service", s->key);
    catalog_write_workloads(s->workloads, s->workload_count, json_slot(w, "endpoints"));
}

static void write_endpoints(struct api_slices *l, size_t i)
{
    const struct service *s = service_at(l, i);

    if (!s)
        return;
    json_object(&l->call.writer, NULL);
    api_write_endpoints(&l->call.writer, s);
    json_end(&l->call.writer);
}

static void end_services(struct api_slices *l)
{
    api_end(&l->call, 200);
}

const char *const api_services_query[] = {"limit", "continue", "name", NULL};

static bool begins_with_label(struct str host, struct str label)
{
    return str_starts_nocase(host, label) && (host.n == label.n || host.p[label.n] == '.');
}

static void answer_services(struct api_call *c, api_item_fn *write)
{
    const struct catalog *all = publish_catalog(c->server->publish);
    struct api_slices *l;
    struct api_page page;
    struct str *keys, name = STR_NONE;

    if (!api_page_read(c, SIZE_MAX, &page))
        return;
    (void)reply_query(c->r, STR("name"), &c->arena, &name); /* none: all */
    l = api_slices_new(c);
    keys = ARENA_ARRAY(&l->call.arena, all->service_count + 1, struct str);
    for (size_t i = 0; i < all->service_count; i++) {
        const struct service *s = all->services[i];

        if ((name.n == 0 || begins_with_label(s->fqdn, name) || begins_with_label(s->name, name)) &&
            read_access_allows(&c->caller, s->ns))
            NEXT_SLOT(keys, l->count, all->service_count) = arena_str(&l->call.arena, s->key);
    }
    l->items = keys + api_page_cut(c, &page, keys, &l->count);
    (void)api_page_begin(&l->call, &page);
    api_slices_run(l, write, end_services);
}

void api_list_services(struct api_call *c)
{
    answer_services(c, write_service);
}

void api_list_endpoints(struct api_call *c)
{
    answer_services(c, write_endpoints);
}

/* ---- certificates ---- */

void api_list_certificates(struct api_call *c)
{
    struct ledger_certificate *list;
    struct json_writer *w;
    struct api_page page;
    size_t count;
    struct err err;

    if (!api_page_read(c, CERTIFICATES_PAGE, &page))
        return;
    if (ledger_certificate_list(c->server->store, STR_NONE, page.after, page.limit + 1, &c->arena,
                                &list, &count, &err)) {
        reply_err(c->r, &err);
        return;
    }
    if (count > page.limit) {
        const struct ledger_certificate *last = &list[--count - 1];

        api_page_continue(
            c, &page,
            arena_printf(&c->arena, "%.*s/%.*s", STR_ARG(last->host), STR_ARG(last->serial)));
    }
    w = api_page_begin(c, &page);
    for (size_t i = 0; i < count; i++) {
        if (list[i].not_after_ms < loop_wall_ms(c->server->loop) - LEDGER_CERTIFICATE_KEEP_MS)
            continue; /* it is kept only for its key */
        json_object(w, NULL);
        json_str(w, "serial", list[i].serial);
        json_str(w, "identity", list[i].identity);
        json_str(w, "host", list[i].host);
        json_time(w, "notAfter", list[i].not_after_ms);
        json_end(w);
    }
    api_end(c, 200);
}
