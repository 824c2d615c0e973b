/* Requests that change documents: apply, put, delete, rollback, revert. Each becomes one job of the
 * queue of changes; what is wrong with it is told whole, and then nothing is changed.
 *
 * A request goes through these states, and is abandoned if its client leaves before the commit:
 *
 *     READING   a thread parses a large body, which cannot be done in steps
 *     ASKING    a dry run waits for the agents' calls of the last hour
 *     QUEUED    the change waits for its turn, or is being made
 *     then the response is written in slices */
#include "cmd/server/api/api.h"
#include "cmd/server/api/api_model.h"
#include "cmd/server/api/dispatch/api_slices.h"
#include "cmd/server/api/dispatch/operation.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/auth/audit.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/change/change_queue.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/explain/impact.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/session/requests.h"
#include "cmd/server/state/module.h"
#include "mesh/base/duration.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/offload.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/namespace_list.h"
#include "proxy/telemetry/calls/record_query.h"

#define INLINE_BYTES (64u << 10) /* a larger body is parsed by a thread */
#define FILES_TYPE   "application/vnd.weft.files+json"

#define CHANGE_QUERY "dryRun", "diff", "message", "expectRevision", "confirm", "hosts", "calls"

const char *const api_apply_query[] = {CHANGE_QUERY, "skipKinds", "file",     "delete",
                                       "owner",      "prune",     "takeOver", "namespace",
                                       "watch",      "partial",   "force",    NULL};
const char *const api_put_query[] = {CHANGE_QUERY, "force", NULL};
const char *const api_delete_query[] = {CHANGE_QUERY, "namespace", "labelSelector", NULL};
const char *const api_rollback_query[] = {CHANGE_QUERY, "namespace", "kind", "name",
                                          "openAccess", "force",     NULL};
const char *const api_revert_query[] = {CHANGE_QUERY, "namespace", "kind", "name",
                                        "openAccess", "force",     NULL};

enum request_state {
    REQUEST_NEW,
    REQUEST_READING,
    REQUEST_ASKING,
    REQUEST_GATHERING,
    REQUEST_QUEUED
};

/* It lives in the arena of its response. */
struct change_request {
    struct change_job job;
    struct api_slices *response;
    enum request_state state;
    struct offload *reader; /* while it runs, it alone uses the arena and the change */
    struct str body, type, file;
    struct question *question;
    bool wants_calls, wants_diff;
    struct node *notes; /* of the modules */
    struct impact impact;
};

static int tell_modules(struct change_request *q, enum server_apply_step step, struct err *err)
{
    const struct server_apply apply = {
        step, &q->response->call, &q->job.change, &q->job.result, &q->impact, q->notes, err};
    int rc = 0;

    SERVER_MODULES_ASK(rc, on_apply, &apply);
    return rc;
}

static void abandon(struct change_request *q)
{
    if (q->state == REQUEST_READING) {
        q->response->call.r->on_gone = NULL;
        offload_cancel(q->reader); /* release_reader frees the rest */
        return;
    }
    if (q->state == REQUEST_ASKING)
        question_cancel(q->question);
    if (q->state == REQUEST_GATHERING) {
        peer_query_unref(q->response->call.peer_query);
        q->response->call.peer_query = NULL;
    }
    if (q->state == REQUEST_QUEUED)
        change_queue_cancel(q->response->call.api->changes, &q->job);
    impact_done(&q->impact);
    api_slices_free(q->response);
}

static void on_gone(struct serve_request *r)
{
    abandon(r->user);
}

/* ---- the response ---- */

static void write_result(struct api_slices *l, size_t i)
{
    const struct change_request *q = l->items;
    const struct change_result *r = &q->job.result;
    struct json_writer *w = &l->call.writer;

    json_object(w, NULL);
    json_str(w, "kind", r->changes[i].kind);
    json_str(w, "namespace", r->changes[i].ns);
    json_str(w, "name", r->changes[i].name);
    json_cstr(w, "result", revision_result_name(r->results[i]));
    if (q->wants_diff && !str_eq(r->former[i], r->changes[i].object))
        api_write_diff(&l->call, r->former[i], r->changes[i].object);
    if (r->admitted && r->admitted[i]) {
        json_array(w, "admits");
        for (const struct node *n = r->admitted[i]->first; n; n = n->next) {
            if (read_access_allows(&l->call.caller, n->text))
                json_str(w, NULL, n->text);
        }
        json_end(w);
    }
    json_end(w);
}

