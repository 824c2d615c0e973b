/* Gateways: the ports that a gateway service of this host opens, and the VirtualServices bound to
 * them. */
#include "mesh/compile/gateway_policies.h"
#include "mesh/compile/own_headers.h"
#include "mesh/compile/parts.h"
#include "mesh/compile/passthrough.h"
#include "mesh/compile/site.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/concat.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/catalog/root_trust.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/virtual_service.h"

/* A VirtualService in the list of those that are bound to one Gateway. */
struct binding {
    const struct rules *rules;
    size_t age; /* its place among all VirtualServices, oldest first */
    const struct binding *next;
};

/* The VirtualServices that are bound to one Gateway. */
struct bindings {
    const struct binding *first;
    struct host_index by_host; /* -> struct bound_host; made on first use */
};

struct bound_host {
    const struct binding *binding;
    size_t index; /* in its hosts */
};

/* One server block of one Gateway on a gate. */
struct gate_server {
    const struct object *gateway;
    const struct gateway_server *server;
    struct str ref; /* "ns/name" of the Gateway */
    struct bindings *bound; /* may be NULL */
};

/* What clients of a port begin with. */
enum gate_kind { GATE_HTTP, GATE_TLS, GATE_TCP };

/* A port that this host opens as a gateway: all servers of all Gateways on it. */
struct gate {
    struct addr at;
    struct str socket; /* the same, of a unix socket; else empty */
    enum gate_kind kind;
    struct gate_server *servers;
    size_t count, cap;
    struct str *refs; /* of the Gateways, as many as servers */
    const struct host_grants *grants; /* of the whole port */
    const struct host_grants *all_grants; /* of all ports */
    uint64_t grants_digest;               /* of these; 0: unknown */
    struct gateway_policies *policies;
    struct str only_host;             /* of a chain for one host of a server; else empty */
};

/* A host of a gate and the VirtualServices that serve it, oldest first. */
struct gate_host {
    struct str domain;
    bool to_https; /* all of it */
    const struct rules **rules;
    size_t count, cap;
};

static bool is_https(const struct gate_server *g)
{
    return str_eq(g->server->port.protocol, STR("HTTPS"));
}

static enum gate_kind kind_of(const struct gate_server *g)
{
    if (is_https(g) || str_eq(g->server->port.protocol, STR("TLS")))
        return GATE_TLS;
    return app_protocol_of(g->server->port.protocol) == APP_HTTP ? GATE_HTTP : GATE_TCP;
}

static bool gate_address(const struct gateway_server *s, struct addr *out, struct str *socket)
{
    *socket = common_is_socket_path(s->bind) ? str_sub(s->bind, sizeof("unix://") - 1, s->bind.n) : STR_NONE;
    if (socket->n) {
        *out = addr_of_socket(*socket);
        return true;
    }
    *out = (struct addr){.family = 4}; /* see takes_ipv6() */
    if (s->bind.n && !addr_parse_ip(s->bind, out))
        return false;
    out->port = (uint16_t)s->port.number;
    return true;
}

static void gate_conflict(struct compiler *b, const struct gate_server *g, const char *why)
{
    struct finding *f =
        findings_add(b->f, FIND_CONFLICT, SEVERITY_WARNING, "the server on port %u is left out: %s",
                     g->server->port.number, why);

    f->object = compile_object_name(b, g->gateway);
    f->pointer = STR("/spec/servers");
}

/* `gates` has room for one more. `by_address` has their indexes. */
static void gate_add(struct compiler *b, struct gate *gates, size_t *count, struct map *by_address,
                     const struct gate_server *g)
{
    enum gate_kind kind = kind_of(g);
    const size_t *place;
    struct gate *gate;
    struct str socket, key;
    char text[STR_UINT_MAX];
    struct addr at;

    if (!gate_address(g->server, &at, &socket)) {
        gate_conflict(b, g, "its bind is not an IP address");
        return;
    }
    key = socket.n ? socket
                   : CONCAT(&b->tmp, str_of_uint(at.port, text), STR(" "), {(const char *)at.ip, at.family == 6 ? 16 : 4});
    place = map_get(by_address, key);
    gate = &gates[place ? *place : *count];
    if (place && gate->kind != kind) {
        gate_conflict(b, g, "an older Gateway uses this port with another protocol");
        return;
    }
    if (!place) {
        map_put(by_address, key, arena_copy(&b->tmp, count, sizeof(*count)));
        (*count)++;
        *gate = (struct gate){.at = at, .socket = socket, .kind = kind};
    }
    gate->servers =
        compile_room(&b->tmp, gate->servers, gate->count, &gate->cap, sizeof(struct gate_server));
    gate->servers[gate->count++] = *g;
}

static bool is_for_acme(const struct rules *r)
{
    return r->object->meta.created_ms == CREDENTIAL_CHALLENGE_CREATED_MS;
}

/* The root namespace and the server's ACME challenges may serve every host that a server admits. */
static bool is_exempt(const struct compiler *b, const struct rules *r)
{
    return str_eq(r->object->meta.ns, b->c->root_namespace) || is_for_acme(r);
}

/* Hosts without a namespace are for all, but a namespace that was given a wildcard has the weaker
 * claim where they reach further. That does not hold for the namespace of the Gateway. */
static bool has_weak_claim(const struct compiler *b, const struct gate *gate, const struct rules *r,
                           struct str domain)
{
    struct str ns = r->object->meta.ns;
    bool has = !is_exempt(b, r) &&
               host_grants_exceeds_wildcard(gate->all_grants, gate->grants, ns, domain);

    for (size_t i = 0; i < gate->count && has; i++)
        has = !str_eq(gate->servers[i].gateway->meta.ns, ns);
    return has;
}

