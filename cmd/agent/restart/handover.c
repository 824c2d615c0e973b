#include "cmd/agent/restart/handover.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include "cmd/agent/capture/routes.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/restart/master.h"
#include "cmd/agent/restart/predecessor.h"
#include "cmd/agent/restart/predecessor_callers.h"
#include "cmd/agent/restart/predecessor_counts.h"
#include "cmd/agent/restart/predecessor_drain.h"
#include "cmd/agent/restart/report.h"
#include "cmd/agent/state/cache.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/version.h"
#include "mesh/os/crash_record.h"
#include "mesh/os/inherit.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/unix_socket.h"
#include "pki/key.h"
#include "proxy/proxy.h"

#define SUFFIX       ".next"
#define PACKET_MAX   65536u
#define FDS_MAX      64u /* in a packet */
#define LISTEN_QUEUE 8
#define TICKETS_MAX  (16u << 20)
#define OVERDUE_MS   5000 /* after the unit's stop, without a successor that is starting */
#define MOVE_POLL_MS 10
#define PAUSED_MS    1000  /* a timer that is so late shows that this process has stood still */
#define STOPPING_MS  60000 /* for an agent that is stopping; less than the unit has for a start */

enum {
    NOTE_LISTENER = 1,
    NOTE_SUCCESSOR = 2,
    NOTE_UNIT = 4,
    NOTE_PREDECESSORS = 8,
    NOTE_SYNC = 16,
    NOTE_OVERDUE = 32,
    NOTE_MOVE = 64
};

enum state {
    ALONE,     /* serving */
    EXPECTING, /* serving; the unit has stopped and is about to start a successor */
    LENDING,   /* a successor is starting */
    MOVING,    /* it is ready, and waits while callers move their streams */
    REPLACED,  /* a successor serves */
};

struct handover {
    struct agent_state *agent;
    const struct handover_hooks *hooks;
    struct report *report; /* set once this agent serves */
    char path[UNIX_NAME_MAX];
    int former; /* to the predecessor, until it has retired; else -1 */
    int owner;
    struct buf tickets;
    struct task task;
    struct watch listener, successor, unit; /* unit: reaches EOF when no start will follow */
    struct watch predecessors[HANDOVER_PREDECESSORS];
    struct predecessor about[HANDOVER_PREDECESSORS];
    struct map predecessor_callers[HANDOVER_PREDECESSORS];
    struct predecessor_drain drains[HANDOVER_PREDECESSORS];
    unsigned unconfirmed[HANDOVER_PREDECESSORS]; /* saved configurations, for each predecessor */
    struct timer sync_timer, overdue_timer, move_timer;
    int64_t moves_until_ms, sync_until_ms;
    struct problem *overdue;
    bool is_syncing, awaits_save;
    uint64_t given_revision; /* of the state that the successor has loaded */
    uint64_t callers_sent;   /* the last change that the successor has */
    struct predecessor_counts counts;
    bool are_counts_wanted; /* by the successor */
    enum state state;
    bool is_stopping; /* this agent, from the request on */
    bool is_unit_over, is_successor_captured;
    bool asks_to_replace, is_too_old; /* of the successor */
};

struct packet {
    char text[PACKET_MAX + 1];
    size_t n;
    int fds[FDS_MAX];
    size_t fd_count;
};

/* ---- packets ---- */

static int send_packet(int to, struct str text, const int *fds, size_t count, int flags)
{
    struct err err;

    return unix_send(to, text, fds, count, flags, &err);
}

static int send_text(int to, const char *text)
{
    return send_packet(to, str_from(text), NULL, 0, 0);
}

/* Send whole lines in as few packets as possible. A closed peer is noticed later. */
static void send_lines(int to, struct str command, struct str text)
{
    struct buf packet;
    struct str line;

    buf_init(&packet, SIZE_MAX / 2);
    while (str_cut(&text, '\n', &line)) {
        if (packet.n > 0 && packet.n + line.n >= PACKET_MAX) {
            (void)send_packet(to, buf_str(&packet), NULL, 0, 0);
            buf_clear(&packet);
        }
        if (packet.n == 0)
            buf_add(&packet, command);
        buf_add(&packet, line);
        buf_addc(&packet, '\n');
    }
    if (packet.n > 0)
        (void)send_packet(to, buf_str(&packet), NULL, 0, 0);
    buf_done(&packet);
}

static void drop_fds(struct packet *p)
{
    for (size_t i = 0; i < p->fd_count; i++)
        (void)close(p->fds[i]);
    p->fd_count = 0;
}

