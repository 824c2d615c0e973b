#include "cmd/modules/sites/common/publish.h"

#include "cmd/common/tell.h"
#include "cmd/modules/sites/common/publish_calls.h"
#include "cmd/modules/sites/common/publish_secure.h"
#include "cmd/modules/sites/common/publish_undo.h"
#include "cmd/modules/sites/plan/input.h"
#include "cmd/modules/sites/plan/plan.h"
#include "cmd/operation/change_wait.h"
#include "cmd/operation/tree.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/kinds/site.h"
#include "pki/cert.h"

#define NO_BACKEND "which service shall answer? weft publish HOST --to SERVICE[:PORT]"
#define WAIT_MS    120000 /* without --timeout, and at least by the server */
#define HOSTS_MS   3000   /* for the hosts of a restriction, at least */

struct publication {
    const struct api_user *user;
    const struct order_options *options;
    const struct publish_front *front;
    struct arena arena; /* of what outlasts an attempt */
    struct call call;   /* its arena holds the responses of one attempt */
    struct site_spec *request;
    struct str host; /* the first */
    int64_t end_ms;  /* of --timeout */
    struct site_plan plan;
    struct site_facts facts; /* on which the plan is based */
    struct node *lists;      /* the responses for facts.list, by their queries */
    int list_code;           /* -1, or the exit code of the first that has failed */
    struct node *guards;     /* the names of the hosts that enforce what the plan restricts */
    struct site_change change;
};

static bool waits(const struct publication *p)
{
    return p->front->waits || p->options->wait_ms > 0;
}

/* ---- the request ---- */

static bool sets(const struct publication *p, enum site_setting id)
{
    return site_seek(p->request->first, id) != NULL;
}

static bool names_backend(const struct publication *p)
{
    return sets(p, SET_TO) || sets(p, SET_PATH) || sets(p, SET_STRIP_PATH);
}

bool publish_refuse_settings(const struct api_user *user, const struct site_spec *site,
                             const char *where)
{
    bool has_any = false;

    for (const struct site_value *v = site->first; v; v = v->next) {
        if (v->setting == SET_HOSTS)
            continue;
        tell(user, TELL_ERROR, "--%s has no effect %s", site_settings[v->setting].flag, where);
        has_any = true;
    }
    return has_any;
}

/* Say beside what the setting has no effect, or return NULL. */
static const char *find_obstacle(struct publication *p, enum site_setting id)
{
    const struct site_setting_row *row = &site_settings[id];

    if (site_settings[row->removal].kind == SITE_SWITCH && sets(p, row->removal))
        return arena_printf(&p->arena, "with --%s", site_settings[row->removal].flag).p;
    if ((id == SET_EMAIL || id == SET_ACME_DIRECTORY || id == SET_ACME_CA) &&
        sets(p, SET_CREDENTIAL))
        return "with --credential";
    if (id == SET_NAMESPACE && !names_backend(p))
        return "without a service";
    if (id == SET_RENEW && p->options->is_dry_run)
        return "with --dry-run";
    return id == SET_RENEW && !waits(p) ? "without a wait" : NULL;
}

/* Take only the certificates of the file, so that a key never gets into a field that is shown. */
static int read_authority(struct publication *p, struct str *value, struct err *err)
{
    struct cert_chain *chain = NULL;
    struct buf text;

    buf_init(&text, CERT_TEXT_MAX);
    if (str_starts(*value, STR("-----BEGIN ")))
        chain = cert_parse(*value, err);
    else if (!p->front->read_file)
        (void)err_set(err, ERR_INVALID, "it must be certificates in PEM");
    else if (p->front->read_file(arena_str(&p->arena, *value).p, &text, err) == 0)
        chain = cert_parse(buf_str(&text), err);
    buf_clear(&text);
    if (chain)
        cert_pem(chain, &text);
    *value = arena_str(&p->arena, buf_str(&text));
    buf_done(&text);
    cert_free(chain);
    return value->n ? 0 : err_wrap(err, "--acme-ca");
}

