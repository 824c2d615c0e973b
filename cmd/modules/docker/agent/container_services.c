/* Docker and Podman in the agent: makes services of containers, by the label weft.service and by
 * their names in the key `containers`, and tells the guard which containers run.
 *
 * Flow:      the watcher reports the running containers (container_feed.h). Each one with a label
 *            that container_services in agent.ini allows becomes a section of services.d, with a
 *            port of its own at which the agent listens. These services follow those of the files
 *            in the agent's `local`. The list is saved beside the agent's socket, so that a restart
 *            keeps services, ports and guards. The list also tells in which container the
 *            application of another service is, for its guard.
 * Errors:    a container whose labels cannot be used is left out, and is a problem; it may be
 *            closed (mislabelled.h). Without the watcher the services stay, but their addresses no
 *            longer give an identity.
 * Ownership: it sets the agent's `runtimes`, and owns the services that it adds.
 */
#include "cmd/modules/docker/agent/container_services.h"

#include <string.h>

#include "cmd/agent/config/caller_keys.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/modules/docker/agent/container_feed.h"
#include "cmd/modules/docker/agent/container_verdicts.h"
#include "cmd/modules/docker/agent/mislabelled.h"
#include "cmd/modules/docker/agent/vacancies.h"
#include "mesh/base/bounded.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/container_port.h"
#include "mesh/schema/identity.h"

#define SECTION_BYTES   (256u << 10)
#define REVIEW_MS       3000   /* a runtime lists a container a moment after it has made its link */
#define REVIEW_PAUSE_MS 600000 /* a container in the host's network has no link */
#define IDLE_LABELS_REMEDY                                                                         \
    "list its service under container_services in agent.ini, and restart the agent"

/* A container with labels that is no service. */
struct refusal {
    struct str why; /* empty: this host makes no services of labels */
    struct mislabelled guess;
    struct str id;
    const struct refusal *next; /* of another container that shares the same network */
};

struct container_services {
    struct runtimes runtimes;
    struct agent_state *agent;
    struct container_feed *feed;
    struct container_verdicts *verdicts;
    struct buf path;            /* of the saved list */
    struct buf applied;         /* the containers in `local`, as they are saved */
    size_t file_count;          /* of the services in `local` that files have declared */
    struct arena arena, former; /* of what is in `local`, and of what was before */
    struct map refusals;        /* id -> struct refusal *, in `arena` */
    struct map sharers;         /* id -> the first refusal of those that share its network */
    struct vacancy *vacancies;
    struct addr *known; /* of the last plan */
    bool is_consulted;
    bool follows_allocations;
    bool has_runtime, is_reviewing;
    uint64_t reviewed_links;
    int64_t review_began_ms;  /* 0: never */
    int64_t line_ms;          /* when the watcher last sent a list, or was lost */
    bool has_had_application; /* in a container, since it is consulted */
    int64_t listed_ms;        /* 0: no list has come since the boot */
    bool was_lost;            /* when `local` was filled */
    bool is_new;              /* the list has not been compared with `applied` yet */
};

/* ---- which containers matter ---- */

static bool is_named(const struct container_services *c, const struct container *x)
{
    for (size_t i = 0; i < c->file_count; i++) {
        if (caller_names_container(c->agent->local.container_keys[i], x->name))
            return true;
    }
    return false;
}

static bool is_wanted(const struct container_services *c)
{
    bool has_names = false;

    for (size_t i = 0; i < c->file_count; i++)
        has_names |= caller_has_container_names(c->agent->local.container_keys[i]);
    return has_names || c->agent->settings.container_services.n > 0 ||
           (c->follows_allocations && c->has_runtime);
}

static bool has_application(const struct container_services *c, const struct container *x)
{
    bool has = false;

    for (size_t i = 0; i < c->file_count; i++)
        has |= container_place_in(x, &c->agent->local.services[i]).container != NULL;
    return has;
}

static bool matters(const struct container_services *c, const struct container *x)
{
    return has_application(c, x) || (c->follows_allocations && container_allocation(x).n) ||
           x->labels || is_named(c, x);
}

