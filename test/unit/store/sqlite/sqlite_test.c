/* The store's file: opening, migrations, backups and a full disk. */
#include "test/unit/fixtures/store_world.h"

#include <fcntl.h>
#include <sys/stat.h>

#include "mesh/os/file.h"
#include "store/records/ledger.h"
#include "store/sqlite/migrate.h"

TEST(what_was_written_is_there_after_opening_again)
{
    struct world w = world_open();
    char epoch[32];
    struct stat st;

    world_put(&w, "/a", "1");
    snprintf(epoch, sizeof(epoch), "%s", store_epoch(w.store));
    CHECK_INT(strlen(epoch), 26);
    CHECK_INT(stat(w.path, &st), 0);
    CHECK_INT(st.st_mode & 07777, 0600);
    store_close(w.store);
    w.store = store_open(w.path, &w.err);
    CHECK(w.store);
    CHECK_STR(world_get(&w, "/a").value, "1");
    CHECK_INT(store_seq(w.store), 1);
    CHECK_TEXT(store_epoch(w.store), epoch);
    world_close(&w);
}

TEST(a_second_server_is_kept_out)
{
    struct world w = world_open();

    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_CONFLICT);
    CHECK(strstr(w.err.text, "another weft server"));
    world_close(&w);
}

/* Overwrite bytes of the closed database. user_version is at 60 in the file, big-endian. */
static void patch(struct world *w, off_t at, const void *bytes, size_t n)
{
    int fd;

    store_close(w->store);
    w->store = NULL;
    fd = open(w->path, O_RDWR | O_CLOEXEC);
    CHECK(fd >= 0);
    CHECK_INT(pwrite(fd, bytes, n, at), n);
    close(fd);
}

TEST(a_database_of_a_newer_weft_is_refused_and_not_touched)
{
    static const unsigned char newer[4] = {0, 0, 0, 99};
    struct world w = world_open();
    struct stat before, after;

    world_put(&w, "/a", "1");
    patch(&w, 60, newer, sizeof(newer));
    CHECK_INT(stat(w.path, &before), 0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_UNSUPPORTED);
    CHECK(strstr(w.err.text, "newer weft"));
    CHECK_INT(stat(w.path, &after), 0);
    CHECK_INT(before.st_size, after.st_size);
    CHECK_INT(before.st_mtim.tv_nsec, after.st_mtim.tv_nsec);
    world_close(&w);
}

/* The views of step 2 exist, so doing it again must fail: which shows the copy, and the way back.
 */
TEST(a_migration_that_fails_leaves_the_old_version_and_a_copy)
{
    static const unsigned char older[4] = {0, 0, 0, 1}, latest[4] = {0, 0, 0, 3};
    struct world w = world_open();
    char copy[128];

    CHECK_INT(migrate_latest(), 3);
    world_put(&w, "/a", "1");
    patch(&w, 60, older, sizeof(older));
    CHECK(!store_open(w.path, &w.err));
    CHECK(strstr(w.err.text, "migrating the database to schema 2"));
    snprintf(copy, sizeof(copy), "%s.before-2", w.path);
    CHECK(file_exists(copy));
    patch(&w, 60, latest, sizeof(latest));
    w.store = store_open(w.path, &w.err);
    CHECK(w.store);
    CHECK_STR(world_get(&w, "/a").value, "1");
    world_close(&w);
}

