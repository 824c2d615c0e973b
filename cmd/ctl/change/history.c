/* The commands about past changes: history, show, describe and confirm. */
#include <stdio.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/change/describe_service.h"
#include "cmd/ctl/change_print.h"
#include "cmd/ctl/get.h"
#include "cmd/operation/service_lookup.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"

#define HISTORY_SHOWN   20u /* revisions, without --limit */
#define DOCUMENTS_SHOWN 10u /* of each */
#define DESCRIBE_SHOWN  5u  /* revisions of a document */

static void print_head(const struct node *e)
{
    struct str action = node_text(e, "action"), source = node_text(e, "source"),
               rest = node_text(e, "message"), line;

    printf("revision %.*s  %.*s  %.*s%sby ", STR_ARG(node_text(e, "revision")),
           STR_ARG(node_text(e, "at")), STR_ARG(action), action.n ? " " : "");
    screen_print(node_text(e, "who"));
    if (source.n && !str_eq(source, STR("local")))
        printf(" from %.*s", STR_ARG(source));
    putchar('\n');
    while (str_next(&rest, '\n', &line)) {
        fputs("  > ", stdout);
        screen_print(line);
        putchar('\n');
    }
    if (node_get(e, STR("confirmBy")))
        printf("  awaits confirmation until %.*s\n", STR_ARG(node_text(e, "confirmBy")));
}

static void print_documents(const struct node *e)
{
    uint64_t all = node_uint(e, "created") + node_uint(e, "changed") + node_uint(e, "deleted");
    uint64_t shown = 0;

    for (const struct node *n = node_first(e, "documents"); n && shown < DOCUMENTS_SHOWN;
         n = n->next, shown++)
        printf("  %.*s %.*s %.*s/%.*s\n", STR_ARG(node_text(n, "result")),
               STR_ARG(node_text(n, "kind")), STR_ARG(node_text(n, "namespace")),
               STR_ARG(node_text(n, "name")));
    if (all > shown)
        printf("  %llu%s document%s: weft show %.*s\n", (unsigned long long)(all - shown),
               shown ? " more" : "", all - shown == 1 ? "" : "s",
               STR_ARG(node_text(e, "revision")));
}

/* What a revision did to the one document that was asked about. */
static void print_effect(const struct node *e)
{
    printf("  %.*s", STR_ARG(node_text(e, "result")));
    if (node_get(e, STR("file"))) {
        fputs(" from ", stdout);
        screen_print(node_text(e, "file"));
        printf(":%.*s", STR_ARG(node_text(e, "line")));
    }
    putchar('\n');
}

static void print_history(const struct node *list)
{
    for (const struct node *e = node_first(list, "items"); e; e = e->next) {
        print_head(e);
        if (node_get(e, STR("result")))
            print_effect(e);
        else
            print_documents(e);
    }
}

static int get_history_of(struct call *c, struct str kind, struct str ns, struct str name,
                          size_t limit)
{
    struct buf path;
    int code;

    buf_init(&path, GET_PATH_BYTES);
    buf_adds(&path, "/v1/revisions");
    if (name.n)
        get_add_query(
            &path, "document",
            arena_printf(&c->arena, "%.*s/%.*s/%.*s", STR_ARG(kind), STR_ARG(ns), STR_ARG(name)));
    code = get_pages(c, buf_str(&path), limit);
    buf_done(&path);
    return code;
}

static int history_run(const struct args *a)
{
    struct str name = STR_NONE;
    const struct kind *k = a->rest_count ? get_target(a, &name) : NULL;
    struct call c;
    int code;

    if (a->rest_count && !k)
        return EXIT_USAGE;
    if (name.n == 0 && (k || args_has(a, "namespace"))) {
        fprintf(stderr, "weft: which document? weft history KIND/NAME\n");
        return EXIT_USAGE;
    }
    call_init(&c, a);
    code = get_history_of(&c, str_from(k ? k->name : NULL),
                          str_from(args_text(a, "namespace", "default")), name, HISTORY_SHOWN);
    if (code >= 0)
        return call_done(&c, code);
    if (output_is_json(a))
        screen_print_json(buf_str(&c.body));
    else
        print_history(c.root);
    get_print_more(&c);
    if (k && !node_first(c.root, "items") && !args_has(a, "continue")) {
        fprintf(stderr, "weft: no revision that is kept has changed this document\n");
        return call_done(&c, EXIT_NOT_FOUND);
    }
    return call_done(&c, EXIT_DONE);
}

/* ---- one revision ---- */

/* Returns -1, or an exit code. */
static int ask_revision(struct call *c, const char *method, struct str revision, const char *action)
{
    int64_t number;

    if (!str_int(revision, 1, INT64_MAX, &number)) {
        fprintf(stderr, "weft: a revision is a number from 1; weft history lists them\n");
        return EXIT_USAGE;
    }
    buf_clear(&c->body);
    return call_ask_json(
        c, method, arena_printf(&c->arena, "/v1/revisions/%lld%s", (long long)number, action));
}

