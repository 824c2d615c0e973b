#include "test/sim/run.h"

#include <execinfo.h>
#include <ftw.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#define RUN_CPU_S    60
#define SHRINK_SEEDS 2 /* that are tried for each smaller history */

/* Only in a build for coverage. exit() would call it too, but would flush simulated streams. */
__attribute__((weak)) void __gcov_dump(void); /* NOLINT(bugprone-reserved-identifier,cert-dcl*) */

__attribute__((noreturn)) static void give_up(const char *what)
{
    perror(what);
    exit(2);
}

/* Memory is preferred, because SQLite waits for a disk. */
static void make_folder(char out[PATH_MAX])
{
    const char *parent = getenv("TMPDIR");
    char pattern[PATH_MAX];

    if (!parent)
        parent = access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp";
    (void)snprintf(pattern, sizeof(pattern), "%s/weft-sim-XXXXXX", parent);
    if (!mkdtemp(pattern) || !realpath(pattern, out))
        give_up(pattern);
}

static int remove_entry(const char *path, const struct stat *s, int type, struct FTW *where)
{
    return remove(path);
}

static void print_stack(int number)
{
    void *frames[32];

    backtrace_symbols_fd(frames, backtrace(frames, COUNT(frames)), STDOUT_FILENO);
    (void)raise(number);
}

__attribute__((noreturn)) static void run_child(struct history h, const struct system_options *o)
{
    const struct sigaction at_crash = {.sa_handler = print_stack, .sa_flags = (int)SA_RESETHAND};

    umask(022);
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    setrlimit(RLIMIT_CPU, &(struct rlimit){RUN_CPU_S, RUN_CPU_S + 1});
    if (o->prints_trace) {
        sigaction(SIGABRT, &at_crash, NULL);
        sigaction(SIGSEGV, &at_crash, NULL);
        sigaction(SIGXCPU, &at_crash, NULL);
    }
    report->digest = system_run(o, history_play, &h);
    if (__gcov_dump)
        __gcov_dump();
    _exit(0);
}

void run_history(const struct history *h, bool prints_trace)
{
    char folder[PATH_MAX];
    const struct system_options o = {.seed = h->seed,
                                     .folder = folder,
                                     .prints_trace = prints_trace,
                                     .find_program = deploys_find_program};
    int status;
    pid_t child;

    if (!report)
        report =
            mmap(NULL, sizeof(*report), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (report == MAP_FAILED)
        give_up("mmap");
    *report = (struct report){0};
    make_folder(folder);
    (void)fflush(stdout);
    child = fork();
    if (child == 0)
        run_child(*h, &o);
    if (child < 0 || waitpid(child, &status, 0) < 0)
        give_up("fork");
    if (nftw(folder, remove_entry, 16, FTW_DEPTH | FTW_PHYS))
        give_up(folder);
    if (status != 0)
        report_finding("crash", "%s", strsignal(WTERMSIG(status)));
}

/* Keeps only this set of steps, if the finding stays. */
static bool try_steps(struct history *h, uint64_t kept, const char *kind)
{
    struct history smaller = {.seed = h->seed};

    for (size_t i = 0; i < h->count; i++) {
        smaller.steps[smaller.count] = h->steps[i];
        smaller.count += kept >> i & 1;
    }
    for (int i = 0; i < SHRINK_SEEDS; i++, smaller.seed++) {
        run_history(&smaller, false);
        if (report_find(kind)) {
            *h = smaller;
            return true;
        }
    }
    return false;
}

void run_shrink(struct history *h, const char *kind)
{
    try_steps(h, report_find(kind)->steps_taken, kind);
    for (size_t span = (h->count + 1) / 2; span > 0; span /= 2) {
        for (size_t end = h->count; end >= span; end -= span)
            try_steps(h, ~(((UINT64_C(1) << span) - 1) << (end - span)), kind);
    }
    run_history(h, false);
}

double run_cpu_seconds(void)
{
    struct rusage r;

    getrusage(RUSAGE_CHILDREN, &r);
    return (double)(r.ru_utime.tv_sec + r.ru_stime.tv_sec) +
           (double)(r.ru_utime.tv_usec + r.ru_stime.tv_usec) / 1e6;
}
