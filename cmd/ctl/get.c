#include "cmd/ctl/get.h"

#include <stdio.h>

#include "cmd/cli/module.h"
#include "cmd/ctl/audit.h"
#include "cmd/ctl/convert.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/missing_service.h"

#define KIND_BYTES 64u /* longer than any name of a kind */
#define LOG_ROWS   500u
static struct str namespace_of_service(const struct node *item)
{
    return node_text(item, "namespace");
}

static struct str namespace_of_endpoints(const struct node *item)
{
    struct str key = node_text(item, "service"), ns;

    return str_cut(&key, '/', &ns) ? ns : STR_NONE;
}

static struct str namespace_of_certificate(const struct node *item)
{
    struct identity id;
    struct err ignored;

    return identity_parse(node_text(item, "identity"), &id, &ignored) ? STR_NONE : id.ns;
}

typedef struct str namespace_fn(const struct node *item);

/* What get knows besides kinds of documents. */
static const struct mesh_list {
    const char *name, *path;
    const struct table_column *columns;
    namespace_fn *namespace_of; /* NULL: the items have none */
} lists[] = {
    {"hosts", "/v1/hosts", table_hosts, NULL},
    {"services", "/v1/services", table_services, namespace_of_service},
    {"endpoints", "/v1/endpoints", table_endpoints, namespace_of_endpoints},
    {"certificates", "/v1/certificates", table_certificates, namespace_of_certificate},
    {"tokens", "/v1/tokens", table_tokens, NULL},
    {"revisions", "/v1/revisions", table_revisions, NULL},
    {"audit", "/v1/audit", table_audit, NULL},
};

const char *ctl_list_name(size_t i)
{
    return i < COUNT(lists) ? lists[i].name : NULL;
}

/* Find a list by its name, also in the singular. */
static const struct mesh_list *find_list(struct str word)
{
    for (size_t i = 0; i < COUNT(lists); i++) {
        const struct str name = str_from(lists[i].name);

        if (str_eq(word, name) ||
            (str_ends(name, STR("s")) && str_eq(word, str_sub(name, 0, name.n - 1))))
            return &lists[i];
    }
    return NULL;
}

/* Words that are neither a list nor a kind. `describe` takes a name, and may be NULL. */
static const struct {
    const char *words, *list, *describe;
} nouns[] = {
    {"host hosts node nodes member members agent agents machine machines", "weft get hosts",
     "weft describe host"},
    {"service services svc", "weft get services", "weft describe service"},
    {"instance instances workload workloads pod pods ep", "weft get endpoints", NULL},
    {"policy policies", "weft get authorizationpolicies", "weft describe authorizationpolicy"},
    {"route routes rule rules", "weft get virtualservices", "weft describe virtualservice"},
    {"cert certs", "weft get certificates, or weft get credentials for those of sites", NULL},
    {"secret secrets", "weft get credentials", "weft describe credential"},
    {"site sites ingress", "weft publish", NULL},
    {"server servers", "weft server list", NULL},
    {"operator operators user users", "weft operator list", NULL},
    {"context contexts", "weft context list", NULL},
    {"event events", "weft get audit", NULL},
    {"config documents", "weft get all -A", NULL},
};

const char *get_command_for(struct str noun, struct str name, struct arena *a)
{
    const struct mesh_list *list = find_list(noun);
    const struct kind *k = kind_find_any(noun);

    for (size_t i = 0; noun.n && i < COUNT(nouns); i++) {
        if (!str_has_word(str_from(nouns[i].words), noun))
            continue;
        if (name.n && nouns[i].describe)
            return arena_printf(a, "%s %.*s", nouns[i].describe, STR_ARG(name)).p;
        return nouns[i].list;
    }
    if (k && name.n)
        return arena_printf(a, "weft describe %s %.*s", k->singular, STR_ARG(name)).p;
    if (k)
        return arena_printf(a, "weft get %s", k->plural).p;
    return list ? arena_printf(a, "weft get %s", list->name).p : NULL;
}

/* ---- pages ---- */

