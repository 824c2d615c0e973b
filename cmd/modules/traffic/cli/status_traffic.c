/* weft top (top.c), and the findings about the traffic in weft status. Only causes are listed; each
 * names the services that it affects. cmd/server/api/shapes.yaml has the members of a finding. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/diagnose/requests.h"
#include "cmd/modules/traffic/cli/call_figures.h"
#include "mesh/base/text.h"
#include "proxy/telemetry/calls/call_json.h"

#define VICTIMS      6u /* that are named */
#define INSTANCES    3u /* further findings about the instances of a cause */
#define DESTINATIONS 4u
#define CALLERS      8u   /* further causes whose destinations are shown */
#define USUAL_S      3600 /* what is usual was seen in so long before a finding began */
#define STEP_S       10   /* of the server's history, to which it widens a range */
#define FINDINGS     8u   /* active ones on a terminal; half as many that have ended */

static bool is_cause(const struct node *finding)
{
    return !node_get(finding, STR("causedBy"));
}

static void print_party(const struct node *party)
{
    struct arena a;

    arena_init(&a);
    screen_print(requests_party(&a, party));
    arena_done(&a);
}

static void print_victims(const char *label, const struct node *finding)
{
    const struct node *victims = node_get(finding, STR("victims"));
    size_t shown = 0;

    if (!victims || !victims->first)
        return;
    for (const struct node *n = victims->first; n && shown < VICTIMS; n = n->next) {
        printf("%s", shown++ ? ", " : label);
        print_party(n);
    }
    if (shown < victims->count)
        printf(" and %zu more", victims->count - shown);
    putchar('\n');
}

/* Print what else was found about single instances of the service of a cause. */
static void print_instances(const char *label, const struct node *cause)
{
    const struct node *service = node_get(cause, STR("service"));
    size_t count = 0;

    for (const struct node *n = service ? cause->parent->first : NULL; n; n = n->next) {
        const struct node *own = node_get(n, STR("service"));

        if (is_cause(n) || !own || !node_eq(own, service) || !node_get(n, STR("instance")) ||
            count++ >= INSTANCES)
            continue;
        printf("%s", label);
        screen_print(node_text(n, "text"));
        putchar('\n');
    }
}

/* Was the revision made when the finding had already begun? */
static bool is_later(const struct node *change, const struct node *finding)
{
    int64_t at_ms, since_ms;

    return time_parse(node_text(change, "time"), &at_ms) &&
           time_parse(node_text(finding, "since"), &since_ms) &&
           at_ms > since_ms + 2 * STEP_S * 1000;
}

static void print_beginning(const char *label, const struct node *finding)
{
    const struct node *change = node_get(finding, STR("change")),
                      *instance = node_get(finding, STR("instanceChange"));

    printf("%s", label);
    screen_print(node_text(finding, "since"));
    if (change) {
        printf(", %s after revision %.*s (", is_later(change, finding) ? "and again" : "just",
               STR_ARG(node_text(change, "revision")));
        screen_print(node_text(change, "summary"));
        putchar(')');
    }
    if (instance) {
        printf(change ? ", and after " : ", just after ");
        screen_print(node_text(instance, "summary"));
    }
    putchar('\n');
}

/* Print the labelled lines that follow the verdict and its remedy: figures, beginning, victims. */
static void status_print_lead(const struct node *finding)
{
    if (!str_eq(node_text(finding, "summary"), node_text(finding, "text"))) {
        printf("seen        ");
        screen_print(node_text(finding, "text"));
        putchar('\n');
    }
    print_instances("also        ", finding);
    print_beginning("since       ", finding);
    print_victims("affects     ", finding);
}

static size_t count_causes(const struct node *list)
{
    size_t count = 0;

    for (const struct node *n = list->first; n; n = n->next)
        count += is_cause(n);
    return count;
}

/* Print the inventory's line about the traffic. */
static void status_print_traffic(const struct node *status)
{
    const struct node *active = node_get(status, STR("traffic")),
                      *ended = node_get(status, STR("trafficEnded"));
    size_t now, past;

    if (!active || !ended) {
        printf("incidents   unknown: the server is older, or has keep_traffic = false\n");
        return;
    }
    now = count_causes(active);
    past = count_causes(ended);
    if (now > 0)
        printf("incidents   %zu now; ", now);
    else
        printf("incidents   none now; ");
    if (past > 0)
        printf("%zu %s ended", past, past == 1 ? "has" : "have");
    else
        printf("none has ended");
    printf(" since %.*s\n", STR_ARG(node_text(status, "trafficSince")));
}

/* ---- what the failing service calls ---- */

