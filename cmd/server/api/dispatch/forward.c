#include "cmd/server/api/dispatch/forward.h"

#include "cmd/server/peers/envelope.h"
#include "cmd/server/peers/peers.h"
#include "mesh/base/mem.h"
#include "store/store.h"

#define ROUTE "api"
/* Less than the command line waits, so that it hears why. */
#define FORWARD_MS 55000

struct forwarding {
    struct peer_route route;
    struct api *api;
    void (*handle)(struct serve_request *r);
};

static void write_fields(struct json_writer *w, const struct http_head *h)
{
    json_array(w, "fields");
    for (size_t i = 0; i < h->count; i++) {
        json_str(w, NULL, h->fields[i].name);
        json_str(w, NULL, h->fields[i].value);
    }
    json_end(w);
}

static const struct node *first_field(const struct envelope *e)
{
    const struct node *fields = node_get(e->head, STR("fields"));

    return fields ? fields->first : NULL;
}

/* ---- where the request arrives ---- */

bool forward_is_needed(const struct api_call *c)
{
    enum api_place place = c->route->place;
    bool is_read = str_eq(str_from(c->route->method), STR("GET"));

    if (place == API_PREFERS_WRITER)
        return !store_is_writer(c->server->store) && peers_reach_writer(c->server->peers) &&
               !store_is_stale(c->server->store);
    return (place == API_AT_WRITER || (place == API_BY_METHOD && !is_read)) &&
           !store_is_writer(c->server->store);
}

static void relay_response(struct serve_request *r, const struct envelope *e, struct arena *a)
{
    for (const struct node *n = first_field(e); n && n->next; n = n->next->next) {
        if (!str_eq(n->text, STR("weft-roots")) && !str_eq(n->text, STR("weft-servers")))
            serve_header(r, arena_str(a, n->text).p, n->next->text);
    }
    r->api = NULL; /* it is the writer's response, and the writer may be of another release */
    serve_answer(r, (unsigned)envelope_number(e, "status", 500), NULL, e->body);
}

static void on_response(void *arg, const struct peer_answer *answer)
{
    struct serve_request *r = arg;
    struct envelope e;
    struct arena a;
    struct err err;

    r->on_gone = NULL;
    arena_init(&a);
    if (answer->err) {
        err = *answer->err;
        if (err.code == ERR_IO)
            (void)err_wrap(&err, "nothing was changed");
        else if (err.code == ERR_UNKNOWN)
            (void)err_wrap(&err, "the request may or may not have taken effect");
        reply_err(r, &err);
    } else if (envelope_read(answer->body, &a, &e, &err)) {
        err.code = ERR_UNKNOWN;
        reply_err(r, &err);
    } else {
        relay_response(r, &e, &a);
    }
    arena_done(&a);
}

static void on_client_gone(struct serve_request *r)
{
    peers_cancel(r->user);
}

static void write_caller(struct json_writer *w, const struct serve_request *r)
{
    char text[ADDR_TEXT_MAX];

    if (r->uid >= 0) {
        struct local_caller local;

        role_of_local(r, &local);
        json_int(w, "uid", r->uid);
        json_cstr(w, "role", role_name(local.role));
        json_cstr(w, "actor", local.actor);
        return;
    }
    json_cstr(w, "address", addr_format(&r->peer, text));
    json_cstr(w, "local", addr_format(&r->local, text));
    json_str_if(w, "identity", r->peer_uri);
}

void forward_request(struct api_call *c)
{
    struct serve_request *r = c->r;
    struct json_writer w;
    struct buf text;
    struct err err;

    if (r->origin && r->origin->call) {
        (void)err_set(&err, ERR_NOT_WRITER, "server %s is not the writer", c->server->name);
        peer_refuse(r->origin->call, &err); /* its server tries the next one */
        serve_relayed_cancel(r);
        return;
    }
    if (c->route->check_first && c->route->check_first(c, &err)) {
        reply_err(r, &err);
        return;
    }
    w = envelope_begin(&text, PEERS_BODY_BYTES);
    json_str(&w, "method", r->method);
    json_str(&w, "path", r->head->path);
    json_cstr(&w, "server", c->server->name);
    write_fields(&w, r->head);
    write_caller(&w, r);
    envelope_end(&w, r->body);
    r->on_gone = on_client_gone;
    r->user = peers_call_writer(
        c->server->peers,
        &(struct peer_question){.route = ROUTE, .body = buf_str(&text), .timeout_ms = FORWARD_MS},
        on_response, r);
    buf_done(&text);
}

/* ---- on the writer ---- */

static void return_response(void *arg, const struct http_head *head, struct str body)
{
    struct buf text;
    struct json_writer w = envelope_begin(&text, SIZE_MAX);

    json_uint(&w, "status", head->status);
    write_fields(&w, head);
    envelope_end(&w, body);
    peer_answer(arg, buf_str(&text));
    buf_done(&text);
}

static void on_server_gone(struct peer_request *q)
{
    serve_relayed_cancel(q->user);
}

static void read_request(struct peer_request *q, const struct envelope *e, struct serve_request *r,
                         struct arena *a)
{
    struct http_head *head = ARENA_NEW(a, struct http_head);
    struct request_origin *origin = ARENA_NEW(a, struct request_origin);

    http_head_init(head, a, true);
    head->method = arena_str(a, node_text(e->head, "method"));
    head->path = arena_str(a, node_text(e->head, "path"));
    for (const struct node *n = first_field(e); n && n->next; n = n->next->next)
        http_add(head, n->text, n->next->text);
    r->head = head;
    r->method = head->method;
    r->path = http_path_only(head->path);
    r->query = str_sub(head->path, r->path.n + 1, head->path.n);
    r->body = arena_str(a, e->body);
    r->uid = envelope_number(e, "uid", -1);
    r->peer_uri = arena_str(a, node_text(e->head, "identity"));
    if (!addr_parse(node_text(e->head, "address"), &r->peer))
        r->peer = (struct addr){0};
    if (!addr_parse(node_text(e->head, "local"), &r->local))
        r->local = (struct addr){0};
    origin->server = arena_str(a, node_text(e->head, "server"));
    origin->local.role = role_of_operator(node_text(e->head, "role"));
    str_fit(origin->local.actor, sizeof(origin->local.actor), node_text(e->head, "actor"));
    origin->call = q;
    r->origin = origin;
}

static void on_forwarded(struct peer_request *q)
{
    const struct forwarding *f = q->owner;
    struct arena scratch, *texts;
    struct serve_request *r;
    struct envelope e;
    struct err err;

    arena_init(&scratch);
    if (envelope_read(q->body, &scratch, &e, &err)) {
        peer_refuse(q, &err);
    } else {
        r = serve_relayed_new(f->api->server->loop, return_response, q, &texts);
        r->owner = f->api;
        read_request(q, &e, r, texts);
        q->user = r;
        q->on_gone = on_server_gone;
        f->handle(r);
    }
    arena_done(&scratch);
}

struct forwarding *forwarding_new(struct api *api, void (*handle)(struct serve_request *r))
{
    struct forwarding *f = MEM_NEW(struct forwarding);

    f->api = api;
    f->handle = handle;
    f->route =
        (struct peer_route){.name = ROUTE, .run = on_forwarded, .owner = f, .needs_writer = true};
    peers_add_route(api->server->peers, &f->route);
    return f;
}

void forwarding_free(struct forwarding *f)
{
    if (!f)
        return;
    peers_remove_route(&f->route);
    mem_free(f);
}
