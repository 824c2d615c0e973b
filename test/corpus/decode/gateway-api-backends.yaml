apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: billing}
spec:
  targetRefs: [{group: "", kind: Service, name: billing}]
  validation:
    hostname: billing.example.com
    caCertificateRefs: [{group: "", kind: ConfigMap, name: company-ca}]
    subjectAltNames: [{type: URI, uri: "spiffe://a/b"}, {type: Hostname, hostname: a}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: istio}
spec: {controllerName: istio.io/gateway-controller}
