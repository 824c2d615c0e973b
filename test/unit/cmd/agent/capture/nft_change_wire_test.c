#include "cmd/agent/capture/nft_change_wire.h"

#include "test/test.h"
#include "test/unit/fixtures/full_change.h"

#define BYTES (1u << 20)

/* Appends the rules of what arrives, unless `script` is NULL. */
static bool arrives(const struct nft_change *c, size_t cut, struct buf *script)
{
    struct nft_whole_change out;
    struct capture_plan own;
    struct buf bytes;
    bool does;

    capture_plan_init(&own);
    buf_init(&bytes, BYTES);
    nft_change_encode(c, &bytes);
    does = cut <= bytes.n && nft_change_decode((struct str){bytes.p, bytes.n - cut}, &own, &out);
    if (does && script)
        nft_change_write(&out.change, script);
    buf_done(&bytes);
    return does;
}

TEST(the_deputy_writes_the_rules_that_the_agent_would)
{
    for (enum nft_change_kind kind = 0; kind < NFT_CHANGE_KINDS; kind++) {
        const struct nft_change c = full_change(kind);
        struct buf own, deputys;

        buf_init(&own, BYTES);
        buf_init(&deputys, BYTES);
        nft_change_write(&c, &own);
        CHECK(arrives(&c, 0, &deputys));
        CHECK(own.n > 0 && str_eq(buf_str(&own), buf_str(&deputys)));
        buf_done(&own);
        buf_done(&deputys);
    }
}

TEST(a_change_that_is_cut_short_is_refused)
{
    const struct nft_change c = full_change(NFT_CHANGE_PLAN);

    for (size_t cut = 1; cut < 2000; cut++)
        CHECK(!arrives(&c, cut, NULL));
}

#define REFUSED_WITH(of_kind, member, value)                                                       \
    do {                                                                                           \
        struct nft_change c = full_change(of_kind);                                                \
                                                                                                   \
        c.member = (value);                                                                        \
        CHECK(!arrives(&c, 0, NULL));                                                              \
    } while (0)

TEST(a_name_stays_one_word)
{
    static const char names[][CAPTURE_BRIDGE_NAME] = {
        "a\nb",
        "a b",
        {'0', '1', '2', '3', '4', '5', '6', '7', '8', '9', 'a', 'b', 'c', 'd', 'e', 'f'}};

    for (size_t i = 0; i < COUNT(names); i++)
        REFUSED_WITH(NFT_CHANGE_PLAN, plan.starting, &names[i]);
}

TEST(port_22_is_left_alone)
{
    static const struct capture_inbound ports[] = {{8080, CAPTURE_OPEN}, {22, CAPTURE_CLOSED}};
    static const uint16_t ssh = 22;

    REFUSED_WITH(NFT_CHANGE_PLAN, plan.inbound, ports);
    REFUSED_WITH(NFT_CHANGE_BACKSTOP, plan.inbound, ports);
    REFUSED_WITH(NFT_CHANGE_UNTRACKED, untracked_tcp, &ssh);
}

TEST(tables_marks_and_ranges_are_the_agents_own)
{
    static const struct capture_bypass real = {.virtual = FULL_V4(1, 0)};

    REFUSED_WITH(NFT_CHANGE_PLAN, kind, NFT_CHANGE_KINDS);
    REFUSED_WITH(NFT_CHANGE_DELETE, table, OWN_TABLES);
    REFUSED_WITH(NFT_CHANGE_BACKSTOP, table, OWN_GUARD);
    REFUSED_WITH(NFT_CHANGE_PLAN, plan.marks, capture_marks(0x3));
    REFUSED_WITH(NFT_CHANGE_PLAN, plan.range4.bits, 0);
    REFUSED_WITH(NFT_CHANGE_PLAN, plan.bypasses, &real);
}
