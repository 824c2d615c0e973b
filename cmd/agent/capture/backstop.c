#include "cmd/agent/capture/backstop.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/netfilter/nfnetlink.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "cmd/agent/capture/keeper.h"
#include "cmd/agent/capture/nft.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/capture/nft_script.h"
#include "cmd/agent/capture/xtables.h"
#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/spawn.h"

#define NAME_BYTES    32
#define FOLDER_MS     5000 /* between two looks of the holder at the state folder */
#define ABANDONED_S   4
#define RELEASE_TRIES 100
#define RELEASE_MS    50 /* for each */

/* The tables of successive agents exist side by side for a moment. */
static const char *const names[] = {"weft-backstop-0", "weft-backstop-1", "weft-backstop-2",
                                    "weft-backstop-3"};

struct backstop {
    const char *state_dir;
    int lock;         /* on the state folder; -1: none */
    int fd;           /* -1: not opened yet */
    const char *name; /* of our table; NULL: there is none */
    bool is_owned;
    bool awaits_name;           /* all were taken at the last attempt */
    pid_t holder;               /* 0: none */
    uint8_t digest[HASH_BYTES]; /* of the rules in the table */
};

/* ---- tables ---- */

static int run(int fd, struct err *err, const char *format, ...) PRINTF_LIKE(3, 4);

static int run(int fd, struct err *err, const char *format, ...)
{
    char script[256];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(script, sizeof(script), format, args);
    va_end(args);
    return nft_run(fd, str_from(script), NFT_COMMIT, err);
}

/* False: there is none, or it has another owner. */
static bool remove_table(int fd, const char *name, const char *suffix)
{
    struct err ignored;

    return run(fd, &ignored, "delete table inet %s%s", name, suffix) == 0;
}

static bool is_dismissed(const char *name)
{
    char marker[NAME_BYTES];

    (void)snprintf(marker, sizeof(marker), "%s-end", name);
    return nft_has_table(marker);
}

/* Returns true if a table other than `own` was there. */
static bool dismiss_others(int fd, const char *own)
{
    struct err ignored; /* the next call tries again */
    bool any = false;

    for (size_t i = 0; i < COUNT(names); i++) {
        bool exists = names[i] != own && nft_has_table(names[i]);

        any |= exists;
        if (exists)
            (void)!run(fd, &ignored, "add table inet %s-end", names[i]);
        if (exists ? remove_table(fd, names[i], "") : is_dismissed(names[i]))
            (void)remove_table(fd, names[i], "-end");
    }
    return any;
}

/* ---- the holder ---- */

/* Returns after an event of nftables, or after that time. True: the event is about the table that
 * dismisses the holder of `name`, which may be gone again by now. */
static bool await_dismissal(int events, const char *name, int timeout_ms)
{
    struct pollfd p = {.fd = events, .events = POLLIN};
    char marker[NAME_BYTES], event[256];
    bool is_named = false;
    ssize_t n;

    (void)snprintf(marker, sizeof(marker), "%s-end", name);
    (void)poll(&p, 1, timeout_ms);
    while ((n = recv(events, event, sizeof(event), MSG_DONTWAIT)) >= 0 || errno == ENOBUFS)
        is_named |= n > 0 && memmem(event, (size_t)n, marker, strlen(marker));
    return is_named;
}

/* Leaves `out` empty if the descriptor is not a file. */
static void read_rules(int fd, struct buf *out)
{
    struct stat file;
    char room[4096];
    ssize_t n;

    if (fstat(fd, &file) < 0 || !S_ISREG(file.st_mode))
        return;
    while ((n = read(fd, room, sizeof(room))) > 0)
        buf_add(out, (struct str){room, (size_t)n});
}

