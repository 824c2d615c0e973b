/* `weft agent run --standalone DIR`: one proxy from files alone.
 *
 *     DIR/ *.yaml *.json *.ini    documents, checked together as one apply
 *     DIR/agent.ini, services.d/  as an ordinary agent has them
 *     DIR/certs/                  file_certs.h
 *
 * What a server does between documents and an agent (catalog_build, catalog_pick) is done here for the one agent there
 * is, which has subscribed to everything; the rest is agent_commit_catalog. A load is whole or not at all: certificates,
 * services.d and documents are read and checked first, and taken over only when the snapshot stands.
 *
 * Every change in the folders (inotify) and SIGHUP load again, DEBOUNCE_MS after the last one. A folder that went away
 * is looked for every WATCH_AGAIN_MS. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <unistd.h>

#include "cmd/agent/agent_private.h"
#include "cmd/agent/certs/file_certs.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/restart/report.h"
#include "cmd/agent/unsafe_files.h"
#include "cmd/cli/command.h"
#include "cmd/common/credential.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/vip.h"
#include "mesh/document/copy.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/format/encoding.h"
#include "mesh/format/ignore.h"
#include "mesh/kinds/curves.h"
#include "mesh/kinds/message_text.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/schema/identity.h"
#include "proxy/wire/tls.h"

#define DEBOUNCE_MS     100
#define DEBOUNCE_MAX_MS 1000
#define WATCH_AGAIN_MS  1000
#define DOMAIN          "cluster.local"
#define ROOT_NAMESPACE  "istio-system"
#define HOST_ID         "here" /* endpoints with it are reached in memory */

enum { NOTE_CHANGED = 1, NOTE_LOAD = 2, NOTE_WATCH = 4 };

struct standalone {
    struct agent *agent;
    struct task task;
    struct timer load_timer, watch_timer;
    struct watch changes; /* inotify; fd -1: there is none */
    int64_t first_ms;     /* of the changes that wait, 0: none */
    struct file_certs certs;
    struct unsafe_files unsafe;
    uint64_t revision;
    struct arena arena; /* the documents in force */
    struct catalog all; /* of them; the agent's catalog points into both */
    char digest[65];    /* of what a server would have sent; empty: nobody has asked yet */
    int64_t loaded_ms;
};

/* One load under way. */
struct load {
    struct standalone *s;
    struct arena arena, local_arena;
    struct arena text; /* what is read, with all its nodes */
    struct arena kept; /* the documents alone */
    struct findings findings;
    struct read_budget budget; /* for all files */
    struct object_list objects;
    struct file_certs certs;
    struct local_set local;
    struct map vips; /* address -> taken */
    struct catalog all, picked;
};

/* ---- reading ---- */

static void problem(struct load *l, const char *path, const char *text)
{
    findings_add(&l->findings, FIND_PARSE, SEVERITY_ERROR, "%s", text)->file =
        arena_str(l->findings.arena, str_from(path));
}

static void read_document(struct load *l, const char *name)
{
    struct str path =
        arena_printf(&l->arena, "%s/%s", l->s->agent->state.settings.standalone_dir, name);
    struct buf text;
    struct err err;

    buf_init(&text, LIMIT_APPLY_BYTES);
    if (file_read_within(path.p, &text, &err))
        problem(l, path.p, err.text);
    else if (documents_read(arena_str(&l->text, buf_str(&text)), path, &(struct documents_how){.budget = &l->budget},
                            &l->text, &l->objects, &l->findings))
        log_debug("%s has errors", path.p);
    buf_done(&text);
}

