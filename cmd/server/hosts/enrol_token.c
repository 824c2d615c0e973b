/* Join tokens: their restrictions, and the join string that is printed once. */
#include "cmd/server/auth/role.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/label_grants.h"
#include "mesh/base/text.h"
#include "mesh/os/log.h"
#include "mesh/schema/identity.h"
#include "pki/ca.h"
#include "pki/key.h"
#include "pki/token.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

/* Limit (Hosts): Lifetime of a join token. If exceeded: It is not created. */
#define JOIN_TTL_MS_MAX     (366ll * 24 * 3600 * 1000)
#define REMOVE_AFTER_MS_MIN 10000 /* as withdraw_after */

int enrol_read_grants(struct str list, bool may_be_any, struct registry_grant *out, size_t *count,
                      struct err *err)
{
    struct str item;

    *count = 0;
    while (str_next(&list, ',', &item)) {
        struct str ns = STR("default"), name = str_trim(item), head;
        bool is_any = may_be_any && str_eq(name, STR("*")), is_whole;

        if (is_any)
            ns = name;
        else if (str_cut(&name, '/', &head))
            ns = head;
        is_whole = !is_any && str_has(item, '/') && str_eq(name, STR("*"));
        if (!is_any && (!identity_label_ok(ns) || !(is_whole || identity_label_ok(name))))
            return err_set(err, ERR_INVALID,
                           "\"%.*s\" is not a service: write NAME, NAMESPACE/NAME or NAMESPACE/*%s",
                           STR_ARG(item), may_be_any ? ", or '*' for every name nobody has" : "");
        if (*count == ENROL_GRANTS_MAX)
            return err_set(err, ERR_LIMIT, "more than %u services at once", ENROL_GRANTS_MAX);
        out[(*count)++] = (struct registry_grant){ns, name, name};
    }
    return 0;
}

static int parse_sources(struct str list, struct str *out, size_t *count, struct err *err)
{
    struct str item;
    struct cidr c;

    *count = 0;
    while (str_next(&list, ',', &item)) {
        if (!cidr_parse(str_trim(item), &c))
            return err_set(err, ERR_INVALID, "\"%.*s\" is not an address range: write 10.0.0.0/16",
                           STR_ARG(item));
        if (*count == ENROL_GRANTS_MAX)
            return err_set(err, ERR_LIMIT, "more than %u ranges in one token", ENROL_GRANTS_MAX);
        out[(*count)++] = str_trim(item);
    }
    return 0;
}

size_t enrol_endpoints(const struct server_state *s, struct str *out)
{
    struct str rest = str_from(s->settings.advertise), one;
    size_t count = 0;

    if (s->peers)
        return peers_addresses(s->peers, STR_NONE, out, TOKEN_ENDPOINTS_MAX);
    while (count < TOKEN_ENDPOINTS_MAX && str_next(&rest, ',', &one)) /* weft server init */
        out[count++] = str_trim(one);
    return count;
}

static int check_for_server(const struct server_state *s, const struct enrol_token *want,
                            struct err *err)
{
    if (want->uses != 1 || want->services.n || want->labels.n || want->needs_approval ||
        want->remove_after_ms)
        return err_set(err, ERR_INVALID,
                       "a token for a server has one use, and can be limited only by ttl and from");
    return enrol_check_shared(s, err);
}

/* Everything that the token allows, for its audit row. */
static void describe_token(const struct ledger_token *t, struct str labels, struct buf *out)
{
    buf_adds(out, t->is_for_server  ? "for a server"
                  : t->unrestricted ? "for any free name"
                                    : "for");
    for (size_t i = 0; i < t->grant_count; i++)
        buf_printf(out, "%s %.*s/%.*s", i ? "," : "", STR_ARG(t->grants[i].ns),
                   STR_ARG(t->grants[i].service));
    buf_printf(out, "; %lld use%s until ", (long long)t->uses_max, t->uses_max == 1 ? "" : "s");
    time_format(out, t->expires_ms, false);
    if (t->pending)
        buf_adds(out, "; needs approval");
    if (t->remove_after_ms)
        buf_printf(out, "; removed after %llds", (long long)(t->remove_after_ms / 1000));
    if (labels.n)
        buf_printf(out, "; labels %.*s", STR_ARG(labels));
    for (size_t i = 0; i < t->source_count; i++)
        buf_printf(out, "%s %.*s", i ? "," : "; from", STR_ARG(t->sources[i]));
}

