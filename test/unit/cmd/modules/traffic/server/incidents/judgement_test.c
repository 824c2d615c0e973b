/* Healthy days raise nothing, and each incident has one cause, which comes first. */
#include "test/unit/fixtures/traffic_world.h"

#include "mesh/schema/expected_traffic.h"

#define SEEDS 4u

#define CALLS(a, b, per_second, ...) {.from = a, .to = b, .rate = per_second, __VA_ARGS__}
#define LEFT                         .outcome = OUTCOME_CLIENT_GONE
#define POOL(a, b, count, ...)       CALLS(a, b, 0, .pool = count, .bytes = 1, __VA_ARGS__)
#define UNANSWERED                   .bytes = 30, .is_unanswered = true
#define NO_ROUTE                     "?" PARTY_NO_SERVICE

/* A mesh may be minutes old, as in a first trial, or have run for long. */
#define YOUNG_S 45u
#define OLD_S   2000u

struct day {
    const char *name;
    struct flow flows[6];
    unsigned seconds;
};

/* clang-format off */
static const struct day healthy_days[] = {
    {"a search box",
     {CALLS("ui", "web", 9, .ms = 300), CALLS("ui", "web", 1, .ms = 100, LEFT, .from_s = 10)}, 600},
    {"more clients leave than stay",
     {CALLS("ui", "web", 2, .ms = 1400), CALLS("ui", "web", 6, .ms = 900, LEFT)}, 600},
    {"few calls, of which a third leave",
     {CALLS("ui", "web", 0.1, .ms = 300), CALLS("ui", "web", 0.05, .ms = 100, LEFT)}, 3000},
    {"long polls alone",
     {CALLS("ui", "web", 1, .ms = 30000), CALLS("ui", "web", 0.5, .ms = 12000, LEFT),
      CALLS("ui", "web", 0.5, .ms = 1000, LEFT)}, 600},
    {"long polls begin beside other calls",
     {CALLS("ui", "web", 5, .ms = 5), CALLS("ui", "web", 1, .ms = 55000, .from_s = 200),
      CALLS("ui", "web", 1, .ms = 15000, LEFT, .from_s = 200)}, 600},
    {"the news for twenty long polls cease",
     {CALLS("ui", "web", 60, .ms = 300, .until_s = 240), CALLS("ui", "web", 0.66, .ms = 30000, .from_s = 240)}, 900},
    {"long polls that are never answered",
     {CALLS("ui", "web", 5, .ms = 5), CALLS("ui", "web", 1, .ms = 25000, LEFT, .from_s = 10)}, 600},
    {"long polls are half of the calls of each instance",
     {CALLS("ui", "web", 1, .ms = 5), CALLS("ui", "web", 1, .ms = 20000),
      CALLS("ui", "web", 1, .ms = 5, .instance = "web2"), CALLS("ui", "web", 1, .ms = 20000, .instance = "web2")}, 600},
    {"scanners ask a gateway for other hosts",
     {CALLS("edge", "web", 0.5, .ms = 5), CALLS("edge", NO_ROUTE, 40, .outcome = OUTCOME_NO_ROUTE, .from_s = 30)}, 600},
    {"scanners ask the application for other paths",
     {CALLS("edge", "web", 1, .ms = 5), CALLS("edge", "web", 60, .status = 404, .from_s = 60, .until_s = 300)}, 600},
    {"scanners at night, when nobody else calls",
     {CALLS("edge", "web", 0.01, .ms = 5), CALLS("edge", "web", 10, .status = 404, .from_s = OLD_S + 400),
      CALLS("edge", NO_ROUTE, 5, .outcome = OUTCOME_NO_ROUTE, .from_s = OLD_S + 400)}, OLD_S + 700},
    {"scanners talk nonsense to a service's port",
     {CALLS("ui", "web", 1, .ms = 5), CALLS("10.0.0.9", "web", 3, .outcome = OUTCOME_CLIENT_PROTOCOL),
      CALLS("10.0.0.9", "web", 20, .outcome = OUTCOME_STRICT_PLAINTEXT, .from_s = 30)}, 600},
    {"a job sends thirty times the calls",
     {CALLS("edge", "web", 2, .ms = 5), CALLS("cron", "web", 60, .ms = 20, .from_s = 100, .until_s = 300)}, 600},
    {"a job sends slow calls",
     {CALLS("ui", "web", 2, .ms = 5), CALLS("cron", "web", 10, .ms = 1500, .from_s = 100, .until_s = 400)}, 600},
    {"a job sends slow calls from the host of the prompt ones",
     {CALLS("ui", "web", 2, .ms = 5), CALLS("ui", "web", 10, .ms = 1500, .from_s = 100, .until_s = 400)}, 600},
    {"two services become a little slower",
     {CALLS("ui", "web", 4, .ms = 5, .until_s = 200), CALLS("web", "store", 4, .ms = 2, .until_s = 200),
      CALLS("ui", "web", 4, .ms = 305, .from_s = 200), CALLS("web", "store", 4, .ms = 302, .from_s = 200)}, 600},
    {"jobs look up what does not exist",
     {CALLS("ui", "web", 0.2, .ms = 5), CALLS("cron", "web", 3, .status = 404, .from_s = 100),
      CALLS("ui", "web", 20, .status = 404, .from_s = 300)}, 600},
    {"a partner's job comes through the gateway",
     {CALLS("edge", "web", 2, ), CALLS("edge", "import", 6, .from_s = 120, .until_s = 420)}, 600},
    {"an export ends, and a job with small queries follows",
     {CALLS("cron", "db", 0.25, .ms = 300, .bytes = 200000, .until_s = 400), CALLS("cron", "db", 0.5, .ms = 20, .bytes = 700, .from_s = 400)}, 600},
    {"a job's calls take minutes",
     {CALLS("cron", "reports", 0.005, .ms = 200000)}, 1500},
    {"an instance restarts, and retries hide it",
     {CALLS("ui", "web", 10, .ms = 5), CALLS("ui", "web", 10, .ms = 5, .instance = "web2", .until_s = 100),
      CALLS("ui", "web", 10, .outcome = OUTCOME_CONNECT_FAILED, .is_retried = true, .instance = "web2", .from_s = 100, .until_s = 160),
      CALLS("ui", "web", 10, .ms = 5, .instance = "web2", .from_s = 160)}, 600},
    {"an instance with long polls is drained",
     {CALLS("ui", "web", 5, .ms = 5), CALLS("ui", "web", 1, .ms = 30000, LEFT),
      CALLS("ui", "web", 5, .ms = 5, .instance = "web2", .until_s = 300),
      CALLS("ui", "web", 1, .ms = 30000, LEFT, .instance = "web2", .until_s = 300)}, 600},
    {"the evening comes within minutes",
     {CALLS("edge", "web", 4, .until_s = 60), CALLS("edge", "web", 2, .until_s = 90), CALLS("edge", "web", 1, .until_s = 120),
      CALLS("edge", "web", 1, .until_s = 150)}, 600},
    {"a gateway's calls are switched to another service",
     {CALLS("edge", "blue", 9, .until_s = OLD_S), CALLS("edge", "green", 0.5, ), CALLS("edge", "green", 9, .from_s = OLD_S)}, OLD_S + 900},
    {"a database is probed, and dumped",
     {CALLS("web", "db", 2, .ms = 50, .bytes = 2000), CALLS("monitor", "db", 20, .ms = 1, .bytes = 1, .from_s = 300),
      CALLS("cron", "db", 0.1, .ms = 9000, .bytes = 90000000, .until_s = 200)}, 600},
    {"a monitor has always got 401",
     {CALLS("ui", "web", 3, ), CALLS("monitor", "web", 1, .status = 401), CALLS("monitor", "admin", 1, .status = 401)}, 600},
    {"a monitor gets 404, and is the only caller at night",
     {CALLS("ui", "web", 3, .until_s = 100), CALLS("monitor", "web", 1, .status = 404)}, 900},
    {"a monitor shares its host with a job that ends",
     {CALLS("@h", "web", 5, .until_s = 200), CALLS("@h", "web", 1, .status = 401)}, 1500},
    {"a monitor is the only caller of an idle instance",
     {CALLS("ui", "web", 5, ), CALLS("monitor", "web", 1, .status = 401, .instance = "web2")}, 300},
    {"workers wait in BLPOP",
     {CALLS("ui", "web", 3, ), POOL("web", "queue", 8, .from_s = 100), CALLS("web", "queue", 1, .ms = 2, .bytes = 90, .until_s = 100)}, 600},
    {"workers begin with BLPOP, and are stopped",
     {CALLS("web", "queue", 2, .ms = 2, .bytes = 90, .until_s = 100),
      CALLS("worker", "queue", 4, .ms = 200000, UNANSWERED, .outcome = OUTCOME_TUNNEL_DONE, .from_s = 100, .until_s = 103)}, 600},
    {"workers give BLPOP up, and try again",
     {CALLS("web", "queue", 1, .ms = 2, .bytes = 90), CALLS("worker", "queue", 1, .ms = 5000, UNANSWERED, .outcome = OUTCOME_TUNNEL_DONE)}, 600},
    {"reports follow the day's calls",
     {CALLS("ui", "web", 5, .ms = 5, .until_s = 400), CALLS("cron", "web", 1, .ms = 3000, .from_s = 400)}, 1200},
    {"a long report follows the day's calls",
     {CALLS("ui", "web", 5, .ms = 5, .until_s = 400), CALLS("cron", "web", 0.01, .ms = 70000, .from_s = 400)}, 1200},
    {"a caller joins the mesh",
     {CALLS("10.0.0.9", "web", 8, .until_s = OLD_S), CALLS("ui", "web", 8, .from_s = OLD_S + 5), CALLS("cron", "web", 20, )}, OLD_S + 400},
    {"a new site is tested for 40 s", {CALLS("edge", "web", 10, .until_s = 40)}, 300},
    {"a new site is tested for twenty minutes", {CALLS("edge", "web", 10, .until_s = 1200)}, 1500},
    {"a new site is visited, and then tested",
     {CALLS("edge", "web", 0.5, ), CALLS("edge", "web", 50, .from_s = 120, .until_s = 300)}, 600},
    {"a new service is tested from outside", {CALLS("10.0.0.9", "web", 10, .until_s = 120)}, 300},
};
/* clang-format on */

