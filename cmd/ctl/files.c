#include "cmd/ctl/files.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/document/decode.h"
#include "mesh/document/ini_doc.h"
#include "mesh/format/encoding.h"
#include "mesh/format/ignore.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"

/* Limit (Documents): Levels of folders that `-R` reads. If exceeded: The command fails. */
#define DEPTH_MAX 32 /* of folders; it ends a loop of symbolic links */

/* The ignore file of a folder that is being read, or of one above it. */
struct ignore {
    struct buf text;
    size_t folder_bytes; /* of the paths below it, with the slash */
    struct str descent;  /* from a folder above to the one that was named, with a final slash */
    struct ignore *outer;
};

struct walk {
    struct ignore *ignore;
    files_visit *visit;
    void *arg;
    bool is_recursive, refuses_partial;
    size_t file_bytes_max;
    size_t count; /* of the files that were visited */
};

/* A file with keys, but no document. One in UTF-16 is not examined. */
static bool is_foreign(struct str text)
{
    struct str rest = text, line;
    size_t at;

    if (str_has(text, '\0') || str_find(text, STR("apiVersion"), &at) || ini_doc_is(text))
        return false;
    while (str_next(&rest, '\n', &line)) {
        if (str_has(line, ':') && !str_has(line, '#') && !str_has(line, '='))
            return true;
    }
    return false;
}

static int read_one(struct walk *w, const char *path, struct err *err)
{
    struct buf text;
    int rc;

    w->count++;
    if (!w->visit)
        return 0;
    buf_init(&text, w->file_bytes_max);
    rc = file_read_input(path, &text, err);
    if (rc == 0 && w->ignore && is_foreign(buf_str(&text)))
        fprintf(stderr, "weft: if %s is not meant for weft, list it in " IGNORE_FILE "\n", path);
    if (rc == 0)
        rc = w->visit(w->arg, strcmp(path, "-") == 0 ? STR("(stdin)") : str_from(path),
                      buf_str(&text), err);
    buf_done(&text);
    return rc;
}

static bool is_folder(const char *path)
{
    struct stat st;

    return strcmp(path, "-") != 0 && stat(path, &st) == 0 && S_ISDIR(st.st_mode);
}

/* Return the length of the name up to its last ending of a document, in any case, or 0. */
static size_t document_stem(struct str name)
{
    for (size_t i = name.n; i-- > 0;) {
        for (const char *const *ending = document_endings; *ending; ending++) {
            if (str_starts_nocase(str_sub(name, i, name.n), str_from(*ending)))
                return i + strlen(*ending);
        }
    }
    return 0;
}

static bool holds_documents(const char *path)
{
    struct err ignored;
    struct buf text;
    struct stat st;
    size_t at;
    bool holds;

    if (stat(path, &st) || !S_ISREG(st.st_mode))
        return false;
    buf_init(&text, LIMIT_APPLY_BYTES);
    holds = file_read(path, &text, &ignored) ||
            str_find(buf_str(&text), STR("apiVersion"), &at) || ini_doc_is(buf_str(&text));
    buf_done(&text);
    return holds;
}

/* Is it a template or a backup of a file that is read, as a.yaml.j2 or .a.yaml.swp of a.yaml? */
static bool has_original(const char *path, struct str name, struct arena *a)
{
    struct str stem = str_sub(name, name.p[0] == '.', document_stem(name));

    return file_exists(
        arena_printf(a, "%.*s%.*s", (int)(strlen(path) - name.n), path, STR_ARG(stem)).p);
}

/* Hidden files such as .gitignore, which nobody takes for documents, are not mentioned. */
static int leave_file_out(const struct walk *w, const char *path, struct str name, struct arena *a,
                          struct err *err)
{
    bool is_hidden = name.p[0] == '.', looks_like_one = document_stem(name) > 0;
    const char *why = is_hidden ? "it is hidden" : "it does not end in .yaml, .yml, .json or .ini";

    if (!w->visit || (is_hidden && !looks_like_one))
        return 0;
    if (w->refuses_partial && looks_like_one && !has_original(path, name, a) &&
        holds_documents(path))
        return err_set(err, ERR_INVALID,
                       "--prune would delete the documents of %s, since %s: rename or remove it",
                       path, why);
    fprintf(stderr, "weft: %s is left out: %s\n", path, why);
    return 0;
}

