#include "cmd/modules/rollout/common/versions.h"

#include <ctype.h>

#include "cmd/operation/tree.h"
#include "mesh/kinds/borrowed_rules.h"
#include "mesh/schema/model.h"

#define NAME_BYTES   56u /* leaves room for a number in a DNS label */
#define CREATOR_PATH "metadata.annotations." CREATOR_ANNOTATION
#define LENDER_PATH  "metadata.annotations." BORROWED_RULES_ANNOTATION

static struct str namespace_of(const struct node *document)
{
    return node_text(document, "metadata.namespace");
}

struct str versions_fqdn(const struct versions *v, struct str host, const struct node *document)
{
    return model_fqdn(v->arena, host, namespace_of(document), v->domain);
}

static struct str host_of_rule(const struct versions *v, const struct node *rule)
{
    return versions_fqdn(v, node_text(rule, "spec.host"), rule);
}

/* Return a copy of the labels, which may be NULL, with this version or with none. */
static struct node *with_version(struct arena *a, const struct node *labels, struct str version)
{
    struct node *copy = labels ? node_copy(a, labels) : node_new(a, NODE_MAP);

    tree_put(copy, STR("version"), version.n ? node_string(a, version) : NULL);
    return copy;
}

static struct node *find_named(const struct node *first, const char *path, struct str name)
{
    while (first && !str_eq(node_text(first, path), name))
        first = first->next;
    return (struct node *)(uintptr_t)first;
}

static const struct node *own_selector(const struct versions *v)
{
    const struct node *own =
        node_path(find_named(v->all_services->first, "metadata.name", v->name), "spec.selector");
    struct node *app = node_new(v->arena, NODE_MAP);

    tree_set(v->arena, app, "app", v->name);
    return own && own->count > 0 ? own : app;
}

static void note_names(struct versions *v, const struct node *n)
{
    struct str rest = n->text, name;

    if (str_has_word(STR("subset host name"), n->key) && str_next(&rest, '.', &name))
        map_put(&v->named, name, v);
    for (n = n->first; n; n = n->next)
        note_names(v, n);
}

void versions_init(struct versions *v, const struct node *service, const struct node *routes,
                   struct node *rules, struct node *services, struct arena *a)
{
    const struct str fqdn = node_text(service, "service.fqdn");
    const struct node *selector;
    size_t at;

    *v = (struct versions){.arena = a,
                           .service = service,
                           .ns = node_text(service, "namespace"),
                           .name = node_text(service, "name"),
                           .fqdn = fqdn,
                           .domain = str_find(fqdn, STR(".svc."), &at)
                                         ? str_sub(fqdn, at + strlen(".svc."), fqdn.n)
                                         : STR("cluster.local"),
                           .all_rules = rules,
                           .all_services = services};
    for (const struct node *r = rules->first; r; r = r->next) {
        const bool is_own = str_eq(host_of_rule(v, r), fqdn);

        for (struct node *n = is_own ? node_first(r, "spec.subsets") : NULL; n; n = n->next)
            map_put(&v->subsets, node_text(n, "name"), n);
    }
    note_names(v, routes);
    selector = own_selector(v);
    for (struct node *s = services->first; s; s = s->next) {
        if (node_path(s, "spec.selector.version") &&
            node_eq(with_version(a, node_path(s, "spec.selector"), STR_NONE), selector))
            map_put(&v->services, versions_fqdn(v, node_text(s, "metadata.name"), s), s);
    }
}

void versions_done(struct versions *v)
{
    map_done(&v->subsets);
    map_done(&v->services);
    map_done(&v->named);
    map_done(&v->changed);
}

static struct str host_of(const struct versions *v, const struct node *route, const struct node *d)
{
    const struct str kind = node_text(d, "kind"), ns = node_text(d, "namespace");

