#include "cmd/modules/envoy/translate/encoded.h"

#include "mesh/base/mem.h"
#include "pki/key.h"

struct encoded {
    struct buf text;
    size_t refs;
};

struct buf *envoy_encoded_new(size_t bytes_max)
{
    struct encoded *e = MEM_NEW(struct encoded);

    buf_init(&e->text, bytes_max);
    e->refs = 1;
    return &e->text;
}

struct buf *envoy_encoded_ref(struct buf *text)
{
    CONTAINER(text, struct encoded, text)->refs++;
    return text;
}

void envoy_encoded_unref(struct buf *text)
{
    struct encoded *e = text ? CONTAINER(text, struct encoded, text) : NULL;

    if (!e || --e->refs > 0)
        return;
    key_wipe(text->p, text->cap);
    buf_done(text);
    mem_free(e);
}

bool envoy_encoded_same(const struct buf *a, const struct buf *b)
{
    return a == b || str_eq(buf_str(a), buf_str(b));
}

void envoy_resources_share(struct map *to, const struct map *from)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(from, &i));) {
        if (!map_get(to, e->key))
            map_put(to, e->key, envoy_encoded_ref(e->value));
    }
}

void envoy_resources_done(struct map *resources)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(resources, &i));)
        envoy_encoded_unref(e->value);
    map_done(resources);
}
