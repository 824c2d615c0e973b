# Replaces the routes of shop-site.yaml: version 2 gets one request in ten, and all with ?canary=yes.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata:
  name: www-example-com
  labels: {weft/site: www.example.com}
spec:
  hosts: [www.example.com]
  gateways: [www-example-com]
  http:
  - match: [{queryParams: {canary: {exact: "yes"}}}]
    route: [{destination: {host: web, port: {number: 8080}, subset: v2}}]
  - route:
    - {destination: {host: web, port: {number: 8080}, subset: v1}, weight: 90}
    - {destination: {host: web, port: {number: 8080}, subset: v2}, weight: 10}
