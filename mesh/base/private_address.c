#include "mesh/base/private_address.h"

bool addr_is_private(const struct addr *a)
{
    static const char *const ranges[] = {"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16",
                                         "100.64.0.0/10", "fc00::/7"};
    struct cidr range;

    for (size_t i = 0; i < COUNT(ranges); i++) {
        if (cidr_parse(str_from(ranges[i]), &range) && cidr_has(&range, a))
            return true;
    }
    return !addr_is_reachable(a);
}
