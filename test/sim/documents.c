/* Operations at the server. */
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"

#define PUSH_MS   1000 /* after a command that cannot wait for the hosts */
#define UNUSED_MS 1500

const char *const switch_words[] = {"off", "on", NULL};
const char *const policy_words[] = {"all", "client", "gateway", "nobody", NULL};

static const char *document(const char *group, const char *kind, const char *name, const char *spec)
{
    return text("apiVersion: %s.istio.io/v1\nkind: %s\nmetadata: {name: %s}\nspec: {%s}\n", group,
                kind, name, spec);
}

static const char *selector(enum service_id s)
{
    return text("selector: {matchLabels: {app: %s}}", service_names[s]);
}

/* ---- the documents of a model ---- */

static const char *mesh_strict(void)
{
    return document("security", "PeerAuthentication", "strict-mesh", "mtls: {mode: STRICT}");
}

static const char *alias(void)
{
    return "apiVersion: v1\nkind: Service\nmetadata: {name: alias}\n"
           "spec: {selector: {app: wiki}, ports: [{name: http, port: 80}]}\n";
}

static const char *strict(enum service_id s)
{
    return document("security", "PeerAuthentication", text("strict-%s", service_names[s]),
                    text("%s, mtls: {mode: STRICT}", selector(s)));
}

static const char *allow(enum service_id s, enum policy policy)
{
    const char *spec = selector(s);

    if (policy == ALLOW_CLIENT || policy == ALLOW_GATEWAY)
        spec =
            text("%s, rules: [{from: [{source: {principals: [cluster.local/ns/default/sa/%s]}}]}]",
                 spec, policy_words[policy]);
    return document("security", "AuthorizationPolicy", text("allow-%s", service_names[s]), spec);
}

static const char *site(enum service_id s)
{
    const char *service = service_names[s], *name = text("site-%s", service);
    const char *gateway =
        text("selector: {istio: ingressgateway}, servers: [{hosts: [%s.example.com], "
             "port: {number: 80, name: http, protocol: HTTP}}]",
             service);
    const char *routes = text(
        "hosts: [%s.example.com], gateways: [%s], http: [{route: [{destination: {host: %s}}]}]",
        service, name, service);

    return text("%s---\n%s", document("networking", "Gateway", name, gateway),
                document("networking", "VirtualService", name, routes));
}

static const char *min_health(enum service_id s)
{
    return document("networking", "DestinationRule", text("min-health-%s", service_names[s]),
                    text("host: %s, trafficPolicy: {outlierDetection: "
                         "{consecutive5xxErrors: 0, minHealthPercent: 30}}",
                         service_names[s]));
}

static void submit(bool is_wanted, const char *documents, const char *flags)
{
    struct command_result r;

    mesh_write(CONTROL, "change.yaml", documents);
    r = mesh_run(CONTROL, text("weft %s -f change.yaml%s", is_wanted ? "apply" : "delete", flags));
    if (r.exit_code && strstr(r.output, "WEFT1401")) /* a stream is older than the registration */
        r = mesh_run(CONTROL, text("weft apply -f change.yaml%s --force", flags));
    if (r.exit_code && !(model.is_behind && strstr(r.output, "reaches no host yet")))
        report_finding("command-fails", "%s", r.output);
}

static void submit_if(unsigned had, unsigned has, const char *documents)
{
    if (had != has)
        submit(has, documents, "");
}

void documents_apply_difference(const struct model *from, const struct model *to)
{
    submit_if(from->is_strict, to->is_strict, mesh_strict());
    submit_if(from->has_alias, to->has_alias, alias());
    for (enum service_id s = SHOP; s < SERVICES; s++) {
        submit_if(from->services[s].is_strict, to->services[s].is_strict, strict(s));
        submit_if(from->services[s].policy, to->services[s].policy,
                  allow(s, to->services[s].policy));
        submit_if(from->services[s].has_site, to->services[s].has_site, site(s));
        submit_if(from->services[s].uses_unhealthy, to->services[s].uses_unhealthy, min_health(s));
    }
}

