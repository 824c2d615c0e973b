/* Whether a host is well. */
#include "cmd/common/host_verdict.h"

#include "mesh/format/json.h"
#include "test/test.h"

#define NOW_MS 1700000000000ll /* 2023-11-14T22:13:20Z */

static struct node *parse(const char *text, struct arena *a)
{
    struct str json = arena_str(a, str_from(text));
    struct node *root = NULL;
    struct err err;

    for (char *p = strchr(str_cstr(json), '\''); p; p = strchr(p, '\''))
        *p = '"';
    CHECK_INT(json_read(json, a, &root, &err), 0);
    return root;
}

#define ACTIVE(more)    "{'state':'active'" more "}"
#define CONNECTED(more) ACTIVE(",'connected':true" more)
#define IN_SYNC(more)   CONNECTED(",'inSync':true" more)

TEST(each_state_of_a_host_has_its_verdict_whichever_side_judges)
{
    /* clang-format off */
    static const struct {
        const char *host, *condition;
        unsigned reasons;
    } rows[] = {
        {IN_SYNC(""),                                         "ok",      0},
        {IN_SYNC(",'problems':['p'],'restarting':true"),      "ok",      0},
        {IN_SYNC(",'problems':[],'notes':['n']"),             "ok",      0},
        {IN_SYNC(",'withdrawn':[{}],'awaited':true"),         "ok",      0},
        {CONNECTED(",'syncUnknown':true"),                    "ok",      0},
        {"{'state':'pending','refusedLabels':['l']}",         "pending", 0},
        {ACTIVE(",'retired':true"),                           "retired", 0},
        {ACTIVE(",'shutDown':true"),                          "off",     0},
        {ACTIVE(""),                                          "away",    BIT(HOST_AWAY)},
        {ACTIVE(",'refusedLabels':['l']"),                    "away",    BIT(HOST_AWAY) | BIT(HOST_REFUSED_LABELS)},
        {ACTIVE(",'joined':'2023-11-14T22:00:00Z'"),          "away",    BIT(HOST_AWAY) | BIT(HOST_NEW)},
        {ACTIVE(",'joined':'2023-11-14T21:50:00Z'"),          "away",    BIT(HOST_AWAY)},
        {ACTIVE(",'joined':'2023-11-14T22:00:00Z','services':['s']"), "away", BIT(HOST_AWAY)},
        {ACTIVE(",'awaited':true"),                           "awaited", BIT(HOST_AWAY) | BIT(HOST_AWAITED)},
        {ACTIVE(",'awaited':true,'unknown':true"),            "unknown", BIT(HOST_AWAY) | BIT(HOST_AWAITED) | BIT(HOST_UNKNOWN)},
        {CONNECTED(""),                                       "behind",  BIT(HOST_BEHIND)},
        {CONNECTED(",'awaited':true"),                        "behind",  BIT(HOST_BEHIND) | BIT(HOST_AWAITED)},
        {CONNECTED(",'problems':['p']"),                      "problem", BIT(HOST_BEHIND) | BIT(HOST_PROBLEMS)},
        {CONNECTED(",'refused':'why'"),                       "problem", BIT(HOST_REFUSES_REVISION)},
        {IN_SYNC(",'refusedServices':[{}]"),                  "problem", BIT(HOST_REFUSED_SERVICES)},
        {IN_SYNC(",'refusedLabels':['l']"),                   "problem", BIT(HOST_REFUSED_LABELS)},
        {IN_SYNC(",'problems':['p']"),                        "problem", BIT(HOST_PROBLEMS)},
        {IN_SYNC(",'rival':'10.0.0.2'"),                      "problem", BIT(HOST_RIVAL)},
    };
    /* clang-format on */
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct node *host = parse(rows[i].host, &a);
        struct host_verdict v;

        host_verdict_add(host, NOW_MS, &a);
        v = host_verdict_of(host);
        if (!str_eq(v.condition, str_from(rows[i].condition)) || v.reasons != rows[i].reasons ||
            v.is_well != (rows[i].reasons == 0))
            fail_msg("row %zu: %.*s, %#x", i, STR_ARG(v.condition), v.reasons);
    }
    arena_done(&a);
}

TEST(the_verdict_of_a_later_server_holds_even_for_an_unknown_reason)
{
    struct host_verdict v;
    struct arena a;

    arena_init(&a);
    v = host_verdict_of(
        parse(IN_SYNC(",'verdict':{'well':false,'condition':'hot','reasons':['heat']}"), &a));
    CHECK(!v.is_well && v.reasons == 0);
    CHECK_STR(v.condition, "hot");
    arena_done(&a);
}
