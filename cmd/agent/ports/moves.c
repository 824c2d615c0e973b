#include "cmd/agent/ports/moves.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/ports/port_policies.h"
#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/catalog/selectors.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/problems.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/app_protocol.h"

struct instance {
    /* As it is declared. */
    struct str ns, name, id;
    struct str file; /* empty if it is not known */
    uint16_t port, service_port;
    uint16_t named_port; /* by which documents name `port` */
    bool is_written;     /* a file declares it */

    /* Its last state that lost nothing. */
    uint64_t digest;     /* of the name, the labels and the protocol; 0: it has not served yet */
    uint64_t app_digest; /* of the name and the label `app` */
    struct str accepted_ns;
    struct restrictions restrictions;
    bool has_new_port;    /* the policies have not yet been found to cover it */
    uint16_t former_port; /* with has_new_port; may be 0 */

    /* Why it is closed. This is not stored. */
    struct str document;  /* empty: it is not */
    uint16_t missed_port; /* that the document restricts; 0: it no longer selects the instance */
    bool lacks_http;      /* the document selects it, but works only for HTTP */
    bool follows_delete;  /* the agent will learn if the document is deleted */
};

struct instance_list {
    struct arena arena;
    struct instance *items;
    size_t count;
};

struct moves {
    struct agent_state *agent;
    struct instance_list now, next;
    struct self self;           /* its services are in `next`, and then in `now` */
    bool knows_past;            /* `now` lacks no instance that has served here */
    struct resource *selectors; /* may be NULL */
    char *stored;               /* the text of the file; NULL: not known */
};

#define EACH_INSTANCE(x, list)                                                                     \
    for (struct instance *x = (list)->items; x < (list)->items + (list)->count; x++)

static void instances_init(struct instance_list *l, size_t room)
{
    *l = (struct instance_list){0};
    arena_init(&l->arena);
    l->items = ARENA_ARRAY(&l->arena, room + 1, struct instance);
}

/* ---- on disk ---- */

static const struct state_file moves_file = {
    .name = "moves.json",
    .max_bytes = LIMIT_APPLY_BYTES,
    .if_unusable = "an edit of services.d since the last start is not compared with the policies",
    .if_unsaved = "a restart would not compare an edit of services.d with the policies",
    .is_array = true,
    .is_critical = true,
};

static const char *const kind_words[RESTRICTION_KINDS] = {
    [RESTRICTION_STRICT] = "strict", [RESTRICTION_ALLOW] = "allow",
    [RESTRICTION_TOKENS] = "tokens", [RESTRICTION_DENY] = "deny",
    [RESTRICTION_CUSTOM] = "custom", [RESTRICTION_EXTENSION] = "extensions",
    [RESTRICTION_LIMIT] = "limits"};

static void write_instance(struct json_writer *w, const struct instance *x)
{
    json_object(w, NULL);
    json_str(w, "namespace", x->ns);
    json_str(w, "name", x->name);
    json_str_if(w, "instance", x->id);
    json_str_if(w, "file", x->file);
    json_uint(w, "port", x->port);
    json_uint(w, "servicePort", x->service_port);
    json_uint(w, "namedPort", x->named_port);
    json_flag(w, "written", x->is_written);
    json_strf(w, "digest", "%llu", (unsigned long long)x->digest);
    json_strf(w, "appDigest", "%llu", (unsigned long long)x->app_digest);
    json_str(w, "acceptedNamespace", x->accepted_ns);
    json_flag(w, "newPort", x->has_new_port);
    json_uint(w, "formerPort", x->former_port);
    for (enum restriction_kind kind = 0; kind < RESTRICTION_KINDS; kind++) {
        const struct restriction *r = &x->restrictions.of[kind];

        if (r->names.n == 0)
            continue;
        json_object(w, kind_words[kind]);
        json_uint(w, "own", r->own);
        json_uint(w, "ofNamespace", r->of_namespace);
        json_str(w, "names", r->names);
        json_end(w);
    }
    json_end(w);
}

static uint16_t read_port(const struct node *n, const char *name)
{
    return (uint16_t)str_uint_or_zero(node_text(n, name), UINT16_MAX);
}