/* Under a floor a weak claim counts for nothing. */
static bool has_rival(const struct compiler *b, const struct gate *gate, const struct rules *r,
                      struct str domain)
{
    const struct catalog *c = b->c;
    const struct root_documents d = {c->objects, c->object_count, c->root_namespace, c->domain};
    struct str ns = r->object->meta.ns;

    return (!is_exempt(b, r) && host_grants_rival(gate->grants, ns, domain)) ||
           (has_weak_claim(b, gate, r, domain) && root_trust_has_floor(&d, ns));
}

/* Return what the server's i-th host and the k-th of a VirtualService have in common, unless another
 * namespace has a more specific grant for it. */
static struct str served_host(struct compiler *b, const struct gate *gate,
                              const struct gate_server *g, size_t i, const struct rules *r, size_t k)
{
    const struct host_grant grant = host_grant_read(g->gateway, g->server->hosts[i]),
                            chain = {.host = gate->only_host};
    struct str domain = host_grant_meet(&grant, r->object->meta.ns, r->hosts[k]);

    if (domain.n && chain.host.n)
        domain = host_grant_meet(&chain, STR_NONE, domain);
    return domain.n && !has_rival(b, gate, r, domain) ? domain : STR_NONE;
}

/* The hosts of a gate while they are collected. */
struct gate_hosts {
    struct gate_host **list;
    size_t count, cap;
    struct map by_domain; /* -> struct gate_host * */
};

static struct gate_host *gate_host_for(struct compiler *b, struct gate_hosts *h, struct str domain)
{
    struct gate_host *host = map_get(&h->by_domain, domain);

    if (host)
        return host;
    host = ARENA_NEW(&b->tmp, struct gate_host);
    host->domain = domain;
    h->list = compile_room(&b->tmp, h->list, h->count, &h->cap, sizeof(struct gate_host *));
    h->list[h->count++] = host;
    map_put(&h->by_domain, domain, host);
    return host;
}

static void add_gate_host(struct compiler *b, struct gate_hosts *h, struct str domain,
                          const struct rules *r)
{
    struct gate_host *host = gate_host_for(b, h, arena_lower(&b->tmp, domain));

    if (host->count && host->rules[host->count - 1] == r)
        return;
    host->rules =
        compile_room(&b->tmp, host->rules, host->count, &host->cap, sizeof(struct rules *));
    host->rules[host->count++] = r;
}

/* A host that was given to a namespace gets a virtual host without routes, if the wildcard of another
 * namespace would serve it otherwise. */
static void reserve_hosts(struct compiler *b, const struct gate *gate, struct gate_hosts *h)
{
    const struct map_entry *e;

    for (size_t i = 0, count = h->count; gate->all_grants->names_namespaces && i < count; i++) {
        const struct gate_host *wild = h->list[i];

        for (size_t at = 0; str_has(wild->domain, '*') && (e = map_each(&gate->all_grants->by_host, &at));) {
            const struct host_grant *grant = e->value;

            for (size_t k = 0; k < wild->count && match_host_covers(wild->domain, grant->host); k++) {
                if (has_rival(b, gate, wild->rules[k], grant->host))
                    (void)gate_host_for(b, h, grant->host);
            }
        }
    }
}

/* Rules with a weak claim are not merged with those that have a better one. */
static void drop_weak_claims(const struct compiler *b, const struct gate *gate, struct gate_host *host)
{
    bool is_claimed = false;
    size_t kept = 0;

    for (size_t i = 0; host->count > 1 && i < host->count && !is_claimed; i++)
        is_claimed = !is_for_acme(host->rules[i]) && !has_weak_claim(b, gate, host->rules[i], host->domain);
    for (size_t i = 0; i < host->count; i++) {
        if (!is_claimed || !has_weak_claim(b, gate, host->rules[i], host->domain))
            host->rules[kept++] = host->rules[i];
    }
    host->count = kept;
}

static int compare_rules_by_age(const void *x, const void *y)
{
    const struct rules *const *a = x, *const *b = y;

    return object_older_first((*a)->object, (*b)->object);
}

/* VirtualServices that a gateway in `ns` may see, oldest first. */
static const struct rules **rules_by_age(struct compiler *b, struct str ns, size_t *count)
{
    const struct rules **list = ARENA_ARRAY(&b->tmp, b->rules_count + 1, const struct rules *);
    size_t n = 0;

    for (size_t i = 0; i < b->rules_count; i++) {
        const struct rules *r = &b->rules[i];

        if (compile_visibility(b, r->object, ns) >= 0)
            list[n++] = r;
    }
    qsort(list, n, sizeof(struct rules *), compare_rules_by_age);
    *count = n;
    return list;
}

/* Fill a map from "ns/name" of a Gateway to its struct bindings. */
static void index_bindings(struct compiler *b, struct str ns, struct map *bindings)
{
    size_t count;
    const struct rules **rules = rules_by_age(b, ns, &count);

    for (size_t age = 0; age < count; age++) {
        const struct rules *r = rules[age];

        for (size_t i = 0; i < r->spec->gateways_count; i++) {
            struct str ref = model_gateway_ref(&b->tmp, r->spec->gateways[i], r->object->meta.ns);
            struct bindings *all = map_get(bindings, ref);
            struct binding *one = ARENA_NEW(&b->tmp, struct binding);

            if (!all)
                map_put(bindings, ref, all = ARENA_NEW(&b->tmp, struct bindings));
            *one = (struct binding){.rules = r, .age = age, .next = all->first};
            all->first = one;
        }
    }
}

