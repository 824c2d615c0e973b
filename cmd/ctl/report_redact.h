/* Removes from the parts of a bug report every text that could be a secret.
 *
 * Users put secrets into header values, paths, scripts and annotations, so all free text goes.
 * Names, addresses, numbers and choices stay.
 *
 * Ownership: the tree is changed in place.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/format/node.h"

void report_redact_documents(struct node *list); /* a response of /v1/all */
void report_redact_config(struct node *dump);    /* an agent's /config_dump */
/* Any other response: paths of requests, messages of revisions, and findings, which quote
 * documents. */
void report_redact_quotes(struct node *response);
/* Append a text in which each URL has only its scheme, host and port. Problems and logs quote URLs.
 * SPIFFE identities are names, and stay. JSON stays valid. */
void report_redact_urls(struct str text, struct buf *out);
/* Append a log without what scripts and modules have written, which may be any header. */
void report_redact_log(struct str log, struct buf *out);
