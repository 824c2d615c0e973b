#include "cmd/modules/traffic/server/incidents/incidents.h"

#include <stdlib.h>

#include "cmd/modules/traffic/server/detect/instance_changes.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/metrics/metric_labels.h"

#define CHAIN_MAX 8u
/* how long the metrics keep a summary of which only the numbers change */
#define SENTENCE_MS 600000
#define ID_MAX      ((uint64_t)1 << 52)

struct incident {
    uint64_t id, cause_id;          /* the latter as of its last judgement while it was active */
    struct traffic_finding finding; /* its weight is the maximum so far; `harms` is not set */
    /* at the maximum weight; shown once the incident has ended */
    struct str worst_text, worst_summary;
    struct str revision, instance_change; /* JSON, or empty */
    int64_t relapse_ms;                   /* the beginning, or that of its last relapse */
    struct str labels;                    /* of its weft_causes series, if it has had one */
    struct str sentence;                  /* of that series */
    int64_t labelled_ms, sentence_ms;     /* when it last had a series; when `sentence` was set */
    int64_t blamed_ms;                    /* when a revision was last looked for; 0: never */
    struct blame blame;
    bool is_active;
    bool has_warning_labels; /* it was not critical when it got them */
    bool has_recovered;      /* good calls have followed */
    bool is_critical;        /* in its last judgement; `finding` says whether it ever was */
    size_t victim_count;     /* while incidents are sorted */
};

struct incidents {
    struct incident *all[INCIDENTS_MAX];
    size_t count;
    uint64_t last_id;
    int64_t now_ms;
};

struct incidents *incidents_new(void)
{
    return MEM_NEW(struct incidents);
}

static void set_party(struct party *slot, const struct party *p)
{
    slot->kind = p->kind;
    str_replace(&slot->ns, p->ns);
    str_replace(&slot->name, p->name);
}

static void remove_at(struct incidents *all, size_t at)
{
    struct incident *one = all->all[at];
    const struct traffic_finding *f = &one->finding;
    const struct str texts[] = {f->kind,
                                f->service.ns,
                                f->service.name,
                                f->caller.ns,
                                f->caller.name,
                                f->instance,
                                f->host,
                                f->zone,
                                f->hosts,
                                f->protocol,
                                f->summary,
                                f->text,
                                f->remedy,
                                one->worst_text,
                                one->worst_summary,
                                one->revision,
                                one->instance_change,
                                one->labels,
                                one->sentence};

    for (size_t i = 0; i < COUNT(texts); i++)
        str_free(texts[i]);
    mem_free(one);
    all->all[at] = all->all[--all->count];
}

void incidents_free(struct incidents *all)
{
    while (all && all->count > 0)
        remove_at(all, 0);
    mem_free(all);
}

/* Detach an ended incident from its cause if that is a much later incident of the same service. A
 * hang ends with failing calls, but should still be reported as a hang. */
static void unfold(const struct incidents *all, struct incident *one)
{
    for (size_t i = 0; !one->is_active && one->cause_id > one->id && i < all->count; i++) {
        const struct traffic_finding *cause = &all->all[i]->finding;

        if (all->all[i]->id == one->cause_id &&
            is_same_party(&cause->service, &one->finding.service) &&
            cause->since_ms > one->finding.since_ms + FINDINGS_RECENT_MS / 2)
            one->cause_id = 0;
    }
}

void incidents_begin(struct incidents *all, int64_t now_ms)
{
    all->now_ms = now_ms;
    for (size_t i = all->count; i-- > 0;) {
        unfold(all, all->all[i]);
        all->all[i]->is_active = false;
        if (all->all[i]->finding.until_ms < now_ms - HISTORY_MS)
            remove_at(all, i);
    }
}

/* ---- what the next judgement needs ---- */

static bool has_kind(const struct incident *one, const char *kind)
{
    return str_eq(one->finding.kind, str_from(kind));
}

static int compare_ends(const void *a, const void *b)
{
    const struct incident *x = *(struct incident *const *)a, *y = *(struct incident *const *)b;

    return (x->finding.until_ms < y->finding.until_ms) -
           (x->finding.until_ms > y->finding.until_ms);
}

/* For each service, use the latest incident and those that overlap its end. The baseline is taken
 * from the earliest of them, which best reflects normal traffic. */
