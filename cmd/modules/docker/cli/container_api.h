/* Reads the answers of the Docker Engine API, as Docker and Podman give them. Pure. */
#pragma once

#include "cmd/modules/docker/agent/container_list.h"

/* `answer` is the whole HTTP response to GET /containers/json. The list is sorted by id, and
 * lacks the containers that have not started or have ended. */
int container_api_parse_list(struct str answer, struct container_list *out,
                             struct err *err) MUST_USE;

/* `answer` is the whole HTTP response to GET /images/ID/json for the container's image. A runtime
 * adds the labels of an image to those of the command. Sets `refusal` and `has_image_labels`; the
 * labels may be used if the command has set one. */
void container_api_judge_labels(struct container *c, struct str answer);

/* `answer` is the whole HTTP response to GET /containers/ID/json. It replaces the published ports
 * of `c`, unless it has none. Podman's list has only the first of adjacent ports. */
void container_api_read_ports(struct container *c, struct str answer, struct arena *a);

/* `answer` is the whole HTTP response to Podman's GET /libpod/containers/json. Only that list has
 * the results of health checks. */
void container_api_read_health(struct container_list *list, struct str answer);

/* `answer` is the whole HTTP response to GET /networks. The agent calls a labelled container at its
 * first address, so this puts one first that other hosts may reach, or sets `is_internal`. */
void container_api_choose_addresses(struct container_list *list, struct str answer);

/* `line` is one of GET /events. Returns true if the list has to be read again. A container that
 * has ended is removed at once, because a runtime that is stopping gives no further list. */
bool container_api_take_event(struct str line, struct container_list *list);
