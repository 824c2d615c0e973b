#include "cmd/common/tell.h"

#include "mesh/base/limits.h"
#include "mesh/base/printable.h"

static void tell_list(const struct api_user *user, enum tell_kind kind, const char *fmt, va_list ap)
    PRINTF_LIKE(3, 0);

static void tell_list(const struct api_user *user, enum tell_kind kind, const char *fmt, va_list ap)
{
    struct buf text;

    buf_init(&text, LIMIT_APPLY_BYTES);
    buf_vprintf(&text, fmt, ap);
    user->tell(user, kind, buf_str(&text));
    buf_done(&text);
}

void tell(const struct api_user *user, enum tell_kind kind, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    tell_list(user, kind, fmt, ap);
    va_end(ap);
}

int tell_error(const struct api_user *user, int code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    tell_list(user, TELL_ERROR, fmt, ap);
    va_end(ap);
    return code;
}

int tell_failure(const struct api_user *user, const struct err *err)
{
    return tell_error(user, command_exit_code(err), "%s", err->text);
}

void tell_progress(const struct api_user *user, struct str line)
{
    if (user->progress)
        user->progress(line);
}

void tell_escape(struct buf *out, struct str s)
{
    while (s.n > 0) {
        size_t n = printable_size(s);

        if (n > 0)
            buf_add(out, str_sub(s, 0, n));
        else
            buf_printf(out, "\\x%02x", (unsigned char)*s.p);
        s = str_sub(s, MAX(n, 1u), s.n);
    }
}
