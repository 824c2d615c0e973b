#include "cmd/agent/restart/master.h"

#include <libgen.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/agent/config/settings.h"
#include "cmd/agent/restart/handover.h"
#include "mesh/os/confine.h"
#include "mesh/os/core_dump.h"
#include "mesh/os/crash_record.h"
#include "mesh/os/log.h"
#include "mesh/os/notify.h"
#include "mesh/os/owner.h"
#include "mesh/os/problems.h"
#include "mesh/os/spawn.h"

#define JOBS_BYTES_MAX 65536u /* of the output of systemctl list-jobs */

static pid_t master; /* 0: there is none */
static struct problem *no_master;

static const char *agent_socket(const struct args *args)
{
    return args_path(args, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH);
}

/* ---- the master ---- */

/* Exit as the agent did. Only the agent's core dump is of use. */
_Noreturn static void exit_like(int status)
{
    sigset_t all;

    if (WIFEXITED(status))
        _exit(WEXITSTATUS(status));
    core_dump_forbid();
    (void)signal(WTERMSIG(status), SIG_DFL);
    sigfillset(&all);
    (void)raise(WTERMSIG(status)); /* pending until it is unblocked */
    (void)sigprocmask(SIG_UNBLOCK, &all, NULL);
    _exit(128 + WTERMSIG(status));
}

static void request_await(const char *socket)
{
    struct err err;

    if (handover_request_await(socket, &err))
        log_warn("this restart closes connections: %s", err.text);
}

_Noreturn static void supervise(pid_t agent, const sigset_t *signals, const char *socket)
{
    siginfo_t info;
    int status;

    for (;;) {
        if (sigwaitinfo(signals, &info) < 0)
            continue; /* after SIGSTOP and SIGCONT */
        if (info.si_signo == SIGUSR2 && info.si_pid == agent)
            _exit(EXIT_DONE);
        if (info.si_signo == SIGURG)
            request_await(socket);
        else if (info.si_signo != SIGCHLD)
            (void)kill(agent, info.si_signo); /* if it has ended, SIGCHLD follows */
        else if (waitpid(agent, &status, WNOHANG) == agent)
            break;
    }
    if (WIFSIGNALED(status))
        crash_record_killed(socket, agent);
    exit_like(status);
}

static void set_number(const char *name, pid_t value)
{
    char text[24];

    (void)snprintf(text, sizeof(text), "%d", value);
    if (getenv(name))
        (void)setenv(name, text, 1); /* a failure only disables the watchdog */
}

/* It reads the agent's replies, and the agent may write to its memory. */
static void confine(const char *config_dir)
{
    struct err ignored; /* the agent reports the same */

    if (!agent_settings_confines(config_dir))
        return;
    (void)!confine_drop(CONFINE_OF_UNIT, &ignored);
    (void)!confine_filter(CONFINE_OWN_CALLS, &ignored);
}

void master_begin(const struct args *args, const char *config_dir)
{
    sigset_t signals, before;
    pid_t agent;

    notify_drop_stored();
    if (!getenv("WEFT_AGENT_MASTER"))
        return;
    if (!notify_is_service()) {
        problem_raise_note(&no_master,
                           "a restart of the agent will close connections, because it is not the "
                           "main process of a unit of Type=notify: let ExecStart run weft itself");
        return;
    }
    (void)unsetenv("WEFT_AGENT_MASTER"); /* not for children */
    sigfillset(&signals);
    (void)sigprocmask(SIG_BLOCK, &signals, &before);
    master = getpid();
    agent = fork();
    if (agent > 0) {
        confine(config_dir);
        supervise(agent, &signals, agent_socket(args));
    }
    (void)sigprocmask(SIG_SETMASK, &before, NULL);
    if (agent < 0) {
        log_warn(
            "no process can be made for the agent: it runs, but a restart will cut connections");
        master = 0;
        return;
    }
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != master)
        _exit(EXIT_CONFLICT);
    set_number("SYSTEMD_EXEC_PID", getpid());
    set_number("WATCHDOG_PID", getpid());
}

bool master_is_running(void)
{
    return master;
}

pid_t master_pid(void)
{
    return master;
}

void master_dismiss(void)
{
    (void)prctl(PR_SET_PDEATHSIG, 0);
    (void)kill(master, SIGUSR2);
    master = 0;
}

/* ---- ExecStop ---- */

/* Return true if systemd has a restart job for the unit. If that cannot be determined, the agent
 * stops normally. */
static bool is_restart(const char *unit)
{
    const char *const argv[] = {"systemctl", "list-jobs", "--no-legend", "--plain",
                                "--",        unit,        NULL};
    struct spawn s = spawn_command(argv);
    struct str lines = STR_NONE, line, number, name, type;
    bool found = false;
    struct buf out;
    struct err err;
    int status;

    buf_init(&out, JOBS_BYTES_MAX);
    if (spawn_run(&s, SPAWN_NO_TIMEOUT, &out, NULL, &status, &err) == 0)
        lines = buf_str(&out);
    while (str_next(&lines, '\n', &line)) {
        found |= str_next(&line, ' ', &number) && str_next(&line, ' ', &name) &&
                 str_next(&line, ' ', &type) && str_eq(name, str_from(unit)) &&
                 str_eq(type, STR("restart"));
    }
    buf_done(&out);
    return found;
}

int hand_over_run(const struct args *args)
{
    char path[PATH_MAX];
    struct owner owner;
    struct err err;

    if (!is_restart(args->rest[0]))
        return EXIT_DONE;
    /* The owner of the folder decides who answers, and so who is killed for not answering. */
    str_fit(path, sizeof(path), str_from(agent_socket(args)));
    owner = owner_of_folder(dirname(path));
    if (owner_drop_root(&owner, &err) || handover_request_await(agent_socket(args), &err))
        return command_failed(&err);
    printf("the agent serves until the next one does\n");
    return EXIT_DONE;
}
