/* The arguments of weft publish. A host that is accepted is read as itself again. */
#include <stdlib.h>

#include "cmd/modules/sites/plan/input.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = {(const char *)data, size};
    struct site_backend backend;
    struct str first, again;
    struct arena a;
    struct err err;
    uint64_t n;

    arena_init(&a);
    if (site_read_host(text, &a, &first, &err) == 0 &&
        site_read_host(first, &a, &again, &err) == 0 && !str_eq(first, again))
        abort();
    if (site_read_backend(text, &a, &backend, &err) == 0 && backend.host.n == 0)
        abort();
    if ((site_read_size(text, &n) || site_read_rate(text, &n, &first)) && (n == 0 || n > INT64_MAX))
        abort();
    arena_done(&a);
    return 0;
}
