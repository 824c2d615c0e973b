#include "proxy/wire/http1_relay.h"

#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/wire/http1_unusual.h"
#include "proxy/wire/sniff.h"

#define LINE_BYTES    64u /* that are kept of a line; one with a length must fit */
#define VERSION_BYTES 8u  /* "HTTP/1.1" */

enum part { PART_START, PART_FIELDS, PART_BODY, PART_SIZE, PART_CHUNK, PART_TRAILERS, PART_DONE };

struct message {
    enum part part;
    enum http_framing framing;
    uint64_t left; /* of the body, or of a chunk and its CR LF */
    size_t line_bytes;
    char line[LINE_BYTES];
    char line_end[VERSION_BYTES]; /* the last bytes of a request line */
    bool follows_cr;
};

struct http1_relay {
    struct message request, response;
    struct bytes held;
    struct str host; /* owned */
    unsigned status;
    bool is_head, is_connect;
    bool is_opaque;
    bool holds_request;
};

/* ---- the end of a message ---- */

/* The functions for lines return false if the connection is opaque from there on. */
static bool take_request_line(struct http1_relay *r, struct str line)
{
    r->is_head = str_starts(line, STR("HEAD "));
    r->is_connect = str_starts(line, STR("CONNECT "));
    return str_starts((struct str){r->request.line_end, VERSION_BYTES}, STR("HTTP/1."));
}

static bool take_status_line(struct http1_relay *r, struct str line)
{
    const struct str code = str_sub(str_trim(str_sub(line, VERSION_BYTES, line.n)), 0, 3);

    r->status = (unsigned)str_uint_or_zero(code, 999);
    return str_starts(line, STR("HTTP/1.")) && r->status >= 100 && r->status != 101 &&
           !(r->is_connect && r->status / 100 == 2);
}

static bool take_field(struct message *m, struct str line)
{
    enum http_framing framing;

    if (!http1_names_length(line))
        return m->framing == HTTP_BODY_NONE || (uint8_t)line.p[0] > ' ';
    if (m->framing != HTTP_BODY_NONE || m->line_bytes > LINE_BYTES ||
        !http1_read_length(line, &framing, &m->left))
        return false;
    m->framing = framing;
    return true;
}

/* RFC 9112 section 6.3. */
static bool end_head(struct http1_relay *r, struct message *m)
{
    const bool is_response = m == &r->response;

    if (is_response && r->status < 200)
        *m = (struct message){.part = PART_START};
    else if (is_response && (r->is_head || r->status == 204 || r->status == 304))
        m->part = PART_DONE;
    else if (is_response && m->framing == HTTP_BODY_NONE)
        return false;
    else if (m->framing == HTTP_BODY_CHUNKED)
        m->part = PART_SIZE;
    else
        m->part = m->left > 0 ? PART_BODY : PART_DONE;
    return true;
}

static bool take_chunk_size(struct message *m, struct str line)
{
    struct str digits;
    uint64_t size;

    if (!str_cut(&line, ';', &digits)) {
        if (m->line_bytes > LINE_BYTES)
            return false;
        digits = line;
    }
    if (!str_hex(str_trim(digits), INT64_MAX, &size))
        return false;
    m->left = size + 2;
    m->part = size > 0 ? PART_CHUNK : PART_TRAILERS;
    return true;
}

static bool take_line(struct http1_relay *r, struct message *m)
{
    const struct str line = {m->line, MIN(m->line_bytes, (size_t)LINE_BYTES)};

    if (m->part == PART_SIZE)
        return take_chunk_size(m, line);
    if (m->part == PART_FIELDS)
        return line.n > 0 ? take_field(m, line) : end_head(r, m);
    if (m->part == PART_TRAILERS) {
        m->part = line.n > 0 ? PART_TRAILERS : PART_DONE;
        return true;
    }
    if (line.n == 0)
        return true;
    m->part = PART_FIELDS;
    return m == &r->request ? take_request_line(r, line) : take_status_line(r, line);
}

