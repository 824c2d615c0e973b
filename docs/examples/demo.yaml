# https://demo.example.com: /shop leads to the service web of the mesh, /partner to a server outside that wants a client certificate.
# The gateway's certificate is a Credential named demo-example-com. Guide: docs/guides/external-services.md
apiVersion: networking.istio.io/v1
kind: Gateway
metadata:
  name: demo
spec:
  selector:
    istio: ingressgateway
  servers:
  - port:
      number: 443
      name: https
      protocol: HTTPS
    hosts:
    - demo.example.com
    tls:
      mode: SIMPLE
      credentialName: demo-example-com
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: demo}
spec:
  hosts: [demo.example.com]
  gateways: [demo]
  http:
  - match: [{uri: {prefix: /shop/}}, {uri: {exact: /shop}}]
    rewrite: {uri: /}
    route: [{destination: {host: web, port: {number: 8080}}}]
    timeout: 10s
    retries: {attempts: 3, perTryTimeout: 2s, retryOn: "gateway-error,connect-failure,refused-stream"}
  - match: [{uri: {prefix: /partner}}]
    rewrite: {authority: partner.example.net}
    route: [{destination: {host: partner.example.net, port: {number: 443}}}]
    timeout: 10s
    retries: {attempts: 3, perTryTimeout: 2s, retryOn: "gateway-error,connect-failure,refused-stream"}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: demo-web}
spec:
  host: web
  trafficPolicy: {loadBalancer: {simple: RANDOM}}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: partner}
spec:
  hosts: [partner.example.net]
  location: MESH_EXTERNAL
  resolution: DNS
  ports: [{number: 443, name: https, protocol: HTTPS}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: partner}
spec:
  host: partner.example.net
  trafficPolicy:
    tls:
      mode: MUTUAL
      clientCertificate: /etc/weft/partner/client.crt
      privateKey: /etc/weft/partner/client.key
      caCertificates: /etc/weft/partner/ca.crt
      subjectAltNames: [partner.example.net]