static struct host_index *bound_hosts(struct compiler *b, struct bindings *all)
{
    for (const struct binding *one = all->by_host.by_host.lists.count ? NULL : all->first; one; one = one->next) {
        for (size_t k = 0; k < one->rules->spec->hosts_count; k++)
            host_index_add(&all->by_host, one->rules->hosts[k],
                           arena_copy(&b->tmp, &(struct bound_host){one, k}, sizeof(struct bound_host)));
    }
    return &all->by_host;
}

/* A VirtualService and a server that it is bound to. */
struct pair {
    const struct binding *binding;
    const struct gate_server *server;
    size_t server_host, rule_host; /* of meeting_pairs(): the two hosts that meet */
};

static int compare_pairs(const void *x, const void *y)
{
    const struct pair *a = x, *b = y;

    if (a->binding->age != b->binding->age)
        return a->binding->age < b->binding->age ? -1 : 1;
    if (a->server != b->server)
        return a->server < b->server ? -1 : 1;
    if (a->server_host != b->server_host)
        return a->server_host < b->server_host ? -1 : 1;
    return (a->rule_host > b->rule_host) - (a->rule_host < b->rule_host);
}

/* The pairs of a gate, by the age of the VirtualService and then in the order of the servers. */
struct pairs {
    struct pair *list; /* on the heap */
    size_t count, cap;
};

static struct pairs sorted_pairs(struct pairs all)
{
    if (all.count > 1)
        qsort(all.list, all.count, sizeof(struct pair), compare_pairs);
    return all;
}

static struct pairs all_pairs(const struct gate *gate)
{
    struct pairs all = {0};

    for (const struct gate_server *g = gate->servers; g < gate->servers + gate->count; g++) {
        for (const struct binding *one = g->bound ? g->bound->first : NULL; one; one = one->next)
            ARRAY_PUSH(all.list, all.count, all.cap, (struct pair){.binding = one, .server = g});
    }
    return sorted_pairs(all);
}

struct meeting {
    struct pairs found;
    struct pair next;
    struct host_grant grant;
};

static void add_meeting(void *arg, void *value)
{
    struct meeting *m = arg;
    const struct bound_host *h = value;

    m->next.binding = h->binding;
    m->next.rule_host = h->index;
    if (m->grant.ns.n == 0 || str_eq(m->grant.ns, h->binding->rules->object->meta.ns))
        ARRAY_PUSH(m->found.list, m->found.count, m->found.cap, m->next);
}

/* A pair for each host of a server and each host of a VirtualService that have names in common. */
static struct pairs meeting_pairs(struct compiler *b, const struct gate *gate)
{
    struct meeting m = {0};

    for (const struct gate_server *g = gate->servers; g < gate->servers + gate->count; g++) {
        for (size_t i = 0; g->bound && i < g->server->hosts_count; i++) {
            m.next = (struct pair){.server = g, .server_host = i};
            m.grant = host_grant_read(g->gateway, g->server->hosts[i]);
            host_index_each(bound_hosts(b, g->bound), arena_lower(&b->tmp, m.grant.host), add_meeting, &m);
        }
    }
    return sorted_pairs(m.found);
}

static struct str host_of_pair(struct compiler *b, const struct gate *gate, const struct pair *p)
{
    return served_host(b, gate, p->server, p->server_host, p->binding->rules, p->rule_host);
}

/* The route of an ACME challenge: it must work before there is a certificate. Source: RFC 8555, 8.3. */
static bool is_challenge(const struct route *r)
{
    return r->action == ROUTE_DIRECT_RESPONSE && r->match.path.kind == MATCH_EXACT &&
           str_starts(r->match.path.text, STR(ACME_PATH));
}

/* What came to a trusted proxy by HTTPS is served: it would come back in the same way. */
static void add_https_redirect(const struct compiler *b, struct vhost_builder *v, struct str method, unsigned status)
{
    struct route *r = compile_new_route(v);

    r->name = STR("default");
    r->action = ROUTE_REDIRECT;
    r->is_early_redirect = true;
    r->redirect = (struct route_redirect){.status = status, .scheme = STR("https")};
    if (method.n)
        r->match.method = (struct match_string){.kind = MATCH_EXACT, .text = method};
    if (mesh_config_trusts_proxies(b->mesh)) {
        r->match.headers = ARENA_NEW(&v->vhost->part.arena, struct header_match);
        r->match.headers[0] = (struct header_match){.name = STR("x-forwarded-proto"), .value = {.kind = MATCH_EXACT, .text = STR("http")}};
        r->match.header_count = 1;
    }
}

/* Add the routes of httpsRedirect. After 301, clients repeat a POST as a GET. */
static void redirect_to_https(const struct compiler *b, struct vhost_builder *v)
{
    add_https_redirect(b, v, STR("GET"), 301);
    add_https_redirect(b, v, STR("HEAD"), 301);
    add_https_redirect(b, v, STR_NONE, 308);
}

/* In this order: what is served before a redirect to HTTPS, routes for some requests, those that take everything. */
enum rank { RANK_CHALLENGE, RANK_SPECIFIC, RANK_CATCH_ALL, RANK_NONE };

static enum rank rank_of(const struct compiler *b, const struct gate_host *host, const struct route *r)
{
    if (host->to_https && is_challenge(r))
        return RANK_CHALLENGE;
    if (host->to_https && !mesh_config_trusts_proxies(b->mesh))
        return RANK_NONE;
    return compile_is_catch_all(r) ? RANK_CATCH_ALL : RANK_SPECIFIC;
}

/* Does a rule itself answer all paths of some clients, as a maintenance page does? */
static bool answers_some_clients(const struct rules *r)
{
    for (size_t i = 0; i < r->http_count; i++) {
        const struct http_rule *rule = r->http[i].rule;
        const struct http_rule_match *m = rule->match_count ? rule->match : NULL;

        if (rule->direct_response && m && m->uri.kind == MATCH_ANY && m->headers_count + m->without_headers_count > 0)
            return true;
    }
    return false;
}