static void end_results(struct api_slices *l)
{
    const struct change_request *q = l->items;
    struct json_writer *w = &l->call.writer;

    json_end(w);
    findings_json(&q->job.change.findings, SEVERITY_WARNING, json_slot(w, "warnings"));
    if (q->job.result.refused.n)
        json_raw(w, "refused", q->job.result.refused);
    impact_write(&q->impact, w);
    api_end(&l->call, 200);
}

static void answer_done(struct change_request *q)
{
    struct api_call *c = &q->response->call;
    int64_t revision = q->job.result.revision, undo_ms = revision_undo_ms(c->server->revisions);
    struct json_writer *w = api_begin(c);

    json_int(w, "revision", revision);
    json_bool(w, "dryRun", q->job.change.dry_run);
    if (q->job.result.is_not_copied)
        serve_header(c->r, "warning",
                     STR("299 - \"the change is stored, but the writer could not add it to its "
                         "own copy: see weft status\""));
    else if (undo_ms && revision == revision_unconfirmed(c->server->revisions))
        json_time(w, "confirmBy", undo_ms);
    if (!q->job.change.dry_run)
        hold_write_cause(c->server, w);
    if (q->job.result.opens_access)
        json_bool(w, "opensAccess", true);
    if (q->job.result.resets > 0)
        json_uint(w, "resets", q->job.result.resets);
    json_array(w, "results");
    serve_header(c->r, "weft-revision", arena_printf(&c->arena, "%lld", (long long)revision));
    q->response->items = q;
    q->response->count = q->job.result.count;
    api_slices_run(q->response, write_result, end_results);
}

/* The row names the documents. The sentences of findings may quote them, and are left out. */
static void audit_denied(const struct api_call *c, const struct findings *f)
{
    struct str last = STR_NONE;
    struct buf names;

    buf_init(&names, SIZE_MAX);
    for (const struct finding *x = f->first; x; x = x->next) {
        if (x->code != FIND_DENIED || str_eq(x->object, last))
            continue;
        buf_printf(&names, "%s%.*s", names.n ? ", " : "", STR_ARG(x->object));
        last = x->object;
    }
    audit_refusal(c->server, c->r, STR("beyond its namespaces"), buf_str(&names));
    buf_done(&names);
}

static void on_done(struct change_job *job, enum change_outcome outcome)
{
    struct change_request *q = CONTAINER(job, struct change_request, job);
    const struct findings *f = &job->change.findings;
    struct api_call *c = &q->response->call;
    bool is_denied = findings_errors_besides(f, FIND_DENIED) < f->errors;

    impact_done(&q->impact);
    if (outcome == CHANGE_DONE) {
        (void)tell_modules(q, SERVER_APPLY_DONE, NULL);
        answer_done(q);
        return;
    }
    api_slices_free(q->response);
    if (is_denied)
        audit_denied(c, f);
    if (outcome == CHANGE_INVALID)
        reply_findings(c->r, is_denied ? 403 : 422,
                       arena_printf(&c->arena, "%zu problem%s; nothing was changed", f->errors,
                                    f->errors == 1 ? "" : "s")
                           .p,
                       f);
    else if (outcome == CHANGE_OUTDATED)
        reply_findings(c->r, 409,
                       job->result.refusal.n
                           ? arena_str(&c->arena, job->result.refusal).p
                           : "somebody else's change is in the way; nothing was changed",
                       &job->result.conflicts);
    else if (job->result.err.code == ERR_CONFLICT)
        reply_problem(c->r, 412, "Precondition Failed", job->result.err.text);
    else
        reply_err(c->r, &job->result.err);
}

/* ---- the query ---- */

