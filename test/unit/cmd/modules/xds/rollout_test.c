/* The order in which an Envoy is offered a change. */
#include "cmd/modules/envoy/translate/rollout.h"

#include "test/test.h"

static struct envoy_rollout rollout;
static struct envoy_config wanted;

static void put(struct map *resources, const char *name, const char *text)
{
    struct buf *b = envoy_encoded_new(64);

    buf_adds(b, text);
    map_put(resources, str_from(name), b);
}

/* Want a listener and a route that lead to this cluster. */
static void want(const char *cluster)
{
    envoy_config_done(&wanted);
    put(&wanted.resources[XDS_CLUSTER], cluster, cluster);
    put(&wanted.resources[XDS_ENDPOINTS], cluster, cluster);
    put(&wanted.resources[XDS_LISTENER], "l", cluster);
    put(&wanted.resources[XDS_ROUTE], "r", cluster);
}

/* `want` has the texts of the clusters, the listener and the route, each with a "/" behind. */
static void check_step(bool is_new, struct envoy_answers answers, int64_t now_ms, const char *want)
{
    static const enum xds_type shown[] = {XDS_CLUSTER, XDS_LISTENER, XDS_ROUTE};
    const struct map_entry *e;
    struct buf line;

    (void)envoy_rollout_step(&rollout, &wanted, is_new, answers, now_ms);
    buf_init(&line, 64);
    for (size_t k = 0; k < COUNT(shown); k++) {
        for (size_t i = 0; (e = map_each(&rollout.offers[shown[k]], &i));)
            buf_add(&line, buf_str(((const struct envoy_offer *)e->value)->text));
        buf_addc(&line, '/');
    }
    CHECK_STR(buf_str(&line), want);
    CHECK_INT(rollout.offers[XDS_ENDPOINTS].count, rollout.offers[XDS_CLUSTER].count);
    buf_done(&line);
}

#define ANSWERED      ((struct envoy_answers){0})
#define PENDING(type) ((struct envoy_answers){.pending = BIT(type)})

static void begin_with_a(void)
{
    want("a");
    check_step(true, ANSWERED, 1, "a/a/a/");
}

static void end(void)
{
    envoy_rollout_done(&rollout);
    envoy_config_done(&wanted);
}

TEST(a_change_of_endpoints_changes_no_other_type)
{
    begin_with_a();
    want("a");
    envoy_resources_done(&wanted.resources[XDS_ENDPOINTS]);
    put(&wanted.resources[XDS_ENDPOINTS], "a", "moved");
    CHECK_INT(envoy_rollout_step(&rollout, &wanted, true, ANSWERED, 2), BIT(XDS_ENDPOINTS));
    end();
}

TEST(each_step_waits_for_the_answer_to_the_one_before)
{
    begin_with_a();
    want("b");
    check_step(true, ANSWERED, 2, "ab/a/a/");
    check_step(false, PENDING(XDS_CLUSTER), 3, "ab/a/a/");
    check_step(false, ANSWERED, 4, "ab/b/a/");
    check_step(false, PENDING(XDS_LISTENER), 5, "ab/b/a/");
    CHECK(!envoy_rollout_is_complete(&rollout));
    check_step(false, ANSWERED, 6, "ab/b/b/");
    CHECK(envoy_rollout_is_complete(&rollout));
    check_step(false, PENDING(XDS_ROUTE), 100000, "ab/b/b/");
    check_step(false, ANSWERED, 200000, "ab/b/b/");
    CHECK_INT(rollout.next_ms, 200000 + ENVOY_UNUSED_MS);
    check_step(false, ANSWERED, rollout.next_ms, "b/b/b/");
    CHECK_INT(rollout.next_ms, 0);
    end();
}

TEST(a_change_during_a_round_waits_for_the_next)
{
    begin_with_a();
    want("b");
    check_step(true, ANSWERED, 2, "ab/a/a/");
    want("c");
    check_step(true, PENDING(XDS_CLUSTER), 3, "ab/a/a/");
    check_step(false, ANSWERED, 4, "ab/b/a/");
    check_step(false, ANSWERED, 5, "abc/b/b/");
    end();
}

TEST(a_step_without_an_answer_ends_in_time)
{
    begin_with_a();
    want("b");
    check_step(true, ANSWERED, 2, "ab/a/a/");
    CHECK_INT(rollout.next_ms, 2 + ENVOY_STEP_MS);
    check_step(false, PENDING(XDS_CLUSTER), rollout.next_ms, "ab/b/a/");
    end();
}

