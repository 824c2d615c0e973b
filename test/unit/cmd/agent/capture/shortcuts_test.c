/* Random packets pass each chain with its shortcuts and without them, and must fare the same.
 * The packets of a usual call pass few rules.
 *
 * A small interpreter knows marks, states, flags, ports and interfaces. Any other match, such as an
 * address or a socket, is true or false by chance, but the same each time that a packet meets it.
 */
#include "cmd/agent/capture/nft_script_parts.h"

#include <netinet/tcp.h>

#include "cmd/agent/capture/nft.h"
#include "mesh/base/random.h"
#include "mesh/base/xxh64.h"
#include "test/test.h"

#define PACKETS   10000
#define RULES_MAX 1024

#define PICK(random, list) ((list)[random_next(random) % COUNT(list)])

struct rule {
    struct str table, chain, text;
    bool is_shortcut;
    unsigned uses;
};

static struct rule rules[RULES_MAX];
static size_t rule_count;

struct packet {
    const char *protocol, *interface, *state, *direction, *port;
    uint32_t mark, ct_mark, flags;
    bool is_translated;
    const char *facts; /* the other matches that are true; NULL: by chance */
    uint64_t seed;
    unsigned rules;   /* that it has passed */
    uint64_t effects; /* a hash of the statements that do more than mark it */
};

enum verdict { NEXT, MATCHED, RETURNED, ACCEPTED, DROPPED };

/* ---- the interpreter ---- */

static struct str word(struct str *rest)
{
    struct str w = STR_NONE;

    (void)str_next(rest, ' ', &w); /* empty at the end */
    return w;
}

static bool take(struct str *rest, const char *words)
{
    size_t n = strlen(words);

    if (rest->n < n || memcmp(rest->p, words, n) != 0 || (rest->n > n && rest->p[n] != ' '))
        return false;
    *rest = str_sub(*rest, n + 1, rest->n);
    return true;
}

static uint32_t number(struct str *rest)
{
    return (uint32_t)strtoul(word(rest).p, NULL, 0);
}

static bool by_chance(const struct packet *p, struct str text)
{
    return p->facts ? memmem(p->facts, strlen(p->facts), text.p, text.n) != NULL
                    : xxh64(text, p->seed) & 1;
}

static bool has_connection(const struct packet *p)
{
    return strcmp(p->state, "new") == 0 || strcmp(p->state, "established") == 0;
}

/* "[!=] WORD" or "[!=] { WORD, WORD }" */
static bool is_among(const struct packet *p, struct str *rest, const char *value)
{
    const bool is_negated = !take(rest, "==") && take(rest, "!="), is_list = take(rest, "{");
    bool is_found = false;

    do {
        struct str w = word(rest);

        w.n -= str_ends(w, STR(","));
        is_found |= w.p[0] == '@' ? by_chance(p, w) : str_eq(w, str_from(value));
    } while (is_list && !take(rest, "}"));
    return is_found != is_negated;
}

static bool run_mark(const struct packet *p, struct str *rest, uint32_t *mark)
{
    char text[16];

    if (!take(rest, "set")) {
        (void)snprintf(text, sizeof(text), "%#x", *mark & (take(rest, "&") ? number(rest) : ~0u));
        return is_among(p, rest, text);
    }
    if (take(rest, "meta mark &") || take(rest, "ct mark &")) {
        *mark &= number(rest);
        *mark |= take(rest, "|") ? number(rest) : 0;
    } else {
        *mark = number(rest);
    }
    return true;
}

static uint32_t flags_of(struct str w)
{
    return (str_contains(w, "fin") ? TH_FIN : 0) | (str_contains(w, "syn") ? TH_SYN : 0) |
           (str_contains(w, "rst") ? TH_RST : 0) | (str_contains(w, "ack") ? TH_ACK : 0);
}

static bool has_flags(const struct packet *p, struct str *rest)
{
    const uint32_t masked = p->flags & flags_of(word(rest));
    const bool is_negated = str_eq(word(rest), STR("!="));

    return (masked == flags_of(word(rest))) != is_negated;
}

