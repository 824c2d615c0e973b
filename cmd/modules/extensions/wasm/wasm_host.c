#include "cmd/modules/extensions/wasm/wasm_host.h"

#include <errno.h>
#include <grp.h>
#include <linux/capability.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#include "cmd/modules/extensions/wasm/wasm_engine.h"
#include "cmd/modules/extensions/wasm/wasm_message.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/os/unix_socket.h"

#define GREETING_S  5     /* for the key of a new connection */
#define SEND_S      5     /* for an agent to read commands */
#define WATCH_MS    100   /* of CPU time, between two looks at the running event */
#define NOBODY      65534 /* user and group */
#define CONNECTIONS 64u   /* of one module: the workers of an agent */

/* The first message of a connection. */
struct greeting {
    uint8_t version[HASH_BYTES], key[HASH_BYTES];
};

/* ---- descriptors with a message ---- */

static int send_file(int socket, const void *bytes, size_t n, int file, struct err *err)
{
    return unix_send(socket, (struct str){bytes, n}, &file, 1, 0, err);
}

/* Receive exactly `n` bytes and return the descriptor that came with them, or -1. */
static int receive_file(int socket, void *bytes, size_t n)
{
    int file = -1;
    struct unix_message m = {.bytes = bytes, .bytes_max = n, .fds = &file, .fds_max = 1};
    struct err err;

    if (unix_receive(socket, &m, MSG_WAITALL, &err) == (ssize_t)n)
        return file;
    if (file >= 0)
        (void)close(file);
    return -1;
}

int wasm_host_connect(struct str name, const uint8_t key[HASH_BYTES], int file, struct err *err)
{
    int s = unix_connect(name, SOCK_STREAM | SOCK_NONBLOCK, err);
    struct greeting g = {0};

    wasm_engine_version(g.version);
    memcpy(g.key, key, HASH_BYTES);
    if (s >= 0 && send_file(s, &g, sizeof(g), file, err) == 0)
        return s;
    if (s >= 0)
        (void)close(s);
    return err_wrap(err, "the process for extensions does not listen");
}

/* ---- the process of a module ---- */

struct connection {
    int fd;
    uint32_t worker; /* by its WASM_START */
    bool has_started;
};

struct module {
    struct wasm_engine engine;
    struct connection connections[CONNECTIONS];
    size_t count;
    uint32_t tick_ms;
    int64_t tick_at_ms;
    bool has_started;
};

/* For the signal handler. */
static struct {
    struct module *module;
    clockid_t clock;               /* of the module's thread; the engine compiles on others */
    volatile sig_atomic_t limit_s; /* 0: no event runs */
    volatile uint32_t serial;      /* of the event at the last look */
    volatile int64_t since_ms;     /* when that event was first seen */
    char frame[256];               /* WASM_FAILED */
    size_t frame_bytes;
} watch;

