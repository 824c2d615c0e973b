#include "cmd/host/install/installation.h"

#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/agent/config/settings.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/host/install/before_upgrade.h"
#include "cmd/host/install/installation_files.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "mesh/os/server_account.h"
#include "mesh/os/spawn.h"

#define LOCAL           "/usr/local"
#define SYSTEM          "/usr"
#define SYSTEM_PROGRAM  "/usr/bin/weft"
#define ACCOUNT_COMMENT "weft service mesh" /* as in sysusers.d */
#define PROGRAM_MS      120000
#define ANSWER_BYTES    4096u
#define STEPS_BYTES     (256u << 10)
#define RELEASE_TRIES   10u /* seconds; an agent whose restart had failed ends within 5 */

#define ARGV(...) ((const char *const[]){__VA_ARGS__, NULL})

/* In the order in which they are stopped. */
static const char *const units[] = {
    "weft-agent.service",      "weft-server.service", "weft-guard.timer",
    "weft-guard.service",      "weft-wasm.socket",    "weft-wasm.service",
    "weft-guard-boot.service", "weft-backup.timer",   "weft-backup.service",
    "weft-etcd.path",          "weft-etcd.service",   "weft-containers.socket",
    "weft-containers.service", "weft-drain.service",  "weft-host.path",
    "weft-host.service"};
static const char *const daemons[] = {"weft-server.service", "weft-agent.service"};

struct job {
    struct arena arena;
    const char *prefix, *top;
    bool is_live; /* this host, and not a folder given by --root */
    size_t changes;
};

/* ---- the host ---- */

static int run(const char *const *argv, struct err *err)
{
    struct spawn s = spawn_command(argv);
    int status;

    s.in = s.out = SPAWN_NULL;
    if (spawn_run(&s, PROGRAM_MS, NULL, NULL, &status, err))
        return -1;
    if (status != 0)
        return err_set(err, ERR_IO, "%s %s%s%s failed", argv[0], argv[1], argv[2] ? " " : "",
                       argv[2] ? argv[2] : "");
    return 0;
}

/* Run a program that may be absent, in silence. Returns true if it succeeded; `out` may be NULL. */
static bool ask(const char *const *argv, struct buf *out)
{
    struct spawn s = spawn_command(argv);
    struct err ignored;
    int status;

    s.in = s.out = s.errors = SPAWN_NULL;
    return spawn_run(&s, PROGRAM_MS, out, NULL, &status, &ignored) == 0 && status == 0;
}

static bool has_systemd(void)
{
    return file_exists("/run/systemd/system"); /* sd_booted(3) */
}

static bool has_sysusers(void)
{
    return ask(ARGV("systemd-sysusers", "--version"), NULL);
}

static bool is_packaged(void)
{
    return file_exists(SYSTEM_PROGRAM) &&
           (ask(ARGV("dpkg-query", "--search", SYSTEM_PROGRAM), NULL) ||
            ask(ARGV("rpm", "--query", "--file", SYSTEM_PROGRAM), NULL));
}

static bool is_same_file(const char *a, const char *b)
{
    struct stat x, y;

    return stat(a, &x) == 0 && stat(b, &y) == 0 && x.st_dev == y.st_dev && x.st_ino == y.st_ino;
}

const char *installation_hiding_file(struct arena *a)
{
    if (!file_exists(SYSTEM_PROGRAM))
        return NULL;
    if (file_exists(LOCAL "/bin/weft") && !is_same_file(LOCAL "/bin/weft", SYSTEM_PROGRAM))
        return LOCAL "/bin/weft";
    for (size_t i = 0; i < COUNT(units); i++) {
        const char *path = arena_printf(a, LOCAL "/lib/systemd/system/%s", units[i]).p;

        if (file_exists(path))
            return path;
    }
    return NULL;
}

static struct str unit_property(struct job *j, const char *unit, const char *name)
{
    struct str value = STR_NONE;
    struct buf out;

    buf_init(&out, ANSWER_BYTES);
    if (ask(ARGV("systemctl", "show", "--property", name, "--value", unit), &out))
        value = arena_str(&j->arena, str_trim(buf_str(&out)));
    buf_done(&out);
    return value;
}

static bool runs_other_file(struct job *j, const char *unit, const char *prefix)
{
    uint64_t pid = 0;

    return str_uint(unit_property(j, unit, "MainPID"), 1, INT32_MAX, &pid) &&
           !is_same_file(arena_printf(&j->arena, "/proc/%u/exe", (unsigned)pid).p,
                         arena_printf(&j->arena, "%s/bin/weft", prefix).p);
}

