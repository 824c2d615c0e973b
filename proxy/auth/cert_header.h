/* Finds an x-forwarded-client-cert header in the bytes that a client sends through a tunnel.
 *
 * A caller can defeat protocol detection, for example by a pause within its request line, and the
 * header cannot be removed from bytes that are not parsed. The search finds the name at the start
 * of any line, and in the header blocks of HTTP/2, where it must be spelled out at least once. An
 * underscore counts as a hyphen.
 *
 * Flow:      tunnel.c passes all bytes of a client whose first line may be a request
 *            (tunnel_screen.h), before the application gets them.
 * Threads:   pure.
 * Source:    RFC 9113 sections 3.4, 4.1 and 6.2; RFC 7541 appendix B.
 */
#pragma once

#include "mesh/base/str.h"

#define CERT_HEADER_NAME "x-forwarded-client-cert"

/* It starts zeroed. */
struct cert_header_search {
    bool is_found;
    bool has_text;     /* bytes other than the preface of HTTP/2 have come before any frame */
    bool has_frames;   /* the preface has come */
    bool is_line_open; /* the name cannot begin before the next line */
    uint8_t name_bytes, preface_bytes; /* matched so far */
    uint8_t head_bytes, type, flags;   /* of the present frame */
    uint8_t padding;
    uint32_t left; /* of its payload */
    /* the last bytes of header blocks */
    uint8_t recent[sizeof(CERT_HEADER_NAME) - 1];
};

/* Takes the next bytes of the client. */
void cert_header_search_add(struct cert_header_search *s, struct str bytes);