/* It reaches to the next word that begins a match or a statement. */
static bool run_other_match(const struct packet *p, struct str *rest)
{
    const struct str first = word(rest),
                     starts = STR("ct meta tcp udp th ip ip6 iifname oifname fib "
                                  "socket return accept drop jump reject "
                                  "tproxy update limit");
    struct str last = first, text;

    for (struct str ahead = *rest; ahead.n > 0 && !str_has_word(starts, word(&ahead));)
        last = word(rest);
    text = str_span(first, last);
    if (str_eq(text, STR("ip daddr 127.0.0.0/8")) || str_eq(text, STR("ip6 daddr ::1")))
        return strcmp(p->interface, "\"lo\"") == 0 && by_chance(p, text);
    return by_chance(p, text);
}

static bool run_match(struct packet *p, struct str *rest)
{
    if ((str_starts(*rest, STR("tcp ")) || str_starts(*rest, STR("udp "))) &&
        !str_starts(*rest, str_from(p->protocol)))
        return false;
    if (take(rest, "ct state"))
        return is_among(p, rest, p->state);
    if (str_starts(*rest, STR("ct ")) && !has_connection(p))
        return false;
    if (take(rest, "ct mark"))
        return run_mark(p, rest, &p->ct_mark);
    if (take(rest, "meta mark"))
        return run_mark(p, rest, &p->mark);
    if (take(rest, "ct direction"))
        return is_among(p, rest, p->direction);
    if (take(rest, "ct status & dnat") || take(rest, "ct status"))
        return is_among(p, rest, p->is_translated ? "dnat" : "");
    if (take(rest, "meta l4proto"))
        return is_among(p, rest, p->protocol);
    if (take(rest, "tcp flags &"))
        return has_flags(p, rest);
    if (take(rest, "tcp dport") || take(rest, "udp dport") || take(rest, "th dport"))
        return is_among(p, rest, p->port);
    if (take(rest, "iifname") || take(rest, "oifname"))
        return is_among(p, rest, p->interface);
    return run_other_match(p, rest);
}

static enum verdict run_chain(struct packet *p, struct str table, struct str chain,
                              bool takes_shortcuts);

/* MATCHED: what comes next in the rule is no such statement. */
static enum verdict run_statement(struct packet *p, struct str table, struct str rest,
                                  bool takes_shortcuts)
{
    static const char *const effects[] = {"tproxy",  "reject",  "update",          "limit",
                                          "notrack", "ct zone", "ct original zone"};
    const struct str all = rest;

    if (take(&rest, "jump")) {
        enum verdict v = run_chain(p, table, rest, takes_shortcuts);

        return v == RETURNED ? NEXT : v;
    }
    if (rest.n == 0 || take(&rest, "return"))
        return all.n == 0 ? NEXT : RETURNED;
    if (take(&rest, "accept") || take(&rest, "drop"))
        return all.p[0] == 'a' ? ACCEPTED : DROPPED;
    for (size_t i = 0; i < COUNT(effects); i++) {
        if (!take(&rest, effects[i]))
            continue;
        if (i == 0 && !by_chance(p, all)) /* there is no socket for it */
            return NEXT;
        p->effects = xxh64(all, p->effects);
        if (i == 1 || str_ends(all, STR(" drop")))
            return DROPPED;
        return str_ends(all, STR(" accept")) ? ACCEPTED : NEXT;
    }
    return MATCHED;
}

static enum verdict run_chain(struct packet *p, struct str table, struct str chain,
                              bool takes_shortcuts)
{
    for (struct rule *r = rules; r < rules + rule_count; r++) {
        struct str rest = r->text;
        enum verdict v;

        if (!str_eq(r->chain, chain) || !str_eq(r->table, table) ||
            (r->is_shortcut && !takes_shortcuts))
            continue;
        p->rules++;
        while ((v = run_statement(p, table, rest, takes_shortcuts)) == MATCHED &&
               run_match(p, &rest))
            ;
        if (v > MATCHED) {
            r->uses++;
            return v;
        }
    }
    return RETURNED;
}

/* ---- the comparison ---- */

static void read_rules(struct str script, struct str shortcuts)
{
    struct str line, next = STR_NONE;

    rule_count = 0;
    CHECK(str_next(&shortcuts, '\n', &next));
    while (str_next(&script, '\n', &line)) {
        struct rule *r = &rules[rule_count];

        *r = (struct rule){.is_shortcut = str_eq(line, next), .text = line};
        if (r->is_shortcut && !str_next(&shortcuts, '\n', &next))
            next = STR_NONE;
        if (!take(&r->text, "add rule inet"))
            continue;
        r->table = word(&r->text);
        r->chain = word(&r->text);
        CHECK(++rule_count < RULES_MAX);
    }
    CHECK_INT(next.n, 0);
}

