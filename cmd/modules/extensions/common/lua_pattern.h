/* Lua 5.1 patterns (Lua manual, 5.4.1) with a step limit. Hostile input can make a harmless pattern
 * backtrack for hours, and the library's matcher cannot be interrupted.
 *
 * Flow:      script.c builds string.find, match, gmatch and gsub on it.
 * Threads:   any; the function is pure.
 */
#pragma once

#include "mesh/base/str.h"

#define LUA_CAPTURES 32 /* at most, as in Lua */

struct lua_capture {
    struct str text;
    bool is_position; /* "()": text.p is where it stands */
    bool is_open;     /* lacks its ')'; reading it is an error */
};

struct lua_match {
    struct str text, pattern; /* settable */
    unsigned long steps;      /* in: the step limit; out: the steps left */
    struct str whole;         /* of a match, like the captures */
    struct lua_capture captures[LUA_CAPTURES];
    size_t capture_count;
    /* what is wrong with the pattern, or that no steps are left; NULL: nothing */
    const char *wrong;
    unsigned depth;
};

/* Match at `at`, which may be the end of the text. The caller handles a leading '^'. */
bool lua_match_at(struct lua_match *m, size_t at);
