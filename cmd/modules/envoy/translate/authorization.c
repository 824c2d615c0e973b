/* The rules of policies as those of RBAC filters.
 *
 * Envoy splits a rule into permissions (the request) and principals (the caller), which must
 * both match. Each side gets the whole structure of the rule with its own conditions alone. That
 * means the same, since alternatives (`from`, `to`) never mix the sides.
 *
 * Other spellings of a request count as in proxy/auth/authorize.c; screen.c provides them. */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/snapshot/peer_pattern.h"
#include "proxy/auth/authorize.h"

#define SPIFFE "spiffe://"

/* Field names of one side. */
struct side {
    bool is_principal;
    const char *list, *all_of, *one_of, *negation;
};

static const struct side sides[] = {
    {false, "permissions[]", "and_rules.rules[]", "or_rules.rules[]", "not_rule"},
    {true, "principals[]", "and_ids.ids[]", "or_ids.ids[]", "not_id"},
};

/* ---- one value ---- */

void envoy_subnet(struct msg m, const struct cidr *subnet)
{
    char text[ADDR_TEXT_MAX];

    msg_text(m, "address_prefix",
             arena_str(m.arena, str_from(addr_format_ip(&subnet->base, text))));
    msg_uint(m, "prefix_len", subnet->bits);
}

static void fill_header(struct msg m, struct str name, const struct pattern *p, bool ignores_case)
{
    msg_text(m, "header.name", name);
    if (p->kind == PATTERN_PRESENT)
        msg_bool(m, "header.present_match", true);
    else
        envoy_pattern(msg_at(m, "header.string_match"), p, ignores_case);
}

/* `any`: what a '*' of the pattern stands for. */
static void add_pattern_regex(struct buf *out, const struct pattern *p, const char *any)
{
    if (p->kind == PATTERN_PRESENT || p->kind == PATTERN_SUFFIX)
        buf_adds(out, any);
    if (p->kind != PATTERN_PRESENT)
        envoy_regex(out, p->text, p->kind == PATTERN_GLOB ? any : NULL);
    if (p->kind == PATTERN_PREFIX)
        buf_adds(out, any);
}

/* A part of spiffe://DOMAIN/ns/NAMESPACE/sa/ACCOUNT. */
static void fill_peer(struct msg m, enum attribute a, const struct pattern *p)
{
    struct str account = p->text, ns = STR_NONE;
    struct buf regex;

    buf_init(&regex, SIZE_MAX / 2);
    buf_adds(&regex, SPIFFE);
    if (a == ATTRIBUTE_PEER_PRINCIPAL) {
        add_pattern_regex(&regex, p, ".*");
    } else if (a == ATTRIBUTE_PEER_TRUST_DOMAIN) {
        add_pattern_regex(&regex, p, "[^/]*");
        buf_adds(&regex, "/.*");
    } else if (a == ATTRIBUTE_PEER_NAMESPACE) {
        buf_adds(&regex, "[^/]+/ns/");
        add_pattern_regex(&regex, p, "[^/]*");
        buf_adds(&regex, "/.*");
    } else {
        (void)str_cut(&account, '/', &ns); /* the compiler has completed it */
        buf_adds(&regex, "[^/]+/ns/");
        envoy_regex(&regex, ns, NULL);
        buf_adds(&regex, "/sa/");
        envoy_regex(&regex, account, NULL);
    }
    msg_text(m, "authenticated.principal_name.safe_regex.regex",
             arena_str(m.arena, buf_str(&regex)));
    buf_done(&regex);
}

static void fill_claim(struct msg m, struct str claim, enum pattern_kind kind, struct str text)
{
    struct msg value = msg_new(m.arena);

    envoy_pattern(value, &(struct pattern){.kind = kind, .text = text}, false);
    envoy_claim(msg_at(m, "sourced_metadata.metadata_matcher"), claim, value);
}

