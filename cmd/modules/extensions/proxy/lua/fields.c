/* Headers and trailers as scripts see them. ":method" and the like are among the headers. Framing
 * headers can be read but not changed: the codec writes them. */
#include "cmd/modules/extensions/proxy/lua/lua_parts.h"

#include "mesh/base/bounded.h"
#include "proxy/http/implied_fields.h"

#define REQUEST_PSEUDO_COUNT 4
static const struct str request_names[REQUEST_PSEUDO_COUNT] = {
    STR_INIT(":authority"), STR_INIT(":path"), STR_INIT(":method"), STR_INIT(":scheme")};
static const struct str response_names[] = {STR_INIT(":status")};

static bool is_framing(struct str name)
{
    return str_eq(name, STR("content-length")) || str_eq(name, STR("transfer-encoding"));
}

/* ---- editing ---- */

static const char *edit_status(struct http_head *h, struct str value)
{
    uint64_t status;

    if (h->is_request || !str_uint(value, 200, 599, &status))
        return "\":status\" is that of a response, from 200 to 599";
    h->status = (unsigned)status;
    return NULL;
}

static const char *edit_authority(struct http_head *h, struct str value)
{
    struct str copy = arena_str(h->arena, value), authority;

    /* our own copy */
    if (http_check_authority((char *)(uintptr_t)copy.p, copy.n, &authority) || authority.n == 0)
        return "\":authority\" is no host";
    h->authority = authority;
    h->spelled_authority = STR_NONE;
    return NULL;
}

static const char *edit_path(struct http_head *h, struct str value)
{
    bool is_good = str_starts(value, STR("/"));

    for (size_t i = 0; i < value.n; i++)
        is_good = is_good && http_is_target_char(value.p[i]);
    if (!is_good)
        return "\":path\" begins with '/' and has neither blanks nor '#'";
    h->path = arena_str(h->arena, value);
    return NULL;
}

/* The method cannot be changed to or from CONNECT. */
static const char *edit_method(struct http_head *h, struct str value)
{
    if (!http_is_token(value) || str_eq(value, STR("CONNECT")) || http_is_connect(h))
        return "\":method\" is a word, and not CONNECT";
    h->method = arena_str(h->arena, value);
    return NULL;
}

static const char *edit_pseudo(struct http_head *h, struct str name, struct str value)
{
    if (str_eq(name, STR(":status")))
        return edit_status(h, value);
    if (!h->is_request)
        return "a response has \":status\" alone of these";
    if (str_eq(name, STR(":path")))
        return edit_path(h, value);
    if (str_eq(name, STR(":method")))
        return edit_method(h, value);
    if (str_eq(name, STR(":authority")) || str_eq(name, STR("host")))
        return edit_authority(h, value);
    if (!str_eq(name, STR(":scheme")) ||
        !(str_eq(value, STR("http")) || str_eq(value, STR("https"))))
        return str_eq(name, STR(":scheme")) ? "\":scheme\" is http or https"
                                            : "there is no such name with a colon";
    h->scheme = arena_str(h->arena, value);
    return NULL;
}

static bool is_pseudo(const struct http_head *h, struct str name)
{
    return str_starts(name, STR(":")) || (h->is_request && str_eq(name, STR("host")));
}

const char *lua_edit_field(struct http_head *h, struct str name, struct str value, bool replaces)
{
    struct str lower = arena_lower(h->arena, name);

    if (is_pseudo(h, lower))
        return edit_pseudo(h, lower, value);
    if (!http_is_token(lower))
        return "the name of a header has letters, digits and '-'";
    if (!http_is_value(value))
        return "the value of a header has no control characters";
    if (is_framing(lower))
        return NULL;
    if (replaces)
        http_set(h, lower, value);
    else
        http_add(h, lower, value);
    return NULL;
}

const char *lua_read_fields(lua_State *l, int at, struct http_head *h)
{
    const char *wrong = NULL;

    lua_pushnil(l);
    while (lua_next(l, at)) {
        const bool is_list = lua_istable(l, -1);
        struct str name;

        if (lua_type(l, -2) != LUA_TSTRING)
            luaL_error(l, "names of headers are texts");
        name = lua_text(l, -2);
        if (!is_list && !wrong)
            wrong = lua_edit_field(h, name, lua_text(l, lua_gettop(l)), false);
        for (int i = 1, count = is_list ? (int)lua_objlen(l, -1) : 0; i <= count && !wrong; i++) {
            lua_rawgeti(l, -1, i);
            wrong = lua_edit_field(h, name, lua_text(l, lua_gettop(l)), false);
            lua_pop(l, 1);
        }
        lua_pop(l, 1);
    }
    return wrong;
}

