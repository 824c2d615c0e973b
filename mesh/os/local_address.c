#include "mesh/os/local_address.h"

#include <netinet/in.h>

#include <linux/in6.h> /* after glibc's */
#include <sys/socket.h>
#include <unistd.h>

#define ANY_PORT 9 /* connect() needs one */

static bool bind_to(int fd, struct addr at)
{
    struct sockaddr_storage raw;
    socklen_t size;

    at.port = 0;
    size = addr_to_sockaddr(&at, &raw);
    return bind(fd, (struct sockaddr *)&raw, size) == 0;
}

void local_address_prefer_stable(int fd, const struct addr *to)
{
    const int stable = IPV6_PREFER_SRC_PUBLIC;

    if (to->family == 6) /* after a failure the host's setting decides */
        (void)setsockopt(fd, IPPROTO_IPV6, IPV6_ADDR_PREFERENCES, &stable, sizeof(stable));
}

/* Connects a UDP socket, from `from` unless that is NULL, and stores its address. */
static bool find_source(const struct addr *from, struct addr to, struct addr *out)
{
    int fd = socket(to.family == 6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct sockaddr_storage raw;
    socklen_t size, found_size = sizeof(raw);
    bool is_found;

    if (fd < 0)
        return false;
    local_address_prefer_stable(fd, &to);
    to.port = to.port ? to.port : ANY_PORT;
    size = addr_to_sockaddr(&to, &raw);
    is_found = (!from || bind_to(fd, *from)) && connect(fd, (struct sockaddr *)&raw, size) == 0 &&
               getsockname(fd, (struct sockaddr *)&raw, &found_size) == 0 &&
               addr_from_sockaddr((struct sockaddr *)&raw, out);
    (void)close(fd); /* it carried nothing */
    out->port = 0;
    return is_found;
}

/* IPv4 has no route from a foreign address. IPv6 has, but it prefers the destination as the source
 * (RFC 6724, section 5, rule 1). */
bool local_address_exists(const struct addr *a)
{
    struct addr source;

    return (a->family == 4 || a->family == 6) &&
           find_source(a->family == 4 ? a : NULL, *a, &source) && addr_same_ip(&source, a);
}

bool local_address_recall(struct local_address_memo *m, const struct addr *a)
{
    if (m->found.family && addr_same_ip(&m->found, a))
        return true;
    if (!local_address_exists(a))
        return false;
    m->found = *a;
    return true;
}

bool local_address_towards(const struct addr *to, struct addr *out)
{
    return find_source(NULL, *to, out);
}
