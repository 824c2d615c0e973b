/* A change becomes what agents see: bring the catalog up to date with the head and the registry, then push to the sessions that it
 * concerns. Changes that come close together are one.
 *
 * Which sessions those are follows from the names that a change touches (mesh/view/change_set.h). One change in CHECK_MS is not
 * trusted to that: everything is built anew and all views are compared. A session that was wrongly left out gets what it lacks, and the
 * log names it. */
#include "cmd/server/publish/publish.h"

#include "cmd/server/publish/documents.h"
#include "cmd/server/publish/label_grants.h"
#include "cmd/server/publish/marks.h"
#include "cmd/server/publish/presence.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/view/live_catalog.h"
#include "store/records/registry.h"
#include "store/records/revision.h"
#include "store/store.h"

#define DEBOUNCE_MS     50   /* quiet time wanted before a rebuild */
#define DEBOUNCE_MAX_MS 1000 /* but no longer than this after the first change */
#define CHECK_MS        600000
#define RETRY_MS        5000

enum { NOTE_PUBLISH = 1, NOTE_ADDRESSES = 2 };

struct publish {
    struct server_state *server;
    struct task task;
    struct timer timer, address_timer;
    struct job job;
    struct map unaddressed;     /* "NAMESPACE/FQDN" of services of the catalog without a virtual address */
    int64_t first_ms;           /* of the changes waiting to be pushed, 0: none */
    bool stale;                 /* the catalog lacks changes, */
    bool is_distrusted;         /* and has to be built from nothing */
    bool is_building;           /* what the registry reports meanwhile is no news */
    struct problem *problem;
    bool lacks_addresses;       /* a service of the catalog got no virtual address */
    struct store_watch *head_watch, *vip_watch;
    struct list_node listeners;
    publish_complete_fn *complete;
    void *complete_arg;
    struct documents *documents;
    struct marks *marks;
    int64_t config_revision;    /* of the head, when something was published last */
    uint64_t revision;          /* of the catalog then */
    struct live_catalog current;
    struct change_set touched;  /* since then */
    int64_t checked_ms;
    struct map hosts, names; /* ids, and "NAMESPACE/NAME" of services, that have changed in the registry since the catalog was built */
    struct arena made_arena; /* objects that are in no document; outlives the catalog */
};

const struct catalog *publish_catalog(const struct publish *p)
{
    return &p->current.catalog;
}

struct view_cache *publish_views(const struct publish *p)
{
    return p->current.views;
}

const struct marks *publish_marks(const struct publish *p)
{
    return p->marks;
}

/* A name is remembered while its last instance is away, but not when the host that claimed it was
 * ejected or is gone. */
static bool is_remembered(const struct registry *reg, const struct registry_service *s)
{
    const struct registry_host *h = s->owner.n ? registry_host(reg, s->owner) : NULL;

    return s->owner.n == 0 || (h && h->state == REGISTRY_ACTIVE);
}

/* Every port of a registered name, offered or not. */
static void take_name(struct publish *p, struct str key, struct arena *a)
{
    const struct registry *reg = p->server->registry;
    struct str ns = STR_NONE, name = key;
    const struct registry_service *s = str_cut(&name, '/', &ns) ? registry_service(reg, ns, name) : NULL;
    size_t count = s && is_remembered(reg, s) ? s->port_count : 0;
    struct local_service *rows = ARENA_ARRAY(a, count + 1, struct local_service);

    for (size_t i = 0; i < count; i++)
        rows[i] = (struct local_service){
            .ns = ns, .name = name, .port = s->ports[i].port, .service_port = s->ports[i].service_port, .protocol = s->ports[i].protocol,
            .yields_name = s->yields_name};
    registrations_set_name(&p->current.registrations, key, rows, count);
}

/* False: it has no address. */
static bool make_row(const struct registry_host *h, const struct registry_workload *w, enum presence presence, struct arena *a,
                     struct registered *row)
{
    struct label *labels = ARENA_ARRAY(a, w->label_count + 1, struct label);
    struct addr *others = ARENA_ARRAY(a, w->address_count + 1, struct addr);
    size_t other_count = 0;

