#include "cmd/ctl/secure.h"

#include <stdio.h>

#include "cmd/cli/get_pages.h"
#include "cmd/cli/output.h"
#include "cmd/cli/table.h"
#include "cmd/common/tell.h"
#include "cmd/ctl/change_print.h"
#include "cmd/operation/change_wait.h"
#include "cmd/operation/secure_policy.h"
#include "cmd/operation/service_lookup.h"
#include "mesh/base/limits.h"
#include "mesh/base/map.h"
#include "mesh/format/finding_codes.h"
#include "mesh/schema/service_name.h"

const struct flag secure_flags[SECURE_FLAGS] = {
    {"namespace", 'n', FLAG_TEXT, "NAME",
     "All services of this namespace, or the namespace of SERVICE (else \"default\")."},
    {"port", 0, FLAG_TEXT, "PORT",
     "Only this port of SERVICE: the one on which the application listens."},
    {"check", 0, FLAG_SWITCH, NULL, "List the callers that would be refused; change nothing."},
    {"wait", 0, FLAG_SWITCH, NULL, "Return when all hosts concerned have the change (2m at most)."},
    {"message", 'm', FLAG_TEXT, "TEXT", "Comment for the history."},
    {"output", 'o', FLAG_TEXT, "table|json", "Output format (default table)."},
    CALL_SOCKET_FLAG,
};

static const struct table_column refused_columns[] = {
    {"ADDRESS", "address"}, {"HOST", "host"}, {"NAMESPACE", "namespace"},
    {"SERVICE", "service"}, {"PORT", "port"}, {"AT", "at"},
    {"LAST", "last"},       {"OPEN", "open"}, {NULL, NULL}};

static int read_target(const struct args *a, struct secure_target *t)
{
    uint64_t port;

    *t = (struct secure_target){.user = &a->user,
                                .ns = str_from(args_text(a, "namespace", "default")),
                                .service = str_from(a->rest_count ? a->rest[0] : ""),
                                .port = str_from(args_text(a, "port", ""))};
    t->is_mesh = t->service.n == 0 && !args_has(a, "namespace");
    if (t->port.n && (t->service.n == 0 || !str_uint(t->port, 1, 65535, &port))) {
        fprintf(stderr, t->service.n
                            ? "weft: --port is a number from 1 to 65535\n"
                            : "weft: --port needs a service: weft secure SERVICE --port PORT\n");
        return -1;
    }
    return 0;
}

/* "1 caller", "2 callers" */
static void print_count(size_t n, const char *noun)
{
    printf("%zu %s%s", n, noun, n == 1 ? "" : "s");
}

static size_t count_of(const struct node *map, const char *name)
{
    const struct node *list = node_get(map, str_from(name));

    return list ? list->count : 0;
}

static void print_unknown(const struct node *refused)
{
    const struct node *list = node_get(refused, STR("unknown"));

    if (!list || !list->first)
        return;
    printf("callers are not known for");
    for (const struct node *n = list->first; n; n = n->next)
        printf("%s%.*s", n == list->first ? " " : ", ", STR_ARG(n->text));
    printf(": an agent that is away has not reported them, and an Envoy never does\n");
}

/* Their callers are not refused, but a connection cannot be moved to the agent. */
static void print_containers(const struct node *refused)
{
    if (node_uint(refused, "containers") == 0)
        return;
    printf("open connections to ");
    print_count(node_uint(refused, "containers"), "container");
    printf(" from the same host are reset once; new ones pass through the agent, which "
           "refuses malformed HTTP unless the label weft.protocol is tcp\n");
}

void secure_print_refused(const struct node *answer)
{
    const struct node *refused = node_get(answer, STR("refused"));
    bool is_dry = node_is_true(answer, "dryRun");

    if (node_uint(refused, "ports") == 0)
        return;
    printf("STRICT %s ", is_dry ? "would close" : "closes");
    print_count(node_uint(refused, "connections"), "open plaintext connection");
    printf(" and %s ", is_dry ? "refuse" : "refuses");
    print_count(count_of(refused, "callers"), "recent caller");
    printf("%s\n",
           is_dry && count_of(refused, "callers") ? "; weft secure --check lists them" : "");
    print_containers(refused);
    print_unknown(refused);
}

