/* What a module reads with proxy_get_property: the attributes that logs also use, and the request's
 * facts (proxy/telemetry/facts.h). They are sent with events, because the module cannot wait for
 * them. Each is a field: its path with dots, and the bytes that the module gets. */
#pragma once

#include "mesh/base/buf.h"
#include "proxy/telemetry/stream_info.h"

/* Append them to an encoded list of fields (wasm_message.h). Those of the client's
 * connection go only with the first event, and the process keeps them. */
void wasm_put_attributes(const struct stream_info *s, bool is_first, struct buf *bytes,
                         uint32_t *count);

struct extension;
/* The same for the properties of the node, which a module can read when it starts. */
void wasm_put_node(const struct snapshot *s, const struct extension *e, struct buf *bytes,
                   uint32_t *count);
