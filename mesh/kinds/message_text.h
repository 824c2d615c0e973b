/* Texts of documents that are written into HTTP messages, where a line break would begin another
 * field. Earlier releases accepted any text in these places, and what they stored must still open,
 * so only documents that are being applied are checked. Whoever uses a stored one leaves out what
 * no message can carry.
 */
#pragma once

#include "mesh/kinds/check.h"

/* Whether the text has no control character but tabs. */
bool message_text_is_safe(struct str text);
/* Check the first `count` documents. */
void message_text_check(const struct object_list *applied, size_t count, struct findings *f);
