#include "cmd/ctl/change/describe_service.h"

#include <inttypes.h>

#include "cmd/cli/screen.h"
#include "cmd/operation/service_lookup.h"
#include "mesh/schema/instance_state.h"
#include "mesh/schema/model.h"

#define LABEL_COLUMNS 12u
#define DATE_BYTES    10 /* at the start of a time */

/* ---- fetching ---- */

/* The server may not give a part, as to an editor of one team. It is then left out. */
static void add_counts(struct call *c, struct node *calls, const char *member, const char *query,
                       struct str name)
{
    const struct str path = arena_printf(&c->arena, "/v1/traffic/counts?last=1h&%s=%s", query,
                                         call_escaped(&c->arena, name));
    const struct node *rows = node_get(call_try_json(c, "GET", path), STR("rows"));

    if (rows)
        node_set(calls, str_from(member), node_copy(&c->arena, rows));
}

static bool is_same_service(const struct node *a, const struct node *b)
{
    return str_eq(node_text(a, "namespace"), node_text(b, "namespace")) &&
           str_eq(node_text(a, "name"), node_text(b, "name"));
}

/* The counts have a connection only once it has ended, which that of a pool rarely does. */
static void add_open(struct call *c, struct node *calls, const struct node *service)
{
    struct node *open = node_new(&c->arena, NODE_LIST);
    struct buf path;

    buf_init(&path, GET_PATH_BYTES);
    buf_adds(&path, "/v1/traffic");
    get_add_query(&path, "service", node_text(service, "name"));
    for (const struct node *n = node_first(call_try_json(c, "GET", buf_str(&path)), "edges"); n;
         n = n->next) {
        if (node_uint(n, "open") > 0 && is_same_service(node_get(n, STR("to")), service))
            node_append(open, node_copy(&c->arena, n));
    }
    buf_done(&path);
    node_set(calls, STR("open"), open);
}

static bool has_trial(const struct node *page)
{
    const struct node *n = node_first(page, "documents");

    while (n && !node_is_true(n, "dryRun"))
        n = n->next;
    return n != NULL;
}

/* Add one host's count of a caller to those of the others. */
static void add_trial_caller(struct call *c, struct node *callers, struct map *by_caller,
                             const struct node *one, struct str domain)
{
    struct node *same = map_get(by_caller, node_text(one, "caller"));

    if (!same) {
        same = node_copy(&c->arena, one);
        node_set(
            same, STR("name"),
            node_string(&c->arena, service_name_identity(c, node_text(one, "caller"), domain)));
        node_append(callers, same);
        map_put(by_caller, node_text(one, "caller"), same);
        return;
    }
    for (struct node *n = same->first; n; n = n->next) {
        if (str_eq(n->key, STR("calls")))
            n->text = arena_printf(&c->arena, "%" PRIu64,
                                   node_uint(same, "calls") + node_uint(one, "calls"));
        if (str_eq(n->key, STR("last")) && str_cmp(n->text, node_text(one, "last")) < 0)
            n->text = node_text(one, "last");
    }
}

/* Add "trial": whom the policies on trial would have refused, at which hosts and since when. */
static void add_trial(struct call *c, struct node *page)
{
    struct arena *a = &c->arena;
    struct node *trial = node_new(a, NODE_MAP), *callers = node_new(a, NODE_LIST),
                *unknown = node_new(a, NODE_LIST), *restarted = node_new(a, NODE_LIST);
    const struct node *first =
        service_ask_hosts(c, "trials", node_text(page, "namespace"), node_text(page, "name"));
    struct map heard = {0}, by_caller = {0};
    struct str since = STR_NONE;

    for (const struct node *host = first; host; host = host->next) {
        map_put(&heard, node_text(host, "host"), &heard);
        if (node_is_true(host, "sinceStart"))
            node_append(restarted, node_string(a, node_text(host, "host")));
        if (str_cmp(node_text(host, "time"), since) > 0)
            since = node_text(host, "time");
        for (const struct node *n = node_first(host, "callers"); n; n = n->next) {
            if (str_eq(node_text(n, "service"), service_label(a, page)))
                add_trial_caller(c, callers, &by_caller, n, node_text(page, "trustDomain"));
        }
    }
    for (const struct node *n = node_first(page, "instances"); n; n = n->next) {
        if (!map_put(&heard, node_text(n, "host"), &heard))
            node_append(unknown, node_string(a, node_text(n, "host")));
    }
    if (since.n)
        node_set(trial, STR("since"), node_string(a, since));
    node_set(trial, STR("callers"), callers);
    node_set(trial, STR("unknown"), unknown);
    node_set(trial, STR("restarted"), restarted);
    node_set(page, STR("trial"), trial);
    map_done(&by_caller);
    map_done(&heard);
}