/* ---- objects ---- */

static bool is_of_type(lua_State *l, const char *type)
{
    int top = lua_gettop(l);
    bool is_equal;

    luaL_getmetatable(l, type);
    is_equal = lua_getmetatable(l, 1) && lua_rawequal(l, -1, -2);
    lua_settop(l, top);
    return is_equal;
}

static struct http_head *head_of(lua_State *l, struct lua_side **side)
{
    if (is_of_type(l, "trailers")) {
        *side = lua_this(l, "trailers");
        return (*side)->stage->trailers;
    }
    if (is_of_type(l, "requestHeaders")) {
        *side = lua_this(l, "requestHeaders");
        return (*side)->stage->run->request.head;
    }
    *side = lua_this(l, "headers");
    return (*side)->stage->head;
}

static struct http_head *head_to_edit(lua_State *l, struct lua_side **side)
{
    struct http_head *h = head_of(l, side);

    if (is_of_type(l, "requestHeaders"))
        luaL_error(l, "these headers can only be read");
    if (h == (*side)->stage->head && !(*side)->stage->has_head)
        luaL_error(l, "headers cannot be edited any more: they have gone on");
    return h;
}

/* A script may remove one of these and add it again. Meanwhile the head keeps the old value, so
 * that it is always valid, and a bit in `missing` hides it. Returns 0 for other names. */
static unsigned required_bit(const struct lua_side *x, const struct http_head *h, struct str name)
{
    if (h != x->stage->head)
        return 0;
    if (!h->is_request)
        return str_eq(name, STR(":status"));
    if (str_eq_nocase(name, STR("host")))
        name = STR(":authority");
    for (size_t i = 0; i < REQUEST_PSEUDO_COUNT; i++) {
        if (str_eq_nocase(name, request_names[i]))
            return 1u << i;
    }
    return 0;
}

/* Percent-encode the bytes that a header cannot carry. */
static struct str escape_controls(struct str value, struct arena *a)
{
    static const char digits[] = "0123456789ABCDEF";
    size_t n = 0;
    char *text;

    if (http_is_value(value))
        return value;
    text = ARENA_ARRAY(a, 3 * value.n, char);
    for (size_t i = 0; i < value.n; i++) {
        const unsigned char c = (unsigned char)value.p[i];

        if (http_is_value(str_sub(value, i, 1))) {
            NEXT_SLOT(text, n, 3 * value.n) = value.p[i];
            continue;
        }
        NEXT_SLOT(text, n, 3 * value.n) = '%';
        NEXT_SLOT(text, n, 3 * value.n) = digits[c >> 4];
        NEXT_SLOT(text, n, 3 * value.n) = digits[c & 15];
    }
    return (struct str){text, n};
}

/* A caller may have chosen the name or the value, so neither may let the message pass without the
 * rest of the script. */
static int edit(lua_State *l, bool replaces)
{
    struct lua_side *x;
    struct http_head *h = head_to_edit(l, &x);
    const char *wrong =
        lua_edit_field(h, lua_text(l, 2), escape_controls(lua_text(l, 3), h->arena), replaces);

    if (wrong) {
        x->has_failed_edit = true;
        return luaL_error(l, "%s", wrong);
    }
    x->missing &= ~required_bit(x, h, lua_text(l, 2));
    return 0;
}

static int add(lua_State *l)
{
    return edit(l, false);
}

static int replace(lua_State *l)
{
    return edit(l, true);
}

static int remove_field(lua_State *l)
{
    struct lua_side *x;
    struct http_head *h = head_to_edit(l, &x);
    struct str name = arena_lower(h->arena, lua_text(l, 2));

    x->resizes |= str_eq(name, STR("content-length"));
    x->missing |= required_bit(x, h, name);
    http_remove(h, name);
    return 0;
}

