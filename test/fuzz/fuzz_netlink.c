/* A datagram of netlink messages with attributes that may be nested: reading stays within it. */
#include <stdlib.h>
#include <string.h>

#include "mesh/os/netlink.h"

#define DEPTH_MAX 8u

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct walk {
    const char *end;
    unsigned depth;
    uint64_t sum;
};

static int read_attribute(const struct nlattr *a, void *arg)
{
    struct walk *w = arg;

    if ((const char *)nl_value(a) + nl_size(a) > w->end || strlen(nl_text(a)) > nl_size(a))
        abort();
    w->sum += nl_u64(a) + nl_u32(a) + nl_u8(a) + nl_type(a);
    if (w->depth < DEPTH_MAX) {
        w->depth++;
        (void)nl_each_nested(a, read_attribute, w);
        w->depth--;
    }
    return NL_MORE;
}

static int read_message(const struct nlmsghdr *h, void *arg)
{
    struct walk *w = arg;

    if ((const char *)nl_body(h) + nl_body_size(h) > w->end)
        abort();
    return nl_each_attribute(h, h->nlmsg_seq % 32, read_attribute, w);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char *aligned = malloc(size ? size : 1);
    struct walk w = {.end = aligned + size};

    if (size > 0)
        memcpy(aligned, data, size);
    (void)nl_each_message(aligned, size, read_message, &w);
    free(aligned);
    return 0;
}
