#include "cmd/modules/extensions/proxy/wasm_link.h"

#include <stdlib.h>
#include <unistd.h>

#include "cmd/modules/extensions/proxy/custom_metrics.h"
#include "cmd/modules/extensions/proxy/extension.h"
#include "cmd/modules/extensions/proxy/wasm_attributes.h"
#include "cmd/modules/extensions/proxy/wasm_call.h"
#include "cmd/modules/extensions/proxy/wasm_queue.h"
#include "cmd/modules/extensions/wasm/wasm_store.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/base/uninitialized.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/worker/worker.h"

enum {
    N_IO = IO_NOTE_READ | IO_NOTE_WRITE | IO_NOTE_ROOM,
    N_TIMER = 1 << IO_NOTE_BITS,
    N_DEFERRED = 2 << IO_NOTE_BITS
};

#define POLL_MS    50 /* for a module that is being fetched */
#define READ_BYTES (256u << 10)
#define KEPT_BYTES (64u << 10) /* a larger buffer is freed after use */

static int64_t now(const struct wasm_link *l)
{
    return loop_now_ms(l->worker->loop);
}

static void recycle(struct buf *b)
{
    if (b->cap > KEPT_BYTES)
        buf_done(b);
    buf_clear(b);
}

/* ---- notifying requests ---- */

static struct str key_of(const uint32_t *context)
{
    return (struct str){(const char *)context, sizeof(*context)};
}

static void notify_requests(struct wasm_link *l)
{
    struct list_node *next;

    for (struct list_node *n = l->requests.next; n != &l->requests; n = next) {
        struct wasm_request *r = CONTAINER(n, struct wasm_request, node);

        next = n->next;
        r->on_command(r, NULL);
    }
}

static void set_state(struct wasm_link *l, enum wasm_link_state state)
{
    l->state = state;
    l->since_ms = now(l);
    if (state == WASM_LINK_READY || state == WASM_LINK_FAILED)
        notify_requests(l);
}

/* ---- failures ---- */

static void disconnect(struct wasm_link *l)
{
    wasm_calls_end(l);
    if (l->is_open)
        io_close(&l->io);
    l->is_open = false;
    l->awaited = 0;
    bytes_done(&l->in);
    buf_done(&l->events);
    timer_stop(&l->defer_timer);
    map_done(&l->queues);
    map_init(&l->queues);
}

static const char *effect_of(const struct extension *e)
{
    return e->failure == EXTENSION_PASSES ? "pass without it" : "are refused";
}

/* `why` may point into the input, which this frees. */
static void stop(struct wasm_link *l, struct str why, int64_t restart_delay_ms)
{
    LOG_AT(l->worker->index == 0 ? LOG_WARN : LOG_DEBUG,
           "extension=%.*s: %.*s; its requests %s, and it is tried again in %d s",
           STR_ARG(l->extension->name), STR_ARG(why), effect_of(l->extension),
           (int)(restart_delay_ms / 1000));
    disconnect(l);
    l->retry_ms = now(l) + restart_delay_ms;
    timer_in(&l->timer, restart_delay_ms);
    set_state(l, WASM_LINK_FAILED);
}

static void fail(struct wasm_link *l, struct str why, int64_t restart_delay_ms)
{
    problem_raise(&l->problem, PROBLEM_WASM_MODULE,
                  "the module of %.*s has failed (%.*s), and its requests %s: correct the module "
                  "or the document; journalctl -u weft-agent has the module's log",
                  STR_ARG(l->extension->name), STR_ARG(str_sub(why, 0, 300)),
                  effect_of(l->extension));
    stop(l, why, restart_delay_ms);
}

static void fail_without_engine(struct wasm_link *l, struct str why)
{
    problem_raise(&l->problem, PROBLEM_WASM_ENGINE,
                  "%.*s cannot run on this host (%.*s), and its requests %s: install the package "
                  "libjavascriptcoregtk-4.1-0 or libjavascriptcoregtk-4.0-18 (Debian, Ubuntu) or "
                  "webkit2gtk3-jsc (RHEL 8 and 9); the agent needs no restart",
                  STR_ARG(l->extension->name), STR_ARG(str_sub(why, 0, 300)),
                  effect_of(l->extension));
    stop(l, why, WASM_RETRY_MS);
}

static int64_t restart_delay_ms(const struct wasm_link *l)
{
    return l->extension->failure == EXTENSION_RELOADS ? WASM_RELOAD_MS : WASM_RESTART_MS;
}

/* ---- events ---- */

static bool write_events(struct wasm_link *l)
{
    bool is_written = io_write_str(&l->io, buf_str(&l->events)) != IO_FAILED;

    recycle(&l->events);
    return is_written;
}

