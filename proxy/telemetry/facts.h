/* What extensions have recorded about a request: Envoy's dynamic metadata and filter state.
 *
 * Flow:      scripts set metadata, and modules set filter state. Later extensions, access logs,
 *            metrics, traces and header templates read both, and the verified token as metadata.
 *            Policies read neither, so an extension cannot forge a claim.
 * Ownership: the request's extension flow; a stream_info points here.
 *            A value is copied, and lasts until its key is set again.
 * Threads:   the worker's.
 * Limits:    FACTS_MAX, FACTS_BYTES_MAX.
 */
#pragma once

#include "proxy/telemetry/stream_info.h"

/* Limit (Lua): Keys in the metadata, filter state and WebAssembly properties of a request. Their
 * values may have FACTS_BYTES_MAX together.
 * If exceeded: The script or module fails on that request. */
#define FACTS_MAX       256u
#define FACTS_BYTES_MAX (8u << 20) /* of all their values */

/* Where Istio has Envoy put the claims of a verified token. */
#define FACTS_TOKEN_FILTER "envoy.filters.http.jwt_authn"
#define FACTS_TOKEN_KEY    "payload"

struct fact {
    struct fact *next;
    struct str filter; /* the namespace of metadata; empty for filter state */
    struct str key;
    const struct node *value; /* of filter state: a string */
    struct arena arena;
};

struct facts { /* starts zeroed */
    struct fact *first;
    size_t count, bytes;
};

/* Set or replace a value. Returns false, and changes nothing, if it would exceed a limit. */
bool facts_set(struct facts *all, struct str filter, struct str key,
               const struct node *value) MUST_USE;
void facts_done(struct facts *all);

/* Returns NULL if the request has no such value. */
const struct node *facts_get(const struct stream_info *s, struct str filter, struct str key);
/* The first that extensions have set, or NULL. */
static inline const struct fact *facts_first(const struct stream_info *s)
{
    return s->facts ? s->facts->first : NULL;
}
/* Return the metadata at "FILTER:KEY[:MEMBER...]", or NULL. */
const struct node *facts_metadata(const struct stream_info *s, struct str path);
/* Format the metadata at "FILTER[:KEY[:MEMBER...]]": a scalar as its text, others as JSON in the
 * request's arena. The result is empty if there is none. */
struct str facts_metadata_text(const struct stream_info *s, struct str path);
