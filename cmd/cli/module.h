/* The hooks by which a module takes part in the command line. Each may be NULL. */
#pragma once

struct cli_module {
    const char *name;
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct cli_module *const cli_modules[];
