/* The iptables backend, on the agent's side: makes the text of a plan and hands it to the keeper
 * (keeper.h), which does the rest. A keeper that was killed is started again with the
 * next plan. */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/keeper.h"
#include "mesh/base/mem.h"
#include "mesh/os/deputy.h"
#include "mesh/os/spawn.h"
#include "mesh/os/unix_socket.h"

#define END_MS (4 * XTABLES_RUN_MS) /* for the keeper's last order, at the worst */

struct iptables {
    struct xtables x;
    int socket; /* to the keeper; -1: none runs */
    pid_t keeper;
    uint64_t number; /* of the newest plan */
    enum capture_state state;
    bool has_tee; /* the kernel can do what containers need */
    bool has_queue, has_log, sets_tos;
};

/* ---- the keeper ---- */

static int start_keeper(struct iptables *t, struct err *err)
{
    const char *const argv[] = {KEEPER_NAME, NULL};
    struct spawn keeper = spawn_command(argv);
    int pair[2], rc;

    if (unix_pair(SOCK_SEQPACKET, pair, err))
        return err_wrap(err, "cannot make a socket for the keeper of the rules");
    keeper.keeps_capabilities = true;
    keeper.path = SPAWN_SELF;
    keeper.in = pair[1];
    keeper.keeps_signals = true;
    rc = spawn_start(&keeper, &t->keeper, err);
    (void)close(pair[1]);
    if (rc < 0) {
        (void)close(pair[0]);
        return err_wrap(err, "the keeper of the rules");
    }
    t->socket = pair[0];
    return 0;
}

static void bury_keeper(struct iptables *t)
{
    if (t->socket < 0)
        return;
    (void)shutdown(t->socket, SHUT_RDWR); /* its end is the keeper's last order */
    (void)close(t->socket);               /* nothing is under way on it */
    t->socket = -1;
    (void)waitpid(t->keeper, NULL, 0); /* it is ours, so it is there */
}

static int order(struct iptables *t, enum keeper_order what, const int *files, unsigned count,
                 struct err *err)
{
    struct keeper_request r = {.number = t->number, .order = what};
    struct str bytes = {(const char *)&r, sizeof(r)};

    if (unix_send(t->socket, bytes, files, count, MSG_DONTWAIT, err) == 0)
        return 0;
    return err_errno(err, ERR_IO, "the keeper of the iptables rules does not listen");
}

/* ---- the backend ---- */

/* Does this iptables know everything that a plan uses? */
static int try_programs(const struct xtables *x, bool with_containers, bool with_queue,
                        struct err *err)
{
    static const struct capture_inbound port = {1, CAPTURE_GUARDED};
    static const char bridge[CAPTURE_BRIDGE_NAME] = "docker0";
    struct capture_dns dns = {.port = 2};
    struct capture_plan p;

    capture_plan_init(&p);
    p.inbound = &port;
    p.dns = &dns;
    p.inbound_count = p.dns_count = 1;
    p.bridges = &bridge;
    p.bridge_count = with_containers;
    p.queue = with_queue ? CAPTURE_QUEUE_NATIVE : CAPTURE_QUEUE_NONE;
    for (unsigned f = 0; f < x->families; f++) {
        struct buf text;
        int rc;

        dns.server.family = f == XTABLES_V4 ? 4 : 6;
        buf_init(&text, XTABLES_TEXT_MAX);
        xtables_format(&p, dns.server.family, &text);
        rc = xtables_restore(x, f, buf_str(&text), true, err);
        buf_done(&text);
        if (rc < 0 && !strstr(x->version, "nf_tables"))
            return err_wrap(err, "iptables %s, which needs root, CAP_NET_RAW and /run/xtables.lock",
                            x->version);
        if (rc < 0)
            return err_wrap(err, "iptables %s", x->version);
    }
    return 0;
}

static bool try_log(const struct xtables *x)
{
    struct err ignored;

    return xtables_restore(x, XTABLES_V4,
                           STR("*filter\n:" XTABLES_PREFIX "PROBE - [0:0]\n-A " XTABLES_PREFIX
                               "PROBE -m limit --limit 1/sec -j NFLOG --nflog-group 1\nCOMMIT\n"),
                           true, &ignored) == 0;
}

