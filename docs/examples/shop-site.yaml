# Replaces the route that weft publish has written for the tutorial: all requests go to version 1.
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec:
  host: web
  subsets:
  - {name: v1, labels: {version: v1}}
  - {name: v2, labels: {version: v2}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata:
  name: www-example-com
  labels: {weft/site: www.example.com}
spec:
  hosts: [www.example.com]
  gateways: [www-example-com]
  http:
  - route: [{destination: {host: web, port: {number: 8080}, subset: v1}}]