/* Such a document comes before the older ones of a published site, so that it covers the site's paths. */
static bool comes_first(const struct gate_host *host, const struct rules *r)
{
    if (is_for_acme(r))
        return true;
    if (!answers_some_clients(r))
        return false;
    for (size_t i = 0; i < host->count; i++) {
        const struct object_meta *m = &host->rules[i]->object->meta;

        if (labels_get(&m->labels, STR(SITE_LABEL)).n && str_eq(m->ns, r->object->meta.ns))
            return true;
    }
    return false;
}

/* Routes of all VirtualServices of a host one after the other, those that take everything last. */
static void gate_routes(struct vhost_builder *sorted, const struct gate_host *host, const struct route_scope *p)
{
    struct vhost_builder v = *sorted;

    for (int is_first = 1; is_first >= 0; is_first--) {
        for (size_t i = 0; i < host->count; i++) {
            if (comes_first(host, host->rules[i]) == is_first)
                compile_add_routes(&v, host->rules[i], p);
        }
    }
    for (enum rank rank = RANK_CHALLENGE; rank <= RANK_NONE; rank++) {
        for (size_t i = 0; i < v.count; i++) {
            if (rank_of(v.b, host, &v.routes[i]) != rank)
                continue;
            if (rank == RANK_NONE)
                compile_drop_route(&v.routes[i]);
            else
                *compile_new_route(sorted) = v.routes[i];
        }
        if (rank == RANK_CHALLENGE && host->to_https)
            redirect_to_https(v.b, sorted);
    }
}

/* The Gateways of a port that the matches of one host name. */
struct named_gateways {
    const struct map *of_port; /* a set of "ns/name" */
    struct str *refs;
    size_t count, cap;
};

static void add_named(struct compiler *b, struct named_gateways *n, const struct http_rule *rule,
                      struct str ns)
{
    for (size_t i = 0; i < rule->match_count; i++) {
        const struct http_rule_match *m = &rule->match[i];

        for (size_t k = 0; k < m->gateways_count; k++) {
            struct str ref = model_gateway_ref(&b->tmp, m->gateways[k], ns);

            if (!map_get(n->of_port, ref) || compile_has_export(n->refs, n->count, ref))
                continue;
            n->refs = compile_room(&b->tmp, n->refs, n->count, &n->cap, sizeof(struct str));
            n->refs[n->count++] = ref;
        }
    }
}

/* A host's routes depend only on the Gateways that they name, and not on the others of the port. */
static struct route_scope scope_of_host(struct compiler *b, const struct gate_host *host,
                                        struct route_scope p, const struct map *of_port)
{
    struct named_gateways named = {.of_port = of_port};

    for (size_t i = 0; i < host->count; i++) {
        for (size_t k = 0; k < host->rules[i]->http_count; k++)
            add_named(b, &named, host->rules[i]->http[k].rule, host->rules[i]->object->meta.ns);
    }
    p.gateways = named.refs;
    p.gateway_count = named.count;
    return p;
}

static void gate_vhost(struct compiler *b, struct table *t, const struct gate_host *host,
                       const struct route_scope *p)
{
    struct inputs *in = &b->inputs;
    struct reuse_mark mark;
    struct vhost_builder v;

    inputs_begin(in, "gateway", host->domain);
    inputs_digest(in, b->service_digest);
    inputs_number(in, (uint64_t)p->gateway_count << 32 | (uint32_t)p->port << 1 | host->to_https);
    for (size_t i = 0; i < p->gateway_count; i++)
        inputs_text(in, p->gateways[i]);
    for (size_t i = 0; i < host->count; i++)
        inputs_digest(in, host->rules[i]->digest);
    if (compile_vhost_keep(b, t, &mark))
        return;
    v = compile_vhost_begin(b, arena_printf(&b->tmp, "%.*s:%u", STR_ARG(host->domain), p->port));
    v.vhost->domains = ARENA_ARRAY(&v.vhost->part.arena, 1, struct str);
    v.vhost->domains[0] = arena_str(&v.vhost->part.arena, host->domain);
    v.vhost->domain_count = 1;
    gate_routes(&v, host, p);
    compile_vhost_end(&v, t);
    reuse_end(b->reuse, &mark, &v.vhost->part);
}

/* httpsRedirect: also of hosts that no VirtualService serves. */
static void redirect_hosts(struct compiler *b, const struct gate_server *g, struct gate_hosts *h)
{
    if (!g->server->tls || !g->server->tls->https_redirect)
        return;
    for (size_t i = 0; i < g->server->hosts_count; i++) {
        struct str dns = g->server->hosts[i], ns;

        (void)str_cut(&dns, '/', &ns); /* most have none */
        gate_host_for(b, h, arena_lower(&b->tmp, dns))->to_https = true;
        for (size_t k = 0; str_has(dns, '*') && k < h->count; k++) {
            if (match_host_covers(dns, h->list[k]->domain))
                h->list[k]->to_https = true;
        }
    }
}

static bool has_only_challenges(const struct gate_host *host)
{
    return host->count > 0 && is_for_acme(host->rules[host->count - 1]);
}

/* The virtual host of an ACME challenge must not hide the wildcard that serves the host. */
static void inherit_wildcard(struct compiler *b, const struct gate *gate, struct gate_hosts *h,
                             const struct gate_host *host)
{
    const struct gate_host *best = NULL;

    for (size_t i = 0; i < h->count; i++) {
        const struct gate_host *other = h->list[i];

        if (other != host && match_host(other->domain, host->domain) &&
            (!best || other->domain.n > best->domain.n))
            best = other;
    }
    for (size_t i = 0; best && i < best->count; i++) {
        if (!has_rival(b, gate, best->rules[i], host->domain))
            add_gate_host(b, h, host->domain, best->rules[i]);
    }
}

