/* weft publish: write the documents of a site in one revision, list the sites, or remove one.
 *
 * The documents have an owner of their own (cmd/server/change/owner.h), so that the same revision
 * deletes those that a repeated command no longer needs. */
#include <stdio.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/change_print.h"
#include "cmd/ctl/get.h"
#include "cmd/ctl/publish_plan.h"
#include "cmd/ctl/publish_wait.h"
#include "mesh/base/duration.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"
#include "mesh/kinds/gateway.h"
#include "mesh/os/file.h"
#include "pki/cert.h"

#define SITE_FLAGS                                                                                 \
    "to namespace gateway email credential acme-directory acme-ca hsts allow login password "      \
    "max-body force"

#define CHANGED_MEANWHILE (-2) /* beside -1 for success, and the exit codes */

struct publication {
    const struct args *args;
    struct call call; /* its arena holds all responses */
    struct site_request request;
    struct str hosts[ARGS_MAX];
    int64_t timeout_ms;
    struct site_plan plan;
    struct str revision;       /* on which the plan is based */
    const struct node *stored; /* the documents with the site's label, at that revision */
};

static const struct table_column site_columns[] = {{"HOSTS", "hosts"},
                                                   {"DESTINATION", "destination"},
                                                   {"SERVED BY", "gateways[].host"},
                                                   {"RESTRICTED", "restrictions"},
                                                   {"CERTIFICATE", "certificate.state"},
                                                   {"ENDS", "certificate.notAfter"},
                                                   {"NEXT ORDER", "certificate.nextOrder"},
                                                   {"PROBLEM", "certificate.problem"},
                                                   {NULL, NULL}};

static int usage(const char *text)
{
    fprintf(stderr, "weft: %s\n", text);
    return EXIT_USAGE;
}

static bool wants_yaml(const struct args *a)
{
    return strcmp(args_text(a, "output", ""), "yaml") == 0;
}

/* ---- flags ---- */

static struct str flag_text(const struct args *a, const char *name)
{
    return str_from(args_text(a, name, NULL));
}

/* Join the values of a repeated flag with commas. */
static struct str flag_list(struct publication *p, const char *name)
{
    struct str list = STR_NONE;
    const char *value;

    for (size_t i = 0; (value = args_nth(p->args, name, i)); i++)
        list = arena_printf(&p->call.arena, "%.*s%s%s", STR_ARG(list), i ? "," : "", value);
    return list;
}

/* Read a number of bytes, which may end with K, M or G for powers of 1024. */
static bool read_size(struct str text, uint64_t *out)
{
    static const char *const units[] = {"", "K", "M", "G"};
    size_t digits = 0;

    while (digits < text.n && text.p[digits] >= '0' && text.p[digits] <= '9')
        digits++;
    for (unsigned i = 0; i < COUNT(units); i++) {
        if (str_eq_nocase(str_sub(text, digits, text.n), str_from(units[i])) &&
            str_uint(str_sub(text, 0, digits), 1, (uint64_t)INT64_MAX >> (10 * i), out)) {
            *out <<= 10 * i;
            return true;
        }
    }
    return false;
}

/* Take only the certificates of the file, so that a key never gets into a field that is shown. */
static int read_authority(struct publication *p, const char *path, struct err *err)
{
    struct cert_chain *chain = NULL;
    struct buf text;

    buf_init(&text, CERT_TEXT_MAX);
    if (file_read_input(path, &text, err) == 0)
        chain = cert_parse(buf_str(&text), err);
    buf_clear(&text);
    if (chain)
        cert_pem(chain, &text);
    p->request.authority = arena_str(&p->call.arena, buf_str(&text));
    buf_done(&text);
    cert_free(chain);
    return p->request.authority.n ? 0 : err_wrap(err, "--acme-ca");
}

