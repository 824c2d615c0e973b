#include "cmd/ctl/diagnose/explain_request.h"

#include <stdio.h>
#include <stdlib.h>

#include "cmd/cli/screen.h"
#include "cmd/ctl/diagnose/explain_avoided.h"
#include "cmd/ctl/diagnose/explain_flag.h"
#include "cmd/ctl/diagnose/joined_calls.h"
#include "mesh/base/addr.h"
#include "mesh/format/json_writer.h"

#define LABEL_COLUMNS 12u

/* Order calls from the first caller on. Of two that start in the same millisecond, the outer one is
 * the longer one. */
static int compare(const void *a, const void *b)
{
    const struct node *x = joined_call_outer(a), *y = joined_call_outer(b);
    uint64_t x_ms = node_uint(x, "durationMs"), y_ms = node_uint(y, "durationMs");
    int order = str_cmp(node_text(x, "time"), node_text(y, "time"));

    return order ? order : (x_ms < y_ms) - (x_ms > y_ms);
}

static void print_part(const char *before, struct str text)
{
    if (text.n == 0)
        return;
    printf("%s", before);
    screen_print(text);
}

/* ---- the cause ---- */

/* A call that fails or hangs does the same to those that wait for it, and these have begun before
 * it. Returns NULL if all calls were served. */
static const struct joined_call *find_cause(const struct joined_call *calls, size_t count)
{
    while (count-- > 0) {
        const struct node *n = joined_call_witness(&calls[count]);

        if (node_is_true(n, "failed") || node_is_true(n, "waiting"))
            return &calls[count];
    }
    return NULL;
}

/* Only the agent next to an application knows that the answer was the application's. */
static void print_answer(const struct joined_call *c)
{
    const struct node *n = joined_call_outer(c);
    struct str grpc = node_text(n, "grpcStatus");

    if (c->destination) {
        printf("the application");
        print_part(" on ", node_text(c->destination, "host"));
    } else {
        printf("the endpoint");
        print_part(" ", node_text(n, "endpoint"));
    }
    print_part(grpc.n ? " answered with gRPC status " : " answered with status ",
               grpc.n ? grpc : node_text(n, "status"));
}

/* Ask the server how it judges the refused call when `caller` makes it. */
static const struct node *predict(struct call *c, struct str caller, const struct node *witness)
{
    struct json_writer *w = call_object(c);

    json_str(w, "caller", caller);
    json_str(w, "service", requests_service(witness));
    json_str_if(w, "method", node_text(witness, "method"));
    json_str_if(w, "path", node_text(witness, "path"));
    return call_try_json(c, "POST", STR("/v1/explain"));
}

/* Print the line of weft allow that would let the call pass, if the server knows one. A record does
 * not have the caller's namespace, so the prediction must be for the host that made the call. */
static void print_allow(const struct requests *r, const struct joined_call *call,
                        const struct node *witness)
{
    const struct str host = node_text(call->source, "host"), caller = node_text(witness, "caller");
    const struct node *answer;
    struct call c;

    if (r->at_agent || host.n == 0)
        return;
    call_init(&c, r->args);
    answer = predict(&c, caller, witness);
    if (!str_eq(node_text(answer, "host"), host)) {
        answer = predict(&c, host, witness);
        if (!str_ends(node_text(answer, "identity"),
                      arena_printf(&c.arena, "/%.*s", STR_ARG(caller))))
            answer = NULL;
    }
    print_part("\n            to allow every call of this caller: ", node_text(answer, "remedy"));
    (void)call_done(&c, 0);
}

