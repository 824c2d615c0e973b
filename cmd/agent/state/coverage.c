#include "cmd/agent/state/coverage.h"

#include <stdio.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/transition_plan.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/role.h"

/* Of each service only what policies select by, and its instance. */
struct service_list {
    struct arena arena;
    struct local_service *items;
    size_t count;
};

struct coverage {
    struct agent_state *agent;
    coverage_omits_fn *omits;
    struct service_list known;    /* by the configuration in force */
    struct service_list previous; /* `known` before the last confirmation */
    struct service_list offered;  /* in the last hello, and neither refused nor removed since */
    struct service_list stored;
    struct resource *selectors; /* of the configuration in force; may be NULL */
    struct task task;
    struct timer timer;
    enum coverage_status pending; /* the status of services that are neither known nor refused */
    bool is_confirmed;            /* `known` is that of this session */
    bool is_server_away;
    bool is_stored;
    bool assumes_all; /* while a configuration of an earlier release is loaded */
};

/* ---- lists ---- */

static struct labels copy_labels(const struct labels *from, struct arena *a)
{
    struct labels to = {ARENA_ARRAY(a, from->count + 1, struct label), from->count};

    for (size_t i = 0; i < from->count; i++)
        to.items[i] =
            (struct label){arena_str(a, from->items[i].key), arena_str(a, from->items[i].value)};
    return to;
}

static void list_reset(struct service_list *l, size_t capacity)
{
    arena_done(&l->arena);
    arena_init(&l->arena);
    l->items = ARENA_ARRAY(&l->arena, capacity + 1, struct local_service);
    l->count = 0;
}

static void list_set(struct service_list *l, const struct local_service *from, size_t count)
{
    list_reset(l, count);
    for (const struct local_service *s = from; l->count < count; s++)
        l->items[l->count++] = (struct local_service){.ns = arena_str(&l->arena, s->ns),
                                                      .name = arena_str(&l->arena, s->name),
                                                      .instance = arena_str(&l->arena, s->instance),
                                                      .labels = copy_labels(&s->labels, &l->arena),
                                                      .is_gateway = s->is_gateway};
}

static bool list_has(const struct service_list *l, const struct local_service *s)
{
    for (size_t i = 0; i < l->count; i++) {
        const struct local_service *other = &l->items[i];

        if (transition_same_name(other, s) && other->labels.count == s->labels.count &&
            labels_match(&other->labels, &s->labels) && labels_match(&s->labels, &other->labels))
            return true;
    }
    return false;
}

static bool list_contains(const struct service_list *l, const struct service_list *part)
{
    for (size_t i = 0; i < part->count; i++) {
        if (!list_has(l, &part->items[i]))
            return false;
    }
    return true;
}

static bool list_equals(const struct service_list *a, const struct service_list *b)
{
    return list_contains(a, b) && list_contains(b, a);
}

static void list_intersect(struct service_list *l, const struct service_list *other)
{
    size_t kept = 0;

    for (size_t i = 0; i < l->count; i++) {
        if (list_has(other, &l->items[i]))
            l->items[kept++] = l->items[i];
    }
    l->count = kept;
}

static void list_drop_refused(struct service_list *l, const struct agent_state *a)
{
    size_t kept = 0;

    for (size_t i = 0; i < l->count; i++) {
        if (!agent_is_refused(a, &l->items[i]))
            l->items[kept++] = l->items[i];
    }
    l->count = kept;
}

static void list_registration(const struct coverage *c, struct service_list *l)
{
    const struct local_set *local = &c->agent->local;
    struct local_service *all =
        mem_array(local->service_count + LIMIT_SERVICES_PER_HOST, sizeof(*all));
    const struct local_service *former;
    size_t count = 0;

    for (size_t i = 0; i < local->service_count; i++) {
        if (!c->omits(c->agent->owner, &local->services[i]))
            all[count++] = local->services[i];
    }
    for (size_t i = 0; (former = transition_former(c->agent->transition, i)); i++)
        all[count++] = *former;
    list_set(l, all, count);
    mem_free(all);
}