    if (node_path(d, "destination"))
        return versions_fqdn(v, node_text(d, "destination.host"), route);
    if (kind.n && !str_eq(kind, STR("Service")))
        return STR("");
    return model_fqdn(v->arena, node_text(d, "name"), ns.n ? ns : namespace_of(route), v->domain);
}

bool versions_find(const struct versions *v, const struct node *route,
                   const struct node *destination, struct str *version)
{
    const struct str host = host_of(v, route, destination),
                     subset = node_text(destination, "destination.subset");
    const struct node *service = map_get(&v->services, host);

    *version = node_text(service, "spec.selector.version");
    if (service || !str_eq(host, v->fqdn))
        return service != NULL;
    *version = node_text(map_get(&v->subsets, subset), "labels.version");
    return true;
}

enum { HAS_TRAFFIC_POLICY = 1, HAS_TLS_POLICY = 2, HAS_RULE_WITH_TLS = 4 };

/* Return what a Service of the namespace has under its own name, and so can lend. */
static unsigned policies_of(const struct versions *v, struct str name)
{
    const struct str fqdn = model_fqdn(v->arena, name, v->ns, v->domain);
    unsigned has = 0;

    for (const struct node *r = v->all_rules->first; r; r = r->next) {
        const struct node *policy = node_path(r, "spec.trafficPolicy");

        if (!policy || !str_eq(host_of_rule(v, r), fqdn))
            continue;
        has |= HAS_TRAFFIC_POLICY | (node_path(policy, "tls") ? HAS_RULE_WITH_TLS : 0);
        for (const struct node *n = node_first(policy, "portLevelSettings"); n; n = n->next)
            has |= node_path(n, "tls") ? HAS_RULE_WITH_TLS : 0;
    }
    for (const struct node *p = v->tls_policies ? v->tls_policies->first : NULL; p; p = p->next) {
        if (find_named(node_first(p, "spec.targetRefs"), "name", name))
            has |= HAS_TLS_POLICY;
    }
    return has;
}

/* ---- new documents ---- */

/* Make a DNS label of the text. From the second attempt on, it ends with that number. */
static struct str make_name(struct arena *a, struct str text, unsigned attempt)
{
    char name[NAME_BYTES];
    size_t n = MIN(text.n, sizeof(name));

    for (size_t i = 0; i < n; i++)
        name[i] = isalnum((uint8_t)text.p[i]) ? (char)tolower((uint8_t)text.p[i]) : '-';
    while (n > 1 && name[n - 1] == '-')
        n--;
    return attempt > 1 ? arena_printf(a, "%.*s-%u", (int)n, name, attempt)
                       : arena_str(a, (struct str){name, n});
}

struct node *versions_new_document(const struct versions *v, const char *api, const char *kind,
                                   struct str ns, struct str name, const struct node *others)
{
    struct node *document = node_new(v->arena, NODE_MAP);
    struct map taken = {0};
    unsigned attempt = 1;

    for (const struct node *n = others->first; n; n = n->next) {
        if (str_eq(namespace_of(n), ns) && str_eq(node_text(n, "kind"), str_from(kind)))
            map_put(&taken, node_text(n, "metadata.name"), document);
    }
    while (map_get(&taken, make_name(v->arena, name, attempt)))
        attempt++;
    map_done(&taken);
    tree_set(v->arena, document, "apiVersion", str_from(api));
    tree_set(v->arena, document, "kind", str_from(kind));
    tree_set(v->arena, document, "metadata.name", make_name(v->arena, name, attempt));
    tree_set(v->arena, document, "metadata.namespace", ns);
    return document;
}

static void note_change(struct versions *v, struct node *document)
{
    map_put(&v->changed,
            arena_printf(v->arena, "%.*s %.*s/%.*s", STR_ARG(node_text(document, "kind")),
                         STR_ARG(namespace_of(document)),
                         STR_ARG(node_text(document, "metadata.name"))),
            document);
}

