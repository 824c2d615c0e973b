/* Stamps, which identify a revision where its number does not.
 *
 * A server that has gone back uses the numbers of the lost revisions again. A stamp is
 *
 *     EPOCH/REVISION/TIME/AGREED/REVOKED/MOVED/DIGEST/SIGNATURE
 *
 * with the times in milliseconds of the commit, of the last agreement to older rules, of the last
 * revocation and of the last move (hold.h), and a digest of all documents. An agent stores the last
 * one that it received, and presents it in the hello. A stamp that ends after TIME is read too, but
 * proves nothing. */
#include <stdio.h>
#include <string.h>

#include "cmd/server/session/session_parts.h"
#include "mesh/base/text.h"
#include "mesh/base/xxh64.h"
#include "mesh/os/log.h"
#include "store/records/ledger.h"

#define SIGNATURE_BYTES 16u

struct stamp {
    struct str epoch, digest;
    int64_t revision, at_ms, agreed_ms, revoked_ms, moved_ms;
    bool is_signed;
};

/* ---- writing ---- */

/* The digest is seeded with a secret, because documents have secrets. */
static void make_digest(const struct server_state *s, char out[DIGEST_TEXT])
{
    uint8_t secret[HASH_BYTES] = {0}, hash[HASH_BYTES];
    const struct map_entry *e;
    uint64_t seed = 0, sum = 0;
    struct err ignored;

    (void)ledger_secret(s->store, secret, &ignored); /* without it no stamp is signed */
    hash_hmac((struct str){(const char *)secret, sizeof(secret)}, STR("documents"), hash);
    for (size_t i = 0; i < sizeof(seed); i++)
        seed = seed << 8 | hash[i];
    for (size_t i = 0; (e = map_each(&revision_head(s->revisions)->objects, &i));) {
        const struct revision_object *o = e->value;

        sum += xxh64((struct str){(const char *)o->digest, sizeof(o->digest)}, seed);
    }
    (void)snprintf(out, DIGEST_TEXT, "%016llx", (unsigned long long)sum);
}

struct str session_head_digest(const struct server_state *s)
{
    struct stamps *all = &s->sessions->stamps;

    if (!all->digests[0].text[0] || all->digests[0].revision != revision_current(s->revisions)) {
        all->digests[1] = all->digests[0];
        all->digests[0].revision = revision_current(s->revisions);
        make_digest(s, all->digests[0].text);
    }
    return str_from(all->digests[0].text);
}

/* It is empty for a revision that was the head only briefly. */
static struct str digest_of(const struct server_state *s, int64_t revision)
{
    const struct stamps *all = &s->sessions->stamps;
    const struct str head = session_head_digest(s);

    if (all->digests[0].revision == revision)
        return head;
    return str_from(all->digests[1].revision == revision ? all->digests[1].text : "");
}

static int sign(const struct server_state *s, struct str text, uint8_t out[HASH_BYTES],
                struct err *err)
{
    uint8_t secret[HASH_BYTES], key[HASH_BYTES];

    if (ledger_secret(s->store, secret, err))
        return -1;
    hash_hmac((struct str){(const char *)secret, sizeof(secret)}, STR("stamp"), key);
    hash_hmac((struct str){(const char *)key, sizeof(key)}, text, out);
    return 0;
}

/* ERR_MISSING: the revision is not kept. */
static int find_commit_time(const struct server_state *s, int64_t revision, int64_t *out_ms,
                            struct err *err)
{
    struct revision_entry entry = {0};
    struct arena a;
    int rc;

    arena_init(&a);
    rc = revision ? revision_find(s->revisions, revision, &a, &entry, err) : 0;
    arena_done(&a);
    *out_ms = entry.at_ms;
    return rc;
}

static int make_stamp(const struct server_state *s, uint64_t revision, struct err *err)
{
    const int64_t agreed_ms = s->sessions->hold.agreement.at_ms;
    const int64_t revoked_ms = s->sessions->hold.revoked_ms;
    const int64_t moved_ms = s->sessions->hold.moved_ms;
    struct stamps *all = &s->sessions->stamps;
    uint8_t signature[HASH_BYTES];
    struct err ignored; /* a new mesh has no secret yet, and nothing to lose */
    int64_t at_ms;
    struct buf text;

    if (all->text[0] && all->revision == revision && all->agreed_ms == agreed_ms &&
        all->revoked_ms == revoked_ms && all->moved_ms == moved_ms)
        return 0;
    if (find_commit_time(s, (int64_t)revision, &at_ms, err))
        return -1;
    buf_init(&text, sizeof(all->text));
    buf_printf(&text, "%s/%llu/%lld/%lld/%lld/%lld/%.*s/", store_epoch(s->store),
               (unsigned long long)revision, (long long)at_ms, (long long)agreed_ms,
               (long long)revoked_ms, (long long)moved_ms,
               STR_ARG(digest_of(s, (int64_t)revision)));
    if (sign(s, buf_str(&text), signature, &ignored) == 0)
        hex_encode(&text, signature, SIGNATURE_BYTES);
    str_fit(all->text, sizeof(all->text), buf_str(&text));
    buf_done(&text);
    all->revision = revision;
    all->agreed_ms = agreed_ms;
    all->revoked_ms = revoked_ms;
    all->moved_ms = moved_ms;
    return 0;
}

