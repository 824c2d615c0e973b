#include "cmd/modules/sites/common/publish_secure.h"

#include "cmd/common/tell.h"
#include "cmd/modules/sites/common/publish_calls.h"
#include "cmd/operation/secure_policy.h"
#include "cmd/operation/tree.h"
#include "mesh/base/map.h"
#include "mesh/kinds/site.h"

#define KIND          "PeerAuthentication"
#define SELECTOR      "spec.selector.matchLabels"
#define CALLERS_SHOWN 10u

struct securing {
    struct call *call;
    struct site_plan *plan;
    bool is_forced, names_restriction;
    struct node *hosts;
    struct map restricted; /* the hosts of the destinations that were restricted before */
    struct map seen;       /* the destinations that were examined */
    struct map listed;     /* the names in `hosts` */
};

static const struct node *next_of_kind(const struct node *n, const char *kind)
{
    while (n && !tree_has(n, "kind", str_from(kind)))
        n = n->next;
    return n;
}

static bool has_restriction(const struct securing *s, const struct node *documents)
{
    for (const struct node *n = documents->first; (n = next_of_kind(n, "AuthorizationPolicy"));
         n = n->next) {
        for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
            if (tree_has(n, "metadata.name", site_policy_name(&s->call->arena, s->plan->name, i)))
                return true;
        }
    }
    return false;
}

typedef int destination_fn(struct securing *s, const struct node *destination);

static int each_destination(struct securing *s, const struct node *documents, destination_fn *fn)
{
    const struct node *routes = next_of_kind(documents->first, "VirtualService");
    int code = -1;

    for (const struct node *rule = node_first(routes, "spec.http"); rule; rule = rule->next) {
        for (const struct node *r = node_first(rule, "route"); r && code < 0; r = r->next)
            code = fn(s, node_path(r, "destination"));
    }
    return code;
}

/* ---- the PeerAuthentication ---- */

static bool selects_alike(const struct node *policy, const struct node *open)
{
    const struct node *own = node_path(policy, SELECTOR), *wanted = node_path(open, "selector");

    if (!tree_has(policy, "metadata.namespace", node_text(open, "namespace")) ||
        (own ? own->count : 0) != wanted->count)
        return false;
    for (const struct node *l = wanted->first; l; l = l->next) {
        const struct node *same = node_get(own, l->key);

        if (!same || !str_eq(same->text, l->text))
            return false;
    }
    return true;
}

/* If several documents select the same workloads, the oldest one applies. */
static const struct node *find_policy(const struct node *first, const struct node *open)
{
    const struct node *oldest = NULL;

    for (const struct node *n = first; (n = next_of_kind(n, KIND)); n = n->next) {
        if (selects_alike(n, open) &&
            (!oldest || str_cmp(node_text(n, "metadata.creationTimestamp"),
                                node_text(oldest, "metadata.creationTimestamp")) < 0))
            oldest = n;
    }
    return oldest;
}

static bool has_name(const struct node *first, struct str ns, struct str name)
{
    const struct node *n = next_of_kind(first, KIND);

    while (n && !(tree_has(n, "metadata.namespace", ns) && tree_has(n, "metadata.name", name)))
        n = next_of_kind(n->next, KIND);
    return n != NULL;
}

/* It has the name of the service, as that of weft secure has, unless that is taken. */
static struct node *new_policy(struct securing *s, const struct node *stored,
                               const struct node *open)
{
    const struct str ns = node_text(open, "namespace"), service = node_text(open, "service");
    struct arena *a = &s->call->arena;
    struct node *d = node_new(a, NODE_MAP);
    struct str name = service;

    for (unsigned i = 2;
         has_name(stored, ns, name) || has_name(s->plan->documents->first, ns, name); i++)
        name = arena_printf(a, "%.*s-%u", STR_ARG(service), i);
    tree_set(a, d, "apiVersion", STR("security.istio.io/v1"));
    tree_set(a, d, "kind", STR(KIND));
    tree_set(a, d, "metadata.name", name);
    tree_set(a, d, "metadata.namespace", ns);
    tree_put(tree_make(a, d, "spec.selector", NODE_MAP), STR("matchLabels"),
             node_copy(a, node_path(open, "selector")));
    return d;
}

