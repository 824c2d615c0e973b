/* dynamicMetadata(), filterState() and metadata(): the request's facts as Lua values. */
#include "cmd/modules/extensions/proxy/lua/lua_parts.h"

#include <math.h>

#include "proxy/telemetry/facts.h"

/* Limit (Lua): Depth of the tables in a value of metadata.
 * If exceeded: 503 for a request, 500 for a response. */
#define DEPTH_MAX 32u

/* ---- reading facts ---- */

/* The JSON reader or read_value has bounded the depth. */
static void push_node(lua_State *l, const struct node *n)
{
    double number = 0;
    int index = 0;

    luaL_checkstack(l, 3, "too many nested calls");
    switch (n->kind) {
    case NODE_NULL:
        lua_pushnil(l);
        break;
    case NODE_BOOL:
        lua_pushboolean(l, str_eq(n->text, STR("true")));
        break;
    case NODE_NUMBER:
        lua_pushnumber(l, str_double(n->text, &number) ? number : 0);
        break;
    case NODE_STRING:
        lua_push(l, n->text);
        break;
    case NODE_LIST:
    case NODE_MAP:
        lua_newtable(l);
        for (const struct node *child = n->first; child; child = child->next) {
            if (n->kind == NODE_MAP)
                lua_push(l, child->key);
            else
                lua_pushinteger(l, ++index);
            push_node(l, child);
            lua_rawset(l, -3);
        }
        break;
    }
}

/* Space-delimited claims such as "scope" become lists, as Istio configures Envoy to do. */
static void push_claims(lua_State *l, const struct token_facts *token)
{
    push_node(l, token->claims);
    for (size_t i = 0; i < token->list_count; i++) {
        const struct node *claim = node_get(token->claims, token->lists[i]);
        int count = 0;

        if (!claim || claim->kind != NODE_STRING)
            continue;
        lua_push(l, claim->key);
        lua_newtable(l);
        for (struct str rest = claim->text, word; str_next(&rest, ' ', &word);) {
            if (word.n == 0)
                continue;
            lua_push(l, word);
            lua_rawseti(l, -2, ++count);
        }
        lua_rawset(l, -3);
    }
}

static struct stream_info *info_of(lua_State *l, const char *type)
{
    return extension_info(lua_this(l, type)->stage->run);
}

/* Push the table of `filter` in the table on top, which gets an empty one if it has none. */
static void push_filter(lua_State *l, struct str filter)
{
    lua_push(l, filter);
    lua_rawget(l, -2);
    if (!lua_isnil(l, -1))
        return;
    lua_pop(l, 1);
    lua_newtable(l);
    lua_push(l, filter);
    lua_pushvalue(l, -2);
    lua_rawset(l, -4);
}

/* Push a copy of the metadata, by filter and key. With `only`, other filters are left out. */
static void push_metadata(lua_State *l, const struct str *only)
{
    const struct stream_info *s = info_of(l, "dynamicMetadata");

    lua_newtable(l);
    for (const struct fact *f = facts_first(s); f; f = f->next) {
        if (f->filter.n == 0 || (only && !str_eq(f->filter, *only)))
            continue;
        push_filter(l, f->filter);
        lua_push(l, f->key);
        push_node(l, f->value);
        lua_rawset(l, -3);
        lua_pop(l, 1);
    }
    if (!s->token || (only && !str_eq(*only, STR(FACTS_TOKEN_FILTER))))
        return;
    push_filter(l, STR(FACTS_TOKEN_FILTER));
    push_claims(l, s->token);
    lua_setfield(l, -2, FACTS_TOKEN_KEY);
    lua_pop(l, 1);
}

static int get_metadata(lua_State *l)
{
    const struct str filter = lua_text(l, 2);

    push_metadata(l, &filter);
    lua_push(l, filter);
    lua_rawget(l, -2);
    return 1;
}

static int all_metadata(lua_State *l)
{
    lua_getglobal(l, "next");
    push_metadata(l, NULL);
    lua_pushnil(l);
    return 3;
}

static int get_state(lua_State *l)
{
    const struct node *value = facts_get(info_of(l, "filterState"), STR_NONE, lua_text(l, 2));

    if (value)
        push_node(l, value);
    else
        lua_pushnil(l);
    return 1;
}

/* state:set(key, factory, text) */
static int set_state(lua_State *l)
{
    struct stream_info *s = info_of(l, "filterState");
    const struct node text = {.kind = NODE_STRING, .text = lua_text(l, 4)};

    luaL_argcheck(l, str_eq(lua_text(l, 3), STR("envoy.string")), 3,
                  "weft has only the factory envoy.string");
    return facts_set(s->facts, STR_NONE, lua_text(l, 2), &text) ? 0
                                                                : script_stop(l, "filter state");
}

/* Istio's routes have no metadata. */
static int get_nothing(lua_State *l)
{
    (void)lua_this(l, "metadata"); /* reports misuse */
    lua_pushnil(l);
    return 1;
}

