#include "cmd/server/hosts/join_address.h"

#include "mesh/format/json.h"

static bool is_private(const struct addr *a)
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

struct addr join_address(const struct addr *source, const struct addr *server,
                         const struct node *request)
{
    const struct node *dialled = node_get(request, STR("dialled"));
    bool is_balanced = server->family && is_private(source);
    struct addr own, one;

    if (!addr_parse_ip(node_text(request, "localAddress"), &own) || !addr_is_reachable(&own))
        return *source;
    for (const struct node *n = dialled ? dialled->first : NULL; n; n = n->next) {
        if (!addr_parse(n->text, &one) || addr_eq(&one, server))
            return *source;
        is_balanced |= addr_same_ip(&one, source);
    }
    return is_balanced ? own : *source;
}
