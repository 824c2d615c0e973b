/* The rules of a site's VirtualService: --to, paths and redirects.
 *
 * A flag finds its rule by the match, and leaves the rule's other members and all other rules. */
#include "cmd/modules/sites/plan/parts.h"

#include "mesh/expr/url.h"

/* What a rule is for. */
struct subject {
    enum { FOR_ALL, FOR_HOST, FOR_PATH, FOR_PREFIX, FOR_OTHER } kind;
    struct str text; /* a prefix has no final slash */
};

static struct node *first_rule(const struct planner *p)
{
    return node_first(site_find_spec(p, "VirtualService", ""), "http");
}

/* The number of conditions besides the port. */
static size_t count_conditions(const struct node *match)
{
    return match ? match->count - (node_path(match, "port") != NULL) : 0;
}

static struct subject subject_of(const struct node *rule)
{
    const struct node *m = node_first(rule, "match"), *second = m ? m->next : NULL;
    const struct str exact = node_text(m, "uri.exact"), host = node_text(m, "authority.exact");
    struct str prefix = node_text(second ? second : m, "uri.prefix");
    const bool has_prefix = prefix.n > 0;

    prefix.n -= str_ends(prefix, STR("/"));
    if (count_conditions(m) == 0)
        return (struct subject){FOR_ALL, STR_NONE};
    if (count_conditions(m) > 1 || count_conditions(second) > 1 || (second && second->next))
        return (struct subject){FOR_OTHER, STR_NONE};
    if (has_prefix && (!second || str_eq(exact, prefix)))
        return (struct subject){prefix.n ? FOR_PREFIX : FOR_ALL, prefix};
    if (exact.n && !second)
        return (struct subject){FOR_PATH, exact};
    return (struct subject){host.n && !second ? FOR_HOST : FOR_OTHER, host};
}

static struct node *find_rule(const struct planner *p, struct subject s)
{
    struct node *rule = first_rule(p);

    while (rule && !(subject_of(rule).kind == s.kind && str_eq(subject_of(rule).text, s.text)))
        rule = rule->next;
    return rule;
}

static bool is_written_by_path_flag(const struct node *rule)
{
    const struct node *m = node_first(rule, "match");

    return subject_of(rule).kind == FOR_PREFIX && m && m->next;
}

/* Return the rule of --to, or NULL. If an edit has narrowed it, a new one would open the rest. */
static struct node *find_main_rule(const struct planner *p)
{
    struct node *all = find_rule(p, (struct subject){FOR_ALL, STR_NONE}), *narrowed = NULL;

    for (struct node *rule = first_rule(p); rule && rule != all; rule = rule->next) {
        if (node_path(rule, "route") && !is_written_by_path_flag(rule))
            narrowed = rule;
    }
    return all && !(narrowed && node_path(all, "directResponse")) ? all : narrowed;
}

/* Must a new rule come before this one? Rules that were written to refuse requests stay ahead. */
static bool precedes(struct subject s, const struct node *rule)
{
    const struct subject other = subject_of(rule);

    if (s.kind == FOR_ALL)
        return false;
    if (s.kind == FOR_HOST || other.kind == FOR_ALL)
        return true;
    if (other.kind == FOR_PREFIX)
        return str_starts(s.text, other.text);
    return node_path(rule, "route") && !node_path(node_first(rule, "match"), "uri");
}

static struct node *make_rule(struct planner *p, struct subject s)
{
    struct node *rule = s.kind == FOR_ALL ? find_main_rule(p) : find_rule(p, s), *before;

    if (rule)
        return rule;
    rule = site_new_rule(p);
    if (s.kind != FOR_ALL)
        tree_set(p->a, tree_add(p->a, rule, "match"),
                 s.kind == FOR_HOST ? "authority.exact" : "uri.exact", s.text);
    if (s.kind == FOR_PREFIX)
        tree_set(p->a, tree_add(p->a, rule, "match"), "uri.prefix",
                 arena_printf(p->a, "%.*s/", STR_ARG(s.text)));
    for (before = first_rule(p); before && !precedes(s, before);)
        before = before->next;
    tree_insert(tree_make(p->a, site_make_spec(p, "VirtualService", ""), "http", NODE_LIST), before,
                rule);
    return rule;
}

/* `names` are separated by blanks. */
static void remove_members(struct node *rule, struct str names)
{
    for (struct str name; str_next(&names, ' ', &name);)
        tree_put(rule, name, NULL);
}

