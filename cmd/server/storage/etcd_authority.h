/* The authority of an etcd that weft runs. It is a row of the store, so each server renews its own
 * certificate from its copy, also while etcd does not accept it. The certificate serves both the
 * server and its member.
 *
 * Ownership: texts live in the caller's arena.
 * Threads:   the store's.
 */
#pragma once

#include "mesh/base/arena.h"
#include "pki/plain_authority.h"

struct json_writer;
struct node;
struct own_member;
struct store;

struct etcd_authority {
    struct plain_authority signer;
    struct str trusted; /* certificates: the signer's, and during a rotation others */
};

int etcd_authority_create(struct arena *a, struct etcd_authority *out, struct err *err) MUST_USE;
/* As an object with this name, and back. */
void etcd_authority_write(const struct etcd_authority *x, const char *name, struct json_writer *w);
int etcd_authority_read(const struct node *object, struct etcd_authority *out,
                        struct err *err) MUST_USE;

int etcd_authority_load(struct store *s, struct arena *a, struct etcd_authority *out,
                        struct err *err) MUST_USE;
int etcd_authority_store(struct store *s, const struct etcd_authority *x, struct err *err) MUST_USE;

/* Bring the member's key, certificate and trusted certificates up to date. */
int etcd_authority_certify(const struct etcd_authority *x, const struct own_member *m,
                           struct err *err) MUST_USE;
