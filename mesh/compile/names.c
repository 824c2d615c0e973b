/* What a host's callers need before they connect: names for DNS, and the addresses to capture.
 *
 * Neither DNS nor the kernel knows which service makes a call, so the result is the union over all
 * callers. The default caller comes first, followed by the services with another namespace or
 * Sidecar.
 */
#include "mesh/compile/parts.h"

#include "mesh/base/map.h"
#include "mesh/catalog/routed.h"
#include "mesh/compile/compile.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/snapshot/member_table.h"

/* An iterator over the distinct callers, with the catalog as each of them sees it. */
struct callers {
    struct compiler b; /* for the current caller */
    struct findings ignored;
    struct arena arena;
    struct str first_ns;
    const struct object *first_sidecar;
    size_t next;     /* of the services */
    struct map seen; /* names or services of earlier callers; empty if there is only one */
    bool has_more;
    bool needs_only_unpacked; /* as in struct compiler */
};

static bool differs_from_first(const struct callers *l, const struct local_service *s)
{
    const struct catalog *c = l->b.c;

    return s->calls.is_set && (!str_eq(s->ns, l->first_ns) ||
                               scope_sidecar(c->objects, c->object_count, c->root_namespace, s->ns,
                                             &s->labels) != l->first_sidecar);
}

static void begin_caller(struct callers *l, const struct catalog *c, const struct self *self,
                         const struct local_service *as)
{
    compile_begin(&l->b, c, self, as, &l->ignored);
    l->b.needs_only_unpacked = l->needs_only_unpacked;
    compile_find_services(&l->b);
}

static void callers_begin(struct callers *l, const struct catalog *c, const struct self *self,
                          bool needs_only_unpacked)
{
    *l = (struct callers){.needs_only_unpacked = needs_only_unpacked};
    arena_init(&l->arena);
    findings_init(&l->ignored, &l->arena);
    map_init(&l->seen);
    begin_caller(l, c, self, NULL);
    l->first_ns = arena_str(&l->arena, l->b.ns);
    l->first_sidecar = l->b.scope.object;
    for (size_t i = 0; i < self->service_count; i++)
        l->has_more = l->has_more || differs_from_first(l, &self->services[i]);
}

/* Returns false after the last caller, and frees everything. */
static bool callers_next(struct callers *l)
{
    const struct catalog *c = l->b.c;
    const struct self *self = l->b.self;

    compile_end(&l->b);
    while (l->next < self->service_count) {
        const struct local_service *s = &self->services[l->next++];

        if (!differs_from_first(l, s))
            continue;
        begin_caller(l, c, self, s);
        return true;
    }
    map_done(&l->seen);
    arena_done(&l->arena);
    return false;
}

static bool is_new(struct callers *l, struct str key)
{
    return !l->has_more || !map_put(&l->seen, key, l);
}

/* ---- names ---- */

struct naming {
    struct callers callers;
    compile_name_fn *fn; /* NULL: they are only remembered */
    void *arg;
    struct compile_name name;
};

static void emit_name(void *arg, struct str form)
{
    struct naming *n = arg;

    if (!is_new(&n->callers, form) || !n->fn)
        return;
    n->name.name = form;
    n->fn(n->arg, &n->name);
}

/* Pick one address of each family. A wildcard's addresses answer every name below it; if it has
 * none, these names are resolved outside the mesh. */
static bool pick_addresses(struct compiler *b, const struct service *s, struct compile_name *out)
{
    struct addr *list;
    size_t count = compile_service_addresses(b, s, &list);

    for (size_t k = count; k-- > 0;)
        *(list[k].family == 6 ? &out->ip6 : &out->ip4) = list[k];
    return count > 0;
}

/* With `has_directory`, leave out the names in the first caller's directory. DNS does not consult
 * the directories of other callers. */
