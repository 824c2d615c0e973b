/* weft status: the mesh on one screen, and what to do where something is wrong. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/table.h"
#include "cmd/ctl/diagnose/joined_calls.h"
#include "cmd/ctl/diagnose/left_running.h"
#include "cmd/ctl/diagnose/requests.h"
#include "cmd/ctl/diagnose/status_problems.h"
#include "cmd/ctl/time_flag.h"
#include "mesh/base/map.h"
#include "mesh/os/port_holder.h"
#include "mesh/os/problems.h"

#define WATCH_MS      2000
#define SETTLE_MS     5000 /* how long to wait for hosts to confirm the newest revision */
#define POLL_MS       100
#define FAILURES      3u  /* failed requests shown */
#define RECORDS       40u /* from which they are chosen */
#define MANY_HOSTS    20u /* beyond this, the table has only hosts that need attention */
#define LABEL_COLUMNS 12u
#define OTHER_LINES   19u /* screen lines outside the table of hosts */
#define HOST_ROWS_MIN 5u

struct view {
    const struct args *args;
    struct requests requests;
    bool is_json, is_watching;
    int64_t since_ms; /* of --since; negative: there is none */
};

static void print_lines(const char *before, struct str who, const struct node *list)
{
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        printf("%s%.*s%s", before, STR_ARG(who), who.n ? ": " : "");
        screen_print(n->text);
        putchar('\n');
    }
}

/* `lead` is the finding that the verdict is about, or NULL. */
static void print_modules(const struct view *v, enum status_place place, const struct node *root,
                          const struct node *lead)
{
    const struct status_page page = {v->args, v->requests.socket, root, lead};

    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        if ((*m)->print_status)
            (*m)->print_status(place, &page);
    }
}

/* ---- the server ---- */

static bool host_has_problem(const struct node *host)
{
    return !host_verdict_of(host).is_well;
}

/* ---- the table of hosts ---- */

static bool needs_attention(const struct node *host)
{
    return host_has_problem(host) || str_eq(node_text(host, "state"), STR("pending"));
}

/* Join as many services as fit, and count the others. */
static struct str list_services(struct arena *a, const struct node *services, size_t room)
{
    size_t left = services ? services->count : 0;
    struct str all = STR("");

    for (const struct node *n = left ? services->first : NULL; n; n = n->next, left--) {
        if (all.n + 1 + n->text.n + (n->next ? sizeof(",+999") - 1 : 0) > room)
            return arena_printf(a, "%.*s%s+%zu", STR_ARG(all), all.n ? "," : "", left);
        all = arena_printf(a, "%.*s%s%.*s", STR_ARG(all), all.n ? "," : "", STR_ARG(n->text));
    }
    return all;
}

/* Hosts that need attention come first. The others are left out if there are many, and on a
 * terminal also while something is wrong. */
static struct node *choose_hosts(struct arena *a, const struct node *hosts, bool is_well)
{
    bool is_brief = hosts->count > MANY_HOSTS || (!is_well && table_is_folded());
    size_t lines = screen_lines(),
           room = lines > OTHER_LINES + HOST_ROWS_MIN ? lines - OTHER_LINES : HOST_ROWS_MIN;
    struct node *some = node_new(a, NODE_LIST);

    for (int is_urgent = 1; is_urgent >= is_brief; is_urgent--) {
        for (const struct node *n = hosts->first; n && some->count < room; n = n->next) {
            struct node *row = needs_attention(n) == is_urgent ? node_copy(a, n) : NULL;

            if (!row)
                continue;
            node_set(row, STR("condition"), node_string(a, host_verdict_of(n).condition));
            node_append(some, row);
        }
    }
    return some;
}

static size_t column_width(const struct node *rows, const struct table_column *c)
{
    size_t width = str_from(c->heading).n;

    for (const struct node *n = rows->first; n; n = n->next)
        width = MAX(width, node_text(n, c->path).n);
    return width + 2;
}

