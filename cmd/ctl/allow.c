/* weft allow: add one caller to the policy of a service, or remove it. */
#include <stdio.h>

#include "cmd/cli/output.h"
#include "cmd/ctl/allow_plan.h"
#include "cmd/ctl/change_order.h"
#include "cmd/ctl/change_print.h"
#include "cmd/ctl/get.h"
#include "cmd/ctl/service_lookup.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"

#define SCHEME     "spiffe://"
#define EVERYBODY  "*"
#define OWNER_PATH "metadata.annotations.weft/owner"

/* Unless it is said otherwise, the functions here return -1 or an exit code. */
struct allow {
    struct order order;
    struct call *call; /* of the order; its arena has everything below */
    const struct args *args;
    bool removes;
    const struct node *service; /* its description */
    struct str service_name;
    struct str caller_name;  /* for weft explain; empty if the caller was given as a principal */
    struct node *principals; /* a list */
    struct node *policies;   /* the ALLOW policies of this service alone */
    struct node *changed;    /* the documents to apply */
};

static struct str principal_of(struct str id)
{
    return str_starts(id, STR(SCHEME)) ? str_sub(id, strlen(SCHEME), id.n) : id;
}

static bool has_principal(const struct allow *x, struct str id)
{
    for (const struct node *n = x->principals->first; n; n = n->next) {
        if (str_eq(n->text, principal_of(id)))
            return true;
    }
    return false;
}

static void add_principal(struct allow *x, struct str id)
{
    if (!has_principal(x, id))
        node_append(x->principals, node_string(&x->call->arena, principal_of(id)));
}

/* Return the server's explanation of a call to the service, or NULL if it gives none. */
static const struct node *explain(struct allow *x, struct str caller)
{
    struct buf body;
    struct json_writer w = json_writer(&body);
    struct err ignored;
    int rc;

    buf_init(&body, LIMIT_OBJECT_BYTES);
    json_object(&w, NULL);
    json_str(&w, "caller", caller);
    json_str(&w, "service", x->service_name);
    json_end(&w);
    rc = call_send(x->call, "POST", STR("/v1/explain"), "application/json", "application/json",
                   buf_str(&body), &ignored);
    buf_done(&body);
    return rc == 0 && x->call->status == 200 ? x->call->root : NULL;
}

/* ---- the two parties ---- */

static int find_service(struct allow *x)
{
    int code = service_require(x->call, str_from(x->args->rest[1]), false, &x->service);
    const char *why = NULL;

    if (code >= 0)
        return code;
    x->service_name = service_label(&x->call->arena, x->service);
    if (!node_get(x->service, STR("service")))
        why = "is a gateway or only makes calls, so members do not call it";
    else if (str_has(node_text(x->service, "name"), '.'))
        why = "is a host of a ServiceEntry; write its AuthorizationPolicy by hand";
    if (why)
        fprintf(stderr, "weft: %.*s %s\n", STR_ARG(x->service_name), why);
    return why ? EXIT_REFUSED : -1;
}

/* A service that is gone has had the account of its name, unless it chose another. */
static void assume_account(struct allow *x, struct str name)
{
    struct str ns = str_from(args_text(x->args, "namespace", "default"));

    (void)str_cut(&name, '/', &ns); /* the namespace is optional */
    add_principal(x, arena_printf(&x->call->arena, "%.*s/ns/%.*s/sa/%.*s",
                                  STR_ARG(node_text(x->service, "trustDomain")), STR_ARG(ns),
                                  STR_ARG(name)));
}

static int find_caller(struct allow *x)
{
    const struct str name = str_from(x->args->rest[0]);
    const struct node *caller, *as_host;
    size_t at;
    int code;

    if (str_eq(name, STR(EVERYBODY)) || str_find(name, STR("/ns/"), &at)) {
        add_principal(x, name);
        return -1;
    }
    code = service_lookup(x->call, name, &caller);
    if (code >= 0)
        return code;
    x->caller_name = caller ? service_label(&x->call->arena, caller) : name;
    for (const struct node *n = node_first(caller, "instances"); n; n = n->next)
        add_principal(x, node_text(n, "identity"));
    for (const struct node *n = node_first(caller, "endpoints.workloads"); n; n = n->next) {
        if (node_text(n, "identity").n)
            add_principal(x, node_text(n, "identity"));
    }
    as_host = caller ? NULL : explain(x, name);
    if (str_eq(node_text(as_host, "host"), name) && node_text(as_host, "identity").n)
        add_principal(x, node_text(as_host, "identity"));
    if (x->principals->count == 0 && (caller || x->removes))
        assume_account(x, x->caller_name);
    return x->principals->count > 0 ? -1 : service_require(x->call, name, false, &caller);
}

