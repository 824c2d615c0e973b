/* The memory that HTTP connections and requests hold in their buffers (budget.h). */
#pragma once

#include "proxy/wire/stream.h"

/* What would be freed with the stream. For HTTP/1 that includes its connection. */
size_t stream_held(const struct stream *s);
/* What no owner of a stream accounts for. */
size_t codec_held(const struct codec *c);
