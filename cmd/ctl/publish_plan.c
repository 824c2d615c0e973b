#include "cmd/ctl/publish_plan.h"

#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/document/decode.h"
#include "mesh/document/encode.h"
#include "mesh/expr/match.h"
#include "mesh/expr/url.h"
#include "mesh/format/finding_codes.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/gateway.h"

#define NAME_BYTES       63u /* of a Gateway, and of the value of a label */
#define SUFFIX_BYTES     4u  /* of the hash that tells two names apart */
#define DIGEST_BYTES     8u
#define CANDIDATES_SHOWN 20u
#define HSTS             "max-age=31536000"
#define OWNER_ANNOTATION "weft/owner"

struct planner {
    const struct site_request *r;
    const struct site_facts *facts;
    struct arena *a;
    struct site_plan plan;
    struct str gateways;   /* as in the request; by default those that the site has */
    struct node *selector; /* labels of the gateways */
    struct str service;    /* its full name */
    struct str port;
    struct json_writer w;
};

struct str site_first_host(const struct node *site)
{
    const struct node *host = node_first(site, "hosts");

    return host ? host->text : STR_NONE;
}

/* Is the member this text, or a list that has it? */
static bool has_text(const struct node *parent, const char *member, struct str text)
{
    const struct node *n = node_first(parent, member);

    while (n && !str_eq_nocase(n->text, text))
        n = n->next;
    return n || str_eq_nocase(node_text(parent, member), text);
}

const struct node *site_listed(const struct node *sites, const char *member, struct str text)
{
    const struct node *n = node_first(sites, "items");

    while (n && !has_text(n, member, text))
        n = n->next;
    return n;
}

/* The names that an error offers. Each is listed once. */
struct candidates {
    struct str items[CANDIDATES_SHOWN];
    size_t count;
    bool has_more;
};

static void add_candidate(struct candidates *c, struct str name)
{
    for (size_t i = 0; i < c->count; i++) {
        if (str_eq(c->items[i], name))
            return;
    }
    if (c->count == CANDIDATES_SHOWN)
        c->has_more = true;
    else
        c->items[c->count++] = name;
}

static const char *format_candidates(const struct candidates *c, struct arena *a)
{
    struct str text = c->count ? c->items[0] : STR("none");

    for (size_t i = 1; i < c->count; i++)
        text = arena_printf(a, "%.*s, %.*s", STR_ARG(text), STR_ARG(c->items[i]));
    return arena_printf(a, "%.*s%s", STR_ARG(text), c->has_more ? ", and more" : "").p;
}

/* ---- hosts and names ---- */

/* Return the host name in a text that may also have a scheme, a port and a path. */
static struct str bare_host(struct str text)
{
    struct str head;
    size_t at;

    if (str_find(text, STR("://"), &at))
        text = str_sub(text, at + strlen("://"), text.n);
    return url_host_of(str_cut(&text, '/', &head) ? head : text);
}

static bool is_address(struct str text)
{
    struct addr ignored;

    return addr_parse_ip(text, &ignored) || str_starts(text, STR("["));
}

int site_read_host(struct str text, struct arena *a, struct str *out, struct err *err)
{
    struct str bare = bare_host(text);
    struct str host = arena_lower(a, str_sub(text, 0, text.n - str_ends(text, STR("."))));

    if (is_address(text) || is_address(bare))
        return err_set(err, ERR_INVALID,
                       "%.*s is an address, but a gateway tells sites apart by name; give it a "
                       "name, with --credential if no public authority certifies that",
                       STR_ARG(text));
    if (bare.n > 0 && bare.n < text.n)
        return err_set(err, ERR_INVALID,
                       "%.*s is not a host name; a site is all of port 443, so write %.*s",
                       STR_ARG(text), STR_ARG(bare));
    if (!str_has(str_starts(host, STR("*.")) ? str_sub(host, 2, host.n) : host, '.'))
        return err_set(
            err, ERR_INVALID,
            "%.*s is not a full name; write one such as %.*s.example.com, or %.*s.internal "
            "with --credential",
            STR_ARG(text), STR_ARG(host), STR_ARG(host));
    if (common_check_full_host(host, err))
        return -1;
    *out = host;
    return 0;
}

