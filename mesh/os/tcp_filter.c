#include "mesh/os/tcp_filter.h"

#include <errno.h>
#include <linux/filter.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "mesh/os/deputy.h"

/* The filter of a TCP socket sees a segment from its TCP header on. */
#define HEADER_LENGTH_AT 12 /* the upper four bits, in words */
#define FLAGS_AT         13

int tcp_filter_attach(int fd, enum tcp_filter dropped)
{
    const bool drops_all = dropped == TCP_FILTER_ALL;
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_B | BPF_ABS, FLAGS_AT),
        BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, drops_all ? TH_RST : TH_RST | TH_FIN, 7, 0),
        BPF_STMT(BPF_JMP | BPF_JA, drops_all ? 7 : 0),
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

    if (setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof(program)) == 0)
        return 0;
    if (errno != EPERM || !deputy_pid())
        return -1;
    return deputy_call(DEPUTY_FILTER, fd, (int)dropped, STR_NONE, NULL);
}

int tcp_filter_detach(int fd)
{
    int unused = 0;

    return setsockopt(fd, SOL_SOCKET, SO_DETACH_FILTER, &unused, sizeof(unused));
}
