/* The RBAC filters of a chain. They are the same under all policies (filters.c), so a new
 * policy applies to the next request or connection. drain.c ends those that are open. */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/snapshot/refusals.h"
#include "proxy/auth/authorize.h"
#include "proxy/http/edge_headers.h"

#define ALLOW_FILTER "weft.allow"
#define ALLOW_PREFIX "allow_" /* of a network filter's metadata */

struct msg envoy_rbac(struct arena *a, bool is_tcp)
{
    struct msg m = msg_any(msg_new(a), is_tcp ? MSG_NETWORK_RBAC : MSG_HTTP_RBAC);

    if (is_tcp)
        msg_word(m, "stat_prefix", "tcp.");
    return m;
}

/* Add a filter that is part of its chain. */
static struct msg add_inline(struct msg m, bool is_tcp)
{
    struct msg filter = msg_at(m, is_tcp ? "filters[]" : "http_filters[]"),
               config = envoy_rbac(m.arena, is_tcp);

    msg_word(filter, "name", is_tcp ? ENVOY_TCP_RBAC : ENVOY_HTTP_RBAC);
    msg_put(filter, "typed_config", config.node);
    return config;
}

void envoy_deny_all(struct msg m, bool is_tcp)
{
    msg_word(add_inline(m, is_tcp), "rules.action", "ALLOW");
}

void envoy_admit_balancers(struct msg chain, const struct listener *l)
{
    struct msg rules, policy;

    if (!edge_limits_balancers(l))
        return;
    rules = msg_at(add_inline(chain, true), "rules");
    msg_word(rules, "action", "ALLOW");
    if (l->trusted_proxy_count == 0)
        return;
    policy = msg_at(rules, "policies.balancers");
    msg_bool(policy, "permissions[].any", true);
    for (size_t i = 0; i < l->trusted_proxy_count; i++)
        envoy_subnet(msg_at(policy, "principals[].direct_remote_ip"),
                     &l->trusted_proxies[i].subnet);
}

static void copy_fields(struct msg to, struct msg config)
{
    for (const struct node *n = config.node->first->next; n; n = n->next) /* after "@type" */
        node_set(to.node, n->key, node_copy(to.arena, n));
}

static void put_in_table(struct translator *t, struct msg manager, struct str name,
                         struct msg config)
{
    copy_fields(msg_at(envoy_table_entry(t, name, MSG_RBAC_PER_ROUTE), "rbac"), config);
    if (t->has_refused_table && config.node->count > 1)
        copy_fields(add_inline(manager, false), config);
    (void)msg_entry(t->refusing, name);
}

void envoy_rbac_filter(struct translator *t, struct msg m, struct str name, struct msg config,
                       bool is_tcp)
{
    const bool is_used =
        node_get(config.node, STR("rules")) || node_get(config.node, STR("shadow_rules"));

    if (is_tcp) {
        envoy_discovered_filter(t, m,
                                &(struct discovered_filter){
                                    .name = arena_printf(m.arena, "%.*s.%.*s",
                                                         STR_ARG(t->listener->name), STR_ARG(name)),
                                    .type = MSG_NETWORK_RBAC,
                                    .is_tcp = true,
                                    .config = is_used ? config : (struct msg){0}});
        return;
    }
    (void)envoy_table_filter(m, name, MSG_HTTP_RBAC, false);
    if (is_used)
        put_in_table(t, m, name, config);
}

/* ---- sets ---- */

/* Which sets a filter gets. */
struct choice {
    enum policy_action action;
    bool is_tcp, is_dry_run;
};

static bool is_chosen(const struct policy_set *set, struct choice c)
{
    return set->action == c.action && set->is_tcp == c.is_tcp && set->is_dry_run == c.is_dry_run;
}

/* Add them to a field of `config`. Two ALLOW sets, of services that share a port, cannot be merged,
 * so the second is a filter of the chain `m`. */
static void add_sets(struct translator *t, struct msg m, struct msg config, const char *field,
                     struct choice c)
{
    const struct listener *l = t->listener;

    for (size_t i = 0; i < l->policy_count; i++) {
        if (!is_chosen(&l->policies[i], c))
            continue;
        if (c.action == POLICY_ALLOW && node_get(config.node, str_from(field)))
            envoy_rules(t, msg_at(add_inline(m, c.is_tcp), c.is_dry_run ? "shadow_rules" : "rules"),
                        &l->policies[i]);
        else
            envoy_rules(t, msg_at(config, field), &l->policies[i]);
    }
}

/* The same for the CUSTOM rules for which no provider is asked. */
static void add_unasked(struct translator *t, struct msg config, bool is_tcp, bool is_dry_run)
{
    const struct choice c = {POLICY_CUSTOM, is_tcp, is_dry_run};
    const struct listener *l = t->listener;

    for (size_t i = 0; i < l->authorizer_count; i++) {
        const struct authorizer *a = &l->authorizers[i];

        for (size_t k = 0; k < a->rule_count; k++) {
            if (is_chosen(&a->rules[k], c) && (is_dry_run || !envoy_can_ask(a, is_tcp)))
                envoy_rules(t, msg_at(config, is_dry_run ? "shadow_rules" : "rules"), &a->rules[k]);
        }
    }
}

/* ---- TCP ---- */

/* Add a policy to the rules that deny, and return it. The caller says whom it denies. */
static struct msg add_denial(struct msg rules, const char *name)
{
    struct msg policy;

    if (rules.node->count == 0)
        msg_word(rules, "action", "DENY");
    policy = msg_entry(msg_at(rules, "policies"), str_from(name));
    msg_bool(policy, "permissions[].any", true);
    return policy;
}