static bool has_warning(const struct node *answer, enum finding_code code)
{
    const struct node *list = node_get(answer, STR("warnings"));
    const struct node *n = list ? list->first : NULL;

    while (n && !finding_code_is_listed(code, node_text(n, "code")))
        n = n->next;
    return n != NULL;
}

static bool has_no_effect(const struct node *answer)
{
    return has_warning(answer, FIND_NO_WORKLOAD) ||
           (has_warning(answer, FIND_WORKLOAD_PORT) && !secure_changes_ports(answer));
}

static bool may_be_overruled(const struct node *answer)
{
    return has_warning(answer, FIND_SELECTOR_CONFLICT) && !secure_changes_ports(answer);
}

static void print_ports(const struct node *answer, const char *list, const char *heading)
{
    for (const struct node *host = node_first(answer, "outside"); host; host = host->next) {
        if (!node_first(host, list))
            continue;
        printf("%s  %.*s:", heading, STR_ARG(node_text(host, "host")));
        heading = "";
        for (const struct node *n = node_first(host, list); n; n = n->next)
            printf(" %.*s", STR_ARG(n->text));
        putchar('\n');
    }
}

static void print_outside(const struct node *answer)
{
    const struct node *unknown = node_first(answer, "outsideUnknown");

    print_ports(answer, "closing",
                "STRICT also closes the defaultEndpoint of a Sidecar, whose direct callers are not "
                "known:\n");
    print_ports(answer, "listening",
                "these ports are outside the mesh and stay open; weft service discover on the host "
                "proposes services for them:\n");
    for (const struct node *n = unknown; n; n = n->next)
        printf("%s%.*s%s", n == unknown ? "the ports outside the mesh are not known for " : ", ",
               STR_ARG(n->text), n->next ? "" : ": no agent has answered for them\n");
}

static int print_check(const struct node *answer, const struct secure_target *t)
{
    const struct node *refused = node_get(answer, STR("refused"));

    if (node_uint(refused, "ports") == 0 && t->exceptions) {
        printf("nothing would change, and other policies would still allow plaintext\n");
    } else if (node_uint(refused, "ports") == 0) {
        printf("nothing would change: no such service is registered, or its ports are STRICT "
               "already\n");
    } else if (count_of(refused, "callers")) {
        table_print(answer, node_get(refused, STR("callers")), refused_columns);
        printf("\n");
        print_count(count_of(refused, "callers"), "caller");
        printf(" would be refused, ");
        print_count(node_uint(refused, "connections"), "open connection");
        printf(" closed\n");
    } else {
        printf("no known caller would be refused\n");
    }
    print_containers(refused);
    print_unknown(refused);
    print_outside(answer);
    return secure_has_findings(answer) ? EXIT_FINDINGS : EXIT_DONE;
}

static bool has_target(const struct node *host, const struct secure_target *t)
{
    for (const struct node *n = node_first(host, "services"); n; n = n->next) {
        const struct service_name name = service_name_read(n->text);

        if (t->is_mesh ||
            (str_eq(name.ns, t->ns) && (t->service.n == 0 || str_eq(name.service, t->service))))
            return true;
    }
    return false;
}

/* Add "outside" to the response: the target's hosts with ports that no service has. Those whose
 * agents have not said that are in "outsideUnknown". */