static int all_nothing(lua_State *l)
{
    (void)lua_this(l, "metadata"); /* likewise */
    lua_getglobal(l, "next");
    lua_newtable(l);
    lua_pushnil(l);
    return 3;
}

/* ---- setting them ---- */

/* These functions raise no error, because that would leak the arena. They return NULL instead. */
struct metadata_reading {
    struct arena arena;
    bool is_too_large;
};

static struct node *read_value(lua_State *l, unsigned depth, struct metadata_reading *r);

/* A string is borrowed, and a number is formatted as Lua does. */
static struct str scalar_text(lua_State *l, int at, struct metadata_reading *r)
{
    if (lua_type(l, at) == LUA_TSTRING)
        return lua_text(l, at);
    return arena_printf(&r->arena, "%.14g", lua_tonumber(l, at));
}

/* A table is a list if its keys are 1, 2 and so on. */
static bool is_list(lua_State *l)
{
    size_t count = 0;

    for (lua_pushnil(l); lua_next(l, -2); lua_pop(l, 1))
        count++;
    return count > 0 && count == lua_objlen(l, -1);
}

static struct node *read_list(lua_State *l, unsigned depth, struct metadata_reading *r)
{
    struct node *list = node_new(&r->arena, NODE_LIST);

    for (size_t i = 1; i <= lua_objlen(l, -1); i++) {
        struct node *item;

        lua_rawgeti(l, -1, (int)i);
        item = read_value(l, depth, r);
        if (!item)
            return NULL;
        node_append(list, item);
        lua_pop(l, 1);
    }
    return list;
}

static struct node *read_map(lua_State *l, unsigned depth, struct metadata_reading *r)
{
    struct node *map = node_new(&r->arena, NODE_MAP);

    for (lua_pushnil(l); lua_next(l, -2); lua_pop(l, 1)) {
        struct node *member = lua_isstring(l, -2) ? read_value(l, depth, r) : NULL;
        struct str key;

        if (!member)
            return NULL;
        key = scalar_text(l, -2, r);
        node_set(map, arena_str(&r->arena, key), member);
    }
    return map;
}

/* Convert the value on top. Strings are copied, so that the limit counts each use of one. */
static struct node *read_value(lua_State *l, unsigned depth, struct metadata_reading *r)
{
    struct node *n;

    r->is_too_large = depth > DEPTH_MAX || r->arena.bytes > FACTS_BYTES_MAX;
    if (r->is_too_large)
        return NULL;
    switch (lua_type(l, -1)) {
    case LUA_TNIL:
        return node_new(&r->arena, NODE_NULL);
    case LUA_TBOOLEAN:
        return node_bool(&r->arena, lua_toboolean(l, -1));
    case LUA_TSTRING:
        return node_string(&r->arena, arena_str(&r->arena, lua_text(l, -1)));
    case LUA_TNUMBER:
        if (!isfinite(lua_tonumber(l, -1)))
            return node_new(&r->arena, NODE_NULL); /* JSON has no such number */
        n = node_new(&r->arena, NODE_NUMBER);
        n->text = arena_printf(&r->arena, "%.16g", lua_tonumber(l, -1));
        return n;
    case LUA_TTABLE:
        return is_list(l) ? read_list(l, depth + 1, r) : read_map(l, depth + 1, r);
    default:
        return NULL;
    }
}

/* metadata:set(filter, key, value) */
static int set_metadata(lua_State *l)
{
    struct stream_info *s = info_of(l, "dynamicMetadata");
    const struct str filter = lua_text(l, 2), key = lua_text(l, 3);
    struct metadata_reading r = {0};
    const struct node *value;

    luaL_argcheck(l, filter.n > 0, 2, "the name of a filter is empty");
    lua_settop(l, 4);
    luaL_checkstack(l, 2 * DEPTH_MAX + 8, "too many nested calls");
    arena_init(&r.arena);
    value = read_value(l, 0, &r);
    if (value)
        r.is_too_large = !facts_set(s->facts, filter, key, value);
    arena_done(&r.arena);
    if (r.is_too_large)
        return script_stop(l, "dynamic metadata");
    luaL_argcheck(l, value, 4, "metadata takes only strings, numbers, booleans and tables of them");
    return 0;
}

void lua_add_metadata(lua_State *l, struct lua_script *s)
{
    static const luaL_Reg dynamic[] = {{"get", get_metadata}, {"set", set_metadata}, {NULL, NULL}};
    static const luaL_Reg state[] = {{"get", get_state}, {"set", set_state}, {NULL, NULL}};
    static const luaL_Reg route[] = {{"get", get_nothing}, {NULL, NULL}};

    lua_add_type(l, s, "dynamicMetadata", dynamic, all_metadata);
    lua_add_type(l, s, "filterState", state, NULL);
    lua_add_type(l, s, "metadata", route, all_nothing);
}
