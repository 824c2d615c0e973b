/* The nftables backend. One netlink socket lives as long as the agent and owns `inet weft`.
 *
 * In a large mesh addresses of hosts come and go all the time. A plan that differs from the last in
 * nothing else only adds and deletes these elements.
 *
 * The guard has no owner, so other programs can change it. Its rules and policies are read back
 * after each whole plan, and compared after each later transaction.
 */
#include "cmd/agent/capture/nft.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/generation.h"
#include "cmd/agent/capture/nft_change.h"
#include "cmd/agent/capture/nft_encode.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/capture/nft_script.h"
#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/os/deputy.h"
#include "mesh/os/log.h"
#include "mesh/os/netlink.h"

#define QUOTE_BYTES 300u /* of a command, in an error */

static const uint8_t families[] = {4, 6};

static const struct {
    uint8_t family;
    enum own_table table;
} guards[] = {
    {NFPROTO_INET, OWN_GUARD},
    {NFPROTO_BRIDGE, OWN_BRIDGE_GUARD},
};

struct nft {
    int fd;
    bool has_dup; /* the kernel can do what containers need */
    bool is_limited, has_bridge_tables, has_log;
    enum capture_queue queue;
    /* The plan in force, if that is known: its script without the service addresses, and these for
     * each of `families`. */
    bool has_plan;
    uint8_t rules_digest[HASH_BYTES];
    struct nft_services sets[COUNT(families)];
    uint64_t guard_digest; /* see read_guard */
    int64_t checked_at;    /* the count of transactions when the guard last had that digest */
    bool needs_repair;
};

/* ---- transactions ---- */

static struct str script_line(struct str script, uint32_t number)
{
    struct str line = STR("the transaction");

    while (number-- > 0 && str_next(&script, '\n', &line))
        ;
    return str_sub(line, 0, QUOTE_BYTES);
}

static int explain_refusal(int error, struct str command, size_t bytes, struct err *err)
{
    bool is_owned_table = str_ends(command, STR("{ flags owner; }"));

    if (error == EPERM && is_owned_table)
        return err_set(err, ERR_CONFLICT,
                       "the nftables table " NFT_CAPTURE_TABLE " belongs to another process: "
                       "is another weft agent running on this host?");
    if (error == EMSGSIZE)
        return err_set(err, ERR_LIMIT,
                       "the capture rules do not fit into the buffer of a socket: set the sysctl "
                       "net.core.wmem_max to %zu or more, outside of any container",
                       bytes);
    errno = error;
    if ((error == EOPNOTSUPP || error == EINVAL) && is_owned_table)
        return err_errno(err, ERR_UNSUPPORTED,
                         "this kernel refuses a table with an owner (Linux 5.12 or later has it)");
    return err_errno(err, error == EOPNOTSUPP ? ERR_UNSUPPORTED : ERR_IO, "nftables refuses `%.*s`",
                     STR_ARG(command));
}

int nft_run(int fd, struct str script, enum nft_action action, struct err *err)
{
    struct buf batch;
    uint32_t line;
    int rc, error;

    buf_init(&batch, NFT_SCRIPT_BYTES);
    rc = nft_encode(script, &batch, err);
    if (action == NFT_COMMIT)
        nft_batch_end(&batch);
    if (rc == 0 && batch.failed)
        rc =
            err_set(err, ERR_LIMIT, "the capture rules are longer than %u bytes", NFT_SCRIPT_BYTES);
    error = rc == 0 ? nft_send_batch(fd, buf_str(&batch), &line) : 0;
    if (error)
        rc = explain_refusal(error, script_line(script, line), batch.n, err);
    buf_done(&batch);
    return rc;
}

static int take_flags(const struct nlattr *a, void *flags)
{
    if (nl_type(a) == NFTA_TABLE_FLAGS)
        *(uint32_t *)flags = ntohl(nl_u32(a));
    return NL_MORE;
}

