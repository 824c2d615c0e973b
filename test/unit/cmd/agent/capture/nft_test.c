/* Scripts in the kernel, compared with what the real nft makes of them. Needs root. */
#include "cmd/agent/capture/nft.h"

#include <sched.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/agent/capture/exclude.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/capture/nft_script.h"
#include "cmd/agent/config/account_cache.h"
#include "mesh/base/mem.h"
#include "test/needs.h"
#include "test/test.h"

/* The sed script drops what depends on the time, and the owner: a table that nft owns ends with
 * it. nft 1.0.6 cannot print its own sets of `ct original proto-dst`. */
#define LIST                                                                                       \
    "nft list ruleset | sed -E 's/ expires [0-9a-z]+//; s/ # progname.*//; /flags owner/d; /^$/d;" \
    " s/0x1f90 .invalid type./8080/; s/0x1f91 .invalid type./8081/;"                               \
    " s/0x1f92 .invalid type./8082/; s/\\{ ([^ ,]+) \\}/\\1/g'"

static int enter_namespace(void)
{
    struct err err;
    int fd;

    test_needs("nftables");
    test_new_network();
    fd = nft_socket_open(&err);
    CHECK(fd >= 0);
    return fd;
}

static char *output_of(const char *command)
{
    FILE *f = popen(command, "r");
    char block[4096];
    struct buf text;
    size_t n;

    CHECK(f != NULL);
    buf_init(&text, NFT_SCRIPT_BYTES);
    while ((n = fread(block, 1, sizeof(block), f)) > 0)
        buf_add(&text, (struct str){block, n});
    CHECK_INT(pclose(f), 0);
    return buf_steal(&text);
}

static void commit(int fd, struct str script)
{
    struct err err;

    if (nft_run(fd, script, NFT_COMMIT, &err))
        fail_msg("%s", err.text);
}

static void check_same_lines(const char *got, const char *wanted)
{
    struct str left = str_from(got), right = str_from(wanted), a, b;

    while (str_next(&left, '\n', &a) && str_next(&right, '\n', &b)) {
        if (!str_eq(a, b))
            fail_msg("weft: %.*s\nnft: %.*s", STR_ARG(a), STR_ARG(b));
    }
    CHECK_INT(strlen(got), strlen(wanted));
}

/* As `nft list ruleset >/etc/nftables.conf`, and a boot. Only the guard outlasts the loading. */
static void check_saved_rules_load(const struct capture_plan *p)
{
    struct capture_plan queued = *p;
    int fd = enter_namespace();
    char *saved, *loaded;
    struct buf script;
    struct err err;
    FILE *nft;

    queued.queue = CAPTURE_QUEUE_NATIVE;
    buf_init(&script, NFT_SCRIPT_BYTES);
    nft_script_plan(&queued, &script);
    if (nft_run(fd, buf_str(&script), NFT_CHECK, &err)) { /* the kernel lacks nft_queue */
        queued.queue = CAPTURE_QUEUE_COMPAT;
        buf_clear(&script);
        nft_script_plan(&queued, &script);
    }
    buf_adds(&script, "add table inet weft-backstop-0 { flags owner; }\n");
    nft_script_backstop(p, "weft-backstop-0", &script);
    commit(fd, buf_str(&script));
    saved = output_of("nft list ruleset 2>/dev/null");
    close(fd);

    test_new_network();
    nft = popen("nft -f -", "w");
    CHECK(nft != NULL);
    CHECK(fputs(saved, nft) >= 0);
    CHECK_INT(pclose(nft), 0);
    loaded = output_of("nft list tables | grep -v weft-guard; true");
    CHECK_TEXT(loaded, "");
    CHECK(strstr(saved, "flags owner") != NULL);
    mem_free(saved);
    mem_free(loaded);
    buf_done(&script);
}

static void check_like_nft(const struct capture_plan *p)
{
    int fd = enter_namespace();
    char *ours, *theirs;
    struct buf script;

    buf_init(&script, NFT_SCRIPT_BYTES);
    nft_script_plan(p, &script);
    commit(fd, buf_str(&script));
    commit(fd, buf_str(&script)); /* the second run replaces the first */
    ours = output_of(LIST);
    close(fd);

    test_new_network();
    for (int run = 0; run < 2; run++) {
        FILE *nft = popen("sed 's/ { flags owner; }//' | nft -f -", "w");

        CHECK(nft != NULL);
        CHECK_INT(fwrite(script.p, 1, script.n, nft), script.n);
        CHECK_INT(pclose(nft), 0);
    }
    theirs = output_of(LIST);
    CHECK(strstr(theirs, "reject with tcp reset") != NULL);
    check_same_lines(ours, theirs);
    mem_free(ours);
    mem_free(theirs);
    buf_done(&script);
    check_saved_rules_load(p);
}

static struct addr address(const char *text)
{
    struct addr a;

    CHECK(addr_parse(str_from(text), &a));
    return a;
}

