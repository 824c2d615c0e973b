#include "cmd/cli/unit.h"

#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/os/spawn.h"

#define SYSTEMCTL_MS 120000

int unit_check(const struct args *a, const char *unit, struct err *err)
{
    static const struct {
        const char *flag, *variable, *path;
    } folders[] = {
        {"config-dir", "WEFT_CONFIG_DIR", "/etc/weft"},
        {"state-dir", "WEFT_STATE_DIR", "/var/lib/weft"},
    };
    struct stat s;

    if (!args_has(a, "start"))
        return 0;
    for (size_t i = 0; i < COUNT(folders); i++) {
        const char *path = args_path(a, folders[i].flag, folders[i].variable, folders[i].path);

        if (strcmp(path, folders[i].path) != 0)
            return err_set(
                err, ERR_INVALID,
                "--start: %s.service uses %s, not %s; leave out --start, or --%s and $%s", unit,
                folders[i].path, path, folders[i].flag, folders[i].variable);
    }
    if (lstat(folders[1].path, &s) == 0 && S_ISLNK(s.st_mode))
        return err_set(err, ERR_INVALID,
                       "%s is a symbolic link, with which systemd does not start %s.service: "
                       "mount the folder there instead (mount --bind)",
                       folders[1].path, unit);
    if (!command_start_hint(unit, NULL))
        return err_set(err, ERR_INVALID,
                       "--start needs systemd and %s.service: run weft install or install the "
                       "package, or leave out --start",
                       unit);
    return geteuid() == 0 ? 0 : err_set(err, ERR_DENIED, "--start needs root; use sudo");
}

static int systemctl(const char *verb, const char *unit, struct err *err)
{
    const char *const argv[] = {"systemctl", "--quiet", verb, unit, NULL};
    struct spawn s = spawn_command(argv);
    int status;

    s.in = SPAWN_NULL;
    if (spawn_run(&s, SYSTEMCTL_MS, NULL, NULL, &status, err))
        return -1;
    return status == 0 ? 0 : err_set(err, ERR_IO, "systemctl %s failed", verb);
}

int unit_start(const char *unit, const char *verb, struct err *err)
{
    (void)fflush(stdout); /* what was done so far precedes the messages of systemctl */
    if (systemctl("enable", unit, err) || systemctl(verb, unit, err))
        return err_wrap(err, "%s is set up but not ready (see journalctl -u %s)", unit, unit);
    return 0;
}

int unit_stop(const char *unit, struct err *err)
{
    (void)fflush(stdout);
    return systemctl("disable", unit, err) ? -1 : systemctl("stop", unit, err);
}

int unit_pause(const char *unit, struct err *err)
{
    return systemctl("stop", unit, err);
}

int unit_resume(const char *unit, struct err *err)
{
    return systemctl("start", unit, err);
}