/* Return the rows of a query, or NULL. */
static const struct node *fetch_counts(struct call *c, const char *query, struct str name,
                                       struct str range)
{
    struct str path = arena_printf(&c->arena, "/v1/traffic/counts?%s=%.*s&%.*s", query,
                                   STR_ARG(name), STR_ARG(range));

    return node_get(call_try_json(c, "GET", path), STR("rows"));
}

static const struct node *find_row(const struct node *rows, const struct node *service)
{
    for (const struct node *n = rows && service ? rows->first : NULL; n; n = n->next) {
        const struct node *own = node_get(n, STR("service"));

        if (own && node_eq(own, service))
            return n;
    }
    return NULL;
}

static bool is_zero(const struct node *row, const char *member)
{
    return node_text(row, member).n == 0 || str_eq(node_text(row, member), STR("0"));
}

static void print_count(const struct node *row, const char *member, const char *words)
{
    if (!is_zero(row, member))
        printf(", %.*s %s", STR_ARG(node_text(row, member)), words);
}

static void print_connections(struct arena *a, const char *before, const struct node *row)
{
    struct call_counts c = {0};

    call_json_add(&c, row);
    printf("%s%.*s", before, STR_ARG(figures_of_connections(a, &c)));
}

/* `usual` may be NULL. */
static void print_destination(struct arena *a, const struct node *row, const struct node *usual)
{
    bool is_tcp = !is_zero(row, "connections") && !node_get(row, STR("p50Ms")),
         is_open = !is_zero(row, "open");

    printf(": ");
    if (is_open)
        printf("%.*s %s open, %llu waiting for an answer", STR_ARG(node_text(row, "open")),
               node_uint(row, "open") == 1 ? "connection" : "connections",
               (unsigned long long)node_uint(row, "waiting"));
    if (is_open && is_zero(row, "calls"))
        return;
    printf("%s%.*s %s%s in the last minute", is_open ? "; " : "", STR_ARG(node_text(row, "calls")),
           is_tcp ? "connections" : "calls", is_open ? " ended" : "");
    print_count(row, "failed", "failed");
    print_count(row, "refused", "refused");
    print_count(row, "clientErrors", "with 4xx");
    if (!is_open)
        print_count(row, "waiting", "waiting");
    if (is_tcp) {
        print_connections(a, ", each about ", row);
        if (!is_zero(usual, "connections"))
            print_connections(a, "; before, ", usual);
    } else if (node_get(row, STR("p50Ms"))) {
        printf(", median %.*s ms", STR_ARG(node_text(row, "p50Ms")));
        if (node_get(usual, STR("p50Ms")))
            printf("; before, %.*s ms", STR_ARG(node_text(usual, "p50Ms")));
    }
}

/* A destination that is no longer called may be the one that the service cannot reach. Its
 * calls to itself, such as replication, are left out. */
static void print_destinations(struct arena *a, const char *label, const struct node *own,
                               const struct node *now, const struct node *before)
{
    const struct node *lists[] = {now, before};
    size_t count = 0;

    for (size_t i = 0; i < COUNT(lists); i++) {
        for (const struct node *n = lists[i] ? lists[i]->first : NULL; n; n = n->next) {
            const struct node *service = node_get(n, STR("service"));

            if (!service || node_eq(service, own) || (i > 0 && find_row(now, service)) ||
                count++ >= DESTINATIONS)
                continue;
            printf("%-12s", count == 1 ? label : "");
            print_party(service);
            if (i == 0)
                print_destination(a, n, find_row(before, service));
            else
                printf(": no call has ended in the last minute");
            putchar('\n');
        }
    }
    if (count > DESTINATIONS)
        printf("%-12sand %zu more: weft console\n", "", count - DESTINATIONS);
}

/* Return the host of an instance of the service if that has other services too, or nothing. Such a
 * host calls as itself. */
static struct str find_shared_host(const struct node *status, struct str service)
{
    for (const struct node *h = node_first(status, "hosts"); h; h = h->next) {
        for (const struct node *n = node_first(h, "services"); n; n = n->next) {
            if (n->parent->count > 1 && str_eq(n->text, service))
                return node_text(h, "name");
        }
    }
    return STR_NONE;
}

/* Ask the server what the finding's service calls, and print how these calls fare. If the server
 * cannot tell, nothing is printed. */
