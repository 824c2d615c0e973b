/* The AuthorizationPolicies of a site: --allow, --login and --password.
 *
 * They are DENY and CUSTOM policies, because an ALLOW policy would close every other site. */
#include "cmd/modules/sites/plan/parts.h"

#define KIND   "AuthorizationPolicy"
#define BLOCKS "source.notRemoteIpBlocks"

static const struct {
    enum site_setting setting;
    const char *suffix, *provider;
} policies[SITE_RESTRICTIONS] = {
    [SITE_ALLOW] = {SET_ALLOW, "-allow", NULL},
    [SITE_LOGIN] = {SET_LOGIN, "-login", "provider.name"},
    [SITE_PASSWORD] = {SET_PASSWORD, "-password", "provider.credentialName"},
};

static struct node *find_policy(const struct planner *p, enum site_restriction which)
{
    return site_find_spec(p, KIND, policies[which].suffix);
}

bool site_is_restricted(const struct planner *p)
{
    return find_policy(p, SITE_ALLOW) || find_policy(p, SITE_LOGIN) ||
           find_policy(p, SITE_PASSWORD);
}

/* ---- hosts ---- */

static struct node *server_names_of(const struct node *rule)
{
    struct node *condition = node_first(rule, "when");

    while (condition && !tree_has(condition, "key", STR("connection.sni")))
        condition = condition->next;
    return node_path(condition, "values") ? condition : NULL;
}

/* An Envoy compares the port in a host too, and a pattern has only one '*'. */
static struct str with_port(const struct planner *p, const struct node *to, struct str host)
{
    const struct node *port = node_first(to, "operation.ports");

    if (!str_has(host, '*'))
        return arena_printf(p->a, "%.*s:*", STR_ARG(host));
    return arena_printf(p->a, "%.*s:%.*s", STR_ARG(host), STR_ARG(port ? port->text : STR("443")));
}

/* Give all hosts of the site to a rule that has the first. */
static void add_hosts(struct planner *p, struct node *rule)
{
    struct node *names = server_names_of(rule);

    for (const struct node *h = p->hosts->first; h; h = h->next) {
        if (names && tree_has(names, "values", p->first_host))
            tree_add_text(p->a, names, "values", h->text);
        for (struct node *to = node_first(rule, "to"); to; to = to->next) {
            if (!tree_has(to, "operation.hosts", p->first_host))
                continue;
            tree_add_text(p->a, to, "operation.hosts", h->text);
            tree_add_text(p->a, to, "operation.hosts", with_port(p, to, h->text));
        }
    }
}

/* The last item stays, since an empty list matches everything. */
static void remove_item(const struct node *list, struct str text)
{
    if (list && list->count > 1)
        tree_remove(tree_find_text(list, text));
}

void site_remove_policy_host(struct planner *p, struct str host)
{
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        for (struct node *rule = node_first(find_policy(p, i), "rules"); rule; rule = rule->next) {
            remove_item(node_path(server_names_of(rule), "values"), host);
            for (struct node *to = node_first(rule, "to"); to; to = to->next) {
                remove_item(node_path(to, "operation.hosts"), with_port(p, to, host));
                remove_item(node_path(to, "operation.hosts"), host);
            }
        }
    }
}

/* ---- policies ---- */

/* The server name keeps the rule for 443 from closing TLS that the gateway passes through, where
 * hosts are not known. */
static void add_rule(struct planner *p, struct node *spec, enum site_restriction which,
                     bool has_tls)
{
    struct node *rule = tree_add(p->a, spec, "rules"), *to = tree_add(p->a, rule, "to");

    tree_add_text(p->a, to, "operation.hosts", p->first_host);
    tree_add_text(p->a, to, "operation.ports", has_tls ? STR("443") : STR("80"));
    if (which == SITE_ALLOW)
        (void)tree_make(p->a, tree_add(p->a, rule, "from"), BLOCKS, NODE_LIST);
    if (has_tls) {
        struct node *names = tree_add(p->a, rule, "when");

        tree_set(p->a, names, "key", STR("connection.sni"));
        tree_add_text(p->a, names, "values", p->first_host);
    }
}

static const struct node *allowed_blocks(const struct planner *p)
{
    const struct node *rule = node_first(find_policy(p, SITE_ALLOW), "rules");

    while (rule && !node_path(node_first(rule, "from"), BLOCKS))
        rule = rule->next;
    return node_path(node_first(rule, "from"), BLOCKS);
}

