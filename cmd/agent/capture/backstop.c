#include "cmd/agent/capture/backstop.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/netfilter/nfnetlink.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/agent/capture/nft.h"
#include "cmd/agent/capture/nft_change.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/capture/nft_script.h"
#include "cmd/agent/capture/xtables.h"
#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/os/deputy.h"
#include "mesh/os/file.h"
#include "mesh/os/spawn.h"

#define FOLDER_MS     5000 /* between two looks of the holder at the state folder */
#define RELEASE_TRIES 100
#define RELEASE_MS    50 /* for each */
#define NO_TABLE      NFT_BACKSTOPS

struct backstop {
    const char *state_dir;
    int lock;       /* on the state folder; -1: none */
    int fd;         /* -1: not opened yet */
    unsigned index; /* of our table, or NO_TABLE */
    bool is_owned;
    bool awaits_name;           /* all were taken at the last attempt */
    pid_t holder;               /* 0: none */
    uint8_t digest[HASH_BYTES]; /* of the rules in the table */
};

/* ---- tables ---- */

static const char *name_of(unsigned index)
{
    return own_table_name(OWN_BACKSTOP + index);
}

/* False: there is none, or it has another owner. */
static bool remove_table(int fd, unsigned table)
{
    struct err ignored;

    return nft_change_table(fd, NFT_CHANGE_DELETE, table, &ignored) == 0;
}

static bool is_dismissed(unsigned index)
{
    return nft_has_table(own_table_name(OWN_DISMISSAL + index));
}

/* Returns true if a table other than `own` was there. */
static bool dismiss_others(int fd, unsigned own)
{
    struct err ignored; /* the next call tries again */
    bool any = false;

    for (unsigned i = 0; i < NFT_BACKSTOPS; i++) {
        bool exists = i != own && nft_has_table(name_of(i));

        any |= exists;
        if (exists)
            (void)!nft_change_table(fd, NFT_CHANGE_ADD, OWN_DISMISSAL + i, &ignored);
        if (exists ? remove_table(fd, OWN_BACKSTOP + i) : is_dismissed(i))
            (void)remove_table(fd, OWN_DISMISSAL + i);
    }
    return any;
}

/* ---- the holder ---- */

/* Returns after an event of nftables, or after that time. True: the event is about the table that
 * dismisses the holder, which may be gone again by now. */
static bool await_dismissal(int events, unsigned index, int timeout_ms)
{
    struct pollfd p = {.fd = events, .events = POLLIN};
    const char *marker = own_table_name(OWN_DISMISSAL + index);
    char event[256];
    bool is_named = false;
    ssize_t n;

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

static bool is_deleted(const char *state_dir)
{
    return access(state_dir, F_OK) < 0 && errno == ENOENT;
}

int backstop_hold(int argc, char **argv)
{
    struct err ignored; /* the next event, or the agent, tries again */
    struct buf rules;
    bool has_folder;
    unsigned index = 0;
    int fd;

    while (argc == 3 && index < NFT_BACKSTOPS && strcmp(argv[2], name_of(index)) != 0)
        index++;
    if (argc != 3 || index == NFT_BACKSTOPS)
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
    } while (!is_dismissed(index) && !(has_folder && is_deleted(argv[1])) &&
             !await_dismissal(STDIN_FILENO, index, FOLDER_MS));
    (void)remove_table(fd, OWN_DISMISSAL + index);
    (void)remove_table(fd, OWN_BACKSTOP + index); /* its agent may still have the socket */
    buf_done(&rules);
    return 0;
}

/* The copy of a process with threads may only make system calls. */
_Noreturn static void become_holder(const char *const *argv, int events, int owner)
{
    sigset_t none;

    sigemptyset(&none);
    if (dup2(events, STDIN_FILENO) >= 0 && dup2(owner, STDOUT_FILENO) >= 0 &&
        dup2(open("/dev/null", O_WRONLY | O_CLOEXEC), STDERR_FILENO) >= 0 && setpgid(0, 0) == 0 &&
        sigprocmask(SIG_SETMASK, &none, NULL) == 0)
        (void)execv(SPAWN_SELF, (char *const *)(uintptr_t)argv);
    _exit(1); /* backstop_is_whole notices it */
}

pid_t backstop_start_sibling(const char *state_dir, unsigned index, int owner)
{
    const char *const argv[] = {BACKSTOP_HOLDER_NAME, state_dir, name_of(index), NULL};
    const int events = nft_socket_subscribe(NFNLGRP_NFTABLES);
    long pid;

    if (events < 0)
        return -1;
    pid = syscall(SYS_clone, CLONE_PARENT | CLONE_VFORK | SIGCHLD, 0, 0, 0, 0);
    if (pid == 0)
        become_holder(argv, events, owner);
    (void)close(events); /* the holder has its own */
    return (pid_t)pid;
}

