#include "mesh/kinds/kinds.h"

#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/mesh_networks.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/proxy_config.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/telemetry.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/kinds/workload_entry.h"
#include "mesh/kinds/workload_group.h"

#define NETWORKING                                                                                 \
    .group = "networking.istio.io",                                                                \
    {                                                                                              \
        "v1", "v1beta1", "v1alpha3"                                                                \
    }
#define SECURITY                                                                                   \
    .group = "security.istio.io",                                                                  \
    {                                                                                              \
        "v1", "v1beta1"                                                                            \
    }
#define TELEMETRY                                                                                  \
    .group = "telemetry.istio.io",                                                                 \
    {                                                                                              \
        "v1", "v1alpha1"                                                                           \
    }
#define PROXY_CONFIG                                                                               \
    .group = "networking.istio.io",                                                                \
    {                                                                                              \
        "v1beta1"                                                                                  \
    }
#define MESH                                                                                       \
    .group = "mesh.istio.io",                                                                      \
    {                                                                                              \
        "v1alpha1"                                                                                 \
    }
/* Kinds of our own. */
#define WEFT                                                                                       \
    .group = "weft",                                                                               \
    {                                                                                              \
        "v1"                                                                                       \
    }
#define CORE                                                                                       \
    .group = "",                                                                                   \
    {                                                                                              \
        "v1"                                                                                       \
    }

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

static const struct kind kinds[KIND_COUNT] = {
    [KIND_GATEWAY] = {KIND_GATEWAY, "Gateway", "gateway", "gateways", {"gw"}, NETWORKING, true, &gateway_schema, FIELD_BUILT,
        gateway_validate,
        "The ports that edge proxies open, and the hosts served there."},
    [KIND_VIRTUAL_SERVICE] = {KIND_VIRTUAL_SERVICE, "VirtualService", "virtualservice", "virtualservices", {"vs"}, NETWORKING, true, &virtual_service_schema, FIELD_BUILT,
        virtual_service_validate,
        "Rules that send requests and connections for hosts to services."},
    [KIND_DESTINATION_RULE] = {KIND_DESTINATION_RULE, "DestinationRule", "destinationrule", "destinationrules", {"dr"}, NETWORKING, true, &destination_rule_schema, FIELD_BUILT,
        destination_rule_validate,
        "How clients treat a service, and the named subsets of its endpoints."},
    [KIND_SERVICE_ENTRY] = {KIND_SERVICE_ENTRY, "ServiceEntry", "serviceentry", "serviceentries", {"se"}, NETWORKING, true, &service_entry_schema, FIELD_BUILT,
        service_entry_validate,
        "A service that no host registered: an outside one, or one of static endpoints."},
    [KIND_WORKLOAD_ENTRY] = {KIND_WORKLOAD_ENTRY, "WorkloadEntry", "workloadentry", "workloadentries", {"we"}, NETWORKING, true, &workload_entry_schema, FIELD_BUILT,
        workload_entry_validate,
        "One place where a service runs, on a host without an agent."},
    [KIND_PEER_AUTHENTICATION] = {KIND_PEER_AUTHENTICATION, "PeerAuthentication", "peerauthentication", "peerauthentications", {"pa"}, SECURITY, true, &peer_authentication_schema, FIELD_BUILT,
        peer_authentication_validate,
        "Which workloads insist on mutual TLS."},
    [KIND_SERVICE] = {KIND_SERVICE, "Service", "service", "services", {"svc"}, CORE, true, &service_document_schema, FIELD_BUILT,
        service_document_validate,
        "A name, its ports and which workloads serve it."},
    [KIND_WORKLOAD_GROUP] = {KIND_WORKLOAD_GROUP, "WorkloadGroup", "workloadgroup", "workloadgroups", {"wg"}, NETWORKING, true, &workload_group_schema, FIELD_BUILT,
        workload_group_validate,
        "A template for the entries of workloads that register, and how their health is checked."},
    [KIND_SIDECAR] = {KIND_SIDECAR, "Sidecar", "sidecar", "sidecars", {NULL}, NETWORKING, true, &sidecar_schema, FIELD_BUILT,
        sidecar_validate,
        "What an agent takes in for its workloads, and which services it sees."},
    [KIND_REQUEST_AUTHENTICATION] = {KIND_REQUEST_AUTHENTICATION, "RequestAuthentication", "requestauthentication", "requestauthentications", {"ra"}, SECURITY, true, &request_authentication_schema, FIELD_BUILT,
        request_authentication_validate,
        "Which JSON Web Tokens of requests are accepted."},
    [KIND_AUTHORIZATION_POLICY] = {KIND_AUTHORIZATION_POLICY, "AuthorizationPolicy", "authorizationpolicy", "authorizationpolicies", {"ap", "authz"}, SECURITY, true, &authorization_policy_schema, FIELD_BUILT,
        authorization_policy_validate,
        "Who may do what to which workloads."},
    [KIND_TELEMETRY] = {KIND_TELEMETRY, "Telemetry", "telemetry", "telemetries", {NULL}, TELEMETRY, true, &telemetry_schema, FIELD_BUILT,
        telemetry_validate,
        "Traces, metrics and access logs of workloads."},
    [KIND_PROXY_CONFIG] = {KIND_PROXY_CONFIG, "ProxyConfig", "proxyconfig", "proxyconfigs", {NULL}, PROXY_CONFIG, true, &proxy_config_schema, FIELD_BUILT,
        proxy_config_validate,
        "Settings of the proxies of workloads."},
    [KIND_MESH_CONFIG] = {KIND_MESH_CONFIG, "MeshConfig", "meshconfig", "meshconfigs", {NULL}, MESH, true, &mesh_config_schema, FIELD_BUILT,
        mesh_config_validate,
        "Settings of the whole mesh; one document, named default, in the root namespace."},
    [KIND_MESH_NETWORKS] = {KIND_MESH_NETWORKS, "MeshNetworks", "meshnetworks", "meshnetworks", {NULL}, MESH, true, &mesh_networks_schema, FIELD_BUILT,
        mesh_networks_validate,
        "Networks without a route to each other, and their gateways; one document, named default, in the root namespace."},
    [KIND_CREDENTIAL] = {KIND_CREDENTIAL, "Credential", "credential", "credentials", {"cred"}, WEFT, true, &credential_schema, FIELD_BUILT,
        credential_validate,
        "A certificate with its key, or authorities, by the name that credentialName uses."},
    [KIND_RATE_LIMIT] = {KIND_RATE_LIMIT, "RateLimit", "ratelimit", "ratelimits", {"rl"}, WEFT, true, &rate_limit_schema, FIELD_BUILT,
        rate_limit_validate,
        "How many requests a workload takes, in all, for a route or from each client."},
    [KIND_NAMESPACE] = {KIND_NAMESPACE, "Namespace", "namespace", "namespaces", {"ns"}, CORE, false, NULL, FIELD_BUILT,
        NULL,
        "A namespace; it exists whether or not there is a document."},
    [KIND_SERVICE_ACCOUNT] = {KIND_SERVICE_ACCOUNT, "ServiceAccount", "serviceaccount", "serviceaccounts", {"sa"}, CORE, true, NULL, FIELD_BUILT,
        NULL,
        "An account: the last part of an identity."},
};

