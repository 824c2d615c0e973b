/* Route tables and their virtual hosts: which names and addresses lead to which routes. */
#include "mesh/compile/parts.h"

#include <string.h>

static void free_match(struct route_match *m)
{
    regex_free(m->path.regex);
    regex_free(m->method.regex);
    regex_free(m->scheme.regex);
    regex_free(m->authority.regex);
    for (size_t i = 0; i < m->header_count; i++)
        regex_free(m->headers[i].value.regex);
    for (size_t i = 0; i < m->query_count; i++)
        regex_free(m->queries[i].value.regex);
}

void compile_drop_route(struct route *r)
{
    free_match(&r->match);
    regex_free(r->rewrite.regex);
    for (size_t i = 0; r->cors && i < r->cors->origin_count; i++)
        regex_free(r->cors->origins[i].regex);
}

static void unref_vhost(struct part *p)
{
    struct vhost *v = CONTAINER(p, struct vhost, part);

    for (size_t i = 0; i < v->route_count; i++)
        compile_drop_route(&v->routes[i]);
}

static void unref_table(struct part *p)
{
    struct route_table *t = CONTAINER(p, struct route_table, part);

    for (size_t i = 0; i < t->vhost_count; i++)
        part_unref(t->vhosts[i]);
    map_done(&t->by_host);
}

struct vhost_builder compile_vhost_begin(struct compiler *b, struct str name)
{
    struct vhost *v = part_new(sizeof(struct vhost));

    v->part.unref_children = unref_vhost;
    v->name = arena_str(&v->part.arena, name);
    return (struct vhost_builder){.b = b, .vhost = v};
}

static void add_vhost(struct compiler *b, struct table *t, struct vhost *v)
{
    t->vhosts = compile_room(&b->tmp, t->vhosts, t->count, &t->cap, sizeof(struct vhost *));
    t->vhosts[t->count++] = v;
}

bool compile_vhost_keep(struct compiler *b, struct table *t, struct reuse_mark *mark)
{
    struct vhost *kept = reuse_find(b->reuse, &b->inputs, mark);

    if (kept)
        add_vhost(b, t, kept);
    return kept != NULL;
}

static void settle_routes(struct vhost_builder *v)
{
    struct vhost *made = v->vhost;

    made->routes = ARENA_ARRAY(&made->part.arena, v->count, struct route);
    if (v->count)
        memcpy(made->routes, v->routes, v->count * sizeof(struct route));
    made->route_count = v->count;
    if (v->cap > v->b->spare_route_cap) {
        v->b->spare_routes = v->routes;
        v->b->spare_route_cap = v->cap;
    }
}

void compile_vhost_end(struct vhost_builder *v, struct table *t)
{
    settle_routes(v);
    add_vhost(v->b, t, v->vhost);
}

struct table *compile_table_for(struct compiler *b, struct str name)
{
    struct table *t = map_get(&b->tables, name);

    if (t)
        return t;
    t = ARENA_NEW(&b->tmp, struct table);
    t->made = part_new(sizeof(struct route_table));
    t->made->part.unref_children = unref_table;
    t->made->name = arena_str(&t->made->part.arena, name);
    map_init(&t->made->by_host);
    t->scope = str_hash(name);
    map_put(&b->tables, name, t);
    return t;
}

void compile_tables_end(struct compiler *b)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&b->tables, &i));) {
        struct table *t = e->value;
        struct route_table *made = t->made;

        made->vhosts = ARENA_ARRAY(&made->part.arena, t->count + 1, struct vhost *);
        for (size_t k = 0; k < t->count; k++)
            made->vhosts[k] = t->vhosts[k];
        made->vhost_count = t->count;
        part_unref(made); /* its listeners hold it now */
    }
}

struct domains {
    struct compiler *b;
    struct table *table;
    struct vhost *vhost;
    struct str *list; /* in the vhost's arena, with room */
    size_t count;
};

/* A domain belongs to the first who asks. */
static void add_domain(void *arg, struct str domain)
{
    struct domains *d = arg;

    if (!reuse_claim(d->b->reuse, d->table->scope, domain))
        return;
    d->list[d->count++] = arena_str(&d->vhost->part.arena, domain);
}

