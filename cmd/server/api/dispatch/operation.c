#include "cmd/server/api/dispatch/operation.h"

#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <time.h>

#include "cmd/operation/tree.h"
#include "cmd/server/api/dispatch/dispatch.h"
#include "mesh/base/duration.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/offload.h"
#include "proxy/wire/bytes.h"
#include "proxy/wire/crypto.h"
#include "store/records/ledger.h"

#define NS_PER_MS       1000000
#define NS_PER_S        1000000000
#define LONGEST_WAIT_MS 600000

/* A call of the operation. It lives on the operation's stack, and the loop may use it until it is
 * answered or the operation is abandoned. */
struct own_call {
    const char *method, *accept, *type;
    struct str path, body;
    struct call *call;
    bool is_answered;
};

struct operation {
    struct api_user user;
    atomic_uint refs; /* the job has one, and so has a post */
    struct loop *loop;
    int64_t revision; /* of a watch; else 0 */

    /* Who the client is. They are set at the start, with their texts in the arena. */
    struct serve_request client;
    struct request_origin origin;
    struct http_field fields[2];
    struct str actor; /* of a watch */

    /* The thread's while it runs, and the loop's before and after. */
    struct arena arena;
    struct operation_input input;
    operation_fn *run;
    int code;
    struct err mistake;                               /* in the input */
    struct node *response;                            /* a map */
    struct node *errors, *details, *warnings, *notes; /* lists of texts */
    const struct node *refusal; /* the last error response to one of its calls */

    /* The loop's. */
    struct serve_request *r;    /* NULL for a watch */
    struct serve_request *sent; /* its call, until that is answered */
    struct offload *job;        /* NULL once it has ended, or is abandoned */
    struct operation *next_watch;

    /* Shared. */
    struct post post;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct own_call *pending;
    bool is_abandoned;
};

/* It counts until a thread has ended, which can be after its server has. */
static atomic_uint operation_count;

static struct operation *operation_of(const struct api_user *user)
{
    return CONTAINER((uintptr_t)user, struct operation, user);
}

static void unref(void *data)
{
    struct operation *o = data;

    if (atomic_fetch_sub(&o->refs, 1) > 1)
        return;
    pthread_cond_destroy(&o->changed);
    pthread_mutex_destroy(&o->lock);
    arena_done(&o->arena);
    if (o->revision == 0)
        atomic_fetch_sub(&operation_count, 1);
    mem_free(o);
}

/* ---- calls, on the loop ---- */

static void on_answer(void *arg, const struct http_head *head, struct str body)
{
    struct operation *o = arg;

    o->sent = NULL;
    pthread_mutex_lock(&o->lock);
    o->pending->call->status = head->status;
    buf_add(&o->pending->call->body, body);
    o->pending->is_answered = true;
    pthread_cond_signal(&o->changed);
    pthread_mutex_unlock(&o->lock);
}

static struct http_head *make_head(const struct operation *o, struct arena *a)
{
    struct http_head *head = ARENA_NEW(a, struct http_head);

    http_head_init(head, a, true);
    head->method = str_from(o->pending->method);
    head->path = arena_str(a, o->pending->path);
    http_add(head, STR("accept"), str_from(o->pending->accept));
    if (o->pending->type)
        http_add(head, STR("content-type"), str_from(o->pending->type));
    for (size_t i = 0; i < COUNT(o->fields); i++) {
        if (o->fields[i].name.n)
            http_add(head, o->fields[i].name, arena_str(a, o->fields[i].value));
    }
    return head;
}

