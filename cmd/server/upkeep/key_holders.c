#include "cmd/server/upkeep/key_holders.h"

#include <stdlib.h>
#include <string.h>

#include "cmd/server/certs/rotation.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/upkeep/expiries.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "store/records/row.h"

#define ROW       "/root-key-holders"
#define ROW_BYTES (64u << 10)
#define ASK_MS    2000
#define IDLE_MS   60000 /* while there is nothing to ask */

struct key_holders {
    struct server_state *server;
    struct rotation *rotation;
    uint8_t root[HASH_BYTES]; /* that `ids` is about; zeros before the first answers */
    struct str ids;
    struct task task;
    struct timer timer;
    struct peer_call *call;
};

/* ---- reading ---- */

/* The ids in the row, with blanks; empty if the row is about another root. */
static struct str stored_ids(const struct server_state *s, struct arena *a)
{
    struct err absent;
    struct store_kv kv;
    struct node *row;

    if (store_get(s->store, STR(ROW), a, &kv, &absent) || !kv.mod_seq ||
        row_parse(kv.value, "the holders of the root's key", a, &row, &absent) ||
        !str_eq(node_text(row, "root"), arena_hex(a, ca_pin(s->ca), HASH_BYTES)))
        return STR_NONE;
    return node_text(row, "servers");
}

static bool has_asked(const struct server_state *s)
{
    return hash_eq(s->key_holders->root, ca_pin(s->ca));
}

static struct str known_ids(const struct server_state *s, struct arena *a)
{
    return has_asked(s) ? s->key_holders->ids : stored_ids(s, a);
}

static struct str join_sorted(struct str *words, size_t count, const char *between, struct arena *a)
{
    struct str all = STR("");

    qsort(words, count, sizeof(*words), str_compare);
    for (size_t i = 0; i < count; i++)
        all = arena_printf(a, "%.*s%s%.*s", STR_ARG(all), i ? between : "", STR_ARG(words[i]));
    return all;
}

static bool is_holder(const struct ca_view *v, struct str ids, const struct peer_server *x)
{
    return !v->shares_root_key && (x->is_self ? v->has_root_key : str_has_word(ids, x->id));
}

struct str key_holders_names(const struct server_state *s, struct arena *a)
{
    struct str ids = known_ids(s, a), names[PEERS_MAX];
    size_t count = 0;
    struct ca_view v;

    ca_view(s->ca, &v);
    for (size_t i = 0; i < peers_count(s->peers); i++) {
        if (is_holder(&v, ids, peers_at(s->peers, i)))
            names[count++] = peers_at(s->peers, i)->name;
    }
    return join_sorted(names, count, ", ", a);
}

int key_holders_check_removal(const struct server_state *s, const struct peer_server *leaving,
                              struct err *err)
{
    bool has_key, is_unknown, has_others = false;
    struct ca_view v;
    struct arena a;
    struct str ids;

    ca_view(s->ca, &v);
    arena_init(&a);
    ids = known_ids(s, &a);
    has_key = is_holder(&v, ids, leaving);
    is_unknown = ids.n == 0 && !has_asked(s) && !v.has_root_key;
    for (size_t i = 0; i < peers_count(s->peers); i++)
        has_others |= peers_at(s->peers, i) != leaving && is_holder(&v, ids, peers_at(s->peers, i));
    arena_done(&a);
    if (v.next && !hash_eq(v.next->root.pin, ca_pin(s->ca)) && !v.shares_next_root_key)
        return err_set(err, ERR_CONFLICT,
                       "the root is being replaced, and %.*s may have the only copy of the new "
                       "root's key: wait for the end (weft ca status)",
                       STR_ARG(leaving->name));
    if (!v.shares_root_key && !v.offline_ms && is_unknown)
        return err_set(err, ERR_CONFLICT,
                       "it is not known yet which servers have the root's key: try again in a few "
                       "seconds");
    if (!has_key || has_others || v.offline_ms)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "%.*s has the only copy of the root's key, ca/root.key in its state folder: "
                   "run weft ca online or weft ca offline FILE there, after upgrading it if needed",
                   STR_ARG(leaving->name));
}