static int64_t clock_ms(clockid_t clock)
{
    struct timespec t = {0};

    (void)clock_gettime(clock, &t); /* both clocks exist */
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

static int64_t now_ms(void)
{
    return clock_ms(CLOCK_MONOTONIC);
}

static void send_all(int fd, const char *p, size_t n)
{
    while (n > 0) {
        ssize_t sent = send(fd, p, n, MSG_NOSIGNAL);

        if (sent < 0 && errno == EINTR)
            continue;
        if (sent <= 0)
            return; /* the agent is gone or stalled; the next read handles that */
        p += sent;
        n -= (size_t)sent;
    }
}

static void broadcast(const struct module *m, const char *p, size_t n)
{
    for (size_t i = 0; i < m->count; i++)
        send_all(m->connections[i].fd, p, n);
}

/* End the process if one event runs for too long. A periodic timer saves a system call for each. */
static void on_watch(int signal_number)
{
    const int limit_s = watch.limit_s;
    const uint32_t serial = watch.module->engine.progress.serial;

    (void)signal_number; /* SIGPROF */
    if (limit_s == 0)
        return;
    if (serial != watch.serial) {
        watch.since_ms = clock_ms(watch.clock);
        watch.serial = serial;
    } else if (clock_ms(watch.clock) - watch.since_ms >= (int64_t)limit_s * 1000) {
        broadcast(watch.module, watch.frame, watch.frame_bytes);
        _exit(1);
    }
}

static void fail(const struct module *m, uint32_t cause, const char *why)
{
    const struct wasm_frame f = {
        .kind = WASM_FAILED, .context = WASM_ROOT, .number = cause, .text = str_from(why)};
    struct buf b;

    buf_init(&b, WASM_FRAME_MAX);
    wasm_put_frame(&b, &f);
    broadcast(m, b.p, b.n);
    buf_done(&b);
}

static bool start_watch(struct module *m)
{
    const struct wasm_frame f = {.kind = WASM_FAILED,
                                 .context = WASM_ROOT,
                                 .text =
                                     STR("it has used more processor time than an event may take")};
    const struct timeval period = {.tv_usec = (suseconds_t)WATCH_MS * 1000};
    const struct sigaction action = {.sa_handler = on_watch, .sa_flags = SA_RESTART};
    struct buf b;

    buf_init(&b, sizeof(watch.frame));
    wasm_put_frame(&b, &f);
    memcpy(watch.frame, b.p, b.n);
    watch.frame_bytes = b.n;
    buf_done(&b);
    watch.module = m;
    return pthread_getcpuclockid(pthread_self(), &watch.clock) == 0 &&
           sigaction(SIGPROF, &action, NULL) == 0 &&
           setitimer(ITIMER_PROF, &(struct itimerval){period, period}, NULL) == 0;
}

static void drop_connection(struct module *m, size_t i)
{
    (void)close(m->connections[i].fd);
    m->connections[i] = m->connections[--m->count];
}

/* Choose the connection for a command: that of the request's worker, or for the root context the
 * one that sent the event. */
static int receiver(const struct module *m, const struct wasm_frame *f, size_t from)
{
    if (f->kind == WASM_METRIC || from >= m->count)
        from = 0;
    for (size_t i = 0; i < m->count && f->context != WASM_ROOT; i++) {
        if (m->connections[i].worker == f->context >> 24)
            return m->connections[i].fd;
    }
    return f->context == WASM_ROOT && m->count > 0 ? m->connections[from].fd : -1;
}

/* Send commands, consecutive ones for one worker together. Returns false if the module has failed.
 */
static bool deliver(struct module *m, struct str commands, size_t from)
{
    struct wasm_frame f;
    size_t sent = 0, at = 0, n;
    int to = -1;

    for (; at < commands.n; at += n) {
        int next;

        n = wasm_frame_bytes(str_sub(commands, at, commands.n));
        if (!wasm_read_frame(str_sub(commands, at, n), &f)) {
            fail(m, 0, "its process has written an invalid message");
            return false;
        }
        if (f.kind == WASM_FAILED) {
            if (to >= 0) /* the module may have logged why it fails */
                send_all(to, commands.p + sent, at - sent);
            broadcast(m, commands.p + at, n);
            return false;
        }
        if (f.kind == WASM_TICK) {
            m->tick_ms = f.number;
            m->tick_at_ms = now_ms() + f.number;
        }
        if (f.kind == WASM_QUEUE)
            broadcast(m, commands.p + at, n);
        m->has_started |= f.kind == WASM_STARTED;
        next = f.kind == WASM_TICK || f.kind == WASM_QUEUE ? -1 : receiver(m, &f, from);
        if (next != to) {
            if (to >= 0)
                send_all(to, commands.p + sent, at - sent);
            sent = at;
            to = next;
        }
    }
    if (to >= 0)
        send_all(to, commands.p + sent, at - sent);
    return true;
}

/* Handle the events in the first `end` bytes of the input, or the timer if there are none. */
static bool run_events(struct module *m, size_t end, size_t from)
{
    struct wasm_engine *e = &m->engine;
    size_t at = 0;

    do {
        bool has_run;

        watch.limit_s = m->has_started ? LIMIT_WASM_EVENT_S : LIMIT_WASM_START_S;
        has_run = wasm_engine_handle(e, at, end);
        watch.limit_s = 0;
        if (!has_run) {
            fail(m, 0, "it has used up its stack or its memory");
            return false;
        }
        if (!deliver(m, (struct str){e->output, e->progress.written}, from))
            return false;
        at = e->progress.read;
    } while (at < end);
    return true;
}

/* Find the end of the complete frames in `input`. Returns false if one is invalid. After
 * WASM_START only lengths are checked, since the scripts cannot read out of bounds. */
static bool scan_events(struct connection *c, struct str input, size_t *end)
{
    for (*end = 0;;) {
        const struct str rest = str_sub(input, *end, input.n);
        size_t n = wasm_frame_bytes(rest);
        struct wasm_frame f = {0};

        if (n == 0 || (n <= WASM_FRAME_MAX && n > rest.n))
            return true;
        if (n > WASM_FRAME_MAX || (!c->has_started && !wasm_read_frame(str_sub(rest, 0, n), &f)))
            return false;
        if (!c->has_started && f.kind == WASM_START) {
            c->worker = f.context >> 24;
            c->has_started = true;
        }
        *end += n;
    }
}

/* Handle all events that have arrived, and wait for the rest of an incomplete one. Returns false if
 * the process must exit. */
static bool read_events(struct module *m, size_t i)
{
    struct connection *c = &m->connections[i];
    char *input = m->engine.input;
    size_t have = 0, end;

    do {
        ssize_t got = recv(c->fd, input + have, WASM_BUFFER_BYTES - have, 0);

        if (got < 0 && errno == EINTR)
            continue;
        if (got <= 0 || !scan_events(c, (struct str){input, have + (size_t)got}, &end)) {
            drop_connection(m, i);
            return m->count > 0;
        }
        if (end > 0 && !run_events(m, end, i))
            return false;
        have += (size_t)got - end;
        memmove(input, input + end, have);
    } while (have > 0);
    return true;
}

static void add_connection(struct module *m, int fd)
{
    const struct timeval most = {.tv_sec = SEND_S};

    if (m->count == CONNECTIONS) {
        (void)close(fd);
        return;
    }
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &most,
                     sizeof(most)); /* without it we wait longer */
    NEXT_IN(m->connections, m->count) = (struct connection){.fd = fd};
}