void versions_take_changes(struct versions *v, struct node *list)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&v->changed, &i));)
        node_append(list, node_copy(v->arena, e->value));
    map_done(&v->changed);
    v->changed = (struct map){0};
}

static bool is_created(const struct node *document)
{
    return str_eq(node_text(document, CREATOR_PATH), STR(CREATOR));
}

/* A new Service borrows from the service itself, which outlasts its versions, unless the one that
 * it replaces gets something more, such as TLS. */
static struct str lender_for(const struct versions *v, const struct node *replaced)
{
    struct str name = node_text(replaced, LENDER_PATH);

    if (name.n == 0 || !policies_of(v, name))
        name = node_text(replaced, "metadata.name");
    return name.n && (policies_of(v, name) & ~policies_of(v, v->name)) ? name : v->name;
}

static struct node *add_service(struct versions *v, const struct node *like, struct str version)
{
    struct arena *a = v->arena;
    struct node *s = versions_new_document(
        v, "v1", "Service", v->ns, arena_printf(a, "%.*s-%.*s", STR_ARG(v->name), STR_ARG(version)),
        v->all_services);
    const struct node *ports = node_path(like, "spec.ports");

    node_set(tree_make(a, s, "spec", NODE_MAP), STR("selector"),
             with_version(a, own_selector(v), version));
    if (ports)
        node_set(node_path(s, "spec"), STR("ports"), node_copy(a, ports));
    for (const struct node *n = node_first(v->service, "service.ports"); n && !ports; n = n->next) {
        struct node *port = tree_add(a, s, "spec.ports");

        tree_set(a, port, "name", node_text(n, "name"));
        tree_set_number(a, port, "port", node_uint(n, "number"));
        if (node_uint(n, "targetPort"))
            tree_set_number(a, port, "targetPort", node_uint(n, "targetPort"));
        tree_set(a, port, "appProtocol", arena_lower(a, node_text(n, "protocol")));
    }
    tree_set(a, s, CREATOR_PATH, STR(CREATOR));
    tree_set(a, s, LENDER_PATH, lender_for(v, like));
    node_append(v->all_services, s);
    map_put(&v->services, versions_fqdn(v, node_text(s, "metadata.name"), s), s);
    note_change(v, s);
    return s;
}

static struct node *add_rule(struct versions *v, struct str ns, struct str name,
                             const struct node *like)
{
    struct node *rule = versions_new_document(v, "networking.istio.io/v1", "DestinationRule", ns,
                                              name, v->all_rules);

    if (like)
        node_set(rule, STR("spec"), node_copy(v->arena, node_path(like, "spec")));
    tree_set(v->arena, rule, "spec.host", v->fqdn);
    tree_set(v->arena, rule, CREATOR_PATH, STR(CREATOR));
    node_append(v->all_rules, rule);
    note_change(v, rule);
    return rule;
}

/* Have both the same at this path, or both nothing? */
static bool agree(const struct node *a, const struct node *b, const char *path)
{
    a = node_path(a, path);
    b = node_path(b, path);
    return a && b ? node_eq(a, b) : a == b;
}

/* Return the first rule from `r` on that is for the service, and for the same callers as `like`. */
static struct node *next_alike(const struct versions *v, struct node *r, const struct node *like)
{
    while (r && !(str_eq(host_of_rule(v, r), v->fqdn) && agree(r, like, "metadata.namespace") &&
                  agree(r, like, "spec.exportTo") && agree(r, like, "spec.workloadSelector")))
        r = r->next;
    return r;
}

/* Return the one of those that rollouts write. The others belong to whoever applies them. */
static struct node *created_alike(struct versions *v, const struct node *like)
{
    struct node *r = v->all_rules->first;

    while ((r = next_alike(v, r, like)) && !is_created(r))
        r = r->next;
    if (r)
        return r;
    r = add_rule(v, namespace_of(like), arena_printf(v->arena, "%.*s-subsets", STR_ARG(v->name)),
                 like);
    tree_remove(node_path(r, "spec.subsets"));
    tree_remove(node_path(r, "spec.trafficPolicy"));
    return r;
}

