#include "cmd/modules/acme/server/acme_settings.h"

#include <stdlib.h>
#include <unistd.h>

#include "cmd/server/state/settings.h"
#include "test/test.h"

#define SERVER                                                                                     \
    "[server]\nstate_dir = /s\nsocket = /a\nlisten = 127.0.0.1:1\nadvertise = a:1\n"               \
    "trust_domain = t\ndomain = d\nroot_namespace = r\n"
#define ACCOUNT "directory = https://ca.test/dir\nkey_id = 007\nkey_file = /k\n"

static int parse(struct arena *a, const char *more, struct server_settings *out, struct err *err)
{
    return server_settings_parse(arena_printf(a, "%s" SERVER, more), "server.ini", a, out, err);
}

TEST(the_longest_zone_applies_and_the_sections_survive_rewriting)
{
    char path[] = "/tmp/weft-settings-XXXXXX";
    struct server_settings s;
    struct arena a;
    struct err err;

    arena_init(&a);
    CHECK_INT(
        parse(&a,
              "[acme_dns Shop.Test.]\nprogram = /p\nwait = 0s\n[acme_dns eu.shop.test]\n"
              "server = 127.0.0.1:53\nkey_name = k\nkey_file = /k\n[acme_account a]\n" ACCOUNT,
              &s, &err),
        0);
    CHECK_INT(close(mkstemp(path)), 0);
    CHECK_INT(server_settings_write(path, &s, &err), 0);
    CHECK_INT(server_settings_read(path, &a, &s, &err), 0);
    CHECK_INT(unlink(path), 0);
    CHECK_TEXT(acme_zone_find(s.sections, STR("*.shop.test"))->program, "/p");
    CHECK_INT(acme_zone_find(s.sections, STR("shop.test"))->wait_ns, 0);
    CHECK_INT(acme_zone_find(s.sections, STR("a.eu.shop.test"))->server.port, 53);
    CHECK(!acme_zone_find(s.sections, STR("workshop.test")));
    CHECK_TEXT(acme_binding_find(s.sections, STR("https://ca.test/dir"))->key_id, "007");
    CHECK(!acme_binding_find(s.sections, STR("https://other.test/dir")));
    arena_done(&a);
}

TEST(incomplete_and_ambiguous_sections_are_refused)
{
    static const char *const texts[] = {
        "[acme_dns a.test]\nwait = 1s\n",
        "[acme_dns a.test]\nserver = 127.0.0.1:53\nkey_name = k\n",
        "[acme_dns a.test]\nprogram = /p\nkey_name = k\n",
        "[acme_dns a.test]\nprogram = p\n",
        "[acme_dns *.a.test]\nprogram = /p\n",
        "[acme_dns a.test]\nprogram = /p\n[acme_dns A.test]\nprogram = /q\n",
        ("[acme_account a]\n" ACCOUNT "[acme_account b]\n" ACCOUNT),
        "[acme_account a]\nkey_id = 1\n",
    };
    struct server_settings s;
    struct arena a;
    struct err err;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(texts); i++)
        CHECK_INT(parse(&a, texts[i], &s, &err), -1);
    arena_done(&a);
}
