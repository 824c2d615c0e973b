/* Istio's own cases of AuthorizationPolicies, by their meaning: each says what Envoy's filter RBAC
 * is given for some documents. Requests are made of what the rules ask for, and one thing of many
 * is then changed. Both judge them alike.
 *
 * Source:    the corpus, istio/pilot/pkg/security/authz.
 */
#include "test/unit/fixtures/compile_world.h"

#include "mesh/format/yaml.h"
#include "proxy/auth/authorize.h"
#include "proxy/telemetry/attributes.h"
#include "test/corpus.h"

#define FOLDER   "istio/pilot/pkg/security/authz/builder/testdata/"
#define REQUESTS 3000

static uint64_t seed = 0x9e3779b97f4a7c15u;

static size_t below(size_t n)
{
    seed ^= seed << 13;
    seed ^= seed >> 7;
    seed ^= seed << 17;
    return n ? seed % n : 0;
}

/* ---- a request ---- */

enum {
    METHOD,
    HOST,
    PATH,
    SNI,
    HEADER,
    PRINCIPAL,
    ISSUER,
    SUBJECT,
    AUDIENCE,
    PRESENTER,
    NESTED,
    SOURCE,
    REMOTE,
    DESTINATION,
    PORT,
    THINGS
};

static const char *const usual[THINGS] = {[METHOD] = "GET",
                                          [HOST] = "other.test",
                                          [PATH] = "/other",
                                          [SNI] = "",
                                          [HEADER] = "",
                                          [PRINCIPAL] = "cluster.local/ns/other/sa/other",
                                          [ISSUER] = "",
                                          [SUBJECT] = "",
                                          [AUDIENCE] = "",
                                          [PRESENTER] = "",
                                          [NESTED] = "",
                                          [SOURCE] = "203.0.113.1",
                                          [REMOTE] = "203.0.113.2",
                                          [DESTINATION] = "203.0.113.3",
                                          [PORT] = "7"};

struct request {
    struct arena a;
    struct str things[THINGS];
    struct stream stream;
    struct connection_info client;
    struct identity peer;
    struct stream_info info;
    struct token_facts token;
};

static void set_claim(struct request *r, struct node *claims, const char *name, struct str value)
{
    if (value.n > 0)
        node_set(claims, str_from(name), node_string(&r->a, value));
}

static void read_address(struct str text, struct addr *out)
{
    struct str ip = text, before;

    CHECK(addr_parse_ip(str_cut(&ip, '/', &before) ? before : text, out));
}

/* The things, as the proxy has them. */
static void finish(struct request *r)
{
    struct node *claims = node_new(&r->a, NODE_MAP), *inner = node_new(&r->a, NODE_MAP);
    struct str *t = r->things;
    uint64_t port = 0;
    struct err err;

    http_head_init(&r->stream.in_head, &r->a, true);
    r->stream.in_head.method = t[METHOD];
    r->stream.in_head.authority = t[HOST];
    r->stream.in_head.path = t[PATH];
    if (t[HEADER].n > 0)
        http_add(&r->stream.in_head, STR("x-header"), t[HEADER]);
    r->client.sni = t[SNI];
    r->client.is_mutual = t[PRINCIPAL].n > 0;
    if (r->client.is_mutual) {
        r->client.peer_uri = arena_printf(&r->a, "spiffe://%.*s", STR_ARG(t[PRINCIPAL]));
        if (identity_parse(r->client.peer_uri, &r->peer, &err) == 0)
            r->client.peer = &r->peer;
    }
    read_address(t[SOURCE], &r->client.remote);
    read_address(t[REMOTE], &r->info.remote);
    read_address(t[DESTINATION], &r->client.original);
    CHECK(str_uint(t[PORT], 0, UINT16_MAX, &port));
    r->client.original.port = (uint16_t)port;
    set_claim(r, claims, "iss", t[ISSUER]);
    set_claim(r, claims, "sub", t[SUBJECT]);
    set_claim(r, claims, "aud", t[AUDIENCE]);
    set_claim(r, claims, "azp", t[PRESENTER]);
    set_claim(r, inner, "nested2", t[NESTED]);
    node_set(claims, STR("nested1"), inner);
    r->token = (struct token_facts){.issuer = t[ISSUER], .subject = t[SUBJECT], .claims = claims};
    r->info.client = &r->client;
    r->info.arena = &r->a;
    r->info.stream = &r->stream;
    r->info.token = t[ISSUER].n > 0 ? &r->token : NULL;
}

