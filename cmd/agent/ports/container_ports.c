#include "cmd/agent/ports/container_ports.h"

#include <string.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/ports/container_decision.h"
#include "cmd/agent/ports/inbound_ports.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/array.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"
#include "mesh/snapshot/snapshot.h"

struct closed_port {
    uint16_t port;
    int64_t listened_since_ms; /* by a program that is no known container; 0: by none */
};

struct container_ports {
    struct agent_state *agent;
    struct closed_port items[LIMIT_SERVICES_PER_HOST];
    size_t count;
    struct problem *note;
};

/* The services of this host at one moment. */
struct service_list {
    struct container_facts *items; /* on the heap */
    size_t count;
};

static const struct state_file ports_file = {
    .name = CONTAINER_PORTS_FILE,
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "the published port of a guarded container is open while it starts",
    .if_unsaved = "after a restart, the published port of a guarded container is open while it "
                  "starts",
    .is_array = true,
    .is_critical = true,
};

/* ---- the list ---- */

static void forget(struct container_ports *p, size_t i)
{
    p->count--;
    memmove(&p->items[i], &p->items[i + 1], (p->count - i) * sizeof(p->items[0]));
}

/* Returns true if it is new. */
static bool remember(struct container_ports *p, uint16_t port)
{
    for (size_t i = 0; i < p->count; i++) {
        if (p->items[i].port == port)
            return false;
    }
    if (p->count == COUNT(p->items))
        forget(p, 0);
    p->items[p->count++] = (struct closed_port){.port = port};
    return true;
}

static void load(struct container_ports *p)
{
    struct state_json file;
    const struct node *root = state_file_load(p->agent->files, &ports_file, &file);
    uint64_t port;

    for (const struct node *n = root ? root->first : NULL; n; n = n->next) {
        if (str_uint(n->text, 1, UINT16_MAX, &port))
            (void)remember(p, (uint16_t)port);
    }
    state_json_done(&file);
}

static void save(const struct container_ports *p)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, ports_file.max_bytes);
    json_array(&w, NULL);
    for (size_t i = 0; i < p->count; i++)
        json_uint(&w, NULL, p->items[i].port);
    json_end(&w);
    (void)state_file_save(p->agent->files, &ports_file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

/* ---- which ports are closed ---- */

/* Lists the services whose applications are in containers, and then the places that are closed
 * without a service. The caller frees the items. */
static struct service_list list_services(const struct container_ports *p)
{
    const struct local_set *local = &p->agent->local;
    const struct container_list *all = runtimes_list(p->agent->runtimes);
    struct service_list l = {0};
    size_t room = 0;

    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];
        struct container_facts f = {.service = s, .place = runtimes_place(p->agent->runtimes, s)};

        if (!f.place.container)
            continue;
        f.access = inbound_access_of(p->agent, s);
        ARRAY_PUSH(l.items, l.count, room, f);
    }
    for (size_t i = 0; i < all->count; i++) {
        uint16_t ports[MISLABELLED_PORTS_MAX];
        const size_t count =
            p->agent->runtimes->closed_ports(p->agent->runtimes, &all->items[i], ports);

        for (size_t k = 0; k < count; k++) {
            const struct container_place place = {&all->items[i], ports[k], false};

            ARRAY_PUSH(l.items, l.count, room, container_closed_place(place));
        }
    }
    return l;
}

struct sharing {
    const struct container *container;
    uint16_t port;
    bool is_shared;
};

static void note_other_listener(const struct sockdiag_socket *s, void *arg)
{
    struct sharing *search = arg;
    const struct container *x = search->container;
    bool is_other = s->local.port == search->port && !addr_is_loopback(&s->local);

    for (size_t i = 0; i < x->binding_count && is_other; i++)
        is_other = x->bindings[i].host_port != search->port ||
                   !addr_same_ip(&x->bindings[i].at, &s->local);
    search->is_shared |= is_other;
}