/* ---- the documents ---- */

/* *out is NULL if there is no such policy in the service's namespace. */
static int fetch_policy(struct allow *x, struct str name, struct node **out)
{
    struct call *c = x->call;
    struct err err;

    if (call_send(c, "GET",
                  arena_printf(&c->arena, "/v1/namespaces/%.*s/authorizationpolicies/%.*s",
                               STR_ARG(node_text(x->service, "namespace")), STR_ARG(name)),
                  "application/json", NULL, STR_NONE, &err))
        return command_failed(&err);
    *out = c->status == 200 ? c->root : NULL;
    return c->status == 200 || c->status == 404 ? -1 : call_refused(c);
}

static int fetch_policies(struct allow *x)
{
    for (const struct node *n = node_first(x->service, "documents"); n; n = n->next) {
        struct node *policy;
        int code;

        if (!str_eq(node_text(n, "action"), STR("ALLOW")) || node_is_true(n, "dryRun") ||
            !str_eq(node_text(n, "reach"), STR("own")))
            continue;
        code = fetch_policy(x, node_text(n, "name"), &policy);
        if (code >= 0)
            return code;
        if (policy)
            node_append(x->policies, policy);
    }
    return -1;
}

/* Make a policy with a name that is free. The change fails if somebody takes it meanwhile. */
static int create_policy(struct allow *x, struct node **out)
{
    const struct str service = node_text(x->service, "name");
    struct arena *a = &x->call->arena;

    for (int i = 0; i < 2; i++) {
        const struct str name = arena_printf(a, "%.*s%s", STR_ARG(service), i ? "-callers" : "");
        int code = fetch_policy(x, name, out);

        if (code >= 0)
            return code;
        if (*out)
            continue;
        *out = allow_plan_new(node_text(x->service, "namespace"), name, service, a);
        if (!args_has(x->args, "expect-revision"))
            get_add_query(&x->order.path, "expectRevision", node_text(x->service, "revision"));
        return -1;
    }
    fprintf(stderr,
            "weft: the policies %.*s and %.*s-callers exist, but have another purpose or an "
            "owner; add the caller with weft edit\n",
            STR_ARG(service), STR_ARG(service));
    return EXIT_CONFLICT;
}

static bool is_listed(const struct allow *x, struct str principal)
{
    const struct node *n = x->policies->first;

    while (n && !allow_plan_has(n, principal))
        n = n->next;
    return n != NULL;
}

/* A policy with an owner is left alone, because the owner's next apply would undo the change. */
static int plan_addition(struct allow *x)
{
    struct node *policy = x->policies->first;
    bool has_changed = false;

    while (policy && node_text(policy, OWNER_PATH).n)
        policy = policy->next;
    for (const struct node *n = x->principals->first; n; n = n->next) {
        int code;

        if (is_listed(x, n->text))
            continue;
        code = policy ? -1 : create_policy(x, &policy);
        if (code >= 0)
            return code;
        allow_plan_add(policy, n->text, &x->call->arena);
        has_changed = true;
    }
    if (has_changed)
        node_append(x->changed, node_copy(&x->call->arena, policy));
    return -1;
}

static int plan_removal(struct allow *x)
{
    for (struct node *policy = x->policies->first; policy; policy = policy->next) {
        const struct str owner = node_text(policy, OWNER_PATH),
                         name = node_text(policy, "metadata.name");
        bool has_changed = false;

        for (const struct node *n = x->principals->first; n; n = n->next)
            has_changed |= allow_plan_remove(policy, n->text, node_text(x->service, "trustDomain"));
        if (has_changed)
            node_append(x->changed, node_copy(&x->call->arena, policy));
        if (has_changed && owner.n)
            fprintf(stderr,
                    "weft: warning: the policy %.*s belongs to %.*s; remove the caller there "
                    "too, or the next apply brings it back\n",
                    STR_ARG(name), STR_ARG(owner));
    }
    return -1;
}