/* ---- backends ---- */

static bool sends_only_to(const struct planner *p, const struct node *rule, struct str fqdn)
{
    const struct node *r = node_first(rule, "route");

    for (; r; r = r->next) {
        const struct str host = node_text(r, "destination.host");

        if (!str_eq(host, fqdn) &&
            !str_starts(fqdn,
                        arena_printf(p->a, "%.*s.%.*s.svc.", STR_ARG(host), STR_ARG(p->plan.ns))))
            break;
    }
    return !r && node_path(rule, "route");
}

/* The subsets and weights of a service stay as long as the service does. */
static int set_backend(struct planner *p, struct node *rule, struct str backend, struct err *err)
{
    struct node *to = site_make_destination(p, backend, err), *r = node_first(rule, "route");
    const struct node *port = node_path(to, "port");

    if (!to)
        return -1;
    remove_members(rule, STR("redirect directResponse delegate"));
    if (sends_only_to(p, rule, node_text(to, "host"))) {
        for (; r; r = r->next)
            tree_put(node_path(r, "destination"), STR("port"), port ? node_copy(p->a, port) : NULL);
        return 0;
    }
    if (!r || r->next) {
        remove_members(rule, STR("route"));
        r = tree_add(p->a, rule, "route");
    }
    tree_put(r, STR("destination"), to);
    return 0;
}

static int check_path(struct str path, struct err *err)
{
    bool is_plain = str_starts(path, STR("/"));

    for (size_t i = 0; i < path.n; i++)
        is_plain &= (uint8_t)path.p[i] > ' ' && (uint8_t)path.p[i] < 0x7f &&
                    !str_has(STR("*?#"), path.p[i]);
    return is_plain ? 0
                    : err_set(err, ERR_INVALID,
                              "\"%.*s\" is not a path such as /api; it has no patterns, and is "
                              "percent-encoded",
                              STR_ARG(path));
}

/* A final slash or asterisk, as other proxies need it, changes nothing. */
static int read_prefix(struct str text, struct subject *out, struct err *err)
{
    text.n -= str_ends(text, STR("*"));
    if (check_path(text, err))
        return -1;
    text.n -= str_ends(text, STR("/"));
    *out = (struct subject){text.n ? FOR_PREFIX : FOR_ALL, text};
    return 0;
}

static int set_path(struct planner *p, struct str value, bool strips, struct err *err)
{
    struct subject s;
    struct node *rule;
    struct str path;

    if (!str_cut(&value, '=', &path))
        return err_set(err, ERR_INVALID, "write PATH=BACKEND, such as /api=api:8080");
    if (read_prefix(path, &s, err))
        return -1;
    rule = make_rule(p, s);
    if (strips && s.kind == FOR_PREFIX)
        tree_set(p->a, rule, "rewrite.uri", STR("/"));
    else if (tree_has(rule, "rewrite.uri", STR("/")))
        tree_prune(node_path(rule, "rewrite.uri"), rule);
    return set_backend(p, rule, value, err);
}

static int add_path(struct planner *p, struct str value, struct err *err)
{
    return set_path(p, value, false, err);
}

static int add_stripped_path(struct planner *p, struct str value, struct err *err)
{
    return set_path(p, value, true, err);
}

/* A removal may be repeated, so a name that is not there is only worth a note. */
static void remove_rule(struct planner *p, struct subject s, const char *action, struct str name)
{
    struct node *rule = find_rule(p, s);

    if (node_path(rule, action))
        tree_remove(rule);
    else
        site_warn(p, arena_printf(p->a, "the site has no %s for %.*s", action, STR_ARG(name)));
}

static int remove_path(struct planner *p, struct str value, struct err *err)
{
    struct subject s;

    if (read_prefix(value, &s, err))
        return -1;
    remove_rule(p, s, "route", value);
    return 0;
}

/* ---- redirects ---- */

static int read_source(struct planner *p, struct str text, struct subject *out, struct err *err)
{
    *out = (struct subject){str_starts(text, STR("/")) ? FOR_PATH : FOR_HOST, text};
    return out->kind == FOR_PATH ? check_path(text, err)
                                 : site_read_host(text, p->a, &out->text, err);
}

