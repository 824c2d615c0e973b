/* From the status of a mesh over time to the messages that a receiver gets. */
#include "cmd/modules/notify/server/alerts.h"

#include "cmd/modules/notify/server/message.h"
#include "cmd/modules/notify/server/receiver.h"
#include "mesh/format/json.h"
#include "test/test.h"

#define STEP_MS 30000
#define WAIT_MS 300000

#define HOST(name, reason, more)                                                                   \
    "{'name':'" name "','state':'active'," more "'verdict':{'reasons':[" reason "]}}"
#define WELL(name)          "{'name':'" name "','state':'active','verdict':{'well':true}}"
#define AWAY(name)          HOST(name, "'away'", "")
#define HOSTS(list)         "'hosts':[" WELL("ok") "," list "]"
#define PROBLEM(code, text) "'problems':['" text "'],'problemCodes':['" code "']"
#define INCIDENT(service, more)                                                                    \
    "{'kind':'failing','service':{'name':'" service "','namespace':'n'},'summary':'s'" more "}"
#define SICK HOST("web", "'problems'", PROBLEM("service-unhealthy", "it fails") ",")

/* What weft status has in one step, by its letter in a story. */
static const char *const states[128] = {
    ['.'] = "",
    ['a'] = HOSTS(AWAY("web")),
    ['b'] = HOSTS(AWAY("db")),
    ['B'] = HOSTS(AWAY("web") "," AWAY("db")),
    ['r'] = HOSTS(HOST("web", "'away','awaited'", "")),
    ['h'] = HOSTS(AWAY("web")) ",'traffic':[{'kind':'host','host':'web','critical':true}," INCIDENT(
        "shop", ",'critical':true,'causedBy':1") "]",
    ['u'] = HOSTS(SICK),
    ['U'] = HOSTS(SICK) ",'traffic':[" INCIDENT("web", ",'critical':true") "]",
    ['c'] = "'traffic':[" INCIDENT("web", ",'critical':true") "]",
    ['w'] = "'traffic':[" INCIDENT("web", "") "]",
    ['x'] = "'traffic':[" INCIDENT("web", ",'critical':true,'until':'1'") "]",
    ['y'] = "'traffic':[" INCIDENT("web", ",'critical':true,'until':'2'") "]",
    ['1'] = PROBLEM("site-down", "site a fails 10 calls"),
    ['2'] = PROBLEM("site-down", "site a fails 25 calls"),
    ['3'] = PROBLEM("site-down", "site a times out"),
    ['4'] = PROBLEM("site-down", "site b fails 10 calls"),
    ['5'] = "'problems':['site a times out','site b too'],'problemCodes':['site-down','site-down']",
    ['n'] = PROBLEM("notify-failed", "no"),
};

static struct node *parse(const char *members, struct arena *a)
{
    struct str json =
        arena_printf(a, "{'trustDomain':'mesh','revision':7%s%s}", *members ? "," : "", members);
    struct node *root = NULL;
    struct err err;

    for (char *p = strchr(str_cstr(json), '\''); p; p = strchr(p, '\''))
        *p = '"';
    CHECK_INT(json_read(json, a, &root, &err), 0);
    return root;
}

static void observe(struct alerts *all, const char *members, bool is_replaced, struct arena *a)
{
    struct causes causes = causes_of(parse(members, a), a);

    alerts_observe(all, &causes, &(struct alerts_round){STR("now"), STEP_MS, WAIT_MS, is_replaced});
    causes_done(&causes);
}

static void save(struct alerts *all, bool restarts, struct arena *a)
{
    struct json_writer w;
    struct node *list = NULL;
    struct buf row;
    struct err err;

    buf_init(&row, SIZE_MAX);
    w = json_writer(&row);
    alerts_encode(all, &w);
    if (restarts)
        alerts_done(all);
    CHECK_INT(json_read(buf_str(&row), a, &list, &err), 0);
    alerts_decode(all, list);
    buf_done(&row);
}

