/* The values of an AuthorizationPolicy's rules, and those that no call can have. Istio accepts
 * them. Here they are unsafe where they would refuse, and warnings elsewhere. */
#include "mesh/kinds/authorization_policy.h"

#include "mesh/kinds/check.h"

#define LOWER_CASE "abcdefghijklmnopqrstuvwxyz"

struct walk {
    authorization_value_fn *visit;
    void *arg;
    bool takes_plain, takes_negated;
};

static void visit_list(const struct walk *w, enum attribute a, const struct node *message,
                       const char *name, const struct str *values, size_t count)
{
    const struct node *list = message ? node_get(message, str_from(name)) : NULL;
    const struct node *n = list && list->kind == NODE_LIST ? list->first : NULL;

    if (!(str_starts(str_from(name), STR("not")) ? w->takes_negated : w->takes_plain))
        return;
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

static void visit_rules(const struct authorization_policy *p, struct walk w)
{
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

void authorization_each_value(const struct authorization_policy *p, authorization_value_fn *visit,
                              void *arg)
{
    visit_rules(p, (struct walk){visit, arg, true, true});
}

bool authorization_refuses_by(const struct object_meta *m, const struct authorization_policy *p,
                              bool is_negated)
{
    return p->action != AUTHZ_AUDIT && !authorization_is_dry_run(&(struct object){.meta = *m}) &&
           (p->action == AUTHZ_ALLOW) == is_negated;
}

void authorization_each_value_that(const struct object_meta *m,
                                   const struct authorization_policy *p, bool refuses,
                                   authorization_value_fn *visit, void *arg)
{
    visit_rules(p, (struct walk){visit, arg, authorization_refuses_by(m, p, false) == refuses,
                                 authorization_refuses_by(m, p, true) == refuses});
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

/* Can an identity of the mesh have this path, or one that begins like it if it ends with a star? */
static bool is_account_path(struct str path)
{
    static const char *const words[] = {"ns", NULL, "sa", NULL};
    struct str part;

    for (size_t i = 0; i < COUNT(words); i++) {
        const bool is_last = !str_cut(&path, '/', &part);

        part = is_last ? path : part;
        if (is_last && str_ends(part, STR("*")))
            return !words[i] || str_starts(str_from(words[i]), str_sub(part, 0, part.n - 1));
        if (part.n == 0 || (words[i] && !str_eq(part, str_from(words[i]))))
            return false;
        if (is_last)
            return i == COUNT(words) - 1;
    }
    return false;
}

bool authorization_is_misshapen(struct str principal, struct str own_domain)
{
    struct str domain;

    return str_cut(&principal, '/', &domain) && str_eq(domain, own_domain) &&
           !is_account_path(principal);
}

static const char *principal_flaw(struct str s)
{
    if (str_starts_nocase(s, STR("spiffe:")))
        return "a principal is written without spiffe://";
    if (!str_has(s, '*') && (!str_has(s, '/') || str_starts(s, STR("ns/")) || s.p[0] == '/'))
        return "a principal is TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT";
    if (star_flaw(s) || name_flaw(s))
        return star_flaw(s) ? star_flaw(s) : name_flaw(s);
    return authorization_is_misshapen(s, STR("cluster.local"))
               ? "a principal is TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT"
               : NULL;
}

/* "/.*" is the prefix of hidden files, and paths such as "/$metadata" and "/a(1)" exist. */
static bool is_regex(struct str s)
{
    return (s.n > 3 && str_ends(s, STR("/.*"))) || str_ends(s, STR(".+")) ||
           (str_ends(s, STR("$")) && !str_ends(s, STR("/$"))) || str_contains(s, "[^") ||
           str_contains(s, "[0-9") || str_contains(s, "[a-z") || str_contains(s, "\\d") ||
           str_contains(s, "\\w") || str_contains(s, "\\.") || (str_has(s, '(') && str_has(s, '|'));
}

/* Does it have a segment such as ":id"? */
static bool has_placeholder(struct str path)
{
    struct str part;

    while (str_next(&path, '/', &part)) {
        if (part.n > 1 && part.p[0] == ':' && str_has(STR(LOWER_CASE), part.p[1]) &&
            !has_any(str_sub(part, 1, part.n), ":.-"))
            return true;
    }
    return false;
}

static const char *path_flaw(struct str s)
{
    if (str_has(s, '\t') || str_contains(s, " /") || str_contains(s, " *") || str_ends(s, STR(" ")))
        return "a path has no space";
    if (has_any(s, "?#"))
        return "paths are compared without the query and the fragment";
    if (is_regex(s))
        return "a path is no regular expression; write /a/* for all below /a";
    if (has_placeholder(s))
        return "write {*} for a segment that varies";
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

#define COMMON_METHODS "GET HEAD POST PUT DELETE CONNECT OPTIONS TRACE PATCH"

/* Those of HTTP and WebDAV, and the extensions in common use. */
static bool is_known_method(struct str s)
{
    struct str name,
        rest = STR(
            COMMON_METHODS
            " QUERY PRI ACL BASELINE-CONTROL BIND "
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

/* An application may have methods of its own, but hardly one that is so like a common one. */
static bool may_be_own_method(struct str s)
{
    struct str name, rest = STR(COMMON_METHODS " ALL ANY");

    while (str_next(&rest, ' ', &name)) {
        const size_t most = name.n > 3 && s.n == name.n ? 2 : 1;

        if (str_distance(s, name, most) <= most)
            return false;
    }
    return !has_any(s, " \t\n,'\"|/*");
}

static const char *method_flaw(struct str s)
{
    if (has_any(s, " \t,'\"|/"))
        return "a method is one word";
    if (has_any(s, LOWER_CASE))
        return "clients send methods in upper case";
    return str_has(s, '*') || is_known_method(s) ? star_flaw(s) : "it is not a known method";
}

/* A star within a header's value may be part of it, as in a media range. */
static const char *header_flaw(struct str s)
{
    if (s.n > 2 && str_starts(s, STR(".*")))
        return "a value is no regular expression";
    return s.n > 2 && s.p[0] == '*' && s.p[1] != '/' && str_ends(s, STR("*")) ? star_flaw(s) : NULL;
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
    if (a == ATTRIBUTE_REQUEST_HEADER || a == ATTRIBUTE_REQUEST_HEADER_ITEMS)
        return header_flaw(value);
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
    if (value.p[0] == '.' || str_has(value, '\\'))
        return "write *.DOMAIN for the hosts of a domain";
    if (a == ATTRIBUTE_REQUESTED_SERVER_NAME && str_has(value, ':'))
        return "a server name has no port";
    return star_flaw(value) ? star_flaw(value) : name_flaw(value);
}

void authorization_check_value(const struct check *c, enum attribute a, struct str value,
                               const struct node *at, bool refuses)
{
    const char *flaw = authorization_value_flaw(a, value);

    /* A path that refuses is also compared after percent-decoding. */
    if (!flaw && !refuses && a == ATTRIBUTE_REQUEST_URL_PATH && str_has(value, ' '))
        flaw = "a path has no space";
    if (!flaw)
        return;
    if (a == ATTRIBUTE_REQUEST_METHOD && !has_any(value, LOWER_CASE) && may_be_own_method(value))
        refuses = false;
    UNSAFE_IF(refuses, c, FIND_NEVER_MATCHES, at, "\"%.*s\" never matches (%s)", STR_ARG(value),
              flaw);
}

static struct str in_upper_case(struct str s, struct arena *a)
{
    char *upper = ARENA_ARRAY(a, s.n + 1, char);

    for (size_t i = 0; i < s.n; i++)
        upper[i] = s.p[i] >= 'a' && s.p[i] <= 'z' ? (char)(s.p[i] - 'a' + 'A') : s.p[i];
    return (struct str){upper, s.n};
}

/* A method that refuses matches in any case. */
static void check_refusing(void *arg, enum attribute a, struct str value, const struct node *at)
{
    const struct check *c = arg;

    authorization_check_value(
        c, a, a == ATTRIBUTE_REQUEST_METHOD ? in_upper_case(value, c->f->arena) : value, at, true);
}

static void check_other(void *arg, enum attribute a, struct str value, const struct node *at)
{
    authorization_check_value(arg, a, value, at, false);
}

static const char *key_flaw(const struct attribute_ref *a, const struct str *values, size_t count)
{
    if (count > 0 && has_any(a->name, "'\""))
        return "the name in the brackets is written without quotes";
    if (a->id != ATTRIBUTE_REQUEST_HEADER)
        return NULL;
    if (count > 0 && has_any(a->name, " \t"))
        return "the name of a header has no space";
    for (size_t i = 0; str_eq(a->name, STR(":path")) && i < count; i++) {
        if (!str_starts(values[i], STR("/")) && !str_starts(values[i], STR("*")))
            return "a path begins with '/'";
    }
    return NULL;
}

static void check_key(const struct check *c, const struct authorization_policy *p,
                      const struct authz_condition *w, bool is_negated)
{
    struct attribute_ref a;
    const char *flaw;

    if (!attribute_find(BY_KEY, w->key, &a))
        return;
    flaw = is_negated ? key_flaw(&a, w->not_values, w->not_values_count)
                      : key_flaw(&a, w->values, w->values_count);
    if (flaw)
        UNSAFE_IF(authorization_refuses_by(c->m, p, is_negated), c, FIND_NEVER_MATCHES,
                  check_member(w->node, "key"), "\"%.*s\" never matches (%s)", STR_ARG(w->key),
                  flaw);
}

void authorization_check_values(const struct check *c, const struct authorization_policy *p)
{
    struct check own = *c;

    authorization_each_value_that(c->m, p, true, check_refusing, &own);
    authorization_each_value_that(c->m, p, false, check_other, &own);
    for (size_t i = 0; i < p->rules_count; i++) {
        for (size_t k = 0; k < p->rules[i].when_count; k++) {
            check_key(c, p, &p->rules[i].when[k], false);
            check_key(c, p, &p->rules[i].when[k], true);
        }
    }
}