static const struct node *service_for(struct versions *v, struct str host, struct str version)
{
    const struct node *like = map_get(&v->services, host);
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&v->services, &i));) {
        if (str_eq(node_text(e->value, "spec.selector.version"), version))
            return e->value;
    }
    return add_service(
        v, like ? like : find_named(v->all_services->first, "metadata.name", v->name), version);
}

/* A rule in the service's namespace hides those for all namespaces or for several hosts, so it
 * begins as a copy of the most specific of them. */
static void require_own_rule(struct versions *v)
{
    const struct node *hidden = NULL;
    size_t best = 0;

    for (const struct node *r = v->all_rules->first; r; r = r->next) {
        const struct str host = host_of_rule(v, r);
        const bool is_near = str_eq(namespace_of(r), v->ns), is_exact = str_eq(host, v->fqdn);
        const size_t rank = host.n + (is_near ? v->fqdn.n : 0);

        if (node_path(r, "spec.workloadSelector") ||
            !(is_near || str_eq(namespace_of(r), STR("istio-system"))) ||
            !(is_exact ||
              (str_starts(host, STR("*")) && str_ends(v->fqdn, str_sub(host, 1, host.n)))))
            continue;
        if (is_near && is_exact)
            return;
        hidden = rank > best ? r : hidden;
        best = MAX(best, rank);
    }
    (void)add_rule(v, v->ns, v->name, hidden); /* it is found in the list */
}

/* What rollouts make must not grow with every release. */
static bool is_unused(const struct versions *v, struct str name, struct str version)
{
    return version.n && !map_get(&v->named, name) &&
           !find_named(node_first(v->service, "endpoints.workloads"), "labels.version", version);
}

bool versions_is_left_over(const struct versions *v, const struct node *service)
{
    const struct str name = node_text(service, "metadata.name");

    return is_created(service) && map_get(&v->services, versions_fqdn(v, name, service)) &&
           is_unused(v, name, node_text(service, "spec.selector.version"));
}

static void drop_unused_subsets(const struct versions *v, const struct node *rule)
{
    for (struct node *n = node_first(rule, "spec.subsets"); n; n = n->next) {
        if (is_unused(v, node_text(n, "name"), node_text(n, "labels.version")))
            tree_remove(n);
    }
}

/* Callers take the subsets from all rules that are for them, so each such group needs it. */
static void require_subset(struct versions *v, const struct node *subset)
{
    const struct str name = node_text(subset, "name");

    require_own_rule(v);
    map_put(&v->named, name, v);
    for (const struct node *r = v->all_rules->first; r; r = r->next) {
        struct node *own = v->all_rules->first;

        if (!str_eq(host_of_rule(v, r), v->fqdn))
            continue;
        while ((own = next_alike(v, own, r)) &&
               !find_named(node_first(own, "spec.subsets"), "name", name))
            own = own->next;
        if (own)
            continue;
        own = created_alike(v, r);
        drop_unused_subsets(v, own);
        node_append(tree_make(v->arena, own, "spec.subsets", NODE_LIST),
                    node_copy(v->arena, subset));
        note_change(v, own);
    }
}

static const struct node *subset_for(struct versions *v, struct str name, struct str version)
{
    const struct node *like = name.n ? map_get(&v->subsets, name) : NULL;
    struct node *labels = with_version(v->arena, node_path(like, "labels"), version), *subset;
    const struct map_entry *e;
    unsigned attempt = 1;

    for (size_t i = 0; (e = map_each(&v->subsets, &i));) {
        const struct node *own = node_path(e->value, "labels");

        if (own && node_eq(own, labels))
            return e->value;
    }
    while (map_get(&v->subsets, make_name(v->arena, version, attempt)))
        attempt++;
    subset = like ? node_copy(v->arena, like) : node_new(v->arena, NODE_MAP);
    tree_set(v->arena, subset, "name", make_name(v->arena, version, attempt));
    tree_put(subset, STR("labels"), labels);
    map_put(&v->subsets, node_text(subset, "name"), subset);
    return subset;
}

