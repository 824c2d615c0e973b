#include "cmd/modules/envoy/cli/local_envoy.h"

#include <glob.h>
#include <sys/stat.h>

#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "pki/cert.h"
#include "pki/lifetime.h"
#include "proxy/rpc/fetch.h"

#define ANSWER_MS      5000
#define EXPORT_LATE_MS 300000 /* the server then counts the host as away */
#define UNIT           "weft-envoy"
#define STATS_PAGE                                                                                 \
    "/stats?format=json&filter=connected_state%7Cweft-server.upstream_cx_active%7Clds.update_"
#define LISTENERS_PAGE "/config_dump?resource=dynamic_listeners&mask=name,error_state.details"

struct reading {
    struct arena *arena;
    const char *agent_dir;
    struct local_envoy envoy;
    struct local_envoy_problem *last;
};

/* ---- files ---- */

static const char *agent_dir_of(const struct args *args, struct arena *a)
{
    return arena_printf(a, "%s/agent",
                        args_path(args, "state-dir", "WEFT_STATE_DIR", "/var/lib/weft"))
        .p;
}

static const char *path_in(const char *dir, const char *name, struct arena *a)
{
    return arena_printf(a, "%s/%s", dir, name).p;
}

int local_envoy_write_record(const char *agent_dir, const struct local_envoy_record *r,
                             struct err *err)
{
    struct json_writer w;
    struct arena a;
    struct buf text;
    int rc;

    arena_init(&a);
    buf_init(&text, LIMIT_API_BODY_BYTES);
    w = json_writer(&text);
    json_object(&w, NULL);
    json_str(&w, "api", r->api);
    json_str(&w, "bootstrap", r->bootstrap);
    json_str(&w, "adminSocket", r->admin_socket);
    json_str(&w, "command", r->command);
    json_end(&w);
    rc = file_write(path_in(agent_dir, LOCAL_ENVOY_RECORD, &a), buf_str(&text), 0644, err);
    buf_done(&text);
    arena_done(&a);
    return rc;
}

bool local_envoy_exists(const struct args *args)
{
    struct arena a;
    bool exists;

    arena_init(&a);
    exists = file_exists(path_in(agent_dir_of(args, &a), LOCAL_ENVOY_RECORD, &a));
    arena_done(&a);
    return exists;
}

/* Returns an empty text if the file is unreadable. */
static struct str read_text(const char *path, struct arena *a)
{
    struct str text = STR_NONE;
    struct err ignored;
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    if (file_read(path, &b, &ignored) == 0)
        text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

/* Returns an empty object if the text is not JSON. */
static const struct node *parse(struct str text, struct arena *a)
{
    struct err ignored;
    struct node *root;

    return json_read(text, a, &root, &ignored) ? node_new(a, NODE_MAP) : root;
}

static const struct node *read_state(const struct reading *r, const char *name)
{
    return parse(read_text(path_in(r->agent_dir, name, r->arena), r->arena), r->arena);
}

/* ---- command lines ---- */

static struct str value_of_flag(struct str words, struct str flag)
{
    for (struct str word, previous = STR_NONE; str_next(&words, '\0', &word); previous = word) {
        if (str_eq(previous, flag))
            return word;
    }
    return STR_NONE;
}

bool local_envoy_has_short_drain(const char *bootstrap)
{
    size_t running = 0, short_count = 0;
    glob_t found = {0};
    struct stat own, its;
    struct arena a;

    if (stat(bootstrap, &own))
        return false;
    arena_init(&a);
    (void)glob("/proc/[0-9]*/cmdline", 0, NULL, &found); /* there may be no /proc */
    for (size_t i = 0; i < found.gl_pathc; i++) {
        const struct str words = read_text(found.gl_pathv[i], &a);
        struct str file = value_of_flag(words, STR("-c"));
        uint64_t seconds;

        if (file.n == 0)
            file = value_of_flag(words, STR("--config-path"));
        if (!str_ends(file, STR(".json")) || stat(arena_str(&a, file).p, &its) ||
            its.st_dev != own.st_dev || its.st_ino != own.st_ino)
            continue;
        running++;
        short_count +=
            str_uint(value_of_flag(words, STR("--drain-time-s")), 0, ENVOY_DRAIN_S, &seconds);
    }
    globfree(&found);
    arena_done(&a);
    return running > 0 && short_count == running;
}

/* ---- problems ---- */

static void add_problem(struct reading *r, struct str text, struct str remedy)
{
    struct local_envoy_problem *p = ARENA_NEW(r->arena, struct local_envoy_problem);

    *p = (struct local_envoy_problem){.text = text, .remedy = remedy};
    *(r->last ? &r->last->next : &r->envoy.problems) = p;
    r->last = p;
}

static struct str time_text(struct arena *a, int64_t wall_ms)
{
    struct str text;
    struct buf b;