struct node *describe_service_fetch(struct call *c, const struct node *service)
{
    struct node *page = node_copy(&c->arena, service), *calls = node_new(&c->arena, NODE_MAP),
                *findings = node_new(&c->arena, NODE_LIST);
    const struct str name = node_is_true(service, "service.external")
                                ? node_text(service, "name")
                                : service_label(&c->arena, service);
    const struct str domain = node_text(service, "trustDomain");
    const struct node *n;

    add_counts(c, calls, "total", "service", name);
    add_counts(c, calls, "byCaller", "by=caller&service", name);
    add_counts(c, calls, "byInstance", "by=instance&service", name);
    add_counts(c, calls, "made", "by=service&caller", name);
    add_open(c, calls, service);
    node_set(page, STR("calls"), calls);
    for (n = node_first(call_try_json(c, "GET", STR("/v1/callers")), "items"); n; n = n->next) {
        if (is_same_service(n, service) && node_get(n, STR("seen")))
            node_set(page, STR("callers"), node_copy(&c->arena, node_get(n, STR("seen"))));
    }
    for (n = node_first(call_try_json(c, "GET", STR("/v1/traffic/findings?last=1m")), "items"); n;
         n = n->next) {
        if (node_is_true(n, "active") && is_same_service(node_get(n, STR("service")), service))
            node_append(findings, node_copy(&c->arena, n));
    }
    node_set(page, STR("findings"), findings);
    for (struct node *seen = node_first(page, "callers"); seen; seen = seen->next)
        node_set(
            seen, STR("name"),
            node_string(&c->arena, service_name_identity(c, node_text(seen, "caller"), domain)));
    for (struct node *d = node_first(page, "documents"); d; d = d->next) {
        struct node *names = node_new(&c->arena, NODE_LIST);

        for (n = node_first(d, "sources"); n; n = n->next)
            node_append(names, node_string(&c->arena, service_name_identity(c, n->text, domain)));
        if (names->count > 0)
            node_set(d, STR("sourceNames"), names);
    }
    if (has_trial(page))
        add_trial(c, page);
    return page;
}

/* ---- printing ---- */

/* Lines under one label. */
struct section {
    const char *label;
    size_t lines;
};

static void begin_line(struct section *s)
{
    printf("%-*s", (int)LABEL_COLUMNS, s->lines++ ? "" : s->label);
}

static void end_section(struct section *s, const char *if_empty)
{
    if (s->lines > 0)
        return;
    begin_line(s);
    puts(if_empty);
}

static void print_part(const char *before, struct str text)
{
    if (text.n == 0)
        return;
    fputs(before, stdout);
    screen_print(text);
}

static void print_figures(const struct node *row, bool shows_open)
{
    static const char *const counts[][2] = {{"failed", "failed"},
                                            {"refused", "refused"},
                                            {"clientErrors", "with 4xx"},
                                            {"open", "open now"},
                                            {"waiting", "waiting"}};
    const bool is_tcp =
        node_uint(row, "connections") + node_uint(row, "open") > 0 && !node_get(row, STR("p50Ms"));
    const unsigned long long calls = node_uint(row, "calls");

    printf("%llu %s%s", calls, is_tcp ? "connection" : "call", calls == 1 ? "" : "s");
    for (size_t i = 0; i < COUNT(counts); i++) {
        if (node_uint(row, counts[i][0]) > 0 &&
            (shows_open || !str_eq(str_from(counts[i][0]), STR("open"))))
            printf(", %.*s %s", STR_ARG(node_text(row, counts[i][0])), counts[i][1]);
    }
    if (node_get(row, STR("p50Ms")))
        printf(", median %.*s ms, 99%% within %.*s ms", STR_ARG(node_text(row, "p50Ms")),
               STR_ARG(node_text(row, "p99Ms")));
    putchar('\n');
}

/* Print rows of counts, each with its `party`: a caller, a service or an instance. */
static void print_rows(const struct node *page, const char *label, const char *path,
                       const char *party)
{
    struct section s = {.label = label};

    for (const struct node *n = node_first(page, path); n; n = n->next) {
        const struct node *who = node_get(n, str_from(party));
        /* Callers do not report which instance an open connection has. */
        const bool is_unnamed = who && who->kind == NODE_STRING && who->text.n == 0;

        if (is_unnamed && node_uint(n, "calls") + node_uint(n, "waiting") == 0)
            continue;
        begin_line(&s);
        if (who && who->kind == NODE_STRING)
            screen_print(is_unnamed ? STR("no instance") : who->text);
        print_part("", node_text(who, "namespace"));
        print_part(node_text(who, "namespace").n ? "/" : "", node_text(who, "name"));
        printf(": ");
        print_figures(n, !is_unnamed);
    }
}