/* A dormant table keeps its rules, but sees no packets. */
static bool is_guard_dormant(int fd, uint8_t family)
{
    struct nft_message request;
    const struct nlmsghdr *m;
    uint32_t flags = 0;
    struct buf answer;
    struct str rest;

    nft_message_init(&request, NFT_MSG_GETTABLE, 0, family, 0);
    nft_put_name(&request, NFTA_TABLE_NAME, STR(NFT_GUARD_NAME));
    buf_init(&answer, NFT_MESSAGE_BYTES);
    rest = nft_query(fd, &request, &answer) == 0 ? buf_str(&answer) : STR_NONE;
    while ((m = nft_next_message(&rest)))
        (void)nl_each_attribute(m, sizeof(struct nfgenmsg), take_flags, &flags);
    buf_done(&answer);
    return flags & NFT_TABLE_F_DORMANT;
}

/* The kernel refuses to wake a table and to add or delete its base chains in one transaction. */
static int wake_guard(struct nft *n, struct err *err)
{
    for (size_t i = 0; i < COUNT(guards); i++) {
        if (!is_guard_dormant(n->fd, guards[i].family))
            continue;
        n->needs_repair = true;
        if (nft_change_table(n->fd, NFT_CHANGE_ADD, guards[i].table, err))
            return -1;
    }
    return 0;
}

static int run_plan(struct nft *n, const struct capture_plan *p, enum nft_change_kind kind,
                    struct err *err)
{
    if (wake_guard(n, err))
        return -1;
    return nft_change_run(n->fd, &(struct nft_change){.kind = kind, .plan = *p}, err);
}

/* Remembers the plan. True: it differs from the last in service addresses alone, and is in force
 * now. The same plan again is a repair. */
static bool run_difference(struct nft *n, const struct capture_plan *p)
{
    struct nft_change c = {.kind = NFT_CHANGE_SERVICES};
    uint8_t digest[HASH_BYTES];
    struct err ignored; /* the whole plan follows */
    struct buf script;
    bool is_enough;

    buf_init(&script, NFT_SCRIPT_BYTES);
    nft_script_rules(p, &script);
    hash_sha256(buf_str(&script), digest);
    is_enough = n->has_plan && hash_eq(digest, n->rules_digest);
    memcpy(n->rules_digest, digest, sizeof(digest));
    buf_clear(&script);
    for (size_t i = 0; i < COUNT(families); i++) {
        c.from[i] = n->sets[i];
        n->sets[i].items = capture_services(p, families[i], &n->sets[i].count);
        c.to[i] = n->sets[i];
    }
    if (is_enough)
        nft_change_write(&c, &script);
    is_enough = script.n > 0 && nft_change_run(n->fd, &c, &ignored) == 0;
    for (size_t i = 0; i < COUNT(families); i++)
        mem_free(c.from[i].items);
    buf_done(&script);
    return is_enough;
}

static bool passes(const struct nft *n, enum nft_change_kind probe)
{
    struct err ignored; /* the kernel lacks it */

    return nft_change_run(n->fd, &(struct nft_change){.kind = probe}, &ignored) == 0;
}

/* The kernel checks a whole plan, which tests the tables, the owner flag and every expression. A
 * conflict with a running agent is reported by the first apply. */
static int probe_kernel(struct nft *n, struct err *err)
{
    static const struct capture_inbound port = {1, CAPTURE_GUARDED};
    static const struct addr service = {.family = 4, .port = 1, .ip = {240}};
    static const struct capture_dns dns = {.server = {.family = 4, .ip = {240}}, .port = 2};
    static const char bridge[CAPTURE_BRIDGE_NAME] = "docker0";
    struct capture_plan p;
    struct err why;

    capture_plan_init(&p);
    p.is_limited = n->is_limited = !passes(n, NFT_PROBE_PAYLOAD);
    p.inbound = &port;
    p.services = &service;
    p.dns = &dns;
    p.bridges = p.filtered = &bridge;
    p.filtered_count = 1;
    p.has_containers = true;
    p.inbound_count = p.service_count = p.dns_count = p.bridge_count = 1;
    n->has_dup =
        !n->is_limited && (run_plan(n, &p, NFT_PROBE_PLAN, &why) == 0 || why.code == ERR_CONFLICT);
    p.bridge_count = 0;
    p.has_containers = false;
    if (n->has_dup || run_plan(n, &p, NFT_PROBE_PLAN, &why) == 0 || why.code == ERR_CONFLICT)
        return 0;
    *err = why;
    return -1;
}

