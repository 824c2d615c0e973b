#include "proxy/downstream/unix_listener.h"

#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/unix_socket.h"

#define BACKLOG 1024

static int bind_socket(const char *path, int type, mode_t mode, struct err *err)
{
    struct err ignored; /* binding fails if the path is still in use */
    int fd;

    if (unix_remove_stale(str_from(path), &ignored) < 0 && ignored.code == ERR_INVALID)
        return err_set(err, ERR_INVALID, "listen on %s: the path is too long", path);
    fd = unix_listen(str_from(path), type, mode, BACKLOG, &ignored);
    return fd >= 0 ? fd : err_errno(err, ERR_IO, "listen on %s", path);
}

int unix_listener_bind(struct str path, struct err *err)
{
    char *name = str_dup(path);
    int fd =
        file_call_within(bind_socket, name, SOCK_STREAM | SOCK_NONBLOCK, UNIX_MODE_PUBLIC, err);

    mem_free(name);
    return fd;
}

static int remove_socket(const char *path, int flags, mode_t mode, struct err *err)
{
    (void)flags, (void)mode, (void)err; /* it opens nothing */
    (void)unlink(path);
    return -1;
}

void unix_listener_remove(struct str path)
{
    char *name = str_dup(path);
    struct err ignored; /* the next bind removes a stale socket */

    if (path.n > 0 && path.p[0] != '@')
        (void)!file_call_within(remove_socket, name, 0, 0, &ignored);
    mem_free(name);
}
