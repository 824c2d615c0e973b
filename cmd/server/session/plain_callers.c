#include "cmd/server/session/plain_callers.h"

#include <stdio.h>

#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/selectors.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/snapshot.h"
#include "store/records/registry.h"

#define KEY_BYTES 256
#define SWEEP_MS  3600000

struct plain_caller {
    struct addr at; /* the caller's address, with the port that it calls */
    unsigned open;
    unsigned older; /* those of them that were open before the port was captured */
    int64_t last_ms;
    bool is_mutual;       /* by now; it is kept because another server may remember it otherwise */
    bool was_mutual_last; /* its newest connection, although older ones may be open */
};

/* One host that has reported since the server started. */
struct plain_host {
    char *id;
    bool is_connected;
    struct map callers; /* "IP:PORT" -> struct plain_caller * */
};

struct plain_callers {
    const struct server_state *server;
    struct session_handler handler;
    struct map hosts; /* host id -> struct plain_host * */
    int64_t swept_ms;
};

static void host_free(struct plain_host *h)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&h->callers, &i));)
        mem_free(e->value);
    map_done(&h->callers);
    mem_free(h->id);
    mem_free(h);
}

static void hosts_done(struct map *hosts)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(hosts, &i));)
        host_free(e->value);
    map_done(hosts);
}

void plain_callers_free(struct plain_callers *p)
{
    if (!p)
        return;
    list_remove(&p->handler.link);
    hosts_done(&p->hosts);
    mem_free(p);
}

/* ---- reports ---- */

static bool is_recent(const struct plain_caller *c, int64_t now_ms)
{
    return c->open > 0 || now_ms - c->last_ms < PLAIN_CALLERS_KEEP_MS;
}

/* Callers that stay away are forgotten, and so are hosts that have left the mesh. */
static void sweep(struct plain_callers *p, int64_t now_ms)
{
    const struct map_entry *e, *c;

    if (now_ms - p->swept_ms < SWEEP_MS)
        return;
    p->swept_ms = now_ms;
    for (size_t i = 0; (e = map_each(&p->hosts, &i));) {
        struct plain_host *h = e->value;

        for (size_t k = 0; (c = map_each(&h->callers, &k));) {
            if (!is_recent(c->value, now_ms))
                mem_free(map_del(&h->callers, c->key));
        }
        if (!registry_host(p->server->registry, str_from(h->id)))
            host_free(map_del(&p->hosts, e->key));
    }
}

static struct plain_host *host_for(struct map *hosts, struct str id)
{
    struct plain_host *h = map_get(hosts, id);

    if (h)
        return h;
    h = MEM_NEW(struct plain_host);
    h->id = str_dup(id);
    map_init(&h->callers);
    map_put(hosts, id, h);
    return h;
}

/* The agent has the same limit: above it, it has forgotten someone. */
static void make_room(struct plain_host *h)
{
    const struct map_entry *e, *oldest = NULL;
    int64_t last_ms = INT64_MAX;

    for (size_t i = 0;
         h->callers.count >= LIMIT_PLAINTEXT_CALLERS && (e = map_each(&h->callers, &i));) {
        const struct plain_caller *c = e->value;

        if (c->open == 0 && (c->is_mutual ? 0 : c->last_ms) < last_ms) {
            last_ms = c->is_mutual ? 0 : c->last_ms;
            oldest = e;
        }
    }
    if (oldest)
        mem_free(map_del(&h->callers, oldest->key));
}

/* Returns NULL if the table is full. */
static struct plain_caller *caller_for(struct plain_host *h, const struct addr *at)
{
    char text[ADDR_TEXT_MAX];
    struct str key = str_from(addr_format(at, text));
    struct plain_caller *c = map_get(&h->callers, key);

    if (c)
        return c;
    make_room(h);
    if (h->callers.count >= LIMIT_PLAINTEXT_CALLERS)
        return NULL;
    c = MEM_NEW(struct plain_caller);
    c->at = *at;
    map_put(&h->callers, key, c);
    return c;
}