/* Returns 1 for a packet, 0 if none is ready, and -1 if the peer is gone. */
static int receive(int from, struct packet *p, int flags)
{
    struct unix_message m = {
        .bytes = p->text, .bytes_max = PACKET_MAX, .fds = p->fds, .fds_max = FDS_MAX};
    struct err err;
    ssize_t n = unix_receive(from, &m, flags, &err);

    p->n = 0;
    p->fd_count = m.fd_count;
    if (n < 0 && errno == EAGAIN)
        return 0;
    if (n <= 0) {
        drop_fds(p);
        return -1;
    }
    p->n = (size_t)n;
    p->text[n] = 0;
    return 1;
}

/* Return true if the packet has this command, and store the text that follows. */
static bool is_command(const struct packet *p, const char *command, struct str *rest)
{
    struct str text = {p->text, p->n}, first;

    if (!str_next(&text, ' ', &first) || !str_eq(first, str_from(command)))
        return false;
    *rest = text;
    return true;
}

/* Send a packet with the files that the disk lacks, if there are any. */
static int send_with_files(const struct handover *h, int to, const char *text, int flags)
{
    struct err err;
    int fd, rc;

    if (unsaved_export(state_dir_unsaved(h->agent->files), &fd, &err)) {
        log_error("%s", err.text);
        return -1;
    }
    rc = send_packet(to, str_from(text), &fd, fd >= 0, flags);
    if (fd >= 0)
        (void)close(fd);
    return rc;
}

static int take_files(const struct handover *h, const struct packet *p, struct err *err)
{
    return unsaved_import(state_dir_unsaved(h->agent->files), p->fd_count ? p->fds[0] : -1, err);
}

/* ---- reaching an agent ---- */

static bool find_path(const char *agent_socket, char *out, size_t n)
{
    return (size_t)snprintf(out, n, "%s" SUFFIX, agent_socket) < n;
}

static int connect_agent(const char *path, struct err *err)
{
    return unix_connect_timed(str_from(path), SOCK_SEQPACKET, HANDOVER_WAIT_MS, err);
}

enum reply { REPLY_FAILED = -1, REPLY_YES, REPLY_CHANGED, REPLY_WAIT };

/* Send a request. Any other reply than "yes", "yes changed" and "wait" becomes the error.
 * `h` takes the files of the reply, unless it is NULL. */
static enum reply request(const struct handover *h, int fd, const char *command, struct err *err)
{
    struct packet *p = MEM_NEW(struct packet);
    enum reply reply = REPLY_FAILED;
    struct str rest;

    if (send_text(fd, command) || receive(fd, p, 0) <= 0)
        (void)err_set(err, ERR_IO, "the agent that runs on this host does not answer");
    else if (is_command(p, "wait", &rest))
        reply = REPLY_WAIT;
    else if (!is_command(p, "yes", &rest))
        (void)err_set(err, ERR_CONFLICT, "%s", p->text);
    else if (!h || take_files(h, p, err) == 0)
        reply = str_eq(rest, STR("changed")) ? REPLY_CHANGED : REPLY_YES;
    drop_fds(p);
    mem_free(p);
    return reply;
}

/* Kill a hung predecessor: during a restart, systemd no longer tracks it. */
static void kill_hung(int fd)
{
    struct ucred who;
    struct err err;
    char byte;

    if (recv(fd, &byte, 1, MSG_DONTWAIT) >= 0 || errno != EAGAIN || unix_peer(fd, &who, &err) ||
        who.pid <= 1)
        return; /* it has ended */
    log_warn("the agent that runs on this host (process %d) hangs: killing it", who.pid);
    if (kill(who.pid, SIGKILL) == 0)
        (void)recv(fd, &byte, 1, 0); /* returns when it has ended */
}

int handover_request_await(const char *agent_socket, struct err *err)
{
    char path[UNIX_NAME_MAX];
    int fd, rc;

    if (!find_path(agent_socket, path, sizeof(path)))
        return err_set(err, ERR_MISSING, "no agent at %s hands over: the path is too long",
                       agent_socket);
    fd = connect_agent(path, err);
    if (fd < 0)
        return err_wrap(err, "no agent at %s hands over", agent_socket);
    rc = request(NULL, fd, "await", err) == REPLY_YES ? 0 : -1;
    if (rc && err->code == ERR_IO)
        kill_hung(fd); /* faster than the unit's timeout */
    (void)close(fd);
    return rc;
}

/* ---- the new agent ---- */

/* Fail with ERR_CONFLICT if an agent answers at the socket: two would share ports and rules. */
static int check_alone(const struct agent_settings *s, struct err *err)
{
    int fd = unix_connect(str_from(s->socket_path), SOCK_STREAM, err);
    struct ucred who = {0};
    bool met = fd >= 0 && unix_peer(fd, &who, err) == 0;

    if (fd >= 0)
        (void)close(fd);
    if (!met)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "an agent runs on this host already (process %d, %s): stop it first", who.pid,
                   s->socket_path);
}