/* Returns -1, or an exit code. */
static int read_site_flags(struct publication *p)
{
    const struct args *a = p->args;
    struct site_request *r = &p->request;
    struct err err;

    r->to = flag_text(a, "to");
    r->ns = flag_text(a, "namespace");
    r->gateways = flag_list(p, "gateway");
    r->credential = flag_text(a, "credential");
    r->email = flag_text(a, "email");
    r->directory = flag_text(a, "acme-directory");
    r->allow = flag_list(p, "allow");
    r->login = flag_text(a, "login");
    r->password = flag_text(a, "password");
    r->is_forced = args_has(a, "force");
    r->has_hsts = args_has(a, "hsts");
    if (r->to.n == 0)
        return usage("which service shall answer? weft publish HOST --to SERVICE[:PORT]");
    if (r->credential.n && args_refuse(a, "email acme-directory acme-ca", "with --credential"))
        return EXIT_USAGE;
    if (args_has(a, "allow") && r->allow.n == 0)
        return usage("--allow is empty; omit it for a site that admits all addresses");
    if (args_has(a, "max-body") && !read_size(flag_text(a, "max-body"), &r->body_max))
        return usage("--max-body is a number of bytes, such as 65536, 512K or 10M");
    if (args_has(a, "acme-ca") && read_authority(p, args_text(a, "acme-ca", ""), &err))
        return command_failed(&err);
    return -1;
}

/* Returns -1, or an exit code. */
static int read_arguments(struct publication *p)
{
    const struct args *a = p->args;
    const bool removes = args_has(a, "remove");
    struct err err;
    int64_t ns;

    for (size_t i = 0; i < a->rest_count; i++) {
        if (site_read_host(str_from(a->rest[i]), &p->call.arena, &p->hosts[i], &err))
            return usage(err.text);
    }
    p->request = (struct site_request){.hosts = p->hosts, .host_count = a->rest_count};
    if (!duration_parse(str_from(args_text(a, "timeout", "2m")), &ns) || ns < 1000000)
        return usage("--timeout is a duration such as 30s");
    p->timeout_ms = ns / 1000000;
    if (wants_yaml(a) && (removes || !args_has(a, "dry-run")))
        return usage("-o yaml prints the documents of a site instead of storing them, and needs "
                     "--to and --dry-run");
    if (args_has(a, "dry-run") && args_refuse(a, "timeout", "with --dry-run"))
        return EXIT_USAGE;
    if (removes)
        return args_refuse(a, SITE_FLAGS " timeout", "with --remove") ? EXIT_USAGE : -1;
    return read_site_flags(p);
}

/* ---- calls; each returns -1 on success, or an exit code ---- */

static int fetch(struct publication *p, struct str path, const struct node **out)
{
    int code = get_pages(&p->call, path, 0);

    *out = p->call.root;
    return code;
}

static int fetch_sites(struct publication *p, const struct node **out)
{
    struct err err;

    if (call_send(&p->call, "GET", STR("/v1/sites"), "application/json", "application/json",
                  STR_NONE, &err))
        return command_failed(&err);
    if (p->call.status == 404) {
        fprintf(stderr,
                "weft: the server is of an older release, which knows no sites; upgrade it\n");
        return EXIT_NOT_FOUND;
    }
    *out = p->call.root;
    return p->call.status == 200 ? -1 : call_refused(&p->call);
}

/* Begin the path of a request for the documents with a site's label. */
static void begin_selection(struct publication *p, struct str label, struct buf *path)
{
    buf_init(path, GET_PATH_BYTES);
    buf_adds(path, "/v1/all");
    get_add_query(path, "labelSelector",
                  arena_printf(&p->call.arena, SITE_LABEL "=%.*s", STR_ARG(label)));
}

static void add_message(struct publication *p, const char *suffix, struct buf *path)
{
    struct str fallback =
        arena_printf(&p->call.arena, "weft publish %.*s%s", STR_ARG(p->hosts[0]), suffix);

    get_add_query(path, "message", str_from(args_text(p->args, "message", fallback.p)));
}