/* An earlier upgrade may have left it so. Between two starts, it is deactivating while ExecStopPost
 * runs. Status 66 is that of a host that has not joined. */
static bool fails_to_start(struct job *j, const char *unit)
{
    struct str state = unit_property(j, unit, "ActiveState");
    struct str result = unit_property(j, unit, "Result");
    const bool has_failed = str_eq(state, STR("failed")) ||
                            (str_eq(state, STR("deactivating")) && !str_eq(result, STR("success")));

    return str_eq(state, STR("activating")) ||
           (has_failed && !str_eq(unit_property(j, unit, "ExecMainStatus"), STR("66")));
}

/* Restart the daemons that should run the program below `prefix`, and do not. */
static int restart_daemons(struct job *j, const char *prefix, struct err *err)
{
    if (!has_systemd())
        return 0;
    if (run(ARGV("systemctl", "daemon-reload"), err))
        return -1;
    for (size_t i = 0; i < COUNT(daemons); i++) {
        if (!fails_to_start(j, daemons[i]) && !runs_other_file(j, daemons[i], prefix))
            continue;
        if (run(ARGV("systemctl", "restart", daemons[i]), err))
            return err_wrap(err, "the files are in place; see journalctl -u %s", daemons[i]);
        j->changes++;
        output_text("Restarted %s.\n", daemons[i]);
    }
    return 0;
}

/* Create the accounts and folders of the installation below `prefix`, if it lists any. */
static int create_accounts(struct job *j, const char *prefix, struct err *err)
{
    const char *accounts = arena_printf(&j->arena, "%s/lib/sysusers.d/weft.conf", prefix).p;
    const char *folders = arena_printf(&j->arena, "%s/lib/tmpfiles.d/weft.conf", prefix).p;

    if (!file_exists(accounts))
        return 0;
    if (run(ARGV("systemd-sysusers", accounts), err))
        return -1;
    return run(ARGV("systemd-tmpfiles", "--create", folders), err);
}

/* The links that enable units may point to the files of an installation that is gone. */
static int hand_over_units(struct job *j, const char *prefix, struct err *err)
{
    static const char *const targets[] = {"multi-user", "timers", "sockets"};
    struct stat s;

    for (size_t i = 0; i < COUNT(units) * COUNT(targets); i++) {
        const char *unit = units[i / COUNT(targets)],
                   *link = arena_printf(&j->arena, "/etc/systemd/system/%s.target.wants/%s",
                                        targets[i % COUNT(targets)], unit)
                               .p;

        if (lstat(link, &s) == 0 && stat(link, &s) != 0 &&
            (installation_remove_tree(link, err) ||
             run(ARGV("systemctl", "enable", unit, "--quiet"), err)))
            return -1;
    }
    return restart_daemons(j, prefix, err);
}

/* ---- both commands ---- */

static bool is_plain_path(const char *path)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._+-";

    return path[0] == '/' && path[strspn(path, allowed)] == 0;
}

static int perform(const struct args *a,
                   int (*work)(struct job *, const struct args *, struct err *))
{
    struct job j = {.prefix = args_text(a, "prefix", LOCAL), .is_live = !args_has(a, "root")};
    struct output_object o;
    struct json_writer *w;
    struct err err;
    int rc;

    if (j.is_live ? strcmp(j.prefix, LOCAL) != 0 && strcmp(j.prefix, SYSTEM) != 0
                  : !is_plain_path(j.prefix)) {
        fprintf(stderr, "weft: --prefix %s: %s\n", j.prefix,
                j.is_live ? "systemd finds units only below " LOCAL " and " SYSTEM
                          : "write an absolute path without spaces or special characters");
        return EXIT_USAGE;
    }
    output_divert(a);
    arena_init(&j.arena);
    j.top = arena_printf(&j.arena, "%s%s", args_text(a, "root", ""), j.prefix).p;
    rc = j.is_live && geteuid() != 0
             ? err_set(&err, ERR_DENIED, "weft %s needs root; use sudo", a->command->name)
             : work(&j, a, &err);
    arena_done(&j.arena);
    if (rc)
        return command_failed(&err);
    if (output_is_json(a)) {
        w = output_begin(&o);
        json_cstr(w, "prefix", j.prefix);
        json_bool(w, "changed", j.changes > 0);
        output_end(&o);
    }
    return EXIT_DONE;
}

/* ---- weft install ---- */

