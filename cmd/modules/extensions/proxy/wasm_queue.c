#include "cmd/modules/extensions/proxy/wasm_queue.h"

#include "cmd/modules/extensions/proxy/extension.h"
#include "proxy/worker/worker.h"

#define QUEUES_MAX 1000u /* of a module, which its process also enforces */

/* Return "KIND NAMESPACE/NAME" without the kind and the name. */
static struct str namespace_of(const struct wasm_link *l)
{
    struct str rest = l->extension->name, kind, ns;

    return str_cut(&rest, ' ', &kind) && str_cut(&rest, '/', &ns) ? ns : STR_NONE;
}

/* Iterate over the other running modules of the namespace. *at starts as 0. */
static struct wasm_link *next_peer(const struct wasm_link *l, size_t *at)
{
    for (const struct map_entry *e; (e = map_each(&worker_extensions(l->worker)->links, at));) {
        struct wasm_link *other = e->value;

        if (other != l && other->is_open && other->is_used &&
            str_eq(namespace_of(other), namespace_of(l)))
            return other;
    }
    return NULL;
}

static void tell(struct wasm_link *l, struct str name)
{
    const struct wasm_frame f = {.kind = WASM_QUEUE_KNOWN, .context = WASM_ROOT, .text = name};

    (void)wasm_link_send(l, &f); /* a failed link is handled by the reader */
}

void wasm_queues_introduce(struct wasm_link *l)
{
    const struct map_entry *e;
    struct wasm_link *peer;

    for (size_t at = 0; (peer = next_peer(l, &at));) {
        for (size_t i = 0; (e = map_each(&peer->queues, &i));)
            tell(l, e->key);
    }
}

void wasm_queue_register(struct wasm_link *owner, struct str name)
{
    struct wasm_link *peer;

    if (owner->queues.count == QUEUES_MAX || map_put(&owner->queues, name, owner))
        return;
    for (size_t at = 0; (peer = next_peer(owner, &at));)
        tell(peer, name);
}

void wasm_queue_send(struct wasm_link *from, struct str name, struct str item)
{
    const struct wasm_frame f = {
        .kind = WASM_QUEUE_ITEM, .context = WASM_ROOT, .text = name, .body = item};
    struct wasm_link *peer;
    size_t at = 0;

    do
        peer = next_peer(from, &at);
    while (peer && !map_get(&peer->queues, name));
    if (!peer || wasm_link_is_behind(peer) || !wasm_link_send(peer, &f))
        wasm_link_log(from, LOG_WARN,
                      STR("an item is dropped: the module that has registered the queue does not "
                          "run, or falls behind"));
}
