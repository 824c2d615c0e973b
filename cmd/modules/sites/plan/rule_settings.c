/* The headers and limits of a site. A VirtualService has them in each rule.
 *
 * The site's value is that of its last rule with a backend. A rule that an edit has given another
 * value keeps that. */
#include "cmd/modules/sites/plan/parts.h"

#define HSTS_NAME  STR("strict-transport-security")
#define HSTS_VALUE STR("max-age=31536000")

struct direction {
    enum site_setting setting;
    const char *set, *remove;
    bool needs_backend;
};

static const struct direction response = {SET_HEADER, "headers.response.set",
                                          "headers.response.remove", false};
static const struct direction request = {SET_REQUEST_HEADER, "headers.request.set",
                                         "headers.request.remove", true};

static struct node *first_rule(const struct planner *p)
{
    return node_first(site_find_spec(p, "VirtualService", ""), "http");
}

static bool forwards(const struct node *rule)
{
    return node_path(rule, "route") || node_path(rule, "delegate");
}

static const struct node *model_rule(const struct planner *p)
{
    const struct node *model = NULL;

    for (const struct node *rule = first_rule(p); rule; rule = rule->next) {
        if (forwards(rule) || !forwards(model))
            model = rule;
    }
    return model;
}

struct node *site_new_rule(const struct planner *p)
{
    const struct node *model = model_rule(p);
    struct node *rule = node_new(p->a, NODE_MAP);

    for (const struct node *n = model ? model->first : NULL; n; n = n->next) {
        if (str_has_word(STR("name headers maxRequestBytes"), n->key))
            node_set(rule, n->key, node_copy(p->a, n));
    }
    return rule;
}

/* ---- headers ---- */

/* In a document, '%' begins an operator and is doubled to stand for itself. */
static struct str replace_all(struct arena *a, struct str text, struct str from, struct str to)
{
    struct buf b;

    buf_init(&b, 2 * text.n + 1);
    for (size_t at; str_find(text, from, &at); text = str_sub(text, at + from.n, text.n)) {
        buf_add(&b, str_sub(text, 0, at));
        buf_add(&b, to);
    }
    buf_add(&b, text);
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

static struct node *find_header(const struct node *rule, const struct direction *d, struct str name)
{
    struct node *n = node_first(rule, d->set);

    while (n && !str_eq_nocase(n->key, name))
        n = n->next;
    return n;
}

/* An empty value removes the header from messages, and NULL lets it pass. */
static void set_header(struct planner *p, const struct direction *d, struct str name,
                       const struct str *value)
{
    const struct node *former = find_header(model_rule(p), d, name);

    for (struct node *rule = first_rule(p); rule; rule = rule->next) {
        struct node *own = find_header(rule, d, name);

        if ((d->needs_backend && !forwards(rule)) || (own && !(former && node_eq(own, former))))
            continue;
        tree_prune(own, rule);
        if (value && value->n == 0) {
            tree_add_text(p->a, rule, d->remove, name);
            continue;
        }
        tree_prune(tree_find_text(node_path(rule, d->remove), name), rule);
        if (value)
            node_set(tree_make(p->a, rule, d->set, NODE_MAP), name, node_string(p->a, *value));
    }
}

/* Does it begin as $host of nginx or {host} of Caddy do? */
static bool has_variable(struct str value)
{
    return value.n > 1 && str_has(STR("${"), value.p[0]) && value.p[1] >= 'a' && value.p[1] <= 'z';
}

static unsigned count_header(const struct planner *p, const struct direction *d, struct str name)
{
    unsigned count = 0;

    for (struct site_value *v = p->r->first; (v = site_seek(v, d->setting)); v = v->next)
        count += v->text.n > name.n && v->text.p[name.n] == ':' && str_starts_nocase(v->text, name);
    return count;
}

static int add_header(struct planner *p, const struct direction *d, struct str text,
                      struct err *err)
{
    struct str name;

