#include "proxy/http/route.h"

#include "mesh/base/ascii.h"
#include "mesh/base/text.h"
#include "mesh/base/uninitialized.h"
#include "proxy/auth/variants.h"
#include "proxy/telemetry/attributes.h"
#include "proxy/wire/grpc_status.h"

#define ALL_PPM 1000000u

/* ---- HTTP ---- */

/* A header that came several times, as one list. */
struct joined {
    struct joined *next;
    struct str name, value;
};

/* A request under judgement. */
struct matching {
    const struct http_head *h;
    const struct stream_info *s; /* NULL: nothing is known of who calls */
    struct joined *joined;       /* each is made once, however many routes ask for it */
    const struct variant *paths; /* likewise, if `has_paths` */
    bool has_paths;
    struct str path; /* without the query */
    const struct route *routes;
    enum match_result result; /* of the first route so far that does not give MATCH_NO */
};

static struct str join(struct matching *q, struct str name)
{
    struct joined *j = q->joined;

    while (j && !str_eq(j->name, name))
        j = j->next;
    if (!j) {
        j = ARENA_NEW(q->h->arena, struct joined);
        *j = (struct joined){q->joined, name, http_list(q->h, name, true, q->h->arena)};
        q->joined = j;
    }
    return j->value;
}

/* All of its values count, so that nobody gets past a rule by their order. */
static bool get_whole(struct matching *q, struct str name, struct str *value)
{
    if (!http_field_get(q->h, name, value))
        return false;
    if (http_count(q->h, name) > 1)
        *value = join(q, name);
    return true;
}

/* Of several values one is enough. */
static enum match_result match_claim(const struct header_match *m, const struct matching *q)
{
    const struct attribute_ref claim = {.id = ATTRIBUTE_TOKEN_CLAIM, .name = m->claim};
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct attribute_value v = {0};
    enum match_result r = MATCH_NO;
    struct str value;

    if (q->s)
        v = attribute_get(q->s, &claim, scratch);
    if (!v.is_there || m->value.kind == MATCH_PRESENT || m->value.kind == MATCH_ANY)
        return v.is_there ? MATCH_YES : MATCH_NO;
    for (size_t at = 0; r == MATCH_NO && claim_next(&v, &at, &value);)
        r = match_string(&m->value, value, false);
    return r;
}

static enum match_result match_field(const struct header_match *m, struct matching *q)
{
    struct str value = STR_NONE;
    bool present = get_whole(q, m->name, &value);

    return match_optional(&m->value, present, value);
}

static enum match_result match_header(const struct header_match *m, struct matching *q)
{
    enum match_result r = m->claim.n ? match_claim(m, q) : match_field(m, q);

    if (r == MATCH_FAILED || !m->negate)
        return r;
    return r == MATCH_YES ? MATCH_NO : MATCH_YES;
}

/* CONNECT would get past what a route is for, so only those that name the method take it. */
static bool takes_method(const struct route_match *m, const struct http_head *h)
{
    return !http_is_connect(h) ||
           (m->method.kind == MATCH_EXACT && str_eq(m->method.text, h->method));
}

bool route_refuses(const struct route *r)
{
    const struct route_fault *f = r->fault && r->fault->abort_ppm >= ALL_PPM ? r->fault : NULL;

    if (f && f->grpc_status >= 0)
        return f->grpc_status == GRPC_PERMISSION_DENIED || f->grpc_status == GRPC_UNAUTHENTICATED;
    return (f && f->abort_status / 100 == 4) || (r->action == ROUTE_DIRECT_RESPONSE && r->answer.status / 100 == 4);
}

static const struct variant *other_paths(struct matching *q)
{
    if (!q->has_paths && q->s)
        q->paths = variants_of(q->s, &(struct attribute_ref){.id = ATTRIBUTE_REQUEST_URL_PATH}, q->path);
    q->has_paths = true;
    return q->paths;
}

static enum match_result match_path(const struct route *route, struct matching *q)
{
    const struct route_match *m = &route->match;
    enum match_result r = match_string(&m->path, q->path, m->path_nocase);

    if (r != MATCH_NO || !route_refuses(route))
        return r;
    for (const struct variant *v = other_paths(q); v && r == MATCH_NO; v = v->next)
        r = match_string(&m->path, v->text, m->path_nocase);
    return r;
}

