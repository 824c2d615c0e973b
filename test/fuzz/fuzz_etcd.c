/* A reply of etcd, as each kind of reply: its keys lie within it, and no value opens without the
 * key. */
#include <stdlib.h>

#include "store/etcd/layout.h"
#include "store/etcd/wire_members.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check(struct str input, const struct etcd_reply *reply, struct arena *a)
{
    const struct layout l = {STR("/weft"), {.seal = {{7}, AEAD_KEY_MAX}}};
    struct layout_summary summary;
    struct store_event row;

    for (size_t i = 0; i < reply->count; i++) {
        const struct etcd_kv *kv = &reply->kvs[i];

        if (kv->key.p < input.p || kv->key.p + kv->key.n > input.p + input.n)
            abort();
        if (layout_open_row(&l, kv, a, &row) && !row.deleted)
            abort();
    }
    layout_read_summary(&l, reply, a, &summary);
    if (summary.has_last || summary.live_count || summary.term_count || summary.writer.lease)
        abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str input = {(const char *)data, size};
    struct layout_last last;
    struct etcd_member_status status;
    struct etcd_members members;
    struct etcd_key key;
    struct err err;
    struct etcd_reply reply;
    struct arena a;

    arena_init(&a);
    if (etcd_read_range(input, &a, &reply))
        check(input, &reply, &a);
    if (etcd_read_txn(input, &a, &reply))
        check(input, &reply, &a);
    if (etcd_read_watch(input, &a, &reply))
        check(input, &reply, &a);
    if (etcd_read_grant(input, &reply) && reply.lease <= 0)
        abort();
    (void)etcd_read_cluster(input);
    if (etcd_key_parse(input, &key, &err) == 0 && key.count > ETCD_KEYS_MAX)
        abort();
    if (etcd_read_members(input, &a, &members) && members.count > ETCD_MEMBERS_MAX)
        abort();
    if (etcd_read_added(input, &a, &members) && members.count > ETCD_MEMBERS_MAX)
        abort();
    if (etcd_read_status(input, &status) && (status.bytes < 0 || status.used_bytes < 0))
        abort();
    if (layout_read_last(input, &last) &&
        (last.seq < 0 || !memchr(last.epoch, 0, sizeof(last.epoch))))
        abort();
    arena_done(&a);
    return 0;
}
