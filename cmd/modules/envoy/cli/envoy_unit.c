#include "cmd/modules/envoy/cli/envoy_unit.h"

#include <glob.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "cmd/host/install/setup.h"
#include "mesh/base/buf.h"
#include "mesh/os/file.h"
#include "mesh/schema/envoy_drain.h"

#define ENVOY_UNIT "weft-envoy.service"
#define UNIT_PATH  "/etc/systemd/system/" ENVOY_UNIT
#define UNIT_BYTES (64u << 10)

/* $MAINPID, as in ExecReload, is systemd's own. */
static bool has_variable(struct str unit)
{
    for (struct str before; str_cut(&unit, '$', &before);) {
        if (!str_starts(unit, STR("MAINPID")))
            return true;
    }
    return false;
}

/* Envoy does not start with a flag that is given twice, so any mention of one counts, and so does
 * a variable, which may hold one. */
static struct str missing_flags(struct str unit)
{
    size_t at;

    if (str_find(unit, STR("--drain-time-s"), &at) || has_variable(unit))
        return STR_NONE;
    return str_find(unit, STR("--service-zone"), &at) ? STR(ENVOY_DRAIN_TIME)
                                                      : STR(ENVOY_DRAIN_FLAGS);
}

/* They follow the program, because a command may go on in further lines. */
static void insert_flags(struct str unit, struct str flags, struct buf *out)
{
    for (struct str line, first; str_cut(&unit, '\n', &line); buf_addc(out, '\n')) {
        if (str_starts(line, STR("ExecStart=")) && str_cut(&line, ' ', &first)) {
            buf_printf(out, "%.*s ", STR_ARG(first));
            if (str_ends(first, STR("=envoy")) || str_ends(first, STR("/envoy")))
                buf_printf(out, "%.*s ", STR_ARG(flags));
        }
        buf_add(out, line);
    }
    buf_add(out, unit);
}

/* Name a changed file on standard error. A command that may set a drain time, or that does not run
 * Envoy itself, stays as it is. */
static int edit_file(const char *name, bool *is_changed, struct err *err)
{
    struct buf former, next;
    char path[PATH_MAX];
    struct str flags;
    struct stat s;
    int rc;

    if (!realpath(name, path) || stat(path, &s) || !S_ISREG(s.st_mode))
        return 0; /* it is masked, or a link to nothing */
    buf_init(&former, UNIT_BYTES);
    buf_init(&next, SIZE_MAX / 2);
    rc = file_read(path, &former, err);
    flags = missing_flags(buf_str(&former));
    if (rc == 0 && flags.n > 0)
        insert_flags(buf_str(&former), flags, &next);
    if (next.n > former.n && (rc = file_write(path, buf_str(&next), s.st_mode & 0777, err)) == 0) {
        fprintf(stderr, "weft: added %.*s to %s, so that refused streams end within 45 s\n",
                STR_ARG(flags), path);
        *is_changed = true;
    }
    buf_done(&former);
    buf_done(&next);
    return rc;
}

/* A restart of Envoy cuts its calls, so the administrator chooses the moment. Until then, weft
 * status names the host. */
static int upgrade_envoy(struct err *err)
{
    bool is_changed = false;
    glob_t found = {0};
    int rc = edit_file(UNIT_PATH, &is_changed, err);

    (void)glob(UNIT_PATH ".d/*.conf", 0, NULL, &found); /* there are rarely any */
    for (size_t i = 0; rc == 0 && i < found.gl_pathc; i++)
        rc = edit_file(found.gl_pathv[i], &is_changed, err);
    globfree(&found);
    if (rc || !is_changed)
        return rc;
    fprintf(stderr, "weft: that takes effect with systemctl restart " ENVOY_UNIT
                    ", which closes Envoy's connections\n");
    return setup_reload_units(err);
}

static int set_up(const struct args *a)
{
    if (!args_has(a, "envoy"))
        return -1;
    return args_refuse(a, "remove", "with --envoy") ? EXIT_USAGE : setup_as_root(upgrade_envoy);
}

static const struct flag setup_flag = {
    "envoy", 0, FLAG_SWITCH, NULL,
    "Only add the drain time to a weft-envoy.service that lacks it. An upgrade does this."};
const struct command_addition envoy_unit_additions[] = {
    {"agent setup", &setup_flag, 1, "remove", set_up}, {0}};