static void describe(const struct container_services *c, struct buf *out)
{
    struct json_writer w = json_writer(out);
    struct map shared = {0};

    for (size_t i = 0; i < c->runtimes.list.count; i++) {
        if (c->runtimes.list.items[i].labels && c->runtimes.list.items[i].network_of.n > 0)
            map_put(&shared, c->runtimes.list.items[i].network_of, &shared);
    }
    json_object(&w, NULL);
    json_array(&w, "containers");
    for (size_t i = 0; i < c->runtimes.list.count; i++) {
        if (matters(c, &c->runtimes.list.items[i]) ||
            map_get(&shared, c->runtimes.list.items[i].id))
            container_write(&c->runtimes.list.items[i], &w);
    }
    json_end(&w);
    json_end(&w);
    map_done(&shared);
}

/* ---- ports ---- */

static bool is_port_taken(const struct container_services *c, uint16_t port)
{
    for (size_t i = 0; i < c->runtimes.list.count; i++) {
        const struct container *x = &c->runtimes.list.items[i];

        if (x->host_port == port)
            return true;
        for (size_t k = 0; k < x->binding_count; k++) {
            if (x->bindings[k].host_port == port)
                return true;
        }
    }
    for (size_t i = 0; i < c->file_count; i++) {
        const struct local_service *s = &c->agent->local.services[i];

        if (s->port == port || s->app.port == port)
            return true;
    }
    return agent_has_port(&c->agent->settings, port) ||
           map_get(&c->agent->held_ports, (struct str){(const char *)&port, sizeof(port)});
}

/* The search begins at a place that the name gives. So a port seldom passes to another service
 * while callers still have it, and they find a container again that restarts while the servers are
 * away. Returns 0 if there is none. */
static uint16_t choose_port(const struct container_services *c, const struct container *x)
{
    uint8_t digest[HASH_BYTES];
    size_t start;

    hash_sha256(x->name, digest); /* str_hash differs from process to process */
    start = (size_t)digest[0] << 8 | digest[1];
    for (size_t i = 0; i < LIMIT_SERVICES_PER_HOST; i++) {
        uint16_t port = (uint16_t)(CONTAINER_PORT_FIRST + (start + i) % LIMIT_SERVICES_PER_HOST);

        if (!is_port_taken(c, port))
            return port;
    }
    return 0;
}

static void keep_ports(const struct container_list *from, struct container_list *to)
{
    for (size_t i = 0; i < from->count; i++) {
        for (size_t k = 0; k < to->count && from->items[i].host_port; k++) {
            if (str_eq(from->items[i].id, to->items[k].id))
                to->items[k].host_port = from->items[i].host_port;
        }
    }
}

/* ---- services ---- */

static void add_addresses(const struct container_services *c, const struct container *x,
                          struct caller_key *key)
{
    for (size_t i = 0; i < x->address_count && !*c->runtimes.lost; i++)
        key->containers[key->container_count++] =
            (struct cidr){x->addresses[i], x->addresses[i].family == 4 ? 32 : 128};
}

static void resolve_names(struct container_services *c, struct str text, struct caller_key *key)
{
    size_t count = 0;

    for (size_t i = 0; i < c->runtimes.list.count; i++) {
        if (caller_names_container(text, c->runtimes.list.items[i].name))
            count += c->runtimes.list.items[i].address_count;
    }
    caller_read_containers(text, count, &c->arena, key);
    for (size_t i = 0; i < c->runtimes.list.count; i++) {
        if (caller_names_container(text, c->runtimes.list.items[i].name))
            add_addresses(c, &c->runtimes.list.items[i], key);
    }
}

static int add_section(struct container_services *c, const struct container *x,
                       const struct container_service *wanted, struct err *err)
{
    struct agent_state *a = c->agent;
    const struct addr *host = model_local_address(&a->self);
    struct local_service *s;
    struct buf text;
    int rc;

    buf_init(&text, SECTION_BYTES);
    rc = container_write_section(x, wanted, host, &text, err);
    if (rc == 0 && text.failed)
        rc = err_set(err, ERR_LIMIT, "its labels are too long");
    if (rc == 0)
        rc = services_add(&a->settings, host, arena_str(&c->arena, buf_str(&text)), &c->arena,
                          &a->local, err);
    buf_done(&text);
    if (rc)
        return -1;
    s = &a->local.services[a->local.service_count - 1];
    s->withdrawn = arena_str(&c->arena, x->unready);
    caller_read_containers(STR_NONE, x->address_count, &c->arena, &s->calls);
    add_addresses(c, x, &s->calls);
    return 0;
}

