# At the Gateway inner, TLS connections for vault.example.com go to vault, which ends TLS itself.
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: vault}
spec:
  parentRefs: [{name: inner}]
  hostnames: [vault.example.com]
  rules:
  - backendRefs: [{name: vault, port: 8200}]
