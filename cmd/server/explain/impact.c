#include "cmd/server/explain/impact.h"

#include <stdlib.h>

#include "cmd/server/explain/compiled_views.h"
#include "cmd/server/explain/explain.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/plain_callers.h"
#include "cmd/server/session/session.h"
#include "mesh/base/clock.h"
#include "mesh/base/text.h"
#include "mesh/catalog/declared_networks.h"
#include "mesh/document/derivation.h"
#include "mesh/view/view_cache.h"
#include "store/records/registry.h"

#define STEP_MS 10

enum { BEFORE, AFTER, SIDES };

struct forecast_side {
    struct catalog catalog;
    struct view_cache *views;
    struct compiled_views compiled;
    struct derivation *derivation;
};

/* ---- the two catalogs ---- */

static bool is_changed(enum revision_result r)
{
    return r != REVISION_UNCHANGED && r != REVISION_ABSENT;
}

/* The age of a document decides between rules, so each gets the one that it would be stored with.
 */
static void list_documents(struct server_state *s, const struct change *x,
                           const struct change_result *r, struct object_list *out)
{
    size_t count;
    struct object *const *head = publish_objects(s->publish, &count);
    struct map replaced;

    map_init(&replaced);
    for (size_t i = 0; r && i < r->count; i++) {
        const struct revision_change *c = &r->changes[i];
        const struct revision_object *old = revision_get(s->revisions, c->kind, c->ns, c->name);
        struct object *o = x->objects.items[i];

        if (!is_changed(r->results[i]))
            continue;
        map_put(&replaced, object_label(x->arena, &o->meta), o);
        o->meta.created_ms = c->created_ms ? c->created_ms
                             : old         ? old->created_ms
                                           : loop_wall_ms(s->loop);
        if (!c->deleted)
            object_list_add(out, x->arena, o);
    }
    for (size_t i = 0; i < count; i++) {
        if (replaced.count == 0 || !map_get(&replaced, object_label(x->arena, &head[i]->meta)))
            object_list_add(out, x->arena, head[i]);
    }
    map_done(&replaced);
}

static void add_side(struct impact *m, struct server_state *s, const struct change *x,
                     const struct change_result *r)
{
    struct forecast_side *side = &m->sides[m->side_count];
    struct object_list documents = {0};

    list_documents(s, x, m->side_count == AFTER ? r : NULL, &documents);
    side->derivation = derive(documents.items, documents.count, str_from(s->settings.domain),
                              publish_derivation(s->publish));
    documents = derivation_rules(side->derivation, documents.items, documents.count, x->arena);
    catalog_init(&side->catalog);
    publish_forecast(s->publish, &documents, &side->catalog);
    side->compiled =
        (struct compiled_views){.server = s, .all = &side->catalog, .derivation = side->derivation};
    side->views = view_cache_new(&side->catalog, NULL);
    for (size_t i = 0; i < side->catalog.service_count; i++)
        map_put(&m->all_services, side->catalog.services[i]->key, m);
    m->side_count++;
}

/* ---- hosts ---- */

static const struct peer_query_host *agent_elsewhere(const struct impact *m, struct str host_id)
{
    const struct peer_query_host *there = m->find_elsewhere(m->peer_query, host_id);

    return there && !there->is_agentless ? there : NULL;
}

