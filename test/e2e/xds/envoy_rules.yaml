# Every kind of rule that is translated for Envoy, for test_envoy.py: together they use each field of cmd/modules/xds/messages.def.
apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec:
  trustDomainAliases: [old.example]
  accessLogFile: /dev/stdout
  accessLogFormat: "%RESPONSE_CODE% %PATH(NQ)% %CEL(request.method)%"
  pathNormalization: {normalization: DECODE_AND_MERGE_SLASHES}
  tlsDefaults: {ecdhCurves: [P-256]}
  defaultConfig:
    proxyHeaders: {preserveHttp1HeaderCase: true, xForwardedHost: {enabled: true}}
    gatewayTopology: {numTrustedProxies: 1, trustedProxies: [192.0.2.0/24]}
  extensionProviders:
  - name: by-http
    envoyExtAuthzHttp:
      service: web.default.svc.cluster.local
      port: 8080
      pathPrefix: /check
      includeRequestHeadersInCheck: [cookie]
      includeAdditionalHeadersInCheck: {x-from: mesh}
      headersToUpstreamOnAllow: ["x-user*"]
      headersToDownstreamOnDeny: [location]
      headersToDownstreamOnAllow: [set-cookie]
      includeRequestBodyInCheck: {maxRequestBytes: 100}
  - {name: by-grpc, envoyExtAuthzGrpc: {service: many.test, port: 81}}
  - {name: zipkin, zipkin: {service: many.test, port: 80, maxTagLength: 100}}
  - {name: otlp-grpc, opentelemetry: {service: many.test, port: 81, grpc: {initialMetadata: [{name: key, value: a}]}}}
  - {name: otlp-http, opentelemetry: {service: many.test, port: 80, http: {path: /v1/traces, headers: [{name: key, value: a}]}}}
  - {name: errors, envoyFileAccessLog: {path: /dev/stderr, logFormat: {text: "%RESPONSE_FLAGS%"}}}
  - {name: json, envoyFileAccessLog: {path: /etc/access.log, logFormat: {labels: {code: "%RESPONSE_CODE%", more: {id: "%REQ(X-REQUEST-ID)%"}}}}}
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  accessLogging: [{providers: [{name: json}, {name: errors}], filter: {expression: "response.code >= 400"}}]
  tracing:
  - match: {mode: SERVER}
    providers: [{name: zipkin}]
    randomSamplingPercentage: 12.5
    useRequestIdForTraceSampling: false
    customTags: {a: {literal: {value: b}}, rack: {environment: {name: RACK, defaultValue: none}}, user: {header: {name: x-user, defaultValue: none}}}
  - {match: {mode: CLIENT}, providers: [{name: otlp-grpc}]}
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: door}
spec: {selector: {matchLabels: {app: door}}, tracing: [{providers: [{name: otlp-http}]}]}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: many}
spec:
  hosts: [many.test]
  resolution: STATIC
  ports: [{number: 80, name: http, protocol: HTTP}, {number: 81, name: grpc, protocol: GRPC}, {number: 82, name: tcp, protocol: TCP}, {number: 83, name: any}]
  endpoints: [{address: 10.77.0.201, locality: eu/a, weight: 3, labels: {a: b}}, {address: 10.77.0.202, locality: us/a, labels: {a: b}}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: named}
