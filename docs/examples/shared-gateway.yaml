# A Gateway of the Kubernetes Gateway API that admits the routes of namespaces with a label.
apiVersion: v1
kind: Namespace
metadata: {name: depot, labels: {shared-gateway: "true"}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: shared, namespace: platform}
spec:
  gatewayClassName: istio
  listeners:
  - name: http
    hostname: "*.example.com"
    port: 80
    protocol: HTTP
    allowedRoutes:
      namespaces:
        from: Selector
        selector: {matchLabels: {shared-gateway: "true"}}
