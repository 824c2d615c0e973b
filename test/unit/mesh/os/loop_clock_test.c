/* A loop whose clock jumps ahead of the kernel's timers, as with test/fault/clock.c. */
#include "test/test.h"

#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#include "mesh/os/loop.h"

#define HOUR_S 3600

enum { NOTE_TIMER = 1, NOTE_WATCHDOG = 2 };

static time_t ahead_s;
static unsigned noted;

int clock_gettime(clockid_t id, struct timespec *t) /* NOLINT(readability-inconsistent-*) */
{
    int result = (int)syscall(SYS_clock_gettime, id, t);

    t->tv_sec += ahead_s;
    return result;
}

static void run(struct task *t, unsigned notes)
{
    (void)t; /* there is one */
    noted |= notes;
}

TEST(a_timer_fires_after_the_clock_has_passed_a_distant_one)
{
    const struct itimerspec soon = {.it_value = {.tv_nsec = 1}},
                            late = {.it_value = {.tv_sec = 10}};
    const int fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
    struct err err = {0};
    struct loop *loop = loop_new(&err);
    struct watch watchdog = {0};
    struct timer timer = {0};
    struct task task = {0};

    clock_thaw();
    assert_non_null(loop);
    task_init(&task, loop, run);
    timer_init(&timer, &task, NOTE_TIMER);
    watch_init(&watchdog, &task, fd, NOTE_WATCHDOG, 0);
    watch_want(&watchdog, true, false);
    timer_in(&timer, HOUR_S * INT64_C(1000));
    CHECK_INT(timerfd_settime(fd, 0, &soon, NULL), 0);
    loop_turn(loop, INT64_MAX);
    CHECK_INT(noted, NOTE_WATCHDOG);

    CHECK_INT(timerfd_settime(fd, 0, &late, NULL), 0);
    ahead_s = 2 * (time_t)HOUR_S;
    loop_turn(loop, 0);
    noted = 0;
    timer_in(&timer, 200);
    while (!noted)
        loop_turn(loop, INT64_MAX);
    CHECK_INT(noted, NOTE_TIMER);
    watch_close(&watchdog);
    loop_free(loop);
}
