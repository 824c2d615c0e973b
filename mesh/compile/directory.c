/* The directory of what callers see (mesh/snapshot/directory.h). Most services of a large mesh are never called from this host: those get
 * no listeners and virtual hosts, and cost next to nothing until somebody asks for one.
 *
 * In it are services that have nothing but virtual addresses, and whose names nobody else has. All others are told apart by the order in
 * which they come (compile.c), and so have listeners and virtual hosts from the beginning, and names in the table of DNS. */
#include "mesh/compile/parts.h"

#include "mesh/kinds/common.h"
#include "mesh/snapshot/directory.h"

static bool has_capitals(struct str s)
{
    bool has = false;

    for (size_t i = 0; i < s.n && !has; i++)
        has = s.p[i] >= 'A' && s.p[i] <= 'Z';
    return has;
}

static bool is_plain(const struct service *s)
{
    return (s->vip4.family || s->vip6.family) && s->address_count + s->block_count == 0 && !s->is_original_dst && !s->is_named &&
           !str_has(s->fqdn, '*') && !has_capitals(s->key) && !has_capitals(s->name) && s->key.n <= UINT16_MAX;
}

/* The service of the mesh that "NAME.NS", "NAME.NS.svc", "NAME.NS.mesh" or "NAME" means, or "NAME.mesh". */
static const struct service *named_by(struct compiler *b, struct str host)
{
    struct str rest = host, name = host, ns = b->ns;

    if (str_cut(&rest, '.', &name) && !str_cut(&rest, '.', &ns)) {
        ns = rest;
        rest = STR_NONE;
        if (str_eq(ns, STR("mesh")))
            return map_get(&b->mesh_names, name);
    } else if (name.n < host.n && !str_eq(rest, STR("svc")) && !str_eq(rest, STR("mesh"))) {
        return NULL;
    }
    return map_get(&b->by_fqdn, arena_printf(&b->tmp, "%.*s.%.*s.svc.%.*s", STR_ARG(name), STR_ARG(ns), STR_ARG(b->c->domain)));
}

/* Hosts of documents that are also another service's short name. */
void compile_find_contested(struct compiler *b)
{
    for (size_t i = 0; i < b->seen_count; i++) {
        const struct service *s = b->services[i], *other;

        if (!str_eq(s->name, s->fqdn)) /* a name of its own: no ServiceEntry */
            continue;
        other = named_by(b, arena_lower(&b->tmp, s->fqdn));
        if (!other || other == s)
            continue;
        map_put(&b->contested, s->key, b);
        map_put(&b->contested, other->key, b);
    }
}

bool compile_in_directory(const struct compiler *b, const struct service *s)
{
    return is_plain(s) && !map_get(&b->contested, s->key);
}

bool compile_is_unused(const struct compiler *b, const struct service *s)
{
    return b->scope.entry_count == 0 && !map_get(&b->c->subscribed, s->key) && compile_in_directory(b, s);
}

/* As outbound listeners are made: each port, and 80 where the first port of HTTP answers too. */
static size_t list_ports(const struct service *s, struct directory_port *out)
{
    bool has_http = false, has_80 = false;
    size_t n = 0;

    for (size_t i = 0; i < s->port_count; i++) {
        enum app_protocol protocol = compile_protocol_of(common_protocol_at(s->ports[i].protocol, s->ports[i].number));

        out[n++] = (struct directory_port){s->ports[i].number, protocol != APP_TCP || compile_is_tls(s->ports[i].protocol)};
        has_http = has_http || compile_protocol_of(s->ports[i].protocol) == APP_HTTP;
        has_80 = has_80 || s->ports[i].number == 80;
    }
    if (has_http && !has_80)
        out[n++] = (struct directory_port){80, true};
    return n;
}

void compile_directory(struct compiler *b)
{
    struct directory *d = directory_new(b->c->domain, b->ns);
    size_t most = 0;
    struct directory_port *ports;

    for (size_t i = 0; i < b->seen_count; i++)
        most = MAX(most, b->services[i]->port_count);
    ports = ARENA_ARRAY(&b->tmp, most + 1, struct directory_port);
    for (size_t i = 0; i < b->seen_count; i++) {
        const struct service *s = b->services[i];

        if (compile_in_directory(b, s))
            directory_add(d, s, ports, list_ports(s, ports), compile_is_unused(b, s), map_get(&b->mesh_names, s->name) == s);
    }
    directory_seal(d);
    b->out->directory = d;
}
