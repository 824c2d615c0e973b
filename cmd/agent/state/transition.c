#include "cmd/agent/state/transition.h"

#include "cmd/agent/state/served_file.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/problems.h"

#define IN_FLIGHT_MS 400  /* for calls that chose the former service just before their host knew */
#define CAPTURE_MS   2000 /* that a registration waits for iptables */
#define LEFT_PORTS   32u  /* that are remembered for drains */

enum { NOTE_REGISTER = 1, NOTE_KNOWN = 2 };

struct served_list {
    struct arena arena;
    struct served_service *items;
    size_t count;
};

struct transition {
    struct agent_state *agent;
    coverage_omits_fn *omits;
    transition_certificate_fn *has_certificate;
    struct served_list now, stored;
    struct served_list left; /* former ports, the latest first; they may still have connections */
    struct task task;
    struct timer timer; /* at its end, `acknowledged_offer` becomes `known_offer` */
    uint64_t acknowledged_offer, known_offer;
    uint64_t complete_offer;      /* the last one that no host lacks, as far as the servers know */
    uint64_t digest, sent_digest; /* of the plan, and of the one that was registered last */
    int64_t changed_ms;
    struct buf refusals; /* of new accounts */
};

#define EACH_SERVED(e, t)                                                                          \
    for (size_t at = 0; (t) && at < (t)->now.count && ((e) = &(t)->now.items[at]); at++)

/* ---- copies ---- */

static bool is_caller_label(struct str key)
{
    return str_eq(key, STR(CALLERS_LABEL)) || str_eq(key, STR(DEFAULT_CALLER_LABEL));
}

/* Copy labels, but take those that say who calls as the service from `of_callers`. There is room
 * for one more. */
static struct labels merge_labels(const struct labels *from, const struct labels *of_callers,
                                  struct arena *a)
{
    struct labels to = {ARENA_ARRAY(a, from->count + of_callers->count + 1, struct label), 0};

    for (size_t i = 0; i < from->count + of_callers->count; i++) {
        const bool is_first = i < from->count;
        const struct label *l = is_first ? &from->items[i] : &of_callers->items[i - from->count];

        if (is_first != is_caller_label(l->key))
            to.items[to.count++] = (struct label){arena_str(a, l->key), arena_str(a, l->value)};
    }
    return to;
}

/* Keep the service out of the choice of the identity with which the host calls. */
static void exclude_from_callers(struct local_service *s, struct arena *a)
{
    struct label no = {STR(DEFAULT_CALLER_LABEL), STR("false")};

    if (!s->is_gateway)
        s->labels = merge_labels(&s->labels, &(struct labels){&no, 1}, a);
}

/* Copy what callers depend on. */
static void copy_offer(struct local_service *to, const struct local_service *s, struct arena *a)
{
    to->ns = arena_str(a, s->ns);
    to->name = arena_str(a, s->name);
    to->instance = arena_str(a, s->instance);
    to->account = arena_str(a, s->account);
    to->protocol = arena_str(a, s->protocol);
    to->locality = arena_str(a, s->locality);
    to->labels = merge_labels(&s->labels, &s->labels, a);
    to->port = s->port;
    to->service_port = s->service_port;
    to->listen = s->listen;
    to->app = s->app;
    to->weight = s->weight;
    to->is_gateway = s->is_gateway;
}

/* ---- the plan ---- */