static int add_labelled(struct container_services *c, struct container *x, struct err *err)
{
    struct container_service wanted;

    if (container_read_service(x, &wanted, err))
        return -1;
    if (!agent_allows_container(&c->agent->settings, wanted.ns, wanted.name))
        return err_set(err, ERR_DENIED,
                       "container_services in agent.ini does not allow %.*s/%.*s; add that name "
                       "and restart the agent, or remove the label",
                       STR_ARG(wanted.ns), STR_ARG(wanted.name));
    if (wanted.port && !x->host_port)
        x->host_port = vacancies_take(&c->vacancies, &wanted);
    if (wanted.port && !x->host_port)
        x->host_port = choose_port(c, x);
    if (wanted.port && !x->host_port)
        return err_set(err, ERR_LIMIT, "all %u ports for containers are in use",
                       (unsigned)LIMIT_SERVICES_PER_HOST);
    return add_section(c, x, &wanted, err);
}

/* Registers the service that was meant, so that the server sends its policies. */
static void ask_for_rules(struct container_services *c, const struct container *x,
                          const struct mislabelled *m)
{
    struct agent_state *a = c->agent;
    struct err ignored; /* the rules of the whole mesh still count */
    struct buf text;

    if (m->port_count == 0 || !a->settings.capture || !identity_label_ok(m->meant.ns) ||
        !identity_label_ok(m->meant.name) ||
        !agent_allows_container(&a->settings, m->meant.ns, m->meant.name))
        return;
    buf_init(&text, SECTION_BYTES);
    mislabelled_write_section(m, x, &text);
    if (!text.failed &&
        services_add(&a->settings, model_local_address(&a->self),
                     arena_str(&c->arena, buf_str(&text)), &c->arena, &a->local, &ignored) == 0)
        a->local.services[a->local.service_count - 1].calls.container_count = 0;
    buf_done(&text);
}

/* Labels that are or may be those of the image are not the user's mistake. */
static void refuse(struct container_services *c, struct container *x, const char *why)
{
    struct refusal *r = ARENA_NEW(&c->arena, struct refusal);

    x->host_port = 0;
    r->why = arena_str(&c->arena, str_from(why));
    r->id = arena_str(&c->arena, x->id);
    if (x->refusal.n == 0 && (x->address_count > 0 || x->has_host_network || x->network_of.n > 0)) {
        r->guess = mislabelled_read(x, c->agent->settings.container_services, &c->arena);
        ask_for_rules(c, x, &r->guess);
    }
    map_put(&c->refusals, x->id, r);
    if (x->network_of.n > 0)
        r->next = map_put(&c->sharers, x->network_of, r);
}

static void save(struct container_services *c)
{
    struct err err;

    buf_clear(&c->applied);
    describe(c, &c->applied);
    if ((is_wanted(c) || c->is_consulted || c->refusals.count > 0) &&
        file_write(buf_cstr(&c->path), buf_str(&c->applied), 0600, &err))
        log_warn("the list of containers is not saved, so a restart interrupts their services: %s",
                 err.text);
}

static void fill(struct container_services *c)
{
    struct local_set *local = &c->agent->local;
    struct err err;

    arena_done(&c->former); /* nothing points to these any more */
    c->former = c->arena;
    arena_init(&c->arena);
    map_done(&c->refusals);
    map_init(&c->refusals);
    map_done(&c->sharers);
    map_init(&c->sharers);
    local->service_count = c->file_count;
    for (size_t i = 0; i < c->file_count; i++) {
        if (caller_has_container_names(local->container_keys[i]))
            resolve_names(c, local->container_keys[i], &local->services[i].calls);
    }
    for (size_t i = 0; i < c->runtimes.list.count; i++) {
        struct container *x = &c->runtimes.list.items[i];

        c->has_had_application |= c->is_consulted && has_application(c, x);
        if (x->labels && !is_wanted(c))
            refuse(c, x, "");
        else if (x->labels && add_labelled(c, x, &err))
            refuse(c, x, err.text);
    }
    vacancies_add_services(c->vacancies, c->agent, &c->arena);
    local->file_service_count = local->service_count;
    c->was_lost = *c->runtimes.lost != 0;
    c->is_new = false;
    save(c);
}

