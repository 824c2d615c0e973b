/* Verifies the peer of an established session again, against what a new handshake would demand.
 *
 * Flow:      a session keeps the chain that its peer showed. proxy/worker/trust.c passes the
 *            current context and names. Signatures are checked only if the trusted authorities or
 *            their revocation lists differ, or the verification has expired, and then once for all
 *            sessions of that peer.
 * Threads:   the session's. The cache of verified chains is shared, and has a lock.
 * Limits:    TLS_PROOFS chains are cached.
 */
#pragma once

#include "proxy/wire/tls.h"

#define TLS_PROOFS 4096u

struct tls_demand {
    struct tls_context *context;     /* NULL: the last one that verified the peer */
    const struct str *expect, *pins; /* as for tls_expect and tls_expect_pins; NULL: unchanged */
    int64_t wall_ms;
    bool keeps_former_roots; /* a root of our own mesh that is gone was replaced, not revoked */
};

enum tls_trust {
    TLS_TRUSTED,    /* until tls_trusted_until_ms, which for a peer of the mesh may have passed */
    TLS_SUPERSEDED, /* nothing speaks against the peer, but a new handshake would differ */
    TLS_UNTRUSTED,  /* for good; tls_failure says why */
};

/* The expiry of a mesh peer's certificate alone does not make it untrusted: a session does not show
 * that it was renewed. */
enum tls_trust tls_verify_again(struct tls *t, const struct tls_demand *d);
/* The first expiry of a certificate or revocation list on the peer's path. INT64_MAX if the peer
 * is not verified. */
int64_t tls_trusted_until_ms(const struct tls *t);
/* The identity that this side has shown in mutual TLS of the mesh. Empty for other sessions. */
struct str tls_mesh_identity(const struct tls *t);
