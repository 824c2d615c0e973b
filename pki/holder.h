/* The alternative name by which a certificate says which host holds it:
 *
 *     O=weft, OU=PIN OF THE HOST'S KEY, OU=NAMESPACE/ACCOUNT
 *
 * The last part is only in that of a service. By this name a host, or one of its identities, is
 * refused with all certificates, also with those of which a restored server has no record. It is a
 * directory name below the subject, so name constraints of an imported authority that allow the one
 * allow the other, and no header or policy shows it.
 *
 * Flow:    cmd/server/hosts/enrol.c puts it into certificates. Agents look its pins up among the
 *          revoked keys. Envoy has no such list, and gets roots that exclude the names.
 * Threads: pure.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/hash.h"

struct arena;
struct x509;

/* Each is zeros if the certificate lacks that part of the name. */
struct holder_pins {
    uint8_t host[HASH_BYTES];    /* of the host's key */
    uint8_t holding[HASH_BYTES]; /* as from identity_holding_pin */
};

/* Return its DER. `pin` is in hex. Without an account, it covers all names of the host. */
struct str holder_name(struct arena *a, struct str pin, struct str ns, struct str account);
struct holder_pins holder_read(const struct x509 *x);
/* Append the certificates of `roots` (PEM), with these names added to the excluded subtrees of
 * their name constraints. That breaks their signatures, which nobody verifies in a trust anchor
 * (RFC 5280, 6.1.1). A certificate that cannot be read is left out. */
void holder_exclude(struct str roots, const struct str *names, size_t count, struct buf *pem);
