/* Turns a request into the options of weft allow, and its results into the response. */
#include "cmd/operation/allow.h"
#include "cmd/server/api/dispatch/operation.h"
#include "cmd/server/api/routes/routes.h"

const char *const api_caller_query[] = {OPERATION_QUERY, "expectRevision", "confirm", NULL};

const struct request_member api_allow_body[] = {
    {"keep", REQUEST_BOOL, .offset = 0}, {"force", REQUEST_BOOL, .offset = 0}, {0}};

/* It has the calls that the change affects, which the change itself does not report. */
static void show_preview(const struct order *o)
{
    if (node_path(o->call.root, "calls"))
        operation_show(o->call.user, STR("calls"), node_path(o->call.root, "calls"));
}

static void show_order(const struct order *o)
{
    operation_show_change(o->call.user, o->call.root);
}

static void show_no_change(const struct call *c, const struct node *result)
{
    operation_show_change(c->user, result);
}

static int change_caller(const struct api_user *user, const struct operation_input *in,
                         bool removes)
{
    static const struct allow_front front = {.show_preview = show_preview,
                                             .show_change = show_order,
                                             .show_no_change = show_no_change,
                                             .is_of_server = true};
    struct allow_options options = {.caller = in->params[2],
                                    .ns = in->params[0],
                                    .removes = removes,
                                    .keeps = node_is_true(in->body, "keep"),
                                    .forces = node_is_true(in->body, "force"),
                                    .order = in->options};
    struct arena a;
    int code;

    arena_init(&a);
    options.service = arena_printf(&a, "%s/%s", in->params[0], in->params[1]).p;
    code = allow_change(user, &options, &front);
    arena_done(&a);
    return code;
}

static int add_caller(const struct api_user *user, const struct operation_input *in)
{
    return change_caller(user, in, false);
}

static int remove_caller(const struct api_user *user, const struct operation_input *in)
{
    return change_caller(user, in, true);
}

void api_allow_caller(struct api_call *c)
{
    operation_start(c, add_caller);
}

void api_disallow_caller(struct api_call *c)
{
    operation_start(c, remove_caller);
}
