#include "mesh/format/finding_codes.h"

#include <stdio.h>

/* clang-format off */
static const struct finding_help codes[] = {
    {FIND_PARSE, "",
     "The text cannot be parsed",
     "The file is not valid YAML, JSON or INI. The finding gives the line and column at which "
     "reading stopped; the mistake may be earlier."},
    {FIND_LIMIT, "",
     "A limit is exceeded",
     "A document or an apply is too large, too deeply nested, or has too many parts. The finding "
     "names the limit. Split the document or the apply."},
    {FIND_DUPLICATE_KEY, "",
     "A key is given twice",
     "A mapping has the same key twice. Remove one of the two."},
    {FIND_ENVELOPE, "",
     "apiVersion, kind or metadata is wrong",
     "The document does not say what it is, or its kind is not known. `weft explain-field` lists "
     "the kinds. `--skip-kinds` skips those that have a meaning only in Kubernetes."},
    {FIND_TYPE, "IST0106",
     "A value has the wrong type",
     "For example, a string is given where a list is expected. `weft explain-field KIND.FIELD` "
     "shows the type of a field."},
    {FIND_UNKNOWN_FIELD, "IST0106",
     "A field is not known",
     "The name is misspelt, or the field is indented to the wrong level. Unknown fields are "
     "never ignored. `weft explain-field KIND` lists the fields."},
    {FIND_REQUIRED, "IST0106",
     "A required field is missing",
     "Add the field that the finding names."},
    {FIND_VALUE, "IST0106 IST0161",
     "A value is not allowed",
     "The value has the right type, but is out of range, malformed, or contradicts another "
     "field. The finding says what is allowed."},
    {FIND_ONEOF, "IST0106",
     "Fields exclude each other",
     "Only one of the fields that the finding names may be given."},
    {FIND_REFERENCE, "IST0101",
     "A subset, Gateway or Credential is missing or in use",
     "A VirtualService names a subset or a Gateway that does not exist, or the change would "
     "remove something that another document uses. Apply the documents together, or change the "
     "one that depends on the other first.\n\n"
     "In `weft lint` this is a warning, because the server may have the missing document."},
    {FIND_CONFLICT, "",
     "The document contradicts another one, or is outdated",
     "At apply, the document has a `resourceVersion`, and somebody has changed it since. Get it "
     "again and repeat the change, or remove `resourceVersion` to overwrite the other change.\n\n"
     "On a host, this is a warning that part of a document was left out in favour of an older "
     "one."},
    {FIND_DUPLICATE, "",
     "A document is given twice",
     "Two documents in one apply have the same kind, namespace and name. Remove or rename one."},
    {FIND_UNSUPPORTED, "",
     "The field has no meaning outside Kubernetes",
     "The finding names the closest alternative."},
    {FIND_NOT_YET, "",
     "The field is not supported yet",
     "The field is valid in Istio. It is refused rather than ignored. Remove it; `weft lint "
     "--allow-not-yet` checks the rest of the document."},
    {FIND_DENIED, "",
     "The document reaches beyond the editor's namespaces",
     "A credential with the role edit changes only the documents of its namespaces, and only so "
     "that they cannot affect others or the hosts themselves. Change the field that the finding "
     "names, or have an administrator apply the document."},
    {FIND_WARNING, "IST0133",
     "Part of a document does not do what it seems to",
     "The finding says which part has no effect, or an unexpected one. It is an error if access "
     "would then be wider than the document says."},
    {FIND_DEPRECATED, "IST0002",
     "A field is deprecated",
     "The field is still accepted. The finding names its replacement."},
    {FIND_UNREACHABLE, "IST0130 IST0131",
     "A rule or match is never reached",
     "The rules of a VirtualService are tried in order, and an earlier one takes every call that "
     "this one would take. Put the more specific rule first, or remove this one."},
    {FIND_INI_LITERAL, "",
     "An INI value contains what looks like syntax",
     "In an INI file, `#` does not start a comment after free text, only double quotes delimit a "
     "string, an indented line without them adds a line break, and a comma does not separate the "
     "elements of a list. Repeat the key for each "
     "element:\n\n"
     "    to.operation.methods = POST\n"
     "    to.operation.methods = DELETE   ; a comment\n\n"
     "If the characters are meant to be part of the value, put it in double quotes."},
    {FIND_NEVER_MATCHES, "",
     "A value never matches",
     "No ordinary call has this value. That is an error where the value would refuse calls: in a "
     "DENY or CUSTOM rule, in a negated field of an ALLOW rule, in a rate limit, and in a route "
     "that refuses. Elsewhere it is a warning.\n\n"
     "Write principals as `cluster.local/ns/NAMESPACE/sa/ACCOUNT`, without `spiffe://`. Write "
     "methods in upper case, paths with a leading slash and without a query, and hosts without a "
     "scheme. In a policy, `*` is a wildcard only once, at the beginning or the end of a value. "
     "Each value is a separate element of the list."},
    {FIND_ANNOTATION, "IST0108",
     "An annotation has no effect",
     "The annotation resembles one that has a meaning but is spelt differently, or it names a "
     "code that does not exist. A policy with a misspelt `istio.io/dry-run` is enforced. "
     "A misspelt annotation that restricts, such as `weft/floor`, is an error."},
    {FIND_ANY_ADDRESS, "IST0134",
     "A ServiceEntry matches every address on a port",
     "An entry with resolution NONE or a wildcard host gets no virtual address. Without "
     "`addresses`, and with a protocol that does not carry a host name, it matches every "
     "connection to that port. With resolution NONE, the port is then open to all destinations, "
     "which is an error under REGISTRY_ONLY.\n\n"
     "List the `addresses`, or use resolution DNS with an exact host name. If the clients speak "
     "TLS or HTTP, declare that protocol."},
    {FIND_POLICY_SKIPPED, "",
     "A skipped policy is attached to something that is served",
     "`--skip-kinds` drops a document whose `targetRefs` or selector names a route, a gateway or a "
     "service, which is then served without that policy. With `all`, the change is refused.\n\n"
     "Replace the policy, for example by an AuthorizationPolicy. If its targets can do without it, "
     "name its kind in `--skip-kinds`."},
    {FIND_NO_EFFECT, "",
     "A setting has no effect",
     "A field of a DestinationRule or VirtualService changes nothing: another field overrides it, "
     "a field that it needs is missing, or it does not fit the ports, the protocol or the number "
     "of endpoints of the service. The warning gives the reason and a remedy.\n\n"
     "Ports and endpoints change as hosts join and leave, so `weft analyze` may report a setting "
     "that `weft apply` did not."},
    {FIND_NO_WORKLOAD, "IST0101 IST0127",
     "A selector matches no workload",
     "No registered workload has the labels of the selector, or the namespace has no workloads. "
     "The document has no effect: a policy that was meant to protect a service leaves it open.\n\n"
     "Check the labels and the namespace. A service has the label `app=NAME` unless its file in "
     "services.d says otherwise. The warning is expected if the workload's host has not joined "
     "yet."},
    {FIND_NO_TARGET, "IST0101",
     "A target, delegate or route does not exist",
     "A policy's `targetRefs`, a rule's `delegate` or a limit's `route` names something that is "
     "not there, so that part has no effect. Targets must be in the policy's namespace. Select a "
     "gateway by its labels."},
    {FIND_UNKNOWN_HOST, "IST0101 IST0174",
     "A host is not known",
     "No registered service, Service or ServiceEntry has this name, or it is not exported to the "
     "document's namespace. A short name refers to the namespace of the document, and a name "
     "with a dot is not expanded: write `NAME.NAMESPACE.svc.cluster.local` for a service in "
     "another namespace. A host outside the mesh needs a ServiceEntry, without which a rule "
     "that refuses or encrypts its calls is an error."},
    {FIND_DESTINATION_PORT, "IST0101 IST0112",
     "The port of a destination is missing or ambiguous",
     "The service does not have the port, or it has several and the destination names none. In "
     "the second case a request goes to the port that the caller addressed, and fails if the "
     "service lacks it. Set `port.number` to a port of the service."},
    {FIND_EMPTY_SUBSET, "IST0173",
     "A subset has no workloads",
     "No workload of the service has the labels of the subset, so requests for it get 503. Check "
     "the labels, or start the new version before routing to it."},
    {FIND_GATEWAY_UNREACHABLE, "IST0162",
     "A gateway cannot be called",
     "Routes can lead to a gateway, such as an egress gateway, only through a Service that "
     "selects it, and only on ports that a Gateway document opens there. In Kubernetes, the "
     "installation of Istio creates that Service. Here, apply it yourself:\n\n"
     "    apiVersion: v1\n"
     "    kind: Service\n"
     "    metadata:\n"
     "      name: istio-egressgateway\n"
     "      namespace: istio-system\n"
     "    spec:\n"
     "      selector:\n"
     "        istio: egressgateway\n"
     "      ports:\n"
     "      - name: http\n"
     "        port: 80\n"
     "      - name: tls\n"
     "        port: 443"},
    {FIND_UNKNOWN_CALLER, "IST0101",
     "A policy names a caller that does not exist",
     "No registered workload or WorkloadEntry has this namespace, account or identity. If the "
     "name is misspelt, a DENY rule does not stop the caller that was meant. `weft get services` "
     "lists the accounts. A Namespace or ServiceAccount document declares a name that is not in "
     "use yet. Another trust domain must be in `trustDomainAliases` or `caCertificates` of the "
     "MeshConfig; an unknown one is an error where it would refuse callers of a service."},
    {FIND_NO_PROVIDER, "IST0157",
     "An extension provider is not defined",
     "`extensionProviders` in the MeshConfig has no entry of this name. A CUSTOM policy then "
     "refuses the calls that it matches, and Telemetry sends nothing to the provider."},
    {FIND_NO_CREDENTIAL, "IST0101",
     "A Gateway's Credential is missing",
     "The Credential does not exist, or lacks the certificate or the authorities that the TLS "
     "mode needs. It must be in the namespace of the gateway's workload, which may differ from "
     "that of the Gateway document. The server refuses clients until the Credential is applied."},
    {FIND_HOST_NOT_SERVED, "IST0132",
     "A Gateway admits none of the hosts of a VirtualService",
     "The rules apply at a gateway only for hosts that one of its servers lists. An entry "
     "`NAMESPACE/HOST` also restricts the namespace of the VirtualService. Add the host to the "
     "Gateway, or correct it in the VirtualService. It is an error if a rule refuses requests."},
    {FIND_NO_AUTHENTICATION, "IST0149",
     "A token is tested, but none is verified",
     "Claims and request principals exist only where a RequestAuthentication verifies tokens. "
     "Without one, every request counts as having no token. Apply a RequestAuthentication for "
     "the same workloads or gateway. A policy that would refuse by a token is an error without one."},
    {FIND_WORKLOAD_PORT, "",
     "A policy names a port on which no workload listens",
     "Ports in an AuthorizationPolicy and in `portLevelMtls` are those on which the application "
     "listens, not those of its service. A rule for another port has no effect. It is an error "
     "if the rule refuses, and names no port of the selected workloads or gateways, or the "
     "service's port in place of the application's.\n\n"
     "The same holds for `match.ports` of a TrafficExtension or WasmPlugin in mode SERVER. An "
     "extension for HTTP, a RateLimit and a RequestAuthentication also get this code if their "
     "workloads have only TCP ports."},
    {FIND_SUBSETS_BYPASSED, "IST0140",
     "Requests from a gateway bypass a service's subsets",
     "A request is routed once. A gateway's VirtualService that names no subset sends requests "
     "to all versions of the service, even if another VirtualService divides the mesh's own "
     "calls between them. Repeat the subsets and weights in the gateway's rule."},
    {FIND_UNDECLARED_PROTOCOL, "",
     "Requests are read at a port without a declared protocol",
     "Tokens, rate limits and extensions need HTTP that the agent reads. So it closes a connection "
     "that it would relay as TCP if it begins with TLS, a PROXY header or a line that a server "
     "could take for a request. Other protocols pass. An Envoy closes "
     "all connections that are not HTTP.\n\n"
     "Set `protocol` in the service's file in services.d, on every host."},
    {FIND_TLS_REFUSED, "",
     "A DestinationRule turns off the mutual TLS that a service requires",
     "With TLS mode DISABLE, SIMPLE or MUTUAL, callers do not use the mesh's mutual TLS. A "
     "PeerAuthentication in mode STRICT closes their connections. Remove `tls` from the "
     "DestinationRule, or set its mode to ISTIO_MUTUAL."},
    {FIND_HOST_AVOIDS_POLICY, "",
     "A host of a site avoids a policy",
     "A DENY or CUSTOM policy lists a host of the site in `hosts`, but not another one, or it "
     "selects no gateway of the site. All hosts serve the same pages, so extend the policy, first "
     "or in the same change. Until then the change is refused, also with `--force`."},
    {FIND_SITE_LEAVES_POLICY, "",
     "A policy no longer applies to all requests of a site",
     "The change gives a route a gateway, a port or a server name to which the policy does not "
     "apply. Extend the policy, or apply a copy for the new gateway, first or in the same "
     "change. Until then the change is refused."},
    {FIND_NOT_ACCEPTED, "",
     "A parent does not accept a route of the Gateway API",
     "The Gateway or its listener does not exist, its `allowedRoutes` exclude the route's kind or "
     "namespace, or the two have no host name in common. The route has no effect there, and its "
     "status says `Accepted: False`."},
    {FIND_NOT_PERMITTED, "",
     "A backend or certificate of another namespace has no ReferenceGrant",
     "The backend's namespace must consent with a ReferenceGrant from the route's kind and "
     "namespace to the Service. Until then, the backend's share of requests gets status 500 "
     "(UNAVAILABLE for a GRPCRoute), and its share of connections is closed. A listener needs a "
     "grant from Gateway to Secret, and does without the certificate until then."},
    {FIND_ROUTE_CONFLICT, "IST0109",
     "Several VirtualServices have rules for one host",
     "Inside the mesh, the HTTP rules of several VirtualServices are not merged. For each port and "
     "caller, the first that has a rule applies: the one with the narrowest `exportTo`, then the "
     "oldest. Put all rules into one document, or use delegates."},
    {FIND_SELECTOR_CONFLICT, "IST0110 IST0111 IST0159 IST0160",
     "Several documents select one workload, and only one applies",
     "Sidecars, PeerAuthentications and Telemetry documents on the same level are not merged. "
     "The oldest applies and the others are ignored. That is an error if a newer one is "
     "stricter. Change the older document instead, or make the selectors exclude each "
     "other."},
    {FIND_GATEWAY_CONFLICT, "IST0145",
     "Several Gateways claim the same port or host",
     "If Gateways use one port of a gateway with different protocols, or have the same TLS host "
     "on it, only the oldest server applies. Without TLS, the rules of both are merged, and "
     "those of the older VirtualService come first. Declare each host in one Gateway, and bind "
     "all its VirtualServices to that one."},
    {FIND_ENTRY_CONFLICT, "IST0177",
     "Several definitions of one host disagree",
     "ServiceEntries of one namespace and host are merged only if they agree on resolution, "
     "exportTo, labels and selector, and each port has the protocol of its oldest definition. An "
     "entry adds to a registered service only if it is MESH_INTERNAL and STATIC. Merge the "
     "entries, or make them agree."},
};
/* clang-format on */

