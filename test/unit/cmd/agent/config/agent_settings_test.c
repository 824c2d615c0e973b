/* agent.ini: the names and addresses at which the agent can be reached. */
#include "cmd/agent/config/settings.h"
#include "mesh/os/file.h"
#include "mesh/schema/level.h"
#include "test/test.h"

#include <unistd.h>

static int read_settings(const char *text, struct agent_settings *out, struct err *err)
{
    char dir[] = "/tmp/weft-settings.XXXXXX", path[64];
    struct err ignored;
    int rc;

    CHECK(mkdtemp(dir));
    (void)snprintf(path, sizeof(path), "%s/agent.ini", dir);
    CHECK_INT(file_write(path, str_from(text), 0600, &ignored), 0);
    rc = agent_settings_read(dir, dir, "s", NULL, out, err);
    CHECK_INT(unlink(path), 0);
    CHECK_INT(rmdir(dir), 0);
    return rc;
}

TEST(the_level_and_its_keys_are_ignored)
{
    static const struct {
        const char *text;
        bool differs;
    } rows[] = {
        {"[agent]\ncompatibility_level = 0.8\nharden_gateways = On\n", false},
        {"[agent]\ncompatibility_level = 0.7\n", false},
        {"[agent]\ncompatibility_level = 0.6\n", true},
        {"[agent]\ncompatibility_level = nonsense\n", true},
        {"[agent]\nresilient_defaults = off\n", true},
        {"[agent]\nseparate_cluster_local = false\n", true},
    };
    struct agent_settings s;
    struct err err;

    for (size_t i = 0; i < COUNT(rows); i++) {
        CHECK_INT(read_settings(rows[i].text, &s, &err), 0);
        CHECK_INT(level_differs(s.ignored), rows[i].differs);
        agent_settings_done(&s);
    }
    CHECK_INT(read_settings("[agent]\nworkers = 1\n", &s, &err), 0);
    CHECK(!s.ignored);
    agent_settings_done(&s);
}

static void put_file(const char *dir, const char *name, const char *text)
{
    struct err err;
    char path[64];

    (void)snprintf(path, sizeof(path), "%s/%s", dir, name);
    if (text)
        CHECK_INT(file_write(path, str_from(text), 0600, &err), 0);
}

TEST(the_age_of_a_host_decides_its_marks_but_not_its_firewall_checks)
{
    static const struct {
        const char *ini, *guard; /* a guard without a mask is one of 0.3.0 */
        bool is_standalone, is_on;
        uint32_t mask;
    } rows[] = {
        {"", NULL, false, true, CAPTURE_MARK_MASK},
        {"", "{}", false, true, CAPTURE_MARK_MASK_OLD},
        {"[agent]\nfirewall_checks = off\n", NULL, false, false, CAPTURE_MARK_MASK},
        {"[agent]\ncapture = nftables\n", NULL, true, true, CAPTURE_MARK_MASK},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        char dir[] = "/tmp/weft-settings.XXXXXX";
        struct agent_settings s;
        struct err err;

        CHECK(mkdtemp(dir));
        put_file(dir, "agent.ini", rows[i].ini);
        put_file(dir, "guard.json", rows[i].guard);
        CHECK_INT(agent_settings_read(dir, dir, "s", rows[i].is_standalone ? dir : NULL, &s, &err),
                  0);
        CHECK_INT(file_remove_tree(dir, &err), 0);
        if (s.firewall_checks != rows[i].is_on || s.marks.mask != rows[i].mask)
            fail_msg("row %zu", i);
        agent_settings_done(&s);
    }
}

TEST(pages_accept_only_the_names_in_page_hosts)
{
    static const struct {
        const char *text, *host;
        bool is_allowed;
    } rows[] = {
        {"", "web.example.com", false},
        {"[agent]\npage_hosts = web.example.com\n", "web.example.com", true},
        {"[agent]\npage_hosts = web.example.com\n", "WEB.Example.com", true},
        {"[agent]\npage_hosts = web.example.com\n", "example.com", false},
        {"[agent]\npage_hosts = web.example.com\n", "", false},
        {"[agent]\npage_hosts = web.example.com, web_2\n", "web_2", true},
        {"[agent]\npage_hosts = web.example.com, web_2\n", " web_2", false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct agent_settings s;
        struct err err;

        CHECK_INT(read_settings(rows[i].text, &s, &err), 0);
        if (agent_has_page_host(&s, str_from(rows[i].host)) != rows[i].is_allowed)
            fail_msg("row %zu", i);
        agent_settings_done(&s);
    }
}

TEST(page_hosts_rejects_invalid_host_names)
{
    static const char *const wrong[] = {"http://web",  "web:15020", "*.example.com", "web,,api",
                                        "web example", ".web",      "web."};

    for (size_t i = 0; i < COUNT(wrong); i++) {
        struct agent_settings s = {0};
        char text[128];
        struct err err;

        (void)snprintf(text, sizeof(text), "[agent]\npage_hosts = %s\n", wrong[i]);
        if (read_settings(text, &s, &err) == 0)
            fail_msg("%s", wrong[i]);
        CHECK(strstr(err.text, "page_hosts: \"") && strstr(err.text, "is not a host name"));
        CHECK(s.page_hosts == NULL); /* nothing was stored */
    }
}

TEST_WITH_MODULES(xds_listens_only_on_loopback)
{
    struct agent_settings s;
    struct err err;

    CHECK_INT(read_settings("[agent]\nxds = 127.0.0.1:15010\n", &s, &err), 0);
    agent_settings_done(&s);
    CHECK_INT(read_settings("[agent]\nxds = 0.0.0.0:15010\n", &s, &err), -1);
    CHECK(strstr(err.text, "loopback"));
}

TEST(a_host_keeps_the_old_marks_until_it_is_given_others)
{
    static const struct {
        const char *stored, *ini;
        uint32_t mask;
    } rows[] = {
        {NULL, "", 0x30000000},
        {"{\"strict\":[]}", "", 0x3000}, /* written by 0.3.0 */
        {"{\"strict\":[],\"markMask\":12288}", "", 0x3000},
        {"damaged", "", 0x30000000},
        {"{\"strict\":[],\"markMask\":805306368}", "", 0x30000000},
        {"{\"strict\":[],\"markMask\":48}", "", 0x30000000}, /* the setting was removed */
        {"{\"strict\":[]}", "[agent]\nmark_mask = 0x30\n", 0x30},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        char dir[] = "/tmp/weft-settings.XXXXXX", ini[64], stored[64];
        struct agent_settings s;
        struct err err;

        CHECK(mkdtemp(dir));
        (void)snprintf(ini, sizeof(ini), "%s/agent.ini", dir);
        (void)snprintf(stored, sizeof(stored), "%s/guard.json", dir);
        CHECK_INT(file_write(ini, str_from(rows[i].ini), 0600, &err), 0);
        if (rows[i].stored)
            CHECK_INT(file_write(stored, str_from(rows[i].stored), 0600, &err), 0);
        CHECK_INT(agent_settings_read(dir, dir, "s", NULL, &s, &err), 0);
        CHECK_INT(s.marks.mask, rows[i].mask);
        agent_settings_done(&s);
        (void)unlink(stored);
        CHECK_INT(unlink(ini), 0);
        CHECK_INT(rmdir(dir), 0);
    }
}
