#include "cmd/modules/consul/agent/reader.h"

#include "cmd/modules/consul/agent/answers.h"
#include "cmd/modules/consul/agent/client.h"
#include "cmd/modules/consul/agent/previous.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"

#define UNKNOWN_MS       5000  /* a request without `wait` waits for an answer that is not known */
#define RESTART_MS       15000 /* a relayed request waits for a Consul that is starting */
#define RESTART_AGAIN_MS 100
#define WAIT_DEFAULT_MS  300000
/* Limit (Hosts): Time for which a blocking query of Consul's API waits.
 * If exceeded: It gets the unchanged answer. */
#define WAIT_MAX_MS 600000

enum { NOTE_LOOK = 1, NOTE_DEADLINE = 2, NOTE_ASK = 4 };

struct consul_reader {
    struct agent_state *agent;
    struct listings *listings; /* those that `index` stands for; referenced, or NULL */
    uint64_t index;
    struct previous_consul *previous; /* NULL: the setting is off */
    struct list_node readings;
    bool merges, is_retired;
};

/* A request that has no answer yet. */
struct reading {
    struct list_node link;
    struct consul_reader *reader;
    struct serve_request *request;
    struct arena arena;
    struct consul_query query; /* without a route: the request is only relayed */
    struct task task;
    struct timer deadline, retry;
    struct reap reap;
    int64_t since_ms;
    bool is_blocked; /* the client has the answer with this hash */
    uint64_t hash;
    struct fetch *asking; /* consul_previous */
    bool is_sent;
    struct str theirs; /* its last answer, on the heap; empty: there is none */
    uint64_t their_index;
};

/* ---- the end of a request ---- */

static void free_reading(struct reap *reap)
{
    struct reading *x = CONTAINER(reap, struct reading, reap);

    str_free(x->theirs);
    arena_done(&x->arena);
    mem_free(x);
}

static void end_reading(struct reading *x)
{
    x->request->on_gone = NULL;
    if (x->asking)
        fetch_cancel(x->asking);
    timer_stop(&x->deadline);
    timer_stop(&x->retry);
    task_forget(&x->task);
    list_remove(&x->link);
    loop_reap(x->reader->agent->loop, &x->reap, free_reading);
}

static void on_gone(struct serve_request *q)
{
    end_reading(q->user);
}

static void fail(struct reading *x, const char *why)
{
    end_reading(x);
    serve_answer(x->request, 500, "text/plain", str_from(why));
}

static void answer(struct reading *x, uint64_t index, struct str body)
{
    char text[STR_UINT_MAX];

    end_reading(x);
    serve_header(x->request, "x-consul-index", str_of_uint(index, text));
    serve_header(x->request, "x-consul-knownleader", STR("true"));
    serve_header(x->request, "x-consul-lastcontact", STR("0"));
    serve_answer(x->request, 200, "application/json", body);
}

/* ---- waiting ---- */

/* Write the answer of this moment. Returns why there is none, or NULL. */
static const char *write_answer(const struct reading *x, struct buf *out)
{
    const struct consul_reader *r = x->reader;
    struct consul_query own = x->query;
    struct buf ours;
    bool is_merged, is_short = false;
    struct arena names;

    own.self.host = str_from(r->agent->member.name);
    own.self.host_address = r->agent->self.address;
    own.wants_passing &= !r->merges; /* the merge needs the verdicts of both */
    if (!answers_write(&own, r->listings, out))
        return "weft does not know the instances; see weft status";
    if (!r->merges)
        return NULL;
    ours = *out;
    buf_init(out, ANSWER_BYTES_MAX);
    is_merged = answers_merge(&x->query, x->theirs, buf_str(&ours), out, &is_short);
    arena_init(&names);
    if (is_short && identity_label_ok(listing_mesh_name(own.subject, &names)) &&
        !str_eq(own.subject, STR("consul")))
        problem_raise_on(STR("consul instances"), PROBLEM_NOTE,
                         "only the previous Consul has some instances of %.*s: register them with "
                         "weft before you stop it",
                         STR_ARG(own.subject));
    arena_done(&names);
    buf_done(&ours);
    return is_merged ? NULL : "the Consul at consul_previous does not answer; see weft status";
}

static void set_deadline(struct reading *x, int64_t default_ms)
{
    const int64_t wait_ms = x->query.wait_ms ? x->query.wait_ms : default_ms;

    timer_set(&x->deadline, x->since_ms + MIN(wait_ms, (int64_t)WAIT_MAX_MS));
}

