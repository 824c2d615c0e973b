/* weft status: the mesh on one screen, and what to do where something is wrong. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/host_verdict.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/table.h"
#include "cmd/ctl/requests.h"
#include "cmd/ctl/status_level.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/map.h"
#include "mesh/os/port_holder.h"
#include "mesh/os/problems.h"

#define WATCH_MS      2000
#define SETTLE_MS     5000 /* how long to wait for hosts to confirm the newest revision */
#define POLL_MS       100
#define FAILURES      3u  /* failed requests shown */
#define FINDINGS      8u  /* active ones on a terminal; half as many that have ended */
#define MANY_HOSTS    20u /* beyond this, the table has only hosts that need attention */
#define LABEL_COLUMNS 12u
#define OTHER_LINES   19u /* screen lines outside the table of hosts */
#define HOST_ROWS_MIN 5u

struct view {
    const struct args *args;
    struct requests requests;
    bool is_json, is_watching;
};

static void print_lines(const char *before, struct str who, const struct node *list)
{
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        printf("%s%.*s%s", before, STR_ARG(who), who.n ? ": " : "");
        screen_print(n->text);
        putchar('\n');
    }
}

static bool has_any(const struct node *n, const char *list)
{
    const struct node *l = node_get(n, str_from(list));

    return l && l->first;
}

/* ---- the server ---- */

static struct host_verdict verdict_of(const struct node *host)
{
    return host_verdict_of(host, clock_wall_ms());
}

static bool host_has_problem(const struct node *host)
{
    return !verdict_of(host).is_well;
}

static bool has_reason(const struct node *host, enum host_reason reason)
{
    return verdict_of(host).reasons & BIT(reason);
}

/* An agent that is connected reports these among its problems, unless it is an old one. */
static void print_refused_labels(const struct node *host)
{
    const struct node *codes = node_get(host, STR("problemCodes"));

    for (const struct node *n = codes ? codes->first : NULL; n; n = n->next) {
        if (str_eq(n->text, STR("label-not-granted")))
            return;
    }
    print_lines("", node_text(host, "name"), node_get(host, STR("refusedLabels")));
}

static void print_refused(const struct node *host)
{
    const struct node *refused = node_get(host, STR("refusedServices"));

    for (const struct node *n = refused ? refused->first : NULL; n; n = n->next) {
        printf("service %.*s/%.*s is refused: ", STR_ARG(node_text(n, "namespace")),
               STR_ARG(node_text(n, "name")));
        screen_print(node_text(n, "detail"));
        putchar('\n');
    }
}

/* Print each problem of the host with its remedy. */
static void print_problems(const struct node *host, struct str server_version)
{
    struct str name = node_text(host, "name"), revision = node_text(host, "refused"),
               rival = node_text(host, "rival");
    bool is_envoy = str_eq(node_text(host, "version"), STR("envoy"));

    if (has_reason(host, HOST_UNKNOWN))
        printf("%.*s is connected to no server that answers; it may be at a silent one\n",
               STR_ARG(name));
    else if (has_reason(host, HOST_AWAY))
        printf("%.*s is away since %.*s (endpoints: %.*s)\n"
               "  see systemctl status weft-agent and weft doctor there\n"
               "  if the machine is gone: weft host remove %.*s\n",
               STR_ARG(name), STR_ARG(node_text(host, "lastSeen")),
               STR_ARG(node_text(host, "endpoints")), STR_ARG(name));
    else if (has_reason(host, HOST_BEHIND))
        printf("%.*s has not confirmed the newest revision yet: if that lasts, see %s there\n",
               STR_ARG(name), is_envoy ? "Envoy's log" : "journalctl -u weft-agent");
    if (has_reason(host, HOST_REFUSES_REVISION)) {
        printf("%.*s refuses the newest revision: ", STR_ARG(name));
        screen_print(revision);
        printf(
            "; it keeps the one before until %s\n",
            !is_envoy && !str_eq(node_text(host, "version"), server_version)
                ? "its agent is upgraded to the version of the server, or the document is corrected"
                : "the cause is corrected");
    }
    print_refused(host);
    print_refused_labels(host);
    print_lines("", name, node_get(host, STR("problems")));
    if (has_reason(host, HOST_RIVAL))
        printf("two machines have the identity of %.*s: %.*s is connected, %.*s is not let in; let "
               "the copy join anew with a new token\n",
               STR_ARG(name), STR_ARG(node_text(host, "source")), STR_ARG(rival));
}