/* Servers without annotations are listed too, so that a wildcard does not claim their hosts. */
static void gate_sites(struct listener *l, const struct gate *gate)
{
    bool is_wanted = false;

    for (size_t i = 0; i < gate->count; i++)
        is_wanted = is_wanted || compile_wants_site(gate->servers[i].gateway);
    if (!is_wanted)
        return;
    l->sites = ARENA_ARRAY(&l->part.arena, gate->count, struct site);
    for (size_t i = 0; i < gate->count; i++) {
        const struct gate_server *g = &gate->servers[i];

        l->sites[l->site_count++] =
            compile_site(&l->part.arena, g->gateway, l->is_chain ? NULL : g->server);
    }
}

/* `name` is that of the route table. */
static void gate_http(struct compiler *b, struct listener *l, struct str name, const struct gate *gate,
                      const struct route_scope *p)
{
    struct gate_hosts hosts = {0};
    const struct pairs pairs = meeting_pairs(b, gate);
    struct table *t = compile_table_for(b, name);
    struct map of_port;

    map_init(&hosts.by_domain);
    map_init(&of_port);
    for (size_t i = 0; i < pairs.count; i++) {
        const struct str domain = host_of_pair(b, gate, &pairs.list[i]);

        if (domain.n)
            add_gate_host(b, &hosts, domain, pairs.list[i].binding->rules);
    }
    mem_free(pairs.list);
    for (size_t i = 0; i < hosts.count; i++)
        drop_weak_claims(b, gate, hosts.list[i]);
    reserve_hosts(b, gate, &hosts);
    for (size_t k = 0; k < gate->count; k++) {
        redirect_hosts(b, &gate->servers[k], &hosts);
        map_put(&of_port, gate->servers[k].ref, b);
    }
    for (size_t i = 0; i < hosts.count; i++) {
        struct route_scope scope;

        if (has_only_challenges(hosts.list[i]))
            inherit_wildcard(b, gate, &hosts, hosts.list[i]);
        scope = scope_of_host(b, hosts.list[i], *p, &of_port);
        gate_vhost(b, t, hosts.list[i], &scope);
        l->has_early_redirects |= hosts.list[i]->to_https;
    }
    map_done(&of_port);
    map_done(&hosts.by_domain);
    l->http = part_ref(t->made);
    gate_sites(l, gate);
}

/* Do the connections for this host come to the chain, and not to that of a more specific host? */
static bool comes_here(const struct gate *gate, const struct gate_server *g, size_t i, struct str domain)
{
    struct str own = gate->only_host.n ? gate->only_host : host_grant_read(g->gateway, g->server->hosts[i]).host;
    const struct host_grant *best = host_grants_find(gate->grants, domain);

    return gate->kind != GATE_TLS || (best && str_eq_nocase(best->host, own));
}

static bool is_admitted(struct compiler *b, const struct gate *gate, const struct pair *pair)
{
    struct str domain;

    if (!gate->grants->names_namespaces)
        return true;
    domain = host_of_pair(b, gate, pair);
    return domain.n && comes_here(gate, pair->server, pair->server_host, domain);
}

/* Keep one pair of each VirtualService that the gate admits. */
static size_t keep_admitted(struct compiler *b, const struct gate *gate, struct pair *pairs, size_t count)
{
    size_t kept = 0;

    for (size_t i = 0; i < count; i++) {
        if ((kept == 0 || pairs[i].binding->rules != pairs[kept - 1].binding->rules) &&
            is_admitted(b, gate, &pairs[i]))
            pairs[kept++] = pairs[i];
    }
    return kept;
}

/* A connection without a name cannot be told apart, so it goes to none of two namespaces that both
 * were given the port and have rules for it. */
static bool is_ambiguous(struct compiler *b, struct listener *l, const struct gate *gate,
                         const struct route_scope *p, const struct pair *pairs, size_t count)
{
    struct str first = STR_NONE;

    for (size_t i = 0; gate->grants->names_namespaces && count > 1 && i < count; i++) {
        const struct rules *r = pairs[i].binding->rules;
        struct tcp_filling trial = {.b = b, .listener = l};

        compile_add_tcp_routes(&trial, r, p);
        if (trial.count == 0 || str_eq(r->object->meta.ns, b->c->root_namespace))
            continue;
        if (first.n && !str_eq(first, r->object->meta.ns)) {
            gate_conflict(b, pairs[i].server,
                          arena_printf(&b->tmp, "the namespaces %.*s and %.*s both have tcp rules for its connections: "
                                       "give each a port, or a host of a TLS server",
                                       STR_ARG(first), STR_ARG(r->object->meta.ns)).p);
            return true;
        }
        first = r->object->meta.ns;
    }
    return false;
}

/* Bytes: TLS that is passed on goes by `tls` rules, all other by `tcp` rules. */
static void gate_tcp(struct compiler *b, struct listener *l, const struct gate *gate,
                     const struct route_scope *p, bool passes_tls)
{
    struct tcp_filling t = {.b = b, .listener = l};
    /* Where no host is given to a namespace, tcp rules take the server whatever their hosts are. */
    const struct pairs all = passes_tls || gate->grants->names_namespaces ? meeting_pairs(b, gate) : all_pairs(gate);
    struct pair *pairs = all.list;
    size_t count = keep_admitted(b, gate, pairs, all.count);

    if (!passes_tls && is_ambiguous(b, l, gate, p, pairs, count))
        count = 0;
    for (size_t i = 0; i < count && !t.is_closed; i++) {
        const struct rules *rules = pairs[i].binding->rules;

        if (passes_tls)
            (void)compile_add_tls_routes(&t, rules, p); /* other rules may have some */
        else
            compile_add_tcp_routes(&t, rules, p);
    }
    compile_tcp_end(&t);
    mem_free(all.list);
    if (t.pending.n) {
        l->is_pending = true;
        l->service = t.pending;
    }
}

