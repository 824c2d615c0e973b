/* weft upgrade check: the steps of an upgrade that apply to this mesh. It reads only what servers
 * and agents of the previous release tell, and changes nothing. */
#include <stdio.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/host/install/before_upgrade.h"
#include "cmd/host/install/upgrade_documents.h"
#include "cmd/host/install/upgrade_people.h"
#include "cmd/host/install/upgrade_steps.h"
#include "mesh/base/version.h"

#define NAMES_SHOWN 20u

struct check {
    struct call call;
    struct node *facts; /* in the arena of the call */
    struct str from;    /* the oldest release that runs */
    struct str local;   /* the release of the daemon that was asked */
    struct str refusal; /* why the packages refuse the upgrade of this machine */
    bool is_standalone;
};

/* ---- the facts ---- */

/* What only an agent is asked for. The last is gathered from the listeners. */
static const char *const agent_lists[] = {"agent", "people", "listeners", "clusters", "extensions"};

static void add_single(struct check *c, const char *list, struct node *item)
{
    struct node *items = node_new(&c->call.arena, NODE_LIST);

    node_append(items, item);
    node_set(c->facts, str_from(list), items);
}

/* An Envoy has no number as its version. */
static void note_version(struct check *c, struct str version)
{
    if (version.n > 0 && version.p[0] >= '0' && version.p[0] <= '9' &&
        (c->from.n == 0 || version_compare(version, c->from) < 0))
        c->from = version;
}

/* Returns -1, or an exit code. */
static int read_machine(struct check *c)
{
    struct arena *a = &c->call.arena;
    const struct before_upgrade running = {.program =
                                               arena_printf(a, "/proc/%d/exe", (int)getpid()).p,
                                           .release = arena_str(a, c->local).p,
                                           .socket = c->call.socket};
    struct node *machine = node_new(a, NODE_MAP);
    struct err err;

    node_set(machine, STR("isStandalone"), node_bool(a, c->is_standalone));
    add_single(c, "machine", machine);
    if (c->call.socket != call_remote && before_upgrade_check(&running, a, &c->refusal, &err))
        return command_failed(&err);
    return -1;
}

/* A list that the server does not give stays absent, and its steps may apply. Returns -1, or an
 * exit code. */
static int read_mesh(struct check *c)
{
    static const char *const lists[][2] = {
        {"documents", "/v1/all"}, {"services", "/v1/services"}, {"endpoints", "/v1/endpoints"},
        {"hosts", "/v1/hosts"},   {"tokens", "/v1/tokens"},     {"operators", "/v1/operators"}};
    struct call *call = &c->call;
    int code = call_ask_json(call, "GET", STR("/v1/status"));
    struct node *unsafe;

    if (code >= 0 || !call->root)
        return code;
    c->local = node_text(call->root, "version");
    note_version(c, c->local);
    for (const struct node *n = node_first(call->root, "servers"); n; n = n->next)
        note_version(c, node_text(n, "version"));
    for (const struct node *n = node_first(call->root, "hosts"); n; n = n->next)
        note_version(c, node_text(n, "version"));
    add_single(c, "status", call->root);
    for (size_t i = 0; i < COUNT(agent_lists); i++)
        node_set(c->facts, str_from(agent_lists[i]), node_new(&call->arena, NODE_LIST));
    for (size_t i = 0; i < COUNT(lists); i++) {
        if (node_get(call_try_json(call, "GET", str_from(lists[i][1])), STR("items")))
            node_set(c->facts, str_from(lists[i][0]), node_get(call->root, STR("items")));
    }
    unsafe = upgrade_documents_unsafe(c->facts, &call->arena);
    if (unsafe)
        node_set(c->facts, STR("unsafe"), unsafe);
    return -1;
}

/* Add the status of an agent, with `name` and `callsAsService`. */
static void add_agent(struct check *c, struct node *status)
{
    struct arena *a = &c->call.arena;
    const struct str identity = node_text(status, "callsAs");

    node_set(status, STR("name"), node_string(a, node_text(status, "host")));
    node_set(
        status, STR("callsAsService"),
        node_bool(a, !c->is_standalone && identity.n > 0 && !str_contains(identity, "/sa/host-")));
    add_single(c, "agent", status);
}

