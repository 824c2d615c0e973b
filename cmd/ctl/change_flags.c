#include "cmd/ctl/change_flags.h"

#include "cmd/common/tell.h"
#include "mesh/base/duration.h"

#define WAIT_MS 120000 /* without --timeout */

int change_read_timeout(const struct args *a, int64_t *ms)
{
    int64_t ns;

    if (!args_has(a, "timeout"))
        return -1;
    if (!duration_parse(str_from(args_text(a, "timeout", "")), &ns) || ns < 1000000)
        return tell_error(&a->user, EXIT_USAGE, "--timeout is a duration such as 30s");
    *ms = ns / 1000000;
    return -1;
}

int change_read_flags(const struct args *a, struct order_options *out)
{
    *out = (struct order_options){.is_dry_run = args_has(a, "dry-run"),
                                  .prunes = args_has(a, "prune"),
                                  .takes_over = args_has(a, "take-over"),
                                  .message = args_text(a, "message", NULL),
                                  .expect_revision = args_text(a, "expect-revision", NULL),
                                  .confirm = args_text(a, "confirm", NULL),
                                  .owner = args_text(a, "owner", NULL),
                                  .wait_ms = args_has(a, "wait") ? WAIT_MS : 0};
    if (args_has(a, "timeout") && !args_has(a, "wait"))
        return tell_error(&a->user, EXIT_USAGE, "--timeout needs --wait");
    return change_read_timeout(a, &out->wait_ms);
}

int order_read_flags(struct order *o)
{
    struct order_options options;
    const int code = change_read_flags(o->call.args, &options);

    return code < 0 ? order_set_options(o, &options) : code;
}