static struct packet draw_packet(const struct capture_marks *m, uint64_t *random)
{
    static const char *const protocols[] = {"tcp", "tcp", "tcp", "udp", "icmp"};
    static const char *const interfaces[] = {"\"lo\"", "\"eth0\"", "\"docker0\""};
    static const char *const states[] = {"established", "established", "new", "untracked",
                                         "invalid"};
    static const char *const directions[] = {"original", "reply"};
    static const char *const ports[] = {"53", "8080", "8081", "9090", "40000"};
    static const uint32_t flags[] = {TH_SYN, TH_SYN | TH_ACK, TH_ACK, TH_RST};
    const uint32_t marks[] = {0, 0, 0, m->here, m->own, m->caller, 1, m->here | 1, m->own | 1};
    struct packet p = {.seed = random_next(random)};

    p.protocol = PICK(random, protocols);
    p.interface = PICK(random, interfaces);
    p.state = PICK(random, states);
    p.direction = PICK(random, directions);
    p.port = PICK(random, ports);
    p.flags = PICK(random, flags);
    p.mark = PICK(random, marks);
    p.ct_mark = PICK(random, marks);
    p.is_translated = random_next(random) % 4 == 0;
    return p;
}

/* `name` is "inet TABLE CHAIN". */
static bool is_dropped(struct packet *p, const char *name, bool takes_shortcuts)
{
    struct str rest = str_from(name), table;

    CHECK(take(&rest, "inet"));
    table = word(&rest);
    return run_chain(p, table, rest, takes_shortcuts) == DROPPED;
}

static void compare_chain(const struct packet *p, const char *chain)
{
    struct packet a = *p, b = *p;
    const bool drops_a = is_dropped(&a, chain, true);
    const bool drops_b = is_dropped(&b, chain, false);

    if (drops_a != drops_b || a.mark != b.mark || a.ct_mark != b.ct_mark || a.effects != b.effects)
        fail_msg("%s: %s to %s on %s, %s, %s, flags %#x, mark %#x, ct mark %#x", chain, p->protocol,
                 p->port, p->interface, p->state, p->direction, p->flags, p->mark, p->ct_mark);
}

/* The rules point into `script`, which the caller frees. */
static void load(const struct capture_plan *plan, struct buf *script)
{
    struct buf shortcuts;
    struct script s;

    buf_init(script, NFT_SCRIPT_BYTES);
    buf_init(&shortcuts, NFT_SCRIPT_BYTES);
    nft_script_rules(plan, script);
    nft_script_backstop(plan, "backstop", script);
    nft_begin_script(&s, plan, &shortcuts);
    nft_add_shortcuts(&s, nft_interfaces(&s, plan->bridges, plan->bridge_count),
                      nft_inbound_ports(&s, CAPTURE_REDIRECTED));
    read_rules(buf_str(script), buf_str(&shortcuts));
    arena_done(&s.arena);
    buf_done(&shortcuts);
}

static void compare(const struct capture_plan *plan)
{
    static const char *const chains[] = {TRACKING,   SAVE,    OUTPUT,     RESTORE_OUT,
                                         PREROUTING, DELIVER, GUARD_INPUT};
    struct buf script;
    uint64_t random = 1;

    load(plan, &script);
    for (int i = 0; i < PACKETS; i++) {
        const struct packet p = draw_packet(&plan->marks, &random);

        for (size_t k = 0; k < COUNT(chains); k++)
            compare_chain(&p, chains[k]);
    }
    for (const struct rule *r = rules; r < rules + rule_count; r++) {
        if (r->is_shortcut && r->uses == 0)
            fail_msg("no packet has taken %.*s", STR_ARG(r->text));
    }
    buf_done(&script);
}

static struct capture_plan plan_with_ports(size_t count)
{
    static const struct capture_inbound ports[] = {
        {8080, CAPTURE_GUARDED}, {9090, CAPTURE_OPEN}, {8081, CAPTURE_HELD}};
    static const struct addr listener = {.port = 8080};
    static const struct capture_dns dns[] = {
        {.server = {.family = 4, .ip = {10, 2, 0, 1}}, .port = 15053},
        {.server = {.family = 4, .ip = {10, 2, 0, 2}}, .at = {.family = 4, .ip = {10, 2, 0, 2}}}};
    struct capture_plan p;

