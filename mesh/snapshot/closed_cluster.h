/* A cluster whose calls must all fail originates TLS without any material, so that agents and Envoy
 * accept no server. That is also the state of a cluster whose Credential is missing.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"

static inline bool cluster_is_closed(const struct cluster *c)
{
    return c->tls == CLUSTER_TLS_ORIGINATE && !c->origination->skip_verify &&
           c->origination->material.creds.n == 0;
}