/* Does this host register a service that is not refused, and not in the list? */
static bool lacks_service(const struct coverage *c, const struct service_list *l)
{
    const struct local_set *local = &c->agent->local;

    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];

        if (!c->omits(c->agent->owner, s) && !agent_is_refused(c->agent, s) && !list_has(l, s))
            return true;
    }
    return false;
}

/* ---- the end of the membership ---- */

static const struct state_file shut_out_file = {
    .name = "shut-out.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "only a server can tell again that this host is no member",
    .if_unsaved = "after a restart, only a server can tell that this host is no member",
    .is_critical = true,
    .guards = true,
};

/* A host that has joined again has another id. */
static bool load_shut_out(const struct agent_state *a)
{
    struct state_json file;
    const struct node *root = state_file_load(a->files, &shut_out_file, &file);
    bool is_shut_out = root && str_eq(node_text(root, "host"), str_from(a->member.host_id));

    state_json_done(&file);
    return is_shut_out;
}

static void set_shut_out(struct agent_state *a, bool is_shut_out)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    a->is_shut_out = is_shut_out;
    if (!is_shut_out) {
        /* If the file stays, the next agent serves from its first session on. */
        state_file_remove(a->files, shut_out_file.name);
        return;
    }
    buf_init(&text, shut_out_file.max_bytes);
    json_object(&w, NULL);
    json_cstr(&w, "host", a->member.host_id);
    json_end(&w);
    (void)state_file_save(a->files, &shut_out_file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

/* ---- for the agent ---- */

static void on_timeout(struct task *t, unsigned notes)
{
    struct coverage *c = CONTAINER(t, struct coverage, task);

    (void)notes;
    if (c->pending != COVERAGE_AWAITED)
        return;
    c->pending = COVERAGE_UNKNOWN;
    if (c->agent->is_replaced)
        return;
    log_error("the server has not sent the rules for a new or changed service of this host");
    agent_notify(c->agent, AGENT_REFUSALS_CHANGED);
    agent_notify(c->agent, AGENT_STATUS_CHANGED);
}

struct coverage *coverage_new(struct agent_state *a, coverage_omits_fn *omits)
{
    struct coverage *c = MEM_NEW(struct coverage);

    c->agent = a;
    c->omits = omits;
    a->is_shut_out = load_shut_out(a);
    arena_init(&c->known.arena);
    arena_init(&c->previous.arena);
    arena_init(&c->offered.arena);
    arena_init(&c->stored.arena);
    task_init(&c->task, a->loop, on_timeout);
    timer_init(&c->timer, &c->task, 1);
    return c;
}

void coverage_free(struct coverage *c)
{
    if (!c)
        return;
    timer_stop(&c->timer);
    task_forget(&c->task);
    arena_done(&c->known.arena);
    arena_done(&c->previous.arena);
    arena_done(&c->offered.arena);
    arena_done(&c->stored.arena);
    resource_unref(c->selectors);
    mem_free(c);
}

void coverage_update(struct coverage *c)
{
    if (!c)
        return;
    if (c->assumes_all || !lacks_service(c, &c->known)) {
        c->pending = COVERAGE_KNOWN;
        timer_stop(&c->timer);
    } else if (c->pending == COVERAGE_KNOWN) {
        c->pending = COVERAGE_AWAITED;
        timer_in(&c->timer, COVERAGE_WAIT_MS);
    }
}

bool coverage_is_pending(const struct coverage *c)
{
    return c && c->pending != COVERAGE_KNOWN;
}

enum coverage_status coverage_status(const struct coverage *c, const struct local_service *s)
{
    if (!c)
        return COVERAGE_KNOWN;
    if (agent_is_refused(c->agent, s))
        return COVERAGE_UNKNOWN;
    if (c->assumes_all || list_has(&c->known, s))
        return COVERAGE_KNOWN;
    return c->pending == COVERAGE_UNKNOWN ? COVERAGE_UNKNOWN : COVERAGE_AWAITED;
}

void coverage_take_selectors(struct coverage *c, const struct resources *r)
{
    struct resource *next = map_get(&r->by_key, STR(SELECTORS_KEY));

    if (!c)
        return;
    resource_unref(c->selectors);
    c->selectors = next ? resource_ref(next) : NULL;
}

/* An agent that has been replaced takes the labels of its successor, whatever its own are. */
enum relabelling coverage_compare(const struct coverage *c, const struct local_service *from,
                                  const struct local_service *to)
{
    return c->agent->is_replaced ? RELABELLING_KEEPS_POLICIES
                                 : selectors_compare(c->selectors, from, to);
}

/* Find the same instance among the known services, whatever its labels. An agent that has been
 * replaced follows its successor in this way, also to another instance. So does a container that
 * a deploy has put in the place of another. Former labels do not stand in for ones that add a
 * policy once the rules are not about to come; the transition remembers that across a restart. */
static const struct local_service *find_relabelled(const struct coverage *c,
                                                   const struct local_service *s)
{
    const bool takes_any =
        c->agent->is_replaced ||
        map_get(&c->agent->held_ports, (struct str){(const char *)&s->port, sizeof(s->port)});
    const struct local_service *found = NULL;

    for (size_t i = c->known.count; i-- > 0;) {
        const struct local_service *other = &c->known.items[i];

        if (transition_same_name(other, s) &&
            (str_eq(other->instance, s->instance) || (!found && takes_any)))
            found = other;
    }
    if (!found || agent_is_refused(c->agent, s))
        return NULL;
    if ((coverage_is_blocked(c, s) || transition_withholds(c->agent->transition, s)) &&
        coverage_compare(c, found, s) == RELABELLING_ADDS_POLICIES)
        return NULL;
    return found;
}

void coverage_mark(const struct coverage *c, struct local_service *s, struct arena *arena)
{
    const bool is_known = coverage_status(c, s) == COVERAGE_KNOWN;
    const struct local_service *former = is_known ? NULL : find_relabelled(c, s);

    s->lacks_rules = !is_known && !former;
    if (former && coverage_compare(c, former, s) != RELABELLING_DROPS_POLICIES)
        s->labels = copy_labels(&former->labels, arena);
}

bool coverage_is_blocked(const struct coverage *c, const struct local_service *s)
{
    const enum coverage_status status = coverage_status(c, s);

    return status == COVERAGE_UNKNOWN || (status == COVERAGE_AWAITED && c->is_server_away);
}

bool coverage_leaves_alone(const struct coverage *c, const struct local_service *s)
{
    return s->is_tentative && coverage_status(c, s) != COVERAGE_KNOWN && !find_relabelled(c, s);
}

/* A further name that is new or refused must not close the port of one that serves. */
static bool serves_under_other_name(const struct coverage *c, const struct local_service *s)
{
    for (size_t i = 0; i < c->agent->local.service_count; i++) {
        const struct local_service *other = &c->agent->local.services[i];

        if (role_shares_port(s, other) &&
            (coverage_status(c, other) == COVERAGE_KNOWN || find_relabelled(c, other) ||
             transition_serves(c->agent->transition, other)))
            return true;
    }
    return false;
}

enum coverage_status coverage_of_port(const struct coverage *c, const struct local_service *s)
{
    const enum coverage_status status = coverage_status(c, s);

    if (status == COVERAGE_KNOWN || s->is_tentative || find_relabelled(c, s) ||
        transition_serves(c->agent->transition, s) || serves_under_other_name(c, s))
        return COVERAGE_KNOWN;
    return status;
}

void coverage_problems(const struct coverage *c, struct problems *p)
{
    if (c && c->agent->is_shut_out)
        problems_add(p, PROBLEM_NOT_A_MEMBER,
                     "this host was ejected or removed, so its services serve nobody: join it "
                     "again and restart the agent, or open their ports without the mesh by "
                     "systemctl disable --now weft-agent and weft agent release --all");
    for (size_t i = 0; c && i < c->agent->local.service_count; i++) {
        const struct local_service *s = &c->agent->local.services[i];
        enum coverage_status status = coverage_of_port(c, s);
        char port[64];

        (void)snprintf(port, sizeof(port), ", and its port %u stays as it was", s->port);
        if (s->is_tentative && agent_is_refused(c->agent, s))
            problems_add(p, s->consul.n ? PROBLEM_CONSUL_API : PROBLEM_SERVICE_REFUSED,
                         "service %.*s/%.*s is not in the mesh%s, because the server refuses it: "
                         "correct the cause that weft status shows on the server",
                         STR_ARG(s->ns), STR_ARG(s->name), s->port ? port : "");
        if (c->omits(c->agent->owner, s) || status == COVERAGE_KNOWN ||
            (status == COVERAGE_AWAITED && !c->is_server_away))
            continue;
        if (!agent_is_refused(c->agent, s))
            problems_add(p, PROBLEM_RULES_UNKNOWN,
                         "service %.*s/%.*s serves nobody, because its rules are not known: bring "
                         "back the connection to the server%s",
                         STR_ARG(s->ns), STR_ARG(s->name),
                         s->consul.n ? ""
                                     : ", or undo the change in services.d and run systemctl "
                                       "reload weft-agent");
        else if (c->agent->capture && agent_captures_port(s) && !c->agent->is_shut_out)
            problems_add(p, PROBLEM_PORT_CLOSED,
                         "port %u is closed, because the server refuses service %.*s/%.*s: correct "
                         "the cause that weft status shows on the server, or open the port by %s",
                         s->port, STR_ARG(s->ns), STR_ARG(s->name),
                         s->consul.n
                             ? "deregistering the service"
                             : "removing the service, with weft service remove, or from services.d "
                               "with systemctl reload weft-agent");
    }
}

/* ---- for the session ---- */

void coverage_on_hello(struct coverage *c)
{
    if (c->agent->is_shut_out) {
        set_shut_out(c->agent, false);
        agent_notify(c->agent, AGENT_REFUSALS_CHANGED);
    }
    list_registration(c, &c->offered);
    c->is_confirmed = false;
}

void coverage_on_refusals(struct coverage *c)
{
    list_drop_refused(&c->offered, c->agent);
    list_drop_refused(&c->known, c->agent);
}

void coverage_end_refused(const struct coverage *c)
{
    const struct local_set *local = &c->agent->local;

    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];

        if (!s->is_gateway && agent_is_refused(c->agent, s) &&
            !transition_serves(c->agent->transition, s) && !serves_under_other_name(c, s))
            (void)agent_step_port(c->agent, PORT_END, s->port);
    }
}

