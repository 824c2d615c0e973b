/* Fields of a certificate as lists of texts, for scripts.
 *
 * Ownership: the arena's.
 * Threads:   pure.
 * Limits:    CERT_VALUES_MAX values of a field; further ones are left out.
 */
#pragma once

#include "mesh/base/arena.h"
#include "pki/cert.h"

/* Limit (Certificates): Values of a certificate's field, such as DNS names, that a script gets.
 * If exceeded: Further ones are left out. */
#define CERT_VALUES_MAX 256u

enum cert_field {
    CERT_FIELD_SUBJECT, /* as in RFC 2253 */
    CERT_FIELD_COMMON_NAME,
    CERT_FIELD_ORGANIZATIONS,
    CERT_FIELD_URIS,
    CERT_FIELD_DNS_NAMES,
    CERT_FIELD_OIDS, /* of its extensions, as numbers with dots */
};

struct cert_values {
    struct str *items;
    size_t count;
};

/* Of the first certificate. */
struct cert_values cert_field_values(const struct cert_chain *c, enum cert_field field,
                                     struct arena *a);
