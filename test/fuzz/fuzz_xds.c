/* Requests of a client of discovery, as bytes: the first says which variant and whether with
 * wildcards, then each has two bytes of length. Each response can be read, and is sent once: a
 * second pass over the same resources sends nothing. */
#include <stdlib.h>

#include "cmd/modules/xds/xds_stream.h"
#include "mesh/format/protobuf.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* By the name: it is there, missing, or not known yet. */
static enum xds_found find(void *arg, enum xds_type type, struct str name, struct buf *out)
{
    const unsigned *turn = arg;
    unsigned last = (uint8_t)name.p[name.n - 1];

    if (last % 4 == 1)
        return XDS_MISSING;
    if (last % 4 == 2)
        return XDS_PENDING;
    buf_printf(out, "%u %u %.*s", (unsigned)type, last % 4 ? *turn : 0, STR_ARG(name));
    return XDS_FOUND;
}

static struct str each(void *arg, enum xds_type type, size_t *i)
{
    (void)arg;
    (void)type; /* of each the same */
    return str_sub(STR("cd"), (*i)++, 1);
}

static bool on_stamp(void *arg, enum xds_type type, struct str stamp)
{
    (void)arg;
    return (stamp.n + type) % 2;
}

static void answer(struct xds_stream *s, struct buf *out)
{
    while (xds_stream_next(s, out)) {
        struct protobuf p = protobuf_read(buf_str(out));

        while (protobuf_next(&p)) {
        }
        if (p.failed || out->failed)
            abort();
        buf_clear(out);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    unsigned turn = 0;
    struct xds_stream *s =
        xds_stream_new(size > 0 && data[0] & 1, find, size > 0 && data[0] & 2 ? each : NULL, &turn);
    struct str rest = {(const char *)data, size}, why;
    struct buf out;
    struct err err;
    int rc = 0;

    buf_init(&out, 2 * XDS_MESSAGE_MAX);
    xds_stream_take_stamps(s, on_stamp);
    for (rest = str_sub(rest, 1, rest.n); rc == 0 && rest.n >= 2; turn++) {
        size_t n = (size_t)(uint8_t)rest.p[0] << 8 | (uint8_t)rest.p[1];

        rc = xds_stream_on_request(s, str_sub(rest, 2, n), &why, &err);
        rest = str_sub(rest, 2 + n, rest.n);
        xds_stream_set_stamp(s, str_sub(STR("stamp"), 0, turn % 3));
        xds_stream_invalidate(s, XDS_ALL_TYPES);
        answer(s, &out);
        xds_stream_invalidate(s, XDS_ALL_TYPES);
        if (xds_stream_next(s, &out))
            abort();
    }
    buf_done(&out);
    xds_stream_free(s);
    return 0;
}
