#include "mesh/compile/reuse.h"

#include "mesh/base/array.h"
#include "mesh/base/digest_map.h"
#include "mesh/base/random.h"
#include "mesh/format/findings.h"

#define IS_CLAIM      1u /* a flag in the hash of a name */
#define SUMS_MIN      256u
#define SUMS_FOR_FACT 4u

struct part_origin {
    uint64_t inputs, sum;
    size_t count, claim_count;
    uint64_t names[]; /* of facts and claims */
};

struct reuse {
    const struct findings *findings;
    struct digest_map parts; /* of the previous snapshot, by their inputs */
    struct digest_map claims;
    size_t former_claims;
    uint64_t *sums;
    size_t sum_count; /* a power of two */
    uint64_t unknown;
    uint64_t *names; /* of the parts that are being compiled */
    size_t name_count, name_cap, depth, forbidden;
};

/* ---- the previous snapshot ---- */

static void index_part(struct reuse *r, struct part *p)
{
    if (!p->origin)
        return;
    (void)digest_map_put(&r->parts, p->origin->inputs, p);
    r->former_claims += p->origin->claim_count;
}

static void index_listener(struct reuse *r, struct listener *l)
{
    struct route_table *t = l->http;

    index_part(r, &l->part);
    if (l->common) {
        index_part(r, &l->common->part);
        (void)digest_map_put(&r->parts, str_hash(l->common->name), l->common);
    }
    /* Many listeners share a table. The only virtual host of a server changes with the server. */
    if (!t || (t->vhost_count == 1 && (l->is_chain || l->kind == LISTENER_INBOUND)) ||
        digest_map_put(&r->parts, str_hash((struct str){(const char *)&t, sizeof(void *)}), t))
        return;
    for (size_t i = 0; i < t->vhost_count; i++)
        index_part(r, &t->vhosts[i]->part);
}

struct reuse *reuse_new(const struct snapshot *previous, size_t fact_count,
                        const struct findings *f)
{
    struct reuse *r = MEM_NEW(struct reuse);

    r->findings = f;
    r->sum_count = SUMS_MIN;
    while (r->sum_count < SUMS_FOR_FACT * fact_count)
        r->sum_count *= 2;
    r->sums = mem_array(r->sum_count, sizeof(*r->sums));
    if (!previous)
        return r;
    digest_map_reserve(&r->parts, 2 * previous->listener_count + previous->cluster_count);
    for (size_t i = 0; i < previous->listener_count; i++)
        index_listener(r, previous->listeners[i]);
    for (size_t i = 0; i < previous->cluster_count; i++)
        index_part(r, &previous->clusters[i]->part);
    digest_map_reserve(&r->claims, r->former_claims);
    return r;
}

void reuse_free(struct reuse *r)
{
    if (!r)
        return;
    digest_map_done(&r->parts);
    digest_map_done(&r->claims);
    mem_free(r->sums);
    mem_free(r->names);
    mem_free(r);
}

struct listener *reuse_find_common(const struct reuse *r, struct str name)
{
    return digest_map_get(&r->parts, str_hash(name));
}

/* ---- facts and claims ---- */

static uint64_t hash_of(uint64_t scope, struct str name)
{
    const uint64_t both[] = {scope, str_hash(name)};

    return str_hash((struct str){(const char *)both, sizeof(both)}) & ~(uint64_t)IS_CLAIM;
}

static uint64_t *sum_of(const struct reuse *r, uint64_t name)
{
    return &r->sums[(name >> 1) & (r->sum_count - 1)];
}

void reuse_add_fact(struct reuse *r, unsigned fact, struct str name, uint64_t digest)
{
    if (digest == 0 && r->unknown == 0)
        r->unknown = random_u64() | 1;
    *sum_of(r, hash_of(fact, name)) += digest ? digest : r->unknown;
}

static void record(struct reuse *r, uint64_t name)
{
    if (r->depth > 0)
        ARRAY_PUSH(r->names, r->name_count, r->name_cap, name);
}

void reuse_read(struct reuse *r, unsigned fact, struct str name)
{
    if (r && r->depth > 0)
        record(r, hash_of(fact, name));
}

void reuse_read_part(struct reuse *r, const struct part *used)
{
    if (!used->origin)
        reuse_forbid(r);
    for (size_t i = 0; r && r->depth > 0 && used->origin && i < used->origin->count; i++)
        record(r, used->origin->names[i]);
}

void reuse_forbid(struct reuse *r)
{
    if (r)
        r->forbidden++;
}

bool reuse_claim(struct reuse *r, uint64_t scope, struct str name)
{
    const uint64_t claim = hash_of(scope, name) | IS_CLAIM;

    if (digest_map_put(&r->claims, claim, r)) {
        reuse_forbid(r);
        return false;
    }
    record(r, claim);
    return true;
}

/* ---- parts ---- */

/* Each name has its own factor, so that a digest cannot move unnoticed from one to another. */
static uint64_t sum_names(const struct reuse *r, const uint64_t *names, size_t count)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < count; i++) {
        if (!(names[i] & IS_CLAIM))
            sum += *sum_of(r, names[i]) * (names[i] | 1);
    }
    return sum;
}

static bool is_current(const struct reuse *r, const struct part_origin *o)
{
    for (size_t i = 0; i < o->count; i++) {
        if ((o->names[i] & IS_CLAIM) && digest_map_get(&r->claims, o->names[i]))
            return false;
    }
    return sum_names(r, o->names, o->count) == o->sum;
}

static size_t count_obstacles(const struct reuse *r)
{
    return r->forbidden + r->findings->errors + r->findings->warnings;
}

static void begin(struct reuse *r, uint64_t inputs, struct reuse_mark *mark)
{
    if (inputs == 0)
        reuse_forbid(r);
    *mark = (struct reuse_mark){inputs, r->name_count, count_obstacles(r)};
    r->depth++;
}

void *reuse_find(struct reuse *r, const struct inputs *in, struct reuse_mark *mark)
{
    const uint64_t inputs = inputs_end(in);
    struct part *p = digest_map_get(&r->parts, inputs);

    /* A part that the snapshots of several callers share has the origin of one of them. */
    if (!p || p->origin->inputs != inputs || !is_current(r, p->origin)) {
        begin(r, inputs, mark);
        return NULL;
    }
    for (size_t i = 0; i < p->origin->count; i++) {
        if (p->origin->names[i] & IS_CLAIM)
            (void)digest_map_put(&r->claims, p->origin->names[i], r);
    }
    reuse_read_part(r, p);
    return part_ref(p);
}

void reuse_begin_again(struct reuse *r, const struct part *kept, struct reuse_mark *mark)
{
    begin(r, kept->origin->inputs, mark);
}

void reuse_end(struct reuse *r, const struct reuse_mark *mark, struct part *made)
{
    const size_t count = r->name_count - mark->first_name;

    if (made && mark->inputs && count_obstacles(r) == mark->obstacles) {
        struct part_origin *o = mem_alloc(sizeof(*o) + count * sizeof(o->names[0]));

        *o = (struct part_origin){.inputs = mark->inputs, .count = count};
        for (size_t i = 0; i < count; i++) {
            o->names[i] = r->names[mark->first_name + i];
            o->claim_count += o->names[i] & IS_CLAIM;
        }
        o->sum = sum_names(r, o->names, count);
        made->origin = o;
    }
    if (--r->depth == 0)
        r->name_count = 0;
}

uint64_t reuse_digest(const struct part *p)
{
    return p->origin ? p->origin->inputs + p->origin->sum : 0;
}
