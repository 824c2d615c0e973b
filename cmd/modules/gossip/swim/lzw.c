/* Each code stands for the text of an earlier code and one more byte. The decoder learns an entry
 * one code later than the encoder did, for it needs the first byte of the text that follows. */
#include "cmd/modules/gossip/swim/lzw.h"

#include "mesh/base/bounded.h"

#define CLEAR     256u /* forget all entries */
#define END       257u
#define WIDTH_MIN 9u
#define WIDTH_MAX 12u
#define ENTRIES   (1u << WIDTH_MAX)
#define NONE      UINT32_MAX

struct lzw {
    struct str in;
    size_t at;
    uint32_t bits; /* read, and not used yet */
    unsigned bit_count, width;
    uint32_t next; /* the entry that the next code completes */
    uint32_t last; /* the code before; NONE after a CLEAR, and while the table is full */
    uint16_t before[ENTRIES];
    uint8_t byte[ENTRIES];
};

static void start(struct lzw *z)
{
    z->width = WIDTH_MIN;
    z->next = END;
    z->last = NONE;
}

static bool read_code(struct lzw *z, uint32_t *code)
{
    while (z->bit_count < z->width) {
        if (z->at == z->in.n)
            return false;
        z->bits |= (uint32_t)(uint8_t)z->in.p[z->at++] << z->bit_count;
        z->bit_count += 8;
    }
    *code = z->bits & ((1u << z->width) - 1);
    z->bits >>= z->width;
    z->bit_count -= z->width;
    return true;
}

/* The text of a code, written from the end of `room`. */
static struct str expand(const struct lzw *z, uint32_t code, char room[ENTRIES + 1])
{
    size_t at = ENTRIES + 1;

    /* the entry that is being made: the last text, and its first byte again */
    if (code == z->next && z->last != NONE) {
        uint32_t first = z->last;

        while (first > END)
            first = z->before[first];
        room[--at] = (char)first;
        code = z->last;
    }
    for (; code > END; code = z->before[code])
        room[bounded_index(--at, ENTRIES + 1)] = (char)z->byte[code];
    room[bounded_index(--at, ENTRIES + 1)] = (char)code;
    return (struct str){room + at, ENTRIES + 1 - at};
}

static void add_entry(struct lzw *z, uint32_t code, char first)
{
    if (z->last != NONE) {
        z->before[z->next] = (uint16_t)z->last;
        z->byte[z->next] = (uint8_t)first;
    }
    z->last = code;
    z->next++;
    if (z->next < 1u << z->width)
        return;
    if (z->width < WIDTH_MAX) {
        z->width++;
    } else {
        z->next--;
        z->last = NONE;
    }
}

bool lzw_decode(struct str in, struct buf *out)
{
    struct lzw z = {.in = in};
    char room[ENTRIES + 1];
    uint32_t code;

    start(&z);
    while (read_code(&z, &code)) {
        struct str text;

        if (code == END)
            return !out->failed;
        if (code == CLEAR) {
            start(&z);
            continue;
        }
        if (code > z.next)
            return false;
        text = expand(&z, code, room);
        buf_add(out, text);
        if (out->failed)
            return false;
        add_entry(&z, code, text.p[0]);
    }
    return false;
}
