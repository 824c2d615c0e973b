#include "cmd/agent/ports/ssh_ports.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/addr.h"
#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "mesh/base/str.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"

#define SSH_PORT 22

struct listening {
    uint64_t group; /* the socket's cgroup; 0: unknown */
    uint32_t inode;
    uint16_t port;
    bool is_sshd;
};

struct listening_list {
    struct listening *items;
    size_t count, room;
};

struct ssh_ports {
    uint16_t ports[SSH_PORTS_MAX];
    size_t count;
    uint64_t seen; /* a checksum of the listeners at the last refresh */
};

/* ---- listeners ---- */

/* sshd listens as root. A port on loopback is never captured, and may be forwarded by a session. */
static void add_listener(const struct sockdiag_socket *s, void *arg)
{
    struct listening_list *list = arg;

    if (s->uid != 0 || addr_is_loopback(&s->local))
        return;
    ARRAY_PUSH(list->items, list->count, list->room,
               (struct listening){.group = s->cgroup_id, .inode = s->inode, .port = s->local.port});
}

static int list_listening(struct listening_list *out, struct err *err)
{
    struct sockdiag table = {0};
    int rc = sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), add_listener, out, err);

    sockdiag_close(&table);
    return rc;
}

/* ---- identifying sshd ---- */

/* What has ended, or is hidden from this process, is not found; other errors are failures. */
static int check_errno(const char *path, struct err *err)
{
    bool is_hidden = errno == ENOENT || errno == ESRCH || errno == EACCES || errno == EPERM;

    return is_hidden ? 0 : err_errno(err, ERR_IO, "%s", path);
}

/* The id of a cgroup is the inode number of its folder. */
static void mark_by_cgroup(struct listening_list *list)
{
    static const char *const roots[] = {"/sys/fs/cgroup", "/sys/fs/cgroup/unified"},
                             *const units[] = {"ssh.service", "sshd.service", "ssh.socket",
                                               "sshd.socket"};

    for (size_t i = 0; i < COUNT(roots) * COUNT(units); i++) {
        char path[128];
        struct stat s;

        (void)snprintf(path, sizeof(path), "%s/system.slice/%s", roots[i / COUNT(units)],
                       units[i % COUNT(units)]);
        if (stat(path, &s))
            continue;
        for (size_t k = 0; k < list->count; k++)
            list->items[k].is_sshd |= list->items[k].group == s.st_ino;
    }
}

static int mark_open_sockets(const char *process, struct listening_list *list, struct err *err)
{
    char path[300], target[64];
    const struct dirent *e;
    unsigned inode;
    DIR *fds;

    (void)snprintf(path, sizeof(path), "/proc/%s/fd", process);
    fds = opendir(path);
    if (!fds)
        return check_errno(path, err);
    while ((e = readdir(fds))) {
        ssize_t length = readlinkat(dirfd(fds), e->d_name, target, sizeof(target) - 1);

        target[length > 0 ? length : 0] = 0;
        if (sscanf(target, "socket:[%u]", &inode) != 1)
            continue;
        for (size_t k = 0; k < list->count; k++)
            list->items[k].is_sshd |= list->items[k].inode == inode;
    }
    (void)closedir(fds);
    return 0;
}

static int mark_if_sshd(const char *process, struct listening_list *list, struct err *err)
{
    char path[300], name[32];
    bool is_sshd;
    FILE *f;

    (void)snprintf(path, sizeof(path), "/proc/%s/comm", process);
    f = fopen(path, "re");
    if (!f)
        return check_errno(path, err);
    is_sshd = fgets(name, sizeof(name), f) && strcmp(name, "sshd\n") == 0;
    (void)fclose(f);
    return is_sshd ? mark_open_sockets(process, list, err) : 0;
}

static int mark_by_process(struct listening_list *list, struct err *err)
{
    DIR *all = opendir("/proc");
    const struct dirent *e;
    uint64_t number;
    int rc = 0;

    if (!all)
        return check_errno("/proc", err);
    while (rc == 0 && (e = readdir(all))) {
        if (str_uint(str_from(e->d_name), 1, INT32_MAX, &number))
            rc = mark_if_sshd(e->d_name, list, err);
    }
    (void)closedir(all);
    return rc;
}

/* ---- interface ---- */

static void add(struct ssh_ports *s, uint16_t port)
{
    if (port != SSH_PORT && !ssh_ports_has(s, port) && s->count < SSH_PORTS_MAX)
        s->ports[s->count++] = port;
}

/* Only a complete search removes ports, and is not repeated. */
static void find(struct ssh_ports *s, struct listening_list *list, bool is_complete, uint64_t seen)
{
    struct err err;

    mark_by_cgroup(list);
    if (mark_by_process(list, &err)) {
        problem_raise_on(STR("sshd"), PROBLEM_NOTE,
                         "the ports of sshd cannot be looked up, and the known ones stay: %s",
                         err.text);
    } else if (is_complete) {
        problem_clear_on(STR("sshd"), PROBLEM_NOTE);
        s->seen = seen;
        s->count = 0;
    }
    for (size_t i = 0; i < list->count; i++) {
        if (list->items[i].is_sshd)
            add(s, list->items[i].port);
    }
}

bool ssh_ports_refresh(struct ssh_ports *s)
{
    struct listening_list list = {0};
    struct ssh_ports before = *s;
    struct err err;
    bool is_complete = list_listening(&list, &err) == 0;
    uint64_t seen = 0;

    for (size_t i = 0; i < list.count; i++)
        seen +=
            str_hash((struct str){(const char *)&list.items[i].inode, sizeof(list.items[i].inode)});
    if (seen != s->seen && (is_complete || list.count > 0))
        find(s, &list, is_complete, seen);
    mem_free(list.items);
    return s->count != before.count ||
           memcmp(s->ports, before.ports, s->count * sizeof(s->ports[0])) != 0;
}

bool ssh_ports_has(const struct ssh_ports *s, uint16_t port)
{
    for (size_t i = 0; s && i < s->count; i++) {
        if (s->ports[i] == port)
            return true;
    }
    return false;
}

size_t ssh_ports_list(const struct ssh_ports *s, uint16_t out[SSH_PORTS_MAX])
{
    size_t n = s ? s->count : 0;

    for (size_t i = 0; i < n; i++)
        out[i] = s->ports[i];
    return n;
}

struct ssh_ports *ssh_ports_new(void)
{
    struct ssh_ports *s = MEM_NEW(struct ssh_ports);

    (void)ssh_ports_refresh(s);
    return s;
}

void ssh_ports_free(struct ssh_ports *s)
{
    mem_free(s);
}

bool ssh_ports_conflict(const struct ssh_ports *p, const struct local_service *s)
{
    return !s->is_gateway && !s->listen.family && ssh_ports_has(p, s->port);
}
