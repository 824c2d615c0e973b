/* Where a site's requests go: to a service, or to a backend outside the mesh, which gets a
 * ServiceEntry, and for HTTPS a DestinationRule. */
#include "cmd/modules/sites/plan/parts.h"

#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "mesh/schema/missing_service.h"

#define ID_BYTES   4u /* of the hash that names a backend */
#define PORTS_PATH "metadata.annotations." SITE_PORTS_ANNOTATION

/* ---- services ---- */

/* NAME.NAMESPACE of a registered service, or else its host name. */
static struct str short_name(struct str fqdn)
{
    size_t at;

    return str_find(fqdn, STR(".svc."), &at) ? str_sub(fqdn, 0, at) : fqdn;
}

static bool is_offered(const struct node *s)
{
    return node_first(s, "ports") && !str_ends(node_text(s, "fqdn"), STR(SITE_BACKEND_DOMAIN));
}

static bool is_service(const struct node *s, struct str name, struct str ns)
{
    if (str_has(name, '.'))
        return (ns.n == 0 || tree_has(s, "namespace", ns)) &&
               (tree_has(s, "fqdn", name) || str_eq_nocase(short_name(node_text(s, "fqdn")), name));
    return tree_has(s, "name", name) && tree_has(s, "namespace", ns.n ? ns : STR("default"));
}

/* Return the first item of a list with all services that the name can mean; without one, all. */
static const struct node *services_near(const struct planner *p, struct str name)
{
    struct str label = name;

    (void)str_cut(&name, '.', &label); /* it may have no dot */
    return p->facts->list(p->facts->arg, "/v1/services", STR_NONE, label);
}

/* NAME.mesh is the service of that name in the given namespace, or else the only one. */
static const struct node *find_service(const struct planner *p, struct str name)
{
    struct str ns = site_given(p, SET_NAMESPACE), bare;
    const struct node *only = NULL;
    size_t count = 0;

    (void)str_cut(&name, '/', &ns); /* the namespace is optional */
    bare = str_sub(name, 0, name.n - (str_ends(name, STR(".mesh")) ? strlen(".mesh") : 0));
    for (const struct node *s = services_near(p, name); s; s = s->next) {
        if (is_offered(s) && (is_service(s, name, ns) || is_service(s, bare, ns)))
            return s;
        if (is_offered(s) && ns.n == 0 && bare.n < name.n && tree_has(s, "name", bare)) {
            only = s;
            count++;
        }
    }
    return count == 1 ? only : NULL;
}

static int refuse_service(const struct planner *p, struct str name, struct err *err)
{
    const struct str ns = site_given(p, SET_NAMESPACE);
    struct missing_service missing = {.arena = p->a, .name = name};
    struct str text;
    bool has_any = false;

    for (const struct node *s = services_near(p, STR_NONE); s; s = s->next) {
        if (!is_offered(s))
            continue;
        missing_service_compare(&missing, node_text(s, "name"), short_name(node_text(s, "fqdn")));
        has_any = true;
    }
    text = missing_service_text(
        &missing, ns.n ? arena_printf(p->a, " in the namespace %.*s", STR_ARG(ns)) : STR_NONE);
    return err_set(err, ERR_MISSING,
                   "%.*s (%sa backend outside the mesh is written as 10.0.0.5:8006, localhost:3000 "
                   "or http://nas.example.com:5000)",
                   STR_ARG(text),
                   has_any ? "" : "register one on its host with weft service add; ");
}

/* The port's own protocol decides how a service is called, so a scheme must agree with it. */
static int check_scheme(const struct planner *p, const struct site_backend *b,
                        const struct node *port, struct err *err)
{
    const struct str protocol = arena_lower(p->a, node_text(port, "protocol"));
    const bool wants_tls = str_starts(b->scheme, STR("https"));

    if ((wants_tls && !str_eq(protocol, STR("https"))) ||
        (str_eq(b->scheme, STR("h2c")) && !str_eq(protocol, STR("http2")) &&
         !str_starts(protocol, STR("grpc"))))
        return err_set(
            err, ERR_INVALID,
            "the port of %.*s has another protocol; register the service with protocol=%s",
            STR_ARG(b->host), wants_tls ? "https" : "http2");
    return 0;
}

/* Without a port, the destination follows the service's only one. */
static int use_service(const struct planner *p, const struct site_backend *b, const struct node *s,
                       struct node *to, struct err *err)
{
    const struct node *port = NULL;
    struct candidates ports = {0};

