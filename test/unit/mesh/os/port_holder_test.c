/* The test process as the holder of a loopback port. */
#include "mesh/os/port_holder.h"

#include <stdio.h>
#include <unistd.h>

#include "mesh/os/listening.h"
#include "test/test.h"

static bool is_open(const struct addr *at)
{
    struct listening l = {0};
    const bool is = port_is_open(&l, at);

    listening_done(&l);
    return is;
}

TEST(a_listener_is_found_by_its_address_until_it_closes)
{
    struct addr at = {.family = 4, .ip = {127, 0, 0, 77}}, any = {.family = 4}, other;
    struct sockaddr_storage sa;
    socklen_t size = addr_to_sockaddr(&at, &sa);
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    char want[64];
    struct buf name;

    CHECK_INT(bind(fd, (struct sockaddr *)&sa, size), 0);
    CHECK_INT(getsockname(fd, (struct sockaddr *)&sa, &size), 0);
    CHECK(addr_from_sockaddr((struct sockaddr *)&sa, &at));
    CHECK(!is_open(&at));
    CHECK_INT(listen(fd, 1), 0);
    any.port = at.port;
    other = at;
    other.ip[3]++;
    CHECK(is_open(&at) && is_open(&any) && !is_open(&other));
    CHECK(port_listeners(NULL, 0) > 0);
    buf_init(&name, 100);
    port_holder(&at, &name);
    (void)snprintf(want, sizeof(want), "port_holder_tes (process %d)", (int)getpid());
    CHECK_STR(buf_str(&name), want);
    buf_done(&name);
    close(fd);
    CHECK(!is_open(&at));
}
