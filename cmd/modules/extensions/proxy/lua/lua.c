#include "cmd/modules/extensions/proxy/lua/lua_parts.h"

#include <stdlib.h>

#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/worker/worker.h"

#define REPORT_MS 1000 /* between two log lines about a script's failures */
/* Each byte of a body allows further steps, so that a script can pass over all that it is given. */
#define STEPS_FOR_BYTE   32u
#define STEPS_EARNED_MAX (STEPS_FOR_BYTE * LIMIT_SCRIPT_BODY_BYTES)

/* ---- scripts ---- */

/* print(...) writes one line to the log. The first upvalue is the script, the second tostring. */
static int print_to_log(lua_State *l)
{
    const struct lua_script *s = lua_touserdata(l, lua_upvalueindex(1));
    int count = lua_gettop(l);
    luaL_Buffer line;

    luaL_buffinit(l, &line);
    for (int i = 1; i <= count; i++) {
        if (i > 1)
            luaL_addchar(&line, ' ');
        lua_pushvalue(l, lua_upvalueindex(2));
        lua_pushvalue(l, i);
        lua_call(l, 1, 1);
        (void)lua_text(l, lua_gettop(l)); /* __tostring may return anything */
        luaL_addvalue(&line);
    }
    luaL_pushresult(&line);
    log_info("%.*s: %s", STR_ARG(s->name), lua_tostring(l, -1));
    return 0;
}

static int get_variable(lua_State *l)
{
    lua_pushstring(l, getenv(luaL_checkstring(l, 1))); /* NULL becomes nil */
    return 1;
}

static void prepare(lua_State *l, void *arg)
{
    struct lua_script *s = arg;

    lua_pushlightuserdata(l, s);
    lua_getglobal(l, "tostring");
    lua_pushcclosure(l, print_to_log, 2);
    lua_setglobal(l, "print");
    lua_getglobal(l, "os");
    lua_pushcfunction(l, get_variable);
    lua_setfield(l, -2, "getenv");
    lua_pop(l, 1);
    lua_add_handle(l, s);
    lua_add_fields(l, s);
    lua_add_info(l, s);
    lua_add_tls(l, s);
    lua_add_stats(l, s);
}

static struct lua_script *script_open(const struct extension *e)
{
    struct lua_script *s = MEM_NEW(struct lua_script);
    struct err err;

    s->refs = 1;
    s->name = str_copy(e->name);
    s->code = script_new(e->code, prepare, s, &err);
    if (s->code)
        return s;
    log_error("%.*s cannot be loaded, and refuses requests: %s", STR_ARG(s->name), err.text);
    problem_raise(
        &s->problem, PROBLEM_LUA_SCRIPT,
        "the script of %.*s cannot be loaded, and refuses requests: %s; correct the document",
        STR_ARG(s->name), err.text);
    return s;
}

static void script_unref(struct lua_script *s)
{
    if (!s || --s->refs > 0)
        return;
    problem_clear(&s->problem);
    problem_clear(&s->bypass_note);
    script_free(s->code);
    str_free(s->name);
    mem_free(s);
}

/* Return the worker's instance of the script. One that has run out of memory is replaced. */
static struct lua_script *script_for(struct worker *w, const struct extension *e)
{
    struct lua_script *s = map_get(&worker_extensions(w)->scripts, e->digest);

    if (s && s->code && script_is_broken(s->code)) {
        script_unref(s);
        s = NULL;
    }
    if (!s) {
        s = script_open(e);
        map_put(&worker_extensions(w)->scripts, e->digest, s);
    }
    s->refs++;
    return s;
}

static bool is_used_by(const struct snapshot *s, struct str digest)
{
    for (size_t i = 0; i < s->listener_count; i++) {
        for (size_t k = 0; k < s->listeners[i]->extension_count; k++) {
            if (str_eq(s->listeners[i]->extensions[k]->digest, digest))
                return true;
        }
    }
    for (size_t i = 0; i < s->caller_count; i++) {
        if (is_used_by(s->callers[i].rules, digest))
            return true;
    }
    return false;
}

