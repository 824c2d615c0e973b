/* What a restore knows of the revisions after the backup, and tells the restored server
 * (cmd/server/session/hold.h).
 *
 * If the database that is replaced has them, going back is deliberate, and the hosts follow. The
 * restore only stops if that could admit a caller. Otherwise only the hosts know what is lost, and
 * the server waits for their reports.
 */
#pragma once

#include "cmd/server/offline/later_documents.h"

struct lost_revisions {
    size_t count;                   /* of them in the database that is replaced */
    struct document_names openings; /* whose state in the backup may admit more callers */
    bool awaits_hosts;
};

/* `before` is the database of the same mesh that is replaced, or NULL. Returns true if it has
 * revisions after the backup, or the same ones. Call it before `restored` gets a revision. */
bool lost_revisions_are_known(struct store *restored, struct store *before);
/* If they are known: keep a change that awaits confirmation in `restored`, but not in `before`. */
int lost_revisions_keep_confirmation(struct store *restored, struct store *before, int64_t now_ms,
                                     struct arena *a, struct err *err) MUST_USE;
/* `before` is NULL unless they are known. Call it when `restored` has its documents and hosts. */
int lost_revisions_note(struct store *restored, struct store *before, int64_t now_ms,
                        struct arena *a, struct lost_revisions *out, struct err *err) MUST_USE;