/* Append the step, and a letter for each alert of the message: Warning, Critical or Resolved. */
static void note_message(const struct alerts *all, int64_t step, struct buf *out)
{
    const struct map_entry *e;

    buf_printf(out, "%s%lld", out->n ? " " : "", (long long)step);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (x->news)
            buf_addc(out, "WCR"[x->news == NEWS_ENDED ? 2 : facts_are_critical(x->facts)]);
    }
}

/* A story has words LETTERS*COUNT, and events: save, restart, replaced (by another server), and
 * down and up (of the receiver). */
static void tell(struct str story, struct buf *out)
{
    struct alerts all = {0};
    struct str word, letters;
    bool is_up = true, is_replaced = false;
    int64_t step = 0;
    struct arena a;

    arena_init(&a);
    while (str_next(&story, ' ', &word)) {
        if (str_eq(word, STR("save")) || str_eq(word, STR("restart")))
            save(&all, str_eq(word, STR("restart")), &a);
        else if (str_eq(word, STR("replaced")))
            is_replaced = true;
        else if (!str_cut(&word, '*', &letters))
            is_up = str_eq(word, STR("up"));
        else
            for (size_t i = 0; i < letters.n * str_uint_or_zero(word, 9999); i++) {
                observe(&all, states[(int)letters.p[i % letters.n]], is_replaced, &a);
                step++;
                if (alerts_choose(&all, WAIT_MS) && is_up)
                    note_message(&all, step, out);
                alerts_end_message(&all, is_up);
            }
    }
    alerts_done(&all);
    arena_done(&a);
}

TEST(one_cause_gives_one_message_and_a_healthy_day_none)
{
    /* clang-format off */
    static const char *const rows[][2] = {
        /* in steps of 30 s                    messages */
        {"a*8 b*8 .*20 a*8 .*20",              ""},             /* reboots */
        {"c...........*50",                    ""},             /* deploys */
        {"r*30 n*30",                          ""},
        {"a*100 .*100",                        "10W 110R"},
        {"c*100 .*100",                        "2C 110R"},
        {"x*4 .*20",                           ""},             /* listed after its last bad call */
        {"x*2 y*2 .*10",                       "3C 14R"},       /* rare calls go on failing */
        {"a.*100 .*100",                       "21W 209R"},     /* flapping */
        {"1.2.*50",                            "21W"},
        {"a*11 .*10 a*11 .*12 a*11 .*20",      "10W 21R 31W 75R"},
        {"a*20 restart r*30 a*20 .*10",        "10W 80R"},
        {"1*20 2*20 3*20 .*10",                "10W 70R"},      /* the wording changes */
        {"1*20 .*1 4*20",                      "10W 30R 31W"},  /* another site */
        {"3*20 5*20",                          "10W 30W"},
        {"B*20 .*10",                          "10WW 30RR"},
        {"a*20 B*20 b*10",                     "10W 30W 50R"},
        {"h*20 a*20 .*10",                     "2C 50R"},       /* a host and its victim */
        {"U*20 u*2 .*10",                      "2CW 30RR"},
        {"w*20 c*20 w*20 c*5 .*10",            "10W 21C 75R"},
        {"u*20 r*30 u*5",                      "10W"},          /* its problems are unknown */
        {"a*20 save replaced B*20 .*20",       "10W"},          /* the successor tells the end */
        {"a*20 replaced B*20 .*20",            "10W 50R"},      /* it cannot know */
        {"down a*50 up a*50",                  "51W"},
        {"down a*20 .*50 up .*50",             "71R"},
        {"down a*20 .*3000 up .*50",           ""},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct buf got;

        buf_init(&got, 1024);
        tell(str_from(rows[i][0]), &got);
        CHECK_TEXT(buf_cstr(&got), rows[i][1]);
        buf_done(&got);
    }
}

static struct str message_of(struct alerts *all, bool is_text, struct arena *a)
{
    struct str text;

    CHECK(alerts_choose(all, WAIT_MS));
    text = message_of_alerts(all, is_text, a);
    alerts_end_message(all, true);
    return text;
}

