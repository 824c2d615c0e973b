/* The memo of a pass over many addresses. Only addresses of loopback are asked for. */
#include "mesh/os/local_address.h"

#include <sys/resource.h>

#include "test/test.h"

/* Without descriptors the kernel cannot be asked, and so confirms nothing. */
static bool recall_without_kernel(struct local_address_memo *m, const struct addr *a)
{
    struct rlimit before;
    bool exists;

    CHECK_INT(getrlimit(RLIMIT_NOFILE, &before), 0);
    CHECK_INT(setrlimit(RLIMIT_NOFILE, &(struct rlimit){0, before.rlim_max}), 0);
    exists = local_address_recall(m, a);
    CHECK_INT(setrlimit(RLIMIT_NOFILE, &before), 0);
    return exists;
}

TEST(only_the_address_that_the_kernel_confirmed_is_remembered)
{
    const struct addr own = {.family = 4, .port = 80, .ip = {127, 0, 0, 1}};
    const struct addr other_port = addr_with_port(own, 81);
    const struct addr other = {.family = 4, .ip = {127, 0, 0, 2}};
    struct local_address_memo m = {0};

    CHECK(!local_address_recall(&m, &(struct addr){0}));
    CHECK(!recall_without_kernel(&m, &own));
    CHECK(!recall_without_kernel(&m, &own));
    CHECK(local_address_recall(&m, &own));
    CHECK(!recall_without_kernel(&m, &other));
    CHECK(recall_without_kernel(&m, &other_port));
}