/* ---- operations ---- */

static void change(bool is_wanted, const char *documents)
{
    const bool waits = is_wanted && judge_is_settled();

    judge_follow();
    judge_await_server();
    submit(is_wanted, documents, waits ? " --wait" : "");
    if (!waits)
        thread_sleep(PUSH_MS);
}

static bool takes_changes(void)
{
    return mesh_takes_commands(CONTROL) && !model.is_behind;
}

static bool flip(bool *flag, const struct step *s)
{
    if (!takes_changes() || *flag == s->choice)
        return false;
    recovery_note_revision();
    *flag = s->choice;
    return true;
}

bool set_mesh_strict(const struct step *s)
{
    if (!flip(&model.is_strict, s))
        return false;
    change(s->choice, mesh_strict());
    return true;
}

/* A policy that came during a rename might close the port, or might not. */
static bool begin_policy(const struct step *s)
{
    if (model_application(s->service) == SHOP && model.has_renamed_in_fault && !judge_is_settled())
        return false;
    model.services[s->service].had_policy = true;
    return true;
}

bool set_strict(const struct step *s)
{
    if (!begin_policy(s) || !flip(&model.services[s->service].is_strict, s))
        return false;
    change(s->choice, strict(s->service));
    return true;
}

bool set_policy(const struct step *s)
{
    enum policy *policy = &model.services[s->service].policy;

    if (!takes_changes() || *policy == s->choice || !begin_policy(s))
        return false;
    recovery_note_revision();
    *policy = s->choice;
    change(*policy != ALLOW_ALL, allow(s->service, *policy));
    return true;
}

bool set_site(const struct step *s)
{
    if (s->service == DB || !flip(&model.services[s->service].has_site, s))
        return false;
    model.services[s->service].had_site = true;
    change(s->choice, site(s->service));
    return true;
}

/* Unlike a registered service, that of a document is gone as soon as it is deleted. */
bool set_alias(const struct step *s)
{
    if (!flip(&model.has_alias, s))
        return false;
    change(s->choice, alias());
    if (!s->choice || !judge_is_settled() || model.is_ejected[CLIENT])
        return true;
    if (system_random(2) == 0) /* nobody needs it yet */
        thread_sleep(UNUSED_MS);
    else if (!callers_resolve("alias"))
        report_finding("name-is-unknown", "alias");
    return true;
}

/* It does not apply to roles. */
bool set_min_health(const struct step *s)
{
    if (s->service == DB || !flip(&model.services[s->service].uses_unhealthy, s))
        return false;
    change(s->choice, min_health(s->service));
    return true;
}

bool eject_host(const struct step *s)
{
    if (!mesh_takes_commands(CONTROL) || model.is_ejected[s->host])
        return false;
    model.is_ejected[s->host] = true;
    model.promoted = NULL;
    judge_follow();
    judge_await_server();
    for (enum service_id a = SHOP; a < APPLICATIONS; a++)
        judge_suspend(a); /* it closes connections with calls in progress */
    mesh_require(CONTROL, text("weft host eject %s", host_names[s->host]));
    thread_sleep(PUSH_MS);
    return true;
}

static void check_listed(const char *list, const char *prefix, const char *name, bool is_wanted)
{
    if ((strstr(list, text("%s-%s\n", prefix, name)) != NULL) != is_wanted)
        report_finding("server-forgets", "%s-%s is %s", prefix, name, is_wanted ? "gone" : "back");
}

void documents_check(void)
{
    const char *list = mesh_require(CONTROL, "weft get all -o name");

    check_listed(list, "strict", "mesh", model.is_strict);
    for (enum service_id s = SHOP; s < SERVICES; s++) {
        check_listed(list, "strict", service_names[s], model.services[s].is_strict);
        check_listed(list, "allow", service_names[s], model.services[s].policy != ALLOW_ALL);
        check_listed(list, "site", service_names[s], model.services[s].has_site);
        check_listed(list, "min-health", service_names[s], model.services[s].uses_unhealthy);
    }
}