static void check_healthy(const struct day *d, unsigned seed)
{
    const struct node *found;

    world_begin(seed);
    world_run_until(d->flows, d->seconds);
    found = world_findings(INCIDENTS_ALL)->first;
    if (found)
        fail_msg("%s, seed %u: %.*s", d->name, seed, STR_ARG(node_text(found, "text")));
    world_end();
}

TEST(a_healthy_day_raises_nothing)
{
    for (unsigned i = 0; i < COUNT(healthy_days) * SEEDS; i++)
        check_healthy(&healthy_days[i / SEEDS], i);
}

/* With some seeds, the other members make fewer calls by chance just when one joins. */
TEST(a_caller_that_joins_is_not_silent_by_chance)
{
    const struct day *d = healthy_days;

    while (strcmp(d->name, "a caller joins the mesh") != 0)
        d++;
    for (unsigned seed = 140; seed < 180; seed++)
        check_healthy(d, seed);
}

/* ---- incidents ---- */

#define WELL(a, b, per_second, ...) CALLS(a, b, per_second, .until_s = 1, __VA_ARGS__)
#define SICK(a, b, per_second, ...) CALLS(a, b, per_second, .from_s = 1, __VA_ARGS__)

/* In its flows, the time 1 stands for the beginning of the incident, and 20 for 19 s after it. */
struct incident_row {
    const char *summary; /* how it begins */
    unsigned victims, within_s;
    struct flow flows[9];
    enum { GUESS, FACT } grade;       /* a guess is a warning, and a fact is critical */
    enum { ANY_AGE, OLD, YOUNG } age; /* of the mesh; a young one has no silence and no surge */
};

