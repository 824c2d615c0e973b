/* SPIFFE identities of the mesh: parse, print, match.
 *
 * Forms:
 *   service   spiffe://TD/ns/NAMESPACE/sa/ACCOUNT   (Istio's form; the account defaults to the service's name)
 *   host      spiffe://TD/weft/host/ULID
 *   server    spiffe://TD/weft/server
 * Syntax of the trust domain and path: SPIFFE-ID.md (lower case, no port, no query, path segments of
 * letters, digits, '-', '.', '_'; no empty, "." or ".." segment; at most 2048 bytes).
 * Ownership: slices point into the parsed text. Pure; any thread.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "mesh/base/str.h"

struct arena;

enum identity_kind { IDENTITY_OTHER, IDENTITY_SERVICE, IDENTITY_HOST, IDENTITY_SERVER };

struct identity {
    enum identity_kind kind;
    struct str uri;          /* the whole text */
    struct str trust_domain;
    struct str path;         /* with its leading '/', or empty */
    struct str ns, account;  /* IDENTITY_SERVICE */
    struct str host;         /* IDENTITY_HOST: the ULID */
};

int identity_parse(struct str uri, struct identity *out, struct err *err) MUST_USE;
void identity_service(struct buf *out, struct str trust_domain, struct str ns, struct str account);
void identity_host(struct buf *out, struct str trust_domain, struct str host_id);
void identity_server(struct buf *out, struct str trust_domain);
/* The pin that stands for all keys with which one host holds one identity. `host_pin` is in hex, and
 * `name` is "NAMESPACE/ACCOUNT". */
void identity_holding_pin(struct str host_pin, struct str name, uint8_t out[HASH_BYTES]);
/* As that name, it says that the host has an allow list: it may hold only the identities for which
 * there is an identity_allowed_pin. There, `ns` or `account` may be "*". */
#define IDENTITY_ALLOW_LIST "*/*"
void identity_allowed_pin(struct str host_pin, struct str ns, struct str account,
                          uint8_t out[HASH_BYTES]);
/* The account of a host's own programs is this and the host's ID in lower case. */
#define IDENTITY_HOST_ACCOUNT "host-"
/* Return the ID of the host that has the account, or an empty text. */
struct str identity_host_of_account(struct str account, struct arena *a);
bool identity_trust_domain_ok(struct str trust_domain);
/* A DNS-1123 label, as namespaces, accounts and service names are. */
bool identity_label_ok(struct str label);
