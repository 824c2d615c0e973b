#include "cmd/ctl/explain_request.h"

#include <stdio.h>
#include <stdlib.h>

#include "cmd/cli/screen.h"
#include "cmd/ctl/explain_avoided.h"

static bool is_source(const struct node *n)
{
    return str_eq(node_text(n, "reporter"), STR("source"));
}

static uint64_t duration(const struct node *n)
{
    uint64_t ms = 0;

    return str_uint(node_text(n, "durationMs"), 0, UINT64_MAX, &ms) ? ms : 0;
}

/* Order hops from the first caller on. Of two that start in the same millisecond, the caller's is
 * the longer one. */
static int compare(const void *a, const void *b)
{
    const struct node *x = *(const struct node *const *)a, *y = *(const struct node *const *)b;
    int order = str_cmp(node_text(x, "time"), node_text(y, "time"));

    if (order != 0)
        return order;
    if (duration(x) != duration(y))
        return duration(x) < duration(y) ? 1 : -1;
    return (int)is_source(y) - (int)is_source(x);
}

static void print_label(const char *name)
{
    printf("  %-9s ", name);
}

static void print_route(const struct node *n)
{
    struct str route = node_text(n, "route"), rule = node_text(n, "rule"),
               endpoint = node_text(n, "endpoint"), tries = node_text(n, "tries");
    struct str failed = node_text(n, "failedTries");

    if (route.n > 0) {
        print_label("route");
        screen_print(route);
        printf("%s", rule.n > 0 ? ", rule " : "");
        screen_print(rule);
        putchar('\n');
    }
    if (endpoint.n > 0) {
        print_label("endpoint");
        printf("%.*s, %.*s %s%s\n", STR_ARG(endpoint), STR_ARG(tries),
               str_eq(tries, STR("1")) ? "try" : "tries",
               is_source(n) ? node_is_true(n, "mutualTls") ? ", mutual TLS" : ", no mutual TLS"
                            : "");
    }
    if (failed.n > 0) {
        print_label("before");
        screen_print(failed);
        putchar('\n');
    }
}

static void print_policy(const struct node *n)
{
    struct str policy = node_text(n, "policy");

    if (node_is_true(n, "allowed") && policy.n == 0)
        return;
    print_label("policy");
    printf("%s", node_is_true(n, "allowed") ? "allowed by " : "refused by ");
    screen_print(policy.n > 0 ? policy : node_text(n, "details"));
    putchar('\n');
}

static void print_offset(const char *what, const struct node *ms)
{
    if (ms && ms->kind == NODE_NUMBER)
        printf("%s%.*s", what, STR_ARG(ms->text));
}

static void print_avoided(struct call *c, const struct args *a, const struct node *hop)
{
    struct node *list = node_new(&c->arena, NODE_LIST);

    avoided_fetch(a, node_text(hop, "host"), node_text(hop, "service"), node_text(hop, "time"),
                  &c->arena, list);
    avoided_print_lines(list, "  avoided   ");
}

static void print_hop(struct call *c, const struct args *a, const struct node *n)
{
    struct str host = node_text(n, "host");

    printf("\n%.*s%s%s, %.*s\n", STR_ARG(host), host.n > 0 ? ", " : "",
           is_source(n) ? "on the caller's side" : "on the service's side",
           STR_ARG(node_text(n, "time")));
    print_label("request");
    printf("%.*s ", STR_ARG(node_text(n, "method")));
    screen_print(node_text(n, "path"));
    printf(" of ");
    screen_print(requests_service(n));
    printf(", called by ");
    screen_print(node_text(n, "caller"));
    printf(" (%.*s)%s\n", STR_ARG(node_text(n, "callerAddress")),
           is_source(n)                   ? ""
           : node_is_true(n, "mutualTls") ? " by mutual TLS"
                                          : " without mutual TLS");
    print_policy(n);
    print_route(n);
    if (is_source(n))
        print_avoided(c, a, n);
    print_label("time");
    printf("%.*s ms", STR_ARG(node_text(n, "durationMs")));
    print_offset(", sent on after ", node_get(n, STR("sentMs")));
    print_offset(", answered after ", node_get(n, STR("answeredMs")));
    putchar('\n');
    print_label("result");
    requests_print_result(n);
    putchar('\n');
}

static int not_found(const struct args *a, bool at_agent)
{
    fprintf(stderr,
            "weft: no agent remembers request %s. Each keeps its last 1024 requests per thread, "
            "and failures for longer%s\n",
            a->rest[0],
            at_agent ? "; only this host was asked: on the server's machine all are" : "");
    return EXIT_NOT_FOUND;
}

static int print(struct call *c, const struct args *a, bool at_agent)
{
    const struct node *items = node_get(c->root, STR("items"));
    const struct node **all =
        ARENA_ARRAY(&c->arena, items ? items->count + 1 : 1, const struct node *);
    bool has_failed = false;
    size_t count = 0;

    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        has_failed = has_failed || node_is_true(n, "failed");
        all[count++] = n;
    }
    if (str_eq(str_from(args_text(a, "output", "text")), STR("json"))) {
        screen_print_json(buf_str(&c->body));
    } else if (count > 0) {
        qsort(all, count, sizeof(struct node *), compare);
        printf("request ");
        screen_print(str_from(a->rest[0]));
        putchar('\n');
        for (size_t i = 0; i < count; i++)
            print_hop(c, a, all[i]);
    }
    if (count == 0)
        return not_found(a, at_agent);
    return has_failed ? EXIT_FINDINGS : EXIT_DONE;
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
    return call_done(&c, code < 0 ? print(&c, a, r.at_agent) : code);
}