/* clang-format off */
static const struct incident_row incidents[] = {
    {"store.a fails: the application answered with status 500", 2, 20,
     {WELL("edge", "front", 3, ), WELL("front", "middle", 3, ), WELL("middle", "store", 3, ),
      SICK("edge", "front", 3, .status = 500), SICK("front", "middle", 3, .status = 500), SICK("middle", "store", 3, .status = 500)}, FACT, ANY_AGE},
    {"store.a hangs", 1, 30,
     {WELL("ui", "front", 3, ), WELL("front", "store", 3, ),
      SICK("ui", "front", 3, .ms = NEVER_MS), SICK("front", "store", 3, .ms = NEVER_MS)}, GUESS, ANY_AGE},
    {"store.a does not answer before its callers give up", 1, 30,
     {WELL("ui", "front", 3, ), WELL("front", "store", 3, ),
      SICK("ui", "front", 3, .status = 504, .ms = 2001), SICK("front", "store", 3, .ms = 2000, LEFT)}, FACT, ANY_AGE},
    {"store.a is slow: a call takes about 2000 ms instead of 150 ms", 1, 55,
     {WELL("ui", "front", 4, .ms = 160), WELL("front", "store", 4, .ms = 150),
      SICK("ui", "front", 4, .ms = 2010), SICK("front", "store", 4, .ms = 2000)}, GUESS, ANY_AGE},
    /* too little for a finding of its own, but each call of front makes five */
    {"store.a is slow: a call takes about 200 ms instead of 2 ms", 1, 55,
     {WELL("ui", "front", 4, .ms = 12), WELL("front", "store", 20, .ms = 2),
      SICK("ui", "front", 4, .ms = 1002), SICK("front", "store", 20, .ms = 200)}, GUESS, ANY_AGE},
    {"store.a rejects the calls: an AuthorizationPolicy", 1, 75,
     {WELL("ui", "front", 3, ), WELL("front", "store", 3, ),
      SICK("ui", "front", 3, .status = 500), SICK("front", "store", 3, .outcome = OUTCOME_ACCESS_DENIED)}, FACT, ANY_AGE},
    /* One caller has lost its path. */
    {"store.a rejects the calls from cron.a", 0, 75,
     {CALLS("ui", "store", 9, ), WELL("cron", "store", 2, ), SICK("cron", "store", 2, .status = 404)}, FACT, ANY_AGE},
    {"pay.example.com fails: connecting", 1, 30,
     {WELL("ui", "front", 3, ), WELL("front", "?pay.example.com", 3, ),
      SICK("ui", "front", 3, .status = 500), SICK("front", "?pay.example.com", 3, .outcome = OUTCOME_CONNECT_TIMEOUT)}, FACT, ANY_AGE},
    {"db.a seems to turn its clients away", 1, 75,
     {WELL("ui", "front", 3, ), WELL("front", "db", 3, .ms = 20, .bytes = 900),
      SICK("ui", "front", 3, .status = 500), SICK("front", "db", 3, .ms = 3, .bytes = 150)}, FACT, ANY_AGE},
    /* The connections of pools seldom end. The database refuses them, or a lock holds them. */
    {"db.a seems to be at fault", 2, 25,
     {WELL("ui", "front", 3, ), WELL("ui", "bills", 3, ), WELL("front", "db", 0.01, .ms = 9000, .bytes = 900000),
      SICK("ui", "front", 3, .status = 500), SICK("front", "db", 1, .ms = 3, .bytes = 150),
      SICK("ui", "bills", 3, .status = 500), SICK("bills", "db", 1, .ms = 5000, .bytes = 700)}, FACT, ANY_AGE},
    /* It connects as often as before. */
    {"front.a fails", 0, 20,
     {WELL("ui", "front", 3, ), CALLS("front", "db", 3, .ms = 20, .bytes = 900), SICK("ui", "front", 3, .status = 500)}, FACT, ANY_AGE},
    {"front.a fails", 0, 20,
     {SICK("ui", "front", 3, .status = 500), SICK("front", "db", 3, .ms = 20, .bytes = 900)}, FACT, ANY_AGE},
    {"store.a fails at instance store2", 1, 30,
     {CALLS("ui", "front", 6, ), CALLS("front", "store", 6, ), WELL("front", "store", 6, .instance = "store2"),
      SICK("ui", "front", 6, .status = 500), SICK("front", "store", 6, .status = 500, .instance = "store2")}, FACT, ANY_AGE},
    /* all on one host, which calls as itself */
    {"store.a fails", 2, 20,
     {SICK("edge", "front", 3, .status = 500, .ms = 6, .instance = "h"), SICK("@h", "middle", 3, .status = 500, .ms = 4, .instance = "h"),
      SICK("@h", "store", 3, .status = 500, .ms = 2, .instance = "h")}, FACT, ANY_AGE},
    /* they call each other */
    {"store.a fails", 1, 20,
     {SICK("front", "store", 3, .status = 500, .ms = 2), SICK("store", "front", 3, .status = 500, .ms = 9)}, FACT, ANY_AGE},
    /* the clients leave sooner than answers used to come */
    {"web.a does not answer", 0, 30,
     {WELL("ui", "web", 5, .ms = 900), SICK("ui", "web", 5, .ms = 400, LEFT)}, FACT, ANY_AGE},
    /* a part of the calls hangs */
    {"web.a does not answer", 0, 40,
     {CALLS("ui", "web", 8, ), WELL("ui", "web", 2, ), SICK("ui", "web", 2, .ms = 3000, LEFT)}, FACT, ANY_AGE},
    {"web.a hangs", 0, 100,
     {CALLS("ui", "web", 8, ), WELL("ui", "web", 2, ), SICK("ui", "web", 2, .ms = NEVER_MS)}, GUESS, ANY_AGE},
    {"web.a hangs: calls wait for an answer of web2", 0, 30,
     {CALLS("ui", "web", 4, ), WELL("ui", "web", 4, .instance = "web2"), SICK("ui", "web", 4, .ms = NEVER_MS, .instance = "web2")}, GUESS, ANY_AGE},
    /* it has never answered */
    {"web.a does not answer", 0, 35, {SICK("ui", "web", 3, .ms = 1000, LEFT)}, FACT, ANY_AGE},
    {"web.a hangs", 0, 55, {SICK("ui", "web", 3, .ms = NEVER_MS)}, GUESS, ANY_AGE},
    /* a service of long polls */
    {"web.a hangs", 0, 95, {WELL("ui", "web", 2, .ms = 30000), SICK("ui", "web", 2, .ms = NEVER_MS)}, GUESS, ANY_AGE},
    {"gateway edge.a has lost its calls", 1, 55, {WELL("edge", "web", 8, )}, GUESS, OLD},
    {"web.a has lost its calls from outside", 0, 55, {WELL("edge", "web", 8, ), CALLS("edge", "blog", 5, )}, GUESS, OLD},
    {"gateway edge.a has lost its calls", 1, 55,
     {WELL("edge", "web", 8, ), CALLS("edge", "web", 3, .status = 404), CALLS("edge", NO_ROUTE, 0.2, .outcome = OUTCOME_NO_ROUTE)}, GUESS, OLD},
    {"gateway edge.a gets ", 1, 50, {CALLS("edge", "web", 3, ), SICK("edge", "web", 40, )}, GUESS, OLD},
    {"gateway edge.a gets ", 2, 50,
     {CALLS("edge", "web", 3, ), CALLS("web", "store", 3, ), SICK("edge", "web", 30, ),
      CALLS("edge", "web", 10, .status = 500, .from_s = 6), CALLS("web", "store", 10, .outcome = OUTCOME_OVERFLOW, .from_s = 6)}, FACT, OLD},
    {"gateway edge.a fails some calls: the route leads to a service", 0, 20,
     {CALLS("edge", "web", 8, ), SICK("edge", NO_ROUTE, 1, .outcome = OUTCOME_NO_CLUSTER)}, GUESS, ANY_AGE},
    {"gateway edge.a serves hardly any call: no virtual host", 2, 75,
     {WELL("edge", "web", 8, ), SICK("edge", NO_ROUTE, 8, .outcome = OUTCOME_NO_ROUTE)}, FACT, OLD},
    {"web.a rejects the calls", 1, 75, {WELL("edge", "web", 8, ), SICK("edge", "web", 8, .status = 404)}, FACT, OLD},
    /* A pool of ten, and a monitor that has always got 401. The database stops. */
    {"db.a fails: the endpoint could not be reached", 1, 40,
     {WELL("ui", "api", 3, ), CALLS("monitor", "api", 0.5, .status = 401), SICK("ui", "api", 3, .status = 500, .ms = 3000),
      SICK("api", "db", 0.25, .bytes = 1, .outcome = OUTCOME_CONNECT_FAILED)}, FACT, OLD},
    /* It is cut off: the connections wait, and new ones are made only after two minutes. */
    {"db.a ", 1, 30,
     {WELL("ui", "api", 3, ), SICK("ui", "api", 3, .status = 500, .ms = 3000), POOL("api", "db", 10, .from_s = 1, .until_s = 120),
      CALLS("api", "db", 0.2, .ms = 10000, .bytes = 1, .outcome = OUTCOME_CONNECT_TIMEOUT, .from_s = 120)}, FACT, OLD},
    {"gateway edge.a serves hardly any call: no virtual host", 0, 75,
     {WELL("edge", "web", 8, ), SICK("edge", NO_ROUTE, 8, .outcome = OUTCOME_NO_ROUTE)}, FACT, YOUNG},
    /* Its password changes, and the sessions are ended. */
    {"db.a seems to", 1, 70,
     {WELL("ui", "api", 3, ), SICK("ui", "api", 3, .status = 500, .ms = 3000), WELL("api", "db", 0.3, .ms = 30000, .bytes = 90000),
      SICK("api", "db", 0.4, .ms = 30, .bytes = 600)}, FACT, ANY_AGE},
    /* The pool tries less and less often, and its requests fail only after 30 s. */
    {"db.a seems to", 1, 70,
     {WELL("ui", "api", 3, ), SICK("ui", "api", 3, .status = 500, .ms = 30000),
      SICK("api", "db", 1, .ms = 30, .bytes = 500, .until_s = 20), SICK("api", "db", 0.4, .ms = 30, .bytes = 500)}, FACT, ANY_AGE},
    /* A table is locked. Requests wait 30 s for the pool, and the worker has always waited. */
    {"db.a does not answer: the connections wait for it", 2, 45,
     {WELL("ui", "api", 3, ), SICK("ui", "api", 3, .status = 500, .ms = 30000), POOL("api", "db", 10, .from_s = 1),
      WELL("ui", "bills", 3, ), SICK("ui", "bills", 3, .status = 500, .ms = 3000), POOL("bills", "db", 5, .from_s = 1),
      POOL("api", "queue", 4, )}, FACT, ANY_AGE},
    {"api.a fails", 0, 20, {WELL("ui", "api", 3, ), SICK("ui", "api", 3, .status = 500), POOL("api", "queue", 4, )}, FACT, ANY_AGE},
    /* A program that is no service calls the database on its own host, and so calls as it. */
    {"db.a fails: the endpoint could not be reached", 0, 40,
     {WELL("db", "db", 3, .ms = 5, .bytes = 90), SICK("db", "db", 3, .bytes = 1, .outcome = OUTCOME_CONNECT_FAILED)}, FACT, ANY_AGE},
    {"db.a hangs", 0, 75, {WELL("cron", "db", 2, .ms = 5, .bytes = 90), SICK("cron", "db", 2, .ms = NEVER_MS, UNANSWERED)}, GUESS, ANY_AGE},
    {"db.a fails", 0, 45,
     {WELL("cron", "db", 2, .ms = 5, .bytes = 90), SICK("cron", "db", 2, .ms = 2000, UNANSWERED, .outcome = OUTCOME_TUNNEL_DONE)}, FACT, ANY_AGE},
    /* A token has expired, beside a monitor that never had one. */
    {"web.a rejects the calls from cron.a", 0, 75,
     {CALLS("ui", "web", 3, ), CALLS("monitor", "web", 4, .status = 401), WELL("cron", "web", 2, ), SICK("cron", "web", 2, .status = 401)}, FACT, ANY_AGE},
    /* It has never been served. */
    {"web.a rejects the calls from cron.a", 0, 30,
     {CALLS("ui", "web", 3, ), SICK("cron", "web", 2, .outcome = OUTCOME_ACCESS_DENIED)}, GUESS, ANY_AGE},
};
/* clang-format on */

