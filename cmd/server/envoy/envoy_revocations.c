/* What all Envoys are told of ejections, removals and revoked grants: a revocation list, so that
 * they refuse new connections and requests, and the events for which they drain open ones. Hosts
 * are removed every day, so a removal is no such event.
 *
 * The list is valid for as long as its issuer is. Envoy refuses all peers once a list has expired,
 * and no server may be there to renew it.
 *
 * A restore may lose the serial numbers of the certificates that are newer than its backup. Only a
 * new issuer ends those early: with any list, Envoy refuses the issuers that have none. */
#include "cmd/server/envoy/envoy_parts.h"
#include "cmd/server/hosts/revoked_certificates.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/bounded.h"
#include "mesh/base/text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/mesh_config.h"
#include "pki/ca.h"
#include "pki/lifetime.h"
#include "store/records/ledger.h"
#include "store/records/ledger_restore.h"
#include "store/records/registry.h"

#define WITHDRAWAL_MS 600000 /* until every Envoy has dropped a list that has become empty */
/* An expired certificate stays listed while its connections take requests. The last one of HTTP/1
 * may come after Envoy's idle time of an hour. */
#define EXPIRED_MS (ENVOY_REQUESTS_MS + 5400000)

const char *envoy_revocation_obstacle(const struct server_state *s)
{
    const struct mesh_config *m = catalog_mesh_config(publish_catalog(s->publish));

    for (size_t i = 0; m && i < m->authorities_count; i++) {
        if (m->authorities[i].trust_domains_count == 0)
            return "the MeshConfig has further roots in caCertificates";
    }
    return ca_is_sole_issuer(s->ca) ? NULL : "an imported root may have further issuers";
}

/* The certificates from before the last restore are valid between these times, or both are 0. */
struct restore {
    int64_t from_ms, end_ms;
    bool has_new_issuer;
};

static int find_restore(const struct server_state *s, struct restore *out, struct err *err)
{
    const int64_t life_ms = s->settings.leaf_ns / 1000000;
    struct ca_view v;
    int64_t at_ms;

    *out = (struct restore){0};
    if (ledger_restored_ms(s->store, &at_ms, err))
        return -1;
    ca_view(s->ca, &v);
    if (at_ms)
        *out = (struct restore){at_ms - life_ms, at_ms + life_ms,
                                v.current->issuer.not_before_ms + LIFETIME_BACKDATE_MS > at_ms};
    return 0;
}

static bool accepts_unknown(const struct restore *r, int64_t now_ms)
{
    return now_ms < r->end_ms && !r->has_new_issuer;
}

bool envoy_accepts_unknown_certificates(const struct server_state *s)
{
    struct restore restore;
    struct err ignored; /* it may then */

    return find_restore(s, &restore, &ignored) || accepts_unknown(&restore, loop_wall_ms(s->loop));
}

/* The list may have no entry. *end_ms is when it is no longer needed, which may be past. */
static int find_list(const struct server_state *s, int64_t now_ms, const struct restore *restore,
                     struct arena *a, struct revoked_certificates *list, int64_t *end_ms,
                     struct err *err)
{
    if (revoked_certificates_list(s, now_ms - EXPIRED_MS, a, list, err))
        return -1;
    *end_ms = MAX(list->last_end_ms + EXPIRED_MS, restore->has_new_issuer ? restore->end_ms : 0);
    return 0;
}

bool envoy_may_have_revocation_list(const struct server_state *s)
{
    const int64_t then_ms = loop_wall_ms(s->loop) - WITHDRAWAL_MS;
    struct revoked_certificates list;
    struct restore restore;
    struct err ignored; /* it may then */
    struct arena a;
    int64_t end_ms;
    bool has_any;

    if (envoy_revocation_obstacle(s))
        return false;
    arena_init(&a);
    has_any = find_restore(s, &restore, &ignored) ||
              find_list(s, then_ms, &restore, &a, &list, &end_ms, &ignored) || end_ms > then_ms;
    arena_done(&a);
    return has_any;
}

/* ---- events ---- */

static int find_identities(const struct server_state *s, struct str host_id, struct arena *a,
                           struct str *out, struct err *err)
{
    struct ledger_certificate *list;
    struct buf words;
    size_t count;

    if (ledger_certificate_list(s->store, host_id, STR_NONE, 0, a, &list, &count, err))
        return -1;
    buf_init(&words, SIZE_MAX / 2);
    for (size_t i = 0; i < count; i++) {
        if (!str_has_word(buf_str(&words), list[i].identity))
            buf_printf(&words, "%s%.*s", words.n ? " " : "", STR_ARG(list[i].identity));
    }
    *out = arena_str(a, buf_str(&words));
    buf_done(&words);
    return 0;
}

