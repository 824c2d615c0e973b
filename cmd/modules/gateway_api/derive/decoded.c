/* Decode what is derived, unless the previous derivation has done so. */
#include "cmd/modules/gateway_api/derive/parts.h"

#include "mesh/base/mem.h"
#include "mesh/document/copy.h"
#include "mesh/document/decode.h"

struct str decoded_name(const struct str *parts, size_t count, struct arena *a)
{
    uint8_t digest[HASH_BYTES];
    unsigned long long number = 0;

    hash_sha256_list(parts, count, digest);
    for (size_t i = 0; i < DERIVED_DIGITS / 2; i++)
        number = number << 8 | digest[i];
    return arena_printf(a, DERIVED_PREFIX "%0*llx", (int)DERIVED_DIGITS, number);
}

void key_begin(struct deriving *x, const char *what)
{
    buf_clear(&x->key);
    buf_adds(&x->key, what);
}

void key_number(struct deriving *x, int64_t number)
{
    buf_add(&x->key, (struct str){(const char *)&number, sizeof(number)});
}

void key_text(struct deriving *x, struct str text)
{
    key_number(x, (int64_t)text.n);
    buf_add(&x->key, text);
}

struct decoded *decoded_find(struct deriving *x)
{
    const struct str key = buf_str(&x->key);
    struct decoded *c = x->previous ? map_get(&x->previous->state->decoded, key) : NULL;

    if (!c)
        return map_get(&x->d->state->decoded, key);
    if (!map_put(&x->d->state->decoded, key, c))
        c->refs++;
    return c;
}

struct decoded *decoded_add(struct deriving *x, struct node *root, int64_t created_ms,
                            struct arena *scratch)
{
    const struct node_document document = {.root = root};
    struct decoded *c = MEM_NEW(struct decoded);
    struct object_list list = {0};
    struct findings f;

    c->refs = 1;
    arena_init(&c->arena);
    map_put(&x->d->state->decoded, buf_str(&x->key), c);
    findings_init(&f, scratch);
    documents_decode(&document, &(struct documents_how){0}, scratch, &list, &f);
    if (list.count == 1) {
        c->object = object_copy(list.items[0], &c->arena);
        c->object->meta.created_ms = created_ms;
        return c;
    }
    c->problem = STR("it has too many errors");
    for (const struct finding *e = f.first; e; e = e->next) {
        if (e->severity == SEVERITY_ERROR) {
            c->problem = arena_str(&c->arena, e->detail);
            break;
        }
    }
    return c;
}

static void release(struct decoded *c)
{
    if (--c->refs > 0)
        return;
    arena_done(&c->arena);
    mem_free(c);
}

void decoded_unref(struct decoded *c)
{
    for (size_t i = 0; c->refs == 1 && i < c->route_count; i++)
        release(c->routes[i]);
    release(c);
}