static void add_outside(struct call *c, const struct secure_target *t)
{
    struct node *list = node_new(&c->arena, NODE_LIST), *unknown = node_new(&c->arena, NODE_LIST);
    const struct node *first;
    struct map answers = {0};
    struct call q;

    call_init_for(&q, t->user);
    for (const struct node *n = service_ask_hosts(&q, "outside", t->ns, t->service); n; n = n->next)
        map_put(&answers, node_text(n, "host"), node_copy(&c->arena, n));
    first = get_pages(&q, STR("/v1/hosts"), 0) < 0 ? node_first(q.root, "items") : NULL;
    for (const struct node *host = first; host; host = host->next) {
        const struct str name = node_text(host, "name");
        struct node *n = map_get(&answers, name);

        if (!has_target(host, t))
            continue;
        if (!n)
            node_append(unknown, node_string(&c->arena, arena_str(&c->arena, name)));
        else if (node_first(n, "listening") || node_first(n, "closing"))
            node_append(list, n);
    }
    node_set(c->root, STR("outside"), list);
    node_set(c->root, STR("outsideUnknown"), unknown);
    map_done(&answers);
    (void)call_done(&q, EXIT_DONE);
}

static int print_stored(const struct node *answer, const struct secure_target *t, bool waits)
{
    const struct node *one = node_path(answer, "results");

    one = one ? one->first : NULL;
    printf("%s (PeerAuthentication %.*s/%.*s %.*s, revision %.*s)\n",
           has_no_effect(answer)      ? "stored, but it has no effect yet"
           : may_be_overruled(answer) ? "stored, but another policy may apply instead"
           : t->exceptions            ? "stored, but other policies still allow plaintext"
           : waits                    ? "stored"
                   : "stored; each host requires mutual TLS once it has the change, and --wait "
                     "waits for that",
           STR_ARG(node_text(one, "namespace")), STR_ARG(node_text(one, "name")),
           STR_ARG(node_text(one, "result")), STR_ARG(node_text(answer, "revision")));
    secure_print_refused(answer);
    return EXIT_DONE;
}

static int send_document(const struct args *a, const struct secure_target *t, struct str document)
{
    bool is_check = args_has(a, "check"), is_json = output_is_json(a);
    const char *query = args_has(a, "wait") ? "hosts=away" : "dryRun=false";
    struct call c;
    int code;

    call_init(&c, a);
    code = secure_apply(&c, is_check ? "dryRun=true" : query,
                        str_from(args_text(a, "message", "weft secure")), document);
    if (code < 0 && is_check)
        add_outside(&c, t);
    if (code < 0 && is_json) {
        output_node(c.root);
    } else if (code < 0) {
        change_print_warnings(c.root);
    }
    if (code < 0)
        code = change_check_hold(&a->user, c.root);
    if (code < 0 && is_json)
        code = is_check && secure_has_findings(c.root) ? EXIT_FINDINGS : EXIT_DONE;
    else if (code < 0)
        code = is_check ? print_check(c.root, t) : print_stored(c.root, t, args_has(a, "wait"));
    if (t->is_mesh && c.status == 403)
        fprintf(stderr, "weft: without a service or --namespace, weft secure concerns the whole "
                        "mesh; an editor names its namespace\n");
    if (code == EXIT_DONE && args_has(a, "wait"))
        code = change_wait(&a->user, c.root, SECURE_WAIT_MS, is_json);
    else if (code == EXIT_DONE && !is_check)
        code = change_check_guards(&a->user, c.root);
    if (code == EXIT_DONE && (has_no_effect(c.root) || may_be_overruled(c.root)))
        code = EXIT_FINDINGS;
    if (code == EXIT_DONE && t->stays_open && !is_check)
        code = tell_error(&a->user, EXIT_FINDINGS,
                          "services still accept plaintext; in each PeerAuthentication above, set "
                          "mtls.mode to STRICT, and exempt single ports with portLevelMtls");
    if (code == EXIT_DONE && args_has(a, "wait") && !is_json && !t->exceptions)
        printf("mutual TLS is required\n");
    return call_done(&c, code);
}

int secure_run(const struct args *a)
{
    struct secure_target t;
    struct buf document;
    int code;

    if ((args_has(a, "check") && args_refuse(a, "wait", "with --check")) || read_target(a, &t))
        return EXIT_USAGE;
    buf_init(&document, LIMIT_OBJECT_BYTES);
    code = secure_prepare(&t, &document);
    if (code < 0)
        code = send_document(a, &t, buf_str(&document));
    buf_done(&document);
    return code;
}