/* ISSUER/SUBJECT are two claims. */
static void fill_token_principal(struct msg m, const struct pattern *p)
{
    struct pattern issuer = {.kind = PATTERN_PRESENT}, subject = *p;

    if (str_cut(&subject.text, TOKEN_PRINCIPAL_SEPARATOR, &issuer.text)) {
        issuer.kind = p->kind == PATTERN_SUFFIX ? PATTERN_SUFFIX : PATTERN_EXACT;
        subject.kind = p->kind == PATTERN_PREFIX ? PATTERN_PREFIX : PATTERN_EXACT;
    } else if (p->kind == PATTERN_PREFIX) {
        issuer = *p;
        subject.kind = PATTERN_PRESENT;
    } else if (p->kind == PATTERN_EXACT) {
        msg_bool(m, "not_id.any", true);
        return;
    }
    fill_claim(msg_at(m, "and_ids.ids[]"), STR("iss"), issuer.kind, issuer.text);
    fill_claim(msg_at(m, "and_ids.ids[]"), STR("sub"), subject.kind, subject.text);
}

static bool is_of_principal(enum attribute a)
{
    return attribute_scope(a) == SCOPE_PEER || attribute_scope(a) == SCOPE_TOKEN ||
           a == ATTRIBUTE_DOWNSTREAM_REMOTE_IP || a == ATTRIBUTE_DOWNSTREAM_DIRECT_REMOTE_IP;
}

static bool is_of_partner(const struct listener *l, enum attribute a)
{
    return attribute_scope(a) == SCOPE_PEER && l->tls && l->tls->client != TLS_CLIENT_MESH;
}

/* Returns the ValueMatcher for what screen.c has noted. */
static struct msg match_note(struct msg m, const char *key)
{
    m = msg_at(m, "sourced_metadata.metadata_matcher");
    msg_word(m, "filter", ENVOY_METADATA);
    msg_word(m, "path[].key", key);
    return msg_at(m, "value");
}

static void fill_client_behind_proxy(struct msg m, const struct cidr *subnet)
{
    char bits[1 + 8 * sizeof(subnet->base.ip)] = {(char)('0' + subnet->base.family)};

    for (unsigned i = 0; i < subnet->bits; i++)
        bits[1 + i] = subnet->base.ip[i / 8] & (0x80u >> i % 8) ? '1' : '0';
    msg_text(match_note(m, ENVOY_CLIENT), "string_match.prefix",
             arena_str(m.arena, (struct str){bits, 1u + subnet->bits}));
}

/* At a service, Envoy takes remote_ip from the last entry in the x-forwarded-for of any member. */
static void fill_client_of_service(struct msg m, const struct listener *l,
                                   const struct cidr *subnet)
{
    struct msg named = msg_at(m, "or_ids.ids[].and_ids"),
               direct = msg_at(m, "or_ids.ids[].and_ids");

    msg_bool(match_note(msg_at(named, "ids[].not_id"), ENVOY_UNBELIEVED), "present_match", true);
    envoy_subnet(msg_at(named, "ids[].remote_ip"), subnet);
    msg_bool(match_note(msg_at(direct, "ids[]"), ENVOY_UNBELIEVED), "present_match", true);
    envoy_subnet(msg_at(direct, "ids[].direct_remote_ip"), subnet);
    if (l->trusted_proxy_count == 0)
        return;
    msg_bool(match_note(msg_at(named, "ids[].not_id"), ENVOY_CLIENT), "present_match", true);
    fill_client_behind_proxy(msg_at(m, "or_ids.ids[]"), subnet);
}

/* False: Envoy has nothing for this attribute. */
static bool fill_value(struct msg m, const struct listener *l, const struct condition *c,
                       const struct pattern *p)
{
    enum attribute a = c->attribute.id;

    if (is_of_partner(l, a) && a == ATTRIBUTE_PEER_PRINCIPAL && p->kind == PATTERN_PRESENT)
        msg_text(m, "authenticated.principal_name.safe_regex.regex", STR(".+"));
    else if (attribute_scope(a) == SCOPE_PEER)
        fill_peer(m, a, p);
    else if (a == ATTRIBUTE_TOKEN_PRINCIPAL)
        fill_token_principal(m, p);
    else if (attribute_scope(a) == SCOPE_TOKEN)
        fill_claim(m,
                   a == ATTRIBUTE_TOKEN_AUDIENCES   ? STR("aud")
                   : a == ATTRIBUTE_TOKEN_PRESENTER ? STR("azp")
                                                    : c->attribute.name,
                   p->kind, p->text);
    else if (a == ATTRIBUTE_DOWNSTREAM_REMOTE_IP && l->kind == LISTENER_INBOUND)
        fill_client_of_service(m, l, &p->subnet);
    else if (a == ATTRIBUTE_DOWNSTREAM_REMOTE_IP)
        envoy_subnet(msg_at(m, "remote_ip"), &p->subnet);
    else if (a == ATTRIBUTE_DOWNSTREAM_DIRECT_REMOTE_IP)
        envoy_subnet(msg_at(m, "direct_remote_ip"), &p->subnet);
    else if (a == ATTRIBUTE_DOWNSTREAM_LOCAL_IP)
        envoy_subnet(msg_at(m, "destination_ip"), &p->subnet);
    else if (a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT)
        msg_uint(m, "destination_port", p->port);
    else if (a == ATTRIBUTE_REQUESTED_SERVER_NAME)
        envoy_pattern(msg_at(m, "requested_server_name"), p, false);
    else if (a == ATTRIBUTE_REQUEST_URL_PATH)
        envoy_pattern(msg_at(m, "url_path.path"), p, c->ignores_case);
    else if (a == ATTRIBUTE_REQUEST_HOST || a == ATTRIBUTE_REQUEST_METHOD)
        fill_header(m, a == ATTRIBUTE_REQUEST_HOST ? STR(":authority") : STR(":method"), p,
                    c->ignores_case);
    else if (a == ATTRIBUTE_REQUEST_HEADER)
        fill_header(m, c->attribute.name, p, false);
    else
        return false;
    return true;
}

