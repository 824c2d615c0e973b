#include "cmd/modules/console/cli/relay.h"

#include "cmd/modules/console/common/gate.h"
#include "mesh/base/mem.h"
#include "mesh/os/offload.h"

/* The thread uses all but `r`. */
struct relayed {
    struct relay *relay;
    struct serve_request *r; /* NULL: the browser has left */
    struct call call;
    struct context context;
    struct str method, target, accept, type, body;
    unsigned failure; /* a status, with `err`; 0: the server has answered */
    struct err err;
};

/* A saved context is read each time: it follows the mesh's roots, and `weft logout` removes it. */
static int load_context(struct relayed *x)
{
    const struct context *first = &x->relay->context;

    x->context = *first;
    x->call.context = &x->context;
    if (!first->name)
        return 0;
    if (context_load(first->name, &x->call.arena, &x->context, &x->err))
        return -1;
    if (str_eq(x->context.token_text, first->token_text))
        return 0;
    return err_set(&x->err, ERR_DENIED, "the context %s has another token now; run weft console",
                   first->name);
}

static void send_call(void *data)
{
    struct relayed *x = data;

    if (x->call.socket == call_remote && load_context(x))
        x->failure = 401;
    else if (call_send(&x->call, str_cstr(x->method), x->target, str_cstr(x->accept),
                       str_cstr(x->type), x->body, &x->err))
        x->failure = 502;
}

static void relayed_free(void *data)
{
    struct relayed *x = data;

    (void)call_done(&x->call, 0);
    mem_free(x);
}

/* The call has deadlines of its own, so the job needs none. */
static void respond(void *owner, void *data, const struct err *failure)
{
    struct relayed *x = owner;

    (void)data; /* the same */
    x->relay->calls--;
    if (!x->r)
        return;
    x->r->on_gone = NULL;
    if (failure)
        gate_refuse(x->r, 503, failure->text);
    else if (x->failure)
        gate_refuse(x->r, x->failure, x->err.text);
    else
        serve_answer(x->r, x->call.status,
                     x->call.root ? "application/json" : "text/plain; charset=utf-8",
                     buf_str(&x->call.body));
}

static void on_gone(struct serve_request *r)
{
    struct relayed *x = r->user;

    x->r = NULL;
}

static struct str copy_header(struct relayed *x, struct str name)
{
    struct str value;

    return http_get(x->r->head, name, &value) ? arena_str(&x->call.arena, value)
                                              : STR("application/json");
}

void relay_send(struct relay *relay, struct serve_request *r)
{
    struct relayed *x;

    if (relay->calls == RELAY_CALLS_MAX) {
        gate_refuse(r, 503, "too many requests are waiting for the server");
        return;
    }
    relay->calls++;
    x = MEM_NEW(struct relayed);
    x->relay = relay;
    x->r = r;
    call_init(&x->call, relay->args);
    x->call.socket = relay->socket; /* `weft context use` must not move an open console */
    x->method = arena_str(&x->call.arena, r->method);
    x->target = arena_str(&x->call.arena, r->head->path);
    x->accept = copy_header(x, STR("accept"));
    x->type = copy_header(x, STR("content-type"));
    x->body = arena_str(&x->call.arena, r->body);
    r->user = x;
    r->on_gone = on_gone;
    (void)offload_start(relay->loop,
                        &(struct offload_job){STR("the server"), x, send_call, relayed_free}, 0,
                        respond, x); /* it is never cancelled: the loop ends with the process */
}