static int read_owner(struct api_call *c, struct change *x, struct err *err)
{
    bool has_owner = reply_query(c->r, STR("owner"), &c->arena, &x->owner);

    x->prunes = api_switch(c, "prune");
    x->takes_over = api_switch(c, "takeOver");
    if (has_owner && common_check_name(x->owner, err))
        return err_wrap(err, "owner");
    if (!has_owner && (x->prunes || x->takes_over))
        return err_set(err, ERR_INVALID, "prune and takeOver need an owner");
    return has_owner && x->deleting ? err_set(err, ERR_INVALID, "a deletion takes no owner") : 0;
}

static int read_impact(struct api_call *c, struct change_request *q, struct err *err)
{
    struct str hosts;

    q->wants_calls = api_switch(c, "calls");
    if (q->wants_calls && !q->job.change.dry_run)
        return err_set(err, ERR_INVALID, "calls needs dryRun");
    q->impact.shows_paths = c->caller.role == ROLE_ADMIN;
    if (!reply_query(c->r, STR("hosts"), &c->arena, &hosts))
        return 0;
    if (!str_eq(hosts, STR("all")) && !str_eq(hosts, STR("away")))
        return err_set(err, ERR_INVALID, "hosts is all or away");
    q->impact.scope = str_eq(hosts, STR("all")) ? IMPACT_ALL_HOSTS : IMPACT_HOSTS_AWAY;
    return 0;
}

static int read_query(struct api_call *c, struct change *x, struct err *err)
{
    struct str value;
    int64_t ns;

    x->dry_run = api_switch(c, "dryRun");
    x->deleting = api_switch(c, "delete");
    x->is_partial = api_switch(c, "partial");
    x->is_forced = api_switch(c, "force");
    if (read_owner(c, x, err))
        return -1;
    (void)reply_query(c->r, STR("message"), &c->arena, &x->message);
    (void)reply_query(c->r, STR("skipKinds"), &c->arena, &x->skip_kinds);
    if (reply_query(c->r, STR("expectRevision"), &c->arena, &value))
        x->expect = (int64_t)str_uint_or_zero(value, INT64_MAX);
    if (!reply_query(c->r, STR("confirm"), &c->arena, &value))
        return 0;
    if (!duration_parse(value, &ns) || ns < 1000000000 || ns / 1000000 > CHANGE_CONFIRM_MAX_MS)
        return err_set(err, ERR_INVALID, "confirm is a duration from 1s to 1h");
    x->confirm_ms = ns / 1000000;
    return 0;
}

/* ---- the request ---- */

/* A preview compiles the stored documents, for which the server may not have the memory. */
static void omit_preview_if_too_large(struct change_request *q)
{
    struct server_state *s = q->response->call.server;
    const struct validate_scope scope = registered_scope(s);

    if (validate_repetition(publish_index(s->publish), &scope, NULL))
        return;
    q->impact.scope = IMPACT_NO_HOSTS;
    q->impact.calls = NULL;
    findings_add(&q->job.change.findings, FIND_WARNING, SEVERITY_WARNING,
                 "the hosts and calls that this would affect are not shown, because the stored "
                 "documents repeat too much")
        ->hint = STR("weft analyze names the largest");
}

static bool examine(struct change *x)
{
    struct change_request *q = CONTAINER(x, struct change_request, job.change);

    if (!q->impact.hosts && (q->impact.scope == IMPACT_ALL_HOSTS || q->impact.calls))
        omit_preview_if_too_large(q);
    if (!impact_step(&q->impact, q->response->call.server, x, &q->job.result))
        return false;
    (void)tell_modules(q, SERVER_APPLY_EXAMINED, NULL);
    return true;
}

static void on_gathered(void *arg)
{
    struct change_request *q = arg;
    struct peer_query *peer_query = q->response->call.peer_query;

    q->state = REQUEST_QUEUED;
    q->impact.peer_query = peer_query;
    (void)tell_modules(q, SERVER_APPLY_QUEUED, NULL);
    q->job.change.plaintext = peer_query_rows(peer_query, PEER_QUERY_PLAINTEXT);
    q->job.change.examine = examine;
    change_queue_add(q->response->call.api->changes, &q->job);
}

