/* The kinds of the Kubernetes Gateway API. They are stored as they were written, and Istio's
 * Gateways, VirtualServices and DestinationRules are derived from them. Agents get only those. */
#include "cmd/modules/gateway_api/derive/derive.h"
#include "cmd/modules/gateway_api/documents/parts.h"

/* clang-format off */
#define GATEWAY_API GWAPI_GROUP, {"v1", "v1beta1", "v1alpha3", "v1alpha2"}

static const struct kind kinds[] = {
    {KIND_KUBERNETES_GATEWAY, "KubernetesGateway", "kubernetesgateway", "kubernetesgateways", {"gtw"}, GATEWAY_API, true, &gwapi_gateway_schema, FIELD_BUILT,
        gwapi_gateway_validate,
        "The Gateway of the Kubernetes Gateway API: ports of gateways, and the routes that may attach.",
        .is_translated = true, .word = "Gateway"},
    {KIND_HTTP_ROUTE, "HTTPRoute", "httproute", "httproutes", {NULL}, GATEWAY_API, true, &gwapi_http_route_schema, FIELD_BUILT,
        gwapi_route_validate,
        "Rules that send HTTP requests for a Gateway or a service to backends.",
        .is_translated = true, .route = &gwapi_request_routes},
    {KIND_GRPC_ROUTE, "GRPCRoute", "grpcroute", "grpcroutes", {NULL}, GATEWAY_API, true, &gwapi_grpc_route_schema, FIELD_BUILT,
        gwapi_route_validate,
        "Rules that send gRPC calls for a Gateway or a service to backends.",
        .is_translated = true, .route = &gwapi_request_routes},
    {KIND_TLS_ROUTE, "TLSRoute", "tlsroute", "tlsroutes", {NULL}, GATEWAY_API, true, &gwapi_tls_route_schema, FIELD_BUILT,
        gwapi_route_validate,
        "Sends TLS connections to backends by their server name.",
        .is_translated = true, .route = &gwapi_connection_routes},
    {KIND_TCP_ROUTE, "TCPRoute", "tcproute", "tcproutes", {NULL}, GATEWAY_API, true, &gwapi_tcp_route_schema, FIELD_BUILT,
        gwapi_route_validate,
        "Sends the connections of a port to backends.",
        .is_translated = true, .route = &gwapi_connection_routes},
    {KIND_REFERENCE_GRANT, "ReferenceGrant", "referencegrant", "referencegrants", {"refgrant"}, GATEWAY_API, true, &gwapi_grant_schema, FIELD_BUILT,
        gwapi_grant_validate,
        "Lends services of this namespace to the routes of others, and certificates to their Gateways.",
        .is_translated = true},
    {KIND_BACKEND_TLS_POLICY, "BackendTLSPolicy", "backendtlspolicy", "backendtlspolicies", {"btlspolicy"}, GATEWAY_API, true, &gwapi_tls_policy_schema, FIELD_BUILT,
        gwapi_tls_policy_validate,
        "Makes Gateways call a backend with TLS, and says how they verify it.",
        .is_translated = true},
    {KIND_GATEWAY_CLASS, "GatewayClass", "gatewayclass", "gatewayclasses", {"gc"}, GATEWAY_API, false, &gwapi_class_schema, FIELD_BUILT,
        gwapi_class_validate,
        "A class of Gateways; they are served whether or not there is a document.",
        .is_translated = true},
};
/* clang-format on */

const struct document_module gateway_api_documents = {
    .kinds = kinds,
    .kind_count = COUNT(kinds),
    .derivation = &derive_hooks,
    .check = gateway_api_check,
    .check_change = gateway_api_check_change,
    .check_selector = istio_conventions_check_selector,
};
