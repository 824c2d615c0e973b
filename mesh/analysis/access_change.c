#include "mesh/analysis/access_change.h"

#include "mesh/analysis/access_parts.h"
#include "mesh/format/json.h"

/* How the documents of a kind are judged. Without a row, every change of them can give access.
 * Fields are paths within the spec, without the indexes of lists, with blanks between them. */
struct access_rule {
    bool may_create, may_delete; /* that gives no access */
    bool has_selected_labels;    /* other documents select it by its labels */
    bool goes_with_site;         /* it concerns only the visitors of the site in its label */
    const char *ignored;         /* fields without a bearing on access */
    const char *named;           /* lists whose items count only if more than a name is left */
    const char *may_shrink;      /* lists of what is admitted */
    const char *may_grow;        /* lists of what is restricted */
    const char *may_vanish;      /* fields whose default admits the least */
    const char *may_fall;        /* numbers */
    bool (*opens)(struct access_versions *v); /* in place of fields_open() */
};

static bool has_field(const char *fields, struct str path)
{
    return fields && str_has_word(str_from(fields), path);
}

static struct str path_of(struct arena *a, struct str parent, const struct node *child)
{
    if (child->key.n == 0 || parent.n == 0)
        return child->key.n ? child->key : parent;
    return arena_printf(a, "%.*s.%.*s", STR_ARG(parent), STR_ARG(child->key));
}

/* Empty a list or map, and return the first of its former children. */
static struct node *take_children(struct node *n)
{
    struct node *first = n->first;

    n->first = n->last = NULL;
    n->count = 0;
    return first;
}

/* ---- comparing by the table ---- */

bool access_is_same(const struct node *a, const struct node *b)
{
    return a && b ? node_eq(a, b) : a == b;
}

const struct node *access_texts(const struct node *list, struct arena *a)
{
    struct node *texts = node_new(a, NODE_LIST);
    struct buf text;

    buf_init(&text, SIZE_MAX);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        buf_clear(&text);
        json_write(n, 0, &text);
        node_append(texts, node_string(a, arena_str(a, buf_str(&text))));
    }
    buf_done(&text);
    return texts;
}

bool access_is_within(struct access_versions *v, const struct node *part, const struct node *whole)
{
    if (!part || !whole)
        return part == whole;
    return rule_cover_each(&v->cover, access_texts(whole, v->arena), access_texts(part, v->arena));
}

/* Remove the ignored fields, and the members that are empty without them. */
static void strip(const struct access_versions *v, /* NOLINT(misc-no-recursion) */
                  struct node *n, struct str path)
{
    const bool has_named = n->kind == NODE_LIST && has_field(v->rule->named, path);

    for (struct node *child = take_children(n), *next; child; child = next) {
        const struct str own = path_of(v->arena, path, child);
        const bool was_empty = child->count == 0;

        next = child->next;
        if (has_field(v->rule->ignored, own))
            continue;
        strip(v, child, own);
        if (n->kind == NODE_LIST ? !has_named || child->count > 1 : was_empty || child->count > 0)
            node_append(n, child);
    }
}

static bool field_opens(struct access_versions *v, const struct node *from, const struct node *to,
                        struct str path);

static bool members_open(struct access_versions *v, /* NOLINT(misc-no-recursion) */
                         const struct node *from, const struct node *to, struct str path)
{
    struct map old = {0};
    const struct map_entry *e;
    bool opens = false;

    for (struct node *n = from->first; n; n = n->next)
        map_put(&old, n->key, n);
    for (const struct node *n = to->first; n && !opens; n = n->next)
        opens = field_opens(v, map_del(&old, n->key), n, path_of(v->arena, path, n));
    for (size_t i = 0; !opens && (e = map_each(&old, &i));)
        opens = field_opens(v, e->value, NULL, path_of(v->arena, path, e->value));
    map_done(&old);
    return opens;
}

static bool items_open(struct access_versions *v, /* NOLINT(misc-no-recursion) */
                       const struct node *from, const struct node *to, struct str path)
{
    bool opens = from->count != to->count;

    if ((has_field(v->rule->may_shrink, path) && access_is_within(v, to, from)) ||
        (has_field(v->rule->may_grow, path) && access_is_within(v, from, to)))
        return false;
    for (const struct node *a = from->first, *b = to->first; a && !opens; a = a->next, b = b->next)
        opens = field_opens(v, a, b, path);
    return opens;
}