/* Beside long names, the address gives way; the services get what remains. */
static void print_table(struct arena *a, struct node *rows)
{
    static const struct table_column wanted[] = {{"NAME", "name"},
                                                 {"STATE", "condition"},
                                                 {"VERSION", "version"},
                                                 {"REVISION", "revision"},
                                                 {"ADDRESS", "address"}};
    static const struct table_column services = {"SERVICES", "someServices"};
    struct table_column columns[COUNT(wanted) + 2] = {0};
    size_t count = 0, room = SCREEN_COLUMNS;

    for (size_t i = 0; i < COUNT(wanted); i++) {
        size_t width = column_width(rows, &wanted[i]);

        if (i > 0 && width + str_from(services.heading).n > room)
            continue;
        columns[count++] = wanted[i];
        room -= MIN(width, room);
    }
    columns[count] = services;
    for (struct node *n = rows->first; n; n = n->next)
        node_set(n, str_from(services.path),
                 node_string(a, list_services(a, node_get(n, STR("services")), room)));
    table_print(NULL, rows, columns);
}

static void print_hosts(struct arena *a, const struct node *hosts, bool is_well)
{
    struct node *rows;

    if (!hosts || hosts->count == 0) {
        printf("No host has joined yet. For each: weft token create here, then weft join TOKEN "
               "there.\n");
        return;
    }
    rows = choose_hosts(a, hosts, is_well);
    if (rows->count == 0) {
        printf("No host needs attention. weft get hosts lists all %zu.\n", hosts->count);
        return;
    }
    if (!table_is_folded()) /* scripts depend on these columns */
        table_print(NULL, rows, table_hosts);
    else
        print_table(a, rows);
    if (rows->count < hosts->count)
        printf("and %zu more: weft get hosts\n", hosts->count - rows->count);
}

/* ---- the summary ---- */

static bool server_has_problem(const struct node *root)
{
    const struct node *hosts = node_get(root, STR("hosts"));

    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        if (host_has_problem(n))
            return true;
    }
    return node_first(root, "problems");
}

static void count_text(struct map *counts, struct str text)
{
    map_put(counts, text, (void *)((uintptr_t)map_get(counts, text) + 1));
}

/* Print how many hosts have each value of the member. */
static void print_counts(const char *label, const struct node *hosts, const char *member)
{
    struct map counts;
    const char *before = label;

    map_init(&counts);
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        struct str value = node_text(n, member);

        if (value.n > 0)
            count_text(&counts, value);
    }
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        size_t count = (uintptr_t)map_del(&counts, node_text(n, member));

        if (count == 0)
            continue;
        printf("%s", before);
        screen_print(node_text(n, member));
        printf(" on %zu", count);
        before = ", ";
    }
    if (before != label)
        putchar('\n');
    map_done(&counts);
}

/* The first word of `tlsLibrary` is the library's name. */
static bool has_several_libraries(const struct node *hosts)
{
    struct str first = STR_NONE;

    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        struct str rest = node_text(n, "tlsLibrary"), name;

        if (!str_cut(&rest, ' ', &name))
            continue;
        if (first.n > 0 && !str_eq(first, name))
            return true;
        first = name;
    }
    return false;
}

static bool is_off(const struct node *host)
{
    return str_eq(host_verdict_of(host).condition, STR("off"));
}

/* Notes and hosts that wait to be let in leave the exit code at 0, but may need an operator. */
static bool has_notes(const struct node *root)
{
    const struct node *hosts = node_get(root, STR("hosts"));

    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        if (node_first(n, "notes") || node_is_true(n, "restarting") || is_off(n) ||
            str_eq(node_text(n, "state"), STR("pending")) || node_is_true(n, "knowsOneServer"))
            return true;
    }
    return node_first(root, "notes") || node_first(root, "trafficEnded");
}

static const char *good_verdict(const struct node *root)
{
    return has_notes(root) ? "OK, but see the notes below" : "OK: nothing needs attention";
}

/* Print the release and its commit. */
static void print_version(const struct node *root)
{
    struct str commit = node_text(root, "commit");

    printf("weft %.*s%s%.*s%s, trust domain %.*s\n", STR_ARG(node_text(root, "version")),
           commit.n ? " (" : "", STR_ARG(commit), commit.n ? ")" : "",
           STR_ARG(node_text(root, "trustDomain")));
}

/* All times have the same format, so they can be compared as text. */
static void print_certificates(const struct node *root)
{
    const struct node *hosts = node_get(root, STR("hosts")), *first = NULL;

    printf("certificate until %.*s", STR_ARG(node_text(root, "certificateNotAfter")));
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        struct str end = node_text(n, "certificateNotAfter");

        if (end.n > 0 && (!first || str_cmp(end, node_text(first, "certificateNotAfter")) < 0))
            first = n;
    }
    if (first)
        printf("\n            the first host certificate expires %.*s (%.*s)",
               STR_ARG(node_text(first, "certificateNotAfter")), STR_ARG(node_text(first, "name")));
    putchar('\n');
}

