#include "cmd/server/session/member_callers.h"

#include <stdlib.h>

#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "store/records/registry.h"

#define CALLERS_MAX 20000u /* of one host; agents have fewer */

struct member_callers {
    const struct server_state *server;
    struct session_handler handler;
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
    hosts_done(&m->hosts);
    mem_free(m);
}

/* What an agent had seen before it was restarted stays. */
static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    struct member_callers *m = arg;
    const struct node *list = node_get(msg, STR("callers"));
    struct map *callers = map_get(&m->hosts, host_id);

    if (!callers) {
        callers = MEM_NEW(struct map);
        map_init(callers);
        map_put(&m->hosts, host_id, callers);
    }
    for (const struct node *n = list ? list->first : NULL; n && callers->count < CALLERS_MAX;
         n = n->next) {
        if (n->kind == NODE_STRING && n->text.n < 4096)
            map_put(callers, n->text, m);
    }
}

struct member_callers *member_callers_new(struct server_state *s)
{
    struct member_callers *m = MEM_NEW(struct member_callers);

    m->server = s;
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
};

static int compare_text(const void *x, const void *y)
{
    return str_cmp(*(const struct str *)x, *(const struct str *)y);
}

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
    qsort(list, n, sizeof(*list), compare_text);
    json_strs(w, name, list, n);
}

static void write_service(const struct reports *r, struct arena *a,
                          const struct registry_service *s, const struct registered *rows,
                          size_t count, struct json_writer *w)
{
    struct str name = arena_printf(a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name));
    struct map found, unknown;

    map_init(&found);
    map_init(&unknown);
    for (size_t i = 0; i < count; i++) {
        struct str id = rows[i].host_id;
        const struct map *here, *there;

        if (!str_eq(rows[i].service.ns, s->ns) || !str_eq(rows[i].service.name, s->name))
            continue;
        here = map_get(&r->own->hosts, id);
        there = map_get(&r->others.hosts, id);
        add_callers(here, name, &found);
        add_callers(there, name, &found);
        if ((!here && !there) ||
            (r->is_partial && !session_of(r->own->server, id) && !map_get(&r->connected, id)))
            map_put(&unknown, rows[i].host, &unknown);
    }
    json_object(w, NULL);
    json_str(w, "namespace", s->ns);
    json_str(w, "name", s->name);
    write_sorted("callers", &found, a, w);
    write_sorted("unknown", &unknown, a, w);
    json_end(w);
    map_done(&found);
    map_done(&unknown);
}

void member_callers_list(const struct member_callers *m, const struct elsewhere *elsewhere,
                         struct arena *a, struct json_writer *w)
{
    struct reports r = {.own = m, .is_partial = elsewhere->is_partial};
    const struct registry_service *s;
    struct registered *rows;
    size_t count = publish_registered(m->server->publish, a, &rows);

    map_init(&r.others.hosts);
    map_init(&r.connected);
    for (size_t i = 0; i < elsewhere->count; i++) {
        const struct node *row = elsewhere->rows[i];

        on_message(&r.others, node_text(row, "host"), row);
        if (node_is_true(row, "connected"))
            map_put(&r.connected, node_text(row, "host"), &r);
    }
    for (size_t i = 0; (s = registry_service_each(m->server->registry, &i));)
        write_service(&r, a, s, rows, count, w);
    hosts_done(&r.others.hosts);
    map_done(&r.connected);
}