static unsigned topics_of(const struct change_request *q)
{
    unsigned topics = change_may_refuse_callers(&q->job.change) ? PEER_QUERY_PLAINTEXT : 0;

    if (q->job.change.findings.errors)
        return 0;
    return q->impact.scope == IMPACT_ALL_HOSTS ? topics | PEER_QUERY_VIEWERS : topics;
}

/* The other servers, too, are asked before the change takes its turn. */
static void enqueue(struct change_request *q)
{
    struct api_call *c = &q->response->call;

    q->state = REQUEST_GATHERING;
    c->peer_query = peer_query_start(c->api, topics_of(q), STR_NONE, on_gathered, q);
    if (!c->peer_query)
        on_gathered(q);
}

static void on_calls(void *arg, const struct node *answer)
{
    struct change_request *q = arg;

    q->impact.calls = node_copy(q->job.change.arena, answer);
    enqueue(q);
}

/* The agents are asked first, so that no other change waits for them. */
static void submit(struct change_request *q)
{
    const struct record_query query = {.wants_kinds = true, .limit = REQUESTS_ITEMS_MAX};
    struct api_call *c = &q->response->call;
    struct node *body = node_new(&c->arena, NODE_MAP);

    q->state = REQUEST_NEW;
    if (!q->wants_calls || q->job.change.findings.errors) {
        enqueue(q);
        return;
    }
    node_set(body, STR("kinds"), node_bool(&c->arena, true));
    q->question = question_ask(c->api->questions, body, &query, true, on_calls, q);
    if (q->question) {
        q->state = REQUEST_ASKING;
        return;
    }
    abandon(q);
    serve_header(c->r, "retry-after", STR("1"));
    reply_problem(c->r, 503, "Service Unavailable", "too many questions to agents at a time");
}

/* An unconfirmed change holds up the changes of all namespaces. */
static int check_may_confirm(struct api_call *c, struct err *err)
{
    if (c->caller.namespaces.n == 0)
        return 0;
    audit_refusal(c->server, c->r, STR("beyond its namespaces"), STR("with confirmation"));
    return err_set(err, ERR_DENIED,
                   "confirmation concerns the whole mesh, and the credential is limited to %.*s",
                   STR_ARG(c->caller.namespaces));
}

/* Returns NULL after responding, if the query is wrong. */
static struct change_request *change_request_new(struct api_call *caller)
{
    struct api_slices *l = api_slices_new(caller);
    struct api_call *c = &l->call;
    struct change_request *q = ARENA_NEW(&c->arena, struct change_request);
    struct err err;

    q->response = l;
    q->job.done = on_done;
    change_init(&q->job.change, &c->arena);
    q->notes = node_new(&c->arena, NODE_MAP);
    q->job.change.keeps_former = q->wants_diff = api_switch(c, "diff");
    if (read_query(c, &q->job.change, &err) || read_impact(c, q, &err) ||
        tell_modules(q, SERVER_APPLY_READ, &err)) {
        api_slices_free(l);
        reply_problem(c->r, 400, "Bad Request", err.text);
        return NULL;
    }
    q->job.change.namespaces = c->caller.namespaces;
    q->job.change.is_of_editor = c->caller.role != ROLE_ADMIN;
    q->impact.reader = &c->caller;
    q->impact.find_elsewhere = peer_query_host;
    if (q->job.change.confirm_ms > 0 && check_may_confirm(c, &err)) {
        api_slices_free(l);
        reply_err(c->r, &err);
        return NULL;
    }
    role_audit(c->server, c->r, "apply", &c->arena, &q->job.who);
    c->r->user = q;
    c->r->on_gone = on_gone;
    return q;
}

/* ---- apply ---- */

/* {"files":[{"name":..,"text":..}]}: what the command line sends, so that findings can name files.
 */