static void dispatch_call(struct operation *o)
{
    const struct serve_request *client = &o->client;
    struct arena *a;
    struct serve_request *r = serve_relayed_new(o->loop, on_answer, o, &a);

    r->head = make_head(o, a);
    r->method = r->head->method;
    r->path = http_path_only(r->head->path);
    r->query = str_sub(r->head->path, r->path.n + 1, r->head->path.n);
    r->body = arena_str(a, o->pending->body);
    r->peer = client->peer;
    r->local = client->local;
    r->uid = client->uid;
    r->gid = client->gid;
    r->pid = client->pid;
    r->peer_uri = arena_str(a, client->peer_uri);
    if (client->origin) { /* a response in slices may outlast the operation */
        struct request_origin *origin = ARENA_NEW(a, struct request_origin);

        *origin = *client->origin;
        r->origin = origin;
    }
    r->owner = client->owner;
    o->sent = r;
    api_handle(r);
}

static void on_post(struct post *p)
{
    struct operation *o = CONTAINER(p, struct operation, post);

    if (o->job)
        dispatch_call(o);
    unref(o);
}

/* ---- the user, on the thread ---- */

static int send_call(struct call *c, const char *method, struct str path, const char *accept,
                     const char *type, struct str body, struct err *err)
{
    struct operation *o = operation_of(c->user);
    struct own_call own = {method, accept, type, path, body, c, false};

    pthread_mutex_lock(&o->lock);
    if (!o->is_abandoned) { /* and so the loop exists */
        o->pending = &own;
        atomic_fetch_add(&o->refs, 1);
        loop_post(o->loop, &o->post);
    }
    while (!own.is_answered && !o->is_abandoned)
        pthread_cond_wait(&o->changed, &o->lock);
    o->pending = NULL;
    pthread_mutex_unlock(&o->lock);
    if (!own.is_answered)
        return err_set(err, ERR_IO, "the client has left");
    return c->body.failed ? err_set(err, ERR_IO, "the configuration is too large for this request")
                          : 0;
}

static bool pause_for(const struct api_user *user, int64_t ms)
{
    struct operation *o = operation_of(user);
    struct timespec end;
    bool goes_on;
    int64_t ns;

    clock_gettime(CLOCK_MONOTONIC, &end);
    ns = end.tv_nsec + MAX(ms, 0) * NS_PER_MS;
    end = (struct timespec){.tv_sec = end.tv_sec + ns / NS_PER_S, .tv_nsec = ns % NS_PER_S};
    pthread_mutex_lock(&o->lock);
    while (!o->is_abandoned && pthread_cond_timedwait(&o->changed, &o->lock, &end) != ETIMEDOUT)
        ;
    goes_on = !o->is_abandoned;
    pthread_mutex_unlock(&o->lock);
    return goes_on;
}

static void add_text(struct operation *o, struct node *list, struct str text)
{
    if (!node_list_has(list, text))
        node_append(list, node_string(&o->arena, arena_str(&o->arena, text)));
}

static void note_message(const struct api_user *user, enum tell_kind kind, struct str text)
{
    struct operation *o = operation_of(user);

    switch (kind) {
    case TELL_ERROR:
        add_text(o, o->errors, text);
        break;
    case TELL_DETAIL:
        add_text(o, o->details, text);
        break;
    case TELL_WARNING:
        add_text(o, o->warnings, text);
        break;
    case TELL_NOTE:
    case TELL_FACT:
    case TELL_RESULT:
        add_text(o, o->notes, text);
        break;
    }
}

/* The documents were made here, so the client knows no file and line of them. */
static void add_findings(struct operation *o, struct node *list, const struct node *first)
{
    for (const struct node *n = first; n; n = n->next) {
        const struct str hint = node_text(n, "hint");

        add_text(o, list,
                 arena_printf(&o->arena, "%.*s: %.*s%s%.*s", STR_ARG(node_text(n, "code")),
                              STR_ARG(node_text(n, "detail")), hint.n ? "; " : "", STR_ARG(hint)));
    }
}

static void note_refusal(const struct call *c)
{
    struct operation *o = operation_of(c->user);
    const struct str detail = node_text(c->root, "detail");

    o->refusal = c->root ? node_copy(&o->arena, c->root) : NULL;
    add_text(o, o->errors, detail.n ? detail : node_text(c->root, "title"));
    add_findings(o, o->details, node_first(c->root, "errors"));
}