/* Run until the last connection closes. */
static void run_module(struct module *m, int control)
{
    struct pollfd p[CONNECTIONS + 1];

    while (m->count > 0) {
        size_t count = m->count;
        int wait_ms = -1;
        char ignored;
        int fd;

        p[0] = (struct pollfd){.fd = control, .events = POLLIN};
        for (size_t i = 0; i < count; i++)
            p[i + 1] = (struct pollfd){.fd = m->connections[i].fd, .events = POLLIN};
        if (m->tick_ms > 0)
            wait_ms = (int)MAX(m->tick_at_ms - now_ms(), 0);
        if (poll(p, count + 1, wait_ms) < 0 && errno != EINTR)
            return;
        if (m->tick_ms > 0 && now_ms() >= m->tick_at_ms) {
            m->tick_at_ms = now_ms() + m->tick_ms;
            if (!run_events(m, 0, 0))
                return;
        }
        for (size_t i = count; i-- > 0;) { /* backwards, because dropping moves the last entry */
            if (p[i + 1].revents && !read_events(m, i))
                return;
        }
        if (p[0].revents & POLLIN && (fd = receive_file(control, &ignored, 1)) >= 0)
            add_connection(m, fd);
        else if (p[0].revents & (POLLIN | POLLHUP))
            control = -1; /* no further connections will arrive */
    }
}

/* Drop all privileges. The systemd unit has removed most of them; only a failure to leave root is
 * fatal. */
static bool drop_privileges(void)
{
    struct __user_cap_header_struct head = {.version = _LINUX_CAPABILITY_VERSION_3};
    const struct __user_cap_data_struct none[2] = {0};

    if (geteuid() == 0) {
        (void)unshare(CLONE_NEWNET); /* a container may forbid it */
        if (setgroups(0, NULL) || setresgid(NOBODY, NOBODY, NOBODY) ||
            setresuid(NOBODY, NOBODY, NOBODY))
            return false;
    }
    (void)prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL, 0, 0,
                0); /* these calls can fail on older kernels */
    (void)syscall(SYS_capset, &head, none);
    (void)prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    (void)prctl(PR_SET_DUMPABLE, 1, 0, 0,
                0); /* the engine finds its stack by /proc/self, which a change of user closes */
    return true;
}

static void module_main(int control, int first, int file)
{
    struct module *m = MEM_NEW(struct module);
    struct str code;
    struct stat s;
    struct err err;
    void *p;

    (void)prctl(PR_SET_NAME, "weft-wasm"); /* in lists of processes */
    add_connection(m, first);
    p = fstat(file, &s) == 0 && s.st_size > 0
            ? mmap(NULL, (size_t)s.st_size, PROT_READ | PROT_WRITE, MAP_PRIVATE, file, 0)
            : MAP_FAILED;
    if (p == MAP_FAILED) {
        fail(m, 0, "its file cannot be read");
        return;
    }
    code = (struct str){p, (size_t)s.st_size};
    if (wasm_engine_open(&m->engine, code, &err)) {
        fail(m, err.code == ERR_LIMIT ? 0 : WASM_NO_ENGINE, err.text);
        return;
    }
    if (start_watch(m))
        run_module(m, control);
    else
        fail(m, 0, "its processor time cannot be limited");
}

