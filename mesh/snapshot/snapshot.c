/* Sharing: two parts are equal if the members that the admin page prints are (snapshot_print.h). So whatever is added to a part
 * and printed takes part in sharing; what is not printed does not exist. Parts that are shared are told by their address. */
#include "mesh/snapshot/snapshot_print.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/array.h"
#include "mesh/base/buf.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/expr/url.h"
#include "mesh/schema/cert_parts.h"
#include "mesh/snapshot/directory.h"

#define PART_BYTES     416u /* for texts and small lists, as most parts have: there may be ten thousands */
#define HOST_MAX_BYTES 255u                 /* no domain is longer, so no longer Host can match one */
#define HOST_KEY_BYTES (HOST_MAX_BYTES + 9) /* with brackets and a port */

/* ---- parts ---- */

void *part_new(size_t bytes)
{
    struct part *p = mem_zalloc(bytes + PART_BYTES);

    atomic_init(&p->refs, 1);
    arena_init_with(&p->arena, (char *)p + bytes, PART_BYTES);
    return p;
}

void *part_ref(void *part)
{
    struct part *p = part;

    atomic_fetch_add_explicit(&p->refs, 1, memory_order_relaxed);
    return part;
}

void part_unref(void *part)
{
    struct part *p = part;

    if (!p || atomic_fetch_sub_explicit(&p->refs, 1, memory_order_acq_rel) != 1)
        return;
    if (p->unref_children)
        p->unref_children(p);
    arena_done(&p->arena);
    mem_free(p->origin);
    mem_free(p);
}

void *part_instead(struct part *old, struct part *made)
{
    if (made->origin) {
        mem_free(old->origin);
        old->origin = made->origin;
        made->origin = NULL;
    }
    part_unref(made);
    return part_ref(old);
}

struct endpoint endpoint_unlabelled(struct addr at)
{
    struct str unknown = STR("unknown");

    return (struct endpoint){.addr = at,
                             .weight = 1,
                             .workload = unknown,
                             .workload_ns = unknown,
                             .app = unknown,
                             .version = unknown,
                             .canonical_service = unknown,
                             .canonical_revision = STR("latest"),
                             .host = unknown};
}

/* ---- route tables ---- */

/* Keys: "name", ".suffix" for "*.suffix", "suffix" with a leading '*' kept for other wildcards,
 * "*". */
static struct str domain_key(struct str domain)
{
    return domain.n > 1 && domain.p[0] == '*' && domain.p[1] == '.'
               ? str_sub(domain, 1, domain.n - 1)
               : domain;
}

static void index_table(struct route_table *t)
{
    size_t domains = 0;

    for (size_t i = 0; i < t->vhost_count; i++)
        domains += t->vhosts[i]->domain_count;
    map_reserve(&t->by_host, domains);
    t->part.is_sealed = true;
    for (size_t i = 0; i < t->vhost_count; i++) {
        struct vhost *v = t->vhosts[i];

        if (!v->part.is_sealed) {
            vhost_list_filters(v);
            route_index_build(v);
            v->part.is_sealed = true;
        }
        for (size_t k = 0; k < v->domain_count; k++) {
            struct str domain = domain_key(v->domains[k]);

            if (!map_get(&t->by_host, domain))
                map_put(&t->by_host, domain, v);
            if (domain.n > 1 && (domain.p[0] == '.' || domain.p[0] == '*'))
                t->has_suffixes = true;
        }
    }
}

/* The key of a host name: lower case, an IPv6 address in brackets, without the root's dot. */
static size_t host_key(struct str host, char *name)
{
    bool bare6 = host.n > 0 && host.p[0] != '[' && memchr(host.p, ':', host.n);
    size_t n = 0;

    if (bare6)
        name[n++] = '[';
    for (size_t i = 0; i < host.n; i++)
        name[n++] = (char)tolower((unsigned char)host.p[i]);
    if (bare6)
        name[n++] = ']';
    return n > 1 && name[n - 1] == '.' ? n - 1 : n;
}

