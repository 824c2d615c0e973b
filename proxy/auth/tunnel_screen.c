#include "proxy/auth/tunnel_screen.h"

#include <ctype.h>

#define TLS_HANDSHAKE 0x16

/* Python splits a request line at all of these. */
static bool is_blank(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r') || (c >= 0x1c && c <= 0x1f) || c == 0x85 ||
           c == 0xa0;
}

static bool ends_with(const struct tunnel_screen *s, struct str word)
{
    for (size_t i = 0; i < word.n; i++) {
        if ((uint8_t)(s->recent >> (8 * i)) != (uint8_t)word.p[word.n - 1 - i])
            return false;
    }
    return true;
}

/* A GET needs no version (HTTP/0.9), and some servers read header fields after it even so. */
static enum screen_state after_method(const struct tunnel_screen *s, uint8_t c)
{
    if (c == '\n')
        return SCREEN_OTHER;
    return ends_with(s, STR("\0PROXY")) || (ends_with(s, STR("\0GET")) && !s->has_lower_case)
               ? SCREEN_REQUEST
               : SCREEN_TARGET;
}

static enum screen_state next_state(struct tunnel_screen *s, uint8_t c)
{
    if (s->state == SCREEN_START && is_blank(c))
        return SCREEN_START;
    /* Version 2 of the PROXY protocol begins with two empty lines and a zero. */
    if (s->state == SCREEN_START && !isgraph(c))
        return c == TLS_HANDSHAKE || s->count > 0 ? SCREEN_REQUEST : SCREEN_OTHER;
    if (s->state == SCREEN_METHOD && is_blank(c))
        return after_method(s, c);
    if (c == '\n')
        return SCREEN_OTHER;
    s->recent = s->recent << 8 | (uint8_t)toupper(c);
    s->has_lower_case |= islower(c) != 0;
    if (s->state <= SCREEN_METHOD)
        return isgraph(c) ? SCREEN_METHOD : SCREEN_OTHER;
    if (s->state == SCREEN_TARGET && is_blank(c))
        return SCREEN_TARGET;
    if ((s->state == SCREEN_TARGET && c == '/') || ends_with(s, STR("HTTP/")))
        return SCREEN_REQUEST;
    return SCREEN_LINE;
}

void tunnel_screen_add(struct tunnel_screen *s, struct str bytes)
{
    s->is_tls |= s->count == 0 && bytes.n > 0 && bytes.p[0] == TLS_HANDSHAKE;
    for (size_t i = 0; i < bytes.n && !tunnel_screen_is_decided(s); i++) {
        s->state =
            s->count < TUNNEL_SCREEN_BYTES ? next_state(s, (uint8_t)bytes.p[i]) : SCREEN_REQUEST;
        s->count++;
    }
}
