#include "proxy/rpc/destination.h"

#include "mesh/base/cloud.h"

bool destination_is_allowed(const struct addr *a)
{
    static const char *const closed[] = {
        // NOLINTNEXTLINE(bugprone-suspicious-missing-comma): the macro appends prefix lengths
        "0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3", "::/127", "ff00::/8", CLOUD_BLOCKS,
    };

    for (size_t i = 0; i < COUNT(closed); i++) {
        struct cidr c;

        if (cidr_parse(str_from(closed[i]), &c) && cidr_has(&c, a))
            return false;
    }
    return true;
}

bool destination_is_allowed_or_loopback(const struct addr *a)
{
    return addr_is_loopback(a) || destination_is_allowed(a);
}