/* Turn a host into a name of one label. A hash ends it if it is too long, or `needs_hash`. */
static struct str name_of(struct str host, bool needs_hash, struct arena *a)
{
    struct str rest = host, label, name = STR_NONE;
    uint8_t hash[HASH_BYTES];

    while (str_next(&rest, '.', &label))
        name = arena_printf(a, "%.*s%s%.*s", STR_ARG(name), name.n ? "-" : "",
                            STR_ARG(str_eq(label, STR("*")) ? STR("wildcard") : label));
    if (!needs_hash && name.n <= NAME_BYTES)
        return name;
    hash_sha256(host, hash);
    return arena_printf(a, "%.*s-%s", STR_ARG(str_sub(name, 0, NAME_BYTES - 1 - 2 * SUFFIX_BYTES)),
                        str_cstr(arena_hex(a, hash, SUFFIX_BYTES)));
}

struct str site_label(struct str host, struct arena *a)
{
    struct err ignored;

    return common_check_label_value(host, &ignored) ? name_of(host, true, a) : host;
}

/* A site keeps its name. a-b.test and a.b.test would have the same, so the second gets a hash. */
static void choose_name(struct planner *p)
{
    const struct node *own = site_listed(p->facts->sites, "site", p->plan.label);
    struct str plain = name_of(p->r->hosts[0], false, p->a);

    if (own)
        p->plan.name = node_text(own, "name");
    else
        p->plan.name = name_of(p->r->hosts[0], site_listed(p->facts->sites, "name", plain), p->a);
}

/* Refuse a host that is named twice, or that another site has. */
static int check_hosts(const struct planner *p, struct err *err)
{
    for (size_t i = 0; i < p->r->host_count; i++) {
        const struct str host = p->r->hosts[i];
        const struct node *other = site_listed(p->facts->sites, "hosts", host);

        for (size_t k = 0; k < i; k++) {
            if (str_eq(p->r->hosts[k], host))
                return err_set(err, ERR_INVALID, "%.*s is named twice", STR_ARG(host));
        }
        if (other && !has_text(other, "site", p->plan.label))
            return err_set(err, ERR_CONFLICT,
                           "%.*s belongs to the site %.*s (Gateway %.*s/%.*s); name that first to "
                           "change it, or publish it without this host",
                           STR_ARG(host), STR_ARG(site_first_host(other)),
                           STR_ARG(node_text(other, "namespace")),
                           STR_ARG(node_text(other, "name")));
    }
    return 0;
}

/* ---- the gateway ---- */

/* NAME, or NAMESPACE/NAME outside of the namespace "default". */
static struct str gateway_name(const struct node *g, struct arena *a)
{
    struct str ns = node_text(g, "namespace"), name = node_text(g, "name");

    return str_eq(ns, STR("default")) ? name
                                      : arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name));
}

static bool is_named(const struct node *g, struct str name)
{
    struct str ns;

    return (!str_cut(&name, '/', &ns) || has_text(g, "namespace", ns)) && has_text(g, "name", name);
}

static bool is_chosen(const struct planner *p, const struct node *g)
{
    struct str rest = p->gateways, name;

    while (str_next(&rest, ',', &name)) {
        if (is_named(g, name))
            return true;
    }
    return p->gateways.n == 0;
}

static bool has_label(const struct node *g, const struct node *label)
{
    const struct node *own = node_get(node_get(g, STR("labels")), label->key);

    return own && str_eq(own->text, label->text);
}

/* Return the labels that all chosen gateways have in common with `first`; with `only`, that one. */
static struct node *common_labels(const struct planner *p, const struct node *first,
                                  struct str only)
{
    struct node *labels = node_new(p->a, NODE_MAP);

    for (const struct node *l = node_first(first, "labels"); l; l = l->next) {
        const struct node *g = first;

        while (g && (!is_chosen(p, g) || has_label(g, l)))
            g = g->next;
        if (!g && (only.n == 0 || str_eq(l->key, only)))
            node_set(labels, l->key, node_string(p->a, l->text));
    }
    return labels;
}

