#include "cmd/modules/extensions/common/script.h"

#include <luajit-2.1/lauxlib.h>
#include <luajit-2.1/luajit.h>
#include <luajit-2.1/lualib.h>
#include <time.h>

#include "cmd/modules/extensions/common/script_string.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"

#define STEPS_AT_ONCE 100 /* instructions between two checks of the limits */
/* Limit (Lua): CPU time of a script without yielding, which bounds instructions that take long.
 * If exceeded: 503 for a request, 500 for a response. */
#define CPU_NS INT64_C(200000000)

struct script {
    lua_State *l;
    lua_Alloc heap_allocate;
    void *heap;
    size_t bytes;
    size_t collect_at_bytes;
    unsigned steps, steps_max, steps_extra;
    unsigned body_bytes_max;
    int64_t begun_ns; /* 0 until the first check, which most scripts never reach */
    bool is_running; /* allocations fail only then; at other times the error would be unprotected */
    bool is_broken, sets_steps;
    const char *limit; /* the one that it has reached in this run, or NULL */
};

/* ---- limits ---- */

static void check_limits(lua_State *l, lua_Debug *where);

/* Make the hook stop the script at its next instruction. */
static void reach_limit(struct script *s, const char *limit)
{
    if (s->limit)
        return;
    s->limit = limit;
    lua_sethook(s->l, check_limits, LUA_MASKCOUNT, 1);
}

static void *allocate(void *arg, void *p, size_t old, size_t new)
{
    struct script *s = arg;
    bool is_refused;

    if (!p)
        old = 0;
    is_refused = s->is_running && new > old && s->bytes + (new - old) > LIMIT_SCRIPT_BYTES;
    p = is_refused ? NULL : s->heap_allocate(s->heap, p, old, new);
    if (!p && new > 0) {
        reach_limit(s, "memory");
        s->is_broken = true;
        return NULL;
    }
    s->bytes += new - old;
    return p;
}

/* The memory has to come from LuaJIT's own allocator. Its values hold addresses of 47 bits, and on
 * arm64 those of malloc have 48. */
static void limit_memory(struct script *s)
{
    s->bytes = (size_t)lua_gc(s->l, LUA_GCCOUNT, 0) * 1024 + (size_t)lua_gc(s->l, LUA_GCCOUNTB, 0);
    s->heap_allocate = lua_getallocf(s->l, &s->heap);
    lua_setallocf(s->l, allocate, s);
}

static struct script *script_of(lua_State *l)
{
    void *s;

    (void)lua_getallocf(l, &s); /* only the argument is needed */
    return s;
}

static int64_t cpu_ns(void)
{
    struct timespec t;

    return clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t) ? 0
                                                      : (int64_t)t.tv_sec * 1000000000 + t.tv_nsec;
}

/* The count hook. It stops a script by yielding, which pcall cannot catch. Inside a callback from a
 * C function the yield raises an error instead, and the hook stops the next instruction. */
static void check_limits(lua_State *l, lua_Debug *where)
{
    struct script *s = script_of(l);

    (void)where;
    s->steps += STEPS_AT_ONCE;
    if (s->begun_ns == 0)
        s->begun_ns = cpu_ns();
    if (!s->is_running)
        return;
    if (s->steps > s->steps_max + s->steps_extra)
        reach_limit(s, "steps");
    else if (cpu_ns() - s->begun_ns >= CPU_NS)
        reach_limit(s, "CPU time");
    if (s->limit)
        lua_yield(l, 0);
}

/* The interpreter reports its own limits as ordinary errors. Long or deeply nested input can reach
 * them, so they must stop the script like the others. The error is on top of the stack. */
static int check_error(lua_State *l)
{
    static const struct {
        const char *message_end, *limit;
    } limits[] = {
        {"stack overflow", "stack"},
        {"stack overflow (too many nested calls)", "stack"},
        {"stack overflow (too many captures)", "stack"},
        {"error in error handling", "stack"},
        {"string slice too long", "stack"},
        {"too many results to unpack", "stack"},
        {"pattern too complex", "stack"},
        {"not enough memory", "memory"},
        {"string length overflow", "memory"},
        {"table overflow", "memory"},
    };
    struct str message = STR_NONE;

    if (lua_type(l, -1) == LUA_TSTRING)
        message.p = lua_tolstring(l, -1, &message.n);
    for (size_t i = 0; i < COUNT(limits); i++) {
        if (str_ends(message, str_from(limits[i].message_end)))
            reach_limit(script_of(l), limits[i].limit);
    }
    return 0;
}

unsigned long script_steps_left(lua_State *l)
{
    const struct script *s = script_of(l);

    return s->steps_max + s->steps_extra - MIN(s->steps, s->steps_max + s->steps_extra);
}

