/* What the editor of a namespace may write into a field. The field's row names the rule (schema.h),
 * and cmd/server/auth/confine_fields.c has the function of each.
 *
 * A field is EDITOR_FREE if no value of it can name a file, an address, a port, a host name or an
 * identity of somebody else. Kinds that no editor may apply need no rules, nor do the fields within
 * a field that is always refused.
 */
#pragma once

#include <stdbool.h>

enum editor_rule {
    EDITOR_UNLISTED, /* the row has no rule, so the field is refused */
    /* always refused */
    EDITOR_NO_FILE,
    EDITOR_NO_HOST_ACCESS,
    EDITOR_NO_ACME,
    /* allowed */
    EDITOR_FREE,
    EDITOR_BY_KIND, /* the check of the whole document judges it */
    /* allowed with some values */
    EDITOR_NO_SOCKET,
    EDITOR_NO_LOCAL_URL,
    EDITOR_NO_HOST_VARIABLE,
    EDITOR_NO_LISTENER,
    EDITOR_NO_NETWORK_GATEWAY,
    EDITOR_NO_FIXED_ADDRESS,
    EDITOR_NO_MESH_LABEL,
    EDITOR_NO_MESH_SNI,
    EDITOR_ONLY_PRIVATE,
    EDITOR_OWN_SERVICE,
    EDITOR_OWN_DELEGATE,
    EDITOR_OWN_IDENTITY,
    EDITOR_OWN_ENTRY_HOST,
    EDITOR_OWN_ENDPOINT,
    EDITOR_SHARED_PROVIDER,
    EDITOR_NOT_BELOW_FLOOR,
    EDITOR_RULES,
};

static inline bool editor_rule_always_refuses(enum editor_rule rule)
{
    return rule < EDITOR_FREE;
}
