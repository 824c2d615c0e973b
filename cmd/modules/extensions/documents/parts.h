/* The hooks of the analysis and of the compiler, as mesh/kinds/module.h describes them. */
#pragma once

#include "mesh/kinds/module.h"

void extensions_check(struct world *w, const struct check *c, const struct object *o);

void *extensions_compile_begin(struct compiler *b);
void extensions_compile_listener(void *state, struct compiler *b, const struct local_service *s,
                                 struct listener *l);
void extensions_compile_end(void *state);