void script_spend(lua_State *l, unsigned long steps)
{
    struct script *s = script_of(l);

    s->steps += (unsigned)steps;
    if (s->steps >= s->steps_max + s->steps_extra)
        reach_limit(s, "steps");
}

/* LuaJIT does not collect when an allocation fails, and its incremental collector falls behind
 * large strings. So collect whenever a quarter of the free memory has been used. */
static void collect_garbage(struct script *s)
{
    if (s->bytes < s->collect_at_bytes)
        return;
    lua_gc(s->l, LUA_GCCOLLECT, 0);
    s->collect_at_bytes = s->bytes + (LIMIT_SCRIPT_BYTES - MIN(s->bytes, LIMIT_SCRIPT_BYTES)) / 4;
}

enum script_result script_resume(struct script *s, lua_State *coroutine, int args, unsigned *steps)
{
    int result;

    if (s->limit)
        lua_sethook(s->l, check_limits, LUA_MASKCOUNT, STEPS_AT_ONCE);
    collect_garbage(s);
    s->steps = *steps;
    s->begun_ns = 0;
    s->limit = NULL;
    s->is_running = true;
    result = lua_resume(coroutine, args);
    s->is_running = false;
    *steps = s->steps;
    s->steps_extra = 0;
    if (result != 0 && result != LUA_YIELD)
        check_error(coroutine);
    if (s->limit)
        return SCRIPT_SPENT;
    return result == LUA_YIELD ? SCRIPT_YIELDED : result ? SCRIPT_FAILED : SCRIPT_DONE;
}

bool script_sets_steps(const struct script *s)
{
    return s->sets_steps;
}

void script_allow_steps(struct script *s, unsigned steps)
{
    s->steps_extra = steps;
}

int script_stop(lua_State *l, const char *limit)
{
    reach_limit(script_of(l), limit);
    return luaL_error(l, "a limit is reached");
}

const char *script_limit(const struct script *s)
{
    return s->limit;
}

bool script_is_broken(const struct script *s)
{
    return s->is_broken;
}

size_t script_bytes(const struct script *s)
{
    return s->bytes;
}

/* ---- the environment ---- */

/* Lua 5.1's pairs ignores __pairs, which Envoy's objects have. */
static int call_pairs(lua_State *l)
{
    if (luaL_getmetafield(l, 1, "__pairs")) {
        lua_pushvalue(l, 1);
        lua_call(l, 1, 3);
        return 3;
    }
    luaL_checktype(l, 1, LUA_TTABLE);
    lua_pushvalue(l, lua_upvalueindex(1));
    lua_pushvalue(l, 1);
    lua_pushnil(l);
    return 3;
}

/* require(name) returns one of the libraries in the upvalue; it never loads code. */
static int require_library(lua_State *l)
{
    const char *name = luaL_checkstring(l, 1);

    lua_getfield(l, lua_upvalueindex(1), name);
    return lua_isnil(l, -1) ? luaL_error(l, "module '%s' not found: scripts cannot load code", name)
                            : 1;
}

static void add_require(lua_State *l)
{
    static const char *const names[] = {"string",    "table", "math", "bit",
                                        "coroutine", "os",    "debug"};

    lua_createtable(l, 0, COUNT(names));
    for (size_t i = 0; i < COUNT(names); i++) {
        lua_getglobal(l, names[i]);
        lua_setfield(l, -2, names[i]);
    }
    lua_pushcclosure(l, require_library, 1);
    lua_setglobal(l, "require");
}

/* print and os.getenv during validation, which must not reveal the server's environment. The proxy
 * replaces both. */
static int return_nil(lua_State *l)
{
    lua_pushnil(l);
    return 1;
}

/* collectgarbage(what): "count" is true, and the rest does nothing, because collect_garbage() keeps
 * the memory within its limit. */
static int report_garbage(lua_State *l)
{
    const char *what = luaL_optstring(l, 1, "collect");

    if (strcmp(what, "step") == 0 || strcmp(what, "isrunning") == 0)
        lua_pushboolean(l, true);
    else
        lua_pushnumber(l, strcmp(what, "count") == 0 ? (lua_Number)script_of(l)->bytes / 1024 : 0);
    return 1;
}

#define STACK_RESERVE 64 /* slots */

static int reserve_stack(lua_State *l)
{
    luaL_checkstack(l, STACK_RESERVE, "too many nested calls");
    return 0;
}

/* The hook needs stack space, so a script with a full stack could not be stopped. These wrappers
 * catch errors only where there is room. They are written in Lua because a coroutine cannot yield
 * across a C function. */
static const char catchers[] =
    "local reserve, check_error, pcall, xpcall, resume = ...\n"
    "local function check(ok, ...) if not ok then check_error((...)) end return ok, ... end\n"
    "_G.pcall = function(...) reserve() return check(pcall(...)) end\n"
    "_G.xpcall = function(f, handler, ...)\n"
    "  reserve()\n"
    "  return check(xpcall(f, function(e) check_error(e) return handler(e) end, ...))\n"
    "end\n"
    "coroutine.resume = function(...) return check(resume(...)) end\n";