/* Returns -1, or an exit code. */
static int read_value(struct publication *p, struct site_value *v)
{
    const char *obstacle = find_obstacle(p, v->setting);
    struct str interval;
    struct err err;
    uint64_t n;

    if (obstacle)
        return tell_error(p->user, EXIT_USAGE, "--%s has no effect %s",
                          site_settings[v->setting].flag, obstacle);
    if (v->setting == SET_HOSTS && site_read_host(v->text, &p->arena, &v->text, &err))
        return tell_error(p->user, EXIT_USAGE, "%s", err.text);
    if (v->setting == SET_MAX_BODY && !site_read_size(v->text, &n))
        return tell_error(p->user, EXIT_USAGE,
                          "--max-body is a number of bytes, such as 65536, 512K or 10MB");
    if (v->setting == SET_RATE_LIMIT && !site_read_rate(v->text, &n, &interval))
        return tell_error(p->user, EXIT_USAGE,
                          "--rate-limit is a number of requests in a time, such as 10/s or 100/5m");
    if (v->setting == SET_ACME_CA && read_authority(p, &v->text, &err))
        return tell_failure(p->user, &err);
    return -1;
}

/* Returns -1, or an exit code. */
static int read_request(struct publication *p, bool removes)
{
    int code = -1;

    p->end_ms = clock_running_ms() + (p->options->wait_ms ? p->options->wait_ms : WAIT_MS);
    if (removes && publish_refuse_settings(p->user, p->request, "with --remove"))
        return EXIT_USAGE;
    for (struct site_value *v = p->request->first; v && code < 0; v = v->next)
        code = read_value(p, v);
    p->host = site_text(p->request, SET_HOSTS);
    return code;
}

/* ---- calls; each returns -1 on success, or an exit code ---- */

/* Fetch the sites that have the hosts, the label or the name that this one would have. */
static int fetch_sites(struct publication *p, const char *more)
{
    struct arena *a = &p->call.arena;
    struct buf names;
    int code;

    buf_init(&names, SIZE_MAX);
    buf_printf(&names, "%.*s,%.*s", STR_ARG(site_label(p->host, &p->arena)),
               STR_ARG(site_plain_name(p->host, &p->arena)));
    for (struct site_value *v = p->request->first; (v = site_seek(v, SET_HOSTS)); v = v->next)
        buf_printf(&names, ",%.*s", STR_ARG(v->text));
    code = publish_fetch(
        &p->call, "/v1/sites",
        arena_printf(a, "%s%s", publish_parameter(&p->call, "named", buf_str(&names)), more).p);
    buf_done(&names);
    p->facts.sites = code < 0 ? p->call.root : NULL;
    return code;
}

static const char *select_by_label(struct publication *p, struct str label)
{
    return publish_parameter(&p->call, "labelSelector",
                             arena_printf(&p->call.arena, SITE_LABEL "=%.*s", STR_ARG(label)));
}

/* Fetch the documents among which the site's are. One that an edit has replaced may lack the
 * label. */
static int fetch_documents(struct publication *p, struct str label, bool is_by_label)
{
    const int code = publish_fetch(&p->call, "/v1/all",
                                   is_by_label ? select_by_label(p, label)
                                               : publish_parameter(&p->call, "site", label));

    p->facts.stored = p->call.root;
    return code;
}

static const struct node *fetch_list(void *arg, const char *path, struct str ns, struct str name)
{
    struct publication *p = arg;
    struct call *c = &p->call;
    const char *filter = arena_printf(&c->arena, "%s%s", publish_parameter(c, "namespace", ns),
                                      publish_parameter(c, "name", name))
                             .p;
    const struct str key = arena_printf(&c->arena, "%s%s", path, filter);

    if (!node_get(p->lists, key) && p->list_code < 0) {
        p->list_code = publish_fetch(c, path, filter);
        if (c->root)
            node_set(p->lists, key, c->root);
    }
    return node_first(node_get(p->lists, key), "items");
}

static const char *message_of(struct publication *p, const char *suffix)
{
    const struct str fallback =
        arena_printf(&p->call.arena, "weft publish %.*s%s", STR_ARG(p->host), suffix);

    return publish_parameter(&p->call, "message",
                             p->options->message ? str_from(p->options->message) : fallback);
}

/* Apply the plan, if nothing has changed since it was made. May return CHANGED_MEANWHILE. */
static int send_plan(struct publication *p, const struct node *documents, const char *more)
{
    return publish_apply(&p->call, p->plan.label, documents,
                         arena_printf(&p->call.arena, "&expectRevision=%.*s%s%s",
                                      STR_ARG(node_text(p->facts.sites, "revision")),
                                      message_of(p, ""), more)
                             .p);
}

