/* weft policy suggest: an AuthorizationPolicy that allows the observed callers. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"

#define SCHEME "spiffe://"

static const struct node *find_service(const struct node *items, struct str ns, struct str name)
{
    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        if (str_eq(node_text(n, "namespace"), ns) && str_eq(node_text(n, "name"), name))
            return n;
    }
    return NULL;
}

static void print_unknown(const struct node *service)
{
    const struct node *list = node_get(service, STR("unknown"));

    if (!list || !list->first)
        return;
    printf("# Not known for");
    for (const struct node *n = list->first; n; n = n->next)
        printf("%s%.*s", n == list->first ? " " : ", ", STR_ARG(n->text));
    printf(": no report since the server started (the agent is away, or of an older release).\n");
}

static struct str principal_of(const struct node *caller)
{
    struct str id = caller->text;

    return str_starts(id, STR(SCHEME)) ? str_sub(id, sizeof(SCHEME) - 1, id.n) : id;
}

static void print_json(const struct node *callers, struct str ns, struct str name)
{
    struct output_object o;
    struct json_writer *w = output_begin(&o);

    json_cstr(w, "apiVersion", "security.istio.io/v1");
    json_cstr(w, "kind", "AuthorizationPolicy");
    json_object(w, "metadata");
    json_str(w, "name", name);
    json_str(w, "namespace", ns);
    json_end(w);
    json_object(w, "spec");
    json_object(w, "selector");
    json_object(w, "matchLabels");
    json_str(w, "app", name);
    json_end(w);
    json_end(w);
    json_cstr(w, "action", "ALLOW");
    json_array(w, "rules");
    json_object(w, NULL);
    json_array(w, "from");
    json_object(w, NULL);
    json_object(w, "source");
    json_array(w, "principals");
    for (const struct node *n = callers->first; n; n = n->next)
        json_str(w, NULL, principal_of(n));
    while (w->depth > 1)
        json_end(w);
    output_end(&o);
}

static int print(const struct args *a, const struct node *service, struct str ns, struct str name)
{
    const struct node *callers = node_get(service, STR("callers"));

    if (!callers || !callers->first) {
        fprintf(stderr, "weft: no call to %.*s/%.*s by mutual TLS was seen yet\n", STR_ARG(ns),
                STR_ARG(name));
        return EXIT_FINDINGS;
    }
    printf("# Who has called %.*s/%.*s by mutual TLS since its agents started. Whoever is not "
           "listed will be refused.\n",
           STR_ARG(ns), STR_ARG(name));
    print_unknown(service);
    if (output_is_json(a)) {
        print_json(callers, ns, name);
        return EXIT_DONE;
    }
    printf("apiVersion: security.istio.io/v1\n"
           "kind: AuthorizationPolicy\n"
           "metadata:\n  name: %.*s\n  namespace: %.*s\n"
           "spec:\n  selector:\n    matchLabels:\n      app: %.*s\n"
           "  action: ALLOW\n  rules:\n  - from:\n    - source:\n        principals:\n",
           STR_ARG(name), STR_ARG(ns), STR_ARG(name));
    for (const struct node *n = callers->first; n; n = n->next)
        printf("        - %.*s\n", STR_ARG(principal_of(n)));
    return EXIT_DONE;
}

static int suggest_run(const struct args *a)
{
    struct str name = str_from(a->rest[0]), ns = str_from(args_text(a, "namespace", "default"));
    const struct node *service;
    struct call c;
    int code;

    if (str_cut(&name, '/', &ns) && !str_eq(ns, str_from(args_text(a, "namespace", NULL))))
        args_warn(a, "namespace", "with NAMESPACE/NAME");
    output_divert(a); /* JSON has no comments */
    call_init(&c, a);
    code =
        call_ask(&c, "GET", STR("/v1/callers"), "application/json", "application/json", STR_NONE);
    if (code < 0) {
        service = find_service(node_get(c.root, STR("items")), ns, name);
        if (service) {
            code = print(a, service, ns, name);
        } else {
            fprintf(stderr, "weft: no host has registered a service %.*s/%.*s\n", STR_ARG(ns),
                    STR_ARG(name));
            code = EXIT_NOT_FOUND;
        }
    }
    return call_done(&c, code);
}

static const struct flag flags[] = {
    {"namespace", 'n', FLAG_TEXT, "NAME", "Namespace of SERVICE (default: \"default\")."},
    {"output", 'o', FLAG_TEXT, "yaml|json", "Output format (default yaml)."},
    CALL_SOCKET_FLAG,
};

const struct command policy_suggest_command = {
    "policy suggest",
    "SERVICE [flags]",
    "Write an AuthorizationPolicy that allows the callers a service has.",
    "The document lists everybody who has called SERVICE by mutual TLS since its agents started, "
    "but for calls that were refused.\n"
    "Look at it before you apply it: whoever calls once a month may be missing.\n"
    "\n"
    "  weft policy suggest web > web-callers.yaml",
    flags,
    COUNT(flags),
    1,
    1,
    suggest_run};
