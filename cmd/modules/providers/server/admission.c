#include "cmd/modules/providers/server/admission.h"

#include "cmd/modules/providers/documents/shared_issuers.h"
#include "cmd/modules/providers/server/digest.h"
#include "cmd/modules/providers/server/provider_rows.h"
#include "cmd/server/state/module.h"
#include "cmd/server/upkeep/expiries.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/log.h"
#include "pki/ca.h"
#include "pki/token.h"
#include "proxy/rpc/serve.h"

#define SHOWN_BYTES       300u /* of a claim in the audit log and in the host's row */
#define ADDRESS_IN_USE_MS (180 * CA_DAY_MS)

static bool is_allowed_from(const struct host_rule *r, const struct addr *source)
{
    struct cidr range;

    for (size_t i = 0; i < r->from_count; i++) {
        if (cidr_parse(r->from[i], &range) && cidr_has(&range, source))
            return true;
    }
    return r->from_count == 0;
}

static struct ledger_token token_of(const struct host_rule *r, struct arena *a)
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
        .token = token_of(r, a),
        .labels = labels_of(r, a),
        .conditions = conditions_digest(r, a),
        .hosts_max = r->hosts_max};
    return 0;
}

unsigned admission_judge(struct server_state *s, const struct server_join *join)
{
    struct provider_refusal refusal;
    struct verified v;

    if (providers_verify(s, node_text(join->body, "provider"), node_text(join->body, "idToken"),
                         join->arena, &v, &refusal) ||
        admission_of(&v, &join->r->peer, join->arena, join->admission, &refusal)) {
        providers_reply(s, join->r, "join", &v, &refusal);
        return refusal.status;
    }
    *join->job = v.job;
    return 0;
}

size_t admission_list_rules(const struct object *o, struct arena *a, struct ledger_token **out)
{
    const struct identity_provider *p = o->spec;

    if (o->meta.kind->id != KIND_IDENTITY_PROVIDER)
        return 0;
    *out = ARENA_ARRAY(a, p->hosts_count, struct ledger_token);
    for (size_t i = 0; i < p->hosts_count; i++)
        (*out)[i] = token_of(&p->hosts[i], a);
    return p->hosts_count;
}

void admission_note_address(struct server_state *s, struct str provider, struct str address)
{
    struct token token;
    struct arena a;
    struct err err;

    if (token_parse_address(address, &token, &err)) /* the member is optional */
        return;
    arena_init(&a);
    if (provider_address_put(
            s->store,
            &(struct provider_address){provider, token_address(&token, &a), loop_wall_ms(s->loop)},
            &err))
        log_warn("the address with which a machine has joined is not recorded: %s", err.text);
    arena_done(&a);
}

void admission_list_addresses(struct expiry_list *l)
{
    struct provider_address *rows;
    struct err unread;
    size_t count = 0;

    if (provider_address_list(l->server->store, l->arena, &rows, &count, &unread))
        return;
    for (size_t i = 0; i < count; i++) {
        if (!providers_find(l->server, rows[i].provider))
            continue;
        expiry_list_add(
            l,
            &(struct expiry){
                .subject = arena_printf(l->arena,
                                        "the address with which machines join by the provider %.*s",
                                        STR_ARG(rows[i].provider)),
                .remedy = STR("put the output of weft address into their images, and let one "
                              "of them join"),
                .end_ms = EXPIRY_NO_END,
                .code = l->now_ms - rows[i].used_ms < ADDRESS_IN_USE_MS ? PROBLEM_JOIN_TOKEN_EXPIRY
                                                                        : PROBLEM_NOTE,
                .address = rows[i].address,
                .created_ms = rows[i].used_ms});
    }
}
