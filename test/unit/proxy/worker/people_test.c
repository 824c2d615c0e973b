/* Which accounts are those of people. */
#include "proxy/worker/people.h"

#include "mesh/os/account.h"
#include "test/test.h"

TEST(login_defs_says_where_the_ids_of_people_begin)
{
    static const struct {
        const char *text;
        uint32_t first;
    } rows[] = {
        {"", 1000},
        {"UID_MIN\t\t 500\r\n", 500},
        {"#UID_MIN 500\nSUB_UID_MIN 100000\nSYS_UID_MIN 100\n", 1000},
        {"UID_MIN 5000\n", 5000},
        {"UID_MIN 5000\nSYS_UID_MAX 999\n", 1000},
        {"UID_MIN 500\nSYS_UID_MAX 999\n", 500},
        {"UID_MIN 0\n", 1000},
        {"UID_MIN many\n", 1000},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(account_first_person(str_from(rows[i].text)), rows[i].first);
}

TEST(everybody_is_a_person_but_the_system_and_the_program)
{
    static const struct program program = {.port = 80, .user = 2001};
    static const struct {
        struct socket_owner caller;
        bool is_person;
    } rows[] = {
        {{OWNER_KNOWN, 0, 0}, false},         {{OWNER_KNOWN, 999, 0}, false},
        {{OWNER_KNOWN, 1000, 0}, true},       {{OWNER_KNOWN, 2001, 0}, false},
        {{OWNER_KNOWN, 3000, 0}, false},      /* the agent */
        {{OWNER_KNOWN, 60001, 0}, true},      /* systemd-homed */
        {{OWNER_KNOWN, 61184, 0}, false},     /* DynamicUser */
        {{OWNER_KNOWN, 65534, 0}, false},     /* nobody */
        {{OWNER_KNOWN, 100033, 0}, true},     /* in a rootless container */
        {{OWNER_KNOWN, 1879048193, 0}, true}, /* from a directory */
        {{OWNER_CLOSED, 2001, 0}, false},     {{OWNER_CLOSED, CALLER_KEY_NOBODY, 0}, true},
        {{OWNER_GONE, 0, 0}, true},           {{OWNER_ELSEWHERE, 0, 0}, false},
    };
    struct owners *o = owners_new();
    struct people p;

    people_init(&p);
    p.own_id = 3000;
    people_set(&p, STR("orders"), &program, 1);
    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(people_have(&p, o, &rows[i].caller, 0), rows[i].is_person);
    people_done(&p);
    owners_free(o);
}

TEST(a_service_gets_no_unit_in_which_people_run_programs)
{
    static const char *const names[] = {"user", "cron", "ssh"};
    struct people p;

    people_init(&p);
    for (size_t i = 0; i < COUNT(names); i++) {
        people_set(&p, str_from(names[i]), NULL, 0);
        CHECK(!*p.units[0] && !*p.units[1]);
    }
    people_set(&p, STR("users"), NULL, 0);
    CHECK_TEXT(p.units[0], "users.service");
    people_done(&p);
}