    capture_plan_init(&p);
    p.inbound = ports;
    p.inbound_count = count;
    p.listeners = &listener;
    p.listener_count = count > 0;
    p.dns = dns;
    p.dns_count = COUNT(dns);
    p.has_log = true;
    return p;
}

TEST(on_a_host_that_only_calls)
{
    struct capture_plan p = plan_with_ports(0);

    p.takes_all = true;
    compare(&p);
}

TEST(on_a_host_with_services)
{
    struct capture_plan p = plan_with_ports(2);

    compare(&p);
}

TEST(with_a_port_that_is_held_and_the_earlier_mask)
{
    struct capture_plan p = plan_with_ports(3);

    p.marks = capture_marks(CAPTURE_MARK_MASK_OLD);
    compare(&p);
}

TEST(on_a_host_with_containers)
{
    static const char bridges[][CAPTURE_BRIDGE_NAME] = {"docker0"};
    struct capture_plan p = plan_with_ports(2);

    p.bridges = p.filtered = bridges;
    p.bridge_count = p.filtered_count = 1;
    p.has_containers = true;
    compare(&p);
}

/* ---- the cost of a call ---- */

#define VIRTUAL_CONNECTION "ct original ip daddr 240.240.0.0/16, "
#define REAL_ADDRESS       "ip daddr != 240.240.0.0/16, socket transparent 1, fib daddr type local, "

static unsigned count_rules(struct packet *p, const char *const *chains, size_t count)
{
    p->rules = 0;
    for (size_t i = 0; i < count; i++)
        CHECK(!is_dropped(p, chains[i], true));
    return p->rules;
}

/* `arriving` is the mark of its connection on the host that receives it. */
static unsigned count_rules_of_packet(struct packet p, uint32_t arriving)
{
    static const char *const out[] = {TRACKING,    SAVE,         OUTPUT,
                                      RESTORE_OUT, GUARD_OUTPUT, "inet backstop output"};
    static const char *const in[] = {PREROUTING, DELIVER, GUARD_INPUT, "inet backstop input"};
    unsigned count;

    p.protocol = "tcp";
    p.state = "established";
    p.flags = TH_ACK;
    count = count_rules(&p, out, COUNT(out));
    if (strcmp(p.interface, "\"lo\"") != 0)
        p.mark = 0;
    p.ct_mark = arriving;
    return count + count_rules(&p, in, COUNT(in));
}

TEST(a_call_and_a_packet_outside_the_mesh_pass_few_rules)
{
    const struct capture_plan plan = plan_with_ports(2);
    const struct capture_marks *m = &plan.marks;
    const char *real = REAL_ADDRESS "tproxy to :15006 accept";
    const char *virtual = VIRTUAL_CONNECTION "tproxy ip to 127.0.0.1:15001 accept";
    const char *from_virtual = VIRTUAL_CONNECTION REAL_ADDRESS;
    const struct {
        const char *interface, *direction, *port, *facts;
        uint32_t mark, ct_mark, arriving;
    } call[] = {
        {"\"lo\"", "original", "8080", virtual, 0, m->here, m->here},
        {"\"eth0\"", "original", "8080", real, m->own, m->own, 0},
        {"\"lo\"", "original", "8080", real, m->caller, m->caller, m->caller},
        {"\"lo\"", "reply", "40000", real, 0, m->caller, m->caller},
        {"\"eth0\"", "reply", "40000", real, 0, 0, m->own},
        {"\"lo\"", "reply", "40000", from_virtual, 0, m->here, m->here},
    };
    const struct packet outside = {
        .interface = "\"eth0\"", .direction = "original", .port = "40000", .facts = real};
    struct buf script;
    unsigned count = 0;

    load(&plan, &script);
    for (size_t i = 0; i < COUNT(call); i++)
        count += count_rules_of_packet((struct packet){.interface = call[i].interface,
                                                       .direction = call[i].direction,
                                                       .port = call[i].port,
                                                       .facts = call[i].facts,
                                                       .mark = call[i].mark,
                                                       .ct_mark = call[i].ct_mark},
                                       call[i].arriving);
    CHECK_INT(count, 120);
    CHECK_INT(count_rules_of_packet(outside, 0), 11);
    buf_done(&script);
}
