/* When a member of etcd is added, removed or restarted. */
#include "cmd/server/storage/member_steps.h"

#include "test/test.h"

/* A letter for each member, which is also its URL: "a" votes, "A" is a learner, and "A?" has never
 * run. The name is the letter in lower case, and the ids count from 1. */
static const struct etcd_members *list_of(const char *letters)
{
    static const char names[] = "abcde";
    static struct etcd_members list;

    list = (struct etcd_members){0};
    for (const char *p = letters; *p; p++) {
        size_t i = (size_t)((*p | ' ') - 'a');

        if (*p == '?') {
            list.all[list.count - 1].name = STR("");
            continue;
        }
        list.all[list.count++] = (struct etcd_member){.id = i + 1,
                                                      .name = {names + i, 1},
                                                      .peer_urls = {names + i, 1},
                                                      .is_learner = *p != names[i]};
    }
    return &list;
}

/* The members with these letters. */
static uint32_t set_of(const struct etcd_members *list, const char *letters)
{
    uint32_t set = 0;

    for (size_t i = 0; i < list->count; i++)
        set |= strchr(letters, list->all[i].peer_urls.p[0]) ? BIT(i) : 0;
    return set;
}

TEST(only_a_listed_server_with_a_confirmed_list_changes_members)
{
    static const struct {
        struct own_facts own;
        bool has_list, may_act;
    } rows[] = {
        {{.has_folder = true}, true, true},
        {{.is_enlisted = true}, true, true},
        {{.has_folder = false}, true, false},
        {{.has_folder = true}, false, false},
        {{.has_folder = true, .is_calling = true}, true, false},
        {{.has_folder = true, .is_removed = true}, true, false},
        {{.has_folder = true, .is_twin = true}, true, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (member_may_act(&rows[i].own, rows[i].has_list ? list_of("abc") : NULL) !=
            rows[i].may_act)
            fail_msg("row %zu", i);
    }
}

#define WITH_DATA .has_data = true, .can_start = true

TEST(the_own_member_is_replaced_or_wiped_only_if_it_cannot_go_on)
{
    /* clang-format off */
    static const struct {
        const char *members; /* this machine is "b" */
        struct own_facts own;
        enum member_action action;
    } rows[] = {
        {"abc",  {.id = 2, WITH_DATA},                                    MEMBER_KEEP},
        /* a join */
        {"ac",   {.id = 0},                                               MEMBER_ADD},
        {"aB?c", {.id = 0},                                               MEMBER_BEGIN},
        {"aB?c", {.id = 2, .can_start = true, .has_present_peers = true}, MEMBER_AWAIT},
        {"aB?c", {.id = 2, .can_start = true},                            MEMBER_BEGIN},
        {"aB?c", {.id = 2, .has_present_peers = true},                    MEMBER_BEGIN},
        {"aB?c", {.id = 2, WITH_DATA},                                    MEMBER_AWAIT},
        {"aBc",  {.id = 2, WITH_DATA},                                    MEMBER_PROMOTE},
        /* the data is that of an earlier member */
        {"ac",   {.id = 9, WITH_DATA},                                    MEMBER_ADD},
        {"aB?c", {.id = 9, WITH_DATA},                                    MEMBER_BEGIN},
        {"abc",  {.id = 9, .name = STR_INIT("b"), WITH_DATA},             MEMBER_REPLACE},
        /* the creator of the cluster does not know its id yet */
        {"abc",  {.name = STR_INIT("b"), WITH_DATA},                      MEMBER_KEEP},
        {"abc",  {.name = STR_INIT("x"), WITH_DATA},                      MEMBER_REPLACE},
        /* a lost disk, and crashes */
        {"abc",  {.id = 2},                                               MEMBER_REPLACE},
        {"aBc",  {.id = 2},                                               MEMBER_REPLACE},
        {"abc",  {.id = 2, WITH_DATA, .starts = MEMBER_CRASHES_MAX},      MEMBER_KEEP},
        {"abc",  {.id = 2, WITH_DATA, .starts = MEMBER_CRASHES_MAX + 1},  MEMBER_REPLACE},
        /* the only member */
        {"b",    {.id = 2, WITH_DATA, .starts = MEMBER_CRASHES_MAX + 1},  MEMBER_KEEP},
        {"b",    {.id = 2},                                               MEMBER_KEEP},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct own_facts own = rows[i].own;
        struct member_step step;

        own.is_enlisted = true;
        own.peer_url = STR("b");
        step = member_next_step(&own, list_of(rows[i].members));
        if (step.action != rows[i].action)
            fail_msg("row %zu: %d", i, step.action);
        CHECK_INT(step.member ? step.member->id : 0, step.action == MEMBER_ADD ? 0 : 2);
    }
}

TEST(only_starts_in_a_row_that_the_settings_do_not_explain_count_as_crashes)
{
    CHECK_INT(member_count_starts(3, MEMBER_STARTED), 4);
    CHECK_INT(member_count_starts(3, MEMBER_SILENT), 3);
    CHECK_INT(member_count_starts(3, MEMBER_ANSWERED), 0);
    CHECK_INT(member_count_starts(3, MEMBER_MISCONFIGURED), 1);
}

TEST(a_stray_has_no_server_or_has_not_started_in_time)
{
    /* The rows are rounds that follow each other. */
    static const struct {
        int64_t now_ms;
        const char *members, *with_server;
        uint64_t stray;
    } rows[] = {
        {1000, "abc", "abc", 0},
        {2000, "abc", "ac", 2},
        {3000, "abC", "ab", 3},
        {100000, "abC?", "ab", 0},
        {100000 + MEMBER_UNSTARTED_MS, "abC?", "ab", 0},
        {100001 + MEMBER_UNSTARTED_MS, "abC?", "ab", 3},
        {200000, "abD?", "ab", 0}, /* the next one has its own time */
        {300000, "abD", "abd", 0},
    };
    struct unstarted_member unstarted = {0};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct etcd_members *list = list_of(rows[i].members);
        const struct etcd_member *x =
            member_find_stray(list, set_of(list, rows[i].with_server), &unstarted, rows[i].now_ms);

        if ((x ? x->id : 0) != rows[i].stray)
            fail_msg("row %zu", i);
    }
}

