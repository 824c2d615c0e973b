/* The stream handle: what envoy_on_request and envoy_on_response are given. */
#include "cmd/modules/extensions/proxy/lua/lua_parts.h"

#include "cmd/modules/extensions/proxy/call_response.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/base/uninitialized.h"
#include "mesh/os/log.h"
#include "mesh/snapshot/directory.h"
#include "proxy/http/trace.h"
#include "proxy/worker/worker.h"

static int yield_for(struct lua_side *x, lua_State *l, enum lua_wait why)
{
    x->waits = why;
    return lua_yield(l, 0);
}

/* ---- parts of the message ---- */

static int get_headers(lua_State *l)
{
    lua_push_object(lua_this(l, "handle"), l, "headers");
    return 1;
}

static int get_request_headers(lua_State *l)
{
    lua_push_object(lua_this(l, "handle"), l, "requestHeaders");
    return 1;
}

/* handle:body(always_wrap_body) */
static int get_body(lua_State *l)
{
    struct lua_side *x = lua_waiting(l, "handle");

    x->always_wraps = lua_toboolean(l, 2);
    if (x->has_streamed)
        return luaL_error(l, "body() after bodyChunks(): it has gone on");
    if (!x->stage->is_last)
        return yield_for(x, l, LUA_WAITS_BODY);
    if (x->stage->body.n == 0 && !x->always_wraps)
        lua_pushnil(l);
    else
        lua_push_object(x, l, "buffer");
    return 1;
}

static int next_chunk(lua_State *l)
{
    struct lua_side *x = lua_waiting(l, "handle");

    if (x->stage->is_last)
        return 0;
    x->has_streamed = true;
    return yield_for(x, l, LUA_WAITS_CHUNK);
}

/* For a loop: the function, and the handle as what it is called with. */
static int get_chunks(lua_State *l)
{
    (void)lua_waiting(l, "handle"); /* reports misuse early */
    lua_pushvalue(l, lua_upvalueindex(1));
    lua_pushcclosure(l, next_chunk, 1);
    lua_pushvalue(l, 1);
    return 2;
}

static int get_trailers(lua_State *l)
{
    struct lua_side *x = lua_waiting(l, "handle");

    if (!x->stage->is_last)
        return yield_for(x, l, LUA_WAITS_TRAILERS);
    if (x->stage->trailers->count == 0)
        lua_pushnil(l);
    else
        lua_push_object(x, l, "trailers");
    return 1;
}

/* ---- an answer in place of the endpoint's ---- */

/* handle:respond(headers, body) */
static int respond(lua_State *l)
{
    struct lua_side *x = lua_this(l, "handle");
    struct extension_run *r = x->stage->run;
    struct arena *a = extension_info(r)->arena;

    x->has_responded = true;
    (void)lua_waiting(l, "handle"); /* rejects the script's own coroutines */
    luaL_checktype(l, 2, LUA_TTABLE);
    if (x->stage->is_response)
        return luaL_error(l, "respond() is for requests: a response is edited");
    r->reply = (struct filter_answer){.why = OUTCOME_EXTENSION_REPLIED};
    http_head_init(&r->reply.head, a, false);
    const char *wrong = lua_read_fields(l, 2, &r->reply.head);

    if (wrong)
        return luaL_error(l, "%s", wrong);
    if (r->reply.head.status < 200)
        return luaL_error(l, "respond() needs \":status\", from 200 to 599");
    if (!lua_isnoneornil(l, 3))
        r->reply.body = arena_str(a, lua_text(l, 3));
    return yield_for(x, l, LUA_REPLIES);
}

/* ---- calls ---- */

struct pending_call {
    struct str cluster;
    struct http_head head;
    struct str body;
    int64_t timeout_ms, rules_until_ms;
    bool is_asynchronous;
};

static bool option(lua_State *l, int table, const char *name, bool otherwise)
{
    bool value;

    lua_getfield(l, table, name);
    value = lua_isnil(l, -1) ? otherwise : lua_toboolean(l, -1);
    lua_pop(l, 1);
    return value;
}

/* timeout_ms, asynchronous; or a table of these and others. */
static void read_call_options(lua_State *l, struct lua_side *x, struct pending_call *c)
{
    const struct extension_run *r = x->stage->run;
    enum trace_decision decision = TRACE_UNDECIDED;
    lua_Number ms = LIMIT_SCRIPT_CALL_MS;

    x->keeps_duplicates = false;
    if (lua_istable(l, 5)) {
        c->is_asynchronous = option(l, 5, "asynchronous", false);
        x->keeps_duplicates = option(l, 5, "return_duplicate_headers", false);
        if (option(l, 5, "trace_sampled", false))
            decision = TRACE_SAMPLED;
        else if (!option(l, 5, "trace_sampled", true))
            decision = TRACE_DROPPED;
        lua_getfield(l, 5, "timeout_ms");
        ms = luaL_optnumber(l, -1, ms);
        lua_pop(l, 1);
    } else {
        ms = luaL_optnumber(l, 5, ms);
        c->is_asynchronous = lua_toboolean(l, 6);
    }
    if (!(ms >= 0 && ms <= 3600000))
        luaL_error(l, "the timeout of a call is from 0 to 3600000 ms");
    c->timeout_ms = ms > 0 ? (int64_t)ms : LIMIT_SCRIPT_CALL_MS;
    trace_pass_on(extension_info(r), r->request.head, decision, &c->head);
}