    for (const struct node *n = node_first(s, "ports"); n; n = n->next) {
        candidates_add(&ports, arena_printf(p->a, "%.*s:%.*s", STR_ARG(b->host),
                                            STR_ARG(node_text(n, "number"))));
        if (!b->has_port || tree_has(n, "number", b->port) ||
            (b->port.n && tree_has(n, "name", b->port)))
            port = n;
    }
    if (b->has_port ? !port : ports.count > 1)
        return err_set(err, ERR_INVALID, "%.*s has %s%.*s; give one of: %s", STR_ARG(b->host),
                       b->has_port ? "no port " : "several ports",
                       STR_ARG(b->has_port ? b->port : STR_NONE), candidates_format(&ports, p->a));
    tree_set(p->a, to, "host", node_text(s, "fqdn"));
    if (b->has_port)
        tree_set_number(p->a, to, "port.number", node_uint(port, "number"));
    return check_scheme(p, b, port, err);
}

/* Return FQDN:PORT, or empty. While a service has several ports, the noted one stays. */
static struct str note_of(const struct planner *p, const struct node *to, struct str former)
{
    const struct str host = node_text(to, "host");
    const bool needs_note = !node_path(to, "port") && !str_ends(host, STR(SITE_BACKEND_DOMAIN));
    const struct node *s = needs_note ? services_near(p, host) : NULL;
    struct str fqdn;
    uint64_t port;

    while (s && !(is_offered(s) && (tree_has(s, "fqdn", host) ||
                                    (!str_has(host, '.') && is_service(s, host, p->plan.ns)))))
        s = s->next;
    if (!s)
        return STR_NONE;
    fqdn = node_text(s, "fqdn");
    port = node_first(s, "ports")->next ? site_noted_port(former, fqdn)
                                        : node_uint(node_first(s, "ports"), "number");
    return port ? arena_printf(p->a, "%.*s:%u", STR_ARG(fqdn), (unsigned)port) : STR_NONE;
}

void site_note_ports(struct planner *p)
{
    const struct node *routes = site_make_spec(p, "VirtualService", "");
    const struct str former = node_text(routes->parent, PORTS_PATH);
    struct str all = STR_NONE;

    for (const struct node *rule = node_first(routes, "http"); rule; rule = rule->next) {
        for (const struct node *r = node_first(rule, "route"); r; r = r->next) {
            const struct str note = note_of(p, node_path(r, "destination"), former);

            if (note.n && !str_has_word(all, note))
                all =
                    arena_printf(p->a, "%.*s%s%.*s", STR_ARG(all), all.n ? " " : "", STR_ARG(note));
        }
    }
    tree_remove(node_path(routes->parent, PORTS_PATH));
    tree_set(p->a, routes->parent, PORTS_PATH, all);
}

/* ---- backends outside the mesh ---- */

/* Return the suffix of the documents for a backend with this host. */
static const char *suffix_of(const struct planner *p, struct str host)
{
    return arena_printf(p->a, "-%.*s", STR_ARG(str_sub(host, 0, 2 * ID_BYTES))).p;
}

static void write_tls(struct planner *p, const struct site_backend *b, struct str host)
{
    struct node *spec = site_make_spec(p, "DestinationRule", suffix_of(p, host));
    struct node *tls = tree_make(p->a, spec, "trafficPolicy.tls", NODE_MAP);

    tree_set(p->a, spec, "host", host);
    tree_add_text(p->a, spec, "exportTo", STR("."));
    tree_set(p->a, tls, "mode", STR("SIMPLE"));
    if (!b->is_address)
        tree_set(p->a, tls, "sni", b->host);
    if (str_eq(b->scheme, STR("https+insecure")))
        tree_put(tls, STR("insecureSkipVerify"), node_bool(p->a, true));
    else if (!b->is_address)
        tree_add_text(p->a, tls, "subjectAltNames", b->host);
}

static void write_entry(struct planner *p, const struct site_backend *b, struct str host,
                        uint64_t number)
{
    struct node *spec = site_make_spec(p, "ServiceEntry", suffix_of(p, host)),
                *port = tree_add(p->a, spec, "ports");

    tree_add_text(p->a, spec, "hosts", host);
    tree_add_text(p->a, spec, "exportTo", STR("."));
    tree_set(p->a, spec, "resolution", b->is_address ? STR("STATIC") : STR("DNS"));
    tree_set(p->a, tree_add(p->a, spec, "endpoints"), "address", b->host);
    tree_set_number(p->a, port, "number", number);
    tree_set(p->a, port, "name", STR("http"));
    tree_set(p->a, port, "protocol", str_eq(b->scheme, STR("h2c")) ? STR("HTTP2") : STR("HTTP"));
    if (str_starts(b->scheme, STR("https")))
        write_tls(p, b, host);
}

static bool is_gateway_port(const struct planner *p, struct str host, uint64_t port)
{
    bool is_own = str_has_word(STR("127.0.0.1 ::1"), host) || tree_find_text(p->hosts, host);

    for (const struct node *g = node_first(p->listed, "gateways"); g; g = g->next)
        is_own |= tree_has(g, "address", host);
    return is_own && (port == 80 || port == 443);
}

static int use_outside(struct planner *p, const struct site_backend *b, struct node *to,
                       struct err *err)
{
    uint64_t port = str_starts(b->scheme, STR("https")) ? 443 : 80;
    uint8_t hash[HASH_BYTES];
    const struct node *entry;
    struct str host;

