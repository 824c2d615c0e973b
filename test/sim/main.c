/* The command line of the simulation; docs/development/simulation.md describes it. */
#include <glob.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "test/sim/run.h"

#define OPEN_FOLDER    "test/sim/open/"
#define PASSING_FOLDER "test/sim/passing/"
#define OPEN_SEEDS     100 /* of which one must show an open finding, which may be a race */

static const char usage[] =
    "usage: sim seeds FIRST LAST    run these seeds, and shrink the first new finding\n"
    "       sim search SECONDS      the same with new seeds, for so much CPU time\n"
    "       sim survey FIRST LAST   list all findings of these seeds, also open ones\n"
    "       sim histories           check the files of " OPEN_FOLDER " and " PASSING_FOLDER "\n"
    "       sim trace SEED [FILE]   print the trace of a seed's own history, or of the file's\n"
    "Run it at the top of the source tree.\n";

static struct {
    unsigned histories, judged_calls;
    int64_t simulated_ms;
} totals;

static void run_counted(const struct history *h)
{
    run_history(h, false);
    totals.histories++;
    totals.judged_calls += report->judged_calls;
    totals.simulated_ms += report->simulated_ms;
}

static int print_totals(void)
{
    printf("sim: %u histories, %u judged calls, %" PRId64 " simulated seconds in %.1f s of CPU\n",
           totals.histories, totals.judged_calls, totals.simulated_ms / 1000, run_cpu_seconds());
    return 0;
}

static bool is_open(const char *kind)
{
    char path[PATH_MAX];

    (void)snprintf(path, sizeof(path), OPEN_FOLDER "%.*s", NAME_MAX, kind);
    return access(path, F_OK) == 0;
}

static const struct violation *find_new(void)
{
    for (size_t i = 0; i < report->finding_count; i++) {
        if (!is_open(report->findings[i].kind))
            return &report->findings[i];
    }
    return NULL;
}

static int fail_with_history(struct history h, struct violation v)
{
    printf("FAILED: seed %" PRIu64 ": %s: %s\n", h.seed, v.kind, v.detail);
    run_shrink(&h, v.kind);
    printf("\n%s\nTo repeat it, put these steps in FILE, and run: sim trace %" PRIu64 " FILE\n",
           report->transcript, h.seed);
    history_print(&h);
    return 1;
}

static int run_seeds(uint64_t first, uint64_t last, uint64_t seconds)
{
    for (uint64_t seed = first; seed <= last && run_cpu_seconds() < (double)seconds; seed++) {
        const struct history h = history_draw(seed);

        run_counted(&h);
        if (find_new())
            return fail_with_history(h, *find_new());
    }
    return print_totals();
}

static int search(uint64_t seconds)
{
    uint32_t first;

    if (getrandom(&first, sizeof(first), 0) < 0)
        abort();
    printf("sim: seeds from %" PRIu32 "\n", first);
    return run_seeds(first, UINT64_MAX, seconds);
}

static int survey(uint64_t first, uint64_t last)
{
    for (uint64_t seed = first; seed <= last; seed++) {
        const struct history h = history_draw(seed);

        run_counted(&h);
        for (const struct violation *v = report->findings;
             v < report->findings + report->finding_count; v++)
            printf("%" PRIu64 " %s %s: %.*s\n", seed, is_open(v->kind) ? "open" : "new", v->kind,
                   (int)strcspn(v->detail, "\n"), v->detail);
    }
    return print_totals();
}

static int check_open(const char *path, struct history h)
{
    for (; h.seed <= OPEN_SEEDS; h.seed++) {
        run_counted(&h);
        if (report_find(path + strlen(OPEN_FOLDER)))
            return 0;
    }
    printf(
        "FAILED: %s shows its finding no more; if that is mended, move the file to " PASSING_FOLDER
        "\n",
        path);
    return 1;
}

static int check_passing(const char *path, struct history h)
{
    run_counted(&h);
    if (report->finding_count > 0) {
        printf("%s:\n", path);
        return fail_with_history(h, report->findings[0]);
    }
    if ((size_t)__builtin_popcountll(report->steps_taken) == h.count && report->judged_calls > 0)
        return 0;
    printf("FAILED: %s has a step without an effect, or no call that is judged\n", path);
    return 1;
}

static int check_files(const char *pattern, int (*check)(const char *path, struct history h))
{
    glob_t files = {0};
    struct history h;
    int failed = 0;

    (void)glob(pattern, 0, NULL, &files); /* there may be none */
    for (size_t i = 0; i < files.gl_pathc; i++)
        failed |= !history_read(files.gl_pathv[i], &h) || check(files.gl_pathv[i], h);
    globfree(&files);
    return failed;
}

static int check_histories(void)
{
    if (check_files(PASSING_FOLDER "*", check_passing) || check_files(OPEN_FOLDER "*", check_open))
        return 1;
    return print_totals();
}

static int trace(uint64_t seed, const char *path)
{
    struct history h = history_draw(seed);

    if (path && !history_read(path, &h))
        return 2;
    h.seed = seed;
    run_history(&h, true);
    printf("digest %016" PRIx64 "\n", report->digest);
    return find_new() != NULL;
}

int main(int argc, char **argv)
{
    const char *command = argc > 1 && access(PASSING_FOLDER, F_OK) == 0 ? argv[1] : "";
    uint64_t first = 0, last = 0;
    const bool has_number = argc > 2 && str_uint(str_from(argv[2]), 0, INT64_MAX, &first);
    const bool has_range =
        has_number && argc == 4 && str_uint(str_from(argv[3]), first, INT64_MAX, &last);

    if (strcmp(command, "seeds") == 0 && has_range)
        return run_seeds(first, last, UINT64_MAX);
    if (strcmp(command, "search") == 0 && has_number && argc == 3)
        return search(first);
    if (strcmp(command, "survey") == 0 && has_range)
        return survey(first, last);
    if (strcmp(command, "histories") == 0 && argc == 2)
        return check_histories();
    if (strcmp(command, "trace") == 0 && has_number && argc <= 4)
        return trace(first, argv[3]);
    fputs(usage, stderr);
    return 2;
}
