/* Which identities the caller of weft allow stands for, and who else calls the service. */
#include "cmd/operation/allow_parts.h"

#include "cmd/common/tell.h"
#include "cmd/operation/change_wait.h"
#include "cmd/operation/secure_policy.h"
#include "cmd/operation/service_lookup.h"
#include "mesh/base/addr.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/identity.h"

#define SCHEME    "spiffe://"
#define EVERYBODY "*"
#define AS_HOST   "host:"

static struct str principal_of(struct str id)
{
    return str_starts(id, STR(SCHEME)) ? str_sub(id, strlen(SCHEME), id.n) : id;
}

bool allow_has_principal(const struct allow *x, struct str id)
{
    for (const struct node *n = x->principals->first; n; n = n->next) {
        if (str_eq(n->text, principal_of(id)))
            return true;
    }
    return false;
}

static void add_principal(struct allow *x, struct str id)
{
    if (!allow_has_principal(x, id))
        node_append(x->principals, node_string(&x->call->arena, principal_of(id)));
}

static const struct node *explain(struct allow *x, struct str caller)
{
    struct json_writer *w = call_object(x->call);

    json_str(w, "caller", caller);
    json_str(w, "service", x->service_name);
    return call_try_json(x->call, "POST", STR("/v1/explain"));
}

/* After the removal of a principal, the service or host that it is named after stands for it. */
const struct node *allow_explain_caller(struct allow *x)
{
    const struct node *answer;

    if (x->caller_name.n || !x->removes)
        return x->caller_name.n ? explain(x, x->caller_name) : NULL;
    x->caller_name = service_name_identity(x->call, x->principals->first->text,
                                           node_text(x->service, "trustDomain"));
    if (str_starts(x->caller_name, STR(AS_HOST)))
        x->caller_name = str_sub(x->caller_name, strlen(AS_HOST), x->caller_name.n);
    answer = explain(x, x->caller_name);
    return allow_has_principal(x, node_text(answer, "identity")) ? answer : NULL;
}

/* ---- the caller ---- */

static void add_account(struct allow *x, struct str ns, struct str account)
{
    add_principal(x, arena_printf(&x->call->arena, "%.*s/ns/%.*s/sa/%.*s",
                                  STR_ARG(node_text(x->service, "trustDomain")), STR_ARG(ns),
                                  STR_ARG(account)));
}

/* A service without instances has had the account of its name, unless it chose another. */
static void assume_account(struct allow *x, struct str name)
{
    struct str ns = str_from(x->options->ns);

    (void)str_cut(&name, '/', &ns); /* the namespace is optional */
    add_account(x, ns, name);
}

/* Only the subjectAltNames of a ServiceEntry have the trust domain of its workloads. Returns false
 * if they name no identity. */
static bool add_declared_identities(struct allow *x, const struct node *caller)
{
    struct str rest = node_text(caller, "service.sans"), name;

    while (rest.n > 0 && str_next(&rest, ' ', &name)) {
        if (str_starts(name, STR(SCHEME)))
            add_principal(x, name);
    }
    return x->principals->count > 0;
}

static void add_service(struct allow *x, const struct node *caller)
{
    x->caller_name = service_label(&x->call->arena, caller);
    if (!node_first(caller, "instances") && add_declared_identities(x, caller))
        return;
    for (const struct node *n = node_first(caller, "instances"); n; n = n->next)
        add_principal(x, node_text(n, "identity"));
    for (const struct node *n = node_first(caller, "endpoints.workloads"); n; n = n->next) {
        if (node_text(n, "identity").n)
            add_principal(x, node_text(n, "identity"));
    }
    if (x->principals->count == 0)
        assume_account(x, x->caller_name);
}

/* Returns NULL if the server knows no such host, or does not say. */
static const struct node *fetch_host(struct allow *x, struct str name)
{
    struct arena *a = &x->call->arena;

    if (name.n == 0)
        return NULL;
    return call_try_json(x->call, "GET", arena_printf(a, "/v1/hosts/%s", call_escaped(a, name)));
}

static void add_host(struct allow *x, const struct node *host)
{
    const struct str ns = node_text(host, "namespace");

    add_account(
        x, ns.n ? ns : STR("default"),
        arena_lower(&x->call->arena, arena_printf(&x->call->arena, IDENTITY_HOST_ACCOUNT "%.*s",
                                                  STR_ARG(node_text(host, "id")))));
}

