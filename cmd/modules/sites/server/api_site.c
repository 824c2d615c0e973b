/* Sites in the server: the API of weft publish, their problems, and the watch over a change. This
 * file turns a request into the options of that command, and its results into the response. */
#include "cmd/common/tell.h"
#include "cmd/modules/sites/common/publish.h"
#include "cmd/modules/sites/server/api_sites.h"
#include "cmd/modules/sites/server/site_problems.h"
#include "cmd/operation/tree.h"
#include "cmd/server/api/dispatch/operation.h"
#include "cmd/server/api/dispatch/peer_query.h"

/* Limit (Documents): Values in a request for a site, such as hosts and allowed addresses.
 * If exceeded: 422. */
#define SITE_VALUES_MAX 2000u

static const char *const api_site_query[] = {OPERATION_QUERY, NULL};

#define TYPE_OF_SWITCH          REQUEST_BOOL
#define TYPE_OF_TEXT            REQUEST_TEXT
#define TYPE_OF_REPEATED        REQUEST_TEXTS
#define FORM_OF_SWITCH(value)   ""
#define FORM_OF_TEXT(value)     " The value is as " value " of `weft publish`."
#define FORM_OF_REPEATED(value) " Each item is as " value " of `weft publish`."

static const struct request_member api_site_body[] = {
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

static void api_get_site(struct api_call *c)
{
    operation_start(c, read_site);
}

static void api_put_site(struct api_call *c)
{
    operation_start(c, change_site);
}

static void api_delete_site(struct api_call *c)
{
    operation_start(c, remove_site);
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/sites", ACCESS_VIEW, api_list_sites,
     .summary = "List the sites of `weft publish`", .place = API_PREFERS_WRITER, .query = api_sites_query,
     .peer_query = PEER_QUERY_STATES | PEER_QUERY_GATEWAYS,
     .details = "Each has `hosts`, `destination`, `gateways` and `certificate`, whose state is "
                "`incomplete` if it `lacks` a host. A site with "
                "`restrictions` has `bypass` if its service accepts plaintext, with "
                "`loopbackOnly` if its programs listen only on loopback; `bypasses` has these for all its services, and `gaps` says what the restrictions miss. `problem` says why a site does not answer. The response also "
                "has the `gateways`, `providers` and `dnsZones` that a site can use."},
    {"GET", "/v1/sites/{site}", ACCESS_VIEW, api_get_site, .summary = "Read a site",
     .place = API_ANY_SERVER, .details = "Its `settings` are the body that would make it."},
    {"PUT", "/v1/sites/{site}", ACCESS_EDIT, api_put_site, .summary = "Create or change a site",
     .place = API_ANY_SERVER, .query = api_site_query, .body = api_site_body, .body_name = "SiteSettings",
     .details = "It [does what `weft publish` does](http-api.md#sites-and-callers)."},
    {"DELETE", "/v1/sites/{site}", ACCESS_EDIT, api_delete_site, .summary = "Remove a site",
     .place = API_ANY_SERVER, .query = api_site_query},
    {"GET", "/v1/credentials/status", ACCESS_VIEW, api_list_credential_status, .filters = true,
     .summary = "List the certificates of Credentials", .place = API_PREFERS_WRITER,
     .query = api_credential_status_query,
     .details = "A `certificate` has `state` (`valid`, `expired`, `former` or `missing`), `names`, "
                "`issuer` and `notAfter`; with ACME also `ordering`, `problem` and `nextOrder`."},
    {"POST", "/v1/namespaces/{ns}/credentials/{name}/order", ACCESS_ADMIN, api_order_certificate,
     .summary = "End the pause after a failed ACME order",
     .details = "A certificate that is not due is replaced only with `renew`.", .query = api_order_query},
    {0},
};
/* clang-format on */

const struct server_module sites_server = {
    .problems = site_problems,
    .on_apply = site_watch_on_apply,
    .routes = routes,
};