static struct cidr range(const char *text)
{
    struct cidr c;

    CHECK(cidr_parse(str_from(text), &c));
    return c;
}

TEST(every_kind_of_rule_is_listed_as_if_nft_had_installed_it_and_loads_again)
{
    static const struct exclude_texts texts = {.outbound_ports = "6000-6010",
                                               .outbound_ranges = "10.0.0.0/9, fd00::1, fd01::/17",
                                               .outbound_users = "1234",
                                               .outbound_groups = "2345"};
    static const char bridges[][CAPTURE_BRIDGE_NAME] = {"docker0", "br-0123456789ab"};
    static const struct capture_inbound ports[] = {{8080, CAPTURE_GUARDED},
                                                   {8081, CAPTURE_HELD},
                                                   {8082, CAPTURE_CLOSED},
                                                   {9090, CAPTURE_OPEN}};
    static const uint32_t callers[] = {1000, 70000};
    const struct addr services[] = {address("10.1.0.1:80"), address("[fd02::1]:443")};
    const struct capture_block blocks[] = {{range("0.0.0.0/0"), 5432}, {range("fd03::/64"), 1}};
    const struct capture_container containers[] = {
        {services[0], .is_private = true},
        {services[1], .is_held = true},
        {address("172.17.0.2:80"), 0, false, true, true, true, "docker0", {2, 0x42, 0, 0, 0, 0xfe}},
        {address("[fd04::2]:80"), 0, false, true, true, true, "podman1", {2, 0x42, 0, 0, 0, 1}},
    };
    const struct addr aliases[] = {
        {.port = 8088}, address("127.0.0.1:81"), address("[fd05::1]:82")};
    const struct cidr local = range("172.17.0.0/16");
    const struct capture_dns dns[] = {
        {.server = address("10.2.0.1:53"), .port = 15053},
        {.server = address("10.2.0.2:53"), .port = 15054, .at = address("10.2.0.2:53")},
        {.server = address("[fe80::1]:53"), .port = 15055, .at = address("[fe80::2]:53")},
    };
    struct capture_exclude exclude;
    struct capture_plan p;
    struct arena a;
    struct err err;

    arena_init(&a);
    CHECK_INT(exclude_read(&texts, account_cache_user, account_cache_group, &a, &exclude, &err), 0);
    capture_plan_init(&p);
    check_like_nft(&p);
    p.services = p.servers = services;
    p.blocks = blocks;
    p.bridges = p.filtered = bridges;
    p.filtered_count = COUNT(bridges);
    p.callers = callers;
    p.service_count = p.server_count = p.block_count = p.bridge_count = p.caller_count = 2;
    p.inbound = ports;
    p.dns = dns;
    p.inbound_count = COUNT(ports);
    p.listeners =
        (const struct addr[]){{.port = 80}, {.family = 4, .ip = {10, 0, 0, 1}, .port = 81}};
    p.listener_count = 2;
    p.dns_count = COUNT(dns);
    p.local = &local;
    p.local_count = 1;
    p.exclude = &exclude;
    p.vrfs = (const struct capture_vrf[]){{"blue", services[0]}, {"blue", services[1]}};
    p.vrf_count = 2;
    p.own_user = 999;
    p.takes_all = true;
    check_like_nft(&p);
    p.has_containers = p.has_bridge_tables = true;
    p.neighbours[0] = services[0];
    p.neighbours[1] = services[1];
    p.guarded = containers;
    p.starting = bridges;
    p.known = services;
    p.starting_count = p.known_count = 2;
    p.guarded_count = COUNT(containers);
    p.published = p.watched = aliases;
    p.published_count = p.watched_count = COUNT(aliases);
    p.has_log = true;
    check_like_nft(&p);
    p.only_guard = true;
    check_like_nft(&p);
    arena_done(&a);
}

/* The kernel refuses an element that is missing, so deleting all of them shows that all were there.
 */
TEST(a_plan_at_every_limit_is_one_transaction)
{
    struct nft_services all = {mem_array(CAPTURE_SERVICE_MAX, sizeof(struct addr)),
                               CAPTURE_SERVICE_MAX};
    struct capture_inbound *ports = mem_array(CAPTURE_INBOUND_MAX, sizeof(*ports));
    int fd = enter_namespace();
    struct capture_plan p;
    struct buf script;
    struct err err;

    for (size_t i = 0; i < all.count; i++)
        all.items[i] =
            (struct addr){.family = 6, .port = 80, .ip = {0xfd, (uint8_t)(i >> 8), (uint8_t)i}};
    for (size_t i = 0; i < CAPTURE_INBOUND_MAX; i++)
        ports[i] = (struct capture_inbound){(uint16_t)(20000 + i), CAPTURE_GUARDED};
    capture_plan_init(&p);
    p.services = all.items;
    p.service_count = all.count;
    p.inbound = ports;
    p.inbound_count = CAPTURE_INBOUND_MAX;
    buf_init(&script, NFT_SCRIPT_BYTES);
    nft_script_plan(&p, &script);
    commit(fd, buf_str(&script));
    CHECK_INT(system("test $(nft list chain inet weft-guard input | grep -o '2[0-9]\\{4\\}' | wc "
                     "-l) = 4096"),
              0);
    buf_clear(&script);
    nft_script_services(&all, &(struct nft_services){0}, &script);
    commit(fd, buf_str(&script));
    /* Now every message is refused, and the refusals overflow the socket. */
    CHECK_INT(nft_run(fd, buf_str(&script), NFT_COMMIT, &err), -1);
    CHECK(strstr(err.text, "refuses `delete element inet weft services6 { fd00:: . 80,") != NULL);
    commit(fd, STR("delete table inet weft"));
    buf_done(&script);
    mem_free(all.items);
    mem_free(ports);
    close(fd);
}