static void read_declared(const struct transition *t, struct transition_facts *f, struct arena *a)
{
    const struct agent_state *agent = t->agent;
    const struct local_set *local = &agent->local;
    struct declared_service *list =
        ARENA_ARRAY(a, local->service_count + 1, struct declared_service);

    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];
        struct declared_service *d = &list[i];

        d->service.port = s->port;
        d->is_in_file = i < local->written_count && !t->omits(agent->owner, s);
        if (!d->is_in_file)
            continue;
        copy_offer(&d->service, s, a);
        agent_name_service(agent, &d->service, a);
        d->callers = arena_printf(a, "%.*s %.*s %.*s", STR_ARG(s->calls.user_name),
                                  STR_ARG(s->calls.unit), STR_ARG(local->container_keys[i]));
        d->file = arena_str(a, local->files[i]);
        d->is_blocked = coverage_is_blocked(agent->coverage, s);
        d->has_rules = coverage_status(agent->coverage, s) == COVERAGE_KNOWN;
        d->has_certificate = t->has_certificate(agent->owner, d->service.identity);
    }
    f->declared = list;
    f->declared_count = local->service_count;
}

/* Has the port been given to something other than a service? */
static bool has_lost_port(const struct transition *t, const struct local_service *s)
{
    const struct agent_state *a = t->agent;

    if (s->is_gateway)
        return false;
    for (size_t i = 0; s->listen.family && i < a->local.listener_count; i++) {
        const struct addr *bind = &a->local.listeners[i].bind;

        if (bind->port == s->port &&
            (addr_is_any(bind) || addr_is_any(&s->listen) || addr_eq(bind, &s->listen)))
            return true;
    }
    return t->omits(a->owner, s) || agent_has_port(&a->settings, s->port) ||
           (!s->listen.family && exclude_has_inbound(&a->settings.exclude, s->port));
}

/* The removal of a service that is reachable only through the agent closes it. That restricts, so
 * it does not wait for a server that is away. */
static bool must_close(const struct agent_state *a, const struct local_service *s)
{
    bool must = a->uplink && *a->uplink->problem && (s->listen.family || addr_is_loopback(&s->app));

    for (size_t i = 0; must && i < a->local.service_count; i++)
        must =
            a->local.services[i].port != s->port && !transition_same_name(&a->local.services[i], s);
    return must;
}

/* New labels that restrict do not wait for their rules. Returns false if `s` must close. */
static bool follow_labels(const struct transition *t, const struct transition_facts *f,
                          struct local_service *s)
{
    for (const struct declared_service *d = f->declared; d < f->declared + f->declared_count; d++) {
        const bool has_name = transition_same_name(&d->service, s);
        enum relabelling change;

        if (!d->is_in_file || d->has_rules || agent_is_refused(t->agent, &d->service) ||
            !((s->port && d->service.port == s->port) ||
              (has_name && str_eq(d->service.instance, s->instance))))
            continue;
        change = coverage_compare(t->agent->coverage, s, &d->service);
        if (change == RELABELLING_ADDS_POLICIES && d->is_blocked)
            return false;
        if (change == RELABELLING_DROPS_POLICIES && has_name)
            s->labels = d->service.labels;
    }
    return true;
}

/* Copy the services that have been served and still may be. */
static void read_served(const struct transition *t, struct transition_facts *f, struct arena *a)
{
    const struct served_list *from = t->agent->snapshot ? &t->now : &t->stored;
    struct served_service *list = ARENA_ARRAY(a, from->count + 1, struct served_service);

    for (size_t i = 0; i < from->count; i++) {
        const struct served_service *e = &from->items[i];
        struct served_service copy = {.kind = e->kind,
                                      .callers = arena_str(a, e->callers),
                                      .file = arena_str(a, e->file),
                                      .offer = e->offer,
                                      .is_forwarded = e->is_forwarded};

        copy_offer(&copy.service, &e->service, a);
        coverage_mark(t->agent->coverage, &copy.service, a);
        if (e->kind == SERVED_NOT_YET || copy.service.lacks_rules ||
            has_lost_port(t, &e->service) || must_close(t->agent, &e->service))
            continue;
        if (follow_labels(t, f, &copy.service))
            list[f->served_count++] = copy;
        else if (!copy.service.is_gateway) /* predecessors do not learn of the new labels */
            (void)agent_step_port(t->agent, PORT_END, copy.service.port);
    }
    f->served = list;
}

