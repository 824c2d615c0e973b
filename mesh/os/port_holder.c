#include "mesh/os/port_holder.h"

#include <dirent.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "mesh/base/map.h"
#include "mesh/base/str.h"
#include "mesh/os/account.h"
#include "mesh/os/listening.h"
#include "mesh/os/log.h"
#include "mesh/os/sockdiag.h"

/* Find the first listener that would keep another socket from binding to `at`. */
static const struct sockdiag_socket *find_socket(struct listening *l, const struct addr *at)
{
    const struct multimap_list sockets = listening_at(l, at->port);

    for (size_t i = 0; i < sockets.count; i++) {
        const struct sockdiag_socket *s = sockets.items[i];

        if (addr_eq(&s->local, at) || addr_is_any(&s->local) || addr_is_any(at))
            return s;
    }
    return NULL;
}

static void want_socket(struct map *wanted, unsigned long inode, int *process)
{
    char link[64];

    (void)snprintf(link, sizeof(link), "socket:[%lu]", inode);
    map_put(wanted, str_from(link), process);
}

/* `wanted` leads from the link of a socket to the place for its process. systemd keeps a copy of
 * the sockets that it has passed on, so those of process 1 stay wanted. */
static void search_process(int process, struct map *wanted)
{
    char path[64], link[64];
    const struct dirent *e;
    DIR *fds;

    (void)snprintf(path, sizeof(path), "/proc/%d/fd", process);
    fds = opendir(path);
    while (fds && wanted->count > 0 && (e = readdir(fds))) {
        const ssize_t n = readlinkat(dirfd(fds), e->d_name, link, sizeof(link));
        const struct str key = {link, n > 0 ? (size_t)n : 0};
        int *place = process == 1 ? map_get(wanted, key) : map_del(wanted, key);

        if (place)
            *place = process;
    }
    if (fds)
        (void)closedir(fds);
}

/* The place for a hidden process stays as it is. */
static void search_processes(struct map *wanted)
{
    DIR *all = opendir("/proc");
    const struct dirent *e;

    while (all && wanted->count > 0 && (e = readdir(all))) {
        uint64_t id;

        if (str_uint(str_from(e->d_name), 1, INT32_MAX, &id))
            search_process((int)id, wanted);
    }
    if (all)
        (void)closedir(all);
}

/* Returns 0 if the process is hidden. */
static int find_process(unsigned long inode)
{
    struct map wanted = {0};
    int process = 0;

    want_socket(&wanted, inode, &process);
    search_processes(&wanted);
    map_done(&wanted);
    return process;
}

static bool is_own_socket(unsigned long inode)
{
    struct map wanted = {0};
    int process = 0;

    want_socket(&wanted, inode, &process);
    search_process(getpid(), &wanted);
    map_done(&wanted);
    return process != 0;
}

static void find_name(int process, char name[64])
{
    char path[64];
    FILE *f;

    (void)snprintf(path, sizeof(path), "/proc/%d/comm", process);
    f = fopen(path, "re");
    if (!f || !fgets(name, 64, f))
        name[0] = '\0';
    if (f)
        (void)fclose(f);
    name[strcspn(name, "\n")] = '\0';
}

static void print_process(int process, struct buf *out)
{
    char name[64];

    find_name(process, name);
    buf_printf(out, "%s (process %d)", *name ? name : "a program", process);
}

/* Another user's descriptors are hidden, but a socket has the ID of its cgroup, which is the inode
 * of the cgroup's folder. */
static bool print_unit(uint64_t cgroup_id, struct buf *out)
{
    DIR *units = opendir("/sys/fs/cgroup/unified/system.slice"); /* beside cgroups of version 1 */
    const struct dirent *e;
    bool is_found = false;

    if (!units)
        units = opendir("/sys/fs/cgroup/system.slice");
    while (units && !is_found && (e = readdir(units))) {
        is_found = e->d_ino == cgroup_id && str_ends(str_from(e->d_name), STR(".service"));
        if (is_found)
            buf_adds(out, e->d_name);
    }
    if (units)
        (void)closedir(units);
    return is_found;
}

/* Read only /etc/passwd: a directory service may be down, or be reached through the mesh. */
static void print_account(unsigned uid, struct buf *out)
{
    struct account user;
    struct err err;

    if (account_local_uid(uid, &user, &err) == 0)
        buf_printf(out, "a program of the user %s", user.name);
    else
        buf_printf(out, "a program of the user %u", uid);
}

bool port_is_open(struct listening *l, const struct addr *at)
{
    return find_socket(l, at) != NULL;
}

static bool is_of_other_program(const struct sockdiag_socket *s, const struct addr *at)
{
    char name[64], own[64];
    int process;

    if (s->uid != geteuid() ||
        !(addr_eq(&s->local, at) || (addr_is_any(&s->local) && addr_is_any(at))))
        return false;
    process = is_own_socket(s->inode) ? 0 : find_process(s->inode);
    if (process <= 1) /* systemd may keep our sockets */
        return false;
    find_name(process, name);
    find_name(getpid(), own);
    return *name && strcmp(name, own) != 0;
}

bool port_is_shared(const struct addr *at)
{
    struct listening l = {0};
    const struct multimap_list sockets = listening_at(&l, at->port);
    bool is_shared = false;

    for (size_t i = 0; i < sockets.count && !is_shared; i++)
        is_shared = is_of_other_program(sockets.items[i], at);
    listening_done(&l);
    return is_shared;
}

void port_holder(const struct addr *at, struct buf *out)
{
    struct listening l = {0};
    const struct sockdiag_socket *s = find_socket(&l, at);
    const int process = s ? find_process(s->inode) : 0;

    if (process)
        print_process(process, out);
    else if (s && !print_unit(s->cgroup_id, out))
        print_account(s->uid, out);
    listening_done(&l);
}

/* The unit is the last part of "0::/system.slice/web.service/more" that ends in ".service". */
static void find_unit(int process, char unit[256])
{
    char path[64], line[4096];
    struct str rest, part;
    FILE *f;

    unit[0] = '\0';
    (void)snprintf(path, sizeof(path), "/proc/%d/cgroup", process);
    f = fopen(path, "re");
    while (f && fgets(line, sizeof(line), f)) {
        rest = str_trim(str_from(line));
        while (str_next(&rest, '/', &part)) {
            if (str_ends(part, STR(".service")))
                str_fit(unit, 256, part);
        }
    }
    if (f)
        (void)fclose(f);
}

struct listing {
    struct port_listener *out;
    size_t room, count;
    struct map wanted; /* for search_processes */
};

static void add_listener(const struct sockdiag_socket *s, void *arg)
{
    struct listing *list = arg;
    struct port_listener *l;

    if (list->count++ >= list->room)
        return;
    l = &list->out[list->count - 1];
    *l = (struct port_listener){.at = s->local};
    want_socket(&list->wanted, s->inode, &l->process);
}

size_t port_listeners(struct port_listener *out, size_t room)
{
    struct listing list = {.out = out, .room = room};
    struct sockdiag table = {0};
    struct err err;

    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), add_listener, &list, &err))
        log_debug("cannot list the listening sockets: %s", err.text);
    sockdiag_close(&table);
    search_processes(&list.wanted);
    map_done(&list.wanted);
    for (size_t i = 0; i < MIN(list.count, room); i++) {
        if (out[i].process) {
            find_name(out[i].process, out[i].program);
            find_unit(out[i].process, out[i].unit);
        }
    }
    return list.count;
}
