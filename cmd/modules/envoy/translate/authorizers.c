/* External authorization. Each provider has two filters: shadow rules leave the name of the rule
 * that matched in the metadata, and only then the second filter asks the provider.
 *
 * The two do not change at the same moment (filters.c). So a provider keeps its place in the chains
 * whichever policies use it, and wherever it moves in the MeshConfig. The place of a removed one is
 * given away only long after that. The record (drain.c) has the places:
 *
 *     {"http": [{"name": PROVIDER, "removed": TIME}...], "tcp": [...]} */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/base/bounded.h"
#include "mesh/kinds/mesh_config.h"

/* Every chain has places for so many providers. A further one changes the chains. */
#define HTTP_PLACES 4u
#define TCP_PLACES  1u
#define KEPT_MS     300000 /* for which a removed provider keeps its place, */
#define KEPT_PLACES 16u    /* unless there are so many more places than providers */

bool envoy_can_ask(const struct authorizer *a, bool is_tcp)
{
    return a->protocol == AUTHORIZER_GRPC || (a->protocol == AUTHORIZER_HTTP && !is_tcp);
}

/* ---- one provider ---- */

static void add_names(struct msg m, const char *path, const struct name_patterns *names)
{
    for (size_t i = 0; i < names->count; i++)
        envoy_pattern(msg_at(msg_at(m, path), "patterns[]"), &names->items[i], true);
}

static void add_http_service(struct translator *t, struct msg filter, const struct authorizer *a)
{
    struct msg m = msg_at(filter, "http_service");

    envoy_http_uri(msg_at(m, "server_uri"), arena_printf(m.arena, "http://%.*s", STR_ARG(a->host)),
                   a->cluster, a->timeout_ms);
    msg_opt_text(m, "path_prefix", a->path_prefix);
    for (size_t i = 0; i < a->added_count; i++)
        envoy_header_value(t, msg_at(m, "authorization_request.headers_to_add[]"), a->added[i].name,
                           &a->added[i].value);
    add_names(filter, "allowed_headers", &a->request_headers);
    add_names(m, "authorization_response.allowed_upstream_headers", &a->upstream_headers);
    add_names(m, "authorization_response.allowed_client_headers", &a->deny_headers);
    add_names(m, "authorization_response.allowed_client_headers_on_success", &a->allow_headers);
}

static struct str metadata_prefix(struct arena *a, size_t place)
{
    return arena_printf(a, "provider_%zu_", place);
}

/* A MetadataMatcher: has a rule of this provider matched? */
static void match_selection(struct msg m, size_t place, bool is_tcp)
{
    msg_word(m, "filter", is_tcp ? ENVOY_TCP_RBAC : ENVOY_HTTP_RBAC);
    msg_text(m, "path[].key",
             arena_printf(m.arena, "%sshadow_effective_policy_id",
                          str_cstr(metadata_prefix(m.arena, place))));
    msg_word(m, "value.string_match.prefix", "ns[");
}

static struct msg make_check(struct translator *t, const struct authorizer *a, size_t place,
                             bool is_tcp)
{
    struct msg m = msg_any(msg_new(&t->arena), is_tcp ? MSG_NETWORK_EXT_AUTHZ : MSG_HTTP_EXT_AUTHZ);

    if (is_tcp)
        msg_word(m, "stat_prefix", "tcp.");
    else
        envoy_status(t, msg_at(m, "status_on_error"), a->error_status, 403,
                     arena_printf(m.arena, "provider %.*s", STR_ARG(a->name)));
    if (!is_tcp && a->body_max) {
        msg_uint(m, "with_request_body.max_request_bytes", a->body_max);
        msg_bool(m, "with_request_body.allow_partial_message", a->may_cut_body);
        msg_bool(m, "with_request_body.pack_as_bytes", a->has_raw_body);
    }
    msg_word(m, "transport_api_version", "V3");
    msg_bool(m, "failure_mode_allow", a->fails_open);
    if (a->protocol == AUTHORIZER_GRPC)
        envoy_grpc_service(msg_at(m, "grpc_service"), a->cluster, a->host, a->timeout_ms);
    else
        add_http_service(t, m, a);
    match_selection(msg_at(m, "filter_enabled_metadata"), place, is_tcp);
    return m;
}

/* A connection to a server that was removed keeps its route table, which may still need the
 * provider. */
static struct msg make_refusal(struct arena *a, size_t place)
{
    struct msg m = envoy_rbac(a, false), policy = msg_at(m, "rules.policies.unasked");

    msg_word(m, "rules.action", "DENY");
    msg_bool(policy, "permissions[].any", true);
    match_selection(msg_at(policy, "principals[].sourced_metadata.metadata_matcher"), place, false);
    return m;
}

/* Add the enforced rules of `a`, which may be NULL, to a field of an RBAC filter. Returns whether
 * there are any. */
static bool add_rules(struct translator *t, struct msg config, const char *field,
                      const struct authorizer *a, bool is_tcp)
{
    bool has_any = false;

    for (size_t i = 0; a && i < a->rule_count; i++) {
        if (a->rules[i].is_tcp != is_tcp || a->rules[i].is_dry_run)
            continue;
        envoy_rules(t, msg_at(config, field), &a->rules[i]);
        has_any = true;
    }
    return has_any;
}

