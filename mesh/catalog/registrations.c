#include "mesh/catalog/registrations.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/catalog/touched.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"

#define CHANGES_MAX 64 /* with more of them, building all is no dearer */

/* ---- what is other than before ---- */

static struct str ip_of(const struct addr *a)
{
    return (struct str){(const char *)a->ip, sizeof(a->ip)};
}

static uint64_t mix(uint64_t hash, struct str text)
{
    return (hash ^ str_hash(text)) * 0x9e3779b97f4a7c15ull;
}

/* All that catalog_build looks at. */
static uint64_t hash_of(const struct registered *r, bool is_known)
{
    const struct local_service *s = &r->service;
    const struct str texts[] = {s->account, s->instance, s->withdrawn, r->host_id, r->host, r->locality, ip_of(&r->address)};
    const uint32_t numbers[] = {is_known,         s->port,   s->service_port,   s->is_gateway, s->is_member,
                                r->address.family, r->weight, r->is_last_resort, (uint32_t)s->labels.count};
    uint64_t hash = mix(mix(mix(0, s->ns), s->name), s->protocol);

    hash = mix(hash, (struct str){(const char *)numbers, sizeof(numbers)});
    for (size_t i = 0; !is_known && i < COUNT(texts); i++)
        hash = mix(hash, texts[i]);
    for (size_t i = 0; i < s->labels.count; i++)
        hash = mix(mix(hash, s->labels.items[i].key), s->labels.items[i].value);
    for (size_t i = 0; i < s->other_address_count; i++)
        hash = mix(hash, ip_of(&s->other_addresses[i]));
    return hash;
}

static struct registration_row *copy(struct arena *a, const struct registered *from, bool is_known, uint64_t hash, struct str domain)
{
    const struct local_service *s = &from->service;
    struct registration_row *out = ARENA_NEW(a, struct registration_row);
    struct local_service *to = &out->row.service;

    out->hash = hash;
    out->is_known = is_known;
    out->row = (struct registered){.host_id = arena_str(a, from->host_id),
                                   .host = arena_str(a, from->host),
                                   .address = from->address,
                                   .weight = from->weight,
                                   .locality = arena_str(a, from->locality),
                                   .is_last_resort = from->is_last_resort};
    *to = (struct local_service){.ns = arena_str(a, s->ns),
                                 .name = arena_str(a, s->name),
                                 .account = arena_str(a, s->account),
                                 .instance = arena_str(a, s->instance),
                                 .protocol = arena_str(a, s->protocol),
                                 .withdrawn = arena_str(a, s->withdrawn),
                                 .port = s->port,
                                 .service_port = s->service_port,
                                 .is_gateway = s->is_gateway,
                                 .is_member = s->is_member,
                                 .labels = {ARENA_ARRAY(a, s->labels.count + 1, struct label), s->labels.count},
                                 .other_addresses = ARENA_ARRAY(a, s->other_address_count + 1, struct addr),
                                 .other_address_count = s->other_address_count};
    for (size_t i = 0; i < s->labels.count; i++)
        to->labels.items[i] = (struct label){arena_str(a, s->labels.items[i].key), arena_str(a, s->labels.items[i].value)};
    for (size_t i = 0; i < s->other_address_count; i++)
        to->other_addresses[i] = s->other_addresses[i];
    if (!s->is_gateway)
        out->key = model_service_key(a, s->ns, model_fqdn(a, s->name, s->ns, domain));
    return out;
}

void registrations_init(struct registrations *r)
{
    *r = (struct registrations){0};
    arena_init(&r->arena);
}

void registrations_done(struct registrations *r)
{
    arena_done(&r->arena);
    mem_free(r->items);
    registrations_init(r);
}

void registrations_renew(struct registrations *r, const struct catalog_input *in)
{
    struct registration_change change;
    struct arena a;

    registrations_done(r);
    arena_init(&a);
    registrations_follow(r, in, &a, &change);
    arena_done(&a);
}