static void replace_catchers(lua_State *l)
{
    if (luaL_loadbuffer(l, catchers, sizeof(catchers) - 1, "=pcall"))
        lua_error(l);
    lua_pushcfunction(l, reserve_stack);
    lua_pushcfunction(l, check_error);
    lua_getglobal(l, "pcall");
    lua_getglobal(l, "xpcall");
    lua_getglobal(l, "coroutine");
    lua_getfield(l, -1, "resume");
    lua_remove(l, -2);
    lua_call(l, 5, 0);
}

static void remove_names(lua_State *l, const char *const *names)
{
    for (; *names; names++) {
        lua_pushnil(l);
        lua_setfield(l, -2, *names);
    }
}

static void keep_names(lua_State *l, const char *library, const char *const *names)
{
    lua_getglobal(l, library);
    lua_newtable(l);
    for (; *names; names++) {
        lua_getfield(l, -2, *names);
        lua_setfield(l, -2, *names);
    }
    lua_setglobal(l, library);
    lua_pop(l, 1);
}

static int prepare_environment(lua_State *l)
{
    static const lua_CFunction libraries[] = {luaopen_base, luaopen_table, luaopen_string,
                                              luaopen_math, luaopen_bit,   luaopen_os,
                                              luaopen_debug};
    static const char *const base[] = {"dofile",   "loadfile", "load",    "loadstring", "module",
                                       "newproxy", "getfenv",  "setfenv", "gcinfo",     NULL};
    static const char *const string[] = {"dump", NULL};
    static const char *const os[] = {"time", "date", "clock", "difftime", NULL};
    static const char *const debug[] = {"traceback", NULL};

    for (size_t i = 0; i < COUNT(libraries); i++) {
        lua_pushcfunction(l, libraries[i]);
        lua_call(l, 0, 0);
    }
    lua_pushvalue(l, LUA_GLOBALSINDEX);
    remove_names(l, base);
    lua_getglobal(l, "string");
    remove_names(l, string);
    script_add_strings(l);
    keep_names(l, "debug", debug);
    keep_names(l, "os", os);
    lua_getglobal(l, "os");
    lua_pushcfunction(l, return_nil);
    lua_setfield(l, -2, "getenv");
    lua_register(l, "print", return_nil);
    lua_register(l, "collectgarbage", report_garbage);
    add_require(l);
    lua_getglobal(l, "next");
    lua_pushcclosure(l, call_pairs, 1);
    lua_setglobal(l, "pairs");
    replace_catchers(l);
    lua_createtable(l, 0, 2); /* what Envoy's timestamp() and timestampString() take */
    lua_pushinteger(l, 0);
    lua_setfield(l, -2, "MILLISECOND");
    lua_pushinteger(l, 1);
    lua_setfield(l, -2, "MICROSECOND");
    lua_setglobal(l, "EnvoyTimestampResolution");
    lua_settop(l, 0);
    return 0;
}

/* ---- the code ---- */

/* "code:3: what" is "line 3: what". */
static int fail(lua_State *l, const char *when, struct err *err)
{
    struct str text = str_from(lua_tostring(l, -1)), line;

    if (!str_starts(text, STR("code:")))
        return err_set(err, ERR_INVALID, "%s%.*s", when,
                       STR_ARG(text.n ? text : STR("it ends with an error that is no text")));
    text = str_sub(text, sizeof("code:") - 1, text.n);
    if (!str_cut(&text, ':', &line))
        line = STR("?");
    return err_set(err, ERR_INVALID, "line %.*s: %s%.*s", STR_ARG(line), when,
                   STR_ARG(str_trim(text)));
}

enum strategy { STRATEGY_OPEN, STRATEGY_CLOSE, STRATEGY_INVALID };

static enum strategy fail_strategy(struct script *s)
{
    enum strategy found = STRATEGY_INVALID;
    const char *value;

    script_push(s->l, SCRIPT_FAIL_STRATEGY);
    value = lua_type(s->l, -1) == LUA_TSTRING ? lua_tostring(s->l, -1) : "";
    if (strcmp(value, "FAIL_OPEN") == 0)
        found = STRATEGY_OPEN;
    else if (lua_isnil(s->l, -1) || strcmp(value, "FAIL_CLOSE") == 0)
        found = STRATEGY_CLOSE;
    lua_pop(s->l, 1);
    return found;
}

bool script_fails_closed(struct script *s)
{
    return fail_strategy(s) != STRATEGY_OPEN;
}

bool script_defines(struct script *s, const char *global)
{
    bool found;

    script_push(s->l, global);
    found = !lua_isnil(s->l, -1);
    lua_pop(s->l, 1);
    return found;
}