static uint64_t digest_plan(const struct transition *t)
{
    const struct served_service *e;
    uint64_t digest = 0;

    EACH_SERVED (e, t)
        digest = digest * 1000003 + ((uint64_t)e->service.port << 8 | e->kind << 2 |
                                     (unsigned)e->is_forwarded << 1 | e->is_retiring);
    return digest;
}

static void add_left(const struct transition *t, const struct served_list *from,
                     struct served_list *to)
{
    for (size_t i = 0; i < from->count && to->count < LEFT_PORTS; i++) {
        const struct served_service *e = &from->items[i];
        bool is_left = e->kind == SERVED_FORMER_PORT;

        for (size_t k = 0; is_left && k < t->agent->local.service_count; k++)
            is_left = t->agent->local.services[k].port != e->service.port;
        for (size_t k = 0; is_left && k < to->count; k++)
            is_left = to->items[k].service.port != e->service.port;
        if (!is_left)
            continue;
        to->items[to->count].kind = e->kind;
        copy_offer(&to->items[to->count++].service, &e->service, &to->arena);
    }
}

static void remember_left(struct transition *t)
{
    struct served_list next = {0};

    if (t->left.count == 0 && !transition_former_port(t, 0))
        return;
    arena_init(&next.arena);
    next.items = ARENA_ARRAY(&next.arena, LEFT_PORTS, struct served_service);
    add_left(t, &t->now, &next);
    add_left(t, &t->left, &next);
    arena_done(&t->left.arena);
    t->left = next;
}

void transition_update(struct transition *t)
{
    struct transition_facts f = {0};
    struct served_list next = {0};
    size_t used;

    if (!t)
        return;
    arena_init(&next.arena);
    read_declared(t, &f, &next.arena);
    read_served(t, &f, &next.arena);
    used = f.declared_count + t->agent->listed_count;
    f.room = used < LIMIT_SERVICES_PER_HOST ? LIMIT_SERVICES_PER_HOST - used : 0;
    f.known_offer = t->known_offer;
    f.complete_offer = MIN(t->complete_offer, t->known_offer);
    next.items =
        ARENA_ARRAY(&next.arena, f.declared_count + f.served_count + 1, struct served_service);
    next.count = transition_plan(&f, next.items);
    arena_done(&t->now.arena);
    t->now = next;
    remember_left(t);
    if (t->digest == digest_plan(t))
        return;
    t->digest = digest_plan(t);
    t->changed_ms = loop_now_ms(t->agent->loop);
    buf_clear(&t->refusals);
    task_wake(&t->task, NOTE_REGISTER);
}

/* ---- what is served ---- */

static const struct served_service *find(const struct transition *t, const struct local_service *s)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        const struct local_service *d = e->declared ? &e->declared->service : &e->service;

        if (d->port == s->port && transition_same_name(d, s) && str_eq(d->instance, s->instance))
            return e;
    }
    return NULL;
}

static const struct served_service *find_nth(const struct transition *t, unsigned kinds,
                                             size_t index)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        if ((kinds & BIT(e->kind)) && index-- == 0)
            return e;
    }
    return NULL;
}

bool transition_serves(const struct transition *t, const struct local_service *s)
{
    const struct served_service *e = find(t, s);

    return e && e->kind != SERVED_NOT_YET;
}

bool transition_withholds(const struct transition *t, const struct local_service *s)
{
    const struct served_service *e = find(t, s);

    return e && e->kind == SERVED_NOT_YET;
}

