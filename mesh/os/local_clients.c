#include "mesh/os/local_clients.h"

#include <linux/sock_diag.h>
#include <linux/unix_diag.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/bounded.h"
#include "mesh/base/uninitialized.h"
#include "mesh/os/netlink.h"

#define FOLLOWED_MAX   256u
#define RESPONSE_BYTES 32768u /* the most that the kernel puts into one datagram */
#define SHOW_UID       0x40u  /* UDIAG_SHOW_UID, which older headers lack */
#define TYPE_UID       7u     /* UNIX_DIAG_UID */
#define UID_UNKNOWN    UINT32_MAX

/* ---- TCP ---- */

struct tcp_search {
    uint32_t user;
    struct {
        struct addr local, remote;
    } found[FOLLOWED_MAX];
    size_t count;
};

static void note_connection(const struct sockdiag_socket *s, void *arg)
{
    struct tcp_search *search = arg;

    if (s->inode == 0 || s->uid != search->user || search->count == FOLLOWED_MAX ||
        !(addr_is_loopback(&s->local) || addr_same_ip(&s->local, &s->remote)))
        return;
    NEXT_SLOT(search->found, search->count, FOLLOWED_MAX).local = s->local;
    search->found[search->count - 1].remote = s->remote;
}

static void list_tcp(struct sockdiag *d, uint32_t user, local_client_fn *each, void *arg)
{
    struct tcp_search search = {.user = user};
    struct sockdiag_socket client;
    struct err ignored;

    (void)!sockdiag_list(d, SOCKDIAG_STATE(ESTABLISHED), note_connection, &search, &ignored);
    for (size_t i = 0; i < search.count; i++) {
        const struct addr *local = &search.found[i].local, *remote = &search.found[i].remote;

        if (sockdiag_has_listener(d, local, &ignored) > 0 &&
            sockdiag_find(d, remote, local, 0, &client, &ignored) > 0 && client.inode)
            each(&(struct local_client){client.uid, client.cgroup_id}, arg);
    }
}

/* ---- Unix sockets ---- */

struct unix_socket {
    uint32_t uid, peer;
    bool has_name; /* an accepted socket has that of its listener */
};

struct unix_search {
    uint32_t user;
    struct unix_socket last;
    uint32_t peers[FOLLOWED_MAX];
    size_t count;
};

static int read_attribute(const struct nlattr *a, void *arg)
{
    struct unix_socket *s = arg;

    if (nl_type(a) == UNIX_DIAG_NAME)
        s->has_name = true;
    else if (nl_type(a) == UNIX_DIAG_PEER)
        s->peer = nl_u32(a);
    else if (nl_type(a) == TYPE_UID)
        s->uid = nl_u32(a);
    return NL_MORE;
}

static int note_socket(const struct nlmsghdr *h, void *arg)
{
    struct unix_search *search = arg;
    struct unix_socket s = {.uid = UID_UNKNOWN};

    if (h->nlmsg_type != SOCK_DIAG_BY_FAMILY || nl_body_size(h) < sizeof(struct unix_diag_msg))
        return NL_MORE;
    (void)nl_each_attribute(h, sizeof(struct unix_diag_msg), read_attribute, &s); /* never fails */
    search->last = s;
    if (s.uid == search->user && s.has_name && s.peer && search->count < FOLLOWED_MAX)
        NEXT_SLOT(search->peers, search->count, FOLLOWED_MAX) = s.peer;
    return NL_MORE;
}

/* With inode 0, ask for all connected sockets. */
static bool ask(int fd, uint32_t inode, struct unix_search *search)
{
    _Alignas(struct nlmsghdr) char room[64] = {0};
    UNINITIALIZED _Alignas(struct nlmsghdr) char response[RESPONSE_BYTES];
    struct nlmsghdr *h = nl_begin(room);
    struct unix_diag_req *r = nl_add_header(h, sizeof(*r));
    int step;

    h->nlmsg_type = SOCK_DIAG_BY_FAMILY;
    h->nlmsg_flags = inode ? NLM_F_REQUEST : NLM_F_REQUEST | NLM_F_DUMP;
    *r = (struct unix_diag_req){.sdiag_family = AF_UNIX,
                                .udiag_states = SOCKDIAG_STATE(ESTABLISHED),
                                .udiag_ino = inode,
                                .udiag_show =
                                    inode ? SHOW_UID : SHOW_UID | UDIAG_SHOW_NAME | UDIAG_SHOW_PEER,
                                .udiag_cookie = {UINT32_MAX, UINT32_MAX}};
    search->last.uid = UID_UNKNOWN;
    if (nl_send_to_kernel(fd, h, h->nlmsg_len))
        return false;
    do {
        const ssize_t n = read(fd, response, sizeof(response));

        step = n > 0 ? nl_each_message(response, (size_t)n, note_socket, search) : NL_FAILED;
    } while (step == NL_MORE && inode == 0);
    return step != NL_FAILED && search->last.uid != UID_UNKNOWN;
}

static void list_unix(uint32_t user, local_client_fn *each, void *arg)
{
    const int fd = nl_open(NETLINK_SOCK_DIAG, false, 0);
    struct unix_search search = {.user = user};

    if (fd < 0)
        return;
    if (ask(fd, 0, &search)) {
        for (size_t i = 0; i < search.count; i++) {
            if (ask(fd, search.peers[i], &search))
                each(&(struct local_client){search.last.uid, 0}, arg);
        }
    }
    (void)close(fd);
}

void local_clients_list(struct sockdiag *d, uint32_t user, local_client_fn *each, void *arg)
{
    list_tcp(d, user, each, arg);
    list_unix(user, each, arg);
}