void incidents_standing(const struct incidents *all, int64_t at_ms, struct arena *a,
                        struct map *out)
{
    struct kept {
        struct standing standing;
        int64_t since_ms, until_ms;
    };
    struct incident *sorted[INCIDENTS_MAX];

    memcpy(sorted, all->all, all->count * sizeof(*sorted));
    qsort(sorted, all->count, sizeof(*sorted), compare_ends);
    for (size_t i = 0; i < all->count; i++) {
        const struct incident *one = sorted[i];
        const struct traffic_finding *f = &one->finding;
        struct str key = party_key(&f->service, a);
        struct kept *k = map_get(out, key);

        if (f->service.name.n == 0 || !f->is_noticed || f->instance.n > 0 ||
            f->until_ms < at_ms - HISTORY_DAY_MS || finding_is_about_volume(f) ||
            (k && f->until_ms < k->until_ms - INCIDENT_PAUSE_MS))
            continue;
        if (!k) {
            k = ARENA_NEW(a, struct kept);
            *k = (struct kept){.since_ms = INT64_MAX, .until_ms = f->until_ms};
            k->standing.goes_on = f->until_ms >= at_ms - INCIDENT_PAUSE_MS;
            map_put(out, key, &k->standing);
        }
        if (f->usual.per_hour > 0 && f->since_ms < k->since_ms) {
            k->standing.usual = f->usual;
            k->since_ms = f->since_ms;
        }
        k->standing.is_slow = k->standing.is_slow || has_kind(one, "slow");
        k->standing.is_rejecting = k->standing.is_rejecting || has_kind(one, "rejected") ||
                                   f->service.kind == PARTY_UNKNOWN;
    }
}

static bool is_alike(const struct traffic_finding *a, const struct traffic_finding *b)
{
    return str_eq(a->kind, b->kind) && is_same_party(&a->service, &b->service) &&
           str_eq(a->instance, b->instance) && str_eq(a->host, b->host) && str_eq(a->zone, b->zone);
}

/* Return the latest incident that a finding continues, or NULL. */
static struct incident *find(const struct incidents *all, const struct traffic_finding *f)
{
    struct incident *found = NULL;

    for (size_t i = 0; i < all->count; i++) {
        const struct traffic_finding *old = &all->all[i]->finding;
        int64_t pause_ms = all->all[i]->has_recovered ? INCIDENT_HOLD_MS : INCIDENT_PAUSE_MS;

        if (f->since_ms <= old->until_ms + pause_ms &&
            old->since_ms <= f->until_ms + INCIDENT_PAUSE_MS && is_alike(old, f) &&
            (!found || found->id < all->all[i]->id))
            found = all->all[i];
    }
    return found;
}

int64_t incidents_recovered_ms(const struct incidents *all, const struct traffic_finding *f)
{
    int64_t until_ms = 0;

    for (size_t i = 0; i < all->count; i++) {
        const struct incident *one = all->all[i];

        if (one->has_recovered && is_alike(&one->finding, f))
            until_ms = MAX(until_ms, one->finding.until_ms);
    }
    return until_ms;
}

static bool is_relapse(const struct incident *one, const struct traffic_finding *f)
{
    return one->has_recovered && f->since_ms > one->finding.until_ms;
}

void incidents_recall(const struct incidents *all, struct traffic_finding *f)
{
    const struct incident *one = find(all, f);

    for (size_t i = 0; i < all->count; i++) {
        const struct traffic_finding *other = &all->all[i]->finding;

        if (other->callee_ms > MAX(all->now_ms - INCIDENT_PAUSE_MS, f->callee_ms) &&
            is_same_party(&other->service, &f->service)) {
            f->callee = other->callee;
            f->callee_ms = other->callee_ms;
        }
    }
    /* The condition of a slight finding may always be true, so its own start time means nothing. */
    if (!one || is_relapse(one, f) ||
        (f->is_slight && one->finding.until_ms < all->now_ms - INCIDENT_PAUSE_MS))
        return;
    f->goes_on = true;
    if (f->is_slight || one->relapse_ms < f->since_ms)
        f->since_ms = one->relapse_ms;
    f->began_by_ms =
        f->is_slight ? one->finding.began_by_ms : MIN(f->began_by_ms, one->finding.began_by_ms);
}

/* ---- adding ---- */

