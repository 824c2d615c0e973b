/* Removes from a document what its reader may not see. The field tables say what that is:
 *
 *                      admin role   view role   agents
 *   FIELD_SECRET       hidden       hidden      those that use the document
 *   FIELD_SENSITIVE    shown        hidden      those that use the document, or the provider
 *
 * A reader who is limited to other namespaces gets less than the view role: any text may be a
 * secret, so it sees only the numbers, the choices, and the fields that name things of the mesh.
 *
 * A hidden value is replaced with SCHEMA_REDACTED, which decode refuses. Annotations in which a
 * tool has left a copy of the document are hidden like the fields that such a copy can contain.
 *
 * Ownership: the functions change the tree in place, so callers pass a copy.
 */
#pragma once

#include "mesh/format/node.h"
#include "mesh/schema/schema.h"

enum redact_reader { REDACT_FOR_VIEW, REDACT_FOR_ADMIN, REDACT_FOR_AGENT, REDACT_FOR_OTHERS };

/* Returns true if it hid anything. A document of an unknown kind loses its spec. */
bool redact_document(struct node *root, enum redact_reader reader);

/* Replaces the sensitive values of a message with empty strings, so that it still decodes. Returns
 * true if there were any. */
bool redact_clear_message(const struct schema *s, struct node *message);

/* Does `n` have at least one value, and is each of its values SCHEMA_REDACTED? */
bool redact_is_placeholder(const struct node *n);

/* Is the text a JSON Web Key Set without a symmetric or private key? */
bool redact_is_public_key_set(struct str text);