/* Return a gateway that was not chosen and that the selector takes, or NULL. */
static const struct node *find_unwanted(const struct planner *p)
{
    for (const struct node *g = node_first(p->facts->sites, "gateways"); g; g = g->next) {
        const struct node *l = p->selector->first;

        while (l && has_label(g, l))
            l = l->next;
        if (!l && !is_chosen(p, g) && has_text(g, "namespace", p->plan.ns))
            return g;
    }
    return NULL;
}

/* Select by the name alone where that is enough, because other labels may change. */
static int choose_selector(struct planner *p, const struct node *first, struct err *err)
{
    const struct node *unwanted;

    p->selector = common_labels(p, first, STR("app"));
    if (p->selector->count == 0 || find_unwanted(p))
        p->selector = common_labels(p, first, STR_NONE);
    unwanted = find_unwanted(p);
    if (p->selector->count > 0 && !unwanted)
        return 0;
    return err_set(err, ERR_INVALID,
                   "no label selects just %.*s%s%.*s; add one in the section [gateway NAME] of "
                   "services.d",
                   STR_ARG(p->gateways), unwanted ? ", and not also " : "",
                   STR_ARG(unwanted ? gateway_name(unwanted, p->a) : STR_NONE));
}

/* Return the gateways that serve the site now, with commas. */
static struct str present_gateways(const struct planner *p)
{
    const struct node *own = site_listed(p->facts->sites, "site", p->plan.label);
    struct str list = STR_NONE;

    for (const struct node *g = node_first(own, "gateways"); g; g = g->next)
        list = arena_printf(p->a, "%.*s%s%.*s/%.*s", STR_ARG(list), list.n ? "," : "",
                            STR_ARG(node_text(g, "namespace")), STR_ARG(node_text(g, "name")));
    return list;
}

static int choose_gateways(struct planner *p, struct err *err)
{
    const struct node *all = node_first(p->facts->sites, "gateways"), *first = NULL, *g;
    struct str rest = p->gateways, name;
    struct candidates names = {0};

    if (!all)
        return err_set(err, ERR_MISSING,
                       "the mesh has no gateway; run weft token create, and on the host that faces "
                       "the clients: weft join TOKEN --gateway --start");
    for (g = all; g; g = g->next)
        add_candidate(&names, gateway_name(g, p->a));
    if (rest.n == 0 && names.count > 1)
        return err_set(err, ERR_INVALID, "there are several gateways; choose with --gateway: %s",
                       format_candidates(&names, p->a));
    while (str_next(&rest, ',', &name)) {
        for (g = all; g && !is_named(g, name);)
            g = g->next;
        if (!g)
            return err_set(err, ERR_MISSING, "there is no gateway %.*s; the gateways are: %s",
                           STR_ARG(name), format_candidates(&names, p->a));
    }
    for (g = all; g; g = g->next) {
        if (!is_chosen(p, g))
            continue;
        if (first && !has_text(g, "namespace", p->plan.ns))
            return err_set(err, ERR_INVALID,
                           "the gateways of a site must be in one namespace; choose with --gateway "
                           "NAMESPACE/NAME: %s",
                           format_candidates(&names, p->a));
        first = first ? first : g;
        p->plan.ns = node_text(first, "namespace");
    }
    return choose_selector(p, first, err);
}

/* ---- the destination ---- */

/* NAME.NAMESPACE of a registered service, or else its host name. */
static struct str service_name(const struct node *s)
{
    struct str fqdn = node_text(s, "fqdn");
    size_t at;

    return str_find(fqdn, STR(".svc."), &at) ? str_sub(fqdn, 0, at) : fqdn;
}

static bool is_service(const struct planner *p, const struct node *s, struct str name)
{
    if (str_has(name, '.'))
        return (p->r->ns.n == 0 || has_text(s, "namespace", p->r->ns)) &&
               (has_text(s, "fqdn", name) || str_eq_nocase(service_name(s), name));
    return has_text(s, "name", name) &&
           has_text(s, "namespace", p->r->ns.n ? p->r->ns : STR("default"));
}