void get_print_more(const struct call *c)
{
    struct str next = node_text(c->root, "continue");

    (void)fflush(stdout);
    if (next.n)
        fprintf(stderr, "more may follow: add --continue %.*s, or --limit 0 for all\n",
                STR_ARG(next));
}

/* ---- the certificates of Credentials ---- */

static const struct table_column table_credentials[] = {{"NAMESPACE", "metadata.namespace"},
                                                        {"KIND", "kind"},
                                                        {"NAME", "metadata.name"},
                                                        {"REVISION", "metadata.resourceVersion"},
                                                        {"CREATED", "metadata.creationTimestamp"},
                                                        {"CERTIFICATE", "certificate.state"},
                                                        {"NAMES", "certificate.names"},
                                                        {"ENDS", "certificate.notAfter"},
                                                        {"NEXT ORDER", "certificate.nextOrder"},
                                                        {"PROBLEM", "certificate.problem"},
                                                        {NULL, NULL}};

static void add_certificate(struct arena *a, struct node *document, const struct node *all)
{
    for (const struct node *n = all->first; n; n = n->next) {
        if (str_eq(node_text(n, "name"), node_text(document, "metadata.name")) &&
            str_eq(node_text(n, "namespace"), node_text(document, "metadata.namespace")))
            node_set(document, STR("certificate"), node_copy(a, node_get(n, STR("certificate"))));
    }
}

/* If the response has only Credentials, add their certificates and return true. */
static bool add_certificates(struct call *c)
{
    const struct node *items = node_get(c->root, STR("items")), *all;
    struct node *first = items ? items->first : c->root, *n = first;
    struct call status;

    while (n && str_eq(node_text(n, "kind"), STR("Credential")))
        n = n->next;
    if (n || !first)
        return false;
    call_init(&status, c->args);
    all = node_get(call_try_json(&status, "GET", STR("/v1/credentials/status")), STR("items"));
    for (n = first; all && n; n = n->next)
        add_certificate(&c->arena, n, all);
    (void)call_done(&status, 0);
    return all != NULL;
}

/* ---- output ---- */

enum output { OUTPUT_TABLE, OUTPUT_YAML, OUTPUT_JSON, OUTPUT_INI, OUTPUT_NAME, OUTPUT_WIDE };

static int read_output(const struct args *a, enum output *out)
{
    static const char *const names[] = {"table", "yaml", "json", "ini", "name", "wide"};
    const char *want = args_text(a, "output", "table");

    for (size_t i = 0; i < COUNT(names); i++) {
        if (strcmp(want, names[i]) == 0) {
            *out = (enum output)i;
            return 0;
        }
    }
    fprintf(stderr, "weft: --output %s: write table, wide, yaml, json, ini or name\n", want);
    return -1;
}

/* By what it is called, whatever it is. */
static void print_name(const struct node *n)
{
    static const char *const names[] = {"metadata.name", "name",     "service", "id",
                                        "serial",        "revision", "n"};
    struct str kind = get_kind_name(n), name = STR_NONE;

    for (size_t i = 0; i < COUNT(names) && name.n == 0; i++)
        name = node_text(n, names[i]);
    printf("%.*s%s%.*s\n", STR_ARG(kind), kind.n ? "/" : "", STR_ARG(name));
}

static void print_text(const struct call *c, enum output output)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    if (output == OUTPUT_YAML)
        yaml_write(c->root, &b);
    else if (!convert_write_ini(c->root, &b))
        fprintf(stderr,
                "weft: some documents are of kinds that this version of weft does not know\n");
    printf("%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
}