static void stage(const struct incident_row *row, unsigned at_s, struct flow *out)
{
    for (size_t i = 0; i < COUNT(row->flows); i++) {
        out[i] = row->flows[i];
        out[i].from_s += out[i].from_s > 0 ? at_s - 1 : 0;
        out[i].until_s += out[i].until_s > 0 ? at_s - 1 : 0;
    }
}

static size_t count_causes(const struct node *findings)
{
    size_t count = 0;

    for (const struct node *n = findings->first; n; n = n->next)
        count += node_get(n, STR("causedBy")) == NULL;
    return count;
}

static size_t count_lines(struct str text)
{
    size_t count = 0;

    for (struct str line; str_cut(&text, '\n', &line);)
        count++;
    return count;
}

/* Fail unless the first finding is the only cause. */
static void check_cause(const char *summary, const char *when)
{
    const struct node *found = world_findings(INCIDENTS_ACTIVE);

    if (found->first && str_starts(node_text(found->first, "summary"), str_from(summary)) &&
        count_causes(found) == 1)
        return;
    for (const struct node *n = found->first; n; n = n->next)
        printf("%.*s\n", STR_ARG(node_text(n, "text")));
    fail_msg("%s: not the only cause %s, at %u s", summary, when, world_seconds());
}

static void run_incident(const struct incident_row *row, unsigned at_s, uint64_t seed)
{
    struct flow flows[COUNT(row->flows)];
    const struct node *victims;
    struct str page;
    size_t count;

    stage(row, at_s, flows);
    world_begin(seed);
    world_run_until(flows, at_s - WORLD_ROUND_MS / 1000);
    CHECK_INT(world_findings(INCIDENTS_ALL)->count, 0);
    world_run_until(flows, at_s + row->within_s);
    check_cause(row->summary, "in time");
    world_run_until(flows, at_s + 180);
    victims = node_get(world_findings(INCIDENTS_ACTIVE)->first, STR("victims"));
    count = victims ? victims->count : 0;
    check_cause(row->summary, "after three minutes");
    if (count < row->victims || (count > row->victims && (at_s == YOUNG_S || row->age == OLD)))
        fail_msg("%s has %zu victims", row->summary, count);
    page = world_alerts();
    if (count_lines(world_pages()) != (row->grade == FACT))
        fail_msg("%s has the wrong grade: %s", row->summary, page.p);
    while (world_seconds() < at_s + 480) {
        world_round(flows);
        check_cause(row->summary, "later");
        if (count_lines(page) != 1 || !str_eq(world_alerts(), page))
            fail_msg("%s: first %s, and then %s", row->summary, page.p, world_alerts().p);
    }
    world_end();
}

TEST(an_incident_has_one_cause_which_comes_first_and_alerts_once)
{
    for (unsigned i = 0; i < COUNT(incidents) * SEEDS; i++) {
        const struct incident_row *row = &incidents[i / SEEDS];
        const bool is_old = row->age == ANY_AGE ? i % SEEDS == 0 : row->age == OLD;

        run_incident(row, is_old ? OLD_S : YOUNG_S, i);
    }
}

TEST(faults_that_do_not_explain_each_other_are_two_causes)
{
    /* clang-format off */
    static const struct flow rows[][5] = {
        /* it does not call the other */
        {CALLS("ui", "web", 3, .status = 500), CALLS("cron", "store", 3, .status = 500)},
        /* its own calls to the other are served */
        {CALLS("ui", "web", 3, .status = 500), CALLS("web", "store", 3, ), CALLS("cron", "store", 3, .status = 500)},
        /* it fails far more often */
        {CALLS("ui", "web", 30, .status = 500), CALLS("web", "store", 1, .status = 500)},
        /* it has failed for longer */
        {CALLS("ui", "web", 3, .status = 500), CALLS("web", "store", 3, .status = 500, .from_s = 100)},
        /* a rule fails its calls before they reach it */
        {CALLS("ui", "web", 3, .status = 500, .outcome = OUTCOME_FAULT_ABORT), CALLS("web", "store", 3, .status = 500)},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        world_begin(i);
        world_run_until(rows[i], 200);
        CHECK_INT(count_causes(world_findings(INCIDENTS_ACTIVE)), 2);
        CHECK_INT(count_lines(world_pages()), 2);
        world_end();
    }
}

TEST(victims_end_with_their_cause_and_none_of_them_pages_then)
{
    static const struct flow flows[] = {CALLS("ui", "web", 0.5, .status = 500, .until_s = 100),
                                        CALLS("web", "store", 20, .status = 500, .until_s = 100),
                                        CALLS("ui", "web", 0.5, .from_s = 100),
                                        CALLS("web", "store", 20, .from_s = 100),
                                        {0}};
    size_t at;

    world_begin(1);
    world_run_until(flows, 95);
    while (world_seconds() < 400) {
        const struct node *first;

        world_round(flows);
        first = world_findings(INCIDENTS_ACTIVE)->first;
        CHECK(!first || str_eq(node_text(first, "service.name"), STR("store")));
        CHECK(!str_find(world_pages(), STR("\"web\""), &at));
    }
    CHECK_STR(world_pages(), "");
    CHECK_INT(count_causes(world_findings(INCIDENTS_ENDED)), 1);
    world_end();
}

