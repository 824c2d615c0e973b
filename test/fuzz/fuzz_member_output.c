/* A line of etcd's log: a reason is no longer than the line and a few words. */
#include <stdlib.h>

#include "cmd/server/storage/member_output.h"
#include "mesh/base/arena.h"
#include "mesh/base/xxh64.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str reason;
    struct arena a;

    arena_init(&a);
    reason = member_output_reason((struct str){(const char *)data, size}, &a);
    if (reason.n > size + 32)
        abort();
    (void)xxh64(reason, 0); /* it reads every byte, for the sanitizer */
    arena_done(&a);
    return 0;
}
