/* See keeper.h. Everything here may block: it is the keeper's whole business. */
#include "cmd/agent/capture/keeper.h"

#include <errno.h>
#include <linux/capability.h>
#include <linux/netfilter.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "cmd/agent/capture/generation.h"
#include "cmd/agent/capture/legacy_tables.h"
#include "cmd/agent/capture/nft.h"
#include "cmd/agent/capture/nft_message.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/unix_socket.h"

#define LOCK_NAME      "weft-capture"
#define SIGN_NAME      "weft-capture-sign"
/* Limit (Capture): Wait of a starting agent for the rules of a dead one to be removed, which takes
 * milliseconds.
 * If exceeded: It does not start, because another agent is capturing traffic. */
#define KEEPER_LOCK_MS 2000
#define LOCK_PAUSE_MS  5
#define LOCK_QUEUE     1024 /* who waits for a clean-up asks KEEPER_LOCK_MS / LOCK_PAUSE_MS times */
#define STATUS_MAX     65536
#define CLEAN_TRIES    240 /* a minute of them; then the unit or the next agent has to do it */
#define CLEAN_PAUSE_MS 250
#define LOOK_SHARE     100 /* looking takes a hundredth of the time; */
#define SLOW_SHARE     20  /* a twentieth at most where that would come too seldom, on a busy machine; */
#define REPAIR_SHARE   10  /* a tenth after a repair: who removes rules may not be through yet */
/* Limit (Capture): Time between checks of the iptables rules. It is longer on a host with so many
 * rules that checks would take over 5% of the time.
 * If exceeded: Missing rules are restored later. */
#define LOOK_PAUSE_MS  5000
#define LOOK_LATEST_MS 30000

struct keeper {
    struct xtables x;
    int lock, sign; /* -1: not held */
    bool is_lock_foreign; /* a process that is no keeper holds the name */
    bool has_applied;
    struct buf plan[XTABLES_FAMILIES]; /* in force */
    uint64_t digest[XTABLES_FAMILIES]; /* of its rules, which iptables-save spells in its own way */
    bool was_edited; /* the last look found more than a jump out of place, which is routine */
    int64_t next_look_ms;
    struct generation_watch firewall;
    int runs;      /* inotify, for the lock of legacy iptables; -1: none */
    bool is_whole; /* the last look has found all rules, and nothing has changed since */
};