static void read_documents(struct load *l)
{
    const char *dir = l->s->agent->state.settings.standalone_dir;
    const char *ignore_path = arena_printf(&l->arena, "%s/" IGNORE_FILE, dir).p;
    char **names = NULL;
    struct buf ignore;
    size_t n = 0;
    struct err err;

    if (file_list(dir, document_endings, &names, &n, &err))
        problem(l, dir, err.text);
    buf_init(&ignore, IGNORE_BYTES);
    if (!file_is_absent(ignore_path) && file_read_within(ignore_path, &ignore, &err))
        problem(l, ignore_path, err.text);
    encoding_convert(&ignore);
    for (size_t i = 0; i < n && !read_budget_is_spent(&l->budget); i++) {
        if (strcmp(names[i], "agent.ini") != 0 && /* its settings */
            ignore_match(buf_str(&ignore), str_from(names[i]), false) != IGNORE_EXCLUDED)
            read_document(l, names[i]);
    }
    buf_done(&ignore);
    file_list_free(names, n);
    if (l->objects.count > LIMIT_APPLY_DOCUMENTS)
        findings_add(&l->findings, FIND_LIMIT, SEVERITY_ERROR, "more than %u documents in %s", LIMIT_APPLY_DOCUMENTS,
                     dir);
}

static bool knows_host(void *arg, struct str fqdn, struct str ns)
{
    const struct self *self = arg;

    (void)ns; /* any namespace's service may be a destination */
    for (size_t i = 0; i < self->service_count; i++) {
        if (!self->services[i].is_gateway && str_eq_nocase(self->services[i].fqdn, fqdn))
            return true;
    }
    return false;
}

static const char *lacks_hybrid_group(void *arg, const struct object *o)
{
    (void)arg, (void)o;
    return tls_has_hybrid_group() ? NULL : "this host";
}

static void check_documents(struct load *l)
{
    const struct validate_scope scope = {.domain = DOMAIN,
                                         .knows_host = knows_host,
                                         .check_credential = credential_check,
                                         .arg = &l->s->agent->state.self};

    validate_duplicates(&l->objects, &l->findings);
    message_text_check(&l->objects, l->objects.count, &l->findings);
    curves_check(&l->objects, l->objects.count, lacks_hybrid_group, NULL, &l->findings);
    validate_set(&l->objects, &scope, &l->findings);
    if (l->s->revision > 0)
        unsafe_files_refuse_new(&l->s->unsafe, &l->findings);
}

/* Checks have the nodes to point at; nobody else needs them, nor the text, which take several times the room. */
static void keep_documents(struct load *l)
{
    struct derivation *derived = derive(l->objects.items, l->objects.count, STR(DOMAIN), NULL);
    const struct object_list rules =
        derivation_rules(derived, l->objects.items, l->objects.count, &l->text);
    struct object_list kept = {0};

    for (size_t i = 0; i < rules.count; i++)
        object_list_add(&kept, &l->kept, object_copy(rules.items[i], &l->kept));
    derivation_free(derived);
    l->objects = kept;
    if (!l->findings.first) /* else they may quote it */
        arena_done(&l->text);
}

/* A service without a certificate serves plaintext only. */
static void check_identities(struct load *l)
{
    const struct self *self = &l->s->agent->state.self;

    for (size_t i = 0; i < self->service_count; i++) {
        if (!file_certs_has(&l->certs, self->services[i].identity))
            findings_add(&l->findings, FIND_WARNING, SEVERITY_WARNING,
                         "%s %.*s: no certificate in certs/ has the name %.*s, so mutual TLS with it fails",
                         self->services[i].is_gateway ? "gateway" : "service", STR_ARG(self->services[i].name),
                         STR_ARG(self->services[i].identity));
    }
}

/* ---- documents and own services become what this agent sees ---- */

static bool is_free(struct load *l, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    return !map_get(&l->vips, str_from(addr_format_ip(a, text)));
}

static void take(struct load *l, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    map_put(&l->vips, str_from(addr_format_ip(a, text)), l);
}

/* Stable as long as no other name has the same hash. Without capture nobody could use one. */
static void vip_of(void *arg, struct str ns, struct str fqdn, struct addr *vip4, struct addr *vip6)
{
    struct load *l = arg;
    struct str key;

    *vip4 = *vip6 = (struct addr){0};
    if (!l->s->agent->state.settings.capture)
        return;
    key = model_service_key(&l->arena, ns, fqdn);
    for (uint64_t i = 0; i < VIP_COUNT; i++) {
        vip_candidate(key, i, vip4, vip6);
        if (!is_free(l, vip4) || !is_free(l, vip6))
            continue;
        take(l, vip4);
        take(l, vip6);
        return;
    }
    *vip4 = *vip6 = (struct addr){0};
}

