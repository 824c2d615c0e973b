#include "mesh/os/crash_record.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <linux/magic.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "mesh/base/clock.h"
#include "mesh/base/text.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/log_recent.h"
#include "mesh/os/owner.h"
#include "mesh/os/problems.h"

#define SLOT_FORMAT    0x31726377u /* changes with the layout or the meaning of a slot */
#define PROC_BYTES_MAX 65536u

enum state { EMPTY, RUNNING, SUPERVISED, VANISHED, KILLED, OUT_OF_MEMORY, CRASHED, STATES };

static const char *const causes[STATES] = {
    [VANISHED] = "it was killed",
    [KILLED] = "it was killed, by another process or for lack of memory",
    [OUT_OF_MEMORY] = "it was killed, probably for lack of memory",
    [CRASHED] = "it logged a line with \"crashed\", which belongs in a bug report",
};

/* Only this machine reads it, so it is stored as it is in memory. */
struct slot {
    uint32_t format, state;
    int64_t pid;
    int64_t ended_ms;  /* or when the end was noticed */
    int64_t oom_kills; /* of the machine, at the start of the process; -1: unknown */
    char boot[48];     /* empty: unknown */
    char line[CRASH_LINE_BYTES];
};

static struct {
    _Atomic pid_t holder; /* of the slot; 0: there is none */
    int fd;
    size_t index;
    struct slot own;
    const char *daemon;
    int64_t logged_ms; /* the last crash whose line is in the recent log */
} record;

/* ---- the machine ---- */

static int64_t count_oom_kills(void)
{
    struct str lines = STR_NONE, line, name;
    int64_t count = -1;
    struct err ignored;
    struct buf text;
    uint64_t value;

    buf_init(&text, PROC_BYTES_MAX);
    if (file_read("/proc/vmstat", &text, &ignored) == 0)
        lines = buf_str(&text);
    while (str_next(&lines, '\n', &line)) {
        if (str_cut(&line, ' ', &name) && str_eq(name, STR("oom_kill")) &&
            str_uint(line, 0, INT64_MAX, &value))
            count = (int64_t)value;
    }
    buf_done(&text);
    return count;
}

/* The server's unit hides the boot ID, but a file in memory cannot be from an earlier boot. */
static void identify_boot(int fd, struct slot *s)
{
    struct err ignored;
    struct statfs fs;
    struct buf text;

    buf_init(&text, PROC_BYTES_MAX);
    if (file_read("/proc/sys/kernel/random/boot_id", &text, &ignored) == 0)
        str_fit(s->boot, sizeof(s->boot), buf_str(&text));
    else if (fstatfs(fd, &fs) == 0 && fs.f_type == TMPFS_MAGIC)
        str_fit(s->boot, sizeof(s->boot), STR("tmpfs"));
    buf_done(&text);
}

/* ---- the file ---- */

/* Root may run a daemon in another account's folder, so the file must not be a link. */
static int open_file(const char *socket, struct err *err)
{
    char path[PATH_MAX];
    struct stat file;
    int fd;

    (void)snprintf(path, sizeof(path), "%s.crashes", socket);
    fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
    if (fd < 0 && errno == EACCES) { /* the daemon may have had another account */
        (void)unlink(path);
        fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    }
    if (fd < 0)
        return err_errno(err, ERR_IO, "cannot open %s", path);
    if (fstat(fd, &file) || !S_ISREG(file.st_mode) || file.st_nlink != 1) {
        (void)close(fd);
        return err_set(err, ERR_INVALID, "%s is a link or a special file", path);
    }
    owner_hand_over(path, fd);
    return fd;
}

/* The socket is made later, and other accounts must reach it whatever the umask. */
static int make_folder(const char *socket, struct err *err)
{
    char path[PATH_MAX];
    const char *folder;

    str_fit(path, sizeof(path), str_from(socket));
    folder = dirname(path);
    if (file_exists(folder))
        return 0;
    if (file_mkdirs(folder, 0755, err))
        return -1;
    return chmod(folder, 0755) ? err_errno(err, ERR_IO, "cannot open %s to others", folder) : 0;
}

static off_t offset_of(size_t index)
{
    return (off_t)(index * sizeof(struct slot));
}

/* Unlike flock, such a lock is not inherited by a child, which may outlive the daemon. */
static bool set_lock(size_t index, short type)
{
    const struct flock lock = {.l_type = type, .l_start = offset_of(index), .l_len = 1};

    return fcntl(record.fd, F_SETLK, &lock) == 0;
}

static struct slot read_slot(int fd, size_t index)
{
    struct slot s = {0};

