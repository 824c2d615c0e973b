#include "cmd/agent/ruleset/ruleset.h"

#include <netinet/in.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter_ipv4.h>

#include "mesh/base/arena.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"

/* Limit (Capture): Nested jumps that the agent follows in the host's firewall.
 * If exceeded: It cannot judge the call. */
#define DEPTH_MAX 64u /* of jumps: nftables allows 16, and legacy iptables any number */
/* With it firewalld holds up new connections while it reloads. */
#define RELOAD_TABLE "firewalld_policy_drop"
#define EXCUSED_MAX  64u
#define KEY_BYTES    (2 * NFT_NAME_MAXLEN + 8u)

/* What may become of a packet in a chain. EXCUSED: a refusal that is known not to apply. */
enum { ACCEPTS = 1, REFUSES = 2, RETURNS = 4, EXCUSED = 8 };

struct rule {
    struct nft_object object;
    struct rule *next;
};

struct chain {
    struct nft_object object;
    struct rule *first, *last;
    struct chain *next;
};

struct ruleset {
    atomic_uint references;
    struct arena arena;
    struct str text;
    struct str sets; /* what follows the last rule */
    struct chain *chains;
    struct map by_name;
};

struct walk {
    const struct ruleset *rules;
    const struct rule_packet *packet;
    unsigned steps;
    bool is_too_long, has_only_bans, skips_ufw, tests_user, tests_ipset;
    const struct nft_object *refusing; /* the first rule or chain */
    const struct nft_object *last_refusing;
    const struct chain *base;   /* the last one that was entered */
    const struct rule *unknown; /* the first one, or for any packet the first about a destination */
    bool favours_nothing;
    const struct rule *unapplied; /* the first one */
    /* The rules and policies that may have refused the packet that has passed. */
    bool collects;
    const struct nft_object *excused[EXCUSED_MAX];
    size_t excused_count;
};

/* ---- chains ---- */

/* `key` has KEY_BYTES. */
static struct str chain_key(const struct nft_object *in_table, struct str name, char *key)
{
    int n = snprintf(key, KEY_BYTES, "%u %.*s %.*s", in_table->family, STR_ARG(in_table->table),
                     STR_ARG(name));

    return (struct str){key, MIN((size_t)n, KEY_BYTES - 1)};
}

static struct chain *find_chain(const struct ruleset *r, const struct nft_object *in_table,
                                struct str name)
{
    char key[KEY_BYTES];

    return map_get(&r->by_name, chain_key(in_table, name, key));
}

static bool is_dormant(struct str rules, const struct nft_object *chain)
{
    struct nft_object table;

    while (nft_next_object(&rules, NFT_MSG_NEWTABLE, &table)) {
        if (table.family == chain->family && str_eq(table.table, chain->table))
            return nft_number(table.attributes, NFTA_TABLE_FLAGS) & NFT_TABLE_F_DORMANT;
    }
    return false;
}

static void add_chains(struct ruleset *r, struct str rules)
{
    struct str rest = rules;
    struct nft_object o;
    char key[KEY_BYTES];

    while (nft_next_object(&rest, NFT_MSG_NEWCHAIN, &o)) {
        struct str name = nft_name(o.attributes, NFTA_CHAIN_NAME);
        struct chain *c;

        if (!nft_is_foreign(&o) || is_dormant(rules, &o) || str_eq(o.table, STR(RELOAD_TABLE)))
            continue;
        c = ARENA_NEW(&r->arena, struct chain);
        *c = (struct chain){.object = o, .next = r->chains};
        r->chains = c;
        map_put(&r->by_name, chain_key(&o, name, key), c);
    }
}

struct ruleset *ruleset_new(struct str rules)
{
    struct ruleset *r = MEM_NEW(struct ruleset);
    char *copy;
    struct nft_object o;