static struct registered *registered_rows(struct load *l)
{
    const struct self *self = &l->s->agent->state.self;
    struct registered *rows = ARENA_ARRAY(&l->arena, self->service_count + 1, struct registered);

    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];

        rows[i] = (struct registered){.service = *s,
                                      .host_id = self->host_id,
                                      .host = self->host,
                                      .address = model_service_address(s, &self->address),
                                      .weight = 1};
    }
    return rows;
}

/* Who has subscribed to everything. `wanted` is to be released. */
static struct viewer viewer_of(const struct agent *a, const struct catalog *all, struct map *wanted)
{
    map_init(wanted);
    for (size_t i = 0; i < all->service_count; i++)
        map_put(wanted, all->services[i]->key, all->services[i]);
    return (struct viewer){.ns = a->state.self.ns,
                           .services = a->state.self.services,
                           .service_count = a->state.self.service_count,
                           .subscriptions = wanted};
}

static void build_catalog(struct load *l)
{
    const struct agent *a = l->s->agent;
    const struct catalog_input in = {.objects = l->objects.items,
                                     .object_count = l->objects.count,
                                     .registered = registered_rows(l),
                                     .registered_count = a->state.self.service_count,
                                     .revision = l->s->revision + 1,
                                     .epoch = STR("standalone"),
                                     .trust_domain = str_from(a->state.member.trust_domain),
                                     .domain = str_from(a->state.member.domain),
                                     .root_namespace = str_from(a->state.member.root_namespace),
                                     .vip = vip_of,
                                     .vip_arg = l};
    struct viewer viewer;
    struct map wanted;

    catalog_build(&in, &l->all);
    viewer = viewer_of(a, &l->all, &wanted);
    catalog_pick(&l->all, &viewer, &l->picked);
    map_done(&wanted);
}

/* ---- one load ---- */

static void load_init(struct load *l, struct standalone *s)
{
    *l = (struct load){.s = s};
    arena_init(&l->arena);
    arena_init(&l->local_arena);
    arena_init(&l->text);
    arena_init(&l->kept);
    findings_init(&l->findings, &l->arena);
    map_init(&l->vips);
    catalog_init(&l->all);
    catalog_init(&l->picked);
}

static void load_done(struct load *l)
{
    catalog_done(&l->picked);
    catalog_done(&l->all);
    map_done(&l->vips);
    file_certs_done(&l->certs);
    arena_done(&l->local_arena);
    arena_done(&l->text);
    arena_done(&l->kept);
    arena_done(&l->arena);
}

static void read_certs(struct load *l)
{
    const struct agent *a = l->s->agent;
    struct str dir = arena_printf(&l->arena, "%s/certs", a->state.settings.standalone_dir);

    if (file_certs_read(dir.p, &l->certs, &l->findings))
        return;
    if (a->state.member.trust_domain && l->certs.trust_domain.n &&
        !str_eq(l->certs.trust_domain, str_from(a->state.member.trust_domain)))
        findings_add(&l->findings, FIND_CONFLICT, SEVERITY_ERROR,
                     "the certificates are of trust domain %.*s, and this agent was started in %s: restart it",
                     STR_ARG(l->certs.trust_domain), a->state.member.trust_domain);
}

/* Into the agent's hands, with what it had before in `former`, for the case that it cannot be built. */
static void take_self(struct load *l, struct self *former)
{
    struct agent *a = l->s->agent;

    *former = a->state.self;
    a->state.self.identity = arena_str(&l->local_arena, file_certs_caller(&l->certs));
    agent_build_self(a, &l->local, &l->local_arena);
}

/* The agent has `picked`, and what was in force before goes with the load. */
static void adopt(struct load *l)
{
    struct standalone *s = l->s;
    struct agent *a = s->agent;
    struct arena arena = a->services_arena, documents = s->arena;
    struct file_certs certs = s->certs;
    struct catalog all = s->all;

    catalog_init(&l->picked);
    s->revision++;
    s->digest[0] = '\0';
    s->arena = l->kept;
    l->kept = documents;
    s->all = l->all;
    l->all = all;
    a->services_arena = l->local_arena;
    a->state.local = l->local;
    l->local_arena = arena;
    s->certs = l->certs;
    l->certs = certs;
}