/* Pending hosts are not a problem, but need a decision. */
static void print_pending(const struct node *hosts)
{
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        struct str name = node_text(n, "name");

        if (str_eq(node_text(n, "state"), STR("pending")))
            printf("%.*s (%.*s) waits to be let in since %.*s: weft host approve %.*s, or weft "
                   "host refuse %.*s\n",
                   STR_ARG(name), STR_ARG(node_text(n, "address")), STR_ARG(node_text(n, "joined")),
                   STR_ARG(name), STR_ARG(name));
    }
}

/* One line for all, since a fleet may scale down by hundreds. */
static void print_hosts_off(const struct node *hosts)
{
    const struct node *first = NULL;
    size_t count = 0;

    for (const struct node *h = hosts ? hosts->first : NULL; h; h = h->next) {
        if (is_off(h) && count++ == 0)
            first = h;
    }
    if (!first)
        return;
    printf("note: %.*s", STR_ARG(node_text(first, "name")));
    if (count > 1)
        printf(" (and %zu more)", count - 1);
    printf(" was shut down at %.*s; if it is gone for good: weft host remove %.*s\n",
           STR_ARG(node_text(first, "lastSeen")), STR_ARG(node_text(first, "name")));
}

/* A note that many hosts share is printed once. */
static void print_notes(const struct node *hosts)
{
    struct map counts;

    print_hosts_off(hosts);
    map_init(&counts);
    for (const struct node *h = hosts ? hosts->first : NULL; h; h = h->next) {
        const struct node *notes = node_get(h, STR("notes"));

        if (node_is_true(h, "restarting") && host_verdict_of(h).is_well)
            print_lines("note: ", node_text(h, "name"), node_get(h, STR("problems")));
        for (const struct node *n = notes ? notes->first : NULL; n; n = n->next)
            count_text(&counts, n->text);
    }
    for (const struct node *h = hosts ? hosts->first : NULL; h; h = h->next) {
        const struct node *notes = node_get(h, STR("notes"));

        for (const struct node *n = notes ? notes->first : NULL; n; n = n->next) {
            size_t count = (uintptr_t)map_get(&counts, n->text);

            if (count == 0)
                continue;
            printf("note: %.*s", STR_ARG(node_text(h, "name")));
            if (count > HOST_ROWS_MIN) {
                printf(" and %zu more hosts", count - 1);
                (void)map_del(&counts, n->text);
            }
            printf(": ");
            screen_print(n->text);
            putchar('\n');
        }
    }
    map_done(&counts);
}

static void print_servers(const struct node *servers)
{
    for (const struct node *n = servers ? servers->first : NULL; n; n = n->next) {
        printf("%s", n == servers->first ? "servers     " : "            ");
        screen_print(node_text(n, "name"));
        printf(": %.*s%s", STR_ARG(node_text(n, "state")),
               node_is_true(n, "writer") ? ", writer" : "");
        if (node_get(n, STR("sessions")))
            printf(", hosts: %.*s", STR_ARG(node_text(n, "sessions")));
        putchar('\n');
    }
}

static void print_etcd(const struct node *storage)
{
    if (!str_eq(node_text(storage, "engine"), STR("etcd")))
        return;
    printf("etcd        %.*s, prefix %.*s, seq %.*s, %s\n",
           STR_ARG(node_text(storage, "endpoints")), STR_ARG(node_text(storage, "prefix")),
           STR_ARG(node_text(storage, "seq")),
           node_is_true(storage, "stale") ? "STALE" : "current");
}

/* A server that makes no daily backups, and has recorded none, says so in a note. */
static void print_backup(const struct node *root)
{
    if (node_get(root, STR("backupRevision")))
        printf("backup      last at %.*s; latest.backup has revision %.*s\n",
               STR_ARG(node_text(root, "lastBackup")), STR_ARG(node_text(root, "backupRevision")));
    else if (node_get(root, STR("lastBackup")))
        printf("backup      last at %.*s\n", STR_ARG(node_text(root, "lastBackup")));
    else if (node_is_true(root, "dailyBackups"))
        printf("backup      none yet\n");
}

