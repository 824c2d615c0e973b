/* Moves data between sockets: at once within a host, and after a delay between hosts. A segment and
 * its acknowledgement are one event. Lost ones are repeated with Linux's intervals. */
#include "test/sim/system/network.h"

#define SYN_RETRIES  6
#define DATA_RETRIES 15

static struct list_node timers = {&timers, &timers};
static struct thread *timer_thread;

static void run_timers(void *arg);

static void set_timer(struct socket *s, int64_t at_us)
{
    if (!timer_thread)
        timer_thread =
            CONTAINER(process_run(NULL, run_timers, NULL)->threads.next, struct thread, link);
    s->due_us = at_us;
    list_remove(&s->timer_link);
    if (at_us != NEVER)
        list_push(&timers, &s->timer_link);
    thread_resume_by(timer_thread, at_us);
}

struct socket *socket_new(struct host *h, int domain, int type)
{
    static uint32_t last_inode;
    struct socket *s = sim_malloc(sizeof(*s));

    *s = (struct socket){
        .host = h,
        .inode = ++last_inode,
        .domain = domain,
        .type = type,
        .options = {.acks_at_once = 1, .idle_s = 7200, .interval_s = 75, .probes_max = 9},
        .local.family = 4,
        .due_us = NEVER};
    buf_init(&s->input, BUFFER_MAX);
    buf_init(&s->output, BUFFER_MAX);
    list_init(&s->backlog);
    list_init(&s->backlog_link);
    list_init(&s->timer_link);
    list_push(&h->sockets, &s->link);
    return s;
}

static void leave_peer(struct socket *s)
{
    if (s->peer)
        s->peer->peer = NULL;
    s->peer = NULL;
}

static void socket_free(struct socket *s)
{
    leave_peer(s);
    list_remove(&s->link);
    list_remove(&s->timer_link);
    buf_done(&s->input);
    buf_done(&s->output);
    sim_free(s);
}

struct socket *socket_find(struct host *h, int type, const struct addr *at)
{
    struct socket *found = NULL;
    unsigned count = 0;

    EACH_LINKED (struct socket, s, &h->sockets) {
        if (s->local.port == at->port && s->type == type &&
            (type == SOCK_DGRAM || s->state == SOCKET_LISTENING) &&
            (addr_is_any(&s->local) || addr_is_any(at) || addr_same_ip(&s->local, at)) &&
            system_random(++count) == 0) /* with SO_REUSEPORT there are several */
            found = s;
    }
    return found;
}

static bool is_reachable(const struct host *from, const struct host *to)
{
    return from == to || (to && !from->is_cut_off && !to->is_cut_off);
}

/* ---- datagrams ---- */

void socket_add_datagram(struct socket *s, const struct addr *from, struct str bytes)
{
    const struct datagram d = {*from, bytes.n};

    buf_add(&s->input, (struct str){(const char *)&d, sizeof(d)});
    buf_add(&s->input, bytes);
    process_notify(s->description.owner);
}

void socket_send_datagram(const struct socket *s, struct addr to, struct str bytes)
{
    const struct addr from = host_address(s->host, s->local.port);
    struct socket *receiver;
    struct host *h;

    to = kernel_redirect_datagram(s, to);
    h = addr_is_loopback(&to) ? s->host : host_find(&to);
    receiver = is_reachable(s->host, h) ? socket_find(h, SOCK_DGRAM, &to) : NULL;
    system_digest(bytes);
    if (receiver)
        socket_add_datagram(receiver, &from, bytes);
}

/* ---- connections ---- */

static void join_one(struct socket *s, struct socket *peer)
{
    s->peer = peer;
    s->peer_host = peer->host;
    s->state = SOCKET_CONNECTED;
    s->heard_us = s->received_us = s->sent_us = now_us;
}

void socket_join(struct socket *a, struct socket *b)
{
    join_one(a, b);
    join_one(b, a);
}

void socket_establish(struct socket *s, struct socket *listener)
{
    struct socket *accepted = socket_new(listener->host, listener->domain, listener->type);

    accepted->local = s->remote;
    accepted->remote = s->local;
    accepted->options = listener->options;
    accepted->is_inbound = true;
    socket_join(s, accepted);
    list_push(&listener->backlog, &accepted->backlog_link);
    process_notify(listener->description.owner);
    process_notify(s->description.owner);
}

static void open_half(struct socket *s)
{
    s->state = SOCKET_CONNECTED;
    s->is_half_open = true;
    process_notify(s->description.owner);
}

static void fail(struct socket *s, int error)
{
    s->state = SOCKET_RESET;
    s->error = error;
    s->owes_fin = s->owes_reset = false;
    buf_clear(&s->output);
    leave_peer(s);
    process_notify(s->description.owner);
}

static bool has_output(const struct socket *s)
{
    return s->state == SOCKET_CONNECTING || s->output.n > 0 || s->owes_fin || s->owes_reset;
}

int64_t socket_retry_us(const struct socket *s)
{
    const int64_t first_us = s->state == SOCKET_CONNECTING ? SECOND_US : SECOND_US / 5;

    return MIN(first_us << s->retransmits, 120 * SECOND_US);
}

