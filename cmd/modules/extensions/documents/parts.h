/* What the files of this folder share. mesh/kinds/module.h describes the hooks. */
#pragma once

#include "cmd/modules/extensions/documents/wasm.h"
#include "mesh/kinds/module.h"

static inline bool is_extension(const struct object *o)
{
    return o->meta.kind->id == KIND_WASM_PLUGIN || o->meta.kind->id == KIND_TRAFFIC_EXTENSION;
}

/* Return a document of either kind as a TrafficExtension. It points into the document. */
struct traffic_extension extension_of(const struct object *o);
bool extension_script_refuses(const struct lua_code *lua, enum plugin_phase phase);

void extensions_check(struct world *w, const struct check *c, const struct object *o);

void *extensions_compile_begin(struct compiler *b);
void extensions_compile_listener(void *state, struct compiler *b, const struct local_service *s,
                                 struct listener *l);
void extensions_compile_end(void *state);
