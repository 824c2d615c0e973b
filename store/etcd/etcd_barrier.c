/* Reads for barriers.
 *
 * A barrier needs a read of etcd that begins after it. The engine reads one summary at a time, so
 * that would take up to two round trips. If a read is slow, further ones therefore overlap with it.
 * They only tell barriers the seq to wait for. Any doubt is left to the engine's own read.
 */
#include "store/etcd/etcd_parts.h"

int64_t etcd_barrier_ticket(struct etcd_store *e)
{
    e->barriers.started_ms = etcd_now_ms();
    return ++e->barriers.tickets;
}

void etcd_barrier_aim(struct etcd_store *e, int64_t ticket, int64_t seq)
{
    for (struct list_node *n = e->waits.next; n != &e->waits; n = n->next) {
        struct store_wait *w = CONTAINER(n, struct store_wait, link);

        if (w->round && w->round <= ticket) {
            w->round = 0;
            w->seq = seq;
        }
    }
}

static void take_answer(struct etcd_store *e, const struct barrier_read *r,
                        const struct etcd_answer *answer)
{
    struct layout_summary s;
    struct etcd_reply reply;
    struct arena a;

    arena_init(&a);
    if (answer->status == ETCD_OK && etcd_read_range(answer->text, &a, &reply)) {
        layout_read_summary(&e->layout, &reply, &a, &s);
        if (etcd_is_sound(e) && s.has_last && s.last.term == e->copy.term &&
            s.last.seq >= r->copy_seq && s.sealed_set_back.n == 0 && !etcd_is_behind_newest(e, &s))
            etcd_barrier_aim(e, r->ticket, s.last.seq);
    }
    arena_done(&a);
}

bool etcd_barrier_is_due(const struct etcd_store *e)
{
    bool has_room = false;

    for (size_t i = 0; i < COUNT(e->barriers.reads); i++)
        has_room |= !e->barriers.reads[i].call;
    return has_room && e->read && e->barriers.wanted > e->barriers.tickets;
}

void etcd_barrier_step(struct etcd_store *e)
{
    struct barriers *b = &e->barriers;

    for (size_t i = 0; i < COUNT(b->reads); i++) {
        struct barrier_read *r = &b->reads[i];
        const struct etcd_answer *answer = r->call ? etcd_call_answer(r->call) : NULL;

        if (answer) {
            take_answer(e, r, answer);
            etcd_call_end(&r->call);
        }
        if (r->call || !etcd_barrier_is_due(e) || etcd_now_ms() - b->started_ms < ETCD_BARRIER_MS)
            continue;
        r->ticket = etcd_barrier_ticket(e);
        r->copy_seq = e->copy.seq;
        r->call = etcd_read_summary(e->client, &e->layout);
    }
}

void etcd_barrier_stop(struct etcd_store *e)
{
    for (size_t i = 0; i < COUNT(e->barriers.reads); i++)
        etcd_call_end(&e->barriers.reads[i].call);
}
