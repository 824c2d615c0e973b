/* Reads the output of iptables-save, and composes the changes that a plan needs. */
#include "cmd/agent/capture/xtables_text.h"

#include <string.h>

#define CHAIN_MAX 28u /* bytes of a chain's name */

/* clang-format off */
static const struct {
    enum xtables_table table;
    const char *from, *to;
} jumps[XTABLES_JUMPS] = {
    {XTABLES_RAW,    "OUTPUT",      XTABLES_PREFIX "NAMES"},
    {XTABLES_MANGLE, "OUTPUT",      XTABLES_PREFIX "MARK"},
    {XTABLES_MANGLE, "PREROUTING",  XTABLES_PREFIX "TPROXY"},
    {XTABLES_NAT,    "OUTPUT",      XTABLES_PREFIX "OUTPUT"},
    {XTABLES_NAT,    "PREROUTING",  XTABLES_PREFIX "PREROUTING"},
    {XTABLES_NAT,    "POSTROUTING", XTABLES_PREFIX "POSTROUTING"},
    {XTABLES_FILTER, "INPUT",       XTABLES_PREFIX "GUARD_INPUT"},
    {XTABLES_FILTER, "FORWARD",     XTABLES_PREFIX "GUARD_FORWARD"},
    {XTABLES_FILTER, "OUTPUT",      XTABLES_PREFIX "GUARD_OUTPUT"},
    {XTABLES_MANGLE, "POSTROUTING", XTABLES_FORWARDED},
    {XTABLES_RAW,    "PREROUTING",  XTABLES_CAPTURED},
};
/* clang-format on */
/* ---- what is there ---- */

static enum xtables_table table_of(struct str name)
{
    for (size_t i = 0; i < COUNT(xtables_table_names); i++) {
        if (str_eq(name, str_from(xtables_table_names[i])))
            return (enum xtables_table)i;
    }
    return XTABLES_OTHER;
}

/* Only a host with containers has these chains. */
static bool is_optional(struct str chain)
{
    return str_eq(chain, STR(XTABLES_FORWARDED)) || str_eq(chain, STR(XTABLES_CAPTURED));
}

static void record_chain(struct xtables_state *s, enum xtables_table table, struct str name)
{
    bool is_ours = str_starts(name, STR(XTABLES_PREFIX)) || is_optional(name);
    struct xtables_chain *c;

    if (table == XTABLES_OTHER || !is_ours || name.n > CHAIN_MAX)
        return;
    c = ARENA_NEW(&s->arena, struct xtables_chain);
    c->table = table;
    c->name = arena_str(&s->arena, name);
    (void)map_put(&s->chains, name, c); /* a chain is declared once */
}

static void record_rule(struct xtables_state *s, enum xtables_table table, struct str chain,
                        struct str rule, bool is_first)
{
    struct xtables_chain *c = map_get(&s->chains, chain);
    struct str target = STR("-j ");

    if (c && c->table == table) {
        c->rules++;
        s->digest += str_hash(rule) * ((str_hash(chain) + c->rules) * 2 + 1);
        return;
    }
    if (!str_starts(rule, target))
        return;
    rule = str_sub(rule, target.n, rule.n);
    for (size_t i = 0; i < XTABLES_JUMPS; i++) {
        if (jumps[i].table != table || !str_eq(chain, str_from(jumps[i].from)) ||
            !str_eq(rule, str_from(jumps[i].to)))
            continue;
        s->jumps[i].count++;
        s->jumps[i].is_first |= is_first;
    }
}

void xtables_parse(struct str text, struct xtables_state *out)
{
    enum xtables_table table = XTABLES_OTHER;
    struct str line, word, last = STR_NONE;

    *out = (struct xtables_state){0};
    arena_init(&out->arena);
    map_init(&out->chains);
    while (str_next(&text, '\n', &line)) {
        if (str_starts(line, STR("*"))) {
            table = table_of(str_sub(line, 1, line.n));
            last = STR_NONE;
        } else if (str_starts(line, STR(":")) && str_cut(&line, ' ', &word)) {
            record_chain(out, table, str_sub(word, 1, word.n));
        } else if (str_starts(line, STR("-A ")) && str_cut(&line, ' ', &word) &&
                   str_cut(&line, ' ', &word)) {
            record_rule(out, table, word, line, !str_eq(word, last));
            last = word; /* the rules of a chain stand together */
        }
    }
}

void xtables_state_done(struct xtables_state *s)
{
    map_done(&s->chains);
    arena_done(&s->arena);
}

