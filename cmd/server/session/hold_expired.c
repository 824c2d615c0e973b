/* Hosts whose certificates have expired, while the server may lack revocations.
 *
 * Agents forget a removal once the host's certificates have expired, so only the server keeps such
 * a host out. While hosts are awaited it cannot refuse them all, because each needs a certificate
 * to report. So it stores a row for each. After a restore, or once a revocation is known to be
 * missing, that host is no witness and its services get no credentials. A start alone is no such
 * reason, because a mesh that was switched off for weeks would then stay down. */
#include "cmd/server/session/session_parts.h"

static struct str row_name(struct arena *a, struct str host_id)
{
    return arena_printf(a, "expired/%.*s", STR_ARG(host_id));
}

int hold_note_expiry(const struct server_state *s, struct str host_id, struct err *err)
{
    struct arena a = {0};
    int rc;

    if (s->lost_revocation_ms)
        return err_set(err, ERR_IO,
                       "the server has lost revocations, so it replaces no expired certificate "
                       "until an administrator has repeated those and run weft agree");
    if (!s->sessions->hold.awaits_hosts)
        return 0;
    rc = hold_rows_write(s->store,
                         &(struct hold_row){.host = row_name(&a, host_id), .reason = HOLD_EXPIRED},
                         1, err);
    arena_done(&a);
    return rc;
}

int hold_check_expiry(const struct server_state *s, struct str host_id, struct err *err)
{
    const bool is_restored = s->sessions->hold.awaits_hosts && !s->unverified_ms;
    struct arena a = {0};
    struct hold_row row;
    int rc;

    if (!s->lost_revocation_ms && !is_restored)
        return 0;
    rc = hold_row_read(s->store, row_name(&a, host_id), &a, &row, err);
    if (rc == 0 && row.reason == HOLD_EXPIRED)
        rc = err_set(err, ERR_IO,
                     "the certificate of this host had expired, and the server may have lost its "
                     "removal: see weft status on the server");
    arena_done(&a);
    return rc;
}
