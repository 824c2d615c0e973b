#include "cmd/server/session/member_callers.h"

#include <ctype.h>
#include <stdlib.h>

#include "cmd/server/publish/publish.h"
#include "cmd/server/session/caller_log.h"
#include "cmd/server/session/session.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/role.h"
#include "store/records/caller_rows.h"
#include "store/records/registry.h"

#define CALLERS_MAX 20000u /* of one host; agents have fewer */

struct member_callers {
    const struct server_state *server;
    struct session_handler handler;
    struct caller_log *log;
    struct map hosts; /* host id -> struct map *: "NAMESPACE/SERVICE PRINCIPAL" -> non-NULL */
};

static void hosts_done(struct map *hosts)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(hosts, &i));) {
        map_done(e->value);
        mem_free(e->value);
    }
    map_done(hosts);
}

void member_callers_free(struct member_callers *m)
{
    if (!m)
        return;
    list_remove(&m->handler.link);
    caller_log_free(m->log);
    hosts_done(&m->hosts);
    mem_free(m);
}

static struct map *callers_of(struct member_callers *m, struct str host_id)
{
    struct map *callers = map_get(&m->hosts, host_id);

    if (!callers) {
        callers = MEM_NEW(struct map);
        map_init(callers);
        map_put(&m->hosts, host_id, callers);
    }
    return callers;
}

/* A host may report only the callers of its own services. */
static bool is_valid(const struct member_callers *m, struct str host_id, struct str pair)
{
    size_t count = 0;
    const struct registry_workload *own =
        registry_workloads_of(m->server->registry, host_id, &count);
    struct identity identity;
    struct str ns, name;
    struct err ignored;

    if (pair.n > CALLER_PAIR_BYTES || !str_cut(&pair, '/', &ns) || !str_cut(&pair, ' ', &name) ||
        identity_parse(pair, &identity, &ignored))
        return false;
    for (size_t i = 0; own && i < count; i++) {
        if (str_eq(own[i].ns, ns) && str_eq(own[i].service, name))
            return true;
    }
    return false;
}

static bool has_left(const struct member_callers *m, struct str pair)
{
    return caller_rows_has_left(m->server->store, str_from(m->server->settings.trust_domain), pair);
}

/* Forget the reports of hosts that were removed, once they outnumber the others. */
static void forget_removed(struct member_callers *m)
{
    const struct map_entry *e;

    if (m->hosts.count <= 2 * registry_host_count(m->server->registry))
        return;
    for (size_t i = 0; (e = map_each(&m->hosts, &i));) {
        struct map *callers = e->value;

        if (registry_host(m->server->registry, e->key))
            continue;
        (void)map_del(&m->hosts, e->key);
        map_done(callers);
        mem_free(callers);
    }
}

/* Make room among the callers of a host. An agent no longer reports those that have left. */
static void forget_departed(const struct member_callers *m, struct map *callers)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(callers, &i));) {
        if (has_left(m, e->key))
            (void)map_del(callers, e->key);
    }
}

static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    struct member_callers *m = arg;
    const struct node *list = node_get(msg, STR("callers")), *times = node_get(msg, STR("agoMs"));
    const struct node *ago = times ? times->first : NULL;
    struct map *callers;

    forget_removed(m);
    callers = callers_of(m, host_id);
    if (list && callers->count > 2 * list->count)
        forget_departed(m, callers);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        int64_t ago_ms = 0;

        if ((ago && !str_int(ago->text, 0, CALLER_KEEP_MS, &ago_ms)) || has_left(m, n->text)) {
            (void)map_del(callers, n->text);
        } else if (is_valid(m, host_id, n->text) &&
                   (callers->count < CALLERS_MAX || map_get(callers, n->text))) {
            map_put(callers, n->text, m);
            caller_log_add(m->log, n->text, loop_wall_ms(m->server->loop) - ago_ms);
        }
        ago = ago ? ago->next : NULL;
    }
}

struct member_callers *member_callers_new(struct server_state *s)
{
    struct member_callers *m = MEM_NEW(struct member_callers);

