#include "proxy/wire/mute.h"

#include <errno.h>
#include <linux/filter.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

/* The filter of a TCP socket sees a segment from its TCP header on. */
#define HEADER_LENGTH_AT 12 /* the upper four bits, in words */
#define FLAGS_AT         13

static int attach_filter(int fd, enum mute_level level)
{
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_B | BPF_ABS, FLAGS_AT),
        BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, level == MUTE_ALL ? TH_RST : TH_RST | TH_FIN, 7, 0),
        BPF_STMT(BPF_JMP | BPF_JA, level == MUTE_ALL ? 7 : 0),
        BPF_STMT(BPF_LD | BPF_B | BPF_ABS, HEADER_LENGTH_AT),
        BPF_STMT(BPF_ALU | BPF_RSH | BPF_K, 4),
        BPF_STMT(BPF_ALU | BPF_MUL | BPF_K, 4),
        BPF_STMT(BPF_MISC | BPF_TAX, 0),
        BPF_STMT(BPF_LD | BPF_W | BPF_LEN, 0),
        BPF_JUMP(BPF_JMP | BPF_JGT | BPF_X, 0, 0, 1), /* longer than its header? */
        BPF_STMT(BPF_RET | BPF_K, UINT32_MAX),        /* pass */
        BPF_STMT(BPF_RET | BPF_K, 0),                 /* drop */
    };
    const struct sock_fprog program = {.len = COUNT(code), .filter = code};

    return setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof(program));
}

static int detach_filter(int fd)
{
    int unused = 0;

    return setsockopt(fd, SOL_SOCKET, SO_DETACH_FILTER, &unused, sizeof(unused));
}

/* Turn the socket's own keep-alive probes on or off. Returns whether they were on. */
static bool switch_probes(int fd, bool is_on)
{
    int was_on = 0, value = is_on;
    socklen_t bytes = sizeof(was_on);

    if (getsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &was_on, &bytes) == 0 && was_on != value)
        (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &value, sizeof(value));
    return was_on;
}

/* A muted socket does not probe, because it would drop the answers and end the connection. */
int io_mute(struct io *io, enum mute_level level)
{
    int fd = io->watch.fd;

    if (fd < 0 || level == io->mute)
        return 0;
    if (level == MUTE_NONE ? detach_filter(fd) : attach_filter(fd, level))
        return errno;
    if (io->mute == MUTE_NONE)
        io->was_probing = switch_probes(fd, false);
    else if (level == MUTE_NONE)
        (void)switch_probes(fd, io->was_probing);
    io->mute = (uint8_t)level;
    return 0;
}