static void forget(const struct api_user *user)
{
    struct operation *o = operation_of(user);

    o->response = node_new(&o->arena, NODE_MAP);
    o->errors = node_new(&o->arena, NODE_LIST);
    o->details = node_new(&o->arena, NODE_LIST);
    o->warnings = node_new(&o->arena, NODE_LIST);
    o->notes = node_new(&o->arena, NODE_LIST);
    o->refusal = NULL;
}

void operation_show(const struct api_user *user, struct str name, const struct node *value)
{
    struct operation *o = operation_of(user);

    tree_put(o->response, arena_str(&o->arena, name), node_copy(&o->arena, value));
}

void operation_show_change(const struct api_user *user, const struct node *change)
{
    struct operation *o = operation_of(user);

    operation_show(user, STR("dryRun"), node_bool(&o->arena, o->input.options.is_dry_run));
    for (const struct node *n = change->first; n; n = n->next) {
        if (str_eq(n->key, STR("warnings")))
            add_findings(o, o->warnings, n->first);
        else
            operation_show(user, n->key, n);
    }
}

static void work(void *data)
{
    struct operation *o = data;

    crypto_work_alone(); /* a helper would answer to a loop that may be gone */
    o->code = o->run(&o->user, &o->input);
    bytes_pool_trim();
}

/* ---- the response ---- */

static unsigned status_of_failure(const struct operation *o)
{
    if (node_path(o->response, "undoneBy"))
        return 424;
    if (node_path(o->response, "results")) /* the documents are as they were asked for */
        return o->code == EXIT_TIMEOUT ? 504 : 424;
    if (node_uint(o->refusal, "status"))
        return (unsigned)node_uint(o->refusal, "status");
    switch (o->code) {
    case EXIT_NOT_FOUND:
        return 404;
    case EXIT_CONFLICT:
        return 409;
    case EXIT_DENIED:
        return 403;
    case EXIT_UNREACHABLE:
        return 503;
    default:
        return 422;
    }
}

static void add_lines(struct buf *out, const struct node *list)
{
    for (const struct node *n = list->first; n; n = n->next)
        buf_printf(out, "%s%.*s", out->n ? "\n" : "", STR_ARG(n->text));
}

static void write_problem(const struct operation *o, unsigned status, struct json_writer *w)
{
    struct buf detail;

    buf_init(&detail, LIMIT_APPLY_BYTES);
    add_lines(&detail, o->errors);
    add_lines(&detail, o->details);
    json_cstr(w, "type", "about:blank");
    json_cstr(w, "title", http_reason(status));
    json_uint(w, "status", status);
    json_str(w, "detail", buf_str(&detail));
    json_str_if(w, "code", node_text(o->refusal, "code"));
    buf_done(&detail);
}

static void write_outcome(struct operation *o, struct json_writer *w)
{
    /* These are failures of steps that the operation could do without. */
    for (const struct node *n = o->code == EXIT_DONE ? o->errors->first : NULL; n; n = n->next)
        add_text(o, o->warnings, n->text);
    for (const struct node *n = o->response->first; n; n = n->next) {
        if (str_eq(n->key, STR("site")) && node_path(o->response, "undoneBy"))
            continue; /* it was read before that */
        json_key(w, n->key);
        json_node(w, NULL, n);
    }
    json_node(w, "warnings", o->warnings);
    json_node(w, "notes", o->notes);
}

