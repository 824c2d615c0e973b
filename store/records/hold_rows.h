/* Why the servers hold back their rules, and which lost revisions no longer count.
 *
 * Flow:      weft restore and cmd/server/session/hold.c write the rows; the latter reads them.
 * Ownership: what is read lives in the arena that is passed.
 * Errors:    as in store.h.
 */
#pragma once

#include "mesh/format/node.h"
#include "store/store.h"

#define HOLD_PREFIX   "/hold/" /* watch this prefix of the store to hear of changes */
#define HOLD_ANY_HOST "any"    /* in place of an id: a report of any agent is awaited */

struct ledger_audit;

enum hold_reason {
    HOLD_NONE,    /* the row is deleted */
    HOLD_EXPIRED, /* no reason itself: an expired certificate was replaced during the hold */
    HOLD_AWAITED, /* the host has not reported since a restore, or since the start at `at_ms` */
    HOLD_REVOKED, /* its revision is known, but its stamp attests a revocation that is not */
    HOLD_PROVEN,  /* it has a revision that the history lacks, with a signed stamp */
    HOLD_CLAIMED, /* the same without a signature */
    HOLD_MOVED,   /* it has left this database for a later one, and cannot prove that */
    HOLD_REASONS,
};

struct hold_row {
    struct str host; /* its id */
    enum hold_reason reason;
    int64_t revision, at_ms; /* of the host's rules */
    int64_t revoked_ms;      /* of a revocation that the server lacked at the report; 0: none */
    struct str digest;       /* of all documents of that revision; may be empty */
    bool is_witness;         /* of a report: the host has kept running since its last session */
    bool has_moved;          /* it has used another database, which may still run */
    /* Lists of sentences on what the server's rules would do to the host; NULL: not known. */
    const struct node *changes, *openings;
};

/* It starts zeroed. */
struct hold_agreement {
    int64_t at_ms;    /* when the mesh last gave up revisions */
    int64_t until_ms; /* lost revisions up to this time are given up, */
    int64_t *times;   /* and so are those of these times */
    size_t time_count;
    struct str epoch; /* in which all that hosts cannot prove is overruled; may be empty */
};

#define HOLD_REVOCATIONS_KEPT 64u

/* When administrators revoked what is no document. The last time alone would not do, because a new
 * revocation would then hide a lost one. */
struct hold_revocations {
    int64_t until_ms; /* none up to this time counts as missing */
    int64_t times[HOLD_REVOCATIONS_KEPT];
    size_t count;
};

struct str hold_row_encode(const struct hold_row *row, struct arena *a);
int hold_row_decode(struct str text, struct arena *a, struct hold_row *out,
                    struct err *err) MUST_USE;
/* Without a row, the reason is HOLD_NONE. */
int hold_row_read(struct store *s, struct str host, struct arena *a, struct hold_row *out,
                  struct err *err) MUST_USE;
int hold_rows_list(struct store *s, struct arena *a, struct hold_row **rows, size_t *count,
                   struct err *err) MUST_USE;
/* Any number of rows, in several transactions. It stops at the first that fails. */
int hold_rows_write(struct store *s, const struct hold_row *rows, size_t count,
                    struct err *err) MUST_USE;

int hold_agreement_read(struct store *s, struct arena *a, struct hold_agreement *out,
                        struct err *err) MUST_USE;
/* With `clears`, the same transaction deletes the rows of all hosts. `audit` may be NULL. */
int hold_agreement_write(struct store *s, const struct hold_agreement *g, bool clears,
                         const struct ledger_audit *audit, struct err *err) MUST_USE;
/* Has the mesh given up the rules of this row? `epoch` is that of the store. */
bool hold_agreement_covers(const struct hold_agreement *g, const struct hold_row *row,
                           struct str epoch);

/* When the mesh last chose this database over another of its epoch: by a move to SQLite, or by an
 * agreement that overruled one. 0: never. */
int hold_move_read(struct store *s, int64_t *out_ms, struct err *err) MUST_USE;
/* The time becomes `at_ms`, or later if that is needed to advance it. */
int hold_move_write(struct store *s, int64_t at_ms, struct err *err) MUST_USE;

int hold_revocations_read(struct store *s, struct hold_revocations *out, struct err *err) MUST_USE;
int hold_revocations_write(struct store *s, const struct hold_revocations *r,
                           struct err *err) MUST_USE;
bool hold_revocations_have(const struct hold_revocations *r, int64_t at_ms);
void hold_revocations_add(struct hold_revocations *r, int64_t at_ms);
/* The time of the last one before `before_ms`; 0: there is none. */
int64_t hold_revocations_last(const struct hold_revocations *r, int64_t before_ms);
/* Add those of `before`, whose revocations a restore has repeated in `s`. */
int hold_revocations_carry_over(struct store *s, struct store *before, struct err *err) MUST_USE;