    m->server = s;
    m->log = caller_log_new(s);
    map_init(&m->hosts);
    m->handler =
        (struct session_handler){.type = MESSAGE_CALLERS, .on_message = on_message, .arg = m};
    sessions_add_handler(s, &m->handler);
    return m;
}

void member_callers_export(const struct member_callers *m, struct json_writer *w, const char *name)
{
    const struct map_entry *e, *caller;

    json_array(w, name);
    for (size_t i = 0; (e = map_each(&m->hosts, &i));) {
        json_object(w, NULL);
        json_str(w, "host", e->key);
        json_flag(w, "connected", session_of(m->server, e->key));
        json_array(w, "callers");
        for (size_t k = 0; (caller = map_each(e->value, &k));)
            json_str(w, NULL, caller->key);
        json_end(w);
        json_end(w);
    }
    json_end(w);
}

/* ---- asking ---- */

/* What the agents have told this server and the others. */
struct reports {
    const struct member_callers *own;
    struct member_callers others;
    struct map connected; /* a set of the hosts that are connected to the others */
    bool is_partial;
    int64_t since_ms;  /* the first call that is stored */
    struct map stored; /* "NAMESPACE/SERVICE" -> its first struct caller_row * */
    const struct caller_row *stored_end;
};

static void add_callers(const struct map *callers, struct str service, struct map *found)
{
    const struct map_entry *e;

    for (size_t i = 0; callers && (e = map_each(callers, &i));) {
        struct str principal = e->key, name;

        if (str_cut(&principal, ' ', &name) && str_eq(name, service))
            map_put(found, principal, found);
    }
}

static void write_sorted(const char *name, const struct map *found, struct arena *a,
                         struct json_writer *w)
{
    struct str *list = ARENA_ARRAY(a, found->count, struct str);
    const struct map_entry *e;
    size_t n = 0;

    for (size_t i = 0; (e = map_each(found, &i));)
        list[n++] = arena_str(a, e->key);
    qsort(list, n, sizeof(*list), str_compare);
    json_strs(w, name, list, n);
}

/* Add the stored callers to `found`, and write their dates. */
static void write_stored(const struct reports *r, struct str service, struct map *found,
                         struct json_writer *w)
{
    for (const struct caller_row *x = map_get(&r->stored, service); x && x < r->stored_end; x++) {
        struct str principal = x->pair, name;

        if (!str_cut(&principal, ' ', &name) || !str_eq(name, service))
            break;
        map_put(found, principal, found);
        json_object(w, NULL);
        json_str(w, "caller", principal);
        json_time(w, "first", x->first_ms);
        json_time(w, "last", x->last_ms);
        json_end(w);
    }
}

/* An agent records the callers of a port under one of its names, and a policy affects them all. */
static void add_other_names(const struct registered *row, const struct registered *rows,
                            size_t count, struct arena *a, struct map *names)
{
    for (size_t i = 0; i < count; i++) {
        const struct local_service *s = &rows[i].service;

        if (role_shares_port(&row->service, s) && str_eq(rows[i].host_id, row->host_id))
            map_put(names, arena_printf(a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name)), names);
    }
}

static int read_stored(struct reports *r, struct arena *a, struct err *err)
{
    const struct server_state *s = r->own->server;
    struct caller_row *rows;
    size_t count;

    if (caller_rows_list(s->store, STR(""), a, &rows, &count, err))
        return -1;
    map_init(&r->stored);
    r->stored_end = rows + count;
    r->since_ms = loop_wall_ms(s->loop);
    for (size_t i = count; i-- > 0;) {
        struct str rest = rows[i].pair, name;

        if (str_cut(&rest, ' ', &name))
            map_put(&r->stored, name, &rows[i]);
        r->since_ms = MIN(r->since_ms, rows[i].first_ms);
    }
    r->since_ms = MAX(r->since_ms, loop_wall_ms(s->loop) - CALLER_KEEP_MS);
    return 0;
}