static bool start_call(struct lua_side *x, const struct cluster *cluster,
                       const struct pending_call *c, struct snap *snap)
{
    struct bytes body;
    struct call_options o = {
        .snap = snap,
        .cluster = cluster,
        .head = &c->head,
        .body = &body,
        .timeout_ms = c->timeout_ms,
        .answer_max = EXTENSION_CALL_BYTES,
        .protocol = cluster->http == CLUSTER_HTTP2 ? UPSTREAM_HTTP2 : UPSTREAM_HTTP1,
        .host = http_host_name(c->head.authority),
        .identity = extension_info(x->stage->run)->listener->identity,
    };
    bool is_begun;

    bytes_init(&body);
    if (c->body.n > 0)
        bytes_append(&body, c->body);
    is_begun = c->is_asynchronous ? extension_send(x->stage, &o) : extension_call(x->stage, &o);
    bytes_done(&body);
    return is_begun;
}

/* For a repeated name the last value wins, or with `keeps_duplicates` they form a list. */
static void push_field(lua_State *l, const struct http_field *f, bool keeps_duplicates)
{
    lua_push(l, f->name);
    lua_pushvalue(l, -1);
    lua_rawget(l, -3);
    if (!keeps_duplicates || lua_isnil(l, -1)) {
        lua_pop(l, 1);
        lua_push(l, f->value);
        lua_rawset(l, -3);
        return;
    }
    if (!lua_istable(l, -1)) {
        lua_createtable(l, 2, 0);
        lua_insert(l, -2);
        lua_rawseti(l, -2, 1);
    }
    lua_push(l, f->value);
    lua_rawseti(l, -2, (int)lua_objlen(l, -2) + 1);
    lua_rawset(l, -3);
}

/* Push the two results of httpCall(). */
static int push_response(lua_State *l, const struct lua_side *x, const struct http_head *h,
                         struct str body)
{
    char number[STR_UINT_MAX];

    lua_createtable(l, 0, (int)h->count + 1);
    lua_push(l, str_of_uint(h->status, number));
    lua_setfield(l, -2, ":status");
    for (size_t i = 0; i < h->count; i++)
        push_field(l, &h->fields[i], x->keeps_duplicates);
    if (body.n > 0)
        lua_push(l, body);
    else
        lua_pushnil(l);
    return 2;
}

static int push_local_reply(lua_State *l, const struct lua_side *x, unsigned status,
                            const char *text)
{
    struct http_head h;
    const struct str body =
        call_response_local(status, text, extension_info(x->stage->run)->arena, &h);

    return push_response(l, x, &h, body);
}

static void report_no_cluster(const struct lua_side *x, const struct pending_call *c)
{
    extension_report_cluster(x->stage->run->extension, c->cluster);
}

/* handle:httpCall(cluster, headers, body, timeout_ms, asynchronous) */
static int http_call(lua_State *l)
{
    struct lua_side *x = lua_waiting(l, "handle");
    struct worker *w = extension_worker(x->stage->run);
    struct arena *a = extension_info(x->stage->run)->arena;
    struct pending_call *c = ARENA_NEW(a, struct pending_call);
    const struct cluster *cluster;
    const char *wrong;
    struct str key;

    c->cluster = arena_str(a, extension_cluster(x->stage->run->extension, lua_text(l, 2)));
    luaL_checktype(l, 3, LUA_TTABLE);
    http_head_init(&c->head, a, true);
    c->head.scheme = STR("http");
    /* A caller's text may be in there. An error would let the request pass the script. */
    wrong = lua_read_fields(l, 3, &c->head);
    if (wrong)
        return push_local_reply(l, x, 400, wrong);
    if (c->head.method.n == 0 || c->head.path.n == 0 || c->head.authority.n == 0)
        return luaL_error(l, "httpCall() needs \":method\", \":path\" and \":authority\"");
    if (!lua_isnoneornil(l, 4))
        c->body = arena_str(a, lua_text(l, 4));
    c->head.framing = c->body.n ? HTTP_BODY_LENGTH : HTTP_BODY_NONE;
    c->head.content_length = c->body.n;
    read_call_options(l, x, c);
    cluster = snapshot_cluster(w->snap->root, c->cluster);
    /* this host may not have subscribed to the service yet */
    key = cluster ? STR_NONE : directory_awaited_cluster(w->snap->root->directory, c->cluster);
    if (key.n > 0) {
        x->call = c;
        c->rules_until_ms = loop_now_ms(w->loop) + LIMIT_PENDING_MS;
        extension_await_rules(x->stage, key, c->rules_until_ms);
        return yield_for(x, l, LUA_WAITS_RULES);
    }
    if (!cluster)
        report_no_cluster(x, c);
    if (!(cluster && start_call(x, cluster, c, w->snap)) && !c->is_asynchronous)
        return push_local_reply(l, x, 503, outcome_body(OUTCOME_NO_ENDPOINT));
    return c->is_asynchronous ? 0 : yield_for(x, l, LUA_WAITS_CALL);
}

