#include "mesh/base/metric_text.h"

void metric_head_str(struct buf *out, struct str name, struct str type, struct str help)
{
    if (help.n > 0)
        buf_printf(out, "# HELP %.*s %.*s\n", STR_ARG(name), STR_ARG(help));
    if (type.n > 0)
        buf_printf(out, "# TYPE %.*s %.*s\n", STR_ARG(name), STR_ARG(type));
}

const char *metric_head(struct buf *out, const char *name, const char *type, const char *help)
{
    metric_head_str(out, str_from(name), str_from(type), str_from(help));
    return name;
}
