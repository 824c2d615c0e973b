/* What all Envoys are told of ejections, removals and revoked grants: whom to refuse, and the
 * events for which they drain open connections. Hosts are removed every day, so a removal is no
 * such event.
 *
 * Envoy refuses a handshake by the name of the certificate's holder (pki/holder.h), which needs no
 * record of the certificate. The serial numbers in the ledger serve for requests on a kept
 * connection. */
#include "cmd/modules/envoy/server/envoy_parts.h"
#include "cmd/server/hosts/ejections.h"
#include "cmd/server/hosts/revoked_certificates.h"
#include "mesh/base/bounded.h"
#include "mesh/base/text.h"
#include "pki/ca.h"
#include "pki/holder.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

/* An expired certificate stays listed while its connections take requests. The last one of HTTP/1
 * may come after Envoy's idle time of an hour. */
#define EXPIRED_MS (ENVOY_REQUESTS_MS + 5400000)

/* ---- holders ---- */

/* An ejection is for ever. Anything else counts until it is lifted, or until every certificate has
 * expired that the host may have got before. Name constraints cannot express an allow list. */
static bool is_in_force(const struct server_state *s, const struct ledger_ejection *row)
{
    return !ledger_is_revocation(row) ||
           (row->key_count > 0 && !ledger_revoked_of(row).is_allow_list &&
            ejections_end_of(s, row) > loop_wall_ms(s->loop));
}

/* In this order, so that a limit cuts off no ejection. */
enum loss { LOSS_EJECTION, LOSS_REMOVAL, LOSS_GRANT, LOSS_KINDS };

static enum loss loss_of(const struct ledger_ejection *row)
{
    if (!ledger_is_revocation(row))
        return LOSS_EJECTION;
    return ledger_revoked_of(row).is_removal ? LOSS_REMOVAL : LOSS_GRANT;
}

static void list_holders(const struct server_state *s, const struct ledger_ejection *rows,
                         size_t count, struct envoy_revocations *r)
{
    struct map refused = {0}; /* the pins of hosts that are refused as a whole */

    r->holders = ARENA_ARRAY(&r->arena, count + 1, struct str);
    for (enum loss loss = 0; loss < LOSS_KINDS; loss++) {
        for (const struct ledger_ejection *row = rows; row < rows + count; row++) {
            struct ledger_revoked what = {0};

            if (loss_of(row) != loss || !is_in_force(s, row) || map_get(&refused, row->pin))
                continue;
            if (loss == LOSS_GRANT)
                what = ledger_revoked_of(row);
            else
                map_put(&refused, row->pin, r);
            NEXT_SLOT(r->holders, r->holder_count, count) =
                holder_name(&r->arena, row->pin, what.ns, what.account);
        }
    }
    map_done(&refused);
}

/* ---- events ---- */

static struct str identity_of(const struct server_state *s, struct str ns, struct str account,
                              struct arena *a)
{
    return arena_printf(a, "spiffe://%s/ns/%.*s/sa/%.*s", s->settings.trust_domain, STR_ARG(ns),
                        STR_ARG(account));
}

static void add_word(struct buf *words, struct str word)
{
    if (!str_has_word(buf_str(words), word))
        buf_printf(words, "%s%.*s", words->n ? " " : "", STR_ARG(word));
}

/* Those of an ejected host. *out stays empty, for any, if a restore may have lost some. */
static int find_identities(const struct server_state *s, const struct ledger_ejection *row,
                           struct arena *a, struct str *out, struct err *err)
{
    const struct registry_host *h = registry_host(s->registry, row->host);
    struct str offered = row->offered, name, ns;
    struct ledger_certificate *list;
    int64_t restored_ms;
    struct buf words;
    size_t count;

    if (ledger_restored_at(s->store, &restored_ms, err))
        return -1;
    if (restored_ms > (h ? h->created_ms : 0))
        return 0;
    if (ledger_certificate_list(s->store, row->host, STR_NONE, 0, a, &list, &count, err))
        return -1;
    buf_init(&words, SIZE_MAX / 2);
    for (size_t i = 0; i < count; i++)
        add_word(&words, list[i].identity);
    while (str_next(&offered, ' ', &name) && str_cut(&name, '/', &ns))
        add_word(&words, identity_of(s, ns, name, a));
    *out = arena_str(a, buf_str(&words));
    buf_done(&words);
    return 0;
}

