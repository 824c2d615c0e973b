#include "cmd/server/auth/editor_fields.h"

#include <string.h>

/* clang-format off */
const struct editor_field_row editor_fields[] = {
    /* shared by several kinds */
    {"WorkloadSelector",            EDITOR_FREE,               "labels matchLabels"},
    {"PolicyTargetReference",       EDITOR_FREE,               "group kind name namespace"},
    {"PortSelector",                EDITOR_FREE,               "number"},
    {"Percent",                     EDITOR_FREE,               "value"},
    {"Destination",                 EDITOR_FREE,               "subset port"},
    {"Destination",                 EDITOR_OWN_SERVICE,        "host"},

    {"Gateway",                     EDITOR_BY_KIND,            "servers selector"},
    {"Server",                      EDITOR_FREE,               "port hosts tls name"},
    {"Server",                      EDITOR_NO_SOCKET,          "bind"},
    {"Port",                        EDITOR_FREE,               "number protocol name"},
    {"ServerTLSSettings",           EDITOR_FREE,               "httpsRedirect credentialName credentialNames "
                                                               "caCertCredentialName subjectAltNames "
                                                               "verifyCertificateSpki verifyCertificateHash "
                                                               "minProtocolVersion maxProtocolVersion cipherSuites"},
    {"ServerTLSSettings",           EDITOR_NO_NETWORK_GATEWAY, "mode"},
    {"ServerTLSSettings",           EDITOR_NO_FILE,            "serverCertificate privateKey caCertificates caCrl "
                                                               "tlsCertificates"},

    {"VirtualService",              EDITOR_BY_KIND,            "hosts gateways exportTo"},
    {"VirtualService",              EDITOR_FREE,               "http tls tcp"},
    {"HTTPRoute",                   EDITOR_FREE,               "name match route redirect directResponse delegate "
                                                               "rewrite timeout retries fault mirror mirrors "
                                                               "mirrorPercent mirrorPercentage corsPolicy headers"},
    {"HTTPMatchRequest",            EDITOR_BY_KIND,            "gateways"},
    {"HTTPMatchRequest",            EDITOR_FREE,               "name uri scheme method authority headers port "
                                                               "sourceLabels queryParams ignoreUriCase "
                                                               "withoutHeaders sourceNamespace"},
    {"HTTPRouteDestination",        EDITOR_FREE,               "destination weight headers"},
    {"Headers",                     EDITOR_FREE,               "request response"},
    {"HeaderOperations",            EDITOR_FREE,               "set add remove"},
    {"HTTPRedirect",                EDITOR_FREE,               "uri authority port derivePort scheme redirectCode "
                                                               "prefixRewrite"},
    {"HTTPDirectResponse",          EDITOR_FREE,               "status body"},
    {"HTTPBody",                    EDITOR_FREE,               "string bytes"},
    {"Delegate",                    EDITOR_FREE,               "name"},
    {"Delegate",                    EDITOR_OWN_DELEGATE,       "namespace"},
    {"HTTPRewrite",                 EDITOR_FREE,               "uri authority uriRegexRewrite"},
    {"RegexRewrite",                EDITOR_FREE,               "match rewrite"},
    {"HTTPRetry",                   EDITOR_FREE,               "attempts perTryTimeout retryOn retryRemoteLocalities "
                                                               "retryIgnorePreviousHosts backoff"},
    {"HTTPFaultInjection",          EDITOR_FREE,               "delay abort"},
    {"Delay",                       EDITOR_FREE,               "percent fixedDelay percentage"},
    {"Abort",                       EDITOR_FREE,               "httpStatus grpcStatus percentage"},
    {"HTTPMirrorPolicy",            EDITOR_FREE,               "destination percentage"},
    {"CorsPolicy",                  EDITOR_FREE,               "allowOrigin allowOrigins allowMethods allowHeaders "
                                                               "exposeHeaders maxAge allowCredentials "
                                                               "unmatchedPreflights"},
    {"TLSRoute",                    EDITOR_FREE,               "match route"},
    {"TCPRoute",                    EDITOR_FREE,               "match route"},
    {"RouteDestination",            EDITOR_FREE,               "destination weight"},
    {"TLSMatchAttributes",          EDITOR_BY_KIND,            "gateways"},
    {"TLSMatchAttributes",          EDITOR_FREE,               "sniHosts port sourceLabels sourceNamespace"},
    {"TLSMatchAttributes",          EDITOR_ONLY_PRIVATE,       "destinationSubnets"},
    {"L4MatchAttributes",           EDITOR_BY_KIND,            "gateways"},
    {"L4MatchAttributes",           EDITOR_FREE,               "port sourceLabels sourceNamespace"},
    {"L4MatchAttributes",           EDITOR_ONLY_PRIVATE,       "destinationSubnets"},

    {"DestinationRule",             EDITOR_OWN_SERVICE,        "host"},
    {"DestinationRule",             EDITOR_BY_KIND,            "exportTo workloadSelector"},
    {"DestinationRule",             EDITOR_FREE,               "trafficPolicy subsets"},
    {"Subset",                      EDITOR_FREE,               "name labels trafficPolicy"},
    {"TrafficPolicy",               EDITOR_FREE,               "loadBalancer connectionPool outlierDetection "
                                                               "portLevelSettings proxyProtocol retryBudget"},
    {"TrafficPolicy",               EDITOR_ONLY_PRIVATE,       "tunnel"},
    {"TrafficPolicy",               EDITOR_NOT_BELOW_FLOOR,    "tls"},
    {"PortTrafficPolicy",           EDITOR_FREE,               "port loadBalancer connectionPool outlierDetection"},
    {"PortTrafficPolicy",           EDITOR_NOT_BELOW_FLOOR,    "tls"},
    {"LoadBalancerSettings",        EDITOR_FREE,               "simple consistentHash localityLbSetting warmup "
                                                               "warmupDurationSecs"},
    {"ConsistentHashLB",            EDITOR_FREE,               "httpHeaderName httpCookie useSourceIp "
                                                               "httpQueryParameterName ringHash maglev "
                                                               "minimumRingSize"},
    {"HTTPCookie",                  EDITOR_FREE,               "name path ttl attributes"},
    {"Attribute",                   EDITOR_FREE,               "name value"},
    {"RingHash",                    EDITOR_FREE,               "minimumRingSize"},
    {"MagLev",                      EDITOR_FREE,               "tableSize"},
    {"LocalityLoadBalancerSetting", EDITOR_FREE,               "distribute failover failoverPriority enabled"},
    {"Distribute",                  EDITOR_FREE,               "from to"},
    {"Failover",                    EDITOR_FREE,               "from to"},
    {"WarmupConfiguration",         EDITOR_FREE,               "duration minimumPercent aggression"},
    {"ConnectionPoolSettings",      EDITOR_FREE,               "tcp http"},
    {"TCPSettings",                 EDITOR_FREE,               "maxConnections connectTimeout tcpKeepalive "
                                                               "maxConnectionDuration idleTimeout"},
    {"TcpKeepalive",                EDITOR_FREE,               "probes time interval"},
    {"HTTPSettings",                EDITOR_FREE,               "http1MaxPendingRequests http2MaxRequests "
                                                               "maxRequestsPerConnection maxRetries idleTimeout "
                                                               "h2UpgradePolicy useClientProtocol "
                                                               "maxConcurrentStreams http2KeepAlive"},
    {"ConnectionKeepalive",         EDITOR_FREE,               "interval timeout"},
    {"OutlierDetection",            EDITOR_FREE,               "consecutiveErrors splitExternalLocalOriginErrors "
                                                               "consecutiveLocalOriginFailures "
                                                               "consecutiveGatewayErrors consecutive5xxErrors "
                                                               "interval baseEjectionTime maxEjectionPercent "
                                                               "minHealthPercent outlierDetectionHttpErrorCodes"},
    {"ClientTLSSettings",           EDITOR_FREE,               "mode"},
    {"ClientTLSSettings",           EDITOR_NO_FILE,            "clientCertificate privateKey caCertificates caCrl"},
    {"ClientTLSSettings",           EDITOR_ONLY_PRIVATE,       "credentialName insecureSkipVerify"},
    {"ClientTLSSettings",           EDITOR_OWN_IDENTITY,       "subjectAltNames"},
    {"ClientTLSSettings",           EDITOR_NO_MESH_SNI,        "sni"},
    {"TunnelSettings",              EDITOR_FREE,               "protocol targetHost targetPort"},
    {"ProxyProtocol",               EDITOR_FREE,               "version"},
    {"RetryBudget",                 EDITOR_FREE,               "percent minRetryConcurrency budgetInterval"},

    {"ServiceEntry",                EDITOR_OWN_ENTRY_HOST,     "hosts"},
    {"ServiceEntry",                EDITOR_ONLY_PRIVATE,       "addresses"},
    {"ServiceEntry",                EDITOR_OWN_IDENTITY,       "subjectAltNames"},
    {"ServiceEntry",                EDITOR_BY_KIND,            "ports location resolution endpoints workloadSelector "
                                                               "exportTo"},
    {"WorkloadEntry",               EDITOR_OWN_ENDPOINT,       "address"},
    {"WorkloadEntry",               EDITOR_NO_MESH_LABEL,      "labels"},
    {"WorkloadEntry",               EDITOR_BY_KIND,            "ports network serviceAccount"},
    {"WorkloadEntry",               EDITOR_FREE,               "locality weight"},
    {"Service",                     EDITOR_BY_KIND,            "ports selector"},
    {"Service",                     EDITOR_NO_FIXED_ADDRESS,   "clusterIP"},
    {"Service",                     EDITOR_FREE,               "type"},
    {"ServicePort",                 EDITOR_BY_KIND,            "number port targetPort"},
    {"ServicePort",                 EDITOR_FREE,               "name protocol appProtocol"},

    {"WorkloadGroup",               EDITOR_FREE,               "metadata template probe"},
    {"ObjectMeta",                  EDITOR_NO_MESH_LABEL,      "labels"},
    {"ObjectMeta",                  EDITOR_FREE,               "annotations"},
    {"ReadinessProbe",              EDITOR_FREE,               "initialDelaySeconds timeoutSeconds periodSeconds "
                                                               "successThreshold failureThreshold httpGet tcpSocket "
                                                               "grpc"},
    {"ReadinessProbe",              EDITOR_NO_HOST_ACCESS,     "exec"},
    {"HTTPHealthCheckConfig",       EDITOR_FREE,               "path scheme httpHeaders"},
    {"HTTPHealthCheckConfig",       EDITOR_BY_KIND,            "port"},
    {"HTTPHealthCheckConfig",       EDITOR_NO_HOST_ACCESS,     "host"},
    {"HTTPHeader",                  EDITOR_FREE,               "name value"},
    {"TCPHealthCheckConfig",        EDITOR_BY_KIND,            "port"},
    {"TCPHealthCheckConfig",        EDITOR_NO_HOST_ACCESS,     "host"},
    {"GrpcHealthCheckConfig",       EDITOR_BY_KIND,            "port"},
    {"GrpcHealthCheckConfig",       EDITOR_FREE,               "service"},

    {"Sidecar",                     EDITOR_BY_KIND,            "workloadSelector"},
    {"Sidecar",                     EDITOR_FREE,               "egress inboundConnectionPool outboundTrafficPolicy"},
    {"Sidecar",                     EDITOR_NO_HOST_ACCESS,     "ingress"},
    {"IstioEgressListener",         EDITOR_FREE,               "port hosts"},
    {"IstioEgressListener",         EDITOR_NO_HOST_ACCESS,     "bind"},
    {"IstioEgressListener",         EDITOR_NO_LISTENER,        "captureMode"},
    {"SidecarPort",                 EDITOR_FREE,               "number name"},
    {"SidecarPort",                 EDITOR_NO_LISTENER,        "protocol"},
    {"OutboundTrafficPolicy",       EDITOR_FREE,               "mode egressProxy"},

    {"PeerAuthentication",          EDITOR_FREE,               "selector mtls portLevelMtls"},
    {"MutualTLS",                   EDITOR_BY_KIND,            "mode"},
    {"RequestAuthentication",       EDITOR_FREE,               "selector targetRef targetRefs jwtRules"},
    {"JWTRule",                     EDITOR_FREE,               "issuer audiences jwksUri jwks_uri jwks fromHeaders "
                                                               "fromParams fromCookies outputPayloadToHeader "
                                                               "forwardOriginalToken outputClaimToHeaders timeout "
                                                               "spaceDelimitedClaims"},
    {"JWTHeader",                   EDITOR_FREE,               "name prefix"},
    {"ClaimToHeader",               EDITOR_FREE,               "header claim"},
    {"AuthorizationPolicy",         EDITOR_FREE,               "selector targetRef targetRefs rules action provider"},
    {"ExtensionProvider",           EDITOR_SHARED_PROVIDER,    "name"},
    {"Rule",                        EDITOR_FREE,               "from to when"},
    {"From",                        EDITOR_FREE,               "source"},
    {"Source",                      EDITOR_FREE,               "principals notPrincipals requestPrincipals "
                                                               "notRequestPrincipals namespaces notNamespaces "
                                                               "serviceAccounts notServiceAccounts ipBlocks "
                                                               "notIpBlocks remoteIpBlocks notRemoteIpBlocks "
                                                               "trustDomains notTrustDomains"},
    {"To",                          EDITOR_FREE,               "operation"},
    {"Operation",                   EDITOR_FREE,               "hosts notHosts ports notPorts methods notMethods "
                                                               "paths notPaths"},
    {"Condition",                   EDITOR_FREE,               "key values notValues"},
    {"RateLimit",                   EDITOR_FREE,               "selector targetRef targetRefs limits"},
    {"RateLimitRule",               EDITOR_FREE,               "name route key scope requests interval burst maxKeys "
                                                               "pathPrefix status responseHeaders"},
    {"RateLimitKey",                EDITOR_FREE,               "sourceIp principal header claim"},

    {"Telemetry",                   EDITOR_BY_KIND,            "selector targetRef targetRefs"},
    {"Telemetry",                   EDITOR_FREE,               "tracing metrics accessLogging"},
    {"ProviderRef",                 EDITOR_SHARED_PROVIDER,    "name"},
    {"Tracing",                     EDITOR_FREE,               "match providers randomSamplingPercentage "
                                                               "disableSpanReporting customTags enableIstioTags "
                                                               "useRequestIdForTraceSampling "
                                                               "disableContextPropagation"},
    {"TracingSelector",             EDITOR_FREE,               "mode"},
    {"CustomTag",                   EDITOR_FREE,               "literal header formatter"},
    {"CustomTag",                   EDITOR_NO_HOST_ACCESS,     "environment"},
    {"Literal",                     EDITOR_FREE,               "value"},
    {"RequestHeader",               EDITOR_FREE,               "name defaultValue"},
    {"Formatter",                   EDITOR_NO_HOST_VARIABLE,   "value"},
    {"Metrics",                     EDITOR_FREE,               "providers overrides reportingInterval"},
    {"MetricsOverrides",            EDITOR_FREE,               "match disabled tagOverrides"},
    {"MetricSelector",              EDITOR_FREE,               "metric customMetric mode"},
    {"TagOverride",                 EDITOR_FREE,               "operation value"},
    {"AccessLogging",               EDITOR_FREE,               "match providers disabled filter"},
    {"LogSelector",                 EDITOR_FREE,               "mode"},
    {"Filter",                      EDITOR_FREE,               "expression"},

    {"WasmPlugin",                  EDITOR_BY_KIND,            "selector targetRef targetRefs"},
    {"WasmPlugin",                  EDITOR_NO_LOCAL_URL,       "url"},
    {"WasmPlugin",                  EDITOR_FREE,               "sha256 imagePullPolicy imagePullSecret pluginConfig "
                                                               "pluginName failStrategy vmConfig type phase priority "
                                                               "match"},
    {"TrafficExtension",            EDITOR_BY_KIND,            "selector targetRefs"},
    {"TrafficExtension",            EDITOR_FREE,               "phase priority match wasm"},
    {"TrafficExtension",            EDITOR_NO_HOST_ACCESS,     "lua"},
    {"WasmConfig",                  EDITOR_NO_LOCAL_URL,       "url"},
    {"WasmConfig",                  EDITOR_FREE,               "sha256 imagePullPolicy imagePullSecret pluginConfig "
                                                               "pluginName failStrategy vmConfig type"},
    {"TrafficSelector",             EDITOR_FREE,               "mode ports"},
    {"VmConfig",                    EDITOR_FREE,               "env"},
    {"EnvVar",                      EDITOR_FREE,               "name value"},
    {"EnvVar",                      EDITOR_NO_HOST_VARIABLE,   "valueFrom"},

    {"Credential",                  EDITOR_FREE,               "certificate privateKey caCertificates crl registry"},
    {"Credential",                  EDITOR_NO_ACME,            "acme"},
    {"RegistryLogin",               EDITOR_FREE,               "username password"},
    {0},
};
/* clang-format on */

enum editor_rule editor_field_rule(const struct schema *message, struct str field)
{
    for (const struct editor_field_row *row = editor_fields; row->message; row++) {
        if (strcmp(row->message, message->name) == 0 && str_has_word(str_from(row->fields), field))
            return row->rule;
    }
    return EDITOR_UNLISTED;
}

bool editor_rule_always_refuses(enum editor_rule rule)
{
    return rule < EDITOR_FREE;
}

bool editor_may_annotate(struct str key)
{
    static const struct str allowed =
        STR_INIT("weft/owner weft/suppress weft/gateway-scope weft/compression "
                 "weft/compression-types weft/error-content-type weft/intercept-errors "
                 "weft/ignore-path-case weft/jwks-ca-certificates weft/clusters "
                 "weft/before-authorizer weft/background weft/vm-config weft/plugin-config "
                 "weft/imported-from weft/expected");

    return !str_starts(key, STR("weft/")) || str_starts(key, STR("weft/error-page-")) ||
           str_has_word(allowed, key);
}
