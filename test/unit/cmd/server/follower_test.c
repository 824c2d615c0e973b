/* A second server that is fed nothing but the first one's log. */
#include "cmd/server/change/change_queue.h"
#include "cmd/server/publish/held.h"
#include "cmd/server/publish/label_grants.h"
#include "cmd/server/publish/registration.h"
#include "mesh/base/random.h"
#include "test/unit/fixtures/server_world.h"

struct pair {
    struct server_world first;
    struct world w;
    struct server_state second;
    struct change_log *log;
};

static void open_second(struct pair *p)
{
    WORLD_OK(&p->w, store_follow(p->w.store, p->first.w.store, &p->w.err));
    state_open(&p->w, &p->second);
    p->log = change_log_new(&p->second);
    WORLD_OK(&p->w, publish_now(p->second.publish, &p->w.err));
}

static void close_second(struct pair *p)
{
    change_log_free(p->log);
    state_close(&p->second);
}

static void pair_open(struct pair *p)
{
    server_open(&p->first);
    p->w = world_open();
    open_second(p);
}

static void pair_close(struct pair *p)
{
    close_second(p);
    world_close(&p->w);
    server_close(&p->first);
}

static void follow(struct pair *p)
{
    WORLD_OK(&p->w, store_follow(p->w.store, p->first.w.store, &p->w.err));
}

/* Time makes the first server commit too, when a host is away for long. It publishes that in the
 * next round. */
static void settle(struct pair *p)
{
    bool has_committed = false;

    for (int i = 0; i < 3 || has_committed; i++) {
        server_pass(&p->first, 1100);
        has_committed = store_seq(p->w.store) != store_seq(p->first.w.store);
        follow(p);
        loop_advance(p->second.loop, 1100);
        for (int k = 0; k < 5; k++)
            loop_turn(p->second.loop, 0);
    }
}

static void offer(struct server_world *m, struct str host, const char *services)
{
    struct registration g;
    struct node *list;
    bool changed;

    registration_init(&g);
    WORLD_OK(&m->w, json_read(str_from(services), &m->w.arena, &list, &m->w.err));
    WORLD_OK(&m->w, registration_apply(&m->state, host, list, &g, &changed, &m->w.err));
    CHECK_INT(g.refusal_count, 0);
    registration_done(&g);
}

/* The sum of what a host gets that calls every service. */
static struct str sum_of(struct server_state *s, struct arena *a)
{
    const struct catalog *c = publish_catalog(s->publish);
    struct map all;
    const struct viewer v = {.ns = STR("default"), .subscriptions = &all};
    struct held held = {0};
    struct str sum;

    map_init(&all);
    for (size_t i = 0; i < c->service_count; i++)
        map_put(&all, c->services[i]->key, &all);
    (void)held_update(&held, s->publish, &v, NULL);
    sum = arena_str(a, str_from(held_sum(&held)));
    held_done(&held);
    map_done(&all);
    return sum;
}

static void check_sums(struct pair *p)
{
    struct arena *a = &p->first.w.arena;

    settle(p);
    CHECK_STR(sum_of(&p->second, a), sum_of(&p->first.state, a).p);
    CHECK_INT(publish_revision(p->second.publish), publish_revision(p->first.state.publish));
}

static const char *entry_yaml(struct server_world *m, unsigned name, unsigned port)
{
    return arena_printf(&m->w.arena,
                        "apiVersion: networking.istio.io/v1\n"
                        "kind: ServiceEntry\n"
                        "metadata: {name: e%u}\n"
                        "spec: {hosts: [e%u.example], resolution: DNS,\n"
                        "       ports: [{number: %u, name: http, protocol: HTTP}]}\n",
                        name, name, port)
        .p;
}

static void delete_yaml(struct server_world *m, const char *yaml)
{
    server_change(m)->deleting = true;
    CHECK_INT(server_commit(m, yaml), CHANGE_DONE);
}

static void change_label(struct server_world *m, struct str host, unsigned n, bool is_revocation)
{
    struct label_request r = {.list = arena_printf(&m->w.arena, "s%u:tier=gold", n),
                              .is_revocation = is_revocation};

    /* It is refused if there is no such grant. */
    if (label_grants_change(&m->state, registry_host(m->state.registry, host), &r, &m->alice,
                            &m->w.err))
        CHECK(m->w.err.code == ERR_MISSING || m->w.err.code == ERR_CONFLICT ||
              m->w.err.code == ERR_DENIED);
}

