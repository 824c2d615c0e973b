/* An emulated link between two tap devices, for kernels without netem. harness/link.py runs it.
 *
 *     link HOST_TAP NETWORK_TAP SEED
 *
 * Flow:      each line "NAME VALUE ..." on the standard input changes settings, and is answered
 *            with "ok". The program ends with its input.
 * Limits:    packets are never reordered. ARP and ICMPv6 are never lost, as if the fault were some
 *            hops away. The firewall sees only TCP over IPv4 without IP options.
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { HOST, NETWORK, SIDES };

/* Offsets in an Ethernet frame. */
enum { ETHER_TYPE = 12, IP = 14, IP6_NEXT = 20, IP_PROTOCOL = 23, IP_SOURCE = 26, TCP = 34 };
enum { TCP_FLAGS = TCP + 13, TCP_END = TCP + 20 };
enum { TYPE_IP = 0x0800, TYPE_ARP = 0x0806, TYPE_IP6 = 0x86dd };
enum { PROTOCOL_TCP = 6, PROTOCOL_ICMP6 = 58 };
enum { FLAG_SYN = 2, FLAG_RST = 4 };

#define SERVER_PORT 15012 /* the firewall leaves an agent's session with its server alone */
#define PORTS       65536
#define FRAME_MAX   65536
#define READ_BATCH  256
#define WAIT_MIN_S  5e-5
#define WAIT_MAX_S  0.5
#define COMMAND_MAX 1024
#define SEPARATORS  " \n"

struct packet {
    struct packet *next;
    double due_s;
    size_t size;
    uint8_t bytes[];
};

/* A device, and the packets that are on their way from it. */
struct side {
    int fd;
    struct packet *first, *last;
    double busy_until_s; /* with a rate: when the queue is empty */
    double is_down;
};

struct link {
    struct side sides[SIDES];
    double rtt_ms, jitter_ms, loss_percent, mbit, queue_ms, mtu;
    double flow_idle_s, rejects, forgets;
    double flow_seen_s[PORTS]; /* by the host's port; 0: unknown */
};

static void die(const char *what)
{
    perror(what);
    exit(1);
}

static double now_s(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static unsigned get16(const uint8_t *p)
{
    return (unsigned)p[0] << 8 | p[1];
}

static void put16(uint8_t *p, unsigned value)
{
    p[0] = (uint8_t)(value >> 8);
    p[1] = (uint8_t)value;
}

static int tap_open(const char *name)
{
    struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI};
    int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);

    snprintf(request.ifr_name, sizeof(request.ifr_name), "%s", name);
    if (fd < 0 || ioctl(fd, TUNSETIFF, &request) < 0)
        die(name);
    return fd;
}

/* A frame that the device does not take is lost, as on a wire. */
static void tap_write(const struct side *to, const uint8_t *frame, size_t size)
{
    ssize_t written = write(to->fd, frame, size);

    (void)written;
}

/* ---- the firewall ---- */

static unsigned checksum(const uint8_t *p, size_t size, unsigned sum)
{
    for (size_t i = 0; i < size; i += 2)
        sum += get16(p + i);
    while (sum >> 16)
        sum = (sum & 0xffff) + (sum >> 16);
    return ~sum;
}

/* Copy two adjacent fields of `size` bytes in reverse order. */
static void swap_fields(uint8_t *to, const uint8_t *from, size_t offset, size_t size)
{
    memcpy(to + offset, from + offset + size, size);
    memcpy(to + offset + size, from + offset, size);
}

static void send_reset(const struct side *to, const uint8_t *cause)
{
    uint8_t reset[TCP_END] = {[IP] = 0x45, [IP + 8] = 64, [IP_PROTOCOL] = PROTOCOL_TCP};

    swap_fields(reset, cause, 0, 6);
    swap_fields(reset, cause, IP_SOURCE, 4);
    swap_fields(reset, cause, TCP, 2);
    put16(reset + ETHER_TYPE, TYPE_IP);
    put16(reset + IP + 2, TCP_END - IP);
    put16(reset + IP + 10, checksum(reset + IP, TCP - IP, 0));
    memcpy(reset + TCP + 4, cause + TCP + 8, 4); /* the sequence number that it acknowledged */
    reset[TCP + 12] = 0x50;
    reset[TCP_FLAGS] = FLAG_RST;
    put16(reset + TCP + 16,
          checksum(reset + IP_SOURCE, TCP_END - IP_SOURCE, PROTOCOL_TCP + TCP_END - TCP));
    tap_write(to, reset, sizeof(reset));
}

static bool firewall_passes(struct link *l, int from, const uint8_t *frame, size_t size, double now)
{
    const uint8_t *source = frame + TCP, *destination = frame + TCP + 2;
    double *seen;

    if (size < TCP_END || get16(frame + ETHER_TYPE) != TYPE_IP ||
        frame[IP_PROTOCOL] != PROTOCOL_TCP ||
        get16(from == HOST ? destination : source) == SERVER_PORT)
        return true;
    seen = &l->flow_seen_s[get16(from == HOST ? source : destination)];
    if ((frame[TCP_FLAGS] & FLAG_SYN) ||
        (*seen > 0 && (l->flow_idle_s == 0 || now - *seen <= l->flow_idle_s))) {
        *seen = now;
        return true;
    }
    if (l->rejects > 0 && !(frame[TCP_FLAGS] & FLAG_RST))
        send_reset(&l->sides[from], frame);
    return false;
}