static void respond(struct operation *o, struct serve_request *r)
{
    const unsigned status = o->code == EXIT_DONE ? 200 : status_of_failure(o);
    struct buf out;
    struct json_writer w = json_writer(&out);

    buf_init(&out, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    if (status != 200)
        write_problem(o, status, &w);
    if (status == 200 || status == 409 || status == 424 || status == 504)
        write_outcome(o, &w);
    json_end(&w);
    if (node_path(o->response, "revision"))
        serve_header(r, "weft-revision", node_text(o->response, "revision"));
    if (status == 503)
        serve_header(r, "retry-after", STR("5"));
    if (status == 200 || out.failed) {
        reply_json(r, 200, &out);
    } else {
        buf_addc(&out, '\n');
        serve_answer(r, status, "application/problem+json", buf_str(&out));
    }
    buf_done(&out);
}

static void on_done(void *owner, void *data, const struct err *failure)
{
    struct operation *o = owner;
    struct serve_request *r = o->r;

    (void)data; /* it is the owner */
    o->job = NULL;
    r->on_gone = NULL;
    if (failure)
        reply_problem(r, 503, http_reason(503), failure->text);
    else
        respond(o, r);
}

static void abandon(struct operation *o)
{
    struct offload *job = o->job;

    if (o->sent)
        serve_relayed_cancel(o->sent);
    o->sent = NULL;
    o->job = NULL;
    pthread_mutex_lock(&o->lock);
    o->is_abandoned = true;
    pthread_cond_signal(&o->changed);
    pthread_mutex_unlock(&o->lock);
    offload_cancel(job);
}

static void on_gone(struct serve_request *r)
{
    abandon(r->user);
}

/* ---- the input ---- */

static const char *take_text(struct operation *o, struct str text)
{
    if (str_has(text, '\0'))
        (void)err_set(&o->mistake, ERR_INVALID, "a value has the character NUL");
    return arena_printf(&o->arena, "%.*s", STR_ARG(text)).p;
}

/* Returns NULL if the query has no such parameter. */
static const char *take_parameter(struct api_call *c, struct operation *o, struct str name)
{
    struct str value;

    return reply_query(c->r, name, &c->arena, &value) ? take_text(o, value) : NULL;
}

static int read_query(struct api_call *c, struct operation *o, struct err *err)
{
    struct order_options *options = &o->input.options;
    struct str value;
    int64_t ns;

    if (http_get(c->r->head, STR("if-match"), &value) ||
        http_get(c->r->head, STR("if-none-match"), &value))
        return err_set(err, ERR_INVALID, "this route takes neither If-Match nor If-None-Match");
    options->is_dry_run = api_switch(c, "dryRun");
    options->expect_revision = take_parameter(c, o, STR("expectRevision"));
    options->confirm = take_parameter(c, o, STR("confirm"));
    if (!reply_query(c->r, STR("message"), &c->arena, &value))
        value = arena_printf(&c->arena, "%.*s %.*s", STR_ARG(c->r->method), STR_ARG(c->r->path));
    options->message = take_text(o, value);
    if (!reply_query(c->r, STR("wait"), &c->arena, &value))
        return 0;
    if (!duration_parse(value, &ns) || ns < NS_PER_MS || ns / NS_PER_MS > LONGEST_WAIT_MS)
        return err_set(err, ERR_INVALID, "wait is a duration such as 60s, of at most 10m");
    if (options->is_dry_run)
        return err_set(err, ERR_INVALID, "a dry run changes nothing, so it takes no wait");
    options->wait_ms = ns / NS_PER_MS;
    return 0;
}

/* ---- starting ---- */

/* A local user is known only by its connection, which may close before the operation ends. */
static void copy_client(struct operation *o, const struct serve_request *r)
{
    const struct str names[COUNT(o->fields)] = {STR("authorization"), STR("weft-sudo-user")};
    struct str value;

    o->client = (struct serve_request){.peer = r->peer,
                                       .local = r->local,
                                       .uid = r->uid,
                                       .gid = r->gid,
                                       .pid = r->pid,
                                       .peer_uri = arena_str(&o->arena, r->peer_uri),
                                       .owner = r->owner};
    for (size_t i = 0; i < COUNT(names); i++) {
        if (http_get(r->head, names[i], &value))
            o->fields[i] = (struct http_field){names[i], arena_str(&o->arena, value)};
    }
    if (r->uid >= 0 && !role_has_token(r)) {
        role_of_local(r, &o->origin.local);
        o->client.origin = &o->origin;
    }
}

static struct operation *create(struct api_call *c, const struct node *input)
{
    struct operation *o = MEM_NEW(struct operation);
    pthread_condattr_t monotonic;

    *o = (struct operation){.user = {.send = send_call,
                                     .refused = note_refusal,
                                     .pause = pause_for,
                                     .tell = note_message,
                                     .retry = forget},
                            .refs = 1,
                            .loop = c->server->loop,
                            .post.fn = on_post};
    arena_init(&o->arena);
    copy_client(o, c->r);
    o->input.body = node_copy(&o->arena, input);
    pthread_mutex_init(&o->lock, NULL);
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&o->changed, &monotonic);
    pthread_condattr_destroy(&monotonic);
    forget(&o->user);
    return o;
}

