/* Any bytes are read as a dump of nftables, and as a table of legacy iptables. A refusal has a
 * place, and a reason is given exactly if a packet is undecided. */
#include <stdlib.h>
#include <string.h>

#include <linux/netfilter.h>

#include "cmd/agent/ruleset/firewall.h"
#include "cmd/agent/ruleset/legacy_dump.h"
#include "cmd/agent/ruleset/ruleset.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void follow_packets(struct str rules, struct buf *where)
{
    struct ruleset *r = ruleset_new(rules);

    for (enum ruleset_path path = 0; path <= RULESET_OUTPUT_NAT; path++) {
        for (uint8_t family = 4; family <= 6; family += 2) {
            struct rule_packet p = {.to = {.family = family}},
                               passed = {.to = {.family = family, .ip = {1}}};

            buf_clear(where);
            if ((ruleset_judge(r, path, &p, &passed, where) == RULESET_UNDECIDED) != (where->n > 0))
                abort();
            buf_clear(where);
            if (ruleset_judge(r, path, &p, NULL, NULL) == RULESET_REFUSES &&
                (!nft_family_name(ruleset_explain_refusal(r, path, &p, where).family) ||
                 where->n == 0))
                abort();
            buf_clear(where);
            if (ruleset_find_unapplied(r, path, &p, &passed, where) != (where->n > 0))
                abort();
        }
        buf_clear(where);
        if (ruleset_find_unknown(r, path, where) != (where->n > 0))
            abort();
    }
    ruleset_free(r);
}

/* The input begins with the offsets of the built-in chains. */
static void follow_legacy(struct str bytes, uint8_t family, struct buf *where)
{
    struct legacy_table t = {.name = LEGACY_PREFIX "filter", .hooks = UINT32_MAX, .family = family};
    struct buf rules;

    if (bytes.n < sizeof(t.starts) + sizeof(t.policies))
        return;
    memcpy(t.starts, bytes.p, sizeof(t.starts));
    memcpy(t.policies, bytes.p + sizeof(t.starts), sizeof(t.policies));
    t.entries = str_sub(bytes, sizeof(t.starts) + sizeof(t.policies), bytes.n);
    buf_init(&rules, RULESET_BYTES);
    legacy_translate(&t, &rules);
    follow_packets(buf_str(&rules), where);
    buf_done(&rules);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const uint16_t ports[] = {0, 80, 6005, UINT16_MAX};
    const void *bytes = data;
    struct buf rules, chain;

    buf_init(&rules, size + 1); /* a copy is aligned */
    buf_add(&rules, (struct str){bytes, size});
    buf_init(&chain, 2 * size + 256);
    for (size_t i = 0; i < COUNT(ports); i++) {
        const struct rule_packet p = {.to = {.family = 4, .port = ports[i]}};

        buf_clear(&chain);
        if (firewall_has_helper(buf_str(&rules), &p, &chain) != (chain.n > 0))
            abort();
    }
    if (firewall_uses_marks(buf_str(&rules), UINT32_MAX, &chain) && chain.n == 0)
        abort();
    follow_packets(buf_str(&rules), &chain);
    follow_legacy(buf_str(&rules), NFPROTO_IPV4, &chain);
    follow_legacy(buf_str(&rules), NFPROTO_IPV6, &chain);
    buf_done(&chain);
    buf_done(&rules);
    return 0;
}
