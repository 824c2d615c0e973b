#include "cmd/server/hosts/join_address.h"

#include "mesh/base/private_address.h"
#include "mesh/format/json.h"

struct addr join_address(const struct addr *source, const struct addr *server,
                         const struct node *request)
{
    const struct node *dialled = node_get(request, STR("dialled"));
    bool is_balanced = server->family && addr_is_private(source);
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