static void take_report(struct plain_host *h, const struct node *report, int64_t now_ms)
{
    const struct node *list = node_get(report, STR("callers"));

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        uint64_t port, open;
        struct plain_caller *c;
        struct addr at;
        int64_t ago_ms;

        if (!addr_parse_ip(node_text(n, "address"), &at) ||
            !str_uint(node_text(n, "port"), 1, 65535, &port) ||
            !str_uint(node_text(n, "open"), 0, UINT32_MAX, &open) ||
            !str_int(node_text(n, "agoMs"), 0, INT64_MAX, &ago_ms))
            continue;
        at.port = (uint16_t)port;
        c = caller_for(h, &at);
        if (!c)
            continue;
        c->is_mutual = node_is_true(n, "mutual");
        c->was_mutual_last = node_is_true(n, "mutualLast");
        c->open = c->is_mutual ? 0 : (unsigned)open;
        c->older = (unsigned)MIN(node_uint(n, "older"), open);
        c->last_ms = MAX(now_ms - ago_ms, c->last_ms);
    }
}

static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    struct plain_callers *p = arg;
    int64_t now_ms = loop_wall_ms(p->server->loop);
    struct plain_host *h;

    sweep(p, now_ms);
    h = host_for(&p->hosts, host_id);
    h->is_connected = true;
    take_report(h, msg, now_ms);
}

/* Without a session it is not known which connections are open. */
static void on_close(void *arg, struct str host_id)
{
    const struct plain_callers *p = arg;
    struct plain_host *h = map_get(&p->hosts, host_id);
    const struct map_entry *e;

    if (h)
        h->is_connected = false;
    for (size_t i = 0; h && (e = map_each(&h->callers, &i));) {
        struct plain_caller *c = e->value;

        c->open = c->older = 0;
    }
}

struct plain_callers *plain_callers_new(struct server_state *s)
{
    struct plain_callers *p = MEM_NEW(struct plain_callers);

    p->server = s;
    map_init(&p->hosts);
    p->handler = (struct session_handler){
        .type = MESSAGE_PLAINTEXT, .on_message = on_message, .on_close = on_close, .arg = p};
    sessions_add_handler(s, &p->handler);
    return p;
}

/* ---- several servers ---- */

/* A row has the form of an agent's report. */
void plain_callers_export(const struct plain_callers *p, struct json_writer *w, const char *name)
{
    int64_t now_ms = loop_wall_ms(p->server->loop);
    const struct map_entry *e, *one;
    char text[ADDR_TEXT_MAX];

    json_array(w, name);
    for (size_t i = 0; (e = map_each(&p->hosts, &i));) {
        const struct plain_host *h = e->value;

        json_object(w, NULL);
        json_str(w, "host", e->key);
        json_flag(w, "connected", h->is_connected);
        json_array(w, "callers");
        for (size_t k = 0; (one = map_each(&h->callers, &k));) {
            const struct plain_caller *c = one->value;

            json_object(w, NULL);
            json_cstr(w, "address", addr_format_ip(&c->at, text));
            json_uint(w, "port", c->at.port);
            json_uint(w, "open", c->open);
            json_uint(w, "older", c->older);
            json_int(w, "agoMs", MAX(now_ms - c->last_ms, (int64_t)0));
            json_flag(w, "mutual", c->is_mutual);
            json_flag(w, "mutualLast", c->was_mutual_last);
            json_end(w);
        }
        json_end(w);
        json_end(w);
    }
    json_end(w);
}

static void copy_hosts(const struct map *from, bool is_connected, struct map *to)
{
    const struct map_entry *e, *one;

    for (size_t i = 0; (e = map_each(from, &i));) {
        const struct plain_host *h = e->value;
        struct plain_host *copy = h->is_connected == is_connected ? host_for(to, e->key) : NULL;

        if (!copy)
            continue;
        copy->is_connected |= is_connected;
        for (size_t k = 0; (one = map_each(&h->callers, &k));) {
            const struct plain_caller *c = one->value;
            struct plain_caller *same = caller_for(copy, &c->at);

            if (same)
                *same = (struct plain_caller){c->at,        c->open,
                                              c->older,     MAX(c->last_ms, same->last_ms),
                                              c->is_mutual, c->was_mutual_last};
        }
    }
}

