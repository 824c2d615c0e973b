#include "mesh/os/spawn.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/os/crash.h"
#include "mesh/os/file.h"
#include "mesh/os/launcher.h"
#include "mesh/os/offload.h"

#define STREAMS 3
#define POLL_MS 1 /* between calls of waitpid, where the kernel has no pidfd */

static int64_t deadline_after(int64_t timeout_ms)
{
    return timeout_ms < 0 ? INT64_MAX : clock_running_ms() + timeout_ms;
}

static int remaining_ms(int64_t deadline_ms)
{
    int64_t left = deadline_ms - clock_running_ms();

    return (int)MIN(MAX(left, 0), INT32_MAX);
}

static void close_all(int *fds, size_t count)
{
    int error = errno;

    for (size_t i = 0; i < count; i++) {
        if (fds[i] >= 0)
            (void)close(fds[i]);
        fds[i] = -1;
    }
    errno = error;
}

static int fail(int error, const char *what, const char *program, struct err *err)
{
    errno = error;
    (void)err_errno(err, ERR_IO, "%s %s", what, program);
    errno = error;
    return -1;
}

bool spawn_finds(const char *program)
{
    struct str folders = str_from(getenv("PATH") ? getenv("PATH") : "/bin:/usr/bin"), folder;
    char path[4096];

    while (!strchr(program, '/') && str_next(&folders, ':', &folder)) {
        (void)snprintf(path, sizeof(path), "%.*s/%s", STR_ARG(folder.n ? folder : STR(".")),
                       program);
        if (access(path, X_OK) == 0)
            return true;
    }
    return strchr(program, '/') && access(program, X_OK) == 0;
}

struct spawn spawn_command(const char *const *argv)
{
    return (struct spawn){
        .argv = argv, .in = SPAWN_INHERIT, .out = SPAWN_INHERIT, .errors = SPAWN_INHERIT};
}

/* A source that is itself a standard stream is copied first, because an earlier redirection could
 * overwrite it. Returns an error number. */
static int redirect(const struct spawn *s, posix_spawn_file_actions_t *actions, int copies[STREAMS])
{
    const int sources[STREAMS] = {s->in, s->out, s->errors};
    int error = 0;

    for (int i = 0; i < STREAMS && !error; i++) {
        int fd = sources[i];

        if (fd >= 0 && fd < STREAMS) {
            fd = copies[i] = fcntl(fd, F_DUPFD_CLOEXEC, STREAMS);
            if (fd < 0)
                return errno;
        }
        if (fd == SPAWN_NULL)
            error = posix_spawn_file_actions_addopen(actions, i, "/dev/null", O_RDWR, 0);
        else if (fd != SPAWN_INHERIT)
            error = posix_spawn_file_actions_adddup2(actions, fd, i);
    }
    return error;
}

static void set_attributes(const struct spawn *s, posix_spawnattr_t *attributes)
{
    int flags = s->has_own_group ? POSIX_SPAWN_SETPGROUP : 0;
    sigset_t none, all;

    if (!s->keeps_signals)
        flags |= POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF;
    sigemptyset(&none);
    sigfillset(&all);
    posix_spawnattr_setsigmask(attributes, &none);
    posix_spawnattr_setsigdefault(attributes, &all);
    posix_spawnattr_setflags(attributes, (short)flags);
}

static void open_program(void *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);

    close_all(&fd, 1); /* posix_spawn reports a failure */
}

/* posix_spawn returns only after the exec, which waits for the program's file system. */
static int check_mount(const char *program, struct err *err)
{
    const struct offload_job job = {str_from(program), str_dup(str_from(program)), open_program,
                                    mem_free};

    if (offload_call(&job, FILE_OPEN_MS, err)) {
        errno = err->code == ERR_LIMIT ? EAGAIN : ETIMEDOUT;
        return -1;
    }
    mem_free(job.data);
    return 0;
}

static int ambient(unsigned long operation, unsigned long capability)
{
    return prctl(PR_CAP_AMBIENT, operation, capability, 0UL, 0UL);
}

/* A program gets its capabilities from the ambient set of the thread that starts it. Empty that
 * set, and store what it had. Returns an error number. */