static void read_files(struct str body, struct change *x)
{
    struct file {
        struct str name, text;
    };
    static const struct request_member members[] = {{"files", REQUEST_ARRAY, .offset = 0}, {0}};
    static const struct request_member file_members[] = {
        {"name", REQUEST_TEXT, .offset = offsetof(struct file, name), .may_be_empty = true},
        {"text", REQUEST_TEXT, .offset = offsetof(struct file, text), .may_be_empty = true},
        {0},
    };
    struct read_budget envelope = {.is_envelope = true};
    const struct node *files = NULL;
    struct node *root;
    struct err err;
    int rc;

    if (json_parse_within(body, STR("(request)"), &envelope, x->arena, &root, &x->findings))
        return;
    rc = request_read_object(root, members, x->arena, &files, &err);
    for (const struct node *n = files ? files->first : NULL; n && rc == 0; n = n->next) {
        struct file file = {0};

        rc = request_read_object(n, file_members, x->arena, &file, &err);
        if (rc == 0)
            change_read(x, file.text, file.name, SYNTAX_AUTO);
    }
    if (rc)
        findings_add(&x->findings, FIND_PARSE, SEVERITY_ERROR, "%s", err.text);
}

static void read_body(struct change_request *q)
{
    struct change *x = &q->job.change;

    if (str_starts(q->type, STR(FILES_TYPE)))
        read_files(q->body, x);
    else
        change_read(x, q->body, q->file,
                    str_starts(q->type, STR("application/json")) ? SYNTAX_JSON : SYNTAX_AUTO);
    /* An empty List gives no warning, unlike the empty output of a command that has failed. */
    if (x->findings.errors == 0 && x->objects.count == 0 && (!x->deleting || x->findings.first)) {
        /* A refusal is printed without warnings, so repeat the advice for what was skipped. */
        const struct str hint = x->findings.first ? x->findings.first->hint : STR_NONE;
        struct finding *f = findings_add(&x->findings, FIND_ENVELOPE, SEVERITY_ERROR,
                                         "there is no document in what was sent%s",
                                         x->skip_kinds.n ? ", apart from skipped kinds" : "");

        f->hint = hint;
    }
}

/* The thread has the request until it has ended in time. */
struct body_reader {
    struct change_request *q;
};

static void run_reader(void *data)
{
    read_body(((struct body_reader *)data)->q);
}

static void release_reader(void *data)
{
    struct body_reader *reader = data;

    if (reader->q)
        api_slices_destroy(reader->q->response);
    mem_free(reader);
}

static void on_read(void *owner, void *data, const struct err *failure)
{
    struct change_request *q = owner;
    struct serve_request *r = q->response->call.r;

    if (failure) {
        r->on_gone = NULL;
        reply_err(r, failure);
        return;
    }
    ((struct body_reader *)data)->q = NULL;
    submit(q);
}

/* The client may leave meanwhile, so the thread gets copies of what the request holds. */
static void start_reader(struct change_request *q)
{
    struct api_call *c = &q->response->call;
    struct body_reader *reader = MEM_NEW(struct body_reader);
    const struct offload_job job = {STR("the parser"), reader, run_reader, release_reader};

    reader->q = q;
    q->body = arena_str(&c->arena, q->body);
    q->type = arena_str(&c->arena, q->type);
    q->file = arena_str(&c->arena, q->file);
    peer_query_unref(c->peer_query);
    c->peer_query = NULL;
    q->state = REQUEST_READING;
    q->reader = offload_start(c->server->loop, &job, 0, on_read, q);
}

/* Returns false after responding, if it is wrong. */
static bool read_namespace(struct api_call *c, struct str *ns)
{
    if (!reply_query(c->r, STR("namespace"), &c->arena, ns) || identity_label_ok(*ns))
        return true;
    reply_problem(c->r, 400, "Bad Request", "namespace is the name of one namespace");
    return false;
}

void api_apply(struct api_call *c)
{
    struct str ns = STR_NONE;
    struct change_request *q = read_namespace(c, &ns) ? change_request_new(c) : NULL;

    if (!q)
        return;
    q->job.change.ns = ns.n ? arena_str(q->job.change.arena, ns) : STR_NONE;
    q->body = c->r->body;
    q->file = STR("(request)");
    /* Without a type it is YAML, which includes JSON. */
    (void)http_get(c->r->head, STR("content-type"), &q->type);
    (void)reply_query(c->r, STR("file"), q->job.change.arena, &q->file);
    if (q->body.n > INLINE_BYTES) {
        start_reader(q);
        return;
    }
    read_body(q);
    submit(q);
}