/* `scratch`: for numbers */
static bool find(const struct lua_side *x, const struct http_head *h, struct str name,
                 struct str *value, char scratch[STR_UINT_MAX])
{
    if (x->missing && (x->missing & required_bit(x, h, name)))
        return false;
    if (!h->is_request && str_eq(name, STR(":status"))) {
        *value = str_of_uint(h->status, scratch);
        return h->status > 0;
    }
    if (implied_field_get(h, name, value, scratch))
        return true;
    if (h->is_request && is_pseudo(h, name))
        return http_field_get(h, name, value) && value->n > 0;
    if (http_count(h, name) == 0)
        return false;
    *value = http_list(h, name, true, h->arena);
    return true;
}

static int get(lua_State *l)
{
    struct lua_side *x;
    const struct http_head *h = head_of(l, &x);
    char scratch[STR_UINT_MAX];
    struct str value;

    if (find(x, h, arena_lower(h->arena, lua_text(l, 2)), &value, scratch))
        lua_push(l, value);
    else
        lua_pushnil(l);
    return 1;
}

static int count_values(lua_State *l)
{
    struct lua_side *x;
    const struct http_head *h = head_of(l, &x);
    struct str name = arena_lower(h->arena, lua_text(l, 2)), value;
    char scratch[STR_UINT_MAX];
    size_t n = http_count(h, name);

    lua_pushinteger(l, (lua_Integer)(n ? n : find(x, h, name, &value, scratch)));
    return 1;
}

/* headers:getAtIndex(key, index), from 0 */
static int get_at(lua_State *l)
{
    struct lua_side *x;
    const struct http_head *h = head_of(l, &x);
    struct str name = arena_lower(h->arena, lua_text(l, 2)), value;
    lua_Integer index = luaL_checkinteger(l, 3);
    char scratch[STR_UINT_MAX];

    for (size_t i = 0; i < h->count && index >= 0; i++) {
        if (str_eq(h->fields[i].name, name) && index-- == 0) {
            lua_push(l, h->fields[i].value);
            return 1;
        }
    }
    if (index == 0 && http_count(h, name) == 0 && find(x, h, name, &value, scratch))
        lua_push(l, value);
    else
        lua_pushnil(l);
    return 1;
}

/* A status always has its usual phrase, which clients must ignore (RFC 9112, section 4). */
static int set_reason(lua_State *l)
{
    struct lua_side *x;

    (void)head_of(l, &x); /* reports misuse */
    return 0;
}

/* Pseudo-headers come first. The second upvalue is the position. */
static int next_field(lua_State *l)
{
    struct lua_side *x;
    const struct http_head *h = head_of(l, &x);
    size_t at = (size_t)lua_tointeger(l, lua_upvalueindex(2)),
           count = h->is_request ? COUNT(request_names) : COUNT(response_names);
    const struct str *names = h->is_request ? request_names : response_names;
    struct implied_fields implied = {0};
    char scratch[STR_UINT_MAX];
    struct http_field f = {0};

    if (h == x->stage->trailers)
        count = 0; /* trailers have none */
    implied_fields_of(h, &implied);
    while (at < count && !find(x, h, names[at], &f.value, scratch))
        at++;
    if (at < count)
        f.name = names[at];
    else if (at - count < implied.count)
        f = implied.items[at - count];
    else if (at - count - implied.count < h->count)
        f = h->fields[at - count - implied.count];
    else
        return 0;
    lua_pushinteger(l, (lua_Integer)at + 1);
    lua_replace(l, lua_upvalueindex(2));
    lua_push(l, f.name);
    lua_push(l, f.value);
    return 2;
}

static int all_fields(lua_State *l)
{
    struct lua_side *x;

    (void)head_of(l, &x); /* reports misuse early */
    lua_pushvalue(l, lua_upvalueindex(1));
    lua_pushinteger(l, 0);
    lua_pushcclosure(l, next_field, 2);
    lua_pushvalue(l, 1);
    lua_pushnil(l);
    return 3;
}

void lua_add_fields(lua_State *l, struct lua_script *s)
{
    static const luaL_Reg methods[] = {
        {"add", add},
        {"get", get},
        {"getAtIndex", get_at},
        {"getNumValues", count_values},
        {"remove", remove_field},
        {"replace", replace},
        {"setHttp1ReasonPhrase", set_reason},
        {NULL, NULL},
    };

    lua_add_type(l, s, "headers", methods, all_fields);
    lua_add_type(l, s, "requestHeaders", methods, all_fields);
    lua_add_type(l, s, "trailers", methods, all_fields);
}
