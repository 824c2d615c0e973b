// Chooses what the map shows of a mesh: all services, its namespaces, one namespace, or one service
// with its neighbours. The order of nodes and edges depends only on their names.
import { groupBy, idOf, judge, nameOf, sumFlows } from "../lib/flow.js";
import { byText } from "../lib/format.js";

/** A larger mesh is shown by namespace. */
export const MOST_SERVICES = 60;
/** Beyond this, the addresses that call are drawn as one node, and so are unknown names. */
const MOST_STRANGERS = 4;

/** @typedef {{namespace?: string, focus?: string}} Scope */

/** @param {Traffic} traffic @param {Scope} scope */
export function isByNamespace({ services }, { namespace, focus }) {
  return !namespace && !focus && services.length > MOST_SERVICES && services.some((s) => s.namespace !== services[0].namespace);
}

/** Returns a function that gives the node as which a party is drawn. @param {Traffic} traffic @param {Scope} scope */
function folding(traffic, scope) {
  const parties = new Map(traffic.edges.flatMap((e) => [e.from, e.to]).map((party) => [idOf(party), party]));
  const byKind = groupBy([...parties.values()], (party) => party.kind);
  const isLarge = parties.size > MOST_SERVICES;
  const byNamespace = isByNamespace(traffic, scope);
  /** @type {Record<string, string>} */
  const crowds = { address: "addresses", unknown: "unknown names", host: "hosts" };
  return (/** @type {Party} */ party) => {
    if (scope.focus) return party;
    if (party.namespace) {
      const isFolded = byNamespace || (isLarge && scope.namespace && party.namespace !== scope.namespace);
      return isFolded ? { kind: "namespace", name: party.namespace } : party;
    }
    const most = party.kind === "host" ? MOST_SERVICES / 2 : MOST_STRANGERS;
    return (byKind.get(party.kind)?.length ?? 0) > most ? { kind: "unknown", name: crowds[party.kind] } : party;
  };
}

/** These are judged service by service: in the sum of a namespace they would not show. @param {Traffic} traffic @returns {Call[]} */
function failingCalls({ edges }) {
  return [...groupBy(edges, (edge) => `${idOf(edge.from)} ${idOf(edge.to)}`)]
    .map(([id, group]) => ({ id, from: group[0].from, to: group[0].to, flow: sumFlows(group) }))
    .filter((call) => judge(call.flow).tone === "bad")
    .sort((a, b) => byText(a.id, b.id));
}

/** @param {Traffic} traffic for this scope @param {Scope} scope @returns {Graph & {failing: Call[]}} */
export function buildGraph(traffic, scope) {
  const fold = folding(traffic, scope);
  /** @type {Map<string, GraphNode>} */
  const nodes = new Map();
  const nodeOf = (/** @type {Party} */ party) => {
    const { kind, namespace, name } = fold(party);
    const id = idOf({ kind, namespace, name });
    const label = namespace === scope.namespace ? name : nameOf({ kind, namespace, name });
    const node = nodes.get(id) ?? { id, kind, namespace, name, label, failing: 0, flow: sumFlows([]) };
    nodes.set(id, node);
    return node;
  };

  const calls = traffic.edges.map((flow) => ({ from: nodeOf(flow.from), to: nodeOf(flow.to), flow }));
  for (const service of traffic.services) {
    const isInScope = (!scope.namespace || service.namespace === scope.namespace) && (!scope.focus || service.name === scope.focus);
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

  const failing = failingCalls(traffic);
  for (const call of failing) nodeOf(call.to).failing++;

  const edges = [...groupBy(calls.filter((call) => call.from !== call.to), (call) => `${call.from.id} ${call.to.id}`)].map(
    ([id, group]) => ({ id, from: group[0].from, to: group[0].to, flow: sumFlows(group.map((call) => call.flow)) }),
  );
  return { nodes: [...nodes.values()].sort((a, b) => byText(a.id, b.id)), edges: edges.sort((a, b) => byText(a.id, b.id)), failing };
}
