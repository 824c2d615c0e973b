/* The table of what has an end. Certificates that documents name, and those of an operator's own
 * etcd, are reported by the agent or server that reads their files. */
#include "cmd/server/certs/rotation.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/state/module.h"
#include "cmd/server/storage/etcd_authority.h"
#include "cmd/server/upkeep/expiries.h"
#include "cmd/server/upkeep/key_holders.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/mesh_config.h"
#include "pki/ca.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"
#include "store/store.h"

#define LONG_LIVED_MS      (7 * CA_DAY_MS)  /* a shorter token is made for one occasion */
#define STANDING_MS        (90 * CA_DAY_MS) /* a token this long is in use from its first use on */
#define WARN_TOKEN_MS      (30 * CA_DAY_MS)
#define WARN_CREDENTIAL_MS (14 * CA_DAY_MS)
#define WARN_TRUSTED_MS    (90 * CA_DAY_MS)
#define LAPSED_MS          (7 * CA_DAY_MS) /* after its last use, an expired credential is reported */

void expiry_list_add(struct expiry_list *l, const struct expiry *e)
{
    *l->end = ARENA_NEW(l->arena, struct expiry);
    **l->end = *e;
    l->end = &(*l->end)->next;
}

/* Is this the last fifth of its lifetime, with less than `most_ms` left? */
static bool is_near(const struct expiry_list *l, int64_t begin_ms, int64_t end_ms, int64_t most_ms)
{
    return end_ms - l->now_ms < MIN(most_ms, (end_ms - begin_ms) / 5);
}

/* ---- the mesh's authority ---- */

/* What follows `weft ca rotate` so that it finds the root's key. */
static struct str key_words(const struct expiry_list *l, const struct ca_view *v)
{
    struct str holders = key_holders_names(l->server, l->arena);

    if (v->shares_root_key)
        return STR("");
    return holders.n ? arena_printf(l->arena, " on %.*s", STR_ARG(holders))
                     : STR(" --root-key FILE");
}

static struct str root_remedy(const struct expiry_list *l, const struct ca_view *v)
{
    struct str partner = rotation_partner(l->server);

    if (!v->is_own_root)
        return STR("have its owner provide a successor, and run weft ca rotate --from DIR");
    if (partner.n == 0)
        return arena_printf(l->arena, "renew it by weft ca rotate --root --keep-key%.*s",
                            STR_ARG(key_words(l, v)));
    return arena_printf(l->arena,
                        "run weft ca rotate --root --keep-key --by-hand%.*s, have the operators of "
                        "%.*s install the output of weft export istio --roots, and then run weft "
                        "ca next twice",
                        STR_ARG(key_words(l, v)), STR_ARG(partner));
}

static struct str issuer_remedy(const struct expiry_list *l, const struct ca_view *v)
{
    if (v->current->not_after_ms < v->current->issuer.not_after_ms)
        return STR("replace the chain by weft ca rotate --from DIR");
    if (!v->is_own_root && !v->shares_root_key && !v->offline_ms &&
        key_holders_names(l->server, l->arena).n == 0)
        return STR("let whoever has the root's key sign the request of weft ca csr");
    return arena_printf(l->arena, "replace it by weft ca rotate%.*s", STR_ARG(key_words(l, v)));
}

static void list_authority(struct expiry_list *l)
{
    const struct str finish = STR("finish the rotation that weft ca status shows");
    const enum ca_end end = ca_ends_soon(l->server->ca, l->now_ms);
    struct expiry e = {.code = PROBLEM_AUTHORITY_EXPIRY, .effect = "no host gets certificates"};
    struct ca_view v;

    ca_view(l->server->ca, &v);
    e.kind = "root";
    e.subject = STR("the certificate of the root");
    e.remedy = v.next ? finish : root_remedy(l, &v);
    e.end_ms = v.current->root.not_after_ms;
    e.is_near = end == CA_END_ROOT;
    expiry_list_add(l, &e);
    e.kind = "issuer";
    e.subject = v.current->not_after_ms < v.current->issuer.not_after_ms
                    ? STR("the certificate of the authority above the issuer")
                    : STR("the certificate of the issuer");
    e.remedy = v.next ? finish : issuer_remedy(l, &v);
    e.end_ms = v.current->not_after_ms;
    e.is_near = end == CA_END_ISSUER;
    expiry_list_add(l, &e);
}

