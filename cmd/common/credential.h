/* Checks of a Credential that need the certificate library, which mesh/document/validate.c cannot
 * use: the texts parse, and the key matches the certificate. The server runs them at apply, and a
 * standalone agent when it reads its folder (validate_scope.check_credential). */
#pragma once

struct check;
struct credential;

void credential_check(const struct check *c, const struct credential *k);
