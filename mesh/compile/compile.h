/* Compile a host's catalog and its own identity into an immutable snapshot. The compiler is pure
 * and deterministic: equal input gives equal parts, so parts can be hashed and shared.
 *
 * Flow:      link.c commits a catalog -> compile -> proxy_apply.
 * Errors:    whatever cannot be built is a finding (a nack). There is then no new snapshot, and the
 *            running one stays.
 * Sharing:   parts whose inputs are unchanged since `previous` are not compiled again
 *            (reuse.h). Other parts that come out equal are shared with `previous` too.
 */
#pragma once

#include "mesh/format/findings.h"
#include "mesh/schema/model.h"
#include "mesh/snapshot/snapshot.h"

struct snapshot *compile(const struct catalog *c, const struct self *self,
                         const struct snapshot *previous,
                         struct findings *f) MUST_USE; /* a new reference, or NULL with findings */

/* Let people call as the host, and not as the default service of `s`, which compile() has just
 * made. Their rules are compiled only `with_rules`. Returns -1 with findings. */
int compile_people(struct snapshot *s, const struct catalog *c, const struct self *self,
                   const struct snapshot *previous, bool with_rules, struct findings *f) MUST_USE;

/* Names for mesh DNS: every form of every visible service, the full one first, and one address of
 * each family that it has. A name "*.example.com" stands for all below it. */
struct compile_name {
    struct str name, service_key;
    struct addr ip4, ip6; /* family 0: none */
    bool is_external;     /* the name comes from a document, and may also exist outside the mesh */
};
typedef void compile_name_fn(void *arg, const struct compile_name *n);
void compile_names(const struct catalog *c, const struct self *self, compile_name_fn *fn,
                   void *arg);
void compile_other_names(const struct catalog *c, const struct self *self, compile_name_fn *fn,
                         void *arg); /* without services of snapshot.directory */

/* Return the key of the visible ServiceEntry whose host fits this name best, or an empty text. */
struct str compile_entry_for(const struct catalog *c, const struct self *self, struct str host,
                             struct arena *a);

/* The source of a JWKS, for each JWT rule without inline keys. `uri` is the jwksUri, or the issuer,
 * whose discovery document names it (OpenID Connect Discovery). struct self holds the fetched keys
 * under `key`, which also depends on the authorities, so that a document cannot choose whom
 * another one trusts. The texts are valid during the call. */
struct issuer_source {
    struct str key, uri;
    struct str authorities; /* of the issuer's server, in PEM; empty: those of the system */
    bool is_issuer;
    int64_t timeout_ms;
};
typedef void compile_issuer_fn(void *arg, const struct issuer_source *s);
void compile_issuers(const struct catalog *c, compile_issuer_fn *fn, void *arg);

/* List the destinations to capture besides the virtual addresses: the addresses that documents give
 * to visible services, and those of mesh hosts, with each port. A single address is a /32 or /128.
 * `block` is NULL for a port of a ServiceEntry without an address, which may come repeatedly. */
typedef void compile_address_fn(void *arg, const struct cidr *block, uint16_t port);
void compile_addresses(const struct catalog *c, const struct self *self, compile_address_fn *fn,
                       void *arg);

/* "outbound|PORT|SUBSET|FQDN" */
struct str compile_cluster_name(struct arena *a, uint16_t port, struct str subset, struct str fqdn);
