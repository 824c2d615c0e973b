/* Finds out whether the bytes of a TCP connection could reach an HTTP server as a request.
 *
 * Tokens, rate limits and extensions see only connections that are handled as HTTP, and a caller
 * can defeat protocol detection, for example with a slow or unusual request line. So the first line
 * of each tunnel is read as leniently as any server reads it. Where such rules apply, a possible
 * request ends the tunnel before the application has that line. Other protocols pass without delay.
 *
 * Limits:    a first line that is undecided after TUNNEL_SCREEN_BYTES counts as a request.
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/str.h"

#define TUNNEL_SCREEN_BYTES 65536u

enum screen_state {
    SCREEN_START,  /* before the first word */
    SCREEN_METHOD, /* in the first word */
    SCREEN_TARGET, /* before the second word */
    SCREEN_LINE,   /* in the rest of the line */
    SCREEN_OTHER,  /* no HTTP server would take it for a request */
    SCREEN_REQUEST /* a request, or TLS or a PROXY header, either of which may lead to one */
};

/* It starts zeroed. */
struct tunnel_screen {
    enum screen_state state;
    uint32_t count;  /* of the bytes so far */
    uint64_t recent; /* the last bytes of the word or the line, in upper case */
    bool has_lower_case;
    bool is_tls; /* by its first byte */
};

/* Takes the next bytes of the client. */
void tunnel_screen_add(struct tunnel_screen *s, struct str bytes);

static inline bool tunnel_screen_is_decided(const struct tunnel_screen *s)
{
    return s->state >= SCREEN_OTHER;
}