static void list_hosts(struct impact *m, const struct server_state *s, struct arena *a)
{
    const struct registry_host *h;

    m->host_ids = ARENA_ARRAY(a, registry_host_count(s->registry) + 1, struct str);
    for (size_t i = 0; m->scope != IMPACT_NO_HOSTS && (h = registry_host_each(s->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && read_access_allows_host(m->reader, s->registry, h->id) &&
            (m->scope == IMPACT_ALL_HOSTS || !presence_has_agent(s->presences, h->id)))
            m->host_ids[m->host_count++] = arena_str(a, h->id);
    }
}

/* The services of a host, as far as the registry knows them. */
static struct local_service *services_of(const struct server_state *s,
                                         const struct registry_host *h, struct arena *a,
                                         size_t *count)
{
    const struct registry_workload *w = registry_workloads_of(s->registry, h->id, count);
    struct local_service *services = ARENA_ARRAY(a, *count + 1, struct local_service);

    for (size_t i = 0; i < *count; i++) {
        struct label *labels = ARENA_ARRAY(a, w[i].label_count + 1, struct label);
        const struct local_service registered = {.ns = w[i].ns,
                                                 .name = w[i].service,
                                                 .account = w[i].account,
                                                 .labels = {labels, w[i].label_count},
                                                 .is_gateway = w[i].port_count == 0,
                                                 .port = w[i].port_count ? w[i].ports[0].port : 0};

        for (size_t k = 0; k < w[i].label_count; k++)
            labels[k] = (struct label){w[i].labels[k].name, w[i].labels[k].value};
        services[i] = host_view_service(s, &registered, a);
    }
    return services;
}

/* It is not known which services a host without a session on this server calls, so it is taken to
 * call all. */
static struct viewer guess_viewer(const struct impact *m, const struct server_state *s,
                                  const struct registry_host *h, struct arena *a)
{
    size_t count;
    struct local_service *services = services_of(s, h, a, &count);
    struct self self;

    host_view_self(s, h, STR_NONE, a, &self);
    return (struct viewer){.ns = self.ns,
                           .address = self.address,
                           .services = services,
                           .service_count = count,
                           .subscriptions = &m->all_services};
}

static void refine_viewer(const struct peer_query_host *there, struct map *subscriptions,
                          struct viewer *v)
{
    for (const struct node *n = there->subscriptions ? there->subscriptions->first : NULL; n;
         n = n->next)
        map_put(subscriptions, n->text, subscriptions);
    v->subscriptions = subscriptions;
    v->network = there->network;
}

static bool views_differ(const struct impact *m, const struct viewer *v)
{
    struct resource_sum sums[SIDES];

    for (size_t i = 0; i < SIDES; i++) {
        struct view view = {0};

        catalog_share_view(&m->sides[i].catalog, v, m->sides[i].views, &view, NULL);
        view_sum(&view, &sums[i]);
        view_done(&view);
    }
    return !resource_sum_equal(&sums[BEFORE], &sums[AFTER]);
}

/* Write all that guess_viewer() takes from a host. Its address only decides its network. */
static void describe_guess(const struct impact *m, const struct viewer *v, struct buf *out)
{
    buf_add(out, v->ns);
    for (size_t i = 0; i < SIDES; i++) {
        const struct str network = declared_network_at(&m->sides[i].catalog, &v->address);

        buf_printf(out, "\n%.*s", STR_ARG(network));
    }
    for (const struct local_service *s = v->services; s < v->services + v->service_count; s++) {
        buf_printf(out, "\n%.*s %.*s %u %d", STR_ARG(s->key), STR_ARG(s->account), s->port,
                   s->is_gateway);
        for (size_t k = 0; k < s->labels.count; k++)
            buf_printf(out, "\t%.*s=%.*s", STR_ARG(s->labels.items[k].key),
                       STR_ARG(s->labels.items[k].value));
    }
}

/* A view with all services is large, so hosts that are alike are judged once. */
static bool guessed_views_differ(struct impact *m, const struct viewer *v, struct arena *a)
{
    struct buf key;
    bool *differ;

    buf_init(&key, SIZE_MAX / 2);
    describe_guess(m, v, &key);
    differ = map_get(&m->guessed, buf_str(&key));
    if (!differ) {
        differ = ARENA_NEW(a, bool);
        *differ = views_differ(m, v);
        map_put(&m->guessed, buf_str(&key), differ);
    }
    buf_done(&key);
    return *differ;
}

static bool is_concerned(struct impact *m, const struct server_state *s,
                         const struct registry_host *h, struct arena *a)
{
    const struct peer_query_host *there = agent_elsewhere(m, h->id);
    const struct session *session = there ? NULL : session_of(s, h->id);
    struct map subscriptions;
    struct viewer viewer;
    struct arena scratch;
    bool differ;

    arena_init(&scratch);
    viewer = session ? session_viewer(session) : guess_viewer(m, s, h, &scratch);
    viewer.wants_selectors = false; /* they change nothing that the host does now */
    map_init(&subscriptions);
    if (there)
        refine_viewer(there, &subscriptions, &viewer);
    differ = session || there ? views_differ(m, &viewer) : guessed_views_differ(m, &viewer, a);
    map_done(&subscriptions);
    arena_done(&scratch);
    return differ;
}

static void examine_host(struct impact *m, const struct server_state *s, bool is_late,
                         struct arena *a)
{
    const struct registry_host *h = registry_host(s->registry, m->host_ids[m->next_host++]);

    if (h && (is_late || is_concerned(m, s, h, a)))
        node_append(m->hosts, node_string(a, arena_str(a, h->name)));
}

static void examine_agentless(struct impact *m, const struct server_state *s, bool is_late,
                              struct arena *a)
{
    const struct registry_host *h = registry_host_named(s->registry, m->next_agentless->text);
    const struct catalog *const catalogs[] = {&m->sides[BEFORE].catalog, &m->sides[AFTER].catalog};
    struct view_cache *const views[] = {m->sides[BEFORE].views, m->sides[AFTER].views};

    if (h && (is_late || (is_concerned(m, s, h, a) && m->would_drain(s, h, catalogs, views))))
        node_append(m->drained, node_string(a, m->next_agentless->text));
    m->next_agentless = m->next_agentless->next;
}

/* ---- calls ---- */

static int compare_rows(const void *x, const void *y)
{
    static const char *const members[] = {"host", "to", "caller", "path", "method"};
    const struct node *const *a = x, *const *b = y;
    int order = 0;

    for (size_t i = 0; i < COUNT(members) && order == 0; i++)
        order = str_cmp(node_text(*a, members[i]), node_text(*b, members[i]));
    return order;
}

/* Sort the calls so that those which need the same views follow each other. */
static void list_calls(struct impact *m, const struct server_state *s, const struct node *items,
                       struct arena *a)
{
    const struct registry_host *h;

    if (!items || items->count == 0)
        return;
    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && h->address.n) {
            struct str id = arena_str(a, h->id);

            map_put(&m->ids_by_address, h->address, arena_copy(a, &id, sizeof(id)));
        }
    }
    m->rows = ARENA_ARRAY(a, items->count, const struct node *);
    for (const struct node *n = items->first; n; n = n->next)
        m->rows[m->row_count++] = n;
    qsort(m->rows, m->row_count, sizeof(const struct node *), compare_rows);
}

