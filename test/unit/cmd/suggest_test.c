/* Plausible commands that do not exist, and what is suggested for them. */
#include "cmd/suggest.h"

#include "test/test.h"

TEST(a_plausible_command_leads_to_the_right_one)
{
    static const char *const rows[][2] = {
        {"host list", "weft get hosts"},
        {"hosts", "weft get hosts"},
        {"list nodes", "weft get hosts"},
        {"members", "weft get hosts"},
        {"host show web-1", "weft describe host web-1"},
        {"services", "weft get services"},
        {"services list", "weft get services"},
        {"service status web", "weft describe service web"},
        {"policy list", "weft get authorizationpolicies"},
        {"gateway ls -A", "weft get gateways"},
        {"credential list", "weft get credentials"},
        {"credential delete www", "weft delete KIND/NAME"},
        {"sites", "weft publish"},
        {"server ls", "weft server list"},
        {"create token", "weft token create"},
        {"token new", "weft token create"},
        {"token delete a", "weft token revoke"},
        {"remove host a", "weft host remove"},
        {"service rm web", "weft service remove"},
        {"service register web", "weft service add"},
        {"init", "weft server init"},
        {"reload", "weft agent reload"},
        {"create -f a.yaml", "weft apply -f FILE"},
        {"deny shop web", "weft allow CALLER SERVICE --remove"},
        {"server status", "weft status"},
        {"stauts", "weft status"},
        {"token craete", "weft token create"},
        {"sever init", "weft server init"},
        {"agent --standalone dir", "weft agent run, with the same flags"},
        {"server --config-dir dir", "weft server run, with the same flags"},
        /* A group lists its own commands. */
        {"service", NULL},
        {"gossip status", NULL},
        {"nonsense", NULL},
        {"--nonsense", NULL},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str rest = str_from(rows[i][0]), word;
        const char *meant;
        struct arena a;
        char *argv[4];
        int argc = 0;

        arena_init(&a);
        while (str_next(&rest, ' ', &word)) {
            argv[argc] = ARENA_ARRAY(&a, word.n + 1, char);
            str_fit(argv[argc++], word.n + 1, word);
        }
        meant = suggest_command(argc, argv, &a);
        if (!str_eq(str_from(meant), str_from(rows[i][1])))
            fail_msg("weft %s: %s", rows[i][0], meant ? meant : "no suggestion");
        arena_done(&a);
    }
}
