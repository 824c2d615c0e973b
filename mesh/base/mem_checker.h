/* Whether this build is for a tool that checks the use of memory: a sanitizer, or valgrind. Such a
 * tool knows only the blocks of malloc, so caches and arenas must not hide objects from it. */
#pragma once

#include <stdbool.h>

#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__) || defined(FUZZING) ||           \
    defined(FOR_VALGRIND)
#define HAS_MEM_CHECKER true
#else
#define HAS_MEM_CHECKER false
#endif