/* ---- the watcher ---- */

static void on_lost(void *arg, const char *why)
{
    struct container_services *c = arg;

    str_fit(c->runtimes.lost, sizeof(c->runtimes.lost), str_from(why));
    c->line_ms = loop_now_ms(c->agent->loop);
    c->is_new = true;
    agent_notify(c->agent, AGENT_CONTAINERS_CHANGED);
}

static void on_line(void *arg, struct str line)
{
    struct container_services *c = arg;
    struct container_list list;
    struct err err;

    if (container_list_parse(line, &list, &err)) {
        on_lost(c, err.text);
        return;
    }
    container_list_keep_unlisted(&list, &c->runtimes.list);
    container_verdicts_apply(c->verdicts, &list);
    keep_ports(&c->runtimes.list, &list);
    vacancies_note(&c->vacancies, c->agent, &c->runtimes.list, &list);
    container_list_done(&c->runtimes.list);
    c->runtimes.list = list;
    c->line_ms = loop_now_ms(c->agent->loop);
    if (list.error.n == 0)
        c->listed_ms = loop_now_ms(c->agent->loop);
    c->runtimes.lost[0] = 0;
    c->is_new = true;
    agent_notify(c->agent, AGENT_CONTAINERS_CHANGED);
}

/* Without a saved list, the watcher's comes in a moment. */
static void load(struct container_services *c)
{
    struct err ignored;
    struct buf text;

    buf_init(&text, CONTAINER_LIST_BYTES);
    if (file_read(buf_cstr(&c->path), &text, &ignored) == 0 &&
        container_list_parse(buf_str(&text), &c->runtimes.list, &ignored) == 0)
        c->listed_ms = INT64_MAX;
    /* Releases up to 0.7.0 kept only this list. */
    container_verdicts_apply(c->verdicts, &c->runtimes.list);
    c->is_consulted = c->runtimes.list.count > 0; /* until the rules of the services are known */
    buf_done(&text);
}

/* ---- interface ---- */

/* The list of the last review is kept, unless the watcher was lost. */
static void follow_need(struct container_services *c)
{
    bool is_needed = is_wanted(c) || c->is_consulted || c->is_reviewing;

    container_feed_want(c->feed, is_needed);
    if (is_needed)
        return;
    if (*c->runtimes.lost || !c->has_runtime) {
        c->is_new |= c->runtimes.list.count > 0 || *c->runtimes.lost;
        container_list_done(&c->runtimes.list);
    }
    c->runtimes.lost[0] = 0;
    c->listed_ms = 0;
}

static void review(struct runtimes *r, bool has_runtime, uint64_t links)
{
    struct container_services *c = CONTAINER(r, struct container_services, runtimes);
    const int64_t now_ms = loop_now_ms(c->agent->loop);

    if (has_runtime && (!c->has_runtime || links != c->reviewed_links ||
                        now_ms - c->review_began_ms >= REVIEW_PAUSE_MS)) {
        c->review_began_ms = now_ms;
        c->reviewed_links = links;
    }
    c->has_runtime = has_runtime;
    c->is_reviewing =
        has_runtime && (now_ms - c->review_began_ms < REVIEW_MS || c->line_ms < c->review_began_ms);
    follow_need(c);
}

static void consult(struct runtimes *r, bool is_consulted)
{
    struct container_services *c = CONTAINER(r, struct container_services, runtimes);

    if (c->is_consulted == is_consulted)
        return;
    c->is_consulted = is_consulted;
    c->has_had_application = false;
    c->is_new = true;
    follow_need(c);
}

void container_services_follow_allocations(struct container_services *c, bool is_followed)
{
    if (!c || c->follows_allocations == is_followed)
        return;
    c->follows_allocations = is_followed;
    c->is_new = true;
    follow_need(c);
}