TEST(the_victim_of_a_lock_is_no_cause_when_the_lock_is_released)
{
    static const struct flow flows[] = {
        CALLS("ui", "api", 2, .ms = 40, .until_s = 100),
        CALLS("ui", "api", 2, .ms = 3000, .status = 500, .from_s = 100, .until_s = 158),
        CALLS("ui", "api", 2, .ms = 40, .from_s = 160),
        POOL("api", "db", 5, .from_s = 100, .until_s = 160),
        {0}};
    size_t at;

    for (unsigned seed = 0; seed < 2 * SEEDS; seed++) {
        world_begin(seed);
        world_run_until(flows, 150);
        check_cause("db.a does not answer", "");
        while (world_seconds() < 300) {
            world_round(flows);
            if (str_find(world_alerts(), STR("\"api\""), &at))
                fail_msg("seed %u at %u s: %s", seed, world_seconds(), world_alerts().p);
        }
        CHECK_INT(count_causes(world_findings(INCIDENTS_ALL)), 1);
        world_end();
    }
}

/* Clients that began to wait together give up together, and leave their connections waiting. */
#define WAVE(at_s)                                                                                 \
    CALLS("ui", "web", 8, .ms = 20000, .status = 500, .from_s = at_s, .until_s = at_s + 1),        \
        CALLS("web", "api", 8, .ms = 20000, LEFT, .from_s = at_s, .until_s = at_s + 1),            \
        POOL("api", "db", 8, .from_s = at_s)

TEST(a_lock_that_stops_only_writes_is_the_cause)
{
    static const struct flow flows[] = {CALLS("ui", "web", 7, .ms = 4, .until_s = 70),
                                        CALLS("web", "api", 7, .ms = 2, .until_s = 70),
                                        CALLS("web", "api", 5, .ms = 2),
                                        WAVE(70),
                                        WAVE(91),
                                        WAVE(112),
                                        WAVE(133),
                                        WAVE(154),
                                        {0}};

    for (unsigned seed = 0; seed < 4 * SEEDS; seed++) {
        world_begin(seed);
        world_run_until(flows, 165);
        check_cause("db.a does not answer", "while reads go on");
        world_end();
    }
}

TEST(an_earlier_lock_that_did_no_harm_does_not_hide_the_next)
{
    for (unsigned i = 0; i < 18 * SEEDS; i++) {
        const unsigned first_s = i % 2 ? 25 : OLD_S, length_s = i / 2 % 3 * 8 + 9,
                       second_s = first_s + length_s + 35 + i / 6 % 3 * 40;
        const struct flow flows[] = {
            CALLS("ui", "api", 3, .ms = 40, .until_s = second_s),
            CALLS("ui", "api", 3, .ms = 30000, .status = 500, .from_s = second_s),
            POOL("api", "db", 10, .from_s = first_s, .until_s = first_s + length_s),
            POOL("api", "db", 10, .from_s = second_s),
            {0}};

        world_begin(i);
        world_run_until(flows, second_s + 75);
        check_cause("db.a does not answer", "at the second lock");
        world_end();
    }
}

TEST(workers_that_wait_as_they_did_before_explain_nothing)
{
    /* clang-format off */
    static const struct flow rows[][5] = {
        /* They have begun a minute ago. */
        {POOL("api", "queue", 4, .from_s = 330)},
        /* They have jobs now and then. */
        {POOL("api", "queue", 4, .until_s = 200), POOL("api", "queue", 4, .from_s = 240, .until_s = 320),
         POOL("api", "queue", 4, .from_s = 390)},
    };
    /* clang-format on */

    for (unsigned i = 0; i < COUNT(rows) * SEEDS; i++) {
        struct flow flows[8] = {CALLS("ui", "api", 3, .until_s = 400),
                                CALLS("ui", "api", 3, .status = 500, .from_s = 400)};

        memcpy(flows + 2, rows[i / SEEDS], sizeof(rows[0]));
        world_begin(i);
        world_run_until(flows, 460);
        check_cause("api.a fails", "beside its workers");
        world_end();
    }
}