/* In a user namespace the kernel refuses a rule for ids that are not mapped, and the test of
 * iptables-legacy does not show that. */
static bool has_all_user_ids(void)
{
    FILE *map = fopen("/proc/self/uid_map", "re");
    char line[64];
    bool has;

    if (!map)
        return errno == ENOENT;
    has = fgets(line, sizeof(line), map) && strstr(line, " 4294967295");
    (void)fclose(map); /* it was only read */
    return has;
}

static bool try_tos(const struct xtables *x)
{
    const struct str rules = STR("*mangle\n:" XTABLES_PREFIX "PROBE - [0:0]\n-A " XTABLES_PREFIX
                                 "PROBE -j TOS --set-tos 0x00/0xfc\nCOMMIT\n");
    struct err ignored;
    bool can = has_all_user_ids();

    for (unsigned f = 0; f < x->families && can; f++)
        can = xtables_restore(x, f, rules, true, &ignored) == 0;
    return can;
}

static void *iptables_open(int owner, struct buf *why, struct err *err)
{
    struct iptables *t = MEM_NEW(struct iptables);
    bool is_found;

    (void)owner; /* rules without one stay by themselves */
    t->socket = -1;
    is_found = xtables_find(&t->x, err) == 0;
    t->has_queue = t->has_tee = is_found && try_programs(&t->x, true, true, err) == 0;
    t->has_log = is_found && try_log(&t->x);
    t->sets_tos = is_found && try_tos(&t->x);
    if (is_found && !t->has_tee) {
        t->has_tee = try_programs(&t->x, true, false, err) == 0;
        t->has_queue = !t->has_tee && try_programs(&t->x, false, true, err) == 0;
    }
    if (is_found && (t->has_tee || try_programs(&t->x, false, false, err) == 0) && start_keeper(t, err) == 0) {
        buf_printf(why, "iptables %s%s%s", t->x.version, t->x.families == 1 ? ", this host has no IPv6" : "",
                   t->has_tee ? "" : "; it cannot copy packets (xt_TEE), so containers on bridges do not reach the mesh");
        if (!t->has_queue)
            buf_adds(why, "; it cannot queue packets (xt_NFQUEUE), so calls by address to a "
                          "stopped application are reset instead of refused");
        return t;
    }
    mem_free(t);
    return NULL;
}

static int iptables_apply(void *b, const struct capture_plan *wanted, enum capture_state *state,
                          struct err *err)
{
    struct capture_plan p = *wanted;
    struct iptables *t = b;
    int files[XTABLES_FAMILIES];
    unsigned made = 0;
    int rc = -1;

    if (t->socket < 0 && start_keeper(t, err) < 0)
        return -1;
    if (!t->has_tee)
        p.bridge_count = 0;
    if (!t->has_queue)
        p.queue = CAPTURE_QUEUE_NONE;
    if (!t->sets_tos)
        p.first_person = 0;
    p.has_log = t->has_log;
    for (; made < t->x.families; made++) {
        struct buf text;

        buf_init(&text, XTABLES_TEXT_MAX);
        xtables_format(&p, made == XTABLES_V4 ? 4 : 6, &text);
        files[made] = text.failed
                          ? err_set(err, ERR_LIMIT, "the capture rules are longer than %u bytes",
                                    XTABLES_TEXT_MAX)
                          : xtables_file(buf_str(&text), err);
        buf_done(&text);
        if (files[made] < 0)
            break;
    }
    if (made == t->x.families) {
        t->number++;
        rc = order(t, KEEPER_APPLY, files, made, err);
    }
    while (made-- > 0)
        (void)close(files[made]); /* the keeper has its own */
    if (rc == 0)
        *state = t->state = CAPTURE_UNDER_WAY;
    return rc;
}

static int iptables_fd(const void *b)
{
    return ((const struct iptables *)b)->socket;
}

static pid_t iptables_keeper(const void *b)
{
    const struct iptables *t = b;

    return t->socket >= 0 ? t->keeper : 0;
}

static enum capture_state iptables_settle(void *b, int wait_ms, struct err *err)
{
    struct iptables *t = b;
    struct keeper_answer a;