/* ---- publishing ---- */

static int make_plan(struct publication *p)
{
    struct site_facts *facts = &p->facts;
    struct err err;
    int code = fetch_sites(p, "&overlapping");

    if (code < 0 && !names_backend(p) && !sets(p, SET_REDIRECT) &&
        !site_listed(facts->sites, "hosts", p->host))
        return tell_error(p->user, EXIT_USAGE, NO_BACKEND);
    if (code < 0)
        code = fetch_documents(p, site_label(p->host, &p->call.arena), false);
    if (code >= 0)
        return code;
    facts->list = fetch_list;
    facts->arg = p;
    p->lists = node_new(&p->call.arena, NODE_MAP);
    p->list_code = -1;
    if (site_plan_make(p->request, facts, &p->call.arena, &p->plan, &err) && p->list_code < 0)
        return tell_failure(p->user, &err);
    if (p->list_code >= 0)
        return p->list_code;
    p->guards = node_new(&p->call.arena, NODE_LIST);
    return publish_secure(&p->call, &p->plan, sets(p, SET_FORCE),
                          sets(p, SET_ALLOW) || sets(p, SET_LOGIN) || sets(p, SET_PASSWORD),
                          p->guards);
}

/* Judge the response to the dry run. The documents for a repository may replace any others. */
static int review(struct publication *p)
{
    const struct node *dry_run = p->call.root;
    const int code = publish_check_callers(&p->call);
    struct err err;

    if (code >= 0)
        return code;
    if (site_check_rivals(dry_run, &err))
        return tell_failure(p->user, &err);
    if (sets(p, SET_FORCE) || p->front->exports ||
        site_check_authorship(publish_own_results(dry_run, &p->call.arena), &p->plan,
                              &p->call.arena, &err) == 0)
        return -1;
    if (p->front->show_refused)
        p->front->show_refused(&p->call);
    return tell_failure(p->user, &err);
}

/* Say why the change would stay if it broke the site, or return NULL. */
static const char *reason_to_keep(const struct publication *p)
{
    if (sets(p, SET_FORCE))
        return "because of --force";
    return p->plan.restricts ? "because it restricts the site" : NULL;
}

/* Find out whether the site works before it is changed. That time is not part of --timeout. A plan
 * that is made again takes the earlier look, so that it can overtake the changes of others. */
static void look_before(struct publication *p)
{
    const int64_t start_ms = clock_running_ms();
    struct site_change *c = &p->change;

    c->label = p->plan.label;
    if (change_count(p->call.root) == 0 || !p->plan.present->first)
        c->before = (struct site_look){0};
    else if (c->before.state == SITE_UNKNOWN)
        c->before = publish_look(p->user, c, false, &p->arena);
    c->kept = reason_to_keep(p);
    c->is_watched = c->before.state == SITE_WORKS && !c->kept && !p->plan.needs_ownership;
    p->end_ms += clock_running_ms() - start_ms;
}

/* Plan, review and apply. The response is left in the call. May return CHANGED_MEANWHILE. */
static int try_change(struct publication *p)
{
    const char *watch;
    int code;

    (void)call_done(&p->call, 0);
    call_init_for(&p->call, p->user);
    code = make_plan(p);
    if (code == -1)
        code = send_plan(p, p->plan.documents, "&dryRun&diff");
    if (code == -1)
        code = review(p);
    if (code != -1 || p->options->is_dry_run)
        return code;
    if (waits(p))
        look_before(p);
    watch = arena_printf(&p->call.arena, "&watch=%lldms",
                         (long long)MAX(p->end_ms - clock_running_ms(), WAIT_MS))
                .p;
    code = send_plan(p, p->plan.needs_ownership ? p->plan.present : p->plan.documents,
                     p->change.is_watched ? watch : "");
    return code == -1 && p->plan.needs_ownership ? CHANGED_MEANWHILE : code;
}

/* Would a repetition of the request change nothing? */
static bool holds(void *arg)
{
    struct publication again = *(struct publication *)arg;
    bool does;

    call_init_for(&again.call, again.user);
    arena_init(&again.arena);
    does = make_plan(&again) == -1 &&
           publish_apply(&again.call, again.plan.label, again.plan.documents, "&dryRun") == -1 &&
           change_count(again.call.root) == 0;
    arena_done(&again.arena);
    (void)call_done(&again.call, 0);
    return does;
}

