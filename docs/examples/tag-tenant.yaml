# Copies a tenant's name from the path into a header, and refuses requests to web that have none.
apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: tag-tenant}
spec:
  selector: {matchLabels: {app: web}}
  match: [{mode: SERVER}]
  lua:
    inlineCode: |
      function envoy_on_request(handle)
        local tenant = handle:headers():get(":path"):match("^/t/(%w+)/")
        if not tenant then
          handle:respond({[":status"] = "400"}, "no tenant")
        end
        handle:headers():replace("x-tenant", tenant)
      end
