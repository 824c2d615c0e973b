/* Whether the rules of an inbound listener close the other ways to its application. The agent
 * guards by this answer, and a dry run predicts by it.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/base.h"

struct catalog;
struct listener;
struct self;

/* `l` was compiled from `c` and `self`. */
bool guarded_by_listener(const struct catalog *c, const struct self *self,
                         const struct listener *l);
