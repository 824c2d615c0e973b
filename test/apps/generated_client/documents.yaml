# Every kind, with what a client could lose: deprecated names, zero, false, empty objects, exact fractions and free text.
apiVersion: v1
kind: Namespace
metadata: {name: store, labels: {team: store}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: books, namespace: store}
---
apiVersion: v1
kind: Service
metadata: {name: books, namespace: store, annotations: {note: "größer als 1 €"}}
spec: {selector: {app: books}, ports: [{name: http, port: 80, targetPort: 8080, protocol: TCP}]}
---
apiVersion: networking.istio.io/v1alpha3
kind: Gateway
metadata: {name: door, namespace: store}
spec:
  selector: {app: door}
  servers: [{port: {number: 8080, name: http, protocol: http}, hosts: [books.example.test]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: books, namespace: store}
spec:
  hosts: [books]
  http:
  - match: [{uri: {prefix: /}, headers: {x-any: {}}, ignoreUriCase: false}]
    route: [{destination: {host: books}, weight: 100}, {destination: {host: shelf.example.test}, weight: 0}]
    retries: {attempts: 0}
    fault: {abort: {httpStatus: 503, percentage: {value: 33.333333333}}, delay: {fixedDelay: 0.5s, percent: 1}}
    mirror: {host: shelf.example.test}
    mirrorPercent: 0
    corsPolicy: {allowOrigin: [books.example.test], allowCredentials: false}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: books, namespace: store}
spec:
  host: books
  trafficPolicy:
    loadBalancer: {simple: LEAST_CONN, warmupDurationSecs: 10s}
    outlierDetection: {consecutive5xxErrors: 0, consecutiveGatewayErrors: 4294967295}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: shelf, namespace: store}
spec:
  hosts: [shelf.example.test]
  ports: [{number: 80, name: http, protocol: HTTP}]
  resolution: STATIC
  endpoints: [{address: 10.77.0.200, ports: {http: 8080}}]
---
apiVersion: networking.istio.io/v1
kind: WorkloadEntry
metadata: {name: books, namespace: store}
spec: {address: 10.77.0.201, labels: {app: books}}
---
apiVersion: networking.istio.io/v1
kind: WorkloadGroup
metadata: {name: reports, namespace: store}
spec: {template: {ports: {http: 8080}}, probe: {periodSeconds: 2, httpGet: {path: /healthz, port: 8080}}}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {name: default, namespace: store}
spec: {egress: [{hosts: [./*]}]}
---
apiVersion: networking.istio.io/v1beta1
kind: ProxyConfig
metadata: {name: default, namespace: store}
spec: {concurrency: 0}
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: books, namespace: store}
spec: {selector: {matchLabels: {app: books}}, mtls: {mode: STRICT}, portLevelMtls: {8080: {mode: PERMISSIVE}}}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: tokens, namespace: store}
spec:
  jwtRules:
  - {issuer: former, jwks_uri: "https://10.77.0.254/former"}
  - {issuer: present, jwksUri: "https://10.77.0.254/present"}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: nobody, namespace: store}
spec: {}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: everybody, namespace: store}
spec: {rules: [{}]}
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: default, namespace: store}
spec:
  tracing: [{randomSamplingPercentage: 0.01}]
  metrics: [{overrides: [{match: {metric: REQUEST_COUNT}, tagOverrides: {method: {value: request.method}}}]}]
---
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {name: plugin, namespace: store}
spec: {url: "file:///etc/weft/plugin.wasm", pluginConfig: {limit: 3, rules: [{path: /a, open: false}]}}
---
apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: script, namespace: store}
spec:
  lua:
    inlineCode: |
      function envoy_on_request(handle) end
---
apiVersion: weft/v1
kind: RateLimit
metadata: {name: default, namespace: store}
spec: {limits: [{name: each, requests: 100, interval: 1m, key: {principal: true}}]}
---
apiVersion: weft/v1
kind: IdentityProvider
metadata: {name: people, namespace: istio-system}
spec:
  issuer: https://10.77.0.254
  audience: weft
  login: {scopes: [groups]}
  operators: [{when: [{claim: [groups], values: [sre]}], nameClaim: [email], role: admin}]
---
apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec: {enableAutoMtls: true, outboundTrafficPolicy: {mode: ALLOW_ANY}}
---
apiVersion: mesh.istio.io/v1alpha1
kind: MeshNetworks
metadata: {name: default, namespace: istio-system}
spec: {networks: {south: {endpoints: [{fromCidr: 10.77.0.224/28}], gateways: [{address: 10.77.0.202, port: 15443}]}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: door, namespace: store}
spec:
  gatewayClassName: istio
  infrastructure: {labels: {team: store}}
  listeners:
  - name: http
    port: 8081
    protocol: HTTP
    hostname: "*.store.example.test"
    allowedRoutes: {namespaces: {from: Selector, selector: {}}}
  - {name: tls, port: 8443, protocol: TLS, tls: {mode: Passthrough}}
  - {name: tcp, port: 9000, protocol: TCP, allowedRoutes: {kinds: [{kind: TCPRoute}]}}
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: HTTPRoute
metadata: {name: books, namespace: store}
spec:
  parentRefs: [{name: door, sectionName: http}]
  hostnames: [books.store.example.test]
  rules:
  - matches: [{path: {type: PathPrefix, value: /}, method: GET}]
    filters:
    - {type: RequestMirror, requestMirror: {backendRef: {name: books, port: 80}, percent: 0}}
    - {type: CORS, cors: {allowOrigins: ["https://books.example.test"], allowCredentials: false}}
    backendRefs: [{group: "", name: books, port: 80, weight: 0}, {name: books, port: 80}]
    timeouts: {request: 0s}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: books, namespace: store}
spec:
  parentRefs: [{name: door, port: 8081}]
  hostnames: [grpc.store.example.test]
  rules: [{matches: [{method: {service: store.Books}}], backendRefs: [{name: books, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: books, namespace: store}
spec:
  parentRefs: [{name: door, sectionName: tls}]
  hostnames: [tls.store.example.test]
  rules: [{backendRefs: [{name: books, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1alpha2
kind: TCPRoute
metadata: {name: books, namespace: store}
spec: {parentRefs: [{name: door, sectionName: tcp}], rules: [{backendRefs: [{name: books, port: 80}]}]}
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: books, namespace: store}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: default}]
  to: [{group: "", kind: Service}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: archive, namespace: store}
spec:
  targetRefs: [{group: "", kind: Service, name: archive}]
  validation: {hostname: archive.example.test, wellKnownCACertificates: System}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: istio}
spec: {controllerName: istio.io/gateway-controller}
