/* weft/v1 Credential, ours: a certificate with its key, or authorities, under the name that
 * credentialName of a Gateway or a DestinationRule uses; or a login, for imagePullSecret of a WasmPlugin;
 * or users with their passwords, for the provider of an AuthorizationPolicy. Fields: mesh/kinds/credential.c.
 *
 * A private key is a secret: it goes to the agents that use it and is never shown
 * (mesh/document/redact.h). */
#pragma once

#include "mesh/kinds/common.h"

/* An authority that is asked for the certificate (RFC 8555). */
struct credential_acme {
    const struct node *node;
    struct str directory, email, ca_certificates;
    struct str *hosts; /* none: those of the Gateways that use it */
    size_t hosts_count;
};

/* The login of a registry of images. */
struct credential_registry {
    const struct node *node;
    struct str username, password;
};

/* Somebody who may pass a policy that asks for a password. */
struct credential_user {
    const struct node *node;
    struct str name, password_hash;
};

struct credential {
    const struct node *node;
    struct credential_registry *registry; /* NULL: none */
    struct credential_acme *acme; /* NULL: it has what it needs */
    struct str certificate, private_key, ca_certificates, crl; /* PEM */
    struct credential_user *users;
    size_t users_count;
};

int credential_check_certificate(struct str s, struct err *err); /* is it PEM? */
int credential_check_directory(struct str s, struct err *err);   /* is it an https URL? */
int credential_check_user_name(struct str s, struct err *err);
int credential_check_password_hash(struct str s, struct err *err); /* is it bcrypt, of a cost that agents accept? */

/* The name of the document that the server publishes while an ACME challenge for Credential `name` is open. */
struct str credential_challenge_name(struct arena *a, struct str name);

/* Such a document has this creation time, which puts its route first. The store stamps the
 * documents of users, so none of them has it. */
#define CREDENTIAL_CHALLENGE_CREATED_MS 1000

extern const struct schema credential_schema;
void credential_validate(const struct check *c, const void *spec);
