/* Takes the services of this host from one version of services.d to the next without losing a call.
 *
 * The rule: callers are offered only what the host can serve, and the host serves what it has
 * offered until they have left it. Every edit goes through the same steps, and skips those that it
 * does not need:
 *
 *     1. The former name, account, labels and port serve. The new service gets its rules
 *        (coverage.h) and its certificate.
 *     2. The registration tells callers to leave the former service. It stays registered, as
 *        withdrawn, so that the server goes on sending its policies.
 *     3. All callers have that registration (uplink.h), and the former service is dropped. While a
 *        host is cut off from the servers, a former port is forwarded to the new one.
 *
 * Without a server, or if the server refuses the new service, the edit stays at its step. What
 * restricts does not wait: programs lose an identity with the reload, the policies of the new
 * service apply as soon as they are known, and a former service ends when the server refuses it or
 * when no server sends the policies that new labels add (mesh/catalog/selectors.h). Containers,
 * groups and Consul's API have their own life cycles.
 *
 * Flow:      agent_build_self() updates and applies the plan (transition_plan.h), announce.c
 *            registers it, and served_file.h stores it.
 * Ownership: agent_state.transition, which is NULL in a standalone agent; all functions accept
 *            that. Results are valid until the next transition_update().
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/coverage.h"

typedef bool transition_certificate_fn(struct agent *a, struct str identity);

struct transition *transition_new(struct agent_state *a, coverage_omits_fn *omits,
                                  transition_certificate_fn *has_certificate);
void transition_free(struct transition *t);
void transition_load(struct transition *t); /* before the stored configuration is compiled */
void transition_save(const struct transition *t);

/* ---- what is served ---- */

/* Plan again. If the registration has to change, AGENT_OFFER_CHANGED follows in a later turn. */
void transition_update(struct transition *t);
/* Has a certificate come that the plan waits for? */
bool transition_has_new_certificate(const struct transition *t);
/* Is this declared service served, as it is or in a former state? */
bool transition_serves(const struct transition *t, const struct local_service *s);
/* Is it a service of a file that is not served in any state? */
bool transition_withholds(const struct transition *t, const struct local_service *s);
/* Turn a copy of a declared service or of a former port into what the compiler gets. */
void transition_apply(const struct transition *t, struct local_service *s, struct arena *a);
/* For an agent that was replaced, and no longer gets the rules of a named service: its connections
 * come under the service that its successor has at the port. Returns false if there is none, so
 * that they end as after any removal. */
bool transition_follow_successor(const struct transition *t, struct local_service *s,
                                 struct arena *a);
/* Return the service at a port that is no longer declared, or NULL after the last. */
const struct local_service *transition_former_port(const struct transition *t, size_t index);
/* The same, with those that have been dropped: open connections outlive their port. */
const struct local_service *transition_left_port(const struct transition *t, size_t index);
/* Return a declared service whose identity is not in use yet, or NULL after the last. */
const struct local_service *transition_successor(const struct transition *t, size_t index);

/* ---- what is registered ---- */

/* Adjust a copy of a declared service. Returns true if `former` is to be registered too. */
bool transition_register(const struct transition *t, struct local_service *s,
                         struct local_service *former, struct arena *a);
/* Adjust a copy of a former port. Returns false if it need not be registered. */
bool transition_register_port(const struct transition *t, struct local_service *s, struct arena *a);
/* Return a former service whose rules the registration asks for, or NULL after the last. */
const struct local_service *transition_former(const struct transition *t, size_t index);
/* Would callers learn of a port before it is captured? */
bool transition_awaits_capture(const struct transition *t);
void transition_on_sent(struct transition *t, uint64_t offer);
void transition_on_callers_know(struct transition *t);
/* Does a former port wait for a host that is cut off? */
bool transition_forwards(const struct transition *t);
/* The server gives no certificate to a service of this name. */
void transition_on_certificate_refused(struct transition *t, struct str name, struct str why);

/* ---- for the operator ---- */

/* Is an edit under way that will end by itself, given a server? */
bool transition_is_under_way(const struct transition *t);
/* Return a line "NAMESPACE/NAME: why" for each service whose new account is refused. */
struct str transition_refusals(const struct transition *t);
bool transition_is_account_refused(const struct transition *t, const struct local_service *s);
void transition_problems(const struct transition *t, struct problems *p);