    if ((b->has_port && !str_uint(b->port, 1, UINT16_MAX, &port)) ||
        (!b->is_address && str_has(b->host, '/')))
        return err_set(err, ERR_INVALID,
                       "a backend ends with its port, from 1 to 65535, and has no path");
    if (is_gateway_port(p, b->host, port))
        return err_set(err, ERR_INVALID,
                       "port %u of %.*s is the gateway itself; give the port of the application",
                       (unsigned)port, STR_ARG(b->host));
    hash_sha256(arena_printf(p->a, "%.*s %.*s %u", STR_ARG(b->scheme.n ? b->scheme : STR("http")),
                             STR_ARG(b->host), (unsigned)port),
                hash);
    host = arena_printf(p->a, "%s.%.*s" SITE_BACKEND_DOMAIN,
                        str_cstr(arena_hex(p->a, hash, ID_BYTES)), STR_ARG(p->plan.name));
    entry = site_find_spec(p, "ServiceEntry", suffix_of(p, host));
    if (!entry)
        write_entry(p, b, host, port);
    else if (site_is_edited(entry->parent))
        site_warn(p, arena_printf(p->a,
                                  "ServiceEntry %.*s%s was edited and may lead elsewhere; to undo "
                                  "that, delete it and repeat this command",
                                  STR_ARG(p->plan.name), suffix_of(p, host)));
    tree_set(p->a, to, "host", host);
    return 0;
}

/* A DNS name needs a scheme, so that a misspelt service is not taken for one. */
struct node *site_make_destination(struct planner *p, struct str backend, struct err *err)
{
    struct node *to = node_new(p->a, NODE_MAP);
    const struct node *service;
    struct site_backend b;
    int rc;

    if (site_read_backend(backend, p->a, &b, err))
        return NULL;
    service = b.is_address ? NULL : find_service(p, b.host);
    if (service &&
        (b.scheme.n == 0 || !tree_has(service, "fqdn", short_name(node_text(service, "fqdn")))))
        rc = use_service(p, &b, service, to, err);
    else if (b.is_address || (b.scheme.n && str_has(b.host, '.')))
        rc = use_outside(p, &b, to, err);
    else
        rc = refuse_service(p, b.host, err);
    return rc ? NULL : to;
}

static struct str describe_entry(const struct planner *p, const struct node *entry,
                                 const struct node *tls)
{
    const struct str host = node_text(node_first(entry, "endpoints"), "address");
    const struct node *port = node_first(entry, "ports");
    const char *scheme = tree_has(entry, "resolution", STR("STATIC")) ? "" : "http://";
    const bool is_ipv6 = str_has(host, ':');

    if (str_starts(host, STR("unix:")))
        return host;
    if (tls)
        scheme = node_is_true(tls, "insecureSkipVerify") ? "https+insecure://" : "https://";
    else if (tree_has(port, "protocol", STR("HTTP2")))
        scheme = "h2c://";
    return arena_printf(p->a, "%s%s%.*s%s:%.*s", scheme, is_ipv6 ? "[" : "", STR_ARG(host),
                        is_ipv6 ? "]" : "", STR_ARG(node_text(port, "number")));
}

struct str site_backend_of(const struct planner *p, const struct node *destination)
{
    const struct str host = node_text(destination, "host"),
                     port = node_text(destination, "port.number");
    const struct node *entry = site_find_spec(p, "ServiceEntry", suffix_of(p, host));
    struct str name = short_name(host);

    if (entry)
        return describe_entry(p, entry,
                              node_path(site_find_spec(p, "DestinationRule", suffix_of(p, host)),
                                        "trafficPolicy.tls"));
    if (name.n && !str_has(name, '.'))
        name = arena_printf(p->a, "%.*s.%.*s", STR_ARG(name), STR_ARG(p->plan.ns));
    if (str_ends(name, STR(".default")))
        name.n -= strlen(".default");
    return port.n ? arena_printf(p->a, "%.*s:%.*s", STR_ARG(name), STR_ARG(port)) : name;
}

static bool mentions(const struct node *n, struct str text)
{
    for (const struct node *child = n->first; child; child = child->next) {
        if (mentions(child, text))
            return true;
    }
    return str_eq(n->text, text);
}

void site_drop_unused_backends(struct planner *p)
{
    const struct node *routes = site_make_spec(p, "VirtualService", "");

    for (const struct node *d = p->plan.documents->first; d; d = d->next) {
        const struct node *host = node_first(d, "spec.hosts");

        if (host && str_ends(host->text, STR(SITE_BACKEND_DOMAIN)) &&
            !mentions(routes, host->text)) {
            site_drop(p, "DestinationRule", suffix_of(p, host->text));
            site_drop(p, "ServiceEntry", suffix_of(p, host->text));
        }
    }
}