/* From the left, so that the longest suffix comes first. */
static const struct vhost *find_suffix(const struct route_table *t, char *name, size_t n)
{
    const struct vhost *v = NULL;

    for (size_t i = 1; !v && i < n; i++) {
        if (name[i] == '.')
            v = map_get(&t->by_host, (struct str){name + i, n - i});
        if (!v) {
            char kept = name[i - 1];

            name[i - 1] = '*';
            v = map_get(&t->by_host, (struct str){name + i - 1, n - i + 1});
            name[i - 1] = kept;
        }
    }
    return v;
}

/* The key of a Host header; 0: no domain is that long. */
static size_t host_name(struct str host, struct str *bare, char *name)
{
    *bare = url_host_of(host);
    return bare->n > HOST_MAX_BYTES ? 0 : host_key(*bare, name);
}

static const struct vhost *find_exact(const struct route_table *t, struct str host, struct str bare, char *name, size_t n)
{
    const struct vhost *v = NULL;

    if (t->has_ports && host.n - bare.n > 1 && host.n - bare.n <= 6) {
        memcpy(name + n, host.p + bare.n, host.n - bare.n);
        v = map_get(&t->by_host, (struct str){name, n + host.n - bare.n});
    }
    return v ? v : map_get(&t->by_host, (struct str){name, n});
}

/* But for "*". */
static const struct vhost *find_named(const struct route_table *t, struct str host)
{
    char name[HOST_KEY_BYTES];
    struct str bare;
    size_t n = host_name(host, &bare, name);
    const struct vhost *v = bare.n > HOST_MAX_BYTES ? NULL : find_exact(t, host, bare, name, n);

    return !v && t->has_suffixes && bare.n <= HOST_MAX_BYTES ? find_suffix(t, name, n) : v;
}

static const struct vhost *find_any(const struct route_table *t)
{
    return map_get(&t->by_host, STR("*"));
}

const struct vhost *route_table_find(const struct route_table *t, struct str host)
{
    const struct vhost *v = find_named(t, host);

    return v ? v : find_any(t);
}

static const struct vhost *find_default(const struct listener *l)
{
    return l->default_host.n ? route_table_find(l->http, l->default_host) : find_any(l->http);
}

const struct vhost *listener_vhost(const struct listener *l, struct str host)
{
    const struct vhost *v = find_named(l->http, host);

    return v ? v : find_default(l);
}

const struct vhost *snapshot_vhost(const struct snapshot *s, const struct listener *l, struct str host, struct str *awaited)
{
    char name[HOST_KEY_BYTES];
    struct str bare;
    size_t n = host_name(host, &bare, name);
    bool fits = bare.n <= HOST_MAX_BYTES;
    const struct vhost *v = fits ? find_exact(l->http, host, bare, name, n) : NULL;

    *awaited = !v && l->http->port && fits ? directory_awaited_host(s->directory, (struct str){name, n}, l->http->port) : STR_NONE;
    if (v || awaited->n)
        return v;
    v = fits && l->http->has_suffixes ? find_suffix(l->http, name, n) : NULL;
    return v ? v : find_default(l);
}

/* ---- the root ---- */

struct snapshot *snapshot_new(void)
{
    struct snapshot *s = MEM_NEW(struct snapshot);

    atomic_init(&s->refs, 1);
    arena_init(&s->arena);
    s->detection_ms = LIMIT_SNIFF_MS;
    s->headers = (struct own_headers){.server = STR("istio-envoy"),
                                      .outbound_server = STR("envoy"),
                                      .client_cert = CLIENT_CERT_APPEND,
                                      .cert_parts = CERT_PARTS,
                                      .gateway_cert_parts = CERT_PARTS | CERT_PART_PEM};
    map_init(&s->by_cluster);
    map_init(&s->by_outbound);
    map_init(&s->by_inbound);
    map_init(&s->by_bound);
    map_init(&s->by_chain);
    return s;
}

struct snapshot *snapshot_ref(struct snapshot *s)
{
    atomic_fetch_add_explicit(&s->refs, 1, memory_order_relaxed);
    return s;
}