static bool is_slighter(const struct incident *a, const struct incident *b)
{
    if (a->is_active != b->is_active)
        return b->is_active;
    if ((a->cause_id > 0) != (b->cause_id > 0))
        return a->cause_id > 0;
    if (a->finding.is_critical != b->finding.is_critical)
        return b->finding.is_critical;
    if (a->finding.is_error != b->finding.is_error)
        return b->finding.is_error;
    return a->finding.weight < b->finding.weight;
}

static struct incident *add(struct incidents *all, const struct traffic_finding *f)
{
    struct incident *one = MEM_NEW(struct incident);

    if (all->count == INCIDENTS_MAX) {
        size_t slightest = 0;

        for (size_t i = 1; i < all->count; i++)
            slightest = is_slighter(all->all[i], all->all[slightest]) ? i : slightest;
        remove_at(all, slightest);
    }
    str_replace(&one->finding.kind, f->kind);
    set_party(&one->finding.service, &f->service);
    set_party(&one->finding.caller, &f->caller);
    str_replace(&one->finding.instance, f->instance);
    str_replace(&one->finding.host, f->host);
    str_replace(&one->finding.zone, f->zone);
    str_replace(&one->finding.protocol, f->protocol);
    one->relapse_ms = one->finding.since_ms = f->since_ms;
    one->finding.began_by_ms = f->began_by_ms;
    one->finding.usual = f->usual;
    one->id = ++all->last_id;
    all->all[all->count++] = one;
    return one;
}

static void update(struct incident *one, const struct traffic_finding *f)
{
    struct traffic_finding *old = &one->finding;

    old->since_ms = MIN(old->since_ms, f->since_ms);
    old->until_ms = MAX(old->until_ms, f->until_ms);
    old->is_error = old->is_error || f->is_error;
    old->is_noticed = old->is_noticed || f->is_noticed;
    old->is_critical = old->is_critical || f->is_critical;
    one->is_critical = f->is_critical;
    if (!is_same_party(&old->caller, &f->caller))
        set_party(&old->caller, &(struct party){0});
    /* Afterwards, a longer window would add the good calls that have followed. */
    if ((f->weight > old->weight && !f->is_over) || one->worst_text.n == 0) {
        old->weight = f->weight;
        str_replace(&one->worst_text, f->text);
        str_replace(&one->worst_summary, f->summary);
    }
    str_replace(&old->hosts, f->hosts);
    str_replace(&old->summary, f->summary);
    str_replace(&old->text, f->text);
    str_replace(&old->remedy, f->remedy);
}

static void set_change(struct str *slot, const struct node *change)
{
    struct buf text;

    if (!change || change->kind != NODE_MAP)
        return;
    buf_init(&text, SIZE_MAX);
    json_write(change, 0, &text);
    str_replace(slot, str_trim(buf_str(&text)));
    buf_done(&text);
}

struct incident *incidents_add(struct incidents *all, const struct traffic_finding *f,
                               uint64_t cause_id)
{
    struct incident *one = find(all, f);
    bool is_new = !one;

    if (is_new)
        one = add(all, f);
    if (is_relapse(one, f))
        one->relapse_ms = f->since_ms;
    update(one, f);
    if (f->callee && cause_id > 0 && !f->is_over) {
        one->finding.callee = f->callee;
        one->finding.callee_ms = all->now_ms;
    }
    one->is_active = !f->is_over;
    one->has_recovered = f->is_over;
    if (one->is_active || is_new)
        one->cause_id = cause_id;
    return one;
}

uint64_t incident_id(const struct incident *one)
{
    return one->id;
}

bool incidents_need_blame(const struct incidents *all, struct traffic_finding *f, struct blame *out)
{
    const struct incident *one = find(all, f);

    if (!one || one->blamed_ms == 0)
        return f->began_by_ms != 0;
    *out = one->blame;
    if (one->has_recovered && f->until_ms > one->finding.until_ms) {
        /* A revision before the last bad call may be the one that fixed the earlier fault. */
        f->since_ms = one->finding.until_ms + CHANGE_BEFORE_MS;
        f->began_by_ms = f->until_ms;
        return true;
    }
    f->since_ms = f->outcome_ms;
    f->began_by_ms = MIN(f->outcome_ms + HISTORY_STEP_MS, f->until_ms);
    return f->outcome_ms >= one->blamed_ms;
}

void incident_set_revision(struct incident *one, const struct node *change, int64_t now_ms)
{
    one->blamed_ms = now_ms;
    if (change && change->kind == NODE_MAP)
        one->blame = incident_blame_of(change);
    set_change(&one->revision, change);
}