static enum capture_queue probe_queue(const struct nft *n)
{
    if (passes(n, NFT_PROBE_QUEUE))
        return CAPTURE_QUEUE_NATIVE;
    return passes(n, NFT_PROBE_XT_QUEUE) ? CAPTURE_QUEUE_COMPAT : CAPTURE_QUEUE_NONE;
}

bool nft_has_table(const char *name)
{
    struct nft_message request;
    struct buf answer;
    struct err ignored;
    int fd = nft_socket_borrow(&ignored);
    bool has;

    if (fd < 0)
        return false;
    nft_message_init(&request, NFT_MSG_GETTABLE, 0, NFPROTO_INET, 0);
    nft_put_name(&request, NFTA_TABLE_NAME, str_from(name));
    buf_init(&answer, NFT_MESSAGE_BYTES);
    has = nft_query(fd, &request, &answer) == 0;
    buf_done(&answer);
    nft_socket_return(fd);
    return has;
}

static int take_uses(const struct nlattr *a, void *uses)
{
    if (nl_type(a) == NFTA_CHAIN_USE)
        *(int64_t *)uses = ntohl(nl_u32(a));
    return NL_MORE;
}

int64_t nft_chain_uses(int fd, uint8_t family, const char *table, struct str chain)
{
    struct nft_message request;
    struct buf answer;
    int64_t uses = -1;

    nft_message_init(&request, NFT_MSG_GETCHAIN, 0, family, 0);
    nft_put_name(&request, NFTA_CHAIN_TABLE, str_from(table));
    nft_put_name(&request, NFTA_CHAIN_NAME, chain);
    buf_init(&answer, NFT_MESSAGE_BYTES);
    if (nft_query(fd, &request, &answer) == 0) {
        struct str messages = buf_str(&answer);
        const struct nlmsghdr *m = nft_next_message(&messages);

        if (m)
            (void)nl_each_attribute(m, sizeof(struct nfgenmsg), take_uses, &uses);
    }
    buf_done(&answer);
    return uses;
}

static int mix_expressions(const struct nlattr *a, void *arg)
{
    uint64_t *digest = arg;

    if (nl_type(a) == NFTA_RULE_EXPRESSIONS)
        *digest = *digest * 31 + str_hash((struct str){nl_value(a), nl_size(a)});
    return NL_MORE;
}

struct chain_policy {
    bool is_of_guard, drops;
};

static int take_policy(const struct nlattr *a, void *arg)
{
    struct chain_policy *c = arg;

    if (nl_type(a) == NFTA_CHAIN_TABLE)
        c->is_of_guard = nl_size(a) == sizeof(NFT_GUARD_NAME) &&
                         memcmp(nl_value(a), NFT_GUARD_NAME, sizeof(NFT_GUARD_NAME)) == 0;
    else if (nl_type(a) == NFTA_CHAIN_POLICY)
        c->drops = ntohl(nl_u32(a)) != NF_ACCEPT;
    return NL_MORE;
}

/* The kernel lists the chains of all tables. A listing that a transaction interrupts may lack some,
 * but another check follows that transaction. */
static unsigned count_drop_policies(int fd, uint8_t family)
{
    struct nft_message request;
    const struct nlmsghdr *m;
    unsigned count = 0;
    struct buf chains;
    struct str rest;

    nft_message_init(&request, NFT_MSG_GETCHAIN, NLM_F_DUMP, family, 0);
    buf_init(&chains, NFT_SCRIPT_BYTES);
    (void)!nft_query(fd, &request, &chains);
    rest = buf_str(&chains);
    while ((m = nft_next_message(&rest))) {
        struct chain_policy c = {0};

        (void)nl_each_attribute(m, sizeof(struct nfgenmsg), take_policy, &c);
        count += c.is_of_guard && c.drops;
    }
    buf_done(&chains);
    return count;
}

