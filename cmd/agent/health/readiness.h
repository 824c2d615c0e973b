/* Whether the application of a service is ready after a restart: it listens, and has passed its
 * health check since. `weft deploy` and `weft undrain` wait for that.
 *
 * Flow:      the waiting code calls readiness_reset(), and then readiness_lack() every
 *            READINESS_POLL_MS. These calls start the probes, and hurry the health check.
 * Ownership: agent_state.readiness.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/schema/model.h"

#define READINESS_POLL_MS 50

struct agent_state;
struct health;

/* The checks of services that have none in services.d. They set the service's `withdrawn`. */
struct readiness_checks {
    bool (*exist)(void *arg, const struct local_service *s);
    /* As health_restart() and health_hurry(). */
    void (*restart)(void *arg, const struct local_service *s);
    struct str (*hurry)(void *arg, const struct local_service *s);
};

struct readiness *readiness_new(struct agent_state *a, struct health *h);
void readiness_free(struct readiness *r);
void readiness_set_checks(struct readiness *r, const struct readiness_checks *c, void *arg);

bool readiness_has_check(const struct readiness *r, const struct local_service *s);
/* Do callers use the port of this service under another name? */
bool readiness_is_port_shared(const struct readiness *r, const struct local_service *s);
/* Is the application known to be stopped, or to fail its check? This starts no probe. */
bool readiness_is_down(struct readiness *r, const struct local_service *s);
/* Forget what is known of the application. The caller reports AGENT_OFFER_CHANGED. */
void readiness_reset(struct readiness *r, const struct local_service *s);
/* Return why it is not ready, or an empty text. The text is valid during this turn. */
struct str readiness_lack(struct readiness *r, const struct local_service *s);
