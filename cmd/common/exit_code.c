#include "cmd/common/exit_code.h"

#include "mesh/base/limits.h"
#include "mesh/format/findings.h"
#include "mesh/os/log.h"

int command_findings(const struct findings *f, struct err *err)
{
    bool has_first = false;
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    for (const struct finding *one = f->first; one; one = one->next) {
        bool is_error = one->severity == SEVERITY_ERROR;

        if (is_error && !has_first) {
            has_first = true; /* the err, which is printed by who handles it */
            continue;
        }
        buf_clear(&b);
        finding_print(one, &b);
        log_tell(is_error ? LOG_ERROR : LOG_WARN, buf_str(&b));
    }
    buf_done(&b);
    return findings_err(f, err);
}

int command_exit_code(const struct err *err)
{
    switch (err->code) {
    case ERR_INVALID:
    case ERR_UNSUPPORTED:
    case ERR_LIMIT:
    case ERR_FULL:
        return EXIT_REFUSED;
    case ERR_MISSING:
        return EXIT_NOT_FOUND;
    case ERR_CONFLICT:
        return EXIT_CONFLICT;
    case ERR_DENIED:
        return EXIT_DENIED;
    case ERR_IO:
    case ERR_UNKNOWN:
    case ERR_NOT_WRITER:
    case ERR_NONE:
        return EXIT_UNREACHABLE;
    }
    return EXIT_UNREACHABLE;
}