    while (t->socket >= 0) {
        struct pollfd p = {.fd = t->socket, .events = POLLIN};
        ssize_t n;

        if (poll(&p, 1, t->state == CAPTURE_UNDER_WAY ? wait_ms : 0) <= 0)
            break;
        n = recv(t->socket, &a, sizeof(a), MSG_DONTWAIT);
        if (n != sizeof(a)) {
            bury_keeper(t);
            t->state = CAPTURE_REFUSED;
            err_set(err, ERR_IO, "the keeper of the iptables rules has ended");
        } else if (a.is_repair) {
            capture_note_repair(capture_iptables.name);
        } else if (a.number == t->number) {
            t->state = a.code ? CAPTURE_REFUSED : CAPTURE_IN_FORCE;
            if (a.code)
                err_set(err, a.code, "%s", a.text);
        }
    }
    return t->state;
}

static bool iptables_is_whole(void *b)
{
    struct iptables *t = b;
    struct err ignored;

    /* While a plan is under way the keeper looks anyway; a failure shows with settle. */
    if (t->state == CAPTURE_IN_FORCE && t->socket >= 0)
        (void)order(t, KEEPER_LOOK, NULL, 0, &ignored);
    return t->socket >= 0;
}

static void iptables_close(void *b, bool had_applied, bool remove_guard)
{
    struct iptables *t = b;
    struct err err;

    if (t->socket >= 0 && had_applied) {
        t->number++;
        t->state = CAPTURE_UNDER_WAY;
        /* If this fails, the end of the socket still removes the redirects. */
        if (order(t, remove_guard ? KEEPER_REMOVE : KEEPER_RELEASE, NULL, 0, &err) == 0)
            (void)iptables_settle(t, END_MS, &err);
    }
    bury_keeper(t);
    mem_free(t);
}

/* The next agent has a keeper of its own, for which ours makes room. Should that agent fail, our next plan starts one again. */
static int iptables_lend(void *b)
{
    struct iptables *t = b;
    struct err ignored;

    if (t->socket < 0)
        return -1;
    t->number++;
    t->state = CAPTURE_UNDER_WAY;
    if (order(t, KEEPER_YIELD, NULL, 0, &ignored) == 0)
        (void)iptables_settle(t, END_MS, &ignored);
    bury_keeper(t);
    return -1;
}

static int iptables_release(bool with_guard, bool *removed, struct err *err)
{
    struct xtables x;
    struct err missing;

    if (deputy_pid()) { /* the agent removes only what one before it has left, with its guard */
        const int rc = deputy_call(DEPUTY_RELEASE, -1, 0, STR_NONE, NULL);

        *removed |= rc > 0;
        return rc < 0 ? err_errno(err, ERR_IO, "cannot remove the rules of iptables") : 0;
    }
    if (xtables_find(&x, &missing) < 0) /* then nothing of ours can be there */
        return 0;
    return keeper_release(&x, with_guard, removed, err);
}

static const char *iptables_missing_for_containers(const void *b)
{
    const struct iptables *t = b;

    return t->has_tee ? NULL : "xt_TEE";
}

static const char *iptables_missing_for_log(const void *b)
{
    const struct iptables *t = b;

    return t->has_log ? NULL : "xt_NFLOG, xt_limit and nfnetlink_log";
}

static bool iptables_sets_tos(const void *b)
{
    return ((const struct iptables *)b)->sets_tos;
}

static bool iptables_has_bridge_tables(const void *b)
{
    (void)b;
    return false;
}

const struct capture_ops capture_iptables = {
    .name = "iptables",
    .open = iptables_open,
    .lend = iptables_lend,
    .apply = iptables_apply,
    .missing_for_containers = iptables_missing_for_containers,
    .missing_for_log = iptables_missing_for_log,
    .has_bridge_tables = iptables_has_bridge_tables,
    .sets_tos = iptables_sets_tos,
    .fd = iptables_fd,
    .keeper = iptables_keeper,
    .settle = iptables_settle,
    .is_whole = iptables_is_whole,
    .close = iptables_close,
    .is_held = keeper_is_held,
    .release = iptables_release,
};
