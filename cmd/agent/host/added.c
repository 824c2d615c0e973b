#include "cmd/agent/host/added.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/schema/service_name.h"

/* Suffixes of an empty file beside that of a service which no server has accepted yet. */
#define NEW     ".new"
#define REFUSED ".refused"

static unsigned refuse(struct buf *report, const char *why)
{
    buf_printf(report, "%s\n", why);
    return 422;
}

/* The parts of a name are DNS labels, so they are safe in a file name. */
static struct str file_of(const struct service_name *n, struct arena *a)
{
    return arena_printf(a, "%.*s.%.*s%s%.*s.ini", STR_ARG(n->ns), STR_ARG(n->service),
                        n->instance.n ? "." : "", STR_ARG(n->instance));
}

static const char *path_of(const char *state_dir, struct str file, const char *suffix,
                           struct arena *a)
{
    return arena_printf(a, "%s/" SERVICES_ADDED "/%.*s%s", state_dir, STR_ARG(file), suffix).p;
}

static struct str file_of_service(const struct local_service *s, struct arena *a)
{
    return file_of(&(struct service_name){s->ns, s->name, s->instance}, a);
}

static bool has_file(const char *state_dir, const struct local_service *s, const char *suffix)
{
    struct arena a;
    bool has;

    arena_init(&a);
    has = file_exists(path_of(state_dir, file_of_service(s, &a), suffix, &a));
    arena_done(&a);
    return has;
}

bool added_has(const char *state_dir, const struct local_service *s)
{
    return has_file(state_dir, s, "");
}

/* ---- services that no server has accepted yet ---- */

static void remove_marks(const char *state_dir, struct str file, struct arena *a)
{
    const char *const paths[] = {path_of(state_dir, file, NEW, a),
                                 path_of(state_dir, file, REFUSED, a)};

    for (size_t i = 0; i < COUNT(paths); i++) {
        if (unlink(paths[i]) && errno != ENOENT)
            log_error("%s cannot be removed: %s", paths[i], strerror(errno));
    }
}

/* Does the agent have the service of this file already, as from a file that it replaces? */
static bool is_declared(const struct agent_state *a, struct str file, struct arena *arena)
{
    for (size_t i = 0; i < a->local.written_count; i++) {
        if (str_eq(file_of_service(&a->local.services[i], arena), file))
            return true;
    }
    return false;
}

/* A service may leave services.d while it is refused. */
static void remove_stale_marks(const struct agent_state *a)
{
    struct arena arena;
    DIR *folder;

    arena_init(&arena);
    folder = opendir(path_of(a->settings.state_dir, STR(""), "", &arena));
    for (const struct dirent *e; folder && (e = readdir(folder));) {
        const struct str name = str_from(e->d_name);
        const struct str file = str_sub(name, 0, name.n - MIN(name.n, strlen(REFUSED)));

        if (str_ends(name, STR(REFUSED)) && !is_declared(a, file, &arena))
            remove_marks(a->settings.state_dir, file, &arena);
    }
    if (folder)
        (void)closedir(folder);
    arena_done(&arena);
}

void added_mark_tentative(struct agent_state *a)
{
    const char *dir = a->settings.state_dir;

    remove_stale_marks(a);
    for (size_t i = 0; i < a->local.written_count; i++) {
        struct local_service *s = &a->local.services[i];

        s->is_tentative = (added_has(dir, s) && has_file(dir, s, NEW)) || has_file(dir, s, REFUSED);
    }
}

bool added_make_tentative(const struct agent_state *a, struct local_service *s)
{
    const char *dir = a->settings.state_dir;
    struct arena arena;
    struct err err;

    arena_init(&arena);
    if (file_mkdirs(arena_printf(&arena, "%s/" SERVICES_ADDED, dir).p, 0700, &err) ||
        file_write(path_of(dir, file_of_service(s, &arena), REFUSED, &arena), STR_NONE, 0600, &err))
        log_error("the port of a refused service stays closed: %s", err.text);
    else
        s->is_tentative = true;
    arena_done(&arena);
    return s->is_tentative;
}

/* Has the server said that the ports of refused services of services.d must be closed? */
static bool must_close(const struct agent_state *a, const struct local_service *s)
{
    return a->uplink && a->uplink->refusals[0] && !a->uplink->never_revoked &&
           agent_is_refused(a, s) && !added_has(a->settings.state_dir, s);
}

void added_follow_server(struct agent_state *a)
{
    const char *dir = a->settings.state_dir;

    for (size_t i = 0; !a->is_replaced && i < a->local.written_count; i++) {
        struct local_service *s = &a->local.services[i];
        struct arena arena;
        struct str file;

        if (!s->is_tentative)
            continue;
        arena_init(&arena);
        file = file_of_service(s, &arena);
        if (agent_is_refused(a, s) && !must_close(a, s)) {
            /* It may be renamed already. If not, an outage of the server closes the port. */
            (void)rename(path_of(dir, file, NEW, &arena), path_of(dir, file, REFUSED, &arena));
        } else if (must_close(a, s) || coverage_status(a->coverage, s) == COVERAGE_KNOWN ||
                   (coverage_is_blocked(a->coverage, s) && !has_file(dir, s, REFUSED))) {
            remove_marks(dir, file, &arena);
            s->is_tentative = false;
        }
        arena_done(&arena);
    }
}

/* ---- changes ---- */

