/* The record of a finished request or TCP connection, in one block of bounded size. The query
 * string is not kept, since it may hold secrets. Strings are cut to fit.
 *
 * Flow:      recorder.c makes a record at the end of each request and keeps the latest; queries
 *            return them as JSON.
 * Threads:   any; the functions are pure.
 * Units:     *_ms milliseconds; a request's times count from its start.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/format/json_writer.h"
#include "proxy/telemetry/stream_info.h"

#define RECORD_NEVER    UINT32_MAX
#define RECORD_TEXT_MAX 1352u /* all texts at their greatest lengths */

enum record_text {
    RECORD_ID,    /* x-request-id */
    RECORD_TRACE, /* id of its trace, if it has one */
    RECORD_METHOD,
    RECORD_CALLER,
    RECORD_SERVICE,
    RECORD_VERSION, /* the label of the workload that served */
    RECORD_PATH,
    RECORD_ROUTE,
    RECORD_RULE,       /* of a VirtualService */
    RECORD_TRIES,      /* the failed attempts before the last */
    RECORD_ALLOWED_BY, /* rule of an AuthorizationPolicy */
    RECORD_DETAILS,    /* if they differ from the outcome's */
    RECORD_FAILURE,    /* of the last connection to an endpoint */
    RECORD_TEXTS
};

struct record {
    uint64_t number; /* the worker's sequence number; set by the recorder */
    int64_t started_wall_ms;
    uint64_t bytes_received, bytes_sent;
    struct addr caller, endpoint;               /* family 0: none */
    uint32_t duration_ms, sent_ms, answered_ms; /* RECORD_NEVER: it did not happen */
    uint32_t upload_ms; /* the part of the duration until the request ended */
    uint32_t flags, status, tries;
    int16_t grpc_status; /* -1: none */
    uint8_t outcome;
    bool is_request; /* else a connection */
    bool is_inbound; /* reported by the destination */
    bool is_mutual;  /* identities were proven between the two agents */
    bool is_timed;   /* its duration is a latency: it is a request, and no stream */
    bool has_failed;
    bool is_abandoned;      /* the client still owed a part of its request; it is not counted */
    bool was_mtls_disabled; /* at the inbound port, when the connection began */
    bool is_direct;         /* as in struct connection_info */
    bool is_gateway;
    bool has_own_tls;
    bool is_by_address;          /* stream_info_is_by_address() */
    bool is_scrape;              /* inbound, by address or in plaintext: it has SCRAPE_HEADER */
    uint16_t ends[RECORD_TEXTS]; /* where each text ends; it begins where the one before it does */
    char text[RECORD_TEXT_MAX];
};

/* Fill a record with at most `room` bytes of text. Returns the bytes of the struct in use. */
size_t record_fill(struct record *r, size_t room, const struct stream_info *s);
static inline struct str record_text(const struct record *r, enum record_text which)
{
    size_t from = which > 0 ? r->ends[which - 1] : 0;

    return (struct str){r->text + from, r->ends[which] - from};
}

size_t record_bytes(const struct record *r); /* that are in use */
static inline int64_t record_end_ms(const struct record *r)
{
    return r->started_wall_ms + r->duration_ms;
}

static inline uint32_t record_latency_ms(const struct record *r)
{
    return r->duration_ms - r->upload_ms;
}

/* A kind of call (call_kinds.h) has the destination that the client asked for, before any rule: the
 * Host or server name as its service, and the original address as its endpoint. */
size_t record_fill_kind(struct record *r, size_t room, const struct stream_info *s);
bool record_was_refused(const struct record *r); /* by a policy, a rate limit or STRICT */
bool record_was_served(const struct record *r);  /* it has neither failed nor been refused */
void record_print_kind(const struct record *r, bool with_path, struct json_writer *w);

/* The one definition of how a call has ended, for all counts, verdicts and alerts. */
enum call_result {
    CALL_SERVED,
    CALL_CLIENT_ERROR, /* a status of 4xx, or its equivalent in gRPC */
    CALL_REFUSED,      /* by this agent: record_was_refused() */
    CALL_FAILED,       /* a 5xx or its equivalent, no answer, or an answer that was cut off */
};
enum call_result record_result(const struct record *r);
/* Write a record as an object. `with_path`: the reader may see request paths. */
void record_print(const struct record *r, bool with_path, struct json_writer *w);
