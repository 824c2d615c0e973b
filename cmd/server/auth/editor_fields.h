/* The fields that the editor of a namespace may use. A field that is not listed is refused, and
 * editor_fields_test fails until it is.
 *
 * To add a field, put its name into the row of its message in editor_fields.c. It is EDITOR_FREE if
 * no value of it can name a file, an address, a port, a host name or an identity of somebody else.
 * The fields of MeshConfig, MeshNetworks and ProxyConfig need no row, nor do those within a field
 * that is always refused.
 *
 * Threads: constant.
 */
#pragma once

#include "mesh/schema/schema.h"

/* confine.c has the function of each rule. */
enum editor_rule {
    EDITOR_UNLISTED,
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

struct editor_field_row {
    const char *message; /* the name of a schema; NULL ends the table */
    enum editor_rule rule;
    const char *fields; /* separated by blanks */
};

extern const struct editor_field_row editor_fields[];

enum editor_rule editor_field_rule(const struct schema *message, struct str field);
bool editor_rule_always_refuses(enum editor_rule rule);
/* Annotations that begin with "weft/" act like fields, so they are listed too. */
bool editor_may_annotate(struct str key);
