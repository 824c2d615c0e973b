#include "cmd/modules/traffic/server/detect/avoidance.h"

#include "mesh/base/addr.h"
#include "mesh/base/text.h"

#define BAD_TRIES_MIN 3u
#define RECENT_AGE    29 /* five minutes */
#define LATEST_AGE    1
/* an instance has recovered if fewer than 1 in this many of its latest attempts fail */
#define HEALED_PART 10u
#define HOSTS_ASKED 3u /* for each instance */

static uint64_t count_bad(const struct try_ages *ages, int age)
{
    const struct try_counts c = tries_up_to(ages, age);

    return (uint64_t)c.failed + c.deflected;
}

/* Has the instance failed lately, without having served many calls since? */
static bool seems_to_fail(const struct instance_tries *one)
{
    uint64_t bad = count_bad(&one->seen, LATEST_AGE),
             all = bad + tries_up_to(&one->seen, LATEST_AGE).served;

    return count_bad(&one->seen, TRIES_AGES - 1) >= BAD_TRIES_MIN &&
           count_bad(&one->seen, RECENT_AGE) > 0 && (all < CALLS_FEW || bad * HEALED_PART >= all);
}

/* ---- asking ---- */

/* Add the hosts with the most failed or deflected attempts at the instance. */
static void choose_for(const struct instance_tries *one, struct map *hosts)
{
    struct map chosen;

    map_init(&chosen);
    while (chosen.count < HOSTS_ASKED) {
        const struct key_tries *worst = NULL;
        uint64_t most = 0;

        for (const struct key_tries *key = one->keys; key; key = key->next) {
            uint64_t bad = count_bad(&key->ages, TRIES_AGES - 1);

            if (bad > most && !map_get(&chosen, key->name->host)) {
                most = bad;
                worst = key;
            }
        }
        if (!worst)
            break;
        map_put(&chosen, worst->name->host, &chosen);
        map_put(hosts, worst->name->host, hosts);
    }
    map_done(&chosen);
}

void avoidance_choose_hosts(const struct tries *t, struct map *hosts)
{
    const struct map_entry *service, *instance;

    for (size_t i = 0; (service = map_each(&t->services, &i));) {
        const struct service_tries *s = service->value;

        for (size_t k = 0; (instance = map_each(&s->instances, &k));) {
            if (seems_to_fail(instance->value))
                choose_for(instance->value, hosts);
        }
    }
}

bool avoidance_read(const struct node *item, int64_t now_ms, struct arena *a, struct avoidance *out)
{
    struct str cause = node_text(item, "cause");
    int64_t since_ms;

    if ((!str_eq(cause, STR("failing")) && !str_eq(cause, STR("ejected"))) ||
        node_get(item, STR("until")) || !time_parse(node_text(item, "time"), &since_ms) ||
        now_ms - since_ms < AVOIDANCE_LASTING_MS)
        return false;
    *out = (struct avoidance){.host = arena_str(a, node_text(item, "host")),
                              .endpoint = arena_str(a, node_text(item, "endpoint")),
                              .endpoint_host = arena_str(a, node_text(item, "endpointHost")),
                              .since_ms = MAX(since_ms, now_ms - HISTORY_MS)};
    return true;
}

/* ---- findings ---- */

/* Complete a finding whose text says who avoids the instance and why, and report it. */
static void report(struct traffic_finding f, struct arena *a, traffic_finding_fn *fn, void *arg)
{
    struct str name = f.service.name;

    if (f.service.kind != PARTY_EXTERNAL)
        name = arena_printf(a, "%.*s.%.*s", STR_ARG(name), STR_ARG(f.service.ns));
    f.kind = STR("avoided");
    f.counts_tries = true;
    f.summary = arena_printf(a, "%.*s fails at instance %.*s, which callers avoid", STR_ARG(name),
                             STR_ARG(f.instance));
    f.text = arena_printf(a, "%.*s: instance %.*s is avoided as failing by %.*s", STR_ARG(name),
                          STR_ARG(f.instance), STR_ARG(f.text));
    f.remedy = arena_printf(a, "weft failures --all --service %.*s", STR_ARG(name));
    fn(arg, &f);
}

void avoidance_report_marks(const struct mark_row *rows, size_t count, int64_t now_ms,
                            traffic_finding_fn *fn, void *arg)
{
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < count; i++) {
        const struct mark *m = &rows[i].mark;
        struct traffic_finding f = {.service = {PARTY_SERVICE, rows[i].ns, rows[i].service},
                                    .instance = rows[i].instance,
                                    .since_ms = MIN(m->since_ms, now_ms),
                                    .until_ms = now_ms,
                                    .weight = m->failed};

        if (!mark_is_set(m) || m->until_ms <= now_ms)
            continue;
        f.text = arena_printf(&a,
                              "all callers: the servers marked it when %llu of %llu calls had "
                              "failed, from %llu hosts, against %llu of %llu at other instances",
                              (unsigned long long)m->failed, (unsigned long long)m->calls,
                              (unsigned long long)m->hosts, (unsigned long long)m->peer_failed,
                              (unsigned long long)m->peer_calls);
        report(f, &a, fn, arg);
    }
    arena_done(&a);
}

/* The history names an instance by its host, by its host and port, or by its address. */
static const struct instance_tries *find_instance(const struct service_tries *s,
                                                  const struct avoidance *x, struct arena *a)
{
    const struct instance_tries *one = map_get(&s->instances, x->endpoint);
    struct addr at;

    if (!one && addr_parse(x->endpoint, &at))
        one =
            map_get(&s->instances, arena_printf(a, "%.*s:%u", STR_ARG(x->endpoint_host), at.port));
    return one ? one : map_get(&s->instances, x->endpoint_host);
}

void avoidance_report_answers(const struct tries *t, const struct avoidance *all, size_t count,
                              traffic_finding_fn *fn, void *arg)
{
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < count; i++) {
        const struct service_tries *s = tries_of(t, all[i].ns, all[i].service);
        const struct instance_tries *one = s ? find_instance(s, &all[i], &a) : NULL;
        struct traffic_finding f = {.since_ms = all[i].since_ms, .until_ms = t->now_ms};

        if (!one || !seems_to_fail(one))
            continue;
        f.service = s->party;
        f.instance = one->name;
        f.weight = count_bad(&one->seen, TRIES_AGES - 1);
        f.text =
            arena_printf(&a, "callers such as %.*s: %llu tries have failed there in ten minutes",
                         STR_ARG(all[i].host), (unsigned long long)f.weight);
        report(f, &a, fn, arg);
    }
    arena_done(&a);
}