static bool field_opens(struct access_versions *v, /* NOLINT(misc-no-recursion) */
                        const struct node *from, const struct node *to, struct str path)
{
    if (!from || !to || from->kind != to->kind)
        return to || !has_field(v->rule->may_vanish, path);
    if (from->kind == NODE_MAP)
        return members_open(v, from, to, path);
    if (from->kind == NODE_LIST)
        return items_open(v, from, to, path);
    if (has_field(v->rule->may_fall, path))
        return str_uint_or_zero(to->text, UINT64_MAX) > str_uint_or_zero(from->text, UINT64_MAX);
    return !node_eq(from, to);
}

static bool fields_open(struct access_versions *v)
{
    if (!v->from || !v->to)
        return v->to ? !v->rule->may_create : !v->rule->may_delete;
    return field_opens(v, v->from, v->to, STR_NONE);
}

static bool is_same_at(const struct access_versions *v, const char *path)
{
    return access_is_same(node_path(v->from, path), node_path(v->to, path));
}

/* ---- labels and annotations ---- */

static bool is_setting(struct str key)
{
    /* policy_opens() judges istio.io/dry-run. */
    static const char harmless[] =
        "weft/owner weft/suppress weft/expected weft/site-digest weft/site-ports "
        "weft/imported-from weft/compression weft/compression-types weft/error-content-type "
        "weft/intercept-errors weft/calls-by-address weft/monitors "
        "galley.istio.io/analyze-suppress istio.io/dry-run";

    return (str_starts(key, STR("weft/")) || str_contains(key, "istio.io/")) &&
           !str_starts(key, STR("weft/error-page-")) && !has_field(harmless, key);
}

static const struct node *settings_of(const struct access_versions *v, const struct node *metadata,
                                      const char *member, bool takes_all)
{
    struct node *settings = node_new(v->arena, NODE_MAP);

    for (const struct node *n = node_first(metadata, member); n; n = n->next) {
        if (takes_all || is_setting(n->key))
            node_set(settings, n->key, node_string(v->arena, n->text));
    }
    return settings;
}

static bool settings_differ(struct access_versions *v)
{
    const bool all = v->rule->has_selected_labels;

    return !node_eq(settings_of(v, v->from_metadata, "labels", all),
                    settings_of(v, v->to_metadata, "labels", all)) ||
           !node_eq(settings_of(v, v->from_metadata, "annotations", false),
                    settings_of(v, v->to_metadata, "annotations", false));
}

/* ---- AuthorizationPolicy ---- */

static bool is_enforced(const struct node *spec, const struct node *metadata)
{
    const struct node *dry_run =
        node_get(node_path(metadata, "annotations"), STR("istio.io/dry-run"));

    return spec && !str_eq(node_text(spec, "action"), STR("AUDIT")) &&
           !(dry_run && dry_run->text.n && str_has(STR("1tT"), dry_run->text.p[0]));
}

static bool allows(const struct node *spec)
{
    const struct str action = node_text(spec, "action");

    return action.n == 0 || str_eq(action, STR("ALLOW"));
}

static bool rules_cover(struct access_versions *v, const struct node *wide,
                        const struct node *narrow)
{
    return !node_first(narrow, "rules") ||
           (node_first(wide, "rules") &&
            rule_cover_each(&v->cover, node_path(wide, "rules"), node_path(narrow, "rules")));
}

static bool policy_opens(struct access_versions *v)
{
    const bool had = is_enforced(v->from, v->from_metadata),
               has = is_enforced(v->to, v->to_metadata);

    if (had && has && is_same_at(v, "action") && is_same_at(v, "provider") &&
        is_same_at(v, "selector") && is_same_at(v, "targetRef") && is_same_at(v, "targetRefs"))
        return allows(v->to) ? !rules_cover(v, v->from, v->to) : !rules_cover(v, v->to, v->from);
    if (has && allows(v->to) && node_first(v->to, "rules") && !access_was_unguarded(v))
        return true;
    if (had && allows(v->from))
        return !access_stays_guarded(v);
    return had && node_first(v->from, "rules") && !access_site_goes(v);
}

/* ---- other kinds ---- */

/* Are all modes of a PeerAuthentication among these? A mode that is not set is inherited. */
static bool has_only_modes(const struct node *spec, const char *modes)
{
    bool has = has_field(modes, node_text(spec, "mtls.mode"));

    for (const struct node *n = node_first(spec, "portLevelMtls"); n && has; n = n->next)
        has = has_field(modes, node_text(n, "mode"));
    return has;
}

