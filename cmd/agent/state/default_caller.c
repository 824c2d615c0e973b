#include "cmd/agent/state/default_caller.h"

#include "cmd/agent/disk/state_file.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/ini.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/service_name.h"

#define NOTE "default caller"

/* Names are "NAMESPACE/NAME". */
struct default_caller {
    struct agent_state *agent;
    struct str service;  /* the last one that was chosen; it may be absent now. Owned */
    struct map declared; /* the names at the last choice */
    bool is_host_used;   /* calls have been made as the host since then */
    bool is_host;        /* the present choice */
    struct str marked;   /* the service that gets the label, or empty. Owned */
    struct str written;  /* calls_as of IDENTITY_FILE at the last reload, or empty. Owned */
};

static const struct state_file caller_file = {
    .name = DEFAULT_CALLER_FILE,
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "a host with several services calls as itself",
    .if_unsaved = "a restart may change the identity of this host's calls",
};

static struct str name_of(const struct local_service *s, struct arena *a)
{
    return arena_printf(a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name));
}

static struct str label_of(const struct local_service *s)
{
    return labels_get(&s->labels, STR(DEFAULT_CALLER_LABEL));
}

static void add_label(struct local_service *s, struct str value, struct arena *a)
{
    struct label *items = ARENA_ARRAY(a, s->labels.count + 1, struct label);

    for (size_t i = 0; i < s->labels.count; i++)
        items[i] = s->labels.items[i];
    items[s->labels.count++] = (struct label){STR(DEFAULT_CALLER_LABEL), value};
    s->labels.items = items;
}

static bool is_listed(const struct local_service *s, struct str list)
{
    struct str one;

    while (str_next(&list, ',', &one)) {
        const struct service_name name = service_name_read(str_trim(one));

        if (service_name_is(&name, s))
            return true;
    }
    return false;
}

/* Every host may have the identity of a common service, so it counts as default_caller = false,
 * unless the host already calls as that service. */
static bool is_common(const struct default_caller *d, const struct local_service *s,
                      struct arena *a)
{
    return !s->is_gateway && label_of(s).n == 0 &&
           is_listed(s, str_from(d->agent->member.common_services)) &&
           !str_eq(name_of(s, a), d->service);
}

/* ---- on disk ---- */

static void load(struct default_caller *d)
{
    struct state_json file;
    const struct node *root = state_file_load(d->agent->files, &caller_file, &file);
    const struct node *names = root ? node_get(root, STR("declared")) : NULL;

    if (root) {
        str_replace(&d->service, node_text(root, "service"));
        d->is_host_used = node_is_true(root, "hostUsed");
    }
    for (const struct node *n = names ? names->first : NULL; n; n = n->next)
        map_put(&d->declared, n->text, d);
    state_json_done(&file);
}

