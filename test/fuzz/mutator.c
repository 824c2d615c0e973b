#include "test/fuzz/mutator.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/ascii.h"
#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"

#define GROWTH_BYTES     128u /* of one mutation by libFuzzer */
#define PREFIX_BYTES_MAX 160u /* before the first element, as in a ClientHello */
#define BASE64_BYTES_MIN 16u
#define DEPTH_MAX        12u

/* How an element of a binary format states the length of its contents. */
struct framing {
    enum { FIXED, DER, PROTOBUF } kind;
    size_t head_bytes, length_at, length_bytes; /* FIXED; the length is big endian */
};

static const struct framing framings[] = {
    {.kind = DER},    {.kind = PROTOBUF}, {FIXED, 8, 2, 2}, /* a shared connection's frame */
    {FIXED, 5, 1, 4},                                       /* a gRPC message */
    {FIXED, 5, 3, 2},                                       /* a TLS record */
    {FIXED, 4, 0, 4},                                       /* a session's frame */
    {FIXED, 4, 1, 3},                                       /* a message of the TLS handshake */
    {FIXED, 4, 2, 2}, /* an extension of TLS, or an option of EDNS */
    {FIXED, 3, 1, 2}, /* a TLV of the PROXY header */
    {FIXED, 2, 0, 2}, /* vectors */
    {FIXED, 1, 0, 1},
};

struct element {
    struct str whole;
    struct str tag, rest_of_head; /* before and after the length */
    struct str contents;
    bool has_length;
};

static unsigned random_state;

static size_t below(size_t n)
{
    return n > 0 ? (size_t)rand_r(&random_state) % n : 0;
}

/* Small numbers are likelier, because long inputs are slow. */
static size_t random_edge(void)
{
    const size_t a = fuzz_edge(below(256)), b = fuzz_edge(below(256));

    return MIN(a, b);
}

static struct str before(struct str text, struct str part)
{
    return str_sub(text, 0, (size_t)(part.p - text.p));
}

static struct str after(struct str text, struct str part)
{
    return str_sub(text, (size_t)(part.p - text.p) + part.n, text.n);
}

static void add_times(struct buf *out, struct str text, size_t times)
{
    for (size_t i = 0; i < times && !out->failed; i++)
        buf_add(out, text);
}

static void mutate_part(struct buf *out, struct str text, unsigned depth);

/* ---- bytes and text ---- */

static void change_bytes(struct buf *out, struct str text)
{
    char *copy = mem_alloc(text.n + GROWTH_BYTES);

    str_put(copy, text);
    buf_add(out,
            (struct str){copy, LLVMFuzzerMutate((uint8_t *)copy, text.n, text.n + GROWTH_BYTES)});
    mem_free(copy);
}

/* Repeat some bytes. An earlier byte may be their count, as in DNS, so it may be raised too. */
static void repeat_bytes(struct buf *out, struct str text)
{
    const size_t start = out->n, at = below(text.n), times = random_edge();

    buf_add(out, str_sub(text, 0, at));
    if (at > 0 && !out->failed && below(2))
        ((uint8_t *)out->p)[start + below(MIN(at, 16u))] += (uint8_t)times;
    add_times(out, str_sub(text, at, 1 + below(1 + below(32))), times);
    buf_add(out, str_sub(text, at, text.n));
}

/* Return the run of characters of a class around a random place. */
static struct str random_run(struct str text, bool (*is_member)(char))
{
    size_t from = below(text.n), to = from;

    while (from > 0 && is_member(text.p[from - 1]))
        from--;
    while (to < text.n && is_member(text.p[to]))
        to++;
    return (struct str){text.p + from, to - from};
}

static bool stretch_word(struct buf *out, struct str text)
{
    const struct str word = random_run(text, ascii_is_alnum);
    const size_t bytes = random_edge();

    if (word.n == 0 || bytes <= word.n)
        return false;
    buf_add(out, before(text, word));
    add_times(out, word, bytes / word.n);
    buf_add(out, str_sub(word, 0, bytes % word.n));
    buf_add(out, after(text, word));
    return true;
}

struct str fuzz_front_value(struct str text)
{
    bool is_quoted = false;
    size_t n = 0, depth = 0;

    for (; n < text.n && text.p[n] != '\n'; n++) {
        is_quoted ^= text.p[n] == '"';
        if (is_quoted)
            continue;
        if (depth == 0 && str_has(STR(",]}& "), text.p[n]))
            break;
        depth += str_has(STR("[{"), text.p[n]);
        depth -= str_has(STR("]}"), text.p[n]);
    }
    return str_sub(text, 0, n);
}

