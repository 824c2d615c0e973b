/* The text of a Lua script, as it is searched for calls that will fail. */
#include "cmd/modules/extensions/common/script_calls.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_name(void *arg, enum script_call kind, struct str name)
{
    const struct str *code = arg;

    (void)kind;
    if (name.n == 0 || name.p < code->p || name.p + name.n > code->p + code->n)
        __builtin_trap();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str code = {(const char *)data, size};
    struct err err;
    struct script *empty = script_new(STR(" "), NULL, NULL, &err);

    script_review_calls(empty, code, check_name, &code);
    script_free(empty);
    return 0;
}