    r->references = 1;
    arena_init(&r->arena);
    map_init(&r->by_name);
    copy = (char *)ARENA_ARRAY(&r->arena, rules.n / sizeof(uint32_t) + 1, uint32_t); /* aligned */
    if (rules.n > 0)
        memcpy(copy, rules.p, rules.n);
    rules.p = copy;
    add_chains(r, rules);
    r->text = r->sets = rules;
    while (nft_next_foreign_rule(&rules, &o)) {
        struct chain *c = find_chain(r, &o, nft_name(o.attributes, NFTA_RULE_CHAIN));
        struct rule *rule = ARENA_NEW(&r->arena, struct rule);

        r->sets = rules;
        *rule = (struct rule){.object = o};
        if (!c)
            continue;
        *(c->last ? &c->last->next : &c->first) = rule;
        c->last = rule;
    }
    return r;
}

struct ruleset *ruleset_ref(struct ruleset *r)
{
    r->references++;
    return r;
}

struct str ruleset_text(const struct ruleset *r)
{
    return r->text;
}

size_t ruleset_bytes(const struct ruleset *r)
{
    return r->text.n;
}

void ruleset_free(struct ruleset *r)
{
    if (!r || --r->references > 0)
        return;
    map_done(&r->by_name);
    arena_done(&r->arena);
    mem_free(r);
}

struct ruleset *ruleset_read(struct err *err)
{
    struct ruleset *r = NULL;
    struct buf rules;

    buf_init(&rules, RULESET_BYTES);
    if (nft_dump_read_foreign(&rules, err) == 0)
        r = ruleset_new(buf_str(&rules));
    buf_done(&rules);
    return r;
}

/* ---- a packet ---- */

static unsigned refusal(struct walk *w, const struct nft_object *by)
{
    for (size_t i = 0; i < w->excused_count; i++) {
        if (w->excused[i] == by)
            return EXCUSED;
    }
    if (!w->refusing)
        w->refusing = by;
    w->last_refusing = by;
    if (w->collects && w->excused_count < EXCUSED_MAX)
        w->excused[w->excused_count++] = by;
    return REFUSES;
}

static unsigned walk_chain(struct walk *w, const struct chain *c, unsigned depth);

static unsigned take_rule(struct walk *w, const struct chain *c, const struct rule *rule,
                          const struct rule_result *r, unsigned depth)
{
    if (w->skips_ufw && str_starts(str_from(r->chain), STR("ufw")))
        return RETURNS;
    if (r->verdict == NFT_JUMP || r->verdict == NFT_GOTO)
        return walk_chain(w, find_chain(w->rules, &c->object, str_from(r->chain)), depth + 1);
    if (r->verdict == NF_DROP)
        return refusal(w, &rule->object);
    return r->verdict == NFT_RETURN ? RETURNS : ACCEPTS;
}

static unsigned walk_chain(struct walk *w, const struct chain *c, unsigned depth)
{
    unsigned ends = 0;

    for (const struct rule *rule = c ? c->first : NULL; rule; rule = rule->next) {
        const struct nft_object *refusing = w->refusing;
        struct rule_result r;
        bool has_two_ways;
        unsigned taken;

        w->is_too_long |= ++w->steps > RULESET_STEPS || depth > DEPTH_MAX;
        if (w->is_too_long)
            return REFUSES;
        r = rule_match(&rule->object, w->rules->sets, w->packet);
        if (!r.has_verdict || (w->has_only_bans && r.verdict == NF_DROP && !r.tests_source))
            continue;
        w->tests_user |= r.tests_user;
        w->tests_ipset |= r.tests_ipset;
        /* Such a rule says nothing about another destination. */
        w->collects &= !(r.is_uncertain && r.has_unknown_destination);
        has_two_ways = r.is_uncertain && (r.has_unknown || !w->packet || w->favours_nothing);
        taken = take_rule(w, c, rule, &r, depth);
        if (has_two_ways && r.has_unknown && !w->unknown && taken != EXCUSED &&
            (w->packet || r.tests_destination))
            w->unknown = rule;
        if (r.is_unapplied && !w->unapplied && (taken & (ACCEPTS | REFUSES)))
            w->unapplied = rule;
        if (r.is_uncertain && !has_two_ways && (taken & (REFUSES | EXCUSED))) {
            w->refusing = refusing;
            continue;
        }
        ends |= r.verdict == NFT_JUMP ? taken & ~(unsigned)RETURNS : taken;
        if (!has_two_ways && !(r.verdict == NFT_JUMP && (taken & RETURNS)))
            return ends;
    }
    return ends | RETURNS;
}

