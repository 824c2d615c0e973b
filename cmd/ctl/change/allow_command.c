/* weft allow: its flags and its output. */
#include "cmd/cli/output.h"
#include "cmd/ctl/change_print.h"
#include "cmd/ctl/get.h"
#include "cmd/operation/allow.h"

static void print_preview(const struct order *o)
{
    if (!output_is_json(o->call.args))
        change_print_preview(o->call.root);
}

static void print_no_change(const struct call *c, const struct node *result)
{
    if (output_is_json(c->args))
        output_node(result);
}

static int allow_run(const struct args *a)
{
    static const struct allow_front front = {.show_preview = print_preview,
                                             .show_change = change_print_order,
                                             .show_no_change = print_no_change};
    struct allow_options options = {.caller = a->rest[0],
                                    .service = a->rest[1],
                                    .ns = args_text(a, "namespace", "default"),
                                    .removes = args_has(a, "remove"),
                                    .keeps = args_has(a, "keep"),
                                    .forces = args_has(a, "force")};
    const int code = change_read_flags(a, &options.order);

    return code < 0 ? allow_change(&a->user, &options, &front) : code;
}

static const struct flag flags[] = {
    {"remove", 0, FLAG_SWITCH, NULL, "Remove the caller from the service's policies."},
    {"keep", 0, FLAG_SWITCH, NULL, "Let a first policy also allow the service's known callers."},
    {"force", 0, FLAG_SWITCH, NULL, "Create a first policy although it refuses known callers."},
    GET_NAMESPACE_FLAG,
    CHANGE_FLAGS,
};

const struct command allow_command = {
    "allow",
    "CALLER SERVICE [flags]",
    "Let one caller call a service, or stop that.",
    "Adds the caller to the service's own AuthorizationPolicy, for all methods, paths and ports, "
    "and creates that policy if there is none. The difference and the recent calls that it affects "
    "are printed first. A first policy refuses all other callers, so it needs --keep or --force if "
    "the service has had others.\n\n"
    "CALLER is a service or a gateway, host:NAME for the programs that call as their host, an "
    "address, a SPIFFE ID, or '*' for every member. A service of another namespace is "
    "NAMESPACE/NAME, and one of a cluster has its full host name. The exit code is 1 if another "
    "rule still decides otherwise.\n\n"
    "  weft allow shop orders\n"
    "  weft allow shop orders --dry-run\n"
    "  weft allow billing/invoices orders --remove",
    flags,
    COUNT(flags),
    2,
    2,
    allow_run};