static enum match_result match_parts(const struct route_match *m, const struct http_head *h)
{
    const struct {
        const struct match_string *want;
        struct str have;
    } parts[] = {
        {&m->method,    h->method   },
        {&m->scheme,    h->scheme   },
        {&m->authority, h->authority},
    };

    for (size_t i = 0; i < COUNT(parts); i++) {
        enum match_result r = match_string(parts[i].want, parts[i].have, false);

        if (r != MATCH_YES)
            return r;
    }
    return MATCH_YES;
}

/* mesh/snapshot/route_index.c relies on the order of the conditions. */
static enum match_result match_route(const struct route *route, struct matching *q)
{
    const struct route_match *m = &route->match;
    const struct http_head *h = q->h;
    enum match_result r = takes_method(m, h) ? match_parts(m, h) : MATCH_NO;

    if (r == MATCH_YES)
        r = match_path(route, q);
    for (size_t i = 0; r == MATCH_YES && i < m->header_count; i++)
        r = match_header(&m->headers[i], q);
    for (size_t i = 0; r == MATCH_YES && i < m->query_count; i++) {
        struct str value = STR_NONE;
        bool present = http_query_get(h->path, m->queries[i].name, &value);

        r = match_optional(&m->queries[i].value, present, value);
    }
    return r;
}

static bool ends_search(void *matching, size_t position)
{
    struct matching *q = matching;
    const enum match_result r = match_route(&q->routes[position], q);

    if (r != MATCH_NO)
        q->result = r;
    return r != MATCH_NO;
}

/* The position of the first route below `limit` that ends the search, among the candidates for this path; or `limit`. */
static size_t search_path(const struct route_index *x, struct str path, size_t limit, struct matching *q)
{
    struct str value = STR_NONE;

    if (x->group_count > 0 && get_whole(q, x->header, &value))
        limit = text_index_find(route_index_find_group(x, value), path, limit, ends_search, q);
    return text_index_find(x->paths, path, limit, ends_search, q);
}

enum match_result route_find(const struct vhost *v, const struct http_head *h,
                             const struct stream_info *s, const struct route **out)
{
    struct matching q = {.h = h, .s = s, .path = http_path_only(h->path), .routes = v->routes, .result = MATCH_NO};
    size_t first = search_path(&v->index, q.path, v->route_count, &q);

    for (const struct variant *p = v->index.first_refusal < first ? other_paths(&q) : NULL; p; p = p->next)
        first = search_path(&v->index, p->text, first, &q);
    if (q.result == MATCH_YES)
        *out = &v->routes[first];
    return q.result;
}

static bool has_rules(const struct vhost *v)
{
    for (size_t i = 0; i < v->route_count; i++) {
        if (v->routes[i].document.n > 0 || v->routes[i].action != ROUTE_FORWARD)
            return true;
    }
    return false;
}

/* The virtual host of the service to which the listener's address belongs, or else that for unknown hosts. */
static const struct vhost *dialled_vhost(const struct listener *l)
{
    struct str fqdn = l->service, ns;

    (void)str_cut(&fqdn, '/', &ns); /* it may have none */
    return route_table_find(l->http, l->default_host.n > 0 ? l->default_host : fqdn);
}

/* Other sites may share the address of a ServiceEntry, so REGISTRY_ONLY and an egress proxy count as documents there. */
bool route_is_to_dialled(const struct snapshot *s, const struct listener *l, struct str host, bool is_for_proxy)
{
    struct str awaited;
    const struct vhost *v = route_table_find(l->http, l->default_host), *named = snapshot_vhost(s, l, host, &awaited);
    const struct cluster *to;

    if (!v || has_rules(v))
        return false;
    if (l->default_host.n > 0)
        return is_for_proxy || named == v;
    to = snapshot_cluster(s, v->routes[0].clusters[0].cluster);
    if (!to || to->kind != CLUSTER_ORIGINAL_DST)
        return false;
    return named == v || (named && !has_rules(named) && l->service.n > 0 && !addr_is_any(&l->at) &&
                          (is_for_proxy || named == dialled_vhost(l)));
}

bool route_may_be_for_proxy(const struct listener *l, const struct http_head *h)
{
    return h->target != HTTP_TARGET_PATH && l->kind == LISTENER_OUTBOUND && l->protocol == APP_SNIFF;
}

