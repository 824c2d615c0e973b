/* The copy of the audit log in the server's log. */
#include "cmd/server/state/audit_stream.h"

#include <fcntl.h>

#include "mesh/os/file.h"
#include "test/unit/fixtures/audit_rows.h"

static void write_rows(struct server_world *m, int count, struct str message)
{
    struct ledger_audit row = m->alice;

    row.message = message;
    for (int i = 0; i < count; i++)
        WORLD_OK(&m->w, ledger_audit_write(m->w.store, &row, &m->w.err));
}

/* Run a stream for three seconds, in which `count` rows are added. Returns what it has logged. */
static struct str run_stream(struct server_world *m, int count, struct str message)
{
    const char *path = server_path(&m->w.arena, m->w.dir, "log");
    int saved = dup(STDERR_FILENO), fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    struct audit_stream *x = audit_stream_new(&m->state, &m->w.err);
    struct str text;
    struct buf b;

    CHECK(x && fd >= 0);
    write_rows(m, count, message);
    dup2(fd, STDERR_FILENO);
    for (int i = 0; i < 30; i++)
        server_pass(m, 100);
    audit_stream_free(x);
    dup2(saved, STDERR_FILENO);
    close(saved);
    close(fd);
    buf_init(&b, 1 << 20);
    WORLD_OK(&m->w, file_read(path, &b, &m->w.err));
    text = arena_str(&m->w.arena, buf_str(&b));
    buf_done(&b);
    return text;
}

/* Behind their colons, the lines have exactly the rows after `head`. */
static void check_rows(struct server_world *m, struct str log, int64_t head)
{
    struct buf logged, stored;
    struct ledger_row *rows;
    struct str line;
    size_t count, at;

    buf_init(&logged, 1 << 20);
    buf_init(&stored, 1 << 20);
    while (str_cut(&log, '\n', &line)) {
        CHECK(text_has(line, " audit log=audit row=") && str_find(line, STR(": "), &at));
        buf_add(&logged, str_sub(line, at + 2, line.n));
    }
    WORLD_OK(&m->w,
             ledger_audit_list_after(m->w.store, head, 0, &m->w.arena, &rows, &count, &m->w.err));
    for (size_t i = 0; i < count; i++)
        buf_add(&stored, rows[i].json);
    CHECK(count > 0 && str_eq(buf_str(&logged), buf_str(&stored)));
    buf_done(&logged);
    buf_done(&stored);
}

TEST(each_row_is_logged_once_also_if_it_was_written_while_the_server_was_down)
{
    struct server_world m;
    int64_t head;

    server_open(&m);
    write_rows(&m, 2, STR("before the setting"));
    head = audit_head(&m);
    check_rows(&m, run_stream(&m, 3, STR("a line\nrow=1 action=forged")), head);
    head = audit_head(&m);
    write_rows(&m, 70, STR("by another server"));
    check_rows(&m, run_stream(&m, 1, STR("")), head);
    CHECK_INT(run_stream(&m, 0, STR("")).n, 0);
    server_close(&m);
}

TEST(a_long_row_is_logged_whole_in_several_lines)
{
    struct server_world m;
    struct buf message;
    struct str log;

    server_open(&m);
    buf_init(&message, 4096);
    for (int i = 0; i < 1000; i++)
        buf_adds(&message, "\"\xe2\x82\xac");
    log = run_stream(&m, 1, buf_str(&message));
    CHECK(text_has(log, " part=2/2: "));
    check_rows(&m, log, 0);
    buf_done(&message);
    server_close(&m);
}

TEST(a_position_in_another_history_of_the_store_is_not_used)
{
    struct server_world m;
    int64_t head;

    server_open(&m);
    write_rows(&m, 3, STR("of the backup"));
    head = audit_head(&m);
    WORLD_OK(&m.w, file_write(server_path(&m.w.arena, m.w.dir, "audit.position"), STR("other 1\n"),
                              0600, &m.w.err));
    check_rows(&m, run_stream(&m, 1, STR("")), head);
    server_close(&m);
}