/* Return true if the client has this answer already, and wants to wait for another. */
static bool is_blocked(struct reading *x, uint64_t index, struct str body)
{
    if (x->is_blocked)
        return xxh64(body, 0) == x->hash;
    if (x->query.index != index)
        return false;
    x->is_blocked = true;
    x->hash = xxh64(body, 0);
    set_deadline(x, WAIT_DEFAULT_MS);
    return true;
}

/* Answer if there is something to say or the time is up. */
static void look(struct reading *x, bool is_due)
{
    const uint64_t index = x->reader->index + x->their_index;
    const char *failure;
    struct buf body;

    buf_init(&body, ANSWER_BYTES_MAX);
    failure = write_answer(x, &body);
    if (!failure && (is_due || !is_blocked(x, index, buf_str(&body))))
        answer(x, index, buf_str(&body));
    else if (failure && is_due)
        fail(x, failure);
    buf_done(&body);
}

/* ---- the previous Consul ---- */

static bool read_index(const struct fetch_answer *a, uint64_t *index)
{
    struct str text = STR("0"); /* catalog/datacenters has none */

    (void)http_get(a->head, STR("x-consul-index"), &text);
    return str_uint(text, 0, INT64_MAX, index);
}

/* A relayed request, and one that Consul refuses, get Consul's own answer. */
static void on_previous(void *arg, const struct fetch_answer *a, const struct err *err)
{
    struct reading *x = arg;
    const uint64_t before = x->their_index;

    x->asking = NULL;
    if (!x->query.route &&
        (err ? !x->is_sent
             : a->status == 500 && str_contains(a->body, "No known Consul servers")) &&
        loop_now_ms(x->task.loop) - x->since_ms < RESTART_MS) {
        timer_in(&x->retry, RESTART_AGAIN_MS);
        return;
    }
    if (!err && (!x->query.route || a->status / 100 == 4)) {
        previous_report(x->reader->previous, NULL);
        end_reading(x);
        previous_pass_answer(x->request, a);
        return;
    }
    if (err || a->status != 200 || !read_index(a, &x->their_index)) {
        previous_report(x->reader->previous, err ? err->text : "it reports an error");
        if (x->query.route)
            timer_in(&x->retry, PREVIOUS_RETRY_MS);
        else
            fail(x, "the Consul at consul_previous does not answer; see weft status");
        return;
    }
    previous_report(x->reader->previous, NULL);
    str_free(x->theirs);
    x->theirs = str_copy(a->body);
    task_wake(&x->task, NOTE_LOOK);
    timer_in(&x->retry, x->their_index == before ? PREVIOUS_RETRY_MS : 0);
}

/* The first call has no index, so Consul answers at once. Each further one waits for a change. */
static void ask_previous(struct reading *x)
{
    char text[STR_UINT_MAX];
    struct str index = x->their_index ? str_of_uint(x->their_index, text) : STR_NONE, path;
    struct arena a;

    x->is_sent = false;
    if (!x->query.route) {
        x->asking = previous_ask(x->reader->previous, x->request, x->request->head->path,
                                 WAIT_MAX_MS, &x->is_sent, on_previous, x);
        return;
    }
    arena_init(&a);
    path = http_query_set(&a, x->request->head->path, STR("index"), index);
    path = http_query_set(&a, path, STR("wait"), STR_NONE);
    path = http_query_set(&a, path, STR("passing"), STR_NONE);
    x->asking = previous_ask(x->reader->previous, x->request, path, index.n ? WAIT_DEFAULT_MS : 0,
                             NULL, on_previous, x);
    arena_done(&a);
}

/* ---- requests ---- */

static bool has_ended(const struct reading *x)
{
    return list_is_empty(&x->link);
}

static void run(struct task *t, unsigned notes)
{
    struct reading *x = CONTAINER(t, struct reading, task);

    if (notes & (NOTE_LOOK | NOTE_DEADLINE))
        look(x, (notes & NOTE_DEADLINE) || (x->reader->is_retired && x->theirs.n));
    if ((notes & NOTE_ASK) && !has_ended(x))
        ask_previous(x);
}

static struct reading *begin_reading(struct consul_reader *r, struct serve_request *q)
{
    struct reading *x = MEM_NEW(struct reading);

