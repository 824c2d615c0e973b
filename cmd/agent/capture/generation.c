#include "cmd/agent/capture/generation.h"

#include <arpa/inet.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>

#include "cmd/agent/capture/legacy_tables.h"
#include "cmd/agent/capture/nft_message.h"
#include "mesh/os/netlink.h"

#define TABLE_BYTES (64u << 20)

struct digests {
    uint64_t quick, large;
    bool has_tables;
};

static int take_id(const struct nlattr *a, void *id)
{
    if (nl_type(a) == NFTA_GEN_ID)
        *(int64_t *)id = ntohl(nl_u32(a));
    return NL_MORE;
}

int64_t firewall_count_transactions(void)
{
    struct err ignored; /* reading the rules reports it */
    int fd = nft_socket_borrow(&ignored);
    struct nft_message request;
    const struct nlmsghdr *m;
    struct buf answer;
    struct str rest;
    int64_t id = -1;

    if (fd < 0)
        return -1;
    buf_init(&answer, NFT_MESSAGE_BYTES);
    nft_message_init(&request, NFT_MSG_GETGEN, 0, NFPROTO_UNSPEC, 0);
    rest = nft_query(fd, &request, &answer) == 0 ? buf_str(&answer) : STR_NONE;
    m = nft_next_message(&rest);
    if (m)
        (void)nl_each_attribute(m, sizeof(struct nfgenmsg), take_id, &id); /* it cannot refuse */
    buf_done(&answer);
    nft_socket_return(fd);
    return id;
}

static void mix(uint64_t *digest, const void *bytes, size_t size)
{
    *digest = *digest * 31 + str_hash((struct str){bytes, size});
}

static void add_table(const struct legacy_table *t, void *arg)
{
    struct digests *d = arg;

    d->has_tables = true;
    mix(&d->quick, &t->bytes, sizeof(t->bytes));
    mix(&d->quick, t->starts, sizeof(t->starts));
    mix(&d->quick, t->policies, sizeof(t->policies));
    mix(t->bytes <= GENERATION_SMALL_BYTES ? &d->quick : &d->large, t->entries.p, t->entries.n);
}

int64_t firewall_generation(uint64_t *large)
{
    int64_t transactions = firewall_count_transactions();
    struct digests d = {0};
    int error = legacy_each_table(large ? TABLE_BYTES : GENERATION_SMALL_BYTES, add_table, &d);

    if (large)
        *large = d.large;
    if (!d.has_tables)
        return transactions;
    return (int64_t)((d.quick + (uint64_t)transactions + ((uint64_t)error << 32)) & INT64_MAX);
}

bool generation_follow(struct generation_watch *w, int64_t now_ms)
{
    const struct generation_watch before = *w;

    if (now_ms < w->next_large_ms && w->generation >= 0 &&
        firewall_generation(NULL) == w->generation)
        return false;
    w->generation = firewall_generation(&w->large);
    w->next_large_ms = now_ms + GENERATION_LARGE_MS;
    return before.next_large_ms == 0 || w->generation < 0 || w->generation != before.generation ||
           w->large != before.large;
}
