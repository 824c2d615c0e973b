/* Labels of a series, `reporter="source",...`: those that Istio's metrics have, and what Telemetry
 * documents make of them. */
#pragma once

#include "mesh/base/buf.h"
#include "proxy/telemetry/metrics/metrics.h"

struct metric_group;

/* Which labels keep their values. The others say "other", so that a full table still counts. */
enum label_detail {
    DETAIL_ALL,
    DETAIL_PEERS,   /* all standard labels, but not those that Telemetry adds or sets */
    DETAIL_SERVICE, /* the called service, and those below */
    DETAIL_STATUS,  /* reporter, protocol, status, flags and security policy */
};

void metric_labels(const struct stream_info *s, enum series_kind kind, const struct metric_group *g,
                   enum label_detail detail, struct buf *out);
/* Return the identity of a series in this process. As in Prometheus, it depends neither on the
 * order of labels nor on empty ones. */
uint64_t metric_labels_identity(enum series_kind kind, struct str labels);
/* Append the value of a label, without its quotes. */
void metric_label_escape(struct buf *b, struct str value);
