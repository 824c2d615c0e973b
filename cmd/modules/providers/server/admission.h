/* What the token of a machine admits it to: the same as a join token would, by the first rule of
 * the IdentityProvider that fits.
 *
 * Ownership: the result lives in the arena and the document.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/providers/server/providers.h"
#include "store/records/ledger.h"

struct expiry_list;
struct server_join;

/* `source` is the address from which the machine calls; NULL: it is not checked. */
int admission_of(const struct verified *v, const struct addr *source, struct arena *a,
                 struct ledger_admission *out, struct provider_refusal *refusal) MUST_USE;

/* The hooks `admit` and `join_rules` of struct server_module. */
unsigned admission_judge(struct server_state *s, const struct server_join *join);
size_t admission_list_rules(const struct object *o, struct arena *a, struct ledger_token **out);

/* Record the address of the mesh with which a machine has joined. It is listed among the expiries,
 * because it names a root and servers. */
void admission_note_address(struct server_state *s, struct str provider, struct str address);
void admission_list_addresses(struct expiry_list *l);