static int read_folder(struct walk *w, const char *folder, unsigned depth, struct err *err);

/* A folder that cannot be searched may hold documents, too. */
static bool may_hold_files(const struct walk *w, const char *folder)
{
    struct walk search = {.ignore = w->ignore, .is_recursive = true};
    struct err ignored;

    return read_folder(&search, folder, 1, &ignored) || search.count > 0;
}

static int leave_out(const struct walk *w, const char *folder, struct err *err)
{
    if (!may_hold_files(w, folder))
        return 0;
    if (w->refuses_partial)
        return err_set(err, ERR_INVALID,
                       "--prune would delete the documents of the subfolder %s: add -R, or name "
                       "the files",
                       folder);
    fprintf(stderr, "weft: the subfolder %s is left out; -R includes it\n", folder);
    return 0;
}

/* The innermost ignore file with a matching line decides. */
static bool is_ignored(const struct walk *w, const char *path, struct arena *a)
{
    enum ignore_verdict verdict = IGNORE_NO_MATCH;

    for (const struct ignore *x = w->ignore; x && verdict == IGNORE_NO_MATCH; x = x->outer) {
        if (x->text.n > 0)
            verdict =
                ignore_match(buf_str(&x->text), arena_printf(a, "%.*s%s", STR_ARG(x->descent), path + x->folder_bytes), is_folder(path));
    }
    return verdict == IGNORE_EXCLUDED;
}

static size_t bytes_with_slash(const char *folder)
{
    return strlen(folder) + !str_ends(str_from(folder), STR("/"));
}

static int read_ignore(const char *folder, struct arena *a, struct ignore *out, struct err *err)
{
    const char *path = arena_printf(a, "%s/" IGNORE_FILE, folder).p;

    out->folder_bytes = bytes_with_slash(folder);
    buf_init(&out->text, IGNORE_BYTES);
    if (!file_is_absent(path) && file_read(path, &out->text, err))
        return -1;
    encoding_convert(&out->text);
    return 0;
}

static int read_entry(struct walk *w, const char *folder, struct str name, unsigned depth,
                      struct arena *a, struct err *err)
{
    const char *path =
        arena_printf(a, "%s%s%s", folder, str_ends(str_from(folder), STR("/")) ? "" : "/", str_cstr(name)).p;
    bool is_hidden = name.p[0] == '.';

    if (is_ignored(w, path, a))
        return 0;
    if (!is_folder(path))
        return !is_hidden && document_stem(name) == name.n ? read_one(w, path, err)
                                                           : leave_file_out(w, path, name, a, err);
    if (!is_hidden)
        return w->is_recursive ? read_folder(w, path, depth + 1, err) : leave_out(w, path, err);
    if (w->visit && may_hold_files(w, path))
        fprintf(stderr, "weft: the subfolder %s is left out: it is hidden\n", path);
    return 0;
}

static int is_listed(const struct dirent *e)
{
    return strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0 &&
           strcmp(e->d_name, ".git") != 0;
}

static int by_name(const struct dirent **a, const struct dirent **b)
{
    return strcmp((*a)->d_name, (*b)->d_name);
}

static int read_folder(struct walk *w, const char *folder, unsigned depth, struct err *err)
{
    struct ignore ignore = {.outer = w->ignore};
    struct dirent **entries;
    struct arena a;
    int n, rc;

    if (depth > DEPTH_MAX)
        return err_set(err, ERR_LIMIT, "more than %d levels of folders: %s", DEPTH_MAX, folder);
    n = scandir(folder, &entries, is_listed, by_name);
    if (n < 0)
        return err_errno(err, errno == EACCES ? ERR_DENIED : ERR_IO, "cannot list %s", folder);
    arena_init(&a);
    rc = read_ignore(folder, &a, &ignore, err);
    w->ignore = &ignore;
    for (int i = 0; i < n; i++) {
        if (rc == 0)
            rc = read_entry(w, folder, str_from(entries[i]->d_name), depth, &a, err);
        free(entries[i]);
    }
    w->ignore = ignore.outer;
    buf_done(&ignore.text);
    arena_done(&a);
    free(entries);
    return rc;
}