void session_write_stamp(const struct session *x, uint64_t revision, struct json_writer *w)
{
    struct err err;

    if (make_stamp(x->server, revision, &err) == 0)
        json_cstr(w, "stamp", x->server->sessions->stamps.text);
    else if (err.code != ERR_MISSING)
        log_error("a revision is sent without its stamp host=%s: %s", x->host_name, err.text);
}

struct str hold_stamp(const struct server_state *s)
{
    struct err ignored; /* the Envoy gets one with the next revision */

    if (hold_is_on(s) || make_stamp(s, publish_revision(s->publish), &ignored))
        return STR_NONE;
    return str_from(s->sessions->stamps.text);
}

/* ---- places in a shared store ---- */

static int64_t published_seq(const struct server_state *s)
{
    if (publish_is_settled(s->publish))
        s->sessions->published_seq = store_seq(s->store);
    return s->sessions->published_seq;
}

void session_write_store_seq(const struct session *x, struct json_writer *w)
{
    if (store_is_shared(x->server->store))
        json_int(w, "storeSeq", published_seq(x->server));
}

/* A server that is current has passed a barrier since the hello. An agent without an epoch has
 * nothing to lose. */
bool session_may_be_behind(const struct session *x)
{
    const struct server_state *s = x->server;

    if (!store_is_shared(s->store) || !x->hello.epoch[0])
        return false;
    if (strcmp(x->hello.epoch, store_epoch(s->store)) != 0 || x->hello.store_seq == 0)
        return store_is_stale(s->store);
    return !x->report.predates_move && x->hello.store_seq > published_seq(s);
}

/* ---- reading ---- */

static bool take_number(struct str *rest, int64_t *out)
{
    struct str text;

    return str_next(rest, '/', &text) && str_int(text, 0, INT64_MAX / 2, out);
}

static bool read_stamp(const struct server_state *s, struct str text, struct stamp *out)
{
    uint8_t theirs[SIGNATURE_BYTES], ours[HASH_BYTES];
    struct str rest = text;
    struct err ignored;

    *out = (struct stamp){0};
    if (!str_cut(&rest, '/', &out->epoch) || !take_number(&rest, &out->revision) ||
        !take_number(&rest, &out->at_ms))
        return false;
    out->is_signed = take_number(&rest, &out->agreed_ms) && take_number(&rest, &out->revoked_ms) &&
                     take_number(&rest, &out->moved_ms) && str_cut(&rest, '/', &out->digest) &&
                     hex_decode(rest, theirs, sizeof(theirs)) &&
                     sign(s, str_sub(text, 0, text.n - rest.n), ours, &ignored) == 0 &&
                     hash_bytes_eq(theirs, ours, sizeof(theirs));
    return true;
}

/* A revision that is no longer kept must be older than the oldest one that is. */
static int is_before_history(const struct server_state *s, const struct stamp *stamp, bool *out,
                             struct err *err)
{
    int64_t missing = stamp->revision, kept = revision_current(s->revisions), at_ms;

    while (kept - missing > 1) {
        const int64_t middle = missing + (kept - missing) / 2;

        if (find_commit_time(s, middle, &at_ms, err) == 0)
            kept = middle;
        else if (err->code == ERR_MISSING)
            missing = middle;
        else
            return -1;
    }
    if (find_commit_time(s, kept, &at_ms, err))
        return -1;
    *out = stamp->at_ms <= at_ms;
    return 0;
}

static int is_in_history(const struct server_state *s, const struct stamp *stamp, bool *out,
                         struct err *err)
{
    int64_t at_ms;

    *out = false;
    if (stamp->revision > revision_current(s->revisions) ||
        stamp->agreed_ms > s->sessions->hold.agreement.at_ms)
        return 0;
    if (find_commit_time(s, stamp->revision, &at_ms, err))
        return err->code == ERR_MISSING ? is_before_history(s, stamp, out, err) : -1;
    *out = at_ms == stamp->at_ms;
    return 0;
}

/* A file from before a restore or the move to etcd may have every revision so far, but another
 * database may get the next ones. Its own transactions use the same numbers as those of etcd. */
static bool has_moved_on(const struct session *x, const struct node *hello)
{
    const struct store *store = x->server->store;
    struct str left = node_text(hello, "left"), epoch;

    if (strcmp(x->hello.epoch, store_epoch(store)) == 0)
        return !store_is_shared(store) && !x->report.predates_move &&
               x->hello.store_seq > store_alone_seq(store);
    while (str_cut(&left, ',', &epoch)) {
        if (str_eq(epoch, str_from(store_epoch(store))))
            return true;
    }
    return false;
}

