#include "cmd/server/session/placement.h"
#include "test/test.h"

/* Three servers that are well; the first is the one that judges. */
struct scene {
    struct peer_server servers[3];
    size_t count;
    bool reaches_writer;
    struct placement placement;
    int64_t now_ms;
};

static struct scene scene_of(size_t own, size_t second, size_t third)
{
    const size_t sessions[] = {own, second, third};
    struct scene s = {.count = 3, .reaches_writer = true, .now_ms = 1};

    for (size_t i = 0; i < 3; i++)
        s.servers[i] = (struct peer_server){
            .is_live = true,
            .is_reachable = true,
            .status = {.sessions = sessions[i], .callers = 2, .is_well = true}};
    return s;
}

static struct placement_verdict after(struct scene *s, int64_t ms)
{
    const struct peer_server *servers[] = {&s->servers[0], &s->servers[1], &s->servers[2]};

    s->now_ms += ms;
    return placement_decide(
        &s->placement, &(struct placement_facts){s->now_ms, servers, s->count, s->reaches_writer});
}

static void silence_others(struct scene *s)
{
    s->servers[1].is_reachable = s->servers[2].is_reachable = false;
}

TEST(a_stale_server_closes_while_another_is_well)
{
    struct scene s = scene_of(5, 5, 5);

    CHECK(!after(&s, 0).closes);
    s.servers[0].status.is_stale = true;
    s.servers[1].status.is_well = false;
    CHECK(!after(&s, 500).closes);
    CHECK(after(&s, PLACEMENT_BETTER_MS).closes);
    s.servers[0].status.is_stale = false;
    CHECK(!after(&s, 500).closes);
}

TEST(all_keep_serving_when_etcd_is_down)
{
    struct scene s = scene_of(5, 5, 5);

    for (size_t i = 0; i < 3; i++) {
        s.servers[i].status = (struct peer_status){.is_stale = true};
        CHECK(!after(&s, 1000).closes);
    }
    CHECK(after(&s, 0).is_cut_off);
    CHECK(!after(&s, PLACEMENT_ROUND_MS).closes);
}

TEST(the_only_server_never_closes)
{
    struct scene s = scene_of(5, 0, 0);

    s.count = 1;
    s.servers[0].status.is_stale = true;
    CHECK(!after(&s, 0).closes);
    CHECK(!after(&s, PLACEMENT_ALONE_MS).closes);
}

TEST(an_election_is_no_reason_to_close)
{
    struct scene s = scene_of(5, 5, 5);

    s.reaches_writer = false;
    CHECK(!after(&s, 0).closes);
    CHECK(!after(&s, PLACEMENT_WRITER_MS - 1).is_cut_off);
    CHECK(after(&s, 1).is_cut_off);
    CHECK(after(&s, PLACEMENT_BETTER_MS).closes);
}

TEST(a_server_that_hears_nobody_closes_for_a_while_in_each_round)
{
    struct scene s = scene_of(5, 5, 5);

    silence_others(&s);
    s.servers[0].status.is_stale = true;
    CHECK(!after(&s, 0).closes);
    CHECK(after(&s, PLACEMENT_ALONE_MS).closes);
    CHECK(after(&s, PLACEMENT_TRIAL_MS - 1).closes);
    CHECK(!after(&s, 1).closes);
    CHECK(after(&s, PLACEMENT_ROUND_MS - PLACEMENT_TRIAL_MS).closes);
}

TEST(the_last_beat_of_a_silent_server_does_not_make_the_writer_resign)
{
    struct scene s = scene_of(5, 5, 5);

    s.servers[0].is_writer = true;
    s.servers[0].status.links = s.servers[1].status.links = 1;
    s.servers[0].status.callers = s.servers[1].status.callers = 1;
    s.servers[2].status.links = 2;
    s.servers[2].is_silent = true;
    CHECK(!after(&s, 0).resigns);
    CHECK(!after(&s, PLACEMENT_UNFIT_MS).resigns);
    s.servers[2].is_silent = false;
    CHECK(!after(&s, 0).resigns);
    CHECK(after(&s, PLACEMENT_UNFIT_MS).resigns);
}

