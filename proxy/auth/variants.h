/* The other ways in which routing or an application may read a value of a request.
 *
 * Routing ignores the port and the trailing dot of a host. Applications decode paths, drop path
 * parameters, fold the case of methods, use one of several fields of a name, and read "x_a" as
 * "x-a". A policy that compared only the literal value could be passed by another spelling.
 * Likewise, a person who calls as a host has the identity of that host's service as a variant.
 *
 * Flow:      authorize.c compares the values that a rule forbids with all variants.
 * Ownership: the variants are in the arena of the request.
 * Threads:   any.
 */
#pragma once

#include "proxy/telemetry/stream_info.h"

enum variant_trait {
    VARIANT_DECODES_SLASHES = 1, /* the path under DECODE_AND_MERGE_SLASHES */
    VARIANT_DROPS_PARAMETERS = 2,
    VARIANT_MOVES = 4, /* may name a resource outside the literal path */
};

struct variant {
    struct variant *next;
    struct str text;
    unsigned traits;
};

/* The variants that differ from `value`, the literal value of the attribute. Usually NULL. */
const struct variant *variants_of(const struct stream_info *s, const struct attribute_ref *a,
                                  struct str value);
/* Does a path without query have a segment "..", in any spelling? */
bool variants_have_parent_segment(struct str path, struct arena *a);