static int refuse_service(const struct planner *p, struct str name, struct err *err)
{
    struct candidates names = {0};

    for (int is_near = 1; is_near >= 0; is_near--) {
        for (const struct node *s = node_first(p->facts->services, "items"); s; s = s->next) {
            if (node_first(s, "ports") &&
                (str_distance(node_text(s, "name"), name, 2) <= 2) == is_near)
                add_candidate(&names, service_name(s));
        }
    }
    return err_set(err, ERR_MISSING, "there is no service %.*s%s%.*s; the services are: %s%s",
                   STR_ARG(name), p->r->ns.n ? " in the namespace " : "", STR_ARG(p->r->ns),
                   format_candidates(&names, p->a),
                   names.count ? "" : "; register one on its host with weft service add");
}

static int choose_destination(struct planner *p, struct err *err)
{
    const struct node *s = node_first(p->facts->services, "items");
    struct str port = p->r->to, name = port;
    struct candidates ports = {0};
    bool has_port = str_cut(&port, ':', &name);

    while (s && !(node_first(s, "ports") && is_service(p, s, name)))
        s = s->next;
    if (!s)
        return refuse_service(p, name, err);
    p->service = node_text(s, "fqdn");
    for (const struct node *n = node_first(s, "ports"); n; n = n->next) {
        add_candidate(&ports, arena_printf(p->a, "%.*s:%.*s", STR_ARG(name),
                                           STR_ARG(node_text(n, "number"))));
        if (!has_port || has_text(n, "number", port) || (port.n && has_text(n, "name", port)))
            p->port = node_text(n, "number");
    }
    if (has_port ? p->port.n > 0 : ports.count == 1)
        return 0;
    return err_set(err, ERR_INVALID, "%.*s has %s%.*s; give --to one of: %s", STR_ARG(name),
                   has_port ? "no port " : "several ports", STR_ARG(has_port ? port : STR_NONE),
                   format_candidates(&ports, p->a));
}

/* ---- certificate and access ---- */

static bool is_in_zone(const struct planner *p, struct str wildcard)
{
    for (const struct node *z = node_first(p->facts->sites, "dnsZones"); z; z = z->next) {
        if (str_ends(wildcard, arena_printf(p->a, ".%.*s", STR_ARG(z->text))))
            return true;
    }
    return false;
}

/* Is the host among the names of a certificate, where '*' stands for one label? */
static bool names_cover(const struct planner *p, const struct node *parent, const char *member,
                        struct str host)
{
    struct str domain = host, label;

    (void)str_cut(&domain, '.', &label);
    return has_text(parent, member, host) ||
           has_text(parent, member, arena_printf(p->a, "*.%.*s", STR_ARG(domain)));
}

/* Find the Credential of the gateway's namespace that has one of two members in its spec. */
static int find_credential(const struct planner *p, struct str name, const char *const members[2],
                           const struct node **out, struct err *err)
{
    struct candidates names = {0};

    for (const struct node *n = node_first(p->facts->credentials, "items"); n; n = n->next) {
        if (!has_text(n, "metadata.namespace", p->plan.ns) ||
            !(node_path(n, members[0]) || node_path(n, members[1])))
            continue;
        *out = n;
        if (str_eq(node_text(n, "metadata.name"), name))
            return 0;
        add_candidate(&names, node_text(n, "metadata.name"));
    }
    return err_set(err, ERR_MISSING,
                   "the gateway's namespace %.*s has no Credential %.*s with %s; there are: %s",
                   STR_ARG(p->plan.ns), STR_ARG(name), members[0] + strlen("spec."),
                   format_candidates(&names, p->a));
}

static const struct node *status_of(const struct planner *p, struct str name)
{
    const struct node *n = node_first(p->facts->status, "items");

    while (n && !(has_text(n, "namespace", p->plan.ns) && has_text(n, "name", name)))
        n = n->next;
    return n;
}

static int check_host_is_certified(const struct planner *p, const struct node *credential,
                                   struct str host, struct err *err)
{
    const struct node *acme = credential ? node_path(credential, "spec.acme") : NULL;
    bool is_covered = true;

    if (credential && !acme)
        is_covered = names_cover(p, status_of(p, p->r->credential), "certificate.names", host);
    else if (node_first(acme, "hosts"))
        is_covered = names_cover(p, acme, "hosts", host);
    if (!is_covered)
        return err_set(err, ERR_INVALID,
                       "the certificate of Credential %.*s is not for %.*s; see weft get "
                       "credentials -n %.*s",
                       STR_ARG(p->r->credential), STR_ARG(host), STR_ARG(p->plan.ns));
    if ((!credential || acme) && str_starts(host, STR("*")) && !is_in_zone(p, host))
        return err_set(
            err, ERR_INVALID,
            "an authority validates the wildcard %.*s only by DNS; add an [acme_dns] "
            "section for its zone to server.ini, or give --credential with a certificate",
            STR_ARG(host));
    return 0;
}