struct blame incident_blame_of(const struct node *change)
{
    int64_t number;

    if (!change || !str_int(node_text(change, "revision"), 0, INT64_MAX, &number))
        return (struct blame){0};
    return (struct blame){number, str_hash(node_text(change, "summary"))};
}

void incident_set_instance_change(struct incident *one, const struct node *change)
{
    set_change(&one->instance_change, change);
}

bool incidents_are_active(const struct incidents *all)
{
    for (size_t i = 0; i < all->count; i++) {
        if (all->all[i]->is_active)
            return true;
    }
    return false;
}

/* ---- writing ---- */

static void write_party(struct json_writer *w, const char *name, const struct party *p)
{
    if (p->name.n == 0)
        return;
    json_object(w, name);
    party_write(p, w);
    json_end(w);
}

static const char *severity_of(const struct incident *one)
{
    return one->finding.is_error ? "error" : "warning";
}

static void write_members(const struct incident *one, bool is_active, bool with_changes,
                          struct json_writer *w)
{
    const struct traffic_finding *f = &one->finding;
    struct str hosts = f->hosts, name;

    json_uint(w, "id", one->id);
    json_str(w, "kind", f->kind);
    json_cstr(w, "severity", severity_of(one));
    json_bool(w, "critical", is_active ? one->is_critical : f->is_critical);
    json_bool(w, "active", is_active);
    json_time(w, "since", f->since_ms);
    json_time(w, "until", f->until_ms + 999);
    write_party(w, "service", &f->service);
    write_party(w, "caller", &f->caller);
    json_str_if(w, "instance", f->instance);
    json_str_if(w, "host", f->host);
    json_str_if(w, "zone", f->zone);
    if (hosts.n > 0) {
        json_array(w, "hosts");
        while (str_next(&hosts, ' ', &name))
            json_str(w, NULL, name);
        json_end(w);
    }
    json_str(w, "summary", is_active ? f->summary : one->worst_summary);
    json_str(w, "text", is_active ? f->text : one->worst_text);
    json_str(w, "remedy", f->remedy);
    if (with_changes && one->revision.n > 0)
        json_raw(w, "change", one->revision);
    if (with_changes && one->instance_change.n > 0)
        json_raw(w, "instanceChange", one->instance_change);
}

/* Is `one` folded under the cause, and about another service? Those that have recovered count when
 * the cause has ended too. */
static bool is_victim(const struct incident *one, const struct incident *cause)
{
    return one->cause_id == cause->id && (one->is_active || !cause->is_active) &&
           !is_same_party(&one->finding.service, &cause->finding.service);
}

/* Put one incident for each victim of a cause into `out`, and return their number. */
static size_t find_victims(const struct incidents *all, const struct incident *cause,
                           const struct incident *out[INCIDENTS_MAX])
{
    size_t count = 0;

    for (size_t i = 0; cause->cause_id == 0 && i < all->count; i++) {
        const struct incident *one = all->all[i];
        size_t at = 0;

        if (!is_victim(one, cause))
            continue;
        while (at < count && !is_same_party(&out[at]->finding.service, &one->finding.service))
            at++;
        if (at == count)
            out[count++] = one;
    }
    return count;
}

/* Return the cause of an incident at the end of its chain, or NULL. A cause may have been dropped,
 * or have been folded itself after its victim had ended. */
static const struct incident *find_cause(const struct incidents *all, const struct incident *one)
{
    const struct incident *cause = NULL;

    for (size_t depth = 0; one && one->cause_id > 0 && depth < CHAIN_MAX; depth++) {
        uint64_t id = one->cause_id;

        one = NULL;
        for (size_t i = 0; !one && i < all->count; i++)
            one = all->all[i]->id == id ? all->all[i] : NULL;
        cause = one ? one : cause;
    }
    return cause;
}

static void write_links(const struct incidents *all, const struct incident *one,
                        struct json_writer *w)
{
    const struct incident *victims[INCIDENTS_MAX], *cause = find_cause(all, one);
    size_t count = find_victims(all, one, victims);

    if (cause && cause != one)
        json_uint(w, "causedBy", cause->id);
    if (count == 0)
        return;
    json_array(w, "victims");
    for (size_t i = 0; i < count; i++) {
        json_object(w, NULL);
        party_write(&victims[i]->finding.service, w);
        json_end(w);
    }
    json_end(w);
}