void lua_trim(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&worker_extensions(w)->scripts, &i));) {
        struct lua_script *gone = e->value;

        if (is_used_by(w->snap->root, e->key))
            continue;
        problem_clear_on(gone->name, PROBLEM_LUA_FAIL_OPEN);
        problem_clear_on(gone->name, PROBLEM_LUA_CLUSTER);
        problem_clear_on(gone->name, PROBLEM_NOTE);
        map_del(&worker_extensions(w)->scripts, e->key);
        script_unref(gone);
    }
}

void lua_done(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&worker_extensions(w)->scripts, &i));)
        script_unref(e->value);
}

/* ---- objects ---- */

void lua_push(lua_State *l, struct str s)
{
    lua_pushlstring(l, s.n ? s.p : "", s.n);
}

struct str lua_text(lua_State *l, int at)
{
    size_t n;
    const char *p = luaL_checklstring(l, at, &n);

    return (struct str){p, n};
}

void lua_push_object(struct lua_side *x, lua_State *l, const char *type)
{
    struct lua_object *o = lua_newuserdata(l, sizeof(*o));

    *o = (struct lua_object){x->id, x->piece};
    luaL_getmetatable(l, type);
    lua_setmetatable(l, -2);
}

struct lua_side *lua_this(lua_State *l, const char *type)
{
    const struct lua_object *o = luaL_checkudata(l, 1, type);
    struct lua_script *s = lua_touserdata(l, lua_upvalueindex(1));

    if (!s->current || s->current->id != o->id)
        luaL_error(l, "an object is used outside of the function that it was given to");
    return s->current;
}

struct lua_side *lua_waiting(lua_State *l, const char *type)
{
    struct lua_side *x = lua_this(l, type);

    if (x->l != l)
        luaL_error(l, "a coroutine of the script's own cannot wait for the proxy");
    return x;
}

void lua_add_type(lua_State *l, struct lua_script *s, const char *type, const luaL_Reg *methods,
                  lua_CFunction pairs)
{
    luaL_newmetatable(l, type);
    lua_newtable(l);
    lua_pushlightuserdata(l, s);
    luaL_openlib(l, NULL, methods, 1);
    lua_setfield(l, -2, "__index");
    if (pairs) {
        lua_pushlightuserdata(l, s);
        lua_pushcclosure(l, pairs, 1);
        lua_setfield(l, -2, "__pairs");
    }
    lua_pushboolean(l, false);
    lua_setfield(l, -2, "__metatable"); /* hides the metatable from scripts */
    lua_pop(l, 1);
}

void lua_add_methods(lua_State *l, struct lua_script *s, const char *type, const luaL_Reg *methods)
{
    luaL_getmetatable(l, type);
    lua_getfield(l, -1, "__index");
    lua_pushlightuserdata(l, s);
    luaL_openlib(l, NULL, methods, 1);
    lua_pop(l, 2);
}

void lua_add_numbered(lua_State *l, struct lua_script *s, const char *type, const char *name,
                      lua_CFunction method, size_t number)
{
    luaL_getmetatable(l, type);
    lua_getfield(l, -1, "__index");
    lua_pushlightuserdata(l, s);
    lua_pushinteger(l, (lua_Integer)number);
    lua_pushcclosure(l, method, 2);
    lua_setfield(l, -2, name);
    lua_pop(l, 2);
}

/* ---- running ---- */

static void earn_steps(struct lua_side *x, size_t bytes)
{
    if (!script_sets_steps(x->script->code))
        x->steps_earned = (unsigned)MIN(x->steps_earned + STEPS_FOR_BYTE * bytes, STEPS_EARNED_MAX);
}

static void side_end(struct lua_side *x)
{
    if (x->l)
        luaL_unref(script_state(x->script->code), LUA_REGISTRYINDEX, x->reference);
    x->l = NULL;
    /* the current piece may have been edited */
    x->stage->sees_body = x->stage->sees_body && x->stage->body.n > 0;
}