struct snapshot *snapshot_unref(struct snapshot *s)
{
    if (!s || atomic_fetch_sub_explicit(&s->refs, 1, memory_order_acq_rel) != 1)
        return NULL;
    for (size_t i = 0; i < s->listener_count; i++)
        part_unref(s->listeners[i]);
    for (size_t i = 0; i < s->cluster_count; i++)
        part_unref(s->clusters[i]);
    for (size_t i = 0; i < s->caller_count; i++)
        snapshot_unref(s->callers[i].rules);
    mem_free(s->callers);
    mem_free(s->listeners);
    mem_free(s->clusters);
    map_done(&s->by_cluster);
    map_done(&s->by_outbound);
    map_done(&s->by_inbound);
    map_done(&s->by_bound);
    map_done(&s->by_chain);
    multimap_done(&s->inbound_by_service);
    part_unref(s->directory);
    telemetry_done(&s->telemetry);
    arena_done(&s->arena);
    mem_free(s);
    return NULL;
}

/* Arrays double: full when the count is a power of two (or 0). */
static void *grown(void *array, size_t count, size_t size)
{
    if (count & (count - 1))
        return array;
    return mem_realloc(array, (count ? count * 2 : 1) * size);
}

void snapshot_add_listener(struct snapshot *s, struct listener *l)
{
    s->listeners = grown(s->listeners, s->listener_count, sizeof(struct listener *));
    s->listeners[s->listener_count++] = l;
}

void snapshot_add_cluster(struct snapshot *s, struct cluster *c)
{
    s->clusters = grown(s->clusters, s->cluster_count, sizeof(struct cluster *));
    s->clusters[s->cluster_count++] = c;
}

#define SERVER_NAME_MAX 255u

/* Binary: family, port, address. Any address of any family is family 0. */
struct listener_key {
    uint8_t bytes[19];
};

static struct str listener_key(const struct addr *a, bool any, struct listener_key *k)
{
    memset(k, 0, sizeof(*k));
    k->bytes[1] = (uint8_t)(a->port >> 8);
    k->bytes[2] = (uint8_t)a->port;
    if (!any && a->family) {
        k->bytes[0] = a->family;
        memcpy(k->bytes + 3, a->ip, sizeof(a->ip));
    }
    return (struct str){(const char *)k->bytes, sizeof(k->bytes)};
}

static void index_at(struct map *m, struct str k, struct listener *l)
{
    if (!map_get(m, k))
        map_put(m, k, l);
}

/* "*.example.com" is filed as ".example.com", any name as "". Nothing is filed that is too long to be a name. */
struct chain_key {
    char text[sizeof(struct listener_key) + SERVER_NAME_MAX + 1];
};

static struct str chain_key(const struct addr *at, struct str name, bool is_for_acme, struct chain_key *k)
{
    struct listener_key address;
    struct str head = listener_key(at, false, &address);

    memcpy(k->text, head.p, head.n);
    if (name.n)
        memcpy(k->text + head.n, name.p, name.n);
    k->text[head.n + name.n] = (char)is_for_acme;
    return (struct str){k->text, head.n + name.n + 1};
}

static void index_chain(struct snapshot *s, struct listener *l)
{
    struct chain_key k = {0};

    if (l->server_name_count == 0)
        index_at(&s->by_chain, chain_key(&l->at, STR_NONE, l->is_for_acme, &k), l);
    for (size_t i = 0; i < l->server_name_count; i++) {
        struct str name = domain_key(l->server_names[i]);

        if (name.n <= SERVER_NAME_MAX)
            index_at(&s->by_chain, chain_key(&l->at, name, l->is_for_acme, &k), l);
    }
}

static void index_listener(struct snapshot *s, struct listener *l)
{
    struct listener_key k;

    if (l->is_chain)
        index_chain(s, l);
    else if (l->is_bound)
        index_at(&s->by_bound, listener_key(&l->at, false, &k), l);
    if (l->kind == LISTENER_INBOUND) {
        index_at(&s->by_inbound, listener_key(&l->at, true, &k), l);
        multimap_add(&s->inbound_by_service, l->service, l);
    }
    if (l->takes_unknown)
        s->unknown = l;
    else if (l->block_bits)
        s->blocks[s->block_count++] = l;
    else if (l->kind == LISTENER_OUTBOUND && !l->is_bound)
        index_at(&s->by_outbound, listener_key(&l->at, addr_is_any(&l->at), &k), l);
}

