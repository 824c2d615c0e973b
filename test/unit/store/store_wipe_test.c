/* What a store has held does not stay in freed memory. */
#include "test/unit/fixtures/store_world.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MARK       'Z'
#define MARK_RUN   200u
#define REGION_MAX (64u << 20) /* larger ones are a sanitizer's records */

static bool region_has_mark(int memory, unsigned long start, unsigned long end)
{
    char page[4096];
    size_t run = 0;

    for (; start < end && run < MARK_RUN; start += sizeof(page)) {
        ssize_t n = pread(memory, page, sizeof(page), (off_t)start);

        for (ssize_t i = 0; i < n && run < MARK_RUN; i++)
            run = page[i] == MARK ? run + 1 : 0;
    }
    explicit_bzero(page, sizeof(page));
    return run == MARK_RUN;
}

static bool heap_has_mark(void)
{
    FILE *maps = fopen("/proc/self/maps", "re");
    int memory = open("/proc/self/mem", O_RDONLY | O_CLOEXEC);
    char line[512], *rest;
    bool has = false;

    while (maps && !has && fgets(line, sizeof(line), maps)) {
        unsigned long start = strtoul(line, &rest, 16), end = strtoul(rest + 1, &rest, 16);

        if (strncmp(rest, " rw", 3) == 0 && !strstr(rest, "[stack]") && end - start <= REGION_MAX)
            has = region_has_mark(memory, start, end);
    }
    if (maps)
        (void)fclose(maps);
    (void)close(memory);
    return has;
}

TEST(a_closed_store_leaves_no_value_in_memory)
{
    char value[10000] = "";
    struct world w;

    (void)mallopt(M_PERTURB, 0); /* it would overwrite what weft has failed to wipe */
    w = world_open();
    for (size_t n = MARK_RUN; n < sizeof(value); n *= 2) {
        memset(value, MARK, n);
        world_put(&w, "/key", value);
        CHECK_INT(world_get(&w, "/key").value.n, n);
    }
    explicit_bzero(value, sizeof(value));
    CHECK(heap_has_mark());
    world_close(&w);
    CHECK(!heap_has_mark());
}

TEST(an_erased_value_leaves_the_memory_of_an_open_store)
{
    char value[10000] = "", key[32];
    struct world w;

    (void)mallopt(M_PERTURB, 0);
    w = world_open();
    for (size_t n = MARK_RUN + 50; n < sizeof(value); n += n / 2) {
        memset(value, MARK, n);
        world_put(&w, "/key", value);
        memset(value, 'a', n);
        for (int i = 0; i < 4; i++) { /* neighbours make SQLite move it between pages */
            (void)snprintf(key, sizeof(key), "/%c%zu", "ajlz"[i], n);
            world_put(&w, key, value + n / 2);
        }
        CHECK(heap_has_mark());
        OK(store_erase_past(w.store, world_put(&w, "/key", "short"), &w.err));
        CHECK_STR(world_get(&w, "/key").value, "short");
        CHECK(!heap_has_mark());
    }
    world_close(&w);
}
