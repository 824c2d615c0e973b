#include "mesh/catalog/host_grants.h"

#include <string.h>

#include "mesh/expr/match.h"
#include "mesh/kinds/gateway.h"

struct host_grant host_grant_read(const struct object *gateway, struct str entry)
{
    struct host_grant g = {.host = entry};

    if (!str_cut(&g.host, '/', &g.ns) || str_eq(g.ns, STR("*")))
        g.ns = STR_NONE;
    else if (str_eq(g.ns, STR(".")))
        g.ns = gateway->meta.ns;
    g.host = gateway_host_name(g.host);
    return g;
}

struct str host_grant_meet(const struct host_grant *g, struct str ns, struct str host)
{
    if (g->ns.n && !str_eq(g->ns, ns))
        return STR_NONE;
    if (match_host_covers(g->host, host))
        return host;
    return match_host_covers(host, g->host) ? g->host : STR_NONE;
}

static void add(struct host_grants *all, struct host_grant grant)
{
    struct host_grant *g = ARENA_NEW(&all->arena, struct host_grant);

    *g = grant;
    g->host = arena_lower(&all->arena, g->host);
    g->next = map_put(&all->by_host, g->host, g);
    all->names_namespaces |= g->ns.n > 0;
}

void host_grants_add(struct host_grants *all, const struct object *gateway,
                     const struct gateway_server *server)
{
    for (size_t i = 0; i < server->hosts_count; i++)
        add(all, host_grant_read(gateway, server->hosts[i]));
}

void host_grants_add_other_port(struct host_grants *all, const struct object *gateway,
                                const struct gateway_server *server)
{
    for (size_t i = 0; i < server->hosts_count; i++) {
        const struct host_grant g = host_grant_read(gateway, server->hosts[i]);
        const struct host_grant *rival = g.ns.n ? host_grants_rival(all, g.ns, g.host) : NULL;

        if (rival && !str_eq_nocase(rival->host, g.host))
            add(all, g);
    }
}

void host_grants_done(struct host_grants *all)
{
    map_done(&all->by_host);
    arena_done(&all->arena);
}

/* Return the first grant of the list that is for `ns`; without `ns`, the first of all. */
static const struct host_grant *first_for(const struct host_grant *g, struct str ns)
{
    while (g && ns.n && !str_eq(g->ns, ns))
        g = g->next;
    return g;
}

/* Try "a.b.c", and then "*.b.c", "*b.c", "*.c", "*c" and "*". */
static const struct host_grant *find_for(const struct host_grants *all, struct str ns,
                                         struct str host)
{
    const struct host_grant *g;
    struct str name;
    struct arena a;
    char *text;

    arena_init(&a);
    name = arena_lower(&a, host);
    g = first_for(map_get(&all->by_host, name), ns);
    text = arena_alloc(&a, name.n + 1);
    memcpy(text, name.p, name.n);
    for (size_t i = 0; !g && i < name.n; i++) {
        text[i] = '*';
        g = first_for(map_get(&all->by_host, (struct str){text + i, name.n - i}), ns);
    }
    arena_done(&a);
    return g;
}

const struct host_grant *host_grants_find(const struct host_grants *all, struct str host)
{
    return find_for(all, STR_NONE, host);
}

bool host_grants_exceeds_wildcard(const struct host_grants *gateway, const struct host_grants *port,
                                  struct str ns, struct str host)
{
    const struct host_grant *own = gateway->names_namespaces ? find_for(gateway, ns, host) : NULL;

    return own && str_has(own->host, '*') &&
           !(first_for(host_grants_find(port, host), ns) &&
             first_for(host_grants_find(gateway, host), ns));
}

const struct host_grant *host_grants_rival(const struct host_grants *all, struct str ns,
                                           struct str host)
{
    const struct host_grant *g = all->names_namespaces ? host_grants_find(all, host) : NULL,
                            *rival = NULL;

    for (; g; g = g->next) {
        if (g->ns.n ? str_eq(g->ns, ns) : str_has(g->host, '*'))
            return NULL;
        if (g->ns.n)
            rival = g;
    }
    return rival;
}