static bool is_nat(enum ruleset_path path)
{
    return path >= RULESET_OUTPUT_NAT;
}

static bool begins_path(const struct chain *c, enum ruleset_path path)
{
    static const int64_t hooks[] = {
        [RULESET_PREROUTING] = NF_INET_PRE_ROUTING,  [RULESET_INPUT] = NF_INET_LOCAL_IN,
        [RULESET_FORWARD] = NF_INET_FORWARD,         [RULESET_BANS] = NF_INET_FORWARD,
        [RULESET_OUTPUT] = NF_INET_LOCAL_OUT,        [RULESET_POSTROUTING] = NF_INET_POST_ROUTING,
        [RULESET_OUTPUT_NAT] = NF_INET_LOCAL_OUT,    [RULESET_PREROUTING_NAT] = NF_INET_PRE_ROUTING,
        [RULESET_SOURCE_NAT] = NF_INET_POST_ROUTING, [RULESET_UFW_RELOAD] = NF_INET_LOCAL_IN};
    struct str attributes = c->object.attributes, hook = nft_attribute(attributes, NFTA_CHAIN_HOOK);
    int32_t priority = (int32_t)(uint32_t)nft_number(hook, NFTA_HOOK_PRIORITY);

    if (path == RULESET_DOCKER_USER)
        return str_eq(nft_name(attributes, NFTA_CHAIN_NAME), STR("DOCKER-USER"));
    return nft_number(hook, NFTA_HOOK_HOOKNUM) == hooks[path] &&
           str_eq(nft_name(attributes, NFTA_CHAIN_TYPE), STR("nat")) == is_nat(path) &&
           (path != RULESET_POSTROUTING || priority < NF_IP_PRI_NAT_SRC);
}

static enum ruleset_verdict walk_path(struct walk *w, enum ruleset_path path)
{
    uint8_t other = !w->packet ? 0 : w->packet->to.family == 4 ? NFPROTO_IPV6 : NFPROTO_IPV4;
    enum ruleset_verdict verdict = RULESET_ADMITS;

    w->has_only_bans = path == RULESET_BANS;
    w->skips_ufw = path == RULESET_UFW_RELOAD;
    for (const struct chain *c = w->rules->chains; c; c = c->next) {
        bool drops_rest =
            !w->has_only_bans && nft_number(c->object.attributes, NFTA_CHAIN_POLICY) == NF_DROP;
        unsigned ends;

        if (c->object.family == other || !begins_path(c, path))
            continue;
        w->base = c;
        ends = walk_chain(w, c, 0);
        if (ends & RETURNS)
            ends |= drops_rest ? refusal(w, &c->object) : ACCEPTS;
        if (w->is_too_long)
            return RULESET_UNDECIDED;
        if (!(ends & ACCEPTS) && !w->collects)
            return RULESET_REFUSES;
        if (ends & REFUSES)
            verdict = RULESET_UNDECIDED;
    }
    return verdict;
}

bool ruleset_may_refuse(const struct ruleset *r, enum ruleset_path path)
{
    return walk_path(&(struct walk){.rules = r}, path) != RULESET_ADMITS;
}

bool ruleset_tests_user(const struct ruleset *r)
{
    struct walk w = {.rules = r};
    bool may_refuse = walk_path(&w, RULESET_OUTPUT) != RULESET_ADMITS;

    may_refuse |= walk_path(&w, RULESET_POSTROUTING) != RULESET_ADMITS;
    return may_refuse && w.tests_user;
}

bool ruleset_tests_ipset(const struct ruleset *r, enum ruleset_path path)
{
    struct walk w = {.rules = r};

    return walk_path(&w, path) != RULESET_ADMITS && w.tests_ipset;
}

