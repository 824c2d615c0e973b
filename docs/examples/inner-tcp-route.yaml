# At the Gateway inner, connections to the listener tcp go to vault.
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: vault}
spec:
  parentRefs: [{name: inner, sectionName: tcp}]
  rules:
  - backendRefs: [{name: vault, port: 8200}]
