/* Any text as a token file. No line of the result begins with a comment. */
#include <stdlib.h>

#include "cmd/cli/token_file.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const void *bytes = data;
    struct str rest, line;
    struct buf text;

    buf_init(&text, 2 * size + 8);
    buf_add(&text, (struct str){bytes, size});
    token_file_clean(&text);
    rest = buf_str(&text);
    while (str_next(&rest, '\n', &line)) {
        if (str_starts(line, STR("#")) || str_starts(line, STR(";")))
            abort();
    }
    buf_done(&text);
    return 0;
}
