/* A message of another server: its body is the end of the text, and its error survives a relay. */
#include <stdlib.h>

#include "cmd/server/peers/envelope.h"

static void relay_error(const struct err *first, struct str body, struct arena *a)
{
    struct buf text;
    struct json_writer w = envelope_begin(&text, SIZE_MAX);
    struct envelope e;
    struct err err;

    envelope_write_error(&w, first);
    envelope_end(&w, body);
    if (envelope_read(buf_str(&text), a, &e, &err) || !str_eq(e.body, body) ||
        !envelope_read_error(&e, &err) || err.code != first->code)
        abort();
    buf_done(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = {(const char *)data, size};
    struct envelope e;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (envelope_read(text, &a, &e, &err) == 0) {
        if (!str_ends(text, e.body))
            abort();
        (void)envelope_number(&e, "number", 0);
        if (envelope_read_error(&e, &err))
            relay_error(&err, e.body, &a);
    }
    arena_done(&a);
    return 0;
}