static struct node *list_of(struct publication *p)
{
    struct arena *a = &p->call.arena;
    struct node *list = node_new(a, NODE_MAP);

    node_set(list, STR("apiVersion"), node_string(a, STR("v1")));
    node_set(list, STR("kind"), node_string(a, STR("List")));
    node_set(list, STR("items"), node_copy(a, p->plan.documents));
    return list;
}

/* Apply the plan, if nothing has changed since it was made. May return CHANGED_MEANWHILE. */
static int send_plan(struct publication *p, bool is_dry)
{
    struct buf path, body;
    struct err err;
    int code = -1;

    buf_init(&path, GET_PATH_BYTES);
    buf_init(&body, LIMIT_APPLY_BYTES);
    buf_printf(&path, "/v1/apply?prune&takeOver%s", is_dry ? "&dryRun&diff" : "");
    get_add_query(&path, "owner", site_owner(p->plan.label, &p->call.arena));
    get_add_query(&path, "expectRevision", p->revision);
    add_message(p, "", &path);
    json_write(list_of(p), 0, &body);
    if (call_send(&p->call, "POST", buf_str(&path), "application/json", "application/json",
                  buf_str(&body), &err))
        code = command_failed(&err);
    else if (p->call.status == 412)
        code = CHANGED_MEANWHILE;
    else if (p->call.status >= 300)
        code = call_refused(&p->call);
    buf_done(&path);
    buf_done(&body);
    return code;
}

/* ---- publishing ---- */

static int make_plan(struct publication *p)
{
    struct site_facts facts = {0};
    struct buf path;
    struct err err;
    int code = fetch_sites(p, &facts.sites);

    if (code < 0)
        code = fetch(p, STR("/v1/services"), &facts.services);
    if (code < 0 && (p->request.credential.n || p->request.password.n))
        code = fetch(p, STR("/v1/credentials"), &facts.credentials);
    if (code < 0 && p->request.credential.n)
        code = fetch(p, STR("/v1/credentials/status"), &facts.status);
    if (code >= 0)
        return code;
    if (site_plan_make(&p->request, &facts, &p->call.arena, &p->plan, &err))
        return command_failed(&err);
    p->revision = node_text(facts.sites, "revision");
    begin_selection(p, p->plan.label, &path);
    code = fetch(p, buf_str(&path), &p->stored);
    buf_done(&path);
    return code;
}

/* Judge the response to the dry run. The documents for a repository may replace any others. */
static int review(struct publication *p)
{
    const struct node *dry_run = p->call.root;
    struct err err;

    if (site_check_rivals(dry_run, &err))
        return command_failed(&err);
    if (args_has(p->args, "force") || wants_yaml(p->args) ||
        site_check_authorship(dry_run, p->stored, &p->call.arena, &err) == 0)
        return -1;
    if (!output_response(p->args, &p->call.body))
        (void)change_print_diffs(dry_run);
    (void)fflush(stdout);
    return command_failed(&err);
}

/* Plan, review and apply. The response is left in the call. May return CHANGED_MEANWHILE. */
static int try_change(struct publication *p)
{
    int code = make_plan(p);

    if (code == -1)
        code = send_plan(p, true);
    if (code == -1)
        code = review(p);
    if (code == -1 && !args_has(p->args, "dry-run"))
        code = send_plan(p, false);
    return code;
}

static void print_documents(const struct site_plan *plan)
{
    struct buf text;

    buf_init(&text, LIMIT_APPLY_BYTES);
    for (const struct node *n = plan->documents->first; n; n = n->next) {
        buf_adds(&text, text.n ? "---\n" : "");
        yaml_write(n, &text);
    }
    fputs(buf_cstr(&text), stdout);
    buf_done(&text);
}