    buf_init(&b, ERR_TEXT_MAX);
    time_format(&b, wall_ms, false);
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

static bool reads_files(const struct local_envoy *e)
{
    return str_eq(e->record.api, STR("files"));
}

static struct str renewal_remedy(const struct reading *r)
{
    bool is_export = reads_files(&r->envoy);

    return arena_printf(r->arena, "run %.*s, and see that %s.timer runs it every %s",
                        STR_ARG(r->envoy.record.command),
                        is_export ? UNIT "-export" : UNIT "-renew", is_export ? "minute" : "hour");
}

static void check_certificate(struct reading *r)
{
    struct str text = read_text(path_in(r->agent_dir, "host.crt", r->arena), r->arena);
    int64_t now_ms = clock_wall_ms(), life_ms;
    struct cert_chain *chain;
    struct cert_info info;
    struct err err;
    bool is_read;

    chain = cert_parse(text, &err);
    is_read = chain && cert_describe(chain, 0, &info, &err) == 0;
    cert_free(chain);
    if (!is_read) {
        add_problem(r, STR("the host's certificate cannot be read"), renewal_remedy(r));
        return;
    }
    r->envoy.certificate_end = time_text(r->arena, info.not_after_ms);
    r->envoy.is_certificate_valid = now_ms < info.not_after_ms;
    life_ms = info.not_after_ms - lifetime_issued_ms(info.not_before_ms, info.not_after_ms);
    if (info.not_after_ms - now_ms < life_ms / 2)
        add_problem(r,
                    arena_printf(r->arena, "the host's certificate is not being renewed, and %s %s",
                                 r->envoy.is_certificate_valid ? "expires at" : "expired at",
                                 str_cstr(r->envoy.certificate_end)),
                    renewal_remedy(r));
}

static void check_failure(struct reading *r)
{
    const struct str why =
        read_text(path_in(r->agent_dir, LOCAL_ENVOY_FAILURE, r->arena), r->arena);

    if (why.n > 0)
        add_problem(
            r, arena_printf(r->arena, "Envoy's files cannot be renewed: %.*s", STR_ARG(why)),
            arena_printf(r->arena, "correct that, and run %.*s", STR_ARG(r->envoy.record.command)));
}

/* Each export writes the record. */
static void check_export(struct reading *r)
{
    struct stat record = {0};
    int64_t at_ms;

    (void)stat(path_in(r->agent_dir, LOCAL_ENVOY_RECORD, r->arena), &record); /* it was just read */
    at_ms = (int64_t)record.st_mtime * 1000;
    r->envoy.source =
        arena_printf(r->arena, "files, exported at %s", str_cstr(time_text(r->arena, at_ms)));
    if (clock_wall_ms() - at_ms > EXPORT_LATE_MS)
        add_problem(r,
                    arena_printf(r->arena, "Envoy's configuration was last exported at %s",
                                 str_cstr(time_text(r->arena, at_ms))),
                    renewal_remedy(r));
}

/* ---- the running Envoy ---- */

/* Returns an empty object after an error. */
static const struct node *fetch_page(const struct reading *r, const char *path, struct err *err)
{
    const struct fetch_request request = {
        .server = {.unix_path = str_cstr(r->envoy.record.admin_socket)},
        .path = str_from(path),
        .host = STR("envoy"),
        .answer_max = LIMIT_APPLY_BYTES,
        .timeout_ms = ANSWER_MS};
    struct str text = STR_NONE;
    unsigned status;
    struct buf body;

    buf_init(&body, LIMIT_APPLY_BYTES);
    if (fetch_wait(&request, &status, &body, err) == 0)
        text = arena_str(r->arena, buf_str(&body));
    buf_done(&body);
    return parse(text, r->arena);
}

static bool is_positive(const struct node *stats, const char *name)
{
    for (const struct node *n = node_first(stats, "stats"); n; n = n->next) {
        if (str_eq(node_text(n, "name"), str_from(name)))
            return node_uint(n, "value") > 0;
    }
    return false;
}

static void check_connection(struct reading *r, const struct node *stats)
{
    struct local_envoy *e = &r->envoy;
    bool is_connected = is_positive(stats, str_eq(e->record.api, STR("rest"))
                                               ? "cluster.weft-server.upstream_cx_active"
                                               : "control_plane.connected_state");

    e->source = arena_printf(r->arena, "%s by %.*s", is_connected ? "connected" : "not connected",
                             STR_ARG(e->record.api));
    if (!is_connected)
        add_problem(r,
                    e->is_serving ? STR("Envoy is not connected to a server; traffic goes on")
                                  : STR("Envoy is not connected to a server, and has no "
                                        "configuration"),
                    STR("see that a server answers; Envoy's log has the reason"));
}

static void check_listeners(struct reading *r)
{
    struct err ignored; /* Envoy has just answered */

    for (const struct node *n = node_first(fetch_page(r, LISTENERS_PAGE, &ignored), "configs"); n;
         n = n->next) {
        struct str why = node_text(n, "error_state.details");

        /* Envoy 1.40 repeats an error without the name. */
        if (why.n > 0 && node_text(n, "name").n > 0)
            add_problem(r,
                        arena_printf(r->arena, "Envoy refuses the listener %.*s: %.*s",
                                     STR_ARG(node_text(n, "name")), STR_ARG(str_trim(why))),
                        reads_files(&r->envoy) ? STR("correct the cause, and restart Envoy")
                                               : STR("correct the cause"));
    }
}

/* Envoy reads the bootstrap file, which describes the services, only when it starts. */
static void check_bootstrap(struct reading *r, const struct node *info)
{
    const struct node *file =
        parse(read_text(str_cstr(r->envoy.record.bootstrap), r->arena), r->arena);
    struct str written = node_text(file, "node.metadata.weft");
    const struct str running = node_text(info, "node.metadata.weft");

    if (running.n > 0 && !node_is_true(parse(running, r->arena), "privateAdmin"))
        add_problem(r,
                    STR("Envoy runs with a former bootstrap file, and shows the keys in its rules "
                        "to every local account"),
                    arena_printf(r->arena, "run %.*s, and restart Envoy",
                                 STR_ARG(r->envoy.record.command)));
    else if (!reads_files(&r->envoy) && written.n > 0 && !str_eq(written, running))
        add_problem(r, STR("services.d has changed since Envoy started"), STR("restart Envoy"));
}

/* The form is COMMIT/VERSION/STATE/BUILD/TLS. */
static struct str version_of(const struct node *info)
{
    struct str rest = node_text(info, "version"), part;

