/* Any bytes are read as a dump of nftables; a chain is named exactly if the port is refused. */
#include <stdlib.h>

#include "cmd/agent/capture/firewall.h"
#include "cmd/agent/capture/ruleset.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void follow_packets(struct str rules, struct buf *where)
{
    struct ruleset *r = ruleset_new(rules);

    for (enum ruleset_path path = 0; path <= RULESET_DOCKER_USER; path++) {
        for (uint8_t family = 4; family <= 6; family += 2)
            (void)ruleset_refuses(r, path, &(struct rule_packet){.to = {.family = family}});
        buf_clear(where);
        if (ruleset_find_unknown(r, path, where) != (where->n > 0))
            abort();
    }
    ruleset_free(r);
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
        bool refuses;

        buf_clear(&chain);
        refuses = firewall_refuses(buf_str(&rules), ports[i], &chain);
        if (refuses != (chain.n > 0) || (refuses && !firewall_has_chain(buf_str(&rules), STR(""))))
            abort();
        buf_clear(&chain);
        if (firewall_has_helper(buf_str(&rules), ports[i], &chain) != (chain.n > 0))
            abort();
    }
    if (firewall_uses_marks(buf_str(&rules), UINT32_MAX, &chain) && chain.n == 0)
        abort();
    follow_packets(buf_str(&rules), &chain);
    buf_done(&chain);
    buf_done(&rules);
    return 0;
}