static bool has_address(const struct service *s, const struct addr *at)
{
    bool has = addr_same_ip(&s->vip4, at) || addr_same_ip(&s->vip6, at);

    for (size_t i = 0; i < s->address_count && !has; i++)
        has = addr_same_ip(&s->addresses[i], at);
    for (size_t i = 0; i < s->block_count && !has; i++)
        has = cidr_has(&s->blocks[i], at);
    return has;
}

static struct str service_at(const struct impact *m, const struct addr *at)
{
    for (size_t side = 0; side < SIDES; side++) {
        const struct catalog *c = &m->sides[side].catalog;

        for (size_t i = 0; i < c->service_count; i++) {
            if (has_address(c->services[i], at))
                return c->services[i]->fqdn;
        }
    }
    return STR_NONE;
}

/* The plaintext call of a host that has joined since will come through that host's agent. */
static void follow_join(const struct impact *m, const struct server_state *s,
                        const struct node *row, struct recorded_call *call)
{
    const struct str *id = map_get(&m->ids_by_address, node_text(row, "from"));
    const struct registry_host *h = id ? registry_host(s->registry, *id) : NULL;
    int64_t time_ms;

    if (!h || call->is_direct || !time_parse(node_text(row, "time"), &time_ms) ||
        !plain_callers_has_joined(s, h, time_ms) ||
        !read_access_allows_host(m->reader, s->registry, h->id))
        return;
    *call = (struct recorded_call){.host = h,
                                   .side = LISTENER_OUTBOUND,
                                   .to = call->to,
                                   .authority = call->authority,
                                   .method = call->method,
                                   .path = call->path};
}