TEST(a_refusal_names_the_command_and_changes_nothing)
{
    static const struct {
        const char *command, *words;
        enum err_code code;
    } rows[] = {
        {"add rule inet t c tcp dport { 1, 2 } jump missing",
         "refuses `add rule inet t c tcp dport { 1, 2 } jump missing`: No such file", ERR_IO},
        {"add rule inet t c tcp dport 65536 drop", "cannot encode \"65536\"", ERR_INVALID},
        {"add rule inet t c ip daddr ::1 drop", "cannot encode \"::1\"", ERR_INVALID},
        {"add rule inet t c limit rate 1/minute burst 1 packets", "cannot encode", ERR_INVALID},
        {"add rule inet t c log prefix nat group 1", "cannot encode", ERR_INVALID},
        {"add rule inet t c ether daddr set 02:42:00:00:01", "cannot encode", ERR_INVALID},
        {"add rule inet t c counter", "cannot encode \"counter\"", ERR_INVALID},
        {"add rule inet t c iifname \"sixteen-bytes-xx\" drop", "cannot encode", ERR_INVALID},
        {"add element inet t s { 1, 2", "cannot encode", ERR_INVALID},
        {"delete table inet t now", "cannot encode \"now\"", ERR_INVALID},
        {"add table inet owned { flags owner; }", "belongs to another process", ERR_CONFLICT},
    };
    struct err err;
    int fd = enter_namespace(), other = nft_socket_open(&err);
    char *before, *after, script[256];

    commit(other, STR("add table inet owned { flags owner; }"));
    commit(fd, STR("add table inet t\nadd chain inet t c\nadd rule inet t c tcp dport 1 drop"));
    before = output_of(LIST);
    for (size_t i = 0; i < COUNT(rows); i++) {
        snprintf(script, sizeof(script), "flush chain inet t c\n%s\nadd table ip u\n",
                 rows[i].command);
        CHECK_INT(nft_run(fd, str_from(script), NFT_COMMIT, &err), -1);
        if (!strstr(err.text, rows[i].words) || err.code != rows[i].code)
            fail_msg("row %zu: %s", i, err.text);
    }
    CHECK_INT(nft_run(fd, STR("delete table inet t"), NFT_CHECK, &err), 0);
    after = output_of(LIST);
    CHECK_TEXT(after, before);
    mem_free(before);
    mem_free(after);
    close(fd);
    close(other);
}

#define HOOKED                                                                                     \
    "nft list ruleset | sed -n '/^\\tchain/h; / hook /{g;p}' | cut -d' ' -f2 | tr '\\n' ' '"

static void commit_plan(int fd, const struct capture_plan *p)
{
    struct buf script;

    buf_init(&script, NFT_SCRIPT_BYTES);
    nft_script_plan(p, &script);
    buf_adds(&script, "add table inet weft-backstop-0 { flags owner; }\n");
    nft_script_backstop(p, "weft-backstop-0", &script);
    commit(fd, buf_str(&script));
    buf_done(&script);
}

/* Every packet of the host pays for these. */
TEST(only_the_chains_that_a_plan_needs_have_a_hook)
{
    static const char usual[] = "tracking save output restore-out prerouting deliver "
                                "nat-output nat-prerouting nat-postrouting "
                                "input forward output input forward output ";
    static const struct capture_inbound port = {8080, CAPTURE_GUARDED};
    static const uint32_t user = 1000;
    int fd = enter_namespace();
    struct capture_plan p;
    char *found;

    commit(fd, STR("add table inet weft { flags owner; }\n"
                   "add chain inet weft callers "
                   "{ type filter hook output priority -149; policy accept; }\n"));
    capture_plan_init(&p);
    p.inbound = &port;
    p.inbound_count = 1;
    p.callers = &user;
    for (int round = 0; round < 3; round++) {
        p.caller_count = round == 1;
        commit_plan(fd, &p);
        found = output_of(HOOKED);
        CHECK_TEXT(found, usual);
        mem_free(found);
    }
    close(fd);
}