/* ---- the preview ---- */

/* Name the callers of the last 90 days that a first policy would refuse. Returns their number. */
static size_t print_former_callers(struct allow *x)
{
    const struct node *service;
    struct err ignored;
    size_t count = 0;

    if (has_principal(x, STR(EVERYBODY)) ||
        call_send(x->call, "GET", STR("/v1/callers"), "application/json", NULL, STR_NONE, &ignored))
        return 0;
    service = node_first(x->call->root, "items");
    while (service && !str_eq(service_label(&x->call->arena, service), x->service_name))
        service = service->next;
    for (const struct node *n = node_first(service, "callers"); n; n = n->next) {
        if (has_principal(x, n->text))
            continue;
        fprintf(stderr, "weft: this would refuse %.*s, which has called %.*s\n",
                STR_ARG(principal_of(n->text)), STR_ARG(x->service_name));
        count++;
    }
    return count;
}

/* Name the recent calls that the change refuses. Returns their number. */
static size_t print_refused_calls(const struct node *preview)
{
    size_t count = 0;

    for (const struct node *n = node_first(preview, "calls.affected"); n; n = n->next) {
        if (!str_eq(node_text(n, "effect"), STR("refused")))
            continue;
        if (count++ == 0)
            fprintf(stderr, "weft: this would refuse recent calls, such as %.*s -> %.*s\n",
                    STR_ARG(node_text(n, "caller")), STR_ARG(node_text(n, "service")));
    }
    return count;
}

/* The first ALLOW policy of a service refuses everybody whom it does not name. */
static int check_other_callers(struct allow *x, const struct node *preview)
{
    size_t refused;

    if (x->removes || node_is_true(x->service, "hasAllowPolicy"))
        return -1;
    (void)fflush(stdout);
    fprintf(stderr, "weft: this is the first policy of %.*s, so all other callers are refused\n",
            STR_ARG(x->service_name));
    refused = print_refused_calls(preview) + print_former_callers(x);
    if (refused == 0 || args_has(x->args, "force") || args_has(x->args, "dry-run"))
        return -1;
    fprintf(
        stderr,
        "weft: nothing was changed; to keep these callers, first apply the output of weft policy "
        "suggest %.*s; to refuse them, add --force\n",
        STR_ARG(x->service_name));
    return EXIT_CONFLICT;
}

/* Ask for a dry run without the order's other parameters, and show it. */
static int preview(struct allow *x)
{
    struct order *o = &x->order;
    const struct str path = arena_str(&x->call->arena, buf_str(&o->path));
    int code;

    buf_clear(&o->path);
    buf_adds(&o->path, "/v1/apply?dryRun");
    code = order_ask_dry_run(o);
    buf_clear(&o->path);
    buf_add(&o->path, path);
    if (code >= 0)
        return code;
    if (!o->is_json && !args_has(x->args, "dry-run"))
        change_print_preview(x->call->root);
    return check_other_callers(x, x->call->root);
}

/* ---- the result ---- */

/* Return the first step about a policy that refuses the call, or else the last such step. */
static const struct node *find_verdict(const struct node *explanation)
{
    const struct node *verdict = NULL;

    for (const struct node *n = node_first(explanation, "steps"); n; n = n->next) {
        if (str_eq(node_text(n, "name"), STR("policy")) && !node_is_true(verdict, "refuses"))
            verdict = n;
    }
    return verdict;
}

/* Say so if other rules keep the call from being judged as was asked. Returns an exit code. */
static int check_effect(struct allow *x)
{
    const struct node *answer = x->caller_name.n ? explain(x, x->caller_name) : NULL,
                      *verdict = find_verdict(answer);
    const struct str document = node_text(verdict, "document"),
                     identity = node_text(answer, "identity");

    (void)fflush(stdout);
    if (x->removes && !node_is_true(x->service, "hasAllowPolicy") &&
        !node_is_true(verdict, "refuses")) {
        fprintf(stderr,
                "weft: %.*s has no ALLOW policy, so every member may call it; weft policy "
                "suggest %.*s writes one\n",
                STR_ARG(x->service_name), STR_ARG(x->service_name));
        return EXIT_FINDINGS;
    }
    if (!verdict || node_is_true(verdict, "refuses") == x->removes)
        return EXIT_DONE;
    fprintf(stderr, "weft: %s is still %s", x->args->rest[0], x->removes ? "allowed" : "refused");
    if (!has_principal(x, identity))
        fprintf(stderr, ", because on host %.*s it calls as %.*s",
                STR_ARG(node_text(answer, "host")), STR_ARG(principal_of(identity)));
    else if (document.n)
        fprintf(stderr, " by %.*s", STR_ARG(document));
    fprintf(stderr, "; see weft explain %.*s %.*s\n", STR_ARG(x->caller_name),
            STR_ARG(x->service_name));
    return EXIT_FINDINGS;
}

