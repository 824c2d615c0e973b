#include "cmd/agent/ports/retained_ports.h"

#include <string.h>

#include "cmd/agent/ports/inbound_decision.h"
#include "cmd/agent/ports/inbound_ports.h"
#include "cmd/agent/state/state_file.h"
#include "cmd/agent/state/transition.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/refusals.h"

/* Limit (Capture): Time for which a guarded former port stays closed without a program.
 * If exceeded: The port is open for the next program that listens there. */
#define FORMER_PORT_IDLE_MS 600000

/* A guarded port, and the service whose it is. */
struct owned_port {
    uint16_t port;
    struct str ns, name;
    bool is_declared; /* a file of services.d has named the port itself */
    bool has_moved;   /* the service has left the port, and has gone on at another */
    bool is_retained;
    bool must_end;   /* no rules govern its connections, by the facts of the last plan */
    bool has_ended;  /* its connections have been ended */
    int64_t used_ms; /* of a former port: when that began or a program was last seen; else 0 */
};

struct owned_list {
    struct arena arena;
    struct owned_port *items;
    size_t count;
};

struct opened_port {
    uint16_t port;
    bool is_renamed; /* else no service has the port now */
    int64_t until_ms;
};

struct retained_ports {
    struct opened_port opened[8]; /* the latest */
    struct agent_state *agent;
    struct owned_list list;
    char *stored; /* the text of the file; NULL: not known */
};

static const struct state_file owners_file = {
    .name = RETAINED_PORTS_FILE,
    .max_bytes = LIMIT_APPLY_BYTES,
    .if_unusable = "ports that only a deleted document has named are no longer guarded",
    .if_unsaved = "a restart would open ports that only a deleted document has named",
    .is_array = true,
    .is_critical = true,
};

/* ---- lists ---- */

static void owned_init(struct owned_list *l, size_t room)
{
    arena_init(&l->arena);
    l->items = ARENA_ARRAY(&l->arena, room + 1, struct owned_port);
    l->count = 0;
}

static void owned_add(struct owned_list *l, struct owned_port p)
{
    p.ns = arena_str(&l->arena, p.ns);
    p.name = arena_str(&l->arena, p.name);
    l->items[l->count++] = p;
}

static struct owned_port *owned_find(const struct owned_list *l, uint16_t port)
{
    for (size_t i = 0; i < l->count; i++) {
        if (l->items[i].port == port)
            return &l->items[i];
    }
    return NULL;
}

/* ---- on disk ---- */

static void load(struct retained_ports *r)
{
    struct state_json file;
    const struct node *root = state_file_load(r->agent->files, &owners_file, &file);
    uint64_t port;

    owned_init(&r->list, root ? root->count : 0);
    for (const struct node *n = root ? root->first : NULL; n; n = n->next) {
        if (str_uint(node_text(n, "port"), 1, UINT16_MAX, &port) &&
            !owned_find(&r->list, (uint16_t)port))
            owned_add(&r->list, (struct owned_port){.port = (uint16_t)port,
                                                    .ns = node_text(n, "namespace"),
                                                    .name = node_text(n, "name"),
                                                    .is_declared = node_is_true(n, "declared"),
                                                    .has_moved = node_is_true(n, "moved")});
    }
    state_json_done(&file);
}

static void store(struct retained_ports *r)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (r->agent->settings.standalone_dir)
        return;
    buf_init(&text, owners_file.max_bytes);
    json_array(&w, NULL);
    for (const struct owned_port *p = r->list.items; p < r->list.items + r->list.count; p++) {
        json_object(&w, NULL);
        json_uint(&w, "port", p->port);
        json_str(&w, "namespace", p->ns);
        json_str(&w, "name", p->name);
        json_bool(&w, "declared", p->is_declared);
        json_bool(&w, "moved", p->has_moved);
        json_end(&w);
    }
    json_end(&w);
    if (!str_eq(buf_str(&text), str_from(r->stored)) &&
        state_file_update(r->agent->files, &owners_file, &text, NULL) == 0) {
        mem_free(r->stored);
        r->stored = str_dup(buf_str(&text));
    }
    buf_done(&text);
}

struct retained_ports *retained_ports_new(struct agent_state *a)
{
    struct retained_ports *r = MEM_NEW(struct retained_ports);

    r->agent = a;
    if (a->settings.standalone_dir)
        owned_init(&r->list, 0);
    else
        load(r);
    return r;
}

void retained_ports_free(struct retained_ports *r)
{
    if (!r)
        return;
    arena_done(&r->list.arena);
    mem_free(r->stored);
    mem_free(r);
}

/* ---- which ports stay ---- */

static bool is_owner(const struct owned_port *p, struct str ns, struct str name)
{
    return str_eq(p->ns, ns) && str_eq(p->name, name);
}

static const struct local_service *in_file_at(const struct agent_state *a, uint16_t port)
{
    for (size_t i = 0; i < a->local.file_service_count; i++) {
        if (a->local.services[i].port == port)
            return &a->local.services[i];
    }
    return NULL;
}

