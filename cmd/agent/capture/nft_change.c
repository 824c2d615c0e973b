#include "cmd/agent/capture/nft_change.h"

#include <string.h>

#include "cmd/agent/capture/nft.h"
#include "cmd/agent/capture/nft_change_wire.h"
#include "mesh/os/deputy.h"

#define TRACE          "inet " NFT_TRACE_NAME
#define UNTRACKED_NAME "weft-untracked"
#define UNTRACKED      "inet " UNTRACKED_NAME
#define OUTPUT         UNTRACKED " output"
#define PREROUTING     UNTRACKED " prerouting"
/* The table has a name of its own, because that of a running agent cannot be checked. */
#define PROBE "add table inet weft-probe\nadd chain inet weft-probe c\nadd rule inet weft-probe c "

/* clang-format off */
static const char *const names[] = {
    NFT_CAPTURE_NAME, NFT_GUARD_NAME, NFT_GUARD_NAME, UNTRACKED_NAME,
    "weft-backstop-0", "weft-backstop-1", "weft-backstop-2", "weft-backstop-3",
    "weft-backstop-0-end", "weft-backstop-1-end", "weft-backstop-2-end", "weft-backstop-3-end",
};

static const char *const probes[] = {
    [NFT_PROBE_PAYLOAD]  = PROBE "tcp dport set 1",
    [NFT_PROBE_QUEUE]    = PROBE "queue num 1 bypass",
    [NFT_PROBE_XT_QUEUE] = PROBE "xt-queue num 1 bypass",
    [NFT_PROBE_LOG]      = PROBE "limit rate 1/second burst 1 packets log group 1",
    [NFT_PROBE_BRIDGE]   = "add table bridge weft-probe\nadd chain bridge weft-probe c "
                           "{ type filter hook forward priority 0; policy accept; }",
};
/* clang-format on */

_Static_assert(COUNT(names) == OWN_TABLES, "each table has a name");

const char *own_table_name(unsigned table)
{
    assert(table < OWN_TABLES);
    return names[table];
}

/* ---- scripts ---- */

static void write_trace(const struct nft_change *c, struct buf *out)
{
    static const char *const hooks[] = {"output", "prerouting"};

    buf_adds(out, "add table " TRACE " { flags owner; }\n");
    for (size_t h = 0; h < COUNT(hooks); h++) {
        buf_printf(
            out, "add chain " TRACE " %s { type filter hook %s priority -1000; policy accept; }\n",
            hooks[h], hooks[h]);
        for (size_t i = 0; i < c->traced_count; i++)
            buf_printf(out, "add rule " TRACE " %s th sport %u th dport %u meta nftrace set 1\n",
                       hooks[h], c->traced[i].source, c->traced[i].destination);
    }
}

static void write_ports(const char *before, const uint16_t *ports, size_t count, struct buf *out)
{
    buf_printf(out, "%s {", before);
    for (size_t i = 0; i < count; i++)
        buf_printf(out, "%s %u", i > 0 ? "," : "", ports[i]);
    buf_adds(out, " }");
}

/* Captured connections pass lo with other addresses than those of loopback. */
static void write_untracked(const struct nft_change *c, struct buf *out)
{
    static const char *const tcp[][2] = {
        {PREROUTING " iifname != \"lo\" tcp dport", " fib daddr type local"},
        {OUTPUT " oifname != \"lo\" tcp sport", " fib saddr type local"},
        {OUTPUT " ip daddr 127.0.0.0/8 ip saddr 127.0.0.0/8 tcp dport", ""},
        {OUTPUT " ip daddr 127.0.0.0/8 ip saddr 127.0.0.0/8 tcp sport", ""},
        {OUTPUT " ip6 daddr ::1 ip6 saddr ::1 tcp dport", ""},
        {OUTPUT " ip6 daddr ::1 ip6 saddr ::1 tcp sport", ""},
    };
    static const char *const udp[] = {OUTPUT, PREROUTING};

    buf_adds(out, "add table " UNTRACKED " { flags owner; }\n"
                  "add chain " OUTPUT " { type filter hook output priority -299; policy accept; }\n"
                  "add chain " PREROUTING
                  " { type filter hook prerouting priority -299; policy accept; }\n"
                  "flush chain " OUTPUT "\nflush chain " PREROUTING "\n");
    for (size_t i = 0; i < COUNT(tcp) && c->untracked_tcp_count > 0; i++) {
        buf_adds(out, "add rule ");
        write_ports(tcp[i][0], c->untracked_tcp, c->untracked_tcp_count, out);
        buf_printf(out, "%s notrack\n", tcp[i][1]);
    }
    for (size_t i = 0; i < COUNT(udp) && c->tracked_udp_count > 0; i++) {
        buf_printf(out, "add rule %s", udp[i]);
        write_ports(" udp dport !=", c->tracked_udp, c->tracked_udp_count, out);
        write_ports(" th sport !=", c->tracked_udp, c->tracked_udp_count, out);
        buf_adds(out, " notrack\n");
    }
}

