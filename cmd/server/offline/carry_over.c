#include "cmd/server/offline/carry_over.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/server/certs/authority_row.h"
#include "cmd/server/state/module.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/secret.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "pki/ca.h"
#include "store/records/hold_rows.h"
#include "store/records/row.h"
#include "store/store.h"

/* A copy, for opening a database writes to it; NULL: there is none, or it is damaged, which may be
 * why somebody restores. */
static struct store *open_copy(const char *before, const char *copy)
{
    struct store_image *image;
    struct store *s = NULL;
    struct err err;

    (void)unlink(copy); /* of a restore that was cut short */
    if (file_is_absent(before))
        return NULL;
    image = store_image_open_locked(before, &err);
    if (image && store_restore(image, copy, &err) == 0)
        s = store_open(copy, &err);
    if (!s)
        log_info("the former database cannot be read, so only the hosts know of later changes: %s",
                 err.text);
    store_image_close(image);
    return s;
}

/* If the authority of this machine cannot be read, the restored database keeps its own. */
static int keep_authority(struct store *s, struct store *old, const char *ca_dir, bool *is_kept,
                          struct err *err)
{
    struct store_txn t;
    struct secret record;
    struct err lost;
    int rc = 0;

    secret_init(&record, CA_RECORD_MAX);
    store_txn_init(&t);
    *is_kept = authority_row_read(old, ca_dir, &record.buf, &lost) == 0;
    if (*is_kept) {
        store_txn_put(&t, STR(AUTHORITY_ROW), secret_str(&record));
        rc = row_commit(s, &t, "", err);
    }
    store_txn_done(&t);
    secret_done(&record);
    return rc;
}

static bool is_same_mesh(struct store *s, struct store *old)
{
    uint8_t own[HASH_BYTES], theirs[HASH_BYTES];
    struct err absent;

    return old && ledger_secret(s, own, &absent) == 0 && ledger_secret(old, theirs, &absent) == 0 &&
           memcmp(own, theirs, sizeof(own)) == 0;
}

static void read_root(struct store *old, const char *ca_dir, struct cert_info *out)
{
    struct ca *ca = NULL;
    struct ca_view view;
    struct secret record;
    struct err lost;

    secret_init(&record, CA_RECORD_MAX);
    if (authority_row_read(old, ca_dir, &record.buf, &lost) == 0)
        ca = ca_look(ca_dir, secret_str(&record), STR_NONE, &lost);
    if (ca) {
        ca_view(ca, &view);
        *out = view.current->root;
    }
    ca_close(ca);
    secret_done(&record);
}

/* Equal records of the authority show that the passphrase is the same. */
static int ask_modules(struct store *s, struct store *old, struct arena *a, struct err *err)
{
    struct store_kv own, theirs;
    struct err lost;
    bool is_same = store_get(s, STR(AUTHORITY_ROW), a, &own, &lost) == 0 &&
                   store_get(old, STR(AUTHORITY_ROW), a, &theirs, &lost) == 0 &&
                   str_eq(own.value, theirs.value);
    int rc = 0;

    SERVER_MODULES_ASK(rc, carry_over, s, old, is_same, err);
    return rc;
}

int carry_over(const struct carry_over_paths *paths, bool has_authority, struct arena *a,
               struct carried *out, struct err *err)
{
    static const char *const left[] = {"", "-wal", "-shm", ".lock"};
    const struct ledger_audit audit = {.now_ms = clock_wall_ms(),
                                       .actor = STR("restore"),
                                       .source = STR("local"),
                                       .action = STR("host.eject"),
                                       .message = STR("ejected after the backup was made")};
    struct store *s = store_open(paths->restored, err), *old;
    char copy[4096], path[4200];
    bool are_known;
    int rc;

    if (!s)
        return -1;
    (void)snprintf(copy, sizeof(copy), "%s/before.db", paths->work);
    old = open_copy(paths->before, copy);
    if (is_same_mesh(s, old))
        read_root(old, paths->ca_dir, &out->root);
    are_known = is_same_mesh(s, old) && lost_revisions_are_known(s, old);
    rc = ledger_carry_over(s, old, &audit, &out->ledger, err);
    if (rc == 0 && is_same_mesh(s, old))
        rc = hold_revocations_carry_over(s, old, err);
    if (rc == 0 && are_known)
        rc = lost_revisions_keep_confirmation(s, old, audit.now_ms, a, err);
    if (rc == 0)
        rc = later_documents_keep(s, old, audit.now_ms, a, &out->documents, err);
    if (rc == 0)
        rc = lost_revisions_note(s, are_known ? old : NULL, audit.now_ms, a, &out->revisions, err);
    if (rc == 0 && !has_authority)
        rc = keep_authority(s, old, paths->ca_dir, &out->keeps_authority, err);
    if (rc == 0 && is_same_mesh(s, old))
        rc = ask_modules(s, old, a, err);
    store_close(old);
    store_close(s);
    for (size_t i = 0; i < COUNT(left); i++) {
        (void)snprintf(path, sizeof(path), "%s%s", copy, left[i]);
        (void)unlink(path);
    }
    return rc;
}
