#include "cmd/agent/capture/deputy_process.h"

#include <errno.h>
#include <limits.h>
#include <linux/netfilter/nfnetlink.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/capture/deputy_check.h"
#include "cmd/agent/capture/nft_change_wire.h"
#include "cmd/agent/capture/nft_message.h"
#include "mesh/base/mem.h"
#include "mesh/base/uninitialized.h"
#include "mesh/os/confine.h"
#include "mesh/os/crash.h"
#include "mesh/os/log.h"
#include "mesh/os/netlink.h"
#include "mesh/os/spawn.h"
#include "mesh/os/tcp_filter.h"
#include "mesh/os/unix_socket.h"

#define BUFFER_BYTES_MAX (4 << 20)
#define DATAGRAM_BYTES   32768u /* the most that the kernel puts into one */
#define NUMBER_BYTES     12
#define REFUSED          INT_MIN
#define NOT_NETLINK      (-1)

struct order {
    struct deputy_head head;
    struct buf body, reply;
    int fd, reply_fd;
};

/* From the arguments; constant once a thread runs. */
static struct capture_plan own[2]; /* one for each mask of marks that the agent may use */
static const char *state_dir;

/* ---- orders; each returns its result, a negative errno, or REFUSED ---- */

static int result_of(int rc)
{
    return rc < 0 ? -errno : rc;
}

static int protocol_of(int fd)
{
    int domain = 0, protocol = 0;

    if (getsockopt(fd, SOL_SOCKET, SO_DOMAIN, &domain, &(socklen_t){sizeof(int)}) ||
        domain != AF_NETLINK ||
        getsockopt(fd, SOL_SOCKET, SO_PROTOCOL, &protocol, &(socklen_t){sizeof(int)}))
        return NOT_NETLINK;
    return protocol;
}

static int send_message(struct order *o, int protocol)
{
    if (!deputy_may_send(protocol, buf_str(&o->body), &own[0]) &&
        !deputy_may_send(protocol, buf_str(&o->body), &own[1]))
        return REFUSED;
    return result_of(nl_send_to_kernel(o->fd, o->body.p, o->body.n));
}

static int receive_datagram(struct order *o)
{
    UNINITIALIZED char room[DATAGRAM_BYTES];
    const ssize_t n = recv(o->fd, room, sizeof(room), MSG_DONTWAIT);

    if (n > 0)
        buf_add(&o->reply, (struct str){room, (size_t)n});
    return result_of((int)n);
}

static int subscribe(const struct order *o)
{
    if (o->head.number != NFNLGRP_NFTABLES && o->head.number != NFNLGRP_NFTRACE)
        return REFUSED;
    return result_of(nft_socket_join(o->fd, (unsigned)o->head.number));
}

static int force_buffer(const struct order *o)
{
    if (o->head.number <= 0 || o->head.number > BUFFER_BYTES_MAX)
        return REFUSED;
    return result_of(deputy_force_buffer(o->fd, o->head.number));
}

static int read_option(struct order *o)
{
    const struct deputy_option *option = (const void *)o->body.p;
    char *value;
    int result;

    if (o->body.n != sizeof(*option) || !deputy_may_read(option))
        return REFUSED;
    value = mem_zalloc(option->size);
    memcpy(value, option->begin, MIN(option->size, sizeof(option->begin)));
    result = result_of(deputy_getsockopt(o->fd, option->level, option->name, value, option->size));
    if (result == 0)
        buf_add(&o->reply, (struct str){value, option->size});
    mem_free(value);
    return result;
}

static int attach_filter(const struct order *o)
{
    if (o->head.number != TCP_FILTER_PROBES && o->head.number != TCP_FILTER_ALL)
        return REFUSED;
    return result_of(tcp_filter_attach(o->fd, (enum tcp_filter)o->head.number));
}

static int open_socket(struct order *o)
{
    o->reply_fd = nl_open(NETLINK_NETFILTER, false, 0);
    return o->reply_fd < 0 ? -errno : 0;
}

