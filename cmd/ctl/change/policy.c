/* weft policy suggest: AuthorizationPolicies that allow the observed callers. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/ctl/get.h"
#include "cmd/operation/allow_plan.h"
#include "cmd/operation/service_lookup.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"

#define SCHEME     "spiffe://"
#define DAY_MS     86400000
#define DATE_BYTES 10 /* at the start of a time */

static struct str principal_of(struct str id)
{
    return str_starts(id, STR(SCHEME)) ? str_sub(id, sizeof(SCHEME) - 1, id.n) : id;
}

/* ---- comments ---- */

static void print_period(const struct node *service)
{
    struct str since = node_text(service, "since");
    int64_t since_ms, ms;

    if (!time_parse(since, &since_ms)) {
        printf("since its agents started.\n");
        return;
    }
    ms = MAX(clock_wall_ms() - since_ms, (int64_t)0);
    printf("since %.*s (%lld days, %lld h %lld min).\n", STR_ARG(since), (long long)(ms / DAY_MS),
           (long long)(ms % DAY_MS / 3600000), (long long)(ms % 3600000 / 60000));
    if (ms < DAY_MS)
        printf("# That is less than a day: a nightly job may be missing.\n");
}

/* Return " (host:NAME)" for the identity of a host, which has only its ID. */
static struct str name_host(struct call *c, struct str id)
{
    struct str path = principal_of(id), domain, name;

    (void)str_cut(&path, '/', &domain); /* every identity has a path */
    name = service_name_identity(c, id, domain);
    if (str_ends(name, STR(SERVICE_HOST_GONE)))
        return STR(SERVICE_HOST_GONE);
    return str_starts(name, STR("host:")) ? arena_printf(&c->arena, " (%.*s)", STR_ARG(name))
                                          : STR("");
}

static void print_comments(struct call *c, const struct node *service)
{
    const struct node *unknown = node_first(service, "unknown");

    printf("# Callers of %.*s/%.*s by mutual TLS ", STR_ARG(node_text(service, "namespace")),
           STR_ARG(node_text(service, "name")));
    print_period(service);
    for (const struct node *n = node_first(service, "seen"); n; n = n->next) {
        const struct str host = name_host(c, node_text(n, "caller"));

        printf("#   first %.*s, last %.*s: %.*s%.*s\n",
               STR_ARG(str_sub(node_text(n, "first"), 0, DATE_BYTES)),
               STR_ARG(str_sub(node_text(n, "last"), 0, DATE_BYTES)),
               STR_ARG(principal_of(node_text(n, "caller"))), STR_ARG(host));
    }
    for (const struct node *n = unknown; n; n = n->next)
        printf("%s%.*s", n == unknown ? "# Not known for " : ", ", STR_ARG(n->text));
    if (unknown)
        printf(": an agent that is away has not reported them, and an Envoy never does.\n");
}

/* ---- documents ---- */

/* A policy that is attached to a service covers every instance, whatever its labels. Nothing can be
 * attached to a gateway, so that gets one policy for each value of its label app. */
static const struct node *first_app(const struct node *service)
{
    return node_is_true(service, "gateway") ? node_first(service, "apps") : NULL;
}

/* A trial has a name of its own, so that it does not replace a policy that is in force. */
static struct str policy_name(struct call *c, const struct node *service, const struct node *app)
{
    const struct node *first = first_app(service);
    const struct str name = node_text(service, "name");
    const struct str part = !first || !first->next ? STR("") : app->text.n ? app->text : name;

    return arena_printf(&c->arena, "%.*s%s%.*s%s", STR_ARG(name), part.n ? "." : "", STR_ARG(part),
                        args_has(c->args, "trial") ? "-trial" : "");
}

static bool has_policy(const struct args *a, struct str ns, struct str name)
{
    struct call c;
    bool has;

    call_init(&c, a);
    has = call_try_json(&c, "GET",
                        arena_printf(&c.arena, "/v1/namespaces/%.*s/authorizationpolicies/%.*s",
                                     STR_ARG(ns), STR_ARG(name)));
    (void)call_done(&c, EXIT_DONE);
    return has;
}

static void warn_of_replacement(const struct args *a, struct str ns, struct str name)
{
    if (has_policy(a, ns, name))
        fprintf(stderr,
                "weft: warning: applying this replaces the AuthorizationPolicy %.*s/%.*s, with any "
                "conditions that it has; compare them with weft diff\n",
                STR_ARG(ns), STR_ARG(name));
}

