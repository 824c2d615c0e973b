#include "mesh/base/digest_map.h"

#include "mesh/base/random.h"
#include "test/test.h"

#define ENTRIES 3000u

/* The digests are 0, random ones, and some that share their low bits. */
TEST(a_map_returns_what_was_put_last)
{
    static uint64_t digests[ENTRIES];
    struct digest_map m = {0};
    uint64_t seed = 5;

    CHECK(!digest_map_get(&m, 0));
    for (size_t i = 0; i < ENTRIES; i++) {
        digests[i] = i % 10 ? random_next(&seed) : (uint64_t)i << 40;
        CHECK(!digest_map_get(&m, digests[i]));
        CHECK(!digest_map_put(&m, digests[i], &m));
        CHECK(digest_map_put(&m, digests[i], &digests[i]) == &m);
        if (i == ENTRIES / 2)
            digest_map_reserve(&m, ENTRIES);
    }
    CHECK_INT(m.count, ENTRIES);
    for (size_t i = 0; i < ENTRIES; i++)
        CHECK(digest_map_get(&m, digests[i]) == &digests[i]);
    digest_map_done(&m);
}
