/* Sandboxed Lua scripts, which can neither reach the host nor stall it.
 *
 * Flow:      wasm.c loads a script to validate a document. lua.c
 *            loads one for each worker and runs its functions as coroutines.
 * Language:  Lua 5.1 with LuaJIT's extensions, interpreted, because compiled code cannot be
 *            interrupted. The libraries are string, table, math, bit, coroutine, the clock and
 *            getenv of os, and debug.traceback. Nothing reads files, loads code or starts programs.
 * Ownership: the creator's.
 * Threads:   one at a time.
 * Limits:    LIMIT_SCRIPT_BYTES of memory, and LIMIT_SCRIPT_STEPS instructions for a message. A
 *            script that reaches a limit is stopped; pcall does not catch that.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* The global with which a script chooses what its own errors do to a request. */
#define SCRIPT_FAIL_STRATEGY "weft_fail_strategy"
/* The globals with which it sets its limits. They are read once, after loading. */
#define SCRIPT_MAX_STEPS "weft_max_steps"
#define SCRIPT_MAX_BODY  "weft_max_body_bytes"

struct lua_State;
struct script;

/* Compiles `code` and runs it once, so that its functions are there; `prepare` (NULL: nothing) adds
 * names before that. NULL: it does not compile, or fails at once; the message begins with "line N:
 * ". */
struct script *script_new(struct str code, void (*prepare)(struct lua_State *l, void *arg),
                          void *arg, struct err *err);
void script_free(struct script *s); /* NULL is fine */
struct lua_State *script_state(struct script *s);

bool script_has(struct script *s, const char *function);
bool script_defines(struct script *s, const char *global);
/* Does the global exist, and has it this member, if `member` is not empty and it is a table? */
bool script_knows(struct script *s, struct str global, struct str member);
/* True unless SCRIPT_FAIL_STRATEGY is now "FAIL_OPEN". */
bool script_fails_closed(struct script *s);
size_t script_body_bytes_max(const struct script *s);
/* Push a global of the script. The look-up is raw, because an __index function would run without
 * limits and without protection. */
void script_push(struct lua_State *coroutine, const char *function);

/* Starts or resumes a coroutine of the script with the `args` on top of its stack. `*steps` is the
 * running total for the message. After SCRIPT_FAILED the error is on top of the coroutine's stack.
 */
enum script_result {
    SCRIPT_DONE,
    SCRIPT_YIELDED,
    SCRIPT_FAILED,
    SCRIPT_SPENT /* it has reached a limit, and must not go on */
};
enum script_result script_resume(struct script *s, struct lua_State *coroutine, int args,
                                 unsigned *steps);
bool script_sets_steps(const struct script *s); /* by SCRIPT_MAX_STEPS */
/* Raise the limit of steps for the next script_resume. */
void script_allow_steps(struct script *s, unsigned steps);
/* After SCRIPT_SPENT: the limit that it has reached, such as "steps". */
const char *script_limit(const struct script *s);
/* From a C function of the script: stop it at a limit of that function, which is a literal. */
int script_stop(struct lua_State *l, const char *limit);
bool script_is_broken(const struct script *s); /* it has run out of memory and must be replaced */
size_t script_bytes(const struct script *s);