static void save(const struct default_caller *d)
{
    const struct map_entry *e;
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (d->agent->is_replaced)
        return;
    buf_init(&text, caller_file.max_bytes);
    json_object(&w, NULL);
    json_str(&w, "service", d->service);
    json_bool(&w, "hostUsed", d->is_host_used);
    json_array(&w, "declared");
    for (size_t i = 0; (e = map_each(&d->declared, &i));)
        json_str(&w, NULL, e->key);
    json_end(&w);
    json_end(&w);
    (void)state_file_save(d->agent->files, &caller_file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

static bool parse_file(struct str text, struct arena *a, struct str *calls_as)
{
    struct ini_section *s = NULL;
    struct service_name name;
    struct findings f;
    struct str value;

    findings_init(&f, a);
    if (ini_read(text, STR(IDENTITY_FILE), a, &s, &f) || !s || s->next ||
        !str_eq(s->title, STR("identity")) || !s->first || s->first->next ||
        !str_eq(s->first->key, STR("calls_as")))
        return false;
    value = str_trim(ini_cut_comment(s->first->text));
    name = service_name_read(value);
    if (!service_name_ok(&name) || name.instance.n)
        return false;
    *calls_as = str_eq(value, STR(CALLS_AS_HOST))
                    ? STR(CALLS_AS_HOST)
                    : arena_printf(a, "%.*s/%.*s", STR_ARG(name.ns), STR_ARG(name.service));
    return true;
}

static const char *path_of(const char *config_dir, struct arena *a)
{
    return arena_printf(a, "%s/" IDENTITY_FILE, config_dir).p;
}

/* Read calls_as of IDENTITY_FILE, with a namespace. It is empty if there is no such file. */
static int read_file(const char *config_dir, struct arena *a, struct str *calls_as, struct err *err)
{
    const char *path = path_of(config_dir, a);
    struct buf text;
    int rc;

    *calls_as = STR_NONE;
    if (file_is_absent(path))
        return 0;
    buf_init(&text, LIMIT_API_BODY_BYTES);
    rc = file_read(path, &text, err);
    if (rc == 0 && !parse_file(buf_str(&text), a, calls_as))
        rc = err_set(err, ERR_INVALID,
                     "%s: write the section [identity] with one key, calls_as = host or calls_as = "
                     "[NAMESPACE/]SERVICE",
                     path);
    buf_done(&text);
    return rc;
}

int default_caller_reload(struct default_caller *d, struct err *err)
{
    struct str calls_as;
    struct arena a;
    int rc;

    if (!d)
        return 0;
    arena_init(&a);
    rc = read_file(d->agent->settings.config_dir, &a, &calls_as, err);
    if (rc == 0)
        str_replace(&d->written, calls_as);
    arena_done(&a);
    return rc;
}

/* ---- the choice ---- */

static const struct local_service *find_remembered(const struct default_caller *d,
                                                   const struct local_service *services,
                                                   size_t count, struct arena *a)
{
    for (size_t i = 0; i < count; i++) {
        const struct local_service *s = &services[i];

        if (!s->is_gateway && !model_has_callers(s) && label_of(s).n == 0 &&
            str_eq(name_of(s, a), d->service))
            return s;
    }
    return NULL;
}

/* Is it the host's first service, or has it just replaced the chosen one? */
static bool is_first(const struct default_caller *d, struct str name)
{
    return !d->is_host_used && !map_get(&d->declared, name) &&
           (d->service.n > 0 || d->declared.count == 0);
}

/* Returns true if the names have changed. A tentative service can still become the first. */
static bool note_declared(struct default_caller *d, struct arena *a)
{
    const struct local_set *local = &d->agent->local;
    struct map before = d->declared;
    bool has_changed = false;

    map_init(&d->declared);
    for (size_t i = 0; i < local->service_count; i++) {
        struct str name = name_of(&local->services[i], a);

        if (str_eq(label_of(&local->services[i]), STR("false")) ||
            is_common(d, &local->services[i], a) || local->services[i].is_tentative)
            continue;
        has_changed |= !map_get(&before, name);
        map_put(&d->declared, name, d);
    }
    has_changed |= before.count != d->declared.count;
    map_done(&before);
    return has_changed;
}

/* `name` is the service that model_caller() would have taken. */
static void report_not_taken(struct str name)
{
    log_info("calls keep the identity of the host, and do not get that of %.*s", STR_ARG(name));
    problem_raise_on(STR(NOTE), PROBLEM_NOTE_SETTINGS,
                     "calls from this host keep the host's identity; to give them that of service "
                     "%.*s, set default_caller = true where that service is defined",
                     STR_ARG(name));
}

static const struct local_service *mark_common(const struct default_caller *d,
                                               const struct local_service *services, size_t count,
                                               struct arena *a)
{
    struct local_service *copies = ARENA_ARRAY(a, count + 1, struct local_service);

    for (size_t i = 0; i < count; i++) {
        copies[i] = services[i];
        if (is_common(d, &copies[i], a))
            add_label(&copies[i], STR("false"), a);
    }
    return copies;
}

/* Put the choice of IDENTITY_FILE in the place of the remembered one. A service that this host does
 * not have leaves it the host's identity. Returns true if that is a change. */
static bool follow_file(struct default_caller *d)
{
    const struct str service = str_eq(d->written, STR(CALLS_AS_HOST)) ? STR_NONE : d->written;

    if (!d->written.n || str_eq(d->service, service))
        return false;
    str_replace(&d->service, service);
    return true;
}

void default_caller_choose(struct default_caller *d, const struct local_service *services,
                           size_t count)
{
    const struct local_service *usual, *chosen;
    bool has_changed;
    struct str marked = STR_NONE;
    struct arena a;

    if (!d)
        return;
    arena_init(&a);
    has_changed = follow_file(d);
    services = mark_common(d, services, count, &a);
    usual = model_caller(services, count, STR_NONE).service;
    usual = usual && !usual->is_gateway ? usual : NULL;
    chosen = usual && label_of(usual).n ? usual : find_remembered(d, services, count, &a);
    if (!chosen && usual && !d->written.n && is_first(d, name_of(usual, &a)))
        chosen = usual;
    if (chosen || usual)
        marked = name_of(chosen ? chosen : usual, &a);
    if (chosen && usual && str_eq(marked, name_of(usual, &a)))
        marked = STR_NONE;
    if (chosen || !str_eq(marked, d->marked))
        problem_clear_on(STR(NOTE), PROBLEM_NOTE_SETTINGS);
    if (!chosen && usual && !str_eq(marked, d->marked) && !d->agent->is_replaced)
        report_not_taken(marked);
    str_replace(&d->marked, marked);
    d->is_host = !chosen;
    if (chosen) {
        has_changed |= d->is_host_used || !str_eq(d->service, name_of(chosen, &a));
        str_replace(&d->service, name_of(chosen, &a));
        d->is_host_used = false;
    }
    if (note_declared(d, &a) || has_changed)
        save(d);
    arena_done(&a);
}

void default_caller_mark(const struct default_caller *d, struct local_service *s, struct arena *a)
{
    if (d && is_common(d, s, a))
        add_label(s, STR("false"), a);
    else if (d && d->marked.n > 0 && str_eq(name_of(s, a), d->marked))
        add_label(s, d->is_host ? STR("false") : STR("true"), a);
}

bool default_caller_is_open(const struct local_service *services, size_t count,
                            struct str common_services)
{
    const struct local_service *first = NULL;
    bool has_several = false;

    for (size_t i = 0; i < count; i++) {
        const struct local_service *s = &services[i];

        if (str_eq(label_of(s), STR("true")))
            return false;
        if (s->is_gateway || model_has_callers(s) || label_of(s).n || is_listed(s, common_services))
            continue;
        first = first ? first : s;
        has_several |= !str_eq(s->name, first->name) || !str_eq(s->ns, first->ns);
    }
    return has_several;
}

void default_caller_note_call(struct default_caller *d)
{
    if (!d || !d->is_host || d->is_host_used)
        return;
    d->is_host_used = true;
    save(d);
}

static struct str choice_of(const struct default_caller *d)
{
    return d->is_host ? STR(CALLS_AS_HOST) : d->service;
}

/* Is the choice one that no file shows? A command may have written the file since the reload. */
static bool is_unwritten(const struct default_caller *d, struct arena *a)
{
    return d->marked.n > 0 && file_is_absent(path_of(d->agent->settings.config_dir, a));
}

void default_caller_json(const struct default_caller *d, struct json_writer *w)
{
    struct arena a;

    if (!d)
        return;
    arena_init(&a);
    json_object(w, "defaultCaller");
    json_str(w, "name", choice_of(d));
    if (is_unwritten(d, &a))
        json_cstr(w, "unwrittenTo", path_of(d->agent->settings.config_dir, &a));
    json_end(w);
    arena_done(&a);
}

void default_caller_problems(const struct default_caller *d, struct problems *p)
{
    struct arena a;

    if (!d)
        return;
    arena_init(&a);
    if (is_unwritten(d, &a))
        problems_note(
            p,
            "this host's programs call as %.*s because they did so earlier, which no file "
            "says: sudo weft agent reload writes it to " IDENTITY_FILE,
            STR_ARG(d->is_host ? STR("the host") : d->service));
    else if (d->is_host && d->written.n && !str_eq(d->written, STR(CALLS_AS_HOST)))
        problems_add(p, PROBLEM_NOTE_SETTINGS,
                     "this host's programs call as the host, because %.*s is not a service here or "
                     "is limited to its own callers: correct calls_as in " IDENTITY_FILE,
                     STR_ARG(d->written));
    arena_done(&a);
}

struct str default_caller_predict(const struct agent_settings *settings,
                                  const struct agent_member *member, const struct local_set *local,
                                  struct arena *a)
{
    struct agent_state agent = {.settings = *settings,
                                .member = *member,
                                .local = *local,
                                .files = state_dir_new(settings->state_dir),
                                .is_replaced = true}; /* so it saves nothing */
    struct default_caller *d = default_caller_new(&agent);
    struct str choice = STR_NONE;
    struct err ignored; /* the agent reports it */

    if (default_caller_reload(d, &ignored) == 0) {
        default_caller_choose(d, local->services, local->service_count);
        choice = arena_str(a, choice_of(d));
    }
    default_caller_free(d);
    state_dir_free(agent.files);
    return choice;
}

struct default_caller *default_caller_new(struct agent_state *a)
{
    struct default_caller *d = MEM_NEW(struct default_caller);

    d->agent = a;
    map_init(&d->declared);
    load(d);
    return d;
}

void default_caller_free(struct default_caller *d)
{
    if (!d)
        return;
    str_free(d->service);
    str_free(d->marked);
    str_free(d->written);
    map_done(&d->declared);
    mem_free(d);
}
