#include "mesh/catalog/sketch.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"

#define WIDTH_MIN    16u
#define WIDTH_SHARE  16u /* members of the set for each cell of a row */
#define ID_BYTES     sizeof(uint64_t)
#define CELL_BYTES   (ID_BYTES + sizeof(uint32_t))
#define FILTER_SHIFT 50u /* leaves 14 bits, for SKETCH_WIDTH_MAX words */

/* It must not be linear, or the sum of several ids would pass for one. */
static uint32_t check_of(uint64_t id)
{
    return (uint32_t)((id ^ id >> 32) * UINT64_C(0x9e3779b97f4a7c15) >> 32);
}

void sketch_init(struct sketch *s, size_t set_size)
{
    memset(s, 0, sizeof(*s));
    s->width = WIDTH_MIN;
    while (s->width < SKETCH_WIDTH_MAX && s->width < set_size / WIDTH_SHARE)
        s->width *= 2;
}

static void add_to_cell(struct sketch *s, size_t row, uint64_t column, struct sketch_cell value)
{
    struct sketch_cell *cell = &s->cells[row][column & (s->width - 1)];

    cell->id ^= value.id;
    cell->check ^= value.check;
}

void sketch_add(struct sketch *s, uint64_t id)
{
    for (size_t row = 0; row < SKETCH_ROWS; row++)
        add_to_cell(s, row, id >> (8 * row), (struct sketch_cell){id, check_of(id)});
}

void sketch_add_all(struct sketch *s, const struct sketch *from)
{
    for (size_t row = 0; row < SKETCH_ROWS; row++) {
        for (size_t i = 0; i < from->width; i++)
            add_to_cell(s, row, i, from->cells[row][i]);
    }
}

/* ---- the difference ---- */

static int by_id(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

static void index_difference(struct sketch_difference *d)
{
    qsort(d->ids, d->count, sizeof(*d->ids), by_id);
    for (size_t i = 0; i < d->count; i++) {
        uint64_t bit = d->ids[i] >> FILTER_SHIFT;

        d->filter[bit / 64] |= UINT64_C(1) << (bit % 64);
    }
}

/* A cell with a single id shows it. Removing that id leaves further cells with one. */
bool sketch_solve(struct sketch *s, struct sketch_difference *out)
{
    bool is_empty = false, has_found = true;

    memset(out, 0, sizeof(*out));
    while (has_found) {
        is_empty = true;
        has_found = false;
        for (size_t i = 0; i < SKETCH_ROWS * s->width; i++) {
            const struct sketch_cell cell = s->cells[i / s->width][i % s->width];

            is_empty &= cell.id == 0 && cell.check == 0;
            if (cell.id == 0 || cell.check != check_of(cell.id))
                continue;
            if (out->count == SKETCH_CELLS)
                return false;
            out->ids[out->count++] = cell.id;
            sketch_add(s, cell.id);
            has_found = true;
        }
    }
    index_difference(out);
    return is_empty;
}

bool sketch_difference_take(struct sketch_difference *d, uint64_t id)
{
    uint64_t bit = id >> FILTER_SHIFT;
    const uint64_t *found = d->filter[bit / 64] >> (bit % 64) & 1
                                ? bsearch(&id, d->ids, d->count, sizeof(id), by_id)
                                : NULL;

    if (found)
        d->is_taken[found - d->ids] = true;
    return found != NULL;
}

/* ---- as text: numbers in big-endian order, in base64 ---- */

static void put_number(struct buf *out, uint64_t number, size_t bytes)
{
    while (bytes-- > 0)
        buf_addc(out, (char)(number >> (8 * bytes)));
}

static uint64_t get_number(const char *at, size_t bytes)
{
    uint64_t number = 0;

    for (size_t i = 0; i < bytes; i++)
        number = number << 8 | (unsigned char)at[i];
    return number;
}

/* Releases `bytes`. */
static void write_bytes(struct json_writer *w, const char *name, struct buf *bytes)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    base64_encode(&text, buf_str(bytes));
    json_str(w, name, buf_str(&text));
    buf_done(&text);
    buf_done(bytes);
}

void sketch_write(const struct sketch *s, struct json_writer *w, const char *name)
{
    struct buf bytes;

    buf_init(&bytes, SIZE_MAX);
    for (size_t row = 0; row < SKETCH_ROWS; row++) {
        for (size_t i = 0; i < s->width; i++) {
            put_number(&bytes, s->cells[row][i].id, ID_BYTES);
            put_number(&bytes, s->cells[row][i].check, CELL_BYTES - ID_BYTES);
        }
    }
    write_bytes(w, name, &bytes);
}

bool sketch_read(struct str text, struct sketch *out)
{
    struct buf bytes;
    bool is_valid;

    buf_init(&bytes, SKETCH_CELLS * CELL_BYTES + 1);
    is_valid = base64_decode(text, &bytes) && !bytes.failed;
    sketch_init(out, bytes.n / (SKETCH_ROWS * CELL_BYTES) * WIDTH_SHARE);
    is_valid = is_valid && bytes.n == SKETCH_ROWS * CELL_BYTES * out->width;
    for (size_t i = 0; is_valid && i < SKETCH_ROWS * out->width; i++) {
        const char *at = bytes.p + i * CELL_BYTES;

        out->cells[i / out->width][i % out->width] = (struct sketch_cell){
            get_number(at, ID_BYTES), (uint32_t)get_number(at + ID_BYTES, CELL_BYTES - ID_BYTES)};
    }
    buf_done(&bytes);
    return is_valid;
}

void sketch_difference_write(const struct sketch_difference *d, struct json_writer *w,
                             const char *name)
{
    struct buf bytes;

    buf_init(&bytes, SIZE_MAX);
    for (size_t i = 0; i < d->count; i++) {
        if (!d->is_taken[i])
            put_number(&bytes, d->ids[i], ID_BYTES);
    }
    write_bytes(w, name, &bytes);
}

bool sketch_difference_read(struct str text, struct sketch_difference *out)
{
    struct buf bytes;
    bool is_valid;

    memset(out, 0, sizeof(*out));
    buf_init(&bytes, SKETCH_CELLS * ID_BYTES + 1);
    is_valid = base64_decode(text, &bytes) && !bytes.failed && bytes.n % ID_BYTES == 0;
    for (size_t at = 0; is_valid && at < bytes.n; at += ID_BYTES)
        out->ids[out->count++] = get_number(bytes.p + at, ID_BYTES);
    index_difference(out);
    buf_done(&bytes);
    return is_valid;
}
