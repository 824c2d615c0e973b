/* The Gateway of a site: its hosts, its certificate, and compression. */
#include "cmd/modules/sites/plan/parts.h"

#define COMPRESSION STR("weft/compression")
#define CODINGS     STR("zstd, br, gzip")

static struct node *first_server(const struct planner *p)
{
    return node_first(site_find_spec(p, "Gateway", ""), "servers");
}

/* ---- hosts ---- */

static void add_server(struct planner *p, bool is_https)
{
    struct node *s = tree_add(p->a, site_make_spec(p, "Gateway", ""), "servers");

    tree_set_number(p->a, s, "port.number", is_https ? 443 : 80);
    tree_set(p->a, s, "port.name", is_https ? STR("https") : STR("http"));
    tree_set(p->a, s, "port.protocol", is_https ? STR("HTTPS") : STR("HTTP"));
    tree_add_text(p->a, s, "hosts", p->first_host);
    if (is_https) {
        tree_set(p->a, s, "tls.mode", STR("SIMPLE"));
        tree_set(p->a, s, "tls.credentialName", p->plan.name);
    } else {
        tree_make(p->a, s, "tls.httpsRedirect", NODE_BOOL)->text = STR("true");
    }
}

static struct node *find_host(const struct node *server, struct str host)
{
    struct node *n = node_first(server, "hosts");

    while (n && !str_eq_nocase(site_bare_host(n->text), host))
        n = n->next;
    return n;
}

void site_list_hosts(struct planner *p)
{
    p->hosts = node_new(p->a, NODE_LIST);
    node_append(p->hosts, node_string(p->a, p->first_host));
    for (const struct node *s = first_server(p); s; s = s->next) {
        for (const struct node *n = node_first(s, "hosts"); n; n = n->next) {
            const struct str host = site_bare_host(n->text);

            if (str_starts(node_text(s, "port.protocol"), STR("HTTP")) && str_has(host, '.') &&
                !tree_find_text(p->hosts, host))
                node_append(p->hosts, node_string(p->a, host));
        }
    }
}

static bool port_has_host(const struct planner *p, uint64_t port, struct str host)
{
    const struct node *s = first_server(p);

    while (s && !(node_uint(s, "port.number") == port && find_host(s, host)))
        s = s->next;
    return s != NULL;
}

static void add_host(struct planner *p, struct str host)
{
    for (struct node *s = first_server(p); s; s = s->next) {
        if (find_host(s, p->first_host) && !port_has_host(p, node_uint(s, "port.number"), host))
            tree_add_text(p->a, s, "hosts", host);
    }
    tree_add_text(p->a, site_make_spec(p, "VirtualService", ""), "hosts", host);
}

static int remove_host(struct planner *p, struct str text, struct err *err)
{
    struct str host;

    if (site_read_host(text, p->a, &host, err))
        return -1;
    if (site_names_host(p, host))
        return err_set(err, ERR_INVALID,
                       "%.*s is also named as a host; the first one goes only with --remove",
                       STR_ARG(host));
    if (!tree_has(site_find_spec(p, "VirtualService", ""), "hosts", host) &&
        !tree_has(p->listed, "hosts", host))
        site_warn(p, arena_printf(p->a, "the site has no host %.*s", STR_ARG(host)));
    for (struct node *s = first_server(p); s; s = s->next) {
        tree_remove(find_host(s, host));
        if (!node_first(s, "hosts"))
            tree_remove(s);
    }
    tree_remove(find_host(site_find_spec(p, "VirtualService", ""), host));
    site_remove_policy_host(p, host);
    return 0;
}

/* ---- the certificate ---- */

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
    return tree_has(parent, member, host) ||
           tree_has(parent, member, arena_printf(p->a, "*.%.*s", STR_ARG(domain)));
}