static void print_head(const struct node *page, struct arena *a)
{
    const struct node *service = node_get(page, STR("service")),
                      *instance = node_first(page, "instances");
    struct section ports = {.label = "ports"};

    printf("%-*s", (int)LABEL_COLUMNS, node_is_true(instance, "gateway") ? "gateway" : "service");
    screen_print(service_label(a, page));
    printf("%s\n", node_is_true(service, "external") ? ", outside the mesh" : "");
    if (!service)
        return;
    print_part("name        ", node_text(service, "fqdn"));
    print_part(" at ", node_text(service, "vip4"));
    print_part(", exported to ", node_text(service, "exportTo"));
    putchar('\n');
    for (const struct node *n = node_first(service, "ports"); n; n = n->next) {
        const struct str protocol = node_text(n, "protocol");

        begin_line(&ports);
        print_part("", node_text(n, "number"));
        print_part(", ", protocol.n ? protocol : STR("protocol not declared"));
        putchar('\n');
    }
}

static void print_findings(const struct node *page)
{
    for (const struct node *n = node_first(page, "findings"); n; n = n->next) {
        print_part("problem     ", node_text(n, "text"));
        print_part("\nnext        ", node_text(n, "remedy"));
        putchar('\n');
    }
}

static struct str state_of(const struct node *workload)
{
    if (instance_state_of(node_text(workload, "withdrawn")) == INSTANCE_DRAINED)
        return STR("drained");
    if (node_text(workload, "withdrawn").n)
        return node_text(workload, "withdrawn");
    if (node_is_true(workload, "deploying"))
        return STR("a last resort, because of a deploy");
    if (node_is_true(workload, "lastResort"))
        return STR("its host is away");
    return node_get(workload, STR("failingUntilMs")) ? STR("marked as failing") : STR("in use");
}

static void print_instances(const struct node *page)
{
    struct section s = {.label = "instances"};

    for (const struct node *n = node_first(page, "endpoints.workloads"); n; n = n->next) {
        const struct str host = node_text(n, "host");

        begin_line(&s);
        screen_print(host);
        print_part(host.n ? " at " : "", node_text(n, "address"));
        print_part("", node_text(n, "dnsName"));
        print_part("", node_text(n, "socket"));
        for (const struct node *port = node_first(n, "ports"); port; port = port->next)
            print_part(" port ",
                       node_is_true(port, "anothers") ? STR_NONE : node_text(port, "targetPort"));
        print_part(", version ", node_text(n, "labels.version"));
        print_part(", in ", node_text(n, "locality"));
        print_part(": ", state_of(n));
        putchar('\n');
    }
    for (const struct node *n = node_first(page, "instances"); n && !node_get(page, STR("service"));
         n = n->next) {
        begin_line(&s);
        screen_print(node_text(n, "host"));
        putchar('\n');
    }
    end_section(&s, "none");
}

/* Print each value that the instances have for a member once, and where, if they differ. */
static void print_values(const struct node *page, const char *label, const char *member)
{
    const struct node *first = node_first(page, "instances");
    struct section s = {.label = label};
    bool differ = false;

    for (const struct node *n = first; n; n = n->next)
        differ = differ || !str_eq(node_text(n, member), node_text(first, member));
    for (const struct node *n = first; n; n = n->next) {
        const struct node *same = first;

        while (same && !str_eq(node_text(same, member), node_text(n, member)))
            same = same->next;
        if (same != n || node_text(n, member).n == 0)
            continue;
        begin_line(&s);
        screen_print(node_text(n, member));
        for (same = n; differ && same; same = same->next) {
            if (str_eq(node_text(same, member), node_text(n, member)))
                printf("%s%.*s:%.*s", same == n ? " at " : ", ", STR_ARG(node_text(same, "host")),
                       STR_ARG(node_text(same, "port")));
        }
        putchar('\n');
    }
}

static void print_default_callers(const struct node *page)
{
    bool is_first = true;

    for (const struct node *n = node_first(page, "instances"); n; n = n->next) {
        if (!node_is_true(n, "defaultCaller"))
            continue;
        if (is_first)
            printf("%*s", (int)LABEL_COLUMNS, "");
        print_part(is_first ? "other programs call as this service on " : ", ",
                   node_text(n, "host"));
        is_first = false;
    }
    if (!is_first)
        putchar('\n');
}