/* Read /PATH or [SCHEME://]HOST[:PORT][/PATH] into the members of a redirect. */
static int read_target(struct planner *p, struct str text, struct node *out, struct err *err)
{
    const bool is_plain = str_starts(text, STR("http://"));
    struct str host;
    size_t at;

    if (str_has(text, '{') || str_has(text, '$') || text.n == 0)
        return err_set(err, ERR_INVALID,
                       "a target is a URL without variables; one without a path, such as "
                       "https://example.com, keeps the path and query of the request");
    if (is_plain || str_starts(text, STR("https://")))
        text = str_sub(text, strlen(is_plain ? "http://" : "https://"), text.n);
    if (str_find(text, STR("/"), &at)) {
        tree_set(p->a, out, "uri", str_sub(text, at, text.n));
        text.n = at;
    }
    if (text.n == 0)
        return 0;
    if (site_read_host(url_host_of(text), p->a, &host, err))
        return -1;
    tree_set(p->a, out, "scheme", is_plain ? STR("http") : STR("https"));
    tree_set(p->a, out, "authority",
             arena_printf(p->a, "%.*s%.*s", STR_ARG(host),
                          STR_ARG(str_sub(text, url_host_of(text).n, text.n))));
    return 0;
}

static bool leads_back(const struct planner *p, struct subject s, const struct node *to)
{
    const struct str host = node_text(to, "authority"), path = node_text(to, "uri");
    const bool stays = host.n == 0 || (s.kind == FOR_HOST ? str_eq(host, s.text)
                                                          : tree_find_text(p->hosts, host) != NULL);

    return stays && (s.kind != FOR_PATH || path.n == 0 || str_eq(path, s.text));
}

static int set_redirect(struct planner *p, struct subject s, const struct node *to, struct err *err)
{
    struct node *rule,
        *opposite = find_rule(p, (struct subject){FOR_HOST, node_text(to, "authority")});
    uint64_t status;

    if (s.kind == FOR_HOST && (!tree_find_text(p->hosts, s.text) || str_has(s.text, '*')))
        return err_set(err, ERR_INVALID,
                       "%.*s is no single host of the site; name it after the first host, or "
                       "publish it separately",
                       STR_ARG(s.text));
    if (leads_back(p, s, to))
        return err_set(err, ERR_INVALID,
                       "it would lead to itself; write FROM=TARGET, such as /=/app");
    if (s.kind == FOR_HOST && tree_has(opposite, "redirect.authority", s.text))
        tree_remove(opposite);
    rule = make_rule(p, s);
    if (node_path(rule, "route") &&
        (node_path(rule, "maxRequestBytes") || node_path(rule, "headers.request")))
        site_warn(p, STR("a redirect has no --max-body and no --request-header; give them again "
                         "with the next --to"));
    status = node_uint(rule, "redirect.redirectCode");
    remove_members(rule,
                   STR("route directResponse delegate rewrite maxRequestBytes timeout retries"));
    tree_prune(node_path(rule, "headers.request"), rule);
    tree_put(rule, STR("redirect"), node_copy(p->a, to));
    if (status)
        tree_set_number(p->a, rule, "redirect.redirectCode", status);
    return 0;
}

/* Without FROM, a target among the site's hosts is for the other hosts. */
static int add_redirect(struct planner *p, struct str value, struct err *err)
{
    struct node *to = node_new(p->a, NODE_MAP);
    struct subject s = {FOR_ALL, STR_NONE};
    struct str rest = value, from;
    const bool has_source = str_cut(&rest, '=', &from) && !str_has(from, '?');
    const struct node *own;

    if ((has_source && read_source(p, from, &s, err)) ||
        read_target(p, has_source ? rest : value, to, err))
        return -1;
    own = tree_find_text(p->hosts, node_text(to, "authority"));
    if (!has_source && !own && site_sets(p, SET_TO))
        return err_set(
            err, ERR_INVALID,
            "it would leave no request for --to; write FROM=TARGET with a host or a path");
    if (has_source || !own || p->hosts->count == 1)
        return set_redirect(p, s, to, err);
    for (const struct node *h = p->hosts->first; h; h = h->next) {
        if (h != own && set_redirect(p, (struct subject){FOR_HOST, h->text}, to, err))
            return -1;
    }
    return 0;
}

static int remove_redirect(struct planner *p, struct str value, struct err *err)
{
    struct subject s;

    if (read_source(p, value, &s, err))
        return -1;
    remove_rule(p, s, "redirect", value);
    return 0;
}

