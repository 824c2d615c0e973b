/* Whoever was ejected knows no key of a zone for long, whatever happens meanwhile. */
#include "cmd/modules/gossip/server/gossip_zones.h"

#include "mesh/base/clock.h"
#include "store/records/ledger.h"
#include "test/unit/fixtures/server_world.h"

#define PIN  "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
#define ZONE "eu/a"

/* Time for one step of a rotation. */
static void pass(struct server_state *s)
{
    loop_advance(s->loop, GOSSIP_STEP_MS + 1000);
    for (int i = 0; i < 3; i++)
        loop_turn(s->loop, 5);
}

static struct str row(struct world *w)
{
    return world_get(w, "/secret/gossip/" ZONE).value;
}

static bool is_rotating(struct world *w)
{
    size_t at;

    return !str_find(row(w), STR("\"step\":0"), &at);
}

/* The key that came last. */
static struct str newest_key(struct world *w)
{
    struct str text = row(w);
    size_t at, end;

    CHECK(str_find(text, STR("\",\""), &at));
    text = str_sub(text, at + 3, text.n);
    CHECK(str_find(text, STR("\""), &end));
    return str_sub(text, 0, end);
}

TEST(a_host_that_is_ejected_during_a_rotation_does_not_know_the_key_for_long)
{
    struct ledger_audit audit = {
        .now_ms = clock_wall_ms(), .actor = STR("alice"), .action = STR("gossip.rotate")};
    struct world w = world_open();
    struct server_state s;
    struct gossip_zones *zones;
    struct str known;
    size_t at;

    state_open(&w, &s);
    zones = gossip_zones_new(&(struct api){.server = &s}, &w.err);
    CHECK(zones != NULL);
    OK(gossip_zones_enable(zones, STR(ZONE), &audit, &w.err));
    OK(gossip_zones_rotate(zones, STR(ZONE), &audit, &w.err));
    known = newest_key(&w);
    gossip_zones_ejected(zones, STR("somebody"));
    pass(&s);
    pass(&s);
    CHECK(!is_rotating(&w));
    CHECK(str_find(row(&w), known, &at));
    for (int i = 0; i < 3; i++) {
        pass(&s);
        CHECK(is_rotating(&w) == (i < 2));
    }
    CHECK(!str_find(row(&w), known, &at));
    pass(&s);
    CHECK(!is_rotating(&w)); /* once is enough */
    gossip_zones_free(zones);
    state_close(&s);
    world_close(&w);
}

/* Does a server that starts rotate the key, if somebody was ejected so long ago? */
static bool rotates_after_start(int64_t ago_ms)
{
    struct ledger_audit audit = {
        .now_ms = clock_wall_ms(), .actor = STR("alice"), .action = STR("host.eject")};
    struct ledger_ejection e = {
        .host = STR("h"), .name = STR("web"), .pin = STR(PIN), .at_ms = clock_wall_ms() - ago_ms};
    struct world w = world_open();
    struct server_state s;
    struct gossip_zones *zones;
    bool rotates;

    state_open(&w, &s);
    zones = gossip_zones_new(&(struct api){.server = &s}, &w.err);
    CHECK(zones != NULL);
    OK(gossip_zones_enable(zones, STR(ZONE), &audit, &w.err));
    /* it is killed before it has done anything about the ejection */
    gossip_zones_free(zones);
    OK(ledger_eject_again(w.store, &e, &audit, &w.err));
    zones = gossip_zones_new(&(struct api){.server = &s}, &w.err);
    CHECK(zones != NULL);
    pass(&s);
    rotates = is_rotating(&w);
    gossip_zones_free(zones);
    state_close(&s);
    world_close(&w);
    return rotates;
}

TEST(a_server_that_was_killed_after_an_ejection_rotates_the_key_when_it_starts)
{
    CHECK(rotates_after_start(0));
    CHECK(!rotates_after_start(3600000));
}

TEST(a_new_writer_continues_the_rotation_and_repeats_it_for_an_ejection_that_it_only_heard_of)
{
    struct ledger_audit audit = {
        .now_ms = clock_wall_ms(), .actor = STR("alice"), .action = STR("gossip.rotate")};
    struct ledger_ejection e = {.host = STR("h"), .name = STR("web"), .pin = STR(PIN)};
    struct world w = world_open();
    struct server_state s;
    struct gossip_zones *zones;
    struct str known, before;
    size_t at;

    state_open(&w, &s);
    zones = gossip_zones_new(&(struct api){.server = &s}, &w.err);
    CHECK(zones != NULL);
    OK(gossip_zones_enable(zones, STR(ZONE), &audit, &w.err));
    OK(gossip_zones_rotate(zones, STR(ZONE), &audit, &w.err));
    known = newest_key(&w);
    before = row(&w);
    jobs_set_writer(&s.jobs, false);
    pass(&s);
    e.at_ms = loop_wall_ms(s.loop);
    OK(ledger_eject_again(w.store, &e, &audit, &w.err));
    gossip_zones_ejected(zones, e.host);
    pass(&s);
    CHECK(str_eq(row(&w), before));
    jobs_set_writer(&s.jobs, true);
    for (int i = 0; i < 5; i++)
        pass(&s);
    CHECK(!is_rotating(&w) && !str_find(row(&w), known, &at));
    gossip_zones_free(zones);
    state_close(&s);
    world_close(&w);
}
