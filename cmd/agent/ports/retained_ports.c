#include "cmd/agent/ports/retained_ports.h"

#include <string.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/host/added.h"
#include "cmd/agent/ports/inbound_decision.h"
#include "cmd/agent/ports/inbound_ports.h"
#include "cmd/agent/ports/port_owners.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/refusals.h"

/* Limit (Capture): Time for which a former port stays its service's without a program.
 * If exceeded: The port is open for the next program that listens there. */
#define FORMER_PORT_IDLE_MS 600000

struct opened_port {
    uint16_t port;
    bool is_renamed; /* else no service has the port now */
    int64_t until_ms;
};

struct retained_ports {
    struct opened_port opened[8]; /* the latest */
    struct agent_state *agent;
    struct port_owners list;
    uint16_t unguarded; /* a port for which the plan had no room, or 0 */
    char *stored;       /* the text of the file; NULL: not known */
};

static const struct state_file owners_file = {
    .name = RETAINED_PORTS_FILE,
    .max_bytes = LIMIT_APPLY_BYTES,
    .if_unusable = "the former ports of services, and those that only a deleted document has "
                   "named, are no longer guarded",
    .if_unsaved = "a restart would open the former ports of services, and those that only a "
                  "deleted document has named",
    .is_array = true,
    .is_critical = true,
};

/* ---- on disk ---- */

static void store(struct retained_ports *r)
{
    struct buf text;

    if (r->agent->settings.standalone_dir)
        return;
    buf_init(&text, owners_file.max_bytes);
    port_owners_write(&r->list, &text);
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
    struct state_json file;

    r->agent = a;
    if (a->settings.standalone_dir) {
        port_owners_read(&r->list, NULL);
        return r;
    }
    port_owners_read(&r->list, state_file_load(a->files, &owners_file, &file));
    state_json_done(&file);
    return r;
}

void retained_ports_free(struct retained_ports *r)
{
    if (!r)
        return;
    port_owners_done(&r->list);
    mem_free(r->stored);
    mem_free(r);
}

/* ---- what the rules say ---- */

static struct port_owner name_of(const struct local_service *s)
{
    return (struct port_owner){s->ns, s->name};
}