struct tally {
    size_t active, troubled;
    size_t away, awaited, only_behind; /* of the troubled ones */
};

static struct tally count_hosts(const struct node *hosts)
{
    struct tally t = {0};

    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        if (!str_eq(node_text(n, "state"), STR("active")) || node_is_true(n, "retired"))
            continue;
        t.active++;
        if (!host_has_problem(n))
            continue;
        t.troubled++;
        t.away += has_reason(n, HOST_AWAY);
        t.awaited += has_reason(n, HOST_AWAITED);
        t.only_behind += verdict_of(n).reasons == BIT(HOST_BEHIND);
    }
    return t;
}

/* If several hosts are all away, the cause is at the server, and removing them is no remedy. */
static bool are_all_away(const struct tally *t)
{
    return t->active > 1 && t->away == t->active;
}

static void print_absences(const struct tally *t, bool has_several_servers)
{
    if (t->awaited > 0 && has_several_servers)
        printf("%zu %s not been seen since one of the servers came, went or changed its role\n"
               "  traffic goes on, and agents try the other servers: if that lasts, run weft "
               "doctor on such a host\n",
               t->awaited, t->awaited == 1 ? "host has" : "hosts have");
    else if (t->awaited > 0)
        printf("%zu %s not connected since the server started a moment ago\n"
               "  traffic goes on, and agents try again every 15 s: wait, then run weft status "
               "again\n",
               t->awaited, t->awaited == 1 ? "host has" : "hosts have");
    else if (are_all_away(t))
        printf("no host is connected: check that hosts reach the port of this server\n"
               "  weft doctor on a host looks for the reason\n");
}

/* A terminal gets as many hosts as fit; a pipe gets all. */
static void print_all_problems(const struct node *root)
{
    const struct node *hosts = node_get(root, STR("hosts")),
                      *servers = node_get(root, STR("servers"));
    const struct tally t = count_hosts(hosts);
    size_t lines = screen_lines(),
           room = lines == SIZE_MAX ? SIZE_MAX : MAX(lines / 4, HOST_ROWS_MIN), left_out = 0;

    print_absences(&t, servers && servers->count > 1);
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        if (!host_has_problem(n))
            continue;
        if (has_reason(n, HOST_AWAITED) || are_all_away(&t)) {
            print_refused_labels(n); /* the server knows nothing else of a host that is away */
            continue;
        }
        if (room == 0) {
            left_out++;
            continue;
        }
        print_problems(n, node_text(root, "version"));
        room--;
    }
    if (left_out > 0)
        printf("and %zu more hosts: weft status | less\n", left_out);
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

/* Hosts that need attention come first. If there are many hosts, the others are left out. */
static struct node *choose_hosts(struct arena *a, const struct node *hosts)
{
    size_t lines = screen_lines(),
           room = lines > OTHER_LINES + HOST_ROWS_MIN ? lines - OTHER_LINES : HOST_ROWS_MIN;
    struct node *some = node_new(a, NODE_LIST);

