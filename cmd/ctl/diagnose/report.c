/* weft report: one tar file for a bug report.
 *
 * Each part is a response of the server, a page of an agent, or the output of a program. No key
 * file is read. A part that fails is named in contents.txt, and the others are kept.
 */
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/ctl/diagnose/report_redact.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/tar.h"
#include "mesh/os/file.h"
#include "mesh/os/server_account.h"
#include "mesh/os/spawn.h"

/* Limit (Telemetry): Size of the file of `weft report`.
 * If exceeded: It is not written; name fewer hosts. */
#define ARCHIVE_BYTES ((size_t)1 << 30)
#define PROGRAM_MS    60000
#define AGENT_MS      15000 /* for the first page of a local agent, which may be frozen */

struct report {
    const struct args *args;
    struct arena arena;
    struct buf archive, contents;
    struct str top; /* the folder that has all files */
    int64_t wall_ms;
    struct node *files, *missing; /* lists for -o json */
};

struct report_page {
    const char *file, *path;
    enum report_form form;
};

static const struct report_page server_pages[] = {
    {"status.json", "/v1/status", REPORT_PAGE},
    {"servers.json", "/v1/servers", REPORT_PAGE},
    {"authority.json", "/v1/authority", REPORT_PAGE},
    {"documents.json", "/v1/all", REPORT_DOCUMENTS},
    {"analysis.json", "/v1/analysis", REPORT_PAGE},
    {"revisions.json", "/v1/revisions?limit=100", REPORT_PAGE},
    {"endpoints.json", "/v1/endpoints", REPORT_PAGE},
    {"traffic.json", "/v1/traffic", REPORT_PAGE},
    {"findings.json", "/v1/traffic/findings?last=24h", REPORT_PAGE},
    {"counts.json", "/v1/traffic/counts?last=24h&by=caller,service,status,cause", REPORT_PAGE},
    {"metrics.txt", "/metrics", REPORT_VERBATIM},
    {0},
};

static const struct report_page agent_pages[] = {
    {"status.json", "/status", REPORT_PAGE},
    {"config_dump.json", "/config_dump", REPORT_CONFIG},
    {"clusters.json", "/clusters", REPORT_PAGE},
    {"certs.json", "/certs", REPORT_PAGE},
    {"failures.json", "/failures", REPORT_PAGE},
    {"log.txt", "/log", REPORT_LOG},
    {0},
};

#define ARGV(...) ((const char *const[]){__VA_ARGS__, NULL})
/* Lines of the level debug have the paths of requests. */
#define JOURNAL(unit)                                                                              \
    ARGV("journalctl", "-q", "-o", "short-iso", "-p", "info", "-n", "1000", "-u", unit)

static const struct program {
    const char *file;
    const char *const *argv;
    const char *only; /* keep only the lines that contain this; NULL: all */
    enum report_form form;
} programs[] = {
    {"kernel.txt", ARGV("uname", "-srvm"), NULL, REPORT_VERBATIM},
    {"os-release.txt", ARGV("cat", "/etc/os-release"), NULL, REPORT_VERBATIM},
    {"nftables.txt", ARGV("nft", "list", "table", "inet", "weft"), NULL, REPORT_VERBATIM},
    {"nftables-guard.txt", ARGV("nft", "list", "table", "inet", "weft-guard"), NULL,
     REPORT_VERBATIM},
    {"iptables.txt", ARGV("iptables-save"), "WEFT_", REPORT_VERBATIM},
    {"ip6tables.txt", ARGV("ip6tables-save"), "WEFT_", REPORT_VERBATIM},
    {"routing-rules.txt", ARGV("ip", "rule"), NULL, REPORT_VERBATIM},
    {"journal-agent.txt", JOURNAL("weft-agent"), NULL, REPORT_LOG},
    {"journal-server.txt", JOURNAL("weft-server"), NULL, REPORT_LOG},
};

/* ---- the archive ---- */

