/* The backends and filters of a route's rule, as the fields of a VirtualService's rule. */
#include "cmd/modules/gateway_api/derive/nodes.h"
#include "cmd/modules/gateway_api/derive/parts.h"
#include "mesh/base/bounded.h"

#define NOWHERE        "refused.invalid" /* RFC 2606 keeps this domain free */
#define SMALLEST_SHARE 0.0001            /* percent */
#define MILLISECOND_NS 1000000
#define RETRY_ATTEMPTS 2
#define RETRY_ALWAYS   "connect-failure,refused-stream,reset"

struct str actions_escape(struct arena *a, struct str text, const char *special, char escape)
{
    char *out = arena_alloc(a, 2 * text.n + 1);
    size_t n = 0;

    for (size_t i = 0; i < text.n; i++) {
        if (str_has(str_from(special), text.p[i]))
            NEXT_SLOT(out, n, 2 * text.n) = escape;
        NEXT_SLOT(out, n, 2 * text.n) = text.p[i];
    }
    return (struct str){out, n};
}

struct str actions_stem(struct str path)
{
    while (str_ends(path, STR("/")))
        path.n--;
    return path;
}

static void add_texts(struct arena *a, struct node *to, const char *key, const struct str *texts,
                      size_t count)
{
    struct node *list = count ? derived_list(a, to, key) : NULL;

    for (size_t i = 0; i < count; i++)
        derived_text(a, list, NULL, texts[i]);
}

static void add_duration(struct arena *a, struct node *to, const char *key, int64_t ns)
{
    if (ns > 0)
        derived_text(a, to, key, arena_printf(a, "%lldns", (long long)ns));
}

static void add_share(struct arena *a, struct node *to, int64_t part, int64_t whole)
{
    const double percent = part ? MAX(100.0 * (double)part / (double)whole, SMALLEST_SHARE) : 0;
    struct node *value = node_new(a, NODE_NUMBER);

    value->text = arena_printf(a, "%.4f", percent);
    derived_add(derived_map(a, to, "percentage"), "value", value);
}

/* Return the map of that key, which is added if it is missing. */
static struct node *map_in(struct arena *a, struct node *to, const char *key)
{
    struct node *map = node_get(to, str_from(key));

    return map ? map : derived_map(a, to, key);
}

/* ---- headers ---- */

static void add_values(struct arena *a, struct node *to, const char *key,
                       const struct gwapi_header *headers, size_t count)
{
    struct node *map = count ? derived_map(a, to, key) : NULL;

    for (size_t i = 0; i < count; i++) {
        const struct str name = arena_lower(a, headers[i].name);

        if (!node_get(map, name))
            node_set(map, name, node_string(a, headers[i].value));
    }
}

static void add_edits(struct arena *a, struct node *to, const char *side,
                      const struct gwapi_header_edits *e)
{
    if (!e || e->set_count + e->add_count + e->remove_count == 0)
        return;
    to = derived_map(a, map_in(a, to, "headers"), side);
    add_values(a, to, "set", e->set, e->set_count);
    add_values(a, to, "add", e->add, e->add_count);
    add_texts(a, to, "remove", e->remove, e->remove_count);
}

static void add_headers(struct arena *a, struct node *to, const struct gwapi_filter *filters,
                        size_t count)
{
    for (size_t i = 0; i < count; i++) {
        add_edits(a, to, "request", filters[i].request_headers);
        add_edits(a, to, "response", filters[i].response_headers);
    }
}

/* ---- backends ---- */

static bool is_permitted(const struct translating *t, const struct gwapi_backend *b)
{
    return t->in_mesh || verdict_permits(t->d, t->route, b);
}

/* Append an element with a destination to the list, and return it. */
static struct node *add_destination(struct arena *a, struct node *list, struct str host,
                                    uint32_t port)
{
    struct node *element = derived_map(a, list, NULL), *to = derived_map(a, element, "destination");

    derived_text(a, to, "host", host);
    derived_number(a, derived_map(a, to, "port"), "number", port);
    return element;
}

