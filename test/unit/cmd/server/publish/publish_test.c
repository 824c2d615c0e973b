/* The catalog follows the store, whoever writes to it. */
#include "cmd/server/publish/publish.h"

#include "mesh/base/clock.h"
#include "mesh/catalog/catalog.h"
#include "test/unit/fixtures/server_world.h"

#define QUIET_MS 2000 /* longer than any debounce */

struct counter {
    struct publish_listener listener;
    unsigned publications, checks;
};

static void on_published(void *arg, const struct change_set *touched, bool is_check)
{
    struct counter *c = arg;

    (void)touched;
    c->publications++;
    c->checks += is_check;
}

static void listen_to(struct server_world *m, struct counter *c)
{
    *c = (struct counter){.listener = {.on_published = on_published, .arg = c}};
    publish_listen(m->state.publish, &c->listener);
}

/* Write to the registry as another server would, without a word to publish.c. */
static void offer_web(struct server_world *m, struct str host)
{
    struct registry_port port = {STR("http"), STR("http"), 8080, 80};
    struct str address = STR("192.0.2.1");
    const struct registry_workload w = {.ns = STR("default"),
                                        .service = STR("web"),
                                        .account = STR("web"),
                                        .ports = &port,
                                        .port_count = 1,
                                        .addresses = &address,
                                        .address_count = 1};

    WORLD_OK(&m->w, registry_register(m->state.registry, host, &w, 1, clock_wall_ms(), NULL, NULL,
                                      &m->w.err));
}

static size_t count_endpoints(const struct server_world *m)
{
    const struct service *s = map_get(&publish_catalog(m->state.publish)->by_service,
                                      STR("default/web.default.svc.cluster.local"));

    return s ? s->workload_count : 0;
}

TEST(commits_that_come_together_are_published_once)
{
    struct server_world m;
    struct counter c;

    server_open(&m);
    listen_to(&m, &c);
    server_apply(&m, server_route_yaml(&m, "a", 200, ""));
    server_apply(&m, server_route_yaml(&m, "b", 200, ""));
    CHECK(!publish_is_settled(m.state.publish));
    CHECK_INT(publish_revision(m.state.publish), 0);
    server_pass(&m, QUIET_MS);
    CHECK_INT(c.publications, 1);
    CHECK_INT(publish_revision(m.state.publish), 2);
    CHECK_INT(publish_catalog(m.state.publish)->object_count, 2);
    CHECK(publish_is_settled(m.state.publish));
    server_close(&m);
}

TEST(endpoints_follow_the_registry_and_go_with_an_ejection)
{
    struct server_world m;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    offer_web(&m, host);
    server_pass(&m, QUIET_MS);
    CHECK_INT(count_endpoints(&m), 1);
    WORLD_OK(&m.w, ledger_eject(m.state.store, host, STR("stolen"), &m.alice, &m.w.err));
    server_pass(&m, QUIET_MS);
    CHECK_INT(count_endpoints(&m), 0);
    server_close(&m);
}

TEST(endpoints_of_an_absent_host_are_withdrawn_until_it_returns)
{
    struct server_world m;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    offer_web(&m, host);
    presence_gained(m.state.presences, host);
    presence_lost(m.state.presences, host);
    server_pass(&m, SERVER_WITHDRAW_NS / 1000000);
    server_pass(&m, QUIET_MS);
    CHECK_INT(count_endpoints(&m), 0);
    presence_save(m.state.presences);
    presence_free(m.state.presences);
    WORLD_OK(&m.w, !(m.state.presences = presence_new(&m.state, &m.w.err)));
    CHECK_INT(presence_of(m.state.presences, host), PRESENCE_WITHDRAWN);
    presence_gained(m.state.presences, host);
    server_pass(&m, QUIET_MS);
    CHECK_INT(count_endpoints(&m), 1);
    presence_save(m.state.presences);
    CHECK_INT(world_count(&m.w, "/away/"), 0);
    server_close(&m);
}

TEST(a_rebuild_from_nothing_causes_no_further_publication)
{
    struct server_world m;
    struct counter c;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    offer_web(&m, host);
    presence_gained(m.state.presences, host);
    server_pass(&m, QUIET_MS);
    listen_to(&m, &c);
    server_pass(&m, 3600000);
    server_apply(&m, server_route_yaml(&m, "web", 200, ""));
    server_pass(&m, QUIET_MS);
    server_pass(&m, QUIET_MS);
    CHECK_INT(c.checks, 1);
    CHECK_INT(c.publications, 1);
    CHECK_INT(count_endpoints(&m), 1);
    server_close(&m);
}

TEST(a_stored_document_that_does_not_decode_keeps_the_last_catalog)
{
    const struct revision_change bad = {.kind = STR("VirtualService"),
                                        .ns = STR("default"),
                                        .name = STR("a"),
                                        .object = STR("{\"kind\":\"VirtualService\"}")};
    struct server_world m;
    int64_t revision;

    server_open(&m);
    server_apply(&m, server_route_yaml(&m, "a", 200, ""));
    server_pass(&m, QUIET_MS);
    WORLD_OK(&m.w,
             revision_commit(m.state.revisions, &bad, 1, -1, &m.alice, &revision, NULL, &m.w.err));
    server_pass(&m, QUIET_MS);
    CHECK_INT(m.state.stats.publish_failures, 1);
    CHECK_INT(publish_revision(m.state.publish), 1);
    CHECK_INT(publish_catalog(m.state.publish)->object_count, 1);
    server_close(&m);
}
