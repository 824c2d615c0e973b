/* The last step of weft login, however the credential was got. */
#pragma once

#include "cmd/cli/call.h"
#include "cmd/cli/context.h"

/* Save the context as the current one if the server accepts its token, and print who has logged
 * in. Returns an exit code. */
int login_save(struct call *c, struct context *x);