/* ---- the wire ---- */

static bool is_dropped(struct link *l, int from, const uint8_t *frame, size_t size, double now)
{
    unsigned type = get16(frame + ETHER_TYPE);

    if (type == TYPE_ARP || (type == TYPE_IP6 && frame[IP6_NEXT] == PROTOCOL_ICMP6))
        return false;
    return l->sides[from].is_down > 0 || (l->mtu > 0 && (double)(size - IP) > l->mtu) ||
           !firewall_passes(l, from, frame, size, now) || drand48() * 100 < l->loss_percent;
}

static void enqueue(struct link *l, int from, const uint8_t *frame, size_t size)
{
    struct side *s = &l->sides[from];
    double now = now_s(), due = now;
    struct packet *p;

    if (is_dropped(l, from, frame, size, now))
        return;
    if (l->mbit > 0) {
        if (s->busy_until_s - now > l->queue_ms / 1e3)
            return;
        due = (s->busy_until_s > now ? s->busy_until_s : now) + (double)size * 8 / (l->mbit * 1e6);
        s->busy_until_s = due;
    }
    due += (l->rtt_ms / 2 + l->jitter_ms * (drand48() - 0.5)) / 1e3;
    p = malloc(sizeof(*p) + size);
    if (!p)
        die("malloc");
    *p = (struct packet){.due_s = due, .size = size};
    memcpy(p->bytes, frame, size);
    *(s->first ? &s->last->next : &s->first) = p;
    s->last = p;
}

static void receive(struct link *l, int from)
{
    static uint8_t frame[FRAME_MAX];

    for (int i = 0; i < READ_BATCH; i++) {
        ssize_t size = read(l->sides[from].fd, frame, sizeof(frame));

        if (size <= IP6_NEXT)
            return;
        enqueue(l, from, frame, (size_t)size);
    }
}

/* Deliver the packets that are due. Returns the seconds until the next one. */
static double deliver(struct link *l)
{
    double now = now_s(), wait = WAIT_MAX_S;

    for (int from = 0; from < SIDES; from++) {
        struct side *s = &l->sides[from];

        while (s->first && s->first->due_s <= now) {
            struct packet *p = s->first;

            s->first = p->next;
            tap_write(&l->sides[!from], p->bytes, p->size);
            free(p);
        }
        if (s->first && s->first->due_s - now < wait)
            wait = s->first->due_s - now;
    }
    return wait < WAIT_MIN_S ? WAIT_MIN_S : wait;
}

/* ---- commands ---- */

static double *find_setting(struct link *l, const char *name)
{
    const struct {
        const char *name;
        double *value;
    } settings[] = {
        {"rtt_ms", &l->rtt_ms},
        {"jitter_ms", &l->jitter_ms},
        {"loss_percent", &l->loss_percent},
        {"mbit", &l->mbit},
        {"queue_ms", &l->queue_ms},
        {"mtu", &l->mtu},
        {"down_from_host", &l->sides[HOST].is_down},
        {"down_to_host", &l->sides[NETWORK].is_down},
        {"flow_idle_s", &l->flow_idle_s},
        {"rejects", &l->rejects},
        {"forget", &l->forgets},
    };

    for (size_t i = 0; i < sizeof(settings) / sizeof(*settings); i++) {
        if (strcmp(name, settings[i].name) == 0)
            return settings[i].value;
    }
    return NULL;
}

static const char *apply(struct link *l, char *line)
{
    char *rest;

    for (char *name = strtok_r(line, SEPARATORS, &rest); name;
         name = strtok_r(NULL, SEPARATORS, &rest)) {
        double *setting = find_setting(l, name);
        const char *value = strtok_r(NULL, SEPARATORS, &rest);

        if (!setting || !value)
            return "unknown setting";
        *setting = strtod(value, NULL);
    }
    if (l->forgets > 0)
        memset(l->flow_seen_s, 0, sizeof(l->flow_seen_s));
    l->forgets = 0;
    return "ok";
}

static void answer(const char *text)
{
    if (puts(text) < 0 || fflush(stdout) != 0)
        die("stdout");
}

int main(int argc, char **argv)
{
    static struct link l = {.queue_ms = 50};
    char line[COMMAND_MAX];

    if (argc != 4) {
        fputs("usage: link HOST_TAP NETWORK_TAP SEED\n", stderr);
        return 2;
    }
    srand48(strtol(argv[3], NULL, 10));
    prctl(PR_SET_TIMERSLACK, 1000); /* nanoseconds; the default is half of the shortest delay */
    l.sides[HOST].fd = tap_open(argv[1]);
    l.sides[NETWORK].fd = tap_open(argv[2]);
    for (;;) {
        struct pollfd ready[] = {
            {l.sides[HOST].fd, POLLIN, 0},
            {l.sides[NETWORK].fd, POLLIN, 0},
            {STDIN_FILENO, POLLIN, 0},
        };
        struct timespec wait = {.tv_nsec = (long)(deliver(&l) * 1e9)};

        if (ppoll(ready, SIDES + 1, &wait, NULL) < 0)
            continue;
        for (int from = 0; from < SIDES; from++) {
            if (ready[from].revents)
                receive(&l, from);
        }
        if (!ready[SIDES].revents)
            continue;
        if (!fgets(line, sizeof(line), stdin))
            return 0;
        answer(apply(&l, line));
    }
}
