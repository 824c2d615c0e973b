#include "cmd/agent/host/saved_rules.h"

#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"

#define LIST_BYTES    (64u << 10)
#define PATH_BYTES    4096u
#define INCLUDE_DEPTH 4u

/* Where distributions and their manuals keep a saved firewall. */
static const char *const patterns[] = {
    "/etc/nftables.conf",           "/etc/nftables/*.nft",       "/etc/nftables.d/*",
    "/etc/sysconfig/nftables.conf", "/etc/iptables/rules.v[46]", "/etc/iptables/*.rules",
    "/etc/iptables.rules",          "/etc/sysconfig/iptables",   "/etc/sysconfig/ip6tables",
};

struct saved_rules {
    const char *root;
    uint64_t all, unreadable; /* the versions of these files when they were read */
    struct buf includes;      /* as find_includes lists them */
    struct buf found;         /* the readable ones with weft's rules, a line for each */
    struct buf hidden;        /* the unreadable ones */
};

/* ---- the text ---- */

static bool is_own_table(struct str name)
{
    return str_eq(name, STR("weft")) || str_eq(name, STR("weft-guard")) ||
           str_eq(name, STR("weft-untracked")) || str_eq(name, STR("weft-trace")) ||
           str_starts(name, STR("weft-backstop-"));
}

static bool is_own_chain(struct str name)
{
    return str_starts(name, STR("WEFT_")) || str_starts(name, STR("WEFT-"));
}

/* Does the line begin a table or a chain of weft in the language of nft? */
static bool opens_own_block(struct str line)
{
    struct str words[4] = {0};

    line = str_trim(line);
    for (size_t i = 0; i < COUNT(words) && str_next(&line, ' ', &words[i]); i++)
        ;
    if (str_eq(words[0], STR("table")))
        return is_own_table(words[2]) && str_eq(words[3], STR("{"));
    return str_eq(words[0], STR("chain")) && is_own_chain(words[1]) && str_eq(words[2], STR("{"));
}

/* Does the line declare a chain of weft for iptables, add a rule to one, or jump to one? */
static bool is_own_line(struct str line)
{
    struct str word, previous = STR_NONE;

    line = str_trim(line);
    if (str_starts(line, STR(":")))
        return is_own_chain(str_sub(line, 1, line.n));
    while (str_next(&line, ' ', &word) && !str_starts(word, STR("#")) && !str_has(word, '"')) {
        if (is_own_chain(word) && (str_eq(previous, STR("-A")) || str_eq(previous, STR("-j")) ||
                                   str_eq(previous, STR("jump"))))
            return true;
        previous = word;
    }
    return false;
}

/* Take the next line with its end from `text`. */
static bool next_line(struct str *text, struct str *line)
{
    const char *end = text->n > 0 ? memchr(text->p, '\n', text->n) : NULL;

    *line = str_sub(*text, 0, end ? (size_t)(end - text->p) + 1 : text->n);
    *text = str_sub(*text, line->n, text->n);
    return line->n > 0;
}

/* Return the number of braces that the line opens, less those that it closes. */
static int64_t count_braces(struct str line)
{
    int64_t count = 0;

    for (size_t i = 0; i < line.n && line.p[i] != '#'; i++)
        count += (line.p[i] == '{') - (line.p[i] == '}');
    return count;
}

bool saved_rules_filter(struct str text, struct buf *out)
{
    int64_t depth = 0; /* within a block of weft */
    struct str line;

    while (depth >= 0 && next_line(&text, &line)) {
        if (depth > 0 || opens_own_block(line))
            depth += count_braces(line);
        else if (!is_own_line(line))
            buf_add(out, line);
    }
    return depth == 0;
}

/* ---- the files ---- */

static bool has_line(struct str lines, struct str wanted)
{
    struct str line;

    while (str_next(&lines, '\n', &line)) {
        if (str_eq(line, wanted))
            return true;
    }
    return false;
}

static void add_files(const char *root, struct str pattern, bool is_first, glob_t *found)
{
    char path[PATH_BYTES];

    (void)snprintf(path, sizeof(path), "%s%.*s", root, STR_ARG(pattern));
    (void)glob(path, is_first ? 0 : GLOB_APPEND, NULL, found); /* there may be none */
}

/* Lists the usual files, and those that match a line of `includes`. A file may come twice. */
static void find_files(const char *root, struct str includes, glob_t *found)
{
    struct str pattern;

    *found = (glob_t){0};
    for (size_t i = 0; i < COUNT(patterns); i++)
        add_files(root, str_from(patterns[i]), i == 0, found);
    while (str_next(&includes, '\n', &pattern) && pattern.n > 0)
        add_files(root, pattern, false, found);
}