/* What the previous root has. */
struct former {
    const struct snapshot *previous; /* NULL: there is none */
    size_t next;                     /* of its listeners: most keep their order */
    struct map listeners;            /* name -> place in previous->listeners; filled when the order has changed */
    struct map tables;               /* name -> struct route_table *; filled when a table has a new listener */
    struct map made;                 /* pointer of a new table -> the table to use */
    struct route_table **replaced;   /* they stay alive, because `made` knows them by their address */
    size_t replaced_count, replaced_cap;
};

static void former_done(struct former *f)
{
    map_done(&f->listeners);
    map_done(&f->tables);
    map_done(&f->made);
    for (size_t i = 0; i < f->replaced_count; i++)
        part_unref(f->replaced[i]);
    mem_free(f->replaced);
}

static bool are_namesakes(const struct listener *a, const struct listener *b)
{
    return a->kind == b->kind && str_eq(a->name, b->name);
}

/* The previous root's listener of that name; NULL: it has none. */
static struct listener *former_listener(struct former *f, const struct listener *l)
{
    const struct snapshot *p = f->previous;
    struct listener **at;

    if (!p || p->listener_count == 0)
        return NULL;
    if (f->next < p->listener_count && are_namesakes(p->listeners[f->next], l))
        return p->listeners[f->next++];
    for (size_t i = f->listeners.count > 0 ? p->listener_count : 0; i < p->listener_count; i++)
        map_put(&f->listeners, p->listeners[i]->name, &p->listeners[i]);
    at = map_get(&f->listeners, l->name);
    if (!at || !are_namesakes(*at, l))
        return NULL;
    f->next = (size_t)(at - p->listeners) + 1;
    return *at;
}

/* `old` is the former version of a listener that has the table, or NULL. */
static struct route_table *former_table(struct former *f, const struct listener *old, struct str name)
{
    const struct snapshot *p = f->previous;

    if (old && old->http && str_eq(old->http->name, name))
        return old->http;
    for (size_t i = p && f->tables.count > 0 ? p->listener_count : 0; p && i < p->listener_count; i++) {
        if (p->listeners[i]->http)
            map_put(&f->tables, p->listeners[i]->http->name, p->listeners[i]->http);
    }
    return map_get(&f->tables, name);
}

/* A key of a set of pointers. */
static struct str pointer_key(const void *const *p)
{
    return (struct str){(const char *)p, sizeof(*p)};
}

static struct vhost *former_vhost(const struct route_table *old, size_t i, struct str name, struct map *by_name)
{
    if (i < old->vhost_count && str_eq(old->vhosts[i]->name, name))
        return old->vhosts[i];
    for (size_t k = 0; by_name->count == 0 && k < old->vhost_count; k++)
        map_put(by_name, old->vhosts[k]->name, old->vhosts[k]);
    return map_get(by_name, name);
}

/* Takes over every equal virtual host of `old`. True: these are all that both have. */
static bool share_vhosts(struct route_table *t, const struct route_table *old)
{
    bool is_same = t->vhost_count == old->vhost_count;
    struct map by_name;

    map_init(&by_name);
    for (size_t i = 0; i < t->vhost_count; i++) {
        struct vhost *v = t->vhosts[i]->part.is_sealed ? NULL : former_vhost(old, i, t->vhosts[i]->name, &by_name);

        if (v && members_equal(&snapshot_vhost_shape, v, t->vhosts[i]))
            t->vhosts[i] = part_instead(&v->part, &t->vhosts[i]->part);
        is_same = is_same && t->vhosts[i] == old->vhosts[i];
    }
    map_done(&by_name);
    return is_same;
}

/* The table to use instead of `t`: itself, finished, or the previous root's. */
static struct route_table *seal_table(struct former *f, struct route_table *t, const struct listener *former)
{
    const void *p = t;
    struct route_table *use = t->part.is_sealed ? t : map_get(&f->made, pointer_key(&p)), *old;

    if (use)
        return use;
    old = former_table(f, former, t->name);
    use = old && share_vhosts(t, old) && t->port == old->port ? old : t;
    if (use == t)
        index_table(t);
    map_put(&f->made, pointer_key(&p), use);
    return use;
}