/* ---- other spellings ---- */

/* The values of a condition that lead to one outcome. */
struct values {
    const struct pattern *items;
    size_t count;
    bool ignores_case;
};

/* Returns the ValueMatcher for a key of our metadata. */
static struct msg match_reading(struct translator *t, struct msg m, struct str key)
{
    m = msg_at(m, "sourced_metadata.metadata_matcher");
    msg_word(m, "filter", ENVOY_METADATA);
    msg_text(m, "path[].key", envoy_reading(t, key));
    return msg_at(m, "value");
}

static void fill_patterns(struct msg value, const struct values *v)
{
    for (size_t i = 0; i < v->count; i++)
        envoy_pattern(msg_at(value, v->count == 1 ? "string_match"
                                                  : "or_match.value_matchers[].string_match"),
                      &v->items[i], v->ignores_case);
}

/* The key of the list of other spellings; empty: the attribute has none. */
static struct str spellings_key(struct arena *a, const struct attribute_ref *attribute)
{
    const bool is_header = attribute->id == ATTRIBUTE_REQUEST_HEADER;
    const struct str name = is_header ? attribute->name : STR_NONE;

    if (attribute->id == ATTRIBUTE_REQUEST_URL_PATH)
        return STR(":path");
    if (attribute->id == ATTRIBUTE_REQUEST_HOST || str_eq(name, STR("host")) ||
        str_eq(name, STR(":authority")))
        return STR(":authority");
    if (attribute->id == ATTRIBUTE_REQUEST_METHOD || str_eq(name, STR(":method")))
        return STR(":method");
    return is_header ? arena_printf(a, ENVOY_FIELD "%.*s", STR_ARG(name)) : STR_NONE;
}

/* Without a number of hops, Envoy does not know the clients of trusted proxies; its remote_ip is
 * the proxy. */
static void fill_proxies(struct msg m, const struct listener *l)
{
    for (size_t i = 0; i < l->trusted_proxy_count; i++)
        envoy_subnet(msg_at(m, "or_ids.ids[].remote_ip"), &l->trusted_proxies[i].subnet);
}

static bool is_behind_proxies(const struct listener *l, const struct condition *c)
{
    return c->attribute.id == ATTRIBUTE_DOWNSTREAM_REMOTE_IP && l->kind == LISTENER_GATEWAY &&
           l->trusted_proxy_count > 0 && l->trusted_hops == 0;
}

/* Each spelling that could lead elsewhere must match too, unless a value names parameters. */
static void fill_permitted_spellings(struct translator *t, struct msg m, const struct values *v,
                                     bool is_allow)
{
    static const char *const bare[] = {ENVOY_PATH_BARE "1", ENVOY_PATH_BARE "2",
                                       ENVOY_PATH_BARE "3"};
    const struct str key = is_allow ? STR(ENVOY_PATH_MOVED) : STR(ENVOY_PATH_RESOLVED);
    struct msg all, either, each;

    msg_bool(match_reading(t, msg_at(m, "or_rules.rules[].not_rule"), key), "present_match", true);
    all = msg_at(m, "or_rules.rules[].and_rules");
    fill_patterns(match_reading(t, msg_at(all, "rules[]"), key), v);
    either = msg_at(all, "rules[].or_rules");
    each = msg_at(either, "rules[].and_rules");
    for (size_t i = 0; i < COUNT(bare); i++)
        fill_patterns(match_reading(t, msg_at(each, "rules[]"), str_from(bare[i])), v);
    for (size_t i = 0; i < v->count; i++) {
        if (str_has(v->items[i].text, ';'))
            envoy_pattern(msg_at(either, "rules[].url_path.path"), &v->items[i], v->ignores_case);
    }
}

