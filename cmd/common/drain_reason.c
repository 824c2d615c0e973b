#include "cmd/common/drain_reason.h"

#include "mesh/base/printable.h"

int drain_check_reason(struct str reason, struct err *err)
{
    struct str rest = reason;

    while (rest.n > 0 && printable_size(rest) > 0)
        rest = str_sub(rest, printable_size(rest), rest.n);
    if (rest.n > 0 || reason.n > DRAIN_REASON_BYTES)
        return err_set(err, ERR_INVALID, "the reason must be one line of up to %u bytes",
                       DRAIN_REASON_BYTES);
    return 0;
}
