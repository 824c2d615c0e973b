/* The services of this host whose rules the agent knows.
 *
 * The server sends a host only the policies that select the services which it has accepted. For any
 * other service, one that is refused, new or relabelled, the absence of a policy means nothing, and
 * the service must not be served as it is declared. transition.h says what is served instead.
 *
 * Only the start of a session shows that the configuration belongs to a registration: the server
 * computes it after the hello, and either commits it or says that the agent has it already. Later
 * in a session it is silent if a registration changes nothing. So the link begins a new session for
 * a service that the last hello did not have, which works with servers of every release.
 *
 * Flow:      link.c reports the session; agent_host.c closes ports and marks services for the
 *            compiler; cache.c stores the list with the configuration.
 * Ownership: agent_state.coverage. It is NULL in a standalone agent, which knows all its rules;
 *            the functions for the agent accept that.
 * Threads:   the control thread.
 * Limits:    COVERAGE_WAIT_MS.
 */
#pragma once

#include "cmd/agent/state/state.h"
#include "mesh/catalog/selectors.h"

#define COVERAGE_WAIT_MS 10000 /* for which callers are kept waiting before they are refused */

struct problems;

enum coverage_status {
    COVERAGE_KNOWN,
    COVERAGE_AWAITED, /* for less than COVERAGE_WAIT_MS */
    COVERAGE_UNKNOWN, /* for longer, or the server refuses the service */
};

/* Is this service of services.d left out of the registration? */
typedef bool coverage_omits_fn(struct agent *a, const struct local_service *s);

struct coverage *coverage_new(struct agent_state *a, coverage_omits_fn *omits);
void coverage_free(struct coverage *c);

/* ---- for the agent ---- */

/* Starts or ends the wait, after a change of the services or of their status. Its end is reported
 * as AGENT_REFUSALS_CHANGED. */
void coverage_update(struct coverage *c);
/* Are the rules missing for a service that the server has not refused? */
bool coverage_is_pending(const struct coverage *c);
enum coverage_status coverage_status(const struct coverage *c, const struct local_service *s);

/* The same for the guard of its port. That needs no closing while a former state of the service
 * serves there, or while it is left alone. */
enum coverage_status coverage_of_port(const struct coverage *c, const struct local_service *s);
/* Are its rules missing, and not about to come? */
bool coverage_is_blocked(const struct coverage *c, const struct local_service *s);
/* Is it a tentative service whose port stays outside the mesh? */
bool coverage_leaves_alone(const struct coverage *c, const struct local_service *s);

/* Keeps the selectors of a configuration that is put in force. */
void coverage_take_selectors(struct coverage *c, const struct resources *r);
enum relabelling coverage_compare(const struct coverage *c, const struct local_service *from,
                                  const struct local_service *to);

/* Prepares a copy of a service for the compiler. If its rules are not known, it keeps its former
 * labels, which are copied to `arena`, unless the new ones only drop policies. Without former
 * labels that may stand in, it lacks_rules. */
void coverage_mark(const struct coverage *c, struct local_service *s, struct arena *arena);

void coverage_problems(const struct coverage *c, struct problems *p);

/* ---- for the session ---- */

void coverage_on_hello(struct coverage *c);
void coverage_on_refusals(struct coverage *c);
/* Ends the open connections of refused services, once the proxy has been told of the refusals. The
 * guard misses those that come from this host or to a `listen` address. */
void coverage_end_refused(const struct coverage *c);
/* The server says that this host is no member, so no rules will ever arrive. Every service counts
 * as refused until the next hello, also after a restart. */
void coverage_on_shut_out(struct coverage *c);
void coverage_on_failure(struct coverage *c);
/* The services are registered again, within the session. */
void coverage_on_register(struct coverage *c);
bool coverage_needs_session(const struct coverage *c);

/* The agent has, or is about to commit, the configuration of this session. Returns true if the
 * status of a service may have changed, which it does not while the agent keeps its own rules.
 * coverage_revert undoes that, after a commit has failed. */
bool coverage_confirm(struct coverage *c);
void coverage_revert(struct coverage *c);

/* ---- on disk ---- */

/* Reads the list that belongs to the stored configuration. Earlier releases stored none: then every
 * service counts as known that exists by coverage_end_load. Returns true if the status of a
 * service may have changed. */
bool coverage_begin_load(struct coverage *c);
void coverage_end_load(struct coverage *c);

/* Call the first before the configuration is written, and the second after it. In between the file
 * lists only what both configurations cover, so a crash opens nothing. A failure is reported as
 * state_file.h describes. */
int coverage_store_common(struct coverage *c) MUST_USE;
int coverage_store(struct coverage *c) MUST_USE;
/* The configuration is kept in memory only, and so is the list. */
void coverage_keep(struct coverage *c);
