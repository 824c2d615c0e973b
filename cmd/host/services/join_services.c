#include "cmd/host/services/join_services.h"

#include <stdio.h>
#include <sys/stat.h>

#include "cmd/agent/ports/app_address.h"
#include "cmd/agent/state/default_caller.h"
#include "cmd/agent/state/state.h"
#include "cmd/host/services/identity_file.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/listening.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/service_name.h"

#define FILE_BYTES 1024u /* more than any file that is written here */

struct wanted {
    struct service_name name;
    uint64_t port;
    struct str protocol; /* empty: detected */
};

struct plan {
    const char *config_dir;
    struct agent_settings settings;
    struct arena *arena;
    struct local_set present;
    struct str added; /* the texts of all new files */
};

/* Stands for the address of this host, which is known only after it has joined. */
static const struct addr some_host = {.family = 4, .ip = {192, 0, 2, 1}};

static int read_wanted(const char *text, struct wanted *w, struct err *err)
{
    struct str name = STR_NONE, port = STR_NONE;

    w->protocol = str_from(text);
    if (str_cut(&w->protocol, ':', &name))
        (void)str_next(&w->protocol, ':', &port); /* it stays empty if there is none */
    w->name = service_name_read(name);
    if (!str_uint(port, 1, UINT16_MAX, &w->port) || !service_name_ok(&w->name) ||
        w->name.instance.n > 0 || (w->protocol.n > 0 && !identity_label_ok(w->protocol)))
        return err_set(err, ERR_INVALID,
                       "--service %s: write [NAMESPACE/]NAME:PORT[:PROTOCOL] in lower case, such "
                       "as web:8080",
                       text);
    return 0;
}

/* Read services.d with the new files, as the agent would. */
static int read_set(const struct plan *p, struct local_set *out, struct err *err)
{
    const struct services_change change = {.text = p->added, .said = STR("--service")};
    struct findings f;

    findings_init(&f, p->arena);
    if (services_read_changed(p->config_dir, &p->settings,
                              p->settings.address.family ? &p->settings.address : &some_host,
                              &change, p->arena, out, &f) == 0)
        return 0;
    for (const struct finding *x = f.first; x; x = x->next) {
        /* The caller has not seen the generated lines. */
        if (x->severity == SEVERITY_ERROR && str_eq(x->file, change.said))
            return err_set(err, ERR_INVALID, "--service: %.*s%s%.*s", STR_ARG(x->detail),
                           x->hint.n ? "; " : "", STR_ARG(x->hint));
    }
    return command_findings(&f, err);
}

static bool is_present(const struct local_set *set, const struct wanted *w)
{
    for (size_t i = 0; i < set->service_count; i++) {
        const struct local_service *s = &set->services[i];

        if (str_eq(s->ns, w->name.ns) && str_eq(s->name, w->name.service) && s->port == w->port &&
            (w->protocol.n == 0 || str_eq_nocase(s->protocol, w->protocol)))
            return true;
    }
    return false;
}

static struct str path_of(const char *folder, const struct service_name *name, struct arena *a)
{
    if (str_eq(name->ns, STR("default")))
        return arena_printf(a, "%s/%.*s.ini", folder, STR_ARG(name->service));
    return arena_printf(a, "%s/%.*s.%.*s.ini", folder, STR_ARG(name->ns), STR_ARG(name->service));
}

static struct str with_namespace(struct str section, const struct service_name *name,
                                 struct arena *a)
{
    if (str_eq(name->ns, STR("default")))
        return section;
    return arena_printf(a, "%.*snamespace = %.*s\n", STR_ARG(section), STR_ARG(name->ns));
}

static struct str section_of(const struct wanted *w, struct arena *a)
{
    const struct str section =
        arena_printf(a, "[service %.*s]\nport = %u\n", STR_ARG(w->name.service), (unsigned)w->port);

    if (w->protocol.n == 0)
        return section;
    return arena_printf(a, "%.*sprotocol = %.*s\n", STR_ARG(section), STR_ARG(w->protocol));
}

