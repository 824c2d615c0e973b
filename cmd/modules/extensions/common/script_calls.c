#include "cmd/modules/extensions/common/script_calls.h"

#include <ctype.h>

#include "mesh/base/arena.h"
#include "mesh/base/map.h"

const struct str script_methods = STR_INIT(
    "add base64Escape body bodyChunks ciphersuiteId ciphersuiteString clearRouteCache commonName "
    "connection connectionStreamInfo counter dec dnsSansLocalCertificate dnsSansPeerCertificate "
    "downstreamDirectLocalAddress downstreamDirectRemoteAddress downstreamLocalAddress "
    "downstreamRemoteAddress downstreamRequestHeaders downstreamSslConnection "
    "drainConnectionUponCompletion dynamicMetadata dynamicTypedMetadata expirationPeerCertificate "
    "filterContext filterState gauge get getAtIndex getBytes getNumValues headers histogram "
    "httpCall "
    "importPublicKey inc issuerPeerCertificate length log logCritical logDebug logErr logInfo "
    "logTrace "
    "logWarn metadata oidsLocalCertificate oidsPeerCertificate organizationName "
    "parsedSubjectPeerCertificate peerCertificatePresented peerCertificateValidated protocol "
    "recordValue remove replace requestedServerName respond route routeName "
    "serialNumberPeerCertificate "
    "sessionId set setBytes setHttp1ReasonPhrase setUpstreamOverrideHost "
    "sha256PeerCertificateDigest ssl stats streamInfo sub subjectLocalCertificate "
    "subjectPeerCertificate timestamp timestampString tlsVersion trailers uriSanLocalCertificate "
    "uriSanPeerCertificate urlEncodedPemEncodedPeerCertificate "
    "urlEncodedPemEncodedPeerCertificateChain validFromPeerCertificate value verifySignature "
    "virtualClusterName virtualHost");

const struct script_object script_objects[] = {
    {STR_INIT("headers trailers downstreamRequestHeaders"),
     STR_INIT("add get getAtIndex getNumValues remove replace setHttp1ReasonPhrase")},
    {STR_INIT("streamInfo connectionStreamInfo"),
     STR_INIT("downstreamDirectLocalAddress downstreamDirectRemoteAddress downstreamLocalAddress "
              "downstreamRemoteAddress downstreamSslConnection drainConnectionUponCompletion "
              "dynamicMetadata dynamicTypedMetadata filterState protocol requestedServerName "
              "routeName virtualClusterName")},
    {STR_INIT("body"), STR_INIT("getBytes length setBytes")},
    {STR_INIT("connection"), STR_INIT("ssl")},
    {STR_INIT("route virtualHost"), STR_INIT("metadata")},
    {STR_INIT("stats"), STR_INIT("counter gauge histogram")},
    {STR_INIT(""), STR_INIT("")},
};

static const struct str ignored = STR_INIT("setUpstreamOverrideHost setHttp1ReasonPhrase");
/* Metadata and filter state that Istio's own filters set, and weft does not. */
static const struct str absent =
    STR_INIT("envoy.filters.http.rbac envoy.filters.network.rbac envoy.filters.http.ext_authz "
             "istio_authn io.istio.peer_principal io.istio.local_principal");
static const struct str entries = STR_INIT("envoy_on_request envoy_on_response");
static const struct str keywords =
    STR_INIT("and break do else elseif end false for function goto if in local nil not or repeat "
             "return self then true until while");
static const struct str libraries = STR_INIT("string table math bit coroutine os debug");

/* ---- tokens ---- */

/* Return the length of the "[==[ ... ]==]" at the start of `s`, or 0 if there is none. */
static size_t long_bracket_size(struct str s)
{
    size_t open = 1;

    while (open < s.n && s.p[open] == '=')
        open++;
    if (open >= s.n || s.p[0] != '[' || s.p[open] != '[')
        return 0;
    for (size_t i = open + 1, from = 0; i < s.n; i++) {
        if (s.p[i] == ']' && from > 0 && i - from == open)
            return i + 1;
        if (s.p[i] != '=')
            from = s.p[i] == ']' ? i : 0;
    }
    return s.n;
}

/* Return the length of the comment, string, word or other character at the start of `s`. */
static size_t token_size(struct str s)
{
    size_t n = 0;

    if (str_starts(s, STR("--"))) {
        n = long_bracket_size(str_sub(s, 2, s.n));
        if (n > 0)
            return n + 2;
        return str_find(s, STR("\n"), &n) ? n : s.n;
    }
    if (s.p[0] == '"' || s.p[0] == '\'') {
        for (n = 1; n < s.n && s.p[n] != s.p[0];)
            n += s.p[n] == '\\' ? 2 : 1;
        return MIN(n + 1, s.n);
    }
    while (n < s.n && (isalnum((unsigned char)s.p[n]) || s.p[n] == '_'))
        n++;
    if (n == 0)
        n = long_bracket_size(s);
    return MAX(n, 1);
}

