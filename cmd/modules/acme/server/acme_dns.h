/* Adds and removes the TXT records of DNS-01 challenges, by RFC 2136, lexicon or another program.
 *
 * Flow:      changes are made one at a time and in order, so that a program never races with
 *            itself.
 * Ownership: a record belongs to its caller from acme_dns_add to acme_dns_remove, and is freed once
 *            it has been removed. acme_dns_free abandons the changes that are not finished, so a
 *            record stays in the zone if the server stops during a validation.
 * Errors:    a failure to add goes to `done`, a failure to remove to the log.
 * Threads:   the loop given.
 * Source:    RFC 8555, 8.4.
 */
#pragma once

#include "cmd/modules/acme/server/acme_settings.h"

struct acme_dns;
struct acme_record;
struct loop;

/* The loop calls it once, unless acme_dns_remove comes first. It may call acme_dns_remove. */
typedef void acme_dns_fn(void *arg, const struct err *err);

struct acme_dns *acme_dns_new(struct loop *l);
void acme_dns_free(struct acme_dns *d);

struct acme_record *acme_dns_add(struct acme_dns *d, const struct acme_zone *zone, struct str host,
                                 struct str key_authorization, acme_dns_fn *done, void *arg);
void acme_dns_remove(struct acme_record *r); /* NULL is fine */
