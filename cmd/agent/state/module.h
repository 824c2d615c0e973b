/* The hooks by which a module takes part in the agent. Each may be NULL. */
#pragma once

struct agent_module {
    const char *name;
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct agent_module *const agent_modules[];