/* Return a copy without what the server has added. */
static struct node *as_written(const struct node *stored, struct arena *a)
{
    struct node *d = node_copy(a, stored);

    tree_put(d, STR("status"), NULL);
    for (struct node *n = node_first(d, "metadata"); n; n = n->next) {
        if (!str_has_word(STR("name namespace labels annotations"), n->key))
            tree_remove(n);
    }
    return d;
}

static void add_hosts(struct securing *s, const struct node *first)
{
    for (const struct node *h = first; h; h = h->next) {
        if (!map_put(&s->listed, h->text, s))
            node_append(s->hosts, node_copy(&s->call->arena, h));
    }
}

/* `open` is an item of the server's list. The exceptions for ports stay. */
static int add_policy(struct securing *s, const struct node *open)
{
    struct call *c = s->call;
    const struct node *stored, *old;
    struct str owner;
    struct node *d;
    int code;

    add_hosts(s, node_first(open, "hosts"));
    if (find_policy(s->plan->documents->first, open))
        return -1;
    code = publish_fetch(c, "/v1/peerauthentications",
                         publish_parameter(c, "namespace", node_text(open, "namespace")));
    if (code >= 0)
        return code;
    stored = node_first(c->root, "items");
    old = find_policy(stored, open);
    owner = node_text(old, "metadata.annotations.weft/owner");
    if (owner.n && !s->is_forced)
        return tell_error(c->user, EXIT_CONFLICT,
                          "PeerAuthentication %.*s/%.*s lets callers outside the mesh bypass the "
                          "restrictions, and belongs to the owner %.*s; make it STRICT there, or "
                          "add --force",
                          STR_ARG(node_text(old, "metadata.namespace")),
                          STR_ARG(node_text(old, "metadata.name")), STR_ARG(owner));
    d = old ? as_written(old, &c->arena) : new_policy(s, stored, open);
    tree_set(&c->arena, d, "spec.mtls.mode", STR("STRICT"));
    node_append(s->plan->documents, d);
    return -1;
}

/* ---- backends ---- */

static int note_restricted(struct securing *s, const struct node *destination)
{
    map_put(&s->restricted, node_text(destination, "host"), s);
    return -1;
}

static int refuse_outside(struct securing *s, struct str host, struct str shown)
{
    if (s->is_forced || map_get(&s->restricted, host))
        return -1;
    return tell_error(s->call->user, EXIT_CONFLICT,
                      "whoever reaches %.*s bypasses the restrictions of the site, and weft cannot "
                      "close a backend outside the mesh; make it a service and name that, or let a "
                      "firewall admit only the gateway and add --force",
                      STR_ARG(shown));
}

static int examine(struct securing *s, const struct node *destination);

/* Collect the hosts of the gateways that the site's Gateway selects. */
static void find_gateway_hosts(const struct securing *s, const struct node *sites, struct map *out)
{
    const struct node *own = next_of_kind(s->plan->documents->first, "Gateway");

    for (const struct node *g = node_first(sites, "gateways"); g; g = g->next) {
        const struct node *l = node_first(own, "spec.selector"), *same;

        while (l && (same = node_get(node_path(g, "labels"), l->key)) &&
               str_eq(same->text, l->text))
            l = l->next;
        if (!l)
            map_put(out, node_text(g, "host"), out);
    }
}

/* Return the port of the service that leads to this port of one of the hosts, or NULL. */
static const struct node *find_port(const struct node *service, const struct map *hosts,
                                    struct str target)
{
    for (const struct node *w = node_first(service, "endpoints.workloads"); w; w = w->next) {
        for (const struct node *p = node_first(w, "ports"); p; p = p->next) {
            if (tree_has(p, "targetPort", target) && !node_is_true(w, "gateway") &&
                map_get(hosts, node_text(w, "host")))
                return p;
        }
    }
    return NULL;
}

