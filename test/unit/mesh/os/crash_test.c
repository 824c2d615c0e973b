/* Each test lets child processes die, and reads their standard error and their record. */
#include "mesh/os/crash.h"

#include <fcntl.h>
#include <link.h>
#include <pthread.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "mesh/os/core_dump.h"
#include "mesh/os/crash_record.h"
#include "mesh/os/file.h"
#include "mesh/os/log_recent.h"
#include "mesh/os/problems.h"
#include "test/test.h"

/* The layout of a slot, which other releases read too. */
enum { SLOT_BYTES = 1024, STATE_AT = 4, ENDED_AT = 16, OOM_KILLS_AT = 24, BOOT_AT = 32 };

extern const char program_start[] __asm__("__executable_start");

static const int fatal[] = {SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGABRT, SIGTRAP, SIGSYS};
static char folder[64], socket_path[96], record_path[128], said[8192];
static bool is_supervised;
static int sent;
static pid_t child;

__attribute__((destructor)) static void remove_folder(void)
{
    struct err err;

    if (folder[0])
        (void)file_remove_tree(folder, &err);
}

static void begin(void)
{
    remove_folder();
    str_fit(folder, sizeof(folder), STR("/tmp/weft-crash-XXXXXX"));
    CHECK(mkdtemp(folder));
    snprintf(socket_path, sizeof(socket_path), "%s/run/socket", folder);
    snprintf(record_path, sizeof(record_path), "%s.crashes", socket_path);
    is_supervised = false;
}

/* Run `work` as a daemon, with its standard error in `said`. Returns the signal that ended it. */
static int run(void (*work)(void))
{
    int ends[2], status;
    ssize_t n;

    CHECK(pipe2(ends, O_NONBLOCK) == 0);
    child = fork();
    if (child == 0) {
        dup2(ends[1], STDERR_FILENO);
        for (int i = 1; i <= SIGSYS; i++)
            signal(i, SIG_DFL); /* cmocka and sanitizers have handlers */
        alarm(60);
        core_dump_forbid();
        crash_install("weft-test");
        crash_record_open(socket_path, "agent", is_supervised);
        work();
        crash_record_close();
        _exit(0);
    }
    CHECK(waitpid(child, &status, 0) == child);
    n = read(ends[0], said, sizeof(said) - 1);
    said[MAX(n, 0)] = 0;
    close(ends[0]);
    close(ends[1]);
    return WIFSIGNALED(status) ? WTERMSIG(status) : -WEXITSTATUS(status);
}

#define CHECK_HAS(text, part) check_has((text), (part), __LINE__)
static void check_has(const char *text, const char *part, int line)
{
    if (!strstr(text, part))
        fail_msg("line %d: \"%s\" lacks \"%s\"", line, text, part);
}

static void print_status(void)
{
    struct problems p = {0};

    problems_add_raised(&p);
    for (size_t i = 0; i < p.problems.count; i++)
        fprintf(stderr, "problem: %.*s\n", STR_ARG(p.problems.items[i]));
    for (size_t i = 0; i < p.notes.count; i++)
        fprintf(stderr, "note: %.*s\n", STR_ARG(p.notes.items[i]));
}

/* What the next process reports. */
static const char *status(void)
{
    CHECK_INT(run(print_status), 0);
    return said;
}

static void send_signal(void)
{
    raise(sent);
}

static void die_of(int number)
{
    sent = number;
    CHECK_INT(run(send_signal), number);
}

static void patch(off_t at, int64_t value)
{
    const int fd = open(record_path, O_WRONLY);

    CHECK(pwrite(fd, &value, sizeof(value), at) == sizeof(value));
    close(fd);
}

/* ---- the line ---- */

TEST(each_fatal_signal_gives_a_line_and_a_problem)
{
    for (size_t i = 0; i < COUNT(fatal); i++) {
        begin();
        die_of(fatal[i]);
        CHECK_HAS(said, "ERROR weft-test crashed signal=SIG");
        CHECK_HAS(said, " sender=self ");
        CHECK_HAS(said, " 0x");
        CHECK_HAS(status(), "problem: the agent crashed at 20");
    }
}

static void check_first_frame(void (*function)(void))
{
    CHECK_HAS(said, " 0x");
    CHECK((uintptr_t)program_start + strtoul(strstr(said, " 0x"), NULL, 16) - (uintptr_t)function <
          512);
}

