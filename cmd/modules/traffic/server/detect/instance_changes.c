#include "cmd/modules/traffic/server/detect/instance_changes.h"

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/base/xxh64.h"

#define KEEP_MS   600000 /* how long a removed instance is remembered */
#define PROMPT_MS 15000  /* as TOGETHER_MS, for a change that may be an attempt at a remedy */
/* changes within this time are merged, and reported as the most significant one */
#define TOGETHER_MS 60000

/* In ascending order of significance. */
enum change {
    UNCHANGED,
    STOPPED,
    RETURNED,
    AGENT_RESTARTED,
    RESTARTED,
    RELABELLED,
    DEMOTED,
    STARTED
};

static const char *const change_words[] = {
    [STOPPED] = "stopped serving",       [RETURNED] = "came back into service",
    [AGENT_RESTARTED] = "was restarted", [RESTARTED] = "was restarted",
    [RELABELLED] = "got other labels",   [STARTED] = "was started",
    [DEMOTED] = "lost its role",
};

/* The observed state of an instance. Strings are stored as hashes; 0: unknown. */
struct looks {
    uint64_t labels, run, agent_run;
    bool is_serving, is_standby, is_drained;
};

struct instance {
    struct party service;
    struct str host;
    struct looks looks;
    int64_t seen_ms;    /* in the roster */
    int64_t served_ms;  /* when it was last in service */
    int64_t drained_ms; /* the last round that ended a time in which it was drained */
    int64_t sure_ms;    /* when all of `looks` was last known */
    enum change last;
    int64_t from_ms, to_ms; /* the interval in which the last change happened */
};

void instance_changes_init(struct instance_changes *all)
{
    *all = (struct instance_changes){0};
    map_init(&all->instances);
}

static void instance_free(struct instance *one)
{
    str_free(one->service.ns);
    str_free(one->service.name);
    str_free(one->host);
    mem_free(one);
}

void instance_changes_done(struct instance_changes *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->instances, &i));)
        instance_free(e->value);
    map_done(&all->instances);
}

/* ---- noticing ---- */

static uint64_t hash_or(struct str text, uint64_t otherwise)
{
    return text.n > 0 ? xxh64(text, 0) | 1 : otherwise;
}

static enum change compare(const struct looks *before, const struct looks *now)
{
    if (before->labels != now->labels)
        return RELABELLED;
    if (before->run && before->run != now->run)
        return RESTARTED;
    if (before->agent_run && before->agent_run != now->agent_run)
        return AGENT_RESTARTED;
    if (before->is_serving == now->is_serving)
        return UNCHANGED;
    return now->is_serving ? RETURNED : STOPPED;
}

static void note(struct instance *one, enum change what, int64_t from_ms, int64_t now_ms)
{
    int64_t together_ms = what == AGENT_RESTARTED || what == RELABELLED ? PROMPT_MS : TOGETHER_MS;

    if (what == UNCHANGED)
        return;
    if (one->last != UNCHANGED && one->last != STARTED && now_ms - one->to_ms < together_ms) {
        one->last = MAX(one->last, what);
    } else {
        one->last = what;
        one->from_ms = from_ms;
    }
    one->to_ms = now_ms;
}

static struct str key_of(const struct party *service, struct str host, struct str name,
                         struct arena *a)
{
    return arena_printf(a, "%.*s %.*s %.*s", STR_ARG(party_key(service, a)), STR_ARG(host),
                        STR_ARG(name));
}

static void review_instance(struct instance_changes *all, const struct roster_host *h,
                            const struct roster_instance *now, int64_t now_ms, struct arena *a)
{
    struct str key = key_of(&now->service, h->name, now->name, a);
    struct instance *one = map_get(&all->instances, key);
    const struct looks looks = {.labels = hash_or(now->labels, 1),
                                .run = hash_or(now->run, one ? one->looks.run : 0),
                                .agent_run = hash_or(h->agent_run, one ? one->looks.agent_run : 0),
                                .is_standby = now->is_standby,
                                .is_drained = now->is_drained,
                                .is_serving = !now->is_withdrawn && h->state < ROSTER_STOPPED};

    if (one) {
        bool is_demoted =
            looks.is_standby && !one->looks.is_standby && one->served_ms > now_ms - TOGETHER_MS;

        note(one, is_demoted ? DEMOTED : compare(&one->looks, &looks),
             MAX(one->sure_ms, now_ms - TOGETHER_MS), now_ms);
    } else {
        one = MEM_NEW(struct instance);
        one->service = (struct party){now->service.kind, str_copy(now->service.ns),
                                      str_copy(now->service.name)};
        one->host = str_copy(h->name);
        map_put(&all->instances, key, one);
        note(one, all->reviewed_ms ? STARTED : UNCHANGED, all->reviewed_ms, now_ms);
    }
    if (looks.is_drained || one->looks.is_drained)
        one->drained_ms = now_ms;
    one->looks = looks;
    one->seen_ms = now_ms;
    one->served_ms = looks.is_serving ? now_ms : one->served_ms;
    if (h->state == ROSTER_PRESENT && (now->run.n > 0 || looks.run == 0))
        one->sure_ms = now_ms;
}

