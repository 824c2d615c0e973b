// Chooses what the map shows of a mesh: all services, its namespaces, one namespace, the failing
// calls, or one service with its neighbours. The order of nodes and edges depends only on their names.
import { groupBy, idOf, judge, nameOf, severityOf, sumFlows } from "../lib/flow.js";
import { byText } from "../lib/format.js";

/** A larger mesh is shown by namespace. */
const MOST_SERVICES = 60;
/** Beyond this, the addresses that call are drawn as one node, and so are unknown names. */
const MOST_STRANGERS = 4;

/** @typedef {{namespace?: string, focus?: string}} Scope */

/** @param {MeshService[]} services @param {Scope} scope */
export function isByNamespace(services, { namespace, focus }) {
  return !namespace && !focus && services.length > MOST_SERVICES && services.some((s) => s.namespace !== services[0].namespace);
}

/** Returns a function that gives the node as which a party is drawn. @param {Call[]} calls @param {Scope} scope @param {string | undefined} mode */
function folding(calls, scope, mode) {
  const parties = new Map(calls.flatMap((call) => [call.from, call.to]).map((party) => [idOf(party), party]));
  const byKind = groupBy([...parties.values()], (party) => party.kind);
  const isLarge = mode !== "failing" && parties.size > MOST_SERVICES / 2;
  /** @type {Record<string, string>} */
  const crowds = { address: "addresses", unknown: "unknown names", host: "hosts" };
  return (/** @type {Party} */ party) => {
    if (scope.focus) return party;
    if (party.namespace) {
      const isFolded = mode === "namespaces" || (isLarge && scope.namespace && party.namespace !== scope.namespace);
      return isFolded ? { kind: "namespace", name: party.namespace } : party;
    }
    const most = party.kind === "host" ? MOST_SERVICES / 2 : MOST_STRANGERS;
    return (byKind.get(party.kind)?.length ?? 0) > most ? { kind: "unknown", name: crowds[party.kind] } : party;
  };
}

/** The calls that fail or deserve a look, the worst first. @param {Call[]} calls */
export function troubledCalls(calls) {
  return calls.filter((call) => ["bad", "warn"].includes(judge(call.flow).tone)).sort((a, b) => severityOf(b.flow) - severityOf(a.flow));
}

/** @param {MeshService[]} services @param {Call[]} unfolded @param {Scope} scope @param {string | undefined} mode "failing", "namespaces" or "all" @returns {Graph} */
export function buildGraph(services, unfolded, scope, mode) {
  const fold = folding(unfolded, scope, mode);
  /** @type {Map<string, GraphNode>} */
  const nodes = new Map();
  const nodeOf = (/** @type {Party} */ party) => {
    const { kind, namespace, name } = fold(party);
    const id = idOf({ kind, namespace, name });
    const node = nodes.get(id) ?? { id, kind, namespace, name, failing: 0, flow: sumFlows([]), isForeign: nameOf({ kind, namespace, name }) !== name && namespace !== scope.namespace };
    nodes.set(id, node);
    return node;
  };

  const calls = unfolded.map(({ from, to, flow }) => ({ from: nodeOf(from), to: nodeOf(to), flow }));
  for (const service of services) {
    const isInScope = mode !== "failing" && (!scope.namespace || service.namespace === scope.namespace) && (!scope.focus || service.name === scope.focus);
    if (!isInScope && !nodes.has(idOf(fold(service)))) continue;
    const node = nodeOf(service);
    node.instances = (node.instances ?? 0) + service.instances;
    node.serving = (node.serving ?? 0) + service.serving;
    node.members = (node.members ?? 0) + 1;
  }

  // A node shows the calls that it gets, or else those that it makes.
  const made = groupBy(calls, (call) => call.from.id);
  const received = groupBy(calls, (call) => call.to.id);
  for (const node of nodes.values()) {
    node.flow = sumFlows((received.get(node.id) ?? made.get(node.id) ?? []).map((call) => call.flow));
  }

  // Calls are judged one by one, because a failing one would not show in the sum of a namespace.
  const isFailing = (/** @type {{flow: Flow}} */ call) => judge(call.flow).tone === "bad";
  for (const call of calls.filter(isFailing)) call.to.failing++;

  const edges = [...groupBy(calls.filter((call) => call.from !== call.to), (call) => `${call.from.id} ${call.to.id}`)].map(([id, group]) => {
    const flow = sumFlows(group.map((call) => call.flow));
    return { id, from: group[0].from, to: group[0].to, flow: group.length > 1 ? { ...flow, failingParts: group.filter(isFailing).length } : flow };
  });
  return { nodes: [...nodes.values()].sort((a, b) => byText(a.id, b.id)), edges: edges.sort((a, b) => byText(a.id, b.id)) };
}
