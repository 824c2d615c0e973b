#include "cmd/modules/docker/agent/vacancies.h"

#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"

struct vacancy {
    struct vacancy *next;
    struct str ns, name; /* owned */
    struct buf section;
    uint16_t port;
};

static bool is_held(const struct agent_state *a, uint16_t port)
{
    return map_get(&a->held_ports, (struct str){(const char *)&port, sizeof(port)}) != NULL;
}

static void drop(struct vacancy **at)
{
    struct vacancy *v = *at;

    *at = v->next;
    str_free(v->ns);
    str_free(v->name);
    buf_done(&v->section);
    mem_free(v);
}

/* Any container may get the former address, so the section has a reserved one of its own. */
static void add(struct vacancy **all, const struct agent_state *a, const struct container *gone)
{
    struct container copy = *gone;
    struct container_service service;
    struct err ignored; /* it was a service until now */
    struct vacancy *v;

    if (container_read_service(gone, &service, &ignored))
        return;
    v = MEM_NEW(struct vacancy);
    *v = (struct vacancy){*all, str_copy(service.ns), str_copy(service.name),
                          .port = gone->host_port};
    *all = v;
    copy.addresses[0] =
        (struct addr){.family = 4, .ip = {240, 0, (uint8_t)(v->port >> 8), (uint8_t)v->port}};
    copy.address_count = 1;
    buf_init(&v->section, LIMIT_API_BODY_BYTES);
    if (container_write_section(&copy, &service, model_local_address(&a->self), &v->section,
                                &ignored))
        drop(all);
}

void vacancies_note(struct vacancy **all, const struct agent_state *a,
                    const struct container_list *before, const struct container_list *now)
{
    for (size_t i = 0; i < before->count; i++) {
        const struct container *x = &before->items[i];

        if (is_held(a, x->host_port) && !container_list_find(now, x->id))
            add(all, a, x);
    }
}

uint16_t vacancies_take(struct vacancy **all, const struct container_service *service)
{
    for (struct vacancy **at = all; *at; at = &(*at)->next) {
        const uint16_t port = (*at)->port;

        if (str_eq((*at)->ns, service->ns) && str_eq((*at)->name, service->name)) {
            drop(at);
            return port;
        }
    }
    return 0;
}

bool vacancies_sweep(struct vacancy **all, const struct agent_state *a)
{
    bool has_dropped = false;

    for (struct vacancy **at = all; *at;) {
        if (is_held(a, (*at)->port)) {
            at = &(*at)->next;
        } else {
            drop(at);
            has_dropped = true;
        }
    }
    return has_dropped;
}

void vacancies_add_services(const struct vacancy *all, struct agent_state *a, struct arena *arena)
{
    struct local_service *s;
    struct err err;

    for (const struct vacancy *v = all; v; v = v->next) {
        if (services_add(&a->settings, model_local_address(&a->self),
                         arena_str(arena, buf_str(&v->section)), arena, &a->local, &err)) {
            log_warn("calls to a container that is being replaced are not held: %s", err.text);
            continue;
        }
        s = &a->local.services[a->local.service_count - 1];
        s->withdrawn = STR(WITHDRAWN_STOPPING);
        s->check = NULL;
        s->calls.container_count = 0;
        s->app.ip[0] = 224; /* the kernel refuses TCP to a multicast address, and sends nothing */
    }
}

void vacancies_free(struct vacancy **all)
{
    while (*all)
        drop(all);
}