/* Takes the next `include "PATTERN"` from a line, before any comment. */
static bool next_include(struct str *line, struct str *pattern)
{
    struct str before, statement;

    while (str_cut(line, '"', &before) && !str_has(before, '#') && str_cut(line, '"', pattern)) {
        while (str_has(before, ';') && str_cut(&before, ';', &statement))
            ;
        if (str_eq(str_trim(before), STR("include")) && pattern->n > 0)
            return true;
    }
    return false;
}

/* Appends the patterns that the file includes. nft looks for relative ones in /etc. */
static void read_includes(const char *path, struct buf *includes)
{
    char pattern[PATH_BYTES];
    struct str rest, line, name;
    struct err ignored;
    struct buf text;

    buf_init(&text, SAVED_RULES_BYTES);
    rest = file_read(path, &text, &ignored) == 0 ? buf_str(&text) : STR_NONE;
    while (next_line(&rest, &line)) {
        while (next_include(&line, &name)) {
            (void)snprintf(pattern, sizeof(pattern), "%s%.*s", name.p[0] == '/' ? "" : "/etc/",
                           STR_ARG(name));
            if (!has_line(buf_str(includes), str_from(pattern)))
                buf_printf(includes, "%s\n", pattern);
        }
    }
    buf_done(&text);
}

static bool is_regular(const char *path)
{
    struct stat s;

    return stat(path, &s) == 0 && S_ISREG(s.st_mode);
}

/* Lists what the usual files include, directly or through others, a line for each pattern. */
static void find_includes(const char *root, struct buf *includes)
{
    size_t before = SIZE_MAX;

    buf_clear(includes);
    for (unsigned depth = 0; depth < INCLUDE_DEPTH && includes->n != before; depth++) {
        glob_t files;

        before = includes->n;
        find_files(root, buf_str(includes), &files);
        for (size_t i = 0; i < files.gl_pathc; i++) {
            if (is_regular(files.gl_pathv[i]))
                read_includes(files.gl_pathv[i], includes);
        }
        globfree(&files);
    }
}

static void find_all_files(const char *root, glob_t *found)
{
    struct buf includes;

    buf_init(&includes, LIST_BYTES);
    find_includes(root, &includes);
    find_files(root, buf_str(&includes), found);
    buf_done(&includes);
}

enum content { CONTENT_FOREIGN, CONTENT_OWN, CONTENT_CUT_OFF };

/* `rest` gets the file without weft's rules. One that cannot be read counts as foreign. */
static enum content examine(const char *path, struct buf *rest)
{
    enum content content = CONTENT_FOREIGN;
    struct err ignored;
    struct buf text;

    buf_init(&text, SAVED_RULES_BYTES);
    if (!is_regular(path) || file_read(path, &text, &ignored))
        buf_clear(&text);
    if (!saved_rules_filter(buf_str(&text), rest))
        content = CONTENT_CUT_OFF;
    else if (rest->n < text.n)
        content = CONTENT_OWN;
    buf_done(&text);
    return content;
}

static void list_if_own(const char *path, struct buf *list)
{
    struct buf rest;

    buf_init(&rest, SAVED_RULES_BYTES);
    if (examine(path, &rest) != CONTENT_FOREIGN)
        buf_printf(list, "%s\n", path);
    buf_done(&rest);
}

/* ---- as root ---- */

int saved_rules_write_report(const char *root, struct err *err)
{
    char path[PATH_BYTES];
    struct buf list;
    glob_t files;
    int rc;

    buf_init(&list, LIST_BYTES);
    find_all_files(root, &files);
    for (size_t i = 0; i < files.gl_pathc; i++)
        list_if_own(files.gl_pathv[i], &list);
    globfree(&files);
    (void)snprintf(path, sizeof(path), "%s" SAVED_RULES_REPORT, root);
    rc = file_write(path, buf_str(&list), 0644, err);
    buf_done(&list);
    return rc;
}

/* Replace what the path leads to, and keep its mode and owner. */
static int replace_file(const char *path, struct str text, struct err *err)
{
    char *target = realpath(path, NULL);
    struct stat before;
    int rc = -1;

    if (!target || stat(target, &before))
        (void)err_errno(err, ERR_IO, "cannot find %s", path);
    else
        rc = file_write(target, text, before.st_mode & 07777, err);
    if (rc == 0 && chown(target, before.st_uid, before.st_gid))
        rc = err_errno(err, ERR_IO, "cannot restore the owner of %s", path);
    free(target);
    return rc;
}