/* What the server of a host's session says comes last, and prevails. */
static void merge_hosts(const struct plain_callers *p, const struct elsewhere *elsewhere,
                        struct map *out)
{
    copy_hosts(&p->hosts, false, out);
    for (size_t i = 0; i < elsewhere->count; i++) {
        struct plain_host *h = host_for(out, node_text(elsewhere->rows[i], "host"));

        h->is_connected |= node_is_true(elsewhere->rows[i], "connected");
        take_report(h, elsewhere->rows[i], loop_wall_ms(p->server->loop));
    }
    copy_hosts(&p->hosts, true, out);
}

bool plain_callers_is_mutual(const struct plain_callers *p, const struct elsewhere *elsewhere,
                             struct str host_id, const struct addr *at)
{
    const struct plain_host *h = map_get(&p->hosts, host_id);
    const struct plain_caller *c;
    char text[ADDR_TEXT_MAX];
    struct map reported;
    bool is_mutual;

    map_init(&reported);
    for (size_t i = 0; i < elsewhere->count && !(h && h->is_connected); i++) {
        if (str_eq(node_text(elsewhere->rows[i], "host"), host_id))
            take_report(host_for(&reported, host_id), elsewhere->rows[i],
                        loop_wall_ms(p->server->loop));
    }
    h = reported.count > 0 ? map_get(&reported, host_id) : h;
    c = h ? map_get(&h->callers, str_from(addr_format(at, text))) : NULL;
    is_mutual = c && (c->is_mutual || c->was_mutual_last);
    hosts_done(&reported);
    return is_mutual;
}

bool plain_callers_has_joined(const struct server_state *s, const struct registry_host *h,
                              int64_t call_ms)
{
    const struct session *x = session_of(s, h->id);

    return h->state == REGISTRY_ACTIVE && call_ms < h->created_ms &&
           presence_has_agent(s->presences, h->id) && !(x && session_is_uncaptured(x));
}

/* ---- callers that a change refuses ---- */

struct refusal_report {
    struct map reported; /* host id -> struct plain_host *, of all servers */
    bool is_partial;
    bool wants_joined; /* which of the two lists is being written */
    const struct server_state *server;
    struct object *const *before, *const *after;
    size_t before_count, after_count;
    struct map hosts; /* address -> struct registry_host * */
    /* "HOST-ID PORT", and "HOST-ID 0" for any of the host -> struct registry_workload * */
    struct map workloads;
    struct arena arena;
    struct json_writer w;
    size_t connections, containers;
};

static struct str workload_key(struct str host_id, uint16_t port, char key[KEY_BYTES])
{
    int n = snprintf(key, KEY_BYTES, "%.*s %u", STR_ARG(host_id), port);

    return (struct str){key, MIN((size_t)MAX(n, 0), KEY_BYTES - 1u)};
}

static struct labels labels_of(struct arena *a, const struct registry_workload *w)
{
    struct labels labels = {ARENA_ARRAY(a, w->label_count + 1, struct label), w->label_count};

    for (size_t i = 0; i < w->label_count; i++)
        labels.items[i] = (struct label){w->labels[i].name, w->labels[i].value};
    return labels;
}

static int mode_of(struct refusal_report *r, bool after, const struct registry_workload *w,
                   uint16_t port)
{
    const struct labels labels = labels_of(&r->arena, w);

    return catalog_mtls_mode(after ? r->after : r->before, after ? r->after_count : r->before_count,
                             str_from(r->server->settings.root_namespace), w->ns, &labels, port);
}

static bool becomes_strict(struct refusal_report *r, const struct registry_workload *w,
                           uint16_t port)
{
    return mode_of(r, false, w, port) != MTLS_STRICT && mode_of(r, true, w, port) == MTLS_STRICT;
}