static int smallest_first(const void *x, const void *y)
{
    const struct listener *a = *(struct listener *const *)x, *b = *(struct listener *const *)y;

    return a->block_bits != b->block_bits ? (int)b->block_bits - (int)a->block_bits : addr_order(&a->at, &b->at);
}

/* Return the listener to use instead of `l`: itself, finished, or the previous root's. */
static struct listener *seal_listener(struct former *f, struct listener *l)
{
    struct listener *old = former_listener(f, l);
    struct route_table *use = l->http ? seal_table(f, l->http, old) : NULL;

    if (use != l->http) {
        ARRAY_PUSH(f->replaced, f->replaced_count, f->replaced_cap, l->http);
        l->http = part_ref(use);
    }
    if (old && old->http == l->http && members_equal(&snapshot_listener_shape, old, l))
        return part_instead(&old->part, &l->part);
    listener_list_filters(l);
    l->part.is_sealed = true;
    return l;
}

static void seal_listeners(struct snapshot *s, struct former *f)
{
    const struct snapshot *p = f->previous;
    size_t blocks = 0;

    for (size_t i = 0; i < s->listener_count; i++)
        blocks += s->listeners[i]->block_bits != 0;
    s->blocks = ARENA_ARRAY(&s->arena, blocks + 1, struct listener *);
    if (p) {
        map_reserve(&s->by_outbound, p->by_outbound.count);
        map_reserve(&s->by_chain, p->by_chain.count);
    }
    for (size_t i = 0; i < s->listener_count; i++) {
        if (!s->listeners[i]->part.is_sealed)
            s->listeners[i] = seal_listener(f, s->listeners[i]);
        else if (p && f->next < p->listener_count && p->listeners[f->next] == s->listeners[i])
            f->next++;
        index_listener(s, s->listeners[i]);
    }
    qsort(s->blocks, s->block_count, sizeof(struct listener *), smallest_first);
}

static void share_endpoints(struct cluster *c, const struct cluster *old)
{
    if (!old || !old->endpoints || !members_equal(&snapshot_endpoints_shape, old->endpoints, c->endpoints)) {
        endpoint_set_index(c->endpoints);
        return;
    }
    part_unref(c->endpoints);
    c->endpoints = part_ref(old->endpoints);
}

static void seal_clusters(struct snapshot *s, const struct snapshot *previous)
{
    map_reserve(&s->by_cluster, s->cluster_count);
    for (size_t i = 0; i < s->cluster_count; i++) {
        struct cluster *c = s->clusters[i];
        struct cluster *old = previous ? map_get(&previous->by_cluster, c->name) : NULL;

        if (c->endpoints && c != old)
            share_endpoints(c, old);
        if (old && c != old && members_equal(&snapshot_cluster_shape, old, c))
            s->clusters[i] = part_instead(&old->part, &c->part);
        map_put(&s->by_cluster, s->clusters[i]->name, s->clusters[i]);
    }
}

void snapshot_seal(struct snapshot *s, const struct snapshot *previous)
{
    struct former f = {.previous = previous};

    seal_listeners(s, &f);
    seal_clusters(s, previous);
    if (previous && s->directory && directory_equal(s->directory, previous->directory)) {
        part_unref(s->directory);
        s->directory = part_ref(previous->directory);
    }
    former_done(&f);
}

static const struct listener *block_of(const struct snapshot *s, const struct addr *at)
{
    for (size_t i = 0; i < s->block_count; i++) {
        const struct listener *l = s->blocks[i];
        const struct cidr block = {l->at, (uint8_t)l->block_bits};

        if (l->at.port == at->port && cidr_has(&block, at))
            return l;
    }
    return NULL;
}

/* Of all services without rules here. */
static const struct listener pending = {.kind = LISTENER_OUTBOUND, .name = STR_INIT("pending"), .is_pending = true};

struct str snapshot_awaited(const struct snapshot *s, const struct listener *l, const struct addr *original)
{
    return l == &pending ? directory_awaited_at(s->directory, original) : l->service;
}

