#include "proxy/worker/owner.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <netinet/tcp.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "mesh/os/netlink.h"
#include "mesh/os/sockdiag.h"
#include "mesh/os/syn_user.h"

#define DEPTH_MAX   16u    /* of control groups in a unit, and of slices */
#define GROUPS_MAX  16384u /* cache entries */
#define DEVICES_MAX 64u

struct owners {
    struct sockdiag sockets;
    int routes; /* -1: not open */
    unsigned seq;
    struct map in_unit; /* cache: group and unit -> &yes or &no */
};

static char yes, no;

/* ---- the kernel ---- */

/* The reply is ready at once. False with errno on failure. */
static bool query_routes(struct owners *o, struct nlmsghdr *h, nl_message_fn *on_reply, void *arg)
{
    if (o->routes < 0) /* not opened yet, or that failed */
        o->routes = nl_open(NETLINK_ROUTE, false, 0);
    h->nlmsg_flags = NLM_F_REQUEST;
    h->nlmsg_seq = ++o->seq;
    return o->routes >= 0 && nl_request(o->routes, h, on_reply, arg) == 0;
}

/* The program's socket, which may be bound to a device. */
static bool find_socket(struct owners *o, const struct addr *caller, const struct addr *called,
                        uint32_t device, struct sockdiag_socket *out)
{
    struct err err;

    return sockdiag_find(&o->sockets, caller, called, device, out, &err) > 0;
}

static int note_route(const struct nlmsghdr *h, void *arg)
{
    const struct rtmsg *r = nl_body(h);

    if (h->nlmsg_type == RTM_NEWROUTE && nl_body_size(h) >= sizeof(*r))
        *(bool *)arg = r->rtm_type == RTN_LOCAL;
    return NL_MORE;
}

/* Is the address local? True if that is unknown, so that the caller does not get the rights of a
 * container. */
static bool is_local_address(struct owners *o, const struct addr *a)
{
    char room[256] = {0};
    struct nlmsghdr *h = nl_begin(room);
    struct rtmsg *q = nl_add_header(h, sizeof(*q));
    size_t bytes = a->family == 6 ? 16 : 4;
    bool is = true;

    h->nlmsg_type = RTM_GETROUTE;
    q->rtm_family = a->family == 6 ? AF_INET6 : AF_INET;
    q->rtm_dst_len = (uint8_t)(8 * bytes);
    nl_add(h, RTA_DST, bytes, a->ip);
    return !query_routes(o, h, note_route, &is) || is;
}

static bool find_on_devices(struct owners *o, const struct addr *caller, const struct addr *called,
                            struct sockdiag_socket *out)
{
    struct if_nameindex *all = if_nameindex();
    bool is_found = false;

    for (size_t i = 0; all && all[i].if_index && i < DEVICES_MAX && !is_found; i++)
        is_found = find_socket(o, caller, called, all[i].if_index, out);
    if_freenameindex(all);
    return is_found;
}

struct socket_owner owner_find(struct owners *o, const struct addr *caller,
                               const struct addr *called)
{
    struct sockdiag_socket f;

    if (!find_socket(o, caller, called, 0, &f)) {
        if (!is_local_address(o, caller))
            return (struct socket_owner){.state = OWNER_ELSEWHERE};
        if (!find_on_devices(o, caller, called, &f))
            return (struct socket_owner){.state = OWNER_GONE};
    }
    if (f.inode == 0) /* closed: the kernel reports uid 0 for any owner */
        return (struct socket_owner){.state = OWNER_GONE};
    return (struct socket_owner){OWNER_KNOWN, f.uid, f.cgroup_id};
}

/* ---- the first packet ---- */

#define SYN_OTHER UINT32_MAX /* CAPTURE_CALLER_OTHER */
#define IP6_BYTES 40u
#define ACK_AT    8u /* in TCP's header */

void owner_keep_syn(int listening)
{
    int on = 1;

    /* if this fails, such connections are refused */
    (void)setsockopt(listening, IPPROTO_TCP, TCP_SAVE_SYN, &on, sizeof(on));
}

struct owner_syn owner_read_syn(int fd, bool reads_tos)
{
    struct owner_syn out = {.owner.state = OWNER_GONE};
    uint8_t syn[128];
    socklen_t n = sizeof(syn);
    uint32_t value;
    unsigned tos;
    size_t at;

    if (getsockopt(fd, IPPROTO_TCP, TCP_SAVED_SYN, syn, &n) < 0 || n == 0)
        return out;
    at = ((syn[0] >> 4) == 4 ? 4u * (syn[0] & 15) : IP6_BYTES) + ACK_AT;
    if (at + sizeof(value) > n)
        return out;
    tos = (syn[0] >> 4) == 4 ? syn[1] : (unsigned)(syn[0] << 4 | syn[1] >> 4);
    memcpy(&value, syn + at, sizeof(value));
    value = ntohl(value);
    out.is_program =
        value == SYN_ACK_PROGRAM || (reads_tos && (tos & SYN_TOS_MASK) == SYN_TOS_PROGRAM);
    if (value == 0)
        return out;
    out.owner.state = OWNER_CLOSED;
    out.owner.user = value == SYN_OTHER || out.is_program ? CALLER_KEY_NOBODY : value - 1;
    return out;
}

