#include "proxy/wire/encoder.h"

#define ZLIB_CONST
#include <brotli/encode.h>
#include <zlib.h>
#include <zstd.h>

#include "mesh/base/mem.h"
#include "mesh/base/uninitialized.h"

/* Encoders run in the event loop, so the levels are fast ones. */
enum {
    GZIP_LEVEL = 4,
    GZIP_WINDOW = 15 + 16, /* 16 selects the gzip format */
    GZIP_MEMORY_LEVEL = 8,
    BROTLI_LEVEL = 4,
    ZSTD_LEVEL = 3,
    ZSTD_TABLE_BITS = 15,
    WINDOW_BITS = 17,
};

struct encoder {
    enum content_coding coding;
    z_stream gzip;
    BrotliEncoderState *brotli;
    ZSTD_CCtx *zstd;
};

enum action { ACTION_TAKE, ACTION_FLUSH, ACTION_FINISH };
enum step { STEP_DONE, STEP_AGAIN, STEP_FAILED };

/* The input and the room for output that remain. */
struct window {
    const uint8_t *in;
    size_t in_left;
    uint8_t *out;
    size_t out_left;
};

static enum step gzip_step(struct encoder *e, struct window *w, enum action action)
{
    static const int modes[] = {Z_NO_FLUSH, Z_SYNC_FLUSH, Z_FINISH};
    z_stream *z = &e->gzip;
    int rc;

    z->next_in = w->in;
    z->avail_in = (uInt)w->in_left;
    z->next_out = w->out;
    z->avail_out = (uInt)w->out_left;
    rc = deflate(z, modes[action]);
    *w = (struct window){z->next_in, z->avail_in, z->next_out, z->avail_out};
    if (rc == Z_STREAM_ERROR)
        return STEP_FAILED;
    return rc != Z_STREAM_END && w->out_left == 0 ? STEP_AGAIN : STEP_DONE;
}

static enum step brotli_step(struct encoder *e, struct window *w, enum action action)
{
    static const BrotliEncoderOperation modes[] = {BROTLI_OPERATION_PROCESS, BROTLI_OPERATION_FLUSH,
                                                   BROTLI_OPERATION_FINISH};

    if (!BrotliEncoderCompressStream(e->brotli, modes[action], &w->in_left, &w->in, &w->out_left,
                                     &w->out, NULL))
        return STEP_FAILED;
    if (action == ACTION_FINISH)
        return BrotliEncoderIsFinished(e->brotli) ? STEP_DONE : STEP_AGAIN;
    return w->in_left > 0 || BrotliEncoderHasMoreOutput(e->brotli) ? STEP_AGAIN : STEP_DONE;
}

static enum step zstd_step(struct encoder *e, struct window *w, enum action action)
{
    static const ZSTD_EndDirective modes[] = {ZSTD_e_continue, ZSTD_e_flush, ZSTD_e_end};
    ZSTD_inBuffer in = {w->in, w->in_left, 0};
    ZSTD_outBuffer out = {w->out, w->out_left, 0};
    size_t held = ZSTD_compressStream2(e->zstd, &out, &in, modes[action]);

    if (ZSTD_isError(held))
        return STEP_FAILED;
    *w = (struct window){w->in + in.pos, in.size - in.pos, w->out + out.pos, out.size - out.pos};
    return w->in_left > 0 || (action != ACTION_TAKE && held > 0) ? STEP_AGAIN : STEP_DONE;
}

static bool feed(struct encoder *e, struct str input, enum action action, struct bytes *to)
{
    static enum step (*const steps[CODINGS])(struct encoder *, struct window *, enum action) = {
        [CODING_GZIP] = gzip_step, [CODING_BROTLI] = brotli_step, [CODING_ZSTD] = zstd_step};
    struct window w = {.in = (const uint8_t *)input.p, .in_left = input.n};
    UNINITIALIZED uint8_t room[BYTES_SLICE];
    enum step step;

    do {
        w.out = room;
        w.out_left = sizeof(room);
        step = steps[e->coding](e, &w, action);
        bytes_append(to, (struct str){(const char *)room, sizeof(room) - w.out_left});
    } while (step == STEP_AGAIN);
    return step == STEP_DONE;
}

bool encoder_write(struct encoder *e, struct bytes *from, bool is_last, struct bytes *to)
{
    bool is_good = true;

    if (from->n == 0 && !is_last)
        return true;
    while (from->n > 0 && is_good) {
        struct str run = bytes_front(from);

        is_good = feed(e, run, ACTION_TAKE, to);
        bytes_drop(from, run.n);
    }
    bytes_done(from);
    return is_good && feed(e, STR(""), is_last ? ACTION_FINISH : ACTION_FLUSH, to);
}

static bool zstd_set(struct encoder *e, ZSTD_cParameter name, int value)
{
    return !ZSTD_isError(ZSTD_CCtx_setParameter(e->zstd, name, value));
}

static bool start(struct encoder *e)
{
    switch (e->coding) {
    case CODING_GZIP:
        return deflateInit2(&e->gzip, GZIP_LEVEL, Z_DEFLATED, GZIP_WINDOW, GZIP_MEMORY_LEVEL,
                            Z_DEFAULT_STRATEGY) == Z_OK;
    case CODING_BROTLI:
        e->brotli = BrotliEncoderCreateInstance(NULL, NULL, NULL);
        return e->brotli &&
               BrotliEncoderSetParameter(e->brotli, BROTLI_PARAM_QUALITY, BROTLI_LEVEL) &&
               BrotliEncoderSetParameter(e->brotli, BROTLI_PARAM_LGWIN, WINDOW_BITS);
    case CODING_ZSTD:
        e->zstd = ZSTD_createCCtx();
        return e->zstd && zstd_set(e, ZSTD_c_compressionLevel, ZSTD_LEVEL) &&
               zstd_set(e, ZSTD_c_windowLog, WINDOW_BITS) &&
               zstd_set(e, ZSTD_c_hashLog, ZSTD_TABLE_BITS) &&
               zstd_set(e, ZSTD_c_chainLog, ZSTD_TABLE_BITS);
    case CODING_NONE:
    case CODINGS:
        break;
    }
    return false;
}

struct encoder *encoder_new(enum content_coding coding)
{
    struct encoder *e = MEM_NEW(struct encoder);

    e->coding = coding;
    if (start(e))
        return e;
    encoder_free(e);
    return NULL;
}

void encoder_free(struct encoder *e)
{
    if (!e)
        return;
    if (e->coding == CODING_GZIP)
        deflateEnd(&e->gzip);
    if (e->brotli)
        BrotliEncoderDestroyInstance(e->brotli);
    ZSTD_freeCCtx(e->zstd);
    mem_free(e);
}