const struct listener *snapshot_outbound(const struct snapshot *s, const struct addr *original)
{
    struct listener_key k;
    const struct listener *l = map_get(&s->by_outbound, listener_key(original, false, &k));

    if (!l && directory_awaited_at(s->directory, original).n)
        return &pending;
    l = l ? l : block_of(s, original);
    return l ? l : map_get(&s->by_outbound, listener_key(original, true, &k));
}

struct str snapshot_caller_identity(const struct snapshot *s, const struct listener *l)
{
    return l->identity.n ? l->identity : s->default_identity;
}

bool cluster_uses_mesh_tls(const struct cluster *c, const struct endpoint *e)
{
    if (c->kind == CLUSTER_ORIGINAL_DST && c->tls == CLUSTER_TLS_MUTUAL)
        return true;
    return (c->kind == CLUSTER_ENDPOINTS || (c->balance == BALANCE_PASSTHROUGH && e)) &&
           (c->tls == CLUSTER_TLS_MUTUAL || (c->tls == CLUSTER_TLS_AUTO && e && e->is_mesh));
}

const struct listener *snapshot_members(const struct snapshot *s)
{
    const struct addr nowhere = {0};
    struct listener_key k;

    return map_get(&s->by_outbound, listener_key(&nowhere, true, &k));
}

static int compare_with_route(const void *at, const void *route)
{
    return addr_order(at, &((const struct address_route *)route)->at);
}

const struct address_route *listener_address_route(const struct listener *l, const struct addr *at)
{
    if (!l || l->address_route_count == 0)
        return NULL;
    return bsearch(at, l->address_routes, l->address_route_count, sizeof(*l->address_routes), compare_with_route);
}

const struct address_route *snapshot_address_route(const struct snapshot *s, const struct addr *at)
{
    return listener_address_route(snapshot_members(s), at);
}

const struct listener *snapshot_inbound(const struct snapshot *s, uint16_t port)
{
    struct addr at = {.port = port};
    struct listener_key k;

    return map_get(&s->by_inbound, listener_key(&at, true, &k));
}

static const struct listener *find_chain(const struct snapshot *s, const struct addr *at, struct str server_name, bool is_for_acme)
{
    struct chain_key k = {0};
    struct str name = server_name.n <= SERVER_NAME_MAX ? server_name : STR_NONE;
    const struct listener *l = at->family == 6 ? snapshot_bound(s, at) : NULL;

    at = l ? &l->at : at; /* the chains of a listener with takes_ipv6 are at its own address */
    l = map_get(&s->by_chain, chain_key(at, name, is_for_acme, &k));
    while (!l && name.n > 0) { /* ".b.c" of "a.b.c", then ".c" */
        const char *dot = memchr(name.p + 1, '.', name.n - 1);

        name = dot ? str_sub(name, (size_t)(dot - name.p), name.n) : STR_NONE;
        l = map_get(&s->by_chain, chain_key(at, name, is_for_acme, &k));
    }
    return l;
}

const struct listener *snapshot_chain(const struct snapshot *s, const struct addr *at, struct str server_name)
{
    return find_chain(s, at, server_name, false);
}

const struct listener *snapshot_acme_chain(const struct snapshot *s, const struct addr *at, struct str server_name)
{
    return find_chain(s, at, server_name, true);
}

const struct listener *snapshot_chain_of_host(const struct snapshot *s, const struct addr *at, struct str host)
{
    char name[HOST_KEY_BYTES];
    struct str bare = url_host_of(host);

    if (bare.n > HOST_MAX_BYTES)
        return NULL;
    return snapshot_chain(s, at, (struct str){name, host_key(bare, name)});
}

const struct listener *snapshot_bound(const struct snapshot *s, const struct addr *at)
{
    const struct addr ipv4 = {.family = 4, .port = at->port};
    struct listener_key k;
    const struct listener *l = map_get(&s->by_bound, listener_key(at, false, &k));

    if (l || at->family != 6 || !addr_is_any(at))
        return l;
    l = map_get(&s->by_bound, listener_key(&ipv4, false, &k));
    return l && l->takes_ipv6 ? l : NULL;
}

const struct cluster *snapshot_cluster(const struct snapshot *s, struct str name)
{
    return map_get(&s->by_cluster, name);
}