static void add_service_domains(struct compiler *b, struct table *t, struct vhost *v,
                                const struct service *s)
{
    struct domains d = {.b = b, .table = t, .vhost = v};
    struct addr *addresses;
    size_t n = compile_service_addresses(b, s, &addresses);
    char text[ADDR_TEXT_MAX];

    d.list = ARENA_ARRAY(&v->part.arena, n + FORMS_MAX, struct str);
    for_each_hostname(b, s, add_domain, &d);
    for (size_t i = 0; i < n; i++) {
        addr_format_ip(&addresses[i], text);
        add_domain(&d, arena_printf(&b->tmp, addresses[i].family == 6 ? "[%s]" : "%s", text));
    }
    v->domains = d.list;
    v->domain_count = d.count;
}

void compile_service_inputs(struct compiler *b, const char *kind, const struct service *s, const struct service_port *port,
                            const struct table *t)
{
    inputs_begin(&b->inputs, kind, s->key);
    inputs_number(&b->inputs, t->scope);
    inputs_number(&b->inputs, port->number);
}

/* What the rules say of a service's port; its endpoints where they say nothing. */
void compile_service_routes(struct vhost_builder *v, const struct service *s, const struct service_port *port)
{
    struct route_scope place = compile_mesh_place(v->b, port->number);
    const struct str fqdn = arena_lower(&v->b->tmp, s->fqdn);
    const struct rules *rules = compile_http_rules_at(v->b, compile_rules_for(v->b, fqdn), &place);
    bool is_subscribed = compile_is_subscribed(v->b, s);

    reuse_read(v->b->reuse, FACT_SERVICE, fqdn);
    if (!is_subscribed)
        compile_add_pending_route(v, s);
    else if (rules)
        compile_add_routes(v, rules, &place);
    if (v->count == 0)
        compile_add_default_route(v, s, port->number);
}

/* The virtual host of a service's port in the table of `number` (which is the port, or 80 as its
 * alias). */
void compile_service_vhost(struct compiler *b, const struct service *s,
                           const struct service_port *port, struct table *t, uint16_t number)
{
    struct reuse_mark mark;
    struct vhost_builder v;

    compile_service_inputs(b, "service", s, port, t);
    inputs_number(&b->inputs, number);
    if (compile_vhost_keep(b, t, &mark))
        return;
    v = compile_vhost_begin(b, arena_printf(&b->tmp, "%.*s:%u", STR_ARG(arena_lower(&b->tmp, s->fqdn)), number));
    add_service_domains(b, t, v.vhost, s);
    compile_service_routes(&v, s, port);
    compile_vhost_end(&v, t);
    reuse_end(b->reuse, &mark, &v.vhost->part);
}

bool compile_has_service(struct compiler *b, struct str host)
{
    const struct service *exact;

    if (str_has(host, '*'))
        return compile_sees_below(b, host);
    exact = compile_service_at(b, host);
    return exact && scope_sees(&b->scope, exact);
}

static void unregistered_vhost(struct compiler *b, struct table *t, struct str host, const struct host_rules *list)
{
    const struct route_scope place = compile_mesh_place(b, 80);
    const struct rules *chosen = compile_http_rules_at(b, list, &place);
    struct reuse_mark mark;
    struct vhost_builder v;
    struct domains d;

    chosen = chosen ? chosen : list->rules;
    inputs_begin(&b->inputs, "host without a service", host);
    inputs_number(&b->inputs, t->scope);
    inputs_digest(&b->inputs, chosen->digest);
    if (compile_vhost_keep(b, t, &mark))
        return;
    v = compile_vhost_begin(b, arena_printf(&b->tmp, "%.*s:80", STR_ARG(host)));
    d = (struct domains){b, t, v.vhost, ARENA_ARRAY(&v.vhost->part.arena, 1, struct str), 0};
    add_domain(&d, host);
    v.vhost->domains = d.list;
    v.vhost->domain_count = d.count;
    compile_add_routes(&v, chosen, &place);
    compile_vhost_end(&v, t);
    reuse_end(b->reuse, &mark, &v.vhost->part);
}

static void add_unregistered(struct compiler *b, struct table *t, const struct map *rules)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(rules, &i));) {
        if (!compile_has_service(b, e->key))
            unregistered_vhost(b, t, e->key, e->value);
    }
}

/* Hosts of rules that no service has are served on port 80. */
void compile_unregistered_hosts(struct compiler *b, struct table *t)
{
    add_unregistered(b, t, &b->exact_rules);
    add_unregistered(b, t, &b->wild_rules);
}
