/* Weeks of calls at a gateway: nights, weekends and jobs are no findings, and outages are. */
#include <math.h>

#include "test/test.h"

#include "cmd/modules/traffic/server/history/volumes.h"
#include "mesh/base/random.h"

#define MONDAY_MS 1699833600000ll
#define STEP_S    10
#define HOUR_S    3600
#define DAY_S     (24 * HOUR_S)

typedef double rate_fn(int day, double hour); /* calls a second */

static const struct party gateway = {PARTY_GATEWAY, STR_INIT("a"), STR_INIT("edge")};

static bool is_weekend(int day)
{
    return day % 7 >= 5;
}

static double shop(int day, double hour)
{
    return (is_weekend(day) ? 0.3 : 1) * (52 - 48 * cos((hour - 3) * M_PI / 12));
}

/* People come and go within an hour, and one stays late. */
static double office(int day, double hour)
{
    if (is_weekend(day))
        return hour > 11 && hour < 13 ? 1 : 0;
    if (hour > 8 && hour < 18)
        return 1 + 30 * MIN(MIN(hour - 8, 18 - hour), 1);
    return hour >= 18 && hour < 19 + day % 5 ? 1 : 0;
}

/* It opens and closes on the minute, an hour later in the second week. */
static double exchange(int day, double hour)
{
    hour -= day >= 7;
    return !is_weekend(day) && hour >= 9 && hour < 17.5 ? 80 : 0.5;
}

static double nightly_import(int day, double hour)
{
    return shop(day, hour) + (hour >= 2 && hour < 3.5 ? 1500 : 0);
}

static double hourly_job(int day, double hour)
{
    (void)day;
    return hour - floor(hour) < 0.1 ? 50 : 0;
}

/* The rate is multiplied by `factor` for some time. */
struct event {
    int from_s, until_s;
    double factor;
};

struct run {
    int at_s;
    int first_s, last_s; /* at which there was a change; 0: never */
    enum volume_state state;
};

static enum volume_knowledge knows(void *arg, const struct party *p)
{
    (void)arg;
    (void)p;
    return VOLUME_COUNTED;
}

static void on_change(void *arg, const struct volume_change *c)
{
    struct run *r = arg;

    r->first_s = r->first_s ? r->first_s : r->at_s;
    r->last_s = r->at_s;
    r->state = c->state;
}

/* The calls come in bursts, so that they vary more than by chance alone. */
static uint64_t draw(double mean, uint64_t *seed)
{
    double noise = -1.5;

    for (int i = 0; i < 3; i++)
        noise += (double)(random_next(seed) % 1000) / 1000;
    return (uint64_t)MAX(mean + 2 * noise * (sqrt(mean) + mean / 10) + 0.5, 0);
}

static void restart(struct volumes *all)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    volumes_encode(all, &text);
    volumes_done(all);
    volumes_init(all);
    CHECK(volumes_decode(all, buf_str(&text)));
    buf_done(&text);
}

/* Changes count from `from_s` on. The server is restarted every night. */
static struct run live(rate_fn *rate, int from_s, int until_s, struct event event)
{
    struct run r = {0};
    struct volumes all;
    uint64_t seed = 7;

    volumes_init(&all);
    for (r.at_s = STEP_S; r.at_s < until_s; r.at_s += STEP_S) {
        int64_t now_ms = MONDAY_MS + r.at_s * 1000ll;
        double mean = rate(r.at_s / DAY_S, (double)(r.at_s % DAY_S) / HOUR_S) * STEP_S;

        if (r.at_s > event.from_s && r.at_s <= event.until_s)
            mean *= event.factor;
        volumes_add(&all, &gateway, false, draw(mean, &seed), now_ms - STEP_S * 1000ll, now_ms);
        if (r.at_s >= from_s && r.at_s % (3 * STEP_S) == 0)
            volumes_review(&all, now_ms + 4000,
                           &(struct volume_reviewer){knows, NULL, on_change, &r});
        if (r.at_s % DAY_S == 0)
            restart(&all);
    }
    volumes_done(&all);
    return r;
}

TEST(nights_weekends_and_jobs_are_no_changes)
{
    /* What happens on the minute must have happened once before. */
    static const struct {
        rate_fn *rate;
        int from_s;
    } rows[] = {
        {shop, 0}, {office, 0}, {exchange, DAY_S}, {nightly_import, DAY_S}, {hourly_job, HOUR_S}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct run r = live(rows[i].rate, rows[i].from_s, 9 * DAY_S, (struct event){0});

        if (r.first_s > 0)
            fail_msg("row %zu: %d at %.2f h", i, r.state, (double)r.first_s / HOUR_S);
    }
}

TEST(a_change_without_a_precedent_is_found_soon_and_lasts_as_long_as_it_does)
{
    static const struct {
        rate_fn *rate;
        int day, hour, hours;
        double factor;
    } rows[] = {
        {shop, 0, 14, 1, 0},    {shop, 2, 3, 1, 0},     {shop, 5, 12, 20, 0},
        {shop, 3, 20, 1, 0.02}, {office, 7, 11, 3, 0},  {exchange, 3, 12, 2, 0},
        {shop, 0, 14, 1, 13},   {office, 7, 11, 3, 13},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        int from_s = rows[i].day * DAY_S + rows[i].hour * HOUR_S,
            until_s = from_s + rows[i].hours * HOUR_S;
        const struct run r = live(rows[i].rate, from_s - HOUR_S, until_s + HOUR_S,
                                  (struct event){from_s, until_s, rows[i].factor});

        if (r.first_s < from_s || r.first_s > from_s + 120 || abs(r.last_s - until_s) > 120)
            fail_msg("row %zu: from %d s to %d s", i, r.first_s - from_s, r.last_s - until_s);
        CHECK_INT(r.state, rows[i].factor < 1 ? VOLUME_SILENT : VOLUME_SURGING);
    }
}

TEST(a_full_table_keeps_room_for_gateways)
{
    char name[STR_UINT_MAX];
    struct volumes all;

    volumes_init(&all);
    for (uint64_t i = 0; i < VOLUMES_MAX; i++)
        volumes_add(&all, &(struct party){PARTY_SERVICE, STR("a"), str_of_uint(i, name)}, false, 1,
                    MONDAY_MS, MONDAY_MS);
    volumes_add(&all, &gateway, false, 5, MONDAY_MS, MONDAY_MS);
    CHECK(all.by_party.count < VOLUMES_MAX);
    CHECK_INT(volumes_count(&all, &gateway, MONDAY_MS, MONDAY_MS + 1), 5);
    volumes_review(&all, MONDAY_MS + 9000ll * DAY_S,
                   &(struct volume_reviewer){knows, NULL, on_change, NULL});
    CHECK_INT(all.by_party.count, 0);
    volumes_done(&all);
}
