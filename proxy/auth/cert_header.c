#include "proxy/auth/cert_header.h"

#include <string.h>

#define NAME_BYTES (sizeof(CERT_HEADER_NAME) - 1)
/* The first byte occurs only once, so a mismatch needs no backtracking. */
#define PREFACE_BEGIN "PRI "
#define PREFACE_END   "* HTTP/2.0\r\n\r\nSM\r\n\r\n"

#define FRAME_HEAD_BYTES   9u
#define FRAME_HEADERS      1u
#define FRAME_CONTINUATION 9u
#define FLAG_PADDED        8u

static bool matches_name(uint8_t c, size_t at)
{
    if (CERT_HEADER_NAME[at] == '-')
        return c == '-' || c == '_';
    return (c | 0x20) == CERT_HEADER_NAME[at];
}

/* ---- HTTP/1 ---- */

/* Some servers end a line at a carriage return, or skip blanks before a name. */
static void add_to_line(struct cert_header_search *s, uint8_t c)
{
    if (c == '\n' || c == '\r') {
        s->is_line_open = false;
        s->name_bytes = 0;
    } else if (!s->is_line_open && matches_name(c, s->name_bytes)) {
        s->is_found |= ++s->name_bytes == NAME_BYTES;
    } else if (s->name_bytes > 0 || c > ' ') {
        s->is_line_open = true;
    }
}

/* ---- HTTP/2 ---- */

/* The Huffman codes of the name's characters. */
static const struct {
    uint8_t bits, code;
} huffman[128] = {
    ['-'] = {6, 0x16}, ['_'] = {6, 0x22}, ['a'] = {5, 0x03}, ['c'] = {5, 0x04}, ['d'] = {6, 0x24},
    ['e'] = {5, 0x05}, ['f'] = {6, 0x25}, ['i'] = {5, 0x06}, ['l'] = {6, 0x28}, ['n'] = {6, 0x2a},
    ['o'] = {5, 0x07}, ['r'] = {6, 0x2c}, ['t'] = {5, 0x09}, ['w'] = {7, 0x78}, ['x'] = {7, 0x79},
};

#define HUFFMAN_NAME_BYTES 17u

static bool is_huffman_name(const uint8_t *p)
{
    size_t bit = 0;

    for (const char *c = CERT_HEADER_NAME; *c; c++) {
        unsigned code = 0;

        for (unsigned i = 0; i < huffman[(uint8_t)*c].bits; i++, bit++)
            code = code << 1 | (p[bit / 8] >> (7 - bit % 8) & 1);
        if (code != huffman[(uint8_t)*c].code && !(*c == '-' && code == huffman['_'].code))
            return false;
    }
    return true;
}

static bool is_plain_name(const uint8_t *p)
{
    for (size_t i = 0; i < NAME_BYTES; i++) {
        if (!matches_name(p[i], i))
            return false;
    }
    return true;
}

static void add_to_block(struct cert_header_search *s, uint8_t c)
{
    memmove(s->recent, s->recent + 1, NAME_BYTES - 1);
    s->recent[NAME_BYTES - 1] = c;
    s->is_found |=
        is_plain_name(s->recent) || is_huffman_name(s->recent + NAME_BYTES - HUFFMAN_NAME_BYTES);
}

static void add_to_frame_head(struct cert_header_search *s, uint8_t c)
{
    if (s->head_bytes < 3)
        s->left = s->left << 8 | c;
    else if (s->head_bytes == 3)
        s->type = c;
    else if (s->head_bytes == 4)
        s->flags = c;
    s->head_bytes++;
}

/* A name may continue in the next frame, so heads and padding are left out. */
static void add_to_frame(struct cert_header_search *s, uint8_t c)
{
    if (s->head_bytes < FRAME_HEAD_BYTES) {
        add_to_frame_head(s, c);
    } else if (s->type == FRAME_HEADERS && (s->flags & FLAG_PADDED)) {
        s->flags = 0;
        s->padding = c;
        s->left--;
    } else if (s->left-- > s->padding &&
               (s->type == FRAME_HEADERS || s->type == FRAME_CONTINUATION)) {
        add_to_block(s, c);
    }
    if (s->head_bytes == FRAME_HEAD_BYTES && s->left == 0)
        s->head_bytes = s->padding = 0;
}

/* ---- both ---- */

/* After HTTP/1, a preface may follow an upgrade or be part of a body, so both searches go on. A
 * second one would leave it open where frames begin, and counts as the header. */
static void add_to_preface(struct cert_header_search *s, uint8_t c)
{
    static const char preface[] = PREFACE_BEGIN PREFACE_END;
    const uint8_t end_at = sizeof(PREFACE_BEGIN) - 1;

    if (c == (uint8_t)preface[s->preface_bytes]) {
        s->preface_bytes++;
    } else {
        s->has_text = true;
        s->preface_bytes = c == (uint8_t)preface[end_at] ? end_at + 1 : end_at;
    }
    if (s->preface_bytes < sizeof(preface) - 1)
        return;
    s->is_found |= s->has_frames;
    s->has_frames = true;
    s->preface_bytes = end_at;
}

void cert_header_search_add(struct cert_header_search *s, struct str bytes)
{
    for (size_t i = 0; i < bytes.n && !s->is_found; i++) {
        uint8_t c = (uint8_t)bytes.p[i];

        if (s->has_frames)
            add_to_frame(s, c);
        if (s->has_text || !s->has_frames) {
            add_to_line(s, c);
            add_to_preface(s, c);
        }
    }
}