/* Bit 3 * a + b of `cuts`: a cannot call b. */
static bool would_resign(unsigned cuts, size_t writer, unsigned resting, size_t *links)
{
    struct scene s = scene_of(5, 5, 5);

    for (size_t k = 0; k < 3; k++) {
        size_t b = (writer + k) % 3;

        s.servers[k].status.callers = 0;
        for (size_t a = 0; a < 3; a++) {
            bool calls = a != b && !(cuts >> (3 * a + b) & 1);

            s.servers[k].status.callers += calls;
            s.servers[k].status.links += calls && !(cuts >> (3 * b + a) & 1);
        }
        s.servers[k].is_reachable = k == 0 || !(cuts >> (3 * writer + b) & 1);
        s.servers[k].is_resting = resting >> b & 1;
    }
    s.servers[0].is_writer = true;
    *links = s.servers[0].status.links;
    CHECK(!after(&s, 0).resigns);
    return after(&s, PLACEMENT_UNFIT_MS).resigns;
}

/* Whichever links of one machine are cut, and whoever wins the elections. */
TEST(the_role_comes_to_rest_at_a_healthy_server)
{
    static const unsigned links[] = {1u << 1, 1u << 2, 1u << 3, 1u << 6}; /* of server 0 */

    for (unsigned story = 0; story < 16 * 3 * 2; story++) {
        size_t writer = story / 16 % 3, step = 1 + story / 48, count;
        unsigned cuts = 0, resting = 0;

        for (size_t i = 0; i < COUNT(links); i++)
            cuts |= story >> i & 1 ? links[i] : 0;
        while (would_resign(cuts, writer, resting, &count)) {
            CHECK(count < 2);
            resting |= 1u << writer;
            CHECK(resting != 7);
            writer = (writer + step) % 3;
        }
        CHECK(writer != 0 || cuts == 0);
    }
}

TEST(the_writer_stays_while_no_server_has_a_link)
{
    struct scene s = scene_of(5, 0, 0);

    s.servers[0].is_writer = true;
    s.servers[0].status.callers = 0;
    silence_others(&s);
    s.servers[1].is_alone = s.servers[2].is_alone = true;
    CHECK(!after(&s, 0).resigns);
    CHECK(!after(&s, PLACEMENT_ROUND_MS).resigns);
    s.servers[1].is_alone = s.servers[2].is_alone = false;
    CHECK(!after(&s, 0).resigns);
    CHECK(after(&s, PLACEMENT_UNFIT_MS).resigns);
}

TEST(of_two_servers_that_do_not_reach_each_other_the_writer_stays)
{
    struct scene s = scene_of(5, 5, 5);

    s.servers[0].is_writer = true;
    s.servers[0].status.callers = 0;
    silence_others(&s);
    s.servers[2].is_live = false;
    CHECK(!after(&s, 0).resigns);
    CHECK(!after(&s, PLACEMENT_ROUND_MS).resigns);
}

TEST(a_lasting_surplus_goes_to_the_server_with_the_fewest_and_is_judged_once)
{
    struct scene s = scene_of(150, 140, 10);
    struct placement_verdict v;

    CHECK_INT(after(&s, 0).surplus, 0);
    v = after(&s, PLACEMENT_UNEVEN_MS);
    CHECK_INT(v.surplus, 50);
    CHECK(v.best == &s.servers[2]);
    CHECK_INT(after(&s, 500).surplus, 0);
}

TEST(small_differences_and_servers_that_are_not_well_move_nothing)
{
    struct scene scenes[] = {scene_of(120, 90, 90), scene_of(12, 0, 0), scene_of(100, 100, 0)};

    scenes[2].servers[2].status.is_well = false;
    for (size_t i = 0; i < COUNT(scenes); i++) {
        (void)after(&scenes[i], 0);
        CHECK_INT(after(&scenes[i], PLACEMENT_UNEVEN_MS).surplus, 0);
    }
}

TEST(a_follower_is_fit_once_it_has_links_to_all)
{
    struct scene s = scene_of(5, 5, 5);

    s.servers[0].status.links = 1;
    CHECK(!after(&s, 500).is_fit);
    s.servers[0].status.links = 2;
    CHECK(after(&s, 500).is_fit);
    s.servers[0].is_writer = true;
    CHECK(!after(&s, 500).is_fit);
}
