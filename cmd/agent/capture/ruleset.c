#include "cmd/agent/capture/ruleset.h"

#include <netinet/in.h>
#include <stdio.h>
#include <string.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>

#include "mesh/base/arena.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"

#define DEPTH_MAX 16u /* of jumps, as in the kernel */
#define KEY_BYTES (2 * NFT_NAME_MAXLEN + 8u)

enum { ACCEPTS = 1, REFUSES = 2, RETURNS = 4 }; /* what may become of a packet in a chain */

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
    struct arena arena;
    struct str sets; /* what follows the last rule */
    struct chain *chains;
    struct map by_name;
};

struct walk {
    const struct ruleset *rules;
    const struct rule_packet *packet;
    unsigned steps;
    const struct rule *unknown;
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

        if (!nft_is_foreign(&o) || is_dormant(rules, &o) ||
            str_eq(nft_name(o.attributes, NFTA_CHAIN_TYPE), STR("nat")))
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

    arena_init(&r->arena);
    map_init(&r->by_name);
    copy = (char *)ARENA_ARRAY(&r->arena, rules.n / sizeof(uint32_t) + 1, uint32_t); /* aligned */
    if (rules.n > 0)
        memcpy(copy, rules.p, rules.n);
    rules.p = copy;
    add_chains(r, rules);
    r->sets = rules;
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

void ruleset_free(struct ruleset *r)
{
    if (!r)
        return;
    map_done(&r->by_name);
    arena_done(&r->arena);
    mem_free(r);
}

static struct ruleset *read_rules(bool has_all_sets, struct err *err)
{
    struct ruleset *r = NULL;
    struct buf rules;

    buf_init(&rules, RULESET_BYTES);
    if (nft_dump_read(has_all_sets, &rules, err) == 0)
        r = ruleset_new(buf_str(&rules));
    buf_done(&rules);
    return r;
}

struct ruleset *ruleset_read(unsigned paths, struct err *err)
{
    struct ruleset *r = read_rules(false, err);

    for (enum ruleset_path path = 0; r && path <= RULESET_DOCKER_USER; path++) {
        if ((paths & BIT(path)) && ruleset_refuses(r, path, NULL)) {
            ruleset_free(r);
            return read_rules(true, err);
        }
    }
    return r;
}

/* ---- a packet ---- */

static unsigned walk_chain(struct walk *w, const struct chain *c, unsigned depth)
{
    unsigned ends = 0;

    for (const struct rule *rule = c ? c->first : NULL; rule; rule = rule->next) {
        struct rule_result r;
        unsigned taken;

        if (++w->steps > RULESET_STEPS || depth > DEPTH_MAX)
            return REFUSES;
        r = rule_match(&rule->object, w->rules->sets, w->packet);
        if (!r.has_verdict)
            continue;
        if (r.has_unknown && r.tests_destination && !w->unknown)
            w->unknown = rule;
        if (r.verdict == NFT_JUMP || r.verdict == NFT_GOTO)
            taken = walk_chain(w, find_chain(w->rules, &c->object, r.chain), depth + 1);
        else
            taken = r.verdict == NFT_RETURN ? RETURNS : r.verdict == NF_DROP ? REFUSES : ACCEPTS;
        ends |= r.verdict == NFT_JUMP ? taken & ~(unsigned)RETURNS : taken;
        if (!r.is_uncertain && !(r.verdict == NFT_JUMP && (taken & RETURNS)))
            return ends;
    }
    return ends | RETURNS;
}

static bool begins_path(const struct chain *c, enum ruleset_path path)
{
    static const int64_t hooks[] = {[RULESET_INPUT] = NF_INET_LOCAL_IN,
                                    [RULESET_FORWARD] = NF_INET_FORWARD,
                                    [RULESET_OUTPUT] = NF_INET_LOCAL_OUT};
    struct str attributes = c->object.attributes;

    if (path == RULESET_DOCKER_USER)
        return str_eq(nft_name(attributes, NFTA_CHAIN_NAME), STR("DOCKER-USER"));
    return nft_number(nft_attribute(attributes, NFTA_CHAIN_HOOK), NFTA_HOOK_HOOKNUM) == hooks[path];
}

static bool walk_path(struct walk *w, enum ruleset_path path)
{
    uint8_t other = !w->packet ? 0 : w->packet->to.family == 4 ? NFPROTO_IPV6 : NFPROTO_IPV4;
    bool refuses = false;

    for (const struct chain *c = w->rules->chains; c; c = c->next) {
        bool drops_rest = nft_number(c->object.attributes, NFTA_CHAIN_POLICY) == NF_DROP;
        unsigned ends;

        if (c->object.family == other || !begins_path(c, path))
            continue;
        ends = walk_chain(w, c, 0);
        if (ends & RETURNS)
            ends = (ends & ~(unsigned)RETURNS) | (drops_rest ? REFUSES : ACCEPTS);
        refuses |= w->packet ? ends == REFUSES : (ends & REFUSES) != 0;
    }
    return refuses;
}

bool ruleset_refuses(const struct ruleset *r, enum ruleset_path path,
                     const struct rule_packet *packet)
{
    return walk_path(&(struct walk){.rules = r, .packet = packet}, path);
}

bool ruleset_find_unknown(const struct ruleset *r, enum ruleset_path path, struct buf *where)
{
    struct walk w = {.rules = r};

    if (!walk_path(&w, path) || !w.unknown)
        return false;
    nft_locate_rule(&w.unknown->object, where);
    return true;
}