static int put_into_force(struct load *l)
{
    struct standalone *s = l->s;
    struct agent *a = s->agent;
    struct self former;
    bool fresh_certs = !file_certs_same(&s->certs, &l->certs);

    take_self(l, &former);
    check_documents(l);
    check_identities(l);
    if (l->findings.errors == 0) {
        keep_documents(l);
        build_catalog(l);
        if (fresh_certs) /* before the snapshot that names them */
            file_certs_apply(&l->certs, a->state.proxy);
        if (agent_commit_catalog(a, &l->picked, &l->findings) == 0) {
            adopt(l);
            unsafe_files_set(&s->unsafe, &l->findings);
            health_follow(a->parts.health);
        } else if (fresh_certs) {
            file_certs_apply(&s->certs, a->state.proxy);
        }
    }
    if (l->findings.errors == 0)
        return 0;
    a->state.self = former;
    return -1;
}

static int load(struct standalone *s, struct err *err)
{
    const struct agent *a = s->agent;
    struct load l;
    int rc = -1;

    load_init(&l, s);
    read_certs(&l);
    (void)services_read(a->state.settings.config_dir, &a->state.settings, model_local_address(&a->state.self),
                        &l.local_arena, &l.local,
                        &l.findings); /* problems are findings, here and below */
    read_documents(&l);
    if (l.findings.errors == 0)
        rc = put_into_force(&l);
    (void)command_findings(&l.findings, err); /* warnings too */
    if (rc == 0) {
        s->loaded_ms = loop_wall_ms(a->state.loop);
        log_info(
            "loaded %s revision=%llu documents=%zu services=%zu listeners=%zu certificates=%zu",
            a->state.settings.standalone_dir, (unsigned long long)s->revision, l.objects.count,
            a->state.local.service_count, a->state.local.listener_count, s->certs.count);
    }
    load_done(&l);
    return rc;
}

void standalone_reload(struct standalone *s)
{
    struct err err;

    s->first_ms = 0;
    timer_stop(&s->load_timer);
    s->agent->state.standalone_problem[0] = '\0';
    report_reloading(s->agent->report);
    if (load(s, &err)) {
        (void)snprintf(s->agent->state.standalone_problem,
                       sizeof(s->agent->state.standalone_problem), "%s", err.text);
        log_error("%s was not loaded, keeping revision %llu: %s",
                  s->agent->state.settings.standalone_dir, (unsigned long long)s->revision,
                  err.text);
    }
    report_soon(s->agent->report);
}

/* ---- changes ---- */

static bool watch_folder(struct standalone *s, const char *below)
{
    char path[PATH_MAX];

    (void)snprintf(path, sizeof(path), "%s%s", s->agent->state.settings.standalone_dir, below);
    return inotify_add_watch(s->changes.fd, path,
                             IN_CLOSE_WRITE | IN_CREATE | IN_DELETE | IN_MOVED_FROM | IN_MOVED_TO | IN_DELETE_SELF |
                                 IN_MOVE_SELF | IN_ONLYDIR) >= 0;
}

/* Again and again: a folder may have been put in the place of another. The same one twice is harmless. */
static bool watch_folders(struct standalone *s)
{
    (void)watch_folder(s, "/services.d"); /* they need not be there */
    (void)watch_folder(s, "/certs");
    return watch_folder(s, "");
}

static void changed(struct standalone *s)
{
    int64_t now = loop_now_ms(s->agent->state.loop);
    char events[4096];

    while (read(s->changes.fd, events, sizeof(events)) > 0)
        ; /* what changed does not matter, that it did is enough */
    if (!s->first_ms)
        s->first_ms = now;
    timer_set(&s->load_timer, MIN(now + DEBOUNCE_MS, s->first_ms + DEBOUNCE_MAX_MS));
}