TEST(schema_3_gathers_the_certificates_of_each_host)
{
    static const unsigned char older[4] = {0, 0, 0, 2};
    struct world w = world_open();
    struct ledger_certificate *list;
    size_t n;

    for (int i = 0; i < 70; i++) {
        const char *host = i < 66 ? "A" : "B";

        world_put(&w, arena_printf(&w.arena, "/cert/%02d", i).p,
                  arena_printf(&w.arena,
                               "{\"serial\":\"%02d\",\"identity\":\"x\",\"host\":\"%s\",\"pin\":"
                               "\"p\",\"not_after_ms\":%d}",
                               i, host, i)
                      .p);
        world_put(&w, arena_printf(&w.arena, "/host-cert/%s/%02d", host, i).p, "{}");
    }
    patch(&w, 60, older, sizeof(older));
    w.store = store_open(w.path, &w.err);
    CHECK(w.store);
    CHECK_INT(world_count(&w, "/"), 3);
    OK(ledger_certificate_list(w.store, STR("A"), STR_NONE, 0, &w.arena, &list, &n, &w.err));
    CHECK(n == 66 && str_eq(list[65].serial, STR("65")) && str_eq(list[65].pin, STR("p")) &&
          list[65].not_after_ms == 65);
    OK(ledger_certificate_list(w.store, STR("B"), STR_NONE, 0, &w.arena, &list, &n, &w.err));
    CHECK_INT(n, 4);
    world_close(&w);
}

struct fake_engine {
    int copies, steps, last;
};

static int fake_copy(void *arg, const char *path, struct err *err)
{
    struct fake_engine *f = arg;

    (void)err;
    f->copies++;
    CHECK_TEXT(path, "/nowhere/db.before-2");
    return 0;
}

static int fake_apply(void *arg, const char *text, int version, struct err *err)
{
    struct fake_engine *f = arg;

    (void)err;
    CHECK(text[0]);
    f->steps++;
    f->last = version;
    return 0;
}

TEST(migrations_run_in_order_after_one_copy)
{
    struct fake_engine fresh = {0}, old = {0}, new = {0};
    struct migrate_engine e = {fake_copy, fake_apply, &fresh};
    struct err err;

    CHECK_INT(migrate_run(&e, 0, "/nowhere/db", &err), 0);
    CHECK_INT(fresh.copies, 0);
    CHECK_INT(fresh.steps, migrate_latest());
    CHECK_INT(fresh.last, migrate_latest());
    e.arg = &old;
    CHECK_INT(migrate_run(&e, 1, "/nowhere/db", &err), 0);
    CHECK_INT(old.copies, 1);
    CHECK_INT(old.steps, migrate_latest() - 1);
    e.arg = &new;
    CHECK_INT(migrate_run(&e, migrate_latest(), "/nowhere/db", &err), 0);
    CHECK_INT(new.copies + new.steps, 0);
}

TEST(a_file_that_is_no_database_is_refused)
{
    struct world w = world_open();
    struct err err;

    store_close(w.store);
    w.store = NULL;
    CHECK_INT(file_write(w.path,
                         STR("dear diary, today I did not write a database at all, but I "
                             "wrote more than a hundred bytes of prose."),
                         0600, &err),
              0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_INVALID);
    CHECK(strstr(w.err.text, "not a database of weft"));
    world_close(&w);
}

TEST(a_missing_or_empty_database_is_no_new_one)
{
    struct world w = world_open();

    CHECK(!store_create(w.path, &w.err));
    store_close(w.store);
    w.store = NULL;
    CHECK(!store_create(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_CONFLICT);
    CHECK_INT(truncate(w.path, 0), 0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_INVALID);
    CHECK(strstr(w.err.text, "is empty: restore a backup"));
    CHECK_INT(unlink(w.path), 0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_MISSING);
    CHECK(!file_exists(w.path));
    world_close(&w);
}

TEST(a_damaged_database_is_refused)
{
    struct world w = world_open();
    char key[32], junk[4096];

    memset(junk, 0xa5, sizeof(junk));
    for (int i = 0; i < 500; i++) {
        snprintf(key, sizeof(key), "/k/%d", i);
        world_put(&w, key, "{\"some\":\"text that fills pages\"}");
    }
    patch(&w, 5 * 4096, junk, sizeof(junk));
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_IO);
    CHECK(strstr(w.err.text, "damaged"));
    world_close(&w);
}

