# The gateway public serves https://www.example.com/ from the service web, by the Kubernetes Gateway API.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: public}
spec:
  gatewayClassName: istio
  listeners:
  - name: https
    hostname: www.example.com
    port: 443
    protocol: HTTPS
    tls: {certificateRefs: [{name: www}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: www}
spec:
  parentRefs: [{name: public}]
  rules:
  - backendRefs: [{name: web, port: 8080}]