static int show_run(const struct args *a)
{
    const char *meant;
    struct call c;
    int code;

    call_init(&c, a);
    code = ask_revision(&c, "GET", str_from(a->rest[0]), "");
    meant = code == EXIT_USAGE ? get_command_for(str_from(a->rest[0]), STR_NONE, &c.arena) : NULL;
    if (meant)
        fprintf(stderr, "weft: for %s, try: %s\n", a->rest[0], meant);
    if (code >= 0)
        return call_done(&c, code);
    if (output_is_json(a)) {
        screen_print_json(buf_str(&c.body));
    } else {
        print_head(c.root);
        (void)change_print_diffs(c.root);
    }
    return call_done(&c, EXIT_DONE);
}

/* Returns -1, or an exit code. */
static int find_unconfirmed(struct call *c, struct str *revision)
{
    int code = get_pages(c, STR("/v1/revisions"), 1);
    const struct node *head = node_first(c->root, "items");

    *revision = node_text(head, node_get(head, STR("confirmBy")) ? "revision" : "unconfirmed");
    if (code >= 0 || revision->n)
        return code;
    if (!str_eq(node_text(head, "action"), STR("undo"))) {
        fprintf(stderr, "weft: no change awaits confirmation\n");
        return EXIT_NOT_FOUND;
    }
    fprintf(stderr, "weft: too late: the change was undone at %.*s\n",
            STR_ARG(node_text(head, "at")));
    return EXIT_CONFLICT;
}

static int confirm_run(const struct args *a)
{
    struct str revision = str_from(a->rest[0]);
    struct call c;
    int code;

    call_init(&c, a);
    code = a->rest_count ? -1 : find_unconfirmed(&c, &revision);
    if (code < 0)
        code = ask_revision(&c, "POST", revision, "/confirm");
    if (code >= 0)
        return call_done(&c, code);
    if (output_is_json(a))
        screen_print_json(buf_str(&c.body));
    else
        printf("revision %.*s is confirmed\n", STR_ARG(revision));
    return call_done(&c, EXIT_DONE);
}

/* ---- describe ---- */

static void print_yaml(const char *indent, const struct node *n)
{
    struct str rest, line;
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    yaml_write(n, &b);
    for (rest = buf_str(&b); str_next(&rest, '\n', &line);) {
        fputs(indent, stdout);
        screen_print(line);
        putchar('\n');
    }
    buf_done(&b);
}

static void print_description(const struct node *document, const struct node *history)
{
    static const struct {
        const char *title, *path;
    } rows[] = {
        {"Kind:", "kind"},
        {"Name:", "metadata.name"},
        {"Namespace:", "metadata.namespace"},
        {"Created:", "metadata.creationTimestamp"},
        {"Revision:", "metadata.resourceVersion"},
        {"Labels:", "metadata.labels"},
        {"Annotations:", "metadata.annotations"},
        {"Spec:", "spec"},
        {"Status:", "status"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct node *n = node_path(document, rows[i].path);

        if (n && n->kind == NODE_MAP) {
            puts(rows[i].title);
            print_yaml("  ", n);
        } else if (n) {
            printf("%-11s%.*s\n", rows[i].title, STR_ARG(n->text));
        }
    }
    puts("History:");
    print_history(history);
}

static void print_json(const struct node *n)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    json_write(n, 2, &b);
    buf_addc(&b, '\n');
    screen_print_json(buf_str(&b));
    buf_done(&b);
}

/* Describe the documents from `first` on. With `out`, add them to that object as the list `items`,
 * and print it as JSON. */
static int describe_documents(struct call *c, const struct node *first, struct node *out)
{
    struct node *list = node_new(&c->arena, NODE_LIST);

    for (const struct node *n = first; n; n = n->next) {
        struct node *item = node_new(&c->arena, NODE_MAP);
        int code = get_history_of(c, get_kind_name(n), node_text(n, "metadata.namespace"),
                                  node_text(n, "metadata.name"), DESCRIBE_SHOWN);

        if (code >= 0)
            return code;
        if (out) {
            node_set(item, STR("document"), node_copy(&c->arena, n));
            node_set(item, STR("history"), node_copy(&c->arena, node_get(c->root, STR("items"))));
            node_append(list, item);
        } else {
            fputs(n == first ? "" : "\n", stdout);
            print_description(n, c->root);
        }
    }
    if (out) {
        node_set(out, STR("items"), list);
        print_json(out);
    }
    return EXIT_DONE;
}

/* `c` holds a document or a list of them. */
static int describe_response(struct call *c, bool is_json)
{
    const struct node *items = node_get(c->root, STR("items")),
                      *first = items ? items->first : c->root;

    if (!first && !is_json)
        fprintf(stderr, "no document was found%s\n",
                kind_find_any(str_from(c->args->rest[0])) == kind_get(KIND_SERVICE)
                    ? "; for a service of the mesh, give its name: weft describe service NAME"
                    : "");
    return describe_documents(c, first, is_json ? node_new(&c->arena, NODE_MAP) : NULL);
}