static bool read_call(const struct impact *m, const struct server_state *s, const struct node *row,
                      struct recorded_call *out)
{
    struct str side = node_text(row, "side"), port = node_text(row, "service");
    const struct peer_query_host *there;
    uint64_t number;

    *out = (struct recorded_call){.host = registry_host_named(s->registry, node_text(row, "host")),
                                  .side = str_eq(side, STR("gateway"))   ? LISTENER_GATEWAY
                                          : str_eq(side, STR("inbound")) ? LISTENER_INBOUND
                                                                         : LISTENER_OUTBOUND,
                                  .caller = node_text(row, "caller"),
                                  .authority = node_text(row, "authority"),
                                  .method = node_text(row, "method"),
                                  .path = node_text(row, "path")};
    if (!addr_parse_ip(node_text(row, "from"), &out->from))
        out->from = (struct addr){0};
    if (!out->host || !read_access_allows_host(m->reader, s->registry, out->host->id) ||
        !addr_parse(node_text(row, "to"), &out->to))
        return false;
    out->was_mtls_disabled = node_is_true(row, "mtlsDisabled");
    out->is_direct = node_is_true(row, "direct");
    out->is_older = node_is_true(row, "older");
    out->has_own_tls = node_is_true(row, "ownTls");
    if (node_is_true(row, "mutual")) {
        out->identity = out->caller;
        return out->identity.n > 0;
    }
    if (out->side != LISTENER_OUTBOUND) {
        if (out->side == LISTENER_INBOUND)
            follow_join(m, s, row, out);
        return true;
    }
    there = agent_elsewhere(m, out->host->id);
    out->agent_version = there ? there->version : STR_NONE;
    out->is_bound = str_cut(&port, ':', &out->service) && str_uint(port, 1, UINT16_MAX, &number);
    if (out->is_bound)
        out->to.port = (uint16_t)number;
    else
        out->service = service_at(m, &out->to);
    return out->service.n || !addr_is_loopback(&out->to); /* else the destination is unknown */
}

static void set_text(struct node *map, const char *name, struct str text, struct arena *a)
{
    if (text.n)
        node_set(map, str_from(name), node_string(a, arena_str(a, text)));
}

static struct str caller_of_call(const struct recorded_call *call, const struct node *row,
                                 struct arena *a)
{
    if (call->side != LISTENER_OUTBOUND)
        return arena_printf(a, "%.*s at %.*s",
                            STR_ARG(call->identity.n ? call->identity : node_text(row, "from")),
                            STR_ARG(call->host->name));
    return call->caller.n && !str_eq(call->caller, call->host->name)
               ? arena_printf(a, "%.*s on %.*s", STR_ARG(call->caller), STR_ARG(call->host->name))
               : call->host->name;
}

static void add_affected(struct impact *m, const struct recorded_call *call, const struct node *row,
                         const struct prediction *p, struct arena *a)
{
    bool has_same_route = str_eq(p[BEFORE].result, p[AFTER].result);
    struct node *n = node_new(a, NODE_MAP);

    set_text(n, "effect",
             call->is_older        ? STR("reset")
             : p[AFTER].is_refused ? STR("refused")
                                   : STR("rerouted"),
             a);
    set_text(n, "host", call->host->name, a);
    set_text(n, "caller", caller_of_call(call, row, a), a);
    set_text(n, "service",
             call->authority.n && !call->is_bound ? call->authority
             : call->service.n ? arena_printf(a, "%.*s:%u", STR_ARG(call->service), call->to.port)
                               : node_text(row, "to"),
             a);
    set_text(n, "method", call->method, a);
    set_text(n, "path", m->shows_paths ? call->path : STR_NONE, a);
    set_text(n, "seen", node_text(row, "time"), a);
    set_text(n, "before", has_same_route ? p[BEFORE].endpoints : p[BEFORE].result, a);
    set_text(n, "after", has_same_route ? p[AFTER].endpoints : p[AFTER].result, a);
    set_text(n, "document", has_same_route ? STR_NONE : p[AFTER].document, a);
    node_append(m->affected, n);
}