/* A forward proxy gets the requests for all sites, also for other services of the mesh. */
static const struct vhost *find_vhost(const struct snapshot *s, const struct listener *l, const struct http_head *h,
                                      struct str *pending)
{
    if (!route_may_be_for_proxy(l, h) || (l->default_host.n == 0 && !route_is_to_dialled(s, l, h->authority, true)))
        return snapshot_vhost(s, l, h->authority, pending);
    *pending = STR_NONE;
    return dialled_vhost(l);
}

enum outcome route_request(const struct snapshot *rules, const struct listener *l, const struct http_head *h,
                           const struct stream_info *s, const struct route **out, struct str *pending)
{
    const struct vhost *v = find_vhost(rules, l, h, pending);

    if (pending->n > 0)
        return OUTCOME_NONE;
    if (!v)
        return OUTCOME_NO_ROUTE;
    switch (route_find(v, h, s, out)) {
    case MATCH_NO:
        return OUTCOME_NO_ROUTE;
    case MATCH_FAILED:
        return OUTCOME_ROUTE_FAILED;
    case MATCH_YES:
        break;
    }
    if ((*out)->action == ROUTE_PENDING)
        *pending = v->service;
    return OUTCOME_NONE;
}

static bool reads_authority(const struct route_match *m)
{
    for (size_t i = 0; i < m->header_count; i++) {
        if (str_eq(m->headers[i].name, STR(":authority")) || str_eq(m->headers[i].name, STR("host")))
            return true;
    }
    return m->authority.kind != MATCH_ANY;
}

/* Does any run of the characters of a name lead to other routes than `own`? */
static bool names_other_vhost(const struct snapshot *s, const struct listener *l,
                              const struct vhost *own, struct str text)
{
    size_t from = 0;

    for (size_t i = 0; i <= text.n; i++) {
        struct str awaited;

        if (i < text.n && (ascii_is_alnum(text.p[i]) || str_has(STR("-._"), text.p[i])))
            continue;
        if (i > from && snapshot_vhost(s, l, str_sub(text, from, i - from), &awaited) != own)
            return true;
        from = i + 1;
    }
    return false;
}

bool route_depends_on_opaque_authority(const struct snapshot *s, const struct listener *l,
                                       const struct http_head *h)
{
    struct str awaited;
    const struct vhost *own;
    struct buf decoded;
    bool depends;

    if (!l->http)
        return false;
    own = snapshot_vhost(s, l, h->authority, &awaited);
    for (size_t i = 0; own && i < own->route_count; i++) {
        if (reads_authority(&own->routes[i].match))
            return true;
    }
    buf_init(&decoded, h->opaque_authority.n + 1);
    percent_decode(h->opaque_authority, &decoded);
    depends = names_other_vhost(s, l, own, buf_str(&decoded));
    buf_done(&decoded);
    return depends;
}

/* ---- TCP ---- */

static bool holds_destination(const struct tcp_route *r, const struct addr *original)
{
    for (size_t i = 0; i < r->subnet_count; i++) {
        if (cidr_has(&r->subnets[i], original))
            return true;
    }
    return r->subnet_count == 0;
}

/* How well a route's names fit, by the bytes that are given: 0 not at all, 1 where no name is
 * wanted. */
static size_t name_fit(const struct tcp_route *r, struct str name)
{
    size_t best = r->server_name_count == 0 ? 1 : 0;

    for (size_t i = 0; i < r->server_name_count; i++) {
        struct str want = r->server_names[i];

        if (str_eq(want, name))
            return SIZE_MAX;
        if (want.n > 0 && want.p[0] == '*' && str_ends(name, str_sub(want, 1, want.n)))
            best = MAX(best, want.n + 1);
    }
    return best;
}

const struct tcp_route *route_tcp(const struct listener *l, const struct addr *original,
                                  struct str server_name)
{
    const struct tcp_route *found = NULL;
    size_t best = 0;

    for (size_t i = 0; i < l->tcp_count; i++) {
        const struct tcp_route *r = &l->tcp[i];
        size_t fit = holds_destination(r, original) ? name_fit(r, server_name) : 0;

        if (fit > best) {
            best = fit;
            found = r;
        }
    }
    return found;
}

