/* The whole mesh as it is published to agents, rebuilt after changes.
 *
 * Flow:      whoever changes something calls publish_soon or publish_documents_soon. Changes that come close together are published
 *            as one: publish.c brings the catalog up to date and tells sessions what was touched (session_push.c).
 * Ownership: server.c owns it.
 * Threads:   the server's one.
 */
#pragma once

#include "mesh/base/err.h"

struct publish;
struct touched;

/* Documents have changed, and nothing else that the catalog is made from. */
void publish_documents_soon(struct publish *p);
/* The revision that agents have, or are being sent: every session was asked whether it concerns it. */
uint64_t publish_revision(const struct publish *p);
/* Has nothing changed since that? */
bool publish_is_settled(const struct publish *p);
