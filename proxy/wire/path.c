#include "proxy/wire/path.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include "mesh/os/tcp_info.h"
#include "proxy/wire/io.h"

#define DELAYED_ACK_MS 45 /* Linux waits 40 ms on a short path */
#define RTT_MAX_US     (PATH_SHORT_US + DELAYED_ACK_MS * 1000)
/* A path is lossy at the third loss within about so many packets. Fewer are tolerated, because a
 * busy host also reorders a packet now and then, or probes for one that was not lost. */
#define PACKETS_PER_LOSS 5000u
#define LOSSES_TOLERATED 2u
#define QUEUED_SAMPLES   3u /* in a row */
#define UNSENT_BYTES     (32 << 10)

struct path_sample path_read(const struct io *io)
{
    struct tcp_info i;

    if (!tcp_read_info(io->watch.fd, &i))
        return (struct path_sample){0};
    return (struct path_sample){
        .least_rtt_us = MIN(i.tcpi_min_rtt, i.tcpi_rtt),
        .rtt_us = i.tcpi_rtt,
        .packets = i.tcpi_data_segs_in + i.tcpi_data_segs_out,
        .losses = i.tcpi_total_retrans - MIN(i.tcpi_dsack_dups, i.tcpi_total_retrans) +
                  i.tcpi_rcv_ooopack,
        .has_unsent = i.tcpi_notsent_bytes > 0,
        .has_unacknowledged = i.tcpi_unacked > 0,
        .timeouts = i.tcpi_retransmits,
        .silent_ms = MIN(i.tcpi_last_ack_recv, i.tcpi_last_data_recv),
    };
}

/* The losses of one sample count once: all packets behind a lost one arrive out of order. */
enum path_verdict path_judge(struct path_history *h, const struct path_sample *s)
{
    bool has_lost = s->losses > h->losses;

    h->loss_debt -= MIN(h->loss_debt, s->packets - h->packets);
    if (has_lost)
        h->loss_debt = MIN(h->loss_debt, LOSSES_TOLERATED * PACKETS_PER_LOSS) + PACKETS_PER_LOSS;
    h->packets = s->packets;
    h->losses = s->losses;
    h->queued_samples = s->has_unsent ? h->queued_samples + 1 : 0;

    if (s->least_rtt_us > PATH_SHORT_US || s->rtt_us > RTT_MAX_US)
        return PATH_LONG;
    if (s->timeouts > 0 || (has_lost && h->loss_debt > LOSSES_TOLERATED * PACKETS_PER_LOSS))
        return PATH_LOSSY;
    return h->queued_samples >= QUEUED_SAMPLES ? PATH_QUEUED : PATH_CLEAN;
}

const char *path_verdict_text(enum path_verdict v)
{
    static const char *const texts[] = {
        [PATH_CLEAN] = "the path is short and clean",
        [PATH_LONG] = "the round trip is long",
        [PATH_LOSSY] = "packets are lost",
        [PATH_QUEUED] = "data is queued",
    };

    return texts[v];
}

int64_t path_overdue_ms(uint32_t rtt_us)
{
    return rtt_us / 1000 + DELAYED_ACK_MS;
}

void path_limit_unsent(const struct io *io)
{
    int bytes = UNSENT_BYTES;

    if (io->watch.fd < 0 || io->keeps_little)
        return;
    /* A Unix socket has no such option. */
    (void)setsockopt(io->watch.fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &bytes, sizeof(bytes));
}
