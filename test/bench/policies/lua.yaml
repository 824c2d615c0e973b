apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: bench, namespace: default}
spec:
  lua:
    inlineCode: |
      function envoy_on_request(handle)
        local headers = handle:headers()
        headers:add("x-tenant", headers:get(":path"):match("^/(%w*)"))
      end
      function envoy_on_response(handle)
        handle:headers():add("x-seen", "lua")
      end
