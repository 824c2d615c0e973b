# The team depot publishes its service at the Gateway of shared-gateway.yaml.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: stock, namespace: depot}
spec:
  parentRefs: [{name: shared, namespace: platform}]
  hostnames: [depot.example.com]
  rules:
  - backendRefs: [{name: stock, port: 8080}]
