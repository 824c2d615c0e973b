/* The PeerAuthentication that requires mutual TLS, and the callers that it would refuse.
 *
 * Errors:    told (tell.h). A function that returns int gives -1 on success, or an exit code.
 */
#pragma once

#include "cmd/common/call.h"

#define SECURE_WAIT_MS 120000

/* The scope of the policy: the mesh, a namespace, a service, or a port of it. */
struct secure_target {
    const struct api_user *user;
    struct str ns, service, port;
    bool is_mesh;
    size_t exceptions; /* policies in this scope that go on allowing plaintext */
    bool stays_open;   /* one of them does so for whole services, not only for a port */
};

/* Write the document to apply, and count the exceptions. */
int secure_prepare(struct secure_target *t, struct buf *body);
int secure_apply(struct call *c, const char *query, struct str message, struct str document);
/* Does the response name callers that are refused, or hosts whose callers are unknown? */
bool secure_has_findings(const struct node *answer);
/* Has STRICT changed a port? Then a warning is about another part of the document. */
bool secure_changes_ports(const struct node *answer);

/* Ask which callers have used plaintext in the last days at the workloads with this label app. The
 * result has them in `callers`, and lives in the call. It is NULL if the server does not say. */
const struct node *secure_plain_callers(struct call *c, struct str ns, struct str app);
