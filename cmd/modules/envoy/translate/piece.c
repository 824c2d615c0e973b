#include "cmd/modules/envoy/translate/piece.h"

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"

/* ---- references ---- */

static void unref(struct envoy_piece *p)
{
    if (!p || --p->refs > 0)
        return;
    for (size_t i = 0; i < p->chain_count; i++)
        envoy_encoded_unref(p->chains[i]);
    mem_free(p->chains);
    for (enum record_section section = 0; section < RECORD_SECTIONS; section++)
        map_done(&p->recorded[section]);
    map_done(&p->clusters);
    envoy_config_done(&p->output);
    mem_free(p);
}

static void hold(struct map *pieces, struct str key, struct envoy_piece *p)
{
    p->refs++;
    unref(map_put(pieces, key, p));
}

void envoy_pieces_share(struct map *to, const struct map *from)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(from, &i));)
        hold(to, e->key, e->value);
}

void envoy_pieces_done(struct map *pieces)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(pieces, &i));)
        unref(e->value);
    map_done(pieces);
}

/* ---- what a piece reads ---- */

void envoy_add_part(struct translator *t, const void *part)
{
    inputs_number(&t->inputs, (uintptr_t)part);
}

static void *find_cluster(const struct translator *t, struct envoy_piece *p, struct str name)
{
    void *c = map_get(&t->rules->by_cluster, name);

    return c ? c : p;
}

const struct cluster *envoy_cluster(const struct translator *t, struct str name)
{
    map_put(&t->piece->clusters, name, find_cluster(t, t->piece, name));
    return snapshot_cluster(t->rules, name);
}

void envoy_reads_services(const struct translator *t)
{
    t->piece->services = t->services;
}

/* ---- keeping ---- */

/* A chain that is due gets a new mark in a later configuration. */
static bool is_current(const struct translator *t, struct envoy_piece *p)
{
    bool is = !p->output.has_due_drain && (!p->services || p->services == t->services);
    const struct map_entry *e;

    for (size_t i = 0; is && (e = map_each(&p->clusters, &i));)
        is = e->value == find_cluster(t, p, e->key);
    for (enum record_section section = 0; section < RECORD_SECTIONS; section++) {
        for (size_t i = 0; is && (e = map_each(&p->recorded[section], &i));)
            is = map_get(&t->drains.former[section], e->key) != NULL;
    }
    return is;
}

/* Its members of the record are taken from the former record, which must be the one that it made.
 */
static struct envoy_piece *keep(struct translator *t, struct str key)
{
    const struct envoy_config *previous = t->in->previous;
    struct envoy_piece *p = t->has_previous_record ? map_get(&previous->pieces, key) : NULL;
    const struct map_entry *e;

    if (!p || !is_current(t, p))
        return NULL;
    for (enum record_section section = 0; section < RECORD_SECTIONS; section++) {
        for (size_t i = 0; (e = map_each(&p->recorded[section], &i));)
            (void)envoy_record(t, section, e->key, map_get(&t->drains.former[section], e->key));
    }
    return p;
}

/* ---- making ---- */

void envoy_piece_add_chains(struct translator *t, struct str listener, struct msg chains)
{
    const struct node *list = node_path(chains.node, "filter_chains");
    struct envoy_piece *p = t->piece;

    if (!list)
        return;
    envoy_check_texts(t, listener, chains.node);
    p->chains = mem_array(list->count, sizeof(struct buf *));
    inputs_begin(&t->inputs, "chains", listener);
    for (const struct node *n = list->first; n; n = n->next) {
        struct buf *text = envoy_encode(t, n, MSG_FILTER_CHAIN);

        NEXT_SLOT(p->chains, p->chain_count, list->count) = text;
        inputs_text(&t->inputs, buf_str(text));
    }
    p->chains_digest = inputs_end(&t->inputs);
}

static struct envoy_piece *make_piece(struct translator *t, envoy_piece_fn *make, const void *arg)
{
    struct envoy_piece *p = MEM_NEW(struct envoy_piece), *outer = t->piece;
    struct map made[XDS_TYPES];

    memcpy(made, t->made, sizeof(made));
    memset(t->made, 0, sizeof(made));
    t->piece = p;
    t->out = &p->output;
    make(t, arg);
    envoy_encode_made(t);
    memcpy(t->made, made, sizeof(made));
    t->piece = outer;
    t->out = outer ? &outer->output : t->whole;
    t->out->takes_access |= p->output.takes_access;
    t->out->has_due_drain |= p->output.has_due_drain;
    return p;
}

/* The pieces that it includes stay too, so that a certificate is not issued for some of its users.
 */
const struct envoy_piece *envoy_piece(struct translator *t, envoy_piece_fn *make, const void *arg)
{
    const uint64_t digest = inputs_end(&t->inputs);
    const struct str key = {(const char *)&digest, sizeof(digest)};
    struct envoy_piece *p = map_get(&t->whole->pieces, key);

    if (!p)
        p = keep(t, key);
    if (!p)
        p = make_piece(t, make, arg);
    hold(&t->whole->pieces, key, p);
    hold(&t->out->pieces, key, p);
    envoy_pieces_share(&t->out->pieces, &p->output.pieces);
    envoy_merge_rules(t->out, &p->output);
    envoy_resources_share(&t->out->resources[XDS_ENDPOINTS], &p->output.resources[XDS_ENDPOINTS]);
    return p;
}