spec: {hosts: [named.test], resolution: DNS, ports: [{number: 80, targetPort: 443, name: http, protocol: HTTP}]}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: socket}
spec: {hosts: [socket.test], resolution: STATIC, ports: [{number: 80, name: http, protocol: HTTP}], endpoints: [{address: "unix:///run/app.sock"}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: named}
spec: {host: named.test, trafficPolicy: {tls: {mode: MUTUAL, clientCertificate: /etc/a.crt, privateKey: /etc/a.key, caCertificates: /etc/ca.crt}}}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: many}
spec:
  host: many.test
  trafficPolicy:
    loadBalancer: {simple: LEAST_REQUEST, warmup: {duration: 1m, aggression: 2}}
    connectionPool:
      tcp: {maxConnections: 7, connectTimeout: 1500ms, maxConnectionDuration: 1h, tcpKeepalive: {probes: 3, time: 60s, interval: 5s}}
      http: {maxRequestsPerConnection: 9, maxConcurrentStreams: 10, http2KeepAlive: {interval: 10s, timeout: 2s}}
    outlierDetection: {consecutive5xxErrors: 3}
    retryBudget: {percent: 25}
  subsets:
  - {name: cookie, labels: {a: b}, trafficPolicy: {loadBalancer: {consistentHash: {httpCookie: {name: c, ttl: 60s, path: /}, maglev: {tableSize: 251}}}}}
  - {name: header, labels: {a: b}, trafficPolicy: {loadBalancer: {consistentHash: {httpHeaderName: x-user, ringHash: {minimumRingSize: 64}}}}}
  - {name: query, labels: {a: b}, trafficPolicy: {loadBalancer: {consistentHash: {httpQueryParameterName: user}}, proxyProtocol: {version: V2}}}
  - {name: source, labels: {a: b}, trafficPolicy: {loadBalancer: {consistentHash: {useSourceIp: true}}, tunnel: {targetHost: far.test, targetPort: 443}}}
  - {name: random, labels: {a: b}, trafficPolicy: {loadBalancer: {simple: RANDOM}}}
  - name: shares
    labels: {a: b}
    trafficPolicy:
      loadBalancer: {simple: ROUND_ROBIN, warmup: {duration: 1m}, localityLbSetting: {distribute: [{from: "eu/*", to: {"eu/*": 80, "us/*": 20}}]}}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: door}
spec:
  selector: {app: door}
  servers:
  - {port: {number: 80, name: http, protocol: GRPC-WEB}, hosts: ["*"]}
  - {port: {number: 82, name: tcp, protocol: TCP}, hosts: ["*"]}
  - {port: {number: 83, name: redirect, protocol: HTTP}, hosts: ["*"], tls: {httpsRedirect: true}}
  - port: {number: 8443, name: https-simple, protocol: HTTPS}
    hosts: [example.com]
    tls: {mode: SIMPLE, serverCertificate: /etc/www.crt, privateKey: /etc/www.key}
  - port: {number: 443, name: https, protocol: HTTPS}
    hosts: [www.example.com, example.com]
    tls:
      mode: MUTUAL
      serverCertificate: /etc/www.crt
      privateKey: /etc/www.key
      caCertificates: /etc/ca.crt
      subjectAltNames: [client.example.com]
      cipherSuites: [ECDHE-ECDSA-AES128-GCM-SHA256]
      verifyCertificateSpki: ["47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="]
      verifyCertificateHash: [e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855]
  - {port: {number: 443, name: passed, protocol: TLS}, hosts: ["*.passed.example.com"], tls: {mode: PASSTHROUGH}}
  - {port: {number: 15443, name: sites, protocol: TLS}, hosts: ["*.local"], tls: {mode: AUTO_PASSTHROUGH}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: passed}