static void emit_names(const struct catalog *c, const struct self *self, bool has_directory,
                       compile_name_fn *fn, void *arg)
{
    struct naming n = {.arg = arg};
    struct compiler *b = &n.callers.b;

    callers_begin(&n.callers, c, self, true); /* packed services are in the directory */
    do {
        if (!has_directory || n.callers.has_more)
            compile_unpack_services(b);
        for (size_t i = 0; i < b->seen_count; i++) {
            const struct service *s = b->services[i];
            bool is_in_directory = has_directory && !b->as && compile_in_directory(b, s);

            n.name = (struct compile_name){.service_key = s->key, .is_external = s->since_s != 0};
            n.fn = is_in_directory ? NULL : fn;
            if ((n.fn || n.callers.has_more) && pick_addresses(b, s, &n.name))
                for_each_hostname(b, s, emit_name, &n);
        }
    } while (callers_next(&n.callers));
}

void compile_names(const struct catalog *c, const struct self *self, compile_name_fn *fn, void *arg)
{
    emit_names(c, self, false, fn, arg);
}

void compile_other_names(const struct catalog *c, const struct self *self, compile_name_fn *fn,
                         void *arg)
{
    emit_names(c, self, true, fn, arg);
}

struct str compile_entry_for(const struct catalog *c, const struct self *self, struct str host,
                             struct arena *a)
{
    struct str key = STR_NONE;
    struct callers l;
    size_t best = 0;

    callers_begin(&l, c, self, false);
    do {
        for (size_t i = 0; i < l.b.seen_count; i++) {
            const struct service *s = l.b.services[i];
            const size_t fit = str_eq_nocase(s->fqdn, host) ? SIZE_MAX : s->fqdn.n;

            if (s->since_s && fit > best && match_host(s->fqdn, host)) {
                key = arena_str(a, s->key);
                best = fit;
            }
        }
    } while (callers_next(&l));
    return key;
}

/* ---- addresses ---- */

static void emit_address(compile_address_fn *fn, void *arg, const struct addr *at, uint16_t port)
{
    struct cidr one = {*at, at->family == 4 ? 32 : 128};

    one.base.port = 0;
    fn(arg, &one, port);
}

static void emit_service(const struct compiler *b, const struct service *s, compile_address_fn *fn,
                         void *arg)
{
    for (size_t p = 0; p < s->port_count; p++) {
        if (!scope_sees_port(&b->scope, s, s->ports[p].number))
            continue;
        for (size_t k = 0; k < s->address_count; k++)
            emit_address(fn, arg, &s->addresses[k], s->ports[p].number);
        for (size_t k = 0; k < s->block_count; k++)
            fn(arg, &s->blocks[k], s->ports[p].number);
        if (service_has_no_address(s))
            fn(arg, NULL, s->ports[p].number);
    }
    for (size_t i = 0; i < s->routed_count && (!b->mesh || b->mesh->auto_mtls); i++) {
        const struct addr *at = &s->routed[i].at;
        struct member_address member;

        if (!member_table_find(b->c->members, at, &member)) /* members are listed in any case */
            emit_address(fn, arg, at, at->port);
    }
    for (const struct former_address *x = routed_find_former(b->self, s); x; x = x->next)
        emit_address(fn, arg, &x->from.at, x->from.at.port);
}

void compile_addresses(const struct catalog *c, const struct self *self, compile_address_fn *fn,
                       void *arg)
{
    struct callers l;
    bool has_members;

    /* Packed services have only virtual addresses, but may have had others. */
    callers_begin(&l, c, self, !self->former_addresses || self->former_addresses->count == 0);
    has_members = !l.b.mesh || l.b.mesh->auto_mtls;
    do {
        for (size_t i = 0; i < l.b.seen_count; i++) {
            /* Callers may see different ports of it, and the agent lists each port once. */
            if (is_new(&l, l.b.services[i]->key) || service_has_no_address(l.b.services[i]))
                emit_service(&l.b, l.b.services[i], fn, arg);
        }
    } while (callers_next(&l));
    for (size_t i = 0; has_members && i < member_table_count(c->members); i++) {
        struct addr at = member_table_at(c->members, i).at;

        emit_address(fn, arg, &at, at.port);
    }
}
