#include "mesh/base/mem.h"

#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "mesh/base/mem_checker.h"

#define CLASS_BYTES  16u /* blocks of class c have room for 16 c + 8 bytes, as glibc's do */
#define CLASS_MAX    512u
#define CACHED_BYTES (2u << 20)
#define LARGE_BYTES  (64u << 10)

/* Links are masked with their own address, so that a stray write cannot choose the next block. */
struct cached {
    uintptr_t masked_next;
};

struct cache {
    struct cached *first[CLASS_MAX + 1];
    size_t bytes;
};

static size_t page_bytes; /* 0: large blocks are not released */
static _Thread_local bool is_wiping = true;
static _Thread_local struct cache *cache;

static uintptr_t mask_of(const struct cached *block)
{
    return (uintptr_t)block >> 12;
}

static void *take_cached(size_t bytes)
{
    size_t class = bytes / CLASS_BYTES + (bytes % CLASS_BYTES > 8);
    struct cached *block;

    class = MAX(class, (size_t)1);
    block = cache && class <= CLASS_MAX ? cache->first[class] : NULL;
    if (!block)
        return NULL;
    cache->first[class] = (struct cached *)(block->masked_next ^ mask_of(block));
    cache->bytes -= class * CLASS_BYTES;
    assert((uintptr_t)cache->first[class] % CLASS_BYTES == 0);
    return block;
}

static bool put_cached(struct cached *block)
{
    size_t class = (malloc_usable_size(block) - 8) / CLASS_BYTES;

    if (class < 1 || class > CLASS_MAX || cache->bytes >= CACHED_BYTES)
        return false;
    assert(block != cache->first[class]); /* freed twice */
    block->masked_next = (uintptr_t)cache->first[class] ^ mask_of(block);
    cache->first[class] = block;
    cache->bytes += class * CLASS_BYTES;
    return true;
}

void mem_trim_cache(void)
{
    for (size_t class = 1; cache && cache->bytes > 0; class++) {
        while (cache->first[class])
            free(take_cached(class * CLASS_BYTES));
    }
}

void mem_set_caching(bool on)
{
    mem_trim_cache();
    free(cache);
    cache = NULL;
    if (on && !HAS_MEM_CHECKER)
        cache = MEM_NEW(struct cache);
}

__attribute__((noreturn)) static void out_of_memory(void)
{
    static const char text[] = "out of memory\n";

    if (write(STDERR_FILENO, text, sizeof(text) - 1) < 0)
        _exit(70); /* nobody listens; EX_SOFTWARE */
    abort();
}

void *mem_alloc(size_t bytes)
{
    void *p = take_cached(bytes);

    if (!p)
        p = malloc(bytes ? bytes : 1);
    if (!p)
        out_of_memory();
    return p;
}

void *mem_zalloc(size_t bytes)
{
    void *p = take_cached(bytes);

    return p ? memset(p, 0, bytes) : mem_array(1, bytes);
}

void *mem_array(size_t count, size_t size)
{
    void *p = count && size ? calloc(count, size) : calloc(1, 1);

    if (!p)
        out_of_memory();
    return p;
}

void *mem_realloc(void *p, size_t bytes)
{
    void *q = realloc(p, bytes ? bytes : 1);

    if (!q)
        out_of_memory();
    return q;
}

bool mem_set_wiping(bool on)
{
    bool was = is_wiping;

    is_wiping = on;
    return was;
}

bool mem_is_wiping(void)
{
    return is_wiping;
}

void mem_release_large_blocks(void)
{
    page_bytes = (size_t)sysconf(_SC_PAGESIZE);
}

static void release_pages(char *p, size_t bytes)
{
    size_t skip = page_bytes - (uintptr_t)p % page_bytes;

    if (bytes > skip) /* after a failure the pages only stay */
        (void)madvise(p + skip, (bytes - skip) / page_bytes * page_bytes, MADV_DONTNEED);
}

/* Not inlined, because _FORTIFY_SOURCE would refuse to write beyond the size that was requested. */
__attribute__((noinline)) void mem_free(void *p)
{
    size_t bytes = is_wiping && p ? malloc_usable_size(p) : 0;

    if (bytes > 0)
        explicit_bzero(p, bytes);
    if (bytes >= LARGE_BYTES && page_bytes)
        release_pages(p, bytes);
    if (!cache || !p || !put_cached(p))
        free(p);
}
