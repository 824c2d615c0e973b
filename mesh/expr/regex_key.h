/* The key under which an index of texts has a regular expression that must match a whole path.
 *
 * The key has the literal segments from the beginning, up to the first part that can match a slash,
 * and the literal text at the end. It fits every text that the expression matches, if regex_new()
 * has compiled that, and other texts too.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/text_index.h"

struct text_key regex_key(struct str pattern);