/* Hosts follow a WorkloadGroup by registering again, so the catalog after the change still has the
 * group's former ports. `fqdn` is that of the service that is called. */
static void foresee_group(const struct impact *m, struct str fqdn, uint16_t port,
                          struct prediction *after, struct arena *a)
{
    struct str name, ns;

    if (str_cut(&fqdn, '.', &name) && str_cut(&fqdn, '.', &ns) && str_starts(fqdn, STR("svc.")) &&
        openings_group_drops(&m->sides[BEFORE].catalog, &m->sides[AFTER].catalog, ns, name, port))
        *after = (struct prediction){
            .is_refused = true,
            .result = STR("the hosts of the group no longer offer this port"),
            .document = arena_printf(a, "WorkloadGroup %.*s/%.*s", STR_ARG(ns), STR_ARG(name))};
}

/* A plaintext call of a client that has gone over to mutual TLS since. */
static bool is_outdated(const struct change *x, const struct recorded_call *call)
{
    struct addr at = call->from;

    at.port = call->to.port;
    return call->side == LISTENER_INBOUND && !call->is_direct && !call->identity.n &&
           plain_callers_is_mutual(x->to->plain_callers, &x->plaintext, call->host->id, &at);
}

static bool has_call_to_announce(const struct impact *m)
{
    return m->announced < m->row_count && str_eq(node_text(m->rows[m->announced], "host"),
                                                 node_text(m->rows[m->next_row], "host"));
}

/* All calls of a host are announced before the first is examined. */
static void announce_call(struct impact *m, const struct server_state *s)
{
    struct recorded_call call;
    struct arena scratch;
    const bool is_read = read_call(m, s, m->rows[m->announced], &call);

    arena_init(&scratch);
    for (size_t side = 0; side < SIDES; side++) {
        if (m->announced == m->next_row)
            compiled_views_forget_calls(&m->sides[side].compiled);
        if (is_read)
            explain_expect(&m->sides[side].compiled, &call, &scratch);
    }
    arena_done(&scratch);
    m->announced++;
}

/* A call that was served, but that the current rules seem to refuse, has depended on something that
 * is not recorded, or on earlier rules. */
static void examine_call(struct impact *m, struct server_state *s, const struct change *x,
                         bool is_late)
{
    const struct node *row = m->rows[m->next_row++];
    struct recorded_call call;
    struct prediction p[SIDES];
    struct arena scratch;
    struct err ignored;

    m->late += is_late;
    arena_init(&scratch);
    if (is_late || !read_call(m, s, row, &call) ||
        explain_predict(&m->sides[BEFORE].compiled, &call, &scratch, &p[BEFORE], &ignored) ||
        p[BEFORE].is_refused ||
        explain_predict(&m->sides[AFTER].compiled, &call, &scratch, &p[AFTER], &ignored)) {
        m->skipped++;
    } else if (!p[BEFORE].is_duplicate && !is_outdated(x, &call)) {
        m->examined++;
        explain_compare_handshakes(&p[BEFORE], &p[AFTER]);
        foresee_group(m, call.service, call.to.port, &p[AFTER], &scratch);
        if (p[AFTER].is_refused || !str_eq(p[BEFORE].result, p[AFTER].result) ||
            p[BEFORE].endpoints_sum != p[AFTER].endpoints_sum)
            add_affected(m, &call, row, p, x->arena);
    }
    arena_done(&scratch);
}

/* ---- ports ---- */

static bool has_host_to_open(const struct impact *m)
{
    return m->finds_openings && m->opened_hosts < m->hosts->count;
}

