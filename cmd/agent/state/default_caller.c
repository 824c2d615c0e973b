#include "cmd/agent/state/default_caller.h"

#include "cmd/agent/state/state_file.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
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

static void replace(struct str *to, struct str text)
{
    str_free(*to);
    *to = text.n ? str_copy(text) : STR_NONE;
}

/* ---- on disk ---- */

static void load(struct default_caller *d)
{
    struct state_json file;
    const struct node *root = state_file_load(d->agent->files, &caller_file, &file);
    const struct node *names = root ? node_get(root, STR("declared")) : NULL;

    if (root) {
        replace(&d->service, node_text(root, "service"));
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

/* Returns true if the names have changed. */
static bool note_declared(struct default_caller *d, struct arena *a)
{
    const struct local_set *local = &d->agent->local;
    struct map before = d->declared;
    bool has_changed = false;

    map_init(&d->declared);
    for (size_t i = 0; i < local->service_count; i++) {
        struct str name = name_of(&local->services[i], a);

        if (str_eq(label_of(&local->services[i]), STR("false")) ||
            is_common(d, &local->services[i], a))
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

void default_caller_choose(struct default_caller *d, const struct local_service *services,
                           size_t count)
{
    const struct local_service *usual, *chosen;
    bool has_changed = false;
    struct str marked = STR_NONE;
    struct arena a;

    if (!d)
        return;
    arena_init(&a);
    services = mark_common(d, services, count, &a);
    usual = model_caller(services, count, STR_NONE).service;
    usual = usual && !usual->is_gateway ? usual : NULL;
    chosen = usual && label_of(usual).n ? usual : find_remembered(d, services, count, &a);
    if (!chosen && usual && is_first(d, name_of(usual, &a)))
        chosen = usual;
    if (chosen || usual)
        marked = name_of(chosen ? chosen : usual, &a);
    if (chosen && usual && str_eq(marked, name_of(usual, &a)))
        marked = STR_NONE;
    if (chosen || !str_eq(marked, d->marked))
        problem_clear_on(STR(NOTE), PROBLEM_NOTE_SETTINGS);
    if (!chosen && usual && !str_eq(marked, d->marked))
        report_not_taken(marked);
    replace(&d->marked, marked);
    d->is_host = !chosen;
    if (chosen) {
        has_changed = d->is_host_used || !str_eq(d->service, name_of(chosen, &a));
        replace(&d->service, name_of(chosen, &a));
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
    map_done(&d->declared);
    mem_free(d);
}