void key_holders_note(const struct server_state *s, struct problems *p)
{
    struct ca_view v;
    struct arena a;
    struct str names, until;

    ca_view(s->ca, &v);
    if (v.shares_root_key)
        return;
    arena_init(&a);
    names = key_holders_names(s, &a);
    until = expiry_time(&a, v.current->not_after_ms);
    if (names.n && v.offline_ms)
        problems_note(p,
                      "the root's key was taken offline, but ca/root.key is on %.*s: remove it "
                      "there with weft ca offline FILE",
                      STR_ARG(names));
    else if (names.n)
        problems_note(p,
                      "the root's key is only on %.*s, and the servers do not renew the issuer, "
                      "which ends %.*s: run weft ca online there, or weft ca offline FILE",
                      STR_ARG(names), STR_ARG(until));
    else if (v.offline_ms)
        problems_note(p,
                      "the root's key is offline, so the servers do not renew the issuer: run "
                      "weft ca rotate --root-key FILE before %.*s",
                      STR_ARG(until));
    else if (!has_asked(s) && peers_count(s->peers) > 1)
        problems_note(p, "the root's key is not on this server, which is asking the others");
    else if (v.is_own_root)
        problems_note(
            p,
            "no running server has the root's key, so they do not renew the issuer, which ends "
            "%.*s: bring it in with weft ca online FILE, or if it is lost, run weft ca "
            "rotate --root --without-root-key",
            STR_ARG(until));
    else
        problems_note(p,
                      "the root's key is with an outside authority, so the servers do not renew "
                      "the issuer: have it sign the request of weft ca csr before %.*s",
                      STR_ARG(until));
    arena_done(&a);
}

/* ---- asking ---- */

/* A silent server keeps what was known of it. */
static struct str list_holders(const struct peer_answer *answers, size_t count, struct str before,
                               struct arena *a)
{
    struct str ids[PEERS_MAX];
    size_t n = 0;

    for (size_t i = 0; i < count && n < COUNT(ids); i++) {
        struct node *body;
        struct err silent;
        bool has_answered = !answers[i].err && json_read(answers[i].body, a, &body, &silent) == 0;

        if (has_answered ? node_is_true(body, "rootKey") : str_has_word(before, answers[i].server))
            ids[n++] = answers[i].server;
    }
    return join_sorted(ids, n, " ", a);
}

static void on_answers(void *arg, const struct peer_answer *answers, size_t count)
{
    struct key_holders *h = arg;
    struct server_state *s = h->server;
    struct str stored, ids;
    struct store_txn t;
    struct err err;

    h->call = NULL;
    timer_in(&h->timer, ASK_MS);
    store_txn_init(&t);
    stored = stored_ids(s, &t.arena);
    ids = list_holders(answers, count, known_ids(s, &t.arena), &t.arena);
    str_free(h->ids);
    h->ids = str_copy(ids);
    memcpy(h->root, ca_pin(s->ca), HASH_BYTES);
    if (store_is_writer(s->store) && !str_eq(ids, stored)) {
        struct row_writer row;
        struct json_writer *w = row_begin(&row, ROW_BYTES);

        json_hex(w, "root", ca_pin(s->ca), HASH_BYTES);
        json_str(w, "servers", ids);
        store_txn_put(&t, STR(ROW), row_end(&row, &t.arena));
        if (row_commit(s->store, &t, "", &err))
            log_warn("it is not recorded which servers have root.key, trying again: %s", err.text);
    }
    store_txn_done(&t);
}

static void ask(struct task *t, unsigned notes)
{
    struct key_holders *h = CONTAINER(t, struct key_holders, task);
    struct ca_view v;

    (void)notes; /* there is one timer */
    ca_view(h->server->ca, &v);
    if (!v.shares_root_key && peers_count(h->server->peers) > 1)
        h->call = rotation_ask(h->rotation, on_answers, h);
    else if (store_is_shared(h->server->store))
        timer_in(&h->timer, ASK_MS);
    else
        timer_in(&h->timer, IDLE_MS);
}

struct key_holders *key_holders_new(struct server_state *s, struct rotation *rotation)
{
    struct key_holders *h = MEM_NEW(struct key_holders);

    h->server = s;
    h->rotation = rotation;
    task_init(&h->task, s->loop, ask);
    timer_init(&h->timer, &h->task, 1);
    timer_in(&h->timer, ASK_MS);
    return h;
}

void key_holders_free(struct key_holders *h)
{
    if (!h)
        return;
    peers_cancel(h->call);
    timer_stop(&h->timer);
    str_free(h->ids);
    task_forget(&h->task);
    mem_free(h);
}
