#include "cmd/agent/state/former_addresses.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/member_table.h"
#include "proxy/proxy.h"
#include "proxy/worker/routed_dials.h"

#define DIAL_BYTES 1024
#define HOUR_MS    3600000 /* the precision of the saved times */
#define NOTED_MS   (24 * HOUR_MS)

struct former_addresses {
    struct agent_state *agent;
    struct arena arena;
    struct map by_service;   /* -> struct former_address * */
    uint64_t updated, saved; /* by digest_of() */
    struct problem *note;
};

struct dials {
    struct routed_dial *items;
    size_t count;
};

static const struct state_file file = {
    .name = "routed-addresses.json",
    .max_bytes = (size_t)ROUTED_DIALS_MAX * DIAL_BYTES,
    .if_unusable = "calls to the addresses of removed instances are no longer routed",
    .if_unsaved = "after a restart, calls to the addresses of removed instances may fail",
    .is_array = true,
};

static struct dials list_dials(const struct agent_state *agent, struct arena *a)
{
    struct dials all = {0};

    all.count = routed_dials_list(proxy_routed_dials(agent->proxy), loop_wall_ms(agent->loop), a,
                                  &all.items);
    return all;
}

/* It does not depend on the order. */
static uint64_t digest_of(struct dials all, bool with_times)
{
    char text[ADDR_TEXT_MAX];
    uint64_t sum = 0;

    for (const struct routed_dial *d = all.items; d < all.items + all.count; d++)
        sum += (str_hash(str_from(addr_format(&d->at, text))) | 1) *
               (str_hash(d->service) + d->port + (uint64_t)(with_times ? d->last_ms / HOUR_MS : 0));
    return sum;
}

/* Select those whose service still routes calls by address, and that no instance has. */
static struct dials select_former(struct dials all, const struct catalog *c, struct arena *a)
{
    struct dials former = {ARENA_ARRAY(a, all.count + 1, struct routed_dial), 0};
    struct member_address member;
    char text[ADDR_TEXT_MAX];
    struct map routed = {0};

    for (size_t i = 0; all.count > 0 && i < c->service_count; i++) {
        for (size_t k = 0; k < c->services[i]->routed_count; k++)
            map_put(&routed, str_from(addr_format(&c->services[i]->routed[k].at, text)), &routed);
    }
    for (const struct routed_dial *d = all.items; d < all.items + all.count; d++) {
        const struct service *s = map_get(&c->by_service, d->service);

        if (s && s->routed_count > 0 && !map_get(&routed, str_from(addr_format(&d->at, text))) &&
            !member_table_find(c->members, &d->at, &member))
            NEXT_SLOT(former.items, former.count, all.count) = *d;
    }
    map_done(&routed);
    return former;
}

static void save(struct former_addresses *f, struct dials all)
{
    const uint64_t digest = digest_of(all, true);
    char at[ADDR_TEXT_MAX];
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (digest == f->saved || f->agent->is_replaced)
        return;
    buf_init(&text, file.max_bytes);
    json_array(&w, NULL);
    for (const struct routed_dial *d = all.items; d < all.items + all.count; d++) {
        json_object(&w, NULL);
        json_cstr(&w, "address", addr_format(&d->at, at));
        json_str(&w, "service", d->service);
        json_uint(&w, "port", d->port);
        json_int(&w, "lastMs", d->last_ms);
        json_end(&w);
    }
    json_end(&w);
    (void)state_file_save(f->agent->files, &file, &text, NULL); /* it reports a failure */
    f->saved = digest;
    buf_done(&text);
}

/* A new host with the same programs would not have them routed. */
static void renew_note(struct former_addresses *f, struct dials former)
{
    const struct routed_dial *last = NULL;
    char at[ADDR_TEXT_MAX];

    for (const struct routed_dial *d = former.items; d < former.items + former.count; d++)
        last = last && last->last_ms >= d->last_ms ? last : d;
    if (!last || loop_wall_ms(f->agent->loop) - last->last_ms > NOTED_MS) {
        problem_clear(&f->note);
        return;
    }
    problem_raise_note(&f->note,
                       "programs have dialled %s in the last day, which is no longer an instance "
                       "of %.*s but stays routed for this host: make them call the service by name",
                       addr_format(&last->at, at), STR_ARG(last->service));
}

struct former_addresses *former_addresses_new(struct agent_state *a)
{
    struct former_addresses *f = MEM_NEW(struct former_addresses);
    struct state_json saved;
    const struct node *list = state_file_load(a->files, &file, &saved);

    f->agent = a;
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        struct routed_dial d = {.service = node_text(n, "service"),
                                .port = (uint16_t)node_uint(n, "port")};

        if (addr_parse(node_text(n, "address"), &d.at) &&
            str_int(node_text(n, "lastMs"), 0, INT64_MAX, &d.last_ms))
            routed_dials_note(proxy_routed_dials(a->proxy), &d);
    }
    state_json_done(&saved);
    return f;
}

void former_addresses_free(struct former_addresses *f)
{
    if (!f)
        return;
    problem_clear(&f->note);
    map_done(&f->by_service);
    arena_done(&f->arena);
    mem_free(f);
}

const struct map *former_addresses_update(struct former_addresses *f, const struct catalog *c)
{
    struct dials all, former;

    map_done(&f->by_service);
    map_init(&f->by_service);
    arena_done(&f->arena);
    arena_init(&f->arena);
    all = list_dials(f->agent, &f->arena);
    former = select_former(all, c, &f->arena);
    for (const struct routed_dial *d = former.items; d < former.items + former.count; d++) {
        struct former_address *one = ARENA_NEW(&f->arena, struct former_address);

        one->from = (struct routed_address){.at = d->at, .port = d->port};
        one->next = map_put(&f->by_service, d->service, one);
    }
    f->updated = digest_of(former, false);
    save(f, all);
    renew_note(f, former);
    return &f->by_service;
}

bool former_addresses_review(struct former_addresses *f)
{
    struct arena a = {0};
    const struct dials all = list_dials(f->agent, &a);
    const struct dials former = select_former(all, &f->agent->catalog, &a);
    const bool is_outdated = digest_of(former, false) != f->updated;

    save(f, all);
    renew_note(f, former);
    arena_done(&a);
    return is_outdated;
}