static int check_host(struct job *j, struct err *err)
{
    bool is_local = strcmp(j->prefix, LOCAL) == 0;

    if (is_packaged())
        return err_set(err, ERR_CONFLICT,
                       "weft is installed by a package, which these files would %s: upgrade the "
                       "package, or remove it first",
                       is_local ? "hide" : "overwrite");
    if (is_local && file_exists(SYSTEM_PROGRAM))
        return err_set(err, ERR_CONFLICT,
                       "weft is installed below " SYSTEM ": add --prefix " SYSTEM " to upgrade it");
    if (!has_sysusers())
        return err_set(err, ERR_UNSUPPORTED,
                       "the account and the units need systemd, which this host lacks; "
                       "--root / writes only the files");
    return 0;
}

static int check_upgrade(struct job *j, struct err *err)
{
    const struct before_upgrade installed = {0};
    struct str refusal;

    if (before_upgrade_check(&installed, &j->arena, &refusal, err))
        return -1;
    fprintf(stderr, "%.*s", STR_ARG(refusal));
    return refusal.n ? err_set(err, ERR_CONFLICT, "nothing was installed") : 0;
}

static int set_up_host(struct job *j, struct err *err)
{
    const char *hiding = installation_hiding_file(&j->arena);
    const bool is_new = file_is_absent(STATE_DIR);
    struct err ignored;

    j->changes += !getpwnam(OWNER_ACCOUNT) || !getpwnam(SERVER_ACCOUNT);
    if (create_accounts(j, j->prefix, err))
        return -1;
    if (is_new && run(ARGV(SPAWN_SELF, "agent", "chown", "--state-dir", STATE_DIR), err))
        return -1;
    if (installation_write_needrestart(&j->changes, err))
        return -1;
    /* SELinux labels, where the host has them. */
    (void)ask(ARGV("restorecon", "-R", arena_printf(&j->arena, "%s/bin/weft", j->top).p,
                   arena_printf(&j->arena, "%s/lib/systemd/system", j->top).p),
              NULL);
    if (hiding)
        return err_set(err, ERR_CONFLICT,
                       "the files are in place, but %s hides them; " INSTALLATION_REMEDY, hiding);
    if (hand_over_units(j, j->prefix, err))
        return -1;
    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        if ((*m)->install_command)
            (void)!run((*m)->install_command, &ignored); /* it reports a failure itself */
    }
    return 0;
}

/* Before another program is replaced, show what the upgrade needs. Nothing is shown if no daemon
 * answers. */
static void print_upgrade_steps(struct job *j)
{
    const char *installed = arena_printf(&j->arena, "%s/bin/weft", j->top).p;
    struct buf ours, theirs;

    buf_init(&ours, STEPS_BYTES);
    buf_init(&theirs, STEPS_BYTES);
    if (ask(ARGV(installed, "version"), &theirs) && ask(ARGV(SPAWN_SELF, "version"), &ours) &&
        !str_eq(buf_str(&ours), buf_str(&theirs))) {
        buf_clear(&ours);
        (void)ask(ARGV(SPAWN_SELF, "upgrade", "check"), &ours); /* its exit code is a verdict */
        output_text("%.*s", STR_ARG(buf_str(&ours)));
    }
    buf_done(&theirs);
    buf_done(&ours);
}

static int install(struct job *j, const struct args *a, struct err *err)
{
    (void)a;
    if (j->is_live && (check_host(j, err) || check_upgrade(j, err)))
        return -1;
    if (j->is_live)
        print_upgrade_steps(j);
    if (installation_write(j->top, j->prefix, &j->changes, err) ||
        (j->is_live && set_up_host(j, err)))
        return -1;
    output_text("weft " WEFT_VERSION " is %sinstalled in %s.\n", j->changes ? "" : "already ",
                j->top);
    return 0;
}

int install_run(const struct args *a)
{
    return perform(a, install);
}

/* ---- weft uninstall ---- */

/* What closes guarded ports outlives the agent, and nothing would be left to open them. */
static int release_host(struct err *err)
{
    const char *const *release = ARGV(SPAWN_SELF, "agent", "release", "--all");

    if (!file_exists(STATE_DIR "/agent"))
        return 0;
    for (unsigned i = 0; i < RELEASE_TRIES && !ask(release, NULL); i++)
        (void)sleep(1);
    if (run(release, err) || run(ARGV(SPAWN_SELF, "agent", "resolved", "--remove"), err))
        return err_set(err, ERR_CONFLICT,
                       "the agent's rules cannot be removed, so weft stays installed: stop any "
                       "agent that was started by hand, and repeat");
    return run(ARGV(SPAWN_SELF, "agent", "setup", "--remove"), err);
}

static int stop_units(struct job *j, struct err *err)
{
    for (size_t i = 0; i < COUNT(units); i++) {
        if (!file_exists(arena_printf(&j->arena, "%s/lib/systemd/system/%s", j->top, units[i]).p))
            continue;
        if (has_systemd() && run(ARGV("systemctl", "stop", units[i]), err))
            return -1;
        (void)ask(ARGV("systemctl", "disable", units[i]), NULL); /* some cannot be enabled */
    }
    return release_host(err);
}