/* The texts of the result are those of `n`. */
static struct instance read_instance(const struct node *n)
{
    struct instance x = {.ns = node_text(n, "namespace"),
                         .name = node_text(n, "name"),
                         .id = node_text(n, "instance"),
                         .file = node_text(n, "file"),
                         .port = read_port(n, "port"),
                         .service_port = read_port(n, "servicePort"),
                         .named_port = read_port(n, "namedPort"),
                         .is_written = node_is_true(n, "written"),
                         .digest = str_uint_or_zero(node_text(n, "digest"), UINT64_MAX),
                         .app_digest = str_uint_or_zero(node_text(n, "appDigest"), UINT64_MAX),
                         .accepted_ns = node_text(n, "acceptedNamespace"),
                         .has_new_port = node_is_true(n, "newPort"),
                         .former_port = read_port(n, "formerPort")};

    for (enum restriction_kind kind = 0; kind < RESTRICTION_KINDS; kind++) {
        const struct node *r = node_path(n, kind_words[kind]);

        x.restrictions.of[kind] =
            (struct restriction){.own = (unsigned)node_uint(r, "own"),
                                 .of_namespace = (unsigned)node_uint(r, "ofNamespace"),
                                 .names = node_text(r, "names")};
    }
    return x;
}

static void store(struct moves *m)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (m->agent->settings.standalone_dir || m->agent->is_replaced)
        return;
    buf_init(&text, moves_file.max_bytes);
    json_array(&w, NULL);
    EACH_INSTANCE (x, &m->now)
        write_instance(&w, x);
    json_end(&w);
    if (!str_eq(buf_str(&text), str_from(m->stored)) &&
        state_file_update(m->agent->files, &moves_file, &text, NULL) == 0) {
        mem_free(m->stored);
        m->stored = str_dup(buf_str(&text));
    }
    buf_done(&text);
}

static void load(struct moves *m)
{
    struct state_dir *files = m->agent->files;
    struct state_json file;
    const struct node *root = state_file_load(files, &moves_file, &file);
    char path[PATH_MAX];

    instances_init(&m->now, root ? root->count : 0);
    for (const struct node *n = root ? root->first : NULL; n; n = n->next)
        NEXT_SLOT(m->now.items, m->now.count, root->count) =
            read_instance(node_copy(&m->now.arena, n));
    /* A host without a configuration has served nothing. */
    m->knows_past = root || unsaved_is_absent(state_dir_unsaved(files),
                                              state_file_path(files, "state.json", path));
    state_json_done(&file);
}

struct moves *moves_new(struct agent_state *a)
{
    struct moves *m = MEM_NEW(struct moves);

    m->agent = a;
    instances_init(&m->next, 0);
    if (a->settings.standalone_dir)
        instances_init(&m->now, 0);
    else
        load(m);
    return m;
}

void moves_free(struct moves *m)
{
    if (!m)
        return;
    arena_done(&m->now.arena);
    arena_done(&m->next.arena);
    resource_unref(m->selectors);
    mem_free(m->stored);
    mem_free(m);
}

void moves_take_selectors(struct moves *m, const struct resources *r)
{
    struct resource *next = map_get(&r->by_key, STR(SELECTORS_KEY));

    resource_unref(m->selectors);
    m->selectors = next ? resource_ref(next) : NULL;
}

/* ---- which instance has become which ---- */

static bool has_name(const struct instance *x, const struct local_service *s)
{
    return !s->is_gateway && str_eq(x->name, s->name) && str_eq(x->ns, s->ns);
}

static bool is_same_service(const struct instance *a, const struct instance *b)
{
    return str_eq(a->name, b->name) && str_eq(a->ns, b->ns);
}

static bool lists_service(const struct instance_list *l, const struct instance *x, bool at_port)
{
    EACH_INSTANCE (other, l) {
        if ((!at_port || other->named_port == x->named_port) && is_same_service(other, x))
            return true;
    }
    return false;
}

enum origin { UNRELATED, SAME_FILE, SAME_PORT, MOVED, UNMOVED };

/* `former` is of m->now, and `x` of `next`. */
static enum origin compare(const struct moves *m, const struct instance_list *next,
                           const struct instance *former, const struct instance *x)
{
    if (is_same_service(former, x)) {
        if (former->named_port == x->named_port)
            return UNMOVED;
        return (str_eq(former->id, x->id) || former->service_port == x->service_port) &&
                       !lists_service(next, former, true)
                   ? MOVED
                   : UNRELATED;
    }
    if (!former->is_written || !x->is_written)
        return UNRELATED;
    if (former->port == x->port)
        return lists_service(next, former, true) ? UNRELATED : SAME_PORT;
    return x->file.n && str_eq(former->file, x->file) && !lists_service(next, former, false) &&
                   !lists_service(&m->now, x, false)
               ? SAME_FILE
               : UNRELATED;
}