    if (w->address_count == 0 || !addr_parse_ip(w->addresses[0], &row->address))
        return false;
    for (size_t k = 1; k < w->address_count; k++)
        other_count += addr_parse_ip(w->addresses[k], &others[other_count]);
    for (size_t k = 0; k < w->label_count; k++)
        labels[k] = (struct label){w->labels[k].name, w->labels[k].value};
    row->service = (struct local_service){
        .ns = w->ns,
        .name = w->service,
        .account = w->account,
        .instance = w->instance,
        .withdrawn = w->withdrawn,
        .consul = w->consul,
        .labels = {labels, w->label_count},
        .is_gateway = w->port_count == 0,
        .is_member = w->is_member,
        .is_deploying = w->is_deploying,
        .is_refusing = w->is_refusing,
        .other_addresses = others,
        .other_address_count = other_count
    };
    if (w->keeps_private)
        row->service.app = (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
    if (w->port_count) {
        row->service.port = w->ports[0].port;
        row->service.service_port = w->ports[0].service_port;
        row->service.protocol = w->ports[0].protocol;
    }
    row->host_id = h->id;
    row->host = h->name;
    row->role_term = w->role_term;
    row->weight = w->weight;
    row->locality = w->locality;
    row->is_last_resort = presence == PRESENCE_LAST_RESORT ||
                          (row->service.is_gateway && w->withdrawn.n && !w->consul.n); /* for other networks */
    return true;
}

/* A name without ports has no rows of its own to say this. */
static void mark_yielding(const struct registry *reg, struct local_service *svc)
{
    const struct registry_service *s = registry_service(reg, svc->ns, svc->name);

    svc->yields_name = s && s->yields_name;
}

size_t publish_offered(struct publish *p, struct str host_id, struct arena *a, struct registered **out)
{
    const struct registry_host *h = registry_host(p->server->registry, host_id);
    enum presence presence = presence_of(p->server->presences, host_id);
    size_t count, n = 0;
    const struct registry_workload *w = registry_workloads_of(p->server->registry, host_id, &count);

    *out = ARENA_ARRAY(a, count + 1, struct registered);
    if (!h || h->state != REGISTRY_ACTIVE || presence >= PRESENCE_WITHDRAWN)
        return 0;
    for (size_t i = 0; i < count; i++) {
        if (!make_row(h, &w[i], presence, a, &(*out)[n]))
            continue;
        if (model_is_only_listed(&(*out)[n].service))
            mark_yielding(p->server->registry, &(*out)[n].service);
        (*out)[n].marked_until_ms = marks_until_ms(p->marks, &(*out)[n]);
        label_grants_mark(p->server, h, &(*out)[n++].service, a);
    }
    return n;
}

size_t publish_registered(struct publish *p, struct arena *a, struct registered **out)
{
    const struct registry *reg = p->server->registry;
    const struct registry_host *h;
    size_t n = 0;

    for (size_t i = 0; registry_workload_each(reg, &i);)
        n++;
    *out = ARENA_ARRAY(a, n + 1, struct registered);
    n = 0;
    for (size_t i = 0; (h = registry_host_each(reg, &i));) {
        struct registered *rows;
        size_t count = publish_offered(p, h->id, a, &rows);

        for (size_t k = 0; k < count; k++)
            (*out)[n++] = rows[k];
    }
    return n;
}

size_t publish_catalog_rows(struct publish *p, struct arena *a, const struct registered **out)
{
    struct catalog_input all;

    registrations_all(&p->current.registrations, &(struct catalog_input){0}, a, &all);
    *out = all.registered;
    return all.registered_count;
}

static void note_host(void *arg, struct str id)
{
    struct publish *p = arg;

    map_put(&p->hosts, id, p);
    if (!p->is_building)
        publish_soon(p);
}

static void note_name(void *arg, struct str key)
{
    struct publish *p = arg;

    map_put(&p->names, key, p);
    if (!p->is_building)
        publish_soon(p);
}

static void on_head(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    publish_soon(arg);
}

static void follow_registry(struct publish *p)
{
    const struct map_entry *e;
    struct registered *rows;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; (e = map_each(&p->hosts, &i));) {
        size_t count = publish_offered(p, e->key, &a, &rows);

        registrations_set_host(&p->current.registrations, e->key, rows, count);
        arena_done(&a);
    }
    for (size_t i = 0; (e = map_each(&p->names, &i));) {
        take_name(p, e->key, &a);
        arena_done(&a);
    }
    map_done(&p->hosts);
    map_done(&p->names);
}