int site_find_credential(const struct planner *p, struct str name, const char *const members[2],
                         const struct node **out, struct err *err)
{
    struct candidates names = {0};

    /* All are listed only for the error. */
    for (int is_all = 0; is_all <= 1; is_all++) {
        const struct node *n =
            p->facts->list(p->facts->arg, "/v1/credentials", p->plan.ns, is_all ? STR_NONE : name);

        for (; n; n = n->next) {
            if (!tree_has(n, "metadata.namespace", p->plan.ns) ||
                !(node_path(n, members[0]) || node_path(n, members[1])))
                continue;
            *out = n;
            if (str_eq(node_text(n, "metadata.name"), name))
                return 0;
            candidates_add(&names, node_text(n, "metadata.name"));
        }
    }
    return err_set(err, ERR_MISSING,
                   "the gateway's namespace %.*s has no Credential %.*s with %s; there are: %s",
                   STR_ARG(p->plan.ns), STR_ARG(name), members[0] + strlen("spec."),
                   candidates_format(&names, p->a));
}

static const struct node *status_of(const struct planner *p, struct str name)
{
    const struct node *n =
        p->facts->list(p->facts->arg, "/v1/credentials/status", p->plan.ns, name);

    while (n && !(tree_has(n, "namespace", p->plan.ns) && tree_has(n, "name", name)))
        n = n->next;
    return n;
}

static int check_host_is_certified(const struct planner *p, const struct node *credential,
                                   struct str host, struct err *err)
{
    const struct node *acme = credential ? node_path(credential, "spec.acme") : NULL;
    const struct str name = node_text(credential, "metadata.name");
    bool is_covered = true;

    if (credential && !acme)
        is_covered = names_cover(p, status_of(p, name), "certificate.names", host);
    else if (node_first(acme, "hosts"))
        is_covered = names_cover(p, acme, "hosts", host);
    if (!is_covered)
        return err_set(err, ERR_INVALID,
                       "the certificate of Credential %.*s is not for %.*s; see weft get "
                       "credentials -n %.*s",
                       STR_ARG(name), STR_ARG(host), STR_ARG(p->plan.ns));
    if ((!credential || acme) && str_starts(host, STR("*")) && !is_in_zone(p, host))
        return err_set(
            err, ERR_INVALID,
            "an authority validates the wildcard %.*s only by DNS; add an [acme_dns] "
            "section for its zone to server.ini, or give --credential with a certificate",
            STR_ARG(host));
    return 0;
}

static struct str credential_name(const struct planner *p)
{
    const struct node *s = first_server(p);

    while (s && !node_path(s, "tls.credentialName"))
        s = s->next;
    return node_text(s, "tls.credentialName");
}

/* Check the hosts that are new to the certificate: with `is_new` all, else those that were
 * added. */
static int check_certificate(const struct planner *p, bool is_new, struct err *err)
{
    static const char *const members[] = {"spec.certificate", "spec.acme"};
    const struct str name = credential_name(p);
    const struct node *own =
        str_eq(name, p->plan.name) ? site_find_spec(p, "Credential", "") : NULL;
    const struct node *credential = own ? own->parent : NULL;

    for (const struct node *h = p->hosts->first; h && name.n; h = h->next) {
        if (!is_new && tree_has(p->listed, "hosts", h->text))
            continue;
        if (!credential && site_find_credential(p, name, members, &credential, err))
            return -1;
        if (!own && node_get(node_path(credential, "metadata.labels"), STR(SITE_LABEL)))
            return err_set(
                err, ERR_INVALID,
                "Credential %.*s belongs to a site and goes with it; leave out --credential",
                STR_ARG(name));
        if (port_has_host(p, 443, h->text) && check_host_is_certified(p, credential, h->text, err))
            return -1;
    }
    return 0;
}

static void use_credential(struct planner *p, struct str name)
{
    const struct str former = credential_name(p);

    for (struct node *s = first_server(p); s; s = s->next) {
        if (former.n && tree_has(s, "tls.credentialName", former))
            tree_set(p->a, s, "tls.credentialName", name);
    }
    if (!str_eq(name, p->plan.name))
        site_drop(p, "Credential", "");
}

static struct str origin_of(struct str url)
{
    struct str rest = str_sub(url, strlen("https://"), url.n), origin = rest;

    (void)str_cut(&rest, '/', &origin); /* it may have no path */
    return origin;
}

