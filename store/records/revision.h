/* Configuration history: one commit makes one revision, nothing is edited in place.
 *
 * A commit writes immutable records under /obj/TXID/ in small batches. The last one, a
 * transaction that compares /head, also puts /head, /rev/N and the audit row. What no kept revision
 * reaches is not there: whatever a crash leaves behind is swept by revision_tidy. A revision's
 * manifest is 256 pages, chosen by the hash of an object's key; unchanged pages are shared with the
 * revision before.
 *
 * Flow:      change.c commits; publish.c reads the head; both see one struct revisions.
 * Ownership: struct revisions owns the head in memory. Objects of the head are valid until the next
 *            commit. Other results live in the caller's arena.
 * Errors:    ERR_CONFLICT: not the expected revision; ERR_MISSING: no such revision; ERR_INVALID:
 *            the same object twice in a commit; ERR_LIMIT: over LIMIT_APPLY_*; ERR_FULL, ERR_IO as
 *            in store.h. Nothing is changed then.
 * Threads:   one owner, the control thread.
 * Limits:    LIMIT_APPLY_DOCUMENTS changes, LIMIT_APPLY_BYTES of source and again of objects.
 * Units:     *_ms wall clock milliseconds. Revisions count from 1; 0 is the empty configuration.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/base/map.h"
#include "mesh/base/str.h"

#define REVISION_HEAD_KEY "/head" /* watch this key of the store to hear of commits */
#define REVISION_UNDO_KEY "/undo" /* and this one, to hear of confirmations */

struct store;
struct revisions;
struct ledger_audit;
struct node;

struct revision_object {
    struct str kind, ns, name;
    struct str object; /* canonical JSON, without creationTimestamp and resourceVersion */
    struct str file;   /* where it was written, as given */
    unsigned line;
    int64_t created_ms; /* creationTimestamp: first apply; kept across changes */
    int64_t revision;   /* resourceVersion: the commit that changed it last */
    struct str ref;     /* where its record is: TXID/INDEX */
    uint8_t digest[16]; /* the start of the SHA-256 of `object`; only in the head */
};

struct revision_change {
    struct str kind, ns, name;
    struct str object; /* canonical JSON; not looked at if deleted */
    struct str source; /* the bytes as written, UTF-8 */
    struct str file;
    unsigned line;
    int64_t created_ms; /* 0: that of the stored object, or now; a rollback gives the former one */
    bool deleted;
};

enum revision_result {
    REVISION_UNCHANGED,
    REVISION_CREATED,
    REVISION_CHANGED,
    REVISION_DELETED,
    REVISION_ABSENT, /* asked to delete what is not there */
};

const char *revision_result_name(enum revision_result r); /* "created" */

/* Limit (Documents): Documents that a revision and its audit row name.
 * If exceeded: `weft show` still lists all. */
#define REVISION_NAMES_MAX 200u

/* Everything live, by revision_key(): "Kind/ns/name" -> struct revision_object. */
struct revision_head {
    int64_t revision;
    struct map objects;
};

struct revision_entry {
    int64_t revision;
    int64_t at_ms;
    struct str who, source, message; /* actor, address, words of the operator */
    size_t created, changed, deleted;
    size_t objects; /* live after it */
    struct str action; /* as in the audit log */
    /* An array of {"kind", "namespace", "name", "result"}; NULL if a release before 0.3.0 wrote it. */
    const struct node *documents;
};

/* Loads the head, and follows it from then on. It writes nothing. */
struct revisions *revision_open(struct store *store, struct err *err);
void revision_close(struct revisions *r); /* NULL is fine */
/* Sweep what unfinished commits left. For the writer, while no commit is under way. After a failure
 * the next commit tries again. */
int revision_tidy(struct revisions *r, struct err *err);
/* Fails if the store has a newer head, which still cannot be read. */
int revision_catch_up(struct revisions *r, struct err *err);

/* Hears of each commit, whichever server made it, from within a watcher of the store. */
struct revision_listener {
    /* `c` has the names and the canonical JSON. The head may not be complete yet. */
    void (*on_object)(void *arg, int64_t revision, const struct revision_change *c,
                      enum revision_result result);
    /* The head is complete. With `has_skipped`, several revisions were told as the last of them. */
    void (*on_head)(void *arg, bool has_skipped);
    void *arg;
};
void revision_listen(struct revisions *r, const struct revision_listener *l); /* one, or NULL */

int64_t revision_current(const struct revisions *r);
const struct revision_head *revision_head(const struct revisions *r);
struct str revision_key(struct arena *a, struct str kind, struct str ns, struct str name);
const struct revision_object *revision_get(const struct revisions *r, struct str kind,
                                           struct str ns, struct str name); /* NULL if absent */
