/* Heap memory that is always there: out of memory ends the process, because sizes are bounded
 * before anything is allocated.
 *
 * Secrets: private keys pass through the same buffers and arenas as any other document, so mem_free
 *          wipes what it frees. mem_realloc does not, and is not used for text.
 * Threads: any.
 */
#pragma once

#include "mesh/base/base.h"

void *mem_alloc(size_t bytes);  /* not cleared; 0 bytes gives a pointer too */
void *mem_zalloc(size_t bytes); /* cleared */
void *mem_realloc(void *p, size_t bytes);
void *mem_array(size_t count, size_t size); /* cleared; checks overflow */
void mem_free(void *p);                     /* NULL is fine */

/* Whether mem_free wipes on this thread; it does by default. Returns the previous setting. Only
 * the proxy's workers turn it off, because they free memory with every request. */
bool mem_set_wiping(bool on);
bool mem_is_wiping(void);

/* From now on, threads that wipe return the pages of each large block to the kernel as they free it.
 * glibc would keep several megabytes for each thread. Call it before other threads start. */
void mem_release_large_blocks(void);

/* Whether this thread keeps up to 2 MB of freed blocks for reuse; turn it off before the thread
 * ends. glibc keeps 7 of a size, and a worker begins and ends a hundred requests in one turn. */
void mem_set_caching(bool on);
void mem_trim_cache(void); /* free what this thread keeps */

#define MEM_NEW(type) ((type *)mem_zalloc(sizeof(type)))
