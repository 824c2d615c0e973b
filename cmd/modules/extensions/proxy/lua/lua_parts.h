/* Private to the Lua engine; the public interface is lua.h.
 *
 * Flow:    lua.c runs scripts. handle.c has the stream handle, fields.c headers and trailers,
 *          info.c the stream info and the connection, tls.c certificates and signatures,
 *          metadata.c the request's facts, and stats.c the script's metrics.
 * Objects: a script can keep an object beyond its request. So an object holds the id of its message
 *          instead of a pointer, and works only while the function for that message runs.
 */
#pragma once

#include <luajit-2.1/lauxlib.h>

#include "cmd/modules/extensions/common/script.h"
#include "cmd/modules/extensions/proxy/lua/lua.h"

/* What a function waits for. */
enum lua_wait {
    LUA_WAITS_NOT,
    LUA_WAITS_BODY,
    LUA_WAITS_CHUNK,
    LUA_WAITS_TRAILERS,
    LUA_WAITS_CALL,
    LUA_WAITS_RULES,
    LUA_REPLIES
};

/* The function of a script on one message. */
struct lua_side {
    struct lua_script *script;
    struct extension_stage *stage;
    lua_State *l;  /* its coroutine; NULL: it has ended, or there is none */
    int reference; /* keeps the coroutine alive */
    uint64_t id;
    uint64_t piece; /* the number of the current piece of the body */
    unsigned steps;
    unsigned steps_earned; /* by the bytes that it was given, and not used yet */
    unsigned missing;      /* a bit for each pseudo-header that was removed and not set again */
    enum lua_wait waits;
    bool always_wraps; /* body(true) */
    bool has_streamed, keeps_duplicates;
    bool has_responded;        /* respond() was called, even if it failed */
    bool has_failed_edit;      /* it has tried a change that cannot be made */
    bool resizes;              /* the script has removed content-length */
    struct pending_call *call; /* one that waits for rules */
};

struct lua_script {
    struct script *code; /* NULL: it could not be loaded here */
    struct str name;
    unsigned refs;
    uint64_t last_id;
    struct lua_side *current; /* whose function runs */
    int64_t reported_ms;      /* when a failure was last logged */
    unsigned unreported;
    struct problem *problem;
    struct problem *bypass_note; /* lasts until the script is changed */
};

/* Of one request. */
struct lua_run {
    struct lua_script *script;
    struct lua_side request, response;
};

struct lua_object {
    uint64_t id, piece;
};

static inline struct lua_run *lua_run_of(const struct extension_run *r)
{
    return (void *)(uintptr_t)r->state;
}

/* Return the message of the first argument, an object of this type. Raises an error if the function
 * for that message is not running. */
struct lua_side *lua_this(lua_State *l, const char *type);
/* Like lua_this, for a method that yields: it also rejects the script's own coroutines. */
struct lua_side *lua_waiting(lua_State *l, const char *type);
void lua_push_object(struct lua_side *x, lua_State *l, const char *type);
struct str lua_text(lua_State *l, int at); /* an argument */
void lua_push(lua_State *l, struct str s);

/* The methods of a type, and of `pairs` (NULL: it has none). They find the script in their first
 * upvalue. */
void lua_add_type(lua_State *l, struct lua_script *s, const char *type, const luaL_Reg *methods,
                  lua_CFunction pairs);

/* More methods for a type that exists. */
void lua_add_methods(lua_State *l, struct lua_script *s, const char *type, const luaL_Reg *methods);
/* One more, which finds `number` in its second upvalue. */
void lua_add_numbered(lua_State *l, struct lua_script *s, const char *type, const char *name,
                      lua_CFunction method, size_t number);

void lua_add_handle(lua_State *l, struct lua_script *s);
void lua_add_fields(lua_State *l, struct lua_script *s);
void lua_add_info(lua_State *l, struct lua_script *s);
void lua_add_tls(lua_State *l, struct lua_script *s);
void lua_add_stats(lua_State *l, struct lua_script *s);
void lua_add_metadata(lua_State *l, struct lua_script *s);

/* Fields from a table {name = value, or a list of values}; ":status" and the like, too. Errors are
 * Lua's. */
/* Returns what is wrong with the first header that HTTP cannot carry, or NULL. */
const char *lua_read_fields(lua_State *l, int at, struct http_head *h);
/* Add or replace a field. Returns an error message, or NULL. */
const char *lua_edit_field(struct http_head *h, struct str name, struct str value, bool replaces);

/* Push the two results of httpCall. */
int lua_push_response(struct lua_side *x, struct proxy_call *c);
/* Retry the call that waited for rules. Returns true if it has started or still waits. */
bool lua_retry_call(struct lua_side *x);