static int check_certificate(const struct planner *p, struct err *err)
{
    static const char *const members[] = {"spec.certificate", "spec.acme"};
    const struct node *credential = NULL;

    if (p->r->credential.n && find_credential(p, p->r->credential, members, &credential, err))
        return -1;
    if (credential && node_get(node_path(credential, "metadata.labels"), STR(SITE_LABEL)))
        return err_set(err, ERR_INVALID,
                       "Credential %.*s belongs to a site and goes with it; leave out --credential",
                       STR_ARG(p->r->credential));
    for (size_t i = 0; i < p->r->host_count; i++) {
        if (check_host_is_certified(p, credential, p->r->hosts[i], err))
            return -1;
    }
    return 0;
}

static int check_access(const struct planner *p, struct err *err)
{
    static const char *const members[] = {"spec.users", "spec.users"};
    struct str rest = p->r->allow, block;
    struct candidates names = {0};
    const struct node *credential;

    while (str_next(&rest, ',', &block)) {
        if (common_check_cidr(block, err))
            return err_wrap(err, "--allow");
    }
    if (p->r->password.n && find_credential(p, p->r->password, members, &credential, err))
        return err_wrap(err, "--password takes what weft credential password has stored");
    if (p->r->login.n == 0)
        return 0;
    for (const struct node *n = node_first(p->facts->sites, "providers"); n; n = n->next) {
        if (str_eq(n->text, p->r->login))
            return 0;
        add_candidate(&names, n->text);
    }
    return err_set(err, ERR_MISSING,
                   "the MeshConfig has no provider %.*s that authorizes; there are: %s",
                   STR_ARG(p->r->login), format_candidates(&names, p->a));
}

static bool is_restricted(const struct site_request *r)
{
    return r->allow.n || r->login.n || r->password.n;
}

static bool shares_gateway(const struct planner *p, const struct node *site)
{
    const struct node *g = node_first(site, "gateways");

    while (g && !is_chosen(p, g))
        g = g->next;
    return g && has_text(site, "namespace", p->plan.ns);
}

/* Refuse a restricted wildcard that covers the host of another site, whichever of them is new. */
static int check_wildcards(const struct planner *p, const struct node *other, struct err *err)
{
    for (const struct node *h = node_first(other, "hosts"); h; h = h->next) {
        for (const struct str *own = p->r->hosts; own < p->r->hosts + p->r->host_count; own++) {
            const bool closes = is_restricted(p->r) && match_host_covers(*own, h->text);

            if (closes || (node_first(other, "restrictions") && match_host_covers(h->text, *own)))
                return err_set(err, ERR_CONFLICT,
                               "the restrictions of %.*s would apply to the site %.*s too; give "
                               "the wildcard a domain of its own, or add --force",
                               STR_ARG(closes ? *own : h->text), STR_ARG(closes ? h->text : *own));
        }
    }
    return 0;
}

static int check_other_sites(const struct planner *p, struct err *err)
{
    for (const struct node *n = node_first(p->facts->sites, "items"); n; n = n->next) {
        if (!p->r->is_forced && !has_text(n, "site", p->plan.label) && shares_gateway(p, n) &&
            check_wildcards(p, n, err))
            return -1;
    }
    return 0;
}

/* ---- the documents ---- */

/* Write a document up to the members of its spec. `suffix` follows the site's name. */
static void begin_document(struct planner *p, const char *version, const char *kind,
                           const char *suffix)
{
    struct json_writer *w = &p->w;

    json_object(w, NULL);
    json_cstr(w, "apiVersion", version);
    json_cstr(w, "kind", kind);
    json_object(w, "metadata");
    json_strf(w, "name", "%.*s%s", STR_ARG(p->plan.name), suffix);
    json_str(w, "namespace", p->plan.ns);
    json_object(w, "labels");
    json_str(w, SITE_LABEL, p->plan.label);
    json_end(w);
    json_object(w, "annotations");
    json_cstr(w, SITE_DIGEST_ANNOTATION, "0");
    if (strcmp(kind, "Gateway") == 0)
        json_cstr(w, GATEWAY_SCOPE_ANNOTATION, GATEWAY_SCOPE_NAMESPACE);
    json_end(w);
    json_end(w);
    json_object(w, "spec");
}