/* An agent that is stopping holds its ports and rules, and keeps this connection until it exits. */
static int await_exit(int fd, struct err *err)
{
    struct pollfd end = {.fd = fd, .events = POLLIN};

    log_info("the agent that runs on this host is stopping: waiting for it to end");
    if (poll(&end, 1, STOPPING_MS) == 1)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "the agent that runs on this host is still stopping after %d s: try again later",
                   STOPPING_MS / 1000);
}

static bool has_ended(int fd)
{
    char byte;
    ssize_t n = recv(fd, &byte, 1, MSG_DONTWAIT);

    return n == 0 || (n < 0 && errno != EAGAIN);
}

/* Its connections would hang under rules with other marks. Returns true if it was told to stop. */
static bool stop_for_marks(const struct handover *h)
{
    const uint32_t mask = h->agent->settings.marks.mask, former = routes_find_other_mask(mask);
    struct ucred who;
    struct err err;

    if (!mask || !former || unix_peer(h->former, &who, &err) || who.pid <= 1)
        return false;
    log_warn("mark_mask has changed from %#x to %#x, so open connections are closed", former, mask);
    return kill(who.pid, SIGTERM) == 0;
}

/* Ask the running agent to hand over. If it ends instead, h->former becomes -1. */
static int greet_predecessor(struct handover *h, bool replace, struct err *err)
{
    enum reply reply;

    (void)send_text(h->former, "release weft " WEFT_VERSION); /* a failure shows at the next one */
    reply = request(h, h->former, replace ? "hello replace" : "hello", err);
    if (reply == REPLY_YES && stop_for_marks(h))
        reply = REPLY_WAIT;
    if (reply == REPLY_YES)
        return 0;
    if (reply == REPLY_WAIT ? await_exit(h->former, err) : err->code != ERR_IO)
        return -1;
    if (replace || master_is_running())
        kill_hung(h->former);
    else if (!has_ended(h->former))
        return -1;
    (void)close(h->former);
    h->former = -1;
    return 0;
}

static void run(struct task *t, unsigned notes);

struct handover *handover_connect(struct agent_state *a, const struct handover_hooks *hooks,
                                  bool replace, struct err *err)
{
    struct handover *h = MEM_NEW(struct handover);

    h->agent = a;
    h->hooks = hooks;
    h->former = h->owner = -1;
    buf_init(&h->tickets, TICKETS_MAX);
    task_init(&h->task, a->loop, run);
    timer_init(&h->sync_timer, &h->task, NOTE_SYNC);
    timer_init(&h->overdue_timer, &h->task, NOTE_OVERDUE);
    timer_init(&h->move_timer, &h->task, NOTE_MOVE);
    watch_init(&h->listener, &h->task, -1, NOTE_LISTENER, 0);
    watch_init(&h->successor, &h->task, -1, NOTE_SUCCESSOR, 0);
    watch_init(&h->unit, &h->task, -1, NOTE_UNIT, 0);
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++)
        watch_init(&h->predecessors[i], &h->task, -1, NOTE_PREDECESSORS, 0);
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++)
        map_init(&h->predecessor_callers[i]);
    if (!find_path(a->settings.socket_path, h->path, sizeof(h->path)))
        h->path[0] = 0; /* the path is too long, so a restart cuts connections */
    else if ((h->former = connect_agent(h->path, err)) < 0 && err->code != ERR_MISSING)
        log_warn("a running agent cannot be asked to hand over: %s", err->text);
    if ((h->former < 0 || greet_predecessor(h, replace, err) == 0) &&
        (h->former >= 0 || check_alone(&a->settings, err) == 0))
        return h;
    handover_free(h);
    return NULL;
}

static void store_packet(struct handover *h, struct packet *p)
{
    struct str rest;

    if (is_command(p, "sockets", &rest)) {
        for (size_t i = 0; i < p->fd_count; i++)
            inherit_add(&h->agent->inherited, p->fds[i]);
        p->fd_count = 0;
    } else if (is_command(p, "owner", &rest) && p->fd_count == 1 && h->owner < 0) {
        h->owner = p->fds[0];
        p->fd_count = 0;
    } else if (is_command(p, "predecessor", &rest) && p->fd_count == 1) {
        for (size_t i = 0; i < HANDOVER_PREDECESSORS && p->fd_count; i++) {
            if (h->predecessors[i].fd >= 0)
                continue;
            watch_init(&h->predecessors[i], &h->task, p->fds[0], NOTE_PREDECESSORS, 0);
            p->fd_count = 0;
        }
    } else if (is_command(p, "ticket", &rest)) {
        buf_add(&h->tickets, rest);
        buf_addc(&h->tickets, '\n');
    }
    drop_fds(p);
}

int handover_take(struct handover *h, struct err *err)
{
    struct packet *p;
    struct str rest;
    int got, rc;

    if (h->former < 0)
        return 0;
    p = MEM_NEW(struct packet);
    got = send_text(h->former, "take");
    while (got == 0 && (got = receive(h->former, p, 0)) > 0 && !is_command(p, "yes", &rest)) {
        store_packet(h, p);
        got = 0;
    }
    rc = got > 0 ? take_files(h, p, err)
                 : err_set(err, ERR_IO, "the agent that runs on this host does not hand over");
    drop_fds(p);
    key_wipe(p->text, p->n);
    mem_free(p);
    return rc;
}

