/* The first line is a path, and the rest an ignore file. A line that is added last decides. */
#include <stdlib.h>

#include "mesh/base/buf.h"
#include "mesh/format/ignore.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const void *bytes = data;
    struct str text = {bytes, size}, path;
    struct buf longer;

    if (!str_cut(&text, '\n', &path))
        return 0;
    (void)ignore_match(text, path, true);
    buf_init(&longer, size + 8);
    buf_add(&longer, text);
    buf_adds(&longer, "\n!*\n");
    if (ignore_match(buf_str(&longer), path, false) != IGNORE_INCLUDED)
        abort();
    buf_done(&longer);
    return 0;
}