/* Close whatever is open in the document. */
static void end_document(struct planner *p)
{
    while (p->w.depth > 2)
        json_end(&p->w);
}

static void write_credential(struct planner *p)
{
    begin_document(p, "weft/v1", "Credential", "");
    json_object(&p->w, "acme");
    json_str_if(&p->w, "directory", p->r->directory);
    json_str_if(&p->w, "email", p->r->email);
    json_str_if(&p->w, "caCertificates", p->r->authority);
    end_document(p);
}

static void write_server(struct planner *p, bool is_https)
{
    struct json_writer *w = &p->w;

    json_object(w, NULL);
    json_object(w, "port");
    json_int(w, "number", is_https ? 443 : 80);
    json_cstr(w, "name", is_https ? "https" : "http");
    json_cstr(w, "protocol", is_https ? "HTTPS" : "HTTP");
    json_end(w);
    json_strs(w, "hosts", p->r->hosts, p->r->host_count);
    json_object(w, "tls");
    if (is_https) {
        json_cstr(w, "mode", "SIMPLE");
        json_str(w, "credentialName", p->r->credential.n ? p->r->credential : p->plan.name);
    } else {
        json_bool(w, "httpsRedirect", true);
    }
    json_end(w);
    json_end(w);
}

static void write_gateway(struct planner *p)
{
    begin_document(p, "networking.istio.io/v1", "Gateway", "");
    json_node(&p->w, "selector", p->selector);
    json_array(&p->w, "servers");
    write_server(p, true);
    write_server(p, false);
    end_document(p);
}

/* Port 80 serves what came to a trusted proxy by HTTPS. */
static bool serves_port_80(const struct planner *p)
{
    return node_is_true(p->facts->sites, "trustsProxies");
}

static void write_virtual_service(struct planner *p)
{
    struct json_writer *w = &p->w;

    begin_document(p, "networking.istio.io/v1", "VirtualService", "");
    json_strs(w, "hosts", p->r->hosts, p->r->host_count);
    json_strs(w, "gateways", &p->plan.name, 1);
    json_array(w, "http");
    json_object(w, NULL);
    /* The policies must cover every port that serves, even if a proxy is trusted later. */
    if (!serves_port_80(p) && is_restricted(p->r)) {
        json_array(w, "match");
        json_object(w, NULL);
        json_int(w, "port", 443);
        json_end(w);
        json_end(w);
    }
    if (p->r->has_hsts) {
        json_object(w, "headers");
        json_object(w, "response");
        json_object(w, "set");
        json_cstr(w, "strict-transport-security", HSTS);
        json_end(w);
        json_end(w);
        json_end(w);
    }
    if (p->r->body_max)
        json_uint(w, "maxRequestBytes", p->r->body_max);
    json_array(w, "route");
    json_object(w, NULL);
    json_object(w, "destination");
    json_str(w, "host", p->service);
    json_object(w, "port");
    json_raw(w, "number", p->port);
    end_document(p);
}

/* Write the rule for one port. The server name keeps the rule for 443 from closing TLS that the
 * gateway passes through, where hosts are not known. */
