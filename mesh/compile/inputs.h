/* A digest of the inputs of something that is made again only if they have changed (reuse.h).
 *
 * Flow:      inputs_begin(), then all that the result depends on, then inputs_end(). Documents and
 *            workloads are represented by the digests of their resources.
 * Digest 0:  one of the inputs has no digest, so the result must be made again.
 * Threads:   one.
 */
#pragma once

#include "mesh/base/buf.h"

struct labels;

struct inputs {
    uint64_t common; /* the digest of what every result may depend on */
    struct buf text; /* the inputs so far */
    bool is_unknown;
};

void inputs_init(struct inputs *in);
void inputs_done(struct inputs *in);

void inputs_begin(struct inputs *in, const char *kind, struct str name);
void inputs_text(struct inputs *in, struct str text);
void inputs_number(struct inputs *in, uint64_t number);
void inputs_labels(struct inputs *in, const struct labels *labels);
void inputs_digest(struct inputs *in, uint64_t digest);
void inputs_unknown(struct inputs *in);
uint64_t inputs_end(const struct inputs *in);