enum ruleset_verdict ruleset_judge(const struct ruleset *r, enum ruleset_path path,
                                   const struct rule_packet *packet,
                                   const struct rule_packet *passed, struct buf *why)
{
    struct walk first = {.rules = r, .packet = packet};
    struct walk second = {.rules = r, .packet = passed, .collects = true};
    enum ruleset_verdict verdict = walk_path(&first, path);

    if (verdict == RULESET_UNDECIDED && passed == packet)
        return RULESET_ADMITS;
    if (verdict == RULESET_UNDECIDED && passed && !first.is_too_long) {
        (void)walk_path(&second, path); /* the kernel's verdict is known */
        second.collects = false;
        second.unknown = NULL;
        second.packet = packet;
        verdict = walk_path(&second, path);
    }
    if (verdict != RULESET_UNDECIDED || !why)
        return verdict;
    if (first.unknown && !first.is_too_long) {
        const struct rule *rule = (passed && second.unknown ? second : first).unknown;
        struct rule_result result = rule_match(&rule->object, r->sets, packet);

        nft_locate_rule(r->text, &rule->object, why);
        if (result.tests_user && packet->user == RULE_NO_USER)
            buf_adds(why, " needs the user of a program that had already closed its connection, "
                          "which is known only with capture by nftables and from /etc/passwd");
        else
            buf_printf(why, " has a condition (%.*s) that the agent cannot compute",
                       STR_ARG(result.unknown_name));
    } else {
        buf_printf(why, "a packet meets more than %u rules of the firewall", RULESET_STEPS);
    }
    return verdict;
}

/* Appends where a rule is, or a chain whose policy refuses. */
static void locate_refusal(const struct ruleset *r, const struct nft_object *by, struct buf *where)
{
    for (const struct chain *c = r->chains; c; c = c->next) {
        if (by != &c->object)
            continue;
        buf_printf(where, "the policy of chain %.*s in table %s %.*s",
                   STR_ARG(nft_name(by->attributes, NFTA_CHAIN_NAME)), nft_family_name(by->family),
                   STR_ARG(by->table));
        return;
    }
    nft_locate_rule(r->text, by, where);
}

bool ruleset_find_refusal(const struct ruleset *r, enum ruleset_path path,
                          const struct rule_packet *packet, struct buf *where)
{
    struct walk w = {.rules = r, .packet = packet};

    if (walk_path(&w, path) == RULESET_ADMITS || !w.refusing)
        return false;
    locate_refusal(r, w.refusing, where);
    return true;
}

struct ruleset_refusal ruleset_explain_refusal(const struct ruleset *r, enum ruleset_path path,
                                               const struct rule_packet *packet, struct buf *where)
{
    struct walk w = {.rules = r, .packet = packet};
    struct ruleset_refusal by;

    (void)walk_path(&w, path); /* it ends in the base chain that refuses */
    assert(w.base);
    if (!w.last_refusing) /* a set has changed since the verdict */
        w.last_refusing = &w.base->object;
    by =
        (struct ruleset_refusal){.family = w.base->object.family,
                                 .table = w.base->object.table,
                                 .base_chain = nft_name(w.base->object.attributes, NFTA_CHAIN_NAME),
                                 .is_policy = w.last_refusing == &w.base->object,
                                 .has_ufw = find_chain(r, &w.base->object, STR("ufw-user-input")) ||
                                            find_chain(r, &w.base->object, STR("ufw6-user-input"))};
    by.chain =
        by.is_policy ? by.base_chain : nft_name(w.last_refusing->attributes, NFTA_RULE_CHAIN);
    locate_refusal(r, w.last_refusing, where);
    return by;
}

bool ruleset_find_unknown(const struct ruleset *r, enum ruleset_path path, struct buf *where)
{
    struct walk w = {.rules = r};

    if (walk_path(&w, path) == RULESET_ADMITS || !w.unknown)
        return false;
    nft_locate_rule(r->text, &w.unknown->object, where);
    return true;
}

bool ruleset_find_unapplied(const struct ruleset *r, enum ruleset_path path,
                            const struct rule_packet *packet, const struct rule_packet *passed,
                            struct buf *where)
{
    struct walk w = {.rules = r, .packet = passed, .favours_nothing = true, .collects = true};
    enum ruleset_verdict verdict;

    if (passed)
        (void)walk_path(&w, path); /* it collects the rules that the kernel applies */
    w.collects = false;
    w.unapplied = NULL;
    w.packet = packet;
    verdict = walk_path(&w, path);
    if (!w.unapplied || verdict == RULESET_ADMITS ||
        (verdict == RULESET_REFUSES && packet && !is_nat(path)))
        return false;
    nft_locate_rule(r->text, &w.unapplied->object, where);
    return true;
}
