#include "cmd/ctl/change_print.h"

#include <stdio.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/secure.h"
#include "cmd/operation/change_wait.h"

#define HOSTS_SHOWN 20u
#define LINE_BYTES  100u

/* ---- differences ---- */

static void print_side(const char *mark, const struct node *result, struct str absent_if)
{
    struct str ns = node_text(result, "namespace");

    if (str_eq(node_text(result, "result"), absent_if))
        printf("%s /dev/null\n", mark);
    else
        printf("%s %.*s/%.*s%s%.*s\n", mark, STR_ARG(node_text(result, "kind")), STR_ARG(ns),
               ns.n ? "/" : "", STR_ARG(node_text(result, "name")));
}

size_t change_print_diffs(const struct node *answer)
{
    size_t count = 0;

    for (const struct node *n = node_first(answer, "results"); n; n = n->next) {
        struct str rest = node_text(n, "diff"), line;

        if (!node_get(n, STR("diff")))
            continue;
        count++;
        print_side("---", n, STR("created"));
        print_side("+++", n, STR("deleted"));
        if (node_is_true(n, "secretChanged"))
            puts("# a secret differs; it is not shown");
        else if (rest.n == 0)
            puts("# only its creationTimestamp differs");
        while (str_next(&rest, '\n', &line)) {
            screen_print(line);
            putchar('\n');
        }
    }
    return count;
}

/* ---- what it does to hosts and calls ---- */

static void print_names(const char *title, const struct node *list)
{
    size_t shown = 0, width = (size_t)printf("%s (%zu):", title, list->count);

    for (const struct node *n = list->first; n && shown < HOSTS_SHOWN; n = n->next, shown++) {
        if (width + n->text.n + 1 > LINE_BYTES)
            width = (size_t)printf("\n ") - 1;
        width += (size_t)printf(" %.*s", STR_ARG(n->text));
    }
    if (list->count > shown)
        printf("\n  and %zu more; -o json lists all", list->count - shown);
    puts(list->count ? "" : " none");
}

static void print_member(const char *before, const struct node *n, const char *name)
{
    if (node_text(n, name).n == 0)
        return;
    fputs(before, stdout);
    screen_print(node_text(n, name));
}

static void print_ports(const struct node *ports)
{
    const struct node *affected = node_get(ports, STR("affected"));

    if (affected && affected->count)
        puts("ports that the change opens or closes:");
    for (const struct node *n = affected ? affected->first : NULL; n; n = n->next) {
        const struct node *hosts = node_get(n, STR("hosts"));

        print_member("  ", n, "effect");
        print_member(": ", n, "service");
        print_member(" port ", n, "port");
        if (hosts && hosts->count)
            printf(" on %.*s", STR_ARG(hosts->first->text));
        if (hosts && hosts->count > 1)
            printf(" and %zu more", hosts->count - 1);
        print_member("\n      ", n, "reason");
        putchar('\n');
    }
    if (!str_eq(node_text(ports, "skipped"), STR("0")))
        printf("hosts whose ports were not examined: %.*s\n", STR_ARG(node_text(ports, "skipped")));
}

static void print_calls(const struct node *calls)
{
    const struct node *affected = node_get(calls, STR("affected")),
                      *silent = node_get(calls, STR("silent"));
    const unsigned long long late = node_uint(calls, "timedOut"),
                             skipped = node_uint(calls, "skipped");
    const bool is_partial =
        skipped || node_is_true(calls, "incomplete") || (silent && silent->count);

    printf("kinds of calls in the last hour: %.*s examined, %zu affected%s\n",
           STR_ARG(node_text(calls, "examined")), affected ? affected->count : 0,
           is_partial ? " (incomplete: more may be affected)" : "");
    for (const struct node *n = affected ? affected->first : NULL; n; n = n->next) {
        print_member("  ", n, "effect");
        print_member(": ", n, "caller");
        print_member(" -> ", n, "service");
        print_member(" ", n, "method");
        print_member(" ", n, "path");
        print_member("\n      now:  ", n, "before");
        print_member("\n      then: ", n, "after");
        print_member("\n      by:   ", n, "document");
        putchar('\n');
    }
    if (late)
        printf("%llu more not examined: time ran out; try important calls with weft explain\n",
               late);
    if (skipped > late)
        printf("%llu more not examined: they need headers or tokens, or are refused now\n",
               skipped - late);
    if (node_is_true(calls, "incomplete"))
        puts("some hosts have seen more kinds of calls than they keep");
    if (silent && silent->count)
        print_names("hosts that are away or have restarted, so that calls may be missing", silent);
}

void change_print_preview(const struct node *answer)
{
    (void)change_print_diffs(answer);
    if (node_is_true(answer, "dryRun") && node_get(answer, STR("hosts")))
        print_names("hosts concerned", node_get(answer, STR("hosts")));
    if (node_get(answer, STR("ports")))
        print_ports(node_get(answer, STR("ports")));
    if (node_get(answer, STR("calls")))
        print_calls(node_get(answer, STR("calls")));
}

void change_print(const struct node *answer)
{
    struct str revision = node_text(answer, "revision");
    bool is_dry = node_is_true(answer, "dryRun");

    call_print_findings(node_get(answer, STR("warnings")));
    for (const struct node *n = node_first(answer, "results"); n; n = n->next) {
        const struct str ns = node_text(n, "namespace");

        printf("%.*s/%.*s %.*s%s", STR_ARG(node_text(n, "kind")), STR_ARG(node_text(n, "name")),
               STR_ARG(node_text(n, "result")), is_dry ? " (dry run)" : "");
        if (ns.n)
            printf(" (namespace %.*s)", STR_ARG(ns));
        putchar('\n');
        if (node_get(n, STR("admits")))
            print_names("  namespaces that its selectors admit", node_get(n, STR("admits")));
    }
    change_print_preview(answer);
    if (is_dry)
        printf("dry run: nothing was changed\n");
    else
        printf("%srevision %.*s\n", change_count(answer) ? "" : "nothing changed, ",
               STR_ARG(revision));
    if (!node_get(answer, STR("held")))
        secure_print_refused(answer);
    if (!is_dry && node_get(answer, STR("confirmBy")))
        printf("it is undone at %.*s unless you run: weft confirm %.*s\n",
               STR_ARG(node_text(answer, "confirmBy")), STR_ARG(revision));
}

void change_print_warnings(const struct node *answer)
{
    const struct node *list = node_get(answer, STR("warnings"));

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        struct str hint = node_text(n, "hint");

        fprintf(stderr, "%.*s warning: %.*s%s%.*s\n", STR_ARG(node_text(n, "code")),
                STR_ARG(node_text(n, "detail")), hint.n ? "; " : "", STR_ARG(hint));
    }
}

void change_print_order(const struct order *o)
{
    if (output_is_json(o->call.args))
        screen_print_json(buf_str(&o->call.body));
    else
        change_print(o->call.root);
}

int order_submit(struct order *o)
{
    if (args_has(o->call.args, "force"))
        get_add_query(&o->path, "force", STR("true"));
    return order_send(o, change_print_order);
}
