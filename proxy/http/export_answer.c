#include "proxy/http/export_answer.h"

#include <stdio.h>

#include "mesh/base/printable.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/protobuf.h"
#include "proxy/http/grpc.h"
#include "proxy/wire/retry_after.h"

/* ExportTraceServiceResponse and ExportLogsServiceResponse have the same numbers. */
enum { RESPONSE_PARTIAL = 1, PARTIAL_REJECTED = 1, PARTIAL_MESSAGE };
/* google.rpc.Status, Any, RetryInfo and Duration */
enum { STATUS_MESSAGE = 2, STATUS_DETAILS, ANY_TYPE = 1, ANY_VALUE };
enum { RETRY_DELAY = 1, DURATION_SECONDS = 1, DURATION_NANOS };

#define STATUS_TEXT_MAX 64u

static struct protobuf field_of(struct str message, uint32_t field)
{
    struct protobuf p = protobuf_read(message);

    while (protobuf_next(&p)) {
        if (p.field == field)
            return p;
    }
    return (struct protobuf){0};
}

static bool has_type(const struct http_head *h, struct str type)
{
    struct str value;

    return http_get(h, STR("content-type"), &value) && str_starts_nocase(value, type);
}

/* An empty document if the body is none. */
static const struct node *json_of(struct str body, struct arena *a)
{
    struct node *root;
    struct err ignored;

    return json_read(body, a, &root, &ignored) ? node_new(a, NODE_MAP) : root;
}

/* The collector's words reach terminals, so what is not printable becomes a blank. */
static void set_reason(struct export_answer *out, const char *status, struct str words)
{
    struct buf b;

    buf_init(&b, SIZE_MAX / 2);
    words = str_trim(words);
    buf_printf(&b, "%s%s", status, words.n > 0 ? ": " : "");
    for (size_t i = 0, n; i < words.n && b.n + 4 < sizeof(out->reason); i += MAX(n, 1)) {
        n = printable_size(str_sub(words, i, 4));
        buf_add(&b, n > 0 ? str_sub(words, i, n) : STR(" "));
    }
    str_fit(out->reason, sizeof(out->reason), buf_str(&b));
    buf_done(&b);
}

static void read_success(struct str body, bool is_json, struct arena *a, struct export_answer *out)
{
    struct str words;

    if (is_json) {
        const struct node *root = json_of(body, a);

        if (!str_uint(node_text(root, "partialSuccess.rejectedSpans"), 0, INT64_MAX,
                      &out->rejected) &&
            !str_uint(node_text(root, "partialSuccess.rejectedLogRecords"), 0, INT64_MAX,
                      &out->rejected))
            out->rejected = 0;
        words = node_text(root, "partialSuccess.errorMessage");
    } else {
        struct str partial = field_of(body, RESPONSE_PARTIAL).text;
        uint64_t rejected = field_of(partial, PARTIAL_REJECTED).number;

        out->rejected = rejected <= INT64_MAX ? rejected : 0;
        words = field_of(partial, PARTIAL_MESSAGE).text;
    }
    out->verdict = EXPORT_ACCEPTED;
    if (out->rejected > 0 || words.n > 0)
        set_reason(out, out->rejected > 0 ? "partial success" : "warning", words);
}

/* ---- HTTP ---- */

static struct str words_of(const struct export_response *r, struct arena *a)
{
    if (has_type(r->head, STR("application/x-protobuf")))
        return field_of(r->body, STATUS_MESSAGE).text;
    if (has_type(r->head, STR("application/json")))
        return node_text(json_of(r->body, a), "message");
    return has_type(r->head, STR("text/plain")) ? r->body : STR_NONE;
}

static void read_http_failure(const struct export_response *r, struct arena *a,
                              struct export_answer *out)
{
    unsigned status = r->head->status;
    char text[STATUS_TEXT_MAX];

    (void)snprintf(text, sizeof(text), "status %u", status);
    set_reason(out, text, words_of(r, a));
    if (status == 429 || (status >= 502 && status <= 504)) {
        out->verdict = EXPORT_RETRY;
        out->wait_ms = retry_after_ms(r->head, r->wall_ms, EXPORT_WAIT_MAX_MS);
    }
}

