/* The rules are translated in pieces: a listener, a server of a gateway's TLS port, a cluster, a
 * secret. A piece of the previous configuration is kept if its inputs have not changed.
 *
 * Inputs:    those of envoy_find_common_inputs(), and what the caller adds to `inputs` before it
 *            calls envoy_piece(). A part of the snapshot counts by its address, because the
 *            compiler shares equal parts with the previous snapshot. While a piece is made, it
 *            notes the clusters that it looks up, and whether it reads the services.
 * Rule:      a piece reads nothing else, and makes all resources that it refers to, except the
 *            clusters of the snapshot. When the translator starts to read something new, add it
 *            to the inputs and to reuse_test.c.
 * Ownership: counted references, held by configurations and by the pieces that include it.
 */
#pragma once

#include "cmd/modules/envoy/translate/parts.h"

struct envoy_piece {
    size_t refs;
    struct envoy_config output;
    struct buf **chains; /* of envoy_piece_add_chains(): references of encoded.h, on the heap */
    size_t chain_count;
    uint64_t chains_digest;
    struct map recorded[RECORD_SECTIONS]; /* its members of the record -> non-NULL */
    struct map clusters;                  /* name -> what the snapshot has; the piece for none */
    uint64_t services;                    /* as in struct translator; 0: it reads none */
};

typedef void envoy_piece_fn(struct translator *t, const void *arg);

/* Keep the piece with the present `inputs`, or have `make` translate it, and add it to `out`. The
 * result lives as long as the configuration. */
const struct envoy_piece *envoy_piece(struct translator *t, envoy_piece_fn *make, const void *arg);
void envoy_add_part(struct translator *t, const void *part); /* to `inputs` */

/* These are for `make`. */
const struct cluster *envoy_cluster(const struct translator *t, struct str name); /* or NULL */
void envoy_reads_services(const struct translator *t); /* of `catalog`, or of the directory */
/* Encode the filter chains of a message that stands in for the listener of this name. */
void envoy_piece_add_chains(struct translator *t, struct str listener, struct msg chains);

void envoy_pieces_share(struct map *to, const struct map *from);
void envoy_pieces_done(struct map *pieces);
