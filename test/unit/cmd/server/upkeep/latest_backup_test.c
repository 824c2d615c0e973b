/* When latest.backup is due. test/e2e/pki/test_renewal.py has the work itself. */
#include "cmd/server/upkeep/latest_backup.h"
#include "test/test.h"

TEST(a_change_counts_and_what_a_mesh_writes_by_itself_does_not)
{
    static const char *const changes[] = {
        "/head",       "/undo",       "/reg/host/1",         "/reg/service/a/b", "/eject/1",
        "/token/1",    "/operator/1", "/labels/a/b",         "/machine/a/b",     "/ca",
        "/secret/jwt", "/settings",   "/acme/certificate/a", "/server/1",        "/a-later-kind"};
    static const char *const routine[] = {
        "/audit/1",         "/audit-head", "/backup/backup", "/away/1",    "/failing/1",
        "/reg/workloads/1", "/certs/1/2",  "/caller/a/b c",  "/running",   "/operator-use/1",
        "/provider-keys/a", "/envoy/1",    "/obj/1/2",       "/rev/00001", "/tx/1"};

    for (size_t i = 0; i < COUNT(changes); i++)
        CHECK(latest_backup_follows(str_from(changes[i])));
    for (size_t i = 0; i < COUNT(routine); i++)
        CHECK(!latest_backup_follows(str_from(routine[i])));
}

TEST(it_is_due_after_a_change_a_daily_backup_and_a_return_to_an_older_state)
{
    const struct backup_state s = {.made_ms = 1,
                                   .point = {.epoch = "a", .seq = 10, .daily_ms = 5},
                                   .copied_by = backup_command_sum("cp")};
    const struct {
        struct backup_point now;
        int64_t changed_seq;
        const char *command;
        enum backup_step due;
    } rows[] = {
        {{"a", 10, 0, 5}, 10, "cp", BACKUP_NOTHING},
        {{"a", 99, 0, 5}, 10, NULL, BACKUP_NOTHING}, /* only routine writes since */
        {{"a", 11, 0, 5}, 11, "cp", BACKUP_MAKE},
        {{"a", 10, 0, 6}, 0, "cp", BACKUP_MAKE},
        {{"b", 10, 0, 5}, 0, "cp", BACKUP_MAKE},
        {{"a", 9, 0, 5}, 0, "cp", BACKUP_MAKE},
        {{"a", 10, 0, 5}, 0, "scp", BACKUP_COPY},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(latest_backup_due(&s, &rows[i].now, rows[i].changed_seq, rows[i].command),
                  rows[i].due);
    CHECK_INT(latest_backup_due(&(struct backup_state){0}, &(struct backup_point){0}, 0, NULL),
              BACKUP_MAKE);
}

TEST(a_slow_backup_is_made_less_often_but_within_a_minute)
{
    CHECK_INT(latest_backup_gap_ms(0), LATEST_GAP_SHORT_MS);
    CHECK_INT(latest_backup_gap_ms(2000), 20000);
    CHECK(latest_backup_gap_ms(3600000) + LATEST_ROUND_MS < 60000);
}

TEST(servers_never_begin_together_and_each_begins_in_every_round)
{
    for (size_t count = 1; count <= 7; count++) {
        for (int64_t at = 0; at < 2 * LATEST_ROUND_MS; at += 97) {
            size_t beginning = 0;

            for (size_t i = 0; i < count; i++) {
                const int64_t wait_ms = latest_backup_wait_ms(i, count, at);

                beginning += wait_ms == 0;
                CHECK(wait_ms >= 0 && wait_ms < LATEST_ROUND_MS);
                CHECK_INT(latest_backup_wait_ms(i, count, at + wait_ms), 0);
            }
            CHECK(count == 1 ? beginning == 1 : beginning <= 1);
        }
    }
}