static void print_inventory(const struct view *v, const struct node *root)
{
    const struct node *hosts = node_get(root, STR("hosts"));

    printf("server      %.*s, ", STR_ARG(node_text(root, "server")));
    print_version(root);
    print_servers(node_get(root, STR("servers")));
    printf("revision    %.*s (%.*s documents, %.*s services)\n",
           STR_ARG(node_text(root, "revision")), STR_ARG(node_text(root, "objects")),
           STR_ARG(node_text(root, "services")));
    print_etcd(node_get(root, STR("storage")));
    print_certificates(root);
    print_backup(root);
    printf("hosts       %.*s, %.*s connected\n", STR_ARG(node_text(root, "hostCount")),
           STR_ARG(node_text(root, "connected")));
    print_counts("versions    ", hosts, "version");
    if (has_several_libraries(hosts))
        print_counts("TLS         ", hosts, "tlsLibrary");
    print_counts("capture     ", hosts, "capture");
    print_modules(v, STATUS_INVENTORY, root, NULL);
    putchar('\n');
}

static void print_all_notes(const struct view *v, const struct node *root)
{
    const struct node *hosts = node_get(root, STR("hosts"));

    print_pending(hosts);
    print_modules(v, STATUS_FIRST_NOTES, root, NULL);
    print_lines("note: ", STR("server"), node_get(root, STR("notes")));
    print_notes(hosts);
    print_modules(v, STATUS_LAST_NOTES, root, NULL);
}

/* ---- the last failures ---- */

static bool are_alike(const struct node *a, const struct node *b)
{
    static const char *const members[] = {"caller", "service", "status", "reason"};

    for (size_t i = 0; i < COUNT(members); i++) {
        if (!str_eq(node_text(a, members[i]), node_text(b, members[i])))
            return false;
    }
    return true;
}

static void print_example(const struct node *n)
{
    struct str method = node_text(n, "method"), id = node_text(n, "requestId");

    screen_print(str_sub(node_text(n, "time"), 11, 8));
    putchar(' ');
    screen_print(node_text(n, "caller"));
    printf(" -> ");
    screen_print(requests_service(n));
    putchar(' ');
    screen_print(method.n ? method : STR("TCP"));
    printf("%s", node_text(n, "path").n ? " " : "");
    screen_print(node_text(n, "path"));
    printf(": ");
    requests_print_result(n);
    printf("%s", id.n ? " id=" : "");
    screen_print(id);
    putchar('\n');
}

/* Print the latest failure of each kind. */
static void print_examples(struct arena *a, const struct node *records, bool at_agent)
{
    const struct node *shown[FAILURES];
    struct joined_call *calls;
    size_t count = joined_calls(a, records, &calls), shown_count = 0;

    for (size_t i = 0; i < count && shown_count < FAILURES; i++) {
        const struct node *n = joined_call_witness(&calls[i]);
        size_t k = 0;

        while (k < shown_count && !are_alike(shown[k], n))
            k++;
        if (k < shown_count)
            continue;
        if (shown_count == 0)
            printf("\nLast failed requests (weft explain ID follows one, weft failures%s shows "
                   "more):\n",
                   at_agent ? "" : " -A");
        print_example(n);
        shown[shown_count++] = n;
    }
}

/* Print the last failed requests, to one service unless that is empty. They do not affect the exit
 * code: services fail and clients disconnect in a healthy mesh too. */
static void print_failures(struct view *v, struct str service)
{
    const struct requests_query query = {.failed = true, .service = service, .limit = RECORDS};
    struct screen_page page;
    struct call c;

    (void)fflush(stdout); /* a silent host delays the answer */
    if (requests_send(&v->requests, &c, query) < 0) {
        screen_page_begin(&page, true);
        print_examples(&c.arena, node_get(c.root, STR("items")), v->requests.at_agent);
        screen_page_end(&page, 2);
    }
    (void)call_done(&c, 0);
}

/* ---- the verdict ---- */

/* What the first lines are about. At most one is set. */
struct lead {
    const struct node *finding;
    const struct trouble *trouble;
};

static bool is_starting(const struct troubles *t)
{
    return t->is_server_well && t->awaited > 0 && t->troubled == t->awaited + t->only_behind;
}

/* Calls that fail come before the state of hosts, and that before calls that only stand out. */
static struct lead choose_lead(const struct node *root, const struct troubles *t)
{
    const struct node *findings = node_get(root, STR("traffic")),
                      *first = findings ? findings->first : NULL;
    bool is_error = str_eq(node_text(first, "severity"), STR("error"));

