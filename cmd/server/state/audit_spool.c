#include "cmd/server/state/audit_spool.h"

#include "cmd/server/state/settings.h"
#include "mesh/base/buf.h"
#include "mesh/base/text.h"
#include "mesh/os/file.h"

#define SUFFIX     ".audit"
#define FILE_BYTES (256u << 20)

int audit_spool_write(const char *state_dir, const struct ledger_audit *rows, size_t count,
                      struct err *err)
{
    char ulid[TEXT_ULID_MAX];
    const char *path;
    struct buf text;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&text, FILE_BYTES);
    for (size_t i = 0; i < count; i++)
        buf_printf(&text, "%.*s\n", STR_ARG(ledger_audit_format(&rows[i], &a)));
    path = arena_printf(&a, "%s/%s" SUFFIX, state_dir, text_ulid(rows[0].now_ms, ulid)).p;
    rc = text.failed ? err_set(err, ERR_LIMIT, "%s would be too large", path)
                     : file_write(path, buf_str(&text), 0600, err);
    buf_done(&text);
    arena_done(&a);
    return rc;
}

static int parse_rows(struct str text, const char *path, audit_spool_fn *fn, void *arg,
                      struct arena *a, struct err *err)
{
    struct ledger_audit *rows;
    size_t count = 0;
    struct str line;

    for (struct str rest = text; str_cut(&rest, '\n', &line);)
        count++;
    rows = ARENA_ARRAY(a, count + 1, struct ledger_audit);
    for (size_t i = 0; str_cut(&text, '\n', &line); i++) {
        if (ledger_audit_parse(line, a, &rows[i], err) || rows[i].action.n == 0)
            return err_set(err, ERR_INVALID, "%s:%zu is not a row of the audit log", path, i + 1);
    }
    if (text.n || count == 0)
        return err_set(err, ERR_INVALID, "%s is incomplete", path);
    fn(arg, str_from(path), rows, count);
    return 0;
}

int audit_spool_read(const char *state_dir, audit_spool_fn *fn, void *arg, struct err *err)
{
    static const char *const suffixes[] = {SUFFIX, NULL};
    char **names = NULL;
    size_t count = 0;
    int rc = file_list(state_dir, suffixes, &names, &count, err);

    for (size_t i = 0; i < count; i++) {
        const char *path;
        struct buf text;
        struct arena a;

        arena_init(&a);
        buf_init(&text, FILE_BYTES);
        path = server_path(&a, state_dir, names[i]);
        if (file_read(path, &text, err) || parse_rows(buf_str(&text), path, fn, arg, &a, err))
            rc = -1;
        buf_done(&text);
        arena_done(&a);
    }
    file_list_free(names, count);
    return rc;
}
