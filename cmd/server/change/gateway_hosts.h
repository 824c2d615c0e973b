/* A host that a Gateway no longer gives to a namespace must not stay with it through a wildcard
 * that is for all namespaces. */
#pragma once

#include "cmd/server/change/change.h"

/* Refuse the change if a VirtualService that it leaves alone would keep such a host. A rollback
 * restores what was in effect, and is not checked. */
void gateway_hosts_check(struct change *x);
