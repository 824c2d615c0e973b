#include "cmd/operation/change_order.h"

#include "cmd/cli/get_pages.h"
#include "cmd/cli/tell.h"
#include "cmd/operation/change_wait.h"
#include "mesh/base/duration.h"
#include "mesh/base/limits.h"

#define WAIT_DEFAULT "2m"

void order_init(struct order *o, const struct args *a, const char *method)
{
    *o = (struct order){.method = method, .type = FILES_TYPE};
    call_init(&o->call, a);
    buf_init(&o->path, GET_PATH_BYTES);
    buf_init(&o->body, (size_t)LIMIT_APPLY_BYTES * 2);
}

int order_done(struct order *o, int code)
{
    buf_done(&o->path);
    buf_done(&o->body);
    return call_done(&o->call, code);
}

int order_read_flags(struct order *o)
{
    static const struct {
        const char *flag, *parameter;
        bool is_switch;
    } passed[] = {
        {"dry-run", "dryRun", true},
        {"message", "message", false},
        {"expect-revision", "expectRevision", false},
        {"confirm", "confirm", false},
        {"owner", "owner", false},
        {"prune", "prune", true},
        {"take-over", "takeOver", true},
    };
    const struct args *a = o->call.args;
    int64_t ns;

    if (!args_wants_json(a, &o->is_json))
        return EXIT_USAGE;
    if ((args_has(a, "prune") || args_has(a, "take-over")) && !args_has(a, "owner"))
        return tell_error(o->call.args, EXIT_USAGE, "--prune and --take-over need --owner NAME");
    if (args_has(a, "dry-run") && (args_has(a, "wait") || args_has(a, "confirm")))
        return tell_error(o->call.args, EXIT_USAGE,
                          "--dry-run changes nothing, so it takes neither --wait nor --confirm");
    if (args_has(a, "timeout") && !args_has(a, "wait"))
        return tell_error(o->call.args, EXIT_USAGE, "--timeout needs --wait");
    if (!duration_parse(str_from(args_text(a, "timeout", WAIT_DEFAULT)), &ns) || ns < 1000000)
        return tell_error(o->call.args, EXIT_USAGE, "--timeout is a duration such as 30s");
    o->wait_ms = args_has(a, "wait") ? ns / 1000000 : 0;
    for (size_t i = 0; i < COUNT(passed); i++) {
        const char *value = args_text(a, passed[i].flag, "");

        if (passed[i].is_switch ? args_has(a, passed[i].flag) : *value != '\0')
            get_add_query(&o->path, passed[i].parameter,
                          passed[i].is_switch ? STR("true") : str_from(value));
    }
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
    const struct args *a = o->call.args;
    int code;

    if (o->wait_ms)
        get_add_query(&o->path, "hosts", STR("away"));
    code = args_has(a, "dry-run") ? order_ask_dry_run(o) : order_ask(o);
    if (code >= 0)
        return code;
    show(o);
    code = change_check_hold(a, o->call.root);
    if (code >= 0)
        return code;
    if (!o->wait_ms)
        return EXIT_DONE;
    return (o->is_of_part ? change_wait_for_part : change_wait)(a, o->call.root, o->wait_ms,
                                                                o->is_json);
}
