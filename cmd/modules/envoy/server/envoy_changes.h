/* Which changes of documents can make an Envoy drain listeners. Only for those are its
 * configurations before and after made and compared.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "mesh/base/str.h"

struct change_result;
struct server_state;

/* Does the change of a document of this kind concern only endpoints, or how routes forward? Its
 * JSON before and after is empty where it does not exist. */
bool envoy_change_keeps_listeners(struct str kind, struct str before, struct str after);
bool envoy_change_may_drain(struct server_state *s, const struct change_result *r);