    for (int is_urgent = 1; is_urgent >= (hosts->count > MANY_HOSTS); is_urgent--) {
        for (const struct node *n = hosts->first; n && some->count < room; n = n->next) {
            struct node *row = needs_attention(n) == is_urgent ? node_copy(a, n) : NULL;

            if (!row)
                continue;
            node_set(row, STR("condition"), node_string(a, verdict_of(n).condition));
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

static void print_hosts(struct arena *a, const struct node *hosts)
{
    struct node *rows;

    if (!hosts || hosts->count == 0) {
        printf("No host has joined yet. For each: weft token create here, then weft join TOKEN "
               "there.\n");
        return;
    }
    rows = choose_hosts(a, hosts);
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
    return has_any(root, "problems");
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

/* Notes and hosts that wait to be let in leave the exit code at 0, but may need an operator. */
static const char *good_verdict(const struct node *root)
{
    const struct node *hosts = node_get(root, STR("hosts"));
    bool has_notes = has_any(root, "notes") || has_any(root, "trafficEnded");

    for (const struct node *n = hosts ? hosts->first : NULL; n && !has_notes; n = n->next)
        has_notes = has_any(n, "notes") || needs_attention(n) || node_is_true(n, "knowsOneServer");
    return has_notes ? "OK, but see the notes below" : "OK: nothing needs attention";
}

static void print_verdict(const struct node *root)
{
    const struct tally t = count_hosts(node_get(root, STR("hosts")));
    bool is_server_well = !has_any(root, "problems");

    if (is_server_well && t.troubled == 0 && has_any(root, "traffic"))
        printf(
            "status      NOT OK: the traffic needs attention; the server and the hosts are well\n");
    else if (is_server_well && t.troubled == 0)
        printf("status      %s\n", good_verdict(root));
    else if (is_server_well && t.awaited > 0 && t.troubled == t.awaited + t.only_behind)
        printf("status      STARTING: waiting for %zu of %zu hosts to connect again\n", t.awaited,
               t.active);
    else if (t.troubled == 0)
        printf("status      NOT OK: the server needs attention\n");
    else
        printf("status      NOT OK: %s%zu of %zu hosts need%s attention\n",
               is_server_well ? "" : "the server and ", t.troubled, t.active,
               is_server_well && t.troubled == 1 ? "s" : "");
}

/* Print the release and, unless the program is too old to say, its commit. */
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
        printf("\n            of hosts the first ends %.*s (%.*s)",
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

/* A note that many hosts share is printed once. */
static void print_notes(const struct node *hosts)
{
    struct map counts;

    map_init(&counts);
    for (const struct node *h = hosts ? hosts->first : NULL; h; h = h->next) {
        const struct node *notes = node_get(h, STR("notes"));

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

static void print_hosts_with_one_server(const struct node *hosts)
{
    size_t count = 0;

    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        if (node_is_true(n, "knowsOneServer") && count++ < HOST_ROWS_MIN)
            printf("%s%.*s", count == 1 ? "note: " : ", ", STR_ARG(node_text(n, "name")));
    }
    if (count > HOST_ROWS_MIN)
        printf(" and %zu more hosts", count - HOST_ROWS_MIN);
    if (count > 0)
        printf(": no second server is known there: upgrade the agent; give an Envoy a name that "
               "leads to all servers\n");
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

static void print_finding(const struct node *n)
{
    const struct node *change = node_get(n, STR("change"));

    if (!node_is_true(n, "active"))
        printf("note: from %.*s to %.*s: ", STR_ARG(node_text(n, "since")),
               STR_ARG(node_text(n, "until")));
    screen_print(node_text(n, "text"));
    putchar('\n');
    if (node_is_true(n, "active") || change) {
        printf("  it began at %.*s", STR_ARG(node_text(n, "since")));
        if (change) {
            printf(", just after revision %.*s (", STR_ARG(node_text(change, "revision")));
            screen_print(node_text(change, "summary"));
            putchar(')');
        }
        putchar('\n');
    }
    if (node_is_true(n, "active")) {
        printf("  ");
        screen_print(node_text(n, "remedy"));
        putchar('\n');
    }
}

static void print_findings(const struct node *list, size_t room)
{
    size_t shown = 0;

    for (const struct node *n = list ? list->first : NULL; n && shown < room; n = n->next, shown++)
        print_finding(n);
    if (list && shown < list->count)
        printf("and %zu more: weft console, or weft status -o json\n", list->count - shown);
}

static void print_traffic(const struct node *root)
{
    const struct node *active = node_get(root, STR("traffic")),
                      *ended = node_get(root, STR("trafficEnded"));

    if (!active || !ended)
        printf("traffic     not judged: the server is older, or has keep_traffic = false\n");
    else if (active->count + ended->count == 0)
        printf("traffic     nothing stands out since %.*s\n",
               STR_ARG(node_text(root, "trafficSince")));
    else
        printf("traffic     findings: %zu now, and %zu ended since %.*s\n", active->count,
               ended->count, STR_ARG(node_text(root, "trafficSince")));
}

static int server_status(struct call *c)
{
    const struct node *hosts = node_get(c->root, STR("hosts"));
    bool has_problem = server_has_problem(c->root);

    print_verdict(c->root);
    printf("server      %.*s, ", STR_ARG(node_text(c->root, "server")));
    print_version(c->root);
    print_servers(node_get(c->root, STR("servers")));
    printf("revision    %.*s (%.*s documents, %.*s services)\n",
           STR_ARG(node_text(c->root, "revision")), STR_ARG(node_text(c->root, "objects")),
           STR_ARG(node_text(c->root, "services")));
    print_etcd(node_get(c->root, STR("storage")));
    print_certificates(c->root);
    printf("hosts       %.*s, %.*s connected\n", STR_ARG(node_text(c->root, "hostCount")),
           STR_ARG(node_text(c->root, "connected")));
    print_counts("versions    ", hosts, "version");
    print_counts("capture     ", hosts, "capture");
    print_traffic(c->root);
    putchar('\n');
    print_hosts(&c->arena, hosts);
    if (has_problem)
        printf("\nProblems:\n");
    print_lines("", STR("server"), node_get(c->root, STR("problems")));
    print_all_problems(c->root);
    print_pending(hosts);
    if (has_any(c->root, "traffic"))
        printf("\nTraffic:\n");
    print_findings(node_get(c->root, STR("traffic")),
                   screen_lines() == SIZE_MAX ? SIZE_MAX : FINDINGS);
    print_findings(node_get(c->root, STR("trafficEnded")), FINDINGS / 2);
    print_lines("note: ", STR("server"), node_get(c->root, STR("notes")));
    print_notes(hosts);
    print_hosts_with_one_server(hosts);
    status_print_level(c->root);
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

    return !has_source || !node_is_true(root, "ready") || has_any(root, "problems") ||
           has_any(root, "blocked");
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

/* Print the problems, except those about ports, which print_blocked() has shown. Agents before
 * release 0.3.0 send no codes, and theirs appear twice. */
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

    printf("%s     %.*s/%.*s%s%.*s%s%.*s", is_gateway ? "gateway" : "service",
           STR_ARG(node_text(n, "namespace")), STR_ARG(node_text(n, "name")), instance.n ? "@" : "",
           STR_ARG(instance), has_port ? " port " : "",
           STR_ARG(has_port ? node_text(n, "port") : STR("")));
    if (health.n)
        printf("  %.*s since %.*s", STR_ARG(health), STR_ARG(node_text(n, "health.since")));
    printf("%s\n",
           node_is_true(n, "refused") ? "  REFUSED by the server: weft status there says why" : "");
}

/* If gossip is on, print how many neighbours respond and which do not. */
static void print_neighbours(const struct node *gossip)
{
    const struct node *away = node_get(gossip, STR("away"));
    struct str zone = node_text(gossip, "zone");
    int64_t alive = 0;

    if (!away || !str_int(node_text(gossip, "alive"), 0, INT32_MAX, &alive))
        return;
    printf("neighbours  %lld answer%s%.*s", (long long)MAX(alive - 1, 0), zone.n ? " in zone " : "",
           STR_ARG(zone));
    for (const struct node *n = away->first; n; n = n->next) {
        printf(n == away->first ? ", not " : ", ");
        screen_print(node_text(n, "host"));
    }
    putchar('\n');
}

static const char *agent_verdict(const struct node *root)
{
    if (agent_has_problem(root))
        return "NOT OK: this host needs attention";
    return has_any(root, "traffic") ? "NOT OK: the traffic needs attention; the agent is well"
                                    : good_verdict(root);
}

static void print_own_traffic(const struct node *list)
{
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        printf("traffic     ");
        screen_print(node_text(n, "text"));
        printf(": ");
        screen_print(node_text(n, "remedy"));
        putchar('\n');
    }
}

static int agent_status(const struct call *c)
{
    const struct node *services = node_get(c->root, STR("services")),
                      *blocked = node_get(c->root, STR("blocked"));

    printf("status      %s\n", agent_verdict(c->root));
    printf("host        %.*s (%.*s)\nagent       ", STR_ARG(node_text(c->root, "host")),
           STR_ARG(node_text(c->root, "id")));
    print_version(c->root);
    printf("serving     %s, revision %.*s, capture %.*s, names %s\n",
           node_is_true(c->root, "ready") ? "yes" : "no, no configuration yet",
           STR_ARG(node_text(c->root, "revision")), STR_ARG(node_text(c->root, "captureBackend")),
           node_is_true(c->root, "dns") ? "on" : "off");
    print_source(c->root);
    print_neighbours(node_get(c->root, STR("gossip")));
    printf("certificate until %.*s\n", STR_ARG(node_text(c->root, "certificateNotAfter")));
    for (const struct node *n = services ? services->first : NULL; n; n = n->next)
        print_service(n);
    for (const struct node *n = blocked ? blocked->first : NULL; n; n = n->next)
        print_blocked(n);
    print_other_problems(c->root);
    print_own_traffic(node_get(c->root, STR("traffic")));
    print_lines("note        ", STR_NONE, node_get(c->root, STR("notes")));
    return agent_has_problem(c->root) ? EXIT_FINDINGS : EXIT_DONE;
}

/* ---- both ---- */

static int print_json(const struct call *c, bool at_agent)
{
    screen_print_json(str_trim(buf_str(&c->body)));
    putchar('\n');
    return (at_agent ? agent_has_problem(c->root) : server_has_problem(c->root)) ? EXIT_FINDINGS
                                                                                 : EXIT_DONE;
}

/* Failed requests do not affect the exit code: services fail and clients disconnect in a healthy
 * mesh too. */
static void print_failures(struct view *v)
{
    const struct node *items;
    struct screen_page page;
    struct call c;

    if (requests_send(&v->requests, &c,
                      (struct requests_query){.failed = true, .limit = FAILURES}) < 0) {
        items = node_get(c.root, STR("items"));
        screen_page_begin(&page, true);
        if (items && items->first)
            printf("\nLast failed requests (weft explain ID follows one, weft failures -A shows "
                   "more):\n");
        for (const struct node *n = items ? items->first : NULL; n; n = n->next)
            requests_print(n);
        screen_page_end(&page, 2);
    }
    (void)call_done(&c, 0);
}

static int fetch_status(const struct view *v, struct call *c, struct err *err)
{
    call_init(c, v->args);
    c->socket = v->requests.socket;
    return call_send(c, "GET", v->requests.at_agent ? STR("/status") : STR("/v1/status"),
                     "application/json", "application/json", STR_NONE, err);
}

static bool has_behind(const struct call *c)
{
    const struct node *hosts = c->status < 300 ? node_get(c->root, STR("hosts")) : NULL,
                      *n = hosts ? hosts->first : NULL;

    while (n && !has_reason(n, HOST_BEHIND))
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
    return has_any(c->root, "traffic") || !node_get(c->root, STR("traffic")) ? EXIT_FINDINGS : code;
}

static int print(struct view *v)
{
    struct screen_page page;
    struct call c;
    struct err err;
    int code;

    if (fetch_until_settled(v, &c, &err))
        return call_done(&c, requests_unreachable(&v->requests, &err));
    if (c.status >= 300)
        return call_done(&c, call_refused(&c));
    if (v->is_json)
        return call_done(&c, exit_code(v, &c, print_json(&c, v->requests.at_agent)));
    screen_page_begin(&page, false);
    code = v->requests.at_agent ? agent_status(&c) : server_status(&c);
    screen_page_end(&page, v->requests.at_agent ? LABEL_COLUMNS : 2);
    print_failures(v);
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
    struct str form = str_from(args_text(a, "output", "text"));
    struct view v = {.args = a, .is_json = str_eq(form, STR("json"))};

    if (!v.is_json && !str_eq(form, STR("text"))) {
        fprintf(stderr, "weft: --output %.*s: write text or json\n", STR_ARG(form));
        return EXIT_USAGE;
    }
    if (!requests_init(&v.requests, a))
        return EXIT_USAGE;
    v.requests.is_quiet = true; /* failures are an extra */
    return args_has(a, "watch") ? watch(&v) : print(&v);
}

static const struct flag flags[] = {
    {"watch", 'w', FLAG_SWITCH, NULL, "Show it again every 2 s, until interrupted."},
    {"check-traffic", 0, FLAG_SWITCH, NULL,
     "Exit with 1 also if something stands out in the traffic, or if it is not judged."},
    {"output", 'o', FLAG_TEXT, "text|json", "Output format (default text)."},
    CALL_AGENT_FLAG,
    CALL_SOCKET_FLAG,
};

const struct command status_command = {
    "status",
    "[flags]",
    "Show the state of the server and its hosts or, on other machines, of this host's agent.",
    "On one screen: the verdict, hosts with their versions, what is wrong and what to do "
    "about it, and the requests that failed last. Of more than 20 hosts, only those that need "
    "attention are listed.\n"
    "The exit code is 1 if a host is disconnected or, 5 s after the last change, still out of "
    "date, offers a service that it is not allowed to offer, or reports a problem.\n"
    "Notes do not change it. Failing calls change the verdict, but the exit code only with "
    "--check-traffic.\n\n"
    "  weft status\n  weft status --watch\n  weft status -o json",
    flags,
    COUNT(flags),
    0,
    0,
    status_run};
