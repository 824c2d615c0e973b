#include "cmd/modules/gossip/swim/swim_packet.h"

#include "cmd/modules/gossip/swim/lzw.h"
#include "mesh/base/bounded.h"

#define CRC_BYTES 5u /* the type and the checksum */
#define HEAD      2u /* of a compound message: the type and the count */
#define PART      2u /* and the size of each */
#define LZW       0u /* the only compression algorithm */
#define DEPTH     3u /* allows a compressed compound message, and no more */

/* CRC-32 of IEEE 802.3, four bits at a time. */
static uint32_t crc32(struct str s)
{
    static const uint32_t table[] = {0x00000000, 0x1db71064, 0x3b6e20c8, 0x26d930ac,
                                     0x76dc4190, 0x6b6b51f4, 0x4db26158, 0x5005713c,
                                     0xedb88320, 0xf00f9344, 0xd6d6a3e8, 0xcb61b38c,
                                     0x9b64c2b0, 0x86d3d2d4, 0xa00ae278, 0xbdbdf21c};
    uint32_t c = UINT32_MAX;

    for (size_t i = 0; i < s.n; i++) {
        c ^= (uint8_t)s.p[i];
        c = c >> 4 ^ table[c & 15];
        c = c >> 4 ^ table[c & 15];
    }
    return ~c;
}

/* ---- writing ---- */

void swim_packet_init(struct swim_packet *p, size_t overhead_bytes)
{
    *p = (struct swim_packet){0};
    p->max = SWIM_PACKET_BYTES - MIN(overhead_bytes, SWIM_PACKET_BYTES / 2);
}

size_t swim_packet_room(const struct swim_packet *p)
{
    size_t taken = CRC_BYTES + HEAD + PART * (p->count + 1) + p->n;

    return p->count == SWIM_PACKET_PARTS || taken >= p->max ? 0 : p->max - taken;
}

bool swim_packet_add(struct swim_packet *p, struct str message)
{
    if (message.n == 0 || message.n > swim_packet_room(p))
        return false;
    bounded_check(message.n, sizeof(p->bytes) - p->n);
    memcpy(p->bytes + p->n, message.p, message.n);
    p->n += message.n;
    NEXT_IN(p->sizes, p->count) = (uint16_t)message.n;
    return true;
}

void swim_packet_write(const struct swim_packet *p, bool with_crc, struct buf *out)
{
    char head[CRC_BYTES] = {SWIM_CRC};
    size_t from = out->n + sizeof(head);
    uint32_t sum;

    if (with_crc)
        buf_add(out, (struct str){head, sizeof(head)});
    if (p->count > 1) {
        buf_addc(out, SWIM_COMPOUND);
        buf_addc(out, (char)p->count);
        for (size_t i = 0; i < p->count; i++) {
            buf_addc(out, (char)(p->sizes[i] >> 8));
            buf_addc(out, (char)p->sizes[i]);
        }
    }
    buf_add(out, (struct str){p->bytes, p->n});
    if (!with_crc || out->failed)
        return;
    sum = crc32(str_sub(buf_str(out), from, out->n));
    for (unsigned i = 0; i < 4; i++)
        out->p[from - 4 + i] = (char)(sum >> 8 * (3 - i));
}

/* ---- reading ---- */

struct reader {
    swim_message_fn *fn;
    void *arg;
    bool has_unpacked;
};

static bool read_any(struct reader *r, struct str s, unsigned depth);

static uint16_t size_at(struct str s, size_t at)
{
    return (uint16_t)((uint8_t)s.p[at] << 8 | (uint8_t)s.p[at + 1]);
}

static bool read_parts(struct reader *r, struct str s, unsigned depth)
{
    size_t count = s.n < HEAD ? 0 : (uint8_t)s.p[1], at = HEAD + PART * count;
    bool is_whole = s.n >= HEAD && at <= s.n;

    for (size_t i = 0; at <= s.n && i < count; i++) {
        size_t n = size_at(s, HEAD + PART * i);

        if (n > s.n - at)
            return false;
        is_whole = read_any(r, str_sub(s, at, n), depth) && is_whole;
        at += n;
    }
    return is_whole;
}

static bool unpack(const struct swim_message *m, struct buf *room)
{
    return m->algorithm == LZW && lzw_decode(m->bytes, room);
}

static bool read_compressed(struct reader *r, struct str s, unsigned depth)
{
    struct swim_message m;
    struct buf room;
    bool is_whole;

    /* Decompress once per packet, to bound the cost of a small one. */
    if (r->has_unpacked || swim_read(&s, &m) != MSGPACK_OK)
        return false;
    r->has_unpacked = true;
    buf_init(&room, SWIM_UNPACKED_BYTES);
    is_whole = unpack(&m, &room) && read_any(r, buf_str(&room), depth);
    buf_done(&room);
    return is_whole;
}

static bool read_any(struct reader *r, struct str s, unsigned depth)
{
    struct swim_message m;
    struct str rest = s;
    uint8_t type = s.n ? (uint8_t)s.p[0] : SWIM_TYPES;

    if (depth == 0)
        return false;
    if (type == SWIM_COMPOUND)
        return read_parts(r, s, depth - 1);
    if (type == SWIM_COMPRESSED)
        return read_compressed(r, s, depth - 1);
    if (type == SWIM_USER)
        return true;
    if (swim_read(&rest, &m) != MSGPACK_OK)
        return false;
    r->fn(r->arg, &m, s);
    return true;
}

static bool checksum_matches(struct str s)
{
    uint32_t sum = 0;

    for (size_t i = 1; i < CRC_BYTES; i++)
        sum = sum << 8 | (uint8_t)s.p[i];
    return sum == crc32(str_sub(s, CRC_BYTES, s.n));
}

bool swim_packet_read(struct str payload, swim_message_fn *fn, void *arg)
{
    struct reader r = {.fn = fn, .arg = arg};

    if (payload.n > CRC_BYTES && payload.p[0] == SWIM_CRC) {
        if (!checksum_matches(payload))
            return false;
        payload = str_sub(payload, CRC_BYTES, payload.n);
    }
    return read_any(&r, payload, DEPTH);
}

bool swim_unpack(struct str stream, struct buf *room, struct str *out)
{
    struct swim_message m;
    struct str rest = stream;

    if (stream.n == 0 || stream.p[0] != SWIM_COMPRESSED) {
        *out = stream;
        return true;
    }
    if (swim_read(&rest, &m) != MSGPACK_OK || !unpack(&m, room))
        return false;
    *out = buf_str(room);
    return true;
}