/* The account of a host has its ID in lower case, and no other host ever gets that. */
static bool is_of_former_host(const struct server_state *s, struct str uri)
{
    const struct str prefix = STR("host-");
    char id[REGISTRY_ID_MAX - 1];
    const struct registry_host *h;
    struct identity caller;
    struct err other;

    if (identity_parse(uri, &caller, &other) || !str_starts(caller.account, prefix) ||
        caller.account.n != prefix.n + sizeof(id) ||
        !str_eq(caller.trust_domain, str_from(s->settings.trust_domain)))
        return false;
    for (size_t i = 0; i < sizeof(id); i++)
        id[i] = (char)toupper((unsigned char)caller.account.p[prefix.n + i]);
    h = registry_host(s->registry, (struct str){id, sizeof(id)});
    return !h || h->state == REGISTRY_EJECTED;
}

/* Write those that can call again. */
static void write_callers(const struct server_state *s, const struct map *found, struct arena *a,
                          struct json_writer *w)
{
    const struct map_entry *e;
    struct map present = {0};

    for (size_t i = 0; (e = map_each(found, &i));) {
        if (!is_of_former_host(s, e->key))
            map_put(&present, e->key, &present);
    }
    write_sorted("callers", &present, a, w);
    map_done(&present);
}

static void write_service(const struct reports *r, struct arena *a,
                          const struct registry_service *s, const struct registered *rows,
                          size_t count, struct json_writer *w)
{
    struct str name = arena_printf(a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name));
    struct map found, unknown, apps, names = {0};
    const struct map_entry *e;
    bool is_gateway = false;

    map_init(&apps);
    map_init(&found);
    map_init(&unknown);
    map_put(&names, name, &names);
    for (size_t i = 0; i < count; i++) {
        struct str id = rows[i].host_id;
        const struct map *here, *there;

        if (!str_eq(rows[i].service.ns, s->ns) || !str_eq(rows[i].service.name, s->name))
            continue;
        map_put(&apps, labels_get(&rows[i].service.labels, STR("app")), &apps);
        is_gateway = rows[i].service.is_gateway;
        here = map_get(&r->own->hosts, id);
        there = map_get(&r->others.hosts, id);
        if (role_is_set(&rows[i].service.labels))
            add_other_names(&rows[i], rows, count, a, &names);
        for (size_t k = 0; (e = map_each(&names, &k));) {
            add_callers(here, e->key, &found);
            add_callers(there, e->key, &found);
        }
        if ((!here && !there) ||
            (r->is_partial && !session_of(r->own->server, id) && !map_get(&r->connected, id)))
            map_put(&unknown, rows[i].host, &unknown);
    }
    json_object(w, NULL);
    json_str(w, "namespace", s->ns);
    json_str(w, "name", s->name);
    json_flag(w, "gateway", is_gateway);
    write_sorted("apps", &apps, a, w);
    json_time(w, "since", MAX(r->since_ms, s->created_ms));
    json_array(w, "seen");
    for (size_t k = 0; (e = map_each(&names, &k));)
        write_stored(r, e->key, &found, w);
    json_end(w);
    write_callers(r->own->server, &found, a, w);
    write_sorted("unknown", &unknown, a, w);
    json_end(w);
    map_done(&names);
    map_done(&apps);
    map_done(&found);
    map_done(&unknown);
}

int member_callers_list(const struct member_callers *m, const struct elsewhere *elsewhere,
                        struct arena *a, struct json_writer *w, struct err *err)
{
    struct reports r = {.own = m, .is_partial = elsewhere->is_partial};
    const struct registry_service *s;
    struct registered *rows;
    size_t count = publish_registered(m->server->publish, a, &rows);

    if (read_stored(&r, a, err))
        return -1;
    map_init(&r.others.hosts);
    map_init(&r.connected);
    for (size_t i = 0; i < elsewhere->count; i++) {
        const struct node *row = elsewhere->rows[i];
        struct map *callers = callers_of(&r.others, node_text(row, "host"));
        const struct node *list = node_get(row, STR("callers"));

        for (const struct node *n = list ? list->first : NULL; n; n = n->next)
            map_put(callers, n->text, callers);
        if (node_is_true(row, "connected"))
            map_put(&r.connected, node_text(row, "host"), &r);
    }
    for (size_t i = 0; (s = registry_service_each(m->server->registry, &i));)
        write_service(&r, a, s, rows, count, w);
    hosts_done(&r.others.hosts);
    map_done(&r.connected);
    map_done(&r.stored);
    return 0;
}
