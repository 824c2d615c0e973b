/* The arguments of `weft publish`, as people type them.
 *
 * Ownership: results point into the text or the arena.
 * Errors:    ERR_INVALID, with a text that shows a right form.
 * Source:    RFC 3492 for international names.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

/* [SCHEME://]HOST[:PORT], :PORT for the gateway's own host, or unix:PATH. */
struct site_backend {
    struct str scheme; /* http, https, https+insecure, h2c, or empty */
    struct str host;   /* without brackets; a socket is unix://PATH */
    struct str port;   /* a number or a name */
    bool has_port, is_address;
};

/* Check a host name, and return it in lower-case ASCII without a final dot. */
int site_read_host(struct str text, struct arena *a, struct str *out, struct err *err) MUST_USE;
int site_read_backend(struct str text, struct arena *a, struct site_backend *out,
                      struct err *err) MUST_USE;
/* Read a number of bytes. K, KB and KiB all mean 1024, and M and G likewise. */
bool site_read_size(struct str text, uint64_t *out) MUST_USE;
/* Read COUNT/UNIT or COUNT/DURATION, such as 10/s or 5/10m. */
bool site_read_rate(struct str text, uint64_t *requests, struct str *interval) MUST_USE;