static void change_at_random(struct server_world *m, struct str *hosts, unsigned step,
                             uint64_t *seed)
{
    unsigned n = (unsigned)(random_next(seed) % 4);
    struct str *host = &hosts[random_next(seed) % 4];
    struct arena *a = &m->w.arena;

    if (!registry_host(m->state.registry, *host))
        *host = server_add_host(m, arena_printf(a, "h%u", step).p, "s0,s1,s2,s3");
    switch (random_next(seed) % 10) {
    case 0:
        server_apply(m, entry_yaml(m, n, 80 + step));
        break;
    case 1:
        delete_yaml(m, entry_yaml(m, n, 80));
        break;
    case 2:
        server_apply(m, server_route_yaml(m, arena_printf(a, "s%u", n).p, 200 + (int)n, ""));
        break;
    case 3:
    case 4:
        change_label(m, *host, n, step % 3 == 0);
        break;
    case 5:
        WORLD_OK(&m->w, registry_host_delete(m->state.registry, *host, &m->alice, &m->w.err));
        break;
    default:
        offer(m, *host,
              arena_printf(a,
                           "[{\"namespace\":\"default\",\"name\":\"s%u\",\"account\":\"s%u\","
                           "\"servicePort\":8000,"
                           "\"port\":%u,\"protocol\":\"http\",\"labels\":{\"tier\":\"gold\"}}]",
                           n, n, 8000 + step % 2)
                  .p);
    }
}

TEST(equal_stores_give_equal_sums)
{
    struct str hosts[4] = {0};
    uint64_t seed = 31;
    struct pair p;

    pair_open(&p);
    server_apply(&p.first, "apiVersion: v1\nkind: Service\nmetadata: {name: gold}\n"
                           "spec: {selector: {tier: gold}, ports: [{name: http, port: 8000}]}\n");
    for (unsigned step = 0; step < 150; step++) {
        change_at_random(&p.first, hosts, step, &seed);
        if (random_next(&seed) % 2)
            check_sums(&p);
        if (step % 50 == 49) { /* and so does one that has just started */
            close_second(&p);
            open_second(&p);
            check_sums(&p);
        }
    }
    CHECK(publish_catalog(p.second.publish)->service_count > 4);
    CHECK_INT(store_seq(p.w.store), store_seq(p.first.w.store));
    pair_close(&p);
}

TEST(a_revision_never_arrives_before_its_virtual_addresses)
{
    const struct service *s;
    struct pair p;

    pair_open(&p);
    server_apply(&p.first, entry_yaml(&p.first, 1, 80));
    follow(&p); /* the first server has not published yet */
    WORLD_OK(&p.w, publish_now(p.second.publish, &p.w.err));
    s = map_get(&publish_catalog(p.second.publish)->by_service, STR("default/e1.example"));
    CHECK(s && s->vip4.family == 4);
    pair_close(&p);
}

TEST(both_servers_have_the_same_events)
{
    const struct change_log_event *ours, *theirs;
    uint64_t at = 0, other_at = 0;
    struct pair p;

    pair_open(&p);
    server_apply(&p.first, entry_yaml(&p.first, 1, 80));
    server_apply(&p.first, entry_yaml(&p.first, 2, 80));
    server_apply(&p.first, entry_yaml(&p.first, 1, 81));
    delete_yaml(&p.first, entry_yaml(&p.first, 2, 80));
    follow(&p);
    while ((ours = change_log_each(p.first.parts.api.change_log, &at))) {
        theirs = change_log_each(p.log, &other_at);
        CHECK(theirs && theirs->revision == ours->revision && str_eq(theirs->json, ours->json));
        CHECK_INT(theirs->is_deletion, ours->is_deletion);
    }
    CHECK_INT(at, 4);
    CHECK(!change_log_each(p.log, &other_at));
    pair_close(&p);
}

