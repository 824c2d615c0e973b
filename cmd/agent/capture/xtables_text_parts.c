/* Matches and statements that the rules of several files use. */
#include "cmd/agent/capture/xtables_text_parts.h"

#include <inttypes.h>
#include <stdio.h>

#define PORTS_A_RULE 15u /* what multiport takes */

struct masked xt_masked(const struct capture_plan *p, uint32_t value)
{
    struct masked m = {0};

    (void)snprintf(m.text, sizeof(m.text), "0x%" PRIx32 "/0x%" PRIx32, value, p->marks.mask);
    return m;
}

unsigned xt_host_bits(uint8_t family)
{
    return family == 4 ? 32 : 128;
}

/* As many rules as the ports need, which stand between `before` and `after`. `accesses` is a set of
 * enum capture_access. */
void xt_add_ports(struct buf *b, const struct capture_plan *p, unsigned accesses,
                  const char *before, const char *after)
{
    size_t written = 0;

    for (size_t i = 0; i < p->inbound_count; i++) {
        if (!(accesses & BIT(p->inbound[i].access)))
            continue;
        if (written % PORTS_A_RULE == 0)
            buf_printf(b, "%s%s", written > 0 ? after : "", before);
        buf_printf(b, "%s%u", written % PORTS_A_RULE == 0 ? "" : ",", p->inbound[i].port);
        written++;
    }
    if (written > 0)
        buf_adds(b, after);
}