void instance_changes_review(struct instance_changes *all, const struct roster *r, int64_t now_ms)
{
    const struct map_entry *e;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; (e = map_each(&r->hosts, &i));) {
        const struct roster_host *h = e->value;

        for (const struct roster_instance *now = h->instances; now; now = now->next)
            review_instance(all, h, now, now_ms, &a);
    }
    arena_done(&a);
    for (size_t i = 0; (e = map_each(&all->instances, &i));) {
        struct instance *one = e->value;

        if (one->seen_ms < now_ms - KEEP_MS) {
            instance_free(map_del(&all->instances, e->key));
        } else if (one->seen_ms != now_ms && one->looks.is_serving) {
            note(one, STOPPED, one->seen_ms, now_ms);
            one->looks.is_serving = false;
        }
    }
    all->reviewed_ms = now_ms;
}

int64_t instance_changes_drained_ms(const struct instance_changes *all, const struct party *service,
                                    struct str host, struct str name, struct arena *a)
{
    const struct instance *one = map_get(&all->instances, key_of(service, host, name, a));

    return one ? one->drained_ms : 0;
}

bool instance_changes_has_served(const struct instance_changes *all, const struct party *service,
                                 struct str host, struct str name)
{
    const struct instance *one;
    struct arena a;

    arena_init(&a);
    one = map_get(&all->instances, key_of(service, host, name, &a));
    arena_done(&a);
    return one && one->served_ms >= all->reviewed_ms - RESTART_MS;
}

/* ---- blaming ---- */

static bool is_on(struct str instance, struct str host)
{
    return str_starts(instance, host) && (instance.n == host.n || instance.p[host.n] == ':');
}

/* True if the bad calls went to the instance, or found no endpoint after it changed. A change of a
 * caller's labels counts too, because labels select the caller's rules. */
static bool can_explain(const struct instance *one, const struct traffic_finding *f)
{
    bool is_own = is_same_party(&one->service, &f->service);

    /* The start of a service's first instances is not a cause: no working ones preceded them. */
    if ((one->last == STARTED || one->last == RETURNED) &&
        (f->called_ms == 0 || f->called_ms >= one->from_ms))
        return false;
    if (is_own && (is_on(f->instance, one->host) || finding_is_about_volume(f)))
        return true;
    for (const struct harm *x = f->harms; x; x = x->next) {
        const struct call_name *n = &x->key->name;

        if (is_own && is_on(n->instance, one->host))
            return true;
        if (is_own && n->instance.n == 0 &&
            (one->last == STOPPED || one->last == RELABELLED || one->last == DEMOTED) &&
            history_has_outcome(x->key, OUTCOME_NO_ENDPOINT))
            return true;
        if (one->last == RELABELLED && is_same_party(&one->service, &f->caller) &&
            str_eq(n->host, one->host))
            return true;
    }
    return false;
}

static const struct node *describe(const struct instance *one, const struct traffic_finding *f,
                                   struct arena *a)
{
    struct node *n = node_new(a, NODE_MAP);
    struct str of = STR("");
    struct buf time;

    if (!is_same_party(&one->service, &f->service))
        of = arena_printf(a, " of %.*s", STR_ARG(party_label(&one->service, a)));
    buf_init(&time, 64);
    time_format(&time, MIN(one->to_ms, MAX(f->since_ms, one->from_ms)), false);
    node_set(n, STR("time"), node_string(a, arena_str(a, buf_str(&time))));
    node_set(n, STR("instance"), node_string(a, arena_str(a, one->host)));
    node_set(
        n, STR("summary"),
        node_string(a, arena_printf(a, "%sinstance %.*s%.*s %s",
                                    one->last == AGENT_RESTARTED ? "the agent of " : "",
                                    STR_ARG(one->host), STR_ARG(of), change_words[one->last])));
    buf_done(&time);
    return n;
}

const struct node *instance_changes_find(const struct instance_changes *all,
                                         const struct traffic_finding *f, struct arena *a)
{
    const struct instance *best = NULL;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->instances, &i));) {
        const struct instance *one = e->value;

        if (one->last != UNCHANGED && one->from_ms <= f->began_by_ms &&
            one->to_ms >= f->since_ms - CHANGE_BEFORE_MS && (!best || one->to_ms > best->to_ms) &&
            can_explain(one, f))
            best = one;
    }
    return best ? describe(best, f, a) : NULL;
}
