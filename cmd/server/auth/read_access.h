/* What a credential that is limited to namespaces may read.
 *
 * It reads the documents of its namespaces as the view role does, and those of others without their
 * texts (mesh/document/redact.h). With `reads_own` it reads nothing of other namespaces, and may
 * call only the routes that filter their responses (`filters` of struct api_route).
 *
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/auth/role.h"

struct json_writer;
struct node;
struct registry;

bool read_access_allows(const struct api_caller *c, struct str ns);
/* A host belongs to the namespaces in which it has a service or a grant. */
bool read_access_allows_host(const struct api_caller *c, const struct registry *r,
                             struct str host_id);
/* Write the members of `host`, a JSON object, that the caller may read. Of a host that is shared
 * with other namespaces, it reads neither their services nor any text that may name one. */
void read_access_write_host(const struct api_caller *c, struct str host, struct json_writer *w);
/* Hide what the caller may not see of a document. Returns false if it may see nothing of it. */
bool read_access_redact(const struct api_caller *c, struct node *document);
/* Does a document that is redacted for the caller still show what the view role may not see? */
bool read_access_shows_secret(const struct api_caller *c, const struct node *document);
struct str read_access_name(const struct node *document,
                            struct arena *a); /* "KIND NAMESPACE/NAME" */