/* Newer Envoys let any field of a repeated header match. For an agent, all together must. */
static void fill_permitted_fields(struct translator *t, struct msg m, struct str name,
                                  const struct values *v)
{
    const struct str key = arena_printf(m.arena, ENVOY_JOINED "%.*s", STR_ARG(name));

    (void)envoy_reading(t, arena_printf(m.arena, ENVOY_FIELD "%.*s", STR_ARG(name)));
    msg_bool(match_reading(t, msg_at(m, "or_rules.rules[].not_rule"), key), "present_match", true);
    fill_patterns(match_reading(t, msg_at(m, "or_rules.rules[]"), key), v);
}

/* ---- rules; each function returns false as fill_value does ---- */

static bool fill_one_of(struct msg m, const struct listener *l, const struct side *s,
                        const struct condition *c, const struct values *v)
{
    bool is_known = true;

    for (size_t i = 0; i < v->count; i++)
        is_known &= fill_value(v->count == 1 ? m : msg_at(m, s->one_of), l, c, &v->items[i]);
    return is_known;
}

static bool names_service(enum attribute a, const struct values *v, struct str service)
{
    for (size_t i = 0; i < v->count; i++) {
        if (peer_pattern_has(&v->items[i], a, service))
            return true;
    }
    return false;
}

/* People call as their host. What refuses the host's service refuses them too. */
static void fill_people(struct translator *t, struct msg m, enum attribute a,
                        const struct values *v)
{
    struct str lines = t->in->list_people ? t->in->list_people(t->in->arg) : STR_NONE;

    t->out->lists_people = true;
    for (struct str accounts, service; str_next(&lines, '\n', &accounts);) {
        if (!str_cut(&accounts, ' ', &service) || !names_service(a, v, service))
            continue;
        for (struct str one; str_next(&accounts, ' ', &one);)
            msg_text(m, "or_ids.ids[].authenticated.principal_name.suffix",
                     arena_printf(m.arena, "/sa/%.*s", STR_ARG(one)));
    }
}

/* For values that lead to a refusal: a match in any spelling counts. */
static bool fill_forbidden(struct translator *t, struct msg m, const struct side *s,
                           struct condition c, struct values v)
{
    const struct listener *l = t->listener;
    const struct str key = spellings_key(m.arena, &c.attribute);

    if (c.attribute.id == ATTRIBUTE_REQUEST_URL_PATH)
        c.ignores_case = v.ignores_case = true;
    if (key.n > 0)
        fill_patterns(msg_at(match_reading(t, msg_at(m, s->one_of), key), "list_match.one_of"), &v);
    else if (is_behind_proxies(l, &c))
        fill_proxies(m, l);
    else if (attribute_scope(c.attribute.id) == SCOPE_PEER &&
             c.attribute.id != ATTRIBUTE_PEER_TRUST_DOMAIN)
        fill_people(t, m, c.attribute.id, &v);
    return fill_one_of(m.node->count > 0 ? msg_at(m, s->one_of) : m, l, s, &c, &v);
}

/* For values that let a request pass. The name of a partner never does, because Envoy cannot tell
 * whether it poses as a member (proxy/auth/partner.h). */
static bool fill_permitted(struct translator *t, struct msg m, const struct side *s,
                           const struct condition *c, struct values v, bool is_allow)
{
    const struct listener *l = t->listener;
    const bool is_path = c->attribute.id == ATTRIBUTE_REQUEST_URL_PATH;
    const bool is_header = c->attribute.id == ATTRIBUTE_REQUEST_HEADER;
    bool is_known;

    if (is_of_partner(l, c->attribute.id)) {
        msg_bool(m, "not_id.any", true);
        return true;
    }
    is_known = fill_one_of(
        is_path || is_header || is_behind_proxies(l, c) ? msg_at(m, s->all_of) : m, l, s, c, &v);
    if (is_path)
        fill_permitted_spellings(t, msg_at(m, s->all_of), &v, is_allow);
    else if (is_header)
        fill_permitted_fields(t, msg_at(m, s->all_of), c->attribute.name, &v);
    else if (is_behind_proxies(l, c))
        fill_proxies(msg_at(m, "and_ids.ids[].not_id"), l);
    return is_known;
}

