#include "cmd/ctl/analyze.h"

#include <stdio.h>
#include <string.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "mesh/format/finding_codes.h"

int analyze_read_options(const struct args *a, const char *fail_on, struct arena *arena,
                         struct analyze_options *out)
{
    const char *code;
    struct str ignored = STR(""), unknown;

    fail_on = args_text(a, "fail-on", fail_on);
    for (size_t i = 0; (code = args_nth(a, "ignore", i)); i++)
        ignored = arena_printf(arena, "%.*s%s%s", STR_ARG(ignored), i ? "," : "", code);
    if (finding_code_find_unknown(ignored, &unknown)) {
        fprintf(stderr, "weft: --ignore %.*s: there is no such code (weft help codes lists them)\n",
                STR_ARG(unknown));
        return -1;
    }
    *out = (struct analyze_options){.ignored = ignored,
                                    .is_json = output_is_json(a),
                                    .fails_on_warning = strcmp(fail_on, "warning") == 0};
    return 0;
}

static const char *plural(size_t n)
{
    return n == 1 ? "" : "s";
}

static void print_text(const struct node *root)
{
    const struct node *lists[] = {node_get(root, STR("errors")), node_get(root, STR("warnings"))};
    size_t errors = node_uint(root, "errorCount"), warnings = node_uint(root, "warningCount"),
           documents = node_uint(root, "documents"), listed = 0;

    for (size_t i = 0; i < COUNT(lists); i++) {
        call_print_findings_to(stdout, lists[i]);
        listed += lists[i] ? lists[i]->count : 0;
    }
    if (errors + warnings == 0) {
        printf("no findings in %zu document%s\n", documents, plural(documents));
        return;
    }
    if (listed < errors + warnings)
        printf("%zu more are not listed; use --namespace or --ignore\n",
               errors + warnings - listed);
    printf("%zu error%s and %zu warning%s in %zu document%s; weft help CODE explains a code\n",
           errors, plural(errors), warnings, plural(warnings), documents, plural(documents));
}

static int report(const struct call *c, const struct analyze_options *o)
{
    if (o->is_json)
        printf("%.*s\n", STR_ARG(buf_str(&c->body)));
    else
        print_text(c->root);
    if (node_uint(c->root, "errorCount") > 0)
        return EXIT_REFUSED;
    return o->fails_on_warning && node_uint(c->root, "warningCount") > 0 ? EXIT_FINDINGS
                                                                         : EXIT_DONE;
}

static int analyze_run(const struct args *a)
{
    struct analyze_options o;
    struct call c;
    int code;

    call_init(&c, a);
    if (analyze_read_options(a, "warning", &c.arena, &o))
        return call_done(&c, EXIT_USAGE);
    code =
        call_ask_json(&c, "GET",
                      arena_printf(&c.arena, "/v1/analysis?namespace=%s&ignore=%s",
                                   call_escaped(&c.arena, str_from(args_text(a, "namespace", ""))),
                                   call_escaped(&c.arena, o.ignored)));
    return call_done(&c, code < 0 ? report(&c, &o) : code);
}

static const struct flag flags[] = {
    {"namespace", 'n', FLAG_TEXT, "NAME", "Report only on the documents of this namespace."},
    ANALYZE_IGNORE_FLAG,
    {"fail-on", 0, FLAG_TEXT, "warning|error", "The least severity that fails (default warning)."},
    {"output", 'o', FLAG_TEXT, "text|json", "Output format (default text)."},
    CALL_SOCKET_FLAG,
};

const struct command analyze_command = {
    .name = "analyze",
    .usage = "[flags]",
    .summary = "Find documents that have no effect or contradict each other.",
    .details =
        "Checks all documents of the mesh against each other and against the registered "
        "workloads.\n"
        "The exit code is 1 if there is a warning and 4 if there is an error, in either format.\n"
        "weft help CODE explains a finding. To accept a warning for one document, list its code "
        "in\n"
        "the document's annotation weft/suppress.\n"
        "\n"
        "  weft analyze\n"
        "  weft analyze -n shop --ignore WEFT2105 -o json",
    .flags = flags,
    .flag_count = COUNT(flags),
    .run = analyze_run};