__attribute__((no_sanitize("address", "undefined"))) static void write_badly(void)
{
    static volatile int *volatile pointer = (int *)0xabc;

    *pointer = 1;
}

__attribute__((no_sanitize("address", "undefined"))) static void call_badly(void)
{
    static void (*volatile pointer)(void) = (void (*)(void))0xabc;

    pointer();
    _exit(1);
}

TEST(the_stack_begins_at_the_fault_and_has_no_bad_address)
{
    begin();
    CHECK_INT(run(write_badly), SIGSEGV);
    CHECK_HAS(said, "signal=SIGSEGV sender=kernel");
    check_first_frame(write_badly);
    CHECK_INT(run(call_badly), SIGSEGV);
    CHECK_HAS(said, "stack: unknown 0x");
    check_first_frame(call_badly);
}

#ifndef __SANITIZE_THREAD__ /* it blocks all signals in a handler, so the second fault is fatal */
__attribute__((no_sanitize("address", "undefined"))) static void smash_stack(void)
{
    ((volatile uintptr_t *)__builtin_frame_address(0))[1] = 0xabc; /* the return address */
    abort();
}

TEST(a_fault_of_the_unwinder_keeps_the_line_and_the_signal)
{
    begin();
    CHECK_INT(run(smash_stack), SIGABRT);
    CHECK_HAS(said, " 0x");
}
#endif

static void recurse(void)
{
    static void (*volatile again)(void) = recurse;
    volatile char room[256] = {0};

    again();
    room[1] = room[0];
}

static void *overflow(void *unused)
{
    sigset_t all;

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, NULL);
    pthread_setname_np(pthread_self(), "deep");
    crash_prepare_thread();
    recurse();
    return unused;
}

static void overflow_in_threads(void)
{
    pthread_t threads[4];

    for (size_t i = 0; i < COUNT(threads); i++)
        pthread_create(&threads[i], NULL, overflow, NULL);
    pthread_join(threads[0], NULL);
}

TEST(stack_overflows_in_threads_that_blocked_all_signals_give_one_line)
{
    begin();
    CHECK_INT(run(overflow_in_threads), SIGSEGV);
    CHECK_HAS(said, "thread=deep");
    CHECK_HAS(said, " 0x");
    CHECK(!strstr(said + 1, "ERROR"));
}

static void abort_with_stalled_log(void)
{
    while (write(STDERR_FILENO, said, 512) > 0)
        ;
    fcntl(STDERR_FILENO, F_SETFL, 0);
    abort();
}

static void print_recent_log(void)
{
    struct buf log;

    buf_init(&log, LOG_RECENT_BYTES);
    log_recent_write(&log);
    fprintf(stderr, "%.*s", STR_ARG(buf_str(&log)));
}

TEST(a_stalled_log_does_not_hold_the_process_and_the_next_one_has_the_line)
{
    begin();
    CHECK_INT(run(abort_with_stalled_log), SIGABRT);
    CHECK_INT(run(print_recent_log), 0);
    CHECK_HAS(said, "Z ERROR weft-test crashed signal=SIGABRT");
}

static void *abort_thread(void *unused)
{
    (void)unused;
    abort();
}

static int abort_in_another_thread(struct dl_phdr_info *object, size_t size, void *unused)
{
    pthread_t thread;

    (void)object, (void)size;
    pthread_create(&thread, NULL, abort_thread, unused);
    return pthread_join(thread, NULL);
}

/* Before glibc 2.35, the unwinder needs this lock. */
static void abort_with_locked_loader(void)
{
    dl_iterate_phdr(abort_in_another_thread, NULL);
}

TEST(a_lock_of_the_loader_does_not_hold_the_process)
{
    begin();
    CHECK_INT(run(abort_with_locked_loader), SIGABRT);
    CHECK_HAS(said, "crashed signal=SIGABRT");
}

TEST(an_earlier_handler_such_as_that_of_asan_stays)
{
    int how;

    if (fork() == 0) {
        signal(SIGSEGV, _exit);
        crash_install("weft-test");
        raise(SIGSEGV);
    }
    CHECK(wait(&how) > 0 && WIFEXITED(how) && WEXITSTATUS(how) == SIGSEGV);
}

/* ---- the record ---- */

static void crash_in_a_child(void)
{
    if (fork() == 0)
        abort();
    wait(NULL);
    crash_record_report();
    print_status();
}