static struct node *add_backend(const struct translating *t, struct node *list,
                                const struct gwapi_backend *b)
{
    return add_destination(t->a, list, verdict_backend_host(t->d, t->route, b, t->a), b->port);
}

struct weights {
    int64_t served, refused;
};

static struct weights add_backends(const struct translating *t, const struct gwapi_rule *r,
                                   struct node *list)
{
    struct weights sum = {0};

    for (size_t i = 0; i < r->backends_count; i++) {
        const struct gwapi_backend *b = &r->backends[i];
        struct node *element;

        if (b->weight == 0 || !is_permitted(t, b)) {
            sum.refused += b->weight;
            continue;
        }
        sum.served += b->weight;
        element = add_backend(t, list, b);
        if (r->backends_count > 1)
            derived_number(t->a, element, "weight", b->weight);
        add_headers(t->a, element, b->filters, b->filters_count);
    }
    return sum;
}

void actions_add_tcp(const struct translating *t, const struct gwapi_rule *r, struct node *to)
{
    struct node *list = derived_list(t->a, to, "route");
    const struct weights sum = add_backends(t, r, list);

    if (sum.refused > 0 || sum.served == 0)
        derived_number(t->a, add_destination(t->a, list, STR(NOWHERE), 1), "weight", sum.refused);
}

static void add_mirror(const struct translating *t, const struct gwapi_mirror *m, struct node *to)
{
    struct node *list = node_get(to, STR("mirrors")), *element;

    if (!is_permitted(t, &m->backend))
        return;
    element = add_backend(t, list ? list : derived_list(t->a, to, "mirrors"), &m->backend);
    if (m->fraction)
        add_share(t->a, element, m->fraction->numerator, m->fraction->denominator);
    else
        add_share(t->a, element, m->has_percent ? m->percent : 100, 100);
}

/* ---- timeouts and retries ---- */

static void add_timeouts(struct arena *a, const struct gwapi_rule *r, struct node *to)
{
    const int64_t whole_ns = r->timeouts ? r->timeouts->request_ns : 0;
    const int64_t each_ns = r->timeouts ? r->timeouts->backend_request_ns : 0;
    struct node *retries = r->retry ? derived_map(a, to, "retries") : NULL;
    struct str conditions = STR(RETRY_ALWAYS);
    uint32_t attempts = 0;

    if (r->retry) {
        attempts = r->retry->has_attempts ? r->retry->attempts : RETRY_ATTEMPTS;
        derived_number(a, retries, "attempts", attempts);
    }
    add_duration(a, to, "timeout", attempts == 0 && each_ns > 0 ? each_ns : whole_ns);
    if (attempts == 0)
        return;
    add_duration(a, retries, "perTryTimeout", each_ns);
    if (r->retry->backoff_ns != DURATION_UNSET)
        add_duration(a, retries, "backoff", MAX(r->retry->backoff_ns, MILLISECOND_NS));
    for (size_t i = 0; i < r->retry->codes_count; i++)
        conditions = arena_printf(a, "%.*s,%u", STR_ARG(conditions), r->retry->codes[i]);
    derived_text(a, retries, "retryOn", conditions);
}

/* ---- redirects, rewrites and CORS ---- */

/* The prefix "/a" is matched by two rules, which replace all of "/a" and the beginning "/a/". */
static struct str new_prefix(struct arena *a, const struct gwapi_path_edit *e, bool is_exact)
{
    const struct str stem = actions_stem(e->prefix);

    return is_exact && stem.n ? stem : arena_printf(a, "%.*s/", STR_ARG(stem));
}

static void add_redirect(struct arena *a, const struct gwapi_redirect *r, bool is_exact,
                         struct node *to)
{
    to = derived_map(a, to, "redirect");
    derived_number(a, to, "redirectCode", r->status);
    if (r->scheme.n)
        derived_text(a, to, "scheme", r->scheme);
    if (r->hostname.n)
        derived_text(a, to, "authority", r->hostname);
    if (r->port)
        derived_number(a, to, "port", r->port);
    else
        derived_text(a, to, "derivePort",
                     r->scheme.n ? STR("FROM_PROTOCOL_DEFAULT") : STR("FROM_REQUEST_PORT"));
    if (r->path && r->path->type == GWAPI_REPLACE_FULL_PATH)
        derived_text(a, to, "uri", r->path->full_path);
    else if (r->path)
        derived_text(a, to, is_exact ? "uri" : "prefixRewrite", new_prefix(a, r->path, is_exact));
}

