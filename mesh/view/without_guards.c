#include "mesh/view/without_guards.h"

#include "mesh/base/bounded.h"
#include "mesh/catalog/parts.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

/* It appears in the agent's warning. */
#define NO_PROVIDER "passwords need an agent of release 0.5"

static struct http_rule closed_rule(const struct http_rule *from, struct arena *a)
{
    struct http_rule to = {.name = from->name,
                           .match = from->match,
                           .match_count = from->match_count,
                           .timeout_ns = DURATION_UNSET,
                           .direct_response = ARENA_NEW(a, struct http_direct_response)};

    to.direct_response->status = 503;
    to.direct_response->body = ARENA_NEW(a, struct http_body);
    to.direct_response->body->has_string = true;
    to.direct_response->body->string = STR("the proxy is too old for the limit of this route");
    return to;
}

static void *close_routes(const struct virtual_service *from, struct arena *a)
{
    struct virtual_service *to = NULL;

    for (size_t i = 0; i < from->http_count; i++) {
        if (from->http[i].max_request_bytes == 0)
            continue;
        if (!to) {
            to = arena_copy(a, from, sizeof(*from));
            to->http = arena_copy(a, from->http, from->http_count * sizeof(*from->http));
        }
        to->http[i] = closed_rule(&from->http[i], a);
    }
    return to;
}

static void *close_policy(const struct authorization_policy *from, struct arena *a)
{
    struct authorization_policy *to;

    if (!from->provider || from->provider->credential_name.n == 0)
        return NULL;
    to = arena_copy(a, from, sizeof(*from));
    to->provider = ARENA_NEW(a, struct authz_provider);
    to->provider->name = STR(NO_PROVIDER);
    return to;
}

const struct object *without_guards(const struct object *o, struct arena *a)
{
    enum kind_id kind = o->meta.kind->id;
    struct object copy = {.meta = o->meta};

    if (kind == KIND_CREDENTIAL && ((const struct credential *)o->spec)->users_count > 0)
        return NULL;
    if (kind == KIND_VIRTUAL_SERVICE)
        copy.spec = close_routes(o->spec, a);
    else if (kind == KIND_AUTHORIZATION_POLICY)
        copy.spec = close_policy(o->spec, a);
    return copy.spec ? arena_copy(a, &copy, sizeof(copy)) : o;
}

const struct object *without_apr1(const struct object *o, struct arena *a)
{
    const struct credential *from = o->spec;
    struct credential *to;
    struct object *copy;

    if (o->meta.kind->id != KIND_CREDENTIAL || from->users_count == 0)
        return o;
    to = ARENA_NEW(a, struct credential);
    to->users = ARENA_ARRAY(a, from->users_count, struct credential_user);
    for (size_t i = 0; i < from->users_count; i++) {
        if (!str_starts(from->users[i].password_hash, STR("$apr1$")))
            to->users[to->users_count++] = from->users[i];
    }
    if (to->users_count == from->users_count)
        return o;
    copy = ARENA_NEW(a, struct object);
    *copy = (struct object){.meta = o->meta, .spec = to};
    return to->users_count ? copy : NULL;
}

const struct object *without_gateway_targets(const struct object *o, struct arena *a)
{
    const struct policy_target *from = catalog_policy_target(o);
    struct policy_target *to;
    struct object *copy;

    if (!policy_target_has_gateway(from))
        return o;
    copy = ARENA_NEW(a, struct object);
    *copy =
        (struct object){.meta = o->meta, .spec = arena_copy(a, o->spec, o->meta.kind->spec->size)};
    to = (struct policy_target *)(uintptr_t)catalog_policy_target(copy);
    *to = (struct policy_target){
        .target_refs = ARENA_ARRAY(a, from->target_refs_count + 1, struct target_ref)};
    for (size_t i = 0; i < from->target_refs_count; i++) {
        if (!target_ref_is_gateway(&from->target_refs[i]))
            NEXT_SLOT(to->target_refs, to->target_refs_count, from->target_refs_count) =
                from->target_refs[i];
    }
    return to->target_refs_count ? copy : NULL;
}