TEST(a_stop_and_the_crash_of_a_child_are_not_reported)
{
    begin();
    is_supervised = true;
    die_of(SIGTERM);
    crash_record_killed(socket_path, child);
    die_of(SIGINT);
    die_of(SIGHUP);
    CHECK_INT(run(crash_in_a_child), 0);
    CHECK(!strstr(said, "problem"));
    CHECK_TEXT(status(), "");
}

TEST(a_kill_is_a_note_until_it_repeats_quickly)
{
    begin();
    die_of(SIGKILL);
    die_of(SIGKILL);
    CHECK_HAS(status(), "note: the agent ended abruptly 2 times");
    CHECK(!strstr(said, "problem"));
    die_of(SIGKILL);
    CHECK_HAS(status(), "problem: the agent crashed 3 times");
    patch(ENDED_AT, clock_wall_ms() - CRASH_LOOP_MS);
    CHECK(!strstr(status(), "problem"));
}

TEST(a_kill_is_a_problem_under_systemd_or_a_master)
{
    begin();
    die_of(SIGKILL);
    crash_record_killed(socket_path, child);
    CHECK_HAS(status(), "problem: the agent crashed before");
    begin();
    is_supervised = true;
    die_of(SIGKILL);
    CHECK_HAS(status(), "problem: the agent crashed before");
}

static void kill_a_predecessor(void)
{
    const pid_t other = fork();

    if (other == 0) {
        crash_record_open(socket_path, "agent", true);
        raise(SIGSTOP);
    }
    waitpid(other, NULL, WUNTRACED);
    crash_record_report();
    crash_record_forget(other);
    kill(other, SIGKILL);
    waitpid(other, NULL, 0);
}

TEST(a_running_process_and_one_that_a_stop_kills_are_not_reported)
{
    begin();
    CHECK_INT(run(kill_a_predecessor), 0);
    CHECK_TEXT(status(), "");
}

TEST(a_loss_of_power_is_not_reported)
{
    begin();
    is_supervised = true;
    die_of(SIGKILL);
    patch(BOOT_AT, 1);
    CHECK_TEXT(status(), "");
}

TEST(a_crash_is_reported_for_an_hour)
{
    begin();
    die_of(SIGSEGV);
    patch(ENDED_AT, clock_wall_ms() - CRASH_REPORT_MS + 60000);
    CHECK_HAS(status(), "problem");
    patch(ENDED_AT, clock_wall_ms() - CRASH_REPORT_MS);
    CHECK_TEXT(status(), "");
    patch(ENDED_AT, clock_wall_ms() + CRASH_REPORT_MS); /* the clock was set back */
    CHECK_TEXT(status(), "");
}

TEST(more_crashes_than_slots_are_reported)
{
    begin();
    for (unsigned i = 0; i < CRASH_SLOTS + 2; i++)
        die_of(SIGABRT);
    CHECK_HAS(status(), "crashed at least 31 times");
}

TEST(a_damaged_record_does_not_hide_the_next_crash)
{
    static const int64_t edges[] = {-1, 1, 2, 6, 7, INT64_MAX, INT64_MIN};
    static const off_t places[] = {0, STATE_AT, ENDED_AT, OOM_KILLS_AT, BOOT_AT, SLOT_BYTES - 8};

    for (size_t i = 0; i < COUNT(edges) * COUNT(places); i++) {
        begin();
        die_of(SIGABRT);
        patch(places[i / COUNT(edges)], edges[i % COUNT(edges)]);
        CHECK(truncate(record_path, SLOT_BYTES + (off_t)i) == 0);
        die_of(SIGABRT);
        CHECK_HAS(status(), "problem: the agent crashed");
    }
}

TEST(a_link_is_not_written_and_the_line_needs_no_record)
{
    char other[128];

    for (int is_hard = 0; is_hard < 2; is_hard++) {
        begin();
        CHECK_TEXT(status(), "");
        snprintf(other, sizeof(other), "%s/other", folder);
        CHECK(rename(record_path, other) == 0 &&
              (is_hard ? link : symlink)(other, record_path) == 0);
        die_of(SIGSEGV);
        CHECK_HAS(said, "will not report a crash");
        CHECK_HAS(said, "crashed signal=SIGSEGV");
        CHECK(unlink(record_path) == 0 && rename(other, record_path) == 0);
        CHECK_TEXT(status(), "");
    }
}