/* The place of one or more servers of a gate. */
static struct route_scope place_of(struct compiler *b, const struct local_service *s, struct gate *gate)
{
    gate->refs = ARENA_ARRAY(&b->tmp, gate->count + 1, struct str);
    for (size_t i = 0; i < gate->count; i++)
        gate->refs[i] = gate->servers[i].ref;
    return (struct route_scope){.port = gate->at.port,
                          .ns = s->ns,
                          .labels = &s->labels,
                          .gateways = gate->refs,
                          .gateway_count = gate->count};
}

/* What stands before all gateways of the mesh. */
static void fill_topology(const struct compiler *b, struct listener *l)
{
    const struct gateway_topology *t = b->mesh && b->mesh->proxy ? b->mesh->proxy->topology : NULL;

    if (!t)
        return;
    l->trusted_hops = t->trusted_proxies;
    compile_trusted_proxies(b->mesh, l);
    l->takes_any_balancer = t->proxy_protocol && t->trusted_blocks_count == 0;
    l->client_cert = compile_client_cert(t->client_cert, CLIENT_CERT_SET);
    l->takes_proxy_header = l->takes_proxy_header || t->proxy_protocol;
}

/* Decide whether headers with '_' pass. An extension that removes x-user would not remove x_user. */
static void fill_underscores(const struct local_service *s, struct listener *l)
{
    if (s->underscores != UNDERSCORES_UNSET)
        l->takes_underscores = s->underscores == UNDERSCORES_PASSED;
    else
        l->takes_underscores = l->underscores_by_default = l->extension_count == 0;
}

static struct listener_scope scope_of_chain(struct compiler *b, const struct gate_server *g)
{
    const struct gate one = {.servers = (struct gate_server *)(uintptr_t)g, .count = b->limit_count > 0};
    const struct pairs pairs = meeting_pairs(b, &one);
    struct str *names = NULL;
    size_t count = 0, cap = 0;

    for (size_t k = 0; k < pairs.count; k++) {
        const struct rules *r = pairs.list[k].binding->rules;

        for (size_t i = 0; (k == 0 || r != pairs.list[k - 1].binding->rules) && i < r->http_count; i++) {
            names = compile_room(&b->tmp, names, count, &cap, sizeof(*names));
            names[count++] = r->http[i].rule->name;
        }
    }
    mem_free(pairs.list);
    return (struct listener_scope){g->server, g->gateway, names, count};
}

/* `chain` is the server of a chain, or NULL for the listener of the port. */
static struct listener *gate_listener(struct compiler *b, const struct local_service *s, struct str name,
                                      enum app_protocol protocol, const struct gate *gate, const struct gate_server *chain)
{
    const struct listener_scope scope = chain ? scope_of_chain(b, chain) : (struct listener_scope){0};
    struct listener *l = compile_new_listener(name, LISTENER_GATEWAY, protocol, &gate->at);
    struct workload_labels who;

    l->is_bound = true;
    l->socket = arena_str(&l->part.arena, gate->socket);
    l->takes_proxy_header = s->takes_proxy_header;
    fill_topology(b, l);
    l->service = arena_str(&l->part.arena, s->key);
    l->identity = arena_str(&l->part.arena, s->identity);
    compile_who_is(&b->tmp, &s->labels, s->name, s->ns, &who);
    compile_listener_who(l, &who);
    gateway_policies_compile(gate->policies, &scope, l);
    compile_modules_listener(b, s, l);
    fill_underscores(s, l);
    return l;
}

static struct str table_name(struct compiler *b, const struct gate *gate)
{
    char text[ADDR_TEXT_MAX];

    return addr_is_any(&gate->at) ? arena_printf(&b->tmp, "http.%u", gate->at.port)
                                  : arena_printf(&b->tmp, "http.%u.%s", gate->at.port,
                                                 addr_format_ip(&gate->at, text));
}

/* The hosts without namespaces; "*" among them is any name, also none. */
static void chain_names(struct listener *l, const struct str *hosts, size_t count)
{
    struct arena *a = &l->part.arena;

    l->server_names = ARENA_ARRAY(a, count + 1, struct str);
    for (size_t i = 0; i < count; i++) {
        struct str dns = hosts[i], ns;

        (void)str_cut(&dns, '/', &ns); /* most have none */
        if (str_eq(dns, STR("*"))) {
            l->server_name_count = 0;
            return;
        }
        l->server_names[l->server_name_count++] = arena_lower(a, gateway_host_name(dns));
    }
}

static bool passes_by_name(const struct gate_server *g)
{
    return g->server->tls->mode == SERVER_TLS_AUTO_PASSTHROUGH;
}

static bool passes_tls(const struct gate_server *g)
{
    return g->server->tls->mode == SERVER_TLS_PASSTHROUGH || passes_by_name(g);
}

static struct str chain_name(struct compiler *b, const struct gate *gate, const struct gate_server *g, struct str only_host)
{
    return arena_printf(&b->tmp, "%s.%u.%.*s.%.*s.%.*s%s%.*s", is_https(g) ? "https" : "tls", gate->at.port,
                        STR_ARG(g->server->port.name), STR_ARG(g->gateway->meta.name), STR_ARG(g->gateway->meta.ns),
                        only_host.n ? "." : "", STR_ARG(only_host));
}

