#include "cmd/modules/traffic/server/detect/failing.h"

#include "cmd/modules/traffic/server/detect/avoidance.h"
#include "cmd/modules/traffic/server/detect/marking.h"
#include "cmd/server/publish/marks.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/requests.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/comparable.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/telemetry/calls/record_query.h"
#include "store/records/registry.h"

#define ROUNDS_PER_LEASE 3

struct failing {
    struct server_state *server;
    struct questions *questions;
    struct question *question; /* in progress, or NULL */
    struct problem *not_stored;
    struct arena arena; /* of the last answer */
    struct avoidance *answers;
    size_t answer_count;
};

/* The writer's work on the marks in one round. */
struct review {
    const struct server_state *server;
    const struct tries *tries;
    int64_t lease_ms;
    struct arena arena;
    struct map unseen; /* key -> the stored rows whose instance has not been judged */
    size_t row_count;  /* with the new ones */
    struct mark_row *changes;
    size_t change_count;
};

/* ---- the instances of a service ---- */

static void find_caller_namespaces(const struct review *r, const struct service *s, struct map *out)
{
    const struct service_tries *calls = tries_of(r->tries, s->ns, s->name);
    const struct map_entry *e;

    for (size_t i = 0; calls && (e = map_each(&calls->instances, &i));) {
        const struct instance_tries *one = e->value;

        for (const struct key_tries *key = one->keys; key; key = key->next) {
            const struct party *from = &key->name->edge.from;
            const struct registry_host *h =
                from->kind == PARTY_HOST ? registry_host_named(r->server->registry, from->name)
                                         : NULL;

            map_put(out, h ? registry_host_namespace(h) : from->ns, out);
        }
    }
}

/* Name an instance as parties_hosts_of_row() does. */
static struct str name_instance(struct review *r, const struct service *s, const struct workload *w)
{
    size_t count, on_host = 0;
    const struct registry_workload *all =
        registry_workloads_of(r->server->registry, w->host_id, &count);

    for (size_t i = 0; i < count; i++)
        on_host += str_eq(all[i].ns, s->ns) &&
                   (str_eq(all[i].service, s->name) || str_eq(all[i].service, w->name));
    if (on_host <= 1)
        return w->host;
    return arena_printf(&r->arena, "%.*s:%u", STR_ARG(w->host), w->registered_port);
}

static struct mark_row row_of(struct review *r, const struct service *s, const struct workload *w)
{
    struct mark_row row = {.ns = s->ns,
                           .service = s->name,
                           .host_id = w->host_id,
                           .registered_as = w->name,
                           .instance = name_instance(r, s, w),
                           .version = labels_get(&w->labels, STR("version")),
                           .port = w->registered_port};

    row.key = mark_row_key(&row, &r->arena);
    return row;
}

/* Take the stored mark of an instance. Another version at the same address begins without one. */
static void take_mark(struct review *r, const struct mark_row *row, struct judged_instance *one)
{
    const struct mark_row *stored = map_get(&r->unseen, row->key);

    if (!stored)
        return;
    one->mark = stored->mark;
    if (!mark_is_set(&stored->mark))
        return;
    map_del(&r->unseen, row->key);
    if (!str_eq(stored->version, row->version) ||
        !str_eq(stored->registered_as, row->registered_as)) {
        marking_end(&one->mark, r->tries->now_ms);
        one->has_changed = true;
    }
}

/* ---- the writer ---- */

/* What does not fit into one transaction is decided again after the next round. */
static void add_change(struct review *r, const struct mark_row *row)
{
    if (r->change_count < STORE_TXN_OPS)
        r->changes[r->change_count++] = *row;
}

static void take_result(struct review *r, struct mark_row *row, const struct judged_instance *one)
{
    bool is_new = one->mark.since_ms == r->tries->now_ms;

    if (!one->has_changed)
        return;
    if (!map_del(&r->unseen, row->key) && is_new && r->row_count++ >= FAILING_MARKS_MAX)
        return;
    row->mark = one->mark;
    add_change(r, row);
}