static bool is_headers(const struct wasm_frame *f)
{
    return f->kind == WASM_REQUEST_HEADERS || f->kind == WASM_RESPONSE_HEADERS;
}

static bool is_deferred(const struct wasm_frame *f)
{
    return f->kind == WASM_END || (is_headers(f) && f->number & WASM_UNANSWERED);
}

bool wasm_link_is_behind(const struct wasm_link *l)
{
    return io_pending(&l->io) > WASM_FRAME_MAX;
}

bool wasm_link_send(struct wasm_link *l, const struct wasm_frame *f)
{
    if (!l->is_open || wasm_frame_size(f) > WASM_FRAME_MAX)
        return false;
    wasm_put_frame(&l->events, f);
    if (is_deferred(f) && l->events.n < KEPT_BYTES) {
        if (l->defer_timer.at_ms == 0)
            timer_in(&l->defer_timer, WASM_DEFER_MS);
        return true;
    }
    timer_stop(&l->defer_timer);
    if (!write_events(l))
        return false;
    if (!is_deferred(f) && f->context != WASM_ROOT && ++l->awaited == 1) {
        l->since_ms = now(l);
        timer_in(&l->timer, WASM_SILENT_MS);
    }
    return true;
}

void wasm_link_join(struct wasm_link *l, struct wasm_request *r)
{
    do {
        l->last_context = (l->last_context + 1) & 0xffffffu;
        r->context = WASM_CONTEXT(l->worker->index, l->last_context);
    } while (l->last_context <= WASM_ROOT || map_get(&l->contexts, key_of(&r->context)));
    r->link = l;
    map_put(&l->contexts, key_of(&r->context), r);
    list_push(&l->requests, &r->node);
}

static void release(struct wasm_link *l);

void wasm_link_leave(struct wasm_request *r, const struct wasm_frame *last)
{
    struct wasm_link *l = r->link;
    struct wasm_frame f = *last;

    f.context = r->context;
    if (l->state == WASM_LINK_READY)
        (void)wasm_link_send(l, &f); /* a failed link is handled by the reader */
    map_del(&l->contexts, key_of(&r->context));
    list_remove(&r->node);
    r->link = NULL;
    if (!l->is_used && list_is_empty(&l->requests))
        timer_in(&l->timer, 0); /* the module's last commands are not awaited */
}

/* ---- commands ---- */

void wasm_link_log(struct wasm_link *l, enum log_level at, struct str text)
{
    int64_t second = now(l) / 1000;

    if (at > log_level)
        return;
    if (second != l->log_second) {
        l->log_second = second;
        l->log_count = 0;
    }
    if (l->log_count++ < WASM_LOG_LINES)
        log_line(at, "extension=%.*s: %.*s", STR_ARG(l->extension->name),
                 STR_ARG(str_sub(text, 0, 4096)));
    else if (l->log_count == WASM_LOG_LINES + 1)
        log_warn("extension=%.*s: it logs more than %u lines a second, which are dropped",
                 STR_ARG(l->extension->name), WASM_LOG_LINES);
}

/* Returns false if the link has failed. */
static bool handle_command(struct wasm_link *l, const struct wasm_frame *f)
{
    static const enum log_level levels[] = {LOG_DEBUG, LOG_DEBUG, LOG_INFO, LOG_WARN, LOG_ERROR};
    struct wasm_request *r;

    switch (f->kind) {
    case WASM_STARTED:
        l->sees = f->number;
        l->awaited = 0;
        log_debug("extension=%.*s is ready", STR_ARG(l->extension->name));
        problem_clear(&l->problem);
        set_state(l, WASM_LINK_READY);
        return true;
    case WASM_FAILED:
        if (f->number == WASM_NO_ENGINE)
            fail_without_engine(l, f->text);
        else
            fail(l, f->text, restart_delay_ms(l));
        return false;
    case WASM_LOG:
        wasm_link_log(l, levels[MIN(f->number, COUNT(levels) - 1)], f->text);
        return true;
    case WASM_METRIC:
        custom_metrics_change(worker_extensions(l->worker)->metrics, STR("wasm"), f->text,
                              (struct custom_change){.is_gauge = f->number == WASM_METRIC_GAUGE,
                                                     .resets = f->number != WASM_METRIC_INCREASE,
                                                     .added = f->value});
        return true;
    case WASM_QUEUE:
        wasm_queue_register(l, f->text);
        return true;
    case WASM_ENQUEUE:
        wasm_queue_send(l, f->text, f->body);
        return true;
    case WASM_STREAM_SEND:
    case WASM_STREAM_CANCEL:
        wasm_call_continue(l, f);
        return true;
    case WASM_CALL:
    case WASM_STREAM:
        wasm_call_begin(l, f);
        break; /* the request counts its calls */
    default:
        break;
    }
    if (f->kind == WASM_ACTION && l->awaited > 0) {
        l->awaited--;
        l->since_ms = now(l); /* under load `awaited` may never reach 0 */
    }
    r = map_get(&l->contexts, key_of(&f->context));
    if (r)
        r->on_command(r, f);
    return true;
}