static void examine_ports(struct impact *m, struct server_state *s, bool is_late, struct arena *a)
{
    const struct registry_host *h;

    m->last_opened = m->opened_hosts++ ? m->last_opened->next : m->hosts->first;
    h = registry_host_named(s->registry, m->last_opened->text);
    if (is_late)
        m->openings.skipped++;
    else if (h)
        openings_examine(&m->openings, s, &m->sides[BEFORE].catalog, &m->sides[AFTER].catalog, h,
                         a);
}

/* ---- steps ---- */

static void begin(struct impact *m, struct server_state *s, const struct change *x,
                  const struct change_result *r)
{
    const struct node *items = node_get(m->calls, STR("items"));
    bool changes = false;

    m->hosts = node_new(x->arena, NODE_LIST);
    m->affected = node_new(x->arena, NODE_LIST);
    m->drained = node_new(x->arena, NODE_LIST);
    m->openings.reader = m->reader;
    m->end_ms = loop_now_ms(s->loop) + IMPACT_MS;
    for (size_t i = 0; i < r->count; i++) {
        changes |= is_changed(r->results[i]);
        m->finds_openings |= x->dry_run && m->scope == IMPACT_ALL_HOSTS &&
                             is_changed(r->results[i]) &&
                             openings_depend_on(x->objects.items[i]->meta.kind->id);
    }
    if (!changes) {
        m->calls = NULL;
        return;
    }
    list_hosts(m, s, x->arena);
    if (m->agentless && m->agentless->first && m->may_drain(s, r))
        m->next_agentless = m->agentless->first;
    list_calls(m, s, items, x->arena);
    m->sides = ARENA_ARRAY(x->arena, SIDES, struct forecast_side);
}

static bool is_done(const struct impact *m)
{
    return m->next_host == m->host_count && !has_host_to_open(m) && !m->next_agentless &&
           m->next_row == m->row_count;
}

bool impact_step(struct impact *m, struct server_state *s, const struct change *x,
                 const struct change_result *r)
{
    int64_t start_ms = clock_wall_ms();
    bool is_late;
    struct err ignored;

    if (!m->hosts)
        begin(m, s, x, r);
    if (is_done(m))
        return true;
    if (m->side_count < SIDES) {
        if (m->side_count == BEFORE) /* for the latest registrations; a failure is logged there */
            (void)publish_now(s->publish, &ignored);
        add_side(m, s, x, r);
        return false;
    }
    is_late = loop_now_ms(s->loop) >= m->end_ms;
    do {
        if (m->next_host < m->host_count)
            examine_host(m, s, is_late, x->arena);
        else if (has_host_to_open(m))
            examine_ports(m, s, is_late, x->arena);
        else if (m->next_agentless)
            examine_agentless(m, s, is_late, x->arena);
        else if (!is_late && has_call_to_announce(m))
            announce_call(m, s);
        else
            examine_call(m, s, x, is_late);
    } while (!is_done(m) && (uint64_t)(clock_wall_ms() - start_ms) < STEP_MS);
    if (is_done(m)) /* the catalogs borrow documents that the commit replaces */
        impact_done(m);
    return is_done(m);
}

void impact_done(struct impact *m)
{
    while (m->side_count > 0) {
        struct forecast_side *side = &m->sides[--m->side_count];

        compiled_views_done(&side->compiled);
        view_cache_free(side->views);
        catalog_done(&side->catalog);
        derivation_free(side->derivation);
    }
    map_done(&m->all_services);
    map_done(&m->guessed);
    map_done(&m->ids_by_address);
    openings_done(&m->openings);
}

void impact_write(const struct impact *m, struct json_writer *w)
{
    if (m->scope != IMPACT_NO_HOSTS)
        json_node(w, "hosts", m->hosts);
    if (m->finds_openings)
        openings_write(&m->openings, w);
    if (!m->calls)
        return;
    json_object(w, "calls");
    json_uint(w, "examined", m->examined);
    json_uint(w, "skipped", m->skipped);
    json_uint(w, "timedOut", m->late);
    json_bool(w, "incomplete", !str_eq(node_text(m->calls, "missed"), STR("0")));
    json_node(w, "silent", node_get(m->calls, STR("silent")));
    json_node(w, "affected", m->affected);
    json_end(w);
}
