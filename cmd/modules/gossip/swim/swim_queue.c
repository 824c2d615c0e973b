#include "cmd/modules/gossip/swim/swim_queue.h"

#include "mesh/base/mem.h"

#define SMALLEST 28u /* bytes: no message is shorter */

struct queued {
    struct list_node in_sends;
    unsigned sends;
    struct str node, message; /* owned */
};

void swim_queue_init(struct swim_queue *q)
{
    for (size_t i = 0; i < SWIM_SENDS_MAX; i++)
        list_init(&q->by_sends[i]);
    map_init(&q->by_node);
}

static void drop(struct swim_queue *q, struct queued *m)
{
    (void)map_del(&q->by_node, m->node);
    list_remove(&m->in_sends);
    str_free(m->node);
    str_free(m->message);
    mem_free(m);
}

void swim_queue_done(struct swim_queue *q)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&q->by_node, &i));)
        drop(q, e->value);
    map_done(&q->by_node);
}

/* Put the message in front of those with the same number of transmissions. */
static void requeue(struct swim_queue *q, struct queued *m, unsigned sends)
{
    list_remove(&m->in_sends);
    m->sends = sends;
    list_push(q->by_sends[sends].next, &m->in_sends);
}

void swim_queue_add(struct swim_queue *q, struct str node, struct str message)
{
    struct queued *m = map_get(&q->by_node, node);

    if (m)
        drop(q, m);
    m = MEM_NEW(struct queued);
    list_init(&m->in_sends);
    m->node = str_copy(node);
    m->message = str_copy(message);
    (void)map_put(&q->by_node, node, m);
    requeue(q, m, 0);
}

void swim_queue_fill(struct swim_queue *q, unsigned sends, struct swim_packet *p)
{
    struct list_node taken = {0};

    list_init(&taken);
    for (unsigned i = 0; i < SWIM_SENDS_MAX && swim_packet_room(p) >= SMALLEST; i++) {
        struct list_node *at = q->by_sends[i].next;

        while (at != &q->by_sends[i]) {
            struct queued *m = CONTAINER(at, struct queued, in_sends);

            at = at->next;
            if (!swim_packet_add(p, m->message))
                continue;
            list_remove(&m->in_sends);
            list_push(&taken, &m->in_sends);
        }
    }
    while (!list_is_empty(&taken)) {
        struct queued *m = CONTAINER(taken.prev, struct queued, in_sends);

        if (m->sends + 1 >= MIN(sends, SWIM_SENDS_MAX))
            drop(q, m);
        else
            requeue(q, m, m->sends + 1);
    }
}

bool swim_queue_has(const struct swim_queue *q, struct str node)
{
    return map_get(&q->by_node, node) != NULL;
}

bool swim_queue_is_empty(const struct swim_queue *q)
{
    return q->by_node.count == 0;
}