static void write_rule(struct planner *p, struct str port, struct str allow)
{
    struct json_writer *w = &p->w;
    const unsigned depth = w->depth;
    struct str block;

    json_object(w, NULL);
    if (str_eq(port, STR("443"))) {
        json_array(w, "when");
        json_object(w, NULL);
        json_cstr(w, "key", "connection.sni");
        json_strs(w, "values", p->r->hosts, p->r->host_count);
        json_end(w);
        json_end(w);
    }
    json_array(w, "to");
    json_object(w, NULL);
    json_object(w, "operation");
    /* An Envoy compares the port in a host too, and a pattern has only one '*'. */
    json_array(w, "hosts");
    for (size_t i = 0; i < p->r->host_count; i++) {
        json_str(w, NULL, p->r->hosts[i]);
        json_strf(w, NULL, "%.*s:%.*s", STR_ARG(p->r->hosts[i]),
                  STR_ARG(str_has(p->r->hosts[i], '*') ? port : STR("*")));
    }
    json_end(w);
    json_strs(w, "ports", &port, 1);
    while (w->depth > depth + 1)
        json_end(w);
    if (allow.n) {
        json_array(w, "from");
        json_object(w, NULL);
        json_object(w, "source");
        json_array(w, "notRemoteIpBlocks");
        while (str_next(&allow, ',', &block))
            json_str(w, NULL, block);
    }
    while (w->depth > depth)
        json_end(w);
}

/* Write a policy that denies all but the addresses `value`, or with `provider_member`, one that
 * asks the provider `value`. An ALLOW policy would close every other site. */
static void write_policy(struct planner *p, const char *suffix, const char *provider_member,
                         struct str value)
{
    struct json_writer *w = &p->w;

    if (value.n == 0)
        return;
    begin_document(p, "security.istio.io/v1", "AuthorizationPolicy", suffix);
    json_object(w, "selector");
    json_node(w, "matchLabels", p->selector);
    json_end(w);
    json_cstr(w, "action", provider_member ? "CUSTOM" : "DENY");
    if (provider_member) {
        json_object(w, "provider");
        json_str(w, provider_member, value);
        json_end(w);
    }
    json_array(w, "rules");
    write_rule(p, STR("443"), provider_member ? STR_NONE : value);
    if (serves_port_80(p))
        write_rule(p, STR("80"), provider_member ? STR_NONE : value);
    end_document(p);
}

/* Hash a value. The order of the members of a map does not count, nor do the two annotations that
 * are set afterwards. */
static void hash_value(const struct node *n, struct arena *a, uint8_t out[HASH_BYTES])
{
    uint8_t sum[HASH_BYTES] = {0}, one[HASH_BYTES];
    size_t index = 0;

    for (const struct node *child = n ? n->first : NULL; child; child = child->next) {
        if (str_eq(child->key, STR(SITE_DIGEST_ANNOTATION)) ||
            str_eq(child->key, STR(OWNER_ANNOTATION)))
            continue;
        hash_value(child, a, one);
        hash_sha256(arena_printf(a, "%zu %.*s %s", n->kind == NODE_LIST ? index++ : 0,
                                 STR_ARG(child->key), str_cstr(arena_hex(a, one, sizeof(one)))),
                    one);
        for (size_t i = 0; i < HASH_BYTES; i++)
            sum[i] ^= one[i];
    }
    hash_sha256(arena_printf(a, "%s %.*s", str_cstr(arena_hex(a, sum, sizeof(sum))),
                             STR_ARG(n ? n->text : STR_NONE)),
                out);
}

static struct str digest_of(const struct node *document, struct arena *a)
{
    static const char *const parts[] = {"metadata.labels", "metadata.annotations", "spec"};
    struct str text = STR("");
    uint8_t hash[HASH_BYTES];

    for (size_t i = 0; i < COUNT(parts); i++) {
        hash_value(node_path(document, parts[i]), a, hash);
        text = arena_printf(a, "%.*s%s", STR_ARG(text), str_cstr(arena_hex(a, hash, sizeof(hash))));
    }
    hash_sha256(text, hash);
    return arena_hex(a, hash, DIGEST_BYTES);
}

static struct node *digest_node(const struct node *document)
{
    return node_get(node_path(document, "metadata.annotations"), STR(SITE_DIGEST_ANNOTATION));
}

/* Check the documents in `text`, and keep them in the form that the server stores. */
static int read_documents(struct planner *p, struct str text, struct err *err)
{
    struct object_list list = {0};
    struct findings f;

    findings_init(&f, p->a);
    if (documents_parse(text, STR("weft publish"), SYNTAX_JSON, p->a, &list, &f)) {
        const struct finding *x = f.first;

        while (x && x->severity != SEVERITY_ERROR)
            x = x->next;
        return err_set(err, ERR_INVALID, "%.*s", STR_ARG(x ? x->detail : STR_NONE));
    }
    p->plan.documents = node_new(p->a, NODE_LIST);
    for (size_t i = 0; i < list.count; i++) {
        struct node *document = encode_object(list.items[i], p->a);

        digest_node(document)->text = digest_of(document, p->a);
        node_append(p->plan.documents, document);
    }
    return 0;
}

