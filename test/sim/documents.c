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

static void change(bool is_wanted, const char *documents)
{
    judge_follow();
    judge_await_server();
    mesh_write(CONTROL, "change.yaml", documents);
    if (is_wanted && judge_is_settled()) {
        mesh_require(CONTROL, "weft apply -f change.yaml --wait");
        return;
    }
    mesh_require(CONTROL, is_wanted ? "weft apply -f change.yaml" : "weft delete -f change.yaml");
    thread_sleep(PUSH_MS);
}

static bool flip(bool *flag, const struct step *s)
{
    if (!mesh_takes_commands(CONTROL) || *flag == s->choice)
        return false;
    *flag = s->choice;
    return true;
}

bool set_mesh_strict(const struct step *s)
{
    if (!flip(&model.is_strict, s))
        return false;
    change(s->choice,
           document("security", "PeerAuthentication", "strict-mesh", "mtls: {mode: STRICT}"));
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
    change(s->choice,
           document("security", "PeerAuthentication", text("strict-%s", service_names[s->service]),
                    text("%s, mtls: {mode: STRICT}", selector(s->service))));
    return true;
}

bool set_policy(const struct step *s)
{
    enum policy *policy = &model.services[s->service].policy;
    const char *spec = selector(s->service);

    if (!mesh_takes_commands(CONTROL) || *policy == s->choice || !begin_policy(s))
        return false;
    *policy = s->choice;
    if (*policy == ALLOW_CLIENT || *policy == ALLOW_GATEWAY)
        spec =
            text("%s, rules: [{from: [{source: {principals: [cluster.local/ns/default/sa/%s]}}]}]",
                 spec, policy_words[*policy]);
    change(*policy != ALLOW_ALL, document("security", "AuthorizationPolicy",
                                          text("allow-%s", service_names[s->service]), spec));
    return true;
}

bool set_site(const struct step *s)
{
    const char *service = service_names[s->service], *name = text("site-%s", service);
    const char *gateway =
        text("selector: {istio: ingressgateway}, servers: [{hosts: [%s.example.com], "
             "port: {number: 80, name: http, protocol: HTTP}}]",
             service);
    const char *routes = text(
        "hosts: [%s.example.com], gateways: [%s], http: [{route: [{destination: {host: %s}}]}]",
        service, name, service);

    if (s->service == DB || !flip(&model.services[s->service].has_site, s))
        return false;
    model.services[s->service].had_site = true;
    change(s->choice, text("%s---\n%s", document("networking", "Gateway", name, gateway),
                           document("networking", "VirtualService", name, routes)));
    return true;
}

/* Unlike a registered service, that of a document is gone as soon as it is deleted. */
bool set_alias(const struct step *s)
{
    if (!flip(&model.has_alias, s))
        return false;
    change(s->choice, "apiVersion: v1\nkind: Service\nmetadata: {name: alias}\n"
                      "spec: {selector: {app: wiki}, ports: [{name: http, port: 80}]}\n");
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
    const char *service = service_names[s->service];

    if (s->service == DB || !flip(&model.services[s->service].uses_unhealthy, s))
        return false;
    change(s->choice, document("networking", "DestinationRule", text("min-health-%s", service),
                               text("host: %s, trafficPolicy: {outlierDetection: "
                                    "{consecutive5xxErrors: 0, minHealthPercent: 30}}",
                                    service)));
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