static void add_configuration(struct check *c, const struct node *dump)
{
    struct arena *a = &c->call.arena;
    struct node *extensions = node_new(a, NODE_LIST);
    struct node *listeners = node_get(dump, STR("listeners"));
    struct node *clusters = node_get(dump, STR("clusters"));

    for (const struct node *l = listeners ? listeners->first : NULL; l; l = l->next) {
        for (const struct node *n = node_first(l, "extensions"); n; n = n->next)
            node_append(extensions, node_copy(a, n));
    }
    node_set(c->facts, STR("extensions"), extensions);
    if (listeners)
        node_set(c->facts, STR("listeners"), node_copy(a, listeners));
    if (clusters)
        node_set(c->facts, STR("clusters"), node_copy(a, clusters));
}

/* Returns -1, or an exit code. */
static int read_agent(struct check *c)
{
    struct err err;

    if (call_send_json(&c->call, "GET", STR("/status"), &err)) {
        fprintf(stderr,
                "weft: neither a server nor an agent answers on this machine, so the release "
                "that it has run is unknown; the manual lists all steps\n");
        return EXIT_UNREACHABLE;
    }
    c->local = node_text(c->call.root, "version");
    note_version(c, c->local);
    c->is_standalone = str_eq(node_text(c->call.root, "mode"), STR("standalone"));
    if (c->call.root)
        add_agent(c, c->call.root);
    if (call_send_json(&c->call, "GET", STR("/config_dump"), &err))
        return command_failed(&err);
    add_configuration(c, c->call.root);
    node_set(c->facts, STR("people"), upgrade_people_list(c->facts, &c->call.arena));
    return -1;
}

/* ---- the steps ---- */

/* Remove the marks of Markdown: a link keeps its text. */
static struct str plain_text(struct arena *a, const char *markdown)
{
    const struct str from = str_from(markdown);
    char *text = ARENA_ARRAY(a, from.n + 1, char);
    bool is_code = false, is_address = false;
    size_t n = 0;

    for (size_t i = 0; i < from.n; i++) {
        const char ch = from.p[i];

        if (ch == '`')
            is_code = !is_code;
        else if (is_address || (ch == ']' && !is_code))
            is_address = ch != ')';
        else if (ch != '[' || is_code)
            text[n++] = ch;
    }
    return (struct str){text, n};
}

/* Return a list with an object for each step that applies or may apply. */
static struct node *find_steps(struct check *c)
{
    static const char *const effects[] = {[UPGRADE_OUTAGE] = "outage",
                                          [UPGRADE_ACTION] = "action",
                                          [UPGRADE_AFTER] = "after",
                                          [UPGRADE_CHANGE] = "change"};
    struct arena *a = &c->call.arena;
    struct node *items = node_new(a, NODE_LIST);
    const struct upgrade_step *s;

    for (size_t i = 0; (s = upgrade_step_at(i)); i++) {
        const struct node *names;
        enum upgrade_verdict verdict;
        struct node *item;

        if (version_compare(str_from(s->release), c->from) <= 0)
            continue;
        verdict = upgrade_judge(s->condition, c->facts, a, &names);
        if (verdict == UPGRADE_DOES_NOT_APPLY)
            continue;
        item = node_new(a, NODE_MAP);
        node_set(item, STR("release"), node_string(a, str_from(s->release)));
        node_set(item, STR("feature"), node_string(a, str_from(s->feature)));
        node_set(item, STR("effect"), node_string(a, str_from(effects[s->weight])));
        node_set(item, STR("certain"), node_bool(a, verdict == UPGRADE_APPLIES));
        node_set(item, STR("condition"), node_string(a, plain_text(a, s->condition->sentence)));
        node_set(item, STR("names"), node_copy(a, names));
        node_set(item, STR("text"), node_string(a, plain_text(a, s->text)));
        node_append(items, item);
    }
    return items;
}

/* ---- printing ---- */

static void print_names(const struct node *item, const char *before, const char *after)
{
    const struct node *names = node_get(item, STR("names"));
    size_t shown = 0;

    if (!names || !names->first)
        return;
    for (const struct node *n = names->first; n && shown < NAMES_SHOWN; n = n->next, shown++)
        printf("%s%.*s", shown ? ", " : before, STR_ARG(n->text));
    if (names->count > shown)
        printf(" and %zu more", names->count - shown);
    printf("%s", after);
}

static void print_step(const struct node *item)
{
    const struct str condition = node_text(item, "condition");

    printf("- ");
    if (!node_is_true(item, "certain")) {
        printf("%.*s?", STR_ARG(condition));
        print_names(item, " Check ", ".");
        printf("\n  ");
    } else if (!str_eq(condition, STR("Always"))) {
        printf("%.*s", STR_ARG(condition));
        print_names(item, " (", ")");
        printf(".\n  ");
    }
    printf("%.*s\n", STR_ARG(node_text(item, "text")));
}

