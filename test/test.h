/* Tests on cmocka. A test is a sentence: TEST(longest_prefix_wins) { ... } registers itself; a failing
 * CHECK prints file:line with both values and ends that test. `PROGRAM substring` runs only tests whose
 * name holds the substring.
 *
 * Each test begins with frozen clocks, so a timer fires only when loop_advance reaches it. A test
 * that shares its time with another process or a library calls clock_thaw first.
 */
#pragma once

#include <malloc.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <cmocka.h>

#include "mesh/base/clock.h"
#include "mesh/base/str.h"

/* What ends a test, as clang's analyzer has to know it: behind a CHECK its condition holds. */
#ifdef __clang_analyzer__
#define _assert_true(is_true, text, file, line) ((is_true) ? (void)0 : abort())
#define _assert_int_equal(a, b, file, line)     ((a) == (b) ? (void)0 : abort())
#define _fail(file, line) ((void)(file), (void)(line), abort())
#define _skip(file, line)                       abort()
#endif

/* Where a test without its files fails instead of being skipped. */
__attribute__((unused)) static bool test_is_ci(void)
{
    const char *ci = getenv("CI");

    return ci && strcmp(ci, "true") == 0;
}

/* Milliseconds that pass even while the clocks are frozen: for giving up on a wait. */
__attribute__((unused)) static int64_t test_real_ms(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

#define TEST_MAX 512

static struct CMUnitTest test_list[TEST_MAX];
static size_t test_count;

static bool test_has_system_clock;

/* At file scope: no test of this program freezes the clocks. */
#define TESTS_USE_SYSTEM_CLOCK()                                                                   \
    __attribute__((constructor)) static void use_system_clock(void)                                \
    {                                                                                              \
        test_has_system_clock = true;                                                              \
    }

__attribute__((unused)) static int test_begin(__attribute__((unused)) void **state)
{
    if (!test_has_system_clock)
        clock_freeze();
    return 0;
}

#define TEST_IF(id, applies)                                                                       \
    static void test_##id(void **state);                                                           \
    __attribute__((constructor)) static void register_##id(void)                                   \
    {                                                                                              \
        if (applies)                                                                               \
            test_list[test_count++] = (struct CMUnitTest){#id, test_##id, test_begin, NULL, NULL}; \
    }                                                                                              \
    static void test_##id(__attribute__((unused)) void **state)

#define TEST(id) TEST_IF(id, true)
/* make MODULES=none leaves it out, because it uses a module's kinds, routes or settings. */
#define TEST_WITH_MODULES(id) TEST_IF(id, !getenv("WEFT_WITHOUT_MODULES"))

#define CHECK(cond)           assert_true(cond)
#define CHECK_INT(got, want)  assert_int_equal((got), (want))
#define CHECK_TEXT(got, want) assert_string_equal((got), (want))
#define CHECK_STR(got, want)  test_check_str((got), (want), __FILE__, __LINE__)

/* A slice equals a C string. */
__attribute__((unused)) static void test_check_str(struct str got, const char *want, const char *file,
                                                   int line)
{
    if (got.n == strlen(want) && (got.n == 0 || memcmp(got.p, want, got.n) == 0))
        return;
    print_error("got \"%.*s\", want \"%s\"\n", STR_ARG(got), want);
    _fail(file, line);
}

int main(int argc, char **argv)
{
    const char *name = strrchr(argv[0], '/') ? strrchr(argv[0], '/') + 1 : argv[0];
    size_t kept = 0;

    for (size_t i = 0; i < test_count; i++) {
        if (argc < 2 || strstr(test_list[i].name, argv[1]))
            test_list[kept++] = test_list[i];
    }
    if (kept == 0) {
        fprintf(stderr, "%s: no test matches\n", name);
        return 2;
    }
    /* Large blocks come filled, so that a member that was never set is not zero by chance. */
    (void)mallopt(M_PERTURB, 0x5a);
    return _cmocka_run_group_tests(name, test_list, kept, NULL, NULL);
}
