// Which documents concern a service, and where a rule stands in a document.

const BY_SELECTOR = [
  "AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication", "RateLimit", "Sidecar",
  "Telemetry", "TrafficExtension", "WasmPlugin",
];
/** Of these kinds only the most specific document applies. */
const EXCLUSIVE = ["PeerAuthentication", "Sidecar"];
const SCOPES = ["selects it", "whole namespace", "whole mesh"];
const GATEWAY_API = "gateway.networking.k8s.io";
const ROUTE_KINDS = ["HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute"];
export const ROUTES_ITS_CALLS = "routes its calls";

/** @typedef {{namespace: string, name: string, fqdn: string, isGateway: boolean, labels: Record<string, string>[]}} Subject */
/** @typedef {{document: MeshDocument, why: string}} Concern */

/** Two APIs have a kind Gateway, and weft knows one of them by another name. @param {MeshDocument} d */
export function kindOf(d) {
  return d.kind === "Gateway" && d.apiVersion?.startsWith(`${GATEWAY_API}/`) ? "KubernetesGateway" : d.kind;
}

/** @param {MeshDocument} d @returns {DocumentName} */
export function nameOfDocument(d) {
  return { kind: kindOf(d), namespace: d.metadata.namespace, name: d.metadata.name };
}

/** "KIND NAMESPACE/NAME", as findings and steps have it. @param {string} label @returns {DocumentName | undefined} */
export function parseLabel(label) {
  const [, kind, namespace, name] = label.match(/^(\w+) ([^/]+)\/(.+)$/) ?? [];
  return kind ? { kind, namespace, name } : undefined;
}

/** The rule that a hop's `policy` names; rules count from 1. @param {string} policy */
export function parsePolicy(policy) {
  const [, namespace, name, rule] = policy.match(/ns\[(.+?)\]-policy\[(.+?)\]-rule\[(\d+)\]/) ?? [];
  return name ? { document: `AuthorizationPolicy ${namespace}/${name}`, rule: Number(rule) + 1 } : undefined;
}

/** A rule of a policy in an agent's text. */
export const POLICY_NAME = /((?:rbac_access_denied_matched_policy\[)?ns\[[^\]]+\]-policy\[[^\]]+\]-rule\[\d+\]\]?)/;

/** An agent's text, with the rules of policies named as the console does. @param {string} text */
export function namePolicies(text) {
  return text.split(POLICY_NAME).map((part) => {
    const policy = parsePolicy(part);
    return policy ? `${policy.document}, rule ${policy.rule}` : part;
  }).join("");
}

/** Agents call a rule of an HTTPRoute or a GRPCRoute NAMESPACE.NAME.INDEX. Rules count from 1. @param {string} rule */
export function parseRouteRule(rule) {
  const [, namespace, name, index] = rule.match(/^([^.]+)\.(.+)\.(\d+)$/) ?? [];
  return name ? { namespace, name, rule: Number(index) + 1 } : undefined;
}

/** The place of such a rule, if one of the documents has it. @param {string} rule @param {MeshDocument[]} all */
export function findRouteRule(rule, all) {
  const wanted = parseRouteRule(rule);
  const d = wanted && all.find(({ kind, metadata }) => ["HTTPRoute", "GRPCRoute"].includes(kind) && metadata.namespace === wanted.namespace && metadata.name === wanted.name);
  return d && { document: `${d.kind} ${wanted.namespace}/${wanted.name}`, rule: wanted.rule };
}

/** The conditions of a document of the Gateway API, with those of its listeners or parents. @param {Conditioned} status @returns {Condition[]} */
export function conditionsOf({ conditions = [], listeners = [], parents = [] }) {
  return [...conditions, ...[...listeners, ...parents].flatMap(conditionsOf)];
}

/** The service that a hop names, if it is one of the mesh. @param {string} name @returns {Party | undefined} */
export function parseService(name) {
  const [, service, namespace] = name.match(/^([^.]+)\.([^.]+)\.svc\./) ?? [];
  return service ? { kind: "service", namespace, name: service } : undefined;
}

/** @param {string} host as `d` has it @param {MeshDocument} d @param {Subject} s */
function namesService(host, d, s) {
  if (host.startsWith("*")) return s.fqdn.endsWith(host.slice(1));
  return host === s.fqdn || (!host.includes(".") && host === s.name && d.metadata.namespace === s.namespace);
}

/** @param {Record<string, string>} wanted @param {Subject} s */
function selects(wanted, s) {
  return s.labels.some((labels) => Object.entries(wanted).every(([name, value]) => labels[name] === value));
}

/**
 * Does a reference name the service, or a Gateway of the Gateway API that it serves?
 * @param {{kind?: string, name: string, namespace?: string}} ref @param {MeshDocument} d @param {Subject} s
 */
function refersTo({ kind, name, namespace }, d, s) {
  if (kind === "Hostname") return namesService(name, d, s);
  if ((namespace ?? d.metadata.namespace) !== s.namespace || (kind === "Gateway") !== s.isGateway) return false;
  return s.isGateway ? selects({ [`${GATEWAY_API}/gateway-name`]: name }, s) : name === s.name;
}

