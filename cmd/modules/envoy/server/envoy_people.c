/* The hosts whose people call as the host, in place of its service. Their agent names that service
 * to other agents (mesh/snapshot/peer_labels.h), but cannot name it to an Envoy. */
#include "cmd/modules/envoy/server/envoy_parts.h"

#include <stdlib.h>

#include "cmd/server/publish/host_view.h"
#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "store/records/registry.h"

/* Return the count of the texts "SERVICE ACCOUNT", which are sorted. The array is on the heap. */
static size_t list_pairs(struct server_state *s, struct arena *a, struct str **out)
{
    const struct registry_host *h;
    struct str *pairs = NULL;
    size_t count = 0, cap = 0;

    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        const struct str account = arena_lower(a, arena_printf(a, "host-%.*s", STR_ARG(h->id)));
        const struct str service = host_view_calls_as(s, h, a);

        if (!str_ends(service, account))
            ARRAY_PUSH(pairs, count, cap,
                       arena_printf(a, "%.*s %.*s", STR_ARG(service), STR_ARG(account)));
    }
    if (pairs)
        qsort(pairs, count, sizeof(*pairs), str_compare);
    *out = pairs;
    return count;
}

struct str envoy_people_list(struct server_state *s)
{
    struct str *pairs, previous = STR_NONE, list;
    struct buf text;
    struct arena a;
    size_t count;

    arena_init(&a);
    buf_init(&text, SIZE_MAX / 2);
    count = list_pairs(s, &a, &pairs);
    for (size_t i = 0; i < count; i++) {
        struct str account = pairs[i], service = STR_NONE;

        if (str_cut(&account, ' ', &service) && !str_eq(service, previous))
            buf_printf(&text, "%s%.*s", i > 0 ? "\n" : "", STR_ARG(service));
        buf_printf(&text, " %.*s", STR_ARG(account));
        previous = service;
    }
    list = str_copy(buf_str(&text));
    mem_free(pairs);
    buf_done(&text);
    arena_done(&a);
    return list;
}