/* ---- the process that starts them ---- */

struct child {
    uint8_t key[HASH_BYTES];
    int control;
};

struct starter {
    struct child children[LIMIT_WASM_MODULES];
    size_t count;
    int listener, leash;
    uid_t user; /* the agent's, if that has started us */
};

static void remove_child(struct starter *s, size_t i)
{
    (void)close(s->children[i].control);
    s->children[i] = s->children[--s->count];
}

static void start_module(struct starter *s, const uint8_t key[HASH_BYTES], int connection, int file)
{
    struct err err;
    int pair[2];
    pid_t pid;

    if (s->count == LIMIT_WASM_MODULES || unix_pair(SOCK_STREAM, pair, &err))
        return;
    pid = fork();
    if (pid == 0) {
        for (size_t i = 0; i < s->count; i++)
            (void)close(s->children[i].control);
        (void)close(s->listener);
        (void)close(pair[0]);
        module_main(pair[1], connection, file);
        _exit(0);
    }
    (void)close(pair[1]);
    if (pid < 0) {
        (void)close(pair[0]);
        return;
    }
    memcpy(s->children[s->count].key, key, HASH_BYTES);
    s->children[s->count++].control = pair[0];
}

/* A socket file is protected by its mode. An abstract socket has none, so it is restricted to the
 * user of the agent that created it. */
static bool may_connect(const struct starter *s, int connection)
{
    char name[UNIX_NAME_MAX];
    struct ucred peer;
    struct err err;

    if (unix_name(connection, name, &err))
        return false;
    if (name[0] && name[0] != '@')
        return true;
    return unix_peer(connection, &peer, &err) == 0 && peer.uid == s->user;
}

/* Returns false if the agent has another version. */
static bool accept_agent(struct starter *s)
{
    const struct timeval most = {.tv_sec = GREETING_S};
    int connection = accept4(s->listener, NULL, NULL, SOCK_CLOEXEC);
    uint8_t version[HASH_BYTES];
    bool is_ours = true;
    struct greeting g;
    struct err err;
    size_t i = 0;
    int file;

    if (connection < 0)
        return true;
    if (!may_connect(s, connection)) {
        (void)close(connection);
        return true;
    }
    (void)setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &most,
                     sizeof(most)); /* without it we wait longer */
    file = receive_file(connection, &g, sizeof(g));
    if (file >= 0) {
        wasm_engine_version(version);
        is_ours = hash_eq(version, g.version);
        while (i < s->count && !hash_eq(s->children[i].key, g.key))
            i++;
        if (is_ours &&
            (i == s->count || send_file(s->children[i].control, "", 1, connection, &err))) {
            if (i < s->count)
                remove_child(s, i);
            start_module(s, g.key, connection, file);
        }
        (void)close(file);
    }
    (void)close(connection);
    return is_ours;
}

int wasm_host_run(int listener, int leash)
{
    struct starter s = {.listener = listener, .leash = leash, .user = geteuid()};

    (void)signal(SIGCHLD, SIG_IGN); /* a child's exit shows at its socket */
    (void)signal(SIGPIPE, SIG_IGN);
    if (!drop_privileges())
        return 1;
    for (;;) {
        struct pollfd p[LIMIT_WASM_MODULES + 2];
        size_t count = s.count;

        p[0] = (struct pollfd){.fd = listener, .events = POLLIN};
        p[1] = (struct pollfd){.fd = leash, .events = POLLIN};
        for (size_t i = 0; i < count; i++)
            p[i + 2] = (struct pollfd){.fd = s.children[i].control, .events = POLLIN};
        if (poll(p, count + 2, -1) < 0 && errno != EINTR)
            return 1;
        if (p[1].revents)
            return 0; /* modules go on until their agents leave */
        for (size_t i = count; i-- > 0;) {
            if (p[i + 2].revents)
                remove_child(&s, i);
        }
        if (p[0].revents && !accept_agent(&s))
            return 0;
    }
}
