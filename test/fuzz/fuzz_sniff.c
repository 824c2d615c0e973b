/* The first bytes of a connection. What must hold: more bytes never change a verdict once one is
 * given, and no verdict asks for more when no more can come. Detection cannot wait for the end of a
 * malformed request line, so it may take a part of one for another protocol; the screen of tunnels
 * must then find the request.
 */
#include <ctype.h>
#include <stdint.h>
#include <stdlib.h>

#include "mesh/base/limits.h"
#include "proxy/auth/cert_header.h"
#include "proxy/auth/tunnel_screen.h"
#include "proxy/wire/sniff.h"

static void must(bool fact)
{
    if (!fact)
        abort();
}

/* The screen of tunnels must not take for another protocol what detection takes for TLS or HTTP/2,
 * and must not depend on how the bytes are divided. */
static void check_screen(struct str bytes, enum sniff_verdict detected)
{
    struct tunnel_screen whole = {0}, parts = {0};

    tunnel_screen_add(&whole, bytes);
    tunnel_screen_add(&parts, str_sub(bytes, 0, bytes.n / 2));
    tunnel_screen_add(&parts, str_sub(bytes, bytes.n / 2, bytes.n));
    must(whole.state == parts.state);
    must(whole.state == SCREEN_REQUEST || (detected != SNIFF_TLS && detected != SNIFF_HTTP2_PREFACE));
}

static void check_search(struct str bytes)
{
    struct cert_header_search whole = {0}, parts = {0};

    cert_header_search_add(&whole, bytes);
    cert_header_search_add(&parts, str_sub(bytes, 0, bytes.n / 2));
    cert_header_search_add(&parts, str_sub(bytes, bytes.n / 2, bytes.n));
    must(whole.is_found == parts.is_found);
}

/* No server takes a first word with other bytes for a method. */
static bool begins_with_text(const uint8_t *p, size_t n)
{
    size_t at = 0;

    while (at < n && isspace(p[at]))
        at++;
    while (at < n && isgraph(p[at]))
        at++;
    return at == n || isspace(p[at]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct sniff_result r, part;
    struct tunnel_screen screen = {0};
    enum sniff_verdict whole = sniff(data, size, true, &r), final, early;

    must(r.sni_bytes <= SNIFF_NAME_MAX && r.alpn_count <= SNIFF_ALPN_MAX);
    for (size_t i = 0; i < r.alpn_count; i++)
        must(sniff_alpn(&r, i).n > 0 && sniff_alpn(&r, i).n <= SNIFF_ALPN_BYTES_MAX);
    for (size_t i = 0; i < r.sni_bytes; i++)
        must(r.sni[i] > ' ' && (r.sni[i] < 'A' || r.sni[i] > 'Z'));
    must(whole == SNIFF_TLS || (r.sni_bytes == 0 && r.alpn_count == 0));
    final = sniff(data, size, false, &part);
    must(final != SNIFF_MORE);
    must(whole == SNIFF_MORE || whole == final);
    check_screen((struct str){(const char *)data, size}, whole);
    check_search((struct str){(const char *)data, size});
    if (size > LIMIT_SNIFF_BYTES)
        return 0;
    early = sniff(data, size / 2, true, &part);
    tunnel_screen_add(&screen, (struct str){(const char *)data, size});
    if (early == SNIFF_OPAQUE && whole == SNIFF_HTTP1)
        must(screen.state == SCREEN_REQUEST || !begins_with_text(data, size));
    else
        must(early == SNIFF_MORE || early == whole);
    return 0;
}