/* Make the revisions of the second server equal to the first one's, in one transaction. */
static void copy_difference(struct pair *p)
{
    static const char *const prefixes[] = {"/obj/", "/rev/", "/head"};
    struct store_result result;
    struct store_kv *rows;
    struct store_txn t;
    size_t count;

    store_txn_init(&t);
    store_txn_delete(&t, STR("/rev/00000000000000000001"));
    for (size_t i = 0; i < COUNT(prefixes); i++) {
        WORLD_OK(&p->w, store_list(p->first.w.store,
                                   &(struct store_range){.prefix = str_from(prefixes[i])}, &t.arena,
                                   &rows, &count, NULL, &p->w.err));
        for (size_t k = 0; k < count; k++)
            store_txn_put(&t, rows[k].key, rows[k].value);
    }
    store_set_role(p->w.store, true, false);
    WORLD_OK(&p->w, store_commit(p->w.store, &t, &result, &p->w.err));
    store_txn_done(&t);
}

TEST(the_log_begins_anew_after_revisions_that_are_no_longer_kept)
{
    uint64_t at = 0;
    struct pair p;

    pair_open(&p);
    server_apply(&p.first, entry_yaml(&p.first, 9, 80));
    follow(&p);
    delete_yaml(&p.first, entry_yaml(&p.first, 9, 80));
    for (unsigned i = 0; i < 3; i++)
        server_apply(&p.first, entry_yaml(&p.first, i, 80));
    WORLD_OK(&p.first.w, revision_trim(p.first.state.revisions, 1, &p.first.w.err));
    /* The second server gets only the difference, as after a long absence. */
    copy_difference(&p);
    CHECK_INT(revision_current(p.second.revisions), 5);
    CHECK_INT(revision_head(p.second.revisions)->objects.count, 3);
    CHECK_INT(change_log_base(p.log), 5);
    CHECK(!change_log_each(p.log, &at));
    pair_close(&p);
}

static void run_second(struct pair *p, int64_t ms)
{
    loop_advance(p->second.loop, ms);
    for (int i = 0; i < 5; i++)
        loop_turn(p->second.loop, 0);
}

static void check_undoing(bool is_confirmed)
{
    struct change_queue *q;
    struct pair p;

    pair_open(&p);
    WORLD_OK(&p.w, !(q = change_queue_new(
                         &(struct change_target){.server = &p.second,
                                                 .plain_callers = p.first.parts.api.plain_callers},
                         &p.w.err)));
    server_change(&p.first)->confirm_ms = 60000;
    CHECK_INT(server_commit(&p.first, entry_yaml(&p.first, 1, 80)), CHANGE_DONE);
    follow(&p);
    if (is_confirmed)
        WORLD_OK(&p.first.w,
                 revision_confirm(p.first.state.revisions, &p.first.alice, &p.first.w.err));
    follow(&p);
    run_second(&p, 120000);
    CHECK_INT(revision_current(p.second.revisions), 1);
    store_set_role(p.w.store, true, false);
    jobs_set_writer(&p.second.jobs, true);
    run_second(&p, 120000);
    CHECK_INT(revision_current(p.second.revisions), is_confirmed ? 1 : 2);
    change_queue_free(q);
    pair_close(&p);
}

TEST(the_next_writer_undoes_a_change_that_was_not_confirmed)
{
    check_undoing(false);
    check_undoing(true);
}

TEST(a_commit_whose_first_records_were_swept_does_not_become_the_head)
{
    struct revision_change changes[300];
    struct revision_terms terms = {.expect_revision = -1};
    struct server_world m;
    struct commit *k;
    bool is_done = false;
    int rc = 0;

    server_open(&m);
    terms.audit = &m.alice;
    for (size_t i = 0; i < COUNT(changes); i++)
        changes[i] = (struct revision_change){.kind = STR("Unknown"),
                                              .name = arena_printf(&m.w.arena, "n%zu", i),
                                              .object = STR("{}")};
    WORLD_OK(&m.w,
             !(k = revision_begin(m.state.revisions, changes, COUNT(changes), &terms, &m.w.err)));
    WORLD_OK(&m.w, revision_step(k, &is_done, &m.w.err));
    WORLD_OK(&m.w, revision_tidy(m.state.revisions, &m.w.err)); /* as another writer would */
    while (rc == 0 && !is_done)
        rc = revision_step(k, &is_done, &m.w.err);
    revision_end(k);
    CHECK_INT(rc, -1);
    CHECK_INT(revision_current(m.state.revisions), 0);
    CHECK_INT(world_count(&m.w, "/obj/"), 0);
    server_close(&m);
}
