/* See xtables.h. Input goes through a file in memory and not a pipe: so nobody has to write while
 * the program runs, and the end of its output is the only event to wait for. */
#include "cmd/agent/capture/xtables.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "mesh/os/file.h"
#include "mesh/os/spawn.h"

#define WHY_MAX 512u /* bytes kept of what a program says on standard error */

#define QUOTE_(x) #x
#define QUOTE(x)  QUOTE_(x)

/* ---- a program ---- */

int xtables_file(struct str text, struct err *err)
{
    int fd = memfd_create("weft-rules", MFD_CLOEXEC);

    if (fd < 0)
        return err_errno(err, ERR_IO, "cannot make a file in memory for the rules");
    while (text.n > 0) {
        ssize_t n = write(fd, text.p, text.n);

        if (n < 0) {
            err_errno(err, ERR_IO, "cannot write the rules to a file in memory");
            (void)close(fd); /* it is given up */
            return -1;
        }
        text = str_sub(text, (size_t)n, text.n);
    }
    (void)lseek(fd, 0, SEEK_SET); /* a file in memory can */
    return fd;
}

/* Its lines as one. */
static void add_reason(struct buf *b, struct str text)
{
    struct str line;
    size_t start = b->n;

    while (str_next(&text, '\n', &line)) {
        line = str_trim(line);
        if (line.n > 0)
            buf_printf(b, "%s%.*s", b->n > start ? " " : "", STR_ARG(line));
    }
}

/* Runs a program to its end, and appends its standard output to `out`. */
static int run(const char *const *argv, int in, struct buf *out, struct err *err)
{
    struct spawn program = spawn_command(argv);
    struct buf errors, reason;
    int status, rc;

    program.keeps_capabilities = true;
    program.in = in;
    buf_init(&errors, WHY_MAX);
    buf_init(&reason, 2 * WHY_MAX);
    rc = spawn_run(&program, XTABLES_RUN_MS, out, &errors, &status, err);
    add_reason(&reason, buf_str(&errors));
    if (rc == 0 && status != 0 && reason.n > 0)
        rc = err_set(err, ERR_IO, "%.*s", STR_ARG(buf_str(&reason)));
    else if (rc == 0 && status != 0)
        rc = err_set(err, ERR_IO, "%s ended with %d without a reason", argv[0], status);
    buf_done(&errors);
    buf_done(&reason);
    return rc;
}

/* ---- which programs ---- */

static bool find_in(struct str folders, const char *name, char *path, size_t max)
{
    struct str folder;

    while (str_next(&folders, ':', &folder)) {
        int n = snprintf(path, max, "%.*s/%s", STR_ARG(folder), name);

        if (folder.n > 0 && n > 0 && (size_t)n < max && access(path, X_OK) == 0)
            return true;
    }
    return false;
}

static int find(const char *name, char *path, size_t max, struct err *err)
{
    if (find_in(str_from(getenv("PATH")), name, path, max) ||
        find_in(STR("/usr/sbin:/sbin:/usr/local/sbin"), name, path, max))
        return 0;
    return err_set(err, ERR_MISSING,
                   "the program %s is not on this host: install the package iptables", name);
}

/* "iptables-restore v1.8.9 (nf_tables)" */
static int ask_version(struct xtables *x, struct err *err)
{
    const char *const argv[] = {x->restore[XTABLES_V4], "--version", NULL};
    struct str line, word = {0};
    struct buf out;
    int rc;

    buf_init(&out, XTABLES_TEXT_MAX);
    rc = run(argv, SPAWN_NULL, &out, err);
    line = str_trim(buf_str(&out));
    if (rc == 0 && str_cut(&line, ' ', &word))
        (void)snprintf(x->version, sizeof(x->version), "%.*s", STR_ARG(line));
    buf_done(&out);
    return rc;
}

int xtables_find(struct xtables *x, struct err *err)
{
    static const char *const prefixes[] = {"iptables", "ip6tables"};

    *x = (struct xtables){.families = file_exists("/proc/net/if_inet6") ? 2 : 1};
    for (unsigned f = 0; f < COUNT(prefixes) && f < x->families; f++) {
        char name[32];

        (void)snprintf(name, sizeof(name), "%s-save", prefixes[f]);
        if (find(name, x->save[f], sizeof(x->save[f]), err) < 0)
            return -1;
        (void)snprintf(name, sizeof(name), "%s-restore", prefixes[f]);
        if (find(name, x->restore[f], sizeof(x->restore[f]), err) < 0)
            return -1;
    }
    return ask_version(x, err);
}

int xtables_save(const struct xtables *x, enum xtables_family f, struct xtables_state *out,
                 struct err *err)
{
    /* All tables that there are: with -t the legacy flavour would make the ones that are not. */
    const char *const argv[] = {x->save[f], NULL};
    struct buf text;
    int rc;

    buf_init(&text, XTABLES_TEXT_MAX);
    rc = run(argv, SPAWN_NULL, &text, err);
    if (rc == 0)
        xtables_parse(buf_str(&text), out);
    buf_done(&text);
    return rc;
}

int xtables_restore(const struct xtables *x, enum xtables_family f, struct str text, bool only_test,
                    struct err *err)
{
    const char *const argv[] = {
        x->restore[f], "--noflush", "-w", QUOTE(XTABLES_LOCK_S), only_test ? "--test" : NULL, NULL};
    int in = xtables_file(text, err);
    struct buf out;
    int rc;

    if (in < 0)
        return -1;
    buf_init(&out, XTABLES_TEXT_MAX);
    rc = run(argv, in, &out, err);
    buf_done(&out);
    (void)close(in); /* it was only read */
    return rc;
}