/* The name of a gateway's host is easily taken for that of the gateway. */
static int refuse_gateway_host(struct allow *x, const struct node *host)
{
    const char *name = x->options->caller;

    for (const struct node *n = node_first(host, "services"); n; n = n->next) {
        const struct node *service;

        if (service_lookup(x->call, n->text, x->options->ns, &service) >= 0 ||
            !node_is_true(node_first(service, "instances"), "gateway"))
            continue;
        tell(x->user, TELL_ERROR,
             "%s is a host; for its gateway, run weft allow %.*s %.*s; for its "
             "other programs, write " AS_HOST "%s",
             name, STR_ARG(n->text), STR_ARG(x->service_name), name);
        return EXIT_REFUSED;
    }
    return -1;
}

/* Allowing an identity that the calls do not have would lock the caller out. */
static int refuse_other_identity(struct allow *x)
{
    const struct node *answer = explain(x, x->caller_name);
    const struct str identity = node_text(answer, "identity"), as = node_text(answer, "caller");

    if (identity.n == 0 || allow_has_principal(x, identity))
        return -1;
    if (str_starts(str_from(x->options->caller), STR(AS_HOST))) {
        tell(x->user, TELL_ERROR,
             "nothing was changed, because the programs of %s call as the service %.*s; "
             "to give a job its own identity, add a service JOB with the key run_as or unit "
             "there (weft service add), and run weft allow JOB %.*s",
             x->options->caller, STR_ARG(as), STR_ARG(x->service_name));
        return EXIT_REFUSED;
    }
    tell(x->user, TELL_ERROR,
         "nothing was changed, because programs on the host %.*s identify themselves as "
         "%.*s, so a rule for %s would not match them; to allow them all, run weft allow %.*s "
         "%.*s",
         STR_ARG(node_text(answer, "host")), STR_ARG(as), x->options->caller, STR_ARG(as),
         STR_ARG(x->service_name));
    if (str_starts(as, STR(AS_HOST)))
        tell(x->user, TELL_ERROR,
             "to give the service an identity of its own, set "
             "default_caller = true or run_as for it");
    return EXIT_REFUSED;
}

static int refuse_unknown(struct allow *x, struct str name)
{
    const struct node *none;
    const int code = service_require(x->call, name, x->options->ns, false, &none);

    tell(x->user, TELL_ERROR, "nor is there such a host; weft get hosts lists them");
    return code < 0 ? EXIT_NOT_FOUND : code;
}

/* In NAMESPACE/NAME, the first part has no dot and the second no slash. */
static bool is_principal(struct str name)
{
    struct str first;

    return str_cut(&name, '/', &first) && (str_has(first, '.') || str_has(name, '/'));
}

int allow_find_caller(struct allow *x)
{
    struct str name = str_from(x->options->caller);
    const bool is_host = str_starts(name, STR(AS_HOST));
    const struct node *service = NULL, *host;
    struct cidr block;
    int code;

    if (str_eq(name, STR(EVERYBODY)) || is_principal(name) || cidr_parse(name, &block)) {
        add_principal(x, name);
        return -1;
    }
    if (is_host)
        name = str_sub(name, strlen(AS_HOST), name.n);
    code = is_host ? -1 : service_lookup(x->call, name, x->options->ns, &service);
    if (code >= 0)
        return code;
    x->caller_name = name;
    if (service)
        add_service(x, service);
    /* A removal also finds the host, which the name meant before there was such a service. */
    host = service && !x->removes ? NULL : fetch_host(x, name);
    if (host)
        add_host(x, host);
    if (x->removes && !is_host && !service && !host)
        assume_account(x, name);
    if (x->principals->count == 0)
        return refuse_unknown(x, name);
    if (x->removes)
        return -1;
    code = host && !is_host ? refuse_gateway_host(x, host) : -1;
    if (code < 0)
        code = refuse_other_identity(x);
    if (code < 0 && host)
        tell(x->user, TELL_NOTE,
             "a host that joins anew gets another identity, and must be "
             "allowed again");
    return code;
}

/* ---- the other callers ---- */

