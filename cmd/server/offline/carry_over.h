/* What a restore must not undo: ejections, revocations, and the use of join tokens.
 *
 * Flow:      backup.c has made the database of the backup, and the one before is still there, if it
 *            is not lost.
 * Errors:    for people.
 */
#pragma once

#include "cmd/server/offline/later_documents.h"
#include "cmd/server/offline/lost_revisions.h"
#include "pki/cert.h"
#include "store/records/ledger.h"

struct carry_over_paths {
    const char *restored;
    const char *before; /* only read; the caller has its store_lock */
    const char *work;   /* a folder for a copy of it, which is removed again */
    const char *ca_dir; /* of this machine */
};

struct carried {
    struct ledger_carried ledger;
    struct later_documents documents;
    struct lost_revisions revisions;
    bool keeps_authority;
    /* The root of the replaced database, if that is of the same mesh; else all zero. */
    struct cert_info root;
};

/* A database that is lost or damaged is passed over. A plain copy of a database comes without an
 * authority: that of this machine is then kept, if it can be read. */
int carry_over(const struct carry_over_paths *paths, bool has_authority, struct arena *a,
               struct carried *out, struct err *err);
