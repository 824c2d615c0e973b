apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: public, namespace: infra}
spec:
  gatewayClassName: istio
  addresses: [{type: IPAddress, value: 10.0.0.1}]
  infrastructure: {labels: {a: b}, annotations: {c: d}}
  tls:
    frontend:
      default: {}
      perPort: [{port: 8443, tls: {validation: {caCertificateRefs: [{group: "", kind: ConfigMap, name: ca}]}}}]
  listeners:
  - name: http
    port: 80
    protocol: HTTP
    hostname: "*.example.com"
    allowedRoutes:
      kinds: [{kind: HTTPRoute}, {kind: GRPCRoute}]
      namespaces:
        from: Selector
        selector: {matchLabels: {edge: "yes"}, matchExpressions: [{key: team, operator: NotIn, values: [bank]}]}
  - name: https
    port: 443
    protocol: HTTPS
    tls: {certificateRefs: [{name: www}], options: {gateway.istio.io/tls-terminate-mode: OPTIONAL_MUTUAL}}
  - {name: partners, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: rsa}, {name: ecdsa}]}}
  - {name: tls, port: 443, protocol: TLS, hostname: db.example.com, tls: {mode: Passthrough}}
  - {name: tcp, port: 5432, protocol: TCP, allowedRoutes: {namespaces: {from: All}}}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {edge: "yes"}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, namespace: shop}
spec:
  parentRefs: [{name: public, namespace: infra, sectionName: http}, {group: "", kind: Service, name: web, port: 80}]
  hostnames: [www.example.com]
  rules:
  - name: api
    matches:
    - path: {type: PathPrefix, value: /api%20v1}
      method: GET
      headers: [{name: x-canary, value: "1"}]
      queryParams: [{type: RegularExpression, name: id, value: "[0-9]+"}]
    filters:
    - {type: URLRewrite, urlRewrite: {hostname: api.example.com, path: {type: ReplacePrefixMatch, replacePrefixMatch: ""}}}
    - {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: b}], remove: [c]}}
    - {type: RequestMirror, requestMirror: {backendRef: {name: copy, port: 80}, fraction: {numerator: 0}}}
    - {type: RequestMirror, requestMirror: {backendRef: {name: log, port: 80}, percent: 0}}
    - {type: CORS, cors: {allowOrigins: ["https://*.example.com:8443"], allowMethods: ["*"], maxAge: 60}}
    backendRefs:
    - {name: api, namespace: bank, port: 80, weight: 0}
    - group: networking.istio.io
      kind: Hostname
      name: api.example.org
      port: 80
      filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: a, value: b}]}}]
    timeouts: {request: 1m1s500ms, backendRequest: 0s}
    retry: {codes: [503], attempts: 0, backoff: 100ms}
  - matches: [{path: {type: Exact, value: /old}}]
    filters:
    - type: RequestRedirect
      requestRedirect: {scheme: https, port: 8443, statusCode: 308, path: {type: ReplaceFullPath, replaceFullPath: /new}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: till, namespace: shop}
spec:
  parentRefs: [{name: public, namespace: infra, port: 80}]
  hostnames: [till.example.com]
  rules: [{matches: [{method: {service: shop.Till, method: Pay}}], backendRefs: [{name: till, port: 9000}]}]
---
apiVersion: gateway.networking.k8s.io/v1alpha3
kind: TLSRoute
metadata: {name: db, namespace: infra}
spec: {parentRefs: [{name: public}], hostnames: [db.example.com], rules: [{backendRefs: [{name: db, port: 443}]}]}
---
apiVersion: gateway.networking.k8s.io/v1alpha2
kind: TCPRoute
metadata: {name: db, namespace: shop}
spec: {parentRefs: [{name: public, namespace: infra}], rules: [{backendRefs: [{name: db, port: 5432}]}]}
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: shop, namespace: bank}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}]
  to: [{group: "", kind: Service, name: api}]
