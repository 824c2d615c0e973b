/* The callers that reach this host's services by mutual TLS. They are read from the metrics, so
 * they add no cost to a request. */
#pragma once

#include "mesh/base/buf.h"

struct proxy;

/* What the server was last told. All zero at the start of a session. */
struct member_report {
    size_t series, callers;
    int64_t checked_ms, sent_ms;
};

/* Write the message "callers" if there is a new caller, and otherwise once an hour. Returns false
 * if no message is due. */
bool member_callers_write(struct proxy *p, struct member_report *last, int64_t now_ms,
                          struct buf *out);