/* Only an agent that captures can close a port. */
static int check_guards(struct securing *s, const struct map *hosts, struct str port)
{
    struct call *c = s->call;
    const struct map_entry *e;
    int code = -1;

    for (size_t i = 0; code < 0 && (e = map_each(hosts, &i));) {
        code = publish_fetch(c, arena_printf(&c->arena, "/v1/hosts/%.*s", STR_ARG(e->key)).p, "");
        if (code < 0 && (tree_has(c->root, "version", STR("envoy")) ||
                         tree_has(c->root, "capture", STR("off"))))
            code = tell_error(c->user, EXIT_CONFLICT,
                              "whoever reaches port %.*s of %.*s bypasses the restrictions of the "
                              "site, and that host has no guard to close it; bind the program to "
                              "127.0.0.1 and add --force",
                              STR_ARG(port), STR_ARG(e->key));
    }
    return code;
}

/* The gateway's agent closes a port of localhost, unless a service has it. That is secured. */
static int examine_localhost(struct securing *s, struct str host, struct str port)
{
    struct call *c = s->call;
    const bool is_new = !map_get(&s->restricted, host);
    struct map hosts = {0};
    bool has_service = false;
    int code = publish_fetch(c, "/v1/sites", publish_parameter(c, "named", s->plan->label));

    if (code >= 0)
        return code;
    find_gateway_hosts(s, c->root, &hosts);
    if (is_new && !s->is_forced)
        code = check_guards(s, &hosts, port);
    if (code < 0)
        code = publish_fetch(c, "/v1/endpoints", "");
    for (const struct node *n = code < 0 ? node_first(c->root, "items") : NULL; n && code < 0;
         n = n->next) {
        const struct node *found = find_port(n, &hosts, port);
        struct str fqdn = node_text(n, "service"), ns;
        struct node *to;

        if (!found || !str_cut(&fqdn, '/', &ns))
            continue;
        to = node_new(&c->arena, NODE_MAP);
        tree_set(&c->arena, to, "host", fqdn);
        tree_set(&c->arena, to, "port.number", node_text(found, "number"));
        code = examine(s, to);
        has_service = true;
    }
    if (is_new && !has_service)
        node_append(s->plan->kept,
                    node_string(&c->arena,
                                arena_printf(&c->arena,
                                             "the guard on the gateway's host closes port %.*s at "
                                             "all addresses but loopback",
                                             STR_ARG(port))));
    map_done(&hosts);
    return code;
}

/* The site has a ServiceEntry for an address. */
static int examine_address(struct securing *s, struct str host)
{
    const struct node *entry = next_of_kind(s->plan->documents->first, "ServiceEntry");
    struct str address, port;
    struct addr ip;

    while (entry && !tree_has(entry, "spec.hosts", host))
        entry = next_of_kind(entry->next, "ServiceEntry");
    address = node_text(node_first(entry, "spec.endpoints"), "address");
    port = node_text(node_first(entry, "spec.ports"), "number");
    if (!entry || str_starts(address, STR("unix:")))
        return -1;
    if (addr_parse_ip(address, &ip) && addr_is_loopback(&ip))
        return examine_localhost(s, host, port);
    return refuse_outside(
        s, host,
        arena_printf(&s->call->arena, "port %.*s of %.*s", STR_ARG(port), STR_ARG(address)));
}

static int examine(struct securing *s, const struct node *destination)
{
    struct call *c = s->call;
    const struct str host = node_text(destination, "host");
    const struct str backend =
        arena_printf(&c->arena, "%.*s/%.*s:%u", STR_ARG(s->plan->ns), STR_ARG(host),
                     (unsigned)node_uint(destination, "port.number"));
    const struct node *found;
    int code;

    if (map_put(&s->seen, backend, s))
        return -1;
    if (str_ends(host, STR(SITE_BACKEND_DOMAIN)))
        return examine_address(s, host);
    code =
        publish_fetch(c, "/v1/sites",
                      arena_printf(&c->arena, "%s%s", publish_parameter(c, "named", s->plan->label),
                                   publish_parameter(c, "backend", backend))
                          .p);
    found = code < 0 ? node_path(c->root, "backend") : NULL;
    if (node_is_true(found, "outside"))
        code = refuse_outside(s, host, host);
    /* A stored PeerAuthentication may not have reached a host that is away. */
    if (s->names_restriction || !map_get(&s->restricted, host))
        add_hosts(s, node_first(found, "hosts"));
    for (const struct node *n = node_first(found, "open"); n && code < 0; n = n->next)
        code = add_policy(s, n);
    return code;
}

