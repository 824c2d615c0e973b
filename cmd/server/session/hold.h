/* The hold: a server that is or may be behind its hosts gives its rules to none of them.
 *
 * A host's stamp shows whether it has a revision that the history lacks (session_stamp.c). Such a
 * host is stored as a row, and after a restore so is each host that has yet to report. While there
 * is a row, agents keep their rules and take only endpoints, and a host without rules gets none.
 * A row ends when the documents are again those of its stamp, or when an administrator agrees.
 * Stamps are signed, so after that a host cannot invent another. The row of an awaited host ends
 * when it reports, or a short time after a witness has. That is a host whose proxy has kept running
 * since its last session, and so has had every stamp.
 *
 * A server cannot tell a reset to a snapshot from a restart. So after each start, a host that would
 * get other rules than it has waits until the other hosts have connected again, and so do tokens.
 * Without a witness, the hosts that had a session and do not return are then awaited too. A power
 * failure leaves no witness, so here it is also enough that most of them return. A host does not
 * count if the store lacks its stop, because it has then missed the lost time too. A machine that
 * is resumed with its memory has no start, so tokens also wait for a probe (hold_probe.c).
 *
 * A confirmation makes no revision, so it counts as an agreement, which stamps attest too. A change
 * that awaits confirmation is not undone while the server may be behind, and it is kept if the
 * hosts have gone on with it or an administrator agrees.
 *
 * A revocation of an operator, a join token, a label, a grant or a host makes no revision either.
 * Stamps attest the time of the last one, and only an agreement ends the hold if it is missing.
 * Until then the credentials and join tokens that it may have concerned do not work.
 *
 * A move to SQLite keeps the epoch, so the former servers can return from snapshots with a mesh of
 * their own. Stamps attest the time of the move, and only an agreement ends the hold if it is
 * missing. That agreement counts as a later move. A server that is not behind also names the time
 * to the servers that try its address. One that lacks the move holds and accepts no hosts, but only
 * while it gets that answer: the hosts may yet show that the other server is the outdated one.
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
struct peer_answer;
struct registry_host;
struct serve_request;

/* May no host get the server's rules? */
bool hold_is_on(const struct server_state *s);
/* Has the server just started, so that it may not know yet? */
bool hold_is_starting(const struct server_state *s);
/* Is that wait over for good? */
bool hold_has_started(const struct server_state *s);
/* Is there a hold that the reports of the next seconds may end? */
bool hold_is_deciding(const struct server_state *s);
/* Why a host does not get the newest revision; NULL unless the server is known to be behind. */
const char *hold_refusal(const struct server_state *s);
/* Is there a hold, or may a report of a host still begin one or confirm a change? */
bool hold_is_possible(const struct server_state *s);
/* During a hold, add the member "held": why no host gets a change, and the way on. */
void hold_write_cause(const struct server_state *s, struct json_writer *w);
/* On the writer, after a change: end the hold now if the missing documents are back. */
void hold_note_change(struct server_state *s);
/* On the writer, after a confirmation: give the agents a stamp that attests it. */
int hold_note_confirmation(struct server_state *s, struct err *err) MUST_USE;
/* On the writer, after a revocation that is no document: the same. */
int hold_note_revocation(struct server_state *s, struct err *err) MUST_USE;

/* Add PEERS_MOVED_FIELD to the response, if the caller is a server that may lack the move. */
void hold_tell_move(const struct server_state *s, struct serve_request *r);

/* On the writer, before it replaces the expired certificate of a host. Fails if it must not. */
int hold_note_expiry(const struct server_state *s, struct str host_id, struct err *err) MUST_USE;
/* Fails if the host has got such a certificate, and may have been removed in a lost time. */
int hold_check_expiry(const struct server_state *s, struct str host_id, struct err *err) MUST_USE;

struct hold_wait {
    struct list_node link; /* removing it cancels the wait */
    void (*resume)(struct hold_wait *w);
};

/* Have the running hosts had the time to show that a revocation is missing? If not, `resume` is
 * called once, when they have. */
bool hold_passes(struct server_state *s, struct hold_wait *w);

/* ---- Envoy, which keeps stamps in the versions of its resources ---- */

struct stamp_verdict {
    int64_t order; /* greater for a later stamp; 0: this is no signed stamp */
    bool is_lost;  /* this server lacks something that it attests */
    bool holds;    /* and the mesh has not given that up */
    bool is_witness;
};

/* That of the published revision, for this turn. It is empty during a hold. */
struct str hold_stamp(const struct server_state *s);
struct stamp_verdict hold_judge_stamp(const struct server_state *s, struct str stamp);
/* Have the writer judge it, and store the result. This server's copy may only be late. */
struct peer_call *hold_report_stamp(struct server_state *s, struct str host_id, struct str stamp,
                                    void (*done)(void *arg, const struct peer_answer *answer),
                                    void *arg);
/* After that: begin the hold now if the writer has stored a reason. */
int hold_follow_report(struct server_state *s, struct err *err) MUST_USE;
/* An Envoy has shown a stamp with `is_witness`. */
void hold_note_witness(struct server_state *s);
/* An Envoy has connected. It may have no stamp, so its host is no longer awaited. */
void hold_note_agentless(struct server_state *s);
/* Make the wait after the start last for at least this long. */
void hold_expect_report(struct server_state *s, int64_t within_ms);

/* ---- the API ---- */

/* Write the members that say which hosts have newer rules, and what would change and open. */
void hold_write(const struct server_state *s, struct json_writer *w);
/* On the writer: give up all that hosts have reported, and wait for no others. */
int hold_agree(struct server_state *s, struct ledger_audit *audit, struct err *err) MUST_USE;

/* Fills in `changes` and `openings` from the `items` of the message `kept`. */
typedef void hold_examine_fn(struct server_state *s, const struct registry_host *h,
                             const struct node *items, struct arena *a, struct hold_row *out);
void hold_set_examiner(struct server_state *s, hold_examine_fn *fn);
