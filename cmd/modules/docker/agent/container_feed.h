/* The agent's connection to the watcher of container runtimes (weft-containers.socket). The agent
 * only reads from it, and so has no access to Docker or Podman.
 *
 * Flow:      while it is wanted, it connects, passes on each line, and reconnects after a loss.
 * Errors:    a watcher that stays silent for CONTAINER_FEED_PATIENCE_MS is reported to `lost`.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/str.h"

#define CONTAINER_FEED_PATIENCE_MS 15000 /* the watcher repeats its list every 5 s */

struct container_feed;
struct loop;

struct container_feed_options {
    struct loop *loop;
    const char *path; /* of the socket; borrowed */
    /* The callbacks may not call into the feed. */
    void (*received)(void *arg, struct str line);
    void (*lost)(void *arg, const char *why);
    void *arg;
};

struct container_feed *container_feed_new(const struct container_feed_options *o);
void container_feed_want(struct container_feed *f, bool is_wanted);
void container_feed_free(struct container_feed *f);
