/* What ACME keeps: /acme/account/HASH for each authority, /acme/certificate/NAMESPACE/NAME for
 * each Credential, and /acme/challenge/NAMESPACE/NAME while gateways respond to a challenge for it.
 *
 * Ownership: results live in the caller's arena. The caller wipes the private keys that it reads.
 * Errors:    as in store.h. A row that is absent, or is not JSON, is read as empty.
 */
#pragma once

#include "store/store.h"

#define ACME_CERTIFICATES "/acme/certificate/"
#define ACME_CHALLENGES   "/acme/challenge/"

/* The `directory` of a certificate that was in use before, and serves until one is issued. */
#define ACME_FORMER "former"

struct acme_row {
    struct str hosts;      /* separated by commas */
    struct str directory;  /* of the authority that issued it */
    struct str chain, key; /* PEM; empty if there is no certificate yet */
    /* An authority has sent Retry-After: until when (wall clock; 0: none has), which, and why. */
    int64_t retry_after_ms;
    struct str limited_by, problem;
    int64_t failing_ms; /* since when orders fail (wall clock); 0: the last one did not */
};

/* The `name` of the functions below: "NAMESPACE/NAME" of the Credential. */
struct str acme_row_name(struct arena *a, struct str ns, struct str name);
int acme_row_read(struct store *s, struct str name, struct arena *a, struct acme_row *out,
                  struct err *err) MUST_USE;
int acme_row_write(struct store *s, struct str name, const struct acme_row *row,
                   struct err *err) MUST_USE;
int acme_row_delete(struct store *s, struct str name, struct err *err) MUST_USE;
/* The value of a challenge's row is the JSON document that answers it; empty: delete the row. */
int acme_challenge_write(struct store *s, struct str name, struct str document,
                         struct err *err) MUST_USE;

/* The private key of the account with that authority, as PEM. */
int acme_account_read(struct store *s, struct str directory, struct arena *a, struct str *key,
                      struct err *err) MUST_USE;
int acme_account_write(struct store *s, struct str directory, struct str key,
                       struct err *err) MUST_USE;