    return str_cut(&rest, '/', &part) && str_cut(&rest, '/', &part) ? part
                                                                    : node_text(info, "version");
}

static void report_silence(struct reading *r, const struct err *err)
{
    const struct local_envoy_record *record = &r->envoy.record;
    const char *by_hand =
        arena_printf(r->arena, LOCAL_ENVOY_COMMAND, str_cstr(record->bootstrap)).p;

    if (err->code == ERR_DENIED)
        add_problem(r, STR("only root and Envoy's account may ask Envoy"), STR("use sudo"));
    else
        add_problem(
            r,
            arena_printf(r->arena, "Envoy does not answer at %.*s", STR_ARG(record->admin_socket)),
            arena_printf(r->arena, "start or restart it: %s", command_start_hint(UNIT, by_hand)));
}

static void check_process(struct reading *r)
{
    struct local_envoy *e = &r->envoy;
    struct err err = {0};
    const struct node *info = fetch_page(r, "/server_info", &err), *stats;
    const struct local_envoy_problem *earlier = r->last;

    e->version = version_of(info);
    if (e->version.n == 0) {
        report_silence(r, &err);
        return;
    }
    stats = fetch_page(r, STATS_PAGE, &err);
    e->is_serving = str_eq(node_text(info, "state"), STR("LIVE")) &&
                    (is_positive(stats, "listener_manager.lds.update_success") ||
                     is_positive(stats, "listener_manager.lds.update_rejected"));
    if (!reads_files(e))
        check_connection(r, stats);
    if (!e->is_serving && r->last == earlier)
        add_problem(r, STR("Envoy has no complete configuration yet"),
                    STR("if that lasts, see Envoy's log, and weft status on the server"));
    check_listeners(r);
    check_bootstrap(r, info);
}

static struct str own_text(struct arena *a, const struct node *n, const char *name)
{
    return arena_str(a, node_text(n, name));
}

struct local_envoy local_envoy_read(const struct args *args, struct arena *a)
{
    struct reading r = {.arena = a, .agent_dir = agent_dir_of(args, a)};
    const struct node *record = read_state(&r, LOCAL_ENVOY_RECORD),
                      *member = read_state(&r, "agent.json");

    r.envoy.host = node_text(member, "name");
    r.envoy.host_id = node_text(member, "hostId");
    r.envoy.record = (struct local_envoy_record){.api = node_text(record, "api"),
                                                 .bootstrap = own_text(a, record, "bootstrap"),
                                                 .admin_socket = own_text(a, record, "adminSocket"),
                                                 .command = node_text(record, "command")};
    if (r.envoy.record.command.n == 0) {
        add_problem(&r, arena_printf(a, "%s/" LOCAL_ENVOY_RECORD " cannot be read", r.agent_dir),
                    STR("run weft envoy-bootstrap or weft export xds again"));
        return r.envoy;
    }
    check_failure(&r);
    check_certificate(&r);
    if (r.envoy.record.admin_socket.n > 0)
        check_process(&r);
    else
        add_problem(&r, STR("Envoy cannot be asked, because it has no admin socket"),
                    STR("give its files a folder with a shorter path"));
    if (reads_files(&r.envoy))
        check_export(&r);
    return r.envoy;
}
