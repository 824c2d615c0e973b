#include "test/unit/fixtures/listing_world.h"

static const struct listing *found(const struct listings *all, const char *name)
{
    const struct listing *l = listings_find(all, str_from(name));

    CHECK(l);
    return l;
}

TEST(only_an_agent_that_asks_gets_listings)
{
    struct world w;

    world_init(&w, NOTHING);
    add_fleet(&w);
    build(&w);
    catalog_view(&w.c, &w.viewer, &w.seen);
    CHECK(!map_get(&w.seen.by_key, STR("listing/default/web.default.svc.cluster.local")));
    CHECK(!listings_read(&w.seen, STR("default"), NULL, false));
    world_done(&w);
}

TEST(an_instance_that_is_only_listed_makes_no_service_and_no_endpoint)
{
    struct listings *all;
    struct world w;

    world_init(&w, "apiVersion: v1\nkind: Service\nmetadata: {name: any}\n"
                   "spec: {selector: {app: nomad}, ports: [{port: 80}]}\n");
    add_fleet(&w);
    w.rows[4].service.labels = labels_of(&w, "app=nomad");
    all = listings_of(&w);
    CHECK_INT(found(all, "Nomad")->instances[0].at.port, 4647);
    CHECK(!map_get(&w.seen.by_key, STR("service/default/nomad.default.svc.cluster.local")));
    CHECK_TEXT(endpoints(&w, "default/any.default.svc.cluster.local"), "");
    CHECK(!model_caller(&w.rows[4].service, 1, STR("default")).service);
    part_unref(all);
    world_done(&w);
}

TEST(a_host_that_is_gone_is_critical_even_if_no_other_serves)
{
    for (unsigned gone = 1; gone <= 2; gone++) {
        struct listings *all;
        struct world w;

        world_init(&w, NOTHING);
        by_consul(&w, "web", "a", "10.0.0.1", "{}")->is_last_resort = true;
        by_consul(&w, "web", "b", "10.0.0.2", "{}")->is_last_resort = gone == 2;
        all = listings_of(&w);
        CHECK_INT(found(all, "web")->instances[0].status, LISTED_CRITICAL);
        part_unref(all);
        world_done(&w);
    }
}

/* The hosts a, b, c and d, of which c fails its check. `lost` has their letters. */
static struct listings *read_with_lost(const char *lost, struct listings *before, bool awaits_hosts)
{
    static const char *const hosts[] = {"a", "b", "c", "d"};
    struct listings *all;
    struct world w;

    world_init(&w, NOTHING);
    for (size_t i = 0; i < COUNT(hosts); i++) {
        struct registered *r =
            by_consul(&w, "web", hosts[i], arena_printf(&w.arena, "10.0.0.%zu", i + 1).p, "{}");

        r->is_last_resort = strstr(lost, hosts[i]) != NULL;
        r->service.withdrawn = i == 2 ? STR("connection refused") : STR_NONE;
    }
    part_unref(listings_of(&w));
    all = listings_read(&w.seen, STR("default"), before, awaits_hosts);
    part_unref(before);
    world_done(&w);
    return all;
}

TEST(after_an_outage_a_host_is_listed_as_before_until_the_wait_for_it_ends)
{
    static const struct {
        const char *lost;
        bool awaits_hosts;
        const char *passing;
    } steps[] = {
        {"d", false, "ab"},  {"abcd", true, "ab"}, {"bcd", true, "ab"},
        {"bcd", true, "ab"}, {"bcd", false, "a"},  {"bc", true, "ad"},
    };
    struct listings *all = NULL;

    for (size_t i = 0; i < COUNT(steps); i++) {
        all = read_with_lost(steps[i].lost, all, steps[i].awaits_hosts);
        CHECK_INT(found(all, "web")->count, 4);
        for (size_t k = 0; k < 4; k++) {
            const struct listed_instance *one = &found(all, "web")->instances[k];

            CHECK_INT(one->status == LISTED_PASSING && !one->is_host_lost,
                      str_contains(str_from(steps[i].passing), one->host.p));
        }
    }
    part_unref(all);
}

TEST(a_name_means_what_it_means_below_mesh)
{
    struct listings *all;
    struct world w;

    world_init(&w,
               "apiVersion: v1\nkind: Service\nmetadata: {name: hidden, namespace: shop, "
               "annotations: {networking.istio.io/exportTo: .}}\nspec: {ports: [{port: 80}]}\n");
    registered(&w, "shop", "own", "10.0.0.1", 80, 80, "");
    registered(&w, "default", "own", "10.0.0.2", 80, 80, "");
    registered(&w, "shop", "one", "10.0.0.3", 80, 80, "");
    registered(&w, "shop", "two", "10.0.0.4", 80, 80, "");
    registered(&w, "bank", "two", "10.0.0.5", 80, 80, "");
    registered(&w, "shop", "hidden", "10.0.0.6", 80, 80, "");
    all = listings_of(&w);
    CHECK_STR(found(all, "own")->ns, "default");
    CHECK_STR(found(all, "one")->ns, "shop");
    CHECK(!listings_find(all, STR("two")));
    CHECK(!listings_find(all, STR("hidden")));
    part_unref(all);
    world_done(&w);
}

TEST(what_another_host_sends_keeps_the_types_that_clients_expect)
{
    const struct listing *l;
    struct listings *all;
    struct world w;

    world_init(&w, NOTHING);
    by_consul(&w, "web", "a", "10.0.0.1",
              "{'Service':'bank','Tags':{'a':1},'Meta':{'n':1,'o':{}},'Port':70000}");
    by_consul(&w, "web", "b", "10.0.0.2", "{");
    all = listings_of(&w);
    l = found(all, "web");
    CHECK_INT(l->count, 1);
    CHECK_STR(l->instances[0].name, "web");
    CHECK_STR(l->instances[0].meta, "{\"n\":\"1\",\"o\":\"\"}");
    CHECK_INT(l->instances[0].tag_count + l->instances[0].at.port, 0);
    part_unref(all);
    world_done(&w);
}

TEST(a_listing_that_does_not_fit_is_unknown_and_the_others_are_kept)
{
    struct listings *all, *same, *next;
    struct world w;
    struct buf b;

    world_init(&w, NOTHING);
    add_fleet(&w);
    all = listings_of(&w);
    same = listings_read(&w.seen, STR("default"), all, false);
    CHECK(same == all);
    buf_init(&b, 100);
    listing_write(service(&w, "default/web.default.svc.cluster.local"), &b);
    resources_put(&w.seen, STR("listing/default/web.default.svc.cluster.local"), buf_str(&b));
    next = listings_read(&w.seen, STR("default"), all, false);
    CHECK(!found(next, "web")->is_known);
    CHECK(found(next, "db") == found(all, "db"));
    buf_done(&b);
    part_unref(next);
    part_unref(same);
    part_unref(all);
    world_done(&w);
}