/* The columns that -o wide adds to a table. */
static const struct {
    const struct table_column *table, more[TABLE_WIDE_MAX];
} wide_tables[] = {
    {table_objects,
     {{"HOSTS", "spec.hosts"},
      {"HOST", "spec.host"},
      {"GATEWAYS", "spec.gateways"},
      {"SELECTOR", "spec.selector"},
      {"OWNER", "metadata.annotations.weft/owner"},
      {"LABELS", "metadata.labels"}}},
    {table_credentials,
     {{"ISSUER", "certificate.issuer"},
      {"OWNER", "metadata.annotations.weft/owner"},
      {"LABELS", "metadata.labels"}}},
    {table_hosts,
     {{"VERSION", "version"},
      {"CAPTURE", "capture"},
      {"SERVER", "server"},
      {"JOINED", "joined"},
      {"GRANTS", "grants"},
      {"PROBLEMS", "problemCodes"},
      {"TLS LIBRARY", "tlsLibrary"}}},
    {table_services,
     {{"PROTOCOLS", "ports[].protocol"}, {"EXTERNAL", "external"}, {"EXPORT TO", "exportTo"}}},
    {table_endpoints, {{"IDENTITIES", "endpoints.workloads[].identity"}}},
    {table_tokens, {{"USES", "uses"}, {"FROM", "from"}, {"APPROVAL", "approval"}}},
    {table_revisions, {{"ACTION", "action"}, {"SOURCE", "source"}}},
    {table_audit, {{"JOB", "job"}}},
};

static void print_wide(const struct node *root, const struct node *items,
                       const struct table_column *columns)
{
    const struct table_column *more = NULL;

    for (size_t i = 0; i < COUNT(wide_tables); i++)
        more = wide_tables[i].table == columns ? wide_tables[i].more : more;
    table_print_wide(root, items, columns, more);
}

static const struct table_column table_audit_of_jobs[] = {
    {"NUMBER", "n"},    {"TIME", "at"},       {"ACTION", "action"},   {"OBJECT", "object"},
    {"ACTOR", "actor"}, {"SOURCE", "source"}, {"VERDICT", "verdict"}, {"MESSAGE", "message"},
    {"JOB", "job"},     {NULL, NULL}};

static bool has_job(const struct node *items)
{
    const struct node *n = items ? items->first : NULL;

    while (n && !node_get(n, STR("job")))
        n = n->next;
    return n != NULL;
}

static void print_answer(const struct call *c, enum output output,
                         const struct table_column *columns)
{
    const struct node *items = node_get(c->root, STR("items"));

    if (!c->root || output == OUTPUT_JSON) {
        printf("%.*s", STR_ARG(buf_str(&c->body)));
        return;
    }
    if (output == OUTPUT_TABLE && columns == table_audit && has_job(items))
        columns = table_audit_of_jobs;
    if (output == OUTPUT_TABLE) {
        table_print(c->root, items, columns);
        return;
    }
    if (output == OUTPUT_WIDE) {
        print_wide(c->root, items, columns);
        return;
    }
    if (output == OUTPUT_NAME) {
        for (const struct node *n = items ? items->first : c->root; n; n = items ? n->next : NULL) {
            print_name(n);
        }
        return;
    }
    print_text(c, output);
}

/* The items of a list that are shown. The server sends all. */
struct item_filter {
    namespace_fn *namespace_of; /* NULL: of any namespace */
    struct str ns;
    struct str service; /* empty: any */
};

/* The host name of the service that an item of services or endpoints is about. */
static struct str fqdn_of(const struct node *item)
{
    struct str key = node_text(item, "service"), ns;

    return str_cut(&key, '/', &ns) ? key : node_text(item, "fqdn");
}

/* `name` is a short or a full one. */
static bool is_of_service(const struct node *item, struct str name)
{
    const struct str fqdn = fqdn_of(item);

    return str_starts(fqdn, name) && (fqdn.n == name.n || fqdn.p[name.n] == '.');
}

/* Returns the number of items that remain. */
static size_t keep_items(struct call *c, const struct item_filter *f)
{
    struct node *items = node_get(c->root, STR("items")), *n, *next;

    if (!items)
        return 0;
    n = items->first;
    items->first = items->last = NULL;
    items->count = 0;
    for (; n; n = next) {
        next = n->next;
        n->next = NULL;
        if ((!f->namespace_of || str_eq(f->namespace_of(n), f->ns)) &&
            (!f->service.n || is_of_service(n, f->service)))
            node_append(items, n);
    }
    buf_clear(&c->body);
    json_write(c->root, 2, &c->body);
    buf_addc(&c->body, '\n');
    return items->count;
}

