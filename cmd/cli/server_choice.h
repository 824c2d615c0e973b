/* Choosing among the addresses and roots of a context, by requests that change nothing.
 *
 * Flow:      /readyz is asked of one address, and of one more every 250 ms. The first server that
 *            is ready is chosen. If none is, one that answers at all is chosen: it can still show
 *            its copy. With one address and one root, nothing is asked.
 * Threads:   any. It blocks.
 */
#pragma once

#include "cmd/cli/context.h"

struct tls_context;

struct server_choice {
    char endpoint[TOKEN_ENDPOINT_MAX];
    uint8_t pin[HASH_BYTES];
    bool has_others; /* another choice may give another address */
};

/* ERR_DENIED if a server answered, but not with a root of the context. */
int server_choose(const struct context *x, struct server_choice *out, struct err *err) MUST_USE;
/* A context for TLS that trusts only servers below this root. */
struct tls_context *server_choice_tls(const uint8_t pin[HASH_BYTES], struct err *err);