/* ---- one document ---- */

/* If-Match has the revision of the document, or * for any. *expect is the revision that the
 * document must still have at the commit, or -1. Returns false after responding. */
static bool if_match(struct api_call *c, const struct revision_object *o, int64_t *expect)
{
    struct str tag, none, want;
    bool has_tag = http_get(c->r->head, STR("if-match"), &tag);
    bool wants_none = http_get(c->r->head, STR("if-none-match"), &none) && str_eq(none, STR("*"));
    int64_t revision = o ? o->revision : 0;

    *expect = has_tag || wants_none ? revision : -1;
    if (wants_none && o) {
        reply_problem(c->r, 412, "Precondition Failed", "it is there already");
        return false;
    }
    want = arena_printf(&c->arena, "\"%lld\"", (long long)revision);
    if (!has_tag || (o && (str_eq(tag, STR("*")) || str_eq(tag, want))))
        return true;
    reply_problem(c->r, 412, "Precondition Failed",
                  o ? arena_printf(&c->arena,
                                   "somebody changed it meanwhile: it is at revision %lld, not at "
                                   "%.*s; see weft history",
                                   (long long)revision, STR_ARG(str_sub(tag, 0, 40)))
                          .p
                    : "somebody deleted it meanwhile, or it never existed; see weft history");
    return false;
}

/* What is wrong with the body is reported when it is read for the change. */
static bool names_namespace(struct str body, struct arena *a)
{
    const struct documents_how how = {.budget = &(struct read_budget){0}};
    struct object_list list = {0};
    struct findings ignored;

    findings_init(&ignored, a);
    return documents_read(body, STR("(request)"), &how, a, &list, &ignored) == 0 &&
           list.count == 1 && node_text(list.items[0]->node, "metadata.namespace").n > 0;
}

void api_put(struct api_call *c)
{
    const struct kind *k = api_find_document_kind(c);
    struct change_request *q;
    const struct object *o;
    struct change *x;
    int64_t expect;

    if (k && !read_access_allows(&c->caller, namespace_of_document(str_from(k->name), c->params[0],
                                                                   c->params[2]))) {
        api_refuse_reading(c);
        return;
    }
    if (!k ||
        !if_match(c,
                  revision_get(c->server->revisions, str_from(k->name), c->params[0], c->params[2]),
                  &expect))
        return;
    q = change_request_new(c);
    if (!q)
        return;
    x = &q->job.change;
    x->expect_document = expect;
    if (!names_namespace(c->r->body, x->arena))
        x->ns = arena_str(x->arena, c->params[0]);
    change_read(x, c->r->body, STR("(request)"), SYNTAX_AUTO);
    o = x->objects.count == 1 ? x->objects.items[0] : NULL;
    if (x->findings.errors == 0 && (!o || o->meta.kind != k || !str_eq(o->meta.ns, c->params[0]) ||
                                    !str_eq(o->meta.name, c->params[2]))) {
        abandon(q);
        reply_problem(
            c->r, 422, "Unprocessable Content",
            "send exactly one document whose kind, namespace and name are those of the path");
        return;
    }
    submit(q);
}

void api_delete(struct api_call *c)
{
    const struct revision_object *o;
    struct change_request *q;
    int64_t expect;

    if (api_names_registered(c)) {
        api_delete_registered(c);
        return;
    }
    o = api_find_document(c);
    if (!o || !if_match(c, o, &expect))
        return;
    q = change_request_new(c);
    if (!q)
        return;
    q->job.change.deleting = true;
    q->job.change.expect_document = expect;
    change_add_deletion(
        &q->job.change,
        &(struct object_meta){.kind = kind_find(o->kind), .ns = o->ns, .name = o->name});
    submit(q);
}