/* clang-format on */

const struct kind *kind_get(enum kind_id id)
{
    if (kinds[id].name)
        return &kinds[id];
    for (const struct document_module *const *m = document_modules; *m; m++) {
        for (size_t i = 0; i < (*m)->kind_count; i++) {
            if ((*m)->kinds[i].id == id)
                return &(*m)->kinds[i];
        }
    }
    return NULL;
}

/* Return the kind after `k`, or with NULL the first. NULL at the end. */
static const struct kind *next_kind(const struct kind *k)
{
    const struct kind *next = NULL;

    for (enum kind_id id = k ? k->id + 1 : 0; id < KIND_COUNT && !next; id++)
        next = kind_get(id);
    return next;
}

const struct kind *kind_at(size_t i)
{
    const struct kind *k = next_kind(NULL);

    for (; k && i > 0; i--)
        k = next_kind(k);
    return k;
}

struct str kind_api_version(const struct kind *k, struct arena *a)
{
    return k->group[0] ? arena_printf(a, "%s/%s", k->group, k->versions[0])
                       : str_from(k->versions[0]);
}

const struct kind *kind_find(struct str name)
{
    for (const struct kind *k = next_kind(NULL); k; k = next_kind(k)) {
        if (str_eq(str_from(k->name), name))
            return k;
    }
    return NULL;
}

const struct kind *kind_find_in(struct str api_version, struct str word)
{
    struct str group;

    if (!str_cut(&api_version, '/', &group))
        return kind_find(word);
    for (const struct kind *k = next_kind(NULL); k; k = next_kind(k)) {
        if (k->word && str_eq(str_from(k->word), word) && str_eq(str_from(k->group), group))
            return k;
    }
    return kind_find(word);
}

const struct kind *kind_of_document(const struct node *root)
{
    return kind_find_in(node_text(root, "apiVersion"), node_text(root, "kind"));
}

const char *kind_word(const struct kind *k)
{
    return k->word ? k->word : k->name;
}

const struct kind *kind_namesake(const struct kind *k)
{
    const struct kind *other = next_kind(NULL);

    while (other && (other == k || !str_eq(str_from(kind_word(other)), str_from(kind_word(k)))))
        other = next_kind(other);
    return other;
}

