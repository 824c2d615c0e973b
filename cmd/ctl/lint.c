#include "cmd/ctl/lint.h"

#include <stdio.h>

#include "cmd/cli/command.h"
#include "cmd/common/credential.h"
#include "cmd/ctl/analyze.h"
#include "cmd/ctl/files.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/base/limits.h"
#include "mesh/document/decode.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/curves.h"
#include "mesh/kinds/message_text.h"

/* Everything that is linted: texts live as long as the objects that point into them. */
struct lint {
    struct arena arena;
    struct findings findings;
    struct object_list objects;
    struct read_budget budget;
    struct documents_how how;
    struct skipped_document *skipped;
};

static int lint_file(void *arg, struct str name, struct str text, struct err *err)
{
    struct lint *l = arg;
    int rc;

    if (read_budget_is_spent(&l->budget))
        return 0;
    rc = documents_read(arena_str(&l->arena, text), arena_str(&l->arena, name), &l->how, &l->arena,
                        &l->objects, &l->findings);
    (void)err;
    (void)rc; /* the findings say it, of all files */
    return 0;
}

static void print_text(const struct lint *l)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    for (const struct finding *x = l->findings.first; x; x = x->next) {
        finding_print(x, &b);
        buf_addc(&b, '\n');
    }
    fprintf(stderr, "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
}

static void print_json(const struct lint *l)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    findings_json(&l->findings, SEVERITY_ERROR, json_slot(&w, "errors"));
    findings_json(&l->findings, SEVERITY_WARNING, json_slot(&w, "warnings"));
    json_end(&w);
    printf("%.*s\n", STR_ARG(buf_str(&b)));
    buf_done(&b);
}

/* As at apply, the set is analysed only if each document is valid. */
static void check_set(struct lint *l)
{
    const struct validate_scope scope = {.is_partial = true, .skipped = l->skipped, .check_credential = credential_check};

    validate_duplicates(&l->objects, &l->findings);
    message_text_check(&l->objects, l->objects.count, &l->findings);
    curves_check(&l->objects, l->objects.count, NULL, NULL, &l->findings);
    if (l->findings.errors == 0)
        validate_set(&l->objects, &scope, &l->findings);
}

static int report(const struct lint *l, const struct args *a, const struct analyze_options *o)
{
    if (o->is_json)
        print_json(l);
    else
        print_text(l);
    if (args_has(a, "allow-not-yet") ? findings_errors_besides(&l->findings, FIND_NOT_YET)
                                     : l->findings.errors)
        return EXIT_REFUSED;
    return o->fails_on_warning && l->findings.warnings > 0 ? EXIT_FINDINGS : EXIT_DONE;
}

int lint_run(const struct args *a)
{
    struct analyze_options o;
    struct lint l = {0};
    struct err err;
    int code = EXIT_USAGE;

    if (!args_has(a, "file")) {
        fprintf(stderr, "weft: weft lint -f FILE (a file, a folder, or -), -o text or json\n");
        return EXIT_USAGE;
    }
    l.how.ns = str_from(args_text(a, "namespace", ""));
    if (l.how.ns.n && common_check_label(l.how.ns, &err)) {
        fprintf(stderr, "weft: --namespace: %s\n", err.text);
        return EXIT_USAGE;
    }
    arena_init(&l.arena);
    l.how.skipped = &l.skipped;
    l.how.budget = &l.budget;
    l.how.skip_kinds = str_from(args_text(a, "skip-kinds", ""));
    findings_init(&l.findings, &l.arena);
    findings_refuse_unsafe(&l.findings);
    if (analyze_read_options(a, "error", &l.arena, &o) == 0) {
        l.findings.ignored = o.ignored;
        code = files_each(a, lint_file, &l, &err) ? command_failed(&err) : -1;
    }
    if (code < 0) {
        check_set(&l);
        code = report(&l, a, &o);
    }
    arena_done(&l.arena);
    return code;
}
