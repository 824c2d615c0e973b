#include "cmd/modules/extensions/wasm/wasm_message.h"

#include <string.h>

#define HEAD_BYTES 28u /* length, kind, context, number, more, value */

/* ---- writing ---- */

static char *set_word(char *at, uint32_t v)
{
    const char bytes[4] = {(char)v, (char)(v >> 8), (char)(v >> 16), (char)(v >> 24)};

    memcpy(at, bytes, sizeof(bytes));
    return at + sizeof(bytes);
}

static char *set_str(char *at, struct str s)
{
    at = set_word(at, (uint32_t)s.n);
    if (s.n > 0)
        memcpy(at, s.p, s.n);
    return at + s.n;
}

static void put_word(struct buf *out, uint32_t v)
{
    char bytes[4];

    set_word(bytes, v);
    buf_add(out, (struct str){bytes, sizeof(bytes)});
}

void wasm_put_str(struct buf *out, struct str s)
{
    put_word(out, (uint32_t)s.n);
    buf_add(out, s);
}

void wasm_put_field(struct buf *list, uint32_t *count, struct str name, struct str value)
{
    size_t n = 8 + name.n + value.n;
    char *to = buf_spare(list, n);

    /* A request has about a hundred fields, and the buffer is used again. */
    if (to) {
        set_str(set_str(to, name), value);
        buf_commit(list, n);
    } else {
        wasm_put_str(list, name);
        wasm_put_str(list, value);
    }
    ++*count;
}

size_t wasm_frame_size(const struct wasm_frame *f)
{
    return HEAD_BYTES + 4 + f->text.n + 4 + f->body.n + 4 + f->fields.bytes.n + 4 +
           f->more_fields.bytes.n;
}

void wasm_put_frame(struct buf *out, const struct wasm_frame *f)
{
    put_word(out, (uint32_t)wasm_frame_size(f));
    put_word(out, f->kind);
    put_word(out, f->context);
    put_word(out, f->number);
    put_word(out, f->more);
    put_word(out, (uint32_t)f->value);
    put_word(out, (uint32_t)(f->value >> 32));
    wasm_put_str(out, f->text);
    wasm_put_str(out, f->body);
    put_word(out, f->fields.count);
    buf_add(out, f->fields.bytes);
    put_word(out, f->more_fields.count);
    buf_add(out, f->more_fields.bytes);
}

/* ---- reading ---- */

static bool get_word(struct str *in, uint32_t *v)
{
    const uint8_t *p = (const uint8_t *)in->p;

    if (in->n < 4)
        return false;
    *v = (uint32_t)p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16 | (uint32_t)p[3] << 24;
    *in = str_sub(*in, 4, in->n);
    return true;
}

static bool get_str(struct str *in, struct str *s)
{
    uint32_t n;

    if (!get_word(in, &n) || n > in->n)
        return false;
    *s = str_sub(*in, 0, n);
    *in = str_sub(*in, n, in->n);
    return true;
}

static bool get_fields(struct str *in, struct wasm_fields *list)
{
    struct str from;
    struct str ignored;

    if (!get_word(in, &list->count))
        return false;
    from = *in;
    for (uint32_t i = 0; i < list->count; i++) {
        if (!get_str(in, &ignored) || !get_str(in, &ignored))
            return false;
    }
    list->bytes = str_sub(from, 0, from.n - in->n);
    return true;
}

size_t wasm_frame_bytes(struct str in)
{
    uint32_t n;

    if (!get_word(&in, &n))
        return 0;
    return n < HEAD_BYTES || n > WASM_FRAME_MAX ? (size_t)WASM_FRAME_MAX + 1 : n;
}

bool wasm_read_frame(struct str in, struct wasm_frame *f)
{
    struct wasm_frame got = {0};
    uint32_t length, low, high;

    if (!get_word(&in, &length) || length != in.n + 4 || !get_word(&in, &got.kind) ||
        !get_word(&in, &got.context) || !get_word(&in, &got.number) || !get_word(&in, &got.more) ||
        !get_word(&in, &low) || !get_word(&in, &high) || !get_str(&in, &got.text) ||
        !get_str(&in, &got.body) || !get_fields(&in, &got.fields) ||
        !get_fields(&in, &got.more_fields) || in.n > 0)
        return false;
    got.value = (uint64_t)high << 32 | low;
    *f = got;
    return true;
}

bool wasm_next_field(struct wasm_fields *list, struct wasm_field *out)
{
    if (list->count == 0 || !get_str(&list->bytes, &out->name) ||
        !get_str(&list->bytes, &out->value))
        return false;
    list->count--;
    return true;
}