/* `want` is NULL if nothing is wanted. */
static bool wants_jump(const struct xtables_state *want, size_t i)
{
    const struct str chain = str_from(jumps[i].to);

    return want && (!is_optional(chain) || map_get(&want->chains, chain));
}

bool xtables_is_entry(struct str chain)
{
    for (size_t i = 0; i < XTABLES_JUMPS; i++) {
        if (str_eq(chain, str_from(jumps[i].to)))
            return true;
    }
    return false;
}

bool xtables_is_whole(struct str plan, const struct xtables_state *found)
{
    struct xtables_state want;
    const struct map_entry *e;
    bool whole;

    xtables_parse(plan, &want);
    whole = want.chains.count == found->chains.count;
    for (size_t i = 0; whole && (e = map_each(&want.chains, &i));) {
        const struct xtables_chain *c = e->value, *there = map_get(&found->chains, e->key);

        whole = there && there->table == c->table && there->rules == c->rules;
    }
    for (size_t i = 0; whole && i < XTABLES_JUMPS; i++)
        whole = !wants_jump(&want, i) || (found->jumps[i].count == 1 && found->jumps[i].is_first);
    xtables_state_done(&want);
    return whole;
}

/* ---- what is to be done ---- */

static bool is_left_over(const struct xtables_chain *c, enum xtables_table table,
                         const struct xtables_state *want)
{
    return c->table == table && !(want && map_get(&want->chains, c->name));
}

/* Empty the chains of `found` that are not wanted, so that nothing points to them. */
static void add_empty(const struct xtables_state *found, const struct xtables_state *want,
                      enum xtables_table table, struct buf *out)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&found->chains, &i));) {
        const struct xtables_chain *c = e->value;

        if (is_left_over(c, table, want))
            buf_printf(out, ":%.*s - [0:0]\n", STR_ARG(c->name));
    }
}

static void add_delete(const struct xtables_state *found, const struct xtables_state *want,
                       enum xtables_table table, struct buf *out)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&found->chains, &i));) {
        const struct xtables_chain *c = e->value;

        if (is_left_over(c, table, want))
            buf_printf(out, "-X %.*s\n", STR_ARG(c->name));
    }
}

static void add_jumps(const struct xtables_state *found, const struct xtables_state *want,
                      enum xtables_table table, struct buf *out)
{
    for (size_t i = 0; i < XTABLES_JUMPS; i++) {
        bool wanted = wants_jump(want, i);
        bool good = wanted && found->jumps[i].count == 1 && found->jumps[i].is_first;

        if (jumps[i].table != table || good)
            continue;
        for (unsigned k = 0; k < found->jumps[i].count; k++)
            buf_printf(out, "-D %s -j %s\n", jumps[i].from, jumps[i].to);
        if (wanted)
            buf_printf(out, "-I %s 1 -j %s\n", jumps[i].from, jumps[i].to);
    }
}

void xtables_compose(const struct xtables_state *found, struct str plan, struct buf *out)
{
    struct xtables_state want;
    enum xtables_table table = XTABLES_OTHER;
    struct str line;
    bool in_rules = false;

    xtables_parse(plan, &want);
    while (str_next(&plan, '\n', &line)) {
        bool is_end = str_eq(line, STR("COMMIT"));

        if (str_starts(line, STR("*"))) {
            table = table_of(str_sub(line, 1, line.n));
            in_rules = false;
        } else if (!in_rules && !str_starts(line, STR(":"))) { /* all chains are known by now */
            add_empty(found, &want, table, out);
            add_jumps(found, &want, table, out);
            in_rules = true;
        }
        if (is_end)
            add_delete(found, &want, table, out);
        buf_add(out, line);
        buf_addc(out, '\n');
    }
    xtables_state_done(&want);
}

void xtables_remove(const struct xtables_state *found, bool redirects, bool guard, struct buf *out)
{
    const bool wanted[] = {[XTABLES_RAW] = redirects,
                           [XTABLES_MANGLE] = redirects,
                           [XTABLES_NAT] = redirects,
                           [XTABLES_FILTER] = guard};

    for (size_t t = 0; t < COUNT(wanted); t++) {
        enum xtables_table table = (enum xtables_table)t;
        size_t before = out->n;

        if (!wanted[t])
            continue;
        buf_printf(out, "*%s\n", xtables_table_names[t]);
        add_empty(found, NULL, table, out);
        add_jumps(found, NULL, table, out);
        add_delete(found, NULL, table, out);
        if (out->n == before + strlen(xtables_table_names[t]) + 2)
            buf_truncate(out, before); /* nothing of ours */
        else
            buf_adds(out, "COMMIT\n");
    }
}