/* Sorted by kind, namespace, name. An empty kind or namespace means all. Returns the count. */
size_t revision_list(const struct revisions *r, struct str kind, struct str ns, struct arena *a,
                     const struct revision_object ***out);

/* What a commit would do, without doing it. `results` has room for `count`. True if any would
 * change. */
bool revision_preview(const struct revisions *r, const struct revision_change *changes,
                      size_t count, enum revision_result *results);

/* expect_revision -1: any. `audit` says when, who, from where and why (now_ms, actor, source,
 * message,
 * ...) and is written with the commit; its revision fields are filled in here. *revision is the new
 * one, or the current one if nothing changed: then there is no commit and no audit row. `results`
 * may be NULL. */
int revision_commit(struct revisions *r, const struct revision_change *changes, size_t count,
                    int64_t expect_revision, const struct ledger_audit *audit, int64_t *revision,
                    enum revision_result *results, struct err *err);

/* The same in steps of bounded work. One commit is under way at a time, and its arguments live
 * until revision_end. Only the last step makes it happen. */
struct revision_terms {
    int64_t expect_revision;
    const struct ledger_audit *audit;
    int64_t undo_ms; /* see revision_undo_ms */
    bool keeps_wait; /* without undo_ms: an earlier revision that awaits confirmation still does */
    bool is_unbounded; /* the objects were within the limits when they were first committed */
    /* If set, the last transaction is deferred (store.h). While revision_is_queued, no step may be
     * made. This is called when that ends, and the next step has the outcome. */
    void (*resume)(void *arg);
    void *arg;
};
struct commit *revision_begin(struct revisions *r, const struct revision_change *changes,
                              size_t count, const struct revision_terms *terms, struct err *err);
int revision_step(struct commit *k, bool *is_done, struct err *err);
bool revision_is_queued(const struct commit *k); /* NULL is fine */
/* Abandon it if it is not done. One that is queued may still happen. NULL is fine. */
void revision_end(struct commit *k);

/* The revision that awaits confirmation, and when it is to be undone; both are 0 if none does. They
 * are stored with the commit, and the next commit replaces them unless it `keeps_wait`. */
int64_t revision_unconfirmed(const struct revisions *r);
int64_t revision_undo_ms(const struct revisions *r);
int revision_confirm(struct revisions *r, const struct ledger_audit *audit, struct err *err);

/* Newest first, those below `before` (0: from the newest). */
int revision_history(struct revisions *r, int64_t before, size_t limit, struct arena *a,
                     struct revision_entry **out, size_t *count, struct err *err);
int revision_find(struct revisions *r, int64_t revision, struct arena *a,
                  struct revision_entry *out, struct err *err);
/* What that revision did to one object; REVISION_UNCHANGED if nothing. `out` is the object that it
 * wrote, if it did. A deletion by the oldest kept revision is not found. */
int revision_effect(struct revisions *r, int64_t revision, struct str key, struct arena *a,
                    enum revision_result *result, struct revision_object *out, struct err *err);

/* The objects that differ between two revisions, found in steps of bounded work. */
struct revision_pair {
    struct revision_object before, after; /* one that is absent has its names, but no `object` */
};
struct revision_comparison {
    struct revision_pair *pairs; /* sorted by kind, namespace and name when it is done */
    size_t count;
    /* private */
    struct arena *arena;
    const struct node *from, *to;
    size_t cap;
    unsigned page;
};
int revision_compare_begin(struct revisions *r, int64_t from, int64_t to, struct arena *a,
                           struct revision_comparison *out, struct err *err);
int revision_compare_step(struct revisions *r, struct revision_comparison *c, bool *is_done,
                          struct err *err);

/* The source bytes of an object of any revision. */
int revision_source(struct revisions *r, const struct revision_object *o, struct arena *a,
                    struct str *out, struct err *err);

/* Forget the oldest revisions beyond the newest `keep`, some at a time, and what only they reach. */
int revision_trim(struct revisions *r, int64_t keep, struct err *err);
/* Have commits do that, now and then. 0, as in the beginning: never. */
void revision_keep(struct revisions *r, int64_t keep);

/* What a walk through everything found; for a store that nobody else has open. */
struct revision_health {
    int64_t first, head; /* revisions that are kept, 0, 0 if there are none */
    size_t objects;      /* live */
    size_t orphans;      /* commits that a crash cut short: no revision reaches them */
};

/* Reads every object of every kept revision, each once, and changes nothing. ERR_IO: the first one
 * that is missing or does not fit. */
int revision_check(struct store *store, struct revision_health *out, struct err *err);
