/* Making known that etcd was set back.
 *
 * A server whose copy is no newer than the snapshot cannot tell, and would write on. So whoever
 * knows puts @set-back and deletes @writer: the guard of every commit and election then fails.
 * A server knows it from its own copy, or from the seq of another, which may not reach etcd.
 */
#include "store/etcd/etcd_parts.h"

void etcd_store_hear(struct etcd_store *e, struct str name, int64_t seq)
{
    struct newest_server *w = &e->newest;

    if (seq != w->seq)
        w->round = e->round;
    w->seq = seq;
    str_fit(w->name, sizeof(w->name), name);
}

/* Only a read that began after the newest server was heard must have its seq. The successor of a
 * closed mesh counts on by itself. */
bool etcd_is_behind_newest(const struct etcd_store *e, const struct layout_summary *s)
{
    return e->round > e->newest.round && s->last.seq < e->newest.seq && !s->last.successor[0];
}

void etcd_mark_set_back(struct etcd_store *e, const struct layout_summary *s,
                        const char *newest_name)
{
    const struct layout *l = &e->layout;
    struct buf txn;
    struct arena a;

    if (e->marking && etcd_call_answer(e->marking))
        etcd_call_end(&e->marking); /* the summary tells whether it took effect */
    if (e->marking || s->newest_name || e->options.only_follows)
        return;
    arena_init(&a);
    buf_init(&txn, ETCD_REQUEST_MAX);
    etcd_if_present(&txn, layout_key(l, LAYOUT_LAST, STR_NONE, &a));
    layout_put_set_back(l, newest_name, &txn);
    etcd_then_delete(&txn, (struct etcd_span){.key = layout_key(l, LAYOUT_WRITER, STR_NONE, &a)});
    e->marking = etcd_call_start(e->client, ETCD_TXN, buf_str(&txn));
    buf_done(&txn);
    arena_done(&a);
}
