/* Issuers that sign tokens for all their customers, with any audience that is asked for. A rule for
 * one of them must name the customer, or strangers meet it.
 *
 * Release 0.4.0 stored such rules, and what it stored must still open. So they are refused only in
 * a document that is being applied, and a stored one admits nobody.
 *
 * Threads: pure.
 * Source:  the claims that each issuer's manual lists.
 */
#pragma once

#include "cmd/modules/providers/documents/identity_provider.h"

/* Can another customer of the issuer meet all these conditions? */
bool shared_issuer_admits_strangers(struct str issuer, const struct claim_condition *when,
                                    size_t count);
/* Refuse each rule that strangers can meet. At other issuers, warn of a rule that every job of a CI
 * system can meet. */
void shared_issuer_check(const struct check *c, const struct identity_provider *p);