bool handover_is_taking(const struct handover *h)
{
    return h->former >= 0;
}

int handover_owner(struct handover *h)
{
    int fd = h->owner;

    h->owner = -1;
    return fd;
}

void handover_tickets(struct handover *h)
{
    proxy_load_tickets(h->agent->proxy, buf_str(&h->tickets));
    key_wipe(h->tickets.p, h->tickets.n);
    buf_clear(&h->tickets);
}

static void forget_predecessor(struct handover *h, size_t i)
{
    if (h->predecessor_callers[i].count > 0)
        predecessor_callers_forget(&h->predecessor_callers[i], proxy_plaintext(h->agent->proxy),
                                   loop_wall_ms(h->agent->loop));
    predecessor_drain_done(&h->drains[i]);
    h->about[i] = (struct predecessor){0};
    watch_close(&h->predecessors[i]);
    h->unconfirmed[i] = 0;
    crash_record_report();
}

/* Keep the connection to a retired predecessor, to send it changes and the stop. */
static void remember_predecessor(struct handover *h, int fd)
{
    size_t i = 0;

    while (i < HANDOVER_PREDECESSORS && h->predecessors[i].fd >= 0)
        i++;
    if (i == HANDOVER_PREDECESSORS) {
        forget_predecessor(h, 0); /* the oldest */
        for (i = 0; i + 1 < HANDOVER_PREDECESSORS; i++) {
            int next = watch_detach(&h->predecessors[i + 1]);

            h->predecessor_callers[i] = h->predecessor_callers[i + 1];
            map_init(&h->predecessor_callers[i + 1]);
            watch_init(&h->predecessors[i], &h->task, next, NOTE_PREDECESSORS, 0);
            watch_want(&h->predecessors[i], true, false);
        }
    }
    watch_init(&h->predecessors[i], &h->task, fd, NOTE_PREDECESSORS, 0);
}

static void open_listener(struct handover *h)
{
    struct err err;
    int fd;

    if (!h->path[0])
        return;
    fd = inherit_take_path(&h->agent->inherited, h->path);
    if (fd >= 0) {
        (void)listen(fd, LISTEN_QUEUE); /* SO_PEERCRED names the last process to listen */
    } else {
        (void)unlink(h->path); /* stale, or not inherited */
        fd = unix_listen(str_from(h->path), SOCK_SEQPACKET | SOCK_NONBLOCK, 0600, LISTEN_QUEUE,
                         &err);
        if (fd < 0)
            log_warn("%s cannot be opened, so a restart will cut connections: %s", h->path,
                     err.text);
    }
    if (fd < 0)
        return;
    watch_init(&h->listener, &h->task, fd, NOTE_LISTENER, 0);
    watch_want(&h->listener, true, false);
}

static void send_to_predecessors(struct handover *h, struct str command)
{
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (h->predecessors[i].fd >= 0)
            (void)send_packet(h->predecessors[i].fd, command, NULL, 0,
                              MSG_DONTWAIT); /* do not block on a hung one */
    }
}

/* Signals stay pending until the loop runs. */
static bool is_stop_pending(void)
{
    sigset_t set;

    return sigpending(&set) == 0 &&
           (sigismember(&set, SIGTERM) == 1 || sigismember(&set, SIGINT) == 1);
}

void handover_serving(struct handover *h, struct report *report)
{
    struct agent_state *a = h->agent;
    struct err err;

    h->report = report;
    crash_record_report(); /* a predecessor may have died since this agent started */
    if (h->former >= 0 && is_stop_pending())
        return; /* the predecessor has released nothing yet */
    if (h->former >= 0) {
        bool is_captured = a->capture && capture_state(a->capture) != CAPTURE_REFUSED;
        enum reply reply =
            request(h, h->former, is_captured ? "serving captured" : "serving", &err);

        if (reply == REPLY_CHANGED && h->hooks->load_state(a->owner, &err))
            log_error("the last state of the previous agent cannot be used: %s", err.text);
        if (reply == REPLY_FAILED)
            log_warn("%s: it may take some of what is new", err.text);
        else
            log_info("took over from the agent that ran here");
        remember_predecessor(h, h->former);
        h->former = -1;
        proxy_begin(a->proxy);
        h->hooks->catch_up(a->owner);
        if (!is_captured) /* the predecessor has released rules that conflicted with ours */
            agent_notify(a, AGENT_CAPTURE_CHANGED);
    }
    open_listener(h);
    inherit_done(&a->inherited);
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (h->predecessors[i].fd < 0)
            continue;
        watch_want(&h->predecessors[i], true, false);
        predecessor_init(&h->about[i], h->predecessors[i].fd);
    }
    send_to_predecessors(h, STR("version"));
    send_to_predecessors(h, STR("callers counts"));
}

