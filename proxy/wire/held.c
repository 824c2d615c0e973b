#include "proxy/wire/held.h"

#include "mesh/base/limits.h"
#include "proxy/wire/http1_parts.h"
#include "proxy/wire/http2_parts.h"

static size_t held_by_http1(const struct codec *c)
{
    const struct http1 *h = (const void *)c; /* its first member */

    return io_held(&c->io) + bytes_footprint(&h->in);
}

static size_t held_by_http2(const struct codec *c)
{
    const struct http2 *h = (const void *)c; /* its first member */
    size_t sum = io_held(&c->io) + bytes_footprint(&h->in) + bytes_footprint(&h->out);

    for (const struct http2_stream *s = h->first; s; s = s->next)
        sum += s->released ? bytes_footprint(&s->out) + s->head_bytes : 0;
    return sum;
}

size_t stream_held(const struct stream *s)
{
    size_t in = bytes_footprint(&s->in);

    if (s->codec->ops == &http1_ops)
        return in + held_by_http1(s->codec);
    if (s->codec->ops == &http2_ops)
        return in + bytes_footprint(&((const struct http2_stream *)(const void *)s)->out);
    return in + (stream_room(s) == 0 ? LIMIT_STREAM_HIGH : 0); /* it stands in front of another */
}

size_t codec_held(const struct codec *c)
{
    if (c->ops == &http2_ops)
        return held_by_http2(c);
    return c->streams == 0 ? held_by_http1(c) : 0;
}