int publish_secure(struct call *c, struct site_plan *plan, bool is_forced, bool names_restriction,
                   struct node *hosts)
{
    struct securing s = {.call = c,
                         .plan = plan,
                         .is_forced = is_forced,
                         .names_restriction = names_restriction,
                         .hosts = hosts};
    int code;

    if (!has_restriction(&s, plan->documents))
        return -1;
    if (has_restriction(&s, plan->present))
        (void)each_destination(&s, plan->present, note_restricted); /* it cannot fail */
    code = each_destination(&s, plan->documents, examine);
    map_done(&s.restricted);
    map_done(&s.seen);
    map_done(&s.listed);
    return code;
}

/* ---- callers ---- */

static void tell_caller(const struct api_user *user, const struct node *caller)
{
    const struct str host = node_text(caller, "host");

    tell(user, TELL_ERROR,
         "%.*s%s%.*s%s has called port %.*s of %.*s on %.*s in plaintext, last at %.*s",
         STR_ARG(node_text(caller, "address")), host.n ? " (" : "", STR_ARG(host),
         host.n ? ")" : "", STR_ARG(node_text(caller, "port")),
         STR_ARG(node_text(caller, "service")), STR_ARG(node_text(caller, "at")),
         STR_ARG(node_text(caller, "last")));
}

int publish_check_callers(const struct call *c)
{
    const struct node *policy = next_of_kind(node_first(c->root, "results"), KIND);
    const struct node *caller = node_first(c->root, "refused.callers");
    const struct node *host = node_first(c->root, "refused.unknown");
    const struct str service = node_text(caller ? caller : policy, caller ? "service" : "name");
    const struct str ns = node_text(caller ? caller : policy, "namespace");

    if (!secure_has_findings(c->root))
        return -1;
    for (unsigned i = 0; caller && i < CALLERS_SHOWN; i++, caller = caller->next)
        tell_caller(c->user, caller);
    for (unsigned i = 0; host && i < CALLERS_SHOWN; i++, host = host->next)
        tell(c->user, TELL_ERROR,
             "it is not known who calls the host %.*s in plaintext: its agent is away, or it runs "
             "Envoy, which does not report callers",
             STR_ARG(host->text));
    return tell_error(c->user, EXIT_CONFLICT,
                      "nothing was changed: the backends of a restricted site must refuse callers "
                      "outside the mesh. %s with weft secure %.*s -n %.*s, and then repeat this "
                      "command",
                      node_first(c->root, "refused.callers")
                          ? "Join these callers to the mesh, or refuse them"
                          : "If no such caller is needed, refuse them",
                      STR_ARG(service), STR_ARG(ns));
}

const struct node *publish_own_results(const struct node *response, struct arena *a)
{
    struct node *own = node_new(a, NODE_MAP), *results = tree_make(a, own, "results", NODE_LIST);

    for (const struct node *n = node_first(response, "results"); n; n = n->next) {
        if (!tree_has(n, "kind", STR(KIND)))
            node_append(results, node_copy(a, n));
    }
    return own;
}

void publish_tell_secured(const struct api_user *user, const struct site_plan *plan)
{
    for (const struct node *n = plan->documents->first; (n = next_of_kind(n, KIND)); n = n->next)
        tell(user, TELL_FACT,
             "PeerAuthentication %.*s/%.*s now requires mutual TLS, so that nobody bypasses the "
             "restrictions of the site",
             STR_ARG(node_text(n, "metadata.namespace")), STR_ARG(node_text(n, "metadata.name")));
}
