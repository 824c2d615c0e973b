/* The table of aliases. */
#include "proxy/worker/aliases.h"

#include "test/test.h"

static struct addr at(const char *text)
{
    struct addr a = {0};

    CHECK(addr_parse(str_from(text), &a));
    return a;
}

/* Returns the port of the service that has this alias, or 0. */
static uint16_t service_at(struct aliases *all, const char *text)
{
    const struct addr a = at(text);
    struct alias found;

    return aliases_find(all, &a, &found) ? found.service.port : 0;
}

TEST(a_port_without_an_address_is_one_of_this_host)
{
    const struct alias items[] = {{.at = {.port = 80}, .service.port = 1},
                                  {.at = at("192.0.2.2:80"), .service.port = 2}};
    struct aliases all;

    aliases_init(&all);
    CHECK_INT(service_at(&all, "127.0.0.1:80"), 0);
    aliases_set(&all, items, COUNT(items), NULL, 0);
    CHECK_INT(service_at(&all, "127.0.0.1:80"), 1);
    CHECK_INT(service_at(&all, "127.0.0.1:81"), 0);
    CHECK_INT(service_at(&all, "192.0.2.2:80"), 2);
    CHECK_INT(service_at(&all, "192.0.2.3:80"), 0);
    aliases_done(&all);
}

TEST(that_an_application_listens_is_forgotten_with_its_container)
{
    const struct alias one = {.at = at("192.0.2.2:80")};
    struct aliases all;
    struct alias found;

    aliases_init(&all);
    aliases_set(&all, &one, 1, NULL, 0);
    aliases_note_accepted(&all, &one.at);
    aliases_set(&all, &one, 1, NULL, 0);
    CHECK(aliases_find(&all, &one.at, &found) && found.has_accepted);
    aliases_set(&all, NULL, 0, NULL, 0);
    aliases_set(&all, &one, 1, NULL, 0);
    CHECK(aliases_find(&all, &one.at, &found) && !found.has_accepted);
    aliases_done(&all);
}

static void add_time(void *sum, struct str pair, int64_t last_ms)
{
    (void)pair;
    *(int64_t *)sum += last_ms;
}

TEST(known_callers_are_renewed_also_in_a_full_table)
{
    struct aliases all;
    int64_t sum = 0;
    char pair[16];

    aliases_init(&all);
    for (unsigned i = 0; i < ALIAS_CALLERS_MAX + 10; i++) {
        (void)snprintf(pair, sizeof(pair), "%u", i);
        aliases_note_caller(&all, str_from(pair), 1);
    }
    aliases_note_caller(&all, STR("0"), 3);
    aliases_each_caller(&all, add_time, &sum);
    CHECK_INT(sum, ALIAS_CALLERS_MAX + 2);
    aliases_done(&all);
}
