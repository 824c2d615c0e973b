#include "cmd/operation/allow.h"

#include "cmd/common/tell.h"
#include "cmd/operation/allow_parts.h"
#include "cmd/operation/allow_plan.h"
#include "cmd/operation/allow_rules.h"
#include "cmd/operation/change_wait.h"
#include "cmd/operation/service_lookup.h"
#include "mesh/base/random.h"
#include "mesh/format/json_writer.h"

#define TRIES      40 /* while others change the same policy */
#define PAUSE_MS   100
#define OWNER_PATH "metadata.annotations.weft/owner"

static bool is_first_policy(const struct allow *x)
{
    return !x->removes && !node_is_true(x->service, "hasAllowPolicy");
}

static int find_service(struct allow *x)
{
    const char *why = NULL;
    int code;

    if (strchr(x->options->service, ':')) {
        tell(x->user, TELL_ERROR, "%s: leave out the port; the caller is allowed at all ports",
             x->options->service);
        return EXIT_USAGE;
    }
    code =
        service_require(x->call, str_from(x->options->service), x->options->ns, false, &x->service);
    if (code >= 0)
        return code;
    x->service_name = service_label(&x->call->arena, x->service);
    if (!node_get(x->service, STR("service")))
        why = "is a gateway or only makes calls, so members do not call it";
    else if (str_has(node_text(x->service, "name"), '.'))
        why = "is a host of a ServiceEntry; write its AuthorizationPolicy by hand";
    if (why)
        tell(x->user, TELL_ERROR, "%.*s %s", STR_ARG(x->service_name), why);
    return why ? EXIT_REFUSED : -1;
}

/* ---- the documents ---- */

static int get_policy(struct call *c, struct str ns, struct str name, struct err *err)
{
    return call_send_json(c, "GET",
                          arena_printf(&c->arena, "/v1/namespaces/%.*s/authorizationpolicies/%.*s",
                                       STR_ARG(ns), STR_ARG(name)),
                          err);
}

/* *out is NULL if there is no such policy in the service's namespace. */
static int fetch_policy(struct allow *x, struct str name, struct node **out)
{
    struct call *c = x->call;
    struct err err;

    if (get_policy(c, node_text(x->service, "namespace"), name, &err))
        return tell_failure(x->user, &err);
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
        if (!x->options->order.expect_revision)
            get_add_query(&x->order.path, "expectRevision", node_text(x->service, "revision"));
        return -1;
    }
    tell(x->user, TELL_ERROR,
         "the policies %.*s and %.*s-callers exist, but have another purpose or an "
         "owner; add the caller with weft edit",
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
            has_changed |= allow_plan_remove(policy, n->text, node_text(x->service, "trustDomain"),
                                             node_is_true(x->service, "separateClusterLocal"));
        if (has_changed)
            node_append(x->changed, node_copy(&x->call->arena, policy));
        if (has_changed && owner.n)
            tell(x->user, TELL_WARNING,
                 "the policy %.*s belongs to %.*s; remove the caller there "
                 "too, or the next apply brings it back",
                 STR_ARG(name), STR_ARG(owner));
    }
    return -1;
}

/* ---- the preview ---- */

/* Count the recent calls on which the change has this effect. The preview lists them. */
static size_t count_calls(const struct node *preview, struct str effect)
{
    size_t count = 0;

    for (const struct node *n = node_first(preview, "calls.affected"); n; n = n->next)
        count += str_eq(node_text(n, "effect"), effect);
    return count;
}

static bool resets_connections(const struct node *preview)
{
    return node_uint(preview, "resets") > 0 || count_calls(preview, STR("reset")) > 0;
}

/* The first ALLOW policy of a service refuses everybody whom it does not name. */
static int check_other_callers(struct allow *x, const struct node *preview)
{
    const size_t refused = count_calls(preview, STR("refused"));
    const bool has_others = refused > 0 || x->others->count > 0 || !x->knows_others;

    if (x->removes && !node_get(x->service, STR("held")))
        allow_warn_of_use(x);
    if (!is_first_policy(x))
        return -1;
    tell(x->user, TELL_FACT, "this is the first policy of %.*s, so all other callers are refused",
         STR_ARG(x->service_name));
    for (const struct node *n = x->others->first; n; n = n->next)
        tell(x->user, TELL_FACT, "this would refuse %s, which has called it",
             str_cstr(arena_str(
                 &x->call->arena,
                 service_name_identity(x->call, n->text, node_text(x->service, "trustDomain")))));
    if (!x->knows_others)
        tell(x->user, TELL_FACT, "this credential may not see who has called it");
    if ((!has_others && !resets_connections(preview)) || x->options->forces ||
        x->options->order.is_dry_run)
        return -1;
    tell(x->user, TELL_ERROR, "nothing was changed; %s",
         x->others->count ? allow_remedy_for_others(x)
         : has_others     ? "add --force to refuse its other callers"
                      : "restart the programs whose connections would be reset, or add --force");
    return EXIT_CONFLICT;
}

