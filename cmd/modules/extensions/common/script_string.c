#include "cmd/modules/extensions/common/script_string.h"

#include <luajit-2.1/lauxlib.h>

#include "cmd/modules/extensions/common/lua_pattern.h"
#include "mesh/base/uninitialized.h"

static struct str text_at(lua_State *l, int at)
{
    size_t n;
    const char *p = luaL_checklstring(l, at, &n);

    return (struct str){p, n};
}

/* ---- one match ---- */

/* The first match from `at` on; with an anchor at `at` alone. */
static bool search(lua_State *l, struct lua_match *m, size_t at, bool is_anchored)
{
    unsigned long before = m->steps = script_steps_left(l);
    bool found;

    do
        found = lua_match_at(m, at);
    while (!found && !m->wrong && !is_anchored && ++at <= m->text.n);
    script_spend(l, before - m->steps);
    if (m->wrong)
        luaL_error(l, "%s", m->wrong);
    return found;
}

static void push_capture(lua_State *l, const struct lua_match *m, size_t i)
{
    const struct lua_capture *c = &m->captures[i];

    if (i >= m->capture_count && i == 0)
        lua_pushlstring(l, m->whole.p, m->whole.n);
    else if (i >= m->capture_count)
        luaL_error(l, "invalid capture index");
    else if (c->is_open)
        luaL_error(l, "unfinished capture");
    else if (c->is_position)
        lua_pushinteger(l, c->text.p - m->text.p + 1);
    else
        lua_pushlstring(l, c->text.p, c->text.n);
}

/* All captures, or the whole match where there are none. */
static int push_captures(lua_State *l, const struct lua_match *m, bool with_whole)
{
    size_t count = m->capture_count == 0 && with_whole ? 1 : m->capture_count;

    luaL_checkstack(l, (int)count, "too many captures");
    for (size_t i = 0; i < count; i++)
        push_capture(l, m, i);
    return (int)count;
}

static bool strip_anchor(struct str *pattern)
{
    bool is_anchored = str_starts(*pattern, STR("^"));

    if (is_anchored)
        *pattern = str_sub(*pattern, 1, pattern->n);
    return is_anchored;
}

/* ---- find and match ---- */

/* From 1, or from the end if it is negative. */
static size_t first_place(lua_State *l, size_t n)
{
    lua_Integer at = luaL_optinteger(l, 3, 1);

    if (at < 0)
        at += (lua_Integer)n + 1;
    return at <= 1 ? 0 : MIN((size_t)at - 1, n);
}

static bool is_plain(struct str pattern)
{
    for (size_t i = 0; i < pattern.n; i++) {
        if (pattern.p[i] != '\0' && strchr("^$*+?.([%-", pattern.p[i]))
            return false;
    }
    return true;
}

static int find(lua_State *l)
{
    struct lua_match m = {.text = text_at(l, 1), .pattern = text_at(l, 2)};
    size_t from = first_place(l, m.text.n), at;
    bool is_anchored;

    if (lua_toboolean(l, 4) || is_plain(m.pattern)) {
        if (!str_find(str_sub(m.text, from, m.text.n), m.pattern, &at)) {
            lua_pushnil(l);
            return 1;
        }
        lua_pushinteger(l, (lua_Integer)(from + at + 1));
        lua_pushinteger(l, (lua_Integer)(from + at + m.pattern.n));
        return 2;
    }
    is_anchored = strip_anchor(&m.pattern);
    if (!search(l, &m, from, is_anchored)) {
        lua_pushnil(l);
        return 1;
    }
    at = (size_t)(m.whole.p - m.text.p);
    lua_pushinteger(l, (lua_Integer)at + 1);
    lua_pushinteger(l, (lua_Integer)(at + m.whole.n));
    return 2 + push_captures(l, &m, false);
}

static int match(lua_State *l)
{
    struct lua_match m = {.text = text_at(l, 1), .pattern = text_at(l, 2)};
    bool is_anchored = strip_anchor(&m.pattern);

    if (search(l, &m, first_place(l, m.text.n), is_anchored))
        return push_captures(l, &m, true);
    lua_pushnil(l);
    return 1;
}

/* ---- gmatch ---- */