const char *join_services_find_file(const struct args *args, struct str service, struct arena *a)
{
    const char *config_dir = args_path(args, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR);
    struct wanted w = {.name = service_name_read(service)};
    const char *path = path_of(arena_printf(a, "%s/services.d", config_dir).p, &w.name, a).p;
    struct str rest, line, key;
    struct err ignored; /* the agent reports a file that cannot be read */
    struct buf text;
    bool is_as_written;

    if (!service_name_ok(&w.name) || w.name.instance.n)
        return NULL;
    buf_init(&text, FILE_BYTES);
    is_as_written = file_read(path, &text, &ignored) == 0;
    for (rest = buf_str(&text); str_cut(&rest, '\n', &line);) {
        if (!str_cut(&line, '=', &key))
            continue;
        if (str_eq(key, STR("protocol ")))
            w.protocol = str_trim(line);
        else if (str_eq(key, STR("port ")))
            is_as_written &= str_uint(str_trim(line), 1, UINT16_MAX, &w.port);
    }
    is_as_written &= str_eq(buf_str(&text), with_namespace(section_of(&w, a), &w.name, a));
    buf_done(&text);
    return is_as_written ? path : NULL;
}

/* `flag` is the flag with its value, for messages. */
static int add_file(struct plan *p, const struct service_name *name, struct str section,
                    const char *flag, struct join_services *out, struct err *err)
{
    const struct str file = path_of(out->folder, name, p->arena);

    section = with_namespace(section, name, p->arena);
    for (size_t i = 0; i < out->count; i++) {
        if (str_eq(file, str_from(out->files[i].path)))
            return err_set(err, ERR_INVALID, "%s: this service is given twice", flag);
    }
    if (file_exists(str_cstr(file)))
        return err_set(err, ERR_CONFLICT, "%s: %s says otherwise; edit or remove it", flag,
                       str_cstr(file));
    out->files[out->count].path = file.p;
    out->files[out->count++].text = section;
    p->added = arena_printf(p->arena, "%s%s", str_cstr(p->added), str_cstr(section));
    return 0;
}

static int plan_gateway(struct plan *p, const char *text, struct join_services *out,
                        struct err *err)
{
    const struct service_name name = service_name_read(str_from(text));

    if (!service_name_ok(&name) || name.instance.n > 0)
        return err_set(err, ERR_INVALID, "--gateway-name %s: write [NAMESPACE/]NAME in lower case",
                       text);
    for (size_t i = 0; i < p->present.service_count; i++) {
        if (p->present.services[i].is_gateway && service_name_is(&name, &p->present.services[i]))
            return 0;
    }
    return add_file(p, &name,
                    arena_printf(p->arena, "[gateway %.*s]\nlabel.istio = ingressgateway\n",
                                 STR_ARG(name.service)),
                    "--gateway", out, err);
}

static int plan_one(struct plan *p, const char *text, struct join_services *out, struct err *err)
{
    struct wanted w = {0};

    if (read_wanted(text, &w, err))
        return -1;
    if (is_present(&p->present, &w))
        return 0;
    return add_file(p, &w.name, section_of(&w, p->arena),
                    arena_printf(p->arena, "--service %s", text).p, out, err);
}

int join_services_plan(const struct args *a, const char *state_dir, struct arena *arena,
                       struct join_services *out, struct err *err)
{
    struct plan p = {.config_dir = args_path(a, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR),
                     .arena = arena,
                     .added = STR("")};
    const char *text;
    int rc;

    out->folder = arena_printf(arena, "%s/services.d", p.config_dir).p;
    out->count = 0;
    if (agent_settings_read(p.config_dir, state_dir, SOCKET_PATH, NULL, &p.settings, err))
        return -1;
    rc = read_set(&p, &p.present, err);
    for (size_t i = 0; rc == 0 && (text = args_nth(a, "service", i)); i++)
        rc = plan_one(&p, text, out, err);
    if (rc == 0 && args_has(a, "gateway"))
        rc = plan_gateway(&p, args_text(a, "gateway-name", "gateway"), out, err);
    if (rc == 0 && out->count > 0)
        rc = read_set(&p, &p.present, err);
    if (rc == 0)
        out->all = p.present;
    agent_settings_done(&p.settings);
    return rc;
}

int join_services_write(const struct join_services *s, struct err *err)
{
    const mode_t mask = umask(022); /* the agent's account has to read them */
    int rc = s->count > 0 ? file_mkdirs(s->folder, 0755, err) : 0;

    for (size_t i = 0; rc == 0 && i < s->count; i++) {
        rc = file_write(s->files[i].path, s->files[i].text, 0644, err);
        if (rc == 0)
            printf("  service    %s\n", s->files[i].path);
    }
    (void)umask(mask);
    return rc;
}