/* Have the predecessors load the state, and confirm it if `wants_reply`. */
static void send_state(struct handover *h, bool wants_reply)
{
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        const int fd = h->predecessors[i].fd;
        const bool is_in_memory = fd >= 0 && cache_is_in_memory(h->agent);

        if (fd < 0)
            continue;
        h->unconfirmed[i] += wants_reply;
        if (send_with_files(h, fd, is_in_memory ? "unsaved" : "state", MSG_DONTWAIT) == 0 &&
            wants_reply)
            (void)send_packet(fd, STR("confirm"), NULL, 0, MSG_DONTWAIT);
    }
}

void handover_state(struct handover *h)
{
    send_state(h, false);
}

static void wait_for_sync(struct handover *h)
{
    h->sync_until_ms = loop_now_ms(h->agent->loop) + HANDOVER_SYNC_MS;
    timer_set(&h->sync_timer, h->sync_until_ms);
}

bool handover_begin_sync(struct handover *h)
{
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (h->predecessors[i].fd < 0)
            continue;
        if (!h->is_syncing)
            wait_for_sync(h);
        h->is_syncing = h->awaits_save = true;
        return true;
    }
    return false;
}

void handover_config_saved(struct handover *h)
{
    send_state(h, h->awaits_save);
    h->awaits_save = false;
}

bool handover_is_syncing(const struct handover *h)
{
    return h->is_syncing;
}

unsigned handover_step_port(struct handover *h, enum port_step step, uint16_t port)
{
    char packet[PREDECESSOR_DRAIN_BYTES];
    unsigned sum = 0;

    send_to_predecessors(h, predecessor_drain_command(step, port, packet));
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (h->predecessors[i].fd >= 0)
            sum += predecessor_drain_note(&h->drains[i], step, port, loop_now_ms(h->agent->loop));
    }
    return sum;
}

void handover_end_named(struct handover *h, uint64_t key, bool ends_http)
{
    char packet[PREDECESSOR_DRAIN_BYTES];

    send_to_predecessors(h, predecessor_end_command(key, ends_http, packet));
}

unsigned handover_activity(struct handover *h)
{
    unsigned found = 0;

    send_to_predecessors(h, STR("activity"));
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (h->predecessors[i].fd >= 0)
            found |= predecessor_activity(&h->about[i], loop_now_ms(h->agent->loop));
    }
    return found;
}

const struct predecessor *handover_predecessor(const struct handover *h, size_t index)
{
    assert(index < HANDOVER_PREDECESSORS);
    return h->predecessors[index].fd >= 0 && h->about[index].pid ? &h->about[index] : NULL;
}

void handover_kill_predecessors(struct handover *h)
{
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (!handover_predecessor(h, i))
            continue;
        crash_record_forget(h->about[i].pid);
        (void)kill(h->about[i].pid, SIGKILL); /* it may have just ended */
    }
}

static void check_sync(struct handover *h, bool is_overdue)
{
    /* The predecessors may not have been told yet, or have been paused with the whole machine. */
    if (is_overdue && loop_now_ms(h->agent->loop) - h->sync_until_ms >= PAUSED_MS) {
        wait_for_sync(h);
        is_overdue = false;
    }
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (h->predecessors[i].fd < 0 || (!h->awaits_save && h->unconfirmed[i] == 0))
            continue;
        if (!is_overdue)
            return;
        log_warn("a previous agent has not applied the new rules in time: ending it");
        forget_predecessor(h, i);
    }
    timer_stop(&h->sync_timer);
    h->is_syncing = h->awaits_save = false;
    h->hooks->synced(h->agent->owner);
}

/* ---- the old agent ---- */

bool handover_has_lent(const struct handover *h)
{
    return h->state == LENDING || h->state == MOVING;
}

static int send_sockets(const struct handover *h)
{
    struct inherit all = {0};
    int rc = 0;

    inherit_collect(&all);
    for (size_t i = 0; i < all.count && rc == 0; i += FDS_MAX)
        rc = send_packet(h->successor.fd, STR("sockets"), all.fds + i, MIN(all.count - i, FDS_MAX),
                         0);
    inherit_done(&all);
    return rc;
}

static int send_tickets(const struct handover *h)
{
    struct buf all, packet;
    struct str text, line;
    int rc = 0;

    buf_init(&all, TICKETS_MAX);
    buf_init(&packet, PACKET_MAX);
    proxy_save_tickets(h->agent->proxy, &all);
    text = buf_str(&all);
    while (rc == 0 && str_next(&text, '\n', &line)) {
        buf_clear(&packet);
        buf_adds(&packet, "ticket ");
        buf_add(&packet, line);
        rc = send_packet(h->successor.fd, buf_str(&packet), NULL, 0, 0);
    }
    key_wipe(all.p, all.n);
    key_wipe(packet.p, packet.n);
    buf_done(&all);
    buf_done(&packet);
    return rc;
}