enum certainty {
    CERTAIN,
    POSSIBLE,
    NAMED, /* possible, for documents or hosts that can be named */
};

/* Print the steps that have this effect, under a heading. Returns their number. */
static size_t print_group(const struct node *items, const char *heading, enum certainty wanted,
                          const char *effect)
{
    size_t count = 0;

    for (const struct node *n = items->first; n; n = n->next) {
        if (node_is_true(n, "certain") != (wanted == CERTAIN) ||
            (wanted == NAMED && !node_first(n, "names")) ||
            !str_eq(str_from(effect), node_text(n, "effect")))
            continue;
        if (count++ == 0)
            printf("\n%s:\n", heading);
        print_step(n);
    }
    return count;
}

static void print_text(const struct check *c, const struct node *items)
{
    const bool has_mesh = node_get(c->facts, STR("status")) != NULL;
    const enum certainty others = args_has(c->call.args, "all") ? POSSIBLE : NAMED;
    struct screen_page page;
    size_t shown;

    if (c->refusal.n)
        printf("%.*s\n", STR_ARG(c->refusal));
    screen_page_begin(&page, true);
    printf("%s runs release %.*s. %s\n", has_mesh ? "The oldest part of this mesh" : "This host",
           STR_ARG(c->from), items->first ? "These steps concern it." : "No step concerns it.");
    if (c->is_standalone)
        printf(
            "The documents of a standalone agent are not examined; the manual lists all steps.\n");
    else if (!has_mesh)
        printf("For the steps of the whole mesh, run weft upgrade check on the server.\n");
    shown = print_group(items, "Calls can fail", CERTAIN, "outage");
    shown += print_group(items, "Calls can fail, if the answer is yes", POSSIBLE, "outage");
    shown += print_group(items, "Before or during the upgrade", CERTAIN, "action");
    shown +=
        print_group(items, "Before or during the upgrade, if the answer is yes", others, "action");
    shown += print_group(items, "After the upgrade; the running release does not know these",
                         CERTAIN, "after");
    shown += print_group(items, "After the upgrade, if the answer is yes", others, "after");
    shown += print_group(items, "Changes", CERTAIN, "change");
    shown += print_group(items, "Changes, if the answer is yes", others, "change");
    if (shown < items->count)
        printf(
            "\n%zu further steps depend on your hosts, scripts and monitoring: weft upgrade check "
            "--all lists them.\n",
            items->count - shown);
    screen_page_end(&page, 2);
}

static int report(struct check *c)
{
    const struct node *items = find_steps(c), *n = items->first;
    struct output_object o;
    struct json_writer *w;

    if (output_is_json(c->call.args)) {
        w = output_begin(&o);
        json_str(w, "from", c->from);
        if (c->refusal.n)
            json_str(w, "refusal", c->refusal);
        json_node(w, "items", items);
        output_end(&o);
    } else {
        print_text(c, items);
    }
    while (n && !(node_is_true(n, "certain") && str_eq(node_text(n, "effect"), STR("outage"))))
        n = n->next;
    return n || c->refusal.n ? EXIT_FINDINGS : EXIT_DONE;
}

static int check_run(const struct args *a)
{
    struct check c = {0};
    int code;

    call_init(&c.call, a);
    c.facts = node_new(&c.call.arena, NODE_MAP);
    code = call_choose(&c.call, a) ? read_agent(&c) : read_mesh(&c);
    if (code >= 0)
        return call_done(&c.call, code);
    if (c.from.n == 0) {
        fprintf(stderr, "weft: the answer of %s names no release\n", c.call.socket);
        return call_done(&c.call, EXIT_UNREACHABLE);
    }
    code = read_machine(&c);
    return call_done(&c.call, code >= 0 ? code : report(&c));
}

static const struct flag flags[] = {
    {"all", 0, FLAG_SWITCH, NULL,
     "Also list the steps of which weft cannot see whether they apply."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

const struct command upgrade_check_command = {
    "upgrade check",
    "[flags]",
    "List the steps of an upgrade to this release that concern this mesh.",
    "Run the new program before you install it. It asks the running server for its release, "
    "documents, services and hosts, and changes nothing. On a host without a server, it lists only "
    "what concerns that host. The exit code is 1 if a step applies by which calls can fail, or if "
    "the package and weft install would refuse to upgrade this machine. A step that is printed as "
    "a question does not count, because weft cannot see the answer.\n\n"
    "  ./weft upgrade check",
    flags,
    COUNT(flags),
    0,
    0,
    check_run};