/* Return the first `n` bytes of the input, which are copied only if they are not contiguous. */
static struct str peek(struct wasm_link *l, size_t n)
{
    struct str front = bytes_front(&l->in);
    UNINITIALIZED char some[4096];

    if (front.n >= n)
        return str_sub(front, 0, n);
    buf_clear(&l->frame);
    for (size_t got; l->frame.n < MIN(n, l->in.n) && !l->frame.failed;) {
        got = bytes_copy_out(&l->in, l->frame.n, some, MIN(sizeof(some), n - l->frame.n));
        buf_add(&l->frame, (struct str){some, got});
    }
    return buf_str(&l->frame);
}

/* Returns false if the link has failed. */
static bool handle_commands(struct wasm_link *l)
{
    while (l->in.n >= 4) {
        size_t n = wasm_frame_bytes(peek(l, 4));
        struct wasm_frame f;

        if (n <= WASM_FRAME_MAX && n > l->in.n)
            break;
        if (n > WASM_FRAME_MAX || !wasm_read_frame(peek(l, n), &f)) {
            fail(l, STR("its process has sent an invalid message"), restart_delay_ms(l));
            return false;
        }
        if (!handle_command(l, &f))
            return false;
        bytes_drop(&l->in, n);
    }
    recycle(&l->frame);
    return true;
}

static void read_commands(struct wasm_link *l)
{
    enum io_step step;

    do {
        step = io_read(&l->io, &l->in, READ_BYTES, &(size_t){0});
        if (!handle_commands(l))
            return;
    } while (step == IO_OK && (l->io.more || l->io.write_error));
    if (step != IO_OK && step != IO_AGAIN) /* a fault of the module would have sent WASM_FAILED */
        fail(l, STR("its process has ended"), WASM_RELOAD_MS);
}

/* ---- beginning ---- */

static struct str variable(const struct extension_variable *v)
{
    return v->is_from_host ? str_from(getenv(str_cstr(v->name))) : v->value;
}

static void send_start(struct wasm_link *l)
{
    static const unsigned levels[] = {
        [LOG_ERROR] = 4, [LOG_WARN] = 3, [LOG_INFO] = 2, [LOG_DEBUG] = 0};
    const struct extension_module *m = &l->extension->module;
    struct wasm_frame f = {.kind = WASM_START,
                           .context = WASM_CONTEXT(l->worker->index, 0),
                           .number = levels[log_level],
                           .text = m->vm_config,
                           .body = m->config};
    struct buf environment;

    buf_init(&environment, WASM_FRAME_MAX);
    for (size_t i = 0; i < m->variable_count; i++) {
        if (!m->variables[i].is_from_host || getenv(str_cstr(m->variables[i].name)))
            wasm_put_field(&environment, &f.fields.count, m->variables[i].name,
                           variable(&m->variables[i]));
    }
    f.fields.bytes = buf_str(&environment);
    buf_clear(&l->attributes);
    wasm_put_field(&l->attributes, &f.more_fields.count, STR("plugin_name"), l->extension->name);
    wasm_put_field(&l->attributes, &f.more_fields.count, STR("plugin_root_id"), m->plugin);
    wasm_put_field(&l->attributes, &f.more_fields.count, STR("plugin_vm_id"), STR_NONE);
    wasm_put_node(l->worker->snap->root, l->extension, &l->attributes, &f.more_fields.count);
    f.more_fields.bytes = buf_str(&l->attributes);
    wasm_queues_introduce(l);
    if (!wasm_link_send(l, &f))
        fail(l, STR("its environment or its pluginConfig is too long"), restart_delay_ms(l));
    buf_done(&environment);
}

static void try_connect(struct wasm_link *l)
{
    const struct extension_module *m = &l->extension->module;
    const struct wasm_source from = {.url = m->url,
                                     .sha256 = m->sha256,
                                     .login = m->login,
                                     .version = m->always_pulls ? l->extension->digest : STR_NONE};
    struct wasm_store *store = worker_extensions(l->worker)->store;
    struct err err;
    int file, connection;

    switch (wasm_store_open(store, &from, &file, &err)) {
    case WASM_AWAITED:
        if (now(l) - l->since_ms >= WASM_READY_MS)
            notify_requests(l); /* requests that have waited too long give up */
        timer_in(&l->timer, POLL_MS);
        return;
    case WASM_ABSENT:
        fail(l, str_from(err.text), WASM_RETRY_MS);
        return;
    case WASM_PRESENT:
        break;
    }
    connection = wasm_store_connect(store, l->extension->digest, file, &err);
    (void)close(file);
    if (connection < 0) {
        fail(l, str_from(err.text), WASM_RETRY_MS);
        return;
    }
    io_init(&l->io, &l->task, 0, connection);
    l->is_open = true;
    io_want_read(&l->io, true);
    set_state(l, WASM_LINK_STARTING);
    send_start(l);
}