/* Repeat a line, an item of a list or a member of JSON. A number may make the copies differ. */
static bool repeat_item(struct buf *out, struct str text)
{
    const struct str openers = below(2) ? STR("\n") : STR("[{,;&/. ");
    const bool is_numbered = below(2);
    size_t at = below(text.n), number_at;
    struct str item, rest;
    char separator;

    while (at < text.n && !str_has(openers, text.p[at]))
        at++;
    if (at == text.n)
        return false;
    separator = str_has(STR("[{"), text.p[at]) ? ',' : text.p[at];
    rest = str_sub(text, at + 1, text.n);
    if (separator == ',' || !str_cut(&rest, separator, &item))
        item = fuzz_front_value(rest);
    number_at = below(item.n);
    buf_add(out, str_sub(text, 0, at + 1));
    for (size_t i = random_edge(); i > 0 && !out->failed; i--) {
        buf_add(out, str_sub(item, 0, number_at));
        if (is_numbered)
            buf_printf(out, "%zu", i);
        buf_add(out, str_sub(item, number_at, item.n));
        buf_addc(out, separator);
    }
    buf_add(out, str_sub(text, at + 1, text.n));
    return true;
}

static bool nest_word(struct buf *out, struct str text)
{
    static const char *const brackets[][2] = {{"[", "]"}, {"(", ")"}, {"{\"a\":", "}"}};
    const char *const *pair = brackets[below(COUNT(brackets))];
    const struct str word = random_run(text, ascii_is_alnum);
    const size_t depth = random_edge();

    if (word.n == 0 || !str_has(text, pair[0][0]))
        return false;
    buf_add(out, before(text, word));
    add_times(out, str_from(pair[0]), depth);
    buf_add(out, word);
    add_times(out, str_from(pair[1]), depth);
    buf_add(out, after(text, word));
    return true;
}

static bool is_base64(char c)
{
    return ascii_is_alnum(c) || str_has(STR("+/=\n"), c);
}

static bool is_base64url(char c)
{
    return ascii_is_alnum(c) || c == '-' || c == '_';
}

/* Decode either alphabet, with or without line breaks. */
static bool decode_base64(struct str text, struct buf *plain)
{
    struct buf strict;
    bool is_decoded;

    buf_init(&strict, text.n + 4);
    for (size_t i = 0; i < text.n; i++) {
        if (text.p[i] == '-' || text.p[i] == '_')
            buf_addc(&strict, text.p[i] == '-' ? '+' : '/');
        else if (text.p[i] != '\n')
            buf_addc(&strict, text.p[i]);
    }
    add_times(&strict, STR("="), (4 - strict.n % 4) % 4);
    is_decoded = base64_decode(buf_str(&strict), plain);
    buf_done(&strict);
    return is_decoded;
}

/* Change what a block of PEM or a part of a JWT encodes. */
static bool mutate_base64(struct buf *out, struct str text, unsigned depth)
{
    const bool is_url = !str_contains(text, "-----BEGIN");
    const struct str run = str_trim(random_run(text, is_url ? is_base64url : is_base64));
    struct buf plain, changed;
    bool is_decoded;

    buf_init(&plain, out->max);
    buf_init(&changed, out->max);
    is_decoded = run.n >= BASE64_BYTES_MIN && decode_base64(run, &plain);
    if (is_decoded) {
        mutate_part(&changed, buf_str(&plain), depth + 1);
        buf_add(out, before(text, run));
        if (is_url)
            base64url_encode(out, changed.p, changed.n);
        else
            base64_encode(out, buf_str(&changed));
        buf_add(out, after(text, run));
    }
    buf_done(&plain);
    buf_done(&changed);
    return is_decoded;
}

/* ---- elements with a length ---- */

/* Beyond the end this reads zeros, and the caller sees that from `at`. */
static uint64_t read_number(struct str text, size_t *at, size_t bytes)
{
    uint64_t n = 0;

    for (; bytes > 0; bytes--, ++*at)
        n = n << 8 | (*at < text.n ? (uint8_t)text.p[*at] : 0);
    return n;
}

static uint64_t read_varint(struct str text, size_t *at)
{
    uint64_t n = 0, byte = 0x80;

    for (unsigned shift = 0; (byte & 0x80) && shift < 64; shift += 7) {
        byte = read_number(text, at, 1);
        n |= (byte & 0x7f) << shift;
    }
    return n;
}

static void add_number(struct buf *out, size_t n, size_t bytes)
{
    while (bytes-- > 0)
        buf_addc(out, (char)(n >> (8 * bytes)));
}