/* A removal has rows of the same form. */
static bool is_revoked_grant(const struct server_state *s, const struct ledger_ejection *row)
{
    const struct ledger_revoked what = ledger_revoked_of(row);
    const struct registry_host *h = registry_host(s->registry, what.host);

    return h && !what.is_removal && !what.is_allow_list && row->key_count > 0 &&
           !registry_may_be(s->registry, h, what.ns, what.account);
}

/* The first event is a root that its predecessor has not certified, and that thus ends all trust in
 * that one. */
static int list_events(const struct server_state *s, const struct ledger_ejection *rows,
                       size_t count, struct envoy_revocations *r, struct err *err)
{
    struct arena *a = &r->arena;

    r->events = ARENA_ARRAY(a, count + 1, struct envoy_revocation);
    if (!ca_is_cross_signed(s->ca))
        NEXT_SLOT(r->events, r->event_count, count + 1) =
            (struct envoy_revocation){.id = arena_hex(a, ca_pin(s->ca), HASH_BYTES)};
    for (const struct ledger_ejection *row = rows; row < rows + count; row++) {
        const struct ledger_revoked what = ledger_revoked_of(row);
        struct str identities = STR_NONE;

        if (!ledger_is_revocation(row)) {
            if (find_identities(s, row, a, &identities, err))
                return -1;
        } else if (is_revoked_grant(s, row)) {
            identities = identity_of(s, what.ns, what.account, a);
        } else {
            continue;
        }
        NEXT_SLOT(r->events, r->event_count, count + 1) =
            (struct envoy_revocation){row->host, identities};
    }
    return 0;
}

/* ---- serial numbers ---- */

static int list_serials(const struct server_state *s, struct envoy_revocations *r, struct err *err)
{
    struct revoked_certificates list;
    struct buf text;

    if (revoked_certificates_list(s, loop_wall_ms(s->loop) - EXPIRED_MS, &r->arena, &list, err))
        return -1;
    r->is_cut = MAX(list.count, r->holder_count) > CRL_ENTRIES_MAX;
    r->end_ms = list.count > 0 ? list.last_end_ms + EXPIRED_MS : 0;
    list.count = MIN(list.count, CRL_ENTRIES_MAX);
    buf_init(&text, SIZE_MAX / 2);
    for (size_t i = 0; i < list.count; i++)
        buf_printf(&text, "%.*s ", STR_ARG(list.entries[i].serial));
    r->serials = arena_lower(&r->arena, buf_str(&text));
    buf_done(&text);
    return 0;
}

void envoy_revocations_forget(struct envoy_revocations *r)
{
    if (r->is_known)
        arena_done(&r->arena);
    *r = (struct envoy_revocations){0};
}

static int find_all(const struct server_state *s, struct envoy_revocations *r, struct err *err)
{
    struct ledger_ejection *rows;
    size_t count;

    if (ledger_ejection_list(s->store, &r->arena, &rows, &count, err))
        return -1;
    list_holders(s, rows, count, r);
    return list_events(s, rows, count, r, err) ? -1 : list_serials(s, r, err);
}

int envoy_revocations_fill(struct envoy_revocations *r, const struct server_state *s,
                           struct envoy_input *in, struct err *err)
{
    if (!r->is_known || (r->end_ms && r->end_ms <= loop_wall_ms(s->loop))) {
        envoy_revocations_forget(r);
        arena_init(&r->arena);
        r->is_known = true;
        if (find_all(s, r, err)) {
            envoy_revocations_forget(r);
            return err_wrap(err, "cannot list the revoked certificates");
        }
    }
    in->revoked_holders = r->holders;
    in->revoked_holder_count = MIN(r->holder_count, CRL_ENTRIES_MAX);
    in->revoked_serials = r->serials;
    in->revocations = r->events;
    in->revocation_count = r->event_count;
    return 0;
}