/* A backup of the present state, with one file in it. */
static void make_backup(struct world w, const char *path)
{
    const struct store_file files[] = {{STR("ca/root.key"), {"k\0y", 3}}};
    struct store_image *image = store_image_open(w.path, true, &w.err);

    OK(image ? 0 : -1);
    OK(store_image_backup(image, files, COUNT(files), path, &w.err));
    FAILS(store_image_backup(image, files, COUNT(files), path, &w.err), ERR_CONFLICT,
          "exists already");
    store_image_close(image);
}

static bool file_has(const char *path, const char *text)
{
    struct buf b;
    struct err err;
    bool found;

    buf_init(&b, 8 << 20);
    test_ok(file_read(path, &b, &err), &err, __FILE__, __LINE__);
    found = memmem(b.p, b.n, text, strlen(text)) != NULL;
    buf_done(&b);
    return found;
}

TEST(a_backup_restores_with_its_files_and_a_new_epoch)
{
    struct world w = world_open();
    char backup[128], other[128], epoch[32];
    struct store_image *image;
    struct store_file *files;
    struct stat st;
    size_t count;

    snprintf(backup, sizeof(backup), "%s/backup", w.dir);
    snprintf(other, sizeof(other), "%s/other.db", w.dir);
    snprintf(epoch, sizeof(epoch), "%s", store_epoch(w.store));
    world_put(&w, "/a", "1");
    make_backup(w, backup); /* the store is open: a server may run */
    world_put(&w, "/a", "2");
    CHECK_INT(stat(backup, &st), 0);
    CHECK_INT(st.st_mode & 07777, 0600);
    image = store_image_open(backup, false, &w.err);
    CHECK(image);
    OK(store_image_files(image, &w.arena, &files, &count, &w.err));
    CHECK_INT(count, 1);
    CHECK_STR(files[0].name, "ca/root.key");
    CHECK(str_eq(files[0].data, (struct str){"k\0y", 3}));
    FAILS(store_restore(image, w.path, &w.err), ERR_CONFLICT, "move it away");
    OK(store_restore(image, other, &w.err));
    store_image_close(image);
    CHECK(file_has(backup, "ca/root.key"));
    CHECK(!file_has(other, "ca/root.key"));
    store_close(w.store);
    w.store = store_open(other, &w.err);
    CHECK(w.store);
    CHECK_STR(world_get(&w, "/a").value, "1");
    CHECK_INT(store_seq(w.store), 1);
    CHECK(strcmp(store_epoch(w.store), epoch) != 0);
    world_close(&w);
}

/* As a kill leaves it: database and log, and nobody who has them open. */
static void leave_log(struct world w, const char *to)
{
    static const char *const ends[] = {"", "-wal"};
    char from[128], name[128];
    struct buf b;

    for (size_t i = 0; i < COUNT(ends); i++) {
        snprintf(from, sizeof(from), "%s%s", w.path, ends[i]);
        snprintf(name, sizeof(name), "%s%s", to, ends[i]);
        buf_init(&b, 8 << 20);
        OK(file_read(from, &b, &w.err));
        OK(file_write(name, buf_str(&b), 0600, &w.err));
        buf_done(&b);
    }
}

TEST(a_copy_laid_over_a_dead_servers_database_is_refused_and_stays_as_it_is)
{
    struct world w = world_open();
    char dead[128], backup[128], plain[128];
    const char *const copies[] = {backup, plain};
    struct buf b, now;

    snprintf(dead, sizeof(dead), "%s/dead.db", w.dir);
    snprintf(backup, sizeof(backup), "%s/backup", w.dir);
    snprintf(plain, sizeof(plain), "%s/plain", w.dir);
    world_put(&w, "/a", "1");
    make_backup(w, backup);
    OK(store_backup(w.store, plain, &w.err));
    world_put(&w, "/a", "2");
    for (size_t i = 0; i < COUNT(copies); i++) {
        leave_log(w, dead);
        buf_init(&b, 8 << 20);
        buf_init(&now, 8 << 20);
        OK(file_read(copies[i], &b, &w.err));
        OK(file_write(dead, buf_str(&b), 0600, &w.err));
        CHECK(!store_open(dead, &w.err));
        CHECK_INT(w.err.code, ERR_CONFLICT);
        CHECK(strstr(w.err.text, "weft restore"));
        CHECK(!store_open_whole(dead, &w.err));
        OK(file_read(dead, &now, &w.err));
        CHECK(str_eq(buf_str(&b), buf_str(&now)));
        buf_done(&b);
        buf_done(&now);
    }
    world_close(&w);
}

