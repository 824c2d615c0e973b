/* weft agree: give up the newer rules of hosts, for those of a server that is behind. */
#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/operation/change_wait.h"

#define WAIT_MS 120000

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
    print_list(answer, "uncomparedHosts", "not compared, so more may open on:");
    output_text("%s the server's revision %.*s\n",
                is_dry_run ? "dry run: all hosts would get" : "all hosts get",
                STR_ARG(node_text(answer, "revision")));
}

/* The agents connect again, so those that were connected are waited for while they are away. */
static int wait_for_hosts(struct call *c)
{
    struct node *change = node_new(&c->arena, NODE_MAP);

    node_set(change, STR("revision"), node_copy(&c->arena, node_get(c->root, STR("revision"))));
    node_set(change, STR("hosts"), node_copy(&c->arena, node_get(c->root, STR("connectedHosts"))));
    return change_wait_for_part(c->args, change, WAIT_MS, true);
}

static int agree_run(const struct args *a)
{
    const bool is_dry_run = args_has(a, "dry-run");
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask(&c, "POST", is_dry_run ? STR("/v1/agree?dryRun=true") : STR("/v1/agree"),
                    "application/json", "application/json", STR_NONE);
    if (code >= 0)
        return call_done(&c, code);
    if (!output_response(a, &c.body))
        print_answer(c.root, is_dry_run);
    return call_done(&c,
                     is_dry_run || !node_is_true(c.root, "held") ? EXIT_DONE : wait_for_hosts(&c));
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