static int report_no_change(const struct allow *x)
{
    struct output_object o;
    struct json_writer *w;

    if (!x->order.is_json) {
        printf("nothing changed: %s\n", x->removes
                                            ? "no policy of this service alone names the caller"
                                            : "the policy names the caller already");
        return EXIT_DONE;
    }
    w = output_begin(&o);
    json_uint(w, "revision", node_uint(x->service, "revision"));
    json_node(w, "results", x->changed);
    output_end(&o);
    return EXIT_DONE;
}

/* Returns an exit code. */
static int apply_changes(struct allow *x)
{
    struct json_writer w = json_writer(&x->order.body);
    int code;

    json_object(&w, NULL);
    json_cstr(&w, "apiVersion", "v1");
    json_cstr(&w, "kind", "List");
    json_node(&w, "items", x->changed);
    json_end(&w);
    if (!args_has(x->args, "message"))
        get_add_query(&x->order.path, "message",
                      arena_printf(&x->call->arena, "%s %s to call %.*s",
                                   x->removes ? "no longer allow" : "allow", x->args->rest[0],
                                   STR_ARG(x->service_name)));
    code = preview(x);
    return code < 0 ? order_submit(&x->order) : code;
}

static int allow_run(const struct args *a)
{
    struct allow x = {.args = a, .call = &x.order.call, .removes = args_has(a, "remove")};
    int code;

    if (x.removes && args_refuse(a, "force", "with --remove"))
        return EXIT_USAGE;
    order_init(&x.order, a, "POST");
    x.order.type = "application/json";
    x.principals = node_new(&x.call->arena, NODE_LIST);
    x.policies = node_new(&x.call->arena, NODE_LIST);
    x.changed = node_new(&x.call->arena, NODE_LIST);
    buf_adds(&x.order.path, "/v1/apply");
    get_add_query(&x.order.path, "file", STR("weft allow")); /* for the history and weft explain */
    code = order_read_flags(&x.order);
    if (code < 0)
        code = find_service(&x);
    if (code < 0)
        code = find_caller(&x);
    if (code < 0)
        code = fetch_policies(&x);
    if (code < 0)
        code = x.removes ? plan_removal(&x) : plan_addition(&x);
    if (code < 0)
        code = x.changed->count ? apply_changes(&x) : report_no_change(&x);
    if (code == EXIT_DONE && !(args_has(a, "dry-run") && x.changed->count))
        code = check_effect(&x);
    return order_done(&x.order, code);
}

static const struct flag flags[] = {
    {"remove", 0, FLAG_SWITCH, NULL, "Remove the caller from the service's policies."},
    {"force", 0, FLAG_SWITCH, NULL, "Create a first policy although it refuses known callers."},
    GET_NAMESPACE_FLAG,
    CHANGE_FLAGS,
};

const struct command allow_command = {
    "allow",
    "CALLER SERVICE [flags]",
    "Let one caller call a service, or stop that.",
    "Adds the caller to the service's own AuthorizationPolicy, for all methods, paths and ports, "
    "and "
    "creates that policy if there is none. The difference and the recent calls that it affects are "
    "printed first. A first policy refuses all other callers, so it needs --force if the service "
    "has had others.\n\n"
    "CALLER is a service, a host, a principal, or '*' for every member. A service of another "
    "namespace is NAMESPACE/NAME. The exit code is 1 if another rule still decides otherwise.\n\n"
    "  weft allow shop orders\n"
    "  weft allow shop orders --dry-run\n"
    "  weft allow billing/invoices orders --remove",
    flags,
    COUNT(flags),
    2,
    2,
    allow_run};