static const struct instance *find_origin(const struct moves *m, const struct instance_list *next,
                                          const struct instance *x)
{
    const struct instance *found = NULL;
    enum origin best = UNRELATED;

    EACH_INSTANCE (former, &m->now) {
        if (former->named_port == x->named_port && is_same_service(former, x))
            return former; /* as nearly always */
    }
    EACH_INSTANCE (former, &m->now) {
        const enum origin origin = compare(m, next, former, x);

        if (origin > best) {
            best = origin;
            found = former;
        }
    }
    return found;
}

static void inherit(struct instance *x, const struct instance *from, struct arena *a)
{
    const uint16_t accepted_port = from->has_new_port ? from->former_port : from->named_port;

    x->digest = from->digest;
    x->app_digest = from->app_digest;
    x->accepted_ns = arena_str(a, from->accepted_ns);
    x->restrictions = from->restrictions;
    for (enum restriction_kind kind = 0; kind < RESTRICTION_KINDS; kind++)
        x->restrictions.of[kind].names = arena_str(a, from->restrictions.of[kind].names);
    x->has_new_port = accepted_port != x->named_port;
    x->former_port = x->has_new_port ? accepted_port : 0;
}

static struct instance describe(const struct local_service *s, struct arena *a)
{
    return (struct instance){.ns = arena_str(a, s->ns),
                             .name = arena_str(a, s->name),
                             .id = arena_str(a, s->instance),
                             .port = s->port,
                             .service_port = s->service_port,
                             .named_port = container_port_named(&s->labels, s->port)};
}

static void list_declared(const struct local_set *local, struct instance_list *out)
{
    instances_init(out, local->service_count);
    for (size_t i = 0; i < local->service_count; i++) {
        struct instance x = describe(&local->services[i], &out->arena);

        x.is_written = i < local->written_count;
        x.file = x.is_written ? arena_str(&out->arena, local->files[i]) : STR_NONE;
        if (!local->services[i].is_gateway)
            NEXT_SLOT(out->items, out->count, local->service_count) = x;
    }
}

/* A standalone agent gets its new `local` after the compilation, and a replaced one never does. */
static void list_served(const struct agent_state *a, struct instance_list *out)
{
    instances_init(out, a->self.service_count);
    for (size_t i = 0; i < a->self.service_count; i++) {
        struct instance x = describe(&a->self.services[i], &out->arena);

        x.is_written = true;
        for (size_t k = a->local.written_count; k < a->local.service_count; k++)
            x.is_written &= a->local.services[k].port != x.port;
        if (!a->self.services[i].is_gateway)
            NEXT_SLOT(out->items, out->count, a->self.service_count) = x;
    }
}

static void follow_edit(const struct moves *m, struct instance_list *next)
{
    EACH_INSTANCE (x, next) {
        const struct instance *from = find_origin(m, next, x);

        if (from)
            inherit(x, from, &next->arena);
        else
            x->has_new_port = m->knows_past;
    }
}

/* ---- what the policies say ---- */

static bool is_tcp(const struct local_service *s)
{
    return app_protocol_of(s->protocol) == APP_TCP;
}

static uint64_t app_digest_of(const struct local_service *s)
{
    return xxh64(labels_get(&s->labels, STR("app")), xxh64(s->name, xxh64(s->ns, 0)));
}

/* The agent's own labels change by themselves. */
static uint64_t labels_digest_of(const struct local_service *s)
{
    uint64_t digest = xxh64(s->name, xxh64(s->ns, 0));

    for (size_t i = 0; i < s->labels.count; i++) {
        const struct label *l = &s->labels.items[i];

        if (!str_starts(l->key, STR("weft/")))
            digest += xxh64(l->value, xxh64(l->key, 1));
    }
    return digest;
}

static uint64_t digest_of(const struct local_service *s)
{
    return (labels_digest_of(s) + (is_tcp(s) ? 2 : 0)) | 1;
}

static bool misses(const struct catalog *c, const struct local_service *s, uint16_t port,
                   struct instance *x, struct arena *a)
{
    const struct object *o = port_policies_find_missed(c, s, port);

    if (o) {
        x->document = selectors_document_name(o, a);
        x->missed_port = port;
    }
    return o != NULL;
}