    if (!str_cut(&text, ':', &name) || common_check_token(str_trim(name), err))
        return err_set(err, ERR_INVALID, "write 'NAME: VALUE', or 'NAME:' to remove a header");
    text = replace_all(p->a, str_trim(text), STR("%"), STR("%%"));
    if (has_variable(text))
        return err_set(err, ERR_INVALID,
                       "a value is text, without variables; the gateway itself tells backends the "
                       "client's address, host and scheme");
    if (count_header(p, d, str_trim(name)) > 1)
        return err_set(err, ERR_INVALID, "%.*s is given twice; join its values with a comma",
                       STR_ARG(name));
    if (d == &response && str_eq_nocase(str_trim(name), STR("server")) &&
        node_is_true(p->facts->sites, "writesServerHeader"))
        site_warn(p, STR("the gateway overwrites the header server, until the MeshConfig has "
                         "defaultConfig.proxyHeaders.server.disabled: true"));
    set_header(p, d, arena_lower(p->a, str_trim(name)), &text);
    return 0;
}

static int add_response_header(struct planner *p, struct str text, struct err *err)
{
    return add_header(p, &response, text, err);
}

static int add_request_header(struct planner *p, struct str text, struct err *err)
{
    return add_header(p, &request, text, err);
}

static int forget_header(struct planner *p, struct str name, struct err *err)
{
    set_header(p, &response, name, NULL);
    set_header(p, &request, name, NULL);
    return common_check_token(name, err);
}

static void show_headers(struct planner *p, const struct direction *d)
{
    for (const struct node *n = node_first(model_rule(p), d->set); n; n = n->next) {
        if (d == &response && str_eq(n->key, HSTS_NAME) && str_eq(n->text, HSTS_VALUE))
            site_show_value(p, SET_HSTS, STR_NONE);
        else
            site_show_value(
                p, d->setting,
                arena_printf(p->a, "%.*s: %s", STR_ARG(n->key),
                             str_cstr(replace_all(p->a, n->text, STR("%%"), STR("%")))));
    }
    for (const struct node *n = node_first(model_rule(p), d->remove); n; n = n->next)
        site_show_value(p, d->setting, arena_printf(p->a, "%.*s:", STR_ARG(n->text)));
}

/* ---- limits ---- */

/* 0 is no limit. */
static void set_body_limit(struct planner *p, uint64_t bytes)
{
    const uint64_t former = node_uint(model_rule(p), "maxRequestBytes");

    for (struct node *rule = first_rule(p); rule; rule = rule->next) {
        const uint64_t own = node_uint(rule, "maxRequestBytes");

        if (forwards(rule) && (own == 0 || own == former))
            tree_put(rule, STR("maxRequestBytes"),
                     bytes ? node_number(p->a, (int64_t)bytes) : NULL);
    }
}

/* A RateLimit knows a site only by the names of its rules. Rules of one name share a limit. */
static void limit_rule(struct planner *p, struct node *rule, uint64_t requests, struct str interval)
{
    struct node *spec = site_make_spec(p, "RateLimit", ""), *limit = node_first(spec, "limits");
    const struct str name = node_path(rule, "name") ? node_text(rule, "name") : p->plan.name;

    tree_set(p->a, rule, "name", name);
    while (limit && !(tree_has(limit, "route", name) && !node_path(limit, "pathPrefix")))
        limit = limit->next;
    if (!limit) {
        limit = tree_add(p->a, spec, "limits");
        tree_set(p->a, limit, "name", arena_printf(p->a, "client-%zu", limit->parent->count));
        tree_set(p->a, limit, "route", name);
        tree_make(p->a, limit, "key.sourceIp", NODE_BOOL)->text = STR("true");
    }
    if (node_uint(limit, "burst") == node_uint(limit, "requests"))
        tree_put(limit, STR("burst"), NULL);
    tree_set_number(p->a, limit, "requests", requests);
    tree_set(p->a, limit, "interval", interval);
}

static void show_limits(struct planner *p)
{
    static const char *const units[] = {"", "K", "M", "G"};
    const struct node *rate = node_first(site_find_spec(p, "RateLimit", ""), "limits");
    unsigned long long size = node_uint(model_rule(p), "maxRequestBytes");
    struct str interval = node_path(rate, "interval") ? node_text(rate, "interval") : STR("s");
    size_t unit = 0;

    for (; size % 1024 == 0 && unit + 1 < COUNT(units); unit++)
        size /= 1024;
    if (size)
        site_show_value(p, SET_MAX_BODY, arena_printf(p->a, "%llu%s", size, units[unit]));
    if (str_has_word(STR("1s 1m 1m0s 1h 1h0m0s"), interval))
        interval = str_sub(interval, 1, 1);
    if (rate)
        site_show_value(p, SET_RATE_LIMIT,
                        arena_printf(p->a, "%.*s/%.*s", STR_ARG(node_text(rate, "requests")),
                                     STR_ARG(interval)));
}

/* ---- all ---- */

int site_edit_rule_settings(struct planner *p, struct err *err)
{
    struct str interval;
    uint64_t n = 0;

    if (!forwards(model_rule(p)) &&
        (site_sets(p, SET_MAX_BODY) || site_sets(p, SET_REQUEST_HEADER)))
        return err_set(err, ERR_INVALID,
                       "--max-body and --request-header need a backend; the site only redirects");
    if (site_sets(p, SET_NO_MAX_BODY) || site_read_size(site_given(p, SET_MAX_BODY), &n))
        set_body_limit(p, n);
    if (site_sets(p, SET_NO_RATE_LIMIT))
        site_drop(p, "RateLimit", "");
    if (site_read_rate(site_given(p, SET_RATE_LIMIT), &n, &interval)) {
        for (struct node *rule = first_rule(p); rule; rule = rule->next)
            limit_rule(p, rule, n, interval);
    }
    if (site_sets(p, SET_HSTS) || site_sets(p, SET_NO_HSTS))
        set_header(p, &response, HSTS_NAME, site_sets(p, SET_HSTS) ? &HSTS_VALUE : NULL);
    if (site_each_value(p, SET_NO_HEADER, forget_header, err) ||
        site_each_value(p, SET_HEADER, add_response_header, err))
        return -1;
    return site_each_value(p, SET_REQUEST_HEADER, add_request_header, err);
}

void site_show_rule_settings(struct planner *p)
{
    show_limits(p);
    show_headers(p, &response);
    show_headers(p, &request);
}