void coverage_on_shut_out(struct coverage *c)
{
    if (c->agent->is_shut_out)
        return;
    log_error("this host is no member of the mesh any more: its services serve nobody");
    set_shut_out(c->agent, true);
    coverage_on_refusals(c);
    agent_notify(c->agent, AGENT_REFUSALS_CHANGED);
    agent_notify(c->agent, AGENT_STATUS_CHANGED);
    coverage_end_refused(c);
}

void coverage_on_failure(struct coverage *c)
{
    bool is_news = !c->is_server_away && c->pending == COVERAGE_AWAITED;

    c->is_server_away = true;
    if (is_news)
        agent_notify(c->agent, AGENT_REFUSALS_CHANGED);
}

void coverage_on_register(struct coverage *c)
{
    struct service_list now = {0};

    arena_init(&now.arena);
    list_registration(c, &now);
    list_intersect(&c->offered, &now);
    arena_done(&now.arena);
    if (c->is_confirmed)
        list_intersect(&c->known, &c->offered);
}

bool coverage_needs_session(const struct coverage *c)
{
    return lacks_service(c, &c->offered);
}

bool coverage_confirm(struct coverage *c)
{
    if (c->is_confirmed || (c->agent->uplink && c->agent->uplink->is_diverged))
        return false;
    c->is_confirmed = true;
    c->is_server_away = false;
    list_set(&c->previous, c->known.items, c->known.count);
    list_set(&c->known, c->offered.items, c->offered.count);
    return !list_equals(&c->known, &c->previous);
}

