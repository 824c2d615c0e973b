/* Scripts in a world of their own: what there is, what is refused, and that no script gets around
 * its limits. */
#include "cmd/modules/extensions/common/script_calls.h"
#include "mesh/base/buf.h"

#include <errno.h>
#include <luajit-2.1/lauxlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "test/test.h"

/* NULL: the code is fine. */
static const char *refusal(const char *code, struct err *err)
{
    struct script *s = script_new(str_from(code), NULL, NULL, err);

    script_free(s);
    return s ? NULL : err->text;
}

static void check_good(const char *code)
{
    struct err err;
    const char *why = refusal(code, &err);

    if (why)
        fail_msg("%s: %s", code, why);
}

#define CHECK_REFUSED(code, text)                                                                  \
    do {                                                                                           \
        struct err err_;                                                                           \
        CHECK_TEXT(refusal(code, &err_), text);                                                    \
    } while (0)

TEST(code_that_does_not_compile_is_refused_with_its_line)
{
    CHECK_REFUSED("function f()\n  x = = 1\nend", "line 2: unexpected symbol near '='");
    CHECK_REFUSED("\n\nif", "line 3: unexpected symbol near '<eof>'");
    CHECK_REFUSED(
        "local t = nil\nt.x = 1",
        "line 2: the code fails when it is loaded: attempt to index local 't' (a nil value)");
    CHECK_REFUSED("\033LJ\002", "attempt to load chunk with wrong mode");
}

TEST(scripts_have_the_safe_libraries_alone)
{
    check_good("assert(string.format('%d', 3) == '3' and ('x'):rep(3) == 'xxx' and math.max(1, 2) "
               "== 2 and bit.band(6, 3) == 2)");
    check_good("assert(os.time() > 0 and type(os.date()) == 'string' and os.execute == nil and "
               "os.remove == nil)");
    check_good("assert(io == nil and package == nil and ffi == nil and jit == "
               "nil and next(debug) == 'traceback' and next(debug, 'traceback') == nil)");
    check_good("assert(load == nil and loadstring == nil and loadfile == nil and dofile == nil and "
               "string.dump == nil)");
    check_good("assert(getfenv == nil and setfenv == nil and newproxy == nil)");
    check_good("assert(os.getenv('PATH') == nil) print('while it is validated')");
    check_good("assert(require('bit') == bit and require('os').execute == nil)");
    check_good("for _, name in ipairs({'ffi', 'io', 'jit', 'package', '_G'}) do "
               "assert(not pcall(require, name)) end");
    check_good("local n = 0 for k, v in pairs({a = 1, b = 2}) do n = n + v end assert(n == 3)");
    check_good("local c = coroutine.wrap(function() coroutine.yield(1) end) assert(c() == 1)");
}

TEST(a_fail_strategy_must_be_known)
{
    check_good("weft_fail_strategy = 'FAIL_CLOSE'");
    check_good("weft_fail_strategy = 'FAIL_OPEN'");
    CHECK_REFUSED("weft_fail_strategy = true",
                  "weft_fail_strategy must be \"FAIL_CLOSE\" or \"FAIL_OPEN\"");
}

TEST(limits_must_be_within_their_bounds)
{
    check_good("weft_max_steps = 2e7 weft_max_body_bytes = 1");
    CHECK_REFUSED("weft_max_steps = 2e7 + 1", "weft_max_steps must be a number from 1 to 20000000");
    CHECK_REFUSED("weft_max_steps = 0/0", "weft_max_steps must be a number from 1 to 20000000");
    CHECK_REFUSED("weft_max_body_bytes = '1'",
                  "weft_max_body_bytes must be a number from 1 to 4194304");
}

TEST(ordinary_errors_can_be_caught)
{
    check_good("local ok, e = pcall(error, 'x', 0) assert(not ok and e == 'x')");
    check_good("assert(select('#', pcall(function(...) return ... end, 1, nil)) == 3)");
    check_good("local ok, e = xpcall(error, function(e) return e .. 'y' end, 'x', 0) "
               "assert(not ok and e == 'xy')");
    check_good("local ok, e = coroutine.resume(coroutine.create(error), {1}) "
               "assert(not ok and e[1] == 1)");
}

