/* The passphrase that protects the authority's keys on the disk. */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/secret.h"

struct args;
struct command;
struct server_settings;

#define PASSPHRASE_CREDENTIAL "weft-ca-passphrase"
#define PASSPHRASE_FLAG                                                                            \
    {"ca-passphrase-file", 0, FLAG_TEXT, "FILE",                                                   \
     "Passphrase of the authority's keys: the first line of FILE (server init: an absolute "       \
     "path), or of standard input (-)."}

/* By --ca-passphrase-file, ca_passphrase_file of server.ini, or systemd's credential
 * weft-ca-passphrase, in this order; none of them: `out` stays empty.
 * `a` and `s` may be NULL. */
int passphrase_find(const struct args *a, const struct server_settings *s, struct secret *out,
                    struct err *err) MUST_USE;

extern const struct command passphrase_command; /* weft ca passphrase */