static void add_place(struct translator *t, struct msg m, const struct authorizer *a, size_t place,
                      bool is_tcp)
{
    struct msg selection = envoy_rbac(m.arena, is_tcp);
    struct discovered_filter check = {
        .name = arena_printf(m.arena, "%s.provider.%zu", is_tcp ? "tcp" : "http", place),
        .type = is_tcp ? MSG_NETWORK_EXT_AUTHZ : MSG_HTTP_EXT_AUTHZ,
        .is_tcp = is_tcp,
        .idle = is_tcp ? (struct msg){0} : make_refusal(m.arena, place)};

    if (add_rules(t, selection, "shadow_rules", a, is_tcp))
        check.config = make_check(t, a, place, is_tcp);
    if (check.config.node && !is_tcp)
        (void)msg_entry(t->refusing, check.name);
    msg_text(selection, "shadow_rules_stat_prefix", metadata_prefix(m.arena, place));
    envoy_rbac_filter(t, m, arena_printf(m.arena, "%scustom.%zu", is_tcp ? "" : "weft.", place),
                      selection, is_tcp);
    envoy_discovered_filter(t, m, &check);
}

/* ---- all providers ---- */

struct places {
    const struct authorizer **items; /* NULL: the listener does not ask that provider */
    size_t count;
};

/* Returns the first place from `n` on that may be given away, or NULL. */
static struct node *find_free(const struct translator *t, struct node *n, bool is_crowded)
{
    while (n && !(node_path(n, "removed") &&
                  (is_crowded || (int64_t)node_uint(n, "removed") + KEPT_MS < t->in->now_ms)))
        n = n->next;
    return n;
}

static void give_place(struct translator *t, struct node *place, struct str name)
{
    place->first = place->last = NULL;
    place->count = 0;
    msg_text((struct msg){&t->arena, place}, "name", name);
}

/* Bring the list of the record up to date with the MeshConfig, and return it; NULL: it is empty. */
static const struct node *assign_places(struct translator *t, bool is_tcp)
{
    const struct mesh_config *mesh = catalog_mesh_config(t->catalog);
    const char *path = is_tcp ? "places.tcp" : "places.http";
    const struct node *list = node_path(t->drains.record.node, path);
    struct node *next = list ? list->first : NULL;
    struct map unplaced = {0};
    const struct map_entry *e;
    bool is_crowded;

    for (size_t i = 0; mesh && i < mesh->providers_count; i++) {
        if (mesh->providers[i].authz_grpc || (mesh->providers[i].authz_http && !is_tcp))
            map_put(&unplaced, mesh->providers[i].name, t);
    }
    is_crowded = list && list->count > unplaced.count + KEPT_PLACES;
    for (struct node *n = next; n; n = n->next) {
        if (map_del(&unplaced, node_text(n, "name")))
            give_place(t, n, node_text(n, "name"));
        else if (!node_path(n, "removed"))
            msg_uint((struct msg){&t->arena, n}, "removed", (uint64_t)t->in->now_ms);
    }
    for (size_t i = 0; (e = map_each(&unplaced, &i));) {
        next = find_free(t, next, is_crowded);
        give_place(t,
                   next ? next
                        : msg_at(t->drains.record, is_tcp ? "places.tcp[]" : "places.http[]").node,
                   arena_str(&t->arena, e->key));
    }
    map_done(&unplaced);
    return node_path(t->drains.record.node, path);
}

static struct places find_places(struct translator *t, const struct listener *l, bool is_tcp)
{
    const struct node *list = assign_places(t, is_tcp);
    struct places p = {.count = MAX(list ? list->count : 0, is_tcp ? TCP_PLACES : HTTP_PLACES)};
    struct map asked = {0};
    size_t i = 0;

    p.items = ARENA_ARRAY(&t->arena, p.count, const struct authorizer *);
    for (size_t k = 0; k < l->authorizer_count; k++) {
        if (envoy_can_ask(&l->authorizers[k], is_tcp))
            map_put(&asked, l->authorizers[k].name, (void *)(uintptr_t)&l->authorizers[k]);
    }
    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        NEXT_SLOT(p.items, i, p.count) = map_get(&asked, node_text(n, "name"));
    map_done(&asked);
    return p;
}

/* A connection that began with fewer places refuses the requests that need one of the others. It
 * has a filter that is named by its number of places. */
static void refuse_beyond(struct translator *t, struct msg manager, struct places p)
{
    for (size_t count = HTTP_PLACES; count <= p.count; count++) {
        struct msg config = envoy_rbac(manager.arena, false);

        for (size_t i = count; i < p.count; i++)
            (void)add_rules(t, config, "rules", p.items[i], false);
        envoy_rbac_filter(t, count == p.count ? manager : msg_new(manager.arena),
                          arena_printf(manager.arena, "weft.beyond.%zu", count), config, false);
    }
}

void envoy_authorizers(struct translator *t, struct msg m, const struct listener *l, bool is_tcp)
{
    struct places p;

    if (l->kind == LISTENER_OUTBOUND)
        return;
    for (size_t i = 0; i < l->authorizer_count; i++) {
        if (l->authorizers[i].protocol == AUTHORIZER_PASSWORD)
            envoy_problem(t,
                          "Envoy cannot check the passwords of %.*s, so it refuses the requests "
                          "that need one; use an agent, or an external provider",
                          STR_ARG(l->authorizers[i].name));
        envoy_need(t, l->authorizers[i].pending);
    }
    p = find_places(t, l, is_tcp);
    if (!is_tcp) {
        envoy_unasked_policies(t, m);
        refuse_beyond(t, m, p);
    }
    for (size_t i = 0; i < p.count; i++)
        add_place(t, m, p.items[i], i, is_tcp);
}