    if (pread(fd, &s, sizeof(s), offset_of(index)) != sizeof(s) || s.format != SLOT_FORMAT ||
        s.state >= STATES || s.ended_ms < 0)
        return (struct slot){0};
    return s;
}

static bool write_slot(int fd, size_t index, const struct slot *s)
{
    return pwrite(fd, s, sizeof(*s), offset_of(index)) == sizeof(*s);
}

static bool is_running(const struct slot *s)
{
    return s->state == RUNNING || s->state == SUPERVISED;
}

static bool is_of_this_boot(const struct slot *s)
{
    return memcmp(s->boot, record.own.boot, sizeof(s->boot)) == 0;
}

static void set_state_of(int fd, pid_t pid, enum state state)
{
    for (size_t i = 0; i < CRASH_SLOTS; i++) {
        struct slot s = read_slot(fd, i);

        if (is_running(&s) && s.pid == pid) {
            s.state = state;
            (void)write_slot(fd, i, &s);
        }
    }
}

/* ---- deaths ---- */

/* Decide what has become of a process that has left its slot as it was. */
static enum state judge(const struct slot *s)
{
    if (!s->boot[0] || !is_of_this_boot(s))
        return EMPTY; /* the machine may have lost power */
    if (s->oom_kills >= 0 && count_oom_kills() > s->oom_kills)
        return OUT_OF_MEMORY;
    return s->state == SUPERVISED ? KILLED : VANISHED;
}

static void find_deaths(void)
{
    for (size_t i = 0; i < CRASH_SLOTS; i++) {
        struct slot s = read_slot(record.fd, i);

        if (i == record.index || !is_running(&s) || !set_lock(i, F_WRLCK))
            continue;
        s = read_slot(record.fd, i); /* the process may have just stopped */
        if (is_running(&s)) {
            s.state = judge(&s);
            s.ended_ms = clock_wall_ms();
            (void)write_slot(record.fd, i, &s);
        }
        (void)set_lock(i, F_UNLCK);
    }
}

struct deaths {
    unsigned count;
    int64_t first_ms;
    struct slot last;
};

/* Count the recent deaths from the state `least` on. The clock may have been set back since. */
static struct deaths count_deaths(enum state least, int64_t within_ms)
{
    struct deaths d = {.first_ms = INT64_MAX};

    for (size_t i = 0; i < CRASH_SLOTS; i++) {
        const struct slot s = read_slot(record.fd, i);

        if (s.state < least || !is_of_this_boot(&s) ||
            llabs(clock_wall_ms() - s.ended_ms) >= within_ms)
            continue;
        d.count++;
        d.first_ms = MIN(d.first_ms, s.ended_ms);
        if (s.ended_ms >= d.last.ended_ms)
            d.last = s;
    }
    return d;
}

static int64_t time_left_ms(int64_t since_ms, int64_t duration_ms)
{
    return duration_ms - MAX(clock_wall_ms() - since_ms, 0);
}

static void raise_deaths(enum problem_code code, const struct deaths *d, enum state cause,
                         int64_t hold_ms)
{
    struct buf text;

    buf_init(&text, PROBLEM_TEXT_MAX);
    buf_printf(&text, "the %s %s ", record.daemon,
               code == PROBLEM_CRASHED ? "crashed" : "ended abruptly");
    if (d->count > 1)
        buf_printf(&text, "%s%u times in an hour, last ",
                   d->count >= CRASH_SLOTS - 1 ? "at least " : "", d->count);
    buf_printf(&text, "%s ", d->last.state == CRASHED ? "at" : "before");
    time_format(&text, d->last.ended_ms, false);
    problem_raise_for(hold_ms, code, "%.*s; %s: see journalctl -u weft-%s%s",
                      STR_ARG(buf_str(&text)), causes[cause], record.daemon,
                      cause == CRASHED ? "" : " and dmesg");
    buf_done(&text);
}

/* `weft report` then has the line, even if standard error did not take it. */
static void add_to_recent_log(const struct slot *s)
{
    struct buf line;

    if (s->ended_ms == record.logged_ms)
        return;
    record.logged_ms = s->ended_ms;
    buf_init(&line, 2 * sizeof(s->line));
    time_format(&line, s->ended_ms, true);
    buf_addc(&line, ' ');
    for (size_t i = 0; i < sizeof(s->line) && s->line[i] >= ' ' && s->line[i] <= '~'; i++)
        buf_addc(&line, s->line[i]);
    buf_addc(&line, '\n');
    log_recent_add(buf_str(&line));
    buf_done(&line);
}

