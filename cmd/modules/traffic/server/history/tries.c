#include "cmd/modules/traffic/server/history/tries.h"

#include "mesh/format/protobuf.h"
#include "mesh/schema/model.h"
#include "proxy/telemetry/outcome.h"

#define STEP_COUNT_MAX (UINT32_MAX / TRIES_AGES) /* so that no sum overflows */

/* Where the counts of a key go. */
struct use {
    struct try_ages *key, *instance; /* either may be NULL */
    bool is_known;
};

const struct service_tries *tries_of(const struct tries *t, struct str ns, struct str name)
{
    const struct service_tries *s;
    struct arena a;

    arena_init(&a);
    s = map_get(&t->services, model_service_key(&a, ns, name));
    arena_done(&a);
    return s;
}

static int64_t current_step_ms(const struct tries *t)
{
    return t->now_ms - t->now_ms % HISTORY_STEP_MS;
}

int tries_age_from(const struct tries *t, int64_t from_ms)
{
    if (from_ms > current_step_ms(t))
        return -1;
    return (int)MIN((current_step_ms(t) - from_ms) / HISTORY_STEP_MS, TRIES_AGES - 1);
}

struct try_counts tries_up_to(const struct try_ages *ages, int age)
{
    return ages && age >= 0 ? ages->up_to[age] : (struct try_counts){0};
}

/* Return the age of a step, or -1 if it is too old or lies ahead. */
static int age_of(const struct tries *t, const struct history_step *s)
{
    int64_t age_ms = current_step_ms(t) - s->start_ms;

    return age_ms >= 0 && age_ms < TRIES_MS ? (int)(age_ms / HISTORY_STEP_MS) : -1;
}

static uint32_t bounded(uint64_t count)
{
    return (uint32_t)MIN(count, STEP_COUNT_MAX);
}

/* When a caller times out, the instance's agent sees the client disconnect. So attempts whose
 * client disconnected are left out only from the callers' reports. */
static struct try_counts read_counts(const struct call_name *name, struct str packed)
{
    struct call_counts c = {0};
    uint64_t unserved;

    call_counts_add_packed(&c, packed);
    if (name->is_destination)
        return (struct try_counts){.failed = bounded(c.n[COUNTER_FAILED])};
    if (name->is_limit || str_eq(name->outcome, str_from(outcome_code(OUTCOME_CLIENT_GONE))))
        return (struct try_counts){0};
    if (str_eq(name->status, STR("429")))
        c.n[COUNTER_RETRIED] += c.n[COUNTER_CLIENT_ERRORS];
    unserved = MIN(c.n[COUNTER_FAILED] + call_counts_rejected(&c), c.n[COUNTER_CALLS]);
    return (struct try_counts){.served = bounded(c.n[COUNTER_CALLS] - unserved),
                               .failed = bounded(c.n[COUNTER_FAILED]),
                               .deflected = bounded(c.n[COUNTER_RETRIED])};
}

/* Most keys are of this kind, and their counts need not be unpacked in a search for failures. */
static bool is_plain_success(const struct call_name *name)
{
    return name->cause.n == 0 && str_eq(name->status, STR("200"));
}

static void add_service(struct tries *t, const struct party *party)
{
    struct str key = model_service_key(&t->arena, party->ns, party->name);
    struct service_tries *s;

    if (map_get(&t->services, key))
        return;
    s = ARENA_NEW(&t->arena, struct service_tries);
    s->party = *party;
    map_init(&s->instances);
    map_put(&t->services, key, s);
}

static void find_services(struct tries *t, const struct history *h)
{
    bool *has_failed = ARENA_ARRAY(&t->arena, h->keys.end + 1, bool);

    for (size_t i = 0; i < h->step_count; i++) {
        if (age_of(t, &h->steps[i]) < 0)
            continue;
        for (struct protobuf p = protobuf_read(h->steps[i].list); protobuf_next(&p);) {
            const struct history_key *k = history_key_at(h, p.field);
            struct try_counts c;

            if (!k || has_failed[p.field] || is_plain_success(&k->name) || k->name.instance.n == 0)
                continue;
            c = read_counts(&k->name, p.text);
            has_failed[p.field] = c.failed > 0 || c.deflected > 0;
            if (has_failed[p.field] && k->name.edge.to.kind != PARTY_UNKNOWN)
                add_service(t, &k->name.edge.to);
        }
    }
}