TEST(endless_scripts_end)
{
    struct err err;

    CHECK(refusal("while true do end", &err));
    CHECK(refusal("while true do pcall(function() while true do end end) end", &err));
    CHECK(refusal("local function f() pcall(f) f() end f()", &err));
    CHECK(refusal(
        "local c = coroutine.wrap(function() while true do end end) while true do pcall(c) end",
        &err));
    CHECK(refusal("table.sort({3, 2, 1}, function() while true do end end)", &err));
    CHECK(refusal(
        "while true do pcall(string.gsub, 'abc', '.', function() while true do end end) end",
        &err));
    CHECK(refusal("xpcall(function() while true do end end, function() while true do end end) "
                  "while true do end",
                  &err));
    CHECK(refusal(
        "local t = setmetatable({}, {__index = function() while true do end end}) return t.x",
        &err));
}

TEST(greedy_scripts_end)
{
    struct err err;

    CHECK(refusal("local s = 'x' while true do s = s .. s end", &err));
    CHECK(refusal("local t = {} while true do t[#t + 1] = {} end", &err));
    CHECK(refusal("local s = ('x'):rep(2000000000)", &err));
    CHECK(refusal("while true do pcall(string.rep, 'x', 2000000000) end", &err));
}

static enum script_result call(struct script *s, const char *function, unsigned *steps, int *result)
{
    lua_State *l = script_state(s), *co = lua_newthread(l);
    enum script_result r;

    lua_getglobal(co, function);
    r = script_resume(s, co, 0, steps);
    *result = r == SCRIPT_DONE ? (int)lua_tointeger(co, -1) : 0;
    lua_settop(l, 0);
    return r;
}

TEST(a_script_goes_on_after_a_message_that_took_too_much)
{
    struct err err;
    struct script *s = script_new(
        STR("n = 0\nfunction run() while true do end end\nfunction add() n = n + 1 return n end"),
        NULL, NULL, &err);
    unsigned steps;
    int n;

    CHECK(s);
    CHECK(script_has(s, "add"));
    CHECK(!script_has(s, "n"));
    for (int i = 1; i <= 3; i++) {
        steps = 0;
        CHECK_INT(call(s, "run", &steps, &n), SCRIPT_SPENT);
        CHECK(steps > LIMIT_SCRIPT_STEPS);
        steps = 0;
        CHECK_INT(call(s, "add", &steps, &n), SCRIPT_DONE);
        CHECK(steps < 1000 && !script_is_broken(s));
        CHECK_INT(n, i);
        steps = LIMIT_SCRIPT_STEPS - 1000; /* those of the same message count together */
        CHECK_INT(call(s, "run", &steps, &n), SCRIPT_SPENT);
        CHECK(steps < LIMIT_SCRIPT_STEPS + 1000);
    }
    CHECK(script_bytes(s) < 100000);
    script_free(s);
}

/* A script's heap is not malloc's, so no sanitizer would report it as a leak. */
TEST(a_script_leaves_no_heap_behind)
{
    struct err err;
    struct script *s = script_new(STR(""), NULL, NULL, &err);
    char *page;

    CHECK(s);
    page = (char *)script_state(s);
    page -= (uintptr_t)page % (uintptr_t)sysconf(_SC_PAGESIZE);
    CHECK_INT(msync(page, 1, MS_ASYNC), 0);
    script_free(s);
    CHECK(msync(page, 1, MS_ASYNC) && errno == ENOMEM);
}

TEST(looking_for_a_function_runs_no_code_of_the_script)
{
    static const char *const codes[] = {
        "setmetatable(_G, {__index = function(_, name) error('there is no ' .. name) "
        "end})\nfunction run() end",
        "setmetatable(_G, {__index = function() while true do end end})\nfunction run() end",
    };

    for (size_t i = 0; i < COUNT(codes); i++) {
        struct err err;
        struct script *s = script_new(str_from(codes[i]), NULL, NULL, &err);

        CHECK(s);
        CHECK(script_has(s, "run"));
        CHECK(!script_has(s, "walk"));
        script_free(s);
    }
}

