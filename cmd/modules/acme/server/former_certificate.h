/* A site keeps its certificate when it changes to one by ACME.
 *
 * Flow:      before a change is committed, the certificate that was in use is stored as the first
 *            one of a Credential with `acme` that has none. That is the Credential's own, or the
 *            one that a server of a Gateway had before it named this Credential. Every server
 *            publishes it until the writer has ordered another (cmd/modules/acme/server/acme.h).
 * Ownership: if the commit fails, the row stays until a writer next starts.
 */
#pragma once

#include "cmd/server/state/module.h"

int former_certificates_keep(struct change *x, enum server_change_step step);