/* TLS-ALPN-01: a chain beside the server's own, which may have no certificate yet. */
static void open_challenge_chain(struct compiler *b, const struct local_service *s, const struct gate *gate, const struct gate_server *g)
{
    const struct server_tls tls = compile_open_challenges(b, g->server->tls, s->ns);
    struct listener *l;

    if (tls.credential_names_count == 0)
        return;
    l = gate_listener(b, s, arena_printf(&b->tmp, "acme.%.*s", STR_ARG(chain_name(b, gate, g, STR_NONE))), APP_TCP, gate, g);
    l->is_chain = l->is_for_acme = true;
    chain_names(l, g->server->hosts, g->server->hosts_count);
    if (compile_tls_end(b, &l->part.arena, &tls, s->ns, false, &l->tls))
        part_unref(l);
    else
        snapshot_add_listener(b->out, l);
}

static enum app_protocol protocol_of_chain(const struct gate_server *g)
{
    return is_https(g) && !passes_tls(g) ? APP_HTTP : APP_TCP;
}

/* Returns NULL if the server cannot be opened. */
static struct listener *make_chain(struct compiler *b, const struct local_service *s, const struct gate *gate,
                                   const struct gate_server *g, struct str only_host)
{
    const struct str name = chain_name(b, gate, g, only_host);
    struct gate one = {.at = gate->at, .socket = gate->socket, .kind = GATE_TLS, .servers = (struct gate_server *)(uintptr_t)g, .count = 1,
                       .grants = gate->grants, .all_grants = gate->all_grants, .only_host = only_host};
    struct route_scope p = place_of(b, s, &one);
    bool is_http = protocol_of_chain(g) == APP_HTTP;
    struct listener *l = gate_listener(b, s, name, protocol_of_chain(g), gate, g);
    const char *why = passes_tls(g) ? NULL
                                    : compile_tls_end(b, &l->part.arena, g->server->tls, s->ns, is_http, &l->tls);

    l->is_chain = true;
    l->has_siblings = gate->count > 1;
    if (why) {
        gate_conflict(b, g, why);
        part_unref(l);
        return NULL;
    }
    if (only_host.n)
        chain_names(l, &only_host, 1);
    else
        chain_names(l, g->server->hosts, g->server->hosts_count);
    if (passes_by_name(g))
        passthrough_routes(b, s, g->gateway, g->server, l);
    else if (is_http)
        gate_http(b, l, name, &one, &p);
    else
        gate_tcp(b, l, &one, &p, passes_tls(g));
    return l;
}

static void chain_inputs(struct compiler *b, const struct gate *gate, const struct gate_server *g, struct str only_host)
{
    const struct listener like = {.kind = LISTENER_GATEWAY, .protocol = protocol_of_chain(g), .at = gate->at, .socket = gate->socket};
    const struct listener_scope scope = scope_of_chain(b, g);
    const uint64_t policies = gateway_policies_digest(gate->policies, &scope, &like);
    struct inputs *in = &b->inputs;

    inputs_begin(in, "chain", only_host);
    inputs_digest(in, policies);
    inputs_digest(in, b->service_digest);
    inputs_digest(in, gate->grants_digest);
    inputs_digest(in, g->gateway->digest);
    inputs_number(in, (uint64_t)(g->server - ((const struct gateway *)g->gateway->spec)->servers));
    inputs_number(in, gate->count > 1);
    for (const struct binding *one = g->bound ? g->bound->first : NULL; one; one = one->next)
        inputs_digest(in, one->rules->digest);
    if (b->modules || passes_by_name(g))
        inputs_unknown(in);
}

/* One server of a port of TLS, or with `only_host` one of its hosts: connections come to it by server
 * name. Returns false if the server cannot be opened. */
static bool open_chain(struct compiler *b, const struct local_service *s, const struct gate *gate,
                       const struct gate_server *g, struct str only_host)
{
    struct reuse_mark mark;
    struct listener *l;

    chain_inputs(b, gate, g, only_host);
    l = reuse_find(b->reuse, &b->inputs, &mark);
    if (!l) {
        l = make_chain(b, s, gate, g, only_host);
        reuse_end(b->reuse, &mark, l ? &l->part : NULL);
    }
    if (l)
        snapshot_add_listener(b->out, l);
    return l != NULL;
}

/* Rules for connections take a whole chain. So a server that gives its hosts to different namespaces
 * has a chain for each host, unless it routes requests. */
static bool needs_chain_per_host(const struct gate_server *g)
{
    struct str first = host_grant_read(g->gateway, g->server->hosts[0]).ns;
    bool differs = false;

    for (size_t i = 1; i < g->server->hosts_count && !differs; i++)
        differs = !str_eq(first, host_grant_read(g->gateway, g->server->hosts[i]).ns);
    return differs && !passes_by_name(g) && (passes_tls(g) || !is_https(g));
}

static void open_server(struct compiler *b, const struct local_service *s, const struct gate *gate,
                        const struct gate_server *g)
{
    struct host_grants own = {0};
    const struct map_entry *e;
    bool is_open = true;

    open_challenge_chain(b, s, gate, g);
    if (!needs_chain_per_host(g)) {
        (void)open_chain(b, s, gate, g, STR_NONE);
        return;
    }
    host_grants_add(&own, g->gateway, g->server);
    for (size_t i = 0; is_open && (e = map_each(&own.by_host, &i));)
        is_open = open_chain(b, s, gate, g, e->key);
    host_grants_done(&own);
}

/* A host of the server that an older one has, or empty; if it is empty, its hosts are taken. */
static struct str taken_host(struct compiler *b, struct map *taken, const struct gate_server *g)
{
    struct str *names = ARENA_ARRAY(&b->tmp, g->server->hosts_count + 1, struct str);