/* Read the element at the front of the text. False: there is no whole one. */
static bool read_element(const struct framing *f, struct str text, struct element *out)
{
    size_t at = f->kind == DER ? 1 : f->length_at, head_bytes;
    const uint64_t tag = f->kind == PROTOBUF ? read_varint(text, &at) : 0;
    struct element e = {.tag = {text.p, at}, .has_length = true};
    uint64_t length = 0;

    switch (f->kind) {
    case FIXED:
        length = read_number(text, &at, f->length_bytes);
        break;
    case DER:
        length = read_number(text, &at, 1);
        if (length & 0x80)
            length = read_number(text, &at, length & 7);
        break;
    case PROTOBUF: /* only numbers, of type 0, and bytes, of type 2 */
        if (tag < 8 || (tag & 5))
            return false;
        e.has_length = tag & 2;
        length = read_varint(text, &at) * e.has_length;
        break;
    }
    head_bytes = MAX(at, f->head_bytes);
    if (head_bytes > text.n || length > text.n - head_bytes)
        return false;
    e.whole = (struct str){text.p, head_bytes + length};
    e.rest_of_head = (struct str){text.p + at, head_bytes - at};
    e.contents = (struct str){text.p + head_bytes, length};
    *out = e;
    return true;
}

static void add_element(struct buf *out, const struct framing *f, const struct element *e)
{
    size_t n = e->contents.n;

    buf_add(out, e->tag);
    switch (f->kind) {
    case FIXED:
        add_number(out, n, f->length_bytes);
        break;
    case DER:
        if (n > 0x7f)
            add_number(out, n > 0xff ? 0x82 : 0x81, 1);
        add_number(out, n, n > 0xff ? 2 : 1);
        break;
    case PROTOBUF:
        for (; n > 0x7f; n >>= 7)
            add_number(out, n | 0x80, 1);
        add_number(out, n, 1);
        break;
    }
    buf_add(out, e->rest_of_head);
    buf_add(out, e->contents);
}

/* Choose an element of the text. False: the text does not consist of such elements. */
static bool choose_element(const struct framing *f, struct str text, struct element *chosen)
{
    struct element e;
    size_t count = 0;

    for (; text.n > 0; text = after(text, e.whole)) {
        if (!read_element(f, text, &e))
            return false;
        if (below(++count) == 0)
            *chosen = e;
    }
    return count > 0;
}

/* Guess the format by which the text, after some prefix, consists of whole elements. */
static const struct framing *guess_framing(struct str text, struct element *chosen)
{
    const size_t first = below(COUNT(framings));

    for (size_t at = below(2) * below(PREFIX_BYTES_MAX) % text.n;
         at < MIN(text.n, PREFIX_BYTES_MAX); at++) {
        for (size_t i = 0; i < COUNT(framings); i++) {
            const struct framing *f = &framings[(first + i) % COUNT(framings)];

            if (choose_element(f, str_sub(text, at, text.n), chosen))
                return f;
        }
    }
    return NULL;
}

static bool mutate_element(struct buf *out, struct str text, unsigned depth)
{
    struct element e = {0};
    const struct framing *f = guess_framing(text, &e);
    struct buf contents;

    if (!f)
        return false;
    buf_add(out, before(text, e.whole));
    if (!e.has_length || below(6) == 0) {
        add_times(out, e.whole, below(2) ? random_edge() : 2 * below(2));
    } else {
        buf_init(&contents, out->max);
        mutate_part(&contents, e.contents, depth + 1);
        e.contents = buf_str(&contents);
        add_element(out, f, &e);
        buf_done(&contents);
    }
    buf_add(out, after(text, e.whole));
    return true;
}

/* ---- the choice ---- */

static bool is_binary(struct str text)
{
    for (size_t i = 0; i < MIN(text.n, PREFIX_BYTES_MAX); i++) {
        if ((uint8_t)text.p[i] < ' ' && (i < 2 || !str_has(STR("\t\r\n"), text.p[i])))
            return true;
    }
    return false;
}

/* False: the chosen mutation does not apply, and nothing was added. */
static bool mutate_structure(struct buf *out, struct str text, unsigned depth)
{
    if (is_binary(text) && below(depth + 2) > 0 && mutate_element(out, text, depth))
        return true;
    switch (below(12)) {
    case 0:
        repeat_bytes(out, text);
        return true;
    case 1:
        return stretch_word(out, text);
    case 2:
        return nest_word(out, text);
    case 3:
    case 4:
        return repeat_item(out, text);
    default:
        return mutate_base64(out, text, depth);
    }
}

static void mutate_part(struct buf *out, struct str text, unsigned depth)
{
    if (text.n == 0 || depth == DEPTH_MAX || !mutate_structure(out, text, depth))
        change_bytes(out, text);
}

size_t fuzz_mutate(uint8_t *data, size_t size, size_t max, unsigned seed)
{
    struct buf out;

    random_state = seed;
    buf_init(&out, max);
    if (below(3) == 0)
        mutate_part(&out, (struct str){(const char *)data, size}, 0);
    if (out.failed || out.n == 0) {
        size = LLVMFuzzerMutate(data, size, MIN(max, size + GROWTH_BYTES));
    } else {
        size = out.n;
        memcpy(data, out.p, size);
    }
    buf_done(&out);
    return size;
}

__attribute__((weak)) size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t max,
                                                     unsigned seed)
{
    return fuzz_mutate(data, size, max, seed);
}