/* As if all of it were new. */
static void read_registry(struct publish *p)
{
    registrations_done(&p->current.registrations);
    registrations_init(&p->current.registrations, str_from(p->server->settings.domain));
    registry_tell_all(p->server->registry);
    follow_registry(p);
}

static void vip_of(void *arg, struct str ns, struct str fqdn, struct addr *vip4, struct addr *vip6)
{
    struct publish *p = arg;
    struct arena a;
    struct str key;

    arena_init(&a);
    key = model_service_key(&a, ns, fqdn);
    *vip4 = *vip6 = (struct addr){0};
    if (!registry_find_vip(p->server->registry, key, vip4, vip6)) {
        map_put(&p->unaddressed, key, p);
        task_wake(&p->task, NOTE_ADDRESSES);
    }
    arena_done(&a);
}

static void on_vips(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct publish *p = arg;

    (void)seq;
    for (size_t i = 0; i < count; i++) {
        if (map_get(&p->unaddressed, str_sub(events[i].key, sizeof(REGISTRY_VIPS) - 1, events[i].key.n)))
            publish_rebuild_soon(p);
    }
}

/* For the services whose addresses could not be stored before they were. */
static void give_addresses(struct publish *p)
{
    const struct map_entry *e;
    struct addr vip4, vip6;
    struct err err;

    if (p->unaddressed.count > 0)
        store_settle(p->server->store); /* the queue may give the same addresses */
    for (size_t i = 0; p->job.is_running && !p->lacks_addresses && (e = map_each(&p->unaddressed, &i));) {
        struct str ns = STR_NONE, fqdn = e->key;

        (void)str_cut(&fqdn, '/', &ns);
        if (registry_vip(p->server->registry, ns, fqdn, &vip4, &vip6, &err) == 0)
            continue;
        log_warn("no virtual address for %.*s, it is reachable by Host header only: %s", STR_ARG(fqdn), err.text);
        p->lacks_addresses = err.code == ERR_LIMIT;
        if (err.code != ERR_LIMIT && err.code != ERR_INVALID) {
            timer_in(&p->address_timer, RETRY_MS);
            return;
        }
    }
}

static void start_writing(void *arg)
{
    struct publish *p = arg;

    p->lacks_addresses = false;
    task_wake(&p->task, NOTE_ADDRESSES);
}

bool publish_lacks_addresses(const struct publish *p)
{
    return p->lacks_addresses;
}

uint64_t publish_revision(const struct publish *p)
{
    return p->revision;
}

bool publish_is_settled(const struct publish *p)
{
    return !p->stale && change_set_is_empty(&p->touched);
}

bool publish_is_pending(const struct publish *p)
{
    return p->first_ms != 0;
}

/* Sessions have what they need of the catalog, or are on the list for it. */
static void settle(struct publish *p)
{
    p->revision = p->current.catalog.revision;
    change_set_clear(&p->touched);
}

static bool has_readers(struct publish *p)
{
    for (struct list_node *at = p->listeners.next; at != &p->listeners; at = at->next) {
        const struct publish_listener *l = CONTAINER(at, struct publish_listener, link);

        if (l->has_readers && l->has_readers(l->arg))
            return true;
    }
    return false;
}

static struct catalog_input input_of(struct publish *p)
{
    const struct server_state *s = p->server;
    struct catalog_input in = {.revision = (uint64_t)revision_current(s->revisions),
                               .epoch = str_from(store_epoch(s->store)),
                               .trust_domain = str_from(s->settings.trust_domain),
                               .domain = str_from(s->settings.domain),
                               .root_namespace = str_from(s->settings.root_namespace),
                               .vip = vip_of,
                               .vip_arg = p};

    return in;
}

struct forecast {
    const struct catalog *current;
    uint16_t count; /* of the services that have no address yet */
};

/* Nothing may be stored, so a new service gets an address from the end of the range. */
static void forecast_vip(void *arg, struct str ns, struct str fqdn, struct addr *vip4,
                         struct addr *vip6)
{
    struct forecast *f = arg;
    const struct service *s;
    struct arena a;

    arena_init(&a);
    s = map_get(&f->current->by_service, model_service_key(&a, ns, fqdn));
    arena_done(&a);
    f->count = (uint16_t)(f->count + !s);
    *vip4 = s ? s->vip4
              : (struct addr){.family = 4,
                              .ip = {240, 240, (uint8_t)~(f->count >> 8), (uint8_t)~f->count}};
    *vip6 = s ? s->vip6 : (struct addr){0};
}