void versions_set(struct versions *v, const struct node *route, struct node *destination,
                  struct str version)
{
    const struct str host = host_of(v, route, destination);
    struct node *to = node_path(destination, "destination");
    const struct node *found;

    if (to && !map_get(&v->services, host)) {
        found = subset_for(v, node_text(to, "subset"), version);
        require_subset(v, found);
        tree_set(v->arena, to, "subset", node_text(found, "name"));
        return;
    }
    found = service_for(v, host, version);
    if (to && !str_eq(namespace_of(route), v->ns))
        tree_set(v->arena, to, "host", versions_fqdn(v, node_text(found, "metadata.name"), found));
    else
        tree_set(v->arena, to ? to : destination, to ? "host" : "name",
                 node_text(found, "metadata.name"));
}

/* ---- what a route would lose ---- */

/* Only gateways ask for a ReferenceGrant, and follow a BackendTLSPolicy. */
static bool has_gateway(const struct node *route)
{
    const struct node *n = node_first(route, "spec.parentRefs");

    while (n && str_has_word(STR("Service ServiceEntry"), node_text(n, "kind")))
        n = n->next;
    return n != NULL;
}

static bool is_granted(const struct versions *v, const struct node *route, struct str name)
{
    for (const struct node *g = v->grants ? v->grants->first : NULL; g; g = g->next) {
        bool is_from = false, is_to = false;

        for (const struct node *n = node_first(g, "spec.from"); n; n = n->next)
            is_from |= str_eq(node_text(n, "kind"), node_text(route, "kind")) &&
                       str_eq(node_text(n, "namespace"), namespace_of(route));
        for (const struct node *n = node_first(g, "spec.to"); n; n = n->next)
            is_to |= str_eq(node_text(n, "kind"), STR("Service")) &&
                     (node_text(n, "name").n == 0 || str_eq(node_text(n, "name"), name));
        if (is_from && is_to)
            return true;
    }
    return str_eq(namespace_of(route), v->ns);
}

/* A route that has no grant at all loses nothing, and so cannot block the service's rollouts. */
struct str versions_why_not_moved(const struct versions *v, const struct node *route,
                                  const struct node *from, const struct node *to)
{
    const struct node *service = map_get(&v->services, host_of(v, route, to));
    const struct str name = node_text(service, "metadata.name");
    const unsigned needed = HAS_TRAFFIC_POLICY | (has_gateway(route) ? HAS_TLS_POLICY : 0);

    if (service && has_gateway(route) && is_granted(v, route, node_text(from, "name")) &&
        !is_granted(v, route, name))
        return arena_printf(v->arena,
                            "%.*s %.*s/%.*s may not use the Service %.*s; add the Service of each "
                            "version to spec.to of the ReferenceGrant in the namespace %.*s",
                            STR_ARG(node_text(route, "kind")), STR_ARG(namespace_of(route)),
                            STR_ARG(node_text(route, "metadata.name")), STR_ARG(name),
                            STR_ARG(v->ns));
    if (service && str_eq(host_of(v, route, from), v->fqdn) && !node_path(service, LENDER_PATH) &&
        (needed & policies_of(v, v->name) & ~policies_of(v, name)))
        return arena_printf(v->arena,
                            "the Service %.*s lacks the trafficPolicy or BackendTLSPolicy of %.*s; "
                            "give it the annotation " BORROWED_RULES_ANNOTATION ": %.*s",
                            STR_ARG(name), STR_ARG(v->name), STR_ARG(v->name));
    return STR_NONE;
}
