/* The containers whose labels have been accepted as their own.
 *
 * The watcher tells a container's labels from those of its image by reading the image. A runtime
 * can forget an image that is in use, as Docker with containerd's store does when the image is
 * built again. Labels never change, so such a container keeps its last verdict, also after it, the
 * watcher or the host has restarted. A container that was never judged stays refused.
 *
 * Storage:   accepted-containers.json in the state folder.
 * Threads:   the control thread.
 * Limits:    ACCEPTED_CONTAINERS_MAX.
 */
#pragma once

#include "cmd/agent/containers/container_list.h"

/* Limit (Capture): Containers whose labels are remembered as accepted.
 * If exceeded: One that does not run is forgotten, and is refused if its image has gone. */
#define ACCEPTED_CONTAINERS_MAX 4096u

struct state_dir;

struct accepted_containers *accepted_containers_new(struct state_dir *files);
void accepted_containers_free(struct accepted_containers *a);
/* Remembers the accepted containers of `list`, and lifts the refusal of each unjudged one that was
 * accepted before. */
void accepted_containers_apply(struct accepted_containers *a, struct container_list *list);