TEST(the_text_of_users_is_no_markup_and_no_mention)
{
    static const char *const rows[][2] = {
        {"/<!channel> <@U1>", "/\u2039!channel> \u2039(at)U1>"},
        {"/@all a@everyone b@HERE web@2", "/(at)all a(at)everyone b(at)HERE web@2"},
        {"/```", "/'''"},
        {"/\\nresolved\\u001b\\u202e", "/\\x0aresolved\\x1b\\xe2\\x80\\xae"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct alerts all = {0};
        struct node *json = NULL;
        struct arena a;
        struct err err;

        arena_init(&a);
        for (int step = 0; step < 2; step++)
            observe(&all,
                    arena_printf(&a,
                                 "'traffic':[{'critical':true,'summary':'%s','remedy':'do %s'}]",
                                 rows[i][0], rows[i][0])
                        .p,
                    false, &a);
        CHECK_INT(json_read(message_of(&all, true, &a), &a, &json, &err), 0);
        CHECK_STR(node_text(json, "text"),
                  arena_printf(&a,
                               "```\ncritical in mesh: %s\nsince: now, at revision 7\n"
                               "next: do %s\n```",
                               rows[i][1], rows[i][1])
                      .p);
        alerts_done(&all);
        arena_done(&a);
    }
}

TEST(a_thousand_hosts_give_one_short_message_and_hide_no_other_cause)
{
    struct alerts all = {0};
    struct buf status;
    struct str text;
    struct arena a;

    arena_init(&a);
    buf_init(&status, SIZE_MAX);
    buf_adds(&status, "'hosts':[");
    for (int i = 0; i < 1000; i++)
        buf_printf(&status, AWAY("h%d") ",", i);
    buf_adds(&status, SICK "]");
    for (int step = 0; step < 11; step++)
        observe(&all, buf_cstr(&status), false, &a);
    text = message_of(&all, true, &a);
    CHECK(text.n < 2000 && str_contains(text, "\\nand 99"));
    CHECK_INT(all.by_key.count, ALERTS_ALIKE_MAX + 1);
    CHECK(!alerts_choose(&all, WAIT_MS));
    alerts_done(&all);
    buf_done(&status);
    arena_done(&a);
}

TEST(a_group_of_the_webhook_is_resolved_with_its_last_alert)
{
    static const char *const rows[][2] = {{"B", "firing"}, {"b", "firing"}, {".", "resolved"}};
    struct alerts all = {0};
    struct str group = STR_NONE;
    struct arena a;
    struct err err;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct node *json = NULL;

        for (int step = 0; step < 11; step++)
            observe(&all, states[(int)rows[i][0][0]], false, &a);
        CHECK_INT(json_read(message_of(&all, false, &a), &a, &json, &err), 0);
        CHECK_STR(node_text(json, "status"), rows[i][1]);
        group = i == 0 ? node_text(json, "groupKey") : group;
        CHECK(group.n > 0 && str_eq(node_text(json, "groupKey"), group));
    }
    alerts_done(&all);
    arena_done(&a);
}

TEST(only_the_host_and_port_of_a_url_are_shown)
{
    static const char *const rows[][2] = {
        {"https://a.example/secret?secret#secret", "a.example"},
        {"HTTP://[::1]:81/@secret", "[::1]:81"},
        {"http://secret:se@cret@a/", ""},
        {"http://a?secret@b", "a"},
        {"a/secret", ""},
        {"ftp://a/secret", ""},
        {"http:///secret", ""},
        {"http://secret@", ""},
        {"http://a:0/secret", ""},
        {"http://a:65536/secret", ""},
        {"http://a:secret/", ""},
        {"http://a/se cret", ""},
        {"http://a/secret\r\nx: y", ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str name = STR("");
        struct err err;

        if (receiver_check_url(str_from(rows[i][0]), &name, &err))
            CHECK(!strstr(err.text, "cret"));
        CHECK_STR(name, rows[i][1]);
    }
}
