#include "test/test.h"

#include "mesh/format/ignore.h"

TEST(patterns_match_as_those_of_git)
{
    static const struct {
        const char *text, *path;
        bool is_folder;
        enum ignore_verdict verdict;
    } rows[] = {
        {"values.yaml", "a/b/values.yaml", false, IGNORE_EXCLUDED},
        {"values.yaml", "my-values.yaml", false, IGNORE_NO_MATCH},
        {"/values.yaml", "a/values.yaml", false, IGNORE_NO_MATCH},
        {"/values.yaml \r\n", "values.yaml", false, IGNORE_EXCLUDED},
        {"# *\n\n", "a", false, IGNORE_NO_MATCH},
        {"*.json\n!rule?.json", "rules.json", false, IGNORE_INCLUDED},
        {"!a\na", "a", false, IGNORE_EXCLUDED},
        {"ci/", "ci", false, IGNORE_NO_MATCH},
        {"ci/", "a/ci", true, IGNORE_EXCLUDED},
        {"a/*.yml", "a/b/c.yml", false, IGNORE_NO_MATCH},
        {"a/**/c.yml", "a/c.yml", false, IGNORE_EXCLUDED},
        {"**/b/c", "b/b/x/b/c", false, IGNORE_EXCLUDED},
        {"**/b/c", "b/c/d", false, IGNORE_NO_MATCH},
        {"a/**", "a", true, IGNORE_NO_MATCH},
        {"a/**", "a/b/c", false, IGNORE_EXCLUDED},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(ignore_match(str_from(rows[i].text), str_from(rows[i].path), rows[i].is_folder),
                  rows[i].verdict);
}