static void print_remedy(const struct requests *r, const struct joined_call *c,
                         const struct node *witness)
{
    const char *remedy = explain_flag_remedy(node_text(witness, "flags"));
    const char *where = r->at_agent ? " on the server" : "";
    const bool is_denied = !node_is_true(witness, "allowed") && !remedy;
    struct addr address;

    if (node_is_true(witness, "waiting")) {
        printf("weft tap --waiting shows whether other calls hang too");
    } else if (record_is_relayed(witness)) {
        printf("read the log of the application");
        print_part(" on ", c->destination ? node_text(c->destination, "host") : STR_NONE);
        printf("; weft status shows whether a service that it calls fails");
    } else if (is_denied && addr_parse_ip(node_text(witness, "caller"), &address)) {
        printf("the caller has only an address, and no identity; weft get ap -A%s lists the "
               "policies",
               where);
    } else if (is_denied) {
        print_part("weft explain ", node_text(witness, "caller"));
        print_part(" ", requests_service(witness));
        printf("%s names the rule that decides", where);
        print_allow(r, c, witness);
    } else if (remedy) {
        printf("%s", remedy);
    } else {
        printf("weft failures --all%s shows whether other calls fail too", where);
    }
}

static void print_cause(const struct requests *r, const struct joined_call *c)
{
    const struct node *witness = joined_call_witness(c);

    printf("cause       ");
    screen_print(requests_service(witness));
    printf(": ");
    if (record_is_relayed(witness)) {
        print_answer(c);
    } else {
        screen_print(node_text(witness, "reason"));
        print_part(", says the agent on ", node_text(witness, "host"));
    }
    printf("\nnext        ");
    print_remedy(r, c, witness);
    putchar('\n');
}

static void print_verdict(const struct requests *r, const struct joined_call *calls, size_t count)
{
    const struct joined_call *cause = find_cause(calls, count);

    if (cause) {
        print_cause(r, cause);
        return;
    }
    printf("result      ");
    screen_print(requests_service(joined_call_outer(calls)));
    printf(": ");
    requests_print_result(joined_call_outer(calls));
    putchar('\n');
}

/* ---- the calls ---- */

/* Has the agent seen data of the call on a connection between the hosts? */
static bool has_seen_connection(const struct node *n, bool is_source)
{
    if (!n)
        return false;
    if (node_text(n, "method").n > 0)
        return !is_source || record_is_relayed(n);
    return node_uint(n, is_source ? "bytesSent" : "bytesReceived") > 0;
}

static const char *security_of(const struct joined_call *c)
{
    if (node_is_true(c->source, "mutualTls") || node_is_true(c->destination, "mutualTls"))
        return ", mutual TLS";
    if (has_seen_connection(c->source, true) || has_seen_connection(c->destination, false))
        return ", no mutual TLS";
    return "";
}

static void print_way(const struct joined_call *c)
{
    const struct node *outer = joined_call_outer(c);
    struct str from = node_text(c->source, "host");
    uint64_t tries = node_uint(outer, "tries");

    printf("  way       from ");
    screen_print(from.n ? from : node_text(outer, "callerAddress"));
    if (node_text(c->destination, "host").n > 0) {
        print_part(" to ", node_text(c->destination, "host"));
        print_part(" at ", node_text(outer, "endpoint"));
    } else {
        print_part(" to ", node_text(outer, "endpoint"));
    }
    printf("%s", security_of(c));
    if (tries > 1)
        printf(", %llu tries", (unsigned long long)tries);
    putchar('\n');
}

static void print_line(const char *label, struct str text)
{
    print_part(label, text);
    printf("%s", text.n ? "\n" : "");
}

static void print_route(const struct node *n)
{
    struct str route = node_text(n, "route"), rule = node_text(n, "rule");

    if (rule.n == 0 && (route.n == 0 || str_eq(route, STR("default"))))
        return;
    printf("  route     ");
    screen_print(route);
    print_part(route.n ? ", rule " : "rule ", rule);
    putchar('\n');
}

static void print_policy(const struct node *n)
{
    struct str policy = node_text(n, "policy");

    if (node_is_true(n, "allowed"))
        print_line("  policy    allowed by ", policy);
    else
        print_line("  policy    refused by ", policy.n ? policy : node_text(n, "details"));
}

static void print_avoided(struct call *c, const struct args *a, const struct node *hop)
{
    struct node *list = node_new(&c->arena, NODE_LIST);

    avoided_fetch(a, node_text(hop, "host"), node_text(hop, "service"), node_text(hop, "time"),
                  &c->arena, list);
    avoided_print_lines(list, "  avoided   ");
}

