/* Removes from an agent's /config_dump every text that could be a secret.
 *
 * Users put secrets into header values, paths and conditions, so all free text goes. Numbers stay,
 * and the names, addresses and choices that a list allows.
 *
 * Ownership: the tree is changed in place.
 */
#pragma once

#include "mesh/format/node.h"

void redact_config_dump(struct node *root);
