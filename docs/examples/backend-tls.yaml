# Gateways call the service billing with TLS, and trust the authorities of the Credential company-ca.
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: billing}
spec:
  targetRefs: [{group: "", kind: Service, name: billing}]
  validation:
    hostname: billing.example.com
    caCertificateRefs: [{group: "", kind: ConfigMap, name: company-ca}]
