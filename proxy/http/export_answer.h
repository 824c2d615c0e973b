/* What a collector's response says about a batch of records.
 *
 * Ownership: nothing of the response is kept.
 * Errors:    a body that cannot be read says nothing; the status decides. An HTML page is a
 *            refusal.
 * Threads:   pure.
 * Source:    OpenTelemetry, "OTLP Specification": partial success, failures and throttling.
 */
#pragma once

#include "proxy/wire/http.h"

#define EXPORT_WAIT_MAX_MS 3600000
#define EXPORT_REASON_MAX  240u

enum export_verdict { EXPORT_ACCEPTED, EXPORT_RETRY, EXPORT_REFUSED };

struct export_response {
    const struct http_head *head;
    const struct http_field *trailers;
    size_t trailer_count;
    struct str body;
    bool is_grpc;
    int64_t wall_ms;
};

struct export_answer {
    enum export_verdict verdict;
    uint64_t rejected; /* ACCEPTED: records that it did not take; they are not sent again */
    int64_t wait_ms;   /* RETRY: what the collector asks for, or 0 */
    /* The status and the collector's own words. Empty after a success without a warning. */
    char reason[EXPORT_REASON_MAX];
};

struct export_answer export_answer_read(const struct export_response *r);
