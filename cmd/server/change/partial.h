/* A MeshConfig or MeshNetworks that is only a part of the stored one.
 *
 * Applying it adds its fields, and deleting it removes them. Maps are combined by their keys. An
 * item of a list stands for the stored item with the same `name`, or else for an equal one. A list
 * of plain values replaces the stored list.
 */
#pragma once

#include "cmd/server/change/change.h"

/* Replace each such document of the change by the whole that results. A deletion that leaves
 * something becomes a write. Errors go to the findings. */
void partial_complete(struct change *x);