void transition_apply(const struct transition *t, struct local_service *s, struct arena *a)
{
    const struct served_service *e = find(t, s);
    const struct labels declared = s->labels;

    if (!e || e->kind == SERVED_NOT_YET ||
        (e->kind == SERVED_AS_DECLARED && e->declared->has_rules))
        return;
    copy_offer(s, &e->service, a);
    s->labels = merge_labels(&s->labels, &declared, a);
    if (e->successor && e->successor->has_rules) {
        struct local_service *next = ARENA_NEW(a, struct local_service);

        copy_offer(next, &e->successor->service, a);
        agent_name_service(t->agent, next, a);
        next->former_port = s->port;
        s->successor = next;
    }
    if (!e->declared)
        exclude_from_callers(s, a);
    else if (s->calls.is_set && !str_eq(e->callers, e->declared->callers))
        /* These programs were never meant to have the former identity. */
        s->calls = (struct caller_key){.is_set = true, .has_user = true, .user = CALLER_KEY_NOBODY};
}

const struct local_service *transition_former_port(const struct transition *t, size_t index)
{
    const struct served_service *e = find_nth(t, BIT(SERVED_FORMER_PORT), index);

    return e ? &e->service : NULL;
}

const struct local_service *transition_left_port(const struct transition *t, size_t index)
{
    return t && index < t->left.count ? &t->left.items[index].service : NULL;
}

const struct local_service *transition_former(const struct transition *t, size_t index)
{
    const struct served_service *e =
        find_nth(t, BIT(SERVED_FORMER_PORT) | BIT(SERVED_FORMER_NAME), index);

    return e ? &e->service : NULL;
}

const struct local_service *transition_successor(const struct transition *t, size_t index)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        if ((e->kind == SERVED_FORMER_ACCOUNT || e->kind == SERVED_FORMER_NAME) &&
            !agent_is_refused(t->agent, &e->declared->service) && index-- == 0)
            return &e->declared->service;
    }
    return NULL;
}

/* ---- what is registered ---- */

/* All instances of a service must have one account. It changes once it has a certificate. */
static void choose_account(const struct transition *t, struct local_service *s)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        if (e->kind == SERVED_FORMER_ACCOUNT && !e->is_retiring &&
            transition_same_name(&e->service, s))
            s->account = e->service.account;
    }
}

/* Withdraw a former service. The server refuses a name whose instances disagree, so it is made
 * like the declared ones in all that no policy selects by. */
static void withdraw(const struct transition *t, struct local_service *s, struct arena *a)
{
    const struct local_set *local = &t->agent->local;

    s->withdrawn = STR(WITHDRAWN_DEREGISTERED);
    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *d = &local->services[i];

        if (!str_eq(d->name, s->name) || !str_eq(d->ns, s->ns))
            continue;
        s->account = d->account;
        if (d->service_port == s->service_port)
            s->protocol = d->protocol;
    }
    s->instance = arena_printf(a, "former-%u", s->port);
    choose_account(t, s);
}

static bool is_name_declared(const struct transition *t, const struct local_service *s,
                             bool with_labels)
{
    const struct local_set *local = &t->agent->local;

    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *d = &local->services[i];

        if (transition_same_name(d, s) && !t->omits(t->agent->owner, d) &&
            (!with_labels ||
             (labels_match(&d->labels, &s->labels) && labels_match(&s->labels, &d->labels))))
            return true;
    }
    return false;
}

bool transition_follow_successor(const struct transition *t, struct local_service *s,
                                 struct arena *a)
{
    const struct str identity = s->identity;

    if (!t || !t->agent->is_replaced || !s->lacks_rules || s->is_gateway || !find(t, s))
        return true;
    for (size_t i = 0; i < t->stored.count; i++) {
        const struct local_service *next = &t->stored.items[i].service;

        if (next->port != s->port)
            continue;
        if (coverage_status(t->agent->coverage, next) != COVERAGE_KNOWN)
            return true;
        if (is_name_declared(t, next, false))
            return false;
        s->ns = arena_str(a, next->ns);
        s->name = arena_str(a, next->name);
        s->labels = merge_labels(&next->labels, &s->labels, a);
        s->lacks_rules = false;
        agent_name_service(t->agent, s, a);
        s->identity = identity; /* this agent gets no new certificates */
        return true;
    }
    return false;
}