static int compare(const void *a, const void *b)
{
    const struct incident *x = *(struct incident *const *)a, *y = *(struct incident *const *)b;

    if (x->is_active != y->is_active)
        return y->is_active - x->is_active;
    if ((x->cause_id > 0) != (y->cause_id > 0))
        return x->cause_id > 0 ? 1 : -1;
    if (x->is_active && x->is_critical != y->is_critical)
        return y->is_critical - x->is_critical;
    if (x->finding.is_error != y->finding.is_error)
        return y->finding.is_error - x->finding.is_error;
    if (x->is_active && x->finding.is_noticed != y->finding.is_noticed)
        return y->finding.is_noticed - x->finding.is_noticed;
    if (x->is_active && x->victim_count != y->victim_count)
        return x->victim_count < y->victim_count ? 1 : -1;
    if (!x->is_active && x->finding.until_ms != y->finding.until_ms)
        return x->finding.until_ms < y->finding.until_ms ? 1 : -1;
    if (x->finding.since_ms != y->finding.since_ms)
        return x->finding.since_ms < y->finding.since_ms ? 1 : -1;
    return str_cmp(x->finding.text, y->finding.text);
}

void incidents_write(const struct incidents *all, int64_t from_ms, int64_t to_ms,
                     enum incident_states states, struct json_writer *w)
{
    const struct incident *victims[INCIDENTS_MAX];
    struct incident *chosen[INCIDENTS_MAX];
    size_t count = 0;

    for (size_t i = 0; i < all->count; i++) {
        struct incident *one = all->all[i];

        one->victim_count = one->is_active ? find_victims(all, one, victims) : 0;
        if (one->finding.since_ms <= to_ms &&
            (one->is_active || one->finding.until_ms >= from_ms) &&
            (states & (one->is_active ? INCIDENTS_ACTIVE : INCIDENTS_ENDED)))
            chosen[count++] = one;
    }
    qsort(chosen, count, sizeof(*chosen), compare);
    for (size_t i = 0; i < count; i++) {
        json_object(w, NULL);
        write_members(chosen[i], chosen[i]->is_active, chosen[i]->cause_id == 0, w);
        write_links(all, chosen[i], w);
        json_end(w);
    }
}

/* ---- metrics ---- */

static void add_label(struct buf *b, const char *name, struct str value)
{
    if (value.n == 0)
        return;
    buf_printf(b, ",%s=\"", name);
    metric_label_escape(b, value);
    buf_addc(b, '"');
}

/* Prometheus has its own labels `instance` and `host`. */
static void add_labels(const struct incident *one, struct buf *out)
{
    const struct traffic_finding *f = &one->finding;

    buf_printf(out, "level=\"%s\"", severity_of(one));
    add_label(out, "kind", f->kind);
    add_label(out, "service", f->service.name);
    add_label(out, "namespace", f->service.ns);
    add_label(out, "service_instance", f->instance);
    add_label(out, "at_host", f->host);
    add_label(out, "at_zone", f->zone);
}

/* True if the incident is active, or was recently. This keeps the alert firing for an intermittent
 * fault. */
static bool is_held(const struct incidents *all, const struct incident *one)
{
    return one->is_active || one->finding.until_ms >= all->now_ms - INCIDENT_HOLD_MS;
}

static bool has_same_subject(const struct traffic_finding *a, const struct traffic_finding *b)
{
    return is_same_party(&a->service, &b->service) && str_eq(a->zone, b->zone) &&
           (a->service.name.n > 0 || (str_eq(a->host, b->host) && str_eq(a->kind, b->kind)));
}

/* Is it a cause, or another finding about the service of its cause? */
static bool is_of_cause(const struct incidents *all, const struct incident *one)
{
    const struct incident *cause;

    if (!is_held(all, one))
        return false;
    cause = find_cause(all, one);
    return !cause || has_same_subject(&one->finding, &cause->finding);
}

/* True if this incident represents its service in weft_causes: the oldest one, with critical ones
 * first. */
static bool is_first_of_subject(const struct incidents *all, const struct incident *one)
{
    for (size_t i = 0; i < all->count; i++) {
        const struct incident *other = all->all[i];
        bool is_before =
            other->is_critical == one->is_critical ? other->id < one->id : other->is_critical;

        if (is_before && has_same_subject(&other->finding, &one->finding) &&
            is_of_cause(all, other))
            return false;
    }
    return true;
}