/* A key must not start another line or section. */
static bool is_key(struct str key)
{
    for (size_t i = 0; i < key.n; i++) {
        if (key.p[i] <= ' ' || key.p[i] >= 0x7f || strchr("=;#", key.p[i]))
            return false;
    }
    return key.n > 0 && key.p[0] != '[' && !str_eq(key, STR("namespace")) &&
           !str_eq(key, STR("instance"));
}

static const char *write_keys(const struct service_name *n, const struct node *keys,
                              struct buf *out)
{
    struct json_writer w = json_writer(out);

    buf_printf(out, "[service %.*s]\nnamespace = %.*s\n", STR_ARG(n->service), STR_ARG(n->ns));
    if (n->instance.n)
        buf_printf(out, "instance = %.*s\n", STR_ARG(n->instance));
    for (const struct node *k = keys->first; k; k = k->next) {
        if (!is_key(k->key))
            return "a key is not one of services.d; write the namespace and the instance in the "
                   "name, as in shop/web@blue";
        if (k->kind == NODE_MAP || k->kind == NODE_LIST || k->kind == NODE_NULL)
            return "each value is a text, a number, true or false";
        buf_printf(out, "%.*s = ", STR_ARG(k->key));
        json_str(&w, NULL, k->text); /* strings in INI files are quoted as in JSON */
        buf_addc(out, '\n');
    }
    return out->failed ? "that is too long" : NULL;
}

/* Validate the change as a reload would. */
static bool is_valid(const struct agent_state *a, const struct services_change *change,
                     struct arena *arena, struct buf *report)
{
    struct local_set ignored;
    struct findings f;

    findings_init(&f, arena);
    if (services_read_changed(a->settings.config_dir, &a->settings, &a->self.address, change, arena,
                              &ignored, &f) == 0)
        return true;
    for (const struct finding *x = f.first; x; x = x->next) {
        if (str_eq(x->file, change->said)) /* the caller has not seen the generated lines */
            finding_print_text(x, report);
        else
            finding_print(x, report);
        buf_addc(report, '\n');
    }
    return false;
}

/* Write or remove the file, and reload. A failure restores the previous file. */
static unsigned apply(struct agent_state *a, const struct services_change *c, struct arena *arena,
                      struct buf *report)
{
    struct str folder = arena_printf(arena, "%s/" SERVICES_ADDED, a->settings.state_dir);
    const char *path = path_of(a->settings.state_dir, c->file, "", arena);
    const char *mark = path_of(a->settings.state_dir, c->file, NEW, arena);
    struct buf before;
    struct err err;
    bool had, failed;

    buf_init(&before, LIMIT_API_BODY_BYTES);
    had = !file_is_absent(path);
    if (had && file_read(path, &before, &err))
        failed = true; /* the change could not be undone */
    else if (c->text.n)
        failed =
            file_mkdirs(folder.p, 0700, &err) ||
            (!had && !is_declared(a, c->file, arena) && file_write(mark, STR_NONE, 0600, &err)) ||
            file_write(path, c->text, 0600, &err);
    else
        failed = unlink(path) && err_errno(&err, ERR_IO, "%s", path);
    if (!failed && agent_reload(a, &err)) {
        struct err again;

        failed = true;
        if (had ? file_write(path, buf_str(&before), 0600, &again) : unlink(path))
            buf_printf(report, "%s is not as it was before\n", path);
        (void)agent_reload(a, &again); /* a failure is logged and shown in the status */
    }
    buf_done(&before);
    if (file_is_absent(path))
        remove_marks(a->settings.state_dir, c->file, arena);
    if (failed)
        buf_printf(report, "%s\n", err.text);
    return failed ? 503 : 200;
}

unsigned added_put(struct agent_state *a, struct str name, struct str keys, struct buf *report)
{
    struct services_change c = {.said = name};
    const struct service_name n = service_name_read(name);
    struct arena arena;
    struct node *root;
    struct buf text;
    struct err err;
    const char *why;
    unsigned status;

    if (a->settings.standalone_dir)
        return refuse(report, "a standalone agent has its services in services.d");
    if (!service_name_ok(&n))
        return refuse(
            report,
            "a service is [NAMESPACE/]NAME[@INSTANCE], each of lower case letters, digits and '-'");
    arena_init(&arena);
    buf_init(&text, LIMIT_API_BODY_BYTES);
    if (json_read(keys, &arena, &root, &err))
        why = err.text;
    else
        why = root->kind == NODE_MAP ? write_keys(&n, root, &text)
                                     : "the keys of a service are a JSON object";
    c.file = file_of(&n, &arena);
    c.text = buf_str(&text);
    if (why)
        status = refuse(report, why);
    else
        status = is_valid(a, &c, &arena, report) ? apply(a, &c, &arena, report) : 422;
    buf_done(&text);
    arena_done(&arena);
    return status;
}

unsigned added_remove(struct agent_state *a, struct str name, struct buf *report)
{
    struct services_change c = {.said = name};
    const struct service_name n = service_name_read(name);
    struct arena arena;
    unsigned status = 404;

    arena_init(&arena);
    if (service_name_ok(&n))
        c.file = file_of(&n, &arena);
    if (c.file.n && !file_is_absent(path_of(a->settings.state_dir, c.file, "", &arena)))
        status = apply(a, &c, &arena, report);
    else
        buf_printf(report,
                   "%.*s was not added by weft service add: if a file of services.d has it, remove "
                   "it there and reload\n",
                   STR_ARG(name));
    arena_done(&arena);
    return status;
}