static int64_t next_probe_us(const struct socket *s)
{
    if (s->state != SOCKET_CONNECTED || !s->options.keeps_alive || s->peer_host == s->host)
        return NEVER;
    return s->probes ? now_us + s->options.interval_s * SECOND_US
                     : s->heard_us + s->options.idle_s * SECOND_US;
}

static void deliver(struct socket *s, struct socket *to)
{
    system_digest(buf_str(&s->output));
    if (s->output.n > 0) {
        to->received_us = now_us;
        s->segments_out++;
    }
    buf_add(&to->input, buf_str(&s->output));
    s->acknowledged_bytes += s->output.n;
    buf_clear(&s->output);
    to->has_eof |= s->owes_fin;
    s->owes_fin = false;
    s->heard_us = to->heard_us = now_us;
    to->probes = 0;
    s->segments_in++;
    to->segments_in++;
    if (s->owes_reset) {
        s->owes_reset = false;
        fail(to, ECONNRESET);
    }
    process_notify(to->description.owner);
}

/* Returns false if the segment is lost. */
static bool send_segment(struct socket *s)
{
    const bool is_syn = s->state == SOCKET_CONNECTING;
    enum packet_verdict verdict;
    struct socket *to;

    if (has_output(s))
        s->sent_us = now_us;
    if (!is_reachable(s->host, s->peer_host))
        return false;
    to = is_syn ? kernel_find_listener(s) : s->peer;
    /* The guard sees the acknowledgement of what the application sends. */
    verdict = s->is_inbound && to ? kernel_guard(to, s) : kernel_guard(s, to);
    if (verdict == PACKET_DROP)
        return false;
    if (is_syn && to && verdict == PACKET_PASS && !s->options.acks_at_once)
        open_half(s);
    else if (is_syn && to && verdict == PACKET_PASS)
        socket_establish(s, to);
    else if (is_syn)
        fail(s, ECONNREFUSED);
    else if (to && verdict == PACKET_PASS)
        deliver(s, to);
    else if (to)
        fail(s->is_inbound ? to : s, ECONNRESET);
    else if (s->has_eof && s->owes_fin && s->output.n == 0)
        s->owes_fin = false; /* the peer has closed first */
    else
        fail(s, s->has_eof ? EPIPE : ECONNRESET);
    return true;
}

static bool gives_up(const struct socket *s)
{
    if (s->owes_reset)
        return true;
    if (s->options.user_timeout_ms)
        return (now_us - (has_output(s) ? s->unanswered_us : s->heard_us)) / 1000 >=
               s->options.user_timeout_ms;
    if (!has_output(s))
        return (int)s->probes >= s->options.probes_max;
    return s->retransmits >= (s->state == SOCKET_CONNECTING ? SYN_RETRIES : DATA_RETRIES);
}

/* Sends the output, or a keep-alive probe. This frees a closed socket that has nothing left. */
static void transmit(struct socket *s)
{
    if (s->unanswered_us)
        s->retransmits++;
    else if (has_output(s))
        s->unanswered_us = now_us;
    if (s->state == SOCKET_RESET || send_segment(s))
        s->unanswered_us = s->retransmits = s->probes = 0;
    else if (gives_up(s))
        fail(s, ETIMEDOUT);
    else if (!has_output(s))
        s->probes++;
    if (has_output(s))
        set_timer(s, now_us + socket_retry_us(s));
    else if (s->is_closed)
        socket_free(s);
    else
        set_timer(s, next_probe_us(s));
}

void socket_transmit(struct socket *s)
{
    const int64_t arrival_us = now_us + 100 + (int64_t)system_random(900);

    if (!has_output(s))
        set_timer(s, next_probe_us(s));
    else if (s->peer_host == s->host)
        transmit(s);
    else if (!s->unanswered_us)
        set_timer(s, MIN(s->due_us, arrival_us));
}

void socket_abort(struct socket *s, int error)
{
    if (s->peer && is_reachable(s->host, s->peer_host))
        fail(s->peer, ECONNRESET);
    fail(s, error);
}

void socket_close(struct socket *s)
{
    struct socket *listener =
        s->is_half_open && !s->options.resets_at_close ? kernel_find_listener(s) : NULL;

    if (listener)
        socket_establish(s, listener);
    while (!list_is_empty(&s->backlog)) {
        struct socket *waiting = CONTAINER(s->backlog.next, struct socket, backlog_link);

        list_remove(&waiting->backlog_link);
        socket_abort(waiting, ECONNRESET);
        socket_free(waiting);
    }
    s->is_closed = true;
    s->owes_reset = s->input.n > 0 || s->options.resets_at_close;
    s->owes_fin |= !s->is_shut && !s->owes_reset;
    if (s->state == SOCKET_CONNECTED && has_output(s) && !(s->owes_reset && s->unanswered_us))
        socket_transmit(s);
    else
        socket_free(s);
}

static void run_timers(void *arg)
{
    for (;;) {
        struct socket *first = NULL;

        for (struct list_node *n = timers.next; n != &timers; n = n->next) {
            struct socket *s = CONTAINER(n, struct socket, timer_link);

            if (!first || s->due_us < first->due_us)
                first = s;
        }
        if (first && first->due_us <= now_us)
            transmit(first);
        else
            thread_wait_at(NULL, first ? first->due_us : NEVER);
    }
}