/* Upvalues: the text, the pattern, where to go on. */
static int next_match(lua_State *l)
{
    struct lua_match m = {.text = text_at(l, lua_upvalueindex(1)),
                          .pattern = text_at(l, lua_upvalueindex(2))};
    size_t at = (size_t)lua_tointeger(l, lua_upvalueindex(3));

    if (at > m.text.n || !search(l, &m, at, false))
        return 0;
    at = (size_t)(m.whole.p - m.text.p) + m.whole.n;
    lua_pushinteger(l, (lua_Integer)(m.whole.n == 0 ? at + 1 : at));
    lua_replace(l, lua_upvalueindex(3));
    return push_captures(l, &m, true);
}

static int gmatch(lua_State *l)
{
    (void)text_at(l, 1); /* reports a bad argument early */
    (void)text_at(l, 2);
    lua_settop(l, 2);
    lua_pushinteger(l, 0);
    lua_pushcclosure(l, next_match, 3);
    return 1;
}

/* ---- gsub ---- */

/* "%1" in a text stands for a capture, "%0" for the whole match. */
static void add_text(lua_State *l, luaL_Buffer *b, const struct lua_match *m)
{
    struct str to = text_at(l, 3);

    for (size_t i = 0; i < to.n; i++) {
        if (to.p[i] != '%') {
            luaL_addchar(b, to.p[i]);
        } else if (++i == to.n || to.p[i] < '0' || to.p[i] > '9') {
            luaL_addchar(b, i == to.n ? '\0' : to.p[i]);
        } else if (to.p[i] == '0') {
            luaL_addlstring(b, m->whole.p, m->whole.n);
        } else {
            push_capture(l, m, (size_t)(to.p[i] - '1'));
            luaL_addvalue(b);
        }
    }
}

static void add_replacement(lua_State *l, luaL_Buffer *b, const struct lua_match *m)
{
    int kind = lua_type(l, 3);

    if (kind == LUA_TSTRING || kind == LUA_TNUMBER) {
        add_text(l, b, m);
        return;
    }
    if (kind == LUA_TTABLE) {
        push_capture(l, m, 0);
        lua_gettable(l, 3);
    } else {
        lua_pushvalue(l, 3);
        lua_call(l, push_captures(l, m, true), 1);
    }
    if (!lua_toboolean(l, -1)) {
        lua_pop(l, 1);
        lua_pushlstring(l, m->whole.p, m->whole.n);
    } else if (!lua_isstring(l, -1)) {
        luaL_error(l, "invalid replacement value (a %s)", luaL_typename(l, -1));
    }
    luaL_addvalue(b);
}

static int gsub(lua_State *l)
{
    struct lua_match m = {.text = text_at(l, 1), .pattern = text_at(l, 2)};
    lua_Integer most = luaL_optinteger(l, 4, (lua_Integer)m.text.n + 1), count = 0;
    int kind = lua_type(l, 3);
    bool is_anchored = strip_anchor(&m.pattern);
    UNINITIALIZED luaL_Buffer b;
    size_t at = 0;

    luaL_argcheck(l,
                  kind == LUA_TSTRING || kind == LUA_TNUMBER || kind == LUA_TTABLE ||
                      kind == LUA_TFUNCTION,
                  3, "string/function/table expected");
    luaL_buffinit(l, &b);
    while (count < most && at <= m.text.n && search(l, &m, at, is_anchored)) {
        size_t start = (size_t)(m.whole.p - m.text.p);

        luaL_addlstring(&b, m.text.p + at, start - at);
        add_replacement(l, &b, &m);
        count++;
        at = start + m.whole.n;
        if (m.whole.n == 0 && at < m.text.n)
            luaL_addchar(&b, m.text.p[at]);
        at += m.whole.n == 0;
        if (is_anchored)
            break;
    }
    if (at < m.text.n)
        luaL_addlstring(&b, m.text.p + at, m.text.n - at);
    luaL_pushresult(&b);
    lua_pushinteger(l, count);
    return 2;
}

void script_add_strings(lua_State *l)
{
    static const luaL_Reg functions[] = {
        {"find", find}, {"match", match}, {"gmatch", gmatch}, {"gsub", gsub}, {NULL, NULL}};

    luaL_register(l, "string", functions);
    lua_pushnil(l);
    lua_setfield(l, -2, "gfind"); /* an old name of gmatch */
    lua_pop(l, 1);
}
