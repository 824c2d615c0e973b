/* A listener's AuthorizationPolicies, as conditions over attributes.
 *
 * A rule matches if each of its groups has a clause whose conditions all hold. A rule that needs
 * one of a few values of an attribute is indexed under these values. Only the rules under a
 * request's values, and those that cannot be indexed, are evaluated, so the cost does not grow with
 * the number of rules. The result is the first rule that matches, as without the index. Each other
 * long list of values, such as a negated one, has an index of its own.
 *
 * Flow:      mesh/compile/authorization.c makes the sets and snapshot_seal() their indexes;
 *            proxy/auth/authorize.c evaluates them.
 * Ownership: the arena of the listener, or of its part `common`.
 * Threads:   any may read sealed values.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/text_index.h"
#include "mesh/expr/attribute.h"

#define TOKEN_PRINCIPAL_SEPARATOR                                                                  \
    '\x01' /* between issuer and subject, where documents have a slash */

enum pattern_kind {
    PATTERN_PRESENT, /* "*": any value */
    PATTERN_EXACT,
    PATTERN_PREFIX,
    PATTERN_SUFFIX,
    PATTERN_GLOB,     /* each '*' stands for any text */
    PATTERN_TEMPLATE, /* a path: {*} stands for one segment, {**} for any number of them */
    PATTERN_SUBNET,
    PATTERN_PORT,
    PATTERN_KINDS
};

struct pattern {
    enum pattern_kind kind;
    /* without the '*' of PREFIX and SUFFIX; a host is lower case */
    struct str text;
    struct cidr subnet;
    uint16_t port;
};

/* An attribute that is absent has none of the values. */
struct condition {
    struct attribute_ref attribute;
    bool ignores_case;
    struct pattern *one_of; /* none: any value will do */
    size_t one_of_count;
    struct pattern *none_of;
    size_t none_of_count;
    /* Made by policy_set_index. The items are positions in the list. NULL: all values are tried. */
    const struct text_index *one_of_index, *none_of_index;
};

struct clause {
    struct condition *conditions;
    size_t count;
};

struct clause_group {
    struct clause *clauses;
    size_t count;
};

struct authorization_rule {
    struct str name; /* as in Istio: ns[NAMESPACE]-policy[NAME]-rule[NUMBER] */
    struct clause_group *groups;
    size_t group_count;
};

enum policy_action { POLICY_AUDIT, POLICY_DENY, POLICY_ALLOW, POLICY_CUSTOM, POLICY_ACTIONS };

/* The position of a value of `one_of` under which a rule is indexed. */
struct policy_entry {
    uint32_t rule, group, clause, condition, pattern;
};

struct attribute_index {
    struct attribute_ref attribute;
    const struct text_index *values; /* its items are positions in `entries` */
};

struct policy_index {
    struct attribute_index *attributes;
    size_t attribute_count;
    struct policy_entry *entries; /* in the order of the rules */
    size_t entry_count;
    uint32_t *others; /* rules that are not indexed */
    size_t other_count;
};

/* All rules of one action. DENY refuses where one applies, ALLOW where none does; CUSTOM has a
 * service decide where one applies. */
struct policy_set {
    enum policy_action action;
    bool is_dry_run; /* logged, not enforced */
    bool is_tcp;     /* for connections that are relayed as bytes; others are for HTTP */
    bool is_closure; /* no policy has made it: it closes a service that lacks its rules */
    struct authorization_rule *rules;
    size_t rule_count;
    struct policy_index index; /* made by policy_set_index, and so neither printed nor compared */
};

/* A set that has an index already, as one that listeners share, is left alone. */
void policy_set_index(struct policy_set *set, struct arena *a);

#define POLICY_ADDRESS_TEXT_MAX 129u

/* The text under which the index has the IP address or the port of `a`. */
struct str policy_address_text(enum attribute_value_kind kind, const struct addr *a,
                               char text[POLICY_ADDRESS_TEXT_MAX]);

/* Does a text have the form of the pattern, which is none of SUBNET and PORT? */
bool pattern_has(const struct pattern *p, struct str value, bool ignores_case);