/* Ask for a dry run without the order's other parameters, and show it. */
static int preview(struct allow *x)
{
    struct order *o = &x->order;
    const struct str path = arena_str(&x->call->arena, buf_str(&o->path));
    int code;

    buf_clear(&o->path);
    buf_printf(&o->path, "/v1/apply?dryRun%s", x->deletes ? "&delete=true" : "");
    code = order_ask_dry_run(o);
    buf_clear(&o->path);
    buf_add(&o->path, path);
    if (code >= 0)
        return code;
    if (x->options->forces && resets_connections(x->call->root))
        get_add_query(&o->path, "force", STR("true"));
    if (!x->options->order.is_dry_run)
        x->front->show_preview(o);
    return check_other_callers(x, x->call->root);
}

/* ---- the result ---- */

/* Return the step about a policy that decides at the first endpoints where the call is not judged
 * as was asked, or else at the last. */
static const struct node *find_verdict(const struct allow *x, const struct node *explanation)
{
    const struct node *verdict = NULL;
    bool is_decided = false;

    for (const struct node *n = node_first(explanation, "steps"); n; n = n->next) {
        const bool begins_group = str_eq(node_text(n, "name"), STR("endpoints"));

        if (begins_group && verdict && node_is_true(verdict, "refuses") != x->removes)
            break;
        is_decided &= !begins_group;
        if (str_eq(node_text(n, "name"), STR("policy")) && !is_decided) {
            verdict = n;
            is_decided = node_is_true(n, "refuses");
        }
    }
    return verdict;
}

/* Does `test` hold for one of the caller's principals, or with `wants_all` for each? */
static bool holds_for_caller(const struct allow *x, const struct node *policy, bool wants_all,
                             bool (*test)(const struct node *, const struct allow_caller *))
{
    struct allow_caller c = {.trust_domain = node_text(x->service, "trustDomain"),
                             .is_separate = node_is_true(x->service, "separateClusterLocal")};

    for (const struct node *n = x->principals->first; n; n = n->next) {
        c.principal = n->text;
        if (test(policy, &c) != wants_all)
            return !wants_all;
    }
    return wants_all;
}

/* After a removal, fail if a policy still admits some calls of the caller. Returns an exit code. */
static int check_other_policies(struct allow *x)
{
    const struct node *admitting = NULL, *unread = NULL;
    struct call *c = x->call;
    struct err err;

    for (const struct node *n = node_first(x->service, "documents"); n; n = n->next) {
        const bool allows = str_eq(node_text(n, "action"), STR("ALLOW")),
                   denies = str_eq(node_text(n, "action"), STR("DENY")) &&
                            !str_eq(node_text(n, "reach"), STR("part"));

        if ((!allows && !denies) || node_is_true(n, "dryRun"))
            continue;
        if (get_policy(c, node_text(n, "namespace"), node_text(n, "name"), &err))
            return tell_failure(x->user, &err);
        if (c->status != 200) /* 404: the removal has deleted it */
            unread = allows && c->status != 404 ? n : unread;
        else if (denies && holds_for_caller(x, c->root, true, allow_rules_refuse_all))
            return EXIT_DONE;
        else if (allows && holds_for_caller(x, c->root, false, allow_rules_admit))
            admitting = n;
    }
    if (admitting)
        return tell_error(x->user, EXIT_FINDINGS,
                          "%s is still allowed by AuthorizationPolicy %.*s, at least for some "
                          "calls; exclude the caller there with weft edit",
                          x->options->caller, STR_ARG(service_label(&c->arena, admitting)));
    if (unread)
        return tell_error(x->user, EXIT_FINDINGS,
                          "%s may still be allowed by AuthorizationPolicy %.*s, which this "
                          "credential cannot read; have an administrator repeat the command",
                          x->options->caller, STR_ARG(service_label(&c->arena, unread)));
    return EXIT_DONE;
}