/* Another user's file, as in /tmp, must not decide which documents --prune deletes. */
static bool has_trusted_ignore(const char *above, const char *named, struct arena *a)
{
    struct stat file, folder;

    return stat(arena_printf(a, "%s/" IGNORE_FILE, above).p, &file) == 0 &&
           stat(named, &folder) == 0 &&
           (file.st_uid == 0 || file.st_uid == geteuid() || file.st_uid == folder.st_uid);
}

/* Read a folder with the ignore files above it, up to the top of its Git repository. */
static int read_named_folder(struct walk *w, const char *folder, struct err *err)
{
    char *real = realpath(folder, NULL);
    struct ignore **last = &w->ignore;
    struct arena a;
    int rc = 0;

    if (!real)
        return err_errno(err, ERR_IO, "cannot find the folders above %s", folder);
    arena_init(&a);
    for (struct str above = arena_str(&a, str_from(real));
         rc == 0 && above.n > 1 && !file_exists(arena_printf(&a, "%s/.git", above.p).p);) {
        struct ignore *x;
        const size_t slash = (size_t)(strrchr(above.p, '/') - above.p);

        above = arena_str(&a, str_sub(above, 0, MAX(slash, (size_t)1)));
        if (!has_trusted_ignore(above.p, folder, &a))
            continue;
        x = ARENA_ARRAY(&a, 1, struct ignore);
        *x = (struct ignore){.descent = arena_printf(&a, "%s/", real + slash + 1)};
        rc = read_ignore(above.p, &a, x, err);
        x->folder_bytes = bytes_with_slash(folder);
        *last = x;
        last = &x->outer;
    }
    if (rc == 0)
        rc = read_folder(w, folder, 0, err);
    for (; w->ignore; w->ignore = w->ignore->outer)
        buf_done(&w->ignore->text);
    arena_done(&a);
    free(real);
    return rc;
}

static int read_path(struct walk *w, const char *path, struct err *err)
{
    size_t before = w->count;

    if (!is_folder(path))
        return read_one(w, path, err);
    if (read_named_folder(w, path, err))
        return -1;
    if (w->count == before)
        return err_set(err, ERR_MISSING, "%s: no .yaml, .yml, .json or .ini file in this folder",
                       path);
    return 0;
}

int files_each(const struct args *a, files_visit *visit, void *arg, struct err *err)
{
    return files_each_within(a, LIMIT_APPLY_BYTES, visit, arg, err);
}

int files_each_within(const struct args *a, size_t file_bytes_max, files_visit *visit, void *arg, struct err *err)
{
    struct walk w = {.visit = visit,
                     .file_bytes_max = file_bytes_max,
                     .arg = arg,
                     .is_recursive = args_has(a, "recursive"),
                     .refuses_partial = args_has(a, "prune")};
    const char *path;

    for (size_t i = 0; (path = args_nth(a, "file", i)); i++) {
        if (read_path(&w, path, err))
            return -1;
    }
    for (size_t i = 0; i < a->rest_count; i++) {
        if (read_path(&w, a->rest[i], err))
            return -1;
    }
    return 0;
}

/* ---- as the body of a request ---- */

/* JSON holds nothing but UTF-8. What does not fit is told at the end. */
static int add_file(void *arg, struct str name, struct str text, struct err *err)
{
    struct json_writer *w = arg;
    struct findings f;
    struct arena a;
    int rc;

    arena_init(&a);
    findings_init(&f, &a);
    rc = encoding_read(text, name, &a, &text, &f) || encoding_check(text, name, &f) ? findings_err(&f, err) : 0;
    if (rc == 0) {
        json_object(w, NULL);
        json_str(w, "name", name);
        json_str(w, "text", text);
        json_end(w);
    }
    arena_done(&a);
    return rc;
}

int files_body(const struct args *a, struct buf *out, struct err *err)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_array(&w, "files");
    if (files_each(a, add_file, &w, err))
        return -1;
    json_end(&w);
    json_end(&w);
    if (out->failed)
        return err_set(err, ERR_LIMIT, "more than %u MiB in one apply", LIMIT_APPLY_BYTES >> 20);
    return 0;
}
