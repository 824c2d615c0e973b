/* A change of documents: it is validated as a whole, and becomes one revision or none.
 *
 * Flow:      change_init; change_read for each text, or change_add_deletion; change_begin;
 *            change_step until it has an outcome; change_end. Every way of changing documents
 *            takes this path. One change is between begin and end at a time (change_queue.h).
 * Ownership: a change and its result live in the caller's arena. Texts must live as long.
 * Threads:   the server's loop; change_read on any thread.
 */
#pragma once

#include "cmd/server/session/elsewhere.h"
#include "cmd/server/state/state.h"
#include "mesh/document/decode.h"
#include "store/records/ledger.h"
#include "store/records/revision.h"

/* Limit (Documents): Time to confirm a change, during which most other changes are refused.
 * If exceeded: 400. */
#define CHANGE_CONFIRM_MAX_MS 3600000

struct access_others;
struct plain_callers;

/* What changes are applied to. */
struct change_target {
    struct server_state *server;
    const struct plain_callers *plain_callers;
    /* Called when change_is_waiting ends. NULL: the loop blocks until etcd has the revision. */
    void (*resume)(void *arg);
    void *arg;
};

struct change {
    struct arena *arena;
    struct sent_text *texts;
    struct skipped_document *skipped;
    struct object_list objects; /* those to be written, and then those to be deleted */
    size_t deletion_count;
    struct findings findings;
    struct read_budget budget;
    /* Options, to be set before documents are read. */
    bool deleting;   /* the documents that are read are to be deleted */
    bool is_partial; /* see partial.h */
    bool dry_run;
    bool keeps_former;       /* fill in change_result.former */
    int64_t expect;          /* the revision that the head must have; -1: any */
    int64_t expect_document; /* the same for the only document; 0: it must be absent */
    struct str message;      /* for the history */
    struct str skip_kinds;   /* documents to skip, see decode.h */
    struct str ns;           /* of the documents, see decode.h; pruning stays within it */
    struct str owner;        /* these three are described in owner.h */
    bool prunes, takes_over;
    int64_t restore;       /* a rollback: the revision whose documents come back; -1: none */
    bool reverts;          /* it takes back only the revision after that one */
    bool opens_access;     /* it goes on where it would stop (reopening.h) */
    bool is_forced;        /* it goes on although a first policy resets connections */
    int64_t confirm_ms;    /* undo the change unless it is confirmed within this time; 0: never */
    struct str namespaces; /* of an editor who is limited to them (confine.h); empty: no limit */
    bool is_of_editor;     /* with or without that limit */
    struct str restored_namespaces;   /* a rollback leaves all others as they are; empty: all */
    const struct kind *restored_kind; /* with the name: it restores only this document */
    struct str restored_name;
    bool is_undo;               /* the server's own revert at that time */
    struct elsewhere plaintext; /* the callers that the agents of other servers report */
    /* Called when the change is known to be valid, once in each step until it returns true. */
    bool (*examine)(struct change *x);
    /* private */
    const struct change_target *to;
    struct change_result *result;
    struct ledger_audit audit;
    size_t stage, next;
    struct revision_comparison comparison;
    struct revision_change *restored; /* the source and the age of each restored object */
    struct reopening *reopening;
    struct confine_share *ended_shares;
    struct commit *commit;
    bool is_committed;
    bool was_queued; /* etcd alone decides its outcome */
};

enum change_outcome {
    CHANGE_GOING,    /* another step is needed */
    CHANGE_DONE,     /* or, in a dry run, would be */
    CHANGE_INVALID,  /* the findings of the change say why */
    CHANGE_OUTDATED, /* somebody else's change is in the way: see `conflicts` */
    CHANGE_FAILED,   /* see `err`; ERR_CONFLICT if the head is not the expected revision */
};

struct change_result {
    int64_t revision;
    struct revision_change *changes; /* these three have an entry for each object */
    enum revision_result *results;
    struct str *former; /* the stored JSON before the change; empty if there was none */
    size_t count;
    /* For each object too: the namespaces that a Gateway's selectors admit; NULL if it has none. */
    struct node **admitted;
    /* JSON of plain_callers_refused; empty unless a PeerAuthentication is changed. */
    struct str refused;
    size_t resets;      /* open connections that a first policy ends, or would */
    bool is_not_copied; /* etcd has the revision, but this server's copy does not */
    bool opens_access;  /* a rollback undoes what took access away, or would */
    struct findings conflicts;
    struct str refusal; /* what the conflicts amount to, and the remedies; may be empty */
    struct err err;
};

void change_init(struct change *x, struct arena *a);
/* Add the documents of a text. What is wrong with them goes to the findings. */
void change_read(struct change *x, struct str text, struct str file, enum syntax syntax);
/* Add the deletion of the document of that kind and name, after all texts have been read. */
void change_add_deletion(struct change *x, const struct object_meta *m);
/* Might it write or delete an access policy? For a change that has all its documents. */
bool change_may_refuse_callers(const struct change *x);
/* Does a prune, a rollback or a deletion by labels leave this stored document alone? */
bool change_passes_over(const struct change *x, const struct object *stored);
bool change_deletes(const struct change *x, size_t i); /* is objects.items[i] a deletion? */

/* These two are for the stages, after change_begin. */
/* "revision 7 (uid 0 (root) pid 4711 at 2026-12-18T17:45:00Z: words)" */
struct str change_name_revision(const struct change *x, int64_t revision);
/* Collect the documents as they are after a rollback, as far as it has restored them. */
void change_find_others(const struct change *x, struct access_others *out);

/* `who` has the time, the actor and the source for the audit log. */
void change_begin(struct change *x, const struct change_target *to, const struct ledger_audit *who,
                  struct change_result *out);
/* Do a bounded part of the work. Nothing is changed unless the outcome is CHANGE_DONE. */
enum change_outcome change_step(struct change *x);
bool change_is_waiting(const struct change *x); /* for etcd; no step may be made meanwhile */
/* At any time after change_begin. A change that is waiting may still be committed. */
void change_end(struct change *x);
