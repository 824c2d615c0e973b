#include "mesh/compile/inputs.h"

#include "mesh/schema/model.h"
#include "mesh/snapshot/snapshot.h"

void inputs_init(struct inputs *in)
{
    *in = (struct inputs){0};
    map_init(&in->parts);
    buf_init(&in->text, SIZE_MAX / 2);
}

void inputs_done(struct inputs *in)
{
    map_done(&in->parts);
    buf_done(&in->text);
}

static struct str bytes_of(const uint64_t *number)
{
    return (struct str){(const char *)number, sizeof(*number)};
}

/* ---- the previous snapshot ---- */

static void index_part(struct inputs *in, struct part *p)
{
    if (p->inputs)
        map_put(&in->parts, bytes_of(&p->inputs), p);
}

void inputs_index(struct inputs *in, const struct snapshot *previous)
{
    struct map tables; /* many listeners share a table */

    map_init(&tables);
    for (size_t i = 0; i < previous->listener_count; i++) {
        struct route_table *t = previous->listeners[i]->http;

        if (previous->listeners[i]->common)
            index_part(in, &previous->listeners[i]->common->part);
        if (!t || map_put(&tables, t->name, t))
            continue;
        for (size_t k = 0; k < t->vhost_count; k++)
            index_part(in, &t->vhosts[k]->part);
    }
    map_done(&tables);
    for (size_t i = 0; i < previous->cluster_count; i++)
        index_part(in, &previous->clusters[i]->part);
}

void *inputs_find(const struct inputs *in, uint64_t digest)
{
    struct part *p = map_get(&in->parts, bytes_of(&digest));

    return p ? part_ref(p) : NULL;
}

/* ---- the current part ---- */

void inputs_begin(struct inputs *in, const char *kind, struct str name)
{
    buf_clear(&in->text);
    in->is_unknown = false;
    inputs_digest(in, in->common);
    inputs_text(in, str_from(kind));
    inputs_text(in, name);
}

void inputs_number(struct inputs *in, uint64_t number)
{
    buf_add(&in->text, bytes_of(&number));
}

void inputs_text(struct inputs *in, struct str text)
{
    inputs_number(in, text.n);
    buf_add(&in->text, text);
}

void inputs_labels(struct inputs *in, const struct labels *labels)
{
    inputs_number(in, labels->count);
    for (size_t i = 0; i < labels->count; i++) {
        inputs_text(in, labels->items[i].key);
        inputs_text(in, labels->items[i].value);
    }
}

void inputs_digest(struct inputs *in, uint64_t digest)
{
    in->is_unknown |= digest == 0;
    inputs_number(in, digest);
}

void inputs_unknown(struct inputs *in)
{
    in->is_unknown = true;
}

uint64_t inputs_end(const struct inputs *in)
{
    /* The key of this hash is secret, so nobody can choose two inputs with one digest. */
    return in->is_unknown ? 0 : str_hash(buf_str(&in->text));
}