static int change_rules(struct order *o)
{
    struct nft_whole_change w;
    struct err err = {0};

    if (!nft_change_decode(buf_str(&o->body), &own[0], &w) &&
        !nft_change_decode(buf_str(&o->body), &own[1], &w))
        return REFUSED;
    if (nft_change_run(o->fd, &w.change, &err) == 0)
        return 0;
    buf_add(&o->reply, (struct str){(const char *)&err, sizeof(err)});
    return -EIO;
}

static int start_holder(const struct order *o)
{
    if ((unsigned)o->head.number >= NFT_BACKSTOPS)
        return REFUSED;
    return result_of(backstop_start_sibling(state_dir, (unsigned)o->head.number, o->fd));
}

static int release_iptables(void)
{
    struct err ignored; /* `weft agent release` reports it */
    bool removed = false;

    return capture_iptables.release(true, &removed, &ignored) ? -EIO : removed;
}

static int carry_out(struct order *o)
{
    const int protocol = protocol_of(o->fd);
    const bool is_netfilter = protocol == NETLINK_NETFILTER;

    if (o->fd < 0 && o->head.order < DEPUTY_OPEN)
        return -EMFILE; /* the kernel drops a descriptor for which there is no room */
    switch (o->head.order) {
    case DEPUTY_SEND:
        return send_message(o, protocol);
    case DEPUTY_RECEIVE:
        return protocol == NETLINK_SOCK_DIAG ? receive_datagram(o) : REFUSED;
    case DEPUTY_SUBSCRIBE:
        return is_netfilter ? subscribe(o) : REFUSED;
    case DEPUTY_BUFFER:
        return is_netfilter ? force_buffer(o) : REFUSED;
    case DEPUTY_OPTION:
        return read_option(o);
    case DEPUTY_FILTER:
        return attach_filter(o);
    case DEPUTY_CHANGE:
        return is_netfilter ? change_rules(o) : REFUSED;
    case DEPUTY_HOLDER: /* it would take a file for the text of rules */
        return is_netfilter ? start_holder(o) : REFUSED;
    case DEPUTY_OPEN:
        return open_socket(o);
    case DEPUTY_RELEASE:
        return release_iptables();
    default:
        return REFUSED;
    }
}

/* ---- the process ---- */

static bool greet(int socket)
{
    return deputy_write(socket, 1, (struct deputy_head){0}, STR_NONE, -1) == 0;
}

/* Returns false when the connection has ended. */
static bool serve_order(int socket)
{
    struct order o = {.fd = -1, .reply_fd = -1};
    bool is_open;

    buf_init(&o.body, DEPUTY_BODY_BYTES);
    buf_init(&o.reply, DEPUTY_BODY_BYTES);
    is_open = deputy_read(socket, 1, &o.head, &o.body, &o.fd) == 0;
    if (is_open && (o.head.number = carry_out(&o)) == REFUSED) {
        log_error("refused an order of kind %u: the agent has a fault or an intruder; please "
                  "report this",
                  o.head.order);
        o.head.number = -EACCES;
    }
    if (o.fd >= 0)
        (void)close(o.fd); /* before the reply, so that the agent's copy is the last */
    is_open = is_open && deputy_write(socket, 1, o.head, buf_str(&o.reply), o.reply_fd) == 0;
    if (o.reply_fd >= 0)
        (void)close(o.reply_fd); /* nothing was sent */
    buf_done(&o.body);
    buf_done(&o.reply);
    return is_open;
}

static void *serve_connection(void *arg)
{
    const int socket = (int)(intptr_t)arg;

    crash_prepare_thread();
    for (bool is_open = greet(socket); is_open;)
        is_open = serve_order(socket);
    (void)close(socket); /* it has ended */
    return NULL;
}

static void accept_connections(int door)
{
    struct err ignored; /* the agent has ended */
    pthread_t thread;
    char byte = 0;
    int fd = -1;
    struct unix_message m = {&byte, sizeof(byte), &fd, 1, 0};

    while (unix_receive(door, &m, 0, &ignored) > 0) {
        if (m.fd_count == 0)
            continue;
        if (pthread_create(&thread, NULL, serve_connection, (void *)(intptr_t)fd) == 0)
            (void)pthread_detach(thread); /* it is joinable */
        else
            (void)close(fd); /* the order fails */
    }
}