/* Say so if other rules keep the call from being judged as was asked. Returns an exit code. */
static int check_effect(struct allow *x)
{
    const struct node *answer = allow_explain_caller(x), *verdict = find_verdict(x, answer);
    const struct str document = node_text(verdict, "document"),
                     identity = node_text(answer, "identity");

    if (x->removes && !node_is_true(x->service, "hasAllowPolicy") &&
        !node_is_true(verdict, "refuses")) {
        tell(x->user, TELL_ERROR,
             "%.*s has no ALLOW policy, so every member may call it; weft policy "
             "suggest %.*s writes one",
             STR_ARG(x->service_name), STR_ARG(x->service_name));
        return EXIT_FINDINGS;
    }
    if (!verdict || node_is_true(verdict, "refuses") == x->removes)
        return x->removes ? check_other_policies(x) : EXIT_DONE;
    if (x->removes && !allow_has_principal(x, identity))
        return tell_error(x->user, EXIT_FINDINGS,
                          "%s is still allowed, because it calls as %.*s; for all that do so: weft "
                          "allow %.*s %.*s --remove",
                          x->options->caller, STR_ARG(node_text(answer, "caller")),
                          STR_ARG(node_text(answer, "caller")), STR_ARG(x->service_name));
    return tell_error(x->user, EXIT_FINDINGS, "%s is still %s%s%.*s; see weft explain %.*s %.*s",
                      x->options->caller, x->removes ? "allowed" : "refused",
                      document.n ? " by " : "", STR_ARG(document), STR_ARG(x->caller_name),
                      STR_ARG(x->service_name));
}

/* An earlier attempt may have stored the change, and given up waiting for it. */
static int wait_for_policies(const struct allow *x)
{
    struct arena *a = &x->call->arena;
    struct node *change = node_new(a, NODE_MAP), *hosts = node_new(a, NODE_LIST);
    uint64_t revision = 0;

    for (const struct node *n = x->policies->first; n; n = n->next)
        revision = MAX(revision, node_uint(n, "metadata.resourceVersion"));
    for (const struct node *n = node_first(x->service, "instances"); n; n = n->next)
        node_append(hosts, node_string(a, node_text(n, "host")));
    node_set(change, STR("revision"), node_number(a, (int64_t)revision));
    if (x->front->is_of_server) /* the command has always succeeded here while a host was away */
        node_set(change, STR("hosts"), hosts);
    return change_wait_for_part(x->user, change, x->options->order.wait_ms, true);
}

/* A caller that an unconfirmed revision has removed may come back. Returns -1, or an exit code. */
static int check_confirmed(const struct allow *x)
{
    struct call *c = x->call;

    for (const struct node *n = x->policies->first; n; n = n->next) {
        const struct str revision = node_text(n, "metadata.resourceVersion");
        struct err err;

        if (call_send_json(c, "GET",
                           arena_printf(&c->arena, "/v1/revisions/%.*s?from=%.*s",
                                        STR_ARG(revision), STR_ARG(revision)),
                           &err))
            return tell_failure(x->user, &err);
        if (c->status == 200 && node_get(c->root, STR("confirmBy")))
            return tell_error(x->user, EXIT_CONFLICT,
                              "the policy does not name the caller now, but its revision %.*s "
                              "awaits confirmation: weft confirm %.*s, or weft revert %.*s and "
                              "repeat this",
                              STR_ARG(revision), STR_ARG(revision), STR_ARG(revision));
    }
    return -1;
}

static int report_no_change(const struct allow *x)
{
    struct arena *a = &x->call->arena;
    struct node *result = node_new(a, NODE_MAP);
    int code = change_check_hold(x->user, x->service);

    if (code < 0 && x->removes && !x->options->order.confirm)
        code = check_confirmed(x);
    if (code >= 0)
        return code;
    node_set(result, STR("revision"), node_number(a, (int64_t)node_uint(x->service, "revision")));
    node_set(result, STR("results"), node_new(a, NODE_LIST));
    tell(x->user, TELL_RESULT, "nothing changed: %s",
         x->removes ? "no policy of this service alone names the caller"
                    : "the policy names the caller already");
    x->front->show_no_change(x->call, result);
    return x->options->order.wait_ms && x->policies->first ? wait_for_policies(x) : EXIT_DONE;
}

/* Has the removal emptied the policy that this command made beside another? Left in place, it would
 * refuse everybody once the other is deleted. */
