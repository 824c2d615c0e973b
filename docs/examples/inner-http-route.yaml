# At the Gateway inner, /web of inner.example.com goes to web, and /stock to stock of the namespace depot.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: inner}
spec:
  parentRefs: [{name: inner}]
  hostnames: [inner.example.com]
  rules:
  - matches: [{path: {type: PathPrefix, value: /web}}]
    backendRefs: [{name: web, port: 8080}]
  - matches: [{path: {type: PathPrefix, value: /stock}}]
    backendRefs: [{name: stock, namespace: depot, port: 8080}]