/* Those of before by their hashes; `size` is a power of two, above their count. */
struct registration_table {
    struct registration_row **slots;
    size_t size;
};

static struct registration_row **find_slot(const struct registration_table *t, uint64_t hash)
{
    size_t at = (size_t)hash;

    while (t->slots[at & (t->size - 1)] && t->slots[at & (t->size - 1)]->hash != hash)
        at++;
    return &t->slots[at & (t->size - 1)];
}

void registrations_follow(struct registrations *r, const struct catalog_input *in, struct arena *a, struct registration_change *out)
{
    size_t count = in->registered_count + in->known_count;
    struct registration_row **items = mem_array(count + 1, sizeof(*items));
    struct registration_table before = {.size = 2};

    while (before.size < 2 * r->count + 2)
        before.size *= 2;
    before.slots = ARENA_ARRAY(a, before.size, struct registration_row *);
    for (size_t i = 0; i < r->count; i++)
        *find_slot(&before, r->items[i]->hash) = r->items[i];
    out->items = ARENA_ARRAY(a, r->count + count + 1, struct registration_row *);
    out->count = 0;
    r->now++;
    for (size_t i = 0; i < count; i++) {
        bool is_known = i >= in->registered_count;
        const struct registered *row = is_known ? NULL : &in->registered[i];
        struct registered known;
        uint64_t hash;

        if (is_known) {
            memset(&known, 0, sizeof(known));
            known.service = in->known[i - in->registered_count];
            row = &known;
        }
        hash = hash_of(row, is_known);
        items[i] = *find_slot(&before, hash);
        if (!items[i])
            out->items[out->count++] = items[i] = copy(&r->arena, row, is_known, hash, in->domain);
        items[i]->seen = r->now;
    }
    for (size_t i = 0; i < r->count; i++) {
        if (r->items[i]->seen != r->now)
            out->items[out->count++] = r->items[i];
    }
    mem_free(r->items);
    r->items = items;
    r->count = count;
}

/* ---- what the touched services are made from ---- */

struct part {
    const struct catalog_input *in;
    struct arena *a;
    struct object **makers; /* documents that have a say in services and endpoints */
    size_t maker_count;
    struct map *keys;
};

/* Whom a Service or ServiceEntry selects; NULL: nobody, or it is another document. */
static const struct labels *selector_of(const struct object *o)
{
    const struct service_document *d = o->spec;
    const struct service_entry *e = o->spec;

    if (o->meta.kind->id == KIND_SERVICE)
        return d->selector.count ? &d->selector : NULL;
    return o->meta.kind->id == KIND_SERVICE_ENTRY && e->workload_selector ? &e->workload_selector->labels : NULL;
}

static bool selects(const struct object *o, const struct registration_row *one)
{
    const struct labels *wanted = selector_of(o);

    return wanted && !one->is_known && str_eq(o->meta.ns, one->row.service.ns) && labels_match(&one->row.service.labels, wanted);
}

/* The i-th service that the document defines; empty: there is none. */
static struct str key_of(const struct part *p, const struct object *o, size_t i)
{
    const struct service_entry *e = o->spec;

    if (o->meta.kind->id == KIND_SERVICE && i == 0)
        return model_service_key(p->a, o->meta.ns, model_fqdn(p->a, o->meta.name, o->meta.ns, p->in->domain));
    if (o->meta.kind->id == KIND_SERVICE_ENTRY && i < e->hosts_count)
        return model_service_key(p->a, o->meta.ns, e->hosts[i]);
    return STR_NONE;
}

static void touch(struct part *p, const struct registration_row *one)
{
    struct str key;

    if (one->key.n)
        map_put(p->keys, one->key, p);
    for (size_t i = 0; i < p->maker_count; i++) {
        for (size_t k = 0; selects(p->makers[i], one) && (key = key_of(p, p->makers[i], k)).n; k++)
            map_put(p->keys, key, p);
    }
}

