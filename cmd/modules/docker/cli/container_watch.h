/* `weft agent containers`: the watcher of Docker and Podman.
 *
 * Access to the socket of a runtime equals root, so the agent has none. This small process has,
 * without a network, and takes no input from the agent.
 *
 * Flow:      it follows GET /events of each runtime, reads GET /containers/json after a change, and
 *            writes the list (container_list.h) to everybody who is connected
 *            to the socket that systemd has passed. It ends with the last of them. Without such a
 *            socket it prints the list once.
 * Errors:    a runtime that cannot be read keeps its last containers, which may go on running.
 * Source:    the Docker Engine API, which Podman also serves.
 */
#pragma once

struct args;

int container_watch_run(const struct args *args);
