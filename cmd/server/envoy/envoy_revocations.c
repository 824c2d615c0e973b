/* What all Envoys are told of ejections, removals and revoked grants: a revocation list, so that
 * they refuse new connections and requests, and the events for which they drain open ones. Hosts
 * are removed every day, so a removal is no such event.
 *
 * The list is valid for as long as its issuer is. Envoy refuses all peers once a list has expired,
 * and no server may be there to renew it. */
#include "cmd/server/envoy/envoy_parts.h"
#include "cmd/server/hosts/revoked_certificates.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/bounded.h"
#include "mesh/base/text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/mesh_config.h"
#include "pki/ca.h"
#include "store/records/ledger.h"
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

bool envoy_may_have_revocation_list(const struct server_state *s)
{
    struct revoked_certificates list;
    struct err ignored; /* it may then */
    struct arena a;
    bool has_any;

    if (envoy_revocation_obstacle(s))
        return false;
    arena_init(&a);
    has_any = revoked_certificates_list(s, loop_wall_ms(s->loop) - EXPIRED_MS - WITHDRAWAL_MS, &a,
                                        &list, &ignored) ||
              list.count > 0;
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
 * that one. */
static int list_events(const struct server_state *s, struct envoy_revocations *r, struct err *err)
{
    struct arena *a = &r->arena;
    struct ledger_ejection *rows;
    size_t count;

    if (ledger_ejection_list(s->store, a, &rows, &count, err))
        return -1;
    r->events = ARENA_ARRAY(a, count + 1, struct envoy_revocation);
    if (!ca_is_cross_signed(s->ca))
        NEXT_SLOT(r->events, r->event_count, count + 1) =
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
        NEXT_SLOT(r->events, r->event_count, count + 1) =
            (struct envoy_revocation){row->host, identities};
    }
    return 0;
}

/* ---- the list ---- */

static int make_lists(const struct server_state *s, struct envoy_revocations *r, struct err *err)
{
    struct revoked_certificates list;
    struct buf text;
    int rc;

    if (revoked_certificates_list(s, loop_wall_ms(s->loop) - EXPIRED_MS, &r->arena, &list, err))
        return -1;
    r->is_cut = list.count > CRL_ENTRIES_MAX;
    r->end_ms = list.count > 0 ? list.last_end_ms + EXPIRED_MS : 0;
    list.count = MIN(list.count, CRL_ENTRIES_MAX);
    buf_init(&text, SIZE_MAX / 2);
    rc = list.count > 0 ? revoked_certificates_sign(s, &list, 0, &text, err) : 0;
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

    if (!r->is_known || (r->end_ms && r->end_ms <= loop_wall_ms(s->loop))) {
        envoy_revocations_forget(r);
        arena_init(&r->arena);
        r->is_known = true;
        if (list_events(s, r, err) || make_lists(s, r, err)) {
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
