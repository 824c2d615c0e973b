/* `weft server recover`: make this server's copy the truth after etcd has lost its majority or its
 * data.
 *
 * The member beside this server may have more than the copy, so it first runs alone for a moment.
 * An etcd that the operator runs is read as it is.
 * The copy then becomes a database with a new epoch, in one rename. At its next start the server
 * creates a cluster with a new key and a new authority, which no former server can enter. A former
 * server stops when it meets this one (cmd/server/peers/superseded.c). */
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/unit.h"
#include "cmd/server/offline/command_audit.h"
#include "cmd/server/offline/init_parts.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/offline/other_servers.h"
#include "cmd/server/offline/replacement.h"
#include "cmd/server/storage/member_checks.h"
#include "cmd/server/storage/own_member.h"
#include "cmd/server/storage/storage.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "mesh/os/spawn.h"
#include "store/store.h"

#define ALONE_MS     20000 /* for the member to serve */
#define LOOK_MS      200
#define NEW_DATABASE SERVER_DATABASE ".recovered"

struct recovery {
    const struct args *args;
    struct arena arena;
    struct server_settings settings;
    struct etcd_settings etcd;
    struct own_member member;
    struct owner owner;
    const char *database, *kept;
    bool has_units;
    struct err not_caught_up; /* ERR_NONE: the copy has all that the member had */
};

static int refuse_needless(struct err *err)
{
    return err_set(err, ERR_CONFLICT,
                   "etcd has a majority, so nothing needs to be recovered: see weft status. To "
                   "replace a lost server, use weft server remove and weft server join");
}

static int read_copy(struct recovery *r, struct err *err)
{
    struct store_image *image = store_image_open(r->database, true, err);
    bool is_copy = image && etcd_settings_of_image(image, &r->arena, &r->etcd);
    struct err silent;

    store_image_close(image);
    if (!image)
        return -1;
    if (!is_copy)
        return err_set(err, ERR_CONFLICT, "this server does not use etcd, so it needs no recovery");
    if (r->etcd.is_managed && !args_has(r->args, "force") &&
        member_checks_try(&r->etcd, &silent) == 0 &&
        !storage_is_set_back(r->settings.state_dir, &r->etcd, &r->arena))
        return refuse_needless(err);
    return 0;
}

static int check_alone(struct recovery *r, struct err *err)
{
    const char *state = r->settings.state_dir;
    int lock = store_lock(r->database, err), rc = 0;
    struct str sign;

    if (lock < 0)
        return err_wrap(err, "stop the server first");
    sign = args_has(r->args, "force") ? STR_NONE : other_servers_find(state, state, &r->arena);
    if (sign.n > 0)
        rc = err_set(err, ERR_CONFLICT,
                     "%.*s, so the mesh would split: there, run systemctl stop " SERVER_UNIT
                     ", and repeat this",
                     STR_ARG(sign));
    close(lock);
    return rc;
}

static int follow(const struct recovery *r, const struct etcd_settings *etcd, struct err *err)
{
    char host[HOST_NAME_MAX + 1] = "";

    (void)gethostname(host, sizeof(host) - 1); /* an empty name is that of no server */
    return storage_catch_up(r->settings.state_dir, r->settings.name ? r->settings.name : host, etcd,
                            err);
}

static int read_member(struct recovery *r, pid_t pid, struct err *err)
{
    struct etcd_settings alone = r->etcd;
    int rc = -1;

    alone.endpoints = arena_printf(&r->arena, "https://127.0.0.1:%u",
                                   r->member.listen.port + (unsigned)OWN_MEMBER_CLIENT_PORT)
                          .p;
    (void)err_set(err, ERR_IO, "the member does not start");
    for (int ms = 0; rc && ms < ALONE_MS; ms += LOOK_MS) {
        siginfo_t ended = {0};

        (void)poll(NULL, 0, LOOK_MS);
        if (waitid(P_PID, (id_t)pid, &ended, WEXITED | WNOHANG | WNOWAIT) || ended.si_pid)
            return err_set(err, ERR_IO, "the member does not start");
        rc = member_checks_try(&alone, err);
    }
    return rc ? -1 : follow(r, &alone, err);
}

static int catch_up(struct recovery *r, struct err *err)
{
    pid_t pid;
    int rc;

    if (!r->etcd.is_managed)
        return follow(r, &r->etcd, err);
    if (own_member_load(&r->member, err))
        return -1;
    if (!r->member.votes || !own_member_has_data(&r->member))
        return err_set(err, ERR_MISSING, "the member has no data");
    own_member_signal(&r->member, SIGKILL);
    (void)fflush(NULL); /* or the child has a copy of the output */
    pid = fork();
    if (pid == 0) {
        int null = open("/dev/null", O_WRONLY | O_CLOEXEC);

        if (null >= 0 && dup2(null, STDOUT_FILENO) >= 0 && dup2(null, STDERR_FILENO) >= 0 &&
            own_member_exec(&r->member, true, err))
            _exit(EXIT_FINDINGS);
        _exit(EXIT_USAGE);
    }
    if (pid < 0)
        return err_errno(err, ERR_IO, "fork");
    rc = read_member(r, pid, err);
    spawn_kill(pid);
    return rc;
}

