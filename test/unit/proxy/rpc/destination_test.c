/* The addresses that documents and clients cannot make the agent connect to. */
#include "test/test.h"

#include "proxy/rpc/destination.h"

static bool is_allowed(const char *ip)
{
    struct addr a;

    CHECK(addr_parse_ip(str_from(ip), &a));
    return destination_is_allowed(&a);
}

TEST(local_and_cloud_addresses_are_closed)
{
    static const char *const closed[] = {
        "0.0.0.0", "127.0.0.2", "224.0.0.1", "169.254.169.254", "168.63.129.16", "100.100.100.200",
        "::",      "::1",       "fe80::1",   "ff02::1",         "fd00:ec2::254", "fd00:ec2::23",
    };

    for (size_t i = 0; i < COUNT(closed); i++)
        CHECK(!is_allowed(closed[i]));
}

TEST(other_addresses_are_allowed)
{
    static const char *const allowed[] = {
        "10.0.0.1", "192.0.2.1", "168.63.129.17", "100.100.100.201", "2001:db8::1", "fd00:ec3::254",
    };

    for (size_t i = 0; i < COUNT(allowed); i++)
        CHECK(is_allowed(allowed[i]));
}
