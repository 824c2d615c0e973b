/* What is due in the folder of daily backups. test/e2e/pki/test_renewal.py has the work itself. */
#include "cmd/server/upkeep/backup_folder.h"
#include "test/test.h"

#define HOUR_MS 3600000ll
#define NOW_MS  (500000 * HOUR_MS)

TEST(a_backup_is_due_each_day_and_after_a_change_of_the_authority)
{
    static const struct backup_mark mark = {.authority = {1}, .offline_ms = 5};
    const struct {
        struct backup_state state;
        const char *command;
        enum backup_step due;
    } rows[] = {
        {{.made_ms = 0, .mark = {{1}, 5}}, NULL, BACKUP_MAKE},
        {{.made_ms = NOW_MS - 23 * HOUR_MS, .mark = {{1}, 5}}, NULL, BACKUP_NOTHING},
        {{.made_ms = NOW_MS - 24 * HOUR_MS, .mark = {{1}, 5}}, NULL, BACKUP_MAKE},
        {{.made_ms = NOW_MS + HOUR_MS, .mark = {{1}, 5}}, NULL, BACKUP_NOTHING},
        {{.made_ms = NOW_MS + 2 * HOUR_MS, .mark = {{1}, 5}},
         NULL,
         BACKUP_MAKE}, /* a wrong clock */
        {{.made_ms = NOW_MS, .mark = {{2}, 5}}, NULL, BACKUP_MAKE},
        {{.made_ms = NOW_MS, .mark = {{1}, 0}}, NULL, BACKUP_MAKE}, /* it has the root's key */
        {{.made_ms = NOW_MS, .mark = {{1}, 5}}, "cp", BACKUP_COPY},
        {{.made_ms = NOW_MS, .mark = {{1}, 5}, .copied_by = backup_command_sum("cp")},
         "cp",
         BACKUP_NOTHING},
        {{.made_ms = NOW_MS, .mark = {{1}, 5}, .copied_by = backup_command_sum("cp")},
         "scp",
         BACKUP_COPY},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(backup_folder_due(&rows[i].state, &mark, rows[i].command, NOW_MS), rows[i].due);
}
