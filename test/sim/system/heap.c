/* A heap whose addresses are the same in every run, because the product's caches hash pointers.
 * Blocks that libc has allocated for the product go back to libc. */
#include "test/sim/system/parts.h"

#define HEAP_AT    UINT64_C(0x2000000000)
#define HEAP_BYTES (UINT64_C(2) << 30)
#define ALIGNMENT  16u
#define CLASSES    112u

/* It stands before each block. */
struct header {
    struct header *next_free;
    uint32_t class;
    uint32_t is_used;
};

static struct header *free_blocks[CLASSES];
static uintptr_t heap_end;

/* There are four sizes for each power of two. */
static size_t size_of(unsigned class)
{
    return (size_t)(4 + class % 4) << (class / 4 + 3);
}

static unsigned class_of(size_t bytes)
{
    unsigned class = bytes < 64 ? 0 : 4 * (unsigned)(58 - __builtin_clzl(bytes));

    while (size_of(class) < bytes)
        class ++;
    assert(class < CLASSES);
    return class;
}

static struct header *header_of(void *p)
{
    return (uintptr_t)p - HEAP_AT < HEAP_BYTES ? (struct header *)p - 1 : NULL;
}

void *sim_aligned_alloc(size_t alignment, size_t bytes)
{
    const unsigned class = class_of(bytes);
    struct header *h = free_blocks[class];

    if (!heap_end) {
        heap_end = (uintptr_t)mmap((void *)HEAP_AT, HEAP_BYTES, PROT_READ | PROT_WRITE,
                                   MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
        assert(heap_end == HEAP_AT);
    }
    alignment = MAX(alignment, ALIGNMENT);
    if (h && ((uintptr_t)(h + 1) & (alignment - 1)) == 0) {
        free_blocks[class] = h->next_free;
    } else {
        h = (struct header *)((heap_end + sizeof(*h) + alignment - 1) & ~(alignment - 1)) - 1;
        heap_end = (uintptr_t)(h + 1) + size_of(class);
        assert(heap_end <= HEAP_AT + HEAP_BYTES);
    }
    *h = (struct header){.class = class, .is_used = true};
    return h + 1;
}

void *sim_malloc(size_t bytes)
{
    return sim_aligned_alloc(ALIGNMENT, bytes);
}

void *sim_calloc(size_t count, size_t size)
{
    return memset(sim_malloc(count * size), 0, count * size);
}

void sim_free(void *p)
{
    struct header *h = header_of(p);

    if (!h) {
        free(p);
        return;
    }
    assert(h->is_used);
    h->is_used = false;
    h->next_free = free_blocks[h->class];
    free_blocks[h->class] = h;
}

size_t sim_malloc_usable_size(void *p)
{
    const struct header *h = header_of(p);

    return h ? size_of(h->class) : malloc_usable_size(p);
}

void *sim_realloc(void *p, size_t bytes)
{
    void *larger;

    if (!p)
        return sim_malloc(bytes);
    if (bytes <= sim_malloc_usable_size(p))
        return p;
    larger = memcpy(sim_malloc(bytes), p, sim_malloc_usable_size(p));
    sim_free(p);
    return larger;
}

int sim_malloc_trim(size_t pad)
{
    return 0;
}

int sim_madvise(void *p, size_t bytes, int advice)
{
    return 0;
}