    if (!first || (t->first && (is_starting(t) || !is_error)))
        return (struct lead){.trouble = t->first};
    return (struct lead){.finding = first};
}

static void print_next(struct str remedy)
{
    printf("\nnext        ");
    screen_print(remedy);
    putchar('\n');
}

static void print_who_is_troubled(const struct troubles *t)
{
    if (is_starting(t))
        printf("STARTING: waiting for %zu of %zu hosts to connect again", t->awaited, t->active);
    else if (t->troubled == 0)
        printf("NOT OK: the server needs attention");
    else
        printf("NOT OK: %s%zu of %zu hosts need%s attention",
               t->is_server_well ? "" : "the server and ", t->troubled, t->active,
               t->is_server_well && t->troubled == 1 ? "s" : "");
}

static void print_verdict(const struct troubles *t, struct lead lead)
{
    printf("status      ");
    if (lead.trouble) {
        print_who_is_troubled(t);
        printf(": ");
        screen_print(lead.trouble->cause);
        print_next(lead.trouble->remedy);
        return;
    }
    printf("NOT OK: ");
    screen_print(node_text(lead.finding, "summary"));
    print_next(node_text(lead.finding, "remedy"));
}

/* The name by which requests to the finding's service are found; empty if it has none. */
static struct str service_filter(struct arena *a, const struct node *finding)
{
    struct str kind = node_text(finding, "service.kind"), name = node_text(finding, "service.name");

    if (str_eq(kind, STR("service")))
        return arena_printf(a, "%.*s.%.*s", STR_ARG(name),
                            STR_ARG(node_text(finding, "service.namespace")));
    return str_eq(kind, STR("external")) ? name : STR_NONE;
}

/* Print the cause, the remedy and the evidence, and only then the inventory. */
static void print_unwell(struct view *v, struct call *c, const struct troubles *t, struct lead lead)
{
    struct screen_page page;

    screen_page_begin(&page, false);
    print_verdict(t, lead);
    if (lead.finding)
        print_modules(v, STATUS_VERDICT, c->root, lead.finding);
    screen_page_end(&page, LABEL_COLUMNS);
    screen_page_begin(&page, false);
    status_print_troubles(t, lead.trouble);
    print_modules(v, STATUS_PROBLEMS, c->root, lead.finding);
    screen_page_end(&page, 2);
    print_failures(v, service_filter(&c->arena, lead.finding));
    screen_page_begin(&page, false);
    if (has_notes(c->root)) {
        putchar('\n');
        print_all_notes(v, c->root);
    }
    putchar('\n');
    print_inventory(v, c->root);
    print_hosts(&c->arena, node_get(c->root, STR("hosts")), false);
    screen_page_end(&page, 2);
}

static void print_well(struct view *v, struct call *c)
{
    struct screen_page page;

    screen_page_begin(&page, false);
    printf("status      %s\n", good_verdict(c->root));
    print_inventory(v, c->root);
    print_hosts(&c->arena, node_get(c->root, STR("hosts")), true);
    print_all_notes(v, c->root);
    screen_page_end(&page, 2);
    print_failures(v, STR_NONE);
}

/* A terminal gets the problems of as many hosts as fit; a pipe gets all. */
static int server_status(struct view *v, struct call *c)
{
    size_t lines = screen_lines(),
           room = lines == SIZE_MAX ? SIZE_MAX : MAX(lines / 4, HOST_ROWS_MIN);
    const struct troubles t = status_troubles(&c->arena, c->root, room);
    const struct lead lead = choose_lead(c->root, &t);
    bool has_problem = server_has_problem(c->root);

    if (lead.finding || lead.trouble)
        print_unwell(v, c, &t, lead);
    else
        print_well(v, c);
    return has_problem ? EXIT_FINDINGS : EXIT_DONE;
}

/* ---- an agent ---- */

/* Root can find the process that holds the port even if the agent's account cannot. */
static void print_blocked(const struct node *n)
{
    struct str text = node_text(n, "address");
    struct buf holder;
    struct addr at;

    buf_init(&holder, 1024);
    if (!str_has(node_text(n, "holder"), '(') && addr_parse(text, &at))
        port_holder(&at, &holder);
    if (holder.n)
        printf("blocked     %.*s is taken by %.*s", STR_ARG(text), STR_ARG(buf_str(&holder)));
    else
        printf("blocked     %.*s", STR_ARG(node_text(n, "detail")));
    printf(", since %.*s; tried again every second: stop that program, or choose another port\n",
           STR_ARG(node_text(n, "since")));
    buf_done(&holder);
}