bool lua_retry_call(struct lua_side *x)
{
    struct worker *w = extension_worker(x->stage->run);
    const struct pending_call *c = x->call;
    const struct cluster *cluster = snapshot_cluster(w->snap->root, c->cluster);
    struct str key =
        cluster ? STR_NONE : directory_awaited_cluster(w->snap->root->directory, c->cluster);

    if (key.n > 0 && loop_now_ms(w->loop) <
                         c->rules_until_ms) { /* the new snapshot does not have these rules yet */
        extension_await_rules(x->stage, key, c->rules_until_ms);
        return true;
    }
    x->call = NULL;
    if (!cluster)
        report_no_cluster(x, c);
    if (!cluster || !start_call(x, cluster, c, w->snap) || c->is_asynchronous)
        return false;
    x->waits = LUA_WAITS_CALL;
    return true;
}

int lua_push_response(struct lua_side *x, struct proxy_call *c)
{
    struct http_head h;
    struct str body;

    if (!c)
        return push_local_reply(x->l, x, 503, outcome_body(OUTCOME_NO_ENDPOINT));
    if (call_response_of(c, &h, &body))
        return push_response(x->l, x, &h, body);
    lua_createtable(x->l, 0, 1);
    lua_pushstring(x->l, "503");
    lua_setfield(x->l, -2, ":status");
    lua_pushstring(x->l, "upstream failure");
    return 2;
}

/* ---- logging and utilities ---- */

static int write_log(lua_State *l, enum log_level level)
{
    const struct lua_side *x = lua_this(l, "handle");
    struct str text = lua_text(l, 2);

    LOG_AT(level, "%.*s: %.*s", STR_ARG(x->script->name), STR_ARG(text));
    return 0;
}

static int log_fine(lua_State *l)
{
    return write_log(l, LOG_DEBUG);
}

static int log_as_info(lua_State *l)
{
    return write_log(l, LOG_INFO);
}

static int log_as_warning(lua_State *l)
{
    return write_log(l, LOG_WARN);
}

static int log_as_error(lua_State *l)
{
    return write_log(l, LOG_ERROR);
}

/* handle:log(level, message), as Envoy numbers them: trace, debug, info, warn, error, critical */
static int log_by_number(lua_State *l)
{
    static const enum log_level levels[] = {LOG_DEBUG, LOG_DEBUG, LOG_INFO,
                                            LOG_WARN,  LOG_ERROR, LOG_ERROR};
    lua_Integer level = luaL_checkinteger(l, 2);

    lua_remove(l, 2);
    return write_log(l, levels[level < 0 ? 0 : MIN((size_t)level, COUNT(levels) - 1)]);
}

static int escape_base64(lua_State *l)
{
    struct str s = (lua_this(l, "handle"), lua_text(l, 2));
    struct buf b;

    buf_init(&b, s.n / 3 * 4 + 8);
    base64_encode(&b, s);
    lua_push(l, buf_str(&b));
    buf_done(&b);
    return 1;
}

static int get_timestamp(lua_State *l)
{
    lua_pushnumber(
        l, (lua_Number)loop_wall_ms(extension_worker(lua_this(l, "handle")->stage->run)->loop));
    return 1;
}

/* handle:timestampString(resolution); the clock of a turn has only milliseconds */
static int get_timestamp_text(lua_State *l)
{
    int64_t ms = loop_wall_ms(extension_worker(lua_this(l, "handle")->stage->run)->loop);
    char text[STR_UINT_MAX];

    lua_push(l,
             str_of_uint((uint64_t)(luaL_optinteger(l, 2, 0) == 1 ? clock_wall_us() : ms), text));
    return 1;
}

static int get_stream_info(lua_State *l)
{
    lua_push_object(lua_this(l, "handle"), l, "streamInfo");
    return 1;
}

static int get_connection(lua_State *l)
{
    lua_push_object(lua_this(l, "handle"), l, "connection");
    return 1;
}

