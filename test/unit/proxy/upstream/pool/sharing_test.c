/* When calls may share a connection. */
#include "test/test.h"

#include "proxy/upstream/pool/sharing.h"

/* Pauses, and returns the time at which sharing resumes. */
static int64_t pause_at(struct sharing *s, int64_t now_ms)
{
    sharing_pause(s, now_ms);
    while (sharing_is_paused(s, now_ms))
        now_ms += 1000;
    return now_ms;
}

TEST(a_pause_doubles_while_the_trouble_returns)
{
    static const int64_t seconds[] = {10, 20, 40, 80, 160, 320, 600, 600};
    struct sharing s = {0};
    int64_t now_ms = 5;

    CHECK(!sharing_is_paused(&s, now_ms));
    for (size_t i = 0; i < COUNT(seconds); i++) {
        int64_t end_ms = pause_at(&s, now_ms);

        CHECK_INT(end_ms - now_ms, seconds[i] * 1000);
        now_ms = end_ms + 1000;
    }
    CHECK(!sharing_is_forgotten(&s, now_ms));
    now_ms += SHARING_MEMORY_MS;
    CHECK(sharing_is_forgotten(&s, now_ms));
    CHECK_INT(pause_at(&s, now_ms) - now_ms, SHARING_PAUSE_MIN_MS);
}

TEST(trouble_during_a_pause_begins_it_again_without_doubling_it)
{
    struct sharing s = {0};

    sharing_pause(&s, 1000);
    CHECK_INT(pause_at(&s, 9000), 9000 + SHARING_PAUSE_MIN_MS);
}

/* For how many seconds, up to 100, are so many frames of 16 KiB a second admitted? */
static int admitted_seconds(int frames)
{
    struct sharing s = {0};

    for (int i = 0; i < 100 * frames; i++) {
        if (!sharing_admits(&s, 16384, 1000000 + (int64_t)i * 1000 / frames))
            return i / frames;
    }
    return 100;
}

TEST(occasional_large_calls_are_admitted_and_constant_ones_are_not)
{
    CHECK_INT(admitted_seconds(8), 100);
    CHECK_INT(admitted_seconds(16), 7);
    CHECK_INT(admitted_seconds(1000), 0);
}

TEST(connections_are_kept_ready_on_a_long_path_without_a_queue)
{
    static const struct {
        int64_t at_ms;
        uint32_t rtt_us;
        bool wants_ready;
    } rows[] = {
        {1000, 20000, true},  {2000, 24000, true},  {3000, 40000, false}, /* a queue */
        {4000, 200, false},   {5000, 40000, false}, /* a queue on a short path */
        {40000, 40000, true},                       /* it has become long */
    };
    struct sharing s = {0};

    CHECK(!sharing_wants_ready(&s));
    for (size_t i = 0; i < COUNT(rows); i++) {
        sharing_note_rtt(&s, rows[i].rtt_us, rows[i].at_ms);
        CHECK_INT(sharing_wants_ready(&s), rows[i].wants_ready);
    }
}
