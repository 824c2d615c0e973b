/* `weft server check`: proves, with the server stopped, that what is stored is whole. Every part is
 * looked at, so that one run tells all that is wrong. */
#include <stdio.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/offline/passphrase.h"
#include "cmd/server/state/settings.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "pki/ca.h"
#include "store/records/check.h"
#include "store/records/ledger.h"
#include "store/records/revision.h"
#include "store/store.h"

/* One line per part, or an item if there is a writer. */
static bool show(struct json_writer *w, const char *part, int rc, const struct err *err,
                 const char *good)
{
    if (!w) {
        output_text("  %-10s %s\n", part, rc ? err->text : good);
        return rc == 0;
    }
    json_object(w, NULL);
    json_cstr(w, "part", part);
    json_bool(w, "ok", rc == 0);
    json_cstr(w, "detail", rc ? err->text : good);
    json_end(w);
    return rc == 0;
}

static bool check_rows(struct json_writer *w, struct store *s, struct arena *a)
{
    struct revision_health health = {0};
    struct check_counts counts = {0};
    struct err err;
    int64_t rows = 0;
    bool good = true;
    int rc;

    rc = revision_check(s, &health, &err);
    good &= show(w, "revisions", rc, &err,
                 arena_printf(a,
                              "%lld to %lld, whole; %zu objects read; %zu unfinished commits, "
                              "which the next start removes",
                              (long long)health.first, (long long)health.head, health.objects,
                              health.orphans)
                     .p);
    rc = ledger_audit_verify(s, &rows, &err);
    good &= show(w, "audit", rc, &err,
                 arena_printf(a, "%lld rows, the chain is whole", (long long)rows).p);
    rc = check_hosts(s, &counts, &err);
    good &= show(w, "hosts", rc, &err, arena_printf(a, "%zu, each with its key", counts.hosts).p);
    rc = check_tokens(s, &counts, &err);
    good &= show(w, "tokens", rc, &err, arena_printf(a, "%zu, none overused", counts.tokens).p);
    return good;
}

/* Without the passphrase an encrypted key cannot be compared: no inconsistency. */
static bool check_ca(struct json_writer *w, struct store *s, const char *dir, const struct args *args,
                     const struct server_settings *settings, struct arena *a)
{
    struct secret record, passphrase;
    struct buf until;
    struct ca_view v = {.stage = CA_STEADY};
    struct err err, ignored;
    struct ca *ca;
    bool good;

    buf_init(&until, 64);
    secret_init(&passphrase, CA_PASSPHRASE_MAX);
    if (passphrase_find(args, settings, &passphrase, &ignored))
        buf_clear(&passphrase.buf);
    secret_init(&record, CA_RECORD_MAX);
    ca = authority_row_read(s, dir, &record.buf, &err) ? NULL : ca_look(dir, secret_str(&record), secret_str(&passphrase), &err);
    secret_done(&record);
    if (ca) {
        ca_view(ca, &v);
        time_format(&until, ca_issuer_not_after_ms(ca), false);
    }
    good = show(w, "authority", ca ? 0 : -1, &err,
                arena_printf(a, "%s; the issuer ends %.*s",
                             v.is_locked ? "root and issuer fit, the key is encrypted and was not looked at" : "root, issuer and key fit",
                             STR_ARG(buf_str(&until)))
                    .p);
    secret_done(&passphrase);
    buf_done(&until);
    ca_close(ca);
    return good;
}

int server_check(const struct args *a)
{
    struct server_settings settings = {0};
    struct store *store;
    struct arena arena;
    struct err err;
    const char *state = args_text(a, "state-dir", NULL), *db;
    bool good = true;
    int rc = 0;

    arena_init(&arena);
    if (!state || args_has(a, "config-dir")) {
        rc = server_settings_read(server_config_path(a, &arena), &arena, &settings, &err);
        state = state ? state : settings.state_dir;
    }
    if (rc == 0) {
        db = server_path(&arena, state, SERVER_DATABASE);
        store = store_open_whole(db, &err);
        rc = !store && (err.code == ERR_CONFLICT || err.code == ERR_MISSING) ? -1 : 0;
        if (rc == 0) { /* it is there and ours: what is wrong with it is a finding */
            struct output_object o;
            struct json_writer *w = output_is_json(a) ? output_begin(&o) : NULL;

            if (w)
                json_array(w, "items");
            good = show(
                w, "database", store ? 0 : -1, &err,
                store
                    ? arena_printf(&arena, "%s, whole, at %lld", db, (long long)store_seq(store)).p
                    : "");
            good &= store ? check_rows(w, store, &arena) : false;
            good &= store && check_ca(w, store, server_path(&arena, state, SERVER_CA), a, &settings, &arena);
            if (w) {
                json_end(w);
                output_end(&o);
            }
        }
        store_close(store);
    }
    arena_done(&arena);
    if (rc && err.code == ERR_CONFLICT)
        (void)err_wrap(&err, "while the server runs, weft get audit --verify checks the audit log");
    if (rc)
        return command_failed(&err);
    return good ? EXIT_DONE : EXIT_FINDINGS;
}
