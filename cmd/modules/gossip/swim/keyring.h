/* The envelope of a pool's messages: a label that keeps pools apart, and encryption with a shared
 * key.
 *
 * Rotation:  every member installs the new key, then makes it the primary key, then removes the old
 *            one. At each step all members can decrypt each other's messages.
 * Ownership: a keyring is a value.
 * Threads:   any; the functions are pure.
 * Limits:    KEYRING_KEYS_MAX keys; a label of KEYRING_LABEL_MAX bytes.
 * Source:    github.com/hashicorp/memberlist: security.go, label.go.
 */
#pragma once

#include "mesh/base/aead.h"
#include "mesh/base/buf.h"

#define KEYRING_KEYS_MAX  8u
#define KEYRING_LABEL_MAX 255u
#define KEYRING_OVERHEAD  (1 + AEAD_OVERHEAD) /* of an encrypted datagram, besides the label */
#define KEYRING_HEAD      5u                  /* of an encrypted stream: a type and a length */

struct keyring {
    struct aead_key keys[KEYRING_KEYS_MAX]; /* the first encrypts; all can decrypt */
    size_t count;                           /* 0: nothing is encrypted */
    struct str label;                       /* borrowed; empty: none */
};

size_t keyring_overhead(const struct keyring *k); /* bytes that keyring_seal adds to a datagram */

void keyring_seal(const struct keyring *k, struct str payload, struct buf *out);
/* Returns false if the label differs, no key fits, or required encryption is missing. */
bool keyring_open(const struct keyring *k, struct str datagram, struct buf *out) MUST_USE;

/* The initiator of a stream sends the label. Messages in both directions are then sealed one by
 * one. */
void keyring_begin_stream(const struct keyring *k, struct buf *out);
void keyring_seal_stream(const struct keyring *k, struct str message, struct buf *out);

enum keyring_step { KEYRING_OK, KEYRING_MORE, KEYRING_REFUSED };
/* Check the label at the start of an inbound stream, and remove it. */
enum keyring_step keyring_accept_stream(const struct keyring *k, struct str *in);
/* Decrypt the message at the start of `in`, after the label. `max` limits its size. */
enum keyring_step keyring_open_stream(const struct keyring *k, struct str in, size_t max,
                                      struct buf *out);