/* A removal has rows of the same form. */
static bool is_revoked_grant(const struct server_state *s, const struct ledger_ejection *row)
{
    const struct ledger_revoked what = ledger_revoked_of(row);
    const struct registry_host *h = registry_host(s->registry, what.host);

    return h && !what.is_removal && row->key_count > 0 &&
           !registry_may_be(s->registry, h, what.ns, what.account);
}

/* The first event is a root that its predecessor has not certified, and that thus ends all trust in
 * that one. The last is the end of the certificates that a restore may have lost: a host that was
 * ejected could connect again with one of those. */
static int list_events(const struct server_state *s, const struct restore *restore,
                       struct envoy_revocations *r, struct err *err)
{
    struct arena *a = &r->arena;
    struct ledger_ejection *rows;
    bool is_restore_involved = false;
    size_t count;

    if (ledger_ejection_list(s->store, a, &rows, &count, err))
        return -1;
    r->events = ARENA_ARRAY(a, count + 2, struct envoy_revocation);
    if (!ca_is_cross_signed(s->ca))
        NEXT_SLOT(r->events, r->event_count, count + 2) =
            (struct envoy_revocation){.id = arena_hex(a, ca_pin(s->ca), HASH_BYTES)};
    r->root_event_count = r->event_count;
    for (const struct ledger_ejection *row = rows; row < rows + count; row++) {
        const struct ledger_revoked what = ledger_revoked_of(row);
        struct str identities = STR_NONE;

        if (!ledger_is_revocation(row)) {
            if (find_identities(s, row->host, a, &identities, err))
                return -1;
        } else if (is_revoked_grant(s, row)) {
            identities = arena_printf(a, "spiffe://%s/ns/%.*s/sa/%.*s", s->settings.trust_domain,
                                      STR_ARG(what.ns), STR_ARG(what.account));
        } else {
            continue;
        }
        NEXT_SLOT(r->events, r->event_count, count + 2) =
            (struct envoy_revocation){row->host, identities};
        is_restore_involved |= row->at_ms > restore->from_ms && row->at_ms < restore->end_ms;
    }
    if (is_restore_involved && !accepts_unknown(restore, loop_wall_ms(s->loop)))
        NEXT_SLOT(r->events, r->event_count, count + 2) = (struct envoy_revocation){
            .id = arena_printf(a, "restore %lld", (long long)restore->end_ms)};
    return 0;
}

/* ---- the list ---- */

static int make_lists(const struct server_state *s, const struct restore *restore,
                      struct envoy_revocations *r, struct err *err)
{
    const int64_t now_ms = loop_wall_ms(s->loop);
    struct revoked_certificates list;
    struct buf text;
    int64_t end_ms;
    int rc;

    if (find_list(s, now_ms, restore, &r->arena, &list, &end_ms, err))
        return -1;
    r->is_cut = list.count > CRL_ENTRIES_MAX;
    r->end_ms = end_ms > now_ms ? end_ms : 0;
    if (accepts_unknown(restore, now_ms))
        r->end_ms = r->end_ms ? MIN(r->end_ms, restore->end_ms) : restore->end_ms;
    list.count = MIN(list.count, CRL_ENTRIES_MAX);
    buf_init(&text, SIZE_MAX / 2);
    rc = end_ms > now_ms ? revoked_certificates_sign(s, &list, 0, &text, err) : 0;
    r->lists = arena_str(&r->arena, buf_str(&text));
    buf_clear(&text);
    for (size_t i = 0; i < list.count; i++)
        buf_printf(&text, "%.*s ", STR_ARG(list.entries[i].serial));
    r->serials = arena_lower(&r->arena, buf_str(&text));
    buf_done(&text);
    return rc;
}

void envoy_revocations_forget(struct envoy_revocations *r)
{
    if (r->is_known)
        arena_done(&r->arena);
    *r = (struct envoy_revocations){0};
}

int envoy_revocations_fill(struct envoy_revocations *r, const struct server_state *s,
                           struct envoy_input *in, struct err *err)
{
    const bool has_obstacle = envoy_revocation_obstacle(s) != NULL;
    struct restore restore;

    if (!r->is_known || (r->end_ms && r->end_ms <= loop_wall_ms(s->loop))) {
        envoy_revocations_forget(r);
        arena_init(&r->arena);
        r->is_known = true;
        if (find_restore(s, &restore, err) || list_events(s, &restore, r, err) ||
            make_lists(s, &restore, r, err)) {
            envoy_revocations_forget(r);
            return err_wrap(err, "cannot list the revoked certificates");
        }
    }
    in->revocation_lists = has_obstacle ? STR_NONE : r->lists;
    in->revoked_serials = has_obstacle ? STR_NONE : r->serials;
    in->revocations = r->events;
    /* Without a list, a host whose connections are drained would only connect again. */
    in->revocation_count = has_obstacle ? r->root_event_count : r->event_count;
    return 0;
}
