/* A folder with an authority's certificates as Istio's secret `cacerts` names them: ca-cert.pem,
 * ca-key.pem, cert-chain.pem and root-cert.pem.
 *
 * Ownership: cacerts_read ... cacerts_done, which wipes the key.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/secret.h"

enum cacerts_file { CACERTS_CERTIFICATE, CACERTS_KEY, CACERTS_CHAIN, CACERTS_ROOTS, CACERTS_FILES };

struct cacerts {
    struct secret texts[CACERTS_FILES]; /* empty if the file is missing */
};

extern const char *const cacerts_names[CACERTS_FILES];

/* ca-cert.pem must exist; the caller decides whether it needs the other files. */
int cacerts_read(const char *dir, struct cacerts *out, struct err *err) MUST_USE;
void cacerts_done(struct cacerts *c);

/* A passphrase: the first line of a file, "-" for standard input. */
int cacerts_passphrase(const char *path, struct secret *out, struct err *err) MUST_USE;
