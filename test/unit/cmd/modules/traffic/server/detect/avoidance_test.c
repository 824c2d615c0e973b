/* The findings about instances that are avoided as failing. */
#include "cmd/modules/traffic/server/detect/avoidance.h"

#include "mesh/format/json.h"
#include "test/test.h"
#include "test/unit/fixtures/call_history.h"

static void add_text(void *arg, const struct traffic_finding *f)
{
    buf_printf(arg, "%.*s %.*s: %.*s\n", STR_ARG(f->kind), STR_ARG(f->instance), STR_ARG(f->text));
}

static void pass(struct history *h, struct calls c, int64_t seconds)
{
    history_begin(h, h->now_ms + seconds * 1000);
    history_add_calls(h, c, h->now_ms);
    history_age(h);
}

/* Check whom a server asks, and what it reports if c1 answers that it avoids w1. */
static void check(const struct history *h, size_t host_count, const char *want)
{
    const struct avoidance answer = {STR("c1"),           STR("a"),  STR("web"),
                                     STR("192.0.2.1:80"), STR("w1"), HISTORY_START_MS};
    struct map hosts;
    struct tries t;
    struct buf found;

    map_init(&hosts);
    buf_init(&found, SIZE_MAX);
    tries_init(&t, h);
    avoidance_choose_hosts(&t, &hosts);
    avoidance_report_answers(&t, &answer, 1, add_text, &found);
    CHECK_INT(hosts.count, host_count);
    CHECK_STR(buf_str(&found), want);
    tries_done(&t);
    buf_done(&found);
    map_done(&hosts);
}

#define FOUND(tries)                                                                               \
    "avoided w1: web.a: instance w1 is avoided as failing by callers such as c1: " tries           \
    " tries have failed there in ten minutes\n"

TEST(a_few_failures_after_many_successes_are_a_finding_if_a_caller_avoids_the_instance)
{
    struct history *h = history_new(HISTORY_START_MS);

    pass(h, (struct calls){.host = 1, .instance = 1, .end = END_SERVED, .count = 1000}, 10);
    check(h, 0, "");
    pass(h, (struct calls){.host = 1, .instance = 1, .end = END_FAILED, .count = 2}, 30);
    check(h, 0, "");
    pass(h, (struct calls){.host = 1, .instance = 1, .end = END_RETRIED, .count = 1}, 10);
    check(h, 1, FOUND("3"));
    for (unsigned host = 2; host < 10; host++)
        pass(h, (struct calls){.host = host, .instance = 1, .end = END_FAILED, .count = 1}, 1);
    check(h, 3, FOUND("11"));
    history_free(h);
}

TEST(an_answer_does_not_count_against_the_calls_of_others_or_without_recent_failures)
{
    struct history *h = history_new(HISTORY_START_MS);

    pass(h, (struct calls){.host = 1, .instance = 1, .end = END_FAILED, .count = 5}, 10);
    check(h, 1, FOUND("5"));
    pass(h, (struct calls){.host = 2, .instance = 1, .end = END_SERVED, .count = 100}, 1);
    check(h, 0, "");
    pass(h, (struct calls){.host = 2, .instance = 2, .end = END_SERVED, .count = 1}, 310);
    check(h, 0, "");
    history_free(h);
}

TEST(only_a_lasting_avoidance_for_failures_is_read)
{
    static const struct {
        const char *json;
        bool is_read;
    } rows[] = {
        {"{\"cause\":\"failing\",\"time\":\"2023-11-14T22:13:00Z\"}", true},
        {"{\"cause\":\"ejected\",\"time\":\"2023-11-14T22:13:00Z\"}", true},
        {"{\"cause\":\"slow\",\"time\":\"2023-11-14T22:13:00Z\"}", false},
        {"{\"cause\":\"failing\",\"time\":\"2023-11-14T22:13:15Z\"}", false},
        {"{\"cause\":\"failing\",\"time\":\"2023-11-14T22:13:00Z\",\"until\":\"2023-11-14T22:13:"
         "19Z\"}",
         false},
        {"{\"cause\":\"failing\"}", false},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct avoidance read;
        struct node *item;
        struct err err;

        CHECK_INT(json_read(str_from(rows[i].json), &a, &item, &err), 0);
        CHECK_INT(avoidance_read(item, HISTORY_START_MS, &a, &read), rows[i].is_read);
    }
    arena_done(&a);
}

TEST(a_mark_is_a_finding_until_it_ends_or_lapses)
{
    struct mark_row row = {.ns = STR("a"),
                           .service = STR("web"),
                           .instance = STR("w1"),
                           .mark = {.since_ms = 1000,
                                    .until_ms = 5000,
                                    .failed = 6,
                                    .calls = 7,
                                    .peer_calls = 20,
                                    .hosts = 3}};
    struct buf found;

    buf_init(&found, SIZE_MAX);
    avoidance_report_marks(&row, 1, 2000, add_text, &found);
    avoidance_report_marks(&row, 1, 5000, add_text, &found);
    row.mark.is_over = true;
    avoidance_report_marks(&row, 1, 2000, add_text, &found);
    CHECK_STR(buf_str(&found),
              "avoided w1: web.a: instance w1 is avoided as failing by all callers: the servers "
              "marked it when 6 of 7 calls had failed, from 3 hosts, against 0 of 20 at other "
              "instances\n");
    buf_done(&found);
}