spec:
  hosts: [db.passed.example.com]
  gateways: [door]
  tls: [{match: [{sniHosts: [db.passed.example.com]}], route: [{destination: {host: many.test, port: {number: 82}}}]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: undeclared}
spec: {hosts: [zone.example.org], gateways: [door], http: [{route: [{destination: {host: many.test, port: {number: 83}}}]}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: www}
spec:
  hosts: [www.example.com]
  gateways: [door]
  tcp:
  - route: [{destination: {host: many.test, subset: source, port: {number: 82}}, weight: 70}, {destination: {host: many.test, port: {number: 82}}, weight: 30}]
  http:
  - name: canary
    match:
    - uri: {prefix: /a}
      ignoreUriCase: true
      method: {exact: GET}
      headers: {x-any: {}, "@request.auth.claims.group": {exact: admins}}
      withoutHeaders: {x-old: {regex: "y.*"}}
      queryParams: {v: {exact: "2"}}
    rewrite: {uri: /b}
    timeout: 10s
    retries: {attempts: 3, perTryTimeout: 2s, retryOn: "5xx,409", retryRemoteLocalities: true}
    mirror: {host: named.test}
    headers: {request: {set: {x-a: "100%%"}, remove: [x-b]}, response: {add: {x-c: "%DOWNSTREAM_REMOTE_ADDRESS%"}, remove: [x-d]}}
    fault: {delay: {fixedDelay: 1s, percentage: {value: 0.1}}, abort: {httpStatus: 500, percentage: {value: 1}}}
    corsPolicy: {allowOrigins: [{prefix: "https://"}], allowMethods: [GET], allowHeaders: [a], exposeHeaders: [b], maxAge: 1h}
    route:
    - destination: {host: web}
      weight: 90
      headers: {request: {set: {x-e: f, host: web.test}, remove: [x-g]}, response: {set: {x-h: i}, remove: [x-j]}}
    - {destination: {host: socket.test}, weight: 10}
  - match: [{uri: {regex: "/c/[0-9]+"}}]
    rewrite: {authority: other.test, uriRegexRewrite: {match: "/c/(.*)", rewrite: '/\1'}}
    fault: {abort: {grpcStatus: UNAVAILABLE, percentage: {value: 1}}}
    route: [{destination: {host: many.test, subset: cookie, port: {number: 80}}}]
  - {match: [{uri: {exact: /d}}], route: [{destination: {host: many.test, subset: header, port: {number: 80}}}]}
  - {match: [{uri: {exact: /e}}], route: [{destination: {host: many.test, subset: query, port: {number: 80}}}]}
  - {match: [{uri: {exact: /f}}], route: [{destination: {host: many.test, subset: source, port: {number: 80}}}]}
  - {match: [{uri: {exact: /g}}], redirect: {uri: /h, authority: example.com, scheme: https, port: 8443, redirectCode: 308}}
  - {match: [{uri: {exact: /k}}], redirect: {port: 8443}, headers: {response: {remove: [location]}}}
  - {match: [{uri: {prefix: /i}}], redirect: {prefixRewrite: /j}}
  - directResponse: {status: 404, body: {bytes: AP8=}}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: tokens}
spec:
  jwtRules:
  - {issuer: a.test, jwksUri: "https://a.test/keys", audiences: [shop], outputPayloadToHeader: x-jwt, outputClaimToHeaders: [{header: x-sub, claim: sub}]}
  - {issuer: b.test, jwks: '{"keys":[{"kty":"oct","k":"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY"}]}', fromCookies: [session]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: allow}
spec:
  rules:
  - from: [{source: {requestPrincipals: ["a.test/*"], notIpBlocks: [10.0.0.0/8]}}, {source: {namespaces: [shop], remoteIpBlocks: [192.0.2.0/24]}}]
    to: [{operation: {hosts: ["*.example.com"], notPorts: ["81"], paths: [/a, "/b/{*}"]}}]
    when: [{key: destination.ip, values: [10.77.0.0/24]}, {key: connection.sni, values: [www.example.com]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: ask-http}
spec: {action: CUSTOM, provider: {name: by-http}, rules: [{}]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: ask-grpc}
spec: {action: CUSTOM, provider: {name: by-grpc}, rules: [{}]}
---
apiVersion: weft/v1
kind: RateLimit
metadata: {name: all}
spec:
  limits:
  - {name: all, requests: 100}
  - {name: address, requests: 100, route: canary, key: {sourceIp: true}}
  - {name: header, requests: 100, key: {header: x-key}}
---
apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: script}
spec: {selector: {matchLabels: {app: door}}, phase: AUTHN, lua: {inlineCode: "function envoy_on_request(h) end"}}
---
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {name: requests}
spec:
  selector: {matchLabels: {app: door}}
  url: https://modules.test/a.wasm
  sha256: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
  pluginName: a
  pluginConfig: {b: c}
  vmConfig: {env: [{name: A, value: b}, {name: HOME, valueFrom: HOST}]}
---
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {name: bytes}
spec: {selector: {matchLabels: {app: door}}, type: NETWORK, url: "file:///etc/b.wasm"}
