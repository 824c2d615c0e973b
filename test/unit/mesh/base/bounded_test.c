#include "mesh/base/bounded.h"

#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "test/test.h"

#define CAP 3u

static void append(size_t times)
{
    size_t items[CAP], count = 0;

    for (size_t i = 0; i < times; i++)
        NEXT_IN(items, count) = i;
    _exit(count != times || items[CAP - 1] != CAP - 1);
}

static void check_room(size_t n)
{
    bounded_check(n, CAP);
    _exit(0);
}

static int status_of(void (*writer)(size_t), size_t n)
{
    const pid_t child = fork();
    int status;

    if (child == 0) {
        prctl(PR_SET_DUMPABLE, 0);
        signal(SIGABRT, SIG_DFL);
        writer(n);
    }
    CHECK_INT(waitpid(child, &status, 0), child);
    return status;
}

TEST(the_whole_capacity_can_be_used)
{
    CHECK_INT(status_of(append, CAP), 0);
    CHECK_INT(status_of(check_room, CAP), 0);
}

TEST(one_more_aborts)
{
    CHECK_INT(WTERMSIG(status_of(append, CAP + 1)), SIGABRT);
    CHECK_INT(WTERMSIG(status_of(check_room, CAP + 1)), SIGABRT);
}
