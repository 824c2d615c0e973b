/* Reads a secret that must not appear among a command's arguments. */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

/* Ask for one line on the terminal, without showing it. If standard input is no terminal, read all
 * of it. `what` names the secret in an error. */
int secret_input_ask(const char *prompt, const char *what, struct buf *out,
                     struct err *err) MUST_USE;