/* Returns -1, or an exit code if the filter names a service that the list lacks. */
static int filter_items(struct call *c, const struct item_filter *f)
{
    struct missing_service missing = {.arena = &c->arena, .name = f->service};
    struct str text;

    for (const struct node *n = node_first(c->root, "items"); n && f->service.n; n = n->next) {
        if (!f->namespace_of || str_eq(f->namespace_of(n), f->ns))
            missing_service_compare(&missing, fqdn_of(n), STR_NONE);
    }
    if (keep_items(c, f) > 0 || f->service.n == 0)
        return -1;
    text = missing_service_text(&missing, STR_NONE);
    fprintf(stderr, "weft: %.*s\n", STR_ARG(text));
    return EXIT_NOT_FOUND;
}

/* Some kinds have columns of their own. */
static const struct table_column *choose_columns(struct call *c, const struct table_column *usual)
{
    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        const struct table_column *own = (*m)->columns && usual == table_objects && c->root
                                             ? (*m)->columns(c->root, &c->arena)
                                             : NULL;

        if (own)
            return own;
    }
    return add_certificates(c) ? table_credentials : usual;
}

static void note_nothing_found(const struct args *a)
{
    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        if ((*m)->on_nothing_found)
            (*m)->on_nothing_found(a);
    }
}

/* `filter` may be NULL. */
static int show_list(const struct args *a, struct str path, const struct table_column *columns,
                     const struct item_filter *filter)
{
    enum output output;
    struct call c;
    int code;

    if (read_output(a, &output))
        return EXIT_USAGE;
    if (output == OUTPUT_INI && columns != table_objects) {
        fprintf(
            stderr,
            "weft: only documents are written as ini; this is a list: table, yaml, json or name\n");
        return EXIT_USAGE;
    }
    call_init(&c, a);
    code = get_pages(&c, path, columns == table_audit || columns == table_revisions ? LOG_ROWS : 0);
    if (code < 0 && filter)
        code = filter_items(&c, filter);
    if (code < 0 && (output == OUTPUT_TABLE || output == OUTPUT_WIDE))
        columns = choose_columns(&c, columns);
    if (code < 0) {
        print_answer(&c, output, columns);
        get_print_more(&c);
        audit_note_no_match(&c);
        code = EXIT_DONE;
    }
    if (code == EXIT_NOT_FOUND || (code == EXIT_DONE && c.root && node_get(c.root, STR("items")) &&
                                   !node_first(c.root, "items")))
        note_nothing_found(a);
    return call_done(&c, code);
}

int get_list(const struct args *a, struct str path, const struct table_column *columns)
{
    return show_list(a, path, columns, NULL);
}

/* ---- what is asked for ---- */

/* As with kubectl, -A takes precedence over -n. */
static bool wants_all_namespaces(const struct args *a)
{
    if (!args_has(a, "all-namespaces"))
        return false;
    args_warn(a, "namespace", "with --all-namespaces");
    return true;
}

/* Name the command that does to a thing other than a document what was asked. Returns false if
 * there is none. */
static bool print_other_command(const struct args *a, struct str word, struct str name)
{
    static const char *const removals[][3] = {
        {"host hosts node", "weft host remove", ""},
        {"token tokens", "weft token revoke", ""},
        {"operator operators", "weft operator revoke", ""},
        {"server servers", "weft server remove", ""},
        {"site sites", "weft publish", " --remove"},
    };
    const bool deletes = a->command && strcmp(a->command->name, "delete") == 0;
    const char *meant = NULL;
    struct arena arena;

    arena_init(&arena);
    for (size_t i = 0; deletes && i < COUNT(removals); i++) {
        if (str_has_word(str_from(removals[i][0]), word))
            meant =
                arena_printf(&arena, "%s %.*s%s", removals[i][1], STR_ARG(name), removals[i][2]).p;
    }
    if (!meant && !deletes)
        meant = get_command_for(word, name, &arena);
    if (meant)
        fprintf(stderr, "weft: \"%.*s\" is no kind of document; try: %s\n", STR_ARG(word), meant);
    arena_done(&arena);
    return meant != NULL;
}