static void report_deaths(void)
{
    const struct deaths all = count_deaths(VANISHED, CRASH_REPORT_MS),
                        rapid = count_deaths(VANISHED, CRASH_LOOP_MS),
                        crashes = count_deaths(KILLED, CRASH_REPORT_MS),
                        logged = count_deaths(CRASHED, CRASH_REPORT_MS);

    if (logged.count > 0)
        add_to_recent_log(&logged.last);
    if (crashes.count > 0) {
        problem_clear_on(STR(""), PROBLEM_NOTE_KILLED);
        raise_deaths(PROBLEM_CRASHED, &all, logged.count > 0 ? CRASHED : crashes.last.state,
                     time_left_ms(all.last.ended_ms, CRASH_REPORT_MS));
    } else if (all.count > 0) {
        raise_deaths(PROBLEM_NOTE_KILLED, &all, VANISHED,
                     time_left_ms(all.last.ended_ms, CRASH_REPORT_MS));
        if (rapid.count >= CRASH_LOOP_KILLS)
            raise_deaths(PROBLEM_CRASHED, &all, VANISHED,
                         time_left_ms(rapid.first_ms, CRASH_LOOP_MS));
    }
}

/* ---- this process's slot ---- */

/* Lock the first empty slot, or else that of the oldest death, and fill it. */
static int take_slot(const char *socket, struct err *err)
{
    int64_t oldest_ms = INT64_MAX;

    for (size_t i = 0; i < CRASH_SLOTS; i++) {
        const struct slot s = read_slot(record.fd, i);
        const int64_t ended_ms = s.state == EMPTY ? 0 : MIN(s.ended_ms, clock_wall_ms());

        if (is_running(&s) || ended_ms >= oldest_ms || !set_lock(i, F_WRLCK))
            continue;
        if (record.index < CRASH_SLOTS)
            (void)set_lock(record.index, F_UNLCK);
        record.index = i;
        oldest_ms = ended_ms;
    }
    if (record.index == CRASH_SLOTS)
        return err_set(err, ERR_IO, "cannot lock %s.crashes", socket);
    /* The space is reserved for later processes, which may find the file system full. */
    (void)fallocate(record.fd, 0, 0, offset_of(CRASH_SLOTS));
    if (!write_slot(record.fd, record.index, &record.own))
        return err_errno(err, ERR_IO, "cannot write %s.crashes", socket);
    return 0;
}

static int open_record(const char *socket, struct err *err)
{
    int rc;

    if (socket[0] == '@')
        return err_set(err, ERR_INVALID, "the socket %s is in no folder", socket);
    record.fd = make_folder(socket, err) ? -1 : open_file(socket, err);
    if (record.fd < 0)
        return -1;
    identify_boot(record.fd, &record.own);
    find_deaths();
    rc = take_slot(socket, err);
    report_deaths();
    if (rc)
        (void)close(record.fd);
    return rc;
}

void crash_record_open(const char *socket, const char *daemon, bool is_supervised)
{
    sigset_t all, before;
    struct err err;

    record.daemon = daemon;
    record.index = CRASH_SLOTS;
    record.own = (struct slot){.format = SLOT_FORMAT,
                               .state = is_supervised ? SUPERVISED : RUNNING,
                               .pid = getpid(),
                               .oom_kills = count_oom_kills()};
    /* A stop between the write and the assignment would leave the slot filled. */
    sigfillset(&all);
    (void)pthread_sigmask(SIG_BLOCK, &all, &before);
    if (open_record(socket, &err))
        log_warn("weft status will not report a crash of this process: %s", err.text);
    else
        record.holder = getpid();
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
}

void crash_record_report(void)
{
    if (record.holder != getpid())
        return;
    find_deaths();
    report_deaths();
}

void crash_record_forget(pid_t pid)
{
    if (record.holder == getpid())
        set_state_of(record.fd, pid, EMPTY);
}

void crash_record_killed(const char *socket, pid_t pid)
{
    struct err ignored; /* the agent has logged the same */
    const int fd = open_file(socket, &ignored);

    if (fd < 0)
        return;
    set_state_of(fd, pid, SUPERVISED);
    (void)close(fd);
}

/* Only the first end counts, if a stop and a crash coincide. */
static bool leave_slot(const struct slot *s)
{
    pid_t self = getpid();

    if (!atomic_compare_exchange_strong(&record.holder, &self, 0))
        return false;
    (void)write_slot(record.fd, record.index, s); /* its space is allocated */
    return true;
}

void crash_record_crashed(struct str line)
{
    struct slot s = record.own;

    s.state = CRASHED;
    s.ended_ms = clock_wall_ms();
    str_fit(s.line, sizeof(s.line), line);
    (void)leave_slot(&s);
}

void crash_record_close(void)
{
    if (leave_slot(&(struct slot){0}))
        (void)close(record.fd);
}
