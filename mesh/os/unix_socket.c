#include "mesh/os/unix_socket.h"
#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "mesh/os/owner.h"

#include <errno.h>
#include <stddef.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#define PATH_OFFSET offsetof(struct sockaddr_un, sun_path)

_Static_assert(UNIX_NAME_MAX == sizeof(struct sockaddr_un) - PATH_OFFSET, "the size of sun_path");

struct address {
    struct sockaddr_un un;
    socklen_t size;
};

union control {
    char room[CMSG_SPACE(sizeof(int) * UNIX_FDS_MAX)];
    struct cmsghdr header;
};

static enum err_code code_of(int error)
{
    if (error == EACCES || error == EPERM)
        return ERR_DENIED;
    return error == EADDRINUSE ? ERR_CONFLICT : ERR_IO;
}

/* Report the errno of a call on an open socket. */
static int fail(const char *call, struct err *err)
{
    int error = errno;

    (void)err_errno(err, code_of(error), "%s", call);
    errno = error;
    return -1;
}

/* Close a socket that could not be set up, and put `what` and its name in front of the error. */
static int abandon(int fd, const char *what, struct str name, struct err *err)
{
    int error = errno;

    if (fd >= 0)
        (void)close(fd);
    (void)err_wrap(err, "%s %.*s", what, STR_ARG(name));
    errno = error;
    return -1;
}

static int parse_name(struct str name, struct address *out, struct err *err)
{
    if (name.n == 0 || name.n >= UNIX_NAME_MAX) {
        (void)err_set(err, ERR_INVALID, "socket path must have 1 to %d bytes: %.*s",
                      UNIX_NAME_MAX - 1, STR_ARG(name));
        errno = name.n ? ENAMETOOLONG : EINVAL;
        return -1;
    }
    *out = (struct address){.un.sun_family = AF_UNIX, .size = (socklen_t)(PATH_OFFSET + name.n)};
    memcpy(out->un.sun_path, name.p, name.n);
    if (name.p[0] == '@')
        out->un.sun_path[0] = '\0';
    return 0;
}

static bool is_abstract(const struct address *a)
{
    return a->un.sun_path[0] == '\0';
}

static int open_socket(int type, struct err *err)
{
    int fd = socket(AF_UNIX, type | SOCK_CLOEXEC, 0);

    return fd < 0 ? fail("socket", err) : fd;
}

static int set_timeouts(int fd, int64_t ms, struct err *err)
{
    const struct timeval timeout = {.tv_sec = ms / 1000, .tv_usec = ms % 1000 * 1000};

    if (setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout)))
        return fail("setsockopt SO_RCVTIMEO", err);
    if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout)))
        return fail("setsockopt SO_SNDTIMEO", err);
    return 0;
}

int unix_connect_timed(struct str name, int type, int64_t timeout_ms, struct err *err)
{
    struct address a;
    int fd, error;

    if (parse_name(name, &a, err))
        return -1;
    fd = open_socket(type, err);
    if (fd < 0 || (timeout_ms > 0 && set_timeouts(fd, timeout_ms, err)))
        return abandon(fd, "cannot connect to", name, err);
    if (connect(fd, (const struct sockaddr *)&a.un, a.size) == 0)
        return fd;
    error = errno;
    (void)err_errno(err, error == ENOENT || error == ECONNREFUSED ? ERR_MISSING : code_of(error),
                    "cannot connect to %.*s", STR_ARG(name));
    (void)close(fd);
    errno = error;
    return -1;
}

int unix_connect(struct str name, int type, struct err *err)
{
    return unix_connect_timed(name, type, 0, err);
}

/* The file is created with the socket's mode less the umask; chmod restores what the umask took. */
static int bind_and_listen(int fd, const struct address *a, mode_t mode, int backlog,
                           struct err *err)
{
    if (!is_abstract(a) && fchmod(fd, mode))
        return fail("fchmod", err);
    if (bind(fd, (const struct sockaddr *)&a->un, a->size))
        return fail("bind", err);
    if (!is_abstract(a) && chmod(a->un.sun_path, mode))
        return fail("chmod", err);
    if (!is_abstract(a))
        owner_hand_over(a->un.sun_path, -1);
    return listen(fd, backlog) ? fail("listen", err) : 0;
}

int unix_listen(struct str name, int type, mode_t mode, int backlog, struct err *err)
{
    struct address a;
    int fd;

    if (parse_name(name, &a, err))
        return -1;
    if (is_abstract(&a) && mode != UNIX_MODE_PUBLIC) {
        (void)err_set(err, ERR_INVALID, "an abstract socket is open to every user: choose a path");
        errno = EINVAL;
        return abandon(-1, "cannot listen on", name, err);
    }
    fd = open_socket(type, err);
    if (fd < 0 || bind_and_listen(fd, &a, mode, backlog, err))
        return abandon(fd, "cannot listen on", name, err);
    return fd;
}

int unix_listen_autobind(int type, int backlog, struct err *err)
{
    const struct address a = {.un.sun_family = AF_UNIX, .size = PATH_OFFSET};
    int fd = open_socket(type, err);

    if (fd < 0 || bind_and_listen(fd, &a, UNIX_MODE_PUBLIC, backlog, err))
        return abandon(fd, "cannot listen on", STR("an abstract socket"), err);
    return fd;
}