/* ---- gRPC ---- */

/* A response without a body has its trailers in the head. */
static struct str trailer(const struct export_response *r, struct str name)
{
    struct str value = STR_NONE;

    for (size_t i = 0; i < r->trailer_count; i++) {
        if (str_eq_nocase(r->trailers[i].name, name))
            return r->trailers[i].value;
    }
    (void)http_get(r->head, name, &value); /* may stay empty */
    return value;
}

static int64_t duration_ms(struct str duration)
{
    uint64_t seconds = field_of(duration, DURATION_SECONDS).number,
             nanos = field_of(duration, DURATION_NANOS).number;

    if (seconds > INT64_MAX || nanos >= 1000000000) /* negative */
        return 0;
    return seconds >= EXPORT_WAIT_MAX_MS / 1000 ? EXPORT_WAIT_MAX_MS
                                                : (int64_t)(seconds * 1000 + nanos / 1000000);
}

/* Returns -1 if the details of the status have no RetryInfo. */
static int64_t retry_delay_ms(const struct export_response *r, struct arena *a)
{
    struct str encoded = trailer(r, STR("grpc-status-details-bin"));
    int64_t ms = -1;
    struct buf status;

    buf_init(&status, SIZE_MAX / 2);
    /* the padding is optional */
    encoded = arena_printf(a, "%.*s%.*s", STR_ARG(encoded), (int)((4 - encoded.n % 4) % 4), "===");
    if (!base64_decode(encoded, &status))
        buf_clear(&status);
    for (struct protobuf p = protobuf_read(buf_str(&status)); protobuf_next(&p);) {
        if (p.field == STATUS_DETAILS &&
            str_ends(field_of(p.text, ANY_TYPE).text, STR("/google.rpc.RetryInfo")))
            ms = duration_ms(field_of(field_of(p.text, ANY_VALUE).text, RETRY_DELAY).text);
    }
    buf_done(&status);
    return ms;
}

static bool is_transient(int status)
{
    return status == GRPC_CANCELLED || status == GRPC_DEADLINE_EXCEEDED || status == GRPC_ABORTED ||
           status == GRPC_OUT_OF_RANGE || status == GRPC_UNAVAILABLE || status == GRPC_DATA_LOSS;
}

static void read_grpc(const struct export_response *r, struct arena *a, struct export_answer *out)
{
    int status = grpc_status(r->trailers, r->trailer_count);
    char text[STATUS_TEXT_MAX];
    int64_t delay_ms;
    struct buf words;

    status = status < 0 ? grpc_status(r->head->fields, r->head->count) : status;
    if (status == GRPC_OK) {
        read_success(str_sub(r->body, GRPC_PREFIX_BYTES, r->body.n), false, a, out);
        return;
    }
    if (status < 0) {
        set_reason(out, "a response without a gRPC status", STR_NONE);
        return;
    }
    delay_ms = retry_delay_ms(r, a);
    if (is_transient(status) || (status == GRPC_RESOURCE_EXHAUSTED && delay_ms >= 0)) {
        out->verdict = EXPORT_RETRY;
        out->wait_ms = MAX(delay_ms, 0);
    }
    buf_init(&words, SIZE_MAX / 2);
    percent_decode(trailer(r, STR("grpc-message")), &words);
    (void)snprintf(text, sizeof(text), "gRPC status %d", status);
    set_reason(out, text, buf_str(&words));
    buf_done(&words);
}

struct export_answer export_answer_read(const struct export_response *r)
{
    struct export_answer out = {.verdict = EXPORT_REFUSED};
    struct arena a;

    arena_init(&a);
    if (r->head->status / 100 != 2)
        read_http_failure(r, &a, &out);
    else if (r->is_grpc)
        read_grpc(r, &a, &out);
    else if (has_type(r->head, STR("text/html")) && r->body.n > 0) /* such as a login page */
        set_reason(&out, "an HTML page instead of a collector's response", STR_NONE);
    else if (has_type(r->head, STR("text/"))) /* such as the "OK" of a gateway: it is no message */
        out.verdict = EXPORT_ACCEPTED;
    else
        read_success(r->body, has_type(r->head, STR("application/json")), &a, &out);
    arena_done(&a);
    return out;
}