static bool peer_policy_opens(struct access_versions *v)
{
    if (access_is_same(v->from, v->to))
        return false;
    if (v->to && !has_only_modes(v->to, "STRICT"))
        return true;
    return v->from && !has_only_modes(v->from, "PERMISSIVE DISABLE") &&
           !(v->to && is_same_at(v, "selector"));
}

/* The visitors of a removed server may reach one for a wildcard, which needs no certificate. */
static bool gateway_opens(struct access_versions *v)
{
    const struct node *had = node_path(v->from, "servers"), *has = node_path(v->to, "servers");

    for (const struct node *n = had ? had->first : NULL; n; n = n->next) {
        if (str_ends(node_text(n, "tls.mode"), STR("MUTUAL")))
            return !access_is_same(had, has) || fields_open(v);
    }
    return fields_open(v);
}

/* Remove the lists and maps that hold no setting of TLS but the mesh's own. Is one left? */
static bool keep_tls(struct node *n) /* NOLINT(misc-no-recursion) */
{
    bool has = false;

    if (has_field("tls tunnel proxyProtocol", n->key))
        return n->count != 1 || !str_eq(node_text(n, "mode"), STR("ISTIO_MUTUAL"));
    for (struct node *child = take_children(n), *next; child; child = next) {
        const bool names = has_field("host name port exportTo workloadSelector", child->key);
        const bool holds = !names && keep_tls(child);

        next = child->next;
        if (names || holds)
            node_append(n, child);
        has = has || holds;
    }
    return has;
}

/* Its TLS settings lend callers a certificate, and decide which servers are trusted. */
static bool destination_rule_opens(struct access_versions *v)
{
    v->from = v->from && keep_tls(v->from) ? v->from : NULL;
    v->to = v->to && keep_tls(v->to) ? v->to : NULL;
    return (v->from || v->to) && fields_open(v);
}

/* With a selector it names ports of workloads, which policies guard. */
static bool service_entry_opens(struct access_versions *v)
{
    if (node_path(v->from, "workloadSelector") && (!v->to || !is_same_at(v, "ports")))
        return true;
    return fields_open(v);
}

static bool credential_opens(struct access_versions *v)
{
    if (!v->to)
        return node_path(v->from, "crl") != NULL;
    /* A list of revoked certificates may be added. */
    if (v->from && !node_path(v->from, "crl") && node_path(v->to, "crl"))
        node_set(v->from, STR("crl"), node_string(v->arena, node_text(v->to, "crl")));
    return fields_open(v);
}

/* A mesh without the document has its defaults. */
static bool mesh_config_opens(struct access_versions *v)
{
    v->from = v->from ? v->from : node_new(v->arena, NODE_MAP);
    v->to = v->to ? v->to : node_new(v->arena, NODE_MAP);
    return fields_open(v) || settings_differ(v);
}

static bool never_opens(struct access_versions *v)
{
    (void)v;
    return false;
}

/* clang-format off */
#define ROUTE_RULE {                                                                               \
    .ignored = "rules.timeouts rules.retry rules.backendRefs.weight rules.filters.requestMirror "  \
               "rules.filters.responseHeaderModifier",                                             \
    .named = "rules.filters", .opens = access_route_opens}

