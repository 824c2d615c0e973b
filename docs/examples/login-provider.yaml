# Lets gateways ask oauth2-proxy, which is the service "login", whether a request may pass.
apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec:
  extensionProviders:
  - name: staff
    envoyExtAuthzHttp:
      service: login.default.svc.cluster.local
      port: 4180
      # Without a prefix, oauth2-proxy would allow its own paths, such as /ping and /robots.txt.
      pathPrefix: /check
      includeAdditionalHeadersInCheck:
        x-auth-request-redirect: "https://%REQ(:authority)%%REQ(:path)%"
      includeRequestHeadersInCheck: [authorization, cookie, accept, x-forwarded-proto]
      headersToUpstreamOnAllow: [x-auth-request-user, x-auth-request-email]
      headersToDownstreamOnAllow: [set-cookie]
      headersToDownstreamOnDeny: [content-type, set-cookie]
