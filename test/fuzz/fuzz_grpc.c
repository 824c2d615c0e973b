/* The framing of gRPC. The input has the size of the pieces in one byte, a line that is used as
 * status, message and timeout, and a body. However the body is cut, the proxy, the server and the
 * client find the messages that a plain loop finds. */
#include "test/fuzz/isolation.h"

#include <netinet/in.h>
#include <netinet/tcp.h>

#include "proxy/http/grpc.h"
#include "proxy/rpc/grpc_client.h"
#include "proxy/rpc/grpc_server.h"
#include "test/h2_frame.h"

#define MESSAGE_BYTES_MAX 300u
#define INPUT_BYTES_MAX   2000u /* so that no send blocks */
#define PATIENCE_MS       60000

static struct loop *loop;
static struct grpc_server *server;
static struct addr server_address, mock_address;
static int mock; /* the client calls this socket */

static struct str unread; /* the part of the body that no callback has got */
static bool is_ready, has_ended;

/* Remove the next message from `unread`. Returns false unless it is whole and acceptable. */
static bool next_message(struct str *out)
{
    struct str rest = unread;
    const size_t n = fuzz_number(&rest, GRPC_PREFIX_BYTES); /* with the flag for compression */

    if (unread.n < GRPC_PREFIX_BYTES || n > MIN(rest.n, MESSAGE_BYTES_MAX))
        return false;
    *out = fuzz_bytes(&rest, n);
    unread = rest;
    return true;
}

static void check_message(struct str got)
{
    struct str want;

    CHECK(next_message(&want) && str_eq(got, want));
}

static void run_until(const bool *is_done)
{
    for (const int64_t end_ms = test_real_ms() + PATIENCE_MS; !*is_done; loop_turn(loop, 0))
        CHECK(test_real_ms() < end_ms);
}

static void send_frames(int fd, struct buf *frames)
{
    (void)send(fd, frames->p, frames->n, MSG_NOSIGNAL); /* the peer may have ended the call */
    buf_clear(frames);
    loop_turn(loop, 0);
}

/* Send `frames`, the body in pieces and the trailers, and wait for the end of the call. */
static void send_call(int fd, struct buf *frames, struct str body, size_t piece, struct str line)
{
    struct buf trailers;

    CHECK_INT(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)), 0);
    unread = body;
    has_ended = false;
    while (body.n > 0 && !has_ended) {
        h2_frame(frames, H2_DATA, 0, 1, fuzz_bytes(&body, piece));
        send_frames(fd, frames);
    }
    buf_init(&trailers, SIZE_MAX);
    h2_field(&trailers, STR("grpc-status"), fuzz_until(&line, ','));
    h2_field(&trailers, STR("grpc-message"), line);
    h2_frame(frames, H2_HEADERS, H2_END_HEADERS | H2_END_STREAM, 1, buf_str(&trailers));
    buf_done(&trailers);
    send_frames(fd, frames);
    run_until(&has_ended);
    CHECK(!next_message(&body));
    close(fd);
}

/* ---- the server ---- */

static int on_open(struct grpc_call *call, struct err *err)
{
    (void)err;
    CHECK_STR(call->path, "/");
    return 0;
}

static int on_message(struct grpc_call *call, struct str message, struct err *err)
{
    (void)err;
    check_message(message);
    grpc_call_send(call, message);
    return 0;
}

static enum grpc_step on_writable(struct grpc_call *call, struct err *err)
{
    (void)err;
    CHECK(grpc_call_has_room(call));
    return GRPC_GO_ON;
}

static void on_close(struct grpc_call *call)
{
    (void)call;
    has_ended = true;
}

static void start(void)
{
    const struct grpc_server_options o = {.on_open = on_open,
                                          .on_message = on_message,
                                          .on_writable = on_writable,
                                          .on_close = on_close,
                                          .connections_max = 16,
                                          .message_bytes_max = MESSAGE_BYTES_MAX,
                                          .buffered_bytes_max =
                                              GRPC_PREFIX_BYTES + MESSAGE_BYTES_MAX};
    struct err err;

    loop = loop_new(&err);
    server = grpc_server_new(loop, isolation_listen(&server_address), &o);
    mock = isolation_listen(&mock_address);
    CHECK_INT(fcntl(mock, F_SETFL, 0), 0); /* accept4() waits */
}

