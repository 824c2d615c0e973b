/* The message for a name that no service has, and the service that it suggests. */
#include "test/test.h"

#include "mesh/schema/missing_service.h"

static const char *const known[] = {"web.default.svc.cluster.local",
                                    "web.default",
                                    "web",
                                    "db",
                                    "reviews.shop",
                                    "review2.shop",
                                    "www.example.com"};

static struct str message(struct arena *a, const char *typed, const char *where)
{
    struct missing_service m = {.arena = a, .name = str_from(typed)};

    for (size_t i = 0; i < COUNT(known); i++)
        missing_service_compare(&m, str_from(known[i]), str_from(known[i]));
    return missing_service_text(&m, str_from(where));
}

TEST(the_most_similar_service_is_suggested_in_its_shortest_spelling)
{
    static const struct {
        const char *typed, *meant;
    } rows[] = {
        {"wbe", "web"},
        {"default/wbe", "web"},
        {"wbe.default.svc.cluster.local", "web"},
        {"web.defualt", "web"},
        {"reviws", "reviews.shop"},
        {"review2", "review2.shop"},
        {"www.exmaple.com", "www.example.com"},
        {"www.other.org", NULL}, /* a host name is compared as a whole */
        {"api", NULL},
        {"mq", NULL},
        {"d", NULL},
        {"", NULL},
        {"db", NULL}, /* what was typed is never suggested */
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const char *advice = rows[i].meant ? arena_printf(&a, "did you mean %s?", rows[i].meant).p
                                           : "weft get services lists them";

        CHECK_TEXT(message(&a, rows[i].typed, "").p,
                   arena_printf(&a, "there is no service %s; %s", rows[i].typed, advice).p);
    }
    CHECK_TEXT(message(&a, "wbe", " that shop sees").p,
               "there is no service wbe that shop sees; did you mean web?");
    arena_done(&a);
}
