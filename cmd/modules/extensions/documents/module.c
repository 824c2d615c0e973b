/* Istio's kinds WasmPlugin and TrafficExtension. The compiler adds their Lua scripts and
 * WebAssembly modules to the listeners of the workloads that they select. */
#include "mesh/kinds/module.h"

#include "cmd/modules/extensions/documents/filter_hooks.h"
#include "cmd/modules/extensions/documents/parts.h"
#include "mesh/analysis/parts.h"

/* clang-format off */
#define EXTENSIONS "extensions.istio.io", {"v1alpha1"}

static const struct kind kinds[] = {
    {KIND_WASM_PLUGIN, "WasmPlugin", "wasmplugin", "wasmplugins", {NULL}, EXTENSIONS, true, &wasm_plugin_schema, FIELD_BUILT,
        wasm_plugin_validate,
        "A WebAssembly filter on the way of requests.",
        .filter = &extensions_filter_hooks},
    {KIND_TRAFFIC_EXTENSION, "TrafficExtension", "trafficextension", "trafficextensions", {NULL}, EXTENSIONS, true, &traffic_extension_schema, FIELD_BUILT,
        traffic_extension_validate,
        "A WebAssembly or Lua filter on the way of requests.",
        .filter = &extensions_filter_hooks},
};
/* clang-format on */

static const char *const annotations[] = {CLUSTERS_ANNOTATION,      FIRST_ANNOTATION,
                                          BACKGROUND_ANNOTATION,    VM_CONFIG_ANNOTATION,
                                          PLUGIN_CONFIG_ANNOTATION, NULL};

static void check(struct world *w, const struct check *c, const struct object *o)
{
    if (o->meta.kind->filter != &extensions_filter_hooks)
        return;
    selectors_check(w, c, o);
    extensions_check(w, c, o);
}

static const struct lasting_check lasting_checks[] = {
    {KIND_WASM_PLUGIN, check, 0, PROTECTING},
    {KIND_TRAFFIC_EXTENSION, check, 0, PROTECTING},
};

const struct document_module extensions_documents = {
    .kinds = kinds,
    .kind_count = COUNT(kinds),
    .annotations = annotations,
    .check = check,
    .lasting_checks = lasting_checks,
    .lasting_check_count = COUNT(lasting_checks),
    .compile_begin = extensions_compile_begin,
    .compile_listener = extensions_compile_listener,
    .compile_end = extensions_compile_end,
};
