/* string.find, match, gmatch and gsub for scripts, by lua_pattern.h. Only script.c uses
 * this. */
#pragma once

struct lua_State;

/* The step budget of the running script, which patterns share. */
unsigned long script_steps_left(struct lua_State *l);
void script_spend(struct lua_State *l, unsigned long steps);

void script_add_strings(struct lua_State *l); /* in place of the library's */