/* An empty selector, as from a variable that is not set, must not delete everything. */
void api_delete_selected(struct api_call *c)
{
    struct object_list found = {0};
    struct change_request *q;
    struct str selector = STR_NONE, ns = STR_NONE;

    if (!api_select(c, &c->arena, &found))
        return;
    (void)reply_query(c->r, STR("labelSelector"), &c->arena, &selector);
    (void)reply_query(c->r, STR("namespace"), &c->arena, &ns); /* none: all of the caller's */
    if (ns.n && !namespace_list_allows(c->caller.namespaces, ns)) {
        api_refuse_reading(c);
        return;
    }
    if (str_trim(selector).n == 0) {
        reply_problem(c->r, 400, "Bad Request", "labelSelector is needed; nothing was deleted");
        return;
    }
    q = change_request_new(c);
    if (!q)
        return;
    q->job.change.deleting = true;
    for (size_t i = 0; i < found.count; i++) {
        if (!change_passes_over(&q->job.change, found.items[i]))
            change_add_deletion(&q->job.change, &found.items[i]->meta);
    }
    submit(q);
}

/* ---- revisions ---- */

static bool read_revision(struct api_call *c, int64_t *out)
{
    if (str_int(c->params[0], 0, INT64_MAX, out))
        return true;
    reply_problem(c->r, 404, "Not Found", "a revision is a number; see: weft history");
    return false;
}

/* Returns false after it has responded. `*kind` stays NULL if no document is named. */
static bool read_restored(struct api_call *c, struct str ns, const struct kind **kind,
                          struct str *name)
{
    struct str text = STR_NONE;
    bool has_kind = reply_query(c->r, STR("kind"), &c->arena, &text);

    if (!reply_query(c->r, STR("name"), &c->arena, name) && !has_kind)
        return true;
    *kind = kind_find_any(text);
    if (*kind && name->n > 0 && (*kind)->is_namespaced == (ns.n > 0) &&
        (ns.n > 0 ||
         namespace_list_allows(c->caller.namespaces,
                               namespace_of_document(str_from((*kind)->name), ns, *name))))
        return true;
    reply_problem(
        c->r, 400, "Bad Request",
        "name one document that you may change: kind, name and, if it has one, namespace");
    return false;
}

static void take_back(struct api_call *c, bool reverts)
{
    struct change_request *q;
    const struct kind *kind = NULL;
    struct str ns = STR_NONE, name = STR_NONE;
    int64_t revision;

    if (!read_revision(c, &revision) || !read_namespace(c, &ns) ||
        !read_restored(c, ns, &kind, &name))
        return;
    if (reverts && revision == 0) {
        reply_problem(c->r, 404, "Not Found", "revisions count from 1; see: weft history");
        return;
    }
    if (ns.n && !namespace_list_allows(c->caller.namespaces, ns)) {
        api_refuse_reading(c);
        return;
    }
    q = change_request_new(c);
    if (!q)
        return;
    q->job.change.restore = reverts ? revision - 1 : revision;
    q->job.change.reverts = reverts;
    q->job.change.opens_access = api_switch(c, "openAccess");
    q->job.change.restored_kind = kind;
    q->job.change.restored_name = arena_str(q->job.change.arena, name);
    q->job.change.restored_namespaces =
        ns.n ? arena_str(q->job.change.arena, ns) : q->job.change.namespaces;
    submit(q);
}

void api_rollback(struct api_call *c)
{
    take_back(c, false);
}

void api_revert(struct api_call *c)
{
    take_back(c, true);
}

void api_confirm(struct api_call *c)
{
    struct ledger_audit who;
    int64_t revision;
    struct err err;

    if (!read_revision(c, &revision))
        return;
    role_audit(c->server, c->r, "confirm", &c->arena, &who);
    who.object = arena_printf(&c->arena, "revision %lld", (long long)revision);
    if (!operation_end_watch(c, revision) &&
        (check_may_confirm(c, &err) ||
         change_queue_confirm(c->api->changes, revision, &who, &err))) {
        reply_err(c->r, &err);
        return;
    }
    json_int(api_begin(c), "revision", revision);
    api_end(c, 200);
}