static bool has_name(const struct local_service *s, struct port_owner name)
{
    return !s->is_gateway && port_owner_eq(name_of(s), name);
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

/* Is the port still served for callers that have not learned of an edit? */
static bool is_being_left(const struct agent_state *a, uint16_t port)
{
    const struct local_service *former;

    for (size_t i = 0; (former = transition_former_port(a->transition, i)); i++) {
        if (former->port == port)
            return true;
    }
    return false;
}

/* The document that makes the whole namespace STRICT, or NULL. */
static const struct object *find_strict_namespace(const struct catalog *c, struct str ns)
{
    const struct mtls_choice choice = catalog_mtls_choice(
        c->objects, c->object_count, c->root_namespace, ns, &(struct labels){0}, 0);

    return choice.mode == MTLS_STRICT ? choice.by : NULL;
}

/* A host gets the documents of a namespace only with the rules of a service there. */
static bool may_be_strict(const struct agent_state *a, struct str ns)
{
    for (size_t i = 0; a->snapshot && i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (!s->is_gateway && str_eq(s->ns, ns) &&
            coverage_status(a->coverage, s) == COVERAGE_KNOWN)
            return find_strict_namespace(&a->catalog, ns) != NULL;
    }
    return true;
}

/* Is the service served, and would it refuse nobody without STRICT? */
static bool has_no_policy(const struct agent_state *a, const struct local_service *s)
{
    struct multimap_list listeners = {0};

    for (size_t i = 0; a->snapshot && i < a->self.service_count; i++) {
        if (has_name(&a->self.services[i], name_of(s)))
            listeners = multimap_get(&a->snapshot->inbound_by_service, a->self.services[i].key);
    }
    for (size_t i = 0; i < listeners.count; i++) {
        struct listener permissive = *(const struct listener *)listeners.items[i];

        permissive.mtls = MTLS_PERMISSIVE;
        if (listener_refuses_callers(&permissive))
            return false;
    }
    return listeners.count > 0 && coverage_status(a->coverage, s) == COVERAGE_KNOWN;
}

static enum owner_guard guard_of(const struct agent_state *a, const struct local_service *s,
                                 uint16_t port)
{
    const struct catalog *c = &a->catalog;
    const struct mtls_choice mtls =
        catalog_service_mtls(c->objects, c->object_count, c->root_namespace, s, port);

    if (mtls.mode != MTLS_STRICT && inbound_access_of(a, s) == CAPTURE_OPEN)
        return OWNER_OPEN;
    if (mtls.by && mtls.by == find_strict_namespace(c, s->ns) && has_no_policy(a, s))
        return OWNER_IN_STRICT_NAMESPACE;
    return OWNER_GUARDED;
}

/* Updates the verdict on the owner of a port. Returns false if that is no longer declared. */
static bool judge_owner(const struct agent_state *a, struct owned_port *p)
{
    enum owner_guard guard = OWNER_OPEN;
    bool has_owner = false;

    for (size_t i = 0; i < a->local.service_count; i++) {
        if (has_name(&a->local.services[i], p->owner)) {
            const enum owner_guard own = guard_of(a, &a->local.services[i], p->port);

            guard = MAX(guard, own);
            has_owner = true;
        }
    }
    /* A name that callers are still leaving still gets its rules. */
    for (size_t i = 0; !has_owner && i < a->self.service_count; i++) {
        if (has_name(&a->self.services[i], p->owner)) {
            const enum owner_guard own = guard_of(a, &a->self.services[i], p->port);

            guard = MAX(guard, own);
        }
    }
    p->guard = has_owner ? guard : MAX(p->guard, guard);
    return has_owner;
}

/* Sets has_owner, has_heir and refuses. */
static void judge(const struct agent_state *a, struct owned_port *p, struct retained_facts *f)
{
    f->has_owner = judge_owner(a, p);
    f->refuses = p->guard == OWNER_GUARDED ||
                 (p->guard == OWNER_IN_STRICT_NAMESPACE && may_be_strict(a, p->owner.ns));
    for (size_t i = 0; i < a->local.written_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (p->has_any_heir ? !s->is_gateway : has_name(s, p->heir)) {
            f->has_heir = true;
            f->refuses = f->refuses || guard_of(a, s, p->port) != OWNER_OPEN;
        }
    }
    for (size_t i = 0; i < a->local.group_count; i++)
        f->has_owner |= port_owner_eq(
            p->owner, (struct port_owner){a->local.groups[i].ns, a->local.groups[i].name});
}

/* ---- ports that an edit opens ---- */

static void note_opened(struct retained_ports *r, const struct owned_port *p, bool is_renamed)
{
    struct opened_port *o = &r->opened[0];

    if (!p->is_declared || !p->is_guarded)
        return;
    for (size_t i = 1; i < COUNT(r->opened) && o->port != p->port; i++) {
        if (r->opened[i].port == p->port || r->opened[i].until_ms < o->until_ms)
            o = &r->opened[i];
    }
    *o = (struct opened_port){p->port, is_renamed, loop_now_ms(r->agent->loop) + PROBLEM_RECENT_MS};
}

/* Warns of those that are still open, and at which a program listens. */
static void report_opened(const struct retained_ports *r, struct problems *out)
{
    for (size_t i = 0; r->agent->snapshot && i < COUNT(r->opened); i++) {
        const struct opened_port *o = &r->opened[i];
        const struct owned_port *p = port_owners_find(&r->list, o->port);

        if (loop_now_ms(r->agent->loop) >= o->until_ms || o->is_renamed != (p != NULL) ||
            (p && (p->is_guarded || !served_at(r->agent, o->port))) ||
            !inbound_port_listener(r->agent, o->port).family)
            continue;
        problems_add(out, PROBLEM_NOTE_SETTINGS,
                     "port %u was guarded, and is now open to everybody: %s", o->port,
                     o->is_renamed ? "apply policies for its new service"
                                   : "stop the program that still listens there, unless that is "
                                     "intended");
    }
}

/* ---- which ports stay ---- */

/* The list of inbound ports, and what services.d declares. */
struct plan {
    struct capture_inbound *ports;
    size_t count, room;
    struct written_service *declared; /* those of files first */
    size_t written_count, declared_count;
};

static void read_declared(const struct agent_state *a, struct plan *plan)
{
    const struct local_set *local = &a->local;

    plan->declared = mem_array(local->file_service_count + 1, sizeof(*plan->declared));
    for (size_t i = 0; i < local->file_service_count; i++) {
        const struct local_service *s = &local->services[i];

        if (s->is_gateway)
            continue;
        NEXT_SLOT(plan->declared, plan->declared_count, local->file_service_count) =
            (struct written_service){
                name_of(s), coverage_leaves_alone(a->coverage, s) ? 0 : inbound_port_of(s)};
        plan->written_count += i < local->written_count;
    }
}

static bool declares(const struct plan *plan, const struct owned_port *p)
{
    for (size_t i = 0; i < plan->declared_count; i++) {
        if (plan->declared[i].port == p->port && port_owner_eq(plan->declared[i].name, p->owner))
            return true;
    }
    return false;
}

static struct capture_inbound *find_port(const struct plan *plan, uint16_t port)
{
    for (size_t i = 0; i < plan->count; i++) {
        if (plan->ports[i].port == port)
            return &plan->ports[i];
    }
    return NULL;
}

static bool has_rules_for(const struct agent_state *a, uint16_t port)
{
    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (inbound_port_of(s) == port && coverage_status(a->coverage, s) == COVERAGE_KNOWN)
            return true;
    }
    return false;
}