/* Does a document restrict a port that `x` stands for, but not its own? `x` is told which. */
static bool find_missed_port(const struct catalog *c, const struct local_service *s,
                             const struct instance_list *all, struct instance *x, struct arena *a)
{
    if (misses(c, s, x->former_port, x, a))
        return true;
    EACH_INSTANCE (other, all) {
        if (other->service_port == x->service_port && is_same_service(other, x) &&
            misses(c, s, other->named_port, x, a))
            return true;
    }
    return false;
}

/* A container is new whenever it starts, so the port of its service cannot close it. */
static bool is_uncovered(const struct catalog *c, const struct local_service *s,
                         const struct instance_list *all, struct instance *x, struct arena *a)
{
    return x->has_new_port && (find_missed_port(c, s, all, x, a) ||
                               (x->is_written && misses(c, s, x->service_port, x, a)));
}

/* Does `s`, as which `x` is now declared, lack a restriction that `x` had? `x` is told which. */
static bool loses_restriction(struct moves *m, const struct catalog *c, struct instance *x,
                              const struct local_service *s, const struct restrictions *now,
                              const struct restrictions *with_http)
{
    const bool has_same_namespace = str_eq(x->accepted_ns, x->ns);
    struct restrictions before = x->restrictions;

    x->follows_delete = x->app_digest == app_digest_of(s) &&
                        port_policies_drop_deleted(&before, c, m->selectors, &m->next.arena);
    x->document = port_policies_find_lost(&before, with_http, has_same_namespace);
    if (x->document.n == 0) {
        x->document = port_policies_find_lost(&before, now, has_same_namespace);
        x->lacks_http = x->document.n > 0;
    }
    return x->document.n > 0;
}

/* While an edit is under way, the port may still serve under the former name or labels. `names` has
 * room for all services. */
static void judge(struct moves *m, const struct candidate_index *documents, struct instance *x,
                  const struct local_service **names)
{
    const struct local_service *declared = NULL, *accepted = NULL;
    const struct catalog *c = documents->catalog;
    struct arena *a = &m->next.arena;
    struct restrictions now;
    size_t count = 0;

    for (size_t i = 0; i < m->self.service_count; i++) {
        const struct local_service *s = &m->self.services[i];

        if (s->port != x->port || s->is_gateway || s->lacks_rules)
            continue;
        NEXT_SLOT(names, count, m->self.service_count) = s;
        declared = has_name(x, s) ? s : declared;
        accepted = digest_of(s) == x->digest ? s : accepted;
    }
    if (!declared && !accepted)
        return;
    if (declared && !is_uncovered(c, declared, &m->next, x, a)) {
        x->has_new_port = false;
        x->former_port = 0;
    }
    if (!x->is_written || x->document.n)
        return;
    now = port_policies_list(documents, names, count, is_tcp(accepted ? accepted : declared), a);
    if (!accepted) {
        const struct restrictions with_http = port_policies_list(documents, names, count, false, a);

        if (loses_restriction(m, c, x, declared, &now, &with_http))
            return;
        accepted = declared;
    }
    x->digest = digest_of(accepted);
    x->app_digest = app_digest_of(accepted);
    x->accepted_ns = arena_str(a, accepted->ns);
    x->restrictions = now;
}

static bool is_declared(const struct instance_list *all, const struct local_service *s)
{
    EACH_INSTANCE (x, all) {
        if (x->port == s->port && has_name(x, s))
            return true;
    }
    return false;
}

/* A former port gets the new labels of its service too, but keeps the rules for its number. */
static bool must_close(const struct instance_list *all, const struct local_service *s)
{
    EACH_INSTANCE (x, all) {
        if (x->document.n && !s->is_gateway &&
            (x->port == s->port || (!x->missed_port && has_name(x, s) && !is_declared(all, s))))
            return true;
    }
    return false;
}

const struct self *moves_judge(struct moves *m, const struct catalog *c)
{
    const struct agent_state *a = m->agent;
    const size_t count = a->self.service_count;
    const struct local_service **names;
    struct candidate_index documents;
    struct local_service *marked;

    arena_done(&m->next.arena);
    if (a->settings.standalone_dir || a->is_replaced)
        list_served(a, &m->next);
    else
        list_declared(&a->local, &m->next);
    follow_edit(m, &m->next);
    m->self = a->self;
    names = ARENA_ARRAY(&m->next.arena, count + 1, const struct local_service *);
    candidates_init(&documents, c);
    EACH_INSTANCE (x, &m->next)
        judge(m, &documents, x, names);
    candidates_done(&documents);
    marked = ARENA_ARRAY(&m->next.arena, count + 1, struct local_service);
    for (size_t i = 0; i < count; i++) {
        marked[i] = a->self.services[i];
        marked[i].lacks_rules |= must_close(&m->next, &marked[i]);
    }
    m->self.services = marked;
    return &m->self;
}

