#include "cmd/modules/providers/server/review.h"

#include "cmd/modules/providers/documents/shared_issuers.h"
#include "cmd/modules/providers/server/digest.h"
#include "cmd/server/auth/confine.h"
#include "cmd/server/change/change.h"
#include "cmd/server/publish/publish.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/log.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"

struct reviewed {
    const struct identity_provider *provider;
    struct str *digests;
};

struct str *review_rule_digests(const struct identity_provider *p, struct arena *a)
{
    struct str *digests = ARENA_ARRAY(a, p->operators_count + 1, struct str);

    for (size_t i = 0; i < p->operators_count; i++) {
        const struct str before[] = {p->issuer, p->audience, i ? digests[i - 1] : STR("")};
        const struct operator_rule *r = &p->operators[i];
        struct buf b;

        buf_init(&b, SIZE_MAX);
        digest_add_texts(&b, before, COUNT(before));
        buf_printf(&b, "rule %.*s %d %d %lld %zu:", STR_ARG(r->role), r->reads_own,
                   r->may_create_credentials, (long long)identity_provider_ttl_ms(p, r),
                   r->when_count);
        for (size_t k = 0; k < r->when_count; k++) {
            digest_add_texts(&b, r->when[k].claim, r->when[k].claim_count);
            digest_add_texts(&b, r->when[k].values, r->when[k].values_count);
        }
        digest_add_texts(&b, r->name_claim, r->name_claim_count);
        digest_add_texts(&b, r->namespaces, r->namespaces_count);
        digests[i] = digest_finish(&b, a);
    }
    return digests;
}

void review_init(struct review *r, const struct server_state *s, struct arena *a)
{
    *r = (struct review){.server = s, .arena = a};
    map_init(&r->providers);
}

void review_done(struct review *r)
{
    map_done(&r->providers);
}

struct str review_add_provider(struct review *r, struct str name, const struct identity_provider *p)
{
    struct reviewed *x = ARENA_NEW(r->arena, struct reviewed);

    *x = (struct reviewed){p, review_rule_digests(p, r->arena)};
    map_put(&r->providers, name, x);
    return arena_printf(r->arena, "%.*s %.*s",
                        STR_ARG(p->operators_count ? x->digests[p->operators_count - 1] : STR("")),
                        STR_ARG(p->login ? p->login->device_client_id : STR("")));
}

/* ---- one credential ---- */

/* Does the provider have the rule with this digest, and may that rule give anything? */
static bool has_rule(const struct reviewed *x, struct str digest)
{
    const struct identity_provider *p = x->provider;

    for (size_t i = 0; i < p->operators_count; i++) {
        if (str_eq(x->digests[i], digest))
            return !shared_issuer_admits_strangers(p->issuer, p->operators[i].when,
                                                   p->operators[i].when_count);
    }
    return false;
}

/* Find the login that a credential is or descends from. Returns its claims, or NULL if they are
 * not stored or cannot be read. */
static const struct node *find_login(struct store *s, const struct operator_row *row,
                                     struct arena *a, struct operator_row *login)
{
    struct node *claims;
    struct err err;

    *login = *row;
    if ((row->login.n > 0 && operator_row_find(s, row->login, a, login, &err)) ||
        operator_claims_find(s, login->id, a, &claims, &err))
        return NULL;
    return claims;
}

/* Is it a valid credential that its provider no longer gives? */
static bool is_outdated(void *arg, const struct operator_row *row)
{
    const struct review *r = arg;
    const struct reviewed *x = map_get(&r->providers, row->provider);
    const struct node *claims;
    struct operator_row login;
    struct arena a;
    bool holds;

    if (row->provider.n == 0 || !operator_row_is_valid(row, loop_wall_ms(r->server->loop)))
        return false;
    if (!x)
        return true;
    arena_init(&a);
    claims = find_login(r->server->store, row, &a, &login);
    holds = claims ? rights_still_hold(x->provider, claims, &login, &a) : has_rule(x, row->rules);
    arena_done(&a);
    return !holds;
}

int review_revoke(struct review *r, struct err *err)
{
    const struct ledger_audit audit = {.now_ms = loop_wall_ms(r->server->loop),
                                       .actor = STR("server"),
                                       .action = STR("operator.revoke"),
                                       .message = STR("their IdentityProvider has changed")};
    size_t revoked;

    return operator_rows_revoke_if(r->server->store, is_outdated, r, &audit, &revoked, err);
}

/* ---- warnings ---- */

/* `p` is NULL if the provider is deleted. */
static void warn_of_logins(const struct server_state *s, const struct object_meta *meta,
                           const struct identity_provider *p, struct findings *f)
{
    struct operator_row *rows;
    size_t count = 0, lost = 0;
    struct review r;
    struct arena a;
    struct err err;

    arena_init(&a);
    review_init(&r, s, &a);
    if (p)
        (void)review_add_provider(&r, meta->name, p);
    if (operator_row_list(s->store, &a, &rows, &count, &err))
        log_warn("the credentials of a provider cannot be counted: %s", err.text);
    for (size_t i = 0; i < count; i++)
        lost += str_eq(rows[i].provider, meta->name) && is_outdated(&r, &rows[i]);
    if (lost > 0)
        object_report(f, meta, NULL, FIND_WARNING, SEVERITY_WARNING,
                      "this change revokes %zu credential%s of logins", lost, lost == 1 ? "" : "s")
            ->hint = STR("their holders must log in again");
    review_done(&r);
    arena_done(&a);
}

static void warn_of_hosts(const struct server_state *s, const struct object_meta *meta,
                          struct findings *f)
{
    const struct str prefix = arena_printf(f->arena, "%.*s/", STR_ARG(meta->name));
    const struct registry_host *h;
    size_t count = 0;

    for (size_t i = 0; (h = registry_host_each(s->registry, &i));)
        count += h->state != REGISTRY_EJECTED && str_starts(h->machine, prefix);
    if (count > 0)
        object_report(f, meta, NULL, FIND_WARNING, SEVERITY_WARNING,
                      "the hosts that this provider has admitted stay members: %zu", count)
            ->hint = STR("admittedBy in weft get hosts -o json shows them; weft host eject takes "
                         "one out");
}

int review_change(struct change *x, enum server_change_step step)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        const bool is_deleted = change_deletes(x, i);

        if (o->meta.kind->id != KIND_IDENTITY_PROVIDER)
            continue;
        if (step == SERVER_CHANGE_CONFINE)
            confine_refuse_kind(publish_index(x->to->server->publish), o, is_deleted, &x->findings);
        if (step == SERVER_CHANGE_WARN)
            warn_of_logins(x->to->server, &o->meta, is_deleted ? NULL : o->spec, &x->findings);
        if (step == SERVER_CHANGE_WARN && is_deleted)
            warn_of_hosts(x->to->server, &o->meta, &x->findings);
    }
    return 0;
}