static bool had_port(const struct port_owners *o, struct port_owner name)
{
    for (size_t i = 0; i < o->count; i++) {
        if (!o->items[i].is_new && port_owner_eq(o->items[i].owner, name))
            return true;
    }
    return false;
}

/* A port that services.d names is that service's, whose it may have been before. */
static void assign_declared(struct retained_ports *r, const struct plan *plan)
{
    /* A host without a configuration has served nothing. */
    const bool knows_past = r->list.is_complete || !r->agent->snapshot;

    r->list.is_complete = true;
    for (size_t i = 0; i < plan->declared_count; i++) {
        const struct written_service *s = &plan->declared[i];
        struct owned_port *p = port_owners_find(&r->list, s->port);
        const bool is_same = p && declares(plan, p);
        const bool is_new = (p ? p->is_new : knows_past) && !had_port(&r->list, s->name) &&
                            !has_rules_for(r->agent, s->port);

        if (p && !is_same)
            note_opened(r, p, true);
        if (!s->port)
            continue;
        p = port_owners_assign(&r->list, s->port, is_same ? p->owner : s->name);
        p->is_declared = true;
        p->is_new = is_new;
    }
}

static struct retained_facts facts_of(const struct agent_state *a, const struct plan *plan,
                                      struct owned_port *p)
{
    const struct capture_inbound *listed = find_port(plan, p->port);
    const struct local_service *served = served_at(a, p->port);
    struct retained_facts f = {
        .must_stay_open = inbound_port_must_stay_open(a, p->port),
        .was_declared = p->is_declared,
        .is_declared = declares(plan, p),
        .is_served = served != NULL,
        .is_served_for_owner = served && (has_name(served, p->owner) || is_being_left(a, p->port)),
        .was_guarded = p->is_guarded,
        .is_listed = listed != NULL,
        .is_listed_open = listed && listed->access == CAPTURE_OPEN};