bool transition_register(const struct transition *t, struct local_service *s,
                         struct local_service *former, struct arena *a)
{
    const struct served_service *e = find(t, s);

    choose_account(t, s);
    if (!e)
        return false;
    if (e->kind == SERVED_FORMER_ACCOUNT && e->is_retiring) {
        s->labels = merge_labels(&s->labels, &s->labels, a);
        s->labels.items[s->labels.count++] =
            (struct label){STR(FORMER_ACCOUNT_LABEL), e->service.account};
    } else if (e->kind == SERVED_FORMER_NAME) {
        *former = *s;
        transition_apply(t, former, a);
        if (e->is_retiring || is_name_declared(t, former, false))
            withdraw(t, former, a);
        exclude_from_callers(s, a);
    }
    if (!s->is_gateway && s->withdrawn.n == 0 &&
        (e->kind == SERVED_FORMER_NAME || (e->kind == SERVED_NOT_YET && t->agent->is_ready)))
        s->withdrawn = STR(WITHDRAWN_UNCHECKED);
    return e->kind == SERVED_FORMER_NAME;
}

bool transition_register_port(const struct transition *t, struct local_service *s, struct arena *a)
{
    if (is_name_declared(t, s, true))
        return false;
    exclude_from_callers(s, a);
    withdraw(t, s, a);
    return true;
}

bool transition_awaits_capture(const struct transition *t)
{
    return t && t->digest != t->sent_digest && t->agent->capture &&
           capture_state(t->agent->capture) == CAPTURE_UNDER_WAY &&
           loop_now_ms(t->agent->loop) - t->changed_ms < CAPTURE_MS;
}

void transition_on_sent(struct transition *t, uint64_t offer)
{
    struct served_service *e;

    if (!t)
        return;
    t->sent_digest = t->digest;
    buf_clear(&t->refusals); /* the certificate is asked for again */
    EACH_SERVED (e, t) {
        if (e->is_retiring && e->offer == 0)
            e->offer = offer;
    }
}

void transition_on_callers_know(struct transition *t)
{
    const struct uplink *u = t ? t->agent->uplink : NULL;
    const struct served_service *e;

    if (!u || t->timer.at_ms)
        return;
    EACH_SERVED (e, t) {
        if (e->offer > 0 && e->offer <= (e->is_forwarded ? u->offers_complete : u->offers_known)) {
            t->acknowledged_offer = u->offers_known;
            t->complete_offer = u->offers_complete;
            timer_in(&t->timer, IN_FLIGHT_MS);
        }
    }
}

bool transition_forwards(const struct transition *t)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        if (e->is_forwarded)
            return true;
    }
    return false;
}

bool transition_is_account_refused(const struct transition *t, const struct local_service *s)
{
    struct str lines = transition_refusals(t), line, ns, name;

    while (str_next(&lines, '\n', &line)) {
        if (str_cut(&line, '/', &ns) && str_cut(&line, ':', &name) && str_eq(ns, s->ns) &&
            str_eq(name, s->name))
            return true;
    }
    return false;
}

void transition_on_certificate_refused(struct transition *t, struct str name, struct str why)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        if (e->kind == SERVED_FORMER_ACCOUNT && !e->is_retiring && str_eq(e->service.name, name) &&
            !transition_is_account_refused(t, &e->service))
            buf_printf(&t->refusals, "%.*s/%.*s: %.*s\n", STR_ARG(e->service.ns), STR_ARG(name),
                       STR_ARG(why));
    }
}

static void run(struct task *task, unsigned notes)
{
    struct transition *t = CONTAINER(task, struct transition, task);

    if (t->agent->is_stopping)
        return;
    if (notes & NOTE_KNOWN) {
        t->known_offer = t->acknowledged_offer;
        agent_notify(t->agent, AGENT_REFUSALS_CHANGED);
        transition_on_callers_know(t);
    }
    if (t->digest != t->sent_digest)
        agent_notify(t->agent, AGENT_OFFER_CHANGED);
}

