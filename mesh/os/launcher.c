#include "mesh/os/launcher.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/confine.h"
#include "mesh/os/log.h"
#include "mesh/os/notify.h"
#include "mesh/os/problems.h"
#include "mesh/os/unix_socket.h"

#define STREAMS 3
/* Limit (Proxy): Size of the command line of a health check or hook.
 * If exceeded: The program is not started. */
#define COMMAND_BYTES (128u << 10)
#define ABSENT_TEXT                                                                                \
    "checks and hooks run under the filter of system calls, where some fail, until this daemon "   \
    "is restarted: %s"

/* A request has the arguments, each with its NUL, and the standard streams as descriptors. */
struct reply {
    pid_t pid; /* 0: no process was made */
    int error;
};

/* ---- the launcher ---- */

_Noreturn static void become(char *const *argv, const int streams[STREAMS], int report)
{
    bool is_ready = setpgid(0, 0) == 0;
    sigset_t none;

    for (int i = 0; i < STREAMS; i++)
        is_ready = is_ready && dup2(streams[i], i) == i;
    sigemptyset(&none);
    if (is_ready && sigprocmask(SIG_SETMASK, &none, NULL) == 0)
        (void)execvp(argv[0], argv);
    (void)!write(report, &errno, sizeof(errno));
    _exit(127);
}

static struct reply launch(char *const *argv, const int streams[STREAMS])
{
    struct reply r = {0};
    int report[2];
    long pid;

    if (pipe2(report, O_CLOEXEC))
        return (struct reply){.error = errno};
    pid = syscall(SYS_clone, CLONE_PARENT | SIGCHLD, 0L, 0L, 0L, 0L);
    if (pid == 0)
        become(argv, streams, report[1]);
    r = pid < 0 ? (struct reply){.error = errno} : (struct reply){.pid = (pid_t)pid};
    (void)close(report[1]);
    (void)!read(report[0], &r.error, sizeof(r.error)); /* an exec closes the pipe unwritten */
    (void)close(report[0]);
    return r;
}

static struct reply serve(const struct unix_message *m, size_t size)
{
    char *const text = m->bytes;
    struct reply r = {.error = EINVAL};
    size_t count = 0;
    char **argv;

    if (m->fd_count != STREAMS || text[size - 1] != '\0')
        return r;
    for (size_t at = 0; at < size; at++)
        count += text[at] == '\0';
    argv = mem_alloc((count + 1) * sizeof(*argv));
    for (size_t i = 0, at = 0; i < count; i++, at += strlen(text + at) + 1)
        argv[i] = text + at;
    argv[count] = NULL;
    r = launch(argv, m->fds);
    mem_free(argv);
    return r;
}

int launcher_main(void)
{
    static char text[COMMAND_BYTES];
    int streams[STREAMS];
    struct unix_message m = {text, sizeof(text), streams, STREAMS, 0};
    struct notify manager;
    struct err ignored;
    sigset_t all;
    ssize_t size;

    sigfillset(&all);
    (void)sigprocmask(SIG_SETMASK, &all, NULL); /* it ends when the daemon has */
    (void)prctl(PR_SET_NAME, LAUNCHER_NAME);    /* for ps */
    notify_open(&manager);                      /* removes its variables from the environment */
    notify_close(&manager);
    if (geteuid() != 0) /* the executable may have capabilities of its own */
        (void)!confine_drop(CONFINE_ALL, &ignored);
    while ((size = unix_receive(STDIN_FILENO, &m, 0, &ignored)) > 0) {
        const struct reply r = serve(&m, (size_t)size);

        for (size_t i = 0; i < m.fd_count; i++)
            (void)close(streams[i]);
        if (send(STDIN_FILENO, &r, sizeof(r), MSG_NOSIGNAL) < 0)
            break;
    }
    return 0;
}

/* ---- the daemon ---- */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* for one request at a time */
static atomic_int channel = -1;
static pid_t launcher;

static void report_absence(const char *why)
{
    static struct problem *note;

    log_warn(ABSENT_TEXT, why);
    problem_raise_note(&note, ABSENT_TEXT, why);
}

void launcher_start(void)
{
    static const char *const argv[] = {LAUNCHER_NAME, NULL};
    struct spawn s = spawn_command(argv);
    struct err err;
    int pair[2];

    if (unix_pair(SOCK_SEQPACKET, pair, &err)) {
        report_absence(err.text);
        return;
    }
    s.path = SPAWN_SELF;
    s.in = pair[1];
    s.has_own_group = true;
    if (spawn_start(&s, &launcher, &err) == 0) {
        channel = pair[0];
    } else {
        report_absence(err.text);
        (void)close(pair[0]);
    }
    (void)close(pair[1]);
}

pid_t launcher_pid(void)
{
    return channel >= 0 ? launcher : 0;
}

/* Under `lock`. */
static struct reply ask(struct str command, const int streams[STREAMS])
{
    struct reply r = {.error = LAUNCHER_ABSENT};
    struct err ignored;
    ssize_t size = 0;

    if (channel < 0)
        return r;
    if (unix_send(channel, command, streams, STREAMS, 0, &ignored) == 0) {
        while ((size = recv(channel, &r, sizeof(r), 0)) < 0 && errno == EINTR)
            continue;
    } else if (errno != EPIPE && errno != ECONNRESET) {
        return (struct reply){.error = errno};
    }
    if (size == sizeof(r))
        return r;
    report_absence(LAUNCHER_NAME " has ended");
    (void)close(atomic_exchange(&channel, -1));
    spawn_kill(launcher);
    return (struct reply){.error = LAUNCHER_ABSENT};
}

int launcher_spawn(const struct spawn *s, pid_t *pid)
{
    int streams[STREAMS] = {s->in, s->out, s->errors}, null;
    struct reply r = {.error = E2BIG};
    struct buf command;

    assert(s->has_own_group && !s->path && !s->keeps_signals && !s->keeps_capabilities);
    if (channel < 0)
        return LAUNCHER_ABSENT;
    null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (null < 0)
        return errno;
    for (int i = 0; i < STREAMS; i++) {
        if (streams[i] < 0)
            streams[i] = streams[i] == SPAWN_NULL ? null : i;
    }
    buf_init(&command, COMMAND_BYTES);
    for (const char *const *word = s->argv; *word; word++)
        buf_add(&command, (struct str){*word, strlen(*word) + 1});
    if (!command.failed) {
        pthread_mutex_lock(&lock);
        r = ask(buf_str(&command), streams);
        pthread_mutex_unlock(&lock);
    }
    buf_done(&command);
    (void)close(null);
    if (r.error)
        spawn_kill(r.pid); /* reaps one whose exec has failed */
    else
        *pid = r.pid;
    return r.error;
}
