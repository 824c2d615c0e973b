/* Patterns of Lua give what LuaJIT's own library gives, for all patterns and texts of a seed; and
 * they end. */
#include <luajit-2.1/lauxlib.h>
#include <luajit-2.1/lualib.h>

#include "cmd/modules/extensions/common/script.h"
#include "mesh/base/random.h"
#include "test/test.h"

#define ROUNDS 20000

/* All that the functions give, as one text. */
static const char code[] =
    "local function told(...) local t = {} for i = 1, select('#', ...) do t[i] = "
    "tostring((select(i, ...))) end return table.concat(t, ',') end\n"
    "function check(s, p)\n"
    "  local out = {}\n"
    "  local function add(f, ...) local r = {pcall(f, ...)} out[#out + 1] = r[1] and "
    "told(unpack(r, 2, 12)) or 'error' end\n"
    "  add(string.find, s, p) add(string.find, s, p, 2) add(string.find, s, p, -2) "
    "add(string.match, s, p)\n"
    "  add(string.gsub, s, p, '<%0>') add(string.gsub, s, p, '%1', 2) add(string.gsub, s, p, "
    "function(a, b) return a ~= 'a' and '[' .. told(a, b) .. ']' end)\n"
    "  add(string.gsub, s, p, {a = 'x', b = false})\n"
    "  add(function() local t = {} for a, b in string.gmatch(s, p) do t[#t + 1] = told(a, b) end "
    "return table.concat(t, ';') end)\n"
    "  return table.concat(out, '|')\n"
    "end\n";

static const char *const pieces[] = {"a",     "b",     ".",  "%a", "%d",   "%A",    "[ab]", "[^a]",
                                     "[a-c]", "[]]",   "%.", "(",  ")",    "()",    "*",    "+",
                                     "-",     "?",     "^",  "$",  "%b()", "%f[a]", "%1",   "%w",
                                     "%s",    "[%a-]", "1",  " ",  "%",    "["};

static void make(uint64_t *state, char *to, bool is_pattern)
{
    static const char letters[] = "aabbc1 ().]-%";
    size_t count = random_next(state) % (is_pattern ? 7 : 12), n = 0;

    for (size_t i = 0; i < count; i++) {
        struct str s = is_pattern
                           ? str_from(pieces[random_next(state) % COUNT(pieces)])
                           : (struct str){&letters[random_next(state) % (sizeof(letters) - 1)], 1};

        memcpy(to + n, s.p, s.n);
        n += s.n;
    }
    to[n] = '\0';
}

static void push(lua_State *l, const char *text, const char *pattern)
{
    lua_getglobal(l, "check");
    lua_pushstring(l, text);
    lua_pushstring(l, pattern);
}

TEST(patterns_match_as_in_lua)
{
    struct err err;
    struct script *s = script_new(str_from(code), NULL, NULL, &err);
    lua_State *theirs = luaL_newstate(), *ours;
    uint64_t seed = 7;
    char text[64], pattern[64];

    CHECK(s);
    luaL_openlibs(theirs);
    CHECK_INT(luaL_dostring(theirs, code), 0);
    for (int i = 0; i < ROUNDS; i++) {
        const char *want, *got;
        unsigned steps = 0;

        make(&seed, text, false);
        make(&seed, pattern, true);
        push(theirs, text, pattern);
        CHECK_INT(lua_pcall(theirs, 2, 1, 0), 0);
        ours = lua_newthread(script_state(s));
        push(ours, text, pattern);
        CHECK_INT(script_resume(s, ours, 2, &steps), SCRIPT_DONE);
        want = lua_tostring(theirs, -1);
        got = lua_tostring(ours, -1);
        if (strcmp(want, got) != 0)
            fail_msg("\"%s\" in \"%s\": %s, not %s", pattern, text, got, want);
        lua_settop(theirs, 0);
        lua_settop(script_state(s), 0);
    }
    lua_close(theirs);
    script_free(s);
}

TEST(endless_backtracking_is_stopped)
{
    struct err err;

    CHECK(!script_new(STR("local s = ('a'):rep(10000) s:find(('.-'):rep(10) .. 'b')"), NULL, NULL,
                      &err));
    CHECK(strstr(err.text, "the code does not end when it is loaded"));
    CHECK(!script_new(
        STR("while true do pcall(string.find, ('a'):rep(10000), ('.-'):rep(10) .. 'b') end"), NULL,
        NULL, &err));
    CHECK(strstr(err.text, "the code does not end"));
}
