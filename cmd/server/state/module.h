/* The hooks by which a module takes part in the server. Each may be NULL. */
#pragma once

struct server_module {
    const char *name;
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct server_module *const server_modules[];
