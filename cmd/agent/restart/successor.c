#include "cmd/agent/restart/successor.h"

#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>

#include "cmd/agent/capture/marks.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/spawn.h"
#include "mesh/os/unix_socket.h"

#define TEXT_BYTES 1024u
#define PART_MAX   9999u

struct question {
    char answer[TEXT_BYTES]; /* first, so that the data is this text */
    pid_t pid;
    int64_t wait_ms;
};

/* "1.2.3" as 10002; patch releases are alike. */
static bool read_release(struct str text, uint64_t *out)
{
    struct str major, minor;
    uint64_t high, low;

    if (!str_cut(&text, '.', &major) || !str_cut(&text, '.', &minor) ||
        !str_uint(major, 0, PART_MAX, &high) || !str_uint(minor, 0, PART_MAX, &low))
        return false;
    *out = high * (PART_MAX + 1) + low;
    return true;
}

const char *successor_oldest(uint32_t mark_mask)
{
    return mark_mask == 0 || mark_mask == CAPTURE_MARK_MASK_OLD ? "0.3.0" : "0.4.0";
}

bool successor_version_is_too_old(struct str text, const char *oldest)
{
    struct str name;
    uint64_t its, least;

    return str_cut(&text, ' ', &name) && str_eq(name, STR("weft")) && read_release(text, &its) &&
           read_release(str_from(oldest), &least) && its < least;
}

static bool is_own_program(const char *path)
{
    struct stat own, other;

    return stat(SPAWN_SELF, &own) == 0 && stat(path, &other) == 0 && own.st_dev == other.st_dev &&
           own.st_ino == other.st_ino;
}

static void run_program(void *data)
{
    static const char *const argv[] = {"weft", "version", NULL};
    struct question *q = data;
    struct spawn s = spawn_command(argv);
    char path[sizeof("/proc/-2147483648/exe")];
    struct buf text;
    struct err err;
    int status;

    (void)snprintf(path, sizeof(path), "/proc/%d/exe", q->pid);
    s.path = path;
    s.in = s.errors = SPAWN_NULL;
    buf_init(&text, TEXT_BYTES);
    if (is_own_program(path))
        str_fit(q->answer, sizeof(q->answer), STR("weft " WEFT_VERSION));
    else if (spawn_run(&s, q->wait_ms, &text, NULL, &status, &err) == 0)
        str_fit(q->answer, sizeof(q->answer), buf_str(&text));
    else
        log_info("the release of process %d is unknown: %s", q->pid, err.text);
    buf_done(&text);
}

struct offload *successor_ask_version(struct loop *l, int fd, int64_t wait_ms, offload_fn *done,
                                      void *owner)
{
    struct question *q = MEM_NEW(struct question);
    const struct offload_job job = {STR("another agent"), q, run_program, mem_free};
    struct ucred who;
    struct err err;

    q->wait_ms = wait_ms;
    if (unix_peer(fd, &who, &err) == 0)
        q->pid = who.pid;
    return offload_start(l, &job, 2 * wait_ms, done, owner);
}