static int lower_ambient(uint64_t *had)
{
    int is_set;

    for (unsigned i = 0; i < 64 && (is_set = ambient(PR_CAP_AMBIENT_IS_SET, i)) >= 0; i++)
        *had |= (uint64_t)is_set << i;
    return *had && ambient(PR_CAP_AMBIENT_CLEAR_ALL, 0) ? errno : 0;
}

static void raise_ambient(uint64_t set)
{
    for (unsigned i = 0; i < 64; i++) {
        if (set >> i & 1)
            (void)ambient(PR_CAP_AMBIENT_RAISE, i); /* a child that lacks it reports that */
    }
}

/* Returns an error number. */
static int start_directly(const struct spawn *s, const char *program, pid_t *pid)
{
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    int copies[STREAMS] = {-1, -1, -1}, error;
    uint64_t lowered = 0;

    posix_spawn_file_actions_init(&actions);
    posix_spawnattr_init(&attributes);
    set_attributes(s, &attributes);
    error = redirect(s, &actions, copies);
    if (!error && !s->keeps_capabilities)
        error = lower_ambient(&lowered);
    if (!error)
        error = posix_spawnp(pid, program, &actions, &attributes, (char *const *)(uintptr_t)s->argv,
                             environ);
    raise_ambient(lowered);
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&actions);
    close_all(copies, STREAMS);
    return error;
}

int spawn_start(const struct spawn *s, pid_t *pid, struct err *err)
{
    const char *program = s->path ? s->path : s->argv[0];
    int error;

    if (s->checks_mount && strchr(program, '/') && check_mount(program, err))
        return -1;
    error = s->is_users ? launcher_spawn(s, pid) : LAUNCHER_ABSENT;
    if (error == LAUNCHER_ABSENT)
        error = start_directly(s, program, pid);
    return error ? fail(error, "cannot start", s->argv[0], err) : 0;
}

struct waiter {
    pid_t pid;
    int fd; /* the writing end of a pipe */
};

static void *close_at_exit(void *arg)
{
    struct waiter *w = arg;
    siginfo_t how;

    crash_prepare_thread();
    /* It fails if the child has been reaped meanwhile. */
    while (waitid(P_PID, (id_t)w->pid, &how, WEXITED | WNOWAIT) < 0 && errno == EINTR)
        ;
    (void)close(w->fd);
    mem_free(w);
    return NULL;
}

/* Linux before 5.3 has no pidfd, and the system call filter of systemd before 243 refuses it. */
static int watch_by_thread(pid_t pid, struct err *err)
{
    sigset_t all, before;
    struct waiter *w;
    pthread_t thread;
    int ends[2], error;

    if (pipe2(ends, O_CLOEXEC))
        return fail(errno, "cannot watch", "a child process", err);
    w = MEM_NEW(struct waiter);
    *w = (struct waiter){pid, ends[1]};
    sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    error = pthread_create(&thread, NULL, close_at_exit, w);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (error) {
        mem_free(w);
        close_all(ends, 2);
        return fail(error, "cannot watch", "a child process", err);
    }
    (void)pthread_detach(thread);
    return ends[0];
}

int spawn_watch(pid_t pid, struct err *err)
{
    int fd = (int)syscall(__NR_pidfd_open, pid, 0);

    return fd >= 0 ? fd : watch_by_thread(pid, err);
}

/* Returns an error number. After ETIMEDOUT the child still runs. */
static int reap(pid_t pid, int64_t deadline_ms, int *status)
{
    struct pollfd end = {.fd = (int)syscall(__NR_pidfd_open, pid, 0), .events = POLLIN};
    int error = 0;

    while (!error) {
        pid_t ended = waitpid(pid, status, WNOHANG);
        int left = remaining_ms(deadline_ms);

        if (ended == pid)
            break;
        if (ended < 0)
            error = errno;
        else if (left == 0)
            error = ETIMEDOUT;
        else
            (void)poll(&end, 1, end.fd < 0 ? POLL_MS : left); /* waitpid has the result */
    }
    close_all(&end.fd, 1);
    return error;
}

static void reap_later(void *pid)
{
    while (waitpid(*(pid_t *)pid, NULL, 0) < 0 && errno == EINTR)
        ;
}

