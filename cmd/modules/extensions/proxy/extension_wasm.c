#include "cmd/modules/extensions/proxy/extension_wasm.h"

#include "cmd/modules/extensions/proxy/wasm_attributes.h"
#include "cmd/modules/extensions/proxy/wasm_call.h"
#include "cmd/modules/extensions/proxy/wasm_link.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/http/implied_fields.h"
#include "proxy/telemetry/facts.h"
#include "proxy/worker/worker.h"

#define ATTACHED_BYTES (16u << 10) /* a whole body up to this size goes with the headers */

/* The state of the last event of one message. */
struct event_state {
    enum wasm_event event; /* 0: none yet */
    bool is_sent, is_answered, is_paused, is_resumed;
    bool has_yielded, has_attached_body;
    bool is_waiting; /* the stage waits for extension_ready */
    int64_t since_ms;
};

struct module_run {
    struct wasm_request request;
    struct extension_run *run;
    struct event_state events[2]; /* request, response */
    unsigned calls;               /* that the module has begun for this request */
    bool has_reply;
    /* The process has failed, and a new one would not know this request; or a command was invalid.
     */
    bool has_failed;
};

static struct module_run *state_of(struct extension_run *r)
{
    return (struct module_run *)(void *)r->state;
}

static struct extension_stage *stage_of(const struct module_run *m, bool is_response)
{
    return is_response ? &m->run->response : &m->run->request;
}

static void wake(struct module_run *m, bool is_response)
{
    if (m->events[is_response].is_waiting)
        extension_ready(stage_of(m, is_response));
}

/* ---- events ---- */

static void put_head(const struct http_head *h, struct buf *to, uint32_t *count)
{
    struct implied_fields implied = {0};
    char number[STR_UINT_MAX];

    if (h->is_request) {
        wasm_put_field(to, count, STR(":authority"), h->authority);
        wasm_put_field(to, count, STR(":path"), h->path);
        wasm_put_field(to, count, STR(":method"), h->method);
        wasm_put_field(to, count, STR(":scheme"), h->scheme.n > 0 ? h->scheme : STR("http"));
    } else {
        wasm_put_field(to, count, STR(":status"), str_of_uint(h->status, number));
    }
    implied_fields_of(h, &implied);
    for (size_t i = 0; i < implied.count; i++)
        wasm_put_field(to, count, implied.items[i].name, implied.items[i].value);
    for (size_t i = 0; i < h->count; i++)
        wasm_put_field(to, count, h->fields[i].name, h->fields[i].value);
}

static bool is_body(enum wasm_event event)
{
    return event == WASM_REQUEST_BODY || event == WASM_RESPONSE_BODY;
}

static void put_attributes(const struct module_run *m, struct wasm_frame *f)
{
    struct wasm_link *l = m->request.link;

    buf_clear(&l->attributes);
    if (l->sees & WASM_SEES_ATTRIBUTES)
        wasm_put_attributes(extension_info(m->run), f->kind == WASM_REQUEST_HEADERS, &l->attributes,
                            &f->more_fields.count);
    f->more_fields.bytes = buf_str(&l->attributes);
}

/* True if the whole body has arrived behind the head, and is short. */
static bool can_attach_body(const struct extension_stage *s)
{
    return s->sees_body && !s->is_last && s->queue_is_last && s->queue.n <= ATTACHED_BYTES &&
           s->trailers->count == 0;
}

static bool send_event(struct extension_stage *s, uint32_t flags)
{
    struct module_run *m = state_of(s->run);
    struct wasm_link *l = m->request.link;
    const struct bytes *body = flags & WASM_WITH_BODY ? &s->queue : &s->body;
    struct wasm_frame f = {.kind = m->events[s->is_response].event,
                           .context = m->request.context,
                           .number = flags | (s->is_last ? WASM_LAST : 0)};
    char *copy = NULL;
    bool is_sent;

    buf_clear(&l->fields);
    if (!is_body(f.kind)) {
        put_head(s->head, &l->fields, &f.fields.count);
        put_attributes(m, &f);
    } else if (s->is_last && s->trailers->count > 0) {
        f.number |= WASM_TRAILERS;
        for (size_t i = 0; i < s->trailers->count; i++)
            wasm_put_field(&l->fields, &f.fields.count, s->trailers->fields[i].name,
                           s->trailers->fields[i].value);
    }
    f.fields.bytes = buf_str(&l->fields);
    if (body->n > 0)
        f.body = bytes_front(body);
    if (f.body.n < body->n) {
        copy = mem_alloc(body->n);
        f.body = (struct str){copy, bytes_copy_out(body, 0, copy, body->n)};
    }
    is_sent = !l->fields.failed && !l->attributes.failed && wasm_link_send(l, &f);
    mem_free(copy);
    return is_sent;
}

