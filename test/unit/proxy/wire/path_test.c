/* Verdicts on the path of a connection. */
#include "test/test.h"

#include "proxy/wire/path.h"

static const struct path_sample lan = {.least_rtt_us = 200, .rtt_us = 400};

static enum path_verdict judge_once(struct path_sample s)
{
    return path_judge(&(struct path_history){0}, &s);
}

/* The verdict after ten losses, each of which follows so many packets. */
static enum path_verdict judge_losses(uint32_t packets, uint32_t first_packet)
{
    struct path_history h = {.packets = first_packet};
    struct path_sample s = lan;
    enum path_verdict v = PATH_CLEAN;

    s.packets = first_packet;
    for (int i = 0; i < 10; i++) {
        s.packets += packets;
        s.losses++;
        v = path_judge(&h, &s);
    }
    return v;
}

TEST(a_path_is_long_by_its_least_round_trip_or_by_more_than_a_delayed_acknowledgement)
{
    CHECK_INT(judge_once(lan), PATH_CLEAN);
    CHECK_INT(judge_once((struct path_sample){.least_rtt_us = 20000, .rtt_us = 20000}), PATH_LONG);
    CHECK_INT(judge_once((struct path_sample){.least_rtt_us = 200, .rtt_us = 41000}), PATH_CLEAN);
    CHECK_INT(judge_once((struct path_sample){.least_rtt_us = 200, .rtt_us = 100000}), PATH_LONG);
}

TEST(a_path_is_lossy_by_the_rate_of_its_losses)
{
    CHECK_INT(judge_losses(1000, 0), PATH_LOSSY);
    CHECK_INT(judge_losses(10000, 0), PATH_CLEAN);
    CHECK_INT(judge_losses(1000, UINT32_MAX - 9500), PATH_LOSSY); /* the counter wraps */
}

TEST(the_packets_behind_one_loss_count_once)
{
    CHECK_INT(judge_once((struct path_sample){.packets = 50, .losses = 40}), PATH_CLEAN);
}

TEST(a_timeout_makes_a_path_lossy_at_once)
{
    CHECK_INT(judge_once((struct path_sample){.timeouts = 1}), PATH_LOSSY);
}

TEST(only_a_queue_that_lasts_counts)
{
    struct path_history h = {0};
    struct path_sample queued = lan;

    queued.has_unsent = true;
    for (int i = 0; i < 3; i++) {
        CHECK_INT(path_judge(&h, &lan), PATH_CLEAN);
        CHECK_INT(path_judge(&h, &queued), PATH_CLEAN);
        CHECK_INT(path_judge(&h, &queued), PATH_CLEAN);
    }
    CHECK_INT(path_judge(&h, &queued), PATH_QUEUED);
}