/* A rule that an edit has given other addresses keeps them. */
static int set_addresses(struct planner *p, struct node *spec, struct err *err)
{
    struct node *blocks = node_new(p->a, NODE_LIST);
    const struct node *former = allowed_blocks(p);
    struct str rest = site_given_list(p, SET_ALLOW), block;
    struct candidates lost = {0};

    while (str_next(&rest, ',', &block)) {
        if (common_check_cidr(str_trim(block), err))
            return err_wrap(err, "--allow");
        node_append(blocks, node_string(p->a, str_trim(block)));
    }
    for (const struct node *n = former ? former->first : NULL; n; n = n->next) {
        if (!tree_find_text(blocks, n->text))
            candidates_add(&lost, n->text);
    }
    if (lost.count)
        site_warn(p, arena_printf(p->a,
                                  "--allow replaces the list of addresses, which no longer has %s",
                                  candidates_format(&lost, p->a)));
    p->plan.restricts |= lost.count > 0;
    for (struct node *rule = node_first(spec, "rules"); rule; rule = rule->next) {
        const struct node *own = node_path(node_first(rule, "from"), BLOCKS);

        if (own && node_eq(own, former))
            tree_put(own->parent, own->key, node_copy(p->a, blocks));
    }
    return 0;
}

static int set_policy(struct planner *p, enum site_restriction which, struct err *err)
{
    struct node *spec = site_make_spec(p, KIND, policies[which].suffix);
    const struct node *former = node_copy(p->a, spec);

    tree_set(p->a, spec, "action", which == SITE_ALLOW ? STR("DENY") : STR("CUSTOM"));
    if (which == SITE_ALLOW ? !allowed_blocks(p) : !node_first(spec, "rules")) {
        tree_put(spec, STR("rules"), NULL);
        add_rule(p, spec, which, true);
        if (node_is_true(p->facts->sites, "trustsProxies"))
            add_rule(p, spec, which, false);
    }
    tree_put(spec, STR("provider"), NULL);
    if (which != SITE_ALLOW)
        tree_set(p->a, spec, policies[which].provider, site_given(p, policies[which].setting));
    p->plan.restricts |= !node_eq(spec, former);
    return which == SITE_ALLOW ? set_addresses(p, spec, err) : 0;
}

static int check_providers(const struct planner *p, struct err *err)
{
    static const char *const members[] = {"spec.users", "spec.users"};
    const struct str login = site_given(p, SET_LOGIN),
                     users = node_text(find_policy(p, SITE_PASSWORD), "provider.credentialName");
    struct candidates names = {0};
    const struct node *credential;

    if (users.n && (site_sets(p, SET_PASSWORD) || site_sets(p, SET_GATEWAY)) &&
        site_find_credential(p, users, members, &credential, err))
        return err_wrap(err, "--password takes what weft credential password has stored");
    for (const struct node *n = node_first(p->facts->sites, "providers"); n; n = n->next) {
        if (str_eq(n->text, login))
            return 0;
        candidates_add(&names, n->text);
    }
    if (login.n == 0)
        return 0;
    return err_set(err, ERR_MISSING,
                   "the MeshConfig has no provider %.*s that authorizes; there are: %s",
                   STR_ARG(login), candidates_format(&names, p->a));
}

int site_edit_policies(struct planner *p, struct err *err)
{
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        if (site_sets(p, site_settings[policies[i].setting].removal))
            site_drop(p, KIND, policies[i].suffix);
        if (site_sets(p, policies[i].setting) && set_policy(p, i, err))
            return -1;
        for (struct node *rule = node_first(find_policy(p, i), "rules"); rule; rule = rule->next)
            add_hosts(p, rule);
    }
    return check_providers(p, err);
}

void site_show_policies(struct planner *p)
{
    const struct node *blocks = allowed_blocks(p);

    for (const struct node *n = blocks ? blocks->first : NULL; n; n = n->next)
        site_show_value(p, SET_ALLOW, n->text);
    for (enum site_restriction i = SITE_LOGIN; i < SITE_RESTRICTIONS; i++)
        site_show_value(p, policies[i].setting, node_text(find_policy(p, i), policies[i].provider));
}