/* A token with its neighbours, which are empty at the ends. */
struct cursor {
    struct str rest;
    struct str before, token, next, after_next;
    bool is_in_header; /* between "function" and its parameters */
};

static struct str read_token(struct str *rest)
{
    while (rest->n > 0) {
        /* ".." is an operator and "::" encloses a label; neither takes a member */
        const bool is_pair = str_starts(*rest, STR("..")) || str_starts(*rest, STR("::"));
        const struct str token = str_sub(*rest, 0, is_pair ? 2 : token_size(*rest));

        *rest = str_sub(*rest, token.n, rest->n);
        if (!isspace((unsigned char)token.p[0]) && !str_starts(token, STR("--")))
            return token;
    }
    return STR_NONE;
}

static struct cursor cursor_of(struct str code)
{
    struct cursor c = {.rest = code};

    c.next = read_token(&c.rest);
    c.after_next = read_token(&c.rest);
    return c;
}

static bool advance(struct cursor *c)
{
    c->before = c->token;
    c->token = c->next;
    c->next = c->after_next;
    c->after_next = read_token(&c->rest);
    c->is_in_header =
        (c->is_in_header || str_eq(c->before, STR("function"))) && !str_eq(c->token, STR("("));
    return c->token.n > 0;
}

static bool is_name(struct str token)
{
    return token.n > 0 && (isalpha((unsigned char)token.p[0]) || token.p[0] == '_') &&
           !str_has_word(keywords, token);
}

static bool is_quoted(struct str token)
{
    return token.n >= 2 && (token.p[0] == '"' || token.p[0] == '\'');
}

static struct str unquote(struct str token)
{
    return str_sub(token, 1, token.n - 2);
}

static bool begins_arguments(struct str token)
{
    return is_quoted(token) || str_eq(token, STR("(")) || str_eq(token, STR("{"));
}

/* Is the name called, or is a member of it taken? */
static bool is_used(const struct cursor *c)
{
    return !c->is_in_header && (begins_arguments(c->next) || str_eq(c->next, STR(".")) ||
                                str_eq(c->next, STR(":")) || str_eq(c->next, STR("[")));
}

/* The first argument of the call at the cursor, if all of it is a literal; else empty. */
static struct str literal_argument(struct cursor c)
{
    if (is_quoted(c.next))
        return unquote(c.next);
    return advance(&c) && is_quoted(c.next) && !str_eq(c.after_next, STR("..")) ? unquote(c.next)
                                                                                : STR_NONE;
}

/* ---- constants ---- */

static bool is_assigned(const struct cursor *c)
{
    return is_name(c->token) && str_eq(c->next, STR("=")) && !str_eq(c->after_next, STR("="));
}

/* Map each name that is assigned only once, as in `local NAME = "literal"`, to that literal. Other
 * names that are assigned or declared map to an empty text. */
static void find_constants(struct str code, struct map *out, struct arena *a)
{
    for (struct cursor c = cursor_of(code); advance(&c);) {
        struct str rest = c.rest, *value = map_get(out, c.token), following;

        if (!is_assigned(&c) && !(is_name(c.token) && str_eq(c.before, STR("local"))))
            continue;
        if (value) {
            *value = STR_NONE;
            continue;
        }
        value = ARENA_NEW(a, struct str);
        following = read_token(&rest);
        if (is_assigned(&c) && str_eq(c.before, STR("local")) && is_quoted(c.after_next) &&
            !str_eq(following, STR("..")))
            *value = unquote(c.after_next);
        map_put(out, c.token, value);
    }
}

/* The first argument of the call at the cursor, if it is a literal or a constant; else empty. */
static struct str known_argument(struct cursor c, const struct map *constants)
{
    const struct str literal = literal_argument(c), *value;

    if (literal.n > 0 || !advance(&c) || !str_eq(c.after_next, STR(",")))
        return literal;
    value = map_get(constants, c.next);
    return value ? *value : STR_NONE;
}

void script_review_clusters(struct str code, script_call_fn *report, void *arg)
{
    struct map constants, reported;
    struct arena a;

    arena_init(&a);
    map_init(&constants);
    map_init(&reported);
    find_constants(code, &constants, &a);
    for (struct cursor c = cursor_of(code); advance(&c);) {
        const struct str name =
            str_eq(c.before, STR(":")) && str_eq(c.token, STR("httpCall")) && is_used(&c)
                ? known_argument(c, &constants)
                : STR_NONE;

        if (name.n > 0 && !map_put(&reported, name, &reported))
            report(arg, SCRIPT_CALL_CLUSTER, name);
    }
    map_done(&constants);
    map_done(&reported);
    arena_done(&a);
}

/* ---- calls ---- */

