/* What an agent can send to its deputy. The first byte chooses how the rest is read:
 *
 *     0   as a netlink message, a socket option and a change of nftables
 *     1   as the bits to flip in a valid change
 *     2   as packets of a connection, each after a byte with its length
 *
 * A change that is accepted must become commands for weft's own tables alone.
 */
#include "test/fuzz/fuzz.h"

#include <linux/netlink.h>
#include <unistd.h>

#include "cmd/agent/capture/deputy_check.h"
#include "cmd/agent/capture/nft_encode.h"
#include "mesh/base/mem.h"
#include "mesh/os/unix_socket.h"
#include "test/unit/fixtures/full_change.h"

#define BYTES (1u << 22)

static struct capture_plan own;

static void check_change(struct str bytes)
{
    struct nft_whole_change w;
    struct buf script, batch;
    struct err ignored;

    if (!nft_change_decode(bytes, &own, &w))
        return;
    buf_init(&script, BYTES);
    buf_init(&batch, BYTES);
    nft_change_write(&w.change, &script);
    for (struct str rest = buf_str(&script); rest.n > 0 && !script.failed;) {
        struct str line = fuzz_until(&rest, '\n'), table = STR_NONE;

        for (int word = 0; word < 4; word++)
            table = fuzz_until(&line, ' ');
        CHECK(str_eq(table, STR("weft")) || str_starts(table, STR("weft-")));
    }
    (void)!nft_encode(buf_str(&script), &batch, &ignored);
    buf_done(&script);
    buf_done(&batch);
}

/* The copy is aligned, as the deputy's is, and has no room after its end. */
static void check_bodies(struct str input)
{
    static const int protocols[] = {NETLINK_ROUTE, NETLINK_NETFILTER, NETLINK_SOCK_DIAG};
    void *copy = memcpy(mem_zalloc(input.n), input.p, input.n);
    const struct str body = {copy, input.n};

    for (size_t i = 0; i < COUNT(protocols); i++)
        (void)deputy_may_send(protocols[i], body, &own);
    if (body.n == sizeof(struct deputy_option))
        (void)deputy_may_read(copy);
    check_change(body);
    mem_free(copy);
}

static void check_flipped(struct str input)
{
    const struct nft_change valid = full_change(NFT_CHANGE_PLAN);
    struct buf bytes;

    buf_init(&bytes, BYTES);
    nft_change_encode(&valid, &bytes);
    for (size_t i = 0; i < MIN(input.n, bytes.n); i++)
        bytes.p[i] ^= input.p[i];
    check_bodies(buf_str(&bytes));
    buf_done(&bytes);
}

static void check_packets(struct str input)
{
    struct deputy_head head;
    struct err ignored;
    struct buf body;
    int pair[2];

    CHECK_INT(unix_pair(SOCK_SEQPACKET | SOCK_NONBLOCK, pair, &ignored), 0);
    while (input.n > 0) {
        const size_t size = fuzz_number(&input, 1);

        if (unix_send(pair[0], fuzz_bytes(&input, size), NULL, 0, 0, &ignored))
            break;
    }
    buf_init(&body, DEPUTY_BODY_BYTES);
    for (; deputy_read(pair[1], 1, &head, &body, NULL) == 0; buf_clear(&body))
        CHECK_INT(body.n, head.size);
    buf_done(&body);
    close(pair[0]);
    close(pair[1]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static void (*const checks[])(struct str) = {check_bodies, check_flipped, check_packets};
    struct str input = {(const char *)data, size};
    const size_t chosen = fuzz_number(&input, 1) % COUNT(checks);

    capture_plan_init(&own);
    if (input.n > 0)
        checks[chosen](input);
    return 0;
}