void coverage_revert(struct coverage *c)
{
    c->is_confirmed = false;
    list_set(&c->known, c->previous.items, c->previous.count);
}

/* ---- on disk ---- */

static const struct state_file covered_file = {
    .name = "covered.json",
    .max_bytes = LIMIT_APPLY_BYTES,
    .if_unusable = "the services of this host serve nobody until a server answers",
    .if_unsaved = "a reboot without a server would serve an older configuration",
    .is_array = true,
    .is_critical = true,
};

static struct local_service read_service(const struct node *n, struct arena *a)
{
    const struct node *labels = node_get(n, STR("labels"));
    struct local_service s = {.ns = node_text(n, "namespace"),
                              .name = node_text(n, "name"),
                              .instance = node_text(n, "instance"),
                              .is_gateway = node_is_true(n, "gateway")};

    if (!labels || labels->kind != NODE_MAP)
        return s;
    s.labels.items = ARENA_ARRAY(a, labels->count + 1, struct label);
    for (const struct node *l = labels->first; l; l = l->next)
        s.labels.items[s.labels.count++] = (struct label){l->key, l->text};
    return s;
}

/* A file that is damaged lists nothing. */
static bool load_list(struct coverage *c, const struct state_file *f, struct service_list *l)
{
    struct state_json file;
    const struct node *root = state_file_load(c->agent->files, f, &file);
    struct local_service *items = mem_array(root ? root->count + 1 : 1, sizeof(*items));
    size_t count = 0;

    for (const struct node *n = root ? root->first : NULL; n; n = n->next) {
        if (n->kind == NODE_MAP)
            items[count++] = read_service(n, &file.arena);
    }
    list_set(l, items, count);
    mem_free(items);
    state_json_done(&file);
    return root != NULL;
}

