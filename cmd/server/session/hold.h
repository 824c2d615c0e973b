/* The hold: a server that is or may be behind its hosts gives its rules to none of them.
 *
 * A host's stamp shows whether it has a revision that the history lacks (session_stamp.c). Such a
 * host is stored as a row, and after a restore so is each host that has yet to report. While there
 * is a row, agents keep their rules and take only endpoints, and a host without rules gets none.
 * A row ends when the awaited host reports, when the documents are again those of its stamp, or
 * when an administrator agrees. Stamps are signed, so after that a host cannot invent another.
 *
 * A server cannot tell a reset to a snapshot from a restart. So after each start, a host that would
 * get other rules than it has waits until the other hosts have connected again.
 *
 * A confirmation makes no revision, so it counts as an agreement, which stamps attest too. A change
 * that awaits confirmation is not undone while the server may be behind, and it is kept if the
 * hosts have gone on with it or an administrator agrees.
 *
 * A revocation of an operator, a join token, a label or a grant makes no revision either. Stamps
 * attest the time of the last one, and only an agreement ends the hold of a server that lacks it.
 * Until then the credentials and join tokens that it may have concerned do not work.
 *
 * Flow:      each server reports its sessions to the writer, and follows the rows. When the hold
 *            begins or ends, the sessions are closed, and the agents get another welcome.
 * Ownership: struct sessions owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/format/json_writer.h"

struct hold_row;
struct ledger_audit;
struct registry_host;

/* May no host get the server's rules? */
bool hold_is_on(const struct server_state *s);
/* Has the server just started, so that it may not know yet? */
bool hold_is_starting(const struct server_state *s);
/* Why a host does not get the newest revision; NULL unless the server is known to be behind. */
const char *hold_refusal(const struct server_state *s);
/* Is there a hold, or may a report of a host still begin one or confirm a change? */
bool hold_is_possible(const struct server_state *s);
/* During a hold, add the member "held": why no host gets a change, and the way on. */
void hold_write_cause(const struct server_state *s, struct json_writer *w);
/* On the writer, after a change: end the hold now if the missing documents are back. */
void hold_note_change(struct server_state *s);
/* An Envoy has connected. It cannot report, so its host is no longer awaited. */
void hold_note_envoy(struct server_state *s);
/* On the writer, after a confirmation: give the agents a stamp that attests it. */
int hold_note_confirmation(struct server_state *s, struct err *err) MUST_USE;
/* On the writer, after a revocation that is no document: the same. */
int hold_note_revocation(struct server_state *s, struct err *err) MUST_USE;

/* Write the members that say which hosts have newer rules, and what would change and open. */
void hold_write(const struct server_state *s, struct json_writer *w);
/* On the writer: give up all that hosts have reported, and wait for no others. */
int hold_agree(struct server_state *s, struct ledger_audit *audit, struct err *err) MUST_USE;

/* Fills in `changes` and `openings` from the `items` of the message `kept`. */
typedef void hold_examine_fn(struct server_state *s, const struct registry_host *h,
                             const struct node *items, struct arena *a, struct hold_row *out);
void hold_set_examiner(struct server_state *s, hold_examine_fn *fn);