static int send_predecessors(const struct handover *h)
{
    int rc = 0;

    for (size_t i = 0; i < HANDOVER_PREDECESSORS && rc == 0; i++) {
        if (h->predecessors[i].fd >= 0)
            rc = send_packet(h->successor.fd, STR("predecessor"), &h->predecessors[i].fd, 1, 0);
    }
    return rc;
}

static int send_capture(struct handover *h)
{
    struct agent_state *a = h->agent;
    int owner, rc;

    if (!a->capture)
        return 0;
    h->hooks->unwatch_capture(a->owner);
    owner = capture_lend(a->capture);
    if (owner < 0)
        return 0;
    rc = send_packet(h->successor.fd, STR("owner"), &owner, 1, 0);
    (void)close(owner);
    return rc;
}

/* Returns -1 if the successor is gone or does not read. */
static int hand_over(struct handover *h)
{
    h->hooks->save_state(h->agent->owner);
    h->given_revision = h->agent->revision;
    if (send_sockets(h) || send_tickets(h) || send_predecessors(h))
        return -1;
    h->state = LENDING;
    return send_capture(h) || send_with_files(h, h->successor.fd, "yes", 0) ? -1 : 0;
}

/* Complete the unit's stop, but keep serving until a successor does. */
static bool await(struct handover *h)
{
    struct err err;
    int pair[2];

    if (h->state != ALONE || !master_is_running() || h->is_stopping ||
        unix_pair(SOCK_STREAM | SOCK_NONBLOCK, pair, &err))
        return false;
    report_leave(h->report, "weft-agent", pair[1]);
    (void)close(pair[1]);
    watch_init(&h->unit, &h->task, pair[0], NOTE_UNIT, 0);
    watch_want(&h->unit, true, false);
    h->state = EXPECTING;
    timer_in(&h->overdue_timer, OVERDUE_MS);
    log_info("serving until the next agent does");
    master_dismiss();
    return true;
}

static void report_overdue(struct handover *h)
{
    problem_raise(&h->overdue, PROBLEM_RESTART_FAILED,
                  "the agent was restarted, but the new one does not start, so the old one still "
                  "serves: journalctl -u weft-agent gives the reason");
}

static void send_reply(struct handover *h, int to, bool good, const char *otherwise)
{
    char text[ERR_TEXT_MAX];

    if (!good)
        (void)snprintf(text, sizeof(text),
                       "an agent runs on this host already (process %d, %s): %s", getpid(),
                       h->agent->settings.socket_path, otherwise);
    (void)(good ? send_with_files(h, to, "yes", 0) : send_text(to, text));
}

/* Handle the end of the connection to the successor. */
static void lose_successor(struct handover *h)
{
    struct agent_state *a = h->agent;
    bool had_lent = handover_has_lent(h);

    if (h->state == MOVING)
        proxy_share_again(a->proxy);
    if (h->state == REPLACED) { /* it is stopping, and waits for this process to end */
        watch_want(&h->successor, false, false);
        h->hooks->end_soon(a->owner);
        return;
    }
    crash_record_report();
    watch_close(&h->successor);
    if (h->is_unit_over && !h->is_stopping) { /* a second request would cut the drain short */
        h->hooks->stop(a->owner);
        return;
    }
    if (had_lent)
        log_warn("the next agent has ended before it served: going on");
    h->state = h->unit.fd >= 0 ? EXPECTING : ALONE;
    if (had_lent && h->state == EXPECTING)
        report_overdue(h);
    if (had_lent)
        h->hooks->resume(a->owner);
}

static bool expects_successor(const struct handover *h)
{
    return !h->is_stopping && h->state != REPLACED &&
           (h->state == EXPECTING || (h->asks_to_replace && !master_is_running()));
}

/* `release` is text such as "weft 0.8.0". */
static bool is_too_old(struct str release)
{
    struct str name;

    return !str_cut(&release, ' ', &name) || version_compare(release, STR(VERSION_OLDEST_PEER)) < 0;
}

static void greet_successor(struct handover *h)
{
    if (h->is_stopping && h->state != REPLACED) {
        (void)send_text(h->successor.fd, "wait until the agent on this host has stopped");
        return;
    }
    if (expects_successor(h) && h->is_too_old) {
        log_warn("not handing over to a release before " VERSION_OLDEST_PEER);
        send_reply(h, h->successor.fd, false,
                   "this older release would cut its connections: stop it first");
        return;
    }
    send_reply(h, h->successor.fd, expects_successor(h),
               master_is_running() ? "restart its unit instead"
                                   : "stop it first, or take over from it by --replace");
}