/* ---- commands ---- */

/* Framing and hop-by-hop headers belong to the codec. */
static bool is_settable(struct str name, struct str value)
{
    static const struct str own[] = {STR_INIT("content-length"),
                                     STR_INIT("transfer-encoding"),
                                     STR_INIT("connection"),
                                     STR_INIT("upgrade"),
                                     STR_INIT("keep-alive"),
                                     STR_INIT("proxy-connection"),
                                     STR_INIT("host")};

    for (size_t i = 0; i < COUNT(own); i++) {
        if (str_eq(name, own[i]))
            return false;
    }
    return wasm_is_field_name(name) && http_is_value(value);
}

static bool set_authority(struct http_head *h, struct str value)
{
    struct str copy = arena_str(h->arena, value), authority;

    if (http_check_authority((char *)(uintptr_t)copy.p, copy.n, &authority) || authority.n == 0)
        return false;
    h->authority = authority;
    return true;
}

/* filter/extension.c normalizes the path. */
static bool set_path(struct http_head *h, struct str value)
{
    if (!str_starts(value, STR("/")))
        return false;
    for (size_t i = 0; i < value.n; i++) {
        if (!http_is_target_char(value.p[i]))
            return false;
    }
    h->path = arena_str(h->arena, value);
    return true;
}

static bool set_method(struct http_head *h, struct str value)
{
    if (!http_is_token(value) || str_eq(value, STR("CONNECT")) || http_is_connect(h))
        return false;
    h->method = arena_str(h->arena, value);
    return true;
}

static bool set_status(struct http_head *h, struct str value)
{
    uint64_t status;

    if (!str_uint(value, 200, 599, &status))
        return false;
    h->status = (unsigned)status;
    return true;
}

/* Returns false if the module has changed the value to an invalid one. */
static bool set_pseudo(struct http_head *h, const struct wasm_field *f)
{
    char status[STR_UINT_MAX];

    if (!h->is_request)
        return !str_eq(f->name, STR(":status")) ||
               str_eq(f->value, str_of_uint(h->status, status)) || set_status(h, f->value);
    if (str_eq(f->name, STR(":method")))
        return str_eq(f->value, h->method) || set_method(h, f->value);
    if (str_eq(f->name, STR(":authority")))
        return str_eq(f->value, h->authority) || set_authority(h, f->value);
    if (str_eq(f->name, STR(":path")))
        return str_eq(f->value, h->path) || set_path(h, f->value);
    return true;
}

/* The module has failed for this request only. */
static void fail_request(struct module_run *m, const char *why)
{
    m->has_failed = true;
    wasm_link_log(m->request.link, LOG_WARN, str_from(why));
    wake(m, false);
    wake(m, true);
}

static bool has_sized_body(const struct extension_stage *s)
{
    return s->head->framing == HTTP_BODY_LENGTH && !s->is_last;
}

static bool is_length_of(const struct http_head *h, struct str value)
{
    uint64_t length;

    return str_uint(value, 0, UINT64_MAX, &length) && length == h->content_length;
}

static void set_fields(struct extension_stage *s, struct http_head *h, struct wasm_fields list)
{
    bool has_length = false;
    struct wasm_field f;

    h->count = 0;
    while (wasm_next_field(&list, &f)) {
        has_length |= str_eq(f.name, STR("content-length")) && is_length_of(h, f.value);
        if (str_starts(f.name, STR(":")) && h == s->head && !set_pseudo(h, &f))
            fail_request(state_of(s->run), "it has set an invalid :path, :method, :authority or "
                                           ":status, so failStrategy applies to the request");
        else if (is_settable(f.name, f.value))
            http_add(h, f.name, f.value);
    }
    if (h == s->head && !has_length && has_sized_body(s))
        s->keeps_length = false;
}

/* As in Envoy, a module that resizes a body should remove content-length. If it does not, the
 * framing is corrected as long as the head is still here. */
static void set_body(struct extension_stage *s, struct str body)
{
    if (body.n != s->body.n && s->keeps_length && !s->has_head &&
        s->head->framing == HTTP_BODY_LENGTH) {
        fail_request(state_of(s->run), "it has changed the size of a body without removing "
                                       "content-length, so failStrategy applies to the request");
        return;
    }
    s->keeps_length &= body.n == s->body.n;
    bytes_done(&s->body);
    bytes_append(&s->body, body);
}

