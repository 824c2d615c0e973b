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

/* Have `m` find the Envoys that the change drains, and afterwards add a finding that names them. */
void envoy_warning_prepare(const struct api_call *c, const struct change *x, struct impact *m);
void envoy_warning_add(const struct api_call *c, struct change *x, const struct impact *m);

/* Say that Envoys drain listeners for an ejection or a revoked grant, or that they keep the open
 * streams of the host with the name `removed`. */
void envoy_warning_of_host(struct api_call *c, struct str removed);
/* Such as "Envoy on edge and 2 more". Empty if there is none. */
struct str envoy_warning_name_proxies(const struct api_call *c, struct arena *a);