TEST(unused_clusters_stay_while_something_is_refused_or_when_they_return)
{
    const struct envoy_answers refused = {.refused = BIT(XDS_ROUTE)};

    begin_with_a();
    want("b");
    check_step(true, ANSWERED, 2, "ab/a/a/");
    check_step(false, ANSWERED, 3, "ab/b/a/");
    check_step(false, ANSWERED, 4, "ab/b/b/");
    check_step(false, refused, 5, "ab/b/b/");
    check_step(false, refused, 100000, "ab/b/b/");
    check_step(false, ANSWERED, 100001, "ab/b/b/");
    want("a");
    check_step(true, ANSWERED, 100002, "ab/a/b/");
    check_step(false, ANSWERED, 200000, "ab/a/a/");
    end();
}

TEST(files_get_all_at_once_and_lose_the_unused_later)
{
    const struct envoy_answers absent = {.is_absent = true};

    begin_with_a();
    want("b");
    check_step(true, absent, 2, "ab/b/b/");
    check_step(false, absent, 2 + ENVOY_UNUSED_MS, "b/b/b/");
    end();
}

static void check_filters(const char *in_use, const char *idle)
{
    const struct envoy_offer *f = map_get(&rollout.offers[XDS_FILTER], STR("f")),
                             *g = map_get(&rollout.offers[XDS_FILTER], STR("g"));

    CHECK_STR(buf_str(f->text), in_use);
    CHECK_STR(buf_str(g->text), idle);
}

static void want_filters(const char *text)
{
    want(text);
    put(&wanted.resources[XDS_FILTER], "f", text);
    put(&wanted.resources[XDS_FILTER], "g", text);
    map_put(&wanted.idle_filters, STR("g"), &wanted);
}

TEST(filters_come_before_the_routes_that_use_them_and_become_idle_after)
{
    want_filters("a");
    check_step(true, ANSWERED, 1, "a/a/a/");
    want_filters("b");
    check_step(true, ANSWERED, 2, "ab/a/a/");
    check_filters("a", "a");
    check_step(false, ANSWERED, 3, "ab/a/a/");
    check_step(false, PENDING(XDS_FILTER), 4, "ab/a/a/");
    check_filters("b", "a");
    check_step(false, ANSWERED, 5, "ab/b/a/");
    check_step(false, ANSWERED, 6, "ab/b/b/");
    check_step(false, PENDING(XDS_ROUTE), 7, "ab/b/b/");
    check_filters("b", "a");
    CHECK(!envoy_rollout_is_complete(&rollout));
    check_step(false, ANSWERED, 8, "ab/b/b/");
    check_filters("b", "b");
    CHECK(envoy_rollout_is_complete(&rollout));
    end();
}

TEST(a_start_waits_for_names_only_briefly_and_a_change_again)
{
    const struct envoy_answers starting = {.is_starting = true};

    begin_with_a();
    put(&wanted.unwarmed, "a", "A");
    check_step(false, ANSWERED, 100000, "a/a/a/");
    check_step(false, starting, 100001, "a/a/a/");
    CHECK_INT(rollout.next_ms, 100001 + ENVOY_START_MS);
    check_step(false, starting, rollout.next_ms, "A/a/a/");
    check_step(true, ANSWERED, 200000, "A/a/a/");
    want("a");
    put(&wanted.unwarmed, "a", "another");
    check_step(true, ANSWERED, 200001, "a/a/a/");
    end();
}

TEST(a_secret_with_files_alternates)
{
    static const char *const texts[] = {"/f", "/./f", "/f"};
    int64_t now_ms = 1;

    put(&wanted.resources[XDS_SECRET], "s", texts[0]);
    put(&wanted.respelled, "s", texts[1]);
    for (size_t i = 0; i < COUNT(texts); i++, now_ms = rollout.next_ms) {
        const struct envoy_offer *o;

        CHECK(envoy_rollout_step(&rollout, &wanted, i == 0, ANSWERED, now_ms));
        CHECK(!envoy_rollout_step(&rollout, &wanted, false, ANSWERED, now_ms + 1));
        o = map_get(&rollout.offers[XDS_SECRET], STR("s"));
        CHECK_STR(buf_str(o->text), texts[i]);
    }
    end();
}
