# Hosts of other networks reach the weft server (10.0.0.5) at port 15012 of the gateways labelled "istio: eastwestgateway".
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata:
  name: weft-server
  namespace: istio-system
spec:
  hosts:
  - weft-server.example.com
  resolution: STATIC
  ports:
  - number: 15012
    name: tcp
    protocol: TCP
  endpoints:
  - address: 10.0.0.5
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata:
  name: weft-server
  namespace: istio-system
spec:
  selector:
    istio: eastwestgateway
  servers:
  - port:
      number: 15012
      name: tcp
      protocol: TCP
    hosts:
    - "*"
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata:
  name: weft-server
  namespace: istio-system
spec:
  hosts:
  - "*"
  gateways:
  - weft-server
  tcp:
  - route:
    - destination:
        host: weft-server.example.com
