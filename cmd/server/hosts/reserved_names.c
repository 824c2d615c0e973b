#include "cmd/server/hosts/reserved_names.h"

#include "cmd/server/provider/admission.h"
#include "cmd/server/publish/publish.h"
#include "mesh/kinds/kinds.h"

struct search {
    const struct server_state *server;
    struct str ns, account;
    struct arena *arena;
};

static bool is_among(const struct search *x, const struct registry_grant *grants, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (registry_grant_has_identity(&grants[i], x->ns, x->account))
            return true;
    }
    return false;
}

static struct str find_host(const struct search *x, const struct registry_host *asking)
{
    const struct registry_host *h;

    for (size_t i = 0; (h = registry_host_each(x->server->registry, &i));) {
        if (h != asking && h->state != REGISTRY_EJECTED && is_among(x, h->grants, h->grant_count))
            return h->name;
    }
    return STR_NONE;
}

static struct str find_provider(const struct search *x)
{
    size_t count;
    struct object *const *objects = publish_objects(x->server->publish, &count);

    for (size_t i = 0; i < count; i++) {
        const struct identity_provider *p = objects[i]->spec;

        if (objects[i]->meta.kind->id != KIND_IDENTITY_PROVIDER)
            continue;
        for (size_t k = 0; k < p->hosts_count; k++) {
            const struct ledger_token t = admission_token(&p->hosts[k], x->arena);

            if (is_among(x, t.grants, t.grant_count))
                return arena_printf(x->arena, "the machines of IdentityProvider %.*s",
                                    STR_ARG(objects[i]->meta.name));
        }
    }
    return STR_NONE;
}

static int find_token(const struct search *x, struct str *holder, struct err *err)
{
    const int64_t now_ms = loop_wall_ms(x->server->loop);
    struct ledger_token *tokens;
    size_t count;

    if (ledger_token_list(x->server->store, x->arena, &tokens, &count, err))
        return -1;
    for (const struct ledger_token *t = tokens; t < tokens + count && holder->n == 0; t++) {
        if (ledger_token_is_usable(t, now_ms) && is_among(x, t->grants, t->grant_count))
            *holder = arena_printf(x->arena, "the join token %.*s", STR_ARG(t->id));
    }
    return 0;
}

static int find_holder(void *arg, const struct registry_host *asking, struct str ns,
                       struct str account, struct arena *a, struct str *holder, struct err *err)
{
    const struct search x = {arg, ns, account, a};

    *holder = STR_NONE;
    if (!x.server->settings.service_jwt_issuer)
        return 0;
    *holder = find_host(&x, asking);
    if (holder->n == 0)
        *holder = find_provider(&x);
    return holder->n > 0 ? 0 : find_token(&x, holder, err);
}

void reserved_names_install(struct server_state *s)
{
    registry_set_reservations(s->registry, find_holder, s);
}