static bool is_standalone(const struct node *root)
{
    return str_eq(node_text(root, "mode"), STR("standalone"));
}

static bool agent_has_problem(const struct node *root)
{
    bool has_source = is_standalone(root) ? node_text(root, "standalone.problem").n == 0
                                          : node_is_true(root, "link.connected");

    return !has_source || !node_is_true(root, "ready") || node_first(root, "problems") ||
           node_first(root, "blocked");
}

/* Print the source of the agent's configuration. */
static void print_source(const struct node *root)
{
    if (is_standalone(root)) {
        printf("documents   %.*s, read at %.*s\n", STR_ARG(node_text(root, "standalone.folder")),
               STR_ARG(node_text(root, "standalone.loaded")));
    } else if (node_is_true(root, "link.connected")) {
        printf("server      %.*s at %.*s since %.*s\n", STR_ARG(node_text(root, "link.server")),
               STR_ARG(node_text(root, "link.address")), STR_ARG(node_text(root, "link.since")));
    } else {
        printf("server      not connected since %.*s: ", STR_ARG(node_text(root, "link.since")));
        screen_print(node_text(root, "link.problem"));
        printf("; traffic goes on: weft doctor looks for the reason\n");
    }
}

/* Print the problems, except those about ports, which print_blocked() has shown. */
static void print_other_problems(const struct node *root)
{
    const struct node *problems = node_get(root, STR("problems")),
                      *codes = node_get(root, STR("problemCodes"));
    size_t i = 0;

    for (const struct node *n = problems ? problems->first : NULL; n; n = n->next, i++) {
        const struct node *code = codes ? node_at(codes, i) : NULL;

        if (code && str_eq(code->text, problem_code_name(PROBLEM_PORT_TAKEN)))
            continue;
        printf("problem     ");
        screen_print(n->text);
        putchar('\n');
    }
}

static void print_service(const struct node *n)
{
    /* A service that only makes calls has no port. */
    bool is_gateway = node_is_true(n, "gateway"),
         has_port = !is_gateway && !str_eq(node_text(n, "port"), STR("0"));
    struct str instance = node_text(n, "instance"), health = node_text(n, "health.state");
    struct str output = node_text(n, "health.lastFailure.output");
    bool is_standby = node_is_true(n, "health.standby");

    printf("%s     %.*s/%.*s%s%.*s%s%.*s", is_gateway ? "gateway" : "service",
           STR_ARG(node_text(n, "namespace")), STR_ARG(node_text(n, "name")), instance.n ? "@" : "",
           STR_ARG(instance), has_port ? " port " : "",
           STR_ARG(has_port ? node_text(n, "port") : STR("")));
    if (health.n)
        printf("  %.*s since %.*s", STR_ARG(health), STR_ARG(node_text(n, "health.since")));
    if (is_standby)
        printf(", as a standby");
    printf("%s\n",
           node_is_true(n, "refused") ? "  REFUSED by the server: weft status there says why" : "");
    if (is_standby && !output.n)
        output = node_text(n, "health.lastFailure.reason");
    if (output.n > 0 && (is_standby || !str_eq(health, STR("healthy"))))
        printf("            its check got: %.*s\n", STR_ARG(output));
}

/* Print the agent's other processes, each with the reason why it runs. */
static void print_processes(const struct node *list)
{
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        printf("process     %.*s ", STR_ARG(node_text(n, "pid")));
        screen_print(node_text(n, "name"));
        putchar(' ');
        screen_print(node_text(n, "release"));
        printf(": ");
        screen_print(node_text(n, "reason"));
        putchar('\n');
    }
}

static void print_own_traffic(const struct node *first)
{
    for (const struct node *n = first; n; n = n->next) {
        printf("traffic     ");
        screen_print(node_text(n, "text"));
        printf(": ");
        screen_print(node_text(n, "remedy"));
        putchar('\n');
    }
}

/* What an agent that is not ready lacks. */
static const char *awaited(const struct node *root)
{
    return node_is_true(root, "awaitsCertificates") ? "certificates" : "configuration";
}

/* Say why agent_has_problem(). */
static struct str agent_cause(struct arena *a, const struct node *root)
{
    const struct node *codes = node_get(root, STR("problemCodes"));

