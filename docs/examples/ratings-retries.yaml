# Reads that fail or hang at one instance of ratings are retried at another one.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata:
  name: ratings
spec:
  hosts: [ratings]
  http:
  - match:
    - method: {regex: GET|HEAD}
    - uri: {prefix: /shop.Ratings/Get}   # gRPC methods that only read
    route: [{destination: {host: ratings}}]
    timeout: 10s
    retries: {attempts: 2, perTryTimeout: 2s, retryOn: "5xx,unavailable,internal"}
  - route: [{destination: {host: ratings}}]
    timeout: 10s