static bool is_called(const struct kind *k, struct str name)
{
    for (size_t i = 0; i < COUNT(k->shorts) && k->shorts[i]; i++) {
        if (str_eq_nocase(str_from(k->shorts[i]), name))
            return true;
    }
    return str_eq_nocase(str_from(k->singular), name) || str_eq_nocase(str_from(k->plural), name);
}

const struct kind *kind_find_any(struct str name)
{
    for (const struct kind *k = next_kind(NULL); k; k = next_kind(k)) {
        if (is_called(k, name))
            return k;
    }
    return NULL;
}

static size_t distance_to(const struct kind *k, struct str name)
{
    size_t as_document = str_distance(name, str_from(k->name), 3);
    size_t as_argument = str_distance(name, str_from(k->singular), 3);

    return as_document < as_argument ? as_document : as_argument;
}

const struct kind *kind_closest(struct str name)
{
    const struct kind *best = NULL;
    size_t closest = 4;

    for (const struct kind *k = next_kind(NULL); k; k = next_kind(k)) {
        size_t distance = distance_to(k, name);

        if (distance < closest) {
            closest = distance;
            best = k;
        }
    }
    return best;
}

#define NO_CLUSTER "weft is not a cluster: it runs beside programs that you start yourself"

const char *kind_refused(struct str name)
{
    static const struct {
        const char *name;
        const char *why;
    } refused[] = {
        {"EnvoyFilter", "it patches the configuration that Istio makes for Envoy, which weft does not have. For Lua write a TrafficExtension (weft convert makes it), for local rate limits a RateLimit, "
         "for settings of proxies the defaultConfig of a MeshConfig (a ProxyConfig), for timeouts and connections a DestinationRule"},
        {"Secret", NO_CLUSTER "; use a Credential of apiVersion weft/v1. For a TLS Secret, convert it with `"
         "kubectl get secret NAME -o json | jq '(.data | map_values(@base64d)) as $d | "
         "{apiVersion: \"weft/v1\", kind: \"Credential\", metadata: .metadata | {name, namespace}, "
         "spec: {certificate: $d[\"tls.crt\"], privateKey: $d[\"tls.key\"], "
         "caCertificates: $d[\"ca.crt\"]}} | del(.. | select(. == null or . == \"\"))'`"},
        {"ConfigMap", NO_CLUSTER "; files on the hosts do this, and for ca.crt, weft credential create NAME --ca FILE. What Istio's own has under mesh and meshNetworks is the spec of a MeshConfig and of MeshNetworks"},
        {"Ingress", NO_CLUSTER "; use a Gateway and a VirtualService"},
        {"IngressClass", NO_CLUSTER "; use a Gateway and a VirtualService"},
        {"ListenerSet", "write its listeners into the Gateway"},
        {"UDPRoute", "the mesh carries TCP only; leave it out"},
        {"Endpoints", NO_CLUSTER "; use WorkloadEntry documents"},
        {"EndpointSlice", NO_CLUSTER "; use WorkloadEntry documents"},
        {"Deployment", NO_CLUSTER "; start it on a host, and run weft service add"},
        {"Pod", NO_CLUSTER "; start it on a host, and run weft service add"},
        {"ReplicaSet", NO_CLUSTER "; start it on a host, and run weft service add"},
        {"StatefulSet", NO_CLUSTER "; start it on a host, and run weft service add"},
        {"DaemonSet", NO_CLUSTER "; start it on a host, and run weft service add"},
        {"Job", NO_CLUSTER},
        {"CronJob", NO_CLUSTER},
        {"HorizontalPodAutoscaler", NO_CLUSTER},
        {"PodDisruptionBudget", NO_CLUSTER},
        {"NetworkPolicy", NO_CLUSTER "; use an AuthorizationPolicy, or a firewall"},
        {"PersistentVolume", NO_CLUSTER},
        {"PersistentVolumeClaim", NO_CLUSTER},
        {"Role", NO_CLUSTER "; a Credential in use needs no role"},
        {"RoleBinding", NO_CLUSTER "; a Credential in use needs no role"},
        {"ClusterRole", NO_CLUSTER},
        {"ClusterRoleBinding", NO_CLUSTER},
        {"CustomResourceDefinition", NO_CLUSTER},
        {"MutatingWebhookConfiguration", NO_CLUSTER},
        {"ValidatingWebhookConfiguration", NO_CLUSTER},
        {"IstioOperator", NO_CLUSTER "; its meshConfig is the spec of a MeshConfig, and its "
                          "gateways are [gateway NAME] sections in services.d"},
    };

    for (size_t i = 0; i < COUNT(refused); i++) {
        if (str_eq(str_from(refused[i].name), name))
            return refused[i].why;
    }
    return NULL;
}