/* After a new address, the next update makes the services anew. */
static void on_event(void *self, enum module_event event)
{
    struct container_services *c = self;

    if (event != MODULE_ADDRESS)
        return;
    buf_clear(&c->applied);
    c->is_new = true;
}

static bool add_services(void *self, bool is_new)
{
    struct container_services *c = self;
    struct buf now;
    bool has_changed;

    if (is_new) {
        c->file_count = c->agent->local.service_count;
        follow_need(c);
    }
    if (is_new || vacancies_sweep(&c->vacancies, c->agent)) {
        fill(c);
        return true;
    }
    if (!c->is_new)
        return false;
    c->is_new = false;
    buf_init(&now, CONTAINER_LIST_BYTES);
    describe(c, &now);
    has_changed =
        !str_eq(buf_str(&now), buf_str(&c->applied)) || c->was_lost != (*c->runtimes.lost != 0);
    buf_done(&now);
    if (has_changed)
        fill(c);
    return has_changed;
}

static bool awaits_rules(const struct container_services *c, const struct container *x)
{
    const struct local_set *local = &c->agent->local;

    for (size_t i = c->file_count; i < local->file_service_count; i++) {
        if (str_eq(local->services[i].instance, x->id))
            return coverage_status(c->agent->coverage, &local->services[i]) == COVERAGE_AWAITED;
    }
    return false;
}

static void plan(struct runtimes *r, struct capture_plan *p)
{
    struct container_services *c = CONTAINER(r, struct container_services, runtimes);
    size_t room = 1;

    if (!(is_wanted(c) || c->has_had_application) || *c->runtimes.lost)
        p->starting_count = 0;
    c->runtimes.holds_calls = p->starting_count > 0;
    if (!c->runtimes.holds_calls)
        return;
    for (size_t i = 0; i < c->runtimes.list.count; i++)
        room += c->runtimes.list.items[i].address_count;
    mem_free(c->known);
    p->known = c->known = mem_array(room, sizeof(*c->known));
    for (size_t i = 0; i < c->runtimes.list.count; i++) {
        const struct container *x = &c->runtimes.list.items[i];

        for (size_t k = 0; k < x->address_count && !awaits_rules(c, x); k++)
            c->known[p->known_count++] = x->addresses[k];
    }
}

static int64_t listed_ms(struct runtimes *r)
{
    struct container_services *c = CONTAINER(r, struct container_services, runtimes);

    return is_wanted(c) || (c->has_had_application && runtimes_are_known(r)) ? c->listed_ms
                                                                             : INT64_MAX;
}

/* The port in the label of an unjudged container, if it could be a service; else 0. */
static uint16_t unjudged_port(const struct container_services *c, const struct container *x)
{
    const struct container labelled = {.labels = x->labels};
    struct container_service named;
    struct err ignored; /* it would not be a service with any verdict */

    if (!container_is_unjudged(x) || x->address_count == 0 ||
        container_read_service(&labelled, &named, &ignored) ||
        !agent_allows_container(&c->agent->settings, named.ns, named.name))
        return 0;
    return named.port;
}

static bool would_be_guarded(const struct container_services *c, const struct refusal *r)
{
    const struct agent_state *a = c->agent;

    for (size_t i = c->file_count; i < a->local.file_service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (str_eq(s->instance, r->id) && !agent_is_refused(a, s) &&
            coverage_status(a->coverage, s) != COVERAGE_KNOWN)
            return true;
    }
    return a->snapshot && mislabelled_is_guarded(&r->guess, &a->catalog);
}

/* A label does not close a port that agent.ini excludes, or that the agent or a service has. */
static bool is_host_port_in_use(const struct container_services *c, uint16_t port)
{
    const struct self *self = &c->agent->self;
    bool is = agent_has_port(&c->agent->settings, port);

    for (size_t i = 0; i < self->excluded_count; i++)
        is |= port >= self->excluded[i].first && port <= self->excluded[i].last;
    for (size_t i = 0; i < c->file_count; i++)
        is |= c->agent->local.services[i].port == port ||
              c->agent->local.services[i].app.port == port;
    return is;
}

