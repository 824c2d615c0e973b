/* The rows of the modules name commands, flags and groups by text, which no compiler checks. */
#include "cmd/commands.h"

#include "cmd/cli/module.h"
#include "cmd/help.h"
#include "test/test.h"

static const struct command *find(const char *name)
{
    const struct command *c, *found = NULL;

    for (size_t i = 0; (c = command_at(i)); i++) {
        if (strcmp(c->name, name) != 0)
            continue;
        CHECK(!found);
        found = c;
    }
    CHECK(found);
    return found;
}

static size_t count_flags(const struct command *c, const char *name)
{
    size_t count = 0;

    for (size_t i = 0; c && i < c->flag_count; i++)
        count += strcmp(c->flags[i].name, name) == 0;
    return count;
}

TEST(each_command_of_a_module_is_listed_once_and_in_its_group)
{
    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        for (size_t i = 0; i < (*m)->command_count; i++) {
            const struct command *c = find((*m)->commands[i].name);

            if (c && !command_is_hidden(c))
                CHECK_STR(str_from(help_group_name(help_group_of(c))), (*m)->group);
        }
    }
}

TEST(each_flag_of_a_module_is_in_its_command_once)
{
    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        for (const struct command_addition *x = (*m)->additions; x && x->command; x++) {
            const struct command *c = find(x->command);

            for (size_t i = 0; i < x->flag_count; i++)
                CHECK_INT(count_flags(c, x->flags[i].name), 1);
        }
    }
}
