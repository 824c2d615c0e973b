/* What the protocol of a port, as Istio names it, means for the proxy. Pure. */
#pragma once

#include "mesh/base/str.h"

enum app_protocol {
    APP_SNIFF, /* not declared: decided by the first bytes */
    APP_HTTP,  /* HTTP/1.1 or HTTP/2, as the client has it */
    APP_TCP,   /* opaque; server may speak first */
};

enum app_protocol app_protocol_of(struct str word);
bool app_is_http2(struct str word); /* HTTP2, GRPC, GRPC-WEB */
bool app_is_grpc_web(struct str word);
bool app_is_tls(struct str protocol); /* TLS, HTTPS */
