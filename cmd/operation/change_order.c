#include "cmd/operation/change_order.h"

#include "cmd/common/tell.h"
#include "cmd/operation/change_wait.h"
#include "mesh/base/limits.h"

void order_init(struct order *o, const struct api_user *user, const char *method)
{
    *o = (struct order){.method = method, .type = FILES_TYPE};
    call_init_for(&o->call, user);
    buf_init(&o->path, GET_PATH_BYTES);
    buf_init(&o->body, (size_t)LIMIT_APPLY_BYTES * 2);
}

int order_done(struct order *o, int code)
{
    buf_done(&o->path);
    buf_done(&o->body);
    return call_done(&o->call, code);
}

static void add_parameter(struct order *o, const char *name, const char *value)
{
    if (value && *value)
        get_add_query(&o->path, name, str_from(value));
}

int order_set_options(struct order *o, const struct order_options *options)
{
    if ((options->prunes || options->takes_over) && !options->owner)
        return tell_error(o->call.user, EXIT_USAGE, "--prune and --take-over need --owner NAME");
    if (options->is_dry_run && (options->wait_ms || options->confirm))
        return tell_error(o->call.user, EXIT_USAGE,
                          "--dry-run changes nothing, so it takes neither --wait nor --confirm");
    o->options = *options;
    add_parameter(o, "dryRun", options->is_dry_run ? "true" : NULL);
    add_parameter(o, "message", options->message);
    add_parameter(o, "expectRevision", options->expect_revision);
    add_parameter(o, "confirm", options->confirm);
    add_parameter(o, "owner", options->owner);
    add_parameter(o, "prune", options->prunes ? "true" : NULL);
    add_parameter(o, "takeOver", options->takes_over ? "true" : NULL);
    return -1;
}

int order_ask(struct order *o)
{
    buf_clear(&o->call.body);
    return call_ask(&o->call, o->method, buf_str(&o->path), "application/json", o->type,
                    buf_str(&o->body));
}

int order_ask_dry_run(struct order *o)
{
    buf_adds(&o->path, "&diff&hosts=all&calls");
    return order_ask(o);
}

int order_send(struct order *o, order_show_fn *show)
{
    const struct api_user *user = o->call.user;
    int code;

    if (o->options.wait_ms)
        get_add_query(&o->path, "hosts", STR("away"));
    code = o->options.is_dry_run ? order_ask_dry_run(o) : order_ask(o);
    if (code >= 0)
        return code;
    show(o);
    code = change_check_hold(user, o->call.root);
    if (code >= 0)
        return code;
    if (!o->options.wait_ms)
        return EXIT_DONE;
    return (o->is_of_part ? change_wait_for_part : change_wait)(user, o->call.root,
                                                                o->options.wait_ms, false);
}