/* The hold follows the store with a delay, so the store decides. */
static int check_revocation(const struct server_state *s, const struct stamp *stamp,
                            struct hold_row *row, struct err *err)
{
    struct hold_revocations stored;

    if (!stamp->is_signed ||
        hold_revocations_have(&s->sessions->hold.revocations, stamp->revoked_ms))
        return 0;
    if (hold_revocations_read(s->store, &stored, err))
        return -1;
    if (!hold_revocations_have(&stored, stamp->revoked_ms)) {
        row->reason = HOLD_REVOKED;
        row->revoked_ms = stamp->revoked_ms;
    }
    return 0;
}

/* By how much the stamp's last move is later than the store's. The store decides here too. */
static int compare_moves(const struct server_state *s, const struct stamp *stamp, int64_t *out_ms,
                         struct err *err)
{
    int64_t own_ms = s->sessions->hold.moved_ms;

    *out_ms = 0;
    if (!stamp->is_signed || !str_eq(stamp->epoch, str_from(store_epoch(s->store))))
        return 0;
    if (stamp->moved_ms != own_ms && hold_move_read(s->store, &own_ms, err))
        return -1;
    *out_ms = stamp->moved_ms - own_ms;
    return 0;
}

/* Another database may go on, so equal documents must not end the hold for its stamp. */
static int check_stamp(const struct server_state *s, const struct stamp *stamp,
                       struct hold_row *row, struct err *err)
{
    int64_t later_ms;
    bool is_known;

    if (is_in_history(s, stamp, &is_known, err) || compare_moves(s, stamp, &later_ms, err) ||
        check_revocation(s, stamp, row, err))
        return -1;
    row->revision = stamp->revision;
    row->at_ms = MAX(MAX(stamp->at_ms, stamp->agreed_ms), stamp->moved_ms);
    row->has_moved = later_ms > 0 || (later_ms < 0 && !is_known);
    if (!is_known || row->has_moved)
        row->reason = stamp->is_signed ? HOLD_PROVEN : HOLD_CLAIMED;
    if (row->reason == HOLD_PROVEN && !row->has_moved)
        row->digest = stamp->digest;
    return 0;
}

int session_check_stamp(const struct server_state *s, struct str text, struct hold_row *out,
                        struct err *err)
{
    struct stamp stamp;

    *out = (struct hold_row){.revision = -1, .is_witness = true};
    return read_stamp(s, text, &stamp) && stamp.is_signed ? check_stamp(s, &stamp, out, err) : 0;
}

struct stamp_verdict hold_judge_stamp(const struct server_state *s, struct str text)
{
    struct hold_row row = {.revision = -1, .is_witness = true};
    struct stamp_verdict v = {0};
    struct err ignored; /* the writer judges it then */
    struct stamp stamp;

    if (!read_stamp(s, text, &stamp) || !stamp.is_signed)
        return v;
    v.order = MAX(MAX(stamp.at_ms, stamp.agreed_ms), MAX(stamp.revoked_ms, stamp.moved_ms)) + 1;
    v.holds = check_stamp(s, &stamp, &row, &ignored) || hold_counts(&s->sessions->hold, &row);
    v.is_lost = v.holds || row.reason != HOLD_NONE;
    v.is_witness = hold_is_witness(&s->sessions->hold, &row);
    return v;
}

int session_check_history(struct session *x, const struct node *hello, struct err *err)
{
    const struct server_state *s = x->server;
    struct hold_row *row = &x->report.row;
    struct stamp stamp;
    struct err expired;
    int64_t later_ms = 0;

    *row = (struct hold_row){.host = str_from(x->host_id), .revision = -1};
    row->is_witness = !node_is_true(hello, "started") && !hold_check_expiry(s, row->host, &expired);
    if (store_is_stale(s->store)) /* what it lacks says nothing of the mesh */
        return 0;
    if (read_stamp(s, node_text(hello, "stamp"), &stamp) ||
        (read_stamp(s, node_text(hello, "foreignStamp"), &stamp) && stamp.is_signed)) {
        if (check_stamp(s, &stamp, row, err) || compare_moves(s, &stamp, &later_ms, err))
            return -1;
    } else if (strcmp(x->hello.epoch, store_epoch(s->store)) == 0 &&
               node_uint(hello, "revision") > (uint64_t)revision_current(s->revisions)) {
        row->reason = HOLD_CLAIMED;
    }
    if (row->reason == HOLD_PROVEN) {
        str_fit(x->report.digest, sizeof(x->report.digest), row->digest);
        row->digest = str_from(x->report.digest);
    }
    x->report.predates_move = later_ms < 0;
    if (!has_moved_on(x, hello))
        return 0;
    row->has_moved = true;
    if (!hold_counts(&s->sessions->hold, row))
        row->reason = HOLD_MOVED;
    return 0;
}
