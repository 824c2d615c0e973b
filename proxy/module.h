/* The hooks by which a module takes part in the proxy. Each may be NULL. */
#pragma once

struct proxy_module {
    const char *name;
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct proxy_module *const proxy_modules[];