TEST(a_server_is_removed_only_if_the_other_voters_keep_a_majority)
{
    static const struct {
        const char *members, *failing; /* "a" is to be removed */
        bool is_allowed;
    } rows[] = {
        {"abc", "", true},    {"abc", "a", true},     {"abc", "b", false}, {"ab", "", true},
        {"a", "", false},     {"aB", "", false},      {"abC", "c", true},  {"abcD", "b", false},
        {"abcde", "b", true}, {"abcde", "bc", false}, {"bcd", "b", true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct etcd_members *list = list_of(rows[i].members);

        if (member_is_dispensable(list, set_of(list, rows[i].failing), STR("a")) !=
            rows[i].is_allowed)
            fail_msg("row %zu", i);
    }
    CHECK(!member_is_dispensable(NULL, 0, STR("a")));
}

TEST(a_member_restarts_for_new_authorities_once_and_only_while_all_answer)
{
    static const struct {
        struct restart_facts facts; /* checked, all answer, old trust, stopping */
        enum restart_step step;
    } rows[] = {
        {{true, true, true, false}, RESTART_STOP},
        {{true, true, true, true}, RESTART_AWAIT_END},
        {{true, true, false, false}, RESTART_DONE},
        {{true, false, true, false}, RESTART_POSTPONE},
        {{false, true, true, false}, RESTART_POSTPONE},
        /* the next server must not begin before this member is back */
        {{false, true, false, false}, RESTART_POSTPONE},
        {{true, false, false, false}, RESTART_POSTPONE},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (member_next_restart_step(rows[i].facts) != rows[i].step)
            fail_msg("row %zu", i);
    }
}

TEST(a_leader_is_checked_only_if_the_silent_servers_could_elect_another)
{
    CHECK(member_is_leader_suspect(true, 2, 3) && member_is_leader_suspect(true, 3, 5));
    CHECK(!member_is_leader_suspect(false, 2, 3));
    CHECK(!member_is_leader_suspect(true, 1, 3) && !member_is_leader_suspect(true, 0, 1));
    CHECK(!member_is_leader_suspect(true, 1, 2) && !member_is_leader_suspect(true, 2, 4));
}

TEST(a_leader_is_killed_only_if_it_still_leads_after_a_write_has_stalled)
{
    static const struct {
        const char *replies; /* by the letters below */
        enum leader_step end;
    } rows[] = {
        {"LTL", LEADER_KILL},          {"LOOTL", LEADER_KILL},      {"O", LEADER_LEAVE_ALONE},
        {"T", LEADER_LEAVE_ALONE},     {"LF", LEADER_LEAVE_ALONE},  {"LTO", LEADER_LEAVE_ALONE},
        {"LTT", LEADER_LEAVE_ALONE},   {"LOT", LEADER_LEAVE_ALONE}, {"LOOO", LEADER_LEAVE_ALONE},
        {"LOOTO", LEADER_LEAVE_ALONE},
    };
    static const char letters[] = {
        [REPLY_OK] = 'O', [REPLY_LEADS] = 'L', [REPLY_TIMEOUT] = 'T', [REPLY_FAILED] = 'F', '\0'};

    for (size_t i = 0; i < COUNT(rows); i++) {
        enum leader_step step = LEADER_ASK;

        for (const char *p = rows[i].replies; *p; p++) {
            CHECK(step != LEADER_KILL && step != LEADER_LEAVE_ALONE);
            step =
                member_next_leader_step(step, (enum leader_reply)(strchr(letters, *p) - letters));
        }
        if (step != rows[i].end)
            fail_msg("row %zu", i);
    }
}