static void send_counts(struct handover *h, bool is_last)
{
    struct buf text;

    buf_init(&text, SIZE_MAX / 2);
    predecessor_counts_write(&h->counts, h->agent->proxy, is_last, &text);
    if (h->are_counts_wanted)
        send_lines(h->successor.fd, STR("counts "), buf_str(&text));
    buf_done(&text);
}

static void retire(struct handover *h)
{
    /* The server takes the host to be in sync with every revision that was acknowledged. */
    bool is_changed = h->agent->revision != h->given_revision;

    if (is_changed)
        h->hooks->save_state(h->agent->owner);
    h->state = REPLACED;
    send_counts(h, false); /* they begin here */
    problem_clear(&h->overdue);
    watch_close(&h->listener);
    watch_close(&h->unit);
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++)
        forget_predecessor(h, i); /* the successor has their connections */
    h->hooks->retire(h->agent->owner, h->is_successor_captured);
    (void)send_with_files(h, h->successor.fd, is_changed ? "yes changed" : "yes", 0);
}

/* A stream moves by a new connection to this process, so it must do so while this one accepts. */
static void await_moves(struct handover *h)
{
    if (proxy_move_streams(h->agent->proxy)) {
        retire(h);
    } else if (loop_now_ms(h->agent->loop) >= h->moves_until_ms) {
        log_warn("some streams have not moved in time, and stay on their shared connections");
        retire(h);
    } else {
        timer_in(&h->move_timer, MOVE_POLL_MS);
    }
}

static void send_activity(struct handover *h)
{
    char text[32];

    (void)snprintf(text, sizeof(text), "activity %u", proxy_activity(h->agent->proxy));
    (void)send_packet(h->successor.fd, str_from(text), NULL, 0, MSG_DONTWAIT); /* it asks again */
}

static void serve_successor(struct handover *h, const struct packet *p)
{
    struct str rest;
    struct err err;

    if (h->state == MOVING) /* the successor has stopped waiting */
        retire(h);
    if (is_command(p, "await", &rest)) {
        send_reply(h, h->successor.fd, await(h), "it has no successor to wait for");
    } else if (is_command(p, "release", &rest)) {
        h->is_too_old = is_too_old(rest);
    } else if (is_command(p, "hello", &rest)) {
        h->asks_to_replace = str_eq(rest, STR("replace"));
        greet_successor(h);
    } else if (is_command(p, "take", &rest) && (h->state == ALONE || h->state == EXPECTING)) {
        if (hand_over(h))
            lose_successor(h);
    } else if (is_command(p, "serving", &rest) && h->state == LENDING) {
        h->state = MOVING;
        h->is_successor_captured = str_eq(rest, STR("captured"));
        h->moves_until_ms = loop_now_ms(h->agent->loop) + HANDOVER_MOVE_MS;
        await_moves(h);
    } else if (is_command(p, "confirm", &rest)) {
        (void)send_text(h->successor.fd, "yes");
    } else if ((is_command(p, "state", &rest) || is_command(p, "unsaved", &rest)) &&
               h->state == REPLACED) {
        if (take_files(h, p, &err) ||
            (h->hooks->load_state(h->agent->owner, &err) && err.code != ERR_MISSING)) {
            log_warn("the next agent's rules cannot be applied, closing connections: %s", err.text);
            h->hooks->end_soon(h->agent->owner);
        }
    } else if (is_command(p, "drain", &rest) && h->state == REPLACED) {
        char packet[PREDECESSOR_DRAIN_BYTES];
        struct str reply = predecessor_drain_serve(h->agent, rest, packet);

        if (reply.n > 0) /* a lost one is asked for again */
            (void)send_packet(h->successor.fd, reply, NULL, 0, MSG_DONTWAIT);
    } else if (is_command(p, "end", &rest) && h->state == REPLACED) {
        predecessor_end_serve(h->agent, rest);
    } else if (is_command(p, "activity", &rest) && h->state == REPLACED) {
        send_activity(h);
    } else if (is_command(p, "version", &rest)) {
        (void)send_packet(h->successor.fd, STR("version " WEFT_VERSION), NULL, 0, MSG_DONTWAIT);
    } else if (is_command(p, "callers", &rest)) {
        h->callers_sent = 0;
        h->are_counts_wanted = str_eq(rest, STR("counts"));
    }
}

static bool is_authorized(int fd)
{
    struct ucred who;
    struct err err;

    return unix_peer(fd, &who, &err) == 0 && (who.uid == 0 || who.uid == geteuid());
}

static void accept_successor(struct handover *h)
{
    const struct timeval wait = {.tv_sec = HANDOVER_WAIT_MS / 1000};
    int fd = accept4(h->listener.fd, NULL, NULL, SOCK_CLOEXEC);

    if (fd < 0)
        return;
    if (h->successor.fd >= 0 || !is_authorized(fd)) {
        send_reply(h, fd, false, "another one takes over from it");
        (void)close(fd);
        return;
    }
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &wait,
                     sizeof(wait)); /* do not block on a hung successor */
    h->is_too_old = true;           /* until it names its release */
    watch_init(&h->successor, &h->task, fd, NOTE_SUCCESSOR, 0);
    watch_want(&h->successor, true, false);
}