/* ---- requests that a rule may be about ---- */

/* A value that the pattern is for, or nearly. */
static struct str example(struct arena *a, struct str pattern)
{
    struct buf b;
    struct str out;

    buf_init(&b, 4096);
    for (size_t i = 0; i < pattern.n; i++) {
        if (pattern.p[i] == '{' || pattern.p[i] == '}')
            continue;
        if (pattern.p[i] == '*')
            buf_adds(&b, (const char *[]){"x", "some", "a/b"}[below(3)]);
        else
            buf_addc(&b, pattern.p[i]);
    }
    if (below(12) == 0)
        buf_addc(&b, 'x');
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

static void take(struct request *r, int thing, const struct node *values)
{
    struct str v, rest, before;

    if (!values || values->count == 0)
        return;
    v = node_at(values, below(values->count))->text;
    if (thing == SOURCE || thing == REMOTE || thing == DESTINATION || thing == PORT)
        r->things[thing] = v;
    else
        r->things[thing] = example(&r->a, v);
    rest = r->things[thing];
    if (thing == ISSUER && str_cut(&rest, '/', &before)) { /* issuer and subject */
        r->things[ISSUER] = before;
        r->things[SUBJECT] = rest;
    }
}

static void take_namespace(struct request *r, const struct node *values)
{
    if (values && values->count > 0)
        r->things[PRINCIPAL] =
            arena_printf(&r->a, "cluster.local/ns/%.*s/sa/x",
                         STR_ARG(example(&r->a, node_at(values, below(values->count))->text)));
}

static const struct node *any_of(const struct node *rule, const char *list, const char *member)
{
    const struct node *l = node_get(rule, str_from(list));

    return l && l->count ? node_get(node_at(l, below(l->count)), str_from(member)) : NULL;
}

static void take_conditions(struct request *r, const struct node *when)
{
    static const struct {
        const char *key;
        int thing;
    } keys[] = {{"request.headers[X-header]", HEADER},
                {"source.ip", SOURCE},
                {"remote.ip", REMOTE},
                {"source.principal", PRINCIPAL},
                {"request.auth.principal", ISSUER},
                {"request.auth.audiences", AUDIENCE},
                {"request.auth.presenter", PRESENTER},
                {"request.auth.claims[iss]", ISSUER},
                {"request.auth.claims[nested1][nested2]", NESTED},
                {"destination.ip", DESTINATION},
                {"destination.port", PORT},
                {"connection.sni", SNI}};

    for (const struct node *w = when ? when->first : NULL; w; w = w->next) {
        const struct node *values = node_get(w, below(5) ? STR("values") : STR("notValues"));

        for (size_t i = 0; i < COUNT(keys); i++) {
            if (str_eq(node_text(w, "key"), str_from(keys[i].key)))
                take(r, keys[i].thing, values);
        }
        if (str_eq(node_text(w, "key"), STR("source.namespace")))
            take_namespace(r, values);
    }
}

static void make_request(struct request *r, const struct node *rule)
{
    const struct node *source = any_of(rule, "from", "source"),
                      *operation = any_of(rule, "to", "operation");

    memset(r, 0, sizeof(*r));
    arena_init(&r->a);
    for (size_t i = 0; i < THINGS; i++)
        r->things[i] = str_from(usual[i]);
    take_namespace(r, node_get(source, STR("namespaces")));
    take(r, PRINCIPAL, node_get(source, STR("principals")));
    take(r, ISSUER, node_get(source, STR("requestPrincipals")));
    take(r, SOURCE, node_get(source, STR("ipBlocks")));
    take(r, REMOTE, node_get(source, STR("remoteIpBlocks")));
    take(r, METHOD, node_get(operation, STR("methods")));
    take(r, HOST, node_get(operation, STR("hosts")));
    take(r, PATH, node_get(operation, STR("paths")));
    take(r, PORT, node_get(operation, STR("ports")));
    take_conditions(r, node_get(rule, STR("when")));
    if (below(3) == 0) {
        size_t thing = below(THINGS);

        r->things[thing] = str_from(usual[thing]);
    }
    finish(r);
}

/* ---- Envoy's filter ---- */

static bool by_regex(struct str pattern, struct str value)
{
    struct err err;
    struct regex *regex = regex_new(pattern, &err);
    bool is_match;

    CHECK(regex != NULL);
    is_match = regex_match(regex, value) == MATCH_YES;
    regex_free(regex);
    return is_match;
}

static bool is_text(struct request *r, const struct node *m, struct str value)
{
    bool no_case = node_is_true(m, "ignoreCase");

    if (no_case)
        value = arena_lower(&r->a, value);
    for (const struct node *n = m->first; n; n = n->next) {
        struct str want = no_case ? arena_lower(&r->a, n->text) : n->text;

        if (str_eq(n->key, STR("exact")))
            return str_eq(value, want);
        if (str_eq(n->key, STR("prefix")))
            return str_starts(value, want);
        if (str_eq(n->key, STR("suffix")))
            return str_ends(value, want);
        if (str_eq(n->key, STR("safeRegex")))
            return by_regex(node_text(n, "regex"), value);
    }
    fail_msg("a string matcher that the test does not know");
    return false;
}

static bool is_template(struct str template, struct str path)
{
    struct buf b;
    bool is_match;

    buf_init(&b, 4096);
    for (size_t i = 0; i < template.n; i++) {
        bool is_double = i + 1 < template.n && template.p[i] == '*' && template.p[i + 1] == '*';

        if (template.p[i] == '*')
            buf_adds(&b, is_double ? ".*" : "[^/]+");
        else
            buf_addc(&b, template.p[i]);
        i += is_double;
    }
    is_match = by_regex(buf_str(&b), path);
    buf_done(&b);
    return is_match;
}

static bool is_header(struct request *r, const struct node *m)
{
    struct str value = STR_NONE;
    bool is_there =
        http_field_get(&r->stream.in_head, arena_lower(&r->a, node_text(m, "name")), &value);

    if (node_is_true(m, "presentMatch"))
        return is_there;
    return is_there && is_text(r, node_get(m, STR("stringMatch")), value);
}

/* "*" behind other values, here and there: "not *" beside them would leave nothing to test. */
static bool is_any_value(const struct node *n)
{
    bool is_any = true;

    if (str_eq(n->key, STR("presentMatch")))
        return true;
    if (str_eq(n->key, STR("regex")))
        return str_eq(n->text, STR(".+")) || str_eq(n->text, STR(".*/ns/.*/.*"));
    if (str_eq(n->key, STR("exact")) || str_eq(n->key, STR("prefix")) ||
        str_eq(n->key, STR("suffix")) || str_eq(n->key, STR("any")) ||
        str_eq(n->key, STR("destinationPort")) || str_eq(n->key, STR("addressPrefix")) ||
        str_eq(n->key, STR("pathTemplate")))
        return false;
    for (const struct node *c = n->first; c && is_any; c = c->next)
        is_any = is_any_value(c);
    return is_any;
}

static bool is_claim(struct request *r, const struct node *matcher, const struct node *claim)
{
    const struct node *m = matcher->first;

    if (str_eq(m->key, STR("orMatch"))) {
        for (const struct node *n = node_get(m, STR("valueMatchers"))->first; n; n = n->next) {
            if ((n == node_get(m, STR("valueMatchers"))->first || !is_any_value(n)) &&
                is_claim(r, n, claim))
                return true;
        }
        return false;
    }
    if (str_eq(m->key, STR("listMatch"))) /* filters give what is one text as a list, too */
        return is_claim(r, node_get(m, STR("oneOf")), claim);
    return is_text(r, m, claim->text);
}

static bool is_metadata(struct request *r, const struct node *m)
{
    const struct node *claim = r->token.claims;

    for (const struct node *n = node_get(m, STR("path"))->first; n && claim && r->info.token;
         n = n->next) {
        if (!str_eq(node_text(n, "key"), STR("payload")))
            claim = node_get(claim, node_text(n, "key"));
    }
    return r->info.token && claim && is_claim(r, node_get(m, STR("value")), claim);
}

static bool is_in(const struct node *m, const struct addr *at)
{
    struct buf b;
    struct cidr c;

    buf_init(&b, 256);
    buf_printf(&b, "%.*s/%.*s", STR_ARG(node_text(m, "addressPrefix")),
               STR_ARG(node_text(m, "prefixLen").n ? node_text(m, "prefixLen") : STR("0")));
    CHECK(cidr_parse(buf_str(&b), &c));
    buf_done(&b);
    return cidr_has(&c, at);
}

/* What weft refuses: metadata of Envoy's own filters. */
static bool is_foreign(const struct node *n)
{
    const struct node *inner = node_get(n, STR("notRule"));

    return str_starts(node_text(inner ? inner : n, "metadata.filter"), STR("envoy.filters.a"));
}

/* A permission or a principal: a map of one member. */
static bool applies(struct request *r, const struct node *one)
{
    const struct node *m = one->first;
    bool is_and = str_eq(m->key, STR("andRules")) || str_eq(m->key, STR("andIds"));
    uint64_t port;

    if (is_and || str_eq(m->key, STR("orRules")) || str_eq(m->key, STR("orIds"))) {
        for (const struct node *n = m->first->first; n; n = n->next) {
            if (!is_foreign(n) && (is_and || n == m->first->first || !is_any_value(n)) &&
                applies(r, n) != is_and)
                return !is_and;
        }
        return is_and;
    }
    if (str_eq(m->key, STR("any")))
        return true;
    if (str_eq(m->key, STR("notRule")) || str_eq(m->key, STR("notId")))
        return !applies(r, m);
    if (str_eq(m->key, STR("header")))
        return is_header(r, m);
    if (str_eq(m->key, STR("urlPath")))
        return is_text(r, node_get(m, STR("path")), r->things[PATH]);
    if (str_eq(m->key, STR("uriTemplate")))
        return is_template(node_text(m, "typedConfig.pathTemplate"), r->things[PATH]);
    if (str_eq(m->key, STR("destinationPort")))
        return str_uint(m->text, 0, UINT16_MAX, &port) && port == r->client.original.port;
    if (str_eq(m->key, STR("destinationIp")))
        return is_in(m, &r->client.original);
    if (str_eq(m->key, STR("directRemoteIp")))
        return is_in(m, &r->client.remote);
    if (str_eq(m->key, STR("remoteIp")))
        return is_in(m, &r->info.remote);
    if (str_eq(m->key, STR("requestedServerName")))
        return is_text(r, m, r->things[SNI]);
    if (str_eq(m->key, STR("metadata")))
        return is_metadata(r, m);
    if (str_eq(m->key, STR("authenticated")))
        return r->client.is_mutual &&
               (!node_get(m, STR("principalName")) ||
                is_text(r, node_get(m, STR("principalName")), r->client.peer_uri));
    fail_msg("a matcher that the test does not know: %.*s", STR_ARG(m->key));
    return false;
}

static bool any_applies(struct request *r, const struct node *list)
{
    for (const struct node *n = list->first; n; n = n->next) {
        if (applies(r, n))
            return true;
    }
    return false;
}

static bool envoy_matches(struct request *r, const struct node *rules)
{
    const struct node *policies = node_get(rules, STR("policies"));

    for (const struct node *p = policies ? policies->first : NULL; p; p = p->next) {
        if (any_applies(r, node_get(p, STR("permissions"))) &&
            any_applies(r, node_get(p, STR("principals"))))
            return true;
    }
    return false;
}

/* ---- one case ---- */

/* Names in the cases hold indexes, "rule[0]-to[0]", which no name in a mesh can: "rule0-to0". */
static char *read_case(const char *name, const char *ending)
{
    char path[256], *text, *to, before = 0;
    bool is_index = false;

    snprintf(path, sizeof(path), FOLDER "%s%s%s", strncmp(name, "tcp/", 4) == 0 ? "" : "http/",
             name, ending);
    text = to = corpus_file(path);
    for (const char *p = text; p && *p; p++) {
        bool is_escape = p[0] == '\\' && (p[1] == '[' || p[1] == ']');

        if (p[0] == '[' && before >= 'a' && before <= 'z' && p[1] >= '0' && p[1] <= '9')
            is_index = true;
        else if (p[0] == ']' && is_index)
            is_index = false;
        else if (!is_escape)
            *to++ = *p;
        before = is_escape ? before : *p;
    }
    if (text)
        *to = '\0';
    return text;
}

static const struct policy_set *find_set(const struct listener *l, struct str action,
                                         bool is_dry_run, bool is_tcp)
{
    enum policy_action want = str_eq(action, STR("DENY"))  ? POLICY_DENY
                              : str_eq(action, STR("LOG")) ? POLICY_AUDIT
                                                           : POLICY_ALLOW;

    for (size_t i = 0; i < l->policy_count; i++) {
        if (l->policies[i].action == want && l->policies[i].is_dry_run == is_dry_run &&
            l->policies[i].is_tcp == is_tcp)
            return &l->policies[i];
    }
    return NULL;
}

static void compare(struct world *w, const char *name, const struct node *rules, bool is_dry_run,
                    bool is_tcp, size_t seen[2])
{
    const struct policy_set *set =
        rules ? find_set(snapshot_inbound(w->s, 80), node_text(rules, "action"), is_dry_run, is_tcp)
              : NULL;

    if (!rules)
        return;
    if (!set)
        fail_msg("%s: there is no set of these rules", name);
    for (size_t i = 0; i < REQUESTS; i++) {
        const struct object *o = w->c.objects[below(w->c.object_count)];
        const struct node *list = node_path(o->node, "spec.rules");
        struct request r;
        bool want, got;

        make_request(&r, list && list->count ? node_at(list, below(list->count)) : NULL);
        r.info.stream = is_tcp ? NULL : &r.stream;
        r.info.token = is_tcp ? NULL : r.info.token;
        want = envoy_matches(&r, rules);
        got = authorize_find(set, &r.info) != NULL;
        seen[want]++;
        if (want != got) {
            print_message("%s: Envoy %s\n", name,
                          want ? "applies a rule, weft does not" : "applies no rule, weft does");
            for (size_t k = 0; k < THINGS; k++)
                print_message("  %zu %.*s\n", k, STR_ARG(r.things[k]));
            fail();
        }
        arena_done(&r.a);
    }
}

static const struct {
    const char *name, *endings[2], *domain, *aliases;
    bool meets_both; /* some requests apply to a rule, some do not */
} cases[] = {
    {"allow-empty-rule", {"-out.yaml"}, "cluster.local", "", false},
    {"allow-full-rule", {"-out.yaml"}, "cluster.local", "", false},
    {"allow-nil-rule", {"-out.yaml"}, "cluster.local", "", false},
    {"allow-path", {"-out.yaml"}, "cluster.local", "", true},
    {"audit-full-rule", {"-out.yaml"}, "cluster.local", "", false},
    {"deny-and-allow", {"-out1.yaml", "-out2.yaml"}, "cluster.local", "", true},
    {"deny-empty-rule", {"-out.yaml"}, "cluster.local", "", false},
    {"dry-run-allow-and-deny", {"-out1.yaml", "-out2.yaml"}, "cluster.local", "", true},
    {"dry-run-allow", {"-out.yaml"}, "cluster.local", "", true},
    {"dry-run-mix", {"-out.yaml"}, "cluster.local", "", true},
    {"multiple-policies", {"-out.yaml"}, "cluster.local", "", true},
    {"single-policy", {"-out.yaml"}, "cluster.local", "", false},
    {"simple-policy-td-aliases", {"-out.yaml"}, "td1", "cluster.local", true},
    {"simple-policy-multiple-td-aliases", {"-out.yaml"}, "td1", "cluster.local, some-td", true},
    {"simple-policy-principal-with-wildcard", {"-out.yaml"}, "td1", "foobar", false},
    {"tcp/allow-both-http-tcp", {"-out.yaml"}, "cluster.local", "", true},
    {"tcp/allow-only-http", {"-out.yaml"}, "cluster.local", "", false},
    {"tcp/audit-both-http-tcp", {"-out.yaml"}, "cluster.local", "", false},
    {"tcp/deny-both-http-tcp", {"-out.yaml"}, "cluster.local", "", false},
    {"tcp/dry-run-mix", {"-out.yaml"}, "cluster.local", "", false},
    {"td-aliases-source-principal", {"-out.yaml"}, "new-td", "old-td, some-trustdomain", false},
};

/* "*" goes where other values stand before it, and so does the key that weft refuses, the last one
 * of its rule. */
static void trim(char *text)
{
    char *at;

    while ((at = strstr(text, ", \"*\"")))
        memmove(at, at + 5, strlen(at + 5) + 1);
    at = strstr(text, "- key: \"experimental");

    if (at) {
        while (at > text && at[-1] != '\n')
            at--;
        *at = '\0';
    }
}

TEST(envoy_and_weft_reach_the_same_verdict)
{
    for (size_t i = 0; i < COUNT(cases); i++) {
        char *documents = read_case(cases[i].name, "-in.yaml");
        bool is_tcp = strncmp(cases[i].name, "tcp/", 4) == 0;
        size_t seen[2] = {0};
        struct world w;

        if (!documents)
            return;
        trim(documents);
        world_init(&w);
        w.c.trust_domain = str_from(cases[i].domain);
        world_local(&w, "foo", "httpbin", 80, "", "app=httpbin,version=v1");
        world_apply(&w, documents);
        if (cases[i].aliases[0])
            world_apply(&w, arena_printf(&w.arena,
                                         "apiVersion: mesh.istio.io/v1alpha1\nkind: "
                                         "MeshConfig\nmetadata: {name: default, namespace: "
                                         "istio-system}\nspec: {trustDomainAliases: [%s]}\n",
                                         cases[i].aliases)
                                .p);
        world_compile(&w);
        for (size_t k = 0; k < 2 && cases[i].endings[k]; k++) {
            char *text = read_case(cases[i].name, cases[i].endings[k]);
            struct node_document *d = NULL;

            CHECK_INT(yaml_parse(str_from(text), STR("out"), &w.arena, &d, &w.f), 0);
            compare(&w, cases[i].name, node_path(d->root, "typedConfig.rules"), false, is_tcp,
                    seen);
            compare(&w, cases[i].name, node_path(d->root, "typedConfig.shadowRules"), true, is_tcp,
                    seen);
            mem_free(text);
        }
        if (cases[i].meets_both && (seen[0] < 10 || seen[1] < 10))
            fail_msg("%s: %zu requests meet a rule, %zu meet none", cases[i].name, seen[1],
                     seen[0]);
        world_done(&w);
        mem_free(documents);
    }
}
