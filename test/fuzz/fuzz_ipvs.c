/* Any text is read as /proc/net/ip_vs; each row uses up a part of it. */
#include <stdlib.h>

#include "cmd/agent/ports/director.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str table = {(const char *)data, size};
    struct director_route row = {0};

    for (size_t left = size; director_next_route(&table, &row); left = table.n) {
        if (table.n >= left)
            abort();
    }
    return 0;
}
