/* No text of login.defs makes root a person. */
#include <stdlib.h>

#include "mesh/os/account.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const void *bytes = data;

    if (account_is_person(0, account_first_person((struct str){bytes, size})))
        abort();
    return 0;
}