static int remove_rule_of_host(struct planner *p, struct str value, struct err *err)
{
    struct subject s;

    if (read_source(p, value, &s, err))
        return -1;
    tree_remove(find_rule(p, s));
    for (const struct node *rule = first_rule(p); rule && !site_sets(p, SET_REDIRECT);
         rule = rule->next) {
        if (subject_of(rule).kind == FOR_HOST && tree_has(rule, "redirect.authority", s.text))
            return err_set(err, ERR_INVALID, "the site redirects to %.*s; add --no-redirect %.*s",
                           STR_ARG(s.text), STR_ARG(subject_of(rule).text));
    }
    return 0;
}

/* ---- all ---- */

/* Port 80 serves once a proxy is trusted, so a rule is then no longer limited to port 443. */
static void settle_ports(struct planner *p)
{
    if (!node_is_true(p->facts->sites, "trustsProxies"))
        return;
    for (struct node *rule = first_rule(p); rule; rule = rule->next) {
        struct node *m = node_first(rule, "match");

        if (m && !m->next && m->count == 1 && node_uint(m, "port") == 443)
            tree_prune(m, rule);
    }
}

static struct str backend_of(const struct planner *p, const struct node *rule)
{
    return site_backend_of(p, node_path(node_first(rule, "route"), "destination"));
}

/* Name the rules that keep the backend which the site has left, or any if it now redirects. */
static void warn_of_remaining_rules(const struct planner *p, struct str former)
{
    const struct node *main_rule = find_main_rule(p);

    if (former.n == 0 || str_eq(former, backend_of(p, main_rule)))
        return;
    for (const struct node *rule = first_rule(p); rule; rule = rule->next) {
        const struct str backend = backend_of(p, rule), what = subject_of(rule).text;

        if (backend.n && (str_eq(backend, former) || node_path(main_rule, "redirect")))
            site_warn(p,
                      arena_printf(p->a, "%.*s still goes to %.*s",
                                   STR_ARG(what.n ? what : STR("another rule")), STR_ARG(backend)));
    }
}

int site_edit_routes(struct planner *p, struct err *err)
{
    const struct str former = backend_of(p, find_main_rule(p));

    if (site_sets(p, SET_TO) && set_backend(p, make_rule(p, (struct subject){FOR_ALL, STR_NONE}),
                                            site_given(p, SET_TO), err))
        return -1;
    if (site_each_value(p, SET_PATH, add_path, err) ||
        site_each_value(p, SET_STRIP_PATH, add_stripped_path, err) ||
        site_each_value(p, SET_REDIRECT, add_redirect, err) ||
        site_each_value(p, SET_NO_PATH, remove_path, err) ||
        site_each_value(p, SET_NO_REDIRECT, remove_redirect, err) ||
        site_each_value(p, SET_NO_HOST, remove_rule_of_host, err))
        return -1;
    if (!first_rule(p))
        return err_set(err, ERR_INVALID, "the site would have no route; give --to, or --remove it");
    warn_of_remaining_rules(p, former);
    settle_ports(p);
    site_note_ports(p);
    site_drop_unused_backends(p);
    return 0;
}

static struct str target_of(const struct planner *p, const struct node *redirect)
{
    const struct str host = node_text(redirect, "authority"), path = node_text(redirect, "uri");

    if (host.n == 0)
        return path;
    return arena_printf(p->a, "%s://%.*s%.*s",
                        tree_has(redirect, "scheme", STR("http")) ? "http" : "https", STR_ARG(host),
                        STR_ARG(path));
}

void site_show_routes(struct planner *p)
{
    const struct node *main_rule = find_main_rule(p);

    site_show_value(p, SET_TO, backend_of(p, main_rule));
    for (const struct node *rule = first_rule(p); rule; rule = rule->next) {
        const struct subject s = subject_of(rule);
        const struct str target = target_of(p, node_path(rule, "redirect")),
                         backend = backend_of(p, rule);

        if (target.n && s.kind == FOR_ALL)
            site_show_value(p, SET_REDIRECT, target);
        else if (target.n && (s.kind == FOR_HOST || s.kind == FOR_PATH))
            site_show_value(p, SET_REDIRECT,
                            arena_printf(p->a, "%.*s=%.*s", STR_ARG(s.text), STR_ARG(target)));
        else if (backend.n && s.kind == FOR_PREFIX && rule != main_rule)
            site_show_value(p, tree_has(rule, "rewrite.uri", STR("/")) ? SET_STRIP_PATH : SET_PATH,
                            arena_printf(p->a, "%.*s=%.*s", STR_ARG(s.text), STR_ARG(backend)));
    }
}
