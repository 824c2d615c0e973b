/* The ALPN protocols (RFC 7301) of the mesh. Each names the application protocol, and whether the
 * client sends its labels first (mesh/snapshot/peer_labels.h).
 *
 * Names:     those without labels are Istio's; "istio" leaves the protocol open. Those with labels
 *            are weft's own.
 * Threads:   any; constant tables.
 */
#pragma once

#include "mesh/base/str.h"

enum alpn_protocol { ALPN_ANY, ALPN_TCP, ALPN_HTTP1, ALPN_HTTP2 };

struct alpn {
    enum alpn_protocol protocol;
    bool has_labels;
    bool is_multiplexed; /* streams of that protocol follow the labels (proxy/wire/mux.h) */
    /* the labels follow once the client has sent ALPN_READY_BYTE, and the server has returned it */
    bool is_kept_ready;
};

#define ALPN_READY_BYTE "R"
/* Istio's sidecars offer it for TCP. It is never agreed on, because a
 * sidecar would then send its metadata before the application's first byte. */
#define ALPN_ISTIO_TCP "istio-peer-exchange"
/* The client asks to be refused while the service is withdrawn (refusals.h). It is never agreed on.
 */
#define ALPN_REFUSE_WITHDRAWN "weft-if-serving"
/* Of a probe. The server sends the time of the service's promotion (refusals.h) in decimal digits,
 * and closes. */
#define ALPN_PROMOTION "weft-promotion"
/* An agent offers it beside "h2" if its TLS is for the application behind another agent, which
 * would otherwise take it for a proxyless gRPC client. It is never agreed on. */
#define ALPN_FOR_APPLICATION "weft-for-application"
/* The protocol by which worker_web_context is asked for that offer. No originated TLS has it. */
#define ALPN_HTTP2_BEHIND_AGENT UPSTREAM_EITHER

struct alpn alpn_find(struct str name); /* unknown or empty: ALPN_ANY */

/* NULL-terminated, in order of preference. Those of clients begin with ALPN_REFUSE_WITHDRAWN. */
extern const char *const alpn_server[], *const alpn_server_mux[];
extern const char *const alpn_client_tcp[], *const alpn_client_http1[], *const alpn_client_http2[];
extern const char *const alpn_client_tcp_mux[], *const alpn_client_http1_mux[];
extern const char *const alpn_client_either[], *const alpn_client_either_mux[];
extern const char *const alpn_client_tcp_ready[], *const alpn_client_probe[];
