/* Compile AuthorizationPolicies with the action CUSTOM into a listener's external authorizers, one
 * for each provider. A request passes if all of them allow it.
 */
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/base/multimap.h"
#include "mesh/catalog/catalog.h"
#include "mesh/compile/compile.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/message_text.h"

/* ---- the provider ---- */

static void add_names(struct arena *a, const struct str *list, size_t count,
                      struct name_patterns *to)
{
    for (size_t i = 0; i < count; i++)
        to->items[to->count++] = compile_text_pattern(arena_lower(a, list[i]));
}

static struct name_patterns header_names(struct arena *a, const struct str *list, size_t count)
{
    struct name_patterns p = {.items = ARENA_ARRAY(a, count, struct pattern)};

    add_names(a, list, count, &p);
    return p;
}

static void fill_headers(struct arena *a, const struct ext_authz *from, struct authorizer *to)
{
    to->path_prefix = arena_str(a, from->path_prefix);
    to->request_headers.items = ARENA_ARRAY(
        a, from->request_headers_count + from->old_request_headers_count, struct pattern);
    add_names(a, from->request_headers, from->request_headers_count, &to->request_headers);
    if (from->request_headers_count == 0)
        add_names(a, from->old_request_headers, from->old_request_headers_count,
                  &to->request_headers);
    to->upstream_headers = header_names(a, from->upstream_headers, from->upstream_headers_count);
    to->allow_headers = header_names(a, from->allow_headers, from->allow_headers_count);
    to->deny_headers = header_names(a, from->deny_headers, from->deny_headers_count);
    to->added = ARENA_ARRAY(a, from->additional_headers.count, struct added_header);
    for (size_t i = 0; i < from->additional_headers.count; i++) {
        const struct label *l = &from->additional_headers.items[i];
        struct err ignored;

        if (common_check_token(l->key, &ignored) || !message_text_is_safe(l->value))
            continue; /* stored by an earlier release */
        to->added[to->added_count++] =
            (struct added_header){arena_lower(a, l->key), header_format_compile(a, l->value)};
    }
}

static void fill_provider(struct compiler *b, struct arena *a,
                          const struct extension_provider *from, struct authorizer *to)
{
    const struct ext_authz *e = from->authz_http ? from->authz_http : from->authz_grpc;
    const struct service *s = e ? compile_provider_service(b, e->service) : NULL;
    uint64_t status;

    if (e) /* a gateway removes clients' login headers even while the service is missing */
        fill_headers(a, e, to);
    if (!s)
        return;
    to->protocol = from->authz_http ? AUTHORIZER_HTTP : AUTHORIZER_GRPC;
    to->host = arena_lower(a, s->fqdn);
    to->cluster = compile_cluster_name(a, (uint16_t)e->port, STR_NONE, to->host);
    if (!compile_is_subscribed(b, s))
        to->pending = arena_str(a, s->key);
    to->timeout_ms = compile_ms_or(e->timeout_ns, 0);
    to->fails_open = e->fail_open;
    to->error_status = str_uint(e->status_on_error, 100, 599, &status) ? (unsigned)status : 403;
    if (e->body) {
        to->body_max = e->body->bytes_max;
        to->may_cut_body = e->body->allow_partial;
        to->has_raw_body = e->body->as_bytes;
    }
}

/* ---- its policies ---- */

/* Index the policies of the workload and of its successor by the providers that they name. */
static void find_policies(struct compiler *b, const struct local_service *s, struct multimap *out)
{
    const struct shared_port own = shared_port_of(b, s), next = shared_port_of(b, s->successor);

    for (size_t i = 0; i < b->authorization_count; i++) {
        const struct authorization_policy *p = b->authorizations[i]->spec;
        const struct str ns = b->authorizations[i]->meta.ns;

        if (p->action == AUTHZ_CUSTOM && p->provider &&
            (shared_port_is_target(&own, ns, &p->target) ||
             shared_port_is_target(&next, ns, &p->target)))
            multimap_add(out, compile_authorizer_name(b, b->authorizations[i]),
                         b->authorizations[i]);
    }
}

static struct str *sorted_names(struct compiler *b, const struct map *providers)
{
    struct str *names = ARENA_ARRAY(&b->tmp, providers->count, struct str);
    const struct map_entry *e;

    for (size_t i = 0, count = 0; (e = map_each(providers, &i));)
        NEXT_SLOT(names, count, providers->count) = e->key;
    qsort(names, providers->count, sizeof(*names), str_compare);
    return names;
}

/* An authorizer that can judge only requests refuses every TCP connection that its rules match. At
 * a gateway, a rule for some hosts must not close what belongs to others. */
static bool is_only_for_its_hosts(const struct listener *l, const struct extension_provider *from,
                                  const struct authorizer *to)
{
    return l->kind == LISTENER_GATEWAY &&
           (to->protocol == AUTHORIZER_PASSWORD || (from && from->authz_http));
}

/* `own` are the policies that name the authorizer. */
static void fill_rules(struct compiler *b, const struct local_service *s, struct listener *l,
                       struct multimap_list own, bool by_server_name, struct authorizer *to)
{
    struct object **naming = ARENA_ARRAY(&b->tmp, own.count, struct object *);
    struct service_policies policies;

    for (size_t i = 0; i < own.count; i++)
        naming[i] = own.items[i];
    policies = compile_service_policies(b, s, naming, own.count);
    for (unsigned i = 0; i < 4; i++) {
        struct policy_set set = {.action = POLICY_CUSTOM, .is_dry_run = i & 1, .is_tcp = i & 2};

        if (listener_may_carry(l, set.is_tcp) &&
            compile_policy_set(b, &policies, &l->part.arena, by_server_name, &set))
            to->rules[to->rule_count++] = set;
    }
}

void compile_authorizers(struct compiler *b, const struct local_service *s, struct listener *l)
{
    struct multimap policies = {0};
    struct str *names;
    size_t count;

    find_policies(b, s, &policies);
    count = policies.lists.count;
    if (count == 0)
        return;
    names = sorted_names(b, &policies.lists);
    l->authorizers = ARENA_ARRAY(&l->part.arena, count, struct authorizer);
    for (size_t i = 0; i < count; i++) {
        struct authorizer *to = &l->authorizers[l->authorizer_count++];
        const struct extension_provider *from = compile_provider(b, names[i]);
        const struct multimap_list own = multimap_get(&policies, names[i]);

        to->name = arena_str(&l->part.arena, names[i]);
        if (!compile_password(b, &l->part.arena, to) && from)
            fill_provider(b, &l->part.arena, from, to);
        to->rules = ARENA_ARRAY(&l->part.arena, s->successor ? 8 : 4, struct policy_set);
        fill_rules(b, s, l, own, is_only_for_its_hosts(l, from, to), to);
        if (s->successor)
            fill_rules(b, s->successor, l, own, false, to);
        if (to->protocol == AUTHORIZER_UNKNOWN)
            findings_add(b->f, FIND_REFERENCE, SEVERITY_WARNING,
                         "AuthorizationPolicies ask the provider \"%.*s\", but %s: what they match "
                         "is refused",
                         STR_ARG(names[i]),
                         !from ? "the MeshConfig has none of that name"
                         : from->authz_http || from->authz_grpc ? "there is no such service"
                                                                : "it does not authorize");
    }
    multimap_done(&policies);
}
