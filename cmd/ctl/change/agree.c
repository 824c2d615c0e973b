/* weft agree: give up the newer rules of hosts, for those of a server that is behind. */
#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/common/tell.h"
#include "mesh/base/map.h"

#define WAIT_MS 60000
#define POLL_MS 250

static void print_list(const struct node *answer, const char *member, const char *title)
{
    const struct node *n = node_first(answer, member);

    if (n)
        output_text("%s\n", title);
    for (; n; n = n->next)
        output_text("  %.*s\n", STR_ARG(n->text));
}

static void print_answer(const struct node *answer, bool is_dry_run)
{
    if (!node_is_true(answer, "held")) {
        output_text("the server is not behind its hosts; nothing was changed\n");
        return;
    }
    print_list(answer, "changes", is_dry_run ? "would change:" : "changes:");
    print_list(answer, "openings", is_dry_run ? "would open:" : "opens:");
    if (node_is_true(answer, "incomplete"))
        output_text("there are more than are listed\n");
    if (node_text(answer, "loss").n)
        output_text("%.*s\n", STR_ARG(node_text(answer, "loss")));
    print_list(answer, "uncomparedHosts", "not compared, so more may open on:");
    output_text("%s the server's revision %.*s\n",
                is_dry_run ? "dry run: all hosts would get" : "all hosts get",
                STR_ARG(node_text(answer, "revision")));
}

/* ---- waiting ---- */

/* An Envoy that reads files has the revision before its next export, and is not waited for. */
static bool has_rules(const struct node *host)
{
    return node_is_true(host, "inSync") ||
           (node_uint(host, "revision") > 0 && !node_get(host, STR("refused")) &&
            node_uint(host, "revision") == node_uint(host, "wanted"));
}

/* Keeps in `missing` the hosts that still lack the rules. Returns -1, or an exit code. */
static int poll_hosts(const struct args *a, struct map *missing)
{
    struct map left = {0};
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask_json(&c, "GET", STR("/v1/hosts"));
    if (code >= 0)
        return call_done(&c, code);
    for (const struct node *n = node_first(c.root, "items"); n; n = n->next) {
        if (map_get(missing, node_text(n, "name")) && !has_rules(n))
            map_put(&left, node_text(n, "name"), missing);
    }
    map_done(missing);
    *missing = left;
    return call_done(&c, -1);
}

static int wait_for_hosts(const struct args *a, const struct node *answer)
{
    const int64_t end_ms = screen_now_ms() + WAIT_MS;
    struct map missing = {0};
    int code;

    for (const struct node *n = node_first(answer, "connectedHosts"); n; n = n->next)
        map_put(&missing, n->text, &missing);
    while ((code = poll_hosts(a, &missing)) < 0 && missing.count > 0 && screen_now_ms() < end_ms &&
           call_pause(&a->user, POLL_MS))
        continue;
    if (code < 0 && missing.count > 0)
        code = tell_error(&a->user, EXIT_TIMEOUT,
                          "%zu host(s) do not have the rules yet; see weft status", missing.count);
    map_done(&missing);
    return code < 0 ? EXIT_DONE : code;
}

/* ---- the command ---- */

static int agree_run(const struct args *a)
{
    const bool is_dry_run = args_has(a, "dry-run");
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask_json(&c, "POST", is_dry_run ? STR("/v1/agree?dryRun=true") : STR("/v1/agree"));
    if (code >= 0)
        return call_done(&c, code);
    if (!output_response(a, &c.body))
        print_answer(c.root, is_dry_run);
    return call_done(&c, is_dry_run ? EXIT_DONE : wait_for_hosts(a, c.root));
}

static const struct flag flags[] = {
    {"dry-run", 0, FLAG_SWITCH, NULL, "Only list what would change and open."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

const struct command agree_command = {
    "agree",
    "[flags]",
    "Give the hosts the older rules of a restored server.",
    "After a restore or a reset to a snapshot, hosts keep their newer rules until the missing "
    "documents are applied again. This command gives those up, and so lets in the callers that "
    "they refuse. It returns when the connected hosts have the server's rules.\n\n"
    "  weft agree --dry-run\n  weft agree",
    flags,
    COUNT(flags),
    0,
    0,
    agree_run};
