/* Messages of a module's process. What must hold: an accepted frame can be forwarded, byte by byte
 * the same, and its fields can be read. */
#include <stdint.h>
#include <stdlib.h>

#include "cmd/modules/extensions/wasm/wasm_message.h"

static void must(bool fact)
{
    if (!fact)
        abort();
}

static uint32_t count(struct wasm_fields list)
{
    struct wasm_field f;
    uint32_t n = 0;

    while (wasm_next_field(&list, &f))
        n++;
    return n;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str in = {(const char *)data, size};
    struct wasm_frame f;
    struct buf again;
    size_t n;

    while ((n = wasm_frame_bytes(in)) > 0 && n <= in.n) {
        if (!wasm_read_frame(str_sub(in, 0, n), &f))
            return 0;
        must(count(f.fields) == f.fields.count && count(f.more_fields) == f.more_fields.count);
        buf_init(&again, WASM_FRAME_MAX);
        wasm_put_frame(&again, &f);
        must(str_eq(buf_str(&again), str_sub(in, 0, n)));
        buf_done(&again);
        in = str_sub(in, n, in.n);
    }
    return 0;
}