/* The guard closes a port at all addresses, and another program may have it at one of them. */
static bool is_shared(const struct container *x, const struct container_binding *b)
{
    struct sharing search = {x, b->host_port, false};
    struct sockdiag table = {0};
    struct err ignored; /* the port is then closed */

    if (b->reach == CONTAINER_AT_ONE)
        (void)!sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_other_listener, &search,
                             &ignored);
    sockdiag_close(&table);
    return search.is_shared;
}

static enum port_claim claim_of(const struct service_list *services, const struct container *x,
                                const struct container_binding *b)
{
    enum port_claim claim = container_decide_claim(x, b, services->items, services->count);

    return claim != CLAIM_OPEN && is_shared(x, b) ? CLAIM_OPEN : claim;
}

static enum port_claim find_claim(const struct service_list *services,
                                  const struct container_list *l, uint16_t port)
{
    enum port_claim claim = CLAIM_NONE;

    for (size_t k = 0; k < l->count; k++) {
        const struct container *x = &l->items[k];

        for (size_t i = 0; i < x->binding_count; i++) {
            if (x->bindings[i].host_port == port) {
                enum port_claim one = claim_of(services, x, &x->bindings[i]);

                claim = MAX(claim, one);
            }
        }
    }
    return claim;
}

bool container_port_has_other_use(const struct agent_state *a, uint16_t port)
{
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (a->local.services[i].port == port)
            return true;
    }
    return inbound_port_must_stay_open(a, port) || snapshot_inbound(a->snapshot, port);
}

static bool may_guard_containers(const struct agent_state *a, const struct service_list *services)
{
    bool may = a->settings.container_services.n > 0;

    for (size_t i = 0; i < services->count; i++)
        may = may || services->items[i].access != CAPTURE_OPEN;
    for (size_t i = 0; i < a->local.service_count; i++)
        may = may || inbound_access_of(a, &a->local.services[i]) != CAPTURE_OPEN;
    return may;
}

static bool stays_closed(const struct container_ports *p, const struct service_list *services,
                         struct closed_port *c)
{
    const struct agent_state *a = p->agent;
    struct closed_port_facts f = {
        .claim = find_claim(services, runtimes_list(p->agent->runtimes), c->port),
        .has_other_use = container_port_has_other_use(a, c->port),
        .may_guard = may_guard_containers(a, services),
        .are_containers_known = runtimes_are_known(p->agent->runtimes)};

    if (f.claim == CLAIM_NONE) /* otherwise a listener is the container's */
        f.has_listener = inbound_port_listener(a, c->port).family != 0;
    return container_decide_stays_closed(&f, loop_now_ms(a->loop), &c->listened_since_ms);
}

static void report_listener(struct container_ports *p)
{
    for (size_t i = 0; i < p->count; i++) {
        if (p->items[i].listened_since_ms) {
            problem_raise_note(
                &p->note,
                "port %u is closed because a guarded container was published "
                "there; it opens when another program has listened there for %u s%s",
                p->items[i].port, CONTAINER_LISTENER_MS / 1000,
                runtimes_are_known(p->agent->runtimes)
                    ? ""
                    : ", and weft-containers.service can list the containers, which it cannot now");
            return;
        }
    }
    problem_clear(&p->note);
}

bool container_ports_refresh(struct container_ports *p)
{
    const struct container_list *l;
    struct service_list services;
    bool has_changed = false;

    if (!p || !p->agent->snapshot || p->agent->is_replaced)
        return false;
    l = runtimes_list(p->agent->runtimes);
    services = list_services(p);
    for (size_t i = p->count; i-- > 0;) {
        if (!stays_closed(p, &services, &p->items[i])) {
            forget(p, i);
            has_changed = true;
        }
    }
    for (size_t i = 0; i < l->count; i++) {
        const struct container *x = &l->items[i];

        for (size_t k = 0; k < x->binding_count; k++) {
            uint16_t port = x->bindings[k].host_port;

            if (claim_of(&services, x, &x->bindings[k]) == CLAIM_CLOSED &&
                !container_port_has_other_use(p->agent, port))
                has_changed |= remember(p, port);
        }
    }
    mem_free(services.items);
    if (has_changed)
        save(p);
    report_listener(p);
    return has_changed;
}