static bool fill_condition(struct translator *t, struct msg m, const struct side *s,
                           const struct condition *c, bool is_allow)
{
    const struct values one_of = {c->one_of, c->one_of_count, c->ignores_case},
                        none_of = {c->none_of, c->none_of_count, c->ignores_case};
    bool is_known = true;
    struct msg part;

    if (one_of.count > 0) {
        part = msg_at(m, s->all_of);
        is_known &= is_allow ? fill_permitted(t, part, s, c, one_of, true)
                             : fill_forbidden(t, part, s, *c, one_of);
    }
    if (none_of.count > 0) {
        part = msg_at(msg_at(m, s->all_of), s->negation);
        is_known &= is_allow ? fill_forbidden(t, part, s, *c, none_of)
                             : fill_permitted(t, part, s, c, none_of, false);
    }
    return is_known;
}

static bool fill_clause(struct translator *t, struct msg m, const struct side *s,
                        const struct clause *clause, bool is_allow)
{
    bool is_known = true;

    for (size_t i = 0; i < clause->count; i++) {
        const struct condition *c = &clause->conditions[i];

        if (is_of_principal(c->attribute.id) == s->is_principal)
            is_known &= fill_condition(t, m, s, c, is_allow);
    }
    if (m.node->count == 0)
        msg_bool(m, "any", true);
    return is_known;
}

static bool fill_side(struct translator *t, struct msg m, const struct side *s,
                      const struct authorization_rule *r, bool is_allow)
{
    bool is_known = true;

    if (r->group_count == 0)
        msg_bool(m, "any", true);
    for (size_t i = 0; i < r->group_count; i++) {
        const struct clause_group *g = &r->groups[i];
        struct msg group = msg_at(m, s->all_of);

        for (size_t k = 0; k < g->count; k++)
            is_known &= fill_clause(t, g->count == 1 ? group : msg_at(group, s->one_of), s,
                                    &g->clauses[k], is_allow);
    }
    return is_known;
}

/* A rule that cannot be translated allows nothing, and denies everything. */
/* Different rules can have one name, such as a site's restriction and its copy for another host. */
static void add_policy(struct msg m, struct map *names, struct str name, struct node *policy)
{
    const struct node *twin = map_get(names, name);

    if (twin && node_eq(twin, policy))
        return;
    if (twin)
        name = arena_printf(m.arena, "%.*s-%zu", STR_ARG(name), names->count);
    map_put(names, name, policy);
    node_set(msg_at(m, "policies").node, name, policy);
}

void envoy_rules(struct translator *t, struct msg m, const struct policy_set *set)
{
    const bool is_allow = set->action == POLICY_ALLOW;
    struct map names = {0};

    for (struct node *n = node_first(m.node, "policies"); n; n = n->next)
        map_put(&names, n->key, n);
    if (m.node->count == 0)
        msg_word(m, "action", is_allow ? "ALLOW" : set->action == POLICY_AUDIT ? "LOG" : "DENY");
    for (size_t i = 0; i < set->rule_count; i++) {
        const struct authorization_rule *r = &set->rules[i];
        struct msg policy = msg_new(m.arena);

        if (!fill_side(t, msg_at(policy, sides[0].list), &sides[0], r, is_allow) ||
            !fill_side(t, msg_at(policy, sides[1].list), &sides[1], r, is_allow)) {
            envoy_problem(t,
                          "AuthorizationPolicy %.*s has a condition that Envoy lacks, so it "
                          "matches %s; remove the condition",
                          STR_ARG(r->name), set->action == POLICY_ALLOW ? "nothing" : "everything");
            if (set->action == POLICY_ALLOW)
                continue;
            policy = msg_new(m.arena);
            msg_bool(policy, "permissions[].any", true);
            msg_bool(policy, "principals[].any", true);
        }
        add_policy(m, &names, r->name, policy.node);
    }
    map_done(&names);
}
