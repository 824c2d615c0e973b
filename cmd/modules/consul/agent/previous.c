#include "cmd/modules/consul/agent/previous.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/modules/consul/agent/answers.h"
#include "cmd/modules/consul/agent/definition.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"

#define ANSWER_MS 10000 /* besides the time for which Consul may hold a request */
/* Limit (Hosts): Writes that wait to be repeated at `consul_previous`.
 * If exceeded: Further ones are not repeated, and `weft status` reports it. */
#define QUEUED_MAX 4096u

#define DATACENTERS "/v1/catalog/datacenters" /* it needs no token, and the own one is first */

enum { NOTE_SEND = 1 };

struct queued_write {
    struct list_node link;
    struct arena arena;
    struct fetch_request request;
    bool lacks_statuses; /* a registration, for whose checks Consul has not been asked yet */
};

struct previous_consul {
    struct agent_state *agent;
    struct task task;
    struct timer retry;
    struct list_node queue;
    size_t queued;
    struct fetch *sending; /* the first of the queue */
    bool is_saved;         /* the file exists */
    struct problem *problem, *datacenter_problem;
};

static const struct state_file file = {
    .name = "consul-writes.json",
    .max_bytes = 16u << 20,
    .is_array = true,
    .if_unusable = "the Consul at consul_previous misses some registrations",
    .if_unsaved =
        "after a restart of the agent, the Consul at consul_previous misses some registrations"};

void consul_note_need(const struct agent_settings *s, const char *subject, const char *fmt, ...)
{
    struct buf text;
    va_list ap;

    buf_init(&text, PROBLEM_TEXT_MAX);
    va_start(ap, fmt);
    buf_vprintf(&text, fmt, ap);
    va_end(ap);
    if (consul_settings(s)->previous.family)
        problem_keep_on(str_from(subject), PROBLEM_NOTE_CONSUL, "%.*s", STR_ARG(buf_str(&text)));
    else
        problem_raise_on(str_from(subject), PROBLEM_NOTE, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
}

/* A request without a client. It borrows its texts. */
static struct fetch_request own_request(const struct previous_consul *p, struct str method,
                                        struct str path)
{
    const struct agent_settings *s = &p->agent->settings;

    return (struct fetch_request){
        .server = {.addrs = &consul_settings(s)->previous, .addr_count = 1, .mark = s->marks.own},
        .method = method,
        .path = path,
        .answer_max = ANSWER_BYTES_MAX,
        .timeout_ms = ANSWER_MS,
        .connect_ms = ANSWER_MS,
        .takes_redirects = true}; /* Consul's answer to a path with "//" */
}

/* The result points into `a`. */
static struct fetch_request request_of(const struct previous_consul *p,
                                       const struct serve_request *r, struct str path,
                                       struct arena *a)
{
    static const struct str tokens[] = {STR_INIT("x-consul-token"), STR_INIT("authorization")};
    struct http_field *fields = ARENA_ARRAY(a, COUNT(tokens), struct http_field);
    struct fetch_request out = own_request(p, arena_str(a, r->method), arena_str(a, path));
    struct str value;

    out.fields = fields;
    out.body = arena_str(a, r->body);
    for (size_t i = 0; i < COUNT(tokens); i++) {
        if (http_get(r->head, tokens[i], &value))
            fields[out.field_count++] = (struct http_field){tokens[i], arena_str(a, value)};
    }
    return out;
}

struct fetch *previous_ask(struct previous_consul *p, const struct serve_request *r,
                           struct str path, int64_t wait_ms, bool *is_sent, fetch_fn *done,
                           void *arg)
{
    struct fetch_request request;
    struct fetch *f;
    struct arena a;

    arena_init(&a);
    request = request_of(p, r, path, &a);
    request.is_sent = is_sent;
    request.timeout_ms += wait_ms + wait_ms / 16; /* Consul adds up to a sixteenth */
    f = fetch_start(p->agent->loop, &request, done, arg);
    arena_done(&a);
    return f;
}

void previous_report(struct previous_consul *p, const char *failure)
{
    if (!failure) {
        problem_clear(&p->problem);
        return;
    }
    problem_raise(&p->problem, PROBLEM_CONSUL_CATALOG,
                  "the Consul at consul_previous does not answer, so %s: %s; start it, or remove "
                  "consul_previous from "
                  "agent.ini if nothing needs it",
                  consul_settings(&p->agent->settings)->merges
                      ? "queries fail and registrations do not reach it"
                      : "requests for keys and locks fail",
                  failure);
}

void previous_pass_answer(struct serve_request *r, const struct fetch_answer *answer)
{
    struct str type = STR("text/plain");
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < answer->head->count; i++) {
        const struct http_field *f = &answer->head->fields[i];

        if (str_starts(f->name, STR("x-consul-")) || str_eq(f->name, STR("location")))
            serve_header(r, arena_str(&a, f->name).p, f->value);
    }
    (void)http_get(answer->head, STR("content-type"), &type);
    serve_answer(r, answer->status, arena_str(&a, type).p, answer->body);
    arena_done(&a);
}

