/* The limit for connection tracking, in a folder that stands for /proc. */
#include "cmd/agent/host/conntrack.h"

#include "cmd/agent/host/host_setup.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"
#include "test/test.h"

#define SYSCTL "sys/net/netfilter/nf_conntrack_"

static char proc[64];

static void put(const char *name, const char *format, unsigned number)
{
    char path[256], text[256];
    struct err err;

    (void)snprintf(path, sizeof(path), "%s/%s", proc, name);
    (void)snprintf(text, sizeof(text), "%s%u%s\n", format, number,
                   *format ? " kB\nMemFree: 1 kB" : "");
    CHECK_INT(file_write(path, str_from(text), 0644, &err), 0);
}

static uint64_t get(const char *name)
{
    char path[256];
    struct buf text;
    struct err err;
    uint64_t number = 0;

    (void)snprintf(path, sizeof(path), "%s/%s", proc, name);
    buf_init(&text, 64);
    CHECK_INT(file_read(path, &text, &err), 0);
    CHECK(str_uint(str_trim(buf_str(&text)), 0, UINT64_MAX, &number));
    buf_done(&text);
    return number;
}

static void make_host(unsigned memory_kb, unsigned limit, unsigned entries)
{
    char path[256];
    struct err err;

    str_fit(proc, sizeof(proc), STR("/tmp/weft-conntrack-XXXXXX"));
    CHECK(mkdtemp(proc) != NULL);
    (void)snprintf(path, sizeof(path), "%s/sys/net/netfilter", proc);
    CHECK_INT(file_mkdirs(path, 0755, &err), 0);
    put("meminfo", "MemTotal:      ", memory_kb);
    put(SYSCTL "max", "", limit);
    put(SYSCTL "buckets", "", limit);
    put(SYSCTL "count", "", entries);
}

static void remove_host(void)
{
    struct err err;

    CHECK_INT(file_remove_tree(proc, &err), 0);
}

TEST(a_small_limit_is_raised_by_the_memory_and_none_is_lowered)
{
    static const struct {
        unsigned memory_kb, limit;
        const char *setting;
        unsigned wanted;
    } rows[] = {
        {1000000, 8192, "auto", 125000},  {250000, 2048, "auto", 31250},
        {4000000, 65536, "auto", 262144}, {64000000, 262144, "auto", 0},
        {1000000, 500000, "auto", 0},     {1000000, 0, "auto", 0}, /* no limit */
        {1000000, 8192, "off", 0},        {1000000, 8192, "20000", 20000},
        {1000000, 8192, "4000", 0},       {64000000, 262144, "1000000", 1000000},
    };
    struct err err;

    for (size_t i = 0; i < COUNT(rows); i++) {
        make_host(rows[i].memory_kb, rows[i].limit, 0);
        CHECK_INT(conntrack_wanted_limit(proc, str_from(rows[i].setting)), rows[i].wanted);
        CHECK_INT(conntrack_raise(proc, rows[i].wanted ? rows[i].wanted : 1, &err), 0);
        CHECK_INT(get(SYSCTL "max"), MAX(rows[i].wanted, rows[i].limit));
        CHECK_INT(get(SYSCTL "buckets"), MAX(rows[i].wanted, rows[i].limit));
        remove_host();
    }
    CHECK_INT(conntrack_wanted_limit(proc, STR("auto")), 0); /* the module is not loaded */
}

TEST(a_table_is_a_problem_from_four_fifths_on)
{
    for (unsigned entries = 7999; entries <= 8000; entries++) {
        struct problems p = {0};

        make_host(1000000, 10000, entries);
        conntrack_problems(proc, &p);
        CHECK_INT(p.problems.count, entries == 8000);
        CHECK(entries < 8000 || strstr(p.problems.items[0].p, "conntrack_max = 20000"));
        problems_done(&p);
        remove_host();
    }
}

TEST(a_request_to_root_has_two_bounded_numbers)
{
    static const char *const wrong[] = {"", "1", "2 0", "1 -1", "1 16777217", "1 0 /etc", "1 0\n1"};
    struct host_request r;

    CHECK(host_request_parse(STR("1 125000\n"), &r));
    CHECK(r.wants_drop_in && r.conntrack_limit == 125000);
    for (size_t i = 0; i < COUNT(wrong); i++)
        CHECK(!host_request_parse(str_from(wrong[i]), &r));
}