void publish_forecast(struct publish *p, const struct object_list *documents, struct catalog *out)
{
    struct forecast f = {.current = &p->current.catalog};
    struct catalog_input in = input_of(p), whole;
    struct arena a;

    in.objects = documents->items;
    in.object_count = documents->count;
    in.vip = forecast_vip;
    in.vip_arg = &f;
    arena_init(&a);
    registrations_all(&p->current.registrations, &in, &a, &whole);
    catalog_build(&whole, out);
    arena_done(&a);
}

static void collect_name(void *names, struct str ns, struct str fqdn, struct addr *vip4,
                         struct addr *vip6)
{
    struct arena a;

    arena_init(&a);
    map_put(names, model_service_key(&a, ns, fqdn), names);
    arena_done(&a);
    *vip4 = *vip6 = (struct addr){0};
}

static bool defines_services(struct object *const *documents, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (documents[i]->meta.kind->id == KIND_SERVICE || documents[i]->meta.kind->id == KIND_SERVICE_ENTRY)
            return true;
    }
    return false;
}

/* A catalog of these documents alone tells which names need addresses. */
void publish_reserve(struct publish *p, struct object *const *documents, size_t count)
{
    struct catalog_input in = input_of(p);
    struct catalog part;
    struct err ignored;
    struct map names;

    if (!defines_services(documents, count))
        return;
    map_init(&names);
    catalog_init(&part);
    in.objects = documents;
    in.object_count = count;
    in.vip = collect_name;
    in.vip_arg = &names;
    catalog_build(&in, &part);
    (void)registry_reserve_vips(p->server->registry, &names, &ignored); /* give_addresses tries again */
    catalog_done(&part);
    map_done(&names);
}

int publish_now(struct publish *p, struct err *err)
{
    const struct server_state *s = p->server;
    struct catalog_input in;
    struct object **objects;
    struct arena made;
    bool is_current;

    if (!p->stale)
        return 0;
    if (revision_catch_up(s->revisions, err) || documents_follow(p->documents, s->revisions, err))
        return -1;
    in = input_of(p);
    problem_clear(&p->problem);
    p->is_building = true;
    in.objects = documents_rules(p->documents, &in.object_count);
    arena_init(&made);
    if (p->complete) {
        in.object_count =
            p->complete(p->complete_arg, in.objects, in.object_count, &made, &objects);
        in.objects = objects;
    }
    follow_registry(p);
    is_current = live_catalog_update(&p->current, &in, &p->touched);
    if (p->is_distrusted)
        read_registry(p);
    if (!is_current || p->is_distrusted) {
        p->lacks_addresses = false;
        map_done(&p->unaddressed);
        live_catalog_build(&p->current, &in, &p->touched);
    }
    arena_done(&p->made_arena);
    p->made_arena = made;
    documents_sweep(p->documents); /* the former catalog pointed into them */
    p->stale = p->is_distrusted = p->is_building = false;
    if (!has_readers(p)) /* nobody has to be told, as at the start */
        settle(p);
    return 0;
}

static void publish_changes(struct publish *p)
{
    int64_t now = loop_now_ms(p->server->loop);
    bool is_check = now - p->checked_ms >= CHECK_MS;
    struct err err;

    stats_published(&p->server->stats, revision_current(p->server->revisions) != p->config_revision,
                    p->first_ms);
    p->config_revision = revision_current(p->server->revisions);
    p->first_ms = 0;
    p->stale |= is_check;
    p->is_distrusted |= is_check;
    if (publish_now(p, &err)) {
        log_error("the mesh cannot be published, agents keep what they have: %s", err.text);
        problem_raise(&p->problem, PROBLEM_NOT_PUBLISHED,
                      "changes do not reach the hosts, which keep what they have: %s; stop the "
                      "server and run weft server check",
                      err.text);
        p->server->stats.publish_failures++;
    } else if (is_check) {
        p->checked_ms = now;
    }
    change_set_add(&p->touched, VIEW_ANYTHING, STR_NONE, STR_NONE);
    for (struct list_node *at = p->listeners.next; at != &p->listeners; at = at->next) {
        const struct publish_listener *l = CONTAINER(at, struct publish_listener, link);

        l->on_published(l->arg, &p->touched, is_check);
    }
    settle(p);
}