/* ---- writes ---- */

static struct queued_write *first_write(const struct previous_consul *p)
{
    return CONTAINER(p->queue.next, struct queued_write, link);
}

/* The file may still have writes that were sent since. Sending them again in order does no harm. */
static void save(struct previous_consul *p)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, file.max_bytes);
    json_array(&w, NULL);
    for (struct list_node *at = p->queue.next; at != &p->queue; at = at->next) {
        const struct fetch_request *r = &CONTAINER(at, struct queued_write, link)->request;

        if (!str_eq(r->method, STR("PUT")))
            continue;
        json_object(&w, NULL);
        json_str(&w, "path", r->path);
        json_str(&w, "body", r->body);
        json_str_if(&w, "field", r->field_count ? r->fields[0].name : STR_NONE);
        json_str_if(&w, "token", r->field_count ? r->fields[0].value : STR_NONE);
        json_end(&w);
    }
    json_end(&w);
    (void)state_file_update(p->agent->files, &file, &text, NULL); /* it reports */
    buf_done(&text);
    p->is_saved = true;
}

static void drop_first(struct previous_consul *p)
{
    struct queued_write *w = first_write(p);

    list_remove(&w->link);
    arena_done(&w->arena);
    mem_free(w);
    p->queued--;
}

static bool is_registration(const struct fetch_request *request)
{
    return str_ends(http_path_only(request->path), STR("/register"));
}

/* Consul also refuses to remove or update what it does not have, which does no harm. */
static bool is_harmful(const struct fetch_request *request, unsigned status)
{
    return status == 403 || (status >= 300 && is_registration(request));
}

static void check_datacenter(struct previous_consul *p, struct str answer)
{
    const struct str ours = consul_settings(&p->agent->settings)->datacenter;
    struct err ignored; /* queries report a Consul that makes no sense */
    struct node *list;
    struct arena a;

    arena_init(&a);
    if (json_read(answer, &a, &list, &ignored) == 0 && list->first && list->first->text.n &&
        !str_eq_nocase(list->first->text, ours))
        problem_raise(&p->datacenter_problem, PROBLEM_CONSUL_CATALOG,
                      "the Consul at consul_previous is in another datacenter than %.*s: set "
                      "consul_datacenter = %.*s in agent.ini, and restart the agent",
                      STR_ARG(ours), STR_ARG(str_sub(list->first->text, 0, 64)));
    arena_done(&a);
}

static void on_repeated(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct previous_consul *p = arg;

    p->sending = NULL;
    previous_report(p, err ? err->text : NULL);
    if (err) {
        if (!p->is_saved)
            save(p);
        timer_in(&p->retry, PREVIOUS_RETRY_MS);
        return;
    }
    if (str_eq(first_write(p)->request.path, STR(DATACENTERS)))
        check_datacenter(p, answer->body);
    else if (is_harmful(&first_write(p)->request, answer->status))
        problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_CONSUL_CATALOG,
                          "the Consul at consul_previous has refused a registration with status "
                          "%u, so hosts that have not moved miss it; see Consul's log, and "
                          "register the service again",
                          answer->status);
    drop_first(p);
    if (p->is_saved && p->queued == 0)
        state_file_remove(p->agent->files, file.name);
    p->is_saved &= p->queued > 0;
    task_wake(&p->task, NOTE_SEND);
}

/* Set Status in the definition of a check, which is `root` or below it, if Consul has the check. */
static void copy_status(struct node *root, const struct check_definition *d,
                        const struct node *known, struct arena *a)
{
    const struct str status = node_text(node_get(known, d->id), "Status");
    struct node *check = d->node == root ? root : d->node->parent->first;

    while (check != d->node)
        check = check->next;
    if (status.n && !consul_member(check, "Status"))
        node_set(check, STR("Status"), node_string(a, status));
}

/* Consul would publish a check that is registered again as critical for a moment. */
static void copy_statuses(struct queued_write *w, struct str answer)
{
    struct service_definition s = {0};
    struct check_definition one;
    struct node *root, *known;
    struct err ignored; /* the request then goes as it is */
    struct arena a;
    struct buf body;

    arena_init(&a);
    buf_init(&body, SIZE_MAX);
    if (json_read(answer, &a, &known, &ignored) == 0 &&
        json_read(w->request.body, &a, &root, &ignored) == 0) {
        if (check_definition_read(root, STR_NONE, &a, &one, &ignored) == 0)
            copy_status(root, &one, known, &a);
        else if (service_definition_read(root, &a, &s, &ignored))
            s.check_count = 0;
        for (size_t i = 0; i < s.check_count; i++)
            copy_status(root, &s.checks[i], known, &a);
        json_write(root, 0, &body);
        w->request.body = arena_str(&w->arena, buf_str(&body));
    }
    buf_done(&body);
    arena_done(&a);
}

