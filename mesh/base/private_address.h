/* Addresses that the internet does not route.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/addr.h"

/* Is it in a private or shared range, or can other hosts not reach it at all? */
bool addr_is_private(const struct addr *a);