static int remove_accounts(struct job *j, bool purges, struct err *err)
{
    static const char *const users[] = {SERVER_ACCOUNT, OWNER_ACCOUNT};
    static const char *const groups[] = {SERVER_ACCOUNT, OWNER_ACCOUNT, "weft-admin", "weft-view"};

    for (size_t i = 0; i < COUNT(users); i++) {
        const struct passwd *user = getpwnam(users[i]);

        if (user && strcmp(user->pw_gecos, ACCOUNT_COMMENT) != 0) {
            output_text("The account %s and the groups remain, because weft has not created it.\n",
                        users[i]);
            return 0;
        }
        j->changes += user != NULL;
        if (user && run(ARGV("userdel", users[i]), err))
            return -1;
    }
    for (size_t i = 0; i < COUNT(groups); i++) {
        const struct group *group = getgrnam(groups[i]);

        if (group && (purges || !group->gr_mem[0]) && run(ARGV("groupdel", groups[i]), err))
            return -1;
    }
    return 0;
}

/* The account stays as long as it owns files, so that its number goes to nobody else. */
static int remove_data(struct job *j, bool purges, struct err *err)
{
    static const char *const owned[] = {STATE_DIR, "/var/log/weft"};
    bool has_data = false;
    struct stat s;

    if (installation_remove_tree("/run/weft", err) ||
        installation_remove_tree(SERVER_ACCOUNT_RUN, err) ||
        (purges && installation_remove_tree(CONFIG_DIR, err)))
        return -1;
    (void)rmdir(CONFIG_DIR "/services.d"); /* only if they are empty */
    (void)rmdir(CONFIG_DIR);
    for (size_t i = 0; i < COUNT(owned); i++) {
        bool is_link = lstat(owned[i], &s) == 0 && S_ISLNK(s.st_mode);

        if (purges && is_link)
            output_text("%s is a symbolic link. What it leads to remains, and so does the account "
                        "weft.\n",
                        owned[i]);
        else if (purges && installation_remove_tree(owned[i], err))
            return -1;
        has_data |= is_link || (!purges && rmdir(owned[i]) && file_exists(owned[i]));
    }
    if (!has_data)
        return remove_accounts(j, purges, err);
    if (!purges)
        output_text("Settings, state, logs and the account weft remain; --purge removes them.\n");
    return 0;
}

/* The files that are removed have also hidden the other installation's list of accounts. */
static int give_way(struct job *j, const char *other, struct err *err)
{
    if ((has_sysusers() && create_accounts(j, other, err)) ||
        installation_remove(j->top, &j->changes, err))
        return -1;
    return hand_over_units(j, other, err);
}

static int uninstall_host(struct job *j, bool purges, struct err *err)
{
    bool is_local = strcmp(j->prefix, LOCAL) == 0, exists = installation_exists(j->top);
    const char *other = is_local ? SYSTEM : LOCAL;
    const char *program = arena_printf(&j->arena, "%s/bin/weft", other).p;

    if ((!is_local || !exists) && is_packaged())
        return err_set(err, ERR_CONFLICT,
                       "weft is installed by a package: remove it with the package manager");
    if (file_exists(program) && (purges || !exists))
        return err_set(err, ERR_CONFLICT, "weft is installed below %s: %s", other,
                       exists ? "it needs the state, so leave out --purge"
                              : "name that folder with --prefix");
    if (exists && access(j->top, W_OK) != 0)
        return err_errno(err, ERR_IO, "nothing was removed from %s", j->top);
    if (file_exists(program))
        return give_way(j, other, err);
    if (!exists && !purges)
        return 0;
    if (stop_units(j, err) || remove_data(j, purges, err) ||
        installation_remove_tree(INSTALLATION_NEEDRESTART, err) ||
        installation_remove(j->top, &j->changes, err))
        return -1;
    return has_systemd() ? run(ARGV("systemctl", "daemon-reload"), err) : 0;
}

static int uninstall(struct job *j, const struct args *a, struct err *err)
{
    if (j->is_live ? uninstall_host(j, args_has(a, "purge"), err)
                   : installation_remove(j->top, &j->changes, err))
        return -1;
    output_text("weft is %s %s.\n", j->changes ? "removed from" : "not installed in", j->top);
    return 0;
}

int uninstall_run(const struct args *a)
{
    if (args_has(a, "root") && args_refuse(a, "purge", "with --root"))
        return EXIT_USAGE;
    return perform(a, uninstall);
}