struct str get_kind_name(const struct node *document)
{
    const struct kind *k = kind_of_document(document);

    return k ? str_from(k->name) : node_text(document, "kind");
}

const struct kind *get_target(const struct args *a, struct str *name)
{
    struct str first = str_from(a->rest[0]), rest = first, kind = first;
    const struct kind *k;

    *name = a->rest_count > 1 ? str_from(a->rest[1]) : STR_NONE;
    if (str_cut(&rest, '/', &kind))
        *name = rest;
    else
        kind = first;
    if (kind.n < first.n && a->rest_count > 1) {
        fprintf(stderr, "weft: unexpected argument \"%s\": name one document\n", a->rest[1]);
        return NULL;
    }
    k = kind_find_any(kind);
    if (k)
        return k;
    if (print_other_command(a, kind, *name))
        return NULL;
    fprintf(stderr, "weft: \"%.*s\" is no kind. There are: all", STR_ARG(kind));
    for (size_t i = 0; i < COUNT(lists); i++)
        fprintf(stderr, " %s", lists[i].name);
    for (size_t i = 0; (k = kind_at(i)); i++)
        fprintf(stderr, " %s%s%s%s", k->plural, k->shorts[0] ? "(" : "",
                k->shorts[0] ? k->shorts[0] : "", k->shorts[0] ? ")" : "");
    fputc('\n', stderr);
    if (name->n == 0 && !kind_closest(kind))
        fprintf(stderr, "weft: if it is a service: weft describe service %.*s\n", STR_ARG(kind));
    return NULL;
}

void get_document_path(const struct args *a, const struct kind *k, struct str name, struct buf *out)
{
    buf_adds(out, "/v1/namespaces/");
    call_escape(out, str_from(args_text(a, "namespace", "default")));
    buf_printf(out, "/%s/", k->plural);
    call_escape(out, name);
}

int get_path(const struct args *a, struct buf *out)
{
    bool is_all = strcmp(a->rest[0], "all") == 0;
    struct str name = a->rest_count > 1 ? str_from(a->rest[1]) : STR_NONE;
    const struct kind *k = is_all ? NULL : get_target(a, &name);

    if (!k && !is_all)
        return -1;
    if (name.n && (is_all || args_has(a, "selector"))) {
        fprintf(stderr, "weft: a name does not go together with all or -l\n");
        return -1;
    }
    if (k && !k->is_namespaced)
        args_warn(a, "namespace", "on a kind without namespaces");
    if (name.n) {
        args_warn(a, "all-namespaces", "with a name; use --namespace");
        get_document_path(a, k, name, out);
        return 0;
    }
    buf_printf(out, "/v1/%s", k ? k->singular : "all"); /* /v1/services is what the mesh has */
    if ((!k || k->is_namespaced) && !wants_all_namespaces(a))
        get_add_query(out, "namespace", str_from(args_text(a, "namespace", "default")));
    if (args_has(a, "selector"))
        get_add_query(out, "labelSelector", str_from(args_text(a, "selector", "")));
    return 0;
}

