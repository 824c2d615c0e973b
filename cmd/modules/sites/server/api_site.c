/* Turns a request into the arguments of weft publish, and its results into the response. */
#include "cmd/common/tell.h"
#include "cmd/modules/sites/common/publish.h"
#include "cmd/modules/sites/server/api_sites.h"
#include "cmd/operation/tree.h"
#include "cmd/server/api/dispatch/operation.h"

/* Limit (Documents): Values in a request for a site, such as hosts and allowed addresses.
 * If exceeded: 422. */
#define SITE_VALUES_MAX 2000u

const char *const api_site_query[] = {OPERATION_QUERY, NULL};

#define TYPE_OF_SWITCH          REQUEST_BOOL
#define TYPE_OF_TEXT            REQUEST_TEXT
#define TYPE_OF_REPEATED        REQUEST_TEXTS
#define FORM_OF_SWITCH(value)   ""
#define FORM_OF_TEXT(value)     " The value is as " value " of `weft publish`."
#define FORM_OF_REPEATED(value) " Each item is as " value " of `weft publish`."

const struct request_member api_site_body[] = {
    {"hosts", REQUEST_TEXTS, .about = "Further host names."},
#define SETTING(id, member, flag, letter, kind, value, removal, separator, help)                   \
    {member, TYPE_OF_##kind, .about = help FORM_OF_##kind(value)},
#include "cmd/modules/sites/plan/settings.def"
#undef SETTING
    {0},
};

/* The first host is in the path, and may be repeated. False stands for the switch that removes a
 * setting, if there is one. */
static void add_member(struct site_spec *site, const struct node *member, struct arena *a)
{
    enum site_setting id = SET_HOSTS;

    while (!str_eq(member->key, str_from(site_settings[id].member)))
        id++;
    for (const struct node *n = member->first; n; n = n->next) {
        if (id != SET_HOSTS || !str_eq_nocase(n->text, site->first->text))
            site_add(site, id, n->text, a);
    }
    if (site_settings[id].kind == SITE_TEXT)
        site_add(site, id, member->text, a);
    if (member->kind == NODE_BOOL && str_eq(member->text, STR("true")))
        site_add(site, id, STR_NONE, a);
    else if (member->kind == NODE_BOOL && site_settings[id].removal)
        site_add(site, site_settings[id].removal, STR_NONE, a);
}

/* The dispatcher has checked the body against its table. Returns -1, or an exit code. */
static int read_body(const struct api_user *user, const struct operation_input *in,
                     struct arena *arena, struct site_spec *out)
{
    size_t count = 0;

    site_add(out, SET_HOSTS, str_from(in->params[0]), arena);
    for (const struct node *n = in->body->first; n; n = n->next)
        add_member(out, n, arena);
    for (const struct site_value *v = out->first; v; v = v->next) {
        if (str_has(v->text, '\0'))
            return tell_error(user, EXIT_USAGE, "a value has the character NUL");
        if (++count > SITE_VALUES_MAX)
            return tell_error(user, EXIT_USAGE, "the request has more than %u values",
                              SITE_VALUES_MAX);
    }
    return -1;
}

/* Return the body that would make the site. */
static struct node *body_of(const struct site_spec *site, struct arena *a)
{
    struct node *body = node_new(a, NODE_MAP);

    for (const struct site_value *v = site->first; v; v = v->next) {
        const struct site_setting_row *row = &site_settings[v->setting];

        if (row->kind == SITE_REPEATED)
            tree_add_text(a, body, row->member, v->text);
        else
            tree_put(body, str_from(row->member),
                     row->kind == SITE_SWITCH ? node_bool(a, true) : node_string(a, v->text));
    }
    return body;
}

static void show_change(const struct call *change, const struct node *documents)
{
    (void)documents; /* the results have their differences */
    operation_show_change(change->user, change->root);
}

/* A site that is read is the response; one that was changed is a member of it. */
static void show_site(const struct call *c, const struct node *site,
                      const struct site_spec *settings)
{
    struct arena arena;

    if (!settings) {
        operation_show(c->user, STR("site"), site);
        return;
    }
    for (const struct node *n = site->first; n; n = n->next)
        operation_show(c->user, n->key, n);
    arena_init(&arena);
    operation_show(c->user, STR("settings"), body_of(settings, &arena));
    arena_done(&arena);
}

static void show_refused(const struct call *dry_run)
{
    operation_show(dry_run->user, STR("forcedResults"), node_path(dry_run->root, "results"));
}

static void show_undo(const struct call *c, int64_t revision)
{
    struct arena arena;

    arena_init(&arena);
    operation_show(c->user, STR("undoneBy"), node_number(&arena, revision));
    arena_done(&arena);
}

static const struct publish_front site_front = {.show_change = show_change,
                                                .show_site = show_site,
                                                .show_refused = show_refused,
                                                .show_undo = show_undo};

static int run_on_site(const struct api_user *user, const struct operation_input *in,
                       publish_fn *action)
{
    struct site_spec site = {0};
    struct arena arena;
    int code;

    arena_init(&arena);
    code = read_body(user, in, &arena, &site);
    if (code < 0)
        code = action(user, &in->options, &site, &site_front);
    arena_done(&arena);
    return code;
}

static int read_site(const struct api_user *user, const struct operation_input *in)
{
    return run_on_site(user, in, publish_show);
}

static int change_site(const struct api_user *user, const struct operation_input *in)
{
    return run_on_site(user, in, publish_change);
}

static int remove_site(const struct api_user *user, const struct operation_input *in)
{
    return run_on_site(user, in, publish_remove);
}

void api_get_site(struct api_call *c)
{
    operation_start(c, read_site);
}

void api_put_site(struct api_call *c)
{
    operation_start(c, change_site);
}

void api_delete_site(struct api_call *c)
{
    operation_start(c, remove_site);
}