    x->reader = r;
    x->request = q;
    x->since_ms = loop_now_ms(r->agent->loop);
    arena_init(&x->arena);
    task_init(&x->task, r->agent->loop, run);
    timer_init(&x->deadline, &x->task, NOTE_DEADLINE);
    timer_init(&x->retry, &x->task, NOTE_ASK);
    list_push(&r->readings, &x->link);
    q->user = x;
    q->on_gone = on_gone;
    return x;
}

static bool may_relay(const struct consul_reader *r, const struct serve_request *q)
{
    if (!r->previous ||
        consul_previous_is_hidden(&consul_settings(&r->agent->settings)->previous, q))
        return false;
    return consul_client_reads(q) || consul_client_is_local(q);
}

bool consul_reader_handle(struct consul_reader *r, struct serve_request *q)
{
    struct reading *x;
    struct err err;

    if (!str_eq(q->method, STR("GET")))
        return false;
    x = begin_reading(r, q);
    if (answers_read_query(q->head->path, consul_settings(&r->agent->settings)->datacenter,
                           &x->arena, &x->query, &err)) {
        end_reading(x);
        if (err.code == ERR_INVALID)
            consul_note_need(&r->agent->settings, "consul query",
                             "a query of Consul's API was refused: %s", err.text);
        if (err.code == ERR_INVALID && (!r->merges || !consul_reader_relay(r, q)))
            serve_answer(q, 400, "text/plain", str_from(err.text));
        return err.code == ERR_INVALID;
    }
    if (!r->merges && str_eq(x->query.subject, STR("consul")) && may_relay(r, q)) {
        x->query.route = NULL; /* only a Consul that is kept knows its servers */
        ask_previous(x);
        return true;
    }
    x->query.hides_check_details =
        consul_previous_is_hidden(&consul_settings(&r->agent->settings)->previous, q);
    set_deadline(x, UNKNOWN_MS);
    if (r->merges)
        ask_previous(x);
    else
        look(x, r->is_retired);
    return true;
}

void consul_reader_follow(struct consul_reader *r)
{
    if (!r || r->listings == r->agent->listings)
        return;
    part_unref(r->listings);
    r->listings = r->agent->listings ? part_ref(r->agent->listings) : NULL;
    r->index = MAX(r->index + 1, (uint64_t)loop_wall_ms(r->agent->loop));
    for (struct list_node *at = r->readings.next; at != &r->readings; at = at->next) {
        struct reading *x = CONTAINER(at, struct reading, link);

        if (x->query.route)
            task_wake(&x->task, NOTE_LOOK);
    }
}

/* A request that still awaits the first answer of consul_previous ends when that comes. */
void consul_reader_retire(struct consul_reader *r)
{
    r->is_retired = true;
    if (r->merges)
        previous_drop_writes(r->previous);
    for (struct list_node *at = r->readings.next, *next; at != &r->readings; at = next) {
        struct reading *x = CONTAINER(at, struct reading, link);

        next = at->next;
        if (x->query.route && (!r->merges || x->theirs.n))
            look(x, true);
    }
}

void consul_reader_reload(struct consul_reader *r)
{
    if (r && r->merges)
        previous_load(r->previous);
}

void consul_reader_copy_write(struct consul_reader *r, const struct serve_request *q)
{
    if (r->merges)
        previous_repeat(r->previous, q);
}

bool consul_reader_copy_drain(struct consul_reader *r, struct str id, bool is_drained)
{
    if (r->merges)
        previous_set_maintenance(r->previous, id, is_drained);
    return r->merges;
}

bool consul_reader_relay(struct consul_reader *r, struct serve_request *q)
{
    if (!may_relay(r, q))
        return false;
    ask_previous(begin_reading(r, q));
    return true;
}

struct consul_reader *consul_reader_new(struct agent_state *a)
{
    struct consul_reader *r = MEM_NEW(struct consul_reader);

    r->agent = a;
    r->index = (uint64_t)loop_wall_ms(a->loop);
    r->previous = previous_new(a);
    r->merges = consul_settings(&a->settings)->merges;
    list_init(&r->readings);
    consul_reader_follow(r);
    return r;
}

void consul_reader_free(struct consul_reader *r)
{
    if (!r)
        return;
    while (!list_is_empty(&r->readings))
        fail(CONTAINER(r->readings.next, struct reading, link), "the agent is stopping");
    previous_free(r->previous);
    part_unref(r->listings);
    mem_free(r);
}