static void judge_instances(struct review *r, const struct service *s, const struct map *callers)
{
    const struct catalog *all = publish_catalog(r->server->publish);
    struct mark_row *rows = ARENA_ARRAY(&r->arena, s->workload_count + 1, struct mark_row);
    struct judged_service judged = {
        .ns = s->ns,
        .name = s->name,
        .instances = ARENA_ARRAY(&r->arena, s->workload_count + 1, struct judged_instance)};
    struct map by_key;

    map_init(&by_key);
    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];
        const struct registry_host *h = registry_host(r->server->registry, w->host_id);
        struct judged_instance *one = &judged.instances[judged.count], *twin;

        if (!h || !str_eq(w->ns, s->ns))
            continue;
        rows[judged.count] = row_of(r, s, w);
        twin = map_get(&by_key, rows[judged.count].key);
        if (twin) { /* at another address of its host: the history cannot tell them apart */
            twin->is_serving = false;
            continue;
        }
        map_put(&by_key, rows[judged.count].key, one);
        *one = (struct judged_instance){.name = rows[judged.count].instance,
                                        .registered_as = w->name,
                                        .subsets = catalog_subsets_of(all, s, callers, w),
                                        .joined_ms = h->created_ms,
                                        .is_serving = w->withdrawn.n == 0 && !w->is_last_resort};
        take_mark(r, &rows[judged.count++], one);
    }
    map_done(&by_key);
    marking_judge(r->tries, &judged, r->lease_ms);
    for (size_t i = 0; i < judged.count; i++)
        take_result(r, &rows[i], &judged.instances[i]);
}

/* Evaluate a service, unless that was already done or a rule sets its load balancer. */
static void judge_service(struct review *r, struct map *done, struct str ns, struct str name)
{
    const struct catalog *all = publish_catalog(r->server->publish);
    struct str key = model_service_key(&r->arena, ns, model_fqdn(&r->arena, name, ns, all->domain));
    const struct service *s = map_get(&all->by_service, key);
    struct map callers;

    if (!s || s->is_external || map_put(done, key, done))
        return;
    map_init(&callers);
    find_caller_namespaces(r, s, &callers);
    if (!catalog_names_balancer(all, s, &callers))
        judge_instances(r, s, &callers);
    map_done(&callers);
}

static void judge_services(struct review *r, const struct mark_row *rows, size_t count)
{
    const struct map_entry *e;
    struct map done;

    map_init(&done);
    for (size_t i = 0; i < count; i++) {
        if (mark_is_set(&rows[i].mark))
            judge_service(r, &done, rows[i].ns, rows[i].service);
    }
    for (size_t i = 0; (e = map_each(&r->tries->services, &i));) {
        const struct service_tries *s = e->value;

        judge_service(r, &done, s->party.ns, s->party.name);
    }
    map_done(&done);
}

/* End the marks that matched no instance. Delete ended marks once the calls before their end are
 * too old to count. */
static void sweep(struct review *r)
{
    int64_t now_ms = r->tries->now_ms;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&r->unseen, &i));) {
        struct mark_row row = *(const struct mark_row *)e->value;

        if (mark_is_set(&row.mark))
            marking_end(&row.mark, now_ms);
        else if (row.mark.until_ms < now_ms - TRIES_MS || row.mark.until_ms > now_ms + TRIES_MS)
            row.is_deleted = true;
        else
            continue;
        add_change(r, &row);
    }
}

static void log_change(const struct mark_row *row, int64_t now_ms)
{
    if (row->is_deleted || (!row->mark.is_over && row->mark.since_ms != now_ms))
        return;
    log_info("instance is %s as failing service=%.*s/%.*s instance=%.*s",
             row->mark.is_over ? "no longer marked" : "marked", STR_ARG(row->ns),
             STR_ARG(row->service), STR_ARG(row->instance));
}

/* The commit replaces the rows that the changes point into, so they are logged before it. */
static void store_changes(struct failing *f, const struct review *r)
{
    struct err err;

    for (size_t i = 0; !f->not_stored && i < r->change_count; i++)
        log_change(&r->changes[i], r->tries->now_ms);
    if (r->change_count > 0 && mark_rows_write(f->server->store, r->changes, r->change_count, &err))
        problem_raise_note(&f->not_stored,
                           "callers cannot be told which instances are failing, and must learn it "
                           "themselves: %s",
                           err.text);
    else
        problem_clear(&f->not_stored);
}

