/* A relayed request and its response. The input is pieces that end in a NUL; the first byte of each
 * says by its lowest bit whether the server sends it. What must hold: the bytes that have passed,
 * and then those that are held, are exactly the client's, and none is held in an opaque connection.
 */
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "proxy/wire/http1_relay.h"

static void must(bool fact)
{
    if (!fact)
        abort();
}

static void must_begin(struct bytes *sent, struct bytes *passed)
{
    char a[256], b[256];

    must(passed->n <= sent->n);
    while (passed->n > 0) {
        const size_t n = bytes_copy_out(passed, 0, a, sizeof(a));

        must(bytes_copy_out(sent, 0, b, n) == n && memcmp(a, b, n) == 0);
        bytes_drop(passed, n);
        bytes_drop(sent, n);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str rest = {(const char *)data, size}, piece;
    struct http1_relay *r = http1_relay_new(rest);
    struct bytes sent, b;

    bytes_init(&sent);
    bytes_init(&b);
    while (http1_relay_state(r) != HTTP1_RELAY_OVER && str_cut(&rest, '\0', &piece)) {
        bytes_append(&b, str_sub(piece, 1, piece.n));
        if (piece.n > 0 && piece.p[0] & 1) {
            http1_relay_from_server(r, &b);
            bytes_done(&b);
        } else {
            bytes_append(&sent, str_sub(piece, 1, piece.n));
        }
        http1_relay_from_client(r, &b, rest.n == 0);
        must_begin(&sent, &b);
        must(http1_relay_state(r) != HTTP1_RELAY_OPAQUE || sent.n == 0);
    }
    http1_relay_free(r, &b);
    must_begin(&sent, &b);
    must(sent.n == 0);
    bytes_done(&sent);
    bytes_done(&b);
    return 0;
}