int unix_remove_stale(struct str name, struct err *err)
{
    struct address a;
    const char *path = a.un.sun_path;
    struct err probe;
    struct stat st;
    int fd;

    if (parse_name(name, &a, err))
        return -1;
    if (is_abstract(&a))
        return 0;
    if (lstat(path, &st))
        return errno == ENOENT ? 0 : abandon(fail("lstat", err), "cannot examine", name, err);
    if (!S_ISSOCK(st.st_mode))
        return err_set(err, ERR_CONFLICT,
                       "%s exists and is not a socket: remove it or choose another path", path);
    fd = unix_connect(name, SOCK_STREAM | SOCK_NONBLOCK, &probe);
    if (fd >= 0 || errno == EAGAIN || errno == EPROTOTYPE) {
        if (fd >= 0)
            (void)close(fd);
        return err_set(err, ERR_CONFLICT,
                       "another process listens on %s: stop it or choose another path", path);
    }
    if (probe.code != ERR_MISSING) {
        *err = probe;
        return st.st_uid == geteuid()
                   ? -1
                   : err_wrap(err, "user %u has left a socket; if nothing uses it, run rm %s",
                              (unsigned)st.st_uid, path);
    }
    if (unlink(path) && errno != ENOENT)
        return abandon(fail("unlink", err), "cannot remove the stale socket", name, err);
    return 0;
}

int unix_pair(int type, int fds[2], struct err *err)
{
    return socketpair(AF_UNIX, type | SOCK_CLOEXEC, 0, fds) ? fail("socketpair", err) : 0;
}

int unix_name(int fd, char out[UNIX_NAME_MAX], struct err *err)
{
    struct address a = {.size = sizeof(a.un)};

    if (getsockname(fd, (struct sockaddr *)&a.un, &a.size))
        return fail("getsockname", err);
    if (a.un.sun_family != AF_UNIX) {
        errno = EAFNOSUPPORT;
        return fail("getsockname", err);
    }
    memcpy(out, a.un.sun_path, UNIX_NAME_MAX - 1);
    out[UNIX_NAME_MAX - 1] = '\0';
    if (is_abstract(&a) && a.size > PATH_OFFSET)
        out[0] = '@';
    return 0;
}

int unix_peer(int fd, struct ucred *out, struct err *err)
{
    struct ucred peer;
    socklen_t size = sizeof(peer);

    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size))
        return fail("getsockopt SO_PEERCRED", err);
    /* For a socket without a local peer the kernel succeeds and gives the user -1. */
    if (peer.uid == (uid_t)-1) {
        errno = ENOTCONN;
        return fail("getsockopt SO_PEERCRED", err);
    }
    *out = peer;
    return 0;
}

int unix_peer_groups(int fd, struct account_ids *out, struct err *err)
{
    struct ucred peer;
    socklen_t size = 0;
    gid_t *groups;

    /* The kernel reports the size that it needs with ERANGE. */
    if (getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, NULL, &size) && errno != ERANGE)
        return fail("getsockopt SO_PEERGROUPS", err);
    if (unix_peer(fd, &peer, err))
        return -1;
    groups = mem_alloc(sizeof(*groups) + size);
    groups[0] = peer.gid;
    if (getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, groups + 1, &size)) {
        mem_free(groups);
        return fail("getsockopt SO_PEERGROUPS", err);
    }
    *out = (struct account_ids){groups, 1 + size / sizeof(*groups)};
    return 0;
}

int unix_send(int fd, struct str bytes, const int *fds, size_t count, int flags, struct err *err)
{
    struct iovec part = {(void *)(uintptr_t)bytes.p, bytes.n};
    struct msghdr m = {.msg_iov = &part, .msg_iovlen = 1};
    union control control;
    ssize_t sent;

    if (count > UNIX_FDS_MAX) {
        errno = ETOOMANYREFS;
        return fail("sendmsg", err);
    }
    if (count > 0) {
        m.msg_control = &control;
        m.msg_controllen = CMSG_SPACE(sizeof(int) * count);
        memset(&control, 0, m.msg_controllen);
        control.header.cmsg_level = SOL_SOCKET;
        control.header.cmsg_type = SCM_RIGHTS;
        control.header.cmsg_len = CMSG_LEN(sizeof(int) * count);
        memcpy(control.room + CMSG_LEN(0), fds, sizeof(int) * count);
    }
    do
        sent = sendmsg(fd, &m, flags | MSG_NOSIGNAL);
    while (sent < 0 && errno == EINTR);
    if (sent == (ssize_t)bytes.n)
        return 0;
    if (sent >= 0)
        errno = EMSGSIZE;
    return fail("sendmsg", err);
}

static void store_fds(const struct cmsghdr *c, struct unix_message *m)
{
    for (size_t at = CMSG_LEN(0); at + sizeof(int) <= c->cmsg_len; at += sizeof(int)) {
        int fd;

        memcpy(&fd, (const char *)c + at, sizeof(fd));
        if (m->fd_count < m->fds_max)
            m->fds[m->fd_count++] = fd;
        else
            (void)close(fd);
    }
}

ssize_t unix_receive(int fd, struct unix_message *m, int flags, struct err *err)
{
    union control control;
    struct iovec part = {m->bytes, m->bytes_max};
    struct msghdr h = {.msg_iov = &part,
                       .msg_iovlen = 1,
                       .msg_control = &control,
                       .msg_controllen = sizeof(control)};
    ssize_t n;

    do /* with a timeout, the call also fails when a stopped process continues: signal(7) */
        n = recvmsg(fd, &h, flags | MSG_CMSG_CLOEXEC);
    while (n < 0 && errno == EINTR);
    m->fd_count = 0;
    if (n < 0)
        return fail("recvmsg", err);
    for (struct cmsghdr *c = CMSG_FIRSTHDR(&h); c; c = CMSG_NXTHDR(&h, c)) {
        if (c->cmsg_level == SOL_SOCKET && c->cmsg_type == SCM_RIGHTS)
            store_fds(c, m);
    }
    return n;
}
