# The HTTPRoutes of the namespace default may use the service stock of depot as a backend.
apiVersion: gateway.networking.k8s.io/v1
kind: ReferenceGrant
metadata: {name: stock, namespace: depot}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: default}]
  to: [{group: "", kind: Service, name: stock}]
