/* Flow control of what arrives. A stream's credit is given here and not by nghttp2, which cannot
 * make a window smaller for a while. */
#include "mesh/base/limits.h"
#include "proxy/wire/budget.h"
#include "proxy/wire/http2_parts.h"

#define FIRST_WINDOW ((uint32_t)NGHTTP2_INITIAL_WINDOW_SIZE)

/* While memory is tight, a stream whose reader lags falls back to its first window. */
static void credit_stream(struct http2 *c, struct http2_stream *h, size_t taken)
{
    int32_t credit = nghttp2_session_get_stream_local_window_size(c->session, h->id);
    int64_t size, missing;

    if (window_is_limiting(&h->window, &c->windows, &c->codec.io, taken))
        (void)window_grow(&h->window, &c->windows, LIMIT_H2_WINDOW_BYTES);
    size = h->held > 0 && budget_is_tight() ? FIRST_WINDOW : h->window.size;
    missing = size - (int64_t)h->held - credit;
    if (missing >= MAX((int64_t)FIRST_WINDOW / 2, size / 8))
        (void)nghttp2_submit_window_update(c->session, NGHTTP2_FLAG_NONE, h->id, (int32_t)missing);
}

void http2_credit(struct http2 *c, struct http2_stream *h)
{
    size_t n = h->held - MIN(h->held, h->s.in.n);

    if (n == 0)
        return;
    h->held -= n;
    if (!h->s.in_ended)
        credit_stream(c, h, n);
    http2_kick(c);
}