bool coverage_begin_load(struct coverage *c)
{
    struct state_file on_disk = covered_file;
    const struct unsaved *unsaved;
    char path[PATH_MAX];

    if (!c)
        return false;
    on_disk.ignores_memory = true;
    unsaved = state_dir_unsaved(c->agent->files);
    state_file_path(c->agent->files, covered_file.name, path);
    c->assumes_all = unsaved_is_absent(unsaved, path);
    c->is_stored = load_list(c, &on_disk, &c->stored) && !unsaved_has(unsaved, path);
    list_set(&c->previous, c->known.items, c->known.count);
    (void)load_list(c, &covered_file, &c->known);
    return c->assumes_all || !list_equals(&c->known, &c->previous);
}

void coverage_end_load(struct coverage *c)
{
    if (!c)
        return;
    if (!c->agent->snapshot)
        list_reset(&c->known, 0);
    else if (c->assumes_all)
        list_registration(c, &c->known);
    c->assumes_all = false;
}

static void write_service(struct json_writer *w, const struct local_service *s)
{
    json_object(w, NULL);
    json_str(w, "namespace", s->ns);
    json_str(w, "name", s->name);
    json_str(w, "instance", s->instance);
    json_bool(w, "gateway", s->is_gateway);
    json_object(w, "labels");
    for (size_t i = 0; i < s->labels.count; i++) {
        json_key(w, s->labels.items[i].key);
        json_str(w, NULL, s->labels.items[i].value);
    }
    json_end(w);
    json_end(w);
}

/* Initialize `text` with the list. */
static void write_list(const struct service_list *l, struct buf *text)
{
    struct json_writer w = json_writer(text);

    buf_init(text, LIMIT_APPLY_BYTES);
    json_array(&w, NULL);
    for (size_t i = 0; i < l->count; i++)
        write_service(&w, &l->items[i]);
    json_end(&w);
}

static int write_stored(struct coverage *c)
{
    struct buf text;
    int rc;

    write_list(&c->stored, &text);
    rc = state_file_save(c->agent->files, &covered_file, &text, NULL);
    c->is_stored = rc == 0;
    buf_done(&text);
    return rc;
}

void coverage_keep(struct coverage *c)
{
    struct buf text;

    if (!c)
        return;
    write_list(&c->known, &text);
    state_file_keep(c->agent->files, covered_file.name, &text);
    c->is_stored = false;
    buf_done(&text);
}

int coverage_store_common(struct coverage *c)
{
    if (!c || (c->is_stored && list_contains(&c->known, &c->stored)))
        return 0;
    list_intersect(&c->stored, &c->known);
    return write_stored(c);
}

int coverage_store(struct coverage *c)
{
    if (!c || (c->is_stored && list_equals(&c->known, &c->stored)))
        return 0;
    list_set(&c->stored, c->known.items, c->known.count);
    return write_stored(c);
}