static void add_cause_labels(const struct incident *one, struct buf *out)
{
    add_labels(one, out);
    add_label(out, "protocol", one->finding.protocol);
}

/* Give an incident the labels that its service has had in the last judgement, or new ones. A change
 * of labels would resolve an alert that fires, just when the fault gets worse. A warning that
 * turns critical is a new alert anyway. */
static void keep_labels(const struct incidents *all, struct incident *one)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    for (size_t i = 0; text.n == 0 && i < all->count; i++) {
        const struct incident *other = all->all[i];

        if (other->labels.n > 0 && other->labelled_ms >= all->now_ms - INCIDENT_HOLD_MS &&
            other->has_warning_labels != one->is_critical &&
            has_same_subject(&other->finding, &one->finding))
            buf_add(&text, other->labels);
    }
    if (text.n == 0)
        add_cause_labels(one, &text);
    str_replace(&one->labels, buf_str(&text));
    one->labelled_ms = all->now_ms;
    one->has_warning_labels = !one->is_critical;
    buf_done(&text);
}

/* Skip the digits at the beginning of a text. */
static struct str without_figure(struct str text)
{
    while (text.n > 0 && text.p[0] >= '0' && text.p[0] <= '9')
        text = str_sub(text, 1, text.n);
    return text;
}

/* Each distinct summary is a new Prometheus series, so a summary that differs only in its numbers
 * is updated at most every SENTENCE_MS. */
static void keep_sentence(const struct incidents *all, struct incident *one)
{
    struct str a = without_figure(one->sentence), b = without_figure(one->finding.summary);

    while (a.n > 0 && b.n > 0 && a.p[0] == b.p[0]) {
        a = without_figure(str_sub(a, 1, a.n));
        b = without_figure(str_sub(b, 1, b.n));
    }
    if (a.n + b.n == 0 && one->sentence_ms > all->now_ms - SENTENCE_MS)
        return;
    str_replace(&one->sentence, one->finding.summary);
    one->sentence_ms = all->now_ms;
}

void incidents_end(struct incidents *all)
{
    for (size_t i = 0; i < all->count; i++) {
        struct incident *one = all->all[i];

        if (!is_of_cause(all, one) || !is_first_of_subject(all, one))
            continue;
        keep_labels(all, one);
        keep_sentence(all, one);
    }
}

static void add_cause(const struct incident *one, struct str domain, bool with_sentence,
                      struct buf *out)
{
    const struct party *service = &one->finding.service;
    struct str name = service->name;
    struct arena a;

    arena_init(&a);
    if (service->ns.n > 0 && service->kind != PARTY_EXTERNAL)
        name =
            arena_printf(&a, "%.*s.svc.%.*s", STR_ARG(party_label(service, &a)), STR_ARG(domain));
    buf_adds(out, with_sentence ? "weft_cause_info{" : "weft_causes{");
    if (one->labels.n > 0 && one->has_warning_labels != one->is_critical)
        buf_add(out, one->labels);
    else
        add_cause_labels(one, out);
    add_label(out, "destination_service", name);
    add_label(out, "critical", one->is_critical ? STR("true") : STR("false"));
    if (with_sentence)
        add_label(out, "summary", one->sentence.n > 0 ? one->sentence : one->finding.summary);
    buf_adds(out, "} 1\n");
    arena_done(&a);
}

static void add_causes(const struct incidents *all, struct str domain, bool with_sentence,
                       struct buf *out)
{
    for (size_t i = 0; all && i < all->count; i++) {
        if (is_of_cause(all, all->all[i]) && is_first_of_subject(all, all->all[i]))
            add_cause(all->all[i], domain, with_sentence, out);
    }
}

void incidents_metrics(const struct incidents *all, struct str domain, struct buf *out)
{
    metric_head(out, "weft_findings", "gauge",
                "1 for each finding about the traffic that is active, by kind, level, "
                "service, namespace, service_instance, at_host and at_zone.");
    for (size_t i = 0; all && i < all->count; i++) {
        if (!all->all[i]->is_active)
            continue;
        buf_adds(out, "weft_findings{");
        add_labels(all->all[i], out);
        buf_adds(out, "} 1\n");
    }
    metric_head(out, "weft_causes", "gauge",
                "1 for each service, host or zone that causes findings, until a minute after "
                "its last bad call. It has the labels of weft_findings, and "
                "destination_service, protocol and critical.");
    add_causes(all, domain, false, out);
    metric_head(out, "weft_cause_info", "gauge",
                "1 for each series of weft_causes, with its labels and its sentence (summary).");
    add_causes(all, domain, true, out);
}

