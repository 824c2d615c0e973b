/* Keeps fuzzed handlers from acting on the addresses, paths and programs that their input names.
 *
 * For a fuzzer that includes this header, the Makefile redirects each function that has a __wrap_
 * here. Files open only in the fuzzer's folder. Sockets connect only there, and to the listeners of
 * isolation_listen(). No name or account is looked up, and no process starts. This needs no
 * privilege, so it also holds while `make unit` replays a corpus.
 */
#pragma once

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <pwd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "mesh/os/spawn.h"
#include "proxy/rpc/serve.h"
#include "test/fuzz/fuzz.h"

static const char *isolation_folder = ""; /* the fuzzer sets it; empty: there is none */
static struct addr isolation_listeners[2];
static size_t isolation_listener_count;
static _Thread_local bool isolation_is_paused; /* between inputs, when libFuzzer reads its corpus */

__typeof__(LLVMFuzzerTestOneInput) __real_LLVMFuzzerTestOneInput, __wrap_LLVMFuzzerTestOneInput;
__typeof__(open) __real_open, __wrap_open;
__typeof__(fopen) __real_fopen, __wrap_fopen;
__typeof__(opendir) __real_opendir, __wrap_opendir;
__typeof__(access) __real_access, __wrap_access;
__typeof__(stat) __real_stat, __wrap_stat;
__typeof__(fork) __wrap_fork;
__typeof__(spawn_start) __wrap_spawn_start;
__typeof__(spawn_run) __wrap_spawn_run;
__typeof__(getpwuid_r) __wrap_getpwuid_r;
__typeof__(getpwnam_r) __wrap_getpwnam_r;
__typeof__(getgrnam_r) __wrap_getgrnam_r;
typedef int address_fn(int fd, const struct sockaddr *at, socklen_t size);
address_fn __real_connect, __wrap_connect, __real_bind, __wrap_bind;
int __wrap_ares_init_options(void *channel, void *options, int mask);

__attribute__((constructor)) static void isolation_pause(void)
{
    isolation_is_paused = true;
}

int __wrap_LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    isolation_is_paused = false;
    __real_LLVMFuzzerTestOneInput(data, size);
    isolation_pause();
    return 0;
}

static int isolation_refuse(void)
{
    errno = EACCES;
    return -1;
}

static bool isolation_has_path(const char *path)
{
    errno = ENOENT;
    if (isolation_is_paused || strcmp(path, "/tmp") == 0)
        return true;
    return *isolation_folder && str_starts(str_from(path), str_from(isolation_folder)) &&
           !strstr(path, "/../");
}

static bool isolation_has_address(const struct sockaddr *at)
{
    struct addr a;

    if (at->sa_family == AF_UNIX)
        return isolation_has_path(((const struct sockaddr_un *)at)->sun_path);
    for (size_t i = 0; i < isolation_listener_count; i++) {
        if (addr_from_sockaddr(at, &a) && addr_eq(&a, &isolation_listeners[i]))
            return true;
    }
    return false;
}

int __wrap_open(const char *path, int flags, ...)
{
    return isolation_has_path(path) ? __real_open(path, flags, 0600) : -1;
}

/* libFuzzer saves a finding with the mode "wb", which weft does not use. */
FILE *__wrap_fopen(const char *path, const char *mode)
{
    return isolation_has_path(path) || strcmp(mode, "wb") == 0 ? __real_fopen(path, mode) : NULL;
}

DIR *__wrap_opendir(const char *path)
{
    return isolation_has_path(path) ? __real_opendir(path) : NULL;
}

int __wrap_access(const char *path, int mode)
{
    return isolation_has_path(path) ? __real_access(path, mode) : -1;
}

int __wrap_stat(const char *path, struct stat *out)
{
    return isolation_has_path(path) ? __real_stat(path, out) : -1;
}

int __wrap_connect(int fd, const struct sockaddr *at, socklen_t size)
{
    const struct linger without_time_wait = {.l_onoff = 1}; /* or the ports would run out */

    if (!isolation_has_address(at))
        return isolation_refuse();
    CHECK_INT(setsockopt(fd, SOL_SOCKET, SO_LINGER, &without_time_wait, sizeof(struct linger)), 0);
    return __real_connect(fd, at, size);
}

int __wrap_bind(int fd, const struct sockaddr *at, socklen_t size)
{
    return isolation_has_address(at) ? __real_bind(fd, at, size) : isolation_refuse();
}

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wunused-parameter"

pid_t __wrap_fork(void)
{
    return isolation_refuse();
}

int __wrap_spawn_start(const struct spawn *s, pid_t *pid, struct err *err)
{
    return err_set(err, ERR_DENIED, "a fuzzer starts no program");
}

int __wrap_spawn_run(const struct spawn *s, int64_t timeout_ms, struct buf *out, struct buf *errors,
                     int *status, struct err *err)
{
    return __wrap_spawn_start(s, NULL, err);
}

int __wrap_ares_init_options(void *channel, void *options, int mask)
{
    return 14; /* ARES_EFILE */
}

int __wrap_getpwuid_r(uid_t uid, struct passwd *entry, char *room, size_t size, struct passwd **out)
{
    *out = NULL;
    return 0;
}

int __wrap_getpwnam_r(const char *name, struct passwd *entry, char *room, size_t size,
                      struct passwd **out)
{
    *out = NULL;
    return 0;
}

int __wrap_getgrnam_r(const char *name, struct group *entry, char *room, size_t size,
                      struct group **out)
{
    *out = NULL;
    return 0;
}

#pragma GCC diagnostic pop

/* Listen at a free port of the loopback interface. The caller never closes the socket. */
static inline int isolation_listen(struct addr *out)
{
    struct addr *at = &isolation_listeners[isolation_listener_count++];
    struct sockaddr_storage raw = {0};
    socklen_t size = sizeof(raw);
    struct err err;
    int fd;

    CHECK(isolation_listener_count <= COUNT(isolation_listeners));
    *at = (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
    fd = serve_listen_tcp(at, &err);
    CHECK(fd >= 0 && getsockname(fd, (struct sockaddr *)&raw, &size) == 0);
    CHECK(addr_from_sockaddr((struct sockaddr *)&raw, at));
    *out = *at;
    return fd;
}

/* Connect to such a listener. */
static inline int isolation_dial(const struct addr *to)
{
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct sockaddr_storage raw;
    const socklen_t size = addr_to_sockaddr(to, &raw);

    CHECK(fd >= 0 && __wrap_connect(fd, (struct sockaddr *)&raw, size) == 0);
    return fd;
}