static const struct access_rule rules[KIND_COUNT] = {
    [KIND_AUTHORIZATION_POLICY] = {.opens = policy_opens},
    [KIND_PEER_AUTHENTICATION] = {.opens = peer_policy_opens},
    [KIND_REQUEST_AUTHENTICATION] = {.ignored = "jwtRules.timeout"},
    [KIND_CREDENTIAL] = {
        .ignored = "certificate privateKey acme registry", .may_shrink = "users",
        .opens = credential_opens},
    [KIND_IDENTITY_PROVIDER] = {.may_delete = true, .may_vanish = "hosts operators"},
    [KIND_RATE_LIMIT] = {
        .may_create = true, .goes_with_site = true,
        .ignored = "limits.status limits.responseHeaders",
        .may_grow = "limits", .may_fall = "limits.requests limits.burst"},
    [KIND_SIDECAR] = {.ignored = "inboundConnectionPool ingress.connectionPool"},
    [KIND_GATEWAY] = {
        .may_delete = true, .goes_with_site = true, .ignored = "servers.name servers.port.name",
        .may_shrink = "servers servers.hosts", .opens = gateway_opens},
    [KIND_KUBERNETES_GATEWAY] = {.may_delete = true, .may_shrink = "listeners"},
    [KIND_REFERENCE_GRANT] = {.may_delete = true, .may_shrink = "from to"},
    [KIND_GATEWAY_CLASS] = {.opens = never_opens},
    [KIND_VIRTUAL_SERVICE] = {
        .ignored = "http.timeout http.retries http.fault.delay http.mirror http.mirrors "
                   "http.mirrorPercent http.mirrorPercentage http.headers.response http.match.name "
                   "http.route.weight http.route.destination.subset http.route.headers.response "
                   "tcp.route.weight tcp.route.destination.subset "
                   "tls.route.weight tls.route.destination.subset",
        .goes_with_site = true, .opens = access_virtual_service_opens},
    [KIND_HTTP_ROUTE] = ROUTE_RULE,
    [KIND_GRPC_ROUTE] = ROUTE_RULE,
    [KIND_TLS_ROUTE] = ROUTE_RULE,
    [KIND_TCP_ROUTE] = ROUTE_RULE,
    [KIND_DESTINATION_RULE] = {
        .goes_with_site = true, .may_shrink = "exportTo", .opens = destination_rule_opens},
    [KIND_SERVICE_ENTRY] = {
        .may_delete = true, .ignored = "endpoints.weight endpoints.locality",
        .may_shrink = "hosts addresses ports endpoints exportTo", .opens = service_entry_opens},
    [KIND_WORKLOAD_ENTRY] = {
        .may_delete = true, .has_selected_labels = true, .ignored = "weight locality"},
    [KIND_WORKLOAD_GROUP] = {
        .may_delete = true, .ignored = "probe template.weight template.locality"},
    [KIND_MESH_CONFIG] = {
        .ignored = "connectTimeout tcpKeepalive dnsRefreshRate localityLbSetting h2UpgradePolicy "
                   "defaultHttpRetryPolicy accessLogFile accessLogFormat accessLogEncoding "
                   "enableTracing enablePrometheusMerge defaultProviders defaultConfig.tracing "
                   "defaultConfig.terminationDrainDuration extensionProviders.zipkin "
                   "extensionProviders.opentelemetry extensionProviders.envoyOtelAls "
                   "extensionProviders.envoyFileAccessLog extensionProviders.prometheus",
        .named = "extensionProviders", .may_shrink = "caCertificates",
        .may_vanish = "caCertificates", .opens = mesh_config_opens},
    [KIND_NAMESPACE] = {.has_selected_labels = true, .opens = settings_differ},
    [KIND_SERVICE_ACCOUNT] = {.opens = never_opens},
    [KIND_TELEMETRY] = {.opens = never_opens},
    [KIND_PROXY_CONFIG] = {.opens = never_opens},
};
/* clang-format on */

/* ---- the decision ---- */

static bool read_version(struct access_versions *v, struct str json, const struct node **metadata,
                         struct node **spec)
{
    struct err ignored;
    struct node *root;

    if (json.n == 0)
        return true;
    if (json_read(json, v->arena, &root, &ignored))
        return false;
    *metadata = node_get(root, STR("metadata"));
    *spec = node_get(root, STR("spec"));
    if (!*spec)
        *spec = node_new(v->arena, NODE_MAP);
    if (v->rule->ignored)
        strip(v, *spec, STR_NONE);
    return true;
}

bool access_change_can_open(const struct access_others *others, struct str kind, struct str from,
                            struct str to)
{
    const struct kind *k = kind_find(kind);
    struct arena a;
    struct access_versions v = {
        .others = others, .rule = k ? &rules[k->id] : NULL, .arena = &a, .cover.arena = &a};
    bool opens;

    if (str_eq(from, to))
        return false;
    arena_init(&a);
    opens = !k || !read_version(&v, from, &v.from_metadata, &v.from) ||
            !read_version(&v, to, &v.to_metadata, &v.to) ||
            (v.from && v.to && settings_differ(&v)) ||
            (!(v.rule->goes_with_site && access_site_goes(&v)) &&
             (v.rule->opens ? v.rule->opens : fields_open)(&v));
    rule_cover_done(&v.cover);
    arena_done(&a);
    return opens;
}
