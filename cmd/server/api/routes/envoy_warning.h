/* What a command says about hosts with Envoy when it takes access away.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "mesh/base/str.h"

struct api_call;
struct arena;
struct change;
struct impact;
struct registry_host;

/* Have `m` find the Envoys that the change drains, and afterwards add a finding that names them. */
void envoy_warning_prepare(const struct api_call *c, const struct change *x, struct impact *m);
void envoy_warning_add(const struct api_call *c, struct change *x, const struct impact *m);

/* Say that Envoys drain listeners for an ejection or a revoked grant. Empty if there is none. */
struct str envoy_warning_of_ejection(const struct api_call *c, struct arena *a);
/* Say that, because of a restore, Envoys may accept identities that the host has lost. Empty if
 * they cannot. */
struct str envoy_warning_after_restore(const struct api_call *c, const struct registry_host *h,
                                       struct arena *a);