/* The mark comes first. A server that finds it beside a copy only removes it. */
static int replace_database(struct recovery *r, struct err *err)
{
    const char *state = r->settings.state_dir, *fresh = server_path(&r->arena, state, NEW_DATABASE);
    struct store_image *image;
    int lock, rc = -1;

    store_close(store_open(r->database, err)); /* it empties the log, -wal, into the file */
    lock = store_lock(r->database, err);
    if (lock < 0)
        return -1;
    (void)unlink(fresh); /* of a recovery that was cut short */
    image = store_image_open_locked(r->database, err);
    r->kept = image ? replacement_folder(state, &r->arena, err) : NULL;
    if (r->kept && store_restore(image, fresh, err) == 0 &&
        other_servers_supersede(fresh, image, err) == 0)
        rc = own_member_set_wanted(&r->member, r->etcd.is_managed, err);
    (void)unlink(server_path(&r->arena, state, NEW_DATABASE ".lock")); /* there may be none */
    store_image_close(image);
    if (rc == 0 && link(r->database, server_path(&r->arena, r->kept, SERVER_DATABASE)))
        rc = err_errno(err, ERR_IO, "%s", r->kept);
    if (rc == 0)
        rc = replacement_keep(state, SERVER_DATABASE "-wal", r->kept, &r->arena, err) ||
             replacement_keep(state, SERVER_DATABASE "-shm", r->kept, &r->arena, err);
    if (rc == 0 && rename(fresh, r->database))
        rc = err_errno(err, ERR_IO, "%s", r->database);
    if (rc == 0)
        rc = replacement_keep(state, STORAGE_KEY_FILE, r->kept, &r->arena, err);
    close(lock);
    return rc ? -1 : 0;
}

/* As the state folder's owner. */
static int recover_state(struct recovery *r, struct err *err)
{
    if (check_alone(r, err))
        return -1;
    if (catch_up(r, &r->not_caught_up) == 0)
        r->not_caught_up.code = ERR_NONE;
    if (!r->etcd.is_managed && !r->not_caught_up.code && !args_has(r->args, "force"))
        return refuse_needless(err);
    if (r->not_caught_up.code == ERR_CONFLICT && !args_has(r->args, "force"))
        return err_set(err, ERR_CONFLICT,
                       "%s. Only if that server is lost, add --force, which gives up its changes",
                       r->not_caught_up.text);
    return replace_database(r, err);
}

static int as_owner(struct recovery *r, int (*fn)(struct recovery *, struct err *), struct err *err)
{
    struct err stuck;
    int rc = owner_become_with_groups(&r->owner, err) ? -1 : fn(r, err);

    if (owner_return(&r->owner, &stuck) == 0)
        return rc;
    *err = stuck;
    return -1;
}

static void report(const struct recovery *r)
{
    struct output_object o;
    struct json_writer *w;

    output_divert(r->args);
    printf("  recovered this server's copy is the mesh's state; changes that only other machines "
           "had are lost\n  before    %s\n",
           r->kept);
    if (r->not_caught_up.code && r->etcd.is_managed)
        printf("  skipped   this machine's member of etcd: %s\n", r->not_caught_up.text);
    if (r->has_units)
        printf("  started   " SERVER_UNIT "\n");
    else
        printf("\n  Start the server:\n    weft server run\n");
    if (!r->etcd.is_managed)
        printf("\n  It runs alone until you move it to an empty cluster or prefix: weft server "
               "move --to etcd\n");
    printf("\n  The former servers stop when they reach this one. To add a server, "
           "old or new:\n    weft token create --server\n    weft server join TOKEN --replace "
           "--start\n");
    if (!output_is_json(r->args))
        return;
    w = output_begin(&o);
    json_cstr(w, "replaced", r->kept);
    json_bool(w, "started", r->has_units);
    output_end(&o);
}

static int recover(struct recovery *r, struct err *err)
{
    struct err not_started;
    int rc;

    r->database = server_path(&r->arena, r->settings.state_dir, SERVER_DATABASE);
    r->owner = owner_of_folder(r->settings.state_dir);
    r->has_units = args_path_is_default(r->args, "config-dir", "WEFT_CONFIG_DIR") &&
                   command_start_hint(SERVER_UNIT, NULL);
    if (as_owner(r, read_copy, err) || (r->has_units && replacement_stop_units(err)))
        return -1;
    rc = as_owner(r, recover_state, err);
    if (rc == 0)
        command_audit(&r->settings, r->settings.state_dir, "server.recover", str_from(r->kept),
                      STR_NONE);
    if (r->has_units && unit_start(SERVER_UNIT, "start", rc ? &not_started : err))
        return -1;
    return rc;
}

int server_recover(const struct args *a)
{
    struct recovery r = {.args = a};
    struct err err;
    int rc;

    arena_init(&r.arena);
    (void)umask(077);
    rc = server_settings_read(server_config_path(a, &r.arena), &r.arena, &r.settings, &err);
    if (rc == 0) {
        own_member_init(&r.member, r.settings.state_dir);
        rc = recover(&r, &err);
        own_member_done(&r.member);
    }
    if (rc == 0)
        report(&r);
    arena_done(&r.arena);
    return rc ? command_failed(&err) : EXIT_DONE;
}
