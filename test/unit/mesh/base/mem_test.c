#include "test/test.h"

#include <fcntl.h>
#include <malloc.h>
#include <sys/mman.h>
#include <unistd.h>

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"

/* The allocator overwrites the start of a freed block itself. */
#define SECRET "................................................................private key"

/* Reads through the kernel, because the program may not touch freed memory. */
static bool secret_remains(uintptr_t address)
{
    int fd = open("/proc/self/mem", O_RDONLY | O_CLOEXEC);
    char bytes[sizeof(SECRET)];

    CHECK_INT(pread(fd, bytes, sizeof(bytes), (off_t)address), sizeof(bytes));
    close(fd);
    return memmem(bytes, sizeof(bytes), "private key", 11) != NULL;
}

TEST(strings_are_wiped_when_freed_unless_the_thread_opts_out)
{
    for (int wipes = 0; wipes <= 1; wipes++) {
        struct str s = str_copy(STR(SECRET));
        uintptr_t address = (uintptr_t)s.p;

        CHECK_INT(mem_set_wiping(wipes), !wipes);
        str_free(s);
        CHECK_INT(secret_remains(address), !wipes);
    }
}

TEST(buffers_are_wiped_when_they_grow_and_when_freed)
{
    uintptr_t first, last;
    struct buf b;

    buf_init(&b, 4096);
    buf_adds(&b, SECRET);
    first = (uintptr_t)b.p;
    buf_printf(&b, "%1000s", "");
    last = (uintptr_t)b.p;
    CHECK(secret_remains(last));
    buf_done(&b);
    CHECK(!secret_remains(first) && !secret_remains(last));
}

TEST(a_secret_is_wiped_even_if_the_thread_opts_out)
{
    uintptr_t first, last;
    struct secret s;

    (void)mallopt(M_PERTURB, 0); /* it would overwrite what weft has failed to wipe */
    mem_set_wiping(false);
    secret_init(&s, 4096);
    for (int use = 0; use < 2; use++) {
        buf_adds(&s.buf, SECRET);
        first = (uintptr_t)s.buf.p;
        buf_clear(&s.buf);
        CHECK(!secret_remains(first));
        buf_adds(&s.buf, SECRET);
        buf_printf(&s.buf, "%1000s", "");
        last = (uintptr_t)s.buf.p;
        CHECK(!secret_remains(first) && secret_remains(last));
        secret_done(&s);
        CHECK(!secret_remains(last));
    }
    mem_set_wiping(true);
}

TEST(arenas_are_wiped_when_freed)
{
    uintptr_t address;
    struct arena a;

    (void)mallopt(M_PERTURB, 0); /* it would overwrite what weft has failed to wipe */
    arena_init(&a);
    address = (uintptr_t)arena_str(&a, STR(SECRET)).p;
    CHECK(secret_remains(address));
    arena_done(&a);
    CHECK(!secret_remains(address));
}

TEST(a_thread_that_caches_gets_whole_and_cleared_blocks_of_every_size)
{
    enum { BLOCKS = 200 };
    struct {
        unsigned char *p;
        size_t n;
    } blocks[BLOCKS] = {{0}};
    uint64_t seed = 1;

    mem_set_caching(true);
    for (unsigned round = 0; round < 20000; round++) {
        size_t at, n;

        seed = seed * 6364136223846793005u + 1442695040888963407u;
        at = (seed >> 20) % BLOCKS;
        n = (seed >> 40) % (round % 4 ? 200 : 9000);
        for (size_t i = 0; i < blocks[at].n; i++)
            CHECK_INT(blocks[at].p[i], at + 1);
        mem_free(blocks[at].p);
        blocks[at].p = mem_zalloc(blocks[at].n = n);
        CHECK(malloc_usable_size(blocks[at].p) >= n);
        for (size_t i = 0; i < n; i++)
            CHECK_INT(blocks[at].p[i], 0);
        memset(blocks[at].p, (int)at + 1, n);
        if (round % 5000 == 0)
            mem_trim_cache();
    }
    for (size_t at = 0; at < BLOCKS; at++)
        mem_free(blocks[at].p);
    mem_set_caching(false);
}

TEST(the_pages_of_a_large_block_return_to_the_kernel_and_its_neighbours_stay)
{
    enum { BYTES = 100 << 10 }; /* glibc does not map it by itself */
    const uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    unsigned char *blocks[3], is_resident = 1;
    uintptr_t middle;

    (void)mallopt(M_PERTURB, 0); /* it would write to the freed block */
    mem_release_large_blocks();
    for (size_t i = 0; i < COUNT(blocks); i++)
        blocks[i] = memset(mem_alloc(BYTES), 7, BYTES);
    middle = ((uintptr_t)blocks[1] + BYTES / 2) / page * page;
    mem_free(blocks[1]);
    CHECK_INT(mincore((void *)middle, page, &is_resident), 0);
    CHECK_INT(is_resident & 1, 0);
    for (size_t i = 0; i < BYTES; i++)
        CHECK(blocks[0][i] == 7 && blocks[2][i] == 7);
    mem_free(blocks[0]);
    mem_free(blocks[2]);
}