static void index_registry(struct refusal_report *r)
{
    const struct registry *reg = r->server->registry;
    const struct registry_workload *w;
    const struct registry_host *h;
    char key[KEY_BYTES];

    for (size_t i = 0; (h = registry_host_each(reg, &i));) {
        if (h->state == REGISTRY_ACTIVE && h->address.n)
            map_put(&r->hosts, h->address, (void *)(uintptr_t)h);
    }
    for (size_t i = 0; (w = registry_workload_each(reg, &i));) {
        if (w->port_count == 0)
            continue;
        /* A port with several names becomes strict with any of them. */
        if (!map_get(&r->workloads, workload_key(w->host, w->ports[0].port, key)) ||
            becomes_strict(r, w, w->ports[0].port))
            map_put(&r->workloads, workload_key(w->host, w->ports[0].port, key),
                    (void *)(uintptr_t)w);
        map_put(&r->workloads, workload_key(w->host, 0, key), (void *)(uintptr_t)w);
    }
}

static struct str host_name(const struct refusal_report *r, struct str id)
{
    const struct registry_host *h = registry_host(r->server->registry, id);

    return h ? h->name : id;
}

static void write_caller(struct refusal_report *r, struct str host_id,
                         const struct registry_workload *w, const struct plain_caller *c)
{
    char text[ADDR_TEXT_MAX];
    const struct registry_host *from = map_get(&r->hosts, str_from(addr_format_ip(&c->at, text)));
    const struct labels labels = labels_of(&r->arena, w);
    /* A member's call to a container's published port stays plaintext. */
    const bool has_joined = from && c->open == 0 && !container_port_of(&labels) &&
                            plain_callers_has_joined(r->server, from, c->last_ms);

    /* Mesh hosts use plaintext only because of DISABLE, and will follow the new mode. */
    if (has_joined != r->wants_joined || (from && mode_of(r, false, w, c->at.port) == MTLS_DISABLE))
        return;
    json_object(&r->w, NULL);
    json_cstr(&r->w, "address", text);
    if (from)
        json_str(&r->w, "host", from->name);
    json_str(&r->w, "namespace", w->ns);
    json_str(&r->w, "service", w->service);
    json_uint(&r->w, "port", container_port_named(&labels, c->at.port));
    json_str(&r->w, "at", host_name(r, host_id));
    json_time(&r->w, "last", c->last_ms);
    json_uint(&r->w, "open", c->open);
    json_flag(&r->w, "nextIsMutual",
              has_joined ||
                  (from && c->older > 0 && c->older == c->open && !container_port_of(&labels) &&
                   plain_callers_has_joined(r->server, from, 0)));
    json_end(&r->w);
    r->connections += c->open;
}

static void write_callers(struct refusal_report *r, const struct plain_host *h)
{
    int64_t now_ms = loop_wall_ms(r->server->loop);
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&h->callers, &i));) {
        const struct plain_caller *c = e->value;
        struct str id = str_from(h->id);
        char key[KEY_BYTES];
        const struct registry_workload *w =
            map_get(&r->workloads, workload_key(id, c->at.port, key));

        if (!w) /* a port that a document adds to those of the host */
            w = map_get(&r->workloads, workload_key(id, 0, key));
        if (w && !c->is_mutual && is_recent(c, now_ms) && becomes_strict(r, w, c->at.port))
            write_caller(r, id, w, c);
    }
}

static void write_list(struct refusal_report *r, const char *name, bool wants_joined)
{
    const struct map_entry *e;

    r->wants_joined = wants_joined;
    json_array(&r->w, name);
    for (size_t i = 0; (e = map_each(&r->reported, &i));)
        write_callers(r, e->value);
    json_end(&r->w);
}

static bool has_reported(const struct refusal_report *r, struct str host_id)
{
    const struct plain_host *h = map_get(&r->reported, host_id);

    return h && (h->is_connected || !r->is_partial);
}

/* Write the hosts that have not reported, so that silence is not read as "no callers". Returns how
 * many ports become strict. */
static size_t write_unknown(struct refusal_report *r)
{
    const struct registry_workload *w;
    struct labels labels;
    struct map unknown;
    size_t ports = 0;

    map_init(&unknown);
    for (size_t i = 0; (w = registry_workload_each(r->server->registry, &i));) {
        if (w->port_count == 0 || !becomes_strict(r, w, w->ports[0].port))
            continue;
        ports++;
        labels = labels_of(&r->arena, w);
        r->containers += container_port_of(&labels) != 0;
        if (has_reported(r, w->host) || map_get(&unknown, w->host))
            continue;
        json_str(&r->w, NULL, host_name(r, w->host));
        map_put(&unknown, w->host, r);
    }
    map_done(&unknown);
    return ports;
}

