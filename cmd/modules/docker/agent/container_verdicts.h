/* Whether the labels of each container are its own, or those of its image.
 *
 * The watcher tells a container's labels from those of its image by reading the image. A runtime
 * can forget an image that is in use, as Docker with containerd's store does when the image is
 * built again. Labels never change, so such a container keeps its last verdict, also after it, the
 * watcher or the host has restarted. A container that was never judged is refused, and closed
 * (container_services.c).
 *
 * Storage:   container-verdicts.json in the state folder.
 * Threads:   the control thread.
 * Limits:    CONTAINER_VERDICTS_MAX.
 */
#pragma once

#include "cmd/modules/docker/agent/container_list.h"

/* Limit (Capture): Containers for which the agent remembers whether their labels are their own.
 * If exceeded: One that does not run is forgotten, and is closed if its image has gone. */
#define CONTAINER_VERDICTS_MAX 4096u

struct state_dir;

struct container_verdicts *container_verdicts_new(struct state_dir *files);
void container_verdicts_free(struct container_verdicts *v);
/* Remembers the verdicts of `list`, and gives each unjudged container its last one. */
void container_verdicts_apply(struct container_verdicts *v, struct container_list *list);