const struct finding_help *finding_code_at(size_t i)
{
    return i < COUNT(codes) ? &codes[i] : NULL;
}

static bool is_named(const struct finding_help *h, struct str name)
{
    struct str rest = str_from(h->istio), other;
    char own[16];

    while (str_next(&rest, ' ', &other)) {
        if (other.n && str_eq_nocase(other, name))
            return true;
    }
    (void)snprintf(own, sizeof(own), "WEFT%d", (int)h->code); /* it fits */
    return str_eq_nocase(str_from(own), name);
}

const struct finding_help *finding_code_find(struct str name, const struct finding_help *after)
{
    for (const struct finding_help *h = after ? after + 1 : codes; h < codes + COUNT(codes); h++) {
        if (is_named(h, name))
            return h;
    }
    return NULL;
}

bool finding_code_find_unknown(struct str list, struct str *name)
{
    struct str item;

    while (list.n && str_next(&list, ',', &item)) {
        if (!finding_code_find(str_trim(item), NULL)) {
            *name = str_trim(item);
            return true;
        }
    }
    return false;
}

bool finding_code_is_listed(enum finding_code code, struct str list)
{
    const struct finding_help *h = codes;
    struct str name;

    while (h < codes + COUNT(codes) && h->code != code)
        h++;
    while (h < codes + COUNT(codes) && str_next(&list, ',', &name)) {
        if (is_named(h, str_trim(name)))
            return true;
    }
    return false;
}