/* Istio's routes have no metadata. */
static int get_metadata(lua_State *l)
{
    lua_push_object(lua_this(l, "handle"), l, "metadata");
    return 1;
}

/* handle:route() and handle:virtualHost() */
static int get_route(lua_State *l)
{
    lua_push_object(lua_this(l, "handle"), l, "route");
    return 1;
}

static int get_route_metadata(lua_State *l)
{
    lua_push_object(lua_this(l, "route"), l, "metadata");
    return 1;
}

/* The route is chosen after all scripts anyway. */
static int clear_route_cache(lua_State *l)
{
    (void)lua_this(l, "handle"); /* reports misuse */
    return 0;
}

/* handle:setUpstreamOverrideHost(address, strict). The balancer chooses, as it does in Envoy if
 * that host is unavailable; a strict request is then refused. */
static int override_host(lua_State *l)
{
    struct lua_side *x = lua_this(l, "handle");

    if (!lua_toboolean(l, 3))
        return 0;
    x->has_failed_edit = true;
    return luaL_error(l, "a script cannot choose the endpoint");
}

/* ---- buffers ---- */

static struct bytes *piece_of(lua_State *l, struct lua_side **side)
{
    const struct lua_object *o = luaL_checkudata(l, 1, "buffer");
    struct lua_side *x = lua_this(l, "buffer");

    if (o->piece != x->piece)
        luaL_error(l, "this part of the body has gone on");
    *side = x;
    return &x->stage->body;
}

static int get_length(lua_State *l)
{
    struct lua_side *x;

    lua_pushinteger(l, (lua_Integer)piece_of(l, &x)->n);
    return 1;
}

/* buffer:getBytes(index, length) */
static int get_bytes(lua_State *l)
{
    struct lua_side *x;
    const struct bytes *b = piece_of(l, &x);
    lua_Integer from = luaL_checkinteger(l, 2), n = luaL_checkinteger(l, 3);
    UNINITIALIZED luaL_Buffer out;
    UNINITIALIZED char piece[1024];

    if (from < 0 || n < 0 || (size_t)from > b->n || (size_t)n > b->n - (size_t)from)
        return luaL_error(l, "index and length must be within the buffer");
    luaL_buffinit(l, &out);
    for (size_t at = (size_t)from, left = (size_t)n; left > 0;) {
        size_t got = bytes_copy_out(b, at, piece, MIN(left, sizeof(piece)));

        luaL_addlstring(&out, piece, got);
        at += got;
        left -= got;
    }
    luaL_pushresult(&out);
    return 1;
}

static int set_bytes(lua_State *l)
{
    struct lua_side *x;
    struct bytes *b = piece_of(l, &x);
    struct str s = lua_text(l, 2);

    if (x->stage->head->framing == HTTP_BODY_TUNNEL)
        return luaL_error(l, "this message has no body");
    if (x->has_streamed && x->stage->keeps_length && x->stage->head->framing == HTTP_BODY_LENGTH &&
        s.n != b->n)
        return luaL_error(
            l, "a piece of another length: first remove \"content-length\" from the headers");
    bytes_done(b);
    if (s.n > 0)
        bytes_append(b, s);
    x->stage->sees_body = true;
    lua_pushinteger(l, (lua_Integer)s.n);
    return 1;
}

void lua_add_handle(lua_State *l, struct lua_script *s)
{
    static const luaL_Reg handle[] = {
        {"headers", get_headers},
        {"body", get_body},
        {"bodyChunks", get_chunks},
        {"trailers", get_trailers},
        {"respond", respond},
        {"httpCall", http_call},
        {"log", log_by_number},
        {"logTrace", log_fine},
        {"logDebug", log_fine},
        {"logInfo", log_as_info},
        {"logWarn", log_as_warning},
        {"logErr", log_as_error},
        {"logCritical", log_as_error},
        {"base64Escape", escape_base64},
        {"timestamp", get_timestamp},
        {"timestampString", get_timestamp_text},
        {"streamInfo", get_stream_info},
        {"connectionStreamInfo", get_stream_info},
        {"connection", get_connection},
        {"metadata", get_metadata},
        {"filterContext", get_metadata},
        {"route", get_route},
        {"virtualHost", get_route},
        {"clearRouteCache", clear_route_cache},
        {"downstreamRequestHeaders", get_request_headers},
        {"setUpstreamOverrideHost", override_host},
        {NULL, NULL},
    };
    static const luaL_Reg buffer[] = {
        {"length", get_length}, {"getBytes", get_bytes}, {"setBytes", set_bytes}, {NULL, NULL}};
    static const luaL_Reg route[] = {{"metadata", get_route_metadata}, {NULL, NULL}};

    lua_add_type(l, s, "route", route, NULL);
    lua_add_type(l, s, "handle", handle, NULL);
    lua_add_type(l, s, "buffer", buffer, NULL);
}
