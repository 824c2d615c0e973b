#include "cmd/host/install/setup.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/host_setup.h"
#include "cmd/agent/host/saved_rules.h"
#include "mesh/os/file.h"
#include "mesh/os/spawn.h"

#define DROP_IN_FOLDER "/etc/systemd/system/service.d"
#define DROP_IN_MARK   "# Written by weft"
#define DROP_IN_TEXT                                                                               \
    DROP_IN_MARK ", because this host has services. At a shutdown, services stop after weft\n"     \
                 "# has drained the host. drain_at_shutdown = off in /etc/weft/agent.ini removes " \
                 "this file.\n"                                                                    \
                 "[Unit]\n"                                                                        \
                 "Before=weft-drain.service\n"
#define TEXT_BYTES   (64u << 10)
#define SYSTEMCTL_MS 120000

/* ---- the drop-in ---- */

static int run_systemctl(const char *const *argv, struct err *err)
{
    struct spawn s = spawn_command(argv);
    int status;

    if (!file_exists("/run/systemd/system"))
        return 0;
    s.in = s.out = s.errors = SPAWN_NULL;
    if (spawn_run(&s, SYSTEMCTL_MS, NULL, NULL, &status, err))
        return -1;
    return status == 0 ? 0 : err_set(err, ERR_IO, "systemctl %s failed", argv[1]);
}

int setup_reload_units(struct err *err)
{
    return run_systemctl((const char *const[]){"systemctl", "daemon-reload", NULL}, err);
}

/* A file of that name that an administrator has put there stays. */
static int add_drop_in(struct err *err)
{
    struct stat s;

    if (lstat(HOST_SETUP_DROP_IN, &s) == 0)
        return 0;
    if (file_mkdirs(DROP_IN_FOLDER, 0755, err) ||
        file_write(HOST_SETUP_DROP_IN, STR(DROP_IN_TEXT), 0644, err))
        return -1;
    return setup_reload_units(err);
}

static int remove_drop_in(struct err *err)
{
    struct err absent;
    struct buf text;
    bool is_ours;

    buf_init(&text, TEXT_BYTES);
    is_ours = file_read(HOST_SETUP_DROP_IN, &text, &absent) == 0 &&
              str_starts(buf_str(&text), STR(DROP_IN_MARK));
    buf_done(&text);
    if (!is_ours)
        return 0;
    if (unlink(HOST_SETUP_DROP_IN) && errno != ENOENT)
        return err_errno(err, ERR_IO, "cannot remove " HOST_SETUP_DROP_IN);
    (void)rmdir(DROP_IN_FOLDER); /* if it is empty */
    return setup_reload_units(err);
}

/* ---- the command ---- */

/* In a container the limit cannot be raised, which is no failure. */
static int carry_out(struct str request, struct err *err)
{
    struct host_request r = {0};
    struct err why;
    int rc;

    if (!host_request_parse(request, &r))
        return err_set(err, ERR_INVALID, HOST_SETUP_REQUEST " is not a request of the agent");
    if (r.conntrack_limit > 0 && conntrack_raise(CONNTRACK_PROC, r.conntrack_limit, &why))
        printf("the limit for connection tracking stays as it is: %s\n", why.text);
    else if (r.conntrack_limit > 0)
        printf("raised the limit for connection tracking to %llu entries\n",
               (unsigned long long)r.conntrack_limit);
    rc = saved_rules_write_report("", err);
    return (r.wants_drop_in ? add_drop_in(err) : remove_drop_in(err)) ? -1 : rc;
}

/* Deleting the request tells the agent that the work is over. One that a new agent has written
 * meanwhile stays, and weft-host.path starts this command again. */
static int serve_request(struct err *err)
{
    struct stat before, after;
    struct buf text;
    int rc;

    if (lstat(HOST_SETUP_REQUEST, &before))
        return 0;
    buf_init(&text, TEXT_BYTES);
    rc = file_read(HOST_SETUP_REQUEST, &text, err);
    if (rc == 0)
        rc = carry_out(buf_str(&text), err);
    buf_done(&text);
    if (lstat(HOST_SETUP_REQUEST, &after) == 0 && after.st_ino == before.st_ino)
        (void)unlink(HOST_SETUP_REQUEST); /* the agent reports one that stays */
    return rc;
}

int setup_clean_saved_rules(bool *removed, struct err *err)
{
    struct str paths, path;
    struct buf changed;
    int rc;

    buf_init(&changed, TEXT_BYTES);
    rc = saved_rules_remove("", &changed, err);
    *removed |= changed.n > 0;
    paths = buf_str(&changed);
    while (str_next(&paths, '\n', &path) && path.n > 0)
        fprintf(stderr, "weft: removed weft's rules from %.*s\n", STR_ARG(path));
    if (changed.n > 0 && rc == 0 && file_exists(SAVED_RULES_REPORT))
        rc = saved_rules_write_report("", err);
    buf_done(&changed);
    return rc;
}

static int undo(struct err *err)
{
    static const char *const stop[] = {"systemctl", "stop", "weft-host.path", "weft-host.service",
                                       NULL};
    struct err ignored; /* the units may not be installed */
    bool removed = false;
    int rc;

    (void)!run_systemctl(stop, &ignored);
    (void)unlink(HOST_SETUP_REQUEST); /* there is rarely one */
    rc = setup_clean_saved_rules(&removed, err);
    return remove_drop_in(err) ? -1 : rc;
}

int setup_as_root(int (*change)(struct err *err))
{
    struct err err;

    if (geteuid() != 0) {
        (void)err_set(&err, ERR_DENIED, "weft agent setup needs root; use sudo");
        return command_failed(&err);
    }
    (void)umask(022); /* for the folder of the drop-in */
    return change(&err) ? command_failed(&err) : EXIT_DONE;
}

int setup_run(const struct args *a)
{
    return setup_as_root(args_has(a, "remove") ? undo : serve_request);
}
