/* State files that are absent, damaged or cannot be written. */
#include "test/test.h"

#include <sys/stat.h>
#include <unistd.h>

#include "cmd/agent/disk/state_file.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"

static const struct state_file file = {
    .name = "a.json", .max_bytes = 32, .if_unusable = "not usable", .if_unsaved = "not saved"};

struct world {
    char folder[64], path[PATH_MAX];
    struct state_dir *dir;
};

static void world_open(struct world *w)
{
    strcpy(w->folder, "/tmp/weft-state-XXXXXX");
    CHECK(mkdtemp(w->folder) != NULL);
    w->dir = state_dir_new(w->folder);
    state_file_path(w->dir, file.name, w->path);
}

static void world_close(struct world *w)
{
    unlink(w->path);
    rmdir(w->folder);
    state_dir_free(w->dir);
}

/* With `words`, there is exactly one note and it has them. With NULL, there is none. */
static bool has_note(const struct world *w, const char *words)
{
    struct problems p = {0};
    size_t at;
    bool has;

    state_dir_problems(w->dir, &p);
    has = words ? p.notes.count == 1 && str_find(p.notes.items[0], str_from(words), &at)
                : p.notes.count == 0;
    problems_done(&p);
    return has;
}

static int save(struct world *w, const struct state_file *f, const char *text, bool is_update)
{
    struct buf b;
    int rc;

    buf_init(&b, f->max_bytes);
    buf_adds(&b, text);
    rc = (is_update ? state_file_update : state_file_save)(w->dir, f, &b, NULL);
    buf_done(&b);
    return rc;
}

static bool loads(struct world *w)
{
    struct state_json j;
    bool is_loaded = state_file_load(w->dir, &file, &j) != NULL;

    state_json_done(&j);
    return is_loaded;
}

TEST(an_absent_file_is_no_failure)
{
    struct world w;

    world_open(&w);
    CHECK(!loads(&w));
    CHECK(has_note(&w, NULL));
    world_close(&w);
}

TEST(a_damaged_file_is_reported_until_it_is_saved)
{
    static const char *const texts[] = {"", "{\"key\":secret", "[1]",
                                        "{\"a\":\"longer than the limit of this file\"}"};
    struct world w;
    struct err err;

    world_open(&w);
    for (size_t i = 0; i < COUNT(texts); i++) {
        CHECK(file_write(w.path, str_from(texts[i]), 0600, &err) == 0);
        CHECK(!loads(&w));
        CHECK(has_note(&w, "not usable"));
        CHECK(!has_note(&w, "secret"));
        CHECK(save(&w, &file, "{}", false) == 0);
        CHECK(loads(&w));
        CHECK(has_note(&w, NULL));
    }
    world_close(&w);
}

TEST(a_text_over_the_limit_leaves_the_former_file)
{
    struct world w;

    world_open(&w);
    CHECK(save(&w, &file, "{}", false) == 0);
    CHECK(save(&w, &file, "{\"a\":\"longer than the limit of this file\"}", false) == -1);
    CHECK(has_note(&w, "not saved"));
    CHECK(loads(&w));
    world_close(&w);
}

TEST(a_missing_folder_is_created_only_on_request)
{
    struct state_file creating = file;
    struct world w;

    world_open(&w);
    CHECK(rmdir(w.folder) == 0);
    CHECK(save(&w, &file, "{}", false) == -1);
    CHECK(has_note(&w, "not saved"));
    creating.makes_folder = true;
    CHECK(save(&w, &creating, "{}", false) == 0);
    CHECK(has_note(&w, NULL));
    world_close(&w);
}

TEST(an_update_writes_only_new_contents)
{
    struct stat first, second;
    struct world w;

    world_open(&w);
    CHECK(save(&w, &file, "{}", true) == 0 && stat(w.path, &first) == 0);
    CHECK((first.st_mode & 0777) == 0600);
    CHECK(save(&w, &file, "{}", true) == 0 && stat(w.path, &second) == 0);
    CHECK(first.st_ino == second.st_ino);
    CHECK(save(&w, &file, "{ }", true) == 0 && stat(w.path, &second) == 0);
    CHECK(second.st_size == 3);
    world_close(&w);
}

static size_t count_problems(const struct world *w)
{
    struct problems p = {0};
    size_t count;

    state_dir_problems(w->dir, &p);
    count = p.problems.count;
    problems_done(&p);
    return count;
}

/* A folder in the file's place refuses the write. */
TEST(a_file_that_guards_keeps_the_folder_outdated_until_it_is_saved)
{
    for (int guards = 0; guards < 2; guards++) {
        struct state_file critical = file;
        struct world w;

        critical.is_critical = true;
        critical.guards = guards;
        world_open(&w);
        CHECK(mkdir(w.path, 0700) == 0);
        CHECK(save(&w, &critical, "{}", false) == -1);
        state_dir_flush(w.dir);
        CHECK_INT(count_problems(&w), 1);
        CHECK_INT(state_dir_is_outdated(w.dir), guards);
        CHECK(rmdir(w.path) == 0 && save(&w, &critical, "{}", false) == 0);
        state_dir_flush(w.dir);
        CHECK(count_problems(&w) == 0 && !state_dir_is_outdated(w.dir));
        world_close(&w);
    }
}

TEST(a_flush_writes_what_the_disk_has_refused)
{
    struct world w;

    world_open(&w);
    CHECK(rmdir(w.folder) == 0);
    CHECK(save(&w, &file, "{}", false) == -1);
    CHECK(mkdir(w.folder, 0700) == 0);
    state_dir_flush(w.dir);
    CHECK(file_exists(w.path) && has_note(&w, NULL));
    world_close(&w);
}

TEST(a_deleted_or_damaged_file_is_restored_on_request)
{
    for (int is_restored = 0; is_restored < 2; is_restored++) {
        struct state_file f = file;
        struct world w;
        struct err err;

        f.is_restored = is_restored;
        world_open(&w);
        CHECK(save(&w, &f, "{}", true) == 0 && unlink(w.path) == 0);
        state_dir_flush(w.dir);
        CHECK_INT(loads(&w), is_restored);
        CHECK(file_write(w.path, STR("{"), 0600, &err) == 0);
        state_dir_flush(w.dir);
        CHECK_INT(loads(&w), is_restored);
        world_close(&w);
    }
}
