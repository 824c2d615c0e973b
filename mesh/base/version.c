#include "mesh/base/version.h"

#include <string.h>

#define VERSION_BYTES 64u /* the rest does not count */

const char *version_commit = "unknown";

int version_compare(struct str a, struct str b)
{
    char x[VERSION_BYTES], y[VERSION_BYTES];

    str_fit(x, sizeof(x), a);
    str_fit(y, sizeof(y), b);
    return strverscmp(x, y);
}