/* The documents were made here, so a warning has no file and line that the user would know. */
static void print_warnings(const struct node *response)
{
    for (const struct node *n = node_first(response, "warnings"); n; n = n->next) {
        struct str hint = node_text(n, "hint");

        fprintf(stderr, "%.*s warning: %.*s%s%.*s\n", STR_ARG(node_text(n, "code")),
                STR_ARG(node_text(n, "detail")), hint.n ? "; " : "", STR_ARG(hint));
    }
    for (const struct node *n = node_first(response, "results"); n; n = n->next) {
        if (str_eq(node_text(n, "result"), STR("deleted")) &&
            str_eq(node_text(n, "kind"), STR("AuthorizationPolicy")))
            fprintf(stderr,
                    "weft: warning: the site is no longer restricted by %.*s, because the command "
                    "lacks its flag\n",
                    STR_ARG(node_text(n, "name")));
    }
}

static void print_change(struct publication *p)
{
    if (!output_response(p->args, &p->call.body))
        change_print(p->call.root);
}

static int publish_site(struct publication *p)
{
    const int64_t end_ms = screen_now_ms() + p->timeout_ms;
    int64_t revision = 0;
    int code;

    do
        code = try_change(p);
    while (code == CHANGED_MEANWHILE && screen_now_ms() < end_ms);
    if (code != -1)
        return code == CHANGED_MEANWHILE ? call_refused(&p->call) : code;
    if (args_has(p->args, "dry-run")) {
        if (wants_yaml(p->args))
            print_documents(&p->plan);
        else
            print_change(p);
        return EXIT_DONE;
    }
    print_warnings(p->call.root);
    if (!str_int(node_text(p->call.root, "revision"), 0, INT64_MAX, &revision))
        return EXIT_UNREACHABLE;
    return publish_wait(p->args, p->plan.label, revision, end_ms - screen_now_ms());
}

/* ---- removing and listing ---- */

/* Refuse a host that is not of the site, and one that is not its first. */
static int check_removal(struct publication *p, const struct node *sites, struct str label)
{
    for (size_t i = 0; i < p->request.host_count; i++) {
        const struct node *site = site_listed(sites, "hosts", p->hosts[i]);

        if (site ? str_eq(node_text(site, "site"), label) : i == 0)
            continue;
        if (i == 0)
            fprintf(stderr,
                    "weft: %.*s is a further host of the site %.*s; remove that, or publish it "
                    "without this host\n",
                    STR_ARG(p->hosts[0]), STR_ARG(site_first_host(site)));
        else
            fprintf(stderr, "weft: %.*s is no host of the site %.*s; remove one site at a time\n",
                    STR_ARG(p->hosts[i]), STR_ARG(p->hosts[0]));
        return EXIT_REFUSED;
    }
    return -1;
}

/* The documents are found by their label, so those of a site that has lost its Gateway go too. */
static int remove_site(struct publication *p)
{
    const struct str label = site_label(p->hosts[0], &p->call.arena);
    const struct node *sites = NULL;
    struct buf path;
    int code = fetch_sites(p, &sites);

    begin_selection(p, label, &path);
    if (code < 0)
        code = check_removal(p, sites, label);
    if (code < 0)
        code = fetch(p, buf_str(&path), &p->stored);
    if (code < 0 && !node_first(p->stored, "items")) {
        fprintf(stderr, "weft: there is no site %.*s; weft publish lists the sites\n",
                STR_ARG(p->hosts[0]));
        code = EXIT_NOT_FOUND;
    }
    add_message(p, " --remove", &path);
    buf_adds(&path, args_has(p->args, "dry-run") ? "&dryRun&diff" : "");
    if (code < 0)
        code = call_ask(&p->call, "DELETE", buf_str(&path), "application/json", "application/json",
                        STR_NONE);
    if (code < 0)
        print_change(p);
    buf_done(&path);
    return code < 0 ? EXIT_DONE : code;
}