static struct node *list_offers(const struct local_set *all, struct arena *a)
{
    struct node *offers = node_new(a, NODE_LIST);

    for (size_t i = 0; i < all->service_count; i++) {
        struct node *offer = node_new(a, NODE_MAP);

        node_set(offer, STR("namespace"), node_string(a, all->services[i].ns));
        node_set(offer, STR("name"), node_string(a, all->services[i].name));
        node_set(offer, STR("account"), node_string(a, all->services[i].account));
        node_append(offers, offer);
    }
    return offers;
}

int join_services_ask(const struct join_services *s, struct buf *request, struct err *err)
{
    struct node *root;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = json_read(arena_str(&a, buf_str(request)), &a, &root, err);
    if (rc == 0) {
        node_set(root, STR("offers"), list_offers(&s->all, &a));
        buf_clear(request);
        json_write(root, 0, request);
    }
    arena_done(&a);
    return rc;
}

int join_services_judge(struct str answer, bool must_pass, struct arena *a, struct err *err)
{
    const struct node *offers;
    struct node *root;
    size_t refused = 0;

    if (json_read(arena_str(a, answer), a, &root, err))
        return -1;
    offers = node_get(root, STR("offers"));
    for (const struct node *n = offers ? offers->first : NULL; n; n = n->next) {
        struct str why = node_text(n, "refused"), warning = node_text(n, "warning");

        if (warning.n)
            printf("  warning    %.*s\n", STR_ARG(warning));
        if (why.n)
            printf("  refused    %.*s\n", STR_ARG(why));
        refused += why.n > 0;
    }
    if (refused > 0 && must_pass)
        return err_set(err, ERR_DENIED,
                       "this host has joined, but the server refuses a service, so no file was "
                       "written and nothing was started: give the grant, and repeat this command");
    if (refused > 0)
        printf("  warning    the agent closes the port of a refused service if STRICT or a policy "
               "would apply to it\n");
    return 0;
}

void join_services_tell_identity(const struct join_services *s, const char *config_dir,
                                 const char *state_dir, struct arena *a)
{
    const struct agent_settings settings = {.config_dir = config_dir, .state_dir = state_dir};
    struct agent_member member = {0};
    struct str calls_as = STR_NONE;
    struct err unknown;

    if (agent_member_read(state_dir, &member, &unknown) == 0)
        calls_as = default_caller_predict(&settings, &member, &s->all, a);
    if (calls_as.n)
        identity_file_print("  calls      ", calls_as);
    if (str_eq(calls_as, STR(CALLS_AS_HOST)) &&
        default_caller_is_open(s->all.services, s->all.service_count,
                               str_from(member.common_services)))
        printf("  warning    with several services, calls from this host have the identity of none "
               "of them; to choose one, set default_caller = true for it\n");
    agent_member_done(&member);
}

void join_services_warn(const struct join_services *s, const char *state_dir)
{
    struct agent_member member = {0};
    struct addr own = some_host;
    struct listening listening = {0};
    struct problems found = {0};
    struct err unknown;

    if (agent_member_read(state_dir, &member, &unknown) == 0 &&
        !addr_parse_ip(str_from(member.address), &own))
        own = some_host;
    for (size_t i = 0; i < s->all.service_count; i++) {
        struct local_service service = s->all.services[i];

        own.port = service.app.port;
        if (addr_same_ip(&service.app, &some_host))
            service.app = own;
        /* The agent finds a program on loopback by itself. */
        if (!addr_is_loopback(&service.app) &&
            !(service.finds_address && app_address_is_loopback(&listening, &service)))
            app_address_check(&listening, &service, state_dir,
                              agent_captures_port(&service) && !addr_same_ip(&service.app, &own),
                              &found);
    }
    for (size_t i = 0; i < found.problems.count; i++)
        printf("  warning    %.*s\n", STR_ARG(found.problems.items[i]));
    for (size_t i = 0; i < found.notes.count; i++)
        printf("  note       %.*s\n", STR_ARG(found.notes.items[i]));
    problems_done(&found);
    listening_done(&listening);
    agent_member_done(&member);
}