static void run(struct task *t, unsigned notes)
{
    struct wasm_link *l = CONTAINER(t, struct wasm_link, task);

    if (notes & N_DEFERRED && l->is_open)
        (void)write_events(l); /* a failed link is handled by the reader */
    if (!l->is_used && list_is_empty(&l->requests)) {
        release(l);
        return;
    }
    if (l->is_open && notes & N_IO)
        read_commands(l);
    if (!(notes & N_TIMER))
        return;
    if (l->state == WASM_LINK_FAILED && now(l) >= l->retry_ms)
        set_state(l, WASM_LINK_FETCHING);
    if (l->state == WASM_LINK_FETCHING)
        try_connect(l);
    else if (l->state == WASM_LINK_FAILED)
        timer_set(&l->timer,
                  l->retry_ms); /* the link was dropped from the snapshot and added again */
    else if (l->awaited > 0 && now(l) - l->since_ms >= WASM_SILENT_MS)
        fail(l, STR("its process does not answer"), restart_delay_ms(l));
    else if (l->awaited > 0)
        timer_set(&l->timer, l->since_ms + WASM_SILENT_MS);
}

/* ---- all of a worker ---- */

struct wasm_link *wasm_link_get(struct worker *w, const struct extension *e)
{
    struct wasm_link *l = map_get(&worker_extensions(w)->links, e->digest);

    if (l || !worker_extensions(w)->store)
        return l;
    l = MEM_NEW(struct wasm_link);
    l->worker = w;
    l->extension = part_ref((void *)(uintptr_t)e); /* counted, and not changed */
    l->is_used = true;
    task_init(&l->task, w->loop, run);
    timer_init(&l->timer, &l->task, N_TIMER);
    bytes_init(&l->in);
    timer_init(&l->defer_timer, &l->task, N_DEFERRED);
    buf_init(&l->frame, WASM_FRAME_MAX);
    buf_init(&l->events, 2 * (size_t)WASM_FRAME_MAX);
    buf_init(&l->fields, WASM_FRAME_MAX);
    buf_init(&l->attributes, WASM_FRAME_MAX);
    map_init(&l->queues);
    map_init(&l->contexts);
    list_init(&l->requests);
    list_init(&l->calls);
    map_put(&worker_extensions(w)->links, e->digest, l);
    set_state(l, WASM_LINK_FETCHING);
    timer_in(&l->timer, 0);
    return l;
}

static void free_link(struct reap *r)
{
    mem_free(CONTAINER(r, struct wasm_link, reap));
}

static void release(struct wasm_link *l)
{
    struct worker *w = l->worker;

    problem_clear(&l->problem);
    problem_clear_on(l->extension->name, PROBLEM_WASM_CLUSTER);
    disconnect(l);
    timer_stop(&l->timer);
    task_forget(&l->task);
    if (map_get(&worker_extensions(w)->links, l->extension->digest) == l)
        map_del(&worker_extensions(w)->links, l->extension->digest);
    buf_done(&l->frame);
    buf_done(&l->fields);
    buf_done(&l->attributes);
    map_done(&l->queues);
    map_done(&l->contexts);
    part_unref(l->extension);
    loop_reap(w->loop, &l->reap, free_link);
}

static void mark_used(struct worker *w, const struct snapshot *s)
{
    for (size_t i = 0; i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        for (size_t k = 0; k < l->extension_count; k++) {
            struct wasm_link *link = l->extensions[k]->kind == EXTENSION_WASM
                                         ? wasm_link_get(w, l->extensions[k])
                                         : NULL;

            if (link)
                link->is_used = true;
        }
    }
    for (size_t i = 0; i < s->caller_count; i++)
        mark_used(w, s->callers[i].rules);
}

void wasm_links_apply(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&worker_extensions(w)->links, &i));)
        ((struct wasm_link *)e->value)->is_used = false;
    mark_used(w, w->snap->root);
    for (size_t i = 0; (e = map_each(&worker_extensions(w)->links, &i));) {
        struct wasm_link *l = e->value;

        if (!l->is_used && list_is_empty(&l->requests))
            release(l);
    }
}

void wasm_links_close(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&worker_extensions(w)->links, &i));)
        release(e->value);
}