/* ---- control groups: the number of one is that of its folder ---- */

static const char *groups(void)
{
    static const char *const roots[] = {"/sys/fs/cgroup", "/sys/fs/cgroup/unified"};

    for (size_t i = 0; i < COUNT(roots); i++) {
        char path[64];

        (void)snprintf(path, sizeof(path), "%s/cgroup.procs", roots[i]);
        if (access(path, F_OK) == 0)
            return roots[i];
    }
    return NULL;
}

static bool has_group(int folder, uint64_t group, unsigned depth);

/* Takes over the descriptor. */
static bool is_below(int fd, uint64_t group, unsigned depth)
{
    struct stat s;
    bool is = fd >= 0 && fstat(fd, &s) == 0 && s.st_ino == group;

    if (fd < 0)
        return false;
    is = is || (depth > 0 && has_group(fd, group, depth - 1));
    (void)close(fd);
    return is;
}

static bool is_folder(const struct dirent *e)
{
    return e->d_type == DT_DIR && e->d_name[0] != '.';
}

static DIR *list(int folder)
{
    int fd = openat(folder, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *all = fd < 0 ? NULL : fdopendir(fd);

    if (fd >= 0 && !all)
        (void)close(fd);
    return all;
}

static int open_folder(int at, const char *name)
{
    return openat(at, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

static bool has_group(int folder, uint64_t group, unsigned depth)
{
    DIR *all = list(folder);
    const struct dirent *e;
    bool has = false;

    while (all && !has && (e = readdir(all)))
        has = is_folder(e) && is_below(open_folder(folder, e->d_name), group, depth);
    if (all)
        (void)closedir(all);
    return has;
}

/* Find the '@' of a template, such as "worker@.service". False for any other unit. */
static bool find_template_mark(struct str unit, size_t *at)
{
    return str_find(unit, STR("@."), at) && !str_has(str_sub(unit, *at + 2, unit.n), '.');
}

/* systemd prefixes '_' to a unit name that could collide with a cgroup file. */
static bool is_unit(const char *folder, struct str unit)
{
    return owner_names_unit(unit, str_from(folder)) ||
           (folder[0] == '_' && owner_names_unit(unit, str_from(folder + 1)));
}

/* Is the control group in the unit, or in an instance of it? With group 0, is the unit running?
 * Only slices are searched: they belong to root, whereas the user of a service can create
 * directories of any name below it. Takes over `at`. */
static bool search_slice(int at, struct str unit, uint64_t group, unsigned depth)
{
    DIR *all = at < 0 ? NULL : list(at);
    const struct dirent *e;
    bool is_found = false;

    while (all && !is_found && (e = readdir(all))) {
        if (!is_folder(e))
            continue;
        if (is_unit(e->d_name, unit))
            is_found = group == 0 || is_below(open_folder(at, e->d_name), group, DEPTH_MAX);
        else if (depth > 0 && str_ends(str_from(e->d_name), STR(".slice")))
            is_found = search_slice(open_folder(at, e->d_name), unit, group, depth - 1);
    }
    if (all)
        (void)closedir(all);
    if (at >= 0)
        (void)close(at);
    return is_found;
}

static bool search_units(struct str unit, uint64_t group)
{
    const char *root = groups();

    return root && search_slice(open_folder(AT_FDCWD, root), unit, group, DEPTH_MAX);
}

/* As search_slice(), for the service that has the control group. */
static bool search_service(int at, uint64_t group, unsigned depth, char out[OWNER_UNIT_BYTES])
{
    DIR *all = at < 0 ? NULL : list(at);
    const struct dirent *e;
    bool is_found = false;

    while (all && !is_found && (e = readdir(all))) {
        const struct str name = str_from(e->d_name);

        if (!is_folder(e))
            continue;
        if (depth > 0 && str_ends(name, STR(".slice"))) {
            is_found = search_service(open_folder(at, e->d_name), group, depth - 1, out);
        } else if (str_ends(name, STR(".service")) &&
                   is_below(open_folder(at, e->d_name), group, DEPTH_MAX)) {
            str_fit(out, OWNER_UNIT_BYTES, name);
            is_found = true;
        }
    }
    if (all)
        (void)closedir(all);
    if (at >= 0)
        (void)close(at);
    return is_found;
}

void owner_find_service(uint64_t group, char out[OWNER_UNIT_BYTES])
{
    const char *root = group ? groups() : NULL;

    if (!root || !search_service(open_folder(AT_FDCWD, root), group, DEPTH_MAX, out))
        out[0] = 0;
}

static bool is_in_unit(struct owners *o, uint64_t group, struct str unit)
{
    char room[sizeof(group) + OWNER_UNIT_BYTES];
    struct str key = {room, sizeof(group) + unit.n};
    char *known;

    if (group == 0 || key.n > sizeof(room))
        return false;
    memcpy(room, &group, sizeof(group));
    memcpy(room + sizeof(group), unit.p, unit.n);
    known = map_get(&o->in_unit, key);
    if (known)
        return known == &yes;
    if (o->in_unit.count >= GROUPS_MAX) {
        map_done(&o->in_unit);
        map_init(&o->in_unit);
    }
    known = search_units(unit, group) ? &yes : &no;
    map_put(&o->in_unit, key, known);
    return known == &yes;
}

/* ---- face ---- */

/* The score of the smallest block that contains the caller. */
static unsigned fits_containers(const struct addr *caller, const struct caller_key *k)
{
    unsigned best = 0;

    for (size_t i = 0; i < k->container_count; i++) {
        if (cidr_has(&k->containers[i], caller))
            best = MAX(best, k->containers[i].bits + 1u);
    }
    return best;
}

/* Rank a unit above its template, and that above a slice. The lowest bit is left for the user. */
static unsigned rank_of_unit(struct str unit)
{
    size_t at;

    if (unit.n == 0)
        return 0;
    if (str_ends(unit, STR(".slice")))
        return 2;
    return find_template_mark(unit, &at) ? 4 : 6;
}

static bool may_be_user(const struct socket_owner *w, const struct caller_key *k)
{
    const struct account_ids others = {k->other_users, k->other_user_count};

    if (k->is_user_unknown)
        return !account_ids_has(&others, w->user);
    return k->user == w->user && k->user != CALLER_KEY_NOBODY;
}

struct owner_match owner_fits(struct owners *o, const struct socket_owner *w,
                              const struct addr *caller, const struct caller_key *k)
{
    const unsigned rank = rank_of_unit(k->unit) + k->has_user;

    if (w->state == OWNER_ELSEWHERE)
        return (struct owner_match){fits_containers(caller, k), true};
    if ((w->state != OWNER_KNOWN && w->state != OWNER_CLOSED) ||
        (k->has_user && !may_be_user(w, k)))
        return (struct owner_match){0, true};
    if (k->unit.n && (w->state == OWNER_CLOSED || k->is_unit_unknown))
        return (struct owner_match){rank, false};
    if (k->unit.n && !is_in_unit(o, w->group, k->unit))
        return (struct owner_match){0, true};
    return (struct owner_match){rank, !k->is_user_unknown};
}

bool owner_is_told(void)
{
    const struct addr nobody = {.family = 4, .port = 1, .ip = {127, 0, 0, 1}};
    struct owners *o = owners_new();
    struct sockdiag_socket f;
    struct err err;
    bool is = sockdiag_find(&o->sockets, &nobody, &nobody, 0, &f, &err) >= 0;

    owners_free(o);
    return is;
}

const char *owner_why_no_units(void)
{
    static atomic_bool is_known_to_work;

    if (!groups())
        return "this host has no control groups of version 2: use run_as instead, or boot with "
               "systemd.unified_cgroup_hierarchy=1";
    if (!is_known_to_work && !sockdiag_features().has_cgroup_id)
        return "this kernel does not report the control group of a socket: use run_as instead, or "
               "Linux 5.8 or later";
    is_known_to_work = true;
    return NULL;
}

bool owner_has_unit(struct str unit)
{
    return search_units(unit, 0);
}

static bool matches_any(struct str patterns, struct str unit)
{
    struct str suffix, prefix;

    while (str_next(&patterns, ' ', &suffix)) {
        if (str_cut(&suffix, '*', &prefix) && unit.n >= prefix.n + suffix.n &&
            str_starts(unit, prefix) && str_ends(unit, suffix))
            return true;
    }
    return false;
}

bool owner_names_unit(struct str pattern, struct str unit)
{
    size_t at;

    if (str_has(pattern, '*'))
        return matches_any(pattern, unit);
    if (!find_template_mark(pattern, &at))
        return str_eq(pattern, unit);
    return unit.n > pattern.n && str_starts(unit, str_sub(pattern, 0, at + 1)) &&
           str_ends(unit, str_sub(pattern, at + 1, pattern.n));
}

struct owners *owners_new(void)
{
    struct owners *o = MEM_NEW(struct owners);

    o->routes = -1;
    map_init(&o->in_unit);
    return o;
}

void owners_free(struct owners *o)
{
    if (!o)
        return;
    sockdiag_close(&o->sockets);
    if (o->routes >= 0)
        (void)close(o->routes);
    map_done(&o->in_unit);
    mem_free(o);
}