/* Say where the time went, and what the destination saw if that is something else. */
static void print_results(const struct joined_call *c)
{
    const struct node *outer = joined_call_outer(c), *inner = c->source ? c->destination : NULL;

    printf("  result    ");
    requests_print_result(outer);
    if (node_uint(outer, "sentMs") > 0)
        printf("; sent after %llu ms", (unsigned long long)node_uint(outer, "sentMs"));
    if (node_uint(outer, "answeredMs") > 0 &&
        node_uint(outer, "answeredMs") < node_uint(outer, "durationMs"))
        printf("; the answer began after %llu ms",
               (unsigned long long)node_uint(outer, "answeredMs"));
    if (inner && str_eq(node_text(inner, "reason"), node_text(outer, "reason"))) {
        printf("; %llu ms at the service", (unsigned long long)node_uint(inner, "durationMs"));
    } else if (inner) {
        printf("\n  there     ");
        requests_print_result(inner);
    }
    putchar('\n');
}

static void print_call(struct call *answer, const struct args *a, const struct joined_call *c)
{
    const struct node *outer = joined_call_outer(c);
    struct str method = node_text(outer, "method");

    putchar('\n');
    screen_print(node_text(outer, "caller"));
    print_part(" -> ", requests_service(outer));
    print_part(" ", method.n ? method : STR("TCP"));
    print_part(" ", node_text(outer, "path"));
    putchar('\n');
    print_way(c);
    print_route(outer);
    if (c->source)
        print_policy(c->source);
    if (c->destination)
        print_policy(c->destination);
    print_line("  before    ", node_text(outer, "failedTries"));
    if (c->source)
        print_avoided(answer, a, c->source);
    print_results(c);
}

static void print_text(struct call *c, const struct requests *r, const struct node *records)
{
    const struct args *a = r->args;
    struct joined_call *calls;
    size_t count = joined_calls(&c->arena, records, &calls);
    struct screen_page page;

    qsort(calls, count, sizeof(*calls), compare);
    screen_page_begin(&page, false);
    print_verdict(r, calls, count);
    print_part("request     ", str_from(a->rest[0]));
    print_part(", at ", node_text(joined_call_outer(calls), "time"));
    putchar('\n');
    for (size_t i = 0; i < count; i++)
        print_call(c, a, &calls[i]);
    screen_page_end(&page, LABEL_COLUMNS);
}

static int not_found(const struct args *a, bool at_agent)
{
    fprintf(stderr,
            "weft: no agent remembers request %s. Each keeps its last 1024 requests per thread, "
            "and failures for longer%s. For a service, also name a caller: weft explain CALLER "
            "SERVICE\n",
            a->rest[0],
            at_agent ? "; only this host was asked: on the server's machine all are" : "");
    return EXIT_NOT_FOUND;
}

static int print(struct call *c, const struct requests *r)
{
    const struct args *a = r->args;
    const struct node *items = node_get(c->root, STR("items"));
    bool is_json = str_eq(str_from(args_text(a, "output", "text")), STR("json"));

    if (is_json)
        screen_print_json(buf_str(&c->body));
    if (!items || !items->first)
        return not_found(a, r->at_agent);
    if (!is_json)
        print_text(c, r, items);
    for (const struct node *n = items->first; n; n = n->next) {
        if (node_is_true(n, "failed"))
            return EXIT_FINDINGS;
    }
    return EXIT_DONE;
}

int explain_request_run(const struct args *a)
{
    static const char *const foreign[] = {"method", "path", "header", "token"};
    struct requests r;
    struct call c;
    int code;

    for (size_t i = 0; i < COUNT(foreign); i++) {
        if (!args_has(a, foreign[i]))
            continue;
        fprintf(stderr,
                "weft: --%s describes a request that is not sent: weft explain CALLER SERVICE --%s "
                "...\n",
                foreign[i], foreign[i]);
        return EXIT_USAGE;
    }
    if (!requests_init(&r, a))
        return EXIT_USAGE;
    code = requests_send(&r, &c, (struct requests_query){.id = str_from(a->rest[0])});
    return call_done(&c, code < 0 ? print(&c, &r) : code);
}