static void run(struct task *t, unsigned notes)
{
    struct standalone *s = CONTAINER(t, struct standalone, task);

    if (notes & NOTE_CHANGED)
        changed(s);
    if (notes & NOTE_WATCH && watch_folders(s))
        timer_in(&s->load_timer, DEBOUNCE_MS); /* it is back */
    else if (notes & NOTE_WATCH)
        timer_in(&s->watch_timer, WATCH_AGAIN_MS);
    if (!(notes & NOTE_LOAD))
        return;
    if (!watch_folders(s))
        timer_in(&s->watch_timer, WATCH_AGAIN_MS);
    standalone_reload(s);
}

static void watch_changes(struct standalone *s)
{
    int fd = inotify_init1(IN_NONBLOCK | IN_CLOEXEC);

    if (fd < 0) {
        log_warn("changes of files are not seen, send SIGHUP after them: %s", strerror(errno));
        return;
    }
    watch_init(&s->changes, &s->task, fd, NOTE_CHANGED, 0);
    watch_want(&s->changes, true, false);
    if (!watch_folders(s))
        timer_in(&s->watch_timer, WATCH_AGAIN_MS);
}

/* ---- pages ---- */

/* It takes as long as a load of old, and few ask. */
static void find_digest(struct standalone *s)
{
    struct resources view;
    struct viewer viewer;
    struct buf digest;
    struct map wanted;

    resources_init(&view);
    viewer = viewer_of(s->agent, &s->all, &wanted);
    catalog_view(&s->all, &viewer, &view);
    buf_init(&digest, sizeof(s->digest));
    resources_digest(&view, &digest);
    str_fit(s->digest, sizeof(s->digest), buf_str(&digest));
    buf_done(&digest);
    map_done(&wanted);
    resources_done(&view);
}

static void write_status(struct agent *a, struct json_writer *w, const char *name)
{
    struct standalone *s = a->standalone;

    if (!s->digest[0])
        find_digest(s);
    json_object(w, name);
    json_cstr(w, "folder", a->state.settings.standalone_dir);
    json_cstr(w, "digest", s->digest);
    json_time(w, "loaded", s->loaded_ms);
    json_cstr(w, "problem", a->state.standalone_problem);
    json_end(w);
}

/* ---- life ---- */

/* A member of a mesh of its own: what a join would have said. */
static int be_member(struct standalone *s, struct err *err)
{
    struct agent_member *m = &s->agent->state.member;
    char name[HOST_NAME_MAX + 1] = "localhost";
    struct load l;
    int rc = 0;

    load_init(&l, s);
    read_certs(&l);
    if (l.findings.errors)
        rc = command_findings(&l.findings, err);
    (void)gethostname(name, sizeof(name) - 1); /* it then stays localhost */
    m->host_id = str_dup(STR(HOST_ID));
    m->name = str_dup(str_from(name));
    m->address = str_dup(STR_NONE);
    m->trust_domain = str_dup(l.certs.trust_domain.n ? l.certs.trust_domain : STR(DOMAIN));
    m->domain = str_dup(STR(DOMAIN));
    m->root_namespace = str_dup(STR(ROOT_NAMESPACE));
    load_done(&l);
    return rc;
}

struct standalone *standalone_new(struct agent *a, struct err *err)
{
    struct standalone *s = mem_zalloc(sizeof(*s));

    s->agent = a;
    s->changes.fd = -1;
    arena_init(&s->arena);
    catalog_init(&s->all);
    task_init(&s->task, a->state.loop, run);
    timer_init(&s->load_timer, &s->task, NOTE_LOAD);
    timer_init(&s->watch_timer, &s->task, NOTE_WATCH);
    a->parts.file_certs = &s->certs;
    a->parts.standalone_json = write_status;
    if (be_member(s, err) == 0)
        return s;
    standalone_free(s);
    return NULL;
}

int standalone_start(struct standalone *s, struct err *err)
{
    if (load(s, err))
        return -1;
    watch_changes(s);
    return 0;
}

void standalone_free(struct standalone *s)
{
    if (!s)
        return;
    if (s->changes.fd >= 0)
        watch_close(&s->changes);
    timer_stop(&s->load_timer);
    timer_stop(&s->watch_timer);
    task_forget(&s->task);
    file_certs_done(&s->certs);
    unsafe_files_done(&s->unsafe);
    catalog_done(&s->all);
    arena_done(&s->arena);
    mem_free(s);
}