/** @param {MeshDocument} d @param {Subject} s */
function attachmentOf(d, s) {
  const { parentRefs = [], rules = [] } = d.spec ?? {};
  if (parentRefs.some((/** @type {Party} */ p) => refersTo({ ...p, kind: p.kind ?? "Gateway" }, d, s))) return s.isGateway ? "routes at it" : ROUTES_ITS_CALLS;
  const backends = [...rules].flatMap((rule) => rule.backendRefs ?? []);
  return backends.some((backend) => refersTo(backend, d, s)) ? "leads to it" : "";
}

/** @param {MeshDocument} d @param {Subject} s @param {string} rootNamespace */
function scopeOf(d, s, rootNamespace) {
  const isLocal = d.metadata.namespace === s.namespace;
  const wanted = d.spec?.selector?.matchLabels ?? d.spec?.workloadSelector?.labels ?? {};
  const targets = d.spec?.targetRefs ?? (d.spec?.targetRef ? [d.spec.targetRef] : []);
  if (!isLocal && d.metadata.namespace !== rootNamespace) return "";
  if (targets.length > 0) return isLocal && targets.some((/** @type {Party} */ t) => refersTo(t, d, s)) ? SCOPES[0] : "";
  if (Object.keys(wanted).length > 0) return selects(wanted, s) ? SCOPES[0] : "";
  return isLocal ? SCOPES[1] : SCOPES[2];
}

/** @param {MeshDocument} d @param {Subject} s @param {string[]} gateways NAMESPACE/NAME of those that select it */
function routeOf(d, s, gateways) {
  const { hosts = [], gateways: bound = ["mesh"], http = [], tcp = [], tls = [] } = d.spec ?? {};
  const full = bound.map((/** @type {string} */ g) => (g.includes("/") ? g : `${d.metadata.namespace}/${g}`));
  if (s.isGateway) return gateways.some((g) => full.includes(g)) ? "routes at it" : "";
  if (bound.includes("mesh") && hosts.some((/** @type {string} */ host) => namesService(host, d, s))) return ROUTES_ITS_CALLS;
  const routes = [...http, ...tcp, ...tls].flatMap((rule) => rule.route ?? []);
  return routes.some((route) => namesService(route.destination?.host ?? "", d, s)) ? "leads to it" : "";
}

/** @param {MeshDocument[]} all @param {Subject} s @param {string} rootNamespace @returns {Concern[]} */
export function documentsOf(all, s, rootNamespace) {
  const gateways = all.filter((d) => s.isGateway && kindOf(d) === "Gateway" && selects(d.spec?.selector ?? {}, s));
  const gatewayNames = gateways.map((d) => `${d.metadata.namespace}/${d.metadata.name}`);
  /** @param {MeshDocument} d */
  const why = (d) => {
    if (gateways.includes(d)) return "opens its ports";
    if (kindOf(d) === "KubernetesGateway") return refersTo({ kind: "Gateway", name: d.metadata.name }, d, s) ? "opens its ports" : "";
    if (ROUTE_KINDS.includes(d.kind)) return attachmentOf(d, s);
    if (d.kind === "VirtualService") return routeOf(d, s, gatewayNames);
    if (d.kind === "DestinationRule") return namesService(d.spec?.host ?? "", d, s) ? "sets how it is called" : "";
    if (d.kind === "ServiceEntry") return d.spec?.hosts?.includes(s.fqdn) ? "defines it" : "";
    if (d.kind === "Service") return namesService(d.metadata.name, d, s) ? "defines it" : "";
    return BY_SELECTOR.includes(d.kind) ? scopeOf(d, s, rootNamespace) : "";
  };
  const found = all.map((document) => ({ document, why: why(document) })).filter((concern) => concern.why);
  const yields = (/** @type {Concern} */ c) =>
    EXCLUSIVE.includes(c.document.kind) &&
    found.some((other) => other.document.kind === c.document.kind && SCOPES.indexOf(other.why) < SCOPES.indexOf(c.why));
  return found.map((c) => (yields(c) ? { ...c, why: `${c.why}, unless a more specific one applies` } : c));
}

/** Do PeerAuthentications require mutual TLS on all ports of all instances? @param {MeshDocument[]} all @param {Subject} s @param {string} rootNamespace */
export function isStrict(all, s, rootNamespace) {
  const policies = all.filter((d) => d.kind === "PeerAuthentication");
  const isSet = (/** @type {{mode?: string} | undefined} */ mtls) => mtls?.mode && mtls.mode !== "UNSET";
  return s.labels.length > 0 && s.labels.every((labels) => {
    const specs = SCOPES.flatMap((scope) => policies.filter((d) => scopeOf(d, { ...s, labels: [labels] }, rootNamespace) === scope)).map((d) => d.spec ?? {});
    const modes = [specs.map((spec) => spec.mtls).find(isSet), ...Object.values(specs[0]?.portLevelMtls ?? {}).filter(isSet)];
    return modes.every((mtls) => mtls?.mode === "STRICT");
  });
}

/**
 * The first and last line of a rule, in YAML as the server writes it. Rules and lines count from 1.
 * @param {string} yaml @param {number} rule @returns {[number, number] | undefined}
 */
export function linesOfRule(yaml, rule) {
  const lines = yaml.split("\n");
  const list = lines.findIndex((line) => /^ {2}(rules|http):$/.test(line));
  const starts = [];
  let end = list + 1;
  for (; list >= 0 && lines[end]?.startsWith("    "); end++) {
    if (lines[end].startsWith("    - ")) starts.push(end);
  }
  return rule >= 1 && rule <= starts.length ? [starts[rule - 1] + 1, starts[rule] ?? end] : undefined;
}
