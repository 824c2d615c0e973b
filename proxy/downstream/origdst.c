#include "proxy/downstream/origdst.h"

#include <netinet/in.h>

#include "mesh/os/tcp_info.h"

/* `local` is folded, so its family is that of the packets. */
static bool find_translated(int fd, const struct addr *local, struct addr *out)
{
    struct addr original;

    if (!tcp_original_destination(fd, local->family, &original) ||
        !addr_same_ip(&original, local) || original.port == local->port)
        return false;
    out->port = original.port;
    return true;
}

static bool is_at(const struct addr *local, const struct addr *listening)
{
    return local->port == listening->port &&
           (addr_is_any(listening) || addr_same_ip(local, listening));
}

bool origdst_get(int fd, const struct addr *listening, bool may_be_translated, struct addr *out)
{
    struct sockaddr_storage raw = {0};
    socklen_t size = sizeof(raw);
    struct addr local;

    *out = (struct addr){0};
    if (getsockname(fd, (struct sockaddr *)&raw, &size) < 0 ||
        !addr_from_sockaddr((struct sockaddr *)&raw, &local))
        return false;
    *out = local;
    return !is_at(&local, listening) || (may_be_translated && find_translated(fd, &local, out));
}