const struct weighted_cluster *route_choose(const struct weighted_cluster *clusters, size_t count,
                                            uint32_t weight_total, uint64_t random)
{
    uint64_t at = weight_total ? random % weight_total : 0;

    for (size_t i = 0; i < count; i++) {
        if (at < clusters[i].weight || weight_total == 0)
            return &clusters[i];
        at -= clusters[i].weight;
    }
    return count ? &clusters[count - 1] : NULL;
}

/* ---- retries ---- */

static bool grpc_wanted(unsigned on, const struct http_head *head)
{
    static const struct {
        unsigned status, on;
    } rows[] = {
        {GRPC_CANCELLED,          RETRY_GRPC_CANCELLED  },
        {GRPC_DEADLINE_EXCEEDED,  RETRY_GRPC_DEADLINE   },
        {GRPC_RESOURCE_EXHAUSTED, RETRY_GRPC_RESOURCE   },
        {GRPC_INTERNAL,           RETRY_GRPC_INTERNAL   },
        {GRPC_UNAVAILABLE,        RETRY_GRPC_UNAVAILABLE},
    };
    struct str text;
    uint64_t status;

    if (!http_get(head, STR("grpc-status"), &text) || !str_uint(text, 0, 999, &status))
        return false;
    for (size_t i = 0; i < COUNT(rows); i++) {
        if (rows[i].status == status)
            return on & rows[i].on;
    }
    return false;
}

static bool has_one(const struct http_head *head, struct str names)
{
    struct str name;

    while (str_next(&names, ',', &name)) {
        name = str_trim(name);
        for (size_t i = 0; i < head->count; i++) {
            if (str_eq_nocase(head->fields[i].name, name))
                return true;
        }
    }
    return false;
}

static bool answer_wanted(const struct retry_policy *p, const struct http_head *head,
                          struct str names)
{
    unsigned status = head->status;
    struct str limited;

    if (http_get(head, STR("x-envoy-ratelimited"), &limited))
        return p->on & RETRY_ENVOY_RATELIMITED;
    if ((p->on & RETRY_5XX) && status >= 500 && status <= 599)
        return true;
    if ((p->on & RETRY_GATEWAY_ERROR) && status >= 502 && status <= 504)
        return true;
    if ((p->on & RETRY_RETRIABLE_4XX) && status == 409)
        return true;
    for (size_t i = 0; (p->on & RETRY_STATUS_CODES) && i < p->code_count; i++) {
        if (p->codes[i] == status)
            return true;
    }
    if ((p->on & RETRY_HEADERS) && has_one(head, names))
        return true;
    return grpc_wanted(p->on, head);
}

bool route_retry_wanted(const struct retry_policy *p, enum outcome o, const struct http_head *head,
                        struct str names, bool request_sent)
{
    const unsigned any_reset = RETRY_RESET | RETRY_5XX | RETRY_GATEWAY_ERROR;

    switch (o) {
    case OUTCOME_ANSWERED:
        return head && answer_wanted(p, head, names);
    case OUTCOME_CONNECT_FAILED:
    case OUTCOME_CONNECT_TIMEOUT:
    case OUTCOME_UPSTREAM_TLS:
        return p->on & (any_reset | RETRY_CONNECT_FAILURE | RETRY_RESET_BEFORE_REQUEST);
    case OUTCOME_UPSTREAM_REFUSED:
        return p->on & (any_reset | RETRY_REFUSED_STREAM |
                        (request_sent ? 0u : RETRY_RESET_BEFORE_REQUEST));
    case OUTCOME_UPSTREAM_CLOSED:
    case OUTCOME_UPSTREAM_RESET:
        return p->on & (any_reset | (request_sent ? 0u : RETRY_RESET_BEFORE_REQUEST));
    case OUTCOME_UPSTREAM_PROTOCOL: /* the application has run, and would respond alike */
        return !request_sent && (p->on & (any_reset | RETRY_RESET_BEFORE_REQUEST));
    case OUTCOME_TRY_TIMEOUT:
        return p->on & any_reset;
    default:
        return false;
    }
}

int64_t route_backoff_ms(const struct retry_policy *p, unsigned retry, uint64_t random)
{
    int64_t base = p->backoff_base_ms > 0 ? p->backoff_base_ms : 25;
    int64_t least = p->waits_base ? base : 0, most = base;

    for (unsigned i = 1; i < retry && most < base * 10; i++)
        most *= 2;
    most = MIN(most + least / 2, base * 10);
    return least + (int64_t)(random % (uint64_t)(most - least + 1));
}