static int list_sites(struct publication *p)
{
    const struct node *sites = NULL;
    int code;

    if (args_refuse(p->args, SITE_FLAGS " remove dry-run message timeout", "without a host name"))
        return EXIT_USAGE;
    if (wants_yaml(p->args))
        return usage("the sites are listed as text or json; for their documents: weft get all -A "
                     "-l " SITE_LABEL " -o yaml");
    code = fetch_sites(p, &sites);
    if (code >= 0)
        return code;
    if (output_response(p->args, &p->call.body))
        return EXIT_DONE;
    if (node_first(sites, "items"))
        table_print(sites, node_get(sites, STR("items")), site_columns);
    else
        puts("no site is published; add one with: weft publish HOST --to SERVICE");
    for (const struct node *n = node_first(sites, "items"); n; n = n->next)
        publish_warn_of_bypass(n);
    return EXIT_DONE;
}

static int publish_run(const struct args *a)
{
    struct publication p = {.args = a};
    int code;

    call_init(&p.call, a);
    code = a->rest_count ? read_arguments(&p) : list_sites(&p);
    if (code < 0)
        code = args_has(a, "remove") ? remove_site(&p) : publish_site(&p);
    return call_done(&p.call, code);
}

/* clang-format off */
static const struct flag publish_flags[] = {
    {"to", 0, FLAG_TEXT, "SERVICE[:PORT]", "The service that answers."},
    {"namespace", 'n', FLAG_TEXT, "NAME", "Namespace of the service (default \"default\")."},
    {"gateway", 0, FLAG_REPEATED, "NAME", "The gateway, if there are several; may be repeated."},
    {"email", 0, FLAG_TEXT, "ADDRESS", "Whom the ACME authority may write to."},
    {"acme-directory", 0, FLAG_TEXT, "URL", "Order from this authority (default: Let's Encrypt)."},
    {"acme-ca", 0, FLAG_TEXT, "FILE", "Trust these certificates for the authority's URL."},
    {"credential", 0, FLAG_TEXT, "NAME", "Use this Credential of the gateway's namespace."},
    {"hsts", 0, FLAG_SWITCH, NULL, "Tell browsers to use only HTTPS for a year."},
    {"allow", 0, FLAG_REPEATED, "CIDR", "Refuse all other addresses; may be repeated."},
    {"login", 0, FLAG_TEXT, "PROVIDER", "Ask this extension provider of the MeshConfig."},
    {"password", 0, FLAG_TEXT, "CREDENTIAL", "Admit only the users of weft credential password."},
    {"max-body", 0, FLAG_TEXT, "SIZE", "Refuse larger request bodies, such as 10M."},
    {"remove", 0, FLAG_SWITCH, NULL, "Delete the documents of the site."},
    {"force", 0, FLAG_SWITCH, NULL, "Replace edited documents; let a wildcard restrict others."},
    {"dry-run", 0, FLAG_SWITCH, NULL, "Print the difference, and change nothing."},
    {"message", 'm', FLAG_TEXT, "TEXT", "Message for the history."},
    {"timeout", 0, FLAG_TEXT, "DURATION", "Give up waiting after this time (default 2m)."},
    {"output", 'o', FLAG_TEXT, "text|json|yaml", "Output format; yaml prints a dry run's documents."},
    CALL_SOCKET_FLAG,
};

const struct command publish_command = {
    "publish", "[HOST...] [flags]", "Serve a service as an HTTPS site, or list the sites.",
    "Writes a Gateway, a VirtualService and a Credential whose certificate is ordered by ACME, "
    "which accepts the authority's terms of service. Port 80 redirects to HTTPS. The command "
    "returns when the site answers, or says why it does not; the documents stay in both cases.\n\n"
    "The first host names the site. Repeating the command replaces its documents, so give all "
    "flags again. It also repeats a failed order at once.\n\n"
    "  weft publish www.example.com example.com --to web\n"
    "  weft publish admin.example.com --to admin:8080 -n shop --allow 198.51.100.0/24\n"
    "  weft publish www.example.com --to web --dry-run -o yaml\n"
    "  weft publish www.example.com --remove\n"
    "  weft publish",
    publish_flags, COUNT(publish_flags), 0, ARGS_MAX, publish_run};
/* clang-format on */
