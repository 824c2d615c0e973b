#include "cmd/modules/providers/server/admission.h"

#include "cmd/modules/providers/documents/shared_issuers.h"
#include "cmd/modules/providers/server/digest.h"

#define SHOWN_BYTES 300u /* of a claim in the audit log and in the host's row */

static bool is_allowed_from(const struct host_rule *r, const struct addr *source)
{
    struct cidr range;

    for (size_t i = 0; i < r->from_count; i++) {
        if (cidr_parse(r->from[i], &range) && cidr_has(&range, source))
            return true;
    }
    return r->from_count == 0;
}

struct ledger_token admission_token(const struct host_rule *r, struct arena *a)
{
    struct ledger_token t = {.grants = ARENA_ARRAY(a, r->services_count, struct registry_grant),
                             .grant_count = r->services_count,
                             .pending = r->needs_approval,
                             .remove_after_ms = MAX(r->remove_after_ns, 0) / 1000000};

    for (size_t i = 0; i < r->services_count; i++) {
        struct str ns = STR("default"), name = r->services[i];

        (void)str_cut(&name, '/', &ns);
        t.grants[i] = (struct registry_grant){ns, name, name};
    }
    return t;
}

static struct str labels_of(const struct host_rule *r, struct arena *a)
{
    struct str list = STR("");

    for (size_t i = 0; i < r->labels.count; i++)
        list = arena_printf(a, "%.*s%s%.*s=%.*s", STR_ARG(list), i ? "," : "",
                            STR_ARG(r->labels.items[i].key), STR_ARG(r->labels.items[i].value));
    return list;
}

static struct str conditions_digest(const struct host_rule *r, struct arena *a)
{
    struct buf b;

    buf_init(&b, SIZE_MAX);
    for (size_t i = 0; i < r->when_count; i++) {
        digest_add_texts(&b, r->when[i].claim, r->when[i].claim_count);
        digest_add_texts(&b, r->when[i].values, r->when[i].values_count);
    }
    return digest_finish(&b, a);
}

int admission_of(const struct verified *v, const struct addr *source, struct arena *a,
                 struct ledger_admission *out, struct provider_refusal *refusal)
{
    const struct node *claims = v->token.claims;
    const struct identity_provider *p = v->provider;
    const struct host_rule *r = claims_host_rule(p, claims);
    const struct str subject = str_sub(node_text(claims, "sub"), 0, SHOWN_BYTES);
    char address[ADDR_TEXT_MAX];
    struct str machine, rule;

    if (!r)
        return providers_refuse(refusal, 403, true,
                                "no rule in hosts of the provider %.*s fits the subject %.*s",
                                STR_ARG(v->name), STR_ARG(subject));
    if (shared_issuer_admits_strangers(p->issuer, r->when, r->when_count))
        return providers_refuse_open_rule(v, (size_t)(r - p->hosts), refusal);
    rule = arena_printf(a, "provider %.*s, rule %zu, subject %.*s", STR_ARG(v->name),
                        (size_t)(r - p->hosts) + 1, STR_ARG(subject));
    if (source && !is_allowed_from(r, source))
        return providers_refuse(refusal, 403, true, "%.*s: it may not join from %s", STR_ARG(rule),
                                addr_format_ip(source, address));
    machine = claims_text(claims, r->machine_claim, r->machine_claim_count);
    if (r->machine_claim_count > 0 && str_trim(machine).n == 0)
        return providers_refuse(
            refusal, 403, true, "%.*s: the token does not name the machine in %.*s", STR_ARG(rule),
            STR_ARG(claims_path_text(r->machine_claim, r->machine_claim_count, a)));
    *out = (struct ledger_admission){
        .provider = v->name,
        .machine = machine,
        .spent = claims_digest(&v->token, a),
        .spent_until_ms = claims_expiry_ms(claims),
        .description = arena_printf(a, "%.*s%s%.*s", STR_ARG(rule), machine.n ? ", machine " : "",
                                    STR_ARG(str_sub(machine, 0, SHOWN_BYTES))),
        .token = admission_token(r, a),
        .labels = labels_of(r, a),
        .conditions = conditions_digest(r, a),
        .hosts_max = r->hosts_max};
    return 0;
}