/* Returns a digest of the guard's rules and policies; 0: there are none, they cannot be read, or
 * a table is dormant. A transaction on another table interrupts the listing, which stays right. */
static uint64_t read_guard(int fd)
{
    struct nft_message request;
    const struct nlmsghdr *m;
    bool has_failed = false;
    uint64_t digest = 0;
    struct buf rules;
    struct str rest;

    buf_init(&rules, NFT_SCRIPT_BYTES);
    for (size_t i = 0; i < COUNT(guards) && !has_failed; i++) {
        int error;

        nft_message_init(&request, NFT_MSG_GETRULE, NLM_F_DUMP, guards[i].family, 0);
        nft_put_name(&request, NFTA_RULE_TABLE, STR(NFT_GUARD_NAME));
        error = nft_query(fd, &request, &rules);
        has_failed =
            rules.failed || (error && error != EINTR) || is_guard_dormant(fd, guards[i].family);
        digest += count_drop_policies(fd, guards[i].family);
    }
    rest = has_failed ? STR_NONE : buf_str(&rules);
    while ((m = nft_next_message(&rest)))
        (void)nl_each_attribute(m, sizeof(struct nfgenmsg), mix_expressions, &digest);
    buf_done(&rules);
    return has_failed ? 0 : digest;
}

static int delete_table(int fd, enum own_table table, struct err *err)
{
    return nft_change_table(fd, NFT_CHANGE_DELETE, table, err);
}

/* ---- the backend ---- */

static void nft_free(struct nft *n)
{
    if (n->fd >= 0)
        (void)close(n->fd);
    for (size_t i = 0; i < COUNT(families); i++)
        mem_free(n->sets[i].items);
    mem_free(n);
}

/* A successor may send by this socket without a deputy. The kernel then requires that its
 * creator had CAP_NET_ADMIN too. */
static int open_owner(struct err *err)
{
    const int fd = deputy_pid() ? deputy_open_socket() : nft_socket_open(err);

    if (fd < 0 && deputy_pid())
        return err_errno(err, ERR_IO, "cannot open a socket for nftables");
    return fd;
}

/* The kernel knows the table's owner by the socket. With the socket of the process before this one
 * we can change its table, and the table stays when that process is gone. */
static void *nft_open(int owner, struct buf *why, struct err *err)
{
    struct nft *n = MEM_NEW(struct nft);
    int rc;

    n->fd = open_owner(err);
    rc = n->fd < 0 ? -1 : probe_kernel(n, err);
    if (rc == 0 && owner >= 0 && dup3(owner, n->fd, O_CLOEXEC) < 0)
        rc = err_errno(err, ERR_IO, "cannot take over the nftables table " NFT_CAPTURE_TABLE);
    if (rc < 0) {
        nft_free(n);
        return NULL;
    }
    buf_adds(why, "the kernel takes a table with an owner");
    if (!n->has_dup)
        buf_printf(why, "; it %s, so containers on bridges do not reach the mesh",
                   n->is_limited ? "lets only iptables change packets in this namespace"
                                 : "cannot copy packets (nft_dup_ipv4, nft_dup_ipv6)");
    n->has_bridge_tables = passes(n, NFT_PROBE_BRIDGE);
    n->has_log = passes(n, NFT_PROBE_LOG);
    n->queue = probe_queue(n);
    if (n->queue == CAPTURE_QUEUE_NONE)
        buf_adds(why, "; it cannot queue packets (nft_queue), so calls by address to a stopped "
                      "application are reset instead of refused");
    return n;
}

static int nft_lend(void *b)
{
    struct nft *n = b;

    n->has_plan = false;
    return fcntl(n->fd, F_DUPFD_CLOEXEC, 0);
}

static bool run_whole_plan(struct nft *n, const struct capture_plan *p, struct err *err)
{
    if (run_plan(n, p, NFT_CHANGE_PLAN, err) < 0)
        return false;
    n->guard_digest = read_guard(n->fd);
    n->checked_at = -1;
    if (n->needs_repair)
        capture_note_repair(capture_nft.name);
    n->needs_repair = false;
    return true;
}