void plain_callers_refused(const struct plain_callers *p, const struct elsewhere *elsewhere,
                           struct object *const *before, size_t before_count,
                           struct object *const *after, size_t after_count, struct buf *json)
{
    struct refusal_report r = {.is_partial = elsewhere->is_partial,
                               .server = p->server,
                               .before = before,
                               .before_count = before_count,
                               .after = after,
                               .after_count = after_count,
                               .w = json_writer(json)};
    size_t ports;

    arena_init(&r.arena);
    map_init(&r.hosts);
    map_init(&r.workloads);
    map_init(&r.reported);
    merge_hosts(p, elsewhere, &r.reported);
    index_registry(&r);
    json_object(&r.w, NULL);
    write_list(&r, "callers", false);
    write_list(&r, "joined", true);
    json_array(&r.w, "unknown");
    ports = write_unknown(&r);
    json_end(&r.w);
    json_uint(&r.w, "connections", r.connections);
    json_uint(&r.w, "ports", ports);
    json_uint(&r.w, "containers", r.containers);
    json_end(&r.w);
    hosts_done(&r.reported);
    map_done(&r.hosts);
    map_done(&r.workloads);
    arena_done(&r.arena);
}

/* ---- connections that a policy resets ---- */

static bool is_guarded(const struct catalog *all, const struct object_list *policies,
                       const struct registry_workload *w, struct arena *a)
{
    const struct local_service s = {.ns = w->ns, .name = w->service, .labels = labels_of(a, w)};
    bool is = false;

    for (size_t i = 0; i < policies->count && !is; i++)
        is = selectors_may_guard(all, policies->items[i], &s);
    return is;
}

#define CALLERS_NAMED 4u

struct reset_search {
    const struct server_state *server;
    const struct object_list *policies;
    struct arena *arena;
    struct str names;
    size_t callers, connections;
};

/* The names of one port share its connections, and a policy of any of them guards it. */
static const struct registry_workload *find_guarded(const struct reset_search *x,
                                                    struct str host_id, uint16_t port)
{
    size_t count;
    const struct registry_workload *w = registry_workloads_of(x->server->registry, host_id, &count);

    for (size_t i = 0; i < count; i++) {
        if (w[i].port_count > 0 && w[i].ports[0].port == port &&
            is_guarded(publish_catalog(x->server->publish), x->policies, &w[i], x->arena))
            return &w[i];
    }
    return NULL;
}

static void add_resets(struct reset_search *x, struct str host_id, const struct plain_host *h)
{
    const struct map_entry *e;
    char ip[ADDR_TEXT_MAX];

    for (size_t i = 0; (e = map_each(&h->callers, &i));) {
        const struct plain_caller *c = e->value;
        const struct registry_workload *w = c->older ? find_guarded(x, host_id, c->at.port) : NULL;

        if (!w)
            continue;
        x->connections += c->older;
        if (x->callers++ < CALLERS_NAMED)
            x->names = arena_printf(x->arena, "%.*s%s%s to %.*s/%.*s", STR_ARG(x->names),
                                    x->names.n ? ", " : "", addr_format_ip(&c->at, ip),
                                    STR_ARG(w->ns), STR_ARG(w->service));
    }
}

size_t plain_callers_find_reset(const struct plain_callers *p, const struct elsewhere *elsewhere,
                                const struct object_list *policies, struct arena *a,
                                struct str *callers)
{
    struct reset_search x = {p->server, policies, a, STR(""), 0, 0};
    struct map reported = {0};
    const struct map_entry *e;

    merge_hosts(p, elsewhere, &reported);
    for (size_t i = 0; (e = map_each(&reported, &i));)
        add_resets(&x, e->key, e->value);
    hosts_done(&reported);
    *callers = x.callers > CALLERS_NAMED ? arena_printf(a, "%.*s and %zu more", STR_ARG(x.names),
                                                        x.callers - CALLERS_NAMED)
                                         : x.names;
    return x.connections;
}