static void on_statuses(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct previous_consul *p = arg;

    p->sending = NULL;
    previous_report(p, err ? err->text : NULL);
    if (!err) {
        copy_statuses(first_write(p), answer->body);
        first_write(p)->lacks_statuses = false;
    }
    timer_in(&p->retry, err ? PREVIOUS_RETRY_MS : 0);
}

static void send_next(struct task *t, unsigned notes)
{
    struct previous_consul *p = CONTAINER(t, struct previous_consul, task);
    struct fetch_request request;

    (void)notes;
    timer_stop(&p->retry);
    if (p->sending || p->queued == 0)
        return;
    request = first_write(p)->request;
    if (first_write(p)->lacks_statuses) {
        request.method = STR("GET");
        request.path = STR("/v1/agent/checks");
        request.body = STR_NONE;
    }
    p->sending = fetch_start(p->agent->loop, &request,
                             first_write(p)->lacks_statuses ? on_statuses : on_repeated, p);
}

/* Append an empty request to the queue, unless that is full. */
static struct queued_write *enqueue(struct previous_consul *p)
{
    struct queued_write *w;

    if (p->queued == QUEUED_MAX) {
        problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_CONSUL_CATALOG,
                          "too many writes wait for the Consul at consul_previous, so some are "
                          "lost there; start it, and register this host's services again");
        return NULL;
    }
    w = MEM_NEW(struct queued_write);
    arena_init(&w->arena);
    list_push(&p->queue, &w->link);
    if (p->queued++ == 0)
        task_wake(&p->task, NOTE_SEND);
    return w;
}

void previous_repeat(struct previous_consul *p, const struct serve_request *r)
{
    struct queued_write *w = enqueue(p);

    if (!w)
        return;
    w->request = request_of(p, r, r->head->path, &w->arena);
    w->lacks_statuses = is_registration(&w->request);
    /* Reports for TTL checks are frequent, and the next one replaces a lost one. */
    if (p->is_saved ||
        !(str_contains(r->path, "/check/pass/") || str_contains(r->path, "/check/update/")))
        save(p);
}

void previous_set_maintenance(struct previous_consul *p, struct str id, bool is_on)
{
    struct queued_write *w = enqueue(p);
    struct buf path;

    if (!w)
        return;
    buf_init(&path, SIZE_MAX);
    buf_adds(&path, "/v1/agent/service/maintenance/");
    for (size_t i = 0; i < id.n; i++)
        buf_printf(&path, "%%%02X", (unsigned char)id.p[i]);
    buf_printf(&path, "?enable=%s&reason=weft+drain", is_on ? "true" : "false");
    w->request = own_request(p, STR("PUT"), arena_str(&w->arena, buf_str(&path)));
    buf_done(&path);
    save(p);
}

void previous_drop_writes(struct previous_consul *p)
{
    if (p->sending)
        fetch_cancel(p->sending);
    p->sending = NULL;
    while (p->queued > 0)
        drop_first(p);
}

void previous_load(struct previous_consul *p)
{
    struct state_json saved;
    const struct node *list = state_file_load(p->agent->files, &file, &saved);
    struct queued_write *w;

    previous_drop_writes(p);
    p->is_saved = list != NULL;
    w = enqueue(p);
    if (w)
        w->request = own_request(p, STR("GET"), STR(DATACENTERS));
    for (const struct node *n = list ? list->first : NULL; n && (w = enqueue(p)); n = n->next) {
        const struct node *copy = node_copy(&w->arena, n);
        const struct http_field token = {node_text(copy, "field"), node_text(copy, "token")};

        w->request = own_request(p, STR("PUT"), node_text(copy, "path"));
        w->request.body = node_text(copy, "body");
        w->request.fields = arena_copy(&w->arena, &token, sizeof(token));
        w->request.field_count = token.name.n > 0;
        w->lacks_statuses = is_registration(&w->request);
    }
    state_json_done(&saved);
}

struct previous_consul *previous_new(struct agent_state *a)
{
    struct previous_consul *p;

    if (!consul_settings(&a->settings)->merges)
        state_file_remove(a->files, file.name);
    if (!consul_settings(&a->settings)->previous.family)
        return NULL;
    p = MEM_NEW(struct previous_consul);
    p->agent = a;
    list_init(&p->queue);
    task_init(&p->task, a->loop, send_next);
    timer_init(&p->retry, &p->task, NOTE_SEND);
    if (consul_settings(&a->settings)->merges &&
        a->inherited.count == 0) /* else a predecessor still sends them */
        previous_load(p);
    return p;
}

void previous_free(struct previous_consul *p)
{
    if (!p)
        return;
    previous_drop_writes(p);
    problem_clear(&p->problem);
    problem_clear(&p->datacenter_problem);
    timer_stop(&p->retry);
    task_forget(&p->task);
    mem_free(p);
}