void operation_start(struct api_call *c, operation_fn *run)
{
    struct operation *o = create(c, c->body);
    const struct offload_job job = {STR("the operation"), o, work, unref};
    struct err err;

    o->r = c->r;
    atomic_fetch_add(&operation_count, 1);
    if (read_query(c, o, &err)) {
        reply_problem(c->r, 400, http_reason(400), err.text);
        unref(o);
        return;
    }
    for (size_t i = 0; i < c->param_count; i++)
        o->input.params[i] = take_text(o, c->params[i]);
    if (atomic_load(&operation_count) > OPERATIONS_MAX)
        (void)err_set(&o->mistake, ERR_IO,
                      "the server works on %u requests for sites and callers already; try again",
                      OPERATIONS_MAX);
    if (o->mistake.code != ERR_NONE) {
        reply_err(o->r, &o->mistake);
        unref(o);
        return;
    }
    o->run = run;
    o->r->user = o;
    o->r->on_gone = on_gone;
    o->job = offload_start(o->loop, &job, 0, on_done, o);
}

/* ---- watches ---- */

/* Return the link to the watch over the revision, or the last link. */
static struct operation **find_watch(struct api *api, int64_t revision)
{
    struct operation **link = &api->operation_watches;

    while (*link && (*link)->revision != revision)
        link = &(*link)->next_watch;
    return link;
}

static void on_watch_done(void *owner, void *data, const struct err *failure)
{
    struct operation *o = owner;

    (void)data; /* it is the owner */
    o->job = NULL;
    *find_watch(o->client.owner, o->revision) = o->next_watch;
    if (failure)
        log_warn("revision %lld is not watched: %s", (long long)o->revision, failure->text);
    for (const struct node *n = o->errors->first; n; n = n->next)
        log_warn("revision %lld: %.*s", (long long)o->revision, STR_ARG(n->text));
}

static struct str actor_of(struct api_call *c, struct arena *a)
{
    struct ledger_audit who;

    role_audit(c->server, c->r, "watch", a, &who);
    return who.actor;
}

void operation_start_watch(struct api_call *c, int64_t revision, const struct node *input,
                           operation_fn *run)
{
    struct operation *o;
    size_t count = 0;

    for (o = c->api->operation_watches; o; o = o->next_watch)
        count++;
    if (count >= OPERATION_WATCHES_MAX) {
        log_warn("revision %lld is not watched, because %zu others are", (long long)revision,
                 count);
        return;
    }
    o = create(c, input);
    o->revision = revision;
    o->actor = actor_of(c, &o->arena);
    o->run = run;
    o->next_watch = c->api->operation_watches;
    c->api->operation_watches = o;
    o->job = offload_start(o->loop, &(struct offload_job){STR("the watch"), o, work, unref}, 0,
                           on_watch_done, o);
}

static void end_watch(struct operation **link)
{
    struct operation *o = *link;

    *link = o->next_watch;
    abandon(o);
}

bool operation_end_watch(struct api_call *c, int64_t revision)
{
    struct operation **link = find_watch(c->api, revision);

    if (!*link || (c->caller.namespaces.n && !str_eq((*link)->actor, actor_of(c, &c->arena))))
        return false;
    end_watch(link);
    return true;
}

void operation_end_watches(struct api *api)
{
    while (api->operation_watches)
        end_watch(&api->operation_watches);
}