    judge(a, p, &f);
    /* A port of a document needs no program as long as it stays guarded. */
    if (p->is_declared)
        p->has_moved |= f.has_owner && !f.is_declared;
    else if (f.is_served_for_owner)
        p->has_moved &= !f.has_owner;
    else
        p->has_moved |= !p->is_guarded;
    if (!p->has_moved) {
        p->used_ms = 0;
        p->is_idle = false;
    }
    f.has_moved = p->has_moved;
    f.has_program = !a->snapshot || !p->is_idle;
    return f;
}

/* Guards or closes a port if its owner needs that. Returns false if it is to be forgotten. */
static bool plan_port(struct retained_ports *r, struct plan *plan, struct owned_port *p)
{
    const struct retained_facts f = facts_of(r->agent, plan, p);
    const enum retained_step step = inbound_decide_retained(&f);
    struct capture_inbound *listed = find_port(plan, p->port);

    if (step == RETAINED_FORGET) {
        if (!f.must_stay_open)
            note_opened(r, p, false);
        return false;
    }
    if (f.is_declared && f.is_served && !f.is_served_for_owner) /* still under its former name */
        note_opened(r, p, true);
    if (step == RETAINED_CLOSE) {
        assert(listed);
        listed->access = CAPTURE_CLOSED;
    } else if (step == RETAINED_GUARD && plan->count >= CAPTURE_INBOUND_MAX) {
        r->unguarded = p->port;
    } else if (step == RETAINED_GUARD) {
        listed = &NEXT_SLOT(plan->ports, plan->count, plan->room);
        listed->port = p->port;
        listed->access = CAPTURE_GUARDED;
    }
    p->is_guarded = step == RETAINED_GUARD || (listed && listed->access != CAPTURE_OPEN);
    p->is_retained = step != RETAINED_REMEMBER && !f.is_declared;
    p->has_ended &= p->is_retained;
    return true;
}

/* Adds the ports that documents give to services, and those that callers are still leaving. */
static void assign_served(struct retained_ports *r, struct plan *plan)
{
    for (size_t i = 0; i < plan->count; i++) {
        const uint16_t port = plan->ports[i].port;
        const struct local_service *s = served_at(r->agent, port);
        struct owned_port *p;

        if (!s || port_owners_find(&r->list, port))
            continue;
        p = port_owners_assign(&r->list, port, name_of(s));
        p->is_declared = is_being_left(r->agent, port);
        if (!plan_port(r, plan, p))
            r->list.count--;
    }
}

struct capture_inbound *retained_ports_add(struct retained_ports *r, struct capture_inbound *ports,
                                           size_t *count)
{
    struct plan plan = {.count = *count};
    size_t kept = 0;

    read_declared(r->agent, &plan);
    port_owners_follow(&r->list, plan.declared, plan.written_count, plan.declared_count + *count);
    assign_declared(r, &plan);
    plan.room = *count + r->list.count;
    plan.ports = mem_realloc(ports, (plan.room + 1) * sizeof(*ports));
    /* Plans are compared by their bytes, padding included. */
    memset(plan.ports + *count, 0, (plan.room + 1 - *count) * sizeof(*ports));
    r->unguarded = 0;
    for (size_t i = 0; i < r->list.count; i++) {
        if (plan_port(r, &plan, &r->list.items[i]))
            NEXT_SLOT(r->list.items, kept, r->list.count) = r->list.items[i];
    }
    r->list.count = kept;
    assign_served(r, &plan);
    store(r);
    mem_free(plan.declared);
    *count = plan.count;
    return plan.ports;
}