static void write_table(const struct nft_change *c, struct buf *out)
{
    buf_printf(out, "%s table %s %s%s", c->kind == NFT_CHANGE_DELETE ? "delete" : "add",
               c->table == OWN_BRIDGE_GUARD ? "bridge" : "inet", own_table_name(c->table),
               c->kind == NFT_CHANGE_ADD_OWNED ? " { flags owner; }" : "");
}

void nft_change_write(const struct nft_change *c, struct buf *out)
{
    switch (c->kind) {
    case NFT_CHANGE_PLAN:
    case NFT_PROBE_PLAN:
        nft_script_plan(&c->plan, out);
        break;
    case NFT_CHANGE_SERVICES:
        for (size_t i = 0; i < COUNT(c->to); i++)
            nft_script_services(&c->from[i], &c->to[i], out);
        break;
    case NFT_CHANGE_BACKSTOP:
        nft_script_backstop(&c->plan, own_table_name(c->table), out);
        break;
    case NFT_CHANGE_TRACE:
        write_trace(c, out);
        break;
    case NFT_CHANGE_UNTRACKED:
        write_untracked(c, out);
        break;
    case NFT_CHANGE_ADD:
    case NFT_CHANGE_ADD_OWNED:
    case NFT_CHANGE_DELETE:
        write_table(c, out);
        break;
    case NFT_PROBE_PAYLOAD:
    case NFT_PROBE_QUEUE:
    case NFT_PROBE_XT_QUEUE:
    case NFT_PROBE_LOG:
    case NFT_PROBE_BRIDGE:
        buf_adds(out, probes[c->kind]);
        break;
    case NFT_CHANGE_KINDS:
        break;
    }
}

/* ---- running them ---- */

static int order_change(int fd, struct str change, struct err *err)
{
    struct buf reply;
    int rc;

    buf_init(&reply, sizeof(*err));
    rc = deputy_call(DEPUTY_CHANGE, fd, 0, change, &reply);
    if (rc < 0 && reply.n == sizeof(*err))
        memcpy(err, reply.p, sizeof(*err));
    else if (rc < 0)
        (void)err_errno(err, ERR_IO, DEPUTY_NAME " does not change the rules");
    buf_done(&reply);
    return rc;
}

int nft_change_run(int fd, const struct nft_change *c, struct err *err)
{
    struct buf bytes;
    int rc;

    buf_init(&bytes, NFT_SCRIPT_BYTES);
    if (deputy_pid())
        nft_change_encode(c, &bytes);
    else
        nft_change_write(c, &bytes);
    if (bytes.failed)
        rc =
            err_set(err, ERR_LIMIT, "the capture rules are longer than %u bytes", NFT_SCRIPT_BYTES);
    else if (deputy_pid())
        rc = order_change(fd, buf_str(&bytes), err);
    else
        rc = nft_run(fd, buf_str(&bytes), c->kind >= NFT_PROBE_PLAN ? NFT_CHECK : NFT_COMMIT, err);
    buf_done(&bytes);
    return rc;
}

int nft_change_table(int fd, enum nft_change_kind kind, unsigned table, struct err *err)
{
    return nft_change_run(fd, &(struct nft_change){.kind = kind, .table = table}, err);
}