static void list_call(void *arg, enum script_call kind, struct str name)
{
    buf_printf(arg, "%c:%.*s ", "u?c.iao"[kind], STR_ARG(name));
}

TEST(calls_that_will_fail_are_found_outside_of_comments_and_strings)
{
    static const struct {
        const char *code, *found;
    } rows[] = {
        {"x = '--\\'' h : --[[ ]]\n nothing()", "?:nothing "},
        {"--[=[ ]] ]=] h:setUpstreamOverrideHost('a')", "u:setUpstreamOverrideHost "},
        {"-- it's\nh[1]:headers():setHttp1ReasonPhrase('a')", "u:setHttp1ReasonPhrase "},
        {"-- h:nothing()", ""},
        {"--[==[ ]]\nh:nothing() ]==]", ""},
        {"x = 'h:nothing()' .. [[h:nothing()]]", ""},
        {"h:stats():counter('a'):inc() xpcall(h, debug.traceback)", ""},
        {"for i = 1, 2 do goto next_one ::next_one:: print(i) end", ""},
        {"h:streamInfo():ssl() h:connection():ssl():tlsVersion()", "?:streamInfo():ssl "},
        {"h.headers():get('a') h:body().setBytes('a')", ".:headers .:setBytes "},
        {"h.headers(h) table.remove(h) local m = math m.log('2')", ""},
        {"local t = {get = print} t.get('a')", ""},
        {"function envoy_on_Request() end envoy_on_respons = function() end",
         "i:envoy_on_Request i:envoy_on_respons "},
        {"local function envoy_on_request() end", "i:envoy_on_request "},
        {"function envoy_on_error() end pcall(envoy_on_error)", ""},
        {"h:headers():remove('a') h:respond({}) table.remove(h)", ""},
        {"h:get('istio_authn') h:get('envoy.filters.http.jwt_authn') h:get(h)", "a:istio_authn "},
        {"x = {send_xff = false}", ""},
        {"x = {send_xff = true}", "o:send_xff "},
        {"h:logError('a') h:logError('b') h:logErr('c')", "?:logError "},
        {"h:get('a'):lower():split(',')", "?:split "},
        {"function string:split() end h:get('a'):split(',')", ""},
        {"local t = {run = print} t:run() t.other()", ""},
        {"io.open('f') loadstring 'x' os.execute('ls') os.time()",
         "?:io ?:loadstring ?:os.execute "},
        {"local json = require 'cjson' json.decode(require('string'))", "?:cjson "},
        {"local function own(a, b) return a.x .. b:len() .. own() end", ""},
        {"for k, v in pairs(h) do k:upper() v.x() end collectgarbage()", ""},
        {"h:httpCall('auth', {}) h:httpCall('outbound|' .. h, {})", "c:auth "},
        {"local to = 'auth' if to == h then h:httpCall(to, {}) h:httpCall(to, {}) end", "c:auth "},
        {"local to = 'a' to = h.x h:httpCall(to, {})", ""},
        {"local to = 'a' .. h h:httpCall(to, {})", ""},
        {"local to = 'a' h:httpCall(to .. h, {})", ""},
        {"t = {to = 'a'} function f(to) h:httpCall(to, {}) end", ""},
        {"'\\", ""},
        {"--", ""},
        {"[=", ""},
    };
    struct err err;
    struct script *s = script_new(STR("h = {}"), NULL, NULL, &err);
    struct buf found;

    buf_init(&found, 1024);
    for (size_t i = 0; i < COUNT(rows); i++) {
        buf_clear(&found);
        script_review_calls(s, str_from(rows[i].code), list_call, &found);
        CHECK_STR(buf_str(&found), rows[i].found);
    }
    buf_done(&found);
    script_free(s);
}
