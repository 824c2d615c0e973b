/* What the files of the configuration's revisions share; everybody else wants store/records/revision.h.
 *
 * Flow:      revision.c holds the head in memory and reads; revision_commit.c makes a new one;
 *            revision_follow.c reads what another server has committed;
 *            revision_history.c tells of old ones; revision_trim.c removes what nothing reaches.
 * Errors:    as in store/records/revision.h; a row that is missing or cannot be read is ERR_IO.
 */
#pragma once

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "store/records/ledger.h"
#include "store/records/revision.h"
#include "store/records/revision_rows.h"
#include "store/records/row.h"
#include "store/store.h"

#define PAGES      256u
#define BATCH_OPS  100u
#define TRIM_EVERY 32u   /* commits; then at most */
#define TRIM_AT_ONCE 64u /* revisions go */
#define RECORD_MAX (1u << 29)
#define REF_MAX    64

struct revisions {
    struct store *store;
    struct revision_head head; /* values are struct object */
    char pages[PAGES][REF_MAX];
    int64_t head_seq; /* mod_seq of /head; 0 if there was no commit yet */
    struct store_watch *watch, *undo_watch;
    struct revision_listener listener;
    struct commit *pending; /* becomes the head when the store says that it happened */
    int64_t unconfirmed, undo_ms; /* see revision_unconfirmed */
    int64_t keep;           /* revisions; 0: all */
    bool stale;             /* another server committed and reading it failed */
    bool littered;          /* records of a failed commit could not be removed: no room, mostly */
};

/* ---- revision.c ---- */

unsigned revision_page_of(struct str key); /* 0 to PAGES - 1 */
/* A copy of it, in place of the one of that name. */
void revision_put_object(struct revision_head *head, const struct object *from);
int revision_compare_objects(const void *a, const void *b); /* for qsort */
struct str revision_obj_key(struct arena *a, struct str ref);
/* The text of a record, put together from its parts if it has any. */
int revision_read_record(struct store *s, const struct object *o, struct arena *a, struct str *out,
                         struct err *err);
/* One entry of a page, with the canonical JSON read from its record into `a`. */
int revision_read_object(struct store *s, const struct node *entry, struct arena *a,
                         struct object *out, struct err *err);
/* The first entry of the page at /obj/REF; NULL if it has none, or if `ref` is empty. */
int revision_read_page(struct store *s, struct str ref, struct arena *a, const struct node **first,
                       struct err *err);
/* ERR_MISSING: there is no such revision, or not any more. */
int revision_read_manifest(struct store *s, int64_t revision, struct arena *a, struct node **out,
                           struct err *err);
/* In the head; NULL if it is not there. */
struct object *revision_find_object(const struct revisions *r, struct str kind, struct str ns,
                                    struct str name);

/* ---- revision_commit.c ---- */

/* /head changed. Our own watch is the oldest on it, so that the head in memory is new before any
 * other watcher is called. */
void revision_on_head(void *arg, const struct store_event *events, size_t count, int64_t seq);

/* ---- revision_follow.c ---- */

/* Bring memory to the store's head. On failure it stays at an earlier revision and is `stale`:
 * nothing is committed until this has succeeded. */
int revision_load_head(struct revisions *r, struct err *err);
void revision_on_undo(void *arg, const struct store_event *events, size_t count, int64_t seq);
/* Call the listener, if there is one. */
void revision_tell(const struct revisions *r, int64_t revision, const struct revision_change *c,
                   enum revision_result result);
void revision_tell_done(const struct revisions *r, bool has_skipped);

/* ---- revision_trim.c ---- */

/* Removes the records of commits that did not happen. */
int revision_sweep(struct store *s, struct err *err);