static bool has_service_at(const struct container_services *c, const struct container *x,
                           uint16_t port)
{
    if (x->has_host_network)
        return is_host_port_in_use(c, port);
    for (size_t i = 0; i < c->agent->local.file_service_count; i++) {
        if (container_place_in(x, &c->agent->local.services[i]).port == port)
            return true;
    }
    return false;
}

/* Return the container that has the addresses at which `x` listens. */
static const struct container *owner_of_network(const struct container_services *c,
                                                const struct container *x)
{
    for (size_t i = 0; x->network_of.n > 0 && i < c->runtimes.list.count; i++) {
        if (str_eq(c->runtimes.list.items[i].id, x->network_of))
            return &c->runtimes.list.items[i];
    }
    return x;
}

static void close_guessed(const struct container_services *c, const struct refusal *r,
                          struct mislabelled *closed)
{
    if (!r || r->guess.port_count == 0 || !would_be_guarded(c, r))
        return;
    for (size_t i = 0; i < r->guess.port_count; i++)
        mislabelled_add_port(closed, r->guess.ports[i]);
}

static size_t closed_ports(struct runtimes *runtimes, const struct container *x,
                           uint16_t out[MISLABELLED_PORTS_MAX])
{
    const struct container_services *c = CONTAINER(runtimes, struct container_services, runtimes);
    struct mislabelled closed = {0};
    size_t kept = 0;

    mislabelled_add_port(&closed, unjudged_port(c, x));
    close_guessed(c, map_get(&c->refusals, x->id), &closed);
    for (const struct refusal *r = map_get(&c->sharers, x->id); r; r = r->next)
        close_guessed(c, r, &closed);
    for (size_t i = 0; i < closed.port_count; i++) {
        if (!has_service_at(c, owner_of_network(c, x), closed.ports[i]))
            NEXT_SLOT(out, kept, MISLABELLED_PORTS_MAX) = closed.ports[i];
    }
    return kept;
}

static struct str why_unlisted(struct runtimes *r)
{
    struct container_services *c = CONTAINER(r, struct container_services, runtimes);

    if (*c->runtimes.lost)
        return STR("weft-containers.socket does not answer");
    if (c->runtimes.list.error.n > 0)
        return c->runtimes.list.error;
    return c->listed_ms ? STR("neither Docker nor Podman lists it") : STR_NONE;
}

