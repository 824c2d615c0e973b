/* A saved firewall: the result is never longer, and a second pass removes nothing more. */
#include <stdlib.h>

#include "cmd/agent/host/saved_rules.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf once, twice;

    buf_init(&once, size + 1);
    buf_init(&twice, size + 1);
    if (saved_rules_filter((struct str){(const char *)data, size}, &once) &&
        (once.failed || !saved_rules_filter(buf_str(&once), &twice) ||
         !str_eq(buf_str(&once), buf_str(&twice))))
        abort();
    buf_done(&once);
    buf_done(&twice);
    return 0;
}
