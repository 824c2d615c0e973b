#include "cmd/ctl/convert.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "cmd/cli/command.h"
#include "cmd/ctl/files.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/base/limits.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/document/encode.h"
#include "mesh/document/ini_write.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"
#include "mesh/os/file.h"

struct input {
    struct input *next;
    struct node_document *documents;
};

struct conversion {
    struct arena arena;
    struct findings findings;
    struct object_list objects;
    struct input *inputs, **inputs_end;
    struct read_budget budget;
    struct documents_how loading, survey, translation;
    struct derivation *derived;
};

static int survey_file(void *arg, struct str name, struct str text, struct err *err)
{
    struct conversion *c = arg;
    struct input *in = ARENA_NEW(&c->arena, struct input);
    struct object_list none = {0};
    struct findings ignored;
    int rc;

    rc = documents_load(arena_str(&c->arena, text), arena_str(&c->arena, name), &c->loading, &c->arena,
                        &in->documents, &c->findings);
    (void)err;
    (void)rc; /* the findings say it, of all files */
    *c->inputs_end = in;
    c->inputs_end = &in->next;
    findings_init(&ignored, &c->arena); /* read_inputs() finds the same errors */
    documents_decode(in->documents, &c->survey, &c->arena, &none, &ignored);
    return 0;
}

static void read_inputs(struct conversion *c)
{
    for (const struct input *in = c->inputs; in; in = in->next)
        documents_decode(in->documents, &c->translation, &c->arena, &c->objects, &c->findings);
}

/* Replace the documents by those that are derived from them. */
static void derive_inputs(struct conversion *c, const char *domain)
{
    const struct validate_scope scope = {.domain = domain, .is_partial = true};
    struct object_list read = {0};

    for (size_t i = 0; i < c->objects.count; i++) {
        if (derivation_reads(NULL, &c->objects.items[i]->meta))
            object_list_add(&read, &c->arena, c->objects.items[i]);
    }
    validate_duplicates(&read, &c->findings);
    if (findings_errors_besides(&c->findings, FIND_NOT_YET) == 0)
        validate_set(&read, &scope, &c->findings);
    c->derived = derive(c->objects.items, c->objects.count, str_from(domain), NULL);
    c->objects = derivation_documents(c->derived);
}

static const char *wanted_input(const struct args *a, const struct convert_source *source)
{
    if (source->wanted)
        return source->wanted;
    return args_has(a, "derived") ? "Gateway or attached route of the Gateway API" : "document";
}

/* ---- writers: of a List ---- */

static const struct node *items_of(const struct node *root)
{
    return node_get(root, STR("items"));
}

bool convert_write_ini(const struct node *root, struct buf *out)
{
    const struct node *items = items_of(root);
    bool good = true, is_first = true;

    for (const struct node *n = items ? items->first : root; n; n = items ? n->next : NULL) {
        buf_adds(out, is_first ? "" : "\n");
        good = ini_write_document(n, out) && good;
        is_first = false;
    }
    return good;
}

static void write_ini(const struct node *list, struct buf *out)
{
    bool good = convert_write_ini(list, out);

    (void)good; /* all are objects, and so of a kind */
}

static void write_yaml(const struct node *list, struct buf *out)
{
    const struct node *first = items_of(list)->first;

    for (const struct node *n = first; n; n = n->next) {
        buf_adds(out, n == first ? "" : "---\n");
        yaml_write(n, out);
    }
}

/* One document as it is, several as a List. */
static void write_json(const struct node *list, struct buf *out)
{
    const struct node *items = items_of(list);

    json_write(items->count == 1 ? items->first : list, 2, out);
    buf_adds(out, "\n");
}

static const struct {
    const char *name;
    void (*write)(const struct node *list, struct buf *out);
} outputs[] = {
    {"yaml", write_yaml},
    {"json", write_json},
    {"ini",  write_ini },
};

/* ---- the command ---- */

static struct node *list_of(const struct conversion *c, struct arena *a)
{
    struct node *list = node_new(a, NODE_MAP), *items = node_new(a, NODE_LIST);

    node_set(list, STR("apiVersion"), node_string(a, STR("v1")));
    node_set(list, STR("kind"), node_string(a, STR("List")));
    node_set(list, STR("items"), items);
    for (size_t i = 0; i < c->objects.count; i++)
        node_append(items, encode_object(c->objects.items[i], a));
    return list;
}

/* Errors, but not what is only not supported yet: that is for apply to say. */
static void print_findings(const struct conversion *c)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    for (const struct finding *x = c->findings.first; x; x = x->next) {
        if (x->code == FIND_NOT_YET)
            continue;
        finding_print(x, &b);
        buf_addc(&b, '\n');
    }
    fprintf(stderr, "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
}

static int print_converted(struct conversion *c, size_t output)
{
    struct buf out;
    struct err err;
    int code = EXIT_DONE;

    buf_init(&out, LIMIT_APPLY_BYTES * 2u);
    outputs[output].write(list_of(c, &c->arena), &out);
    if (out.failed) {
        (void)err_set(&err, ERR_LIMIT, "more than %u MiB of output: convert in parts",
                      LIMIT_APPLY_BYTES * 2u >> 20);
        code = command_failed(&err);
    } else if (fwrite(out.p, 1, out.n, stdout) != out.n || fflush(stdout)) {
        (void)err_set(&err, ERR_IO, "standard output: %s", strerror(errno));
        code = command_failed(&err);
    }
    buf_done(&out);
    return code;
}

int convert_from(const struct args *a, const struct convert_source *source)
{
    const char *want = args_text(a, "output", "yaml");
    struct conversion c = {.inputs_end = &c.inputs,
                           .loading.budget = source->read ? NULL : &c.budget,
                           .survey = {.translate = source->survey, .translate_arg = source->arg},
                           .translation = {.takes_not_yet = true, .translate = source->translate, .translate_arg = source->arg}};
    struct err err;
    size_t output = 0;
    int code;

    while (output < COUNT(outputs) && strcmp(outputs[output].name, want) != 0)
        output++;
    if ((!args_has(a, "file") && !source->read) || output == COUNT(outputs)) {
        fprintf(stderr,
                "weft: weft convert -f FILE (a file, a folder, or -), -o yaml, json or ini\n");
        return EXIT_USAGE;
    }
    arena_init(&c.arena);
    findings_init(&c.findings, &c.arena);
    if ((source->read ? source->read : files_each)(a, survey_file, &c, &err)) {
        code = command_failed(&err);
    } else {
        read_inputs(&c);
        if (args_has(a, "derived"))
            derive_inputs(&c, args_text(a, "domain", "cluster.local"));
        print_findings(&c);
        if (c.findings.errors == 0 && c.objects.count == 0)
            fprintf(stderr, "weft: there is no %s in what was given\n", wanted_input(a, source));
        code = findings_errors_besides(&c.findings, FIND_NOT_YET) || c.objects.count == 0
                   ? EXIT_REFUSED
                   : print_converted(&c, output);
    }
    derivation_free(c.derived);
    arena_done(&c.arena);
    return code;
}

int convert_run(const struct args *a)
{
    if (!args_has(a, "derived") && args_refuse(a, "domain", "without --derived"))
        return EXIT_USAGE;
    return convert_from(a, &(struct convert_source){0});
}