/* A gateway or backend that lacks a new restriction admits whom it should not, so the command waits
 * for each, even if it is not connected. */
static int await_guards(struct publication *p, const struct node *site)
{
    struct arena *a = &p->call.arena;
    struct node *response;

    for (const struct node *g = node_first(site, "gateways"); g && p->plan.restricts; g = g->next)
        node_append(p->guards, node_string(a, node_text(g, "host")));
    if (!p->guards->first)
        return EXIT_DONE;
    response = node_copy(a, p->call.root);
    tree_put(response, STR("hosts"), p->guards);
    return change_wait_for_part(p->user, response, MAX(p->end_ms - clock_running_ms(), HOSTS_MS),
                                true);
}

static int await_site(struct publication *p)
{
    struct site_change *c = &p->change;
    const struct node *site = NULL;
    int64_t restored = 0;
    int code;

    c->former = p->plan.present;
    c->documents = p->plan.documents;
    c->renews = sets(p, SET_RENEW);
    c->holds = holds;
    c->arg = p;
    code = publish_wait(p->user, c, p->end_ms - clock_running_ms(), &p->arena, &site);
    if (site)
        p->front->show_site(&p->call, site, NULL);
    if (code != EXIT_DONE && c->before.state == SITE_WORKS)
        restored = publish_undo(p->user, c);
    if (restored && p->front->show_undo)
        p->front->show_undo(&p->call, restored);
    return code == EXIT_DONE ? await_guards(p, site) : code;
}

/* The change is stored, so a failure to read the site is no failure of the operation. */
static void show_stored(struct publication *p)
{
    const struct node *site;

    (void)fetch_sites(p, "");
    site = site_listed(p->facts.sites, "site", p->plan.label);
    if (site)
        p->front->show_site(&p->call, site, NULL);
}

static int change_site(struct publication *p)
{
    int code;

    do
        code = try_change(p);
    while (code == CHANGED_MEANWHILE && clock_running_ms() < p->end_ms);
    if (code != -1)
        return code == CHANGED_MEANWHILE ? call_refused(&p->call) : code;
    for (const struct node *n = p->plan.notes->first; n; n = n->next)
        tell(p->user, TELL_WARNING, "%.*s", STR_ARG(n->text));
    for (const struct node *n = p->plan.kept->first; n; n = n->next)
        tell(p->user, TELL_NOTE, "%.*s", STR_ARG(n->text));
    p->front->show_change(&p->call, p->plan.documents);
    if (p->options->is_dry_run)
        return EXIT_DONE;
    if (!str_int(node_text(p->call.root, "revision"), 0, INT64_MAX, &p->change.revision))
        return EXIT_UNREACHABLE;
    code = change_check_hold(p->user, p->call.root);
    if (code >= 0)
        return code;
    publish_tell_secured(p->user, &p->plan);
    if (waits(p))
        return await_site(p);
    show_stored(p);
    return EXIT_DONE;
}

/* ---- removing and showing ---- */

/* Refuse a host that is not of the site, and one that is not its first. */
static int check_removal(struct publication *p, struct str label)
{
    for (const struct site_value *v = p->request->first; v; v = v->next) {
        const struct node *site = site_listed(p->facts.sites, "hosts", v->text);
        const bool is_first = v == p->request->first;

        if (site ? str_eq(node_text(site, "site"), label) : is_first)
            continue;
        if (is_first)
            tell(p->user, TELL_ERROR,
                 "%.*s is a further host of the site %.*s; remove that, or take the host "
                 "from it with --no-host",
                 STR_ARG(p->host), STR_ARG(site_first_host(site)));
        else
            tell(p->user, TELL_ERROR, "%.*s is no host of the site %.*s; remove one site at a time",
                 STR_ARG(v->text), STR_ARG(p->host));
        return EXIT_REFUSED;
    }
    return -1;
}

/* A deletion passes over the namespaces that an editor lacks, unless it names one. */
static void add_namespace(const struct node *stored, struct buf *path)
{
    const struct node *n = node_first(stored, "items");
    const struct str ns = node_text(n, "metadata.namespace");

    while (n && str_eq(node_text(n, "metadata.namespace"), ns))
        n = n->next;
    if (!n && ns.n)
        get_add_query(path, "namespace", ns);
}

