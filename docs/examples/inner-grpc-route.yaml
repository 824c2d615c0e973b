# At the Gateway inner, calls of the gRPC method shop.Till/Pay at till.example.com go to web.
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: till}
spec:
  parentRefs: [{name: inner}]
  hostnames: [till.example.com]
  rules:
  - matches: [{method: {service: shop.Till, method: Pay}}]
    backendRefs: [{name: web, port: 8080}]