    if (node_first(root, "blocked"))
        return status_problem_meaning(a, problem_code_name(PROBLEM_PORT_TAKEN));
    if (node_first(root, "problems"))
        return status_problem_meaning(a, codes && codes->first ? codes->first->text : STR_NONE);
    if (is_standalone(root))
        return STR("its documents cannot be used");
    return node_is_true(root, "link.connected") ? arena_printf(a, "it has no %s yet", awaited(root))
                                                : STR("it is not connected to a server");
}

/* Print the verdict, and below it what is wrong, each with its remedy. */
static void print_agent_verdict(struct call *c)
{
    const struct node *blocked = node_get(c->root, STR("blocked")),
                      *traffic = node_get(c->root, STR("traffic")),
                      *finding = traffic ? traffic->first : NULL;
    struct str refusals = node_text(c->root, "refusals"), line;

    if (agent_has_problem(c->root)) {
        printf("status      NOT OK: this host needs attention: %.*s",
               STR_ARG(agent_cause(&c->arena, c->root)));
        if (node_first(c->root, "blocked") || node_first(c->root, "problems"))
            putchar('\n');
        else
            print_next(STR("weft doctor"));
    } else if (finding) {
        printf("status      NOT OK: ");
        screen_print(node_text(finding, "text"));
        print_next(node_text(finding, "remedy"));
        finding = finding->next;
    } else {
        printf("status      %s\n", good_verdict(c->root));
    }
    for (const struct node *n = blocked ? blocked->first : NULL; n; n = n->next)
        print_blocked(n);
    print_other_problems(c->root);
    while (str_next(&refusals, '\n', &line))
        printf("refused     %.*s\n", STR_ARG(line));
    print_own_traffic(finding);
}

static int agent_status(struct view *v, struct call *c)
{
    const struct node *services = node_get(c->root, STR("services"));
    struct screen_page page;

    screen_page_begin(&page, false);
    print_agent_verdict(c);
    printf("host        %.*s (%.*s)\nagent       ", STR_ARG(node_text(c->root, "host")),
           STR_ARG(node_text(c->root, "id")));
    print_version(c->root);
    printf("serving     %s, revision %.*s, capture %.*s, names %s\n",
           node_is_true(c->root, "ready")
               ? "yes"
               : arena_printf(&c->arena, "no, no %s yet", awaited(c->root)).p,
           STR_ARG(node_text(c->root, "revision")), STR_ARG(node_text(c->root, "captureBackend")),
           node_is_true(c->root, "dns") ? "on" : "off");
    print_source(c->root);
    print_modules(v, STATUS_AGENT, c->root, NULL);
    printf("certificate until %.*s\n", STR_ARG(node_text(c->root, "certificateNotAfter")));
    for (const struct node *n = services ? services->first : NULL; n; n = n->next)
        print_service(n);
    print_processes(node_get(c->root, STR("processes")));
    left_running_print_units();
    print_lines("note        ", STR(""), node_get(c->root, STR("notes")));
    screen_page_end(&page, LABEL_COLUMNS);
    print_failures(v, STR_NONE);
    return agent_has_problem(c->root) ? EXIT_FINDINGS : EXIT_DONE;
}

/* ---- both ---- */

static int print_json(const struct view *v, const struct call *c)
{
    if (v->since_ms < 0) {
        screen_print_json(str_trim(buf_str(&c->body)));
        putchar('\n');
    } else {
        output_node(c->root);
    }
    return (v->requests.at_agent ? agent_has_problem(c->root) : server_has_problem(c->root))
               ? EXIT_FINDINGS
               : EXIT_DONE;
}

static int fetch_status(const struct view *v, struct call *c, struct err *err)
{
    call_init(c, v->args);
    c->socket = v->requests.socket;
    return call_send_json(c, "GET", v->requests.at_agent ? STR("/status") : STR("/v1/status"), err);
}

static bool has_behind(const struct call *c)
{
    const struct node *hosts = c->status < 300 ? node_get(c->root, STR("hosts")) : NULL,
                      *n = hosts ? hosts->first : NULL;

    while (n && !status_host_has_reason(n, HOST_BEHIND))
        n = n->next;
    return n != NULL;
}

/* An agent that has just started has neither a session nor a reason for its lack. */
static bool is_connecting(const struct call *c)
{
    return c->status < 300 && node_get(c->root, STR("link")) &&
           !node_is_true(c->root, "link.connected") && node_text(c->root, "link.problem").n == 0;
}