static void report_failure(struct lua_side *x, const char *result, const char *why)
{
    struct lua_script *s = x->script;
    struct worker *w = extension_worker(x->stage->run);
    int64_t now_ms = loop_now_ms(w->loop);

    stat_add(&w->live.script_failures, 1);
    if (s->reported_ms != 0 && now_ms - s->reported_ms < REPORT_MS) {
        s->unreported++;
        return;
    }
    log_warn("%.*s failed%s: %s; the message %s", STR_ARG(s->name), s->unreported ? " again" : "",
             why, result);
    s->reported_ms = now_ms;
    s->unreported = 0;
}

static enum extension_verdict fail_closed(struct lua_side *x, const char *why)
{
    report_failure(x, "is refused", why);
    /* Only a note, because any caller may be able to cause it. */
    problem_raise_on(x->script->name, PROBLEM_NOTE,
                     "the script of %.*s fails, and those messages are refused (%.*s): correct the "
                     "script if they should pass",
                     STR_ARG(x->script->name), STR_ARG(extension_printable(str_from(why))));
    side_end(x);
    return EXTENSION_FAIL;
}

/* An error lets the message pass only if the script has chosen that. Even then it does not if the
 * script was about to refuse the request, or has left the head incomplete or unedited. */
static enum extension_verdict on_error(struct lua_side *x, const char *why)
{
    if (x->has_responded || x->missing || x->has_failed_edit ||
        script_fails_closed(x->script->code))
        return fail_closed(x, why);
    report_failure(x, "passes", why);
    /* A success does not end the problem: a guard may fail for some requests only. */
    problem_raise_on(x->script->name, PROBLEM_LUA_FAIL_OPEN,
                     "the script of %.*s fails, and messages pass without it (%.*s): correct the "
                     "script, or remove its " SCRIPT_FAIL_STRATEGY " to refuse them",
                     STR_ARG(x->script->name), STR_ARG(extension_printable(str_from(why))));
    if (!x->script->bypass_note)
        problem_raise_note(&x->script->bypass_note,
                           "messages have passed unchecked since the script of %.*s was loaded: "
                           "the agent's log has its errors, and the access log the flag FO",
                           STR_ARG(x->script->name));
    side_end(x);
    extension_info(x->stage->run)->flags |= RF_FO;
    return EXTENSION_GO;
}

static enum extension_verdict pass(struct lua_side *x)
{
    return x->missing ? fail_closed(x, "it has removed a required pseudo-header") : EXTENSION_GO;
}

static enum extension_verdict verdict_of(struct lua_side *x)
{
    switch (x->waits) {
    case LUA_WAITS_BODY:
        return EXTENSION_MORE;
    case LUA_WAITS_CHUNK:
    case LUA_WAITS_TRAILERS:
        /* Some applications reject chunked requests, so a script must remove content-length to get
         * one. */
        x->stage->keeps_length =
            x->waits == LUA_WAITS_TRAILERS || (!x->stage->is_response && !x->resizes);
        x->stage->sees_body = true;
        return pass(x);
    case LUA_WAITS_CALL:
    case LUA_WAITS_RULES:
        return EXTENSION_WAIT;
    case LUA_REPLIES:
        side_end(x);
        return EXTENSION_REPLY;
    case LUA_WAITS_NOT:
        break;
    }
    return on_error(x, "it yields outside of a coroutine of its own");
}

static enum extension_verdict run_side(struct lua_side *x, int args)
{
    struct lua_script *s = x->script;
    enum script_result result;
    const char *text;
    unsigned paid;

