/* handle:stats(): the counters, gauges and histograms of scripts. A metric is a table of methods
 * that know its name, so a script may keep it beyond the request. */
#include "cmd/modules/extensions/proxy/lua/lua_parts.h"

#include "cmd/modules/extensions/proxy/custom_metrics.h"
#include "proxy/worker/worker.h"

/* Limit (Lua): Size of the name of a script's metric. If exceeded: It is cut. */
#define NAME_BYTES_MAX 256

enum operation { ADD_ONE, ADD, SUBTRACT_ONE, SUBTRACT, SET, READ, RECORD };

struct method {
    const char *name;
    enum operation operation;
};

/* The upvalues of a metric's methods. */
enum { METRICS = 1, NAME, IS_GAUGE, OPERATION };

static uint64_t change(lua_State *l, const char *suffix, struct custom_change c)
{
    struct str name;

    lua_pushvalue(l, lua_upvalueindex(NAME));
    lua_pushstring(l, suffix);
    lua_concat(l, 2);
    name = lua_text(l, lua_gettop(l));
    c.is_gauge = lua_toboolean(l, lua_upvalueindex(IS_GAUGE));
    return custom_metrics_change(lua_touserdata(l, lua_upvalueindex(METRICS)), STR("lua"), name, c);
}

static uint64_t amount(lua_State *l)
{
    lua_Number n = luaL_checknumber(l, 2);

    luaL_argcheck(l, n >= 0 && n < 0x1p63, 2, "must not be negative");
    return (uint64_t)n;
}

static int operate(lua_State *l)
{
    struct custom_change c = {0};

    switch ((enum operation)lua_tointeger(l, lua_upvalueindex(OPERATION))) {
    case ADD_ONE:
        c.added = 1;
        break;
    case ADD:
        c.added = amount(l);
        break;
    case SUBTRACT_ONE:
        c.subtracted = 1;
        break;
    case SUBTRACT:
        c.subtracted = amount(l);
        break;
    case SET:
        c = (struct custom_change){.resets = true, .added = amount(l)};
        break;
    case READ:
        lua_pushnumber(l, (lua_Number)change(l, "", c));
        return 1;
    case RECORD:
        change(l, "_sum", (struct custom_change){.added = amount(l)});
        change(l, "_count", (struct custom_change){.added = 1});
        return 0;
    }
    change(l, "", c);
    return 0;
}

static int push_metric(lua_State *l, const struct method *methods, bool is_gauge)
{
    const struct worker *w = extension_worker(lua_this(l, "stats")->stage->run);
    const struct str name = str_sub(lua_text(l, 2), 0, NAME_BYTES_MAX);

    lua_newtable(l);
    for (const struct method *m = methods; m->name; m++) {
        lua_pushlightuserdata(l, worker_extensions(w)->metrics);
        lua_push(l, name);
        lua_pushboolean(l, is_gauge);
        lua_pushinteger(l, m->operation);
        lua_pushcclosure(l, operate, OPERATION);
        lua_setfield(l, -2, m->name);
    }
    return 1;
}

static int get_counter(lua_State *l)
{
    static const struct method methods[] = {{"inc", ADD_ONE}, {"add", ADD}, {"value", READ}, {0}};

    return push_metric(l, methods, false);
}

static int get_gauge(lua_State *l)
{
    static const struct method methods[] = {
        {"inc", ADD_ONE}, {"add", ADD}, {"dec", SUBTRACT_ONE}, {"sub", SUBTRACT}, {"set", SET},
        {"value", READ},  {0}};

    return push_metric(l, methods, true);
}

static int get_histogram(lua_State *l)
{
    static const struct method methods[] = {{"recordValue", RECORD}, {0}};

    return push_metric(l, methods, false);
}

static int get_stats(lua_State *l)
{
    lua_push_object(lua_this(l, "handle"), l, "stats");
    return 1;
}

void lua_add_stats(lua_State *l, struct lua_script *s)
{
    static const luaL_Reg handle[] = {{"stats", get_stats}, {NULL, NULL}};
    static const luaL_Reg stats[] = {
        {"counter", get_counter}, {"gauge", get_gauge}, {"histogram", get_histogram}, {NULL, NULL}};

    lua_add_methods(l, s, "handle", handle);
    lua_add_type(l, s, "stats", stats, NULL);
}