/* Copies of root.crt in other programs cannot be seen from here, so these are notes. */
static void list_former_roots(struct expiry_list *l)
{
    struct cert_info cross;
    struct ca_view v;
    int64_t end_ms;

    ca_view(l->server->ca, &v);
    end_ms = v.renewed_end_ms;
    if (ca_describe_cross(l->server->ca, &cross) && cross.not_after_ms > l->now_ms)
        end_ms = cross.not_after_ms;
    if (end_ms <= l->now_ms)
        return;
    expiry_list_add(
        l, &(struct expiry){
               .kind = "former-root",
               .subject = STR("the former certificate of the root"),
               .remedy = STR("give the present ca/root.crt to whatever has an older copy, such as "
                             "Prometheus, browsers, clients of the API and other meshes"),
               .end_ms = end_ms,
               .is_near = end_ms - l->now_ms < CA_WARN_ROOT_MS});
}

/* ---- other authorities ---- */

/* The certificate that ends last; false if none can be read. */
static bool describe_latest(struct str pem, struct cert_info *out)
{
    struct err unread;
    struct cert_chain *all = cert_parse(pem, &unread);
    struct cert_info one;
    bool has_one = false;

    for (size_t i = 0; all && i < cert_count(all); i++) {
        if (cert_describe(all, i, &one, &unread) ||
            (has_one && one.not_after_ms <= out->not_after_ms))
            continue;
        *out = one;
        has_one = true;
    }
    cert_free(all);
    return has_one;
}

static void list_trusted(struct expiry_list *l)
{
    const struct mesh_config *m = catalog_mesh_config(publish_catalog(l->server->publish));
    struct cert_info c;

    for (size_t i = 0; m && i < m->authorities_count; i++) {
        if (!describe_latest(m->authorities[i].pem, &c))
            continue;
        expiry_list_add(
            l, &(struct expiry){
                   .kind = "trusted-authority",
                   .name = arena_printf(l->arena, "%zu", i),
                   .subject = arena_printf(
                       l->arena, "the authority \"%s\" in caCertificates[%zu] of the MeshConfig",
                       c.subject, i),
                   .remedy = STR("put its successor into that entry, or remove the entry"),
                   .end_ms = c.not_after_ms,
                   .is_near = is_near(l, c.not_before_ms, c.not_after_ms, WARN_TRUSTED_MS),
                   .effect = "its workloads are refused",
                   .code = PROBLEM_TRUSTED_AUTHORITY_EXPIRY});
    }
}

static void list_etcd(struct expiry_list *l)
{
    struct etcd_authority etcd;
    struct cert_info c;
    struct err absent;

    if (!store_is_shared(l->server->store) ||
        etcd_authority_load(l->server->store, l->arena, &etcd, &absent) ||
        !describe_latest(etcd.signer.cert, &c))
        return;
    expiry_list_add(
        l, &(struct expiry){.kind = "etcd-authority",
                            .subject = STR("the authority of etcd"),
                            .remedy = STR("replace it by weft server rotate-key"),
                            .end_ms = c.not_after_ms,
                            .is_near = is_near(l, c.not_before_ms, c.not_after_ms, CA_WARN_ROOT_MS),
                            .code = PROBLEM_ETCD_CERTIFICATE});
}

/* ---- tokens ---- */

/* When its uses run out at the rate so far; EXPIRY_NO_END while that is unknown. */
static int64_t used_up_ms(const struct ledger_token *t)
{
    int64_t age_ms = t->used_ms - t->created_ms, used = t->uses_max - t->uses_left;

    if (age_ms < LONG_LIVED_MS || used <= 0)
        return EXPIRY_NO_END;
    return t->used_ms + age_ms / used * t->uses_left;
}

/* Was it used in the second half of its time so far? The first hosts of a rollout do not count. */
static bool is_in_use(const struct expiry_list *l, int64_t created_ms, int64_t used_ms,
                      int64_t end_ms)
{
    if (!used_ms)
        return false;
    return end_ms - created_ms >= STANDING_MS ||
           used_ms - created_ms >= (MIN(l->now_ms, end_ms) - created_ms) / 2;
}

static void add_token(struct expiry_list *l, const struct ledger_token *t)
{
    const bool is_for_fleet = t->uses_max > 1 && t->expires_ms - t->created_ms >= LONG_LIVED_MS;
    const int64_t end_ms = is_for_fleet ? MIN(t->expires_ms, used_up_ms(t)) : t->expires_ms;
    /* Release 0.4.0 has recorded only that it was used. */
    const int64_t used_ms = t->uses_left < t->uses_max ? MAX(t->used_ms, t->created_ms) : 0;
    const bool is_used = is_for_fleet && is_in_use(l, t->created_ms, used_ms, end_ms);
    const bool has_ended = t->uses_left == 0 || t->expires_ms <= l->now_ms;
    struct expiry e = {
        .kind = is_for_fleet ? "join-token" : NULL,
        .name = t->id,
        .subject = arena_printf(l->arena, "the join token %.*s", STR_ARG(t->id)),
        .remedy = arena_printf(l->arena,
                               "replace it where it is stored by a new one from weft token create, "
                               "and run weft token revoke %.*s",
                               STR_ARG(t->id)),
        .end_ms = end_ms,
        .is_near = is_for_fleet && is_near(l, t->created_ms, end_ms, WARN_TOKEN_MS),
        .effect = "machines cannot join with it",
        .code = is_used ? PROBLEM_JOIN_TOKEN_EXPIRY : PROBLEM_NOTE,
        .address = t->address,
        .created_ms = t->created_ms};

    if (t->is_revoked_by_restore && is_for_fleet && !has_ended)
        e.defect = "was revoked by the restore, and machines cannot join with it";
    else if (t->revoked || (has_ended && (!is_used || t->used_ms - t->created_ms < LONG_LIVED_MS)))
        return;
    if (end_ms < t->expires_ms && !has_ended) {
        e.subject = arena_printf(l->arena, "%.*s, with %lld uses left at its rate so far,",
                                 STR_ARG(e.subject), (long long)t->uses_left);
        e.end_ms = MAX(end_ms, (l->now_ms / CA_DAY_MS + 1) * CA_DAY_MS);
    }
    expiry_list_add(l, &e);
}