/* ---- for the operator ---- */

static bool is_refused(const struct transition *t, const struct served_service *e)
{
    return e->declared && (agent_is_refused(t->agent, &e->declared->service) ||
                           transition_is_account_refused(t, &e->service));
}

static bool is_former(const struct served_service *e)
{
    if (e->kind == SERVED_AS_DECLARED)
        return !e->declared->has_rules;
    return e->kind != SERVED_NOT_YET && !e->is_forwarded;
}

bool transition_has_new_certificate(const struct transition *t)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        if (e->declared && !e->declared->has_certificate &&
            t->has_certificate(t->agent->owner, e->declared->service.identity))
            return true;
    }
    return false;
}

bool transition_is_under_way(const struct transition *t)
{
    const struct served_service *e;

    EACH_SERVED (e, t) {
        if (is_former(e) && !is_refused(t, e))
            return true;
    }
    return t && t->digest != t->sent_digest;
}

struct str transition_refusals(const struct transition *t)
{
    return t ? buf_str(&t->refusals) : STR_NONE;
}

void transition_problems(const struct transition *t, struct problems *p)
{
    static const char *const states[] = {
        [SERVED_AS_DECLARED] = "with its former labels",
        [SERVED_FORMER_ACCOUNT] = "with its former account",
        [SERVED_FORMER_NAME] = "under this name, so policies for the new one do not apply",
        [SERVED_FORMER_PORT] = "at its former port",
    };
    const struct served_service *e;

    EACH_SERVED (e, t) {
        const struct uplink *u = t->agent->uplink;

        if (e->is_forwarded && u && *u->away_caller)
            problems_add(p, PROBLEM_NOTE_SETTINGS,
                         "port %u leads to service %.*s/%.*s at port %u until host %s has learned "
                         "of the change: weft get hosts on the server",
                         e->service.port, STR_ARG(e->service.ns), STR_ARG(e->service.name),
                         e->successor->service.port, u->away_caller);
        if (is_former(e) && (is_refused(t, e) || (u && *u->problem)))
            problems_add(p, PROBLEM_NOTE_SETTINGS, "service %.*s/%.*s still serves %s; %s",
                         STR_ARG(e->service.ns), STR_ARG(e->service.name), states[e->kind],
                         is_refused(t, e)
                             ? "the server refuses the change: weft agent reload says why"
                             : "the change needs a server: keep its program running until one "
                               "answers");
    }
}

/* ---- life cycle ---- */

struct transition *transition_new(struct agent_state *a, coverage_omits_fn *omits,
                                  transition_certificate_fn *has_certificate)
{
    struct transition *t = MEM_NEW(struct transition);

    t->agent = a;
    t->omits = omits;
    t->has_certificate = has_certificate;
    buf_init(&t->refusals, LIMIT_API_BODY_BYTES);
    arena_init(&t->now.arena);
    arena_init(&t->stored.arena);
    arena_init(&t->left.arena);
    task_init(&t->task, a->loop, run);
    timer_init(&t->timer, &t->task, NOTE_KNOWN);
    return t;
}

void transition_free(struct transition *t)
{
    if (!t)
        return;
    timer_stop(&t->timer);
    task_forget(&t->task);
    arena_done(&t->now.arena);
    arena_done(&t->stored.arena);
    arena_done(&t->left.arena);
    buf_done(&t->refusals);
    mem_free(t);
}

void transition_load(struct transition *t)
{
    if (!t)
        return;
    arena_done(&t->stored.arena);
    arena_init(&t->stored.arena);
    t->stored.count = served_file_load(t->agent, &t->stored.arena, &t->stored.items);
}

void transition_save(const struct transition *t)
{
    if (t)
        served_file_save(t->agent, t->now.items, t->now.count);
}