/* Wait for hosts that are behind, or for an agent's first session; --watch shows them arrive. */
static int fetch_until_settled(const struct view *v, struct call *c, struct err *err)
{
    int64_t until_ms = screen_now_ms() + SETTLE_MS;
    int rc;

    while (!(rc = fetch_status(v, c, err)) && !v->is_watching &&
           (v->requests.at_agent ? is_connecting(c) : has_behind(c)) &&
           screen_now_ms() < until_ms) {
        (void)call_done(c, 0);
        (void)screen_wait(POLL_MS); /* nothing is printed yet */
    }
    return rc;
}

/* The traffic changes the exit code only for those who ask for it. */
static int exit_code(const struct view *v, const struct call *c, int code)
{
    if (!args_has(v->args, "check-traffic"))
        return code;
    return node_first(c->root, "traffic") || !node_get(c->root, STR("traffic")) ? EXIT_FINDINGS
                                                                                : code;
}

/* Neither a server nor an agent answers. Returns an exit code. */
static int print_absent(const struct view *v, const struct err *err)
{
    const struct other_proxy *proxy = v->requests.at_agent ? other_proxy_here(v->args) : NULL;

    return proxy ? proxy->status(v->args, v->is_json, v->is_watching ? 0 : SETTLE_MS)
                 : requests_unreachable(&v->requests, err);
}

/* Returns -1, or an exit code. */
static int add_history(struct call *c, int64_t since_ms)
{
    int code = -1;

    for (const struct cli_module *const *m = cli_modules; *m && code < 0; m++)
        code = (*m)->add_history ? (*m)->add_history(c, since_ms) : -1;
    return code;
}

static int print(struct view *v)
{
    struct call c;
    struct err err;
    int code;

    if (fetch_until_settled(v, &c, &err))
        return call_done(&c, print_absent(v, &err));
    if (c.status >= 300)
        return call_done(&c, call_refused(&c));
    code = v->since_ms < 0 ? -1 : add_history(&c, v->since_ms);
    if (code >= 0)
        return call_done(&c, code);
    if (v->is_json)
        return call_done(&c, exit_code(v, &c, print_json(v, &c)));
    code = v->requests.at_agent ? agent_status(v, &c) : server_status(v, &c);
    return call_done(&c, exit_code(v, &c, code));
}

/* A restart of the server does not end the watch. */
static int watch(struct view *v)
{
    int code;

    v->is_watching = true;
    for (bool is_first = true;; is_first = false) {
        screen_begin(is_first);
        code = print(v);
        if (!screen_wait(WATCH_MS))
            return code;
    }
}

static int status_run(const struct args *a)
{
    struct view v = {.args = a, .is_json = output_is_json(a), .since_ms = -1};

    if (!requests_init(&v.requests, a) || !time_flag_read(a, "since", &v.since_ms) ||
        (v.requests.at_agent && args_refuse(a, "since", "at an agent; run it on the server")))
        return EXIT_USAGE;
    v.requests.is_quiet = true; /* failures are an extra */
    return args_has(a, "watch") ? watch(&v) : print(&v);
}

static const struct flag flags[] = {
    {"watch", 'w', FLAG_SWITCH, NULL, "Show it again every 2 s, until interrupted."},
    {"check-traffic", 0, FLAG_SWITCH, NULL,
     "Exit with 1 also if there is an incident in the traffic, or if that is unknown."},
    {"since", 0, FLAG_TEXT, "TIME",
     "List all incidents that have ended since then, at most eight days: 12h, 3d or 2026-01-31."},
    {"output", 'o', FLAG_TEXT, "text|json", "Output format (default text)."},
    CALL_AGENT_FLAG,
    CALL_SOCKET_FLAG,
};

const struct command status_command = {
    "status",
    "[flags]",
    "Show the state of the server and its hosts or, on other machines, of this host's proxy.",
    "The first line has the verdict and its cause, and the second what to do. Then come other "
    "problems, the requests that failed last, and the hosts with their versions. Of more than 20 "
    "hosts, only those that need "
    "attention are listed.\n"
    "The exit code is 1 if a host is disconnected or, 5 s after the last change, still out of "
    "date, offers a service that it is not allowed to offer, or reports a problem.\n"
    "Notes do not change it. Failing calls change the verdict, but the exit code only with "
    "--check-traffic.\n\n"
    "  weft status\n  weft status --watch\n  weft status --since 3d\n  weft status -o json",
    flags,
    COUNT(flags),
    0,
    0,
    status_run};