static void print_calls(const struct node *page)
{
    const struct node *total = node_first(page, "calls.total");
    struct section seen = {.label = "called by"}, open = {.label = "connected"};

    if (!node_get(page, STR("service"))) { /* its clients are not counted as callers */
        print_rows(page, "it calls", "calls.made", "service");
        return;
    }
    printf("last hour   ");
    if (total)
        print_figures(total, true);
    else
        puts(node_path(page, "calls.total") ? "no call to it has ended"
                                            : "the server gives no counts");
    print_rows(page, "callers", "calls.byCaller", "caller");
    for (const struct node *n = node_first(page, "calls.open"); n; n = n->next) {
        begin_line(&open);
        print_part("", node_text(n, "from.namespace"));
        print_part(node_text(n, "from.namespace").n ? "/" : "", node_text(n, "from.name"));
        printf(": %.*s open now\n", STR_ARG(node_text(n, "open")));
    }
    print_rows(page, "served by", "calls.byInstance", "instance");
    print_rows(page, "it calls", "calls.made", "service");
    for (const struct node *n = node_first(page, "callers"); n; n = n->next) {
        begin_line(&seen);
        screen_print(node_text(n, "name"));
        print_part(", last on ", str_sub(node_text(n, "last"), 0, DATE_BYTES));
        putchar('\n');
    }
}

static bool is_policy(const struct node *document)
{
    return str_has_word(
        STR("AuthorizationPolicy PeerAuthentication RequestAuthentication RateLimit"),
        node_text(document, "kind"));
}

static void print_list(const char *before, const struct node *first)
{
    for (const struct node *n = first; n; n = n->next)
        print_part(n == first ? before : ", ", n->text);
}

static void print_documents(const struct node *page, struct section *s, bool wants_policies)
{
    for (const struct node *n = node_first(page, "documents"); n; n = n->next) {
        if (is_policy(n) != wants_policies)
            continue;
        begin_line(s);
        print_part("", node_text(n, "kind"));
        print_part(" ", node_text(n, "namespace"));
        print_part("/", node_text(n, "name"));
        print_part(": ", node_text(n, "action"));
        print_list(" for ", node_first(n, "hosts"));
        print_list(", from ", node_first(n, "sourceNames"));
        printf("%s%s\n", node_is_true(n, "dryRun") ? ", as a trial" : "",
               str_eq(node_text(n, "reach"), STR("part")) ? " (for some instances)" : "");
    }
}

static void print_trial(const struct node *trial)
{
    struct section s = {.label = "trial"};

    for (const struct node *n = node_first(trial, "callers"); n; n = n->next) {
        begin_line(&s);
        print_part("would refuse ", node_text(n, "name"));
        printf(": %.*s call%s, last at %.*s\n", STR_ARG(node_text(n, "calls")),
               node_uint(n, "calls") == 1 ? "" : "s", STR_ARG(node_text(n, "last")));
    }
    if (node_text(trial, "since").n) {
        begin_line(&s);
        print_part(s.lines > 1 ? "counted since " : "would have refused no call since ",
                   node_text(trial, "since"));
        putchar('\n');
    }
    if (node_first(trial, "restarted")) {
        begin_line(&s);
        print_list("calls before the agent's start are not known for ",
                   node_first(trial, "restarted"));
        putchar('\n');
    }
    if (node_first(trial, "unknown")) {
        begin_line(&s);
        print_list("not known for ", node_first(trial, "unknown"));
        putchar('\n');
    }
}

void describe_service_print(const struct node *page, struct arena *a)
{
    struct section rules = {.label = "rules"}, policies = {.label = "policies"};
    struct screen_page screen;

    screen_page_begin(&screen, false);
    print_head(page, a);
    print_findings(page);
    print_instances(page);
    print_values(page, "identity", "identity");
    print_default_callers(page);
    print_values(page, "mutual TLS", "mtls");
    print_calls(page);
    print_documents(page, &rules, false);
    end_section(&rules, "none");
    print_documents(page, &policies, true);
    if (node_text(node_first(page, "instances"), "mtls").n &&
        !node_is_true(page, "hasAllowPolicy")) {
        begin_line(&policies);
        puts("no ALLOW policy limits its callers");
    }
    end_section(&policies, "none");
    print_trial(node_get(page, STR("trial")));
    screen_page_end(&screen, LABEL_COLUMNS);
}