static void status_print_destinations(const struct status_page *s, const char *label,
                                      const struct node *finding)
{
    static const char query[] = "by=service&caller";
    const struct node *service = node_get(finding, STR("service")), *now;
    struct call calls[3];
    struct arena *a = &calls[0].arena;
    int64_t since_ms, to_s;
    struct str name;

    if (!str_eq(node_text(service, "kind"), STR("service")) ||
        !time_parse(node_text(finding, "since"), &since_ms))
        return;
    for (size_t i = 0; i < COUNT(calls); i++) {
        call_init(&calls[i], s->args);
        calls[i].socket = s->socket;
    }
    to_s = since_ms / 1000 / STEP_S * STEP_S - STEP_S;
    name = arena_printf(a, "%.*s/%.*s", STR_ARG(node_text(service, "namespace")),
                        STR_ARG(node_text(service, "name")));
    now = fetch_counts(&calls[0], query, name, STR("last=1m"));
    if (now && !now->first && find_shared_host(s->status, name).n > 0) {
        name = find_shared_host(s->status, name);
        now = fetch_counts(&calls[1], query, name, STR("last=1m"));
        label = label[0] == ' ' ? "  its host calls " : "host calls";
    }
    if (now)
        print_destinations(
            a, label, service, now,
            fetch_counts(&calls[2], query, name,
                         arena_printf(a, "from=%lld&to=%lld", (long long)(to_s - USUAL_S),
                                      (long long)to_s)));
    for (size_t i = 0; i < COUNT(calls); i++)
        (void)call_done(&calls[i], 0);
}

/* ---- --since ---- */

/* Replace the ended findings of a status by all since a time of the wall clock. Returns -1, or an
 * exit code after it has printed an error. */
static int status_add_earlier(struct call *status, int64_t since_ms)
{
    struct arena *a = &status->arena;
    struct node *root = node_new(a, NODE_MAP), *ended = node_new(a, NODE_LIST);
    struct call c;
    int code;

    call_init(&c, status->args);
    c.socket = status->socket;
    code = call_ask_json(
        &c, "GET", arena_printf(a, "/v1/traffic/findings?from=%lld", (long long)(since_ms / 1000)));
    if (code >= 0)
        return call_done(&c, code);
    for (const struct node *n = node_first(c.root, "items"); n; n = n->next) {
        if (!node_is_true(n, "active"))
            node_append(ended, node_copy(a, n));
    }
    for (const struct node *n = status->root->first; n; n = n->next) {
        if (!str_has_word(STR("trafficSince trafficEnded"), n->key))
            node_set(root, n->key, node_copy(a, n));
    }
    node_set(root, STR("trafficSince"), node_string(a, arena_str(a, node_text(c.root, "from"))));
    node_set(root, STR("trafficEnded"), ended);
    status->root = root;
    return call_done(&c, -1);
}

/* ---- the page ---- */

static void print_finding(const struct status_page *s, const struct node *n)
{
    bool is_active = node_is_true(n, "active");

    if (!is_active)
        printf("note: from %.*s to %.*s: ", STR_ARG(node_text(n, "since")),
               STR_ARG(node_text(n, "until")));
    screen_print(node_text(n, "text"));
    putchar('\n');
    if (is_active) {
        printf("  ");
        screen_print(node_text(n, "remedy"));
        putchar('\n');
        print_instances("  also ", n);
    }
    if (is_active || node_get(n, STR("change")) || node_get(n, STR("instanceChange")))
        print_beginning("  it began at ", n);
    print_victims(is_active ? "  it affects " : "  it affected ", n);
    if (s)
        status_print_destinations(s, "  it calls", n);
}

/* Print at most `room` causes of a list, which may be NULL, except `shown`. `heading` precedes the
 * first. With `s`, each is followed by what it calls. */
static void status_print_findings(const struct status_page *s, const char *heading,
                                  const struct node *list, const struct node *shown, size_t room)
{
    size_t count = 0;

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (n == shown || !is_cause(n) || count++ >= room)
            continue;
        printf("%s", count == 1 ? heading : "");
        print_finding(count <= CALLERS ? s : NULL, n);
    }
    if (count > room)
        printf("and %zu more: weft console, or weft status -o json\n", count - room);
}

static void print_status(enum status_place place, const struct status_page *page)
{
    if (place == STATUS_VERDICT) {
        status_print_lead(page->lead);
        status_print_destinations(page, "it calls", page->lead);
    } else if (place == STATUS_PROBLEMS) {
        status_print_findings(page, "\nTraffic:\n", node_get(page->status, STR("traffic")),
                              page->lead, screen_lines() == SIZE_MAX ? SIZE_MAX : FINDINGS);
    } else if (place == STATUS_INVENTORY) {
        status_print_traffic(page->status);
    } else if (place == STATUS_FIRST_NOTES) {
        status_print_findings(NULL, "", node_get(page->status, STR("trafficEnded")), NULL,
                              args_has(page->args, "since") ? SIZE_MAX : FINDINGS / 2);
    }
}

extern const struct command top_command;

const struct cli_module traffic_cli = {
    .commands = &top_command,
    .command_count = 1,
    .follows = "tap",
    .group = "diagnosis",
    .add_history = status_add_earlier,
    .print_status = print_status,
};