static void read_successor(struct handover *h)
{
    struct packet *p = MEM_NEW(struct packet);
    int got = 0;

    while (h->successor.fd >= 0 && (got = receive(h->successor.fd, p, MSG_DONTWAIT)) > 0) {
        serve_successor(h, p);
        drop_fds(p);
    }
    mem_free(p);
    if (got < 0)
        lose_successor(h);
}

void handover_report(struct handover *h)
{
    struct buf text;

    buf_init(&text, LIMIT_PLAINTEXT_CALLERS * PREDECESSOR_CALLER_BYTES);
    predecessor_callers_write(proxy_plaintext(h->agent->proxy), &h->callers_sent, &text);
    send_lines(h->successor.fd, STR("callers "), buf_str(&text));
    buf_done(&text);
    send_counts(h, false);
}

static void read_predecessors(struct handover *h)
{
    struct packet *p = MEM_NEW(struct packet);
    struct str rest;

    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        int got = 0;

        while (h->predecessors[i].fd >= 0 &&
               (got = receive(h->predecessors[i].fd, p, MSG_DONTWAIT)) > 0) {
            drop_fds(p);
            if (is_command(p, "callers", &rest))
                predecessor_callers_read(&h->predecessor_callers[i],
                                         proxy_plaintext(h->agent->proxy), rest,
                                         loop_wall_ms(h->agent->loop));
            else if (is_command(p, "counts", &rest))
                predecessor_counts_read(h->agent->proxy, rest);
            else if (is_command(p, "left", &rest))
                predecessor_drain_read(&h->drains[i], rest);
            else if (is_command(p, "activity", &rest))
                predecessor_read_activity(&h->about[i], rest);
            else if (is_command(p, "version", &rest))
                predecessor_read_release(&h->about[i], rest);
            else if (h->unconfirmed[i] > 0)
                h->unconfirmed[i]--;
        }
        if (got < 0)
            forget_predecessor(h, i);
    }
    mem_free(p);
}

static void run(struct task *t, unsigned notes)
{
    struct handover *h = CONTAINER(t, struct handover, task);

    if (notes & NOTE_PREDECESSORS)
        read_predecessors(h);
    if (h->is_syncing)
        check_sync(h, (notes & NOTE_SYNC) != 0);
    if (notes & NOTE_SUCCESSOR && h->successor.fd >= 0)
        read_successor(h);
    if (notes & NOTE_MOVE && h->state == MOVING)
        await_moves(h);
    if (notes & NOTE_LISTENER && h->listener.fd >= 0)
        accept_successor(h);
    if (notes & NOTE_UNIT && h->unit.fd >= 0) { /* the only event is EOF */
        watch_close(&h->unit);
        h->is_unit_over = true;
    }
    if (notes & NOTE_OVERDUE && h->state == EXPECTING && h->successor.fd < 0)
        report_overdue(h);
    else if (notes & NOTE_OVERDUE && h->state != REPLACED)
        timer_in(&h->overdue_timer, OVERDUE_MS);
    if (h->is_unit_over && h->state == EXPECTING) {
        log_info("the unit has stopped");
        h->state = ALONE;
        h->hooks->stop(h->agent->owner);
    }
}

void handover_stopping(struct handover *h)
{
    h->is_stopping = true;
}

bool handover_end_predecessors(struct handover *h)
{
    bool gone = true;

    for (size_t i = 0; h && i < HANDOVER_PREDECESSORS; i++) {
        if (h->predecessors[i].fd < 0)
            continue;
        (void)shutdown(h->predecessors[i].fd, SHUT_WR);
        gone = false;
    }
    return gone;
}

void handover_free(struct handover *h)
{
    if (!h)
        return;
    if (h->state == REPLACED)
        send_counts(h, true);
    predecessor_counts_done(&h->counts);
    if (h->former >= 0) {
        (void)close(h->former);
        h->agent->is_replaced = true; /* the predecessor still owns the files */
    }
    if (h->owner >= 0)
        (void)close(h->owner);
    if (h->is_stopping) { /* the next agent must not start before the exit closes these */
        (void)watch_detach(&h->listener);
        (void)watch_detach(&h->successor);
    }
    watch_close(&h->listener);
    watch_close(&h->successor);
    watch_close(&h->unit);
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++)
        forget_predecessor(h, i);
    timer_stop(&h->sync_timer);
    timer_stop(&h->overdue_timer);
    timer_stop(&h->move_timer);
    problem_clear(&h->overdue);
    task_forget(&h->task);
    buf_done(&h->tickets);
    mem_free(h);
}
