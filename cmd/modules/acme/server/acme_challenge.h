/* The gateways' part in ACME: which hosts a certificate is for, and the documents that answer a
 * challenge.
 *
 * Flow:   acme.c publishes the document beside the users' own while the authority validates a host.
 * Source: RFC 8555, 8.3 (HTTP-01); RFC 8737 (TLS-ALPN-01).
 */
#pragma once

#include "cmd/modules/acme/server/acme_order.h"
#include "mesh/base/buf.h"
#include "mesh/kinds/object.h"

struct settings_section;

/* A Credential with `acme`, all documents of the mesh, and the sections of server.ini. */
struct acme_scope {
    const struct object *credential;
    struct object *const *objects;
    size_t count;
    const struct settings_section *settings;
};

/* The hosts that the Credential names, or else those of its Gateways: in lower case, sorted, and
 * separated by commas. A host is left out if a wildcard that can be validated covers it. */
void acme_list_hosts(const struct acme_scope *s, struct buf *out);
/* Whether such a list has the host, or a wildcard that is valid for it. */
bool acme_hosts_cover(struct str list, struct str host);
/* Choose among the types that can be answered, which are in this order: DNS-01, HTTP-01 on port 80,
 * TLS-ALPN-01 on port 443, and those two on other ports, to which 80 and 443 may be forwarded. Each
 * of the host's `failures` moves on to the next type. */
int acme_choose_challenge(const struct acme_scope *s, struct acme_host *host, unsigned failures,
                          struct err *err) MUST_USE;
/* Write the response to a challenge as a JSON document: a VirtualService or a Credential. */
int acme_write_response(const struct acme_scope *s, const struct acme_challenge *c, int64_t now_ms,
                        struct buf *out, struct err *err) MUST_USE;
