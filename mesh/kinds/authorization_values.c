/* The values of an AuthorizationPolicy's rules, and those that no call can have. Istio accepts
 * them, so they are warnings; in a DENY rule, such a value leaves open what it was to close. */
#include "mesh/kinds/authorization_policy.h"

#include "mesh/kinds/check.h"

struct walk {
    authorization_value_fn *visit;
    void *arg;
};

static void visit_list(const struct walk *w, enum attribute a, const struct node *message,
                       const char *name, const struct str *values, size_t count)
{
    const struct node *list = message ? node_get(message, str_from(name)) : NULL;
    const struct node *n = list && list->kind == NODE_LIST ? list->first : NULL;

    for (size_t i = 0; i < count; i++, n = n ? n->next : NULL)
        w->visit(w->arg, a, values[i], n ? n : message);
}

#define VISIT(w, a, from, name, member)                                                            \
    visit_list(w, a, (from)->node, name, (from)->member, (from)->member##_count)

static void visit_source(const struct walk *w, const struct authz_source *s)
{
    VISIT(w, ATTRIBUTE_PEER_PRINCIPAL, s, "principals", principals);
    VISIT(w, ATTRIBUTE_PEER_PRINCIPAL, s, "notPrincipals", not_principals);
    VISIT(w, ATTRIBUTE_TOKEN_PRINCIPAL, s, "requestPrincipals", request_principals);
    VISIT(w, ATTRIBUTE_TOKEN_PRINCIPAL, s, "notRequestPrincipals", not_request_principals);
    VISIT(w, ATTRIBUTE_PEER_NAMESPACE, s, "namespaces", namespaces);
    VISIT(w, ATTRIBUTE_PEER_NAMESPACE, s, "notNamespaces", not_namespaces);
    VISIT(w, ATTRIBUTE_PEER_ACCOUNT, s, "serviceAccounts", service_accounts);
    VISIT(w, ATTRIBUTE_PEER_ACCOUNT, s, "notServiceAccounts", not_service_accounts);
    VISIT(w, ATTRIBUTE_PEER_TRUST_DOMAIN, s, "trustDomains", trust_domains);
    VISIT(w, ATTRIBUTE_PEER_TRUST_DOMAIN, s, "notTrustDomains", not_trust_domains);
}

static void visit_operation(const struct walk *w, const struct authz_operation *o)
{
    VISIT(w, ATTRIBUTE_REQUEST_HOST, o, "hosts", hosts);
    VISIT(w, ATTRIBUTE_REQUEST_HOST, o, "notHosts", not_hosts);
    VISIT(w, ATTRIBUTE_DOWNSTREAM_LOCAL_PORT, o, "ports", ports);
    VISIT(w, ATTRIBUTE_DOWNSTREAM_LOCAL_PORT, o, "notPorts", not_ports);
    VISIT(w, ATTRIBUTE_REQUEST_METHOD, o, "methods", methods);
    VISIT(w, ATTRIBUTE_REQUEST_METHOD, o, "notMethods", not_methods);
    VISIT(w, ATTRIBUTE_REQUEST_URL_PATH, o, "paths", paths);
    VISIT(w, ATTRIBUTE_REQUEST_URL_PATH, o, "notPaths", not_paths);
}

void authorization_each_value(const struct authorization_policy *p, authorization_value_fn *visit,
                              void *arg)
{
    const struct walk w = {visit, arg};
    struct attribute_ref a;

    for (size_t i = 0; i < p->rules_count; i++) {
        const struct authz_rule *r = &p->rules[i];

        for (size_t k = 0; k < r->from_count; k++)
            visit_source(&w, &r->from[k].source);
        for (size_t k = 0; k < r->to_count; k++)
            visit_operation(&w, &r->to[k].operation);
        for (size_t k = 0; k < r->when_count; k++) {
            if (!attribute_find(BY_KEY, r->when[k].key, &a) || attribute_kind(a.id) == VALUE_IP)
                continue;
            VISIT(&w, a.id, &r->when[k], "values", values);
            VISIT(&w, a.id, &r->when[k], "notValues", not_values);
        }
    }
}

/* ---- flaws ---- */

static bool has_any(struct str s, const char *characters)
{
    for (size_t i = 0; i < s.n; i++) {
        if (str_has(str_from(characters), s.p[i]))
            return true;
    }
    return false;
}

/* Only one star is a wildcard: the first character, or else the last. */
static const char *star_flaw(struct str s)
{
    struct str literal = str_starts(s, STR("*")) ? str_sub(s, 1, s.n) : str_sub(s, 0, s.n - 1);

    return str_has(literal, '*') ? "'*' is a wildcard only once, at the beginning or the end"
                                 : NULL;
}

static const char *name_flaw(struct str s)
{
    return has_any(s, " \t,'\"") ? "a name has no space, comma or quote" : NULL;
}

static const char *principal_flaw(struct str s)
{
    if (str_starts_nocase(s, STR("spiffe:")))
        return "a principal is written without spiffe://";
    if (!str_has(s, '*') && (!str_has(s, '/') || str_starts(s, STR("ns/")) || s.p[0] == '/'))
        return "a principal is TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT";
    return star_flaw(s) ? star_flaw(s) : name_flaw(s);
}

static const char *path_flaw(struct str s)
{
    if (has_any(s, " \t"))
        return "a path has no space";
    if (has_any(s, "?#"))
        return "paths are compared without the query and the fragment";
    if (str_contains(s, "{*}") || str_contains(s, "{**}"))
        return NULL;
    if (s.p[0] != '/' && s.p[0] != '*')
        return "a path begins with '/'";
    if (str_ends(s, STR(",")) || str_contains(s, ",/"))
        return "each path is an element of the list";
    /* A message, not JSON output */
    return star_flaw(s) ? "'*' is a wildcard only once, at the beginning or the end; "
                          "write {*} for a segment and {**} for several"
                        : NULL;
}

/* Those of HTTP and WebDAV, and the extensions in common use. */
static bool is_known_method(struct str s)
{
    struct str name,
        rest = STR(
            "GET HEAD POST PUT DELETE CONNECT OPTIONS TRACE PATCH QUERY PRI ACL BASELINE-CONTROL "
            "BIND "
            "CHECKIN CHECKOUT COPY LABEL LINK LOCK MERGE MKACTIVITY MKCALENDAR MKCOL MKREDIRECTREF "
            "MKWORKSPACE MOVE ORDERPATCH PROPFIND PROPPATCH REBIND REPORT SEARCH UNBIND UNCHECKOUT "
            "UNLINK UNLOCK UPDATE UPDATEREDIRECTREF VERSION-CONTROL BAN DEBUG LIST M-SEARCH NOTIFY "
            "PURGE SOURCE SUBSCRIBE TRACK UNSUBSCRIBE");

    while (str_next(&rest, ' ', &name)) {
        if (str_eq(name, s))
            return true;
    }
    return false;
}

static const char *method_flaw(struct str s)
{
    if (has_any(s, " \t,'\"|/"))
        return "a method is one word";
    if (has_any(s, "abcdefghijklmnopqrstuvwxyz"))
        return "clients send methods in upper case";
    return str_has(s, '*') || is_known_method(s) ? star_flaw(s) : "it is not a known method";
}

const char *authorization_value_flaw(enum attribute a, struct str value)
{
    if (value.n == 0)
        return NULL;
    if (str_has(value, '\n'))
        return "it has a line break; in INI, repeat the key for each value";
    if (a == ATTRIBUTE_PEER_PRINCIPAL)
        return principal_flaw(value);
    if (a == ATTRIBUTE_REQUEST_URL_PATH)
        return path_flaw(value);
    if (a == ATTRIBUTE_REQUEST_METHOD)
        return method_flaw(value);
    if (a == ATTRIBUTE_PEER_NAMESPACE)
        return has_any(value, "/.ABCDEFGHIJKLMNOPQRSTUVWXYZ")
                   ? "a namespace is one word in lower case"
                   : name_flaw(value);
    if (a == ATTRIBUTE_PEER_ACCOUNT || a == ATTRIBUTE_PEER_TRUST_DOMAIN)
        return name_flaw(value);
    if (a == ATTRIBUTE_TOKEN_PRINCIPAL)
        return has_any(value, "/*") ? star_flaw(value) : "a request principal is ISSUER/SUBJECT";
    if (a != ATTRIBUTE_REQUEST_HOST && a != ATTRIBUTE_REQUESTED_SERVER_NAME)
        return NULL;
    if (str_has(value, '/'))
        return "a host is written without a scheme or a path";
    return star_flaw(value) ? star_flaw(value) : name_flaw(value);
}

static void warn_of_flaw(void *arg, enum attribute a, struct str value, const struct node *at)
{
    const struct check *c = arg;
    const char *flaw = authorization_value_flaw(a, value);

    if (flaw)
        WARN_AS(c, FIND_NEVER_MATCHES, at, "\"%.*s\" never matches (%s)", STR_ARG(value), flaw);
}

void authorization_check_values(const struct check *c, const struct authorization_policy *p)
{
    struct check own = *c;

    authorization_each_value(p, warn_of_flaw, &own);
}