static int order_holder(struct backstop *b, struct err *err)
{
    const pid_t pid = deputy_call(DEPUTY_HOLDER, b->fd, (int)b->index, STR_NONE, NULL);

    if (pid < 0)
        return err_errno(err, ERR_IO, "cannot start " BACKSTOP_HOLDER_NAME);
    b->holder = pid;
    return 0;
}

static int spawn_holder(struct backstop *b, int out, struct err *err)
{
    const char *const argv[] = {BACKSTOP_HOLDER_NAME, b->state_dir, name_of(b->index), NULL};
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
        return deputy_pid() ? order_holder(b, err) : spawn_holder(b, b->fd, err);
    buf_init(&script, NFT_SCRIPT_BYTES);
    buf_printf(&script, "add table inet %s\n", name_of(b->index));
    nft_script_backstop(p, name_of(b->index), &script);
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
    b->index = NO_TABLE;
    b->lock = open(state_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (b->lock >= 0) /* without it, a holder of release 0.8.0 takes this agent for an old one */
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
    unsigned i = 0;

    while (i < NFT_BACKSTOPS && nft_has_table(name_of(i)))
        i++;
    b->awaits_name = i == NFT_BACKSTOPS;
    if (b->awaits_name)
        return err_set(err, ERR_CONFLICT, "former processes " BACKSTOP_HOLDER_NAME " do not end");
    (void)remove_table(b->fd, OWN_DISMISSAL + i);
    b->is_owned = nft_change_table(b->fd, NFT_CHANGE_ADD_OWNED, OWN_BACKSTOP + i, err) == 0;
    if (!b->is_owned && (err->code != ERR_UNSUPPORTED ||
                         nft_change_table(b->fd, NFT_CHANGE_ADD, OWN_BACKSTOP + i, err)))
        return -1;
    b->index = i;
    memset(b->digest, 0, sizeof(b->digest));
    return 0;
}

static int fill_table(struct backstop *b, const struct capture_plan *p, struct err *err)
{
    const struct nft_change c = {
        .kind = NFT_CHANGE_BACKSTOP, .table = OWN_BACKSTOP + b->index, .plan = *p};
    uint8_t digest[HASH_BYTES];
    struct buf script;
    int rc = 0;

    buf_init(&script, NFT_SCRIPT_BYTES);
    nft_change_write(&c, &script);
    hash_sha256(buf_str(&script), digest);
    if (!hash_eq(digest, b->digest) && !b->is_owned)
        end_holder(b); /* it has the former rules */
    if (!hash_eq(digest, b->digest))
        rc = nft_change_run(b->fd, &c, err);
    if (rc == 0)
        memcpy(b->digest, digest, sizeof(digest));
    buf_done(&script);
    return rc;
}

static bool has_table(const struct backstop *b)
{
    return b->index != NO_TABLE;
}

static void drop_table(struct backstop *b)
{
    end_holder(b);
    if (has_table(b))
        (void)remove_table(b->fd, OWN_BACKSTOP + b->index);
    b->index = NO_TABLE;
}

bool backstop_is_whole(struct backstop *b)
{
    if (b->holder && waitpid(b->holder, NULL, WNOHANG) != 0)
        b->holder = 0;
    return has_table(b) ? nft_has_table(name_of(b->index)) && b->holder : !b->awaits_name;
}

pid_t backstop_holder(const struct backstop *b)
{
    return b->holder;
}

bool backstop_can_be_flushed(const struct backstop *b)
{
    return has_table(b) && !b->is_owned;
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
    if (!has_guarded(p) || !backstop_is_whole(b) || (has_table(b) && is_dismissed(b->index)))
        drop_table(b);
    if (has_guarded(p) && ((!has_table(b) && create_table(b, err)) || fill_table(b, p, err) ||
                           (!b->holder && start_holder(b, p, err)))) {
        drop_table(b);
        (void)dismiss_others(b->fd, NO_TABLE); /* their ports may be out of date */
        return -1;
    }
    (void)dismiss_others(b->fd, b->index);
    return 0;
}

int backstop_release(bool *removed, struct err *err)
{
    int fd = nft_socket_open(err);
    unsigned tries = 0;

    while (fd >= 0 && tries < RELEASE_TRIES && dismiss_others(fd, NO_TABLE)) {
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
