/* Turns a request into the arguments of weft allow, and its results into the response. */
#include "cmd/server/api/routes/api_callers.h"

#include "cmd/operation/allow.h"
#include "cmd/server/api/dispatch/operation.h"

const char *const api_caller_query[] = {OPERATION_QUERY, "expectRevision", "confirm", NULL};

const struct request_member api_allow_body[] = {
    {"keep", REQUEST_BOOL, .offset = 0}, {"force", REQUEST_BOOL, .offset = 0}, {0}};

/* It has the calls that the change affects, which the change itself does not report. */
static void show_preview(const struct order *o)
{
    if (node_path(o->call.root, "calls"))
        operation_show(o->call.args, STR("calls"), node_path(o->call.root, "calls"));
}

static void show_order(const struct order *o)
{
    operation_show_change(o->call.args, o->call.root);
}

static int change_caller(const struct args *a)
{
    return allow_change(a, &(struct allow_front){show_preview, show_order, operation_show_change});
}

static void start_on_caller(struct api_call *c, bool removes)
{
    static const char *const passed[][2] = {{"expectRevision", "expect-revision"},
                                            {"confirm", "confirm"}};
    struct operation *o = operation_new(c);
    struct str value;

    if (!o)
        return;
    operation_add_argument(o, c->params[2]);
    operation_add_argument(
        o, arena_printf(&c->arena, "%.*s/%.*s", STR_ARG(c->params[0]), STR_ARG(c->params[1])));
    operation_add_flag(o, STR("namespace"), c->params[0]);
    for (size_t i = 0; i < COUNT(passed); i++) {
        if (reply_query(c->r, str_from(passed[i][0]), &c->arena, &value))
            operation_add_flag(o, str_from(passed[i][1]), value);
    }
    for (const struct node *n = c->body->first; n; n = n->next) {
        if (str_eq(n->text, STR("true")))
            operation_add_flag(o, n->key, STR_NONE);
    }
    if (removes)
        operation_add_flag(o, STR("remove"), STR_NONE);
    operation_start(o, change_caller);
}

void api_allow_caller(struct api_call *c)
{
    start_on_caller(c, false);
}

void api_disallow_caller(struct api_call *c)
{
    start_on_caller(c, true);
}