static int64_t now_ms(void)
{
    struct timespec t;

    (void)clock_gettime(CLOCK_MONOTONIC, &t); /* cannot fail */
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

/* ---- the lock ---- */

/* Who may change iptables anyway need not be kept from holding the lock; who may not is no keeper.
 */
static bool may_be_keeper(const struct ucred *who)
{
    char path[64];
    struct buf status;
    struct str text, line;
    uint64_t effective = 0;
    struct err err;

    if (who->uid == 0 || who->uid == geteuid())
        return true;
    (void)snprintf(path, sizeof(path), "/proc/%d/status", who->pid);
    buf_init(&status, STATUS_MAX);
    text = file_read(path, &status, &err) == 0 ? buf_str(&status) : STR_NONE;
    while (str_next(&text, '\n', &line)) {
        if (str_starts(line, STR("CapEff:")) &&
            !str_hex(str_trim(str_sub(line, 7, line.n)), UINT64_MAX, &effective))
            effective = 0;
    }
    buf_done(&status);
    return effective & BIT(CAP_NET_ADMIN);
}

/* Is there a holder that is one of ours? *pid says who. */
static bool meet_holder(pid_t *pid)
{
    struct err err;
    /* This fails if the queue is full, which a keeper's never is. */
    int fd = unix_connect(STR("@" LOCK_NAME), SOCK_SEQPACKET | SOCK_NONBLOCK, &err);
    struct ucred who;
    bool met;

    if (fd < 0)
        return false;
    met = unix_peer(fd, &who, &err) == 0;
    (void)close(fd); /* nothing was sent */
    if (!met)
        return false;
    *pid = who.pid;
    return may_be_keeper(&who);
}

static bool wait_for_holder(pid_t *pid)
{
    const struct timespec pause = {.tv_nsec = LOCK_PAUSE_MS * 1000000L};
    int64_t until_ms = now_ms() + KEEPER_LOCK_MS;

    while (meet_holder(pid)) {
        if (now_ms() > until_ms)
            return true;
        (void)nanosleep(&pause, NULL); /* woken early is fine */
    }
    return false;
}

/* Those who looked whether we live. */
static void empty_queue(int lock)
{
    int fd;

    while (lock >= 0 && (fd = accept4(lock, NULL, NULL, SOCK_CLOEXEC)) >= 0)
        (void)close(fd); /* there is nothing to say */
}

bool keeper_is_held(void)
{
    pid_t pid;

    return wait_for_holder(&pid);
}

/* The sign goes first, so that the next holder of the lock finds its name free. */
static void drop_lock(const struct keeper *k)
{
    if (k->sign >= 0)
        (void)close(k->sign); /* nothing was written to either */
    if (k->lock >= 0)
        (void)close(k->lock);
}

static int take_lock(struct keeper *k, struct err *err)
{
    pid_t pid = 0;

    if (k->lock >= 0 || k->is_lock_foreign)
        return 0;
    if (wait_for_holder(&pid))
        return err_set(err, ERR_CONFLICT,
                       "process %d redirects on this host: is another weft agent running?", pid);
    k->lock = unix_listen(STR("@" LOCK_NAME), SOCK_SEQPACKET | SOCK_NONBLOCK, UNIX_MODE_PUBLIC,
                          LOCK_QUEUE, err);
    if (k->lock >= 0) {
        struct err ignored; /* a process that has the name shows the sign as well */

        k->sign = unix_listen(STR("@" SIGN_NAME), SOCK_SEQPACKET, UNIX_MODE_PUBLIC, 1, &ignored);
        return 0;
    }
    if (errno == EADDRINUSE) {
        k->is_lock_foreign = true;
        log_warn("a process that is no agent holds the abstract socket " LOCK_NAME
                 ": carrying on without the lock that keeps two agents apart");
        return 0;
    }
    return err_errno(err, ERR_IO, "cannot take the lock " LOCK_NAME);
}

/* ---- changing rules ---- */

/* After a failure the next look puts the rules in again. */
static void read_back(struct keeper *k, enum xtables_family f)
{
    struct xtables_state found;
    struct err ignored;

    k->digest[f] = 0;
    if (xtables_save(&k->x, f, &found, &ignored) < 0)
        return;
    k->digest[f] = found.digest;
    xtables_state_done(&found);
}

static int put(struct keeper *k, enum xtables_family f, struct str plan, bool only_if_broken,
               bool *changed, struct err *err)
{
    struct xtables_state found;
    struct buf input;
    int rc;

    if (xtables_save(&k->x, f, &found, err) < 0)
        return -1;
    k->was_edited |= k->digest[f] && found.digest != k->digest[f];
    *changed = !only_if_broken || found.digest != k->digest[f] || !xtables_is_whole(plan, &found);
    if (!*changed) {
        xtables_state_done(&found);
        return 0;
    }
    buf_init(&input, XTABLES_TEXT_MAX);
    xtables_compose(&found, plan, &input);
    xtables_state_done(&found);
    rc = input.failed ? err_set(err, ERR_LIMIT, "the capture rules are longer than %u bytes",
                                XTABLES_TEXT_MAX)
                      : xtables_restore(&k->x, f, buf_str(&input), false, err);
    buf_done(&input);
    if (rc == 0)
        read_back(k, f);
    return rc;
}

/* *removed, when there was something: true. */
static int take_away(const struct xtables *x, bool filter, bool *removed, struct err *err)
{
    int rc = 0;

    for (unsigned f = 0; f < x->families; f++) {
        struct xtables_state found;
        struct buf input;

        if (xtables_save(x, f, &found, err) < 0)
            return -1;
        buf_init(&input, XTABLES_TEXT_MAX);
        xtables_remove(&found, true, filter, &input);
        *removed |= input.n > 0;
        if (input.n > 0 && xtables_restore(x, f, buf_str(&input), false, err) < 0)
            rc = -1;
        buf_done(&input);
        xtables_state_done(&found);
    }
    return rc;
}

int keeper_release(const struct xtables *x, bool with_guard, bool *removed, struct err *err)
{
    struct keeper k = {.x = *x, .lock = -1, .sign = -1};
    int rc;

    if (take_lock(&k, err) < 0)
        return -1;
    rc = take_away(&k.x, with_guard, removed, err);
    drop_lock(&k);
    return rc;
}

/* All families or none: what was there comes back when one fails. */
static int apply(struct keeper *k, struct buf plan[XTABLES_FAMILIES], struct err *err)
{
    struct err ignored;
    bool changed = false;
    unsigned f;

    if (take_lock(k, err) < 0)
        return -1;
    for (f = 0; f < k->x.families; f++) {
        /* Once more: somebody may have changed a chain between the look and the change. */
        if (put(k, f, buf_str(&plan[f]), false, &changed, err) < 0 &&
            put(k, f, buf_str(&plan[f]), false, &changed, err) < 0)
            break;
    }
    if (f == k->x.families) {
        for (f = 0; f < k->x.families; f++) {
            buf_done(&k->plan[f]);
            k->plan[f] = plan[f];
            plan[f] = (struct buf){0};
        }
        k->has_applied = true;
        k->is_whole = false;
        return 0;
    }
    if (!k->has_applied) {
        (void)take_away(&k->x, false, &changed, &ignored); /* the reason to report is in err */
        return -1;
    }
    for (f = 0; f < k->x.families; f++)
        (void)put(k, f, buf_str(&k->plan[f]), false, &changed, &ignored);
    return -1;
}

static int64_t pause_after(int64_t took_ms, bool repaired)
{
    return repaired ? REPAIR_SHARE * took_ms : MIN(LOOK_SHARE * took_ms, MAX(SLOW_SHARE * took_ms, LOOK_PAUSE_MS));
}

static bool lacks_rules(int fd, uint8_t family, struct str plan)
{
    struct xtables_state want;
    const struct map_entry *e;
    bool lacks = false;

    xtables_parse(plan, &want);
    for (size_t i = 0; !lacks && (e = map_each(&want.chains, &i));) {
        const struct xtables_chain *c = e->value;

        lacks = nft_chain_uses(fd, family, xtables_table_names[c->table], c->name) <
                (int64_t)c->rules + xtables_is_entry(c->name);
    }
    xtables_state_done(&want);
    return lacks;
}

/* With iptables-nft the kernel's counts show a flush, at a cost that does not depend on the rules
 * of others. So its repair does not wait for the end of a pause. */
static bool is_flushed(const struct keeper *k)
{
    static const uint8_t families[XTABLES_FAMILIES] = {NFPROTO_IPV4, NFPROTO_IPV6};
    struct err ignored; /* the pause ends in any case */
    int fd = strstr(k->x.version, "nf_tables") ? nft_socket_open(&ignored) : -1;
    bool is = false;

    if (fd < 0)
        return false;
    for (unsigned f = 0; f < COUNT(families) && f < k->x.families && !is; f++)
        is = lacks_rules(fd, families[f], buf_str(&k->plan[f]));
    (void)close(fd); /* nothing is under way on it */
    return is;
}

/* Returns true if legacy iptables has run since the last call. Its lock file may be new. */
static bool has_iptables_run(const struct keeper *k)
{
    char events[256];
    bool has_run = false;

    if (k->runs < 0)
        return false;
    /* After a failure, large tables are still read every GENERATION_LARGE_MS. */
    (void)inotify_add_watch(k->runs, LEGACY_FOLDER "/" LEGACY_LOCK, IN_CLOSE);
    while (read(k->runs, events, sizeof(events)) > 0)
        has_run = true;
    return has_run;
}

static int look(struct keeper *k, struct err *err)
{
    int64_t start_ms = now_ms();
    bool changed = false, any = false;
    int rc = 0;

    if (!k->has_applied)
        return 0;
    /* The size of a large table shows neither a rule that was moved nor the repair of that. */
    if (has_iptables_run(k) || !k->is_whole)
        k->firewall.next_large_ms = MIN(k->firewall.next_large_ms, start_ms);
    if (generation_follow(&k->firewall, start_ms))
        k->is_whole = false;
    if (k->is_whole || (start_ms < k->next_look_ms && !is_flushed(k)))
        return 0;
    for (unsigned f = 0; f < k->x.families && rc == 0; f++) {
        rc = put(k, f, buf_str(&k->plan[f]), true, &changed, err);
        any |= changed;
    }
    k->is_whole = !any && rc == 0;
    if (any && rc == 0)
        log_warn("somebody removed, changed or moved rules of ours in iptables: they were put back");
    k->next_look_ms = now_ms() + MIN(pause_after(now_ms() - start_ms, any), LOOK_LATEST_MS);
    return rc;
}

static void clean_after_death(struct keeper *k)
{
    const struct timespec pause = {.tv_nsec = CLEAN_PAUSE_MS * 1000000L};
    struct err err;
    bool any = false;

    for (unsigned i = 0; i < CLEAN_TRIES; i++) {
        if (take_away(&k->x, false, &any, &err) == 0) {
            log_warn("the agent is dead: redirects are removed, the guard stays");
            return;
        }
        if (i == 0)
            log_error("the agent is dead and its redirects cannot be removed, trying again: %s",
                      err.text);
        (void)nanosleep(&pause, NULL); /* woken early is fine */
    }
    log_error("redirects of a dead agent stay: weft agent release");
}

/* ---- talking ---- */

struct inbox {
    struct keeper_request request;
    int files[XTABLES_FAMILIES];
    unsigned file_count;
};

static void drop_files(struct inbox *in)
{
    for (unsigned i = 0; i < in->file_count; i++)
        (void)close(in->files[i]); /* only read from */
    in->file_count = 0;
}

/* 1 when there is one, 0 when none waits, -1 at the end. */
static int receive(struct inbox *in)
{
    struct unix_message m = {.bytes = &in->request,
                             .bytes_max = sizeof(in->request),
                             .fds = in->files,
                             .fds_max = XTABLES_FAMILIES};
    struct err err;
    ssize_t n = unix_receive(STDIN_FILENO, &m, MSG_DONTWAIT, &err);

    in->file_count = (unsigned)m.fd_count;
    if (n < 0 && errno == EAGAIN)
        return 0;
    if (n == sizeof(in->request))
        return 1;
    drop_files(in);
    return -1;
}

static void send_answer(const struct keeper_answer *a)
{
    /* A dead agent, and one that lets two hundred answers wait, goes without. */
    (void)send(STDIN_FILENO, a, sizeof(*a), MSG_DONTWAIT | MSG_NOSIGNAL);
}

static void answer(const struct inbox *to, const struct err *err)
{
    struct keeper_answer a = {.number = to->request.number};

    if (err) {
        a.code = err->code;
        memcpy(a.text, err->text, sizeof(a.text));
    }
    send_answer(&a);
}

static int read_plan(const struct inbox *in, unsigned f, struct buf *out, struct err *err)
{
    char room[65536];
    ssize_t n;

    while ((n = read(in->files[f], room, sizeof(room))) > 0)
        buf_add(out, (struct str){room, (size_t)n});
    if (n < 0 || out->failed)
        return err_set(err, ERR_IO, "the keeper cannot read the plan");
    return 0;
}

static int serve_apply(struct keeper *k, const struct inbox *in, struct err *err)
{
    struct buf plan[XTABLES_FAMILIES] = {0};
    int rc = 0;

    if (in->file_count != k->x.families)
        return err_set(err, ERR_IO, "the keeper got %u plans for %u families", in->file_count,
                       k->x.families);
    for (unsigned f = 0; f < k->x.families; f++)
        buf_init(&plan[f], XTABLES_TEXT_MAX);
    for (unsigned f = 0; f < k->x.families && rc == 0; f++)
        rc = read_plan(in, f, &plan[f], err);
    if (rc == 0)
        rc = apply(k, plan, err);
    for (unsigned f = 0; f < k->x.families; f++)
        buf_done(&plan[f]);
    return rc;
}

/* False when this was the last order. */
static bool serve(struct keeper *k, const struct inbox *in)
{
    struct err err;
    bool any = false;
    int rc = 0;

    switch (in->request.order) {
    case KEEPER_APPLY:
        rc = serve_apply(k, in, &err);
        break;
    case KEEPER_LOOK:
        k->was_edited = false;
        if (look(k, &err) < 0)
            answer(in, &err);
        else if (k->was_edited)
            send_answer(&(struct keeper_answer){.is_repair = true});
        return true;
    case KEEPER_RELEASE:
    case KEEPER_REMOVE:
        rc = take_away(&k->x, in->request.order == KEEPER_REMOVE, &any, &err);
        break;
    case KEEPER_YIELD:
        break;
    }
    answer(in, rc < 0 ? &err : NULL);
    return in->request.order == KEEPER_APPLY || rc < 0;
}

/* A plan that waits behind a newer one is out of date, and a look in front of one not needed. */
static int receive_newest(struct inbox *in)
{
    struct keeper_request next;
    int got = receive(in);

    while (got > 0 &&
           recv(STDIN_FILENO, &next, sizeof(next), MSG_PEEK | MSG_DONTWAIT) == sizeof(next) &&
           next.order == KEEPER_APPLY) {
        drop_files(in);
        got = receive(in);
    }
    return got;
}

int capture_keeper_run(void)
{
    struct keeper k = {.lock = -1, .sign = -1};
    struct inbox in = {0};
    sigset_t all;
    struct err err;
    bool go_on = true;

    /* What ends the agent's process group is not meant for us: we end when the agent has. */
    sigfillset(&all);
    (void)sigprocmask(SIG_SETMASK, &all, NULL);
    (void)prctl(PR_SET_NAME, KEEPER_NAME); /* for ps */
    mem_release_large_blocks();
    log_name(KEEPER_NAME);
    if (xtables_find(&k.x, &err) < 0) {
        log_error("%s", err.text);
        return 1;
    }
    k.runs = strstr(k.x.version, "nf_tables") ? -1 : inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
    while (go_on) {
        struct pollfd p[2] = {
            {.fd = STDIN_FILENO, .events = POLLIN},
            {.fd = k.lock,       .events = POLLIN},
        };
        int got;

        (void)poll(p, 2, -1); /* whatever it says: both are looked at */
        empty_queue(k.lock);
        got = receive_newest(&in);
        if (got < 0)
            break;
        if (got > 0)
            go_on = serve(&k, &in);
        drop_files(&in);
    }
    if (go_on && k.has_applied)
        clean_after_death(&k);
    drop_lock(&k);
    if (k.runs >= 0)
        (void)close(k.runs); /* only read from */
    for (unsigned f = 0; f < XTABLES_FAMILIES; f++)
        buf_done(&k.plan[f]);
    return 0;
}