static void list_tokens(struct expiry_list *l)
{
    struct ledger_token *tokens;
    struct err unread; /* every join reports it */
    size_t count = 0;

    if (ledger_token_list(l->server->store, l->arena, &tokens, &count, &unread))
        return;
    for (size_t i = 0; i < count; i++)
        add_token(l, &tokens[i]);
}

static bool has_successor(const struct operator_row *rows, size_t count,
                          const struct operator_row *row)
{
    for (size_t i = 0; i < count; i++) {
        if (!rows[i].is_revoked && rows[i].expires_ms > row->expires_ms &&
            str_eq(rows[i].name, row->name))
            return true;
    }
    return false;
}

static void add_credential(struct expiry_list *l, const struct operator_row *row, bool is_replaced)
{
    const bool is_long_lived = row->expires_ms - row->created_ms >= LONG_LIVED_MS;
    const bool has_ended = row->expires_ms <= l->now_ms;
    struct operator_use use = {0};
    struct err unread;
    struct str remedy;
    bool is_needed;

    if (operator_use_find(l->server->store, row->id, l->arena, &use, &unread) || !use.at_ms)
        return;
    is_needed = !is_replaced && is_in_use(l, row->created_ms, use.at_ms, row->expires_ms);
    if (has_ended && (!is_needed || !is_long_lived || l->now_ms - use.at_ms > LAPSED_MS))
        return;
    remedy = has_ended
                 ? STR("give its holder a new one with the same name from weft operator create")
                 : arena_printf(l->arena,
                                "give its holder a new one from weft operator create, and "
                                "run weft operator revoke %.*s",
                                STR_ARG(row->id));
    expiry_list_add(
        l, &(struct expiry){.kind = is_long_lived ? "credential" : NULL,
                            .name = row->id,
                            .subject = arena_printf(l->arena, "the credential %.*s of %.*s",
                                                    STR_ARG(row->id), STR_ARG(row->name)),
                            .remedy = remedy,
                            .effect = "its calls are refused",
                            .end_ms = row->expires_ms,
                            .is_near = is_long_lived && is_near(l, row->created_ms, row->expires_ms,
                                                                WARN_CREDENTIAL_MS),
                            .code = is_needed ? PROBLEM_CREDENTIAL_EXPIRY : PROBLEM_NOTE,
                            .address = row->address,
                            .created_ms = row->created_ms,
                            .learns_address = true});
}

/* A login by a provider is renewed by logging in again. */
static void list_credentials(struct expiry_list *l)
{
    struct operator_row *rows;
    struct err unread; /* every request with a token reports it */
    size_t count = 0;

    if (operator_row_list(l->server->store, l->arena, &rows, &count, &unread))
        return;
    for (size_t i = 0; i < count; i++) {
        if (rows[i].provider.n == 0 && !rows[i].is_revoked)
            add_credential(l, &rows[i], has_successor(rows, count, &rows[i]));
    }
}

/* ---- the table ---- */

static void list_modules(struct expiry_list *l)
{
    SERVER_MODULES_CALL(expiries, l);
}

static const struct {
    void (*list)(struct expiry_list *l);
    bool is_authority;
} sources[] = {
    {list_authority, true}, {list_former_roots, true}, {list_trusted, false}, {list_etcd, false},
    {list_tokens, false},   {list_credentials, false}, {list_modules, false},
};

void expiry_list_init(struct expiry_list *l, const struct server_state *s, bool is_authority_only,
                      struct arena *a)
{
    *l = (struct expiry_list){
        .server = s, .arena = a, .now_ms = loop_wall_ms(s->loop), .end = &l->first};
    for (size_t i = 0; i < COUNT(sources); i++) {
        if (sources[i].is_authority || !is_authority_only)
            sources[i].list(l);
    }
}