bool script_knows(struct script *s, struct str global, struct str member)
{
    int top = lua_gettop(s->l);
    bool found;

    lua_pushlstring(s->l, global.p, global.n);
    lua_rawget(s->l, LUA_GLOBALSINDEX);
    if (member.n > 0 && lua_istable(s->l, -1)) {
        lua_pushlstring(s->l, member.p, member.n);
        lua_rawget(s->l, -2);
    }
    found = !lua_isnil(s->l, -1);
    lua_settop(s->l, top);
    return found;
}

/* `*out` keeps its default if the global is not set. */
static int read_limit(struct script *s, const char *global, unsigned max, unsigned *out,
                      struct err *err)
{
    bool is_set = script_defines(s, global);
    lua_Number value;

    script_push(s->l, global);
    value = lua_type(s->l, -1) == LUA_TNUMBER ? lua_tonumber(s->l, -1) : 0;
    lua_pop(s->l, 1);
    if (value >= 1 && value <= max)
        *out = (unsigned)value;
    else if (is_set)
        return err_set(err, ERR_INVALID, "%s must be a number from 1 to %u", global, max);
    return 0;
}

size_t script_body_bytes_max(const struct script *s)
{
    return s->body_bytes_max;
}

static int load(struct script *s, struct str code, struct err *err)
{
    lua_State *l = lua_newthread(s->l);
    unsigned steps = 0;
    int failed;

    s->is_running = true; /* compiling takes memory, too */
    failed = luaL_loadbufferx(l, code.p, code.n, "=code", "t");
    s->is_running = false;
    if (failed)
        return fail(l, "", err);
    switch (script_resume(s, l, 0, &steps)) {
    case SCRIPT_FAILED:
        return fail(l, "the code fails when it is loaded: ", err);
    case SCRIPT_SPENT:
        return err_set(err, ERR_INVALID,
                       "the code does not end when it is loaded, or takes too much memory");
    case SCRIPT_YIELDED:
        return err_set(err, ERR_INVALID,
                       "the code yields when it is loaded; only its functions may wait");
    case SCRIPT_DONE:
        break;
    }
    lua_settop(s->l, 0);
    if (fail_strategy(s) == STRATEGY_INVALID)
        return err_set(err, ERR_INVALID, "%s must be \"FAIL_CLOSE\" or \"FAIL_OPEN\"",
                       SCRIPT_FAIL_STRATEGY);
    s->sets_steps = script_defines(s, SCRIPT_MAX_STEPS);
    if (read_limit(s, SCRIPT_MAX_STEPS, LIMIT_SCRIPT_STEPS_MAX, &s->steps_max, err))
        return -1;
    return read_limit(s, SCRIPT_MAX_BODY, LIMIT_SCRIPT_BODY_BYTES, &s->body_bytes_max, err);
}

struct script *script_new(struct str code, void (*prepare)(struct lua_State *l, void *arg),
                          void *arg, struct err *err)
{
    struct script *s = MEM_NEW(struct script);

    s->steps_max = LIMIT_SCRIPT_STEPS;
    s->body_bytes_max = LIMIT_EXTENSION_BODY_BYTES;
    s->collect_at_bytes = LIMIT_SCRIPT_BYTES / 4;
    s->l = luaL_newstate();
    if (!s->l) {
        mem_free(s);
        err_set(err, ERR_IO, "LuaJIT has no memory for another script");
        return NULL;
    }
    limit_memory(s);
    luaJIT_setmode(s->l, 0, LUAJIT_MODE_ENGINE | LUAJIT_MODE_OFF);
    if (lua_cpcall(s->l, prepare_environment, NULL)) {
        fail(s->l, "", err);
        script_free(s);
        return NULL;
    }
    if (prepare)
        prepare(s->l, arg);
    lua_sethook(s->l, check_limits, LUA_MASKCOUNT, STEPS_AT_ONCE);
    if (load(s, code, err)) {
        script_free(s);
        return NULL;
    }
    return s;
}

void script_free(struct script *s)
{
    if (!s)
        return;
    lua_sethook(s->l, NULL, 0, 0);
    lua_setallocf(s->l, s->heap_allocate, s->heap); /* or LuaJIT would not unmap the heap */
    lua_close(s->l);
    mem_free(s);
}

struct lua_State *script_state(struct script *s)
{
    return s->l;
}

void script_push(struct lua_State *coroutine, const char *function)
{
    lua_pushstring(coroutine, function);
    lua_rawget(coroutine, LUA_GLOBALSINDEX);
}

bool script_has(struct script *s, const char *function)
{
    bool found;

    script_push(s->l, function);
    found = lua_isfunction(s->l, -1);
    lua_pop(s->l, 1);
    return found;
}