static void note_refused(struct allow *x, struct str id)
{
    const struct node *n = x->others->first;

    while (n && !str_eq(n->text, id))
        n = n->next;
    if (!n && !allow_has_principal(x, id))
        node_append(x->others, node_string(&x->call->arena, id));
}

static void add_other(struct allow *x, struct str id)
{
    if (x->options->keeps)
        add_principal(x, id);
    else
        note_refused(x, id);
}

/* Return the service's item of /v1/callers, or NULL. */
static const struct node *fetch_callers(struct allow *x)
{
    const struct node *service =
        node_first(call_try_json(x->call, "GET", STR("/v1/callers")), "items");

    while (service && !str_eq(service_label(&x->call->arena, service), x->service_name))
        service = service->next;
    return service;
}

/* Add those that have used mutual TLS in the last 90 days. Returns false if they are unknown. */
static bool add_members(struct allow *x)
{
    if (allow_has_principal(x, STR(EVERYBODY)))
        return true;
    for (const struct node *n = node_first(fetch_callers(x), "callers"); n; n = n->next)
        add_other(x, n->text);
    return x->call->status == 200;
}

void allow_warn_of_use(struct allow *x)
{
    const struct node *n = node_first(fetch_callers(x), "callers");

    while (n && !allow_has_principal(x, n->text))
        n = n->next;
    if (n)
        tell(x->user, TELL_WARNING, "%s has called %.*s; its open connections are closed",
             x->options->caller, STR_ARG(x->service_name));
}

/* It is not known which program of a host has called in plaintext, so the host is kept only if it
 * has a single identity. Returns false if it has none. */
static bool add_identities(struct allow *x, struct str host)
{
    const struct str own = node_text(explain(x, host), "identity");
    bool has_several = false;

    if (own.n == 0)
        return false;
    for (const struct node *n = node_first(fetch_host(x, host), "services"); n; n = n->next) {
        const struct str identity = node_text(explain(x, n->text), "identity");

        if (identity.n == 0 || str_eq(identity, own))
            continue;
        has_several = true;
        note_refused(x, identity);
    }
    if (has_several)
        note_refused(x, own);
    else
        add_principal(x, own);
    return true;
}

/* A caller that has joined since is kept by identity, because an address admits anybody there. */
static void add_addresses(struct allow *x, const struct node *first)
{
    for (const struct node *n = first; n; n = n->next) {
        struct cidr block;

        if (x->options->keeps && node_is_true(n, "nextIsMutual") &&
            add_identities(x, node_text(n, "host")))
            continue;
        if (cidr_parse(node_text(n, "address"), &block))
            add_other(x, node_text(n, "address"));
    }
}

void allow_find_others(struct allow *x)
{
    const struct str app = node_text(node_first(x->service, "endpoints.workloads"), "labels.app");
    const bool knows_members = add_members(x);
    const struct node *plain = secure_plain_callers(x->call, node_text(x->service, "namespace"),
                                                    app.n ? app : node_text(x->service, "name"));

    add_addresses(x, node_first(plain, "callers"));
    add_addresses(x, node_first(plain, "joined"));
    x->knows_others = knows_members && plain;
}

const char *allow_remedy_for_others(const struct allow *x)
{
    return x->options->keeps
               ? "a host with several identities has called in plaintext, and it is not known with "
                 "which program; add --force, and then allow those above that need it"
               : "add --keep to allow these callers too, or --force to refuse them";
}

/* ---- callers that bypass the policies ---- */

static void add_names(struct node *list, const struct node *policies, struct arena *a)
{
    for (const struct node *n = policies->first; n; n = n->next) {
        struct node *name = node_copy(a, node_path(n, "metadata"));

        node_set(name, STR("kind"), node_string(a, node_text(n, "kind")));
        node_append(list, name);
    }
}

int allow_check_guards(struct allow *x)
{
    struct arena *a = &x->call->arena;
    struct node *change = node_new(a, NODE_MAP), *names = node_new(a, NODE_LIST);
    const struct node *answer = x->changed->count ? x->call->root : x->service;

    if (x->options->order.is_dry_run || x->front->is_of_server)
        return EXIT_DONE;
    add_names(names, x->policies, a);
    add_names(names, x->changed, a);
    node_set(change, STR("revision"), node_number(a, (int64_t)node_uint(answer, "revision")));
    node_set(change, STR("policies"), names);
    return change_check_guards(x->user, change);
}
