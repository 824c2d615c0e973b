/* What registries send: a manifest, a packed layer, a challenge, by the first byte. And names of
 * images. */
#include <stdint.h>
#include <stdlib.h>

#include "cmd/modules/extensions/wasm/wasm_image.h"

static void must(bool fact)
{
    if (!fact)
        abort();
}

static void unpack(struct str in)
{
    struct err err;
    struct buf out;

    buf_init(&out, WASM_MODULE_MAX);
    if (wasm_unpack(in, &out, &err))
        must(err.text[0] != 0);
    buf_done(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str in = {(const char *)data + 1, size - 1};
    struct wasm_reference image;
    struct wasm_layer layer;
    struct arena a;
    struct err err;

    if (size == 0)
        return 0;
    arena_init(&a);
    switch (data[0]) {
    case 'm':
        if (wasm_read_manifest(in, &a, &layer, &err) == 0)
            must(layer.digest.n == 71);
        break;
    case 'l':
        unpack(in);
        break;
    case 'c':
        must(wasm_challenge(in, STR("realm")).n <= in.n);
        break;
    default:
        if (wasm_read_reference(in, &a, &image, &err) == 0)
            must(image.registry.n > 0 && image.repository.n > 0 && image.version.n > 0);
        break;
    }
    arena_done(&a);
    return 0;
}
