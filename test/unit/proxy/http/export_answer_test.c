#include "proxy/http/export_answer.h"

#include "test/test.h"

#define PROTOBUF "content-type:application/x-protobuf"
#define JSON     "content-type:application/json"
#define PARTIAL  "\x0a\x0b\x08\x05\x12\x07too old"
/* google.rpc.Status with a RetryInfo of 20 s, without padding */
#define RETRY_INFO                                                                                 \
    "grpc-status-details-bin:"                                                                     \
    "CAgaMAoodHlwZS5nb29nbGVhcGlzLmNvbS9nb29nbGUucnBjLlJldHJ5SW5mbxIECgIIFA"

TEST(responses_are_read_as_the_specification_says)
{
    static const struct {
        bool is_grpc;
        unsigned status;
        const char *fields;
        struct str body;
        struct export_answer want;
    } rows[] = {
        {false, 200, PROTOBUF, STR_INIT(""), {EXPORT_ACCEPTED, 0, 0, ""}},
        {false,
         200,
         "content-type:text/html; charset=utf-8",
         STR_INIT("<html>"),
         {EXPORT_REFUSED, 0, 0, "an HTML page instead of a collector's response"}},
        {false, 202, "content-type:text/plain", STR_INIT(PARTIAL), {EXPORT_ACCEPTED, 0, 0, ""}},
        {false,
         200,
         PROTOBUF,
         STR_INIT(PARTIAL),
         {EXPORT_ACCEPTED, 5, 0, "partial success: too old"}},
        {false,
         200,
         PROTOBUF,
         STR_INIT("\x0a\x05\x12\x03old"),
         {EXPORT_ACCEPTED, 0, 0, "warning: old"}},
        {false, 200, JSON, STR_INIT("{\"partialSuccess\":{}}"), {EXPORT_ACCEPTED, 0, 0, ""}},
        {false,
         200,
         JSON,
         STR_INIT("{\"partialSuccess\":{\"rejectedSpans\":\"2\"}}"),
         {EXPORT_ACCEPTED, 2, 0, "partial success"}},
        {false,
         200,
         JSON,
         STR_INIT("{\"partialSuccess\":{\"rejectedLogRecords\":3}}"),
         {EXPORT_ACCEPTED, 3, 0, "partial success"}},
        {false,
         401,
         PROTOBUF,
         STR_INIT("\x08\x10\x12\x06no\x1bkey"),
         {EXPORT_REFUSED, 0, 0, "status 401: no key"}},
        {false,
         400,
         JSON,
         STR_INIT("{\"message\":\"bad\"}"),
         {EXPORT_REFUSED, 0, 0, "status 400: bad"}},
        {false, 500, "retry-after:5", STR_INIT(""), {EXPORT_REFUSED, 0, 0, "status 500"}},
        {false, 429, "retry-after:20", STR_INIT(""), {EXPORT_RETRY, 0, 20000, "status 429"}},
        {false,
         503,
         "retry-after:Thu, 01 Jan 1970 00:00:30 GMT",
         STR_INIT(""),
         {EXPORT_RETRY, 0, 30000, "status 503"}},
        {false,
         503,
         "retry-after:999999",
         STR_INIT(""),
         {EXPORT_RETRY, 0, EXPORT_WAIT_MAX_MS, "status 503"}},
        {true,
         200,
         "grpc-status:0",
         STR_INIT("\0\0\0\0\x0d" PARTIAL),
         {EXPORT_ACCEPTED, 5, 0, "partial success: too old"}},
        {true, 200, "", STR_INIT(""), {EXPORT_REFUSED, 0, 0, "a response without a gRPC status"}},
        {true,
         200,
         "grpc-status:16\ngrpc-message:no%20key",
         STR_INIT(""),
         {EXPORT_REFUSED, 0, 0, "gRPC status 16: no key"}},
        {true, 200, "grpc-status:4", STR_INIT(""), {EXPORT_RETRY, 0, 0, "gRPC status 4"}},
        {true, 200, "grpc-status:8", STR_INIT(""), {EXPORT_REFUSED, 0, 0, "gRPC status 8"}},
        {true,
         200,
         "grpc-status:8\n" RETRY_INFO,
         STR_INIT(""),
         {EXPORT_RETRY, 0, 20000, "gRPC status 8"}},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str fields = str_from(rows[i].fields), line, name;
        struct export_answer got;
        struct http_head h;
        struct arena a;

        arena_init(&a);
        http_head_init(&h, &a, false);
        h.status = rows[i].status;
        while (str_next(&fields, '\n', &line) && str_cut(&line, ':', &name))
            http_add(&h, name, line);
        got = export_answer_read(&(struct export_response){
            .head = &h, .body = rows[i].body, .is_grpc = rows[i].is_grpc});
        CHECK_STR(str_from(got.reason), rows[i].want.reason);
        CHECK_INT(got.verdict, rows[i].want.verdict);
        CHECK_INT(got.rejected, rows[i].want.rejected);
        CHECK_INT(got.wait_ms, rows[i].want.wait_ms);
        arena_done(&a);
    }
}