    x->waits = LUA_WAITS_NOT;
    s->current = x;
    script_allow_steps(s->code, x->steps_earned);
    result = script_resume(s->code, x->l, args, &x->steps);
    s->current = NULL;
    paid = MIN(x->steps, x->steps_earned);
    x->steps -= paid;
    x->steps_earned -= paid;
    switch (result) {
    case SCRIPT_YIELDED:
        return verdict_of(x);
    case SCRIPT_FAILED:
        text = lua_tostring(x->l, -1);
        return on_error(x, text ? text : "the error is not a string");
    case SCRIPT_SPENT:
        text = arena_printf(extension_info(x->stage->run)->arena, "it has reached the limit of %s",
                            script_limit(s->code))
                   .p;
        return fail_closed(x, text);
    case SCRIPT_DONE:
        break;
    }
    side_end(x);
    return pass(x);
}

static void side_begin(struct lua_side *x, struct extension_stage *stage, const char *function)
{
    struct lua_script *s = x->script;
    lua_State *l = script_state(s->code);

    x->stage = stage;
    x->id = ++s->last_id;
    x->l = lua_newthread(l);
    x->reference = luaL_ref(l, LUA_REGISTRYINDEX);
    script_push(x->l, function);
    lua_push_object(x, x->l, "handle");
}

static enum extension_verdict on_head(struct extension_stage *stage)
{
    struct lua_run *r = lua_run_of(stage->run);
    struct lua_side *x = stage->is_response ? &r->response : &r->request;
    const char *function = stage->is_response ? "envoy_on_response" : "envoy_on_request";

    if (!r->script)
        r->script = script_for(extension_worker(stage->run), stage->run->extension);
    if (!r->script->code)
        return EXTENSION_FAIL;
    if (!script_has(r->script->code, function))
        return EXTENSION_GO;
    stage->run->body_bytes_max = script_body_bytes_max(r->script->code);
    x->script = r->script;
    side_begin(x, stage, function);
    return run_side(x, 1);
}

static enum extension_verdict on_body(struct extension_stage *stage)
{
    struct lua_run *r = lua_run_of(stage->run);
    struct lua_side *x = stage->is_response ? &r->response : &r->request;

    if (!x->l) {
        stage->sees_body = false;
        return EXTENSION_GO;
    }
    x->piece++;
    if (!stage->is_last && x->waits == LUA_WAITS_BODY)
        return EXTENSION_MORE;
    if (!stage->is_last && x->waits == LUA_WAITS_TRAILERS)
        return EXTENSION_GO;
    if ((x->waits == LUA_WAITS_TRAILERS && stage->trailers->count == 0) ||
        (x->waits == LUA_WAITS_BODY && stage->body.n == 0 && !x->always_wraps))
        lua_pushnil(x->l);
    else
        lua_push_object(x, x->l, x->waits == LUA_WAITS_TRAILERS ? "trailers" : "buffer");
    earn_steps(x, stage->body.n);
    return run_side(x, 1);
}

static enum extension_verdict on_resume(struct extension_stage *stage)
{
    struct lua_run *r = lua_run_of(stage->run);
    struct lua_side *x = stage->is_response ? &r->response : &r->request;

    if (x->waits == LUA_WAITS_RULES && lua_retry_call(x))
        return EXTENSION_WAIT;
    if (x->waits == LUA_WAITS_CALL && extension_call_is_too_long(stage->call))
        return fail_closed(x, "the response to its httpCall() is too long");
    if (x->waits == LUA_WAITS_CALL)
        earn_steps(x, stage->call->answer.n);
    return run_side(x, lua_push_response(x, x->waits == LUA_WAITS_CALL ? stage->call : NULL));
}

static void on_end(struct extension_run *run)
{
    struct lua_run *r = lua_run_of(run);

    if (!r->script)
        return;
    if (r->request.l)
        side_end(&r->request);
    if (r->response.l)
        side_end(&r->response);
    script_unref(r->script);
}

const struct extension_engine lua_engine = {.name = "Lua",
                                            .state_bytes = sizeof(struct lua_run),
                                            .head = on_head,
                                            .body = on_body,
                                            .resume = on_resume,
                                            .end = on_end};
