// Chooses what the map shows of a mesh: all services, its namespaces or zones, one namespace, the
// failing calls, or one service with its neighbours. The order of nodes and edges depends only on their names.
import { groupBy, idOf, isVictim, judge, nameOf, severityOf, sumFlows } from "../lib/flow.js";
import { byText } from "../lib/format.js";

/** A mesh with more services or calls is shown by namespace. */
const MOST_SERVICES = 60;
/** The failing calls are shown with so many destinations of so many causes. */
const MOST_DESTINATIONS = 4;
const MOST_CAUSES = 2;
/** Beyond this, the addresses that call are drawn as one node, and so are unknown names. */
const MOST_STRANGERS = 4;

/** @typedef {{namespace?: string, focus?: string, expanded?: string[]}} Scope `expanded` are the namespaces that show their services */

/** Is it too large to show each call with its numbers? @param {MeshTraffic} traffic @param {Scope} scope */
export function needsGroups({ services, calls }, { namespace, focus }) {
  return !namespace && !focus && Math.max(services.length, calls.length) > MOST_SERVICES;
}

/** Returns a function that gives the node as which a party is drawn. @param {Call[]} calls @param {Scope} scope @param {string | undefined} mode */
function folding(calls, scope, mode) {
  const parties = new Map(calls.flatMap((call) => [call.from, call.to]).map((party) => [idOf(party), party]));
  const byKind = groupBy([...parties.values()], (party) => party.kind);
  const isLarge = mode !== "failing" && parties.size > MOST_SERVICES / 2;
  /** @type {Record<string, string>} */
  const crowds = { address: "addresses", unknown: "unknown names", host: "hosts" };
  return (/** @type {Party} */ party) => {
    if (scope.focus || party.kind === "zone") return party;
    if (party.namespace) {
      const isFolded = (mode === "namespaces" && !scope.expanded?.includes(party.namespace)) || (isLarge && scope.namespace && party.namespace !== scope.namespace);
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

/** Add what the worst causes call, since the fault may lie there without a failed call. @param {Call[]} failing the worst first @param {Call[]} all */
export function withDestinations(failing, all) {
  const causes = [...new Set(failing.map((call) => idOf(call.to)))].slice(0, MOST_CAUSES);
  return [...new Set([...failing, ...causes.flatMap((id) => all.filter((call) => idOf(call.from) === id).slice(0, MOST_DESTINATIONS))])];
}

/** @param {MeshService[]} services @param {Call[]} unfolded @param {Scope} scope @param {string | undefined} mode "failing", "namespaces", "zones" or "all" @returns {Graph} */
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
  for (const call of calls.filter(isFailing)) {
    call.to.failing++;
    call.to.isVictim = (call.to.isVictim ?? true) && isVictim(call.flow);
  }

  const edges = [...groupBy(calls.filter((call) => call.from !== call.to), (call) => `${call.from.id} ${call.to.id}`)].map(([id, group]) => {
    const flow = sumFlows(group.map((call) => call.flow));
    return { id, from: group[0].from, to: group[0].to, flow: group.length > 1 ? { ...flow, failingParts: group.filter(isFailing).length } : flow };
  });
  return { nodes: [...nodes.values()].sort((a, b) => byText(a.id, b.id)), edges: edges.sort((a, b) => byText(a.id, b.id)) };
}