static void check_server(struct buf *frames, struct str body, size_t piece)
{
    buf_add(frames, H2_PREFACE);
    h2_frame(frames, H2_SETTINGS, 0, 0, STR_NONE);
    h2_head(frames, 1, 0, H2_POST);
    send_call(isolation_dial(&server_address), frames, body, piece, STR("0"));
}

/* ---- the client ---- */

static void on_channel(void *arg, const struct err *err)
{
    (void)arg;
    is_ready = !err;
}

static void on_reply(void *arg, int status, struct str text)
{
    (void)arg;
    CHECK(!has_ended && status <= GRPC_STATUS_LAST);
    CHECK(status != 0 || unread.n == 0);
    has_ended = status != GRPC_MESSAGE;
    if (!has_ended)
        check_message(text);
}

static void check_client(struct buf *frames, struct str body, size_t piece, struct str line)
{
    struct grpc_channel_options o = {.message_max = MESSAGE_BYTES_MAX};
    struct grpc_channel *c;
    struct err err;
    char url[32];

    snprintf(url, sizeof(url), "http://127.0.0.1:%u", mock_address.port);
    o.url = str_from(url);
    is_ready = false;
    c = grpc_channel_open(loop, &o, on_channel, NULL, &err);
    run_until(&is_ready);
    CHECK(grpc_call_start(c, "/", STR("request"), on_reply, NULL));
    loop_turn(loop, 0);
    h2_frame(frames, H2_SETTINGS, 0, 0, STR_NONE);
    h2_head(frames, 1, 0, ":status: 200");
    send_call(accept4(mock, NULL, NULL, SOCK_CLOEXEC), frames, body, piece, line);
    grpc_channel_close(c);
}

/* ---- the proxy ---- */

static void check_count(struct str body, size_t piece)
{
    struct grpc_frames f = {0};
    size_t count = 0, at = 0;
    struct bytes part;

    bytes_init(&part);
    for (struct str rest = body; rest.n > 0; bytes_drop(&part, part.n)) {
        bytes_append(&part, fuzz_bytes(&rest, piece));
        grpc_frames_feed(&f, &part);
    }
    for (; at + GRPC_PREFIX_BYTES <= body.n; count++)
        at += GRPC_PREFIX_BYTES + fuzz_number(&(struct str){body.p + at + 1, 4}, 4);
    CHECK_INT(f.messages, count);
    CHECK_INT(grpc_frames_are_whole(&f), at == body.n);
}

static void check_fields(struct str line)
{
    struct http_head h;
    struct str message;
    struct arena a;
    int64_t ms;

    arena_init(&a);
    http_head_init(&h, &a, false);
    http_add(&h, STR("grpc-timeout"), line);
    http_add(&h, STR("grpc-status"), line);
    ms = grpc_deadline_ms(&h, 0);
    grpc_set_deadline(&h, ms);
    CHECK(ms >= 0 && grpc_deadline_ms(&h, 0) == ms);
    CHECK(grpc_status_text(grpc_status(h.fields, h.count)).n > 0);
    grpc_answer(&h, line);
    CHECK(grpc_is(&h));
    CHECK(!http_get(&h, STR("grpc-message"), &message) || http_is_value(str_trim(message)));
    arena_done(&a);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str body = {(const char *)data, MIN(size, INPUT_BYTES_MAX)};
    const size_t piece = fuzz_number(&body, 1) + 1;
    const struct str line = fuzz_until(&body, '\n');
    struct buf frames;

    if (!server)
        start();
    check_count(body, piece);
    check_fields(line);
    buf_init(&frames, SIZE_MAX);
    check_server(&frames, body, piece);
    check_client(&frames, body, piece, line);
    buf_done(&frames);
    return 0;
}