static int remove_from(const char *path, struct buf *changed, struct err *err)
{
    enum content content;
    struct buf rest;
    int rc = 0;

    buf_init(&rest, SAVED_RULES_BYTES);
    content = examine(path, &rest);
    if (content == CONTENT_CUT_OFF)
        rc =
            err_set(err, ERR_INVALID,
                    "%s has a table or a chain of weft that does not end: remove it by hand", path);
    else if (content == CONTENT_OWN)
        rc = replace_file(path, buf_str(&rest), err);
    if (content == CONTENT_OWN && rc == 0)
        buf_printf(changed, "%s\n", path);
    buf_done(&rest);
    return rc;
}

int saved_rules_remove(const char *root, struct buf *changed, struct err *err)
{
    glob_t files;
    int rc = 0;

    find_all_files(root, &files);
    for (size_t i = 0; i < files.gl_pathc; i++)
        rc |= remove_from(files.gl_pathv[i], changed, err);
    globfree(&files);
    return rc;
}

/* ---- in the agent ---- */

/* Return a number that changes with the file's content and mode; 0 if it is no regular file. */
static uint64_t version_of(const char *path)
{
    char text[PATH_BYTES + 128];
    struct stat s;

    if (stat(path, &s) || !S_ISREG(s.st_mode))
        return 0;
    (void)snprintf(text, sizeof(text), "%s %llu %lld %lld %ld", path, (unsigned long long)s.st_ino,
                   (long long)s.st_size, (long long)s.st_ctim.tv_sec, s.st_ctim.tv_nsec);
    return str_hash(str_from(text));
}

static void read_files(struct saved_rules *s, const glob_t *files)
{
    buf_clear(&s->found);
    buf_clear(&s->hidden);
    s->unreadable = 0;
    for (size_t i = 0; i < files->gl_pathc; i++) {
        const char *path = files->gl_pathv[i];

        if (access(path, R_OK) == 0) {
            list_if_own(path, &s->found);
        } else {
            s->unreadable += version_of(path);
            buf_printf(&s->hidden, "%s\n", path);
        }
    }
}

static uint64_t version_of_all(const glob_t *files)
{
    uint64_t all = 0;

    for (size_t i = 0; i < files->gl_pathc; i++)
        all += version_of(files->gl_pathv[i]);
    return all;
}

static void refresh(struct saved_rules *s)
{
    glob_t files;

    find_files(s->root, buf_str(&s->includes), &files);
    if (version_of_all(&files) != s->all) {
        globfree(&files);
        find_includes(s->root, &s->includes);
        find_files(s->root, buf_str(&s->includes), &files);
        s->all = version_of_all(&files);
        read_files(s, &files);
    }
    globfree(&files);
}

uint64_t saved_rules_unreadable(struct saved_rules *s)
{
    if (!s)
        return 0;
    refresh(s);
    return s->unreadable;
}

static void add_problem(struct str path, struct problems *p)
{
    problems_add(p, PROBLEM_FIREWALL_SAVED,
                 "the saved firewall %.*s contains weft's rules, so reloading it while the agent "
                 "runs fails or brings back old rules: weft agent release --saved removes them "
                 "from the file",
                 STR_ARG(path));
}

static void add_reported(const struct saved_rules *s, struct problems *p)
{
    struct str hidden = buf_str(&s->hidden), path;
    char name[PATH_BYTES];
    struct err absent;
    struct buf report;

    (void)snprintf(name, sizeof(name), "%s" SAVED_RULES_REPORT, s->root);
    buf_init(&report, LIST_BYTES);
    if (hidden.n > 0 && file_read(name, &report, &absent) == 0) {
        while (str_next(&hidden, '\n', &path)) {
            if (path.n > 0 && has_line(buf_str(&report), path))
                add_problem(path, p);
        }
    }
    buf_done(&report);
}

void saved_rules_problems(struct saved_rules *s, struct problems *p)
{
    struct str found, path;

    if (!s)
        return;
    refresh(s);
    found = buf_str(&s->found);
    while (str_next(&found, '\n', &path) && path.n > 0)
        add_problem(path, p);
    add_reported(s, p);
}

struct saved_rules *saved_rules_new(const char *root)
{
    struct saved_rules *s = MEM_NEW(struct saved_rules);

    s->root = root;
    buf_init(&s->includes, LIST_BYTES);
    buf_init(&s->found, LIST_BYTES);
    buf_init(&s->hidden, LIST_BYTES);
    return s;
}

void saved_rules_free(struct saved_rules *s)
{
    if (!s)
        return;
    buf_done(&s->includes);
    buf_done(&s->found);
    buf_done(&s->hidden);
    mem_free(s);
}