static void add_to_archive(struct report *r, struct str folder, struct str file, struct str text)
{
    struct buf redacted;

    buf_init(&redacted, SIZE_MAX);
    report_redact_urls(text, &redacted);
    tar_add(&r->archive, folder, file, buf_str(&redacted), r->wall_ms);
    buf_done(&redacted);
}

static void add_file(struct report *r, const char *folder, const char *file, struct str text)
{
    struct str name = arena_printf(&r->arena, "%s/%s", folder, file);

    add_to_archive(r, arena_printf(&r->arena, "%s/%s", str_cstr(r->top), folder), str_from(file),
                   text);
    buf_printf(&r->contents, "%s\n", name.p);
    node_append(r->files, node_string(&r->arena, name));
}

/* Add a file that is not JSON. The lines of a log are redacted. */
static void add_text(struct report *r, const char *folder, const char *file, struct str text,
                     enum report_form form)
{
    const bool is_log = form != REPORT_VERBATIM;
    struct buf log;

    buf_init(&log, SIZE_MAX);
    if (is_log)
        report_redact_log(text, &log);
    add_file(r, folder, file, is_log ? buf_str(&log) : text);
    buf_done(&log);
}

static void add_missing(struct report *r, const char *folder, const char *file, struct str why)
{
    struct str line;

    if (!str_next(&why, '\n', &line))
        line = STR("no output");
    line = arena_printf(&r->arena, "%s/%s is missing: %.*s", folder, file, STR_ARG(line));
    buf_printf(&r->contents, "%s\n", str_cstr(line));
    node_append(r->missing, node_string(&r->arena, line));
}

/* ---- programs ---- */

static void keep_lines(struct str text, const char *only, struct buf *out)
{
    struct str line;
    size_t at;

    while (str_next(&text, '\n', &line)) {
        if (!only || str_find(line, str_from(only), &at))
            buf_printf(out, "%.*s\n", STR_ARG(line));
    }
}

/* The exit code is ignored: `weft doctor` has 1 when its output matters most. */
static void add_output(struct report *r, const struct program *p, struct spawn s)
{
    const char *file = p->file;
    struct buf out, errors, kept;
    struct err err;
    int status;

    buf_init(&out, LIMIT_APPLY_BYTES);
    buf_init(&kept, LIMIT_APPLY_BYTES);
    buf_init(&errors, ERR_TEXT_MAX);
    s.in = SPAWN_NULL;
    s.keeps_capabilities = true; /* to read the firewall */
    output_progress("reading %s", file);
    if (spawn_run(&s, PROGRAM_MS, &out, &errors, &status, &err)) {
        add_missing(r, "machine", file, str_from(err.text));
    } else {
        keep_lines(buf_str(&out), p->only, &kept);
        if (out.n > 0 && kept.n > 0)
            add_text(r, "machine", file, buf_str(&kept), p->form);
        else
            add_missing(r, "machine", file, buf_str(&errors));
    }
    buf_done(&out);
    buf_done(&kept);
    buf_done(&errors);
}

static void add_machine(struct report *r, const char *agent_socket)
{
    struct spawn version = spawn_command(ARGV("weft", "version"));
    struct spawn doctor =
        spawn_command(ARGV("weft", "doctor", "--agent", agent_socket, "--socket",
                           args_path(r->args, "socket", "WEFT_SOCKET", server_account_socket())));

    version.path = doctor.path = SPAWN_SELF;
    add_output(r, &(struct program){.file = "version.txt", .form = REPORT_VERBATIM}, version);
    add_output(r, &(struct program){.file = "doctor.txt", .form = REPORT_LOG}, doctor);
    for (size_t i = 0; i < COUNT(programs); i++)
        add_output(r, &programs[i], spawn_command(programs[i].argv));
}

/* ---- pages ---- */

/* A response that should be JSON and is not cannot be redacted, so it is left out. */
static bool add_response(struct report *r, const char *folder, const struct report_page *page,
                         struct call *c)
{
    const bool is_json = page->form != REPORT_LOG && page->form != REPORT_VERBATIM;
    struct buf text;