static void add_to_line(struct http1_relay *r, struct message *m, char c)
{
    if (c == '\n') {
        r->is_opaque = !take_line(r, m);
        m->line_bytes = 0;
    } else if (m->follows_cr) { /* some servers end a line there */
        r->is_opaque = true;
    } else if (c != '\r') {
        if (m->line_bytes < LINE_BYTES)
            m->line[m->line_bytes] = c;
        m->line_bytes++;
        memmove(m->line_end, m->line_end + 1, VERSION_BYTES - 1);
        m->line_end[VERSION_BYTES - 1] = c;
    }
    m->follows_cr = c == '\r';
}

/* Returns how many bytes at the front of `b` belong to the message. */
static size_t follow(struct http1_relay *r, struct message *m, const struct bytes *b)
{
    size_t at = 0;

    while (at < b->n && m->part != PART_DONE && !r->is_opaque) {
        char text[256];
        size_t n;

        if (m->part == PART_BODY || m->part == PART_CHUNK) {
            n = (size_t)MIN(m->left, (uint64_t)(b->n - at));
            at += n;
            m->left -= n;
            if (m->left == 0)
                m->part = m->part == PART_BODY ? PART_DONE : PART_SIZE;
            continue;
        }
        n = bytes_copy_out(b, at, text, sizeof(text));
        for (size_t i = 0; i < n && !r->is_opaque; i++) {
            add_to_line(r, m, text[i]);
            at++;
            if (text[i] == '\n')
                break;
        }
    }
    return at;
}

/* ---- what follows the request ---- */

static bool continues_login(const struct http1_relay *r, struct str next)
{
    return http_asks_for_login(r->status) &&
           (http1_is_for_proxy(next) || str_eq(http1_find_host(next), r->host));
}

/* Returns true if held bytes may pass. */
static bool judge_held(struct http1_relay *r, bool is_last)
{
    const struct str next = bytes_flat(&r->held, MIN(r->held.n, (size_t)LIMIT_SNIFF_BYTES));
    struct sniff_result ignored;
    const enum sniff_verdict v = sniff((const uint8_t *)next.p, next.n, !is_last, &ignored);

    if (v == SNIFF_MORE)
        return false;
    r->is_opaque = v != SNIFF_HTTP1;
    r->holds_request = v == SNIFF_HTTP1;
    if (!r->holds_request || r->response.part != PART_DONE || !continues_login(r, next))
        return r->is_opaque;
    r->request = r->response = (struct message){.part = PART_START};
    r->holds_request = false;
    return true;
}

void http1_relay_from_client(struct http1_relay *r, struct bytes *b, bool is_last)
{
    bytes_move(&r->held, b, b->n);
    do {
        const size_t n = follow(r, &r->request, &r->held);

        bytes_move(b, &r->held, r->is_opaque ? r->held.n : n);
    } while (r->held.n > 0 && judge_held(r, is_last));
}

void http1_relay_from_server(struct http1_relay *r, const struct bytes *b)
{
    (void)follow(r, &r->response, b); /* what follows the response passes in any case */
}

enum http1_relay_state http1_relay_state(const struct http1_relay *r)
{
    if (r->is_opaque)
        return r->held.n > 0 ? HTTP1_RELAY_OPEN : HTTP1_RELAY_OPAQUE;
    if (!r->holds_request)
        return HTTP1_RELAY_OPEN;
    return r->response.part == PART_DONE ? HTTP1_RELAY_OVER : HTTP1_RELAY_WAITING;
}

struct str http1_relay_host(const struct http1_relay *r)
{
    return r->host;
}

struct http1_relay *http1_relay_new(struct str head)
{
    struct http1_relay *r = MEM_NEW(struct http1_relay);

    bytes_init(&r->held);
    r->host = str_copy(http1_find_host(head));
    return r;
}

void http1_relay_free(struct http1_relay *r, struct bytes *held)
{
    if (!r)
        return;
    if (held)
        bytes_move(held, &r->held, r->held.n);
    bytes_done(&r->held);
    str_free(r->host);
    mem_free(r);
}