/* Names, sizes and times of all files in the folder. */
static void list_folder(const char *dir, struct buf *out)
{
    static const char *const any[] = {"", NULL};
    char **names = NULL;
    struct err err;
    struct stat st;
    size_t count;

    test_ok(file_list(dir, any, &names, &count, &err), &err, __FILE__, __LINE__);
    for (size_t i = 0; i < count; i++) {
        char path[512];

        snprintf(path, sizeof(path), "%s/%s", dir, names[i]);
        CHECK_INT(stat(path, &st), 0);
        buf_printf(out, "%s %lld %lld.%ld\n", names[i], (long long)st.st_size,
                   (long long)st.st_mtim.tv_sec, st.st_mtim.tv_nsec);
    }
    file_list_free(names, count);
}

TEST(a_look_at_a_dead_servers_database_reads_its_log_and_changes_nothing)
{
    struct world w = world_open();
    char dir[128], dead[160];
    struct store *whole;
    struct store_kv kv;
    struct buf before, after;

    snprintf(dir, sizeof(dir), "%s/a%%20?b#", w.dir); /* what means something in a URI */
    snprintf(dead, sizeof(dead), "%s/weft.db", dir);
    OK(file_mkdirs(dir, 0700, &w.err));
    world_put(&w, "/a", "in the log alone");
    leave_log(w, dead);
    buf_init(&before, 4096);
    buf_init(&after, 4096);
    list_folder(dir, &before);
    whole = store_open_whole(dead, &w.err);
    OK(whole ? 0 : -1);
    OK(store_get(whole, STR("/a"), &w.arena, &kv, &w.err));
    CHECK_STR(kv.value, "in the log alone");
    store_close(whole);
    list_folder(dir, &after);
    CHECK(str_eq(buf_str(&before), buf_str(&after)));
    buf_done(&before);
    buf_done(&after);
    world_close(&w);
}

TEST(a_folder_behind_a_link_is_fine)
{
    struct world w = world_open();
    char link[128], path[160];

    snprintf(link, sizeof(link), "%s/link", w.dir);
    snprintf(path, sizeof(path), "%s/link/weft.db", w.dir);
    world_put(&w, "/a", "1");
    store_close(w.store);
    CHECK_INT(symlink(w.dir, link), 0);
    w.store = store_open(path, &w.err);
    OK(w.store ? 0 : -1);
    CHECK_STR(world_get(&w, "/a").value, "1");
    world_close(&w);
}

TEST(a_full_disk_refuses_the_write_and_keeps_everything)
{
    struct world w = world_open();
    char *big = malloc(1 << 20);
    struct store_result result;
    struct store_txn t;

    memset(big, ' ', 1 << 20);
    world_put(&w, "/a", "1");
    OK(store_limit_bytes(w.store, 300 << 10, &w.err));
    store_txn_init(&t);
    store_txn_put(&t, STR("/a"), STR("2"));
    store_txn_put(&t, STR("/big"), (struct str){big, 1 << 20});
    FAILS(store_commit(w.store, &t, &result, &w.err), ERR_FULL, "nothing was changed");
    CHECK_STR(world_get(&w, "/a").value, "1");
    CHECK_INT(store_seq(w.store), 1);
    CHECK_INT(world_put(&w, "/small", "1"), 2); /* what fits is still taken */
    OK(store_limit_bytes(w.store, 0, &w.err));
    OK(store_commit(w.store, &t, &result, &w.err));
    CHECK_INT(result.seq, 3);
    store_txn_done(&t);
    free(big);
    world_close(&w);
}
