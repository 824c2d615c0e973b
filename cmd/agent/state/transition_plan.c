#include "cmd/agent/state/transition_plan.h"

bool transition_same_name(const struct local_service *a, const struct local_service *b)
{
    return str_eq(a->name, b->name) && str_eq(a->ns, b->ns) && a->is_gateway == b->is_gateway;
}

static bool is_declared(const struct transition_facts *f, const struct local_service *s)
{
    for (size_t i = 0; i < f->declared_count; i++) {
        const struct local_service *d = &f->declared[i].service;

        if (transition_same_name(d, s) && str_eq(d->instance, s->instance))
            return true;
    }
    return false;
}

static bool is_port_declared(const struct transition_facts *f, uint16_t port)
{
    for (size_t i = 0; i < f->declared_count; i++) {
        if (f->declared[i].service.port == port)
            return true;
    }
    return false;
}

/* A port can have several names. One that stays is not renamed, and one that goes has only the
 * first new name as its successor. */
static bool has_other_successor(const struct transition_facts *f, const struct declared_service *d,
                                const struct local_service *former)
{
    for (const struct declared_service *o = f->declared; o < f->declared + f->declared_count; o++) {
        if (o != d && o->is_in_file && former->port && o->service.port == former->port &&
            (o < d || transition_same_name(&o->service, former)))
            return true;
    }
    return false;
}

enum likeness { UNRELATED, SAME_PLACE, REPLACED_INSTANCE, SAME_PORT, SAME_INSTANCE, UNMOVED };

static enum likeness compare(const struct transition_facts *f, const struct declared_service *d,
                             const struct served_service *former)
{
    const struct local_service *s = &former->service;
    const bool has_port = s->port == d->service.port;

    if (!transition_same_name(s, &d->service)) {
        /* It may be another program, which must not stay under the former one's policies. */
        if (d->is_blocked && !str_eq(former->file, d->file))
            return UNRELATED;
        if (has_port && s->is_gateway) /* it has no port, so its callers tell which one it is */
            return str_eq(former->callers, d->callers) && !is_declared(f, s) ? SAME_PLACE
                                                                             : UNRELATED;
        return has_port && !has_other_successor(f, d, s) ? SAME_PLACE : UNRELATED;
    }
    if (has_port)
        return str_eq(s->instance, d->service.instance) ? UNMOVED : SAME_PORT;
    if (former->kind == SERVED_FORMER_PORT)
        return UNRELATED;
    if (str_eq(s->instance, d->service.instance))
        return SAME_INSTANCE;
    return is_declared(f, s) ? UNRELATED : REPLACED_INSTANCE;
}

/* Find the service of which this one is an edit, or NULL. */
static const struct served_service *find_former(const struct transition_facts *f,
                                                const struct declared_service *d)
{
    const struct served_service *found = NULL;
    enum likeness best = UNRELATED;

    for (size_t i = 0; i < f->served_count; i++) {
        const enum likeness likeness = compare(f, d, &f->served[i]);

        if (likeness > best) {
            best = likeness;
            found = &f->served[i];
        }
    }
    return found;
}

/* Make `next` go on with `former`. Returns false if no caller needs that any more. */
static bool prolong(const struct transition_facts *f, const struct served_service *former,
                    enum served_kind kind, bool is_retiring, struct served_service *next)
{
    const uint64_t offer = is_retiring && former->kind == kind ? former->offer : 0;

    if (is_retiring && (former->service.is_gateway || (offer > 0 && offer <= f->known_offer)))
        return false;
    next->kind = kind;
    next->callers = former->callers;
    next->is_retiring = is_retiring;
    next->offer = offer;
    return true;
}

static struct served_service plan_declared(const struct transition_facts *f,
                                           const struct declared_service *d, bool has_room)
{
    const struct served_service *former = find_former(f, d);
    const bool is_ready = d->has_rules && d->has_certificate;
    struct served_service next = {
        .service = d->service, .callers = d->callers, .file = d->file, .declared = d};

    if (former && transition_same_name(&former->service, &d->service)) {
        if (!d->has_rules)
            next.service.labels = former->service.labels;
        if (!str_eq(former->service.account, d->service.account) &&
            prolong(f, former, SERVED_FORMER_ACCOUNT, d->has_certificate, &next))
            next.service.account = former->service.account;
    } else if (former && has_room && prolong(f, former, SERVED_FORMER_NAME, is_ready, &next)) {
        next.service = former->service;
        next.file = former->file;
        next.successor = d;
    } else if (!is_ready) {
        next.kind = SERVED_NOT_YET;
    }
    return next;
}

/* Find the planned service that has moved away from the port of `s`, or NULL. */
static const struct served_service *find_moved(const struct transition_facts *f,
                                               const struct local_service *s,
                                               const struct served_service *planned, size_t count)
{
    for (const struct served_service *e = planned; e < planned + count; e++) {
        if (transition_same_name(&e->declared->service, s) &&
            (str_eq(e->declared->service.instance, s->instance) || !is_declared(f, s)))
            return e;
    }
    return NULL;
}

/* Returns false if the port is given up. */
static bool plan_port(const struct transition_facts *f, const struct served_service *former,
                      const struct served_service *moved, struct served_service *next)
{
    const struct local_service *s = &former->service;
    const bool can_forward = moved && moved->kind != SERVED_NOT_YET &&
                             transition_same_name(&moved->service, s) &&
                             !(s->listen.family && moved->service.app.port == s->port);

    *next = (struct served_service){.service = *s, .successor = moved ? moved->declared : NULL};
    if (!former->is_forwarded && prolong(f, former, SERVED_FORMER_PORT, true, next))
        return true;
    if (!can_forward || (former->offer > 0 && former->offer <= f->complete_offer))
        return false;
    next->kind = SERVED_FORMER_PORT;
    next->is_retiring = next->is_forwarded = true;
    next->offer = former->offer;
    next->service.app = moved->service.app;
    next->service.account = moved->service.account;
    next->service.labels = moved->service.labels;
    return true;
}

size_t transition_plan(const struct transition_facts *f, struct served_service *out)
{
    size_t count = 0, room = f->room;

    for (size_t i = 0; i < f->declared_count; i++) {
        if (!f->declared[i].is_in_file)
            continue;
        out[count] = plan_declared(f, &f->declared[i], room > 0);
        room -= out[count++].kind == SERVED_FORMER_NAME;
    }
    for (size_t i = 0, declared = count; i < f->served_count && room > 0; i++) {
        const struct served_service *former = &f->served[i];
        struct served_service next;

        if (!former->service.is_gateway && !is_port_declared(f, former->service.port) &&
            plan_port(f, former, find_moved(f, &former->service, out, declared), &next)) {
            out[count++] = next;
            room--;
        }
    }
    return count;
}