static int nft_apply(void *b, const struct capture_plan *wanted, enum capture_state *state,
                     struct err *err)
{
    struct capture_plan p = *wanted;
    struct nft *n = b;

    if (!n->has_dup)
        p.bridge_count = 0;
    p.has_containers &= n->has_dup;
    p.is_limited = n->is_limited;
    p.has_bridge_tables = n->has_bridge_tables;
    p.has_log = n->has_log;
    if (p.queue != CAPTURE_QUEUE_NONE)
        p.queue = n->queue;
    n->has_plan = run_difference(n, &p) || run_whole_plan(n, &p, err);
    if (!n->has_plan)
        return -1;
    *state = CAPTURE_IN_FORCE;
    return 0;
}

/* Only a transaction can remove a table or change it. */
static bool has_same_tables(struct nft *n)
{
    int64_t transactions = firewall_count_transactions();

    if (transactions >= 0 && transactions == n->checked_at)
        return true;
    if (!nft_has_table(NFT_CAPTURE_NAME) || n->guard_digest == 0 ||
        read_guard(n->fd) != n->guard_digest)
        return false;
    n->checked_at = transactions;
    return true;
}

static bool nft_is_whole(void *b)
{
    struct nft *n = b;
    bool is_whole = has_same_tables(n);

    if (!is_whole)
        log_warn("another program has removed or changed weft's rules in nftables: restoring them");
    n->has_plan &= is_whole;
    n->needs_repair |= !is_whole;
    return is_whole;
}

static int delete_guard(int fd, struct err *err)
{
    struct err ignored; /* the kernel may lack that family */

    (void)delete_table(fd, OWN_BRIDGE_GUARD, &ignored);
    return delete_table(fd, OWN_GUARD, err);
}

/* Closing the socket removes the redirects, too, but not before this returns if the socket has
 * copies. */
static void nft_close(void *b, bool had_applied, bool remove_guard)
{
    struct nft *n = b;
    struct err ignored; /* nothing can be done on the way out */

    if (had_applied)
        (void)delete_table(n->fd, OWN_CAPTURE, &ignored);
    if (had_applied && remove_guard)
        (void)delete_guard(n->fd, &ignored);
    nft_free(n);
}

/* An owned table exists exactly as long as its agent. */
static bool nft_is_held(void)
{
    return nft_has_table(NFT_CAPTURE_NAME);
}

/* The kernel has removed the redirects. */
static int nft_release(bool with_guard, bool *removed, struct err *err)
{
    int fd, rc;

    if (!with_guard || !nft_has_table(NFT_GUARD_NAME))
        return 0;
    fd = nft_socket_open(err);
    if (fd < 0)
        return -1;
    *removed = true;
    rc = delete_guard(fd, err);
    (void)close(fd);
    return rc;
}

static bool nft_is_limited(const void *b)
{
    const struct nft *n = b;

    return n->is_limited;
}

static const char *nft_missing_for_containers(const void *b)
{
    const struct nft *n = b;

    return n->has_dup ? NULL : "nft_dup_ipv4 and nft_dup_ipv6";
}

static const char *nft_missing_for_log(const void *b)
{
    const struct nft *n = b;

    return n->has_log ? NULL : "nft_log, nft_limit and nfnetlink_log";
}

static bool nft_has_bridge_tables(const void *b)
{
    const struct nft *n = b;

    return n->has_bridge_tables;
}

const struct capture_ops capture_nft = {
    .name = "nftables",
    .open = nft_open,
    .lend = nft_lend,
    .apply = nft_apply,
    .missing_for_containers = nft_missing_for_containers,
    .missing_for_log = nft_missing_for_log,
    .has_bridge_tables = nft_has_bridge_tables,
    .is_whole = nft_is_whole,
    .is_limited = nft_is_limited,
    .close = nft_close,
    .is_held = nft_is_held,
    .release = nft_release,
};
