/* What a change of documents of the Kubernetes Gateway API needs besides their validation.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/change/change.h"

/* Return the derivation after a change that writes a Gateway, or NULL. The caller frees it. */
struct derivation *gateway_api_derive(const struct change *x);
/* An editor cannot change a label by which a Gateway selects namespaces, but may have written it
 * earlier. Refuse a change that begins to select by such a label, unless it has the Namespace. */
void gateway_api_check_selectors(struct change *x);
/* Fill in `admitted` of the result. */
void gateway_api_list_admitted(struct change *x);
