#include "mesh/os/notify.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/str.h"
#include "mesh/os/log.h"
#include "mesh/os/unix_socket.h"

static int connect_to(const char *name, struct err *err)
{
    if ((name[0] != '/' && name[0] != '@') || !name[1]) /* "vsock:..." is for whole machines */
        return err_set(err, ERR_UNSUPPORTED, "it is neither a path nor an abstract name");
    return unix_connect(str_from(name), SOCK_DGRAM | SOCK_NONBLOCK, err);
}

static int64_t watchdog_ms(void)
{
    const char *usec = getenv("WATCHDOG_USEC"), *pid = getenv("WATCHDOG_PID");
    uint64_t us, whose;

    if (!usec || !str_uint(str_from(usec), 1000, INT64_MAX, &us))
        return 0;
    if (pid && (!str_uint(str_from(pid), 1, INT32_MAX, &whose) || whose != (uint64_t)getpid()))
        return 0;
    return (int64_t)(us / 1000);
}

void notify_open(struct notify *n)
{
    const char *name = getenv("NOTIFY_SOCKET");
    struct err err;

    *n = (struct notify){.fd = -1};
    if (name && *name) {
        n->fd = connect_to(name, &err);
        if (n->fd < 0)
            log_warn("the service manager cannot be told anything, carrying on: "
                     "$NOTIFY_SOCKET is %s: %s",
                     name, err.text);
        else
            n->watchdog_ms = watchdog_ms();
    }
    (void)unsetenv("NOTIFY_SOCKET"); /* fails for names with '=' only */
    (void)unsetenv("WATCHDOG_USEC");
    (void)unsetenv("WATCHDOG_PID");
}

static bool names_us(const char *variable)
{
    uint64_t whose;

    return str_uint(str_from(getenv(variable)), 1, INT32_MAX, &whose) && whose == (uint64_t)getpid();
}

bool notify_is_of_unit(void)
{
    if (getenv("SYSTEMD_EXEC_PID"))
        return names_us("SYSTEMD_EXEC_PID");
    /* systemd before 248 names only a main process that has a watchdog. */
    return getenv("INVOCATION_ID") && (names_us("WATCHDOG_PID") || getppid() == 1);
}

bool notify_is_service(void)
{
    return notify_is_of_unit() && getenv("NOTIFY_SOCKET");
}

void notify_close(struct notify *n)
{
    if (n->fd >= 0)
        close(n->fd);
    n->fd = -1;
}

int64_t notify_ping_ms(const struct notify *n)
{
    return n->watchdog_ms ? MIN(MAX(n->watchdog_ms / 4, 1), NOTIFY_PING_MS) : NOTIFY_PING_MS;
}

/* False: the manager does not read at the moment. */
static bool say(const struct notify *n, const char *text)
{
    return n->fd < 0 || send(n->fd, text, strlen(text), MSG_NOSIGNAL) >= 0;
}

void notify_status(struct notify *n, const char *fmt, ...)
{
    char text[NOTIFY_STATUS_MAX], line[NOTIFY_STATUS_MAX + 16];
    va_list args;

    va_start(args, fmt);
    (void)vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    for (char *p = text; *p; p++) {
        if (*p == '\n')
            *p = ' '; /* a line would be a variable of its own */
    }
    if (strcmp(text, n->status) == 0)
        return;
    (void)snprintf(line, sizeof(line), "STATUS=%s", text);
    if (say(n, line))
        memcpy(n->status, text, sizeof(text));
}

void notify_ready(struct notify *n)
{
    n->is_ready = n->is_ready || say(n, "READY=1");
}

void notify_reloading(struct notify *n)
{
    struct timespec now;
    char line[64];

    clock_gettime(CLOCK_MONOTONIC, &now);
    (void)snprintf(line, sizeof(line), "RELOADING=1\nMONOTONIC_USEC=%lld",
                   (long long)now.tv_sec * 1000000 + now.tv_nsec / 1000);
    if (n->is_ready && say(n, line))
        n->is_ready = false;
}

void notify_stopping(struct notify *n)
{
    (void)say(n, "STOPPING=1"); /* the end will tell it */
}

void notify_alive(struct notify *n)
{
    if (n->watchdog_ms)
        (void)say(n, "WATCHDOG=1"); /* lost: the next one is not far */
}

void notify_store(struct notify *n, const char *name, int fd)
{
    char text[64];
    struct err err;

    (void)snprintf(text, sizeof(text), "FDSTORE=1\nFDNAME=%s", name);
    if (n->fd >= 0 && unix_send(n->fd, str_from(text), &fd, 1, 0, &err))
        log_warn("the service manager does not keep the descriptor %s: %s", name, err.text);
}

#define FIRST_STORED 3

void notify_drop_stored(void)
{
    const char *pid = getenv("LISTEN_PID"), *count = getenv("LISTEN_FDS");
    uint64_t whose, n;

    if (pid && count && str_uint(str_from(pid), 1, INT32_MAX, &whose) && whose == (uint64_t)getpid() &&
        str_uint(str_from(count), 1, 1024, &n)) {
        for (uint64_t i = 0; i < n; i++)
            (void)close(FIRST_STORED + (int)i); /* only a copy */
    }
    (void)unsetenv("LISTEN_PID");
    (void)unsetenv("LISTEN_FDS");
    (void)unsetenv("LISTEN_FDNAMES");
}

void notify_extend(struct notify *n, int64_t ms)
{
    char line[64];

    (void)snprintf(line, sizeof(line), "EXTEND_TIMEOUT_USEC=%lld", (long long)ms * 1000);
    (void)say(n, line); /* lost: said again at the next ping */
}