/* The documents are found by their label, so those of a site that has lost its Gateway go too. */
static int remove_site(struct publication *p)
{
    const struct str label = site_label(p->host, &p->call.arena);
    struct buf path;
    int code = fetch_sites(p, "");

    if (code < 0)
        code = check_removal(p, label);
    if (code < 0)
        code = fetch_documents(p, label, true);
    if (code < 0 && !node_first(p->facts.stored, "items")) {
        tell(p->user, TELL_ERROR, "there is no site %.*s; weft publish lists the sites",
             STR_ARG(p->host));
        code = EXIT_NOT_FOUND;
    }
    buf_init(&path, GET_PATH_BYTES);
    buf_printf(&path, "/v1/all?%s%s", select_by_label(p, label) + 1, message_of(p, " --remove"));
    add_namespace(p->facts.stored, &path);
    buf_adds(&path, p->options->is_dry_run ? "&dryRun&diff" : "");
    buf_adds(&path, p->options->wait_ms ? "&hosts=away" : "");
    if (code < 0)
        code = call_ask_json(&p->call, "DELETE", buf_str(&path));
    if (code < 0) {
        p->front->show_change(&p->call, NULL);
        code = change_check_hold(p->user, p->call.root);
    }
    if (code < 0 && p->options->wait_ms)
        code = change_wait(p->user, p->call.root, p->end_ms - clock_running_ms(), true);
    buf_done(&path);
    return code < 0 ? EXIT_DONE : code;
}

void publish_warn_of_gaps(const struct api_user *user, const struct node *site)
{
    for (const struct node *n = node_first(site, "gaps"); n; n = n->next)
        tell(user, TELL_WARNING, "%.*s", STR_ARG(n->text));
    if (node_text(site, "problem").n)
        tell(user, TELL_WARNING, "%.*s", STR_ARG(node_text(site, "problem")));
}

static int show_site(struct publication *p)
{
    struct arena *a = &p->call.arena;
    int code = fetch_sites(p, "");
    const struct node *site = site_listed(p->facts.sites, "hosts", p->host);
    struct site_spec settings;
    struct node *shown;
    struct buf text;

    if (code >= 0)
        return code;
    if (!site) {
        tell(p->user, TELL_ERROR, "there is no site %.*s yet; " NO_BACKEND "", STR_ARG(p->host));
        return EXIT_NOT_FOUND;
    }
    for (const struct node *h = node_first(site, "hosts"); h; h = h->next) {
        if (str_eq(site_label(h->text, a), node_text(site, "site")))
            p->host = h->text;
    }
    code = fetch_documents(p, node_text(site, "site"), false);
    if (code >= 0)
        return code;
    buf_init(&text, LIMIT_APPLY_BYTES);
    settings = site_show(p->host, &p->facts, a, &text);
    shown = node_copy(a, site);
    node_set(shown, STR("command"), node_string(a, buf_str(&text)));
    p->front->show_site(&p->call, shown, &settings);
    buf_done(&text);
    publish_warn_of_gaps(p->user, site);
    return EXIT_DONE;
}

/* ---- all ---- */

static int run(const struct api_user *user, const struct order_options *options,
               struct site_spec *site, const struct publish_front *front,
               int (*action)(struct publication *p))
{
    struct publication p = {.user = user, .options = options, .front = front, .request = site};
    int code;

    arena_init(&p.arena);
    call_init_for(&p.call, user);
    code = read_request(&p, action == remove_site);
    if (code < 0)
        code = action(&p);
    arena_done(&p.arena);
    return call_done(&p.call, code);
}

int publish_change(const struct api_user *user, const struct order_options *options,
                   struct site_spec *site, const struct publish_front *front)
{
    return run(user, options, site, front, change_site);
}

int publish_remove(const struct api_user *user, const struct order_options *options,
                   struct site_spec *site, const struct publish_front *front)
{
    return run(user, options, site, front, remove_site);
}

int publish_show(const struct api_user *user, const struct order_options *options,
                 struct site_spec *site, const struct publish_front *front)
{
    return run(user, options, site, front, show_site);
}
