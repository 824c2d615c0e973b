/* What a mesh keeps below its prefix in etcd, and how it is sealed.
 *
 *     PREFIX/@data/KEY  a row of the store, with its seq and version
 *     PREFIX/@last      the last transaction; each one replaces it. Without it there is no mesh
 *     PREFIX/@live/ID   a running server, under its lease
 *     PREFIX/@moving    the claim of a move that is under way; the only value that is not sealed
 *     PREFIX/@resealed  marks a transaction that only seals rows with a new key
 *     PREFIX/@set-back  names a server whose copy has what etcd has lost; nobody writes any more
 *     PREFIX/@terms     where the terms of the recent writers begin
 *     PREFIX/@writer    the writer, under its lease
 *
 * All but the rows sort behind them, so one range reads the state of the whole mesh: its summary.
 * Values are sealed with AES-GCM, with their name below the prefix as associated data. @last has a
 * sum over the names and seqs of all rows, which shows a row that was deleted or set back. The key
 * of the sum is the one that seals @last.
 *
 * Ownership: results live in the arena given.
 * Threads:   any; the functions are pure but for their random nonces.
 */
#pragma once

#include "mesh/base/text.h"
#include "store/etcd/etcd_key.h"
#include "store/etcd/wire.h"
#include "store/store.h"

#define LAYOUT_ALL      "@" /* no prefix has this character, so meshes may lie inside each other */
#define LAYOUT_DATA     "@data"
#define LAYOUT_LAST     "@last"
#define LAYOUT_LIVE     "@live/"
#define LAYOUT_MOVING   "@moving"
#define LAYOUT_RESEALED "@resealed"
#define LAYOUT_SET_BACK "@set-back"
#define LAYOUT_TERMS    "@terms"
#define LAYOUT_WRITER   "@writer"

#define LAYOUT_TERMS_MAX 64u
#define LAYOUT_ID_MAX    17u /* of a server: 16 hex digits and a NUL */

struct layout {
    struct str prefix;
    struct etcd_key key;
};

/* ---- names ---- */

struct str layout_key(const struct layout *l, const char *name, struct str rest, struct arena *a);
/* All keys that begin with the prefix, `name` and `rest`. */
struct etcd_span layout_span(const struct layout *l, const char *name, struct str rest,
                             struct arena *a);
struct etcd_span layout_summary_span(const struct layout *l, struct arena *a);
/* Does the key begin with the prefix and `name`? *rest is what follows. */
bool layout_is_below(const struct layout *l, struct str key, const char *name, struct str *rest);
bool layout_is(const struct layout *l, struct str key, const char *name);

/* ---- seals ---- */

/* The key that opens this value, or NULL. */
const struct aead_key *layout_key_of(const struct layout *l, const struct etcd_kv *kv);
void layout_put_resealed(const struct layout *l, struct buf *txn);

/* ---- rows ---- */

void layout_put_row(const struct layout *l, const struct store_event *row, struct buf *txn);
bool layout_open_row(const struct layout *l, const struct etcd_kv *kv, struct arena *a,
                     struct store_event *out) MUST_USE;
uint64_t layout_row_sum(const struct layout *l, struct str key, int64_t mod_seq);

/* ---- the last transaction ---- */

struct layout_last {
    char epoch[TEXT_ULID_MAX]; /* "": none; a new copy is there */
    int64_t seq;
    uint64_t id, previous_id;      /* random */
    uint64_t term;                 /* random; the same for all transactions of one election */
    uint64_t changed;              /* number of keys */
    uint64_t sum;                  /* of layout_row_sum over all rows */
    char successor[LAYOUT_ID_MAX]; /* not "": the mesh has left etcd, and goes on at this server */
};

void layout_write_last(const struct layout_last *last, struct buf *out);
bool layout_read_last(struct str plain, struct layout_last *out) MUST_USE;
/* Returns the sealed value, by which the next transaction guards itself. */
struct str layout_put_last(const struct layout *l, const struct layout_last *last, struct arena *a,
                           struct buf *txn);
bool layout_open_last(const struct layout *l, const struct etcd_kv *kv,
                      struct layout_last *out) MUST_USE;

/* ---- servers ---- */

struct layout_term {
    uint64_t id;
    int64_t first_seq;
};

struct layout_server {
    struct store_server server;
    int64_t lease;
    bool is_resting; /* it does not stand for election */
};

/* Puts the last LAYOUT_TERMS_MAX of `old` and `next`. */
void layout_put_terms(const struct layout *l, const struct layout_term *old, size_t count,
                      struct layout_term next, struct buf *txn);
void layout_put_live(const struct layout *l, const struct layout_server *s, struct buf *txn);
struct str layout_put_writer(const struct layout *l, const struct layout_server *s, struct arena *a,
                             struct buf *txn);
void layout_put_set_back(const struct layout *l, const char *newest_name, struct buf *txn);

/* ---- the summary ---- */

struct layout_summary {
    int64_t revision;
    struct str sealed_last, sealed_writer, moving; /* empty if absent */
    bool has_last;                                 /* it is there, and our key opens it */
    struct str sealed_set_back;
    const char *newest_name; /* the name in @set-back; NULL if that is absent, or not ours */
    struct layout_last last;
    struct aead_key last_key;                   /* that has sealed it */
    struct layout_term terms[LAYOUT_TERMS_MAX]; /* oldest first */
    size_t term_count;
    struct layout_server writer; /* lease 0: none */
    struct layout_server *live;
    size_t live_count;
};

void layout_read_summary(const struct layout *l, const struct etcd_reply *reply, struct arena *a,
                         struct layout_summary *out);

enum layout_descent {
    LAYOUT_DESCENDS,  /* that transaction is part of etcd's history */
    LAYOUT_DIVERGES,  /* it is not */
    LAYOUT_FORGOTTEN, /* it is older than the terms that are known */
};

enum layout_descent layout_descent(const struct layout_summary *s, const struct layout_last *from);