static bool read_arguments(int argc, char **argv)
{
    static const uint32_t defaults[COUNT(own)] = {CAPTURE_MARK_MASK, CAPTURE_MARK_MASK_OLD};
    uint64_t mask, outbound, inbound;

    if (argc != 5 || !str_uint(str_from(argv[2]), 0, UINT32_MAX, &mask) ||
        !str_uint(str_from(argv[3]), 0, UINT16_MAX, &outbound) ||
        !str_uint(str_from(argv[4]), 0, UINT16_MAX, &inbound))
        return false;
    state_dir = argv[1];
    for (size_t i = 0; i < COUNT(own); i++) {
        capture_plan_init(&own[i]);
        own[i].marks = capture_marks(mask ? (uint32_t)mask : defaults[i]);
        own[i].outbound_port = (uint16_t)outbound;
        own[i].inbound_port = (uint16_t)inbound;
    }
    return true;
}

int deputy_main(int argc, char **argv)
{
    struct err ignored; /* the agent reports that the deputy does not start */
    sigset_t all;

    if (!read_arguments(argc, argv) || capture_check_capability(&ignored))
        return 1;
    /* An agent that is told to stop still needs its deputy. One that is killed must not leave its
     * sockets in a deputy that hangs. */
    sigfillset(&all);
    (void)sigprocmask(SIG_SETMASK, &all, NULL);
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)prctl(PR_SET_NAME, DEPUTY_NAME); /* for ps */
    mem_release_large_blocks();
    log_name(DEPUTY_NAME);
    crash_install(DEPUTY_NAME);
    crash_prepare_thread();
    (void)!confine_filter(CONFINE_IPTABLES_CALLS, &ignored); /* the agent reports the same */
    if (greet(STDIN_FILENO))
        accept_connections(STDIN_FILENO);
    return 0;
}

/* ---- the agent ---- */

static int check_backend(const struct deputy_settings *s, struct err *why)
{
    struct capture_plan plan;
    struct capture *trial;
    bool has_nftables;

    capture_plan_init(&plan);
    plan.outbound_port = s->outbound_port;
    plan.inbound_port = s->inbound_port;
    trial = capture_plan_check(&plan, why) ? NULL : capture_open(s->mode, why);
    if (!trial)
        return err_wrap(why, "capture does not work");
    has_nftables = capture_mode(trial) == CAPTURE_NFTABLES;
    capture_close(trial, false);
    return has_nftables ? 0 : err_set(why, ERR_UNSUPPORTED, "it captures with iptables");
}

/* It is a new program and not a copy, so that the agent knows none of its addresses. */
int deputy_start(const struct deputy_settings *s, struct err *why)
{
    char mask[NUMBER_BYTES], outbound[NUMBER_BYTES], inbound[NUMBER_BYTES];
    const char *const argv[] = {DEPUTY_NAME, s->state_dir, mask, outbound, inbound, NULL};
    struct spawn deputy = spawn_command(argv);
    int pair[2], rc;
    pid_t pid;

    if (check_backend(s, why) || unix_pair(SOCK_SEQPACKET, pair, why))
        return -1;
    (void)snprintf(mask, sizeof(mask), "%u", s->mark_mask);
    (void)snprintf(outbound, sizeof(outbound), "%u", s->outbound_port);
    (void)snprintf(inbound, sizeof(inbound), "%u", s->inbound_port);
    deputy.path = SPAWN_SELF;
    deputy.in = pair[1];
    deputy.out = SPAWN_NULL;
    deputy.keeps_capabilities = deputy.has_own_group = true;
    rc = spawn_start(&deputy, &pid, why);
    (void)close(pair[1]); /* the deputy has its own */
    if (rc == 0)
        return deputy_attach(pair[0], pid, why);
    (void)close(pair[0]); /* nothing was sent */
    return -1;
}