/* The same, or else the service that callers are still leaving at this port. */
static const struct local_service *declared_at(const struct agent_state *a, uint16_t port)
{
    const struct local_service *in_file = in_file_at(a, port), *former;

    if (in_file)
        return in_file;
    for (size_t i = 0; (former = transition_former_port(a->transition, i)); i++) {
        if (former->port == port)
            return former;
    }
    return NULL;
}

/* The service for which the configuration in force captures this port, or NULL. */
static const struct local_service *served_at(const struct agent_state *a, uint16_t port)
{
    const struct listener *l = a->snapshot ? snapshot_inbound(a->snapshot, port) : NULL;

    for (size_t i = 0; l && !l->is_bound && i < a->self.service_count; i++) {
        if (str_eq(a->self.services[i].key, l->service))
            return &a->self.services[i];
    }
    return NULL;
}

static bool is_strict(const struct agent_state *a, const struct local_service *s, uint16_t port)
{
    const struct catalog *c = &a->catalog;

    return catalog_service_mtls(c->objects, c->object_count, c->root_namespace, &c->behaviours, s,
                                port)
               .mode == MTLS_STRICT;
}

static bool is_former(const struct agent_state *a, const struct owned_port *p)
{
    return p->is_declared && !declared_at(a, p->port);
}

/* Does a program listen at a former port, or may it only be restarting? */
static bool is_in_use(const struct agent_state *a, struct owned_port *p)
{
    const int64_t now_ms = loop_now_ms(a->loop);

    if (p->used_ms == 0 || inbound_port_listener(a, p->port).family)
        p->used_ms = now_ms;
    return now_ms - p->used_ms < FORMER_PORT_IDLE_MS;
}

/* Collects what services.d and the configuration say of the port and its owner. */
static struct retained_facts facts_of(const struct agent_state *a, struct owned_port *p)
{
    const struct local_service *declared = declared_at(a, p->port), *served = served_at(a, p->port);
    struct retained_facts f = {
        .must_stay_open = inbound_port_must_stay_open(a, p->port),
        .was_declared = p->is_declared,
        .is_declared = declared != NULL,
        .is_declared_for_owner = declared && is_owner(p, declared->ns, declared->name),
        .is_served = served != NULL,
        .is_served_for_owner = served && is_owner(p, served->ns, served->name)};

    /* Before the first configuration, neither the level nor the agent's own sockets are known. */
    if (is_former(a, p) || p->has_moved)
        f.has_program =
            !a->snapshot || (a->catalog.behaviours.guard_former_ports && is_in_use(a, p));
    for (size_t i = 0; i < a->local.service_count && !f.owner_refuses; i++) {
        const struct local_service *s = &a->local.services[i];

        if (!is_owner(p, s->ns, s->name) || s->is_gateway)
            continue;
        f.owner_has_service = true;
        f.owner_refuses = inbound_access_of(a, s) != CAPTURE_OPEN || is_strict(a, s, p->port);
    }
    for (size_t i = 0; i < a->local.group_count; i++)
        f.owner_has_group |= is_owner(p, a->local.groups[i].ns, a->local.groups[i].name);
    if (in_file_at(a, p->port))
        p->has_moved = false;
    else if (p->is_declared && a->catalog.behaviours.guard_former_ports &&
             (f.owner_has_service || transition_is_renamed(a->transition, p->port)))
        p->has_moved = true;
    f.owner_has_moved = p->has_moved;
    return f;
}

static struct capture_inbound *find_port(struct capture_inbound *ports, size_t count, uint16_t port)
{
    for (size_t i = 0; i < count; i++) {
        if (ports[i].port == port)
            return &ports[i];
    }
    return NULL;
}

/* Notes that an edit of services.d has taken the guard from a port. */
static void note_opened(struct retained_ports *r, const struct owned_port *p,
                        const struct retained_facts *f)
{
    struct opened_port *o = &r->opened[0];

    if (!f->was_declared || f->must_stay_open || f->is_declared_for_owner)
        return;
    for (size_t i = 1; i < COUNT(r->opened) && o->port != p->port; i++) {
        if (r->opened[i].port == p->port || r->opened[i].until_ms < o->until_ms)
            o = &r->opened[i];
    }
    *o = (struct opened_port){p->port, f->is_declared,
                              loop_now_ms(r->agent->loop) + PROBLEM_RECENT_MS};
}

/* Warns of those of them that are still open, and at which a program listens. */
static void report_opened(const struct retained_ports *r, struct problems *p)
{
    for (size_t i = 0; r && r->agent->snapshot && i < COUNT(r->opened); i++) {
        const struct opened_port *o = &r->opened[i];

        if (loop_now_ms(r->agent->loop) >= o->until_ms ||
            o->is_renamed != (served_at(r->agent, o->port) != NULL) ||
            (!o->is_renamed && declared_at(r->agent, o->port)) || owned_find(&r->list, o->port) ||
            !inbound_port_listener(r->agent, o->port).family)
            continue;
        problems_add(p, PROBLEM_NOTE_SETTINGS,
                     "port %u was guarded, and is now open to everybody: %s", o->port,
                     o->is_renamed ? "apply policies for its new service"
                                   : "stop the program that still listens there, unless that is "
                                     "intended");
    }
}

