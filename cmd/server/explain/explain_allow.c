#include "cmd/server/explain/explain_allow.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/kinds.h"
#include "proxy/auth/authorize.h"
#include "proxy/telemetry/attributes.h"

/* Limit (Telemetry): Rules of policies that `weft explain` describes.
 * If exceeded: Further ones are left out. */
#define RULES_MAX  20u
#define VALUES_MAX 4u /* of a list */
#define TEXT_BYTES (64u << 10)

static void add_text(struct buf *b, struct str text)
{
    for (size_t i = 0; i < text.n; i++)
        buf_addc(b, text.p[i] == TOKEN_PRINCIPAL_SEPARATOR ? '/' : text.p[i]);
}

static void add_pattern(struct buf *b, const struct pattern *p)
{
    char text[ADDR_TEXT_MAX];

    if (p->kind == PATTERN_SUBNET) {
        buf_printf(b, "%s/%u", addr_format_ip(&p->subnet.base, text), (unsigned)p->subnet.bits);
    } else if (p->kind == PATTERN_PORT) {
        buf_printf(b, "%u", p->port);
    } else {
        buf_adds(b, p->kind == PATTERN_SUFFIX || p->kind == PATTERN_PRESENT ? "*" : "");
        add_text(b, p->text);
        buf_adds(b, p->kind == PATTERN_PREFIX ? "*" : "");
    }
}

static void add_patterns(struct buf *b, const char *before, const struct pattern *p, size_t count)
{
    for (size_t i = 0; i < MIN(count, VALUES_MAX); i++) {
        buf_adds(b, i ? " or " : before);
        add_pattern(b, &p[i]);
    }
    if (count > VALUES_MAX)
        buf_printf(b, " or %zu more", count - VALUES_MAX);
}

static void add_value(struct buf *b, const struct attribute_ref *a, const struct stream_info *call)
{
    char scratch[ATTRIBUTE_TEXT_MAX];
    struct attribute_value v = attribute_get(call, a, scratch);
    enum attribute_value_kind kind = attribute_kind(a->id);
    enum attribute_scope scope = attribute_scope(a->id);
    char address[ADDR_TEXT_MAX];
    struct str text;

    if (!v.is_there) {
        buf_adds(b, scope == SCOPE_PEER && !call->client->is_mutual ? "absent without mutual TLS"
                    : scope == SCOPE_TOKEN && !call->token          ? "absent without a valid token"
                                                                    : "absent");
    } else if (kind == VALUE_IP) {
        buf_adds(b, addr_format_ip(v.address, address));
    } else if (kind == VALUE_PORT) {
        buf_printf(b, "%u", v.address->port);
    } else if (kind == VALUE_CLAIM) {
        for (size_t at = 0, n = 0; claim_next(&v, &at, &text); n++)
            buf_printf(b, "%s%.*s", n ? " and " : "", STR_ARG(text));
    } else {
        add_text(b, v.text);
    }
}

static struct explain_miss public_miss(struct str reason)
{
    return (struct explain_miss){reason, reason};
}

static struct explain_miss reason_of(const struct condition *c, const struct stream_info *call)
{
    struct explain_miss out = {0};
    bool is_of_source;
    struct buf b;

    buf_init(&b, TEXT_BYTES);
    attribute_print(&c->attribute, &b);
    is_of_source = str_starts(buf_str(&b), STR("source."));
    buf_adds(&b, " is ");
    add_value(&b, &c->attribute, call);
    out.public_reason = arena_str(call->arena, buf_str(&b));
    add_patterns(&b, "; the rule needs ", c->one_of, c->one_of_count);
    add_patterns(&b, "; the rule excludes ", c->none_of, c->none_of_count);
    out.reason = arena_str(call->arena, buf_str(&b));
    buf_done(&b);
    return is_of_source ? public_miss(out.reason) : out;
}

static struct explain_miss explain_rule(const struct object *o, size_t number,
                                        const struct policy_set *set,
                                        const struct stream_info *call)
{
    struct str name = arena_printf(call->arena, "ns[%.*s]-policy[%.*s]-rule[%zu]",
                                   STR_ARG(o->meta.ns), STR_ARG(o->meta.name), number);

    if (((const struct authorization_policy *)o->spec)->rules_count == 0)
        return public_miss(STR("the policy has no rules, and so allows nothing"));
    for (size_t i = 0; i < set->rule_count; i++) {
        const struct condition *c = str_eq(set->rules[i].name, name)
                                        ? authorize_find_failing(set, &set->rules[i], call)
                                        : NULL;

        if (c)
            return reason_of(c, call);
    }
    /* The compiler leaves out a rule only for this reason. */
    return public_miss(STR("the rule has conditions of HTTP, and the call is relayed as TCP"));
}

static bool is_allow_for(const struct catalog *c, const struct object *o,
                         const struct local_service *s)
{
    const struct authorization_policy *p = o->spec;

    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY && p->action == AUTHZ_ALLOW &&
           !authorization_is_dry_run(o) && catalog_is_for(c, o->meta.ns, &p->target, s);
}

void explain_allow(const struct catalog *c, const struct local_service *s,
                   const struct policy_set *set, const struct stream_info *call,
                   explain_miss_fn *report, void *arg)
{
    size_t count = 0;

    for (size_t i = 0; i < c->object_count && !s->lacks_rules; i++) {
        const struct object *o = c->objects[i];
        size_t rules;

        if (!is_allow_for(c, o, s))
            continue;
        rules = ((const struct authorization_policy *)o->spec)->rules_count;
        for (size_t k = 0; k < MAX(rules, 1); k++) {
            if (count++ < RULES_MAX)
                report(arg, explain_rule(o, k, set, call), object_label(call->arena, &o->meta),
                       rules ? (unsigned)k + 1 : 0);
        }
    }
    if (count > RULES_MAX)
        report(arg, public_miss(arena_printf(call->arena, "%zu more rules", count - RULES_MAX)),
               STR_NONE, 0);
}
