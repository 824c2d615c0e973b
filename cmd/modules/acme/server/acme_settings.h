/* The sections of server.ini for ACME. They name secrets and programs, which documents must not.
 *
 * Ownership: everything lives in the arena of the settings.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"
#include "mesh/document/settings.h"

#define ACME_SECRET_BYTES 4096u

/* [acme_account NAME]: an external account binding (RFC 8555, 7.3.4). */
struct acme_binding {
    const struct node *node;
    const char *directory, *key_id, *key_file;
};

/* [acme_dns ZONE]: how the records of DNS-01 challenges get into a zone. */
struct acme_zone {
    const struct node *node;
    struct str name; /* lower case, without a final dot */
    struct addr server;
    const char *key_name, *key_file;
    const char *program, *lexicon; /* both NULL: the three above apply */
    const char *lexicon_dir;
    int64_t wait_ns;
};

extern const struct schema acme_binding_schema, acme_zone_schema;
extern const struct settings_type acme_sections[];

/* Check the sections of both kinds, and complete them. Other sections are passed over. */
void acme_settings_check(struct settings_section *all, struct str file, struct findings *f);

const struct acme_binding *acme_binding_find(const struct settings_section *all,
                                             struct str directory);
/* The longest zone that has the host, or NULL. */
const struct acme_zone *acme_zone_find(const struct settings_section *all, struct str host);

/* Append the key that a file has in base64 or base64url. The caller wipes `out`. */
int acme_secret_read(const char *path, struct buf *out, struct err *err) MUST_USE;