    for (size_t i = 0; i < g->server->hosts_count; i++) {
        struct str dns = g->server->hosts[i], ns;

        (void)str_cut(&dns, '/', &ns); /* most have none */
        names[i] = arena_lower(&b->tmp, dns);
        if (map_get(taken, names[i]))
            return names[i];
    }
    for (size_t i = 0; i < g->server->hosts_count; i++)
        map_put(taken, names[i], b);
    return STR_NONE;
}

/* One name, one server: a client could not tell two apart. */
static void open_chains(struct compiler *b, const struct local_service *s, const struct gate *gate)
{
    struct map taken;

    map_init(&taken);
    for (size_t i = 0; i < gate->count; i++) {
        struct str host = taken_host(b, &taken, &gate->servers[i]);

        if (host.n)
            gate_conflict(b, &gate->servers[i],
                          arena_printf(&b->tmp, "an older server has the host %.*s on this port", STR_ARG(host)).p);
        else
            open_server(b, s, gate, &gate->servers[i]);
    }
    map_done(&taken);
}

/* Does the port listen on IPv6 too? Not if one of its servers is bound to 0.0.0.0. */
static bool takes_ipv6(const struct gate *gate)
{
    for (size_t i = 0; i < gate->count; i++) {
        if (gate->servers[i].server->bind.n)
            return false;
    }
    return true;
}

static void open_gate(struct compiler *b, const struct local_service *s, struct gate *gate)
{
    struct route_scope p = place_of(b, s, gate);
    struct listener *l;
    char text[ADDR_TEXT_MAX];
    struct str name = arena_printf(&b->tmp, "gateway_%s", addr_format(&gate->at, text));

    if (map_put(&b->listeners, name, b)) {
        gate_conflict(b, &gate->servers[0], "another gateway service of this host has opened it");
        return;
    }
    l = gate_listener(b, s, name, gate->kind == GATE_HTTP ? APP_HTTP : APP_TCP, gate, NULL);
    l->takes_ipv6 = takes_ipv6(gate);
    switch (gate->kind) {
    case GATE_HTTP:
        for (size_t i = 0; i < gate->count; i++)
            compile_version(l, gate->servers[i].server->port.protocol);
        gate_http(b, l, table_name(b, gate), gate, &p);
        break;
    case GATE_TCP:
        gate_tcp(b, l, gate, &p, false);
        break;
    case GATE_TLS:
        l->reads_sni = true;
        open_chains(b, s, gate);
        break;
    }
    snapshot_add_listener(b->out, l);
}

static bool names_namespaces(const struct gate *gates, size_t count)
{
    for (const struct gate *gate = gates; gate < gates + count; gate++) {
        for (const struct gate_server *g = gate->servers; g < gate->servers + gate->count; g++) {
            for (size_t i = 0; i < g->server->hosts_count; i++) {
                if (host_grant_read(g->gateway, g->server->hosts[i]).ns.n > 0)
                    return true;
            }
        }
    }
    return false;
}

static uint64_t digest_gateways(struct compiler *b)
{
    inputs_begin(&b->inputs, "gateways", STR_NONE);
    for (size_t i = 0; i < b->gateway_count; i++)
        inputs_digest(&b->inputs, b->gateways[i]->digest);
    return inputs_end(&b->inputs);
}

/* Grants have no effect unless one of them names a namespace. */
static void open_gates(struct compiler *b, const struct local_service *s, struct gate *gates, size_t count)
{
    struct gateway_policies *policies = gateway_policies_list(b, s);
    const bool has_grants = names_namespaces(gates, count);
    const uint64_t grants_digest = has_grants ? digest_gateways(b) : 1;
    struct host_grants all = {0};

    for (size_t i = 0; has_grants && i < count; i++) {
        for (size_t k = 0; k < gates[i].count; k++)
            host_grants_add(&all, gates[i].servers[k].gateway, gates[i].servers[k].server);
    }
    for (size_t i = 0; i < count; i++) {
        struct host_grants grants = {0};

        for (size_t k = 0; has_grants && k < gates[i].count; k++)
            host_grants_add(&grants, gates[i].servers[k].gateway, gates[i].servers[k].server);
        for (size_t other = 0; other < count && grants.names_namespaces; other++) {
            for (size_t k = 0; other != i && k < gates[other].count; k++)
                host_grants_add_other_port(&grants, gates[other].servers[k].gateway,
                                           gates[other].servers[k].server);
        }
        gates[i].grants = &grants;
        gates[i].all_grants = &all;
        gates[i].grants_digest = grants_digest;
        gates[i].policies = policies;
        open_gate(b, s, &gates[i]);
        host_grants_done(&grants);
    }
    host_grants_done(&all);
    gateway_policies_done(policies);
}

void compile_gateway(struct compiler *b, const struct local_service *s)
{
    struct gate *gates = NULL;
    size_t count = 0, cap = 0;
    struct map bindings = {0}, by_address = {0};
    const struct map_entry *e;

    index_bindings(b, s->ns, &bindings);
    for (size_t i = 0; i < b->gateway_count; i++) {
        const struct object *o = b->gateways[i];
        const struct gateway *g = o->spec;
        const struct str ref = compile_join(&b->tmp, o->meta.ns, o->meta.name);

        if (!gateway_reaches(o, s->ns) || !labels_match(&s->labels, &g->selector))
            continue;
        for (size_t k = 0; k < g->servers_count; k++) {
            struct gate_server one = {o, &g->servers[k], ref, map_get(&bindings, ref)};

            gates = compile_room(&b->tmp, gates, count, &cap, sizeof(*gates));
            gate_add(b, gates, &count, &by_address, &one);
        }
    }
    map_done(&by_address);
    open_gates(b, s, gates, count);
    for (size_t i = 0; (e = map_each(&bindings, &i));)
        host_index_done(&((struct bindings *)e->value)->by_host);
    map_done(&bindings);
}