static void note_addresses(struct map *m, const struct registration_row *one)
{
    const struct local_service *s = &one->row.service;

    if (one->is_known)
        return;
    map_put(m, ip_of(&one->row.address), m);
    for (size_t i = 0; i < s->other_address_count; i++)
        map_put(m, ip_of(&s->other_addresses[i]), m);
}

static bool has_address(const struct map *m, const struct registration_row *one)
{
    const struct local_service *s = &one->row.service;
    bool has = !one->is_known && map_get(m, ip_of(&one->row.address));

    for (size_t i = 0; !has && i < s->other_address_count; i++)
        has = map_get(m, ip_of(&s->other_addresses[i]));
    return has;
}

static void find_keys(struct part *p, const struct registrations *r, const struct registration_change *change)
{
    struct map addresses;

    map_init(&addresses);
    for (size_t i = 0; i < change->count; i++) {
        touch(p, change->items[i]);
        note_addresses(&addresses, change->items[i]);
    }
    for (size_t i = 0; i < r->count; i++) {
        if (has_address(&addresses, r->items[i]))
            touch(p, r->items[i]);
    }
    map_done(&addresses);
}

/* Of Services and ServiceEntries those of the touched services. */
static void drop_makers(struct part *p)
{
    size_t count = 0;

    for (size_t i = 0; i < p->maker_count; i++) {
        struct str key = key_of(p, p->makers[i], 0);
        bool is_wanted = key.n == 0;

        for (size_t k = 0; !is_wanted && (key = key_of(p, p->makers[i], k)).n; k++)
            is_wanted = map_get(p->keys, key);
        if (is_wanted)
            p->makers[count++] = p->makers[i];
    }
    p->maker_count = count;
}

static bool is_endpoint(const struct part *p, const struct registration_row *one)
{
    bool is = one->key.n && map_get(p->keys, one->key);

    for (size_t i = 0; !is && i < p->maker_count; i++)
        is = selects(p->makers[i], one);
    return is;
}

/* Their endpoints, and what else is on the hosts of these. */
static void find_rows(const struct part *p, const struct registrations *r, struct catalog_input *out)
{
    struct registered *rows = ARENA_ARRAY(p->a, r->count + 1, struct registered);
    struct local_service *known = ARENA_ARRAY(p->a, r->count + 1, struct local_service);
    struct map addresses;

    map_init(&addresses);
    for (size_t i = 0; i < r->count; i++) {
        if (is_endpoint(p, r->items[i]))
            note_addresses(&addresses, r->items[i]);
    }
    out->registered_count = out->known_count = 0;
    for (size_t i = 0; i < r->count; i++) {
        const struct registration_row *one = r->items[i];

        if (one->is_known && map_get(p->keys, one->key))
            known[out->known_count++] = one->row.service;
        else if (!one->is_known && map_get(&addresses, ip_of(&one->row.address)))
            rows[out->registered_count++] = one->row;
    }
    out->registered = rows;
    out->known = known;
    map_done(&addresses);
}

bool registrations_part(const struct registrations *r, const struct registration_change *change, const struct catalog_input *in,
                        struct arena *a, struct catalog_input *out, struct map *keys)
{
    struct part p = {.in = in, .a = a, .keys = keys};

    if (change->count > CHANGES_MAX)
        return false;
    for (size_t i = 0; i < change->count; i++) {
        if (change->items[i]->row.service.is_gateway) /* other networks may be reached through it */
            return false;
    }
    p.makers = ARENA_ARRAY(a, in->object_count + 1, struct object *);
    for (size_t i = 0; i < in->object_count; i++) {
        if (!touched_is_rule(in->objects[i]))
            p.makers[p.maker_count++] = in->objects[i];
    }
    find_keys(&p, r, change);
    drop_makers(&p);
    *out = *in;
    out->objects = p.makers;
    out->object_count = p.maker_count;
    find_rows(&p, r, out);
    return true;
}