static void set_reply(struct module_run *m, const struct wasm_frame *f)
{
    struct extension_run *r = m->run;
    struct arena *a = extension_info(r)->arena;
    unsigned status = f->number >= 200 && f->number <= 599 ? f->number : 500;
    struct wasm_fields list = f->fields;
    struct wasm_field field;

    filter_refusal(r->filter, OUTCOME_EXTENSION_REPLIED, status,
                   f->more == WASM_NO_GRPC ? -1 : (int)MIN(f->more, 16), &r->reply);
    r->reply.body = arena_str(a, f->body);
    while (wasm_next_field(&list, &field)) {
        if (is_settable(field.name, field.value))
            http_add(&r->reply.head, field.name, field.value);
    }
    m->has_reply = true;
}

/* The module has gone on from the headers to the body that came with them. */
static void take_attached_body(struct module_run *m, bool is_response)
{
    struct extension_stage *s = stage_of(m, is_response);
    struct event_state *w = &m->events[is_response];

    if (!w->has_attached_body)
        return;
    w->has_attached_body = false;
    w->event = is_response ? WASM_RESPONSE_BODY : WASM_REQUEST_BODY;
    bytes_move(&s->body, &s->queue, s->queue.n);
    s->is_last = true;
    s->queue_is_last = false;
}

static void handle_action(struct module_run *m, const struct wasm_frame *f)
{
    bool is_response = f->more == WASM_RESPONSE_HEADERS || f->more == WASM_RESPONSE_BODY;

    if (is_body(f->more))
        take_attached_body(m, is_response);
    m->events[is_response].has_attached_body = false;
    m->events[is_response].is_answered = true;
    m->events[is_response].is_paused = f->number != 0;
    wake(m, is_response);
}

/* Envoy keeps it in the filter state, under this prefix. */
static void set_property(struct module_run *m, struct str name, struct str value)
{
    const struct node text = {.kind = NODE_STRING, .text = value};
    struct buf key;

    buf_init(&key, WASM_FRAME_MAX);
    buf_adds(&key, "wasm.");
    buf_add(&key, name);
    if (!facts_set(extension_info(m->run)->facts, STR_NONE, buf_str(&key), &text))
        fail_request(m, "it has set too many or too long properties, so failStrategy applies to "
                        "the request");
    buf_done(&key);
}

static void on_command(struct wasm_request *r, const struct wasm_frame *f)
{
    struct module_run *m = CONTAINER(r, struct module_run, request);
    struct extension_stage *s;

    if (!f) {
        m->has_failed |= r->link->state == WASM_LINK_FAILED;
        wake(m, false);
        wake(m, true);
        return;
    }
    switch (f->kind) {
    case WASM_ACTION:
        handle_action(m, f);
        break;
    case WASM_HEADERS:
        s = stage_of(m, f->number >= 2);
        if ((f->number & 1) && s->trailers)
            set_fields(s, s->trailers, f->fields);
        else if (!(f->number & 1) && s->has_head)
            set_fields(s, s->head, f->fields);
        break;
    case WASM_BODY:
        s = stage_of(m, f->number == 1);
        take_attached_body(m, f->number == 1);
        if (m->events[f->number == 1].is_waiting)
            set_body(s, f->body);
        break;
    case WASM_PROPERTY:
        set_property(m, f->text, f->body);
        break;
    case WASM_CALL:
    case WASM_STREAM:
        m->calls++;
        break;
    case WASM_REPLY:
        set_reply(m, f);
        wake(m, false);
        wake(m, true);
        break;
    case WASM_CLOSE:
        set_reply(m, &(struct wasm_frame){.number = 503,
                                          .more = WASM_NO_GRPC,
                                          .body = STR("closed by an extension")});
        wake(m, false);
        wake(m, true);
        break;
    case WASM_CONTINUE:
        m->events[f->number == 1].is_resumed = true;
        wake(m, f->number == 1);
        break;
    default:
        break;
    }
}

/* ---- verdicts ---- */

static enum extension_verdict wait(struct event_state *w)
{
    w->is_waiting = true;
    return EXTENSION_WAIT;
}

/* A head with Content-Length waits for the first piece of the body, which shows whether the module
 * resizes it. */
static enum extension_verdict pass(const struct extension_stage *s, const struct event_state *w)
{
    return !is_body(w->event) && s->sees_body && s->keeps_length && has_sized_body(s)
               ? EXTENSION_PEEK
               : EXTENSION_GO;
}

