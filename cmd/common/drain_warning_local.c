/* The warning that a host prints, whose remedy is a command of that host. */
#include "cmd/common/drain_warning.h"

struct str drain_local_warning(struct str name, bool is_of_version, struct str drained,
                               struct arena *a)
{
    if (is_of_version)
        return arena_printf(
            a, "no other host serves this version of %.*s, so calls that a rule sends to it fail",
            STR_ARG(name));
    return arena_printf(a, "no other host serves %.*s, so calls to it fail until weft undrain %.*s",
                        STR_ARG(name), STR_ARG(drained.n ? drained : STR("--all")));
}