/* Return the Service document of that name, or NULL. */
static const struct node *fetch_service_document(struct call *c, struct str ns, struct str name)
{
    return call_try_json(c, "GET",
                         arena_printf(&c->arena, "/v1/namespaces/%s/svc/%s",
                                      call_escaped(&c->arena, ns), call_escaped(&c->arena, name)));
}

/* Print the page of a service, and then its Service document, if it has one. A Service may also
 * have only its document. */
static int describe_service(struct call *c, struct str name, bool is_json)
{
    const struct node *service, *document = NULL;
    struct node *page;
    const char *ns = args_text(c->args, "namespace", NULL);
    int code = service_lookup(c, name, ns, &service);

    if (code < 0 && !service)
        document = fetch_service_document(c, str_from(ns ? ns : "default"), name);
    if (document)
        return describe_response(c, is_json);
    if (code < 0 && !service)
        code = service_require(c, name, ns, !ns, &service);
    if (code >= 0)
        return code;
    page = describe_service_fetch(c, service);
    document = fetch_service_document(c, node_text(page, "namespace"), node_text(page, "name"));
    if (!is_json)
        describe_service_print(page, &c->arena);
    if (!is_json && document)
        putchar('\n');
    return describe_documents(c, document, is_json ? page : NULL);
}

/* Split "KIND NAME" or "KIND/NAME". The name is empty if there is none, or a selector. */
static struct str split_target(const struct args *a, struct str *kind)
{
    struct str name = str_from(a->rest[0]);

    *kind = name;
    if (!str_cut(&name, '/', kind))
        name = str_from(a->rest[1]);
    else if (a->rest_count > 1)
        return STR_NONE; /* get_target refuses it */
    return args_has(a, "selector") ? STR_NONE : name;
}

static int describe_run(const struct args *a)
{
    const bool is_json = output_is_json(a);
    struct str kind;
    const struct str name = split_target(a, &kind),
                     host = str_has_word(STR("host hosts"), kind) ? name : STR_NONE;
    struct buf path;
    struct call c;
    int code;

    if (host.n)
        args_warn(a, "namespace all-namespaces", "on a host");
    call_init(&c, a);
    if (name.n && kind_find_any(kind) == kind_get(KIND_SERVICE)) {
        args_warn(a, "all-namespaces", "with a name; use --namespace");
        return call_done(&c, describe_service(&c, name, is_json));
    }
    buf_init(&path, GET_PATH_BYTES);
    if (host.n) {
        buf_adds(&path, "/v1/hosts/");
        call_escape(&path, host);
    }
    code = host.n == 0 && get_path(a, &path) ? EXIT_USAGE : get_pages(&c, buf_str(&path), 0);
    buf_done(&path);
    if (code >= 0 || !c.root)
        return call_done(&c, code >= 0 ? code : EXIT_UNREACHABLE);
    if (host.n == 0)
        return call_done(&c, describe_response(&c, is_json));
    if (is_json)
        print_json(c.root);
    else
        print_yaml("", c.root);
    return call_done(&c, EXIT_DONE);
}

/* ---- the table ---- */

static const struct flag history_flags[] = {GET_NAMESPACE_FLAG, GET_PAGE_FLAGS, JSON_FLAG,
                                            CALL_SOCKET_FLAG};
static const struct flag describe_flags[] = {GET_NAMESPACE_FLAG, GET_SELECTOR_FLAGS, JSON_FLAG,
                                             CALL_SOCKET_FLAG};
static const struct flag plain_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

const struct command history_commands[] = {
    {"confirm", "[REVISION] [flags]", "Keep a change that was made with --confirm.",
     "Without a revision, it confirms the one that is waiting.", plain_flags, COUNT(plain_flags), 0,
     1, confirm_run},
    {"history", "[KIND/NAME] [flags]", "List the changes: when, by whom, and of which documents.",
     "The newest 20 are shown unless --limit says otherwise.\n\n"
     "  weft history\n  weft history ap/payroll -n hr",
     history_flags, COUNT(history_flags), 0, 2, history_run},
    {"show", "REVISION [flags]", "Print what a revision changed.", "  weft show 41", plain_flags,
     COUNT(plain_flags), 1, 1, show_run},
    {"describe", "KIND [NAME] [flags]", "Show a service, a host, or documents with their changes.",
     "The page of a service has its instances, its callers and the calls of the last hour, and the "
     "rules and policies that concern it.\n\n"
     "  weft describe service web\n  weft describe vs/reviews\n  weft describe ap -l team=shop\n  "
     "weft describe host web-1",
     describe_flags, COUNT(describe_flags), 1, 2, describe_run},
};
const size_t history_command_count = COUNT(history_commands);
