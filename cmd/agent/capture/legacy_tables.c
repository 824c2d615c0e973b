#include "cmd/agent/capture/legacy_tables.h"

#include <errno.h>
#include <net/if.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/netfilter_ipv4/ip_tables.h>
#include <linux/netfilter_ipv6/ip6_tables.h>

#include "mesh/base/mem.h"
#include "mesh/os/deputy.h"
#include "mesh/os/file.h"

#define NAMES_BYTES 4096u

struct table_reader {
    size_t entries_bytes;
    legacy_table_fn *each;
    void *arg;
};

static const char *const tables[] = {LEGACY_PREFIX "filter", LEGACY_PREFIX "raw",
                                     LEGACY_PREFIX "mangle", LEGACY_PREFIX "nat"};

static const char *own_name(const char *table)
{
    return table + strlen(LEGACY_PREFIX);
}

static bool is_default_program(void)
{
    char *program = realpath("/usr/sbin/iptables", NULL);
    bool is = program && strstr(program, "legacy");

    free(program);
    return is;
}

static bool has_module(uint8_t family, const char *table)
{
    char path[64];

    (void)snprintf(path, sizeof(path), "/sys/module/ip%stable_%s",
                   family == NFPROTO_IPV4 ? "" : "6", table);
    return strcmp(table, "filter") == 0 || access(path, F_OK) == 0;
}

/* Only root can read the list. The lock is made by legacy iptables when it first runs. */
static bool has_table(uint8_t family, const char *table)
{
    const char *list = family == NFPROTO_IPV4 ? "/proc/self/net/ip_tables_names"
                                              : "/proc/self/net/ip6_tables_names";
    bool has;
    struct err ignored;
    struct buf names;
    size_t at;

    if (access(list, F_OK) != 0)
        return false;
    buf_init(&names, NAMES_BYTES);
    if (file_read(list, &names, &ignored) == 0)
        has = str_find(buf_str(&names), str_from(table), &at);
    else
        has = (is_default_program() || access(LEGACY_FOLDER "/" LEGACY_LOCK, F_OK) == 0) &&
              has_module(family, table);
    buf_done(&names);
    return has;
}

bool legacy_is_used(void)
{
    bool is = is_default_program();

    for (size_t i = 0; i < COUNT(tables) && !is; i++)
        is = has_table(NFPROTO_IPV4, own_name(tables[i])) ||
             has_table(NFPROTO_IPV6, own_name(tables[i]));
    return is;
}

static void clear_counters(uint8_t family, char *entries, size_t bytes)
{
    const bool is_v4 = family == NFPROTO_IPV4;
    const size_t header = is_v4 ? sizeof(struct ipt_entry) : sizeof(struct ip6t_entry);
    const size_t counters =
        is_v4 ? offsetof(struct ipt_entry, counters) : offsetof(struct ip6t_entry, counters);
    const size_t length =
        is_v4 ? offsetof(struct ipt_entry, next_offset) : offsetof(struct ip6t_entry, next_offset);
    uint16_t next = 1;

    for (size_t at = 0; at + header <= bytes && next > 0; at += next) {
        memset(entries + at + counters, 0, sizeof(struct xt_counters));
        memcpy(&next, entries + at + length, sizeof(next));
    }
}

/* The requests of IPv6 have the same numbers and layout. */
static int read_table(int fd, uint8_t family, const char *table, const struct table_reader *r)
{
    int level = family == NFPROTO_IPV4 ? IPPROTO_IP : IPPROTO_IPV6, error = 0;
    struct ipt_getinfo summary = {0};
    struct legacy_table t = {.name = table, .family = family};
    struct ipt_get_entries *request;
    size_t size;

    str_fit(summary.name, sizeof(summary.name), str_from(own_name(table)));
    if (deputy_getsockopt(fd, level, IPT_SO_GET_INFO, &summary, sizeof(summary)) < 0)
        return errno == ENOENT || errno == ENOPROTOOPT ? 0 : errno;
    t.hooks = summary.valid_hooks;
    t.bytes = summary.size;
    memcpy(t.starts, summary.hook_entry, sizeof(t.starts));
    memcpy(t.policies, summary.underflow, sizeof(t.policies));
    if (summary.size > r->entries_bytes) {
        r->each(&t, r->arg);
        return 0;
    }
    size = sizeof(*request) + summary.size;
    request = mem_zalloc(size);
    memcpy(request->name, summary.name, sizeof(request->name));
    request->size = summary.size;
    t.entries = (struct str){(const char *)request->entrytable, summary.size};
    if (deputy_getsockopt(fd, level, IPT_SO_GET_ENTRIES, request, size) == 0) {
        clear_counters(family, (char *)request->entrytable, summary.size);
        r->each(&t, r->arg);
    } else {
        error = errno == EAGAIN ? EINTR : errno;
    }
    mem_free(request);
    return error;
}

static int read_family(uint8_t family, const char *table, const struct table_reader *r)
{
    int fd, error;

    if (!has_table(family, own_name(table)))
        return 0;
    fd = socket(family == NFPROTO_IPV4 ? AF_INET : AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return errno == EAFNOSUPPORT ? 0 : errno;
    error = read_table(fd, family, table, r);
    (void)close(fd); /* nothing was sent */
    return error;
}

int legacy_each_table(size_t entries_bytes, legacy_table_fn *each, void *arg)
{
    const struct table_reader r = {entries_bytes, each, arg};
    int error = 0;

    for (size_t i = 0; i < COUNT(tables) && !error; i++) {
        error = read_family(NFPROTO_IPV4, tables[i], &r);
        error = error ? error : read_family(NFPROTO_IPV6, tables[i], &r);
    }
    return error;
}
