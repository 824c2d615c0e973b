/* Netlink messages, written and read again, and requests to the kernel's routing socket. */
#include "mesh/os/netlink.h"

#include <errno.h>
#include <linux/rtnetlink.h>
#include <string.h>
#include <unistd.h>

#include "test/test.h"

struct seen {
    const struct nlattr *all[8];
    size_t count;
};

static int keep(const struct nlattr *a, void *arg)
{
    struct seen *s = arg;

    s->all[s->count++] = a;
    return NL_MORE;
}

TEST(attributes_are_padded_nested_and_checked_for_size)
{
    _Alignas(struct nlmsghdr) char room[128];
    struct nlmsghdr *h = nl_begin(room);
    struct seen top = {0}, inner = {0}, cut = {0};
    struct nlattr *nest;

    nl_add_header(h, 1);
    nl_add_u8(h, 1, 7);
    nest = nl_nest_begin(h, 2);
    nl_add(h, 3, sizeof("name"), "name");
    nl_add_u32(h, 4, 0x01020304);
    nl_nest_end(h, nest);
    CHECK_INT(h->nlmsg_len, 16 + 4 + 8 + 4 + 12 + 8);
    CHECK_INT(nl_each_attribute(h, 1, keep, &top), NL_MORE);
    CHECK_INT(top.count, 2);
    CHECK_INT(nl_u8(top.all[0]), 7);
    CHECK_INT(nl_u32(top.all[0]), 0);
    CHECK_INT(nl_type(top.all[1]), 2);
    CHECK_INT(nl_each_nested(top.all[1], keep, &inner), NL_MORE);
    CHECK_TEXT(nl_text(inner.all[0]), "name");
    CHECK_INT(nl_u32(inner.all[1]), 0x01020304);
    CHECK_TEXT(nl_text(inner.all[1]), "");
    h->nlmsg_len--;
    CHECK_INT(nl_each_attribute(h, 1, keep, &cut), NL_MORE);
    CHECK_INT(cut.count, 1);
}

static int count_loopback(const struct nlmsghdr *h, void *arg)
{
    *(int *)arg += ((const struct ifinfomsg *)nl_body(h))->ifi_index == 1;
    return NL_MORE;
}

TEST(a_request_gets_a_dump_one_reply_or_the_kernels_error)
{
    _Alignas(struct nlmsghdr) char room[64];
    struct nlmsghdr *h = nl_begin(room);
    struct ifinfomsg *link = nl_add_header(h, sizeof(*link));
    int fd = nl_open(NETLINK_ROUTE, true, 0), found = 0;

    h->nlmsg_type = RTM_GETLINK;
    h->nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP;
    CHECK_INT(nl_request(fd, h, count_loopback, &found), 0);
    CHECK_INT(found, 1);
    h->nlmsg_flags = NLM_F_REQUEST;
    link->ifi_index = INT32_MAX;
    CHECK_INT(nl_request(fd, h, count_loopback, &found), -1);
    CHECK_INT(errno, ENODEV);
    CHECK_INT(write(fd, h, h->nlmsg_len), h->nlmsg_len); /* nobody reads this error */
    h->nlmsg_seq++;
    link->ifi_index = 1;
    CHECK_INT(nl_request(fd, h, count_loopback, &found), 0);
    CHECK_INT(found, 2);
    close(fd);
}
