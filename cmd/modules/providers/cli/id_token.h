/* The token of an IdentityProvider, from the command or the file that the flags name. */
#pragma once

#include "cmd/cli/command.h"
#include "mesh/base/buf.h"

/* Two rows. */
#define ID_TOKEN_FLAGS                                                                             \
    {"id-token-command", 0, FLAG_TEXT, "COMMAND",                                                  \
     "A shell command that prints the provider's token, alone or in a JSON object."},              \
        {"id-token-file", 0, FLAG_TEXT, "FILE",                                                    \
         "Read the provider's token from a file, or - for standard input."}

bool id_token_is_given(const struct args *a);
/* Get a token. `out` starts zeroed, and may be passed again for a new one; the caller ends it with
 * id_token_done(). ERR_IO: there is none yet, and a later attempt may succeed. */
int id_token_read(const struct args *a, struct buf *out, struct err *err) MUST_USE;
void id_token_done(struct buf *token);