static void run(struct task *t, unsigned notes)
{
    struct publish *p = CONTAINER(t, struct publish, task);

    if (notes & NOTE_ADDRESSES)
        give_addresses(p);
    if (notes & NOTE_PUBLISH)
        publish_changes(p);
}

void publish_soon(struct publish *p)
{
    int64_t now = loop_now_ms(p->server->loop);

    p->stale = true;
    if (!p->first_ms)
        p->first_ms = now;
    timer_set(&p->timer, MIN(now + DEBOUNCE_MS, p->first_ms + DEBOUNCE_MAX_MS));
}

void publish_rebuild_soon(struct publish *p)
{
    p->is_distrusted = p->touched.all = true;
    publish_soon(p);
}

void publish_host_soon(struct publish *p, struct str id)
{
    note_host(p, id);
}

void publish_listen(struct publish *p, struct publish_listener *l)
{
    list_push(&p->listeners, &l->link);
}

void publish_set_complete(struct publish *p, publish_complete_fn *fn, void *arg)
{
    p->complete = fn;
    p->complete_arg = arg;
}

/* A commit may be younger than the last rebuild. */
static void follow_documents(struct publish *p)
{
    struct err err;

    if (documents_follow(p->documents, p->server->revisions, &err))
        log_error("the mesh cannot be published, agents keep what they have: %s", err.text);
}

struct object *const *publish_objects(struct publish *p, size_t *count)
{
    follow_documents(p);
    return documents_all(p->documents, count);
}

struct object *const *publish_rules(struct publish *p, size_t *count)
{
    follow_documents(p);
    return documents_rules(p->documents, count);
}

const struct derivation *publish_derivation(struct publish *p)
{
    follow_documents(p);
    return documents_derivation(p->documents);
}

struct validate_index *publish_index(struct publish *p)
{
    follow_documents(p);
    return documents_index(p->documents);
}

const struct object *publish_find_global(struct publish *p, enum kind_id kind, struct str name)
{
    const struct object_meta meta = {
        .kind = kind_get(kind), .ns = str_from(p->server->settings.root_namespace), .name = name};

    return validate_index_find(publish_index(p), &meta);
}

struct documents *publish_documents(struct publish *p)
{
    follow_documents(p);
    return p->documents;
}

struct publish *publish_new(struct server_state *s, struct err *err)
{
    struct publish *p = MEM_NEW(struct publish);

    p->server = s;
    p->documents = documents_new(str_from(s->settings.domain));
    p->stale = p->is_distrusted = true;
    p->checked_ms = loop_now_ms(s->loop);
    task_init(&p->task, s->loop, run);
    timer_init(&p->timer, &p->task, NOTE_PUBLISH);
    timer_init(&p->address_timer, &p->task, NOTE_ADDRESSES);
    map_init(&p->unaddressed);
    arena_init(&p->made_arena);
    map_init(&p->hosts);
    map_init(&p->names);
    live_catalog_init(&p->current, str_from(s->settings.domain));
    registry_listen(s->registry, &(struct registry_listener){note_host, note_name, p});
    list_init(&p->listeners);
    p->head_watch = store_watch_open(s->store, STR(REVISION_HEAD_KEY), 0, on_head, p, err);
    if (p->head_watch)
        p->vip_watch = store_watch_open(s->store, STR(REGISTRY_VIPS), 0, on_vips, p, err);
    if (p->vip_watch)
        p->marks = marks_new(s->store, note_host, p, err);
    p->job = (struct job){.start = start_writing, .arg = p};
    jobs_add(&s->jobs, &p->job);
    if (p->marks)
        return p;
    publish_free(p);
    return NULL;
}

void publish_free(struct publish *p)
{
    if (!p)
        return;
    problem_clear(&p->problem);
    jobs_remove(&p->server->jobs, &p->job);
    store_watch_close(p->head_watch);
    store_watch_close(p->vip_watch);
    marks_free(p->marks);
    map_done(&p->unaddressed);
    timer_stop(&p->address_timer);
    registry_listen(p->server->registry, NULL);
    map_done(&p->hosts);
    map_done(&p->names);
    change_set_clear(&p->touched);
    timer_stop(&p->timer);
    task_forget(&p->task);
    live_catalog_done(&p->current);
    arena_done(&p->made_arena);
    documents_free(p->documents);
    mem_free(p);
}