void spawn_kill(pid_t pid)
{
    struct offload_job job = {.work = reap_later, .release = mem_free};
    char name[32];
    struct err ignored;
    int status;

    if (pid <= 1)
        return; /* kill(2) would signal other processes */
    /* The id of a child that is not yet reaped can name no group but its own. */
    (void)kill(-pid, SIGKILL);
    (void)kill(pid, SIGKILL);
    if (reap(pid, deadline_after(SPAWN_KILL_MS), &status) != ETIMEDOUT)
        return;
    (void)snprintf(name, sizeof(name), "process %d", (int)pid);
    job.subject = str_from(name);
    job.data = MEM_NEW(pid_t);
    *(pid_t *)job.data = pid;
    (void)!offload_detached(&job, &ignored); /* without a thread, a zombie remains */
}

static int fail_timeout(const char *program, int64_t timeout_ms, struct err *err)
{
    (void)err_set(err, ERR_IO, "%s did not end within %g s", program, (double)timeout_ms / 1000);
    errno = ETIMEDOUT;
    return -1;
}

int spawn_wait(pid_t pid, int64_t timeout_ms, int *status, struct err *err)
{
    int error = pid > 0 ? reap(pid, deadline_after(timeout_ms), status) : ECHILD;

    if (error != ETIMEDOUT)
        return error ? fail(error, "cannot wait for", "a child process", err) : 0;
    spawn_kill(pid);
    return fail_timeout("a child process", timeout_ms, err);
}

/* Read both pipes to their ends. Returns an error number; EFBIG if the first buffer overflows. */
static int collect(const int pipes[2], struct buf *const to[2], int64_t deadline_ms)
{
    struct pollfd p[2] = {{.fd = pipes[0], .events = POLLIN}, {.fd = pipes[1], .events = POLLIN}};
    char chunk[16384];

    while (p[0].fd >= 0 || p[1].fd >= 0) {
        int left = remaining_ms(deadline_ms), ready;

        if (left == 0)
            return ETIMEDOUT;
        ready = poll(p, 2, left);
        if (ready < 0 && errno != EINTR)
            return errno;
        for (size_t i = 0; i < 2 && ready > 0; i++) {
            ssize_t n;

            if (!p[i].revents)
                continue;
            n = read(p[i].fd, chunk, sizeof(chunk));
            if (n > 0)
                buf_add(to[i], (struct str){chunk, (size_t)n});
            else if (n == 0)
                p[i].fd = -1;
            else if (errno != EINTR)
                return errno;
        }
        if (to[0] && to[0]->failed)
            return EFBIG;
    }
    return 0;
}

/* Start the program with a pipe for each stream that has a buffer. The caller closes `readers`. */
static int start_piped(const struct spawn *s, struct buf *const to[2], int readers[2], pid_t *pid,
                       struct err *err)
{
    struct spawn piped = *s;
    int *const streams[2] = {&piped.out, &piped.errors};
    int writers[2] = {-1, -1}, rc = 0;

    for (size_t i = 0; i < 2 && rc == 0; i++) {
        int ends[2];

        if (!to[i])
            continue;
        if (pipe2(ends, O_CLOEXEC)) {
            rc = fail(errno, "cannot make a pipe for", s->argv[0], err);
        } else {
            readers[i] = ends[0];
            *streams[i] = writers[i] = ends[1];
        }
    }
    if (rc == 0)
        rc = spawn_start(&piped, pid, err);
    close_all(writers, 2);
    return rc;
}

int spawn_run(const struct spawn *s, int64_t timeout_ms, struct buf *out, struct buf *errors,
              int *status, struct err *err)
{
    struct buf *const to[2] = {out, errors};
    int64_t deadline_ms = deadline_after(timeout_ms);
    int readers[2] = {-1, -1}, error;
    pid_t pid = 0;

    if (start_piped(s, to, readers, &pid, err)) {
        close_all(readers, 2);
        return -1;
    }
    error = collect(readers, to, deadline_ms);
    if (!error)
        error = reap(pid, deadline_ms, status);
    if (error && error != ECHILD)
        spawn_kill(pid);
    close_all(readers, 2);
    if (error == ETIMEDOUT)
        return fail_timeout(s->argv[0], timeout_ms, err);
    if (error == EFBIG && out)
        return err_set(err, ERR_LIMIT, "%s prints more than %zu bytes", s->argv[0], out->max);
    return error ? fail(error, "cannot wait for", s->argv[0], err) : 0;
}