/* Two filters could not change at the same moment. So the one that denies also judges the ALLOW
 * rules, and leaves the result in the metadata for a filter that never changes. */
static void add_tcp_verdict(struct translator *t, struct msg chain)
{
    struct msg config = envoy_rbac(chain.arena, true), rules, policy, result;

    add_unasked(t, config, true, false);
    add_sets(t, chain, config, "rules", (struct choice){POLICY_DENY, true, false});
    if (listener_reads_requests(t->listener))
        msg_bool(add_denial(msg_at(config, "rules"), "unread"), "principals[].any", true);
    add_sets(t, chain, config, "shadow_rules", (struct choice){POLICY_ALLOW, true, false});
    msg_word(config, "shadow_rules_stat_prefix", ALLOW_PREFIX);
    envoy_rbac_filter(t, chain, STR("policies"), config, true);
    rules = msg_at(add_inline(chain, true), "rules");
    msg_word(rules, "action", "ALLOW");
    policy = msg_at(rules, "policies.allowed");
    msg_bool(policy, "permissions[].any", true);
    result = msg_at(policy, "principals[].not_id.sourced_metadata.metadata_matcher");
    msg_word(result, "filter", ENVOY_TCP_RBAC);
    msg_word(result, "path[].key", ALLOW_PREFIX "shadow_engine_result");
    msg_word(result, "value.string_match.exact", "denied");
}

static void add_tcp_policies(struct translator *t, struct msg chain)
{
    struct msg deny = envoy_rbac(chain.arena, true), allow = envoy_rbac(chain.arena, true);

    add_sets(t, chain, deny, "rules", (struct choice){POLICY_AUDIT, true, false});
    add_unasked(t, deny, true, true);
    add_sets(t, chain, deny, "shadow_rules", (struct choice){POLICY_DENY, true, true});
    envoy_rbac_filter(t, chain, STR("dry-run.deny"), deny, true);
    add_sets(t, chain, allow, "shadow_rules", (struct choice){POLICY_ALLOW, true, true});
    envoy_rbac_filter(t, chain, STR("dry-run.allow"), allow, true);
    add_tcp_verdict(t, chain);
}

/* ---- HTTP ---- */

/* The enforced set of an action, and that of its dry run. */
static struct msg http_sets(struct translator *t, struct msg manager, enum policy_action action)
{
    struct msg config = envoy_rbac(manager.arena, false);

    add_sets(t, manager, config, "rules", (struct choice){action, false, false});
    add_sets(t, manager, config, "shadow_rules", (struct choice){action, false, true});
    return config;
}

static void add_http_policies(struct translator *t, struct msg manager, const struct listener *l)
{
    struct msg deny;

    envoy_rbac_filter(t, manager, STR("weft.audit"), http_sets(t, manager, POLICY_AUDIT), false);
    deny = http_sets(t, manager, POLICY_DENY);
    /* for plaintext connections that began before mutual TLS was required */
    if (l->kind == LISTENER_INBOUND && l->mtls == MTLS_STRICT)
        msg_at(add_denial(msg_at(deny, "rules"), "strict"), "principals[].not_id.authenticated");
    envoy_rbac_filter(t, manager, STR("weft.deny"), deny, false);
    put_in_table(t, manager, STR(ALLOW_FILTER), http_sets(t, manager, POLICY_ALLOW));
    /* It refuses a request that has no route, and so has passed no other filter. */
    msg_word(envoy_table_filter(manager, STR(ALLOW_FILTER), MSG_HTTP_RBAC, true), "rules.action",
             "ALLOW");
}

void envoy_policies(struct translator *t, struct msg m, const struct listener *l, bool is_tcp)
{
    if (l->kind == LISTENER_OUTBOUND)
        return;
    if (is_tcp)
        add_tcp_policies(t, m);
    else
        add_http_policies(t, m, l);
}

/* Refuse an address before an authorizer is asked, as authorize_refuses_address does. */
static void add_address_rules(struct translator *t, struct msg deny, struct msg allow,
                              const struct policy_set *s)
{
    struct policy_set denials = {
        .action = POLICY_DENY,
        .rules = ARENA_ARRAY(&t->arena, s->rule_count + 1, struct authorization_rule)};

    for (size_t i = 0; s->action == POLICY_DENY && i < s->rule_count; i++) {
        if (authorize_are_address_rules(&s->rules[i], 1))
            denials.rules[denials.rule_count++] = s->rules[i];
    }
    if (denials.rule_count > 0)
        envoy_rules(t, msg_at(deny, "rules"), &denials);
    else if (s->action == POLICY_ALLOW && authorize_are_address_rules(s->rules, s->rule_count))
        envoy_rules(t, msg_at(allow, "rules"), s);
}

void envoy_address_policies(struct translator *t, struct msg manager, const struct listener *l)
{
    struct msg deny = envoy_rbac(manager.arena, false), allow = envoy_rbac(manager.arena, false);

    if (l->kind != LISTENER_GATEWAY)
        return;
    for (size_t i = 0; l->authorizer_count > 0 && i < l->policy_count; i++) {
        if (!l->policies[i].is_tcp && !l->policies[i].is_dry_run)
            add_address_rules(t, deny, allow, &l->policies[i]);
    }
    envoy_rbac_filter(t, manager, STR("weft.addresses.deny"), deny, false);
    envoy_rbac_filter(t, manager, STR("weft.addresses.allow"), allow, false);
}

void envoy_unasked_policies(struct translator *t, struct msg manager)
{
    struct msg config = envoy_rbac(manager.arena, false);

    add_unasked(t, config, false, false);
    add_unasked(t, config, false, true);
    envoy_rbac_filter(t, manager, STR("weft.unasked"), config, false);
}
