#include "cmd/operation/allow_rules.h"

#include "mesh/base/addr.h"

enum source_field { PRINCIPAL, NAMESPACE, ACCOUNT, TRUST_DOMAIN, ADDRESS, CLIENT, TOKEN, FIELDS };

static const char *const field_names[FIELDS][2] = {
    [PRINCIPAL] = {"principals", "notPrincipals"},
    [NAMESPACE] = {"namespaces", "notNamespaces"},
    [ACCOUNT] = {"serviceAccounts", "notServiceAccounts"},
    [TRUST_DOMAIN] = {"trustDomains", "notTrustDomains"},
    [ADDRESS] = {"ipBlocks", "notIpBlocks"},
    [CLIENT] = {"remoteIpBlocks", "notRemoteIpBlocks"},
    [TOKEN] = {"requestPrincipals", "notRequestPrincipals"},
};

/* A block of addresses can match in part. */
enum match { MATCH_NOT, MATCH_PERHAPS, MATCH_ALWAYS };

struct facts {
    const struct allow_caller *caller;
    struct str policy_ns;
    struct str domain, path, ns, account; /* of an identity */
    struct cidr block;
    bool is_address;
};

static struct facts facts_of(const struct node *policy, const struct allow_caller *c)
{
    struct facts f = {.caller = c, .policy_ns = node_text(policy, "metadata.namespace")};
    struct str rest = c->principal, word;

    f.is_address = cidr_parse(c->principal, &f.block);
    if (f.is_address || !str_cut(&rest, '/', &f.domain))
        return f;
    f.path = rest;
    if (str_cut(&rest, '/', &word) && str_cut(&rest, '/', &f.ns) && str_cut(&rest, '/', &word))
        f.account = rest;
    return f;
}

static bool fits(struct str pattern, struct str text)
{
    if (text.n == 0)
        return false;
    if (str_starts(pattern, STR("*")))
        return str_ends(text, str_sub(pattern, 1, pattern.n));
    if (str_ends(pattern, STR("*")))
        return str_starts(text, str_sub(pattern, 0, pattern.n - 1));
    return str_eq(pattern, text);
}

static bool is_alias(const struct facts *f, struct str domain)
{
    return str_eq(domain, STR("cluster.local")) && !f->caller->is_separate &&
           str_eq(f->domain, f->caller->trust_domain);
}

static bool names_identity(const struct facts *f, enum source_field field, struct str value)
{
    struct str rest = value, first = f->policy_ns;
    const bool has_parts = str_cut(&rest, '/', &first);

    if (field == PRINCIPAL)
        return !f->is_address && (fits(value, f->caller->principal) ||
                                  (has_parts && is_alias(f, first) && fits(rest, f->path)));
    if (field == NAMESPACE)
        return fits(value, f->ns);
    if (field == ACCOUNT)
        return str_eq(first, f->ns) && str_eq(rest, f->account);
    return fits(value, f->domain) || is_alias(f, value);
}

static enum match match_value(const struct facts *f, enum source_field field, struct str value)
{
    struct cidr block;

    if (field < ADDRESS)
        return names_identity(f, field, value) ? MATCH_ALWAYS : MATCH_NOT;
    if (!cidr_parse(value, &block))
        return MATCH_NOT;
    if (block.bits <= f->block.bits && cidr_has(&block, &f->block.base))
        return MATCH_ALWAYS;
    return cidr_has(&f->block, &block.base) ? MATCH_PERHAPS : MATCH_NOT;
}

static enum match match_list(const struct facts *f, enum source_field field, const struct node *n)
{
    enum match best = MATCH_NOT;

    for (; n; n = n->next) {
        const enum match match = match_value(f, field, n->text);

        best = MAX(best, match);
    }
    return best;
}

/* A source that asks only for what is not known, such as a token, is not about this caller. */
static enum match match_source(const struct facts *f, const struct node *source)
{
    bool is_named = false, is_open = true, is_certain = true;

    for (enum source_field field = 0; field < FIELDS; field++) {
        const struct node *wanted = node_first(source, field_names[field][0]),
                          *excluded = node_first(source, field_names[field][1]);
        enum match inside, outside;

        is_open &= !wanted;
        if (field == TOKEN || (field >= ADDRESS && !f->is_address)) {
            is_certain &= !wanted && !excluded;
            continue;
        }
        inside = wanted ? match_list(f, field, wanted) : MATCH_ALWAYS;
        outside = match_list(f, field, excluded);
        if (inside == MATCH_NOT || outside == MATCH_ALWAYS)
            return MATCH_NOT;
        is_certain &= inside == MATCH_ALWAYS && outside == MATCH_NOT;
        is_named |= wanted != NULL;
    }
    if (!is_named && !is_open)
        return MATCH_NOT;
    return is_certain ? MATCH_ALWAYS : MATCH_PERHAPS;
}

static enum match match_rule(const struct facts *f, const struct node *rule)
{
    const bool has_conditions = node_first(rule, "to") || node_first(rule, "when");
    const struct node *from = node_first(rule, "from");
    enum match best = from || has_conditions ? MATCH_NOT : MATCH_ALWAYS;

    for (; from; from = from->next) {
        const enum match match = match_source(f, node_path(from, "source"));

        best = MAX(best, match);
    }
    return has_conditions ? MIN(best, MATCH_PERHAPS) : best;
}

static bool has_rule(const struct node *policy, const struct allow_caller *c, enum match least)
{
    const struct facts f = facts_of(policy, c);
    const struct node *rule = node_first(policy, "spec.rules");

    while (rule && match_rule(&f, rule) < least)
        rule = rule->next;
    return rule != NULL;
}

bool allow_rules_admit(const struct node *policy, const struct allow_caller *c)
{
    return has_rule(policy, c, MATCH_PERHAPS);
}

bool allow_rules_refuse_all(const struct node *policy, const struct allow_caller *c)
{
    return has_rule(policy, c, MATCH_ALWAYS);
}