void incidents_hosts(const struct incidents *all, struct map *out)
{
    for (size_t i = 0; all && i < all->count; i++) {
        const struct incident *one = all->all[i];
        struct str hosts = has_kind(one, "host") ? one->finding.host : one->finding.hosts, name;

        while (is_held(all, one) && one->is_critical && str_next(&hosts, ' ', &name))
            map_put(out, name, out);
    }
}

/* ---- the stored form: as in the API, with what the judgement needs ---- */

void incidents_encode(const struct incidents *all, struct json_writer *w)
{
    json_array(w, "incidents");
    for (size_t i = 0; i < all->count; i++) {
        const struct incident *one = all->all[i];

        json_object(w, NULL);
        write_members(one, false, true, w);
        json_uint(w, "causedBy", one->cause_id);
        json_uint(w, "weight", one->finding.weight);
        json_str_if(w, "protocol", one->finding.protocol);
        json_flag(w, "noticed", one->finding.is_noticed);
        json_str_if(w, one->has_warning_labels ? "warningLabels" : "labels", one->labels);
        json_int(w, "labelledMs", one->labelled_ms);
        json_object(w, "usual");
        baseline_write(&one->finding.usual, w);
        json_end(w);
        json_end(w);
    }
    json_end(w);
}

static uint64_t read_id(const struct node *n, const char *member)
{
    uint64_t id;

    return str_uint(node_text(n, member), 0, ID_MAX, &id) ? id : 0;
}

static void decode_one(struct incidents *all, const struct node *n, struct buf *hosts)
{
    const struct node *names = node_get(n, STR("hosts"));
    struct traffic_finding f = {.kind = node_text(n, "kind"),
                                .is_error = str_eq(node_text(n, "severity"), STR("error")),
                                .is_noticed =
                                    node_is_true(n, "noticed") || node_is_true(n, "critical"),
                                .is_critical = node_is_true(n, "critical"),
                                .service = party_read(node_get(n, STR("service"))),
                                .caller = party_read(node_get(n, STR("caller"))),
                                .instance = node_text(n, "instance"),
                                .host = node_text(n, "host"),
                                .zone = node_text(n, "zone"),
                                .protocol = node_text(n, "protocol"),
                                .usual = baseline_read(node_get(n, STR("usual"))),
                                .summary = node_text(n, "summary"),
                                .text = node_text(n, "text"),
                                .remedy = node_text(n, "remedy")};
    struct incident *one;

    if (!time_parse(node_text(n, "since"), &f.since_ms) ||
        !time_parse(node_text(n, "until"), &f.until_ms) ||
        !str_uint(node_text(n, "weight"), 0, UINT64_MAX, &f.weight))
        return;
    buf_clear(hosts);
    for (const struct node *name = names ? names->first : NULL; name; name = name->next)
        buf_printf(hosts, "%.*s ", STR_ARG(name->text));
    f.hosts = str_trim(buf_str(hosts));
    f.summary = f.summary.n > 0 ? f.summary : f.text; /* release 0.4.0 has stored none */
    one = add(all, &f);
    update(one, &f);
    if (read_id(n, "id") > 0)
        one->id = read_id(n, "id");
    all->last_id = MAX(all->last_id, one->id);
    one->cause_id = read_id(n, "causedBy");
    one->has_warning_labels = node_text(n, "warningLabels").n > 0;
    str_replace(&one->labels, node_text(n, one->has_warning_labels ? "warningLabels" : "labels"));
    one->labelled_ms = (int64_t)read_id(n, "labelledMs");
    incident_set_revision(one, node_get(n, STR("change")), all->now_ms);
    incident_set_instance_change(one, node_get(n, STR("instanceChange")));
}

void incidents_decode(struct incidents *all, const struct node *list, int64_t now_ms)
{
    struct buf hosts;

    buf_init(&hosts, SIZE_MAX);
    all->now_ms = now_ms;
    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        decode_one(all, n, &hosts);
    buf_done(&hosts);
}