/* Its row has the object "token ID", which is the actor of the joins that use it. */
static int store_token(struct server_state *s, const struct ledger_token *t, struct str labels,
                       const struct ledger_audit *audit, struct err *err)
{
    struct ledger_audit row = *audit;
    struct buf text;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&text, SIZE_MAX);
    describe_token(t, labels, &text);
    row.action = STR("token.create");
    row.object = arena_printf(&a, "token %.*s", STR_ARG(t->id));
    row.message = buf_str(&text);
    rc = ledger_token_add(s->store, t, &row, err);
    buf_done(&text);
    arena_done(&a);
    return rc;
}

int enrol_token_create(struct server_state *s, const struct enrol_token *want,
                       const struct ledger_audit *audit, struct buf *join, struct buf *id,
                       struct err *err)
{
    struct registry_grant grants[ENROL_GRANTS_MAX];
    struct str sources[ENROL_GRANTS_MAX], endpoints[TOKEN_ENDPOINTS_MAX];
    struct ledger_token row = {.grants = grants, .sources = sources};
    struct token token;
    uint8_t hash[HASH_BYTES];
    struct arena a;
    struct buf hex;
    int rc = -1;

    if (want->uses < 1 || want->uses > 1000000)
        return err_set(err, ERR_INVALID, "uses must be between 1 and 1000000");
    if (want->ttl_ms < 1000 || want->ttl_ms > JOIN_TTL_MS_MAX)
        return err_set(err, ERR_INVALID, "ttl must be between 1s and 8784h");
    if (want->remove_after_ms < 0 ||
        (want->remove_after_ms && want->remove_after_ms < REMOVE_AFTER_MS_MIN))
        return err_set(err, ERR_INVALID, "removeAfter must be at least 10s");
    if (want->is_for_server && check_for_server(s, want, err))
        return -1;
    if (enrol_read_grants(want->services, false, grants, &row.grant_count, err) ||
        parse_sources(want->from, sources, &row.source_count, err) ||
        label_grants_of_token(s, &row, want->labels, NULL, err))
        return -1;
    if (token_mint(ca_pin(s->ca), endpoints, enrol_endpoints(s, endpoints), &token, err))
        return -1;
    buf_init(&hex, 2 * HASH_BYTES + 1);
    token_hash(token.secret, hash);
    hex_encode(&hex, hash, sizeof(hash));
    row.id = str_from(token.id);
    row.secret = buf_str(&hex);
    arena_init(&a);
    row.address = token_address(&token, &a);
    row.uses_max = row.uses_left = want->uses;
    row.created_ms = audit->now_ms;
    row.expires_ms = audit->now_ms + want->ttl_ms;
    row.creator = audit->actor;
    row.is_for_server = want->is_for_server;
    row.unrestricted = row.grant_count == 0 && !want->is_for_server;
    row.pending = want->needs_approval;
    row.remove_after_ms = want->remove_after_ms;
    if (store_token(s, &row, want->labels, audit, err) == 0 &&
        label_grants_of_token(s, &row, want->labels, audit, err) == 0 &&
        token_format(&token, join, err) == 0) {
        buf_adds(id, token.id);
        rc = 0;
    }
    key_wipe(&token, sizeof(token));
    buf_done(&hex);
    arena_done(&a);
    return rc;
}

void enrol_note_refusal(struct server_state *s, const struct ledger_join *j)
{
    struct refused_token *last = &s->stats.refused_token;
    uint8_t shown[HASH_BYTES], stored[HASH_BYTES];
    struct ledger_token t;
    struct err absent;
    struct arena a;

    arena_init(&a);
    if (ledger_token_find(s->store, j->token, &a, &t, &absent) == 0 &&
        hex_decode(j->secret_hash, shown, sizeof(shown)) &&
        hex_decode(t.secret, stored, sizeof(stored)) && hash_eq(shown, stored) && t.uses_max > 1 &&
        (t.revoked ? t.is_revoked_by_restore : t.uses_left == 0 || t.expires_ms <= j->now_ms)) {
        str_fit(last->id, sizeof(last->id), t.id);
        last->wall_ms = j->now_ms;
    }
    arena_done(&a);
}

int enrol_check_lost_revocation(const struct server_state *s, const struct ledger_join *j,
                                struct arena *a, struct err *err)
{
    struct ledger_token t;
    struct err absent; /* spending the token fails for the same reason */

    if (j->admission || ledger_token_find(s->store, j->token, a, &t, &absent) || t.revoked)
        return 0;
    return role_check_lost_revocation(s, t.created_ms, err);
}
