/* GET /v1/analysis: the findings of all stored documents, against the workloads of this moment. */
#include "cmd/server/api/api.h"
#include "cmd/server/api/dispatch/api_slices.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/document/decode.h"
#include "mesh/format/finding_codes.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

#define BATCH_DOCUMENTS 250u /* that are decoded and checked in one go */

const char *const api_analysis_query[] = {"namespace", "ignore", NULL};

struct analysis {
    struct object_meta *names; /* kind, namespace and name of each document */
    struct str ignored;        /* codes, separated by commas */
    int64_t revision;
    struct findings findings;
};

/* Positions in the stored JSON mean nothing to the reader, who gets the document's file. */
static void keep(struct analysis *x, const struct findings *batch)
{
    struct arena *a = x->findings.arena;
    size_t listed_errors = 0, listed_warnings = 0;

    for (const struct finding *n = batch->first; n; n = n->next) {
        struct finding copy = {.code = n->code, .severity = n->severity, .is_unsafe = n->is_unsafe};

        *(n->severity == SEVERITY_ERROR ? &listed_errors : &listed_warnings) += 1;
        if (n->severity == SEVERITY_ERROR || x->findings.warnings < LIMIT_FINDINGS) {
            copy.file = arena_str(a, n->file);
            copy.object = arena_str(a, n->object);
            copy.pointer = arena_str(a, n->pointer);
            copy.detail = arena_str(a, n->detail);
            copy.hint = arena_str(a, n->hint);
        }
        findings_take(&x->findings, &copy);
    }
    x->findings.errors += batch->errors - listed_errors;
    x->findings.warnings += batch->warnings - listed_warnings;
}

/* The documents are decoded again, because findings need the nodes, which the server does not keep.
 * Certificates were checked when they were applied. */
static void check_batch(struct api_slices *l, size_t last)
{
    struct server_state *s = l->call.server;
    struct validate_scope scope = registered_scope(s);
    struct analysis *x = l->items;
    struct object_list objects = {0};
    struct findings f;
    struct arena a;

    if ((last + 1) % BATCH_DOCUMENTS != 0 && last + 1 != l->count)
        return;
    arena_init(&a);
    findings_init(&f, &a);
    f.ignored = x->ignored;
    for (size_t i = last - last % BATCH_DOCUMENTS; i <= last; i++) {
        const struct object_meta *m = &x->names[i];
        const struct revision_object *row =
            revision_get(s->revisions, str_from(m->kind->name), m->ns, m->name);

        if (row && documents_parse(row->object, row->file, SYNTAX_JSON, &a, &objects, &f))
            continue; /* the findings say why */
    }
    scope.check_credential = NULL;
    validate_stored(publish_index(s->publish), &objects, &scope, &f);
    findings_refuse_unsafe(&f);
    keep(x, &f);
    arena_done(&a);
}

static void reply_analysis(struct api_slices *l)
{
    const struct analysis *x = l->items;
    struct json_writer *w = api_begin(&l->call);

    json_int(w, "revision", x->revision);
    json_uint(w, "documents", l->count);
    json_uint(w, "errorCount", x->findings.errors);
    json_uint(w, "warningCount", x->findings.warnings);
    findings_json(&x->findings, SEVERITY_ERROR, json_slot(w, "errors"));
    findings_json(&x->findings, SEVERITY_WARNING, json_slot(w, "warnings"));
    json_array(w, "suggestions");
    json_end(w);
    api_end(&l->call, 200);
}

/* A misspelt name must not pass as a namespace without findings. */
static bool is_namespace(const struct server_state *s, struct str ns)
{
    bool is = str_eq(ns, STR("default")) || str_eq(ns, str_from(s->settings.root_namespace));
    size_t count;
    struct object *const *all = publish_objects(s->publish, &count);
    const struct registry_workload *w;

    for (size_t i = 0; i < count && !is; i++)
        is = str_eq(all[i]->meta.kind->id == KIND_NAMESPACE ? all[i]->meta.name : all[i]->meta.ns,
                    ns);
    for (size_t i = 0; !is && (w = registry_workload_each(s->registry, &i));)
        is = str_eq(w->ns, ns);
    return is;
}

void api_analysis(struct api_call *c)
{
    struct str ns = STR_NONE, ignored = STR_NONE, unknown;
    struct object *const *all;
    struct api_slices *l;
    struct analysis *x;
    struct arena *a;
    size_t count;

    (void)reply_query(c->r, STR("namespace"), &c->arena, &ns); /* none: all */
    (void)reply_query(c->r, STR("ignore"), &c->arena, &ignored);
    if (finding_code_find_unknown(ignored, &unknown)) {
        reply_problem(c->r, 400, "Bad Request",
                      "ignore is a list of codes, such as WEFT2101,WEFT2105");
        return;
    }
    if (ns.n && !namespace_list_allows(c->caller.namespaces, ns)) { /* findings quote documents */
        api_refuse_reading(c);
        return;
    }
    if (ns.n && !is_namespace(c->server, ns)) {
        reply_problem(c->r, 404, "Not Found", "no document or workload is in that namespace");
        return;
    }
    all = publish_objects(c->server->publish, &count);
    l = api_slices_new(c);
    a = &l->call.arena;
    l->items = x = ARENA_NEW(a, struct analysis);
    x->names = ARENA_ARRAY(a, count + 1, struct object_meta);
    x->ignored = arena_str(a, ignored);
    x->revision = revision_current(c->server->revisions);
    findings_init(&x->findings, a);
    findings_refuse_unsafe(&x->findings);
    if (ns.n == 0 && c->caller.namespaces.n == 0) {
        const struct validate_scope scope = registered_scope(c->server);

        (void)validate_repetition(publish_index(c->server->publish), &scope, &x->findings);
    }
    for (size_t i = 0; i < count; i++) {
        const struct object_meta *m = &all[i]->meta;

        if (ns.n ? str_eq(m->ns, ns) : namespace_list_allows(c->caller.namespaces, m->ns))
            x->names[l->count++] = (struct object_meta){
                .kind = m->kind, .ns = arena_str(a, m->ns), .name = arena_str(a, m->name)};
    }
    api_slices_run(l, check_batch, reply_analysis);
}
