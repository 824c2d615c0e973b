/* The text of a Lua script, as it is searched for methods that weft lacks. */
#include <string.h>

#include "mesh/expr/script.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const char *name = script_unsupported_call((struct str){(const char *)data, size});

    if (name && !memmem(data, size, name, strlen(name)))
        __builtin_trap();
    return 0;
}