/* Moves a port to `next` and keeps it guarded or closed, unless it is to be forgotten. */
static void keep_former(struct retained_ports *r, struct owned_port *p, struct owned_list *next,
                        struct capture_inbound *ports, size_t *count)
{
    struct capture_inbound *listed = find_port(ports, *count, p->port);
    struct retained_facts f = facts_of(r->agent, p);
    enum retained_step step;

    f.is_listed = listed != NULL;
    f.is_list_full = *count >= CAPTURE_INBOUND_MAX;
    step = inbound_decide_retained(&f);
    if (step == RETAINED_FORGET) {
        note_opened(r, p, &f);
        return;
    }
    p->is_retained = step != RETAINED_REMEMBER;
    p->must_end = p->is_retained && !is_former(r->agent, p);
    p->has_ended &= p->is_retained;
    owned_add(next, *p);
    if (step == RETAINED_GUARD) {
        ports[(*count)++] = (struct capture_inbound){p->port, CAPTURE_GUARDED};
    } else if (step == RETAINED_CLOSE) {
        assert(listed);
        listed->access = CAPTURE_CLOSED;
    }
}

struct capture_inbound *retained_ports_add(struct retained_ports *r, struct capture_inbound *ports,
                                           size_t *count)
{
    const struct agent_state *a = r->agent;
    size_t room = *count + r->list.count;
    struct owned_list next = {0};

    ports = mem_realloc(ports, (room + 1) * sizeof(*ports));
    /* Plans are compared by their bytes, padding included. */
    memset(ports + *count, 0, (room + 1 - *count) * sizeof(*ports));
    owned_init(&next, room);
    for (size_t i = 0; i < r->list.count; i++)
        keep_former(r, &r->list.items[i], &next, ports, count);
    for (size_t i = 0; i < *count; i++) {
        uint16_t port = ports[i].port;
        const struct local_service *s = served_at(a, port);
        const struct owned_port *known = owned_find(&r->list, port);
        const bool has_moved = s && known && known->has_moved && is_owner(known, s->ns, s->name);

        if (s && ports[i].access != CAPTURE_OPEN && !owned_find(&next, port))
            owned_add(&next, (struct owned_port){.port = port,
                                                 .ns = s->ns,
                                                 .name = s->name,
                                                 .is_declared = has_moved || declared_at(a, port),
                                                 .has_moved = has_moved});
    }
    arena_done(&r->list.arena);
    r->list = next;
    store(r);
    return ports;
}

/* ---- for the operator ---- */

bool retained_ports_lost_program(struct retained_ports *r)
{
    for (size_t i = 0; r && r->agent->snapshot && i < r->list.count; i++) {
        struct owned_port *p = &r->list.items[i];

        if (p->is_retained && is_former(r->agent, p) && !is_in_use(r->agent, p))
            return true;
    }
    return false;
}

void retained_ports_end_connections(struct retained_ports *r)
{
    for (struct owned_port *p = r->list.items; p < r->list.items + r->list.count; p++) {
        if (!p->must_end || p->has_ended || !r->agent->is_ready)
            continue;
        (void)agent_step_port(r->agent, PORT_END, p->port);
        p->has_ended = true;
    }
}

bool retained_ports_release(struct retained_ports *r, uint16_t port)
{
    struct owned_port *p = r ? owned_find(&r->list, port) : NULL;

    if (!p || !p->is_retained)
        return false;
    *p = r->list.items[--r->list.count];
    store(r);
    agent_notify(r->agent, AGENT_CAPTURE_CHANGED);
    agent_notify(r->agent, AGENT_STATUS_CHANGED);
    return true;
}

#define RETAINED_TEXT                                                                              \
    "port %u of service %.*s/%.*s serves nobody, because it was guarded and no document gives it " \
    "to that service any more: restore the WorkloadGroup, Service or Sidecar, or open the port "   \
    "to everybody by weft agent release --port %u"

/* It is a problem only while an application listens there. */
void retained_ports_problems(const struct retained_ports *r, struct problems *out)
{
    for (size_t i = 0; r && r->agent->is_ready && i < r->list.count; i++) {
        const struct owned_port *p = &r->list.items[i];
        const bool has_program = p->is_retained && inbound_port_listener(r->agent, p->port).family;

        if (has_program && is_former(r->agent, p))
            problems_add(out, PROBLEM_NOTE_SETTINGS,
                         "the former port %u of service %.*s/%.*s stays closed until its program "
                         "stops; to open it to everybody: weft agent release --port %u",
                         p->port, STR_ARG(p->ns), STR_ARG(p->name), p->port);
        else if (has_program)
            problems_add(out, PROBLEM_PORT_RETAINED, RETAINED_TEXT, p->port, STR_ARG(p->ns),
                         STR_ARG(p->name), p->port);
        else if (p->is_retained && !is_former(r->agent, p))
            problems_note(out, RETAINED_TEXT, p->port, STR_ARG(p->ns), STR_ARG(p->name), p->port);
    }
    report_opened(r, out);
}
