/* Decoding the result of decoding any bytes changes nothing. */
#include <stdlib.h>

#include "mesh/format/encoding.h"
#include "mesh/format/ini.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void must(bool good)
{
    if (!good)
        abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const void *bytes = data;
    struct str in = {bytes, size}, out = in, again;
    struct findings f;
    struct arena a;

    arena_init(&a);
    findings_init(&f, &a);
    if (encoding_read(in, STR("fuzz"), &a, &out, &f) != 0) {
        must(f.errors == 1 && f.first->line > 0 && f.first->column > 0);
    } else if (encoding_check(out, STR("fuzz"), &f) == 0 && !str_starts(out, STR("\xEF\xBB\xBF"))) {
        must(out.n <= size + size / 2); /* two bytes of UTF-16 can need three in UTF-8 */
        must(encoding_read(out, STR("fuzz"), &a, &again, &f) == 0 && str_eq(again, out));
    }
    again = ini_mask_comments(in, &a);
    must(again.n == size);
    for (size_t i = 0; i < size; i++)
        must(again.p[i] == in.p[i] || (data[i] >= 0x80 && again.p[i] == '?'));
    arena_done(&a);
    return 0;
}