static void write_target(const struct node *service, struct str app, struct json_writer *w)
{
    if (node_is_true(service, "gateway")) {
        json_object(w, "selector");
        json_object(w, "matchLabels");
        json_str(w, "app", app);
    } else {
        json_array(w, "targetRefs");
        json_object(w, NULL);
        json_cstr(w, "kind", "Service");
        json_str(w, "name", node_text(service, "name"));
    }
    json_end(w);
    json_end(w);
}

static void write_policy(const struct args *a, const struct node *service, struct str app,
                         struct str name, struct json_writer *w)
{
    const unsigned depth = w->depth;

    json_object(w, NULL);
    json_cstr(w, "apiVersion", "security.istio.io/v1");
    json_cstr(w, "kind", "AuthorizationPolicy");
    json_object(w, "metadata");
    json_str(w, "name", name);
    json_str(w, "namespace", node_text(service, "namespace"));
    if (args_has(a, "trial")) {
        json_object(w, "annotations");
        json_cstr(w, "istio.io/dry-run", "true");
        json_end(w);
    }
    json_end(w);
    json_object(w, "spec");
    write_target(service, app, w);
    json_cstr(w, "action", "ALLOW");
    json_array(w, "rules");
    json_object(w, NULL);
    json_array(w, "from");
    json_object(w, NULL);
    json_object(w, "source");
    json_array(w, "principals");
    for (const struct node *n = node_first(service, "callers"); n; n = n->next)
        json_str(w, NULL, principal_of(n->text));
    while (w->depth > depth)
        json_end(w);
}

/* Append the policies of the service to the list `all`, and print them unless JSON is wanted. */
static int add_policies(struct call *c, const struct node *service, struct node *all,
                        struct err *err)
{
    const struct node *first = first_app(service), *app = first;
    struct node *policy;
    struct buf text;
    int rc;

    buf_init(&text, LIMIT_APPLY_BYTES);
    if (all->count > 0 && !output_is_json(c->args))
        puts("---");
    print_comments(c, service);
    do {
        const struct str name = policy_name(c, service, app);
        struct json_writer w = json_writer(&text);

        if (!args_has(c->args, "trial"))
            warn_of_replacement(c->args, node_text(service, "namespace"), name);
        write_policy(c->args, service, app && app->text.n ? app->text : node_text(service, "name"),
                     name, &w);
        rc = json_read(arena_str(&c->arena, buf_str(&text)), &c->arena, &policy, err);
        buf_clear(&text);
        if (rc == 0 && !output_is_json(c->args)) {
            yaml_write(policy, &text);
            printf("%s%.*s", app == first ? "" : "---\n", STR_ARG(buf_str(&text)));
            buf_clear(&text);
        }
        if (rc == 0)
            node_append(all, policy);
    } while (rc == 0 && app && (app = app->next));
    buf_done(&text);
    return rc;
}

/* The policies lack callers that use plaintext, and those that agents have not reported yet. A dry
 * run finds both. It is left out for an operator who may not make one. */
static void warn_of_refusals(const struct args *a, const struct node *all)
{
    struct json_writer *w;
    struct call c;

    call_init(&c, a);
    w = call_object(&c);
    json_cstr(w, "apiVersion", "v1");
    json_cstr(w, "kind", "List");
    json_node(w, "items", all);
    if (call_try_json(&c, "POST", STR("/v1/apply?dryRun&calls"))) {
        for (const struct node *n = node_first(c.root, "calls.affected"); n; n = n->next)
            fprintf(stderr, "weft: warning: applying this %s: %.*s -> %.*s\n",
                    str_eq(node_text(n, "effect"), STR("reset")) ? "resets open connections"
                                                                 : "refuses a recent call",
                    STR_ARG(node_text(n, "caller")), STR_ARG(node_text(n, "service")));
    }
    (void)call_done(&c, EXIT_DONE);
}

static void print_json(const struct node *all, bool is_list)
{
    struct output_object o;
    struct json_writer *w = output_begin(&o);

    if (is_list) {
        json_cstr(w, "apiVersion", "v1");
        json_cstr(w, "kind", "List");
        json_node(w, "items", all);
    }
    for (const struct node *n = all->first->first; n && !is_list; n = n->next) {
        json_key(w, n->key);
        json_node(w, NULL, n);
    }
    output_end(&o);
}