/* In doubt it counts as locked. */
static bool is_locked(const char *state_dir)
{
    struct flock probe = {.l_type = F_WRLCK};
    int fd = open(state_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool is = fd < 0 || fcntl(fd, F_OFD_GETLK, &probe) < 0 || probe.l_type != F_UNLCK;

    if (fd >= 0)
        (void)close(fd);
    return is;
}

/* Has an agent without the lock been redirecting for a while? *since_s is 0 until one is seen. */
static bool is_abandoned(const char *state_dir, time_t *since_s)
{
    struct timespec now = {0};

    (void)clock_gettime(CLOCK_MONOTONIC, &now); /* it cannot fail for this clock */
    if (is_locked(state_dir) ||
        !(nft_has_table(NFT_CAPTURE_NAME) || keeper_is_of_earlier_release()))
        *since_s = 0;
    else if (*since_s == 0)
        *since_s = now.tv_sec;
    return *since_s && now.tv_sec - *since_s >= ABANDONED_S;
}

static bool is_unwanted(const char *state_dir, time_t *since_s)
{
    return (access(state_dir, F_OK) < 0 && errno == ENOENT) || is_abandoned(state_dir, since_s);
}

int backstop_hold(int argc, char **argv)
{
    time_t since_s = 0;
    struct err ignored; /* the next event, or the agent, tries again */
    struct buf rules;
    bool has_folder;
    int fd;

    if (argc != 3)
        return 1;
    (void)prctl(PR_SET_NAME, BACKSTOP_HOLDER_NAME); /* for ps */
    has_folder = argv[1][0] == '/' && file_exists(argv[1]);
    (void)!chdir("/");
    buf_init(&rules, NFT_SCRIPT_BYTES);
    read_rules(STDOUT_FILENO, &rules);
    fd = rules.n > 0 ? nft_socket_open(&ignored) : STDOUT_FILENO;
    do {
        if (rules.n > 0 && !nft_has_table(argv[2]))
            (void)!nft_run(fd, buf_str(&rules), NFT_COMMIT, &ignored);
    } while (!is_dismissed(argv[2]) && !(has_folder && is_unwanted(argv[1], &since_s)) &&
             !await_dismissal(STDIN_FILENO, argv[2], FOLDER_MS));
    (void)remove_table(fd, argv[2], "-end");
    (void)remove_table(fd, argv[2], ""); /* its agent may still have the socket */
    buf_done(&rules);
    return 0;
}

static int spawn_holder(struct backstop *b, int out, struct err *err)
{
    const char *const argv[] = {BACKSTOP_HOLDER_NAME, b->state_dir, b->name, NULL};
    struct spawn holder = spawn_command(argv);
    int rc;

    holder.keeps_capabilities = true;
    holder.path = SPAWN_SELF;
    holder.in = nft_socket_subscribe(NFNLGRP_NFTABLES);
    holder.out = out;
    holder.errors = SPAWN_NULL;
    holder.has_own_group = true;
    if (holder.in < 0)
        return err_errno(err, ERR_IO, "cannot receive the events of nftables");
    rc = spawn_start(&holder, &b->holder, err);
    (void)close(holder.in);
    if (rc < 0)
        b->holder = 0;
    return rc;
}

static int start_holder(struct backstop *b, const struct capture_plan *p, struct err *err)
{
    struct buf script;
    int file, rc;

    if (b->is_owned)
        return spawn_holder(b, b->fd, err);
    buf_init(&script, NFT_SCRIPT_BYTES);
    buf_printf(&script, "add table inet %s\n", b->name);
    nft_script_backstop(p, b->name, &script);
    file = xtables_file(buf_str(&script), err);
    buf_done(&script);
    if (file < 0)
        return -1;
    rc = spawn_holder(b, file, err);
    (void)close(file); /* the holder has its own */
    return rc;
}

static void end_holder(struct backstop *b)
{
    if (b->holder)
        spawn_kill(b->holder);
    b->holder = 0;
}

/* ---- the agent ---- */

struct backstop *backstop_new(const char *state_dir)
{
    struct backstop *b = MEM_NEW(struct backstop);

    b->state_dir = state_dir;
    b->fd = -1;
    b->lock = open(state_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (b->lock >= 0) /* where this fails, so does the holder's probe */
        (void)fcntl(b->lock, F_OFD_SETLK, &(struct flock){.l_type = F_RDLCK});
    return b;
}

void backstop_free(struct backstop *b)
{
    if (b && b->fd >= 0)
        (void)close(b->fd);
    if (b && b->lock >= 0)
        (void)close(b->lock);
    mem_free(b);
}

static int create_table(struct backstop *b, struct err *err)
{
    size_t i = 0;

    while (i < COUNT(names) && nft_has_table(names[i]))
        i++;
    b->awaits_name = i == COUNT(names);
    if (b->awaits_name)
        return err_set(err, ERR_CONFLICT, "former processes " BACKSTOP_HOLDER_NAME " do not end");
    (void)remove_table(b->fd, names[i], "-end");
    b->is_owned = run(b->fd, err, "add table inet %s { flags owner; }", names[i]) == 0;
    if (!b->is_owned &&
        (err->code != ERR_UNSUPPORTED || run(b->fd, err, "add table inet %s", names[i]) != 0))
        return -1;
    b->name = names[i];
    memset(b->digest, 0, sizeof(b->digest));
    return 0;
}

static int fill_table(struct backstop *b, const struct capture_plan *p, struct err *err)
{
    uint8_t digest[HASH_BYTES];
    struct buf script;
    int rc = 0;

    buf_init(&script, NFT_SCRIPT_BYTES);
    nft_script_backstop(p, b->name, &script);
    hash_sha256(buf_str(&script), digest);
    if (!hash_eq(digest, b->digest) && !b->is_owned)
        end_holder(b); /* it has the former rules */
    if (!hash_eq(digest, b->digest))
        rc = nft_run(b->fd, buf_str(&script), NFT_COMMIT, err);
    if (rc == 0)
        memcpy(b->digest, digest, sizeof(digest));
    buf_done(&script);
    return rc;
}

static void drop_table(struct backstop *b)
{
    end_holder(b);
    if (b->name)
        (void)remove_table(b->fd, b->name, "");
    b->name = NULL;
}

bool backstop_is_whole(struct backstop *b)
{
    if (b->holder && waitpid(b->holder, NULL, WNOHANG) != 0)
        b->holder = 0;
    return b->name ? nft_has_table(b->name) && b->holder : !b->awaits_name;
}

pid_t backstop_holder(const struct backstop *b)
{
    return b->holder;
}

bool backstop_can_be_flushed(const struct backstop *b)
{
    return b->name && !b->is_owned;
}

static bool has_guarded(const struct capture_plan *p)
{
    for (size_t i = 0; i < p->inbound_count; i++) {
        if (p->inbound[i].access != CAPTURE_OPEN)
            return true;
    }
    return p->guarded_count > 0;
}

int backstop_apply(struct backstop *b, const struct capture_plan *p, struct err *err)
{
    if (b->fd < 0 && (b->fd = nft_socket_open(err)) < 0)
        return has_guarded(p) ? -1 : 0;
    b->awaits_name = false;
    /* A successor that has failed may have dismissed our holder. */
    if (!has_guarded(p) || !backstop_is_whole(b) || (b->name && is_dismissed(b->name)))
        drop_table(b);
    if (has_guarded(p) && ((!b->name && create_table(b, err)) || fill_table(b, p, err) ||
                           (!b->holder && start_holder(b, p, err)))) {
        drop_table(b);
        (void)dismiss_others(b->fd, NULL); /* their ports may be out of date */
        return -1;
    }
    (void)dismiss_others(b->fd, b->name);
    return 0;
}

int backstop_release(bool *removed, struct err *err)
{
    int fd = nft_socket_open(err);
    unsigned tries = 0;

    while (fd >= 0 && tries < RELEASE_TRIES && dismiss_others(fd, NULL)) {
        *removed = true;
        tries++;
        (void)poll(NULL, 0, RELEASE_MS);
    }
    if (fd >= 0)
        (void)close(fd);
    if (tries == RELEASE_TRIES)
        return err_set(err, ERR_IO,
                       "the process " BACKSTOP_HOLDER_NAME " does not end, and keeps the guarded "
                       "ports closed: kill it");
    return fd >= 0 || err->code == ERR_UNSUPPORTED ? 0 : -1;
}