/* ---- interface ---- */

struct capture_inbound *container_ports_add(struct container_ports *p, struct capture_inbound *list,
                                            size_t *count)
{
    struct service_list services;

    (void)container_ports_refresh(p); /* the plan has the result */
    if (!p)
        return list;
    services = list_services(p);
    list = mem_realloc(list, (*count + p->count + services.count + 1) * sizeof(*list));
    for (size_t i = 0; i < p->count; i++)
        *count = inbound_ports_close(p->agent, p->items[i].port, list, *count);
    for (size_t i = 0; i < services.count; i++) {
        const struct container_place *at = &services.items[i].place;

        if (at->container->has_host_network)
            *count = inbound_ports_close(p->agent, at->port, list, *count);
    }
    mem_free(services.items);
    return list;
}

static bool is_exposed(const struct container_ports *p, const struct service_list *services,
                       const struct container *x, const struct container_binding *b)
{
    bool is_relayed = false;

    for (size_t i = 0; i < services->count; i++) {
        const struct container_facts *s = &services->items[i];

        if (s->service->app.port == b->host_port && s->place.is_published)
            return false; /* inbound_ports.h reports it */
        is_relayed |= container_has_place(x, s->place) && s->place.is_published;
    }
    return is_relayed &&
           container_decide_claim(x, b, services->items, services->count) == CLAIM_CLOSED &&
           (is_shared(x, b) || inbound_port_must_stay_open(p->agent, b->host_port));
}

/* The port of a service is guarded at all addresses. */
static void note_other_container(const struct container_ports *p, const struct container *x,
                                 const struct container_binding *b, struct problems *out)
{
    const struct agent_state *a = p->agent;
    char ip[ADDR_TEXT_MAX];

    for (size_t i = 0; b->reach == CONTAINER_AT_ONE && i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (s->port == b->host_port && agent_captures_port(s) &&
            inbound_access_of(a, s) == CAPTURE_CLOSED &&
            !container_has_place(x, runtimes_place(p->agent->runtimes, s)))
            problems_note(out,
                          "container %.*s is published at port %u of %s, where the rules of "
                          "service %.*s/%.*s apply, too: publish it at another port",
                          STR_ARG(x->name), b->host_port, addr_format_ip(&b->at, ip),
                          STR_ARG(s->ns), STR_ARG(s->name));
    }
}

/* Reports on the published ports, up to the first that is exposed. */
static void check_bindings(const struct container_ports *p, const struct service_list *services,
                           struct problems *out)
{
    const struct container_list *l = runtimes_list(p->agent->runtimes);
    char ip[ADDR_TEXT_MAX];

    for (size_t i = 0; i < l->count; i++) {
        const struct container *x = &l->items[i];

        for (size_t k = 0; k < x->binding_count; k++) {
            note_other_container(p, x, &x->bindings[k], out);
            if (!is_exposed(p, services, x, &x->bindings[k]))
                continue;
            problems_add(out, PROBLEM_APPLICATION_EXPOSED,
                         "container %.*s is also published at port %u of %s, where docker-proxy "
                         "relays callers past its policies, and the agent cannot close that "
                         "port: publish the container only at the port of its service",
                         STR_ARG(x->name), x->bindings[k].host_port,
                         addr_format_ip(&x->bindings[k].at, ip));
            return;
        }
    }
}

void container_ports_problems(const struct container_ports *p, struct problems *out)
{
    struct service_list services;

    if (!p)
        return;
    services = list_services(p);
    check_bindings(p, &services, out);
    mem_free(services.items);
}

struct container_ports *container_ports_new(struct agent_state *a)
{
    struct container_ports *p;

    if (a->settings.standalone_dir)
        return NULL;
    p = MEM_NEW(struct container_ports);
    p->agent = a;
    load(p);
    return p;
}

void container_ports_free(struct container_ports *p)
{
    if (p)
        problem_clear(&p->note);
    mem_free(p);
}