static void add_rewrite(struct arena *a, const struct gwapi_rewrite *r, bool is_exact,
                        struct node *to)
{
    if (r->hostname.n)
        derived_text(a, map_in(a, to, "rewrite"), "authority", r->hostname);
    if (!r->path)
        return;
    to = map_in(a, to, "rewrite");
    if (r->path->type == GWAPI_REPLACE_PREFIX) {
        derived_text(a, to, "uri", new_prefix(a, r->path, is_exact));
        return;
    }
    to = derived_map(a, to, "uriRegexRewrite");
    derived_text(a, to, "match", STR("^/.*"));
    derived_text(a, to, "rewrite", actions_escape(a, r->path->full_path, "\\", '\\'));
}

static void add_origin(struct arena *a, struct str origin, struct node *to)
{
    const struct str literal = actions_escape(a, origin, "\\.+?()|[]{}^$", '\\');

    if (str_has(origin, '*'))
        derived_text(a, to, "regex", actions_escape(a, literal, "*", '.'));
    else
        derived_text(a, to, "exact", origin);
}

static void add_cors(struct arena *a, const struct gwapi_cors *c, struct node *to)
{
    struct node *origins;

    to = derived_map(a, to, "corsPolicy");
    origins = derived_list(a, to, "allowOrigins");
    for (size_t i = 0; i < c->allow_origins_count; i++)
        add_origin(a, c->allow_origins[i], derived_map(a, origins, NULL));
    add_texts(a, to, "allowMethods", c->allow_methods, c->allow_methods_count);
    add_texts(a, to, "allowHeaders", c->allow_headers, c->allow_headers_count);
    add_texts(a, to, "exposeHeaders", c->expose_headers, c->expose_headers_count);
    derived_text(a, to, "maxAge", arena_printf(a, "%us", c->max_age_s));
    derived_add(to, "allowCredentials", node_bool(a, c->allow_credentials));
    derived_text(a, to, "unmatchedPreflights", STR("IGNORE"));
}

/* ---- all ---- */

static void add_forwarding(const struct translating *t, const struct gwapi_rule *r, bool is_exact,
                           struct node *to)
{
    /* gRPC clients read 503 as UNAVAILABLE, which the API demands for a GRPCRoute. */
    const int failure = t->route->meta.kind->id == KIND_GRPC_ROUTE ? 503 : 500;
    struct node *list = node_new(t->a, NODE_LIST);
    const struct weights sum = add_backends(t, r, list);

    if (sum.served == 0) {
        derived_number(t->a, derived_map(t->a, to, "directResponse"), "status", failure);
        return;
    }
    derived_add(to, "route", list);
    if (sum.refused > 0) {
        struct node *aborted = derived_map(t->a, derived_map(t->a, to, "fault"), "abort");

        derived_number(t->a, aborted, "httpStatus", failure);
        add_share(t->a, aborted, sum.refused, sum.refused + sum.served);
    }
    add_timeouts(t->a, r, to);
    for (size_t i = 0; i < r->filters_count; i++) {
        if (r->filters[i].mirror)
            add_mirror(t, r->filters[i].mirror, to);
        if (r->filters[i].rewrite)
            add_rewrite(t->a, r->filters[i].rewrite, is_exact, to);
    }
}

void actions_add_http(const struct translating *t, const struct gwapi_rule *r, bool is_exact,
                      struct node *to)
{
    add_headers(t->a, to, r->filters, r->filters_count);
    for (size_t i = 0; i < r->filters_count; i++) {
        if (r->filters[i].cors)
            add_cors(t->a, r->filters[i].cors, to);
        if (r->filters[i].redirect)
            add_redirect(t->a, r->filters[i].redirect, is_exact, to);
    }
    if (!node_get(to, STR("redirect")))
        add_forwarding(t, r, is_exact, to);
}