static int write_documents(struct planner *p, struct err *err)
{
    struct buf text;
    int rc;

    buf_init(&text, LIMIT_APPLY_BYTES);
    p->w = json_writer(&text);
    json_object(&p->w, NULL);
    json_cstr(&p->w, "apiVersion", "v1");
    json_cstr(&p->w, "kind", "List");
    json_array(&p->w, "items");
    if (p->r->credential.n == 0)
        write_credential(p);
    write_gateway(p);
    write_virtual_service(p);
    write_policy(p, "-allow", NULL, p->r->allow);
    write_policy(p, "-login", "name", p->r->login);
    write_policy(p, "-password", "credentialName", p->r->password);
    json_end(&p->w);
    json_end(&p->w);
    rc = read_documents(p, arena_str(p->a, buf_str(&text)), err);
    buf_done(&text);
    return rc;
}

int site_plan_make(const struct site_request *r, const struct site_facts *facts, struct arena *a,
                   struct site_plan *out, struct err *err)
{
    struct planner p = {.r = r, .facts = facts, .a = a, .plan.label = site_label(r->hosts[0], a)};

    choose_name(&p);
    p.gateways = r->gateways.n ? r->gateways : present_gateways(&p);
    if (choose_gateways(&p, err) || choose_destination(&p, err) || check_hosts(&p, err) ||
        check_certificate(&p, err) || check_access(&p, err) || check_other_sites(&p, err) ||
        write_documents(&p, err))
        return -1;
    *out = p.plan;
    return 0;
}

/* ---- the dry run ---- */

int site_check_rivals(const struct node *dry_run, struct err *err)
{
    for (const struct node *n = node_first(dry_run, "warnings"); n; n = n->next) {
        if (finding_code_is_listed(FIND_GATEWAY_CONFLICT, node_text(n, "code")))
            return err_set(err, ERR_CONFLICT, "%.*s; change or delete that Gateway first",
                           STR_ARG(node_text(n, "detail")));
    }
    return 0;
}

static const struct node *find_stored(const struct node *stored, const struct node *result)
{
    const struct node *n = node_first(stored, "items");

    while (n && !(has_text(n, "kind", node_text(result, "kind")) &&
                  has_text(n, "metadata.namespace", node_text(result, "namespace")) &&
                  has_text(n, "metadata.name", node_text(result, "name"))))
        n = n->next;
    return n;
}

/* Say why a stored document must not be replaced, or return NULL. */
static const char *find_objection(const struct node *document, struct arena *a)
{
    const struct node *owner, *label, *digest;

    if (!document)
        return "exists without the site's label " SITE_LABEL;
    owner = node_get(node_path(document, "metadata.annotations"), STR(OWNER_ANNOTATION));
    label = node_get(node_path(document, "metadata.labels"), STR(SITE_LABEL));
    digest = digest_node(document);
    if (owner && label && !str_eq(owner->text, site_owner(label->text, a)))
        return arena_printf(a, "belongs to the owner %.*s", STR_ARG(owner->text)).p;
    return digest && str_eq(digest->text, digest_of(document, a)) ? NULL : "was edited by hand";
}

struct str site_owner(struct str label, struct arena *a)
{
    return arena_printf(a, "site.%.*s", STR_ARG(label));
}

int site_check_authorship(const struct node *dry_run, const struct node *stored, struct arena *a,
                          struct err *err)
{
    for (const struct node *n = node_first(dry_run, "results"); n; n = n->next) {
        const char *why = has_text(n, "result", STR("created"))
                              ? NULL
                              : find_objection(find_stored(stored, n), a);

        if (why)
            return err_set(err, ERR_CONFLICT,
                           "%.*s %.*s/%.*s %s; go on with weft edit or weft apply, or add --force "
                           "to make the changes above",
                           STR_ARG(node_text(n, "kind")), STR_ARG(node_text(n, "namespace")),
                           STR_ARG(node_text(n, "name")), why);
    }
    return 0;
}
