#include "proxy/worker/alpn.h"

#define TCP_LABELS   "weft-tcp"
#define HTTP1_LABELS "weft-http/1.1"
#define HTTP2_LABELS "weft-h2"
#define TCP_MUX      "weft-mux-tcp"
#define TCP_READY    "weft-ready-tcp"
#define HTTP1_MUX    "weft-mux-http/1.1"
#define EITHER       "weft-either"
#define EITHER_MUX   "weft-mux-either"

#define SERVER                                                                                     \
    HTTP2_LABELS, HTTP1_LABELS, TCP_LABELS, "istio-h2", "istio-http/1.1", "istio", "h2", "http/1.1"
#define CLIENT_TCP   TCP_LABELS, "istio"
#define CLIENT_HTTP1 HTTP1_LABELS, "istio-http/1.1", "istio", "http/1.1"

const char *const alpn_server[] = {ALPN_PROMOTION, EITHER, SERVER, NULL};
const char *const alpn_server_mux[] = {ALPN_PROMOTION, HTTP1_MUX, EITHER_MUX, TCP_MUX,
                                       TCP_READY,      EITHER,    SERVER,     NULL};
const char *const alpn_client_tcp[] = {ALPN_REFUSE_WITHDRAWN, CLIENT_TCP, NULL};
const char *const alpn_client_tcp_mux[] = {ALPN_REFUSE_WITHDRAWN, TCP_MUX, CLIENT_TCP, NULL};
const char *const alpn_client_tcp_ready[] = {ALPN_REFUSE_WITHDRAWN, TCP_READY, CLIENT_TCP, NULL};
const char *const alpn_client_probe[] = {ALPN_REFUSE_WITHDRAWN, ALPN_PROMOTION, TCP_READY,
                                         CLIENT_TCP, NULL};
const char *const alpn_client_http1[] = {ALPN_REFUSE_WITHDRAWN, CLIENT_HTTP1, NULL};
const char *const alpn_client_http1_mux[] = {ALPN_REFUSE_WITHDRAWN, HTTP1_MUX, CLIENT_HTTP1, NULL};
const char *const alpn_client_either[] = {ALPN_REFUSE_WITHDRAWN, EITHER, CLIENT_TCP, NULL};
const char *const alpn_client_either_mux[] = {
    ALPN_REFUSE_WITHDRAWN, EITHER_MUX, TCP_MUX, EITHER, CLIENT_TCP, NULL};
const char *const alpn_client_http2[] = {
    ALPN_REFUSE_WITHDRAWN, HTTP2_LABELS, "istio-h2", "istio", "h2", NULL};

struct alpn alpn_find(struct str name)
{
    static const struct {
        struct str name;
        struct alpn is;
    } rows[] = {
        {STR_INIT(HTTP1_MUX), {ALPN_HTTP1, true, true, false}},
        {STR_INIT(EITHER_MUX), {ALPN_HTTP1, true, true, false}},
        {STR_INIT(EITHER), {ALPN_HTTP1, true, false, false}},
        {STR_INIT(TCP_MUX), {ALPN_TCP, true, true, false}},
        {STR_INIT(TCP_READY), {ALPN_TCP, true, false, true}},
        {STR_INIT(HTTP2_LABELS), {ALPN_HTTP2, true, false, false}},
        {STR_INIT(HTTP1_LABELS), {ALPN_HTTP1, true, false, false}},
        {STR_INIT(TCP_LABELS), {ALPN_TCP, true, false, false}},
        {STR_INIT("istio-h2"), {ALPN_HTTP2, false, false, false}},
        {STR_INIT("istio-http/1.1"), {ALPN_HTTP1, false, false, false}},
        {STR_INIT("h2"), {ALPN_HTTP2, false, false, false}},
        {STR_INIT("http/1.1"), {ALPN_HTTP1, false, false, false}},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (str_eq(rows[i].name, name))
            return rows[i].is;
    }
    return (struct alpn){ALPN_ANY, false, false, false};
}