/* Has weft allow made the last change to the service's policy? Observed callers would undo it. */
static bool is_kept_by_hand(const struct args *a, struct str ns, struct str name)
{
    const struct node *last = NULL;
    struct call c;
    struct str path;
    bool is_kept;

    if (!has_policy(a, ns, name)) /* its history would be searched to the end */
        return false;
    call_init(&c, a);
    path = arena_printf(&c.arena, "/v1/revisions?document=AuthorizationPolicy/%.*s/%.*s",
                        STR_ARG(ns), STR_ARG(name));
    /* A server that does not know the query is not asked for further pages. */
    if (call_try_json(&c, "GET", arena_printf(&c.arena, "%.*s&limit=1", STR_ARG(path))) &&
        (node_first(c.root, "items") || !node_text(c.root, "continue").n ||
         get_pages(&c, path, 1) < 0))
        last = node_first(c.root, "items");
    is_kept = str_eq(node_text(last, "file"), STR(ALLOW_FILE));
    (void)call_done(&c, EXIT_DONE);
    if (is_kept)
        fprintf(stderr,
                "weft: %.*s/%.*s is left out, because weft allow has changed its policy; to "
                "replace that, name the service\n",
                STR_ARG(ns), STR_ARG(name));
    return is_kept;
}

/* An empty `name` stands for all services of the namespace. */
static int suggest(struct call *c, struct str ns, struct str name)
{
    struct node *all = node_new(&c->arena, NODE_LIST);
    bool is_known = false;
    struct err err;

    for (const struct node *n = node_first(c->root, "items"); n; n = n->next) {
        if (!str_eq(node_text(n, "namespace"), ns) ||
            (name.n > 0 && !str_eq(node_text(n, "name"), name)))
            continue;
        is_known = true;
        if (name.n == 0 && !args_has(c->args, "trial") &&
            is_kept_by_hand(c->args, ns, node_text(n, "name")))
            continue;
        if (!node_first(n, "callers") && (name.n > 0 || !node_is_true(n, "gateway")))
            fprintf(stderr,
                    "weft: no call to %.*s/%.*s by mutual TLS was seen yet, so it gets no policy; "
                    "to name a caller: weft allow CALLER %.*s/%.*s\n",
                    STR_ARG(ns), STR_ARG(node_text(n, "name")), STR_ARG(ns),
                    STR_ARG(node_text(n, "name")));
        if (node_first(n, "callers") && add_policies(c, n, all, &err))
            return command_failed(&err);
    }
    if (!is_known) {
        fprintf(stderr, "weft: no host has registered a service %s%.*s%s%.*s\n",
                name.n ? "" : "in the namespace ", STR_ARG(ns), name.n ? "/" : "", STR_ARG(name));
        return EXIT_NOT_FOUND;
    }
    if (all->count > 0 && !args_has(c->args, "trial"))
        warn_of_refusals(c->args, all);
    if (all->count > 0 && output_is_json(c->args))
        print_json(all, name.n == 0 || all->count > 1);
    return all->count > 0 ? EXIT_DONE : EXIT_FINDINGS;
}

static int suggest_run(const struct args *a)
{
    struct str name = str_from(a->rest_count ? a->rest[0] : ""),
               ns = str_from(args_text(a, "namespace", "default"));
    struct call c;
    int code;

    if (str_cut(&name, '/', &ns) && !str_eq(ns, str_from(args_text(a, "namespace", NULL))))
        args_warn(a, "namespace", "with NAMESPACE/NAME");
    output_divert(a); /* JSON has no comments */
    call_init(&c, a);
    code = call_ask_json(&c, "GET", STR("/v1/callers"));
    return call_done(&c, code < 0 ? suggest(&c, ns, name) : code);
}

static const struct flag flags[] = {
    {"namespace", 'n', FLAG_TEXT, "NAME", "Namespace of the services (default: \"default\")."},
    {"trial", 0, FLAG_SWITCH, NULL,
     "Write policies NAME-trial that only count calls; weft describe service lists the callers."},
    {"output", 'o', FLAG_TEXT, "yaml|json", "Output format (default yaml)."},
    CALL_SOCKET_FLAG,
};

const struct command policy_suggest_command = {
    "policy suggest",
    "[SERVICE] [flags]",
    "Write AuthorizationPolicies that allow the callers that services have.",
    "A policy lists everybody who has called its service by mutual TLS in the last 90 days and was "
    "not refused. It refuses all others, so review it before you apply it; comments give the "
    "period that was observed. Without SERVICE, each service of the namespace that has been "
    "called gets a policy, unless weft allow has made the last change to it.\n"
    "\n"
    "  weft policy suggest web > web-callers.yaml\n"
    "  weft policy suggest -n shop --trial | weft apply -f -",
    flags,
    COUNT(flags),
    0,
    1,
    suggest_run};