/* The certificates that were trusted for one authority say nothing about another. */
static void use_acme(struct planner *p)
{
    struct node *spec = site_make_spec(p, "Credential", ""),
                *acme = tree_make(p->a, spec, "acme", NODE_MAP);
    const struct str directory = site_given(p, SET_ACME_DIRECTORY);

    tree_put(spec, STR("certificate"), NULL);
    tree_put(spec, STR("privateKey"), NULL);
    if (directory.n && !str_eq(origin_of(directory), origin_of(node_text(acme, "directory"))))
        tree_put(acme, STR("caCertificates"), NULL);
    tree_set(p->a, acme, "directory", directory);
    tree_set(p->a, acme, "email", site_given(p, SET_EMAIL));
    tree_set(p->a, acme, "caCertificates", site_given(p, SET_ACME_CA));
    use_credential(p, p->plan.name);
}

static int edit_certificate(struct planner *p, bool is_new, struct err *err)
{
    const bool wants_acme =
        is_new || site_sets(p, SET_NO_CREDENTIAL) || site_sets(p, SET_ACME_DIRECTORY);
    const bool sets_acme = site_sets(p, SET_EMAIL) || site_sets(p, SET_ACME_CA);

    if (site_sets(p, SET_CREDENTIAL))
        use_credential(p, site_given(p, SET_CREDENTIAL));
    else if (wants_acme || (sets_acme && node_path(site_find_spec(p, "Credential", ""), "acme")))
        use_acme(p);
    else if (sets_acme)
        return err_set(
            err, ERR_INVALID,
            "the site uses Credential %.*s; add --no-credential to order its certificate by ACME",
            STR_ARG(credential_name(p)));
    return check_certificate(
        p, wants_acme || site_sets(p, SET_CREDENTIAL) || site_sets(p, SET_GATEWAY), err);
}

/* ---- all ---- */

int site_edit_servers(struct planner *p, struct err *err)
{
    const bool is_new = !first_server(p), lacks_routes = !site_find_spec(p, "VirtualService", "");
    struct node *gateway = site_make_spec(p, "Gateway", ""),
                *routes = site_make_spec(p, "VirtualService", "");
    struct node *annotations = tree_make(p->a, gateway->parent, "metadata.annotations", NODE_MAP);

    if (is_new) {
        tree_set(p->a, annotations, GATEWAY_SCOPE_ANNOTATION, STR(GATEWAY_SCOPE_NAMESPACE));
        tree_put(gateway, STR("selector"), node_copy(p->a, p->selector));
        add_server(p, true);
        add_server(p, false);
    }
    for (struct site_value *v = p->r->first; (v = site_seek(v, SET_HOSTS)); v = v->next)
        add_host(p, v->text);
    if (site_each_value(p, SET_NO_HOST, remove_host, err))
        return -1;
    site_list_hosts(p);
    for (const struct node *h = p->hosts->first; h && lacks_routes; h = h->next) {
        tree_add_text(p->a, routes, "hosts", h->text);
        tree_add_text(p->a, routes, "gateways", p->plan.name);
    }
    if (site_sets(p, SET_NO_COMPRESS))
        tree_put(annotations, COMPRESSION, NULL);
    if (site_sets(p, SET_COMPRESS) && !node_get(annotations, COMPRESSION))
        tree_put(annotations, COMPRESSION, node_string(p->a, CODINGS));
    return edit_certificate(p, is_new, err);
}

void site_show_servers(struct planner *p)
{
    const struct node *gateway = site_find_spec(p, "Gateway", ""),
                      *acme = node_path(site_find_spec(p, "Credential", ""), "acme");

    if (gateway && node_get(node_path(gateway->parent, "metadata.annotations"), COMPRESSION))
        site_show_value(p, SET_COMPRESS, STR_NONE);
    if (!acme || !str_eq(credential_name(p), p->plan.name)) {
        site_show_value(p, SET_CREDENTIAL, credential_name(p));
        return;
    }
    site_show_value(p, SET_EMAIL, node_text(acme, "email"));
    site_show_value(p, SET_ACME_DIRECTORY, node_text(acme, "directory"));
    site_show_value(p, SET_ACME_CA, str_trim(node_text(acme, "caCertificates")));
}