/* It is a note unless a service is known to be in a container. */
static void report_unknown(const struct container_services *c, struct problems *p)
{
    struct buf text;

    buf_init(&text, PROBLEM_TEXT_MAX);
    if (*c->runtimes.lost)
        buf_printf(&text,
                   "the watcher of containers cannot be read (%s), so a new container is not "
                   "guarded and may get the calls or the guard of a former one, and none calls "
                   "with the identity of its service: run systemctl restart "
                   "weft-containers.socket, and see journalctl -u weft-containers",
                   c->runtimes.lost);
    else
        buf_add(&text, c->runtimes.list.error);
    if (is_wanted(c) || c->has_had_application)
        problems_add(p, PROBLEM_CONTAINERS_UNKNOWN, "%.*s", STR_ARG(buf_str(&text)));
    else
        problems_note(p, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
}

static void report_refusal(const struct container_services *c, const struct container *x,
                           struct problems *p)
{
    const struct refusal *r = map_get(&c->refusals, x->id);
    uint16_t ports[MISLABELLED_PORTS_MAX];
    const size_t count =
        r && c->agent->settings.capture ? closed_ports(c->agent->runtimes, x, ports) : 0;
    struct buf closed;

    if (!r || (r->why.n == 0 && count == 0))
        return;
    buf_init(&closed, PROBLEM_TEXT_MAX);
    for (size_t i = 0; i < count; i++)
        buf_printf(&closed, "%s%u",
                   i           ? ", "
                   : count > 1 ? ", and its ports "
                               : ", and its port ",
                   ports[i]);
    if (count > 0)
        buf_adds(&closed, count > 1 ? " are closed" : " is closed");
    problems_add(p, PROBLEM_CONTAINER_REFUSED, "container %.*s is not a service%.*s: %.*s%s",
                 STR_ARG(x->name), STR_ARG(buf_str(&closed)),
                 STR_ARG(r->why.n ? r->why : STR(IDLE_LABELS_REMEDY)),
                 count > 0 && r->why.n > 0 && x->refusal.n == 0 && x->address_count > 0
                     ? "; create the container again with correct labels"
                     : "");
    buf_done(&closed);
}

static void note_idle_labels(const struct container_services *c, struct problems *p)
{
    const struct agent_settings *settings = &c->agent->settings;

    if (settings->container_services.n > 0 && c->runtimes.list.rootless.n > 0)
        problems_note(p,
                      "labels have no effect on rootless containers, which are neither services "
                      "nor guarded (%.*s): register their ports with weft service add",
                      STR_ARG(c->runtimes.list.rootless));
    for (const struct container *x = c->runtimes.list.items;
         x && x < c->runtimes.list.items + c->runtimes.list.count; x++) {
        uint16_t closed[MISLABELLED_PORTS_MAX];

        if (x->labels && !is_wanted(c) &&
            !(settings->capture && closed_ports(c->agent->runtimes, x, closed) > 0)) {
            problems_note(p,
                          "the labels of container %.*s have no effect, so it is neither a service "
                          "nor guarded: " IDLE_LABELS_REMEDY,
                          STR_ARG(x->name));
            return;
        }
        if (x->host_port && !settings->capture) {
            problems_note(p,
                          "container %.*s is never guarded, and calls without its identity, "
                          "because agent.ini has capture = off: turn capture on if it must be",
                          STR_ARG(x->name));
            return;
        }
    }
}

static void add_problems(const void *self, struct problems *p)
{
    const struct container_services *c = self;

    note_idle_labels(c, p);
    for (size_t i = 0; i < c->runtimes.list.count; i++)
        report_refusal(c, &c->runtimes.list.items[i], p);
    if (!(is_wanted(c) || c->is_consulted))
        return;
    if (!runtimes_are_known(&c->runtimes))
        report_unknown(c, p);
    for (size_t i = 0; i < c->agent->local.service_count && !c->agent->is_shut_out; i++) {
        const struct local_service *s = &c->agent->local.services[i];
        const struct container *x = runtimes_find(&c->runtimes, s);

        if (x && agent_is_refused(c->agent, s) && !map_get(&c->refusals, x->id))
            problems_add(
                p, PROBLEM_CONTAINER_REFUSED,
                "container %.*s is not a service: the server refuses %.*s/%.*s to this "
                "host; correct the cause that weft status shows there, or remove the label",
                STR_ARG(x->name), STR_ARG(s->ns), STR_ARG(s->name));
    }
}

/* ---- life cycle ---- */

static void *open_module(struct agent_parts *parts, struct err *err)
{
    struct agent_state *a = parts->state;
    struct container_services *c = MEM_NEW(struct container_services);

    (void)err; /* it cannot fail */
    c->runtimes = (struct runtimes){.consult = consult,
                                    .review = review,
                                    .listed_ms = listed_ms,
                                    .plan = plan,
                                    .closed_ports = closed_ports,
                                    .why_unlisted = why_unlisted};
    a->runtimes = &c->runtimes;
    c->agent = a;
    c->feed = container_feed_new(
        &(struct container_feed_options){a->loop, CONTAINER_SOCKET, on_line, on_lost, c});
    map_init(&c->refusals);
    buf_init(&c->applied, CONTAINER_LIST_BYTES);
    buf_init(&c->path, 4096);
    buf_printf(&c->path, "%s.containers", a->settings.socket_path);
    c->verdicts = container_verdicts_new(a->files);
    load(c);
    return c;
}

static void close_module(void *self)
{
    struct container_services *c = self;

    c->agent->runtimes = NULL;
    container_feed_free(c->feed);
    container_verdicts_free(c->verdicts);
    vacancies_free(&c->vacancies);
    container_list_done(&c->runtimes.list);
    mem_free(c->known);
    buf_done(&c->path);
    buf_done(&c->applied);
    arena_done(&c->arena);
    arena_done(&c->former);
    map_done(&c->refusals);
    map_done(&c->sharers);
    mem_free(c);
}

const struct agent_module docker_agent = {
    .stage = MODULE_WITH_AGENT,
    .needs_server = true,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .add_services = add_services,
    .problems = add_problems,
};