static bool empties_second_policy(const struct allow *x)
{
    const struct node *policy = x->changed->first;
    size_t allowing = 0;

    for (const struct node *n = node_first(x->service, "documents"); n; n = n->next)
        allowing += str_eq(node_text(n, "action"), STR("ALLOW")) && !node_is_true(n, "dryRun") &&
                    !str_eq(node_text(n, "reach"), STR("part"));
    return x->removes && x->changed->count == 1 && allowing > 1 &&
           !node_first(policy, "spec.rules") && !node_text(policy, OWNER_PATH).n &&
           str_eq(node_text(policy, "metadata.name"),
                  arena_printf(&x->call->arena, "%.*s-callers",
                               STR_ARG(node_text(x->service, "name"))));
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
    if (!x->options->order.message)
        get_add_query(&x->order.path, "message",
                      arena_printf(&x->call->arena, "%s %s to call %.*s",
                                   x->removes ? "no longer allow" : "allow", x->options->caller,
                                   STR_ARG(x->service_name)));
    x->deletes = empties_second_policy(x);
    if (x->deletes)
        get_add_query(&x->order.path, "delete", STR("true"));
    if (x->deletes && !x->options->order.expect_revision)
        get_add_query(&x->order.path, "expectRevision", node_text(x->service, "revision"));
    code = preview(x);
    return code < 0 ? order_send(&x->order, x->front->show_change) : code;
}

/* Say that the options for a first policy have no effect. Returns whether one is set. */
static bool tell_unused(const struct api_user *user, const struct allow_options *options,
                        enum tell_kind kind, const char *where)
{
    if (options->keeps)
        tell(user, kind, "--keep has no effect %s", where);
    if (options->forces)
        tell(user, kind, "--force has no effect %s", where);
    return options->keeps || options->forces;
}

/* `*revision` becomes that which the attempt has read, if the server has refused it as outdated. */
static int attempt(const struct api_user *user, const struct allow_options *options,
                   const struct allow_front *front, uint64_t *revision)
{
    struct allow x = {.user = user,
                      .options = options,
                      .front = front,
                      .call = &x.order.call,
                      .removes = options->removes};
    int code;

    order_init(&x.order, user, "POST");
    x.order.type = "application/json";
    x.order.is_of_part = true;
    x.principals = node_new(&x.call->arena, NODE_LIST);
    x.others = node_new(&x.call->arena, NODE_LIST);
    x.policies = node_new(&x.call->arena, NODE_LIST);
    x.changed = node_new(&x.call->arena, NODE_LIST);
    buf_adds(&x.order.path, "/v1/apply");
    get_add_query(&x.order.path, "file", STR(ALLOW_FILE));
    code = order_set_options(&x.order, &options->order);
    if (code < 0)
        code = find_service(&x);
    if (code < 0)
        code = allow_find_caller(&x);
    if (code < 0 && is_first_policy(&x))
        allow_find_others(&x);
    else if (code < 0)
        (void)tell_unused(user, options, TELL_WARNING, "on a service that has a policy");
    if (code < 0)
        code = fetch_policies(&x);
    if (code < 0)
        code = x.removes ? plan_removal(&x) : plan_addition(&x);
    if (code < 0)
        code = x.changed->count ? apply_changes(&x) : report_no_change(&x);
    if (code == EXIT_DONE)
        code = allow_check_guards(&x);
    if (code == EXIT_DONE && !(options->order.is_dry_run && x.changed->count))
        code = check_effect(&x);
    if (code == EXIT_CONFLICT && (x.call->status == 409 || x.call->status == 412))
        *revision = node_uint(x.service, "revision");
    return order_done(&x.order, code);
}

/* The change does not depend on what others have changed meanwhile, so it is made again. */
int allow_change(const struct api_user *user, const struct allow_options *options,
                 const struct allow_front *front)
{
    uint64_t before = UINT64_MAX;

    if (options->removes && tell_unused(user, options, TELL_ERROR, "with --remove"))
        return EXIT_USAGE;
    for (int i = 1;; i++) {
        uint64_t revision = before;
        const int code = attempt(user, options, front, &revision);

        if (revision == before || i == TRIES || options->order.expect_revision)
            return code;
        user->retry(user);
        if (!call_pause(user, (int64_t)(random_u64() % PAUSE_MS))) /* each waits for another time */
            return code;
        before = revision;
    }
}