static void review_marks(struct failing *f, const struct tries *t, int64_t pause_ms)
{
    const struct server_state *s = f->server;
    struct review r = {
        .server = s, .tries = t, .lease_ms = MAX(FAILING_LEASE_MS, ROUNDS_PER_LEASE * pause_ms)};
    const struct mark_row *rows = marks_rows(publish_marks(s->publish), &r.row_count);

    arena_init(&r.arena);
    map_init(&r.unseen);
    r.changes = ARENA_ARRAY(&r.arena, STORE_TXN_OPS, struct mark_row);
    for (size_t i = 0; i < r.row_count; i++)
        map_put(&r.unseen, rows[i].key, (void *)(uintptr_t)&rows[i]);
    if (s->settings.keeps_traffic)
        judge_services(&r, rows, r.row_count);
    sweep(&r);
    store_changes(f, &r);
    map_done(&r.unseen);
    arena_done(&r.arena);
}

/* ---- what callers avoid on their own ---- */

static void forget_answers(struct failing *f)
{
    arena_done(&f->arena);
    arena_init(&f->arena);
    f->answers = NULL;
    f->answer_count = 0;
}

static void on_answer(void *arg, const struct node *answer)
{
    struct failing *f = arg;
    const struct catalog *all = publish_catalog(f->server->publish);
    const struct node *items = node_get(answer, STR("items"));

    f->question = NULL;
    forget_answers(f);
    if (!items)
        return;
    f->answers = ARENA_ARRAY(&f->arena, items->count + 1, struct avoidance);
    for (const struct node *n = items->first; n; n = n->next) {
        const struct service *s = map_get(&all->services_by_fqdn, node_text(n, "service"));
        struct avoidance *x = &f->answers[f->answer_count];

        if (!s || !avoidance_read(n, loop_wall_ms(f->server->loop), &f->arena, x))
            continue;
        x->ns = arena_str(&f->arena, s->ns);
        x->service = arena_str(&f->arena, s->name);
        f->answer_count++;
    }
}

static void ask(struct failing *f, const struct map *hosts)
{
    const struct record_query query = {.wants_avoided = true, .limit = RECORD_QUERY_LIMIT};
    const struct map_entry *e;
    struct node *body, *names;
    struct arena a;

    arena_init(&a);
    body = node_new(&a, NODE_MAP);
    names = node_new(&a, NODE_LIST);
    for (size_t i = 0; names->count < FAILING_HOSTS_ASKED && (e = map_each(hosts, &i));)
        node_append(names, node_string(&a, e->key));
    node_set(body, STR("avoided"), node_bool(&a, true));
    node_set(body, STR("hosts"), names);
    f->question = question_ask(f->questions, body, &query, false, on_answer, f);
    arena_done(&a);
}

static void ask_callers(struct failing *f, const struct tries *t)
{
    struct map hosts;

    map_init(&hosts);
    avoidance_choose_hosts(t, &hosts);
    if (hosts.count == 0)
        forget_answers(f);
    else if (!f->question)
        ask(f, &hosts);
    map_done(&hosts);
}

/* ---- a round ---- */

void failing_judge(struct failing *f, const struct history *h, int64_t pause_ms,
                   traffic_finding_fn *fn, void *arg)
{
    const struct mark_row *rows;
    struct tries t = {0};
    size_t count;

    tries_init(&t, h);
    if (store_is_writer(f->server->store))
        review_marks(f, &t, pause_ms);
    else
        problem_clear(&f->not_stored);
    rows = marks_rows(publish_marks(f->server->publish), &count);
    avoidance_report_marks(rows, count, t.now_ms, fn, arg);
    avoidance_report_answers(&t, f->answers, f->answer_count, fn, arg);
    ask_callers(f, &t);
    tries_done(&t);
}

struct failing *failing_new(struct server_state *s, struct questions *questions)
{
    struct failing *f = MEM_NEW(struct failing);

    f->server = s;
    f->questions = questions;
    arena_init(&f->arena);
    return f;
}

void failing_free(struct failing *f)
{
    if (!f)
        return;
    if (f->question)
        question_cancel(f->question);
    problem_clear(&f->not_stored);
    arena_done(&f->arena);
    mem_free(f);
}