TEST(connections_between_the_instances_of_a_service_explain_nothing_and_do_not_page)
{
    /* clang-format off */
    static const struct {
        const char *summary; /* NULL: there is no finding */
        bool is_drained;
        size_t pages;
        struct flow flows[5];
    } rows[] = {
        /* No instance is the primary, so the replicas get nothing. */
        {"db.a fails: the service has no instance", false, 1,
         {CALLS("api", "db", 1, .bytes = 900, .until_s = 100), CALLS("api", "db", 1, .bytes = 1, .outcome = OUTCOME_NO_ENDPOINT, .from_s = 100),
          POOL("db", "?peer:5432", 2, .instance = "db2", .from_s = 100)}},
        {"peer:5432 fails", false, 0,
         {CALLS("db", "?peer:5432", 1, .bytes = 900, .instance = "db2", .until_s = 100),
          CALLS("db", "?peer:5432", 1, .bytes = 1, .instance = "db2", .outcome = OUTCOME_CONNECT_FAILED, .from_s = 100)}},
        {NULL, true, 0,
         {CALLS("db", "?peer:5432", 1, .bytes = 900, .instance = "db2", .until_s = 100),
          CALLS("db", "?peer:5432", 1, .bytes = 1, .instance = "db2", .outcome = OUTCOME_CONNECT_FAILED, .from_s = 100)}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct roster_host *h;

        world_begin(i);
        h = world_host(STR("db2"), "db");
        ((struct roster_instance *)(uintptr_t)h->instances)->is_withdrawn = rows[i].is_drained;
        world_run_until(rows[i].flows, 160);
        if (rows[i].summary)
            check_cause(rows[i].summary, "");
        else
            CHECK_INT(world_findings(INCIDENTS_ALL)->count, 0);
        CHECK_INT(count_lines(world_pages()), rows[i].pages);
        world_end();
    }
}

#define DIALS(a, at, ...)                                                                          \
    CALLS(a, "api", 0.5, .instance = at, .route = HISTORY_BY_ADDRESS, __VA_ARGS__)
#define STOPPED .bytes = 1, .outcome = OUTCOME_CONNECT_FAILED, .from_s = 100

TEST(checks_of_a_drained_instance_are_no_incident)
{
    /* clang-format off */
    static const struct {
        const char *name;
        unsigned drained_until_s; /* from 90 s */
        bool pages;
        struct flow flows[2];
    } rows[] = {
        {"a balancer", 400, false, {DIALS("lb", "api2", STOPPED)}},
        {"it starts", 400, false, {DIALS("lb", "api2", .status = 503, .from_s = 100)}},
        {"it is back", 200, false, {DIALS("lb", "api2", STOPPED, .until_s = 199), DIALS("lb", "api2", .from_s = 199)}},
        {"it is undrained, but stays down", 200, true, {DIALS("lb", "api2", STOPPED)}},
        {"it is not drained", 0, true, {DIALS("lb", "api2", STOPPED)}},
        {"it answers with errors", 400, true, {DIALS("lb", "api2", .status = 500, .from_s = 100)}},
        {"a job dials only it", 400, true, {DIALS("lb", "api2", STOPPED), DIALS("job", "api2", STOPPED)}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct flow flows[] = {
            CALLS("web", "api", 5, ), DIALS("lb", "api1", ), DIALS("lb", "api2", .until_s = 100),
            rows[i].flows[0],         rows[i].flows[1],      {0}};
        struct roster_instance *one;
        bool has_paged = false, has_alerted = false;

        world_begin(i);
        one = (struct roster_instance *)(uintptr_t)world_host(STR("api2"), "api")->instances;
        while (world_seconds() < 300) {
            one->is_withdrawn = one->is_drained =
                world_seconds() >= 90 && world_seconds() < rows[i].drained_until_s;
            world_round(flows);
            has_paged |= world_pages().n > 0;
            has_alerted |= world_alerts().n > 0;
        }
        if (has_paged != rows[i].pages || has_alerted != rows[i].pages)
            fail_msg("%s: paged %d, alerted %d", rows[i].name, has_paged, has_alerted);
        world_end();
    }
}

TEST(victims_that_fail_again_fold_under_the_new_cause)
{
    for (unsigned pause_s = 45; pause_s <= 135; pause_s += 30) {
        const struct flow flows[] = {
            CALLS("ui", "web", 3, .status = 500, .until_s = 400),
            CALLS("ui", "web", 3, .from_s = 400, .until_s = 400 + pause_s),
            CALLS("ui", "web", 3, .status = 500, .from_s = 400 + pause_s),
            CALLS("web", "store", 3, .until_s = 400 + pause_s),
            CALLS("web", "store", 3, .status = 500, .from_s = 400 + pause_s),
            {0}};

        world_begin(pause_s);
        world_run_until(flows, 400 + pause_s + 20);
        check_cause("store.a fails", "after the relapse");
        CHECK_INT(count_lines(world_pages()), 1);
        world_end();
    }
}

TEST(the_failures_of_an_incident_that_has_ended_do_not_count_for_the_next)
{
    for (unsigned i = 0; i < 2 * SEEDS; i++) {
        bool is_outage = i % 2;
        const struct flow flows[] = {
            CALLS("web", "db", 0.2, .ms = 60000, .bytes = 9000),
            CALLS("web", "db", 5, .bytes = 1, .outcome = OUTCOME_CONNECT_FAILED, .from_s = 100,
                  .until_s = 104),
            CALLS("web", "db", is_outage ? 5 : 0.4, .bytes = 1, .outcome = OUTCOME_CONNECT_FAILED,
                  .from_s = 300, .until_s = 304),
            {0}};

        world_begin(i);
        world_run_until(flows, 295);
        CHECK_INT(world_findings(INCIDENTS_ENDED)->count, 1);
        world_run_until(flows, 310);
        CHECK_INT(count_lines(world_pages()), is_outage);
        world_run_until(flows, 700);
        CHECK_INT(world_findings(INCIDENTS_ENDED)->count, 1 + is_outage);
        world_end();
    }
}

TEST(a_hang_is_remembered_beside_the_failures_that_ended_it)
{
    static const struct flow flows[] = {CALLS("ui", "web", 3, .ms = 150000, LEFT, .until_s = 20),
                                        {0}};
    const struct node *ended;

    world_begin(1);
    world_run_until(flows, 600);
    ended = world_findings(INCIDENTS_ENDED);
    CHECK_INT(ended->count, 2);
    CHECK_INT(count_causes(ended), 2);
    world_end();
}

TEST(the_services_that_one_document_harms_page_once)
{
    static const struct flow flows[] = {CALLS("ui", "cart", 3, .outcome = OUTCOME_ACCESS_DENIED),
                                        CALLS("ui", "mail", 3, .outcome = OUTCOME_ACCESS_DENIED),
                                        CALLS("web", "store", 3, .outcome = OUTCOME_ACCESS_DENIED),
                                        CALLS("ui", "web", 3, .status = 500),
                                        {0}};
    const struct node *first;
    size_t at;

    world_begin(1);
    world.revision = 5;
    world.has_one_document = false;
    world_run_until(flows, 100);
    CHECK_INT(count_lines(world_alerts()), 3);
    world_end();

    world_begin(1);
    world.revision = 5;
    world.has_one_document = true;
    world_run_until(flows, 100);
    world_restart_server();
    world_run_until(flows, 200);
    first = world_findings(INCIDENTS_ACTIVE)->first;
    check_cause("", "");
    CHECK(
        str_find(node_text(first, "summary"), STR("; revision 5 has harmed 2 more services"), &at));
    CHECK_STR(node_text(first, "remedy"), "weft show 5");
    CHECK(node_get(first, STR("victims")));
    CHECK_INT(count_lines(world_alerts()), 1);
    world_end();
}

TEST(a_slow_service_explains_only_failures_that_take_long_and_is_then_critical)
{
    static const struct {
        unsigned failure_ms, causes;
    } rows[] = {{20, 2}, {2010, 1}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct flow flows[] = {
            CALLS("ui", "cart", 4, .ms = 5, .until_s = 300),
            CALLS("cart", "store", 4, .ms = 2, .until_s = 300),
            CALLS("ui", "cart", 4, .ms = 2010, .from_s = 300),
            CALLS("cart", "store", 4, .ms = 2000, .from_s = 300),
            CALLS("ui", "cart", 3, .status = 500, .ms = rows[i].failure_ms, .from_s = 700),
            {0}};
        struct str page;
        size_t at;

        world_begin(i);
        world_run_until(flows, 690);
        page = world_alerts();
        CHECK_INT(count_lines(page), 1);
        CHECK_STR(world_pages(), "");
        world_run_until(flows, 760);
        world_restart_server();
        world_run_until(flows, 800);
        CHECK_INT(count_lines(world_alerts()), rows[i].causes);
        CHECK_INT(count_lines(world_pages()), 1);
        CHECK(
            str_find(rows[i].causes == 1 ? world_pages() : world_alerts(), STR("\"store\""), &at));
        world_end();
    }
}

TEST(a_hang_that_turns_into_slowness_keeps_its_alert_and_changes_its_sentence)
{
    static const struct flow flows[] = {CALLS("ui", "web", 3, .ms = 5, .until_s = 300),
                                        CALLS("ui", "web", 3, .ms = 30000, .from_s = 300),
                                        {0}};
    struct str page;

    world_begin(1);
    world_run_until(flows, 325);
    page = world_alerts();
    check_cause("web.a hangs", "");
    world_run_until(flows, 900);
    check_cause("web.a is slow", "");
    CHECK(str_eq(world_alerts(), page));
    CHECK_INT(count_lines(world_series("weft_cause_info{", "summary=\"web.a is slow: ")), 1);
    world_end();
}

TEST(a_fault_that_comes_and_goes_keeps_its_page)
{
    static const struct flow well[] = {CALLS("ui", "web", 9, ), {0}},
                             sick[] = {CALLS("ui", "web", 9, .status = 500), {0}};

    world_begin(1);
    for (unsigned i = 0; i < 100; i++) {
        world_round(i % 10 < 2 ? sick : well);
        CHECK_INT(count_lines(world_pages()), 1);
    }
    world_end();
}

TEST(an_instance_whose_failures_retries_hide_is_a_finding_and_does_not_page)
{
    static const struct flow flows[] = {
        CALLS("ui", "web", 10, ),
        CALLS("ui", "web", 8, .status = 503, .is_retried = true, .instance = "web2"),
        {0}};

    world_begin(1);
    world_run_until(flows, 45);
    check_cause("web.a fails at instance web2", "");
    CHECK_STR(world_pages(), "");
    world_end();
}

TEST(a_crawler_raises_nothing_with_the_hosts_that_are_down)
{
    static char names[30][16];
    struct flow flows[COUNT(names) + 1] = {0};

    for (size_t i = 0; i < COUNT(names); i++) {
        (void)snprintf(names[i], sizeof(names[i]), "?site%zu.org", i);
        flows[i] = (struct flow)CALLS("crawler", names[i], 2, .status = i < 3 ? 503 : 200);
    }
    world_begin(1);
    world_run_until(flows, 100);
    CHECK_INT(world_findings(INCIDENTS_ALL)->count, 0);
    world_end();
}

/* ---- what lasts ---- */

TEST(a_job_that_was_served_last_night_and_is_now_refused_pages_until_it_is_served)
{
    static const struct flow flows[] = {
        CALLS("cron", "web", 1, .until_s = 60),
        CALLS("monitor", "web", 0.2, .status = 401, .from_s = 86400),
        CALLS("cron", "web", 1, .status = 401, .from_s = 86400, .until_s = 88500),
        CALLS("cron", "web", 1, .from_s = 88500),
        {0}};

    world_begin(1);
    world_run_until(flows, 100);
    world.history->now_ms += 86200 * 1000;
    world_round(flows);
    world_restart_server();
    for (unsigned at_s = 86430; at_s < 88500; at_s += 100) {
        world_run_until(flows, at_s);
        CHECK_INT(count_lines(world_pages()), 1);
    }
    world_run_until(flows, 88700);
    CHECK_STR(world_alerts(), "");
    world_end();
}

TEST(a_service_that_stays_slow_stays_a_finding_through_a_restart_and_a_night)
{
    static const struct flow flows[] = {
        CALLS("ui", "web", 2, .ms = 1, .until_s = 1800),
        CALLS("ui", "web", 2, .ms = 1000, .from_s = 1800, .until_s = 7200),
        CALLS("ui", "web", 2, .ms = 1000, .from_s = 12000, .until_s = 15000),
        CALLS("ui", "web", 2, .ms = 1, .from_s = 15000),
        {0}};

    world_begin(1);
    world_run_until(flows, 1860);
    for (unsigned at_s = 1860; at_s < 15000; at_s += at_s == 7200 ? 4920 : 60) {
        world_run_until(flows, at_s);
        check_cause("web.a is slow: a call takes about 1000 ms instead of 1 ms", "");
        if (at_s == 4800)
            world_restart_server();
    }
    world_run_until(flows, 15060);
    CHECK_INT(world_findings(INCIDENTS_ACTIVE)->count, 0);
    world_end();
}

TEST(a_silence_lasts_until_calls_return_or_it_is_expected)
{
    static const struct flow flows[] = {CALLS("edge", "web", 2, .until_s = OLD_S),
                                        CALLS("edge", "web", 2, .from_s = 9000, .until_s = 12000),
                                        {0}};
    static unsigned bursts = BIT(EXPECTED_BURSTS);

    world_begin(1);
    world_run_until(flows, 4000);
    world_restart_server();
    world_run_until(flows, 8990);
    check_cause("gateway edge.a has lost its calls", "");
    world_run_until(flows, 9030);
    CHECK_INT(world_findings(INCIDENTS_ACTIVE)->count, 0);
    world_run_until(flows, 12100);
    check_cause("gateway edge.a has lost its calls", "");
    map_put(&world.roster.expected, STR("a/edge"), &bursts);
    world_round(flows);
    check_cause("web.a has lost its calls from outside", "");
    map_put(&world.roster.expected, STR("a/web"), &bursts);
    world_round(flows);
    CHECK_INT(world_findings(INCIDENTS_ACTIVE)->count, 0);
    world_end();
}

TEST(a_gateway_that_has_not_reported_is_not_silent)
{
    static const struct flow flows[] = {CALLS("edge", "web", 8, .until_s = OLD_S), {0}};

    world_begin(1);
    world_run_until(flows, OLD_S);
    world_host(STR("edge1"), "edge")->state = ROSTER_UNHEARD;
    world_host(STR("web1"), "web")->state = ROSTER_UNHEARD;
    (void)world_host(STR("ui1"), "ui");
    world_run_until(flows, OLD_S + 100);
    CHECK_INT(world_findings(INCIDENTS_ALL)->count, 0);
    world_host(STR("edge1"), "edge")->state = ROSTER_STOPPED;
    world_round(flows);
    check_cause("host edge1 was stopped, and edge.a runs there", "");
    world_end();
}

/* ---- places ---- */

static void place(const char *host, const char *service, const char *zone, enum roster_state state)
{
    struct roster_host *h = world_host(str_from(host), service);

    h->zone = str_from(zone);
    h->state = state;
    h->away_since_ms = world.history->now_ms;
}

TEST(the_hosts_of_a_zone_are_named_as_that_zone)
{
    /* clang-format off */
    static const struct {
        enum roster_state state; /* of the hosts in the zone */
        const char *summary;     /* NULL: there is no finding */
        struct flow flows[6];
    } rows[] = {
        {ROSTER_LOST, "zone eu/b is cut off or down: 3 of its 3 hosts are away", {CALLS("ui", "web", 3, )}},
        {ROSTER_LOST, "zone eu/b is cut off or down",
         {CALLS("ui", "web", 3, .status = 500), CALLS("web", "store", 3, .outcome = OUTCOME_CONNECT_TIMEOUT, .instance = "b1"),
          CALLS("ui", "mail", 3, .outcome = OUTCOME_CONNECT_FAILED, .instance = "b2")}},
        {ROSTER_PRESENT, "zone eu/b is in trouble: 2 of its 3 hosts",
         {CALLS("ui", "store", 3, ), CALLS("ui", "store", 3, .status = 500, .instance = "b1"),
          CALLS("ui", "mail", 3, ), CALLS("ui", "mail", 3, .status = 500, .instance = "b2")}},
        {ROSTER_PRESENT, "store.a fails at instance b1",
         {CALLS("ui", "store", 3, ), CALLS("ui", "store", 3, .status = 500, .instance = "b1")}},
        /* a fleet that scales down */
        {ROSTER_RETIRED, NULL, {CALLS("ui", "store", 3, )}},
        {ROSTER_STOPPED, NULL, {CALLS("ui", "store", 3, )}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        world_begin(i);
        place("b1", "store", "eu/b", rows[i].state);
        place("b2", "mail", "eu/b", rows[i].state);
        place("b3", "web", "eu/b", rows[i].state);
        place("web1", "web", "eu/a", ROSTER_PRESENT);
        world_run_until(rows[i].flows, 100);
        if (rows[i].summary)
            check_cause(rows[i].summary, "");
        else
            CHECK_INT(world_findings(INCIDENTS_ALL)->count, 0);
        CHECK_INT(count_lines(world_pages()), rows[i].summary != NULL);
        world_end();
    }
}

TEST(a_zone_explains_nothing_if_all_hosts_are_away)
{
    static const struct flow none[] = {{0}};

    world_begin(1);
    place("a1", "web", "eu/a", ROSTER_LOST);
    place("a2", "web", "eu/a", ROSTER_LOST);
    place("b1", "web", "eu/b", ROSTER_LOST);
    place("b2", "web", "eu/b", ROSTER_LOST);
    world_round(none);
    CHECK_INT(world_findings(INCIDENTS_ALL)->count, 0);
    world_end();
}

TEST(a_host_that_is_away_is_the_cause_of_what_fails_on_it)
{
    static const struct flow flows[] = {
        CALLS("ui", "web", 3, .status = 500),
        CALLS("web", "store", 3, .outcome = OUTCOME_CONNECT_TIMEOUT, .instance = "h"),
        CALLS("ui", "mail", 3, .outcome = OUTCOME_CONNECT_TIMEOUT, .instance = "h"),
        {0}};
    struct map hosts;

    world_begin(1);
    world_run_until(flows, 20);
    CHECK_INT(count_lines(world_pages()), 2);
    place("h", "store", "", ROSTER_LOST);
    world_round(flows);
    check_cause("host h is away", "");
    CHECK_INT(count_lines(world_pages()), 1);
    map_init(&hosts);
    incidents_hosts(world.incidents, &hosts);
    CHECK(hosts.count == 1 && map_get(&hosts, STR("h")));
    map_done(&hosts);
    world_end();
}

/* ---- blame ---- */

TEST(a_finding_begins_when_its_bad_calls_did)
{
    /* clang-format off */
    static const struct incident_row rows[] = {
        {.flows = {WELL("ui", "web", 4, .ms = 150), SICK("ui", "web", 4, .ms = 2150)}},
        /* it has always had a few errors */
        {.flows = {CALLS("ui", "web", 50, ), CALLS("ui", "web", 1, .status = 500), SICK("ui", "web", 25, .status = 500)}},
        {.flows = {WELL("ui", "web", 20, ), SICK("ui", "web", 20, .status = 500)}},
    };
    /* clang-format on */

    for (unsigned i = 0; i < COUNT(rows) * 10; i++) {
        struct flow flows[COUNT(rows[0].flows)];
        unsigned at_s = 400 + i % 10;
        int64_t at_ms = WORLD_START_MS + at_s * 1000ll;

        stage(&rows[i / 10], at_s, flows);
        world_begin(i);
        world_run_until(flows, at_s + 60);
        if (world.blamed_from_ms < at_ms - 12000 || world.blamed_by_ms < at_ms ||
            world.blamed_by_ms > at_ms + 15000)
            fail_msg("run %u: from %lld to %lld ms", i, (long long)(world.blamed_from_ms - at_ms),
                     (long long)(world.blamed_by_ms - at_ms));
        world_end();
    }
}

TEST(a_revision_is_blamed_for_a_relapse_and_for_a_new_outcome_but_not_for_what_goes_on)
{
    /* clang-format off */
    static const struct {
        const char *revision;
        struct flow flows[5];
    } rows[] = {
        {"7", {CALLS("ui", "web", 8, .until_s = 60), CALLS("ui", "web", 8, .status = 500, .from_s = 60, .until_s = 75),
               CALLS("ui", "web", 8, .from_s = 75, .until_s = 100), CALLS("ui", "web", 8, .status = 500, .from_s = 100)}},
        {"7", {CALLS("ui", "web", 8, .until_s = 100), CALLS("ui", "web", 1, .status = 500, .until_s = 100),
               CALLS("ui", "web", 9, .outcome = OUTCOME_NO_CLUSTER, .from_s = 100)}},
        {"", {CALLS("ui", "web", 8, .outcome = OUTCOME_NO_CLUSTER)}},
    };
    /* clang-format on */

    for (unsigned i = 0; i < COUNT(rows) * SEEDS; i++) {
        world_begin(i);
        world_run_until(rows[i / SEEDS].flows, 95);
        CHECK_INT(world_findings(INCIDENTS_ALL)->count, 1);
        world.revision = 7;
        world_run_until(rows[i / SEEDS].flows, 130);
        CHECK_STR(node_text(world_findings(INCIDENTS_ACTIVE)->first, "change.revision"),
                  rows[i / SEEDS].revision);
        world_end();
    }
}

enum deed { RESTART, RESTART_AGENT, RELABEL };

static void change_host(struct roster_host *h, enum deed deed, struct str value)
{
    struct roster_instance *one = (struct roster_instance *)(uintptr_t)h->instances;

    if (deed == RESTART)
        one->run = value;
    else if (deed == RESTART_AGENT)
        h->agent_run = value;
    else
        one->labels = value;
}

TEST(an_instance_is_blamed_if_it_changed_just_before_and_has_the_bad_calls)
{
    static const struct flow flows[] = {
        CALLS("ui", "web", 5, ),
        CALLS("ui", "web", 5, .instance = "web2", .until_s = 300),
        CALLS("ui", "web", 5, .instance = "web2", .from_s = 300, .status = 500),
        CALLS("ui", "mail", 5, ),
        {0}};
    static const struct {
        const char *host;
        enum deed deed;
        unsigned at_s;
        const char *summary;
    } rows[] = {
        {"web2", RESTART, 295, "instance web2 was restarted"},
        {"web2", RESTART_AGENT, 250, "the agent of instance web2 was restarted"},
        {"web2", RELABEL, 295, "instance web2 got other labels"},
        {"ui1", RELABEL, 295, "instance ui1 of ui.a got other labels"},
        {"web2", RESTART, 100, ""},
        {"web2", RESTART, 320, ""},
        {"web1", RESTART, 295, ""},
        {"ui1", RESTART, 295, ""},
        {"mail1", RELABEL, 295, ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct roster_host *h;

        world_begin(i);
        world_round(flows);
        h = map_get(&world.roster.hosts, str_from(rows[i].host));
        change_host(h, rows[i].deed, STR("1"));
        world_run_until(flows, rows[i].at_s);
        change_host(h, rows[i].deed, STR("2"));
        world_run_until(flows, 360);
        CHECK_STR(node_text(world_findings(INCIDENTS_ACTIVE)->first, "instanceChange.summary"),
                  rows[i].summary);
        world_end();
    }
}

TEST(a_remedy_is_not_blamed_and_a_lost_role_is)
{
    static const struct flow flows[] = {CALLS("ui", "db", 5, .until_s = 100),
                                        CALLS("ui", "db", 5, .from_s = 100, .status = 500),
                                        {0}};

    for (int is_demoted = 0; is_demoted < 2; is_demoted++) {
        struct roster_instance *one;
        struct roster_host *h;

        world_begin(1);
        h = world_host(STR("db1"), "db");
        one = (struct roster_instance *)(uintptr_t)h->instances;
        h->agent_run = STR("1");
        world_run_until(flows, 100);
        one->is_withdrawn = true;
        world_run_until(flows, 130);
        one->is_standby = is_demoted;
        h->agent_run = STR("2");
        world_run_until(flows, 150);
        CHECK_STR(node_text(world_findings(INCIDENTS_ACTIVE)->first, "instanceChange.summary"),
                  is_demoted ? "instance db1 lost its role" : "instance db1 stopped serving");
        world_end();
    }
}

TEST(a_new_instance_is_blamed_only_if_the_service_was_called_before)
{
    static const struct flow flows[] = {
        CALLS("ui", "mail", 5, ),
        CALLS("ui", "web", 5, .from_s = 50, .until_s = 60),
        CALLS("ui", "web", 5, .from_s = 60, .until_s = 90, .status = 500),
        CALLS("ui", "web", 5, .from_s = 90),
        CALLS("ui", "web", 5, .from_s = 600, .status = 500, .instance = "web2"),
        {0}};

    world_begin(1);
    world_run_until(flows, 80);
    CHECK_STR(node_text(world_findings(INCIDENTS_ACTIVE)->first, "instanceChange.summary"), "");
    world_run_until(flows, 630);
    CHECK_STR(node_text(world_findings(INCIDENTS_ACTIVE)->first, "instanceChange.summary"),
              "instance web2 was started");
    world_end();
}
