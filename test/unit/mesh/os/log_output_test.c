/* A daemon's log whose reader has stopped. */
#include "mesh/os/log_output.h"

#include <sys/socket.h>
#include <unistd.h>

#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "test/test.h"

#define LINES 5000 /* more than a pipe or a socket holds */

static bool has_problem(struct str code)
{
    struct problems p = {0};
    bool has = false;

    problems_add_raised(&p);
    for (size_t i = 0; i < p.problems.count; i++)
        has |= str_eq(p.problems.codes[i], code);
    problems_done(&p);
    return has;
}

TEST(lines_that_nobody_reads_are_dropped_and_counted)
{
    static char text[1 << 20];
    uint64_t before = log_output_dropped(), lost;
    int saved = dup(STDERR_FILENO), ends[2];
    size_t lines = 0;
    ssize_t n;

    CHECK_INT(pipe(ends), 0);
    log_name("daemon");
    dup2(ends[1], STDERR_FILENO);
    for (size_t i = 0; i < LINES; i++)
        log_error("%300zu", i);
    lost = log_output_dropped() - before;
    n = read(ends[0], text, sizeof(text));
    log_error("read again");
    dup2(saved, STDERR_FILENO);
    log_name(NULL);
    for (ssize_t i = 0; i < n; i++)
        lines += text[i] == '\n';
    CHECK(lost > 0 && has_problem(STR("log-lost")));
    CHECK_INT(lines + lost, LINES);
    close(ends[1]);
    n = read(ends[0], text, sizeof(text));
    CHECK(n > 0 && str_ends((struct str){text, (size_t)n}, STR("read again\n")));
    close(ends[0]);
    close(saved);
}

TEST(entries_that_the_journal_does_not_take_are_dropped)
{
    uint64_t before = log_output_dropped();
    int ends[2];

    CHECK_INT(socketpair(AF_UNIX, SOCK_DGRAM, 0, ends), 0);
    for (size_t i = 0; i < LINES; i++)
        CHECK(log_output_write(ends[0], true, STR("entry")));
    CHECK(log_output_dropped() > before);
    close(ends[0]);
    close(ends[1]);
}
