#include "cmd/agent/host/saved_rules.h"

#include <sys/stat.h>
#include <unistd.h>

#include "mesh/os/file.h"
#include "mesh/os/problems.h"
#include "test/test.h"

#define OWN     "table inet weft-guard {\n\tchain input {\n\t\ttcp dport { 80 } drop\n\t}\n}\n"
#define FOREIGN "table inet filter {\n\tchain input {\n\t\ttcp dport 9999 drop\n\t}\n}\n"

TEST(only_the_rules_of_weft_are_removed)
{
    static const struct {
        const char *text, *rest; /* rest: NULL if the text is refused, "=" if it stays */
    } rows[] = {
        {"", ""},
        {"flush ruleset\n" OWN FOREIGN OWN, "flush ruleset\n" FOREIGN},
        {"table inet weft { # progname weft\n\tflags owner\n}\nlast", "last"},
        {"  table ip6 weft { # handle 3\r\n  set s { elements = { 1,\n 2 } }\n  }\r\nx\n", "x\n"},
        {"table inet weft-backstop-2 {\n iifname != \"-\" #\" queue {\n}\n", ""},
        {"table inet weft-mine {\n}\ntable inet wefts {\n}\n", "="},
        {"# table inet weft {\n# -A INPUT -j WEFT_MARK\n", "="},
        {"table ip filter {\n\tchain WEFT_GUARD_INPUT {\n\t\tdrop\n\t}\n\tchain INPUT {\n"
         "\t\tcounter packets 1 bytes 2 jump WEFT_GUARD_INPUT\n\t\taccept\n\t}\n}\n",
         "table ip filter {\n\tchain INPUT {\n\t\taccept\n\t}\n}\n"},
        {"*mangle\n:OUTPUT ACCEPT [0:0]\n:WEFT_MARK - [0:0]\n:WEFT-FORWARDED - [0:0]\n"
         "-A OUTPUT -j WEFT_MARK\n[1:2] -A WEFT_MARK -j ACCEPT\n-A OUTPUT -j DROP\nCOMMIT\n",
         "*mangle\n:OUTPUT ACCEPT [0:0]\n-A OUTPUT -j DROP\nCOMMIT\n"},
        {"-A INPUT -m comment --comment \"before -j WEFT_GUARD_INPUT \" -j DROP\n", "="},
        {"table inet weft {\n\tchain c {\n\t}\n" FOREIGN, NULL},
        {"table inet weft {\n}}\n", NULL},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const char *rest = rows[i].rest;
        struct buf out;

        buf_init(&out, 4096);
        CHECK_INT(saved_rules_filter(str_from(rows[i].text), &out), rest != NULL);
        if (rest)
            CHECK_TEXT(buf_cstr(&out), strcmp(rest, "=") == 0 ? rows[i].text : rest);
        buf_done(&out);
    }
}

static size_t count_problems(struct saved_rules *s)
{
    struct problems p = {0};
    size_t count;

    saved_rules_problems(s, &p);
    count = p.problems.count;
    problems_done(&p);
    return count;
}

TEST(a_file_is_reported_until_it_is_cleaned_and_keeps_its_link_and_mode)
{
    char root[] = "/tmp/weft-saved-XXXXXX", link[128], file[128];
    struct saved_rules *s = saved_rules_new(mkdtemp(root));
    struct buf changed, text;
    struct stat status;
    struct err err;

    buf_init(&changed, 4096);
    buf_init(&text, 4096);
    (void)snprintf(link, sizeof(link), "%s/etc", root);
    CHECK_INT(mkdir(link, 0755), 0);
    (void)snprintf(link, sizeof(link), "%s/etc/nftables.conf", root);
    (void)snprintf(file, sizeof(file), "%s/firewall", root);
    CHECK_INT(symlink(file, link), 0);
    CHECK_INT(count_problems(s), 0);
    CHECK_INT(file_write(file, STR(FOREIGN), 0750, &err), 0);
    CHECK_INT(count_problems(s), 0);

    CHECK_INT(file_write(file, STR("table inet weft {\n" FOREIGN), 0750, &err), 0);
    CHECK_INT(count_problems(s), 1);
    CHECK_INT(saved_rules_remove(root, &changed, &err), -1);
    CHECK_INT(changed.n, 0);

    CHECK_INT(file_write(file, STR(OWN FOREIGN), 0750, &err), 0);
    CHECK_INT(count_problems(s), 1);
    CHECK_INT(saved_rules_remove(root, &changed, &err), 0);
    CHECK(str_starts(buf_str(&changed), str_from(link)));
    CHECK_INT(count_problems(s), 0);
    CHECK_INT(file_read(file, &text, &err), 0);
    CHECK_TEXT(buf_cstr(&text), FOREIGN);
    CHECK(lstat(link, &status) == 0 && S_ISLNK(status.st_mode));
    CHECK(stat(file, &status) == 0 && (status.st_mode & 07777) == 0750);
    CHECK_INT(file_remove_tree(root, &err), 0);
    saved_rules_free(s);
    buf_done(&changed);
    buf_done(&text);
}

static void put(const char *root, const char *name, const char *text)
{
    char path[128];
    struct err err;

    (void)snprintf(path, sizeof(path), "%s/etc/firewall", root);
    CHECK_INT(file_mkdirs(path, 0755, &err), 0);
    (void)snprintf(path, sizeof(path), "%s/etc/%s", root, name);
    CHECK_INT(file_write(path, str_from(text), 0644, &err), 0);
}

TEST(included_files_are_followed_also_in_a_circle)
{
    char root[] = "/tmp/weft-saved-XXXXXX";
    struct saved_rules *s = saved_rules_new(mkdtemp(root));
    struct buf changed;
    struct err err;

    buf_init(&changed, 4096);
    put(root, "firewall/saved.rules", OWN FOREIGN);
    put(root, "firewall/all", "include \"/etc/nftables.conf\"\n\tinclude \"firewall/*.rules\"\n");
    put(root, "nftables.conf", "# include \"/etc/firewall/all\"\n");
    CHECK_INT(count_problems(s), 0);
    put(root, "nftables.conf", "flush ruleset; include \"/etc/firewall/all\"\n");
    CHECK_INT(count_problems(s), 1);
    CHECK_INT(saved_rules_remove(root, &changed, &err), 0);
    CHECK(str_ends(buf_str(&changed), STR("/etc/firewall/saved.rules\n")));
    CHECK_INT(count_problems(s), 0);
    put(root, "firewall/later.rules", OWN);
    CHECK_INT(count_problems(s), 1);
    CHECK_INT(file_remove_tree(root, &err), 0);
    saved_rules_free(s);
    buf_done(&changed);
}