    if (c->status != 200 || (is_json && !c->root)) {
        struct str detail = node_text(c->root, "detail");

        add_missing(r, folder, page->file,
                    detail.n > 0       ? detail
                    : c->status == 200 ? STR("the response is not JSON")
                                       : arena_printf(&c->arena, "status %u", c->status));
        return false;
    }
    if (!is_json) {
        add_text(r, folder, page->file, buf_str(&c->body), page->form);
        return true;
    }
    report_redact_json(page->form, c->root, &c->arena);
    buf_init(&text, ARCHIVE_BYTES);
    json_write(c->root, 2, &text);
    buf_addc(&text, '\n');
    add_file(r, folder, page->file, buf_str(&text));
    buf_done(&text);
    return true;
}

static struct str explain_absence(struct call *c, const struct err *err, int64_t waited_ms)
{
    if (c->socket == call_remote)
        return str_from(err->text);
    if (waited_ms < c->timeout_ms / 2)
        return arena_printf(&c->arena, "nothing answers at %s", c->socket);
    return arena_printf(&c->arena, "the process at %s runs, but gave no answer in %lld s",
                        c->socket, (long long)c->timeout_ms / 1000);
}

/* Returns false if a page is missing. A daemon that does not answer is not asked again. */
static bool add_pages(struct report *r, const char *folder, const char *socket, const char *prefix,
                      const struct report_page *pages)
{
    bool is_whole = true, is_away = false;

    for (const struct report_page *page = pages; page->file && !is_away; page++) {
        int64_t started_ms = clock_wall_ms();
        struct call c;
        struct err err;

        output_progress("reading %s/%s", folder, page->file);
        call_init(&c, r->args);
        c.socket = socket;
        if (page == agent_pages && prefix[0] == '\0')
            c.timeout_ms = AGENT_MS;
        is_away = call_send_json(&c, "GET", arena_printf(&c.arena, "%s%s", prefix, page->path),
                                 &err) != 0;
        if (is_away)
            add_missing(r, folder, "", explain_absence(&c, &err, clock_wall_ms() - started_ms));
        else if ((is_away = c.status == 503 && page == pages))
            add_missing(r, folder, "", node_text(c.root, "detail"));
        is_whole = !is_away && add_response(r, folder, page, &c) && is_whole;
        (void)call_done(&c, 0); /* returns its argument */
    }
    return is_whole;
}

static struct str host_path(struct report *r, const char *host)
{
    return arena_printf(&r->arena, "/v1/hosts/%s", call_escaped(&r->arena, str_from(host)));
}

/* A mistyped name must not give a report without the host. Returns -1, or an exit code. */
static int check_hosts(struct report *r)
{
    const char *host;
    int code = -1;

    for (size_t i = 0; code < 0 && (host = args_nth(r->args, "host", i)); i++) {
        struct call c;

        call_init(&c, r->args);
        code = call_ask_json(&c, "GET", host_path(r, host));
        code = call_done(&c, code);
    }
    return code;
}

static bool add_hosts(struct report *r)
{
    const char *host;
    bool is_whole = true;

    for (size_t i = 0; (host = args_nth(r->args, "host", i)); i++) {
        struct str path = host_path(r, host);

        is_whole =
            add_pages(r, str_cstr(path) + strlen("/v1/"), call_server_socket(r->args, "socket"),
                      arena_printf(&r->arena, "%s/pages", str_cstr(path)).p, agent_pages) &&
            is_whole;
    }
    return is_whole;
}

/* ---- the command ---- */

static struct str default_name(struct report *r)
{
    time_t seconds = (time_t)(r->wall_ms / 1000);
    char name[64];
    struct tm tm;

    gmtime_r(&seconds, &tm);
    return arena_str(&r->arena, (struct str){name, strftime(name, sizeof(name),
                                                            "weft-report-%Y%m%dT%H%M%SZ", &tm)});
}