static struct instance_tries *find_instance(struct tries *t, struct service_tries *s,
                                            struct str name)
{
    struct instance_tries *one = map_get(&s->instances, name);

    if (!one) {
        one = ARENA_NEW(&t->arena, struct instance_tries);
        one->name = name;
        map_put(&s->instances, name, one);
    }
    return one;
}

static struct use find_use(struct tries *t, const struct call_name *name)
{
    struct service_tries *s =
        map_get(&t->services, model_service_key(&t->arena, name->edge.to.ns, name->edge.to.name));
    struct instance_tries *one;
    struct key_tries *key;

    if (s && !name->is_destination && name->host.n == 0)
        s->lacks_details = true;
    if (!s || name->instance.n == 0)
        return (struct use){.is_known = true};
    one = find_instance(t, s, name->instance);
    if (name->is_destination)
        return (struct use){.instance = &one->own, .is_known = true};
    key = ARENA_NEW(&t->arena, struct key_tries);
    key->name = name;
    key->next = one->keys;
    one->keys = key;
    return (struct use){.key = &key->ages, .instance = &one->seen, .is_known = true};
}

static void add_to_step(struct try_ages *ages, int age, struct try_counts c)
{
    struct try_counts *to = &ages->up_to[age];

    to->served = bounded((uint64_t)to->served + c.served);
    to->failed = bounded((uint64_t)to->failed + c.failed);
    to->deflected = bounded((uint64_t)to->deflected + c.deflected);
}

/* Fill each age with the counts of its own step. */
static void add_steps(struct tries *t, const struct history *h)
{
    struct use *uses = ARENA_ARRAY(&t->arena, h->keys.end + 1, struct use);

    for (size_t i = 0; i < h->step_count; i++) {
        int age = age_of(t, &h->steps[i]);

        if (age < 0)
            continue;
        for (struct protobuf p = protobuf_read(h->steps[i].list); protobuf_next(&p);) {
            const struct history_key *k = history_key_at(h, p.field);
            struct try_counts c;

            if (k && !uses[p.field].is_known)
                uses[p.field] = find_use(t, &k->name);
            if (!k || !uses[p.field].instance)
                continue;
            c = read_counts(&k->name, p.text);
            add_to_step(uses[p.field].instance, age, c);
            if (uses[p.field].key)
                add_to_step(uses[p.field].key, age, c);
        }
    }
}

/* Add the younger steps to each age. */
static void accumulate(struct try_ages *ages)
{
    for (struct try_counts *c = ages->up_to + 1; c < ages->up_to + TRIES_AGES; c++) {
        c->served += c[-1].served;
        c->failed += c[-1].failed;
        c->deflected += c[-1].deflected;
    }
}

static void accumulate_service(const struct service_tries *s)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&s->instances, &i));) {
        struct instance_tries *one = e->value;

        accumulate(&one->seen);
        accumulate(&one->own);
        for (struct key_tries *key = one->keys; key; key = key->next)
            accumulate(&key->ages);
    }
}

void tries_init(struct tries *t, const struct history *h)
{
    const struct map_entry *e;

    t->now_ms = h->now_ms;
    arena_init(&t->arena);
    map_init(&t->services);
    find_services(t, h);
    if (t->services.count > 0)
        add_steps(t, h);
    for (size_t i = 0; (e = map_each(&t->services, &i));)
        accumulate_service(e->value);
}

void tries_done(struct tries *t)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->services, &i));)
        map_done(&((struct service_tries *)e->value)->instances);
    map_done(&t->services);
    arena_done(&t->arena);
}