void moves_commit(struct moves *m)
{
    arena_done(&m->now.arena);
    m->now = m->next;
    instances_init(&m->next, 0);
    m->knows_past = true;
    store(m);
}

/* ---- for the operator ---- */

#define MISSED_TEXT "%.*s restricts port %u of service %.*s/%.*s, but not its program at port %u"
#define MISSED_ARGS(x)                                                                             \
    STR_ARG((x)->document), (x)->missed_port, STR_ARG((x)->ns), STR_ARG((x)->name), (x)->named_port

/* Are these the name and the labels of a service whose rules the agent has? */
static bool has_rules(const struct agent_state *a, const struct local_service *s)
{
    const uint64_t digest = labels_digest_of(s);

    for (size_t i = 0; i < a->self.service_count; i++) {
        if (!a->self.services[i].lacks_rules && labels_digest_of(&a->self.services[i]) == digest)
            return true;
    }
    return false;
}

int moves_check(const struct moves *m, const struct local_set *next, struct err *err)
{
    const struct agent_state *a = m->agent;
    struct instance_list all;
    struct instance *x;
    int rc = 0;

    if (!a->snapshot)
        return 0;
    list_declared(next, &all);
    follow_edit(m, &all);
    x = all.items;
    for (size_t i = 0; i < next->service_count && rc == 0; i++) {
        const struct local_service *s = &next->services[i];

        if (s->is_gateway)
            continue;
        if (!lists_service(&m->now, x, true) && has_rules(a, s) &&
            is_uncovered(&a->catalog, s, &all, x, &all.arena))
            rc = err_set(err, ERR_INVALID, MISSED_TEXT ": first add that port to the document",
                         MISSED_ARGS(x));
        x++;
    }
    arena_done(&all.arena);
    return rc;
}

bool moves_is_closed(const struct moves *m, const struct local_service *s)
{
    return must_close(&m->now, s);
}

bool moves_release(struct moves *m, uint16_t port)
{
    bool has_any = false;

    EACH_INSTANCE (x, &m->now) {
        if (x->port != port || x->document.n == 0)
            continue;
        x->restrictions = (struct restrictions){0};
        x->has_new_port = false;
        has_any = true;
    }
    if (has_any) {
        agent_notify(m->agent, AGENT_INPUTS_CHANGED);
        agent_notify(m->agent, AGENT_STATUS_CHANGED);
    }
    return has_any;
}

/* The document may have come after the instance, which then is not closed. */
static void report_open(const struct moves *m, struct instance x, struct problems *p)
{
    const struct agent_state *a = m->agent;
    struct arena arena;

    arena_init(&arena);
    for (size_t i = 0; i < a->self.service_count; i++) {
        const struct local_service *s = &a->self.services[i];

        if (s->port == x.port && has_name(&x, s) && !s->lacks_rules &&
            (misses(&a->catalog, s, x.service_port, &x, &arena) ||
             find_missed_port(&a->catalog, s, &m->now, &x, &arena)))
            problems_add(p, PROBLEM_UNSAFE_DOCUMENT, MISSED_TEXT ": add that port to the document",
                         MISSED_ARGS(&x));
    }
    arena_done(&arena);
}

void moves_problems(const struct moves *m, struct problems *p)
{
    EACH_INSTANCE (x, &m->now) {
        if (x->document.n == 0)
            report_open(m, *x, p);
        else if (x->missed_port)
            problems_add(p, PROBLEM_PORT_CLOSED,
                         MISSED_TEXT ", which therefore serves nobody: add that port to the "
                                     "document, or undo the change",
                         MISSED_ARGS(x));
        else
            problems_add(
                p, PROBLEM_PORT_CLOSED,
                "service %.*s/%.*s serves nobody, because its new %s it from under %.*s%s, "
                "%sundo the change, or do without it by weft agent release --port %u",
                STR_ARG(x->ns), STR_ARG(x->name),
                x->lacks_http ? "protocol takes" : "name or labels take", STR_ARG(x->document),
                x->lacks_http ? ", which needs HTTP: set protocol = http"
                              : ": apply such a document for them",
                x->follows_delete ? "delete that document, " : "", x->port);
    }
}