/* A module without a callback for these headers may read them in a later one. */
static enum extension_verdict pass_unseen(struct extension_stage *s, const struct event_state *w)
{
    const unsigned later =
        s->is_response ? WASM_SEES_RESPONSE_BODY | WASM_SEES_END : ~(unsigned)WASM_SEES_ATTRIBUTES;

    if (!is_body(w->event) && state_of(s->run)->request.link->sees & later &&
        !send_event(s, WASM_UNANSWERED))
        return EXTENSION_FAIL;
    return pass(s, w);
}

/* Send the pending event as soon as the link is ready. */
static enum extension_verdict try_send(struct extension_stage *s)
{
    static const unsigned callbacks[] = {[WASM_REQUEST_HEADERS] = WASM_SEES_REQUEST,
                                         [WASM_REQUEST_BODY] = WASM_SEES_REQUEST_BODY,
                                         [WASM_RESPONSE_HEADERS] = WASM_SEES_RESPONSE,
                                         [WASM_RESPONSE_BODY] = WASM_SEES_RESPONSE_BODY};
    struct module_run *m = state_of(s->run);
    struct event_state *w = &m->events[s->is_response];
    const struct wasm_link *l = m->request.link;

    if (!l || l->state == WASM_LINK_FAILED || m->has_failed)
        return EXTENSION_FAIL;
    if (l->state != WASM_LINK_READY)
        return loop_now_ms(extension_worker(s->run)->loop) - w->since_ms < WASM_READY_MS
                   ? wait(w)
                   : EXTENSION_FAIL;
    if (!is_body(w->event))
        s->sees_body =
            (l->sees & (s->is_response ? WASM_SEES_RESPONSE_BODY : WASM_SEES_REQUEST_BODY)) != 0;
    if (!(l->sees & callbacks[w->event]))
        return pass_unseen(s, w);
    if (w->event == WASM_RESPONSE_HEADERS && s->sees_body && !s->is_last && !w->has_yielded) {
        w->has_yielded = true; /* a short body has usually arrived with its head */
        extension_yield(s);
        return wait(w);
    }
    m->calls = 0;
    w->has_attached_body = !is_body(w->event) && can_attach_body(s);
    if (!send_event(s, w->has_attached_body ? WASM_WITH_BODY : 0))
        return EXTENSION_FAIL;
    w->is_sent = true;
    return wait(w);
}

static enum extension_verdict begin(struct extension_stage *s, enum wasm_event event)
{
    state_of(s->run)->events[s->is_response] = (struct event_state){
        .event = event, .since_ms = loop_now_ms(extension_worker(s->run)->loop)};
    return try_send(s);
}

static enum extension_verdict on_head(struct extension_stage *s)
{
    struct module_run *m = state_of(s->run);
    struct wasm_link *l;

    if (!m->run) {
        m->run = s->run;
        m->request.on_command = on_command;
        l = wasm_link_get(extension_worker(s->run), s->run->extension);
        if (l)
            wasm_link_join(l, &m->request);
    }
    s->keeps_length = true;
    return begin(s, s->is_response ? WASM_RESPONSE_HEADERS : WASM_REQUEST_HEADERS);
}

static enum extension_verdict on_body(struct extension_stage *s)
{
    return begin(s, s->is_response ? WASM_RESPONSE_BODY : WASM_REQUEST_BODY);
}

static enum extension_verdict on_resume(struct extension_stage *s)
{
    struct module_run *m = state_of(s->run);
    struct event_state *w = &m->events[s->is_response];

    w->is_waiting = false;
    if (m->has_reply) {
        m->has_reply = false;
        return EXTENSION_REPLY;
    }
    if (!w->is_sent)
        return try_send(s);
    if (m->has_failed)
        return EXTENSION_FAIL;
    if (!w->is_answered)
        return wait(w);
    if (!w->is_paused || w->is_resumed)
        return pass(s, w);
    /* A pause asks for more of the body, unless the module waits for a call. */
    return is_body(w->event) && !s->is_last && m->calls == 0 ? EXTENSION_MORE : wait(w);
}

static void on_end(struct extension_run *r)
{
    struct module_run *m = state_of(r);
    struct wasm_frame f = {.kind = WASM_END};

    if (!m->request.link)
        return;
    if (m->request.link->sees & WASM_SEES_END)
        put_attributes(m, &f);
    wasm_link_leave(&m->request, &f);
}

const struct extension_engine extension_wasm = {
    .name = "WebAssembly",
    .state_bytes = sizeof(struct module_run),
    .head = on_head,
    .body = on_body,
    .resume = on_resume,
    .end = on_end,
};