static void print_result(struct report *r, const char *path)
{
    struct node *root = node_new(&r->arena, NODE_MAP);

    if (output_is_json(r->args)) {
        node_set(root, STR("file"), node_string(&r->arena, str_from(path)));
        node_set(root, STR("parts"), r->files);
        node_set(root, STR("missing"), r->missing);
        output_node(root);
        return;
    }
    printf("wrote %s with %zu parts\n", path, r->files->count);
    /* No machine has the rules of both backends, so contents.txt alone names those. */
    for (const struct node *n = r->missing->first; n; n = n->next) {
        if (!str_starts(n->text, STR("machine/")))
            output_text("%s\n", str_cstr(n->text));
    }
    output_text("It has names, labels and addresses, but no keys, tokens or free text of "
                "documents. Read it before you publish it; contents.txt lists the parts.\n");
}

static int write_report(struct report *r)
{
    const char *agent = args_path(r->args, "agent", "WEFT_AGENT_SOCKET", CALL_AGENT_SOCKET);
    const char *path =
        args_text(r->args, "file", arena_printf(&r->arena, "%s.tar", str_cstr(r->top)).p);
    bool has_hosts;
    struct err err;
    int code;

    if (file_exists(path)) {
        fprintf(stderr, "weft: %s exists; choose another name with --file\n", path);
        return EXIT_CONFLICT;
    }
    if ((code = check_hosts(r)) >= 0)
        return code;
    add_machine(r, agent);
    /* Most machines have only one of the two daemons. */
    (void)add_pages(r, "server", call_server_socket(r->args, "socket"), "", server_pages);
    (void)add_pages(r, "agent", agent, "", agent_pages);
    has_hosts = add_hosts(r);
    output_progress_clear();
    add_to_archive(r, r->top, STR("contents.txt"), buf_str(&r->contents));
    tar_end(&r->archive);
    if (r->archive.failed) {
        fprintf(stderr, "weft: the report is larger than 1 GiB; name fewer hosts\n");
        return EXIT_FINDINGS;
    }
    if (file_write(path, buf_str(&r->archive), 0600, &err))
        return command_failed(&err);
    print_result(r, path);
    return has_hosts ? EXIT_DONE : EXIT_FINDINGS;
}

static int report_run(const struct args *a)
{
    struct report r = {.args = a, .wall_ms = clock_wall_ms()};
    int code;

    arena_init(&r.arena);
    buf_init(&r.archive, ARCHIVE_BYTES);
    buf_init(&r.contents, LIMIT_API_BODY_BYTES);
    r.top = default_name(&r);
    r.files = node_new(&r.arena, NODE_LIST);
    r.missing = node_new(&r.arena, NODE_LIST);
    code = write_report(&r);
    buf_done(&r.archive);
    buf_done(&r.contents);
    arena_done(&r.arena);
    return code;
}

static const struct flag flags[] = {
    {"host", 0, FLAG_REPEATED, "HOST", "Add the pages of this host's agent. Needs the admin role."},
    {"file", 'f', FLAG_TEXT, "FILE", "The file to create (default weft-report-TIME.tar)."},
    JSON_FLAG,
    {"agent", 'a', FLAG_TEXT, "PATH",
     "Socket of this host's agent (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
    CALL_SOCKET_FLAG,
};

const struct command report_command = {
    "report",
    "[flags]",
    "Collect what a bug report needs in one tar file, without secrets.",
    "It has the versions, the output of weft doctor, the capture rules and the journal of this "
    "machine; the server's status, documents and history; and an agent's configuration, "
    "certificates, failures and last log lines. It keeps numbers, names, labels, addresses and "
    "weft's own messages. It removes all other text, such as header values, paths and health "
    "checks.\n"
    "A part that cannot be read is named in contents.txt, and the others are kept. The exit code "
    "is 1 if some data, such as the configuration, could not be fetched from a host that --host "
    "names.\n\n"
    "  sudo weft report\n  weft report --host web-1 --host shop-2",
    flags,
    COUNT(flags),
    0,
    0,
    report_run};
