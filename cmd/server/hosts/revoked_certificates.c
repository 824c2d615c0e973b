#include "cmd/server/hosts/revoked_certificates.h"

#include "mesh/base/map.h"
#include "pki/ca.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

struct listing {
    const struct server_state *server;
    struct arena *arena;
    int64_t after_ms, last_end_ms;
    struct map serials; /* -> struct ledger_ejection *; two records may cover one certificate */
};

static bool covers(const struct ledger_ejection *e, const struct ledger_certificate *c)
{
    return !ledger_is_revocation(e) || str_is_listed(e->keys, e->key_count, c->pin);
}

static int add_certificates(struct listing *l, struct ledger_ejection *e, struct err *err)
{
    /* A removed host that has joined again has its certificates under the new id. */
    const struct registry_host *h = registry_host_by_pin(l->server->registry, e->pin);
    struct ledger_certificate *list;
    size_t n;

    if (e->until_ms <= l->after_ms)
        return 0;
    if (ledger_certificate_list(l->server->store, h ? h->id : ledger_revoked_of(e).host, STR_NONE,
                                0, l->arena, &list, &n, err))
        return -1;
    for (size_t i = 0; i < n; i++) {
        if (list[i].not_after_ms <= l->after_ms || !covers(e, &list[i]) ||
            map_get(&l->serials, list[i].serial))
            continue;
        map_put(&l->serials, list[i].serial, e);
        l->last_end_ms = MAX(l->last_end_ms, list[i].not_after_ms);
    }
    return 0;
}

int revoked_certificates_list(const struct server_state *s, int64_t after_ms, struct arena *a,
                              struct revoked_certificates *out, struct err *err)
{
    struct listing l = {.server = s, .arena = a, .after_ms = after_ms};
    const struct map_entry *one;
    struct ledger_ejection *rows;
    struct crl_entry *next;
    size_t n = 0;
    int rc = ledger_ejection_list(s->store, a, &rows, &n, err);

    for (size_t i = 0; rc == 0 && i < n; i++)
        rc = ledger_is_revocation(&rows[i]) ? 0 : add_certificates(&l, &rows[i], err);
    for (size_t i = 0; rc == 0 && i < n; i++)
        rc = ledger_is_revocation(&rows[i]) ? add_certificates(&l, &rows[i], err) : 0;
    next = ARENA_ARRAY(a, l.serials.count + 1, struct crl_entry);
    *out = (struct revoked_certificates){next, l.serials.count, l.last_end_ms};
    for (size_t i = 0; (one = map_each(&l.serials, &i)); next++)
        *next = (struct crl_entry){arena_str(a, one->key),
                                   ((const struct ledger_ejection *)one->value)->at_ms};
    map_done(&l.serials);
    return rc;
}

/* During a rotation there are two issuers, and both lists are complete: the issuer of a certificate
 * is not recorded, and serial numbers are random. */
int revoked_certificates_sign(const struct server_state *s, const struct revoked_certificates *list,
                              int64_t valid_ms, struct buf *pem, struct err *err)
{
    const int64_t now_ms = loop_wall_ms(s->loop);
    struct ca_view v;

    ca_view(s->ca, &v);
    for (int i = 0; i < 2; i++) {
        const struct authority *by = i ? v.next : v.current;
        struct crl_draft draft = {
            .entries = list->entries, .count = list->count, .number = (uint64_t)now_ms};

        if (!by || !by->key)
            continue;
        draft.issuer = by->chain;
        draft.issuer_key = by->key;
        draft.now_ms = now_ms;
        draft.next_ms = now_ms + valid_ms;
        if (crl_write(&draft, pem, err))
            return -1;
    }
    return 0;
}