void retained_ports_follow_server(struct retained_ports *r)
{
    struct agent_state *a = r ? r->agent : NULL;

    if (!a || a->is_shut_out || a->is_replaced)
        return;
    for (size_t i = r->list.count; i-- > 0;) {
        struct owned_port *p = &r->list.items[i];
        bool is_claimed = false, is_refused = false;

        p->is_new = p->is_new && !has_rules_for(a, p->port);
        for (size_t k = 0; p->is_new && k < a->local.written_count; k++) {
            struct local_service *s = &a->local.services[k];

            if (inbound_port_of(s) != p->port)
                continue;
            if (agent_is_refused(a, s) && a->uplink && a->uplink->never_revoked &&
                added_make_tentative(a, s))
                is_refused = true;
            else
                is_claimed = true;
        }
        if (is_refused && !is_claimed)
            *p = r->list.items[--r->list.count];
    }
}

/* ---- the programs at former ports ---- */

static void note_program(void *arg, const struct addr *at)
{
    const struct retained_ports *r = arg;
    struct owned_port *p = port_owners_find(&r->list, at->port);

    if (p && p->has_moved)
        p->used_ms = loop_now_ms(r->agent->loop);
}

bool retained_ports_lost_program(struct retained_ports *r)
{
    bool has_former = false, has_lost = false;

    for (size_t i = 0; r && r->agent->snapshot && i < r->list.count; i++)
        has_former |= r->list.items[i].has_moved;
    if (!has_former || !inbound_ports_find_listeners(r->agent, note_program, r))
        return false;
    for (struct owned_port *p = r->list.items; p < r->list.items + r->list.count; p++) {
        const int64_t now_ms = loop_now_ms(r->agent->loop);
        const bool was_idle = p->is_idle;

        if (!p->has_moved)
            continue;
        if (p->used_ms == 0)
            p->used_ms = now_ms;
        p->is_idle = now_ms - p->used_ms >= FORMER_PORT_IDLE_MS;
        has_lost |= p->is_idle && !was_idle;
    }
    return has_lost;
}

/* ---- for the operator ---- */

void retained_ports_end_connections(struct retained_ports *r)
{
    for (struct owned_port *p = r->list.items; p < r->list.items + r->list.count; p++) {
        if (!p->is_retained || p->has_moved || p->has_ended || !r->agent->is_ready)
            continue;
        (void)agent_step_port(r->agent, PORT_END, p->port);
        p->has_ended = true;
    }
}

bool retained_ports_release(struct retained_ports *r, uint16_t port)
{
    struct owned_port *p = r ? port_owners_find(&r->list, port) : NULL;

    if (!p || !(p->is_retained || (p->has_moved && !served_at(r->agent, port))))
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
static void report_retained(const struct agent_state *a, const struct owned_port *p,
                            struct problems *out)
{
    const bool has_program = inbound_port_listener(a, p->port).family;
    const struct port_owner *o = &p->owner;

    if (has_program && p->has_moved)
        problems_add(out, PROBLEM_NOTE_SETTINGS,
                     "the former port %u of service %.*s/%.*s stays closed until its program "
                     "stops; to open it to everybody: weft agent release --port %u",
                     p->port, STR_ARG(o->ns), STR_ARG(o->name), p->port);
    else if (has_program)
        problems_add(out, PROBLEM_PORT_RETAINED, RETAINED_TEXT, p->port, STR_ARG(o->ns),
                     STR_ARG(o->name), p->port);
    else if (!p->has_moved)
        problems_note(out, RETAINED_TEXT, p->port, STR_ARG(o->ns), STR_ARG(o->name), p->port);
}

void retained_ports_problems(const struct retained_ports *r, struct problems *out)
{
    if (!r)
        return;
    for (size_t i = 0; r->agent->is_ready && i < r->list.count; i++) {
        if (r->list.items[i].is_retained && r->list.items[i].port != r->unguarded)
            report_retained(r->agent, &r->list.items[i], out);
    }
    if (r->unguarded)
        problems_add(out, PROBLEM_APPLICATION_EXPOSED,
                     "the former port %u is not guarded, because this host has %u other ports in "
                     "the mesh: stop the program that listens there",
                     r->unguarded, CAPTURE_INBOUND_MAX);
    report_opened(r, out);
}