struct review {
    struct script *script;
    struct map defined, reported;
    struct map repeated; /* names that occur more than once */
    script_call_fn *report;
    void *arg;
};

static void report_once(struct review *r, enum script_call kind, struct str name)
{
    if (name.n == 0 || map_get(&r->reported, name))
        return;
    map_put(&r->reported, name, r);
    r->report(r->arg, kind, name);
}

/* In `x:method():other()`, the object that `method` returns must have `other`. */
static void review_chain(struct review *r, struct cursor c)
{
    const struct str method = c.token;
    const struct script_object *o = script_objects;

    while (o->sources.n > 0 && !str_has_word(o->sources, method))
        o++;
    if (o->sources.n == 0 || map_get(&r->defined, method) || !str_eq(c.after_next, STR(")")) ||
        !advance(&c) || !advance(&c) || !str_eq(c.next, STR(":")))
        return;
    if (str_has_word(script_methods, c.after_next) && !str_has_word(o->methods, c.after_next))
        report_once(r, SCRIPT_CALL_UNKNOWN, str_span(method, c.after_next));
}

static void review_method(struct review *r, const struct cursor *c)
{
    if (str_has_word(ignored, c->token))
        report_once(r, SCRIPT_CALL_IGNORED, c->token);
    else if (!map_get(&r->defined, c->token) && !str_has_word(script_methods, c->token) &&
             !script_knows(r->script, STR("string"), c->token))
        report_once(r, SCRIPT_CALL_UNKNOWN, c->token);
    if (str_eq(c->token, STR("get")) && str_has_word(absent, literal_argument(*c)))
        report_once(r, SCRIPT_CALL_ABSENT, literal_argument(*c));
    review_chain(r, *c);
}

/* `x.method()` and `x.method("text")` do not pass the object. A library's function needs none. */
static void review_member(struct review *r, struct cursor c)
{
    const struct str name = c.token;

    if (!str_has_word(script_methods, name) || map_get(&r->defined, name) ||
        !str_eq(c.next, STR("(")) || !(str_eq(c.after_next, STR(")")) || is_quoted(c.after_next)))
        return;
    for (struct str rest = libraries, library; str_next(&rest, ' ', &library);) {
        if (script_knows(r->script, library, name))
            return;
    }
    report_once(r, SCRIPT_CALL_DOTTED, name);
}

/* A function that is misspelt or local is never called by the proxy. */
static void review_entry(struct review *r, const struct cursor *c)
{
    if (!str_starts_nocase(c->token, STR("envoy_on")) || !(c->is_in_header || is_assigned(c)))
        return;
    if (str_has_word(entries, c->token) ? !script_knows(r->script, c->token, STR_NONE)
                                        : !map_get(&r->repeated, c->token))
        report_once(r, SCRIPT_CALL_IDLE, c->token);
}

static void review_global(struct review *r, const struct cursor *c)
{
    bool is_member = str_eq(c->next, STR(".")) && is_name(c->after_next);

    if (str_eq(c->token, STR("require")) && !str_has_word(libraries, literal_argument(*c)))
        report_once(r, SCRIPT_CALL_UNKNOWN, literal_argument(*c));
    if (map_get(&r->defined, c->token))
        return;
    if (!script_knows(r->script, c->token, STR_NONE))
        report_once(r, SCRIPT_CALL_UNKNOWN, c->token);
    else if (is_member && str_has_word(libraries, c->token) &&
             !script_knows(r->script, c->token, c->after_next) &&
             !map_get(&r->defined, c->after_next))
        report_once(r, SCRIPT_CALL_UNKNOWN, str_span(c->token, c->after_next));
}

void script_review_calls(struct script *s, struct str code, script_call_fn *report, void *arg)
{
    struct review r = {.script = s, .report = report, .arg = arg};
    struct map seen;

    map_init(&seen);
    map_init(&r.defined);
    map_init(&r.reported);
    map_init(&r.repeated);
    for (struct cursor c = cursor_of(code); advance(&c);) {
        if (is_name(c.token) && !is_used(&c))
            map_put(&r.defined, c.token, &r);
        if (is_name(c.token) && map_put(&seen, c.token, &r))
            map_put(&r.repeated, c.token, &r);
    }
    for (struct cursor c = cursor_of(code); advance(&c);) {
        if (!is_name(c.token))
            continue;
        if (str_eq(c.token, STR("send_xff")) && str_eq(c.after_next, STR("true")))
            report_once(&r, SCRIPT_CALL_OPTION, c.token);
        else if (!is_used(&c))
            review_entry(&r, &c);
        else if (str_eq(c.before, STR(".")))
            review_member(&r, c);
        else if (str_eq(c.before, STR(":")))
            review_method(&r, &c);
        else
            review_global(&r, &c);
    }
    map_done(&seen);
    map_done(&r.defined);
    map_done(&r.reported);
    map_done(&r.repeated);
    script_review_clusters(code, report, arg);
}
