#include "cmd/agent/host/conntrack.h"

#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "mesh/os/file.h"
#include "mesh/os/problems.h"

#define SYSCTL     "sys/net/netfilter/nf_conntrack_"
#define FILE_BYTES (64u << 10)
/* An entry takes about 320 bytes, so a full table takes 4% of the memory. */
#define MEMORY_KB_AN_ENTRY 8u
#define AUTO_LIMIT_MAX     262144u /* the kernel's own choice above 4 GB */

/* Read the first number after `label` in a file. */
static bool read_number(const char *proc, const char *name, struct str label, uint64_t *out)
{
    char path[4096];
    struct err ignored;
    struct str rest, word;
    struct buf text;
    bool is_read;
    size_t at;

    (void)snprintf(path, sizeof(path), "%s/%s", proc, name);
    buf_init(&text, FILE_BYTES);
    at = 0;
    is_read = file_read(path, &text, &ignored) == 0 &&
              (label.n == 0 || str_find(buf_str(&text), label, &at));
    rest = str_trim(str_sub(buf_str(&text), at + label.n, text.n));
    is_read = is_read && str_next(&rest, ' ', &word) && str_uint(word, 0, UINT64_MAX / 100, out);
    buf_done(&text);
    return is_read;
}

static int write_number(const char *proc, const char *name, uint64_t value, struct err *err)
{
    char path[4096];
    int fd, rc = 0;

    (void)snprintf(path, sizeof(path), "%s/%s", proc, name);
    fd = open(path, O_WRONLY | O_TRUNC | O_CLOEXEC);
    if (fd < 0 || dprintf(fd, "%llu\n", (unsigned long long)value) < 0)
        rc = err_errno(err, ERR_IO, "cannot write %s", path);
    if (fd >= 0)
        (void)close(fd); /* the kernel has taken the value */
    return rc;
}

bool conntrack_read(const char *proc, struct conntrack_use *out)
{
    *out = (struct conntrack_use){0};
    return read_number(proc, SYSCTL "count", STR_NONE, &out->entries) &&
           read_number(proc, SYSCTL "max", STR_NONE, &out->limit) && out->limit > 0;
}

static bool exceeds(const struct conntrack_use *use, unsigned percent)
{
    return use->entries * 100 >= use->limit * percent;
}

bool conntrack_exceeds(const char *proc, unsigned percent)
{
    struct conntrack_use use;

    return conntrack_read(proc, &use) && exceeds(&use, percent);
}

uint64_t conntrack_wanted_limit(const char *proc, struct str setting)
{
    struct conntrack_use use;
    uint64_t wanted = 0, memory_kb;

    if (str_eq(setting, STR("off")) || !conntrack_read(proc, &use))
        return 0;
    if (!str_uint(setting, 1, CONNTRACK_LIMIT_MAX, &wanted) &&
        read_number(proc, "meminfo", STR("MemTotal:"), &memory_kb))
        wanted = MIN(memory_kb / MEMORY_KB_AN_ENTRY, AUTO_LIMIT_MAX);
    return wanted > use.limit ? wanted : 0;
}

/* The hash table comes first, because the kernel also drops connections at a long chain. */
int conntrack_raise(const char *proc, uint64_t limit, struct err *err)
{
    struct conntrack_use use;
    uint64_t buckets;

    if (!conntrack_read(proc, &use) || use.limit >= limit)
        return 0;
    if (read_number(proc, SYSCTL "buckets", STR_NONE, &buckets) && buckets < limit &&
        write_number(proc, SYSCTL "buckets", limit, err))
        return -1;
    return write_number(proc, SYSCTL "max", limit, err);
}

uint64_t conntrack_advised_limit(const struct conntrack_use *use)
{
    return MIN(2 * use->limit, CONNTRACK_LIMIT_MAX);
}

/* The sentence has no count, so that the servers get it once. */
void conntrack_problems(const char *proc, struct problems *p)
{
    struct conntrack_use use;

    if (conntrack_read(proc, &use) && exceeds(&use, CONNTRACK_HIGH_PERCENT))
        problems_add(p, PROBLEM_CONNTRACK_FULL,
                     "over %u%% of the %llu entries of the kernel's table for connection tracking "
                     "are in use, and a full table drops new connections, also those outside the "
                     "mesh: " CONNTRACK_REMEDY,
                     CONNTRACK_HIGH_PERCENT, (unsigned long long)use.limit,
                     (unsigned long long)conntrack_advised_limit(&use));
}