/* Show a list, or with a name the host or the service of that name. */
static int get_named(const struct args *a, const struct mesh_list *list, struct str name)
{
    const bool is_of_services = list->columns == table_services || list->columns == table_endpoints;
    struct item_filter filter = {.ns = str_from(args_text(a, "namespace", "")),
                                 .service = is_of_services ? name : STR_NONE};
    struct buf one;
    int code;

    if (name.n && !is_of_services && list->columns != table_hosts) {
        fprintf(stderr, "weft: get %s takes no name; it shows all\n", list->name);
        return EXIT_USAGE;
    }
    if (args_has(a, "selector")) {
        fprintf(stderr, "weft: -l selects documents, and %s are none\n", list->name);
        return EXIT_USAGE;
    }
    if (!list->namespace_of)
        args_warn(a, "namespace", "on a list without namespaces");
    else if (!wants_all_namespaces(a) && args_has(a, "namespace"))
        filter.namespace_of = list->namespace_of;
    if (str_cut(&filter.service, '/', &filter.ns))
        filter.namespace_of = list->namespace_of;
    if (args_has(a, "verify"))
        return audit_verify(a);
    buf_init(&one, GET_PATH_BYTES);
    buf_adds(&one, list->path);
    if (name.n && !is_of_services) {
        buf_addc(&one, '/');
        call_escape(&one, name);
    }
    if (audit_add_filters(a, &one))
        code = EXIT_USAGE;
    else
        code = show_list(a, buf_str(&one), list->columns,
                         filter.namespace_of || filter.service.n ? &filter : NULL);
    buf_done(&one);
    return code;
}

/* Does the server say that there is no such document? */
static bool is_absent(const struct args *a, const struct kind *k, struct str name)
{
    struct err later;
    struct buf path;
    struct call c;
    bool is;

    call_init(&c, a);
    buf_init(&path, GET_PATH_BYTES);
    get_document_path(a, k, name, &path);
    is = call_send_json(&c, "GET", buf_str(&path), &later) == 0 && c.status == 404;
    buf_done(&path);
    (void)call_done(&c, 0);
    return is;
}

/* Do the words for the kind Service mean the services of the mesh? With a name, they mean the
 * document, unless there is none and a table is wanted. */
static bool means_mesh_services(const struct args *a, struct str word, struct str name)
{
    if (name.n == 0)
        return !args_has(a, "selector");
    if (a->rest_count > 1 && str_eq(word, STR("services")))
        return true;
    return str_has_word(STR("table wide"), str_from(args_text(a, "output", "table"))) &&
           !args_has(a, "selector") && is_absent(a, kind_get(KIND_SERVICE), name);
}

static int get_one(const struct args *a)
{
    struct str word = str_from(a->rest[0]), name = word;
    const struct mesh_list *list;
    const struct kind *k;
    struct buf path;
    int code;

    if (a->rest_count > 1 || !str_cut(&name, '/', &word))
        name = str_from(a->rest_count > 1 ? a->rest[1] : NULL);
    k = kind_find_any(word);
    list = k ? NULL : find_list(word);
    if (k && k->id == KIND_SERVICE && means_mesh_services(a, word, name))
        list = find_list(STR("services"));
    if (list)
        return get_named(a, list, name);
    buf_init(&path, GET_PATH_BYTES);
    code = get_path(a, &path) ? EXIT_USAGE : get_list(a, buf_str(&path), table_objects);
    buf_done(&path);
    if (code == EXIT_NOT_FOUND && k && k->id == KIND_SERVICE)
        fprintf(stderr,
                "weft: a service that hosts register has no document; try: weft get "
                "services %.*s\n",
                STR_ARG(name));
    return code;
}

/* KIND,KIND shows one after the other. */
int get_run(const struct args *a)
{
    struct str rest = str_from(a->rest[0]), kind,
               output = str_from(args_text(a, "output", "table"));
    char text[KIND_BYTES];
    struct args one = *a;
    int code = EXIT_DONE;

    if (!str_eq(rest, STR("audit")) && args_refuse(a, AUDIT_FILTERS " verify", "except on audit"))
        return EXIT_USAGE;
    if (!str_has(rest, ','))
        return get_one(a);
    if (a->rest_count > 1 || str_eq(output, STR("json"))) {
        fprintf(stderr, "weft: %s: ask for one kind at a time with a name or -o json\n",
                a->rest[0]);
        return EXIT_USAGE;
    }
    one.rest[0] = text;
    for (bool is_first = true; code == EXIT_DONE && str_next(&rest, ',', &kind); is_first = false) {
        if (!is_first)
            puts(str_eq(output, STR("yaml")) ? "---" : "");
        str_fit(text, sizeof(text), kind);
        code = get_one(&one);
    }
    return code;
}
