// The map: who calls whom, and how that goes.
import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { isPlaintext, nameOf, requestFilter } from "../lib/flow.js";
import { plural } from "../lib/format.js";
import { go, parameters, setParameters, to } from "../lib/route.js";
import { draw } from "../map/drawing.js";
import { buildGraph, isByNamespace } from "../map/graph.js";
import { layOut } from "../map/layout.js";
import { panel } from "../map/panel.js";
import { badge, button, card, command, empty, header, link, nothingFound, search, searched, table } from "../parts/blocks.js";
import { icon } from "../parts/icons.js";
import { addressOf, edgeBadges, FLOW_COLUMNS, gapNotices, partyLink } from "../parts/traffic.js";

const MOST_PLOTS = 300; // edges
const MOST_DRAWN = 400; // nodes
const MOST_LISTED = 40;
const MOST_CHIPS = 120;
const WIDEST_FITTED = 1700;

/** @type {Column<Call>[]} */
const COLUMNS = [
  { title: "Caller", cell: (edge) => partyLink(edge.from) },
  { title: "Destination", cell: (edge) => partyLink(edge.to) },
  { title: "State", cell: edgeBadges },
  ...FLOW_COLUMNS,
];

/** @param {Party[]} parties @param {(party: Party) => string | undefined} target */
function chips(parties, target) {
  return h("div", { class: "chips padded" },
    parties.slice(0, MOST_CHIPS).map((party) => h("a", { class: "chip", href: target(party) }, icon(party.kind), nameOf(party))),
    parties.length > MOST_CHIPS && h("span", { class: "muted" }, `and ${parties.length - MOST_CHIPS} more; use the search`));
}

/** @param {Party} service */
function focusOn(service) {
  return to.map({ namespace: service.namespace, focus: service.name });
}

/** @param {Call} call */
function failedRequests({ from, to: callee }) {
  return link(to.requests({ service: callee.namespace && requestFilter(callee), caller: from.name, failed: true }), "Requests");
}

/** What the numbers lack, in a few words; empty if nothing. @param {Traffic} traffic */
function gapOf({ silent, silentServers = [], incomplete }) {
  if (silent.length > 0) return `Numbers of ${plural(silent.length, "host")} are missing`;
  return silentServers.length > 0 || incomplete ? "Some numbers are missing" : "";
}

/** @param {GraphEdge[]} edges @param {number} failing @param {string} gap */
function summary(edges, failing, gap) {
  const plain = edges.filter((edge) => isPlaintext(edge)).length;
  return h("div", { class: "actions" },
    failing > 0 ? badge("bad", `${plural(failing, "edge")} failing`) : gap ? badge("plain", "No failure is reported") : badge("good", "No edge is failing"),
    gap && badge("warn", gap),
    plain > 0 && badge("warn", `${plain} in plaintext`, "plaintext"));
}

/** @param {boolean} isEstimated */
function legend(isEstimated) {
  const sample = (/** @type {string} */ kind, /** @type {string} */ text) => h("span", {}, h("i", { class: `sample ${kind}` }), text);
  return h("div", { class: "legend muted" },
    sample("ok", "OK"), sample("failing", "failing or refused"), sample("plaintext", "plaintext"), sample("idle", "idle"),
    h("span", { class: "legend-note" }, `Rate and p95 of the last 15 seconds${isEstimated ? ", estimated from samples" : ""}; plots of the rate in the last hour`));
}

/** @returns {View} */
export function mapView() {
  const { namespace, focus } = parameters();
  const scope = { namespace, focus };
  /** @type {Traffic} */
  let traffic;
  /** @type {ReturnType<typeof buildGraph>} */
  let graph;
  /** @type {{shape: string, layout: Layout} | undefined} */
  let placed;

  /** @param {Graph} part */
  function layoutOf(part) {
    const shape = part.edges.map((edge) => edge.id).join("\n");
    if (placed?.shape !== shape) placed = { shape, layout: layOut(part) };
    return placed.layout;
  }

  function namespaceChoice() {
    const names = [...new Set(traffic.services.map((s) => s.namespace ?? ""))].sort();
    const onchange = (/** @type {{target: HTMLSelectElement}} */ event) => go(to.map({ namespace: event.target.value }));
    return h("select", { "aria-label": "Namespace", onchange },
      h("option", { value: "" }, "All namespaces"), names.map((name) => h("option", { value: name, selected: name === namespace }, name)));
  }

  /** @param {Graph} part the nodes that have edges */
  function canvas(part) {
    if (part.edges.length === 0) {
      return traffic.services.length === 0
        ? empty("map", "The mesh has no service yet", "Create a token, and run weft join with it on a host.", command("weft token create"))
        : empty("map", "No calls in the last hour", "An edge appears a few seconds after the first call.");
    }
    if (part.nodes.length > MOST_DRAWN) {
      return empty("map", `${plural(part.nodes.length, "service")} are too many for one picture`, "Search for one to see it with its neighbours. Failing calls are listed below.");
    }
    const { selected, fit } = parameters();
    const layout = layoutOf(part);
    const fits = fit ? fit === "yes" : layout.width <= WIDEST_FITTED;
    const select = (/** @type {string} */ id) => setParameters({ selected: id === selected ? "" : id });
    return [
      h("div", { class: "card-head" }, summary(graph.edges, graph.failing.length, gapOf(traffic)), button(fits ? "Actual size" : "Fit to width", () => setParameters({ fit: fits ? "no" : "yes" }), "quiet")),
      h("div", { class: "canvas scrolls" }, draw(part, layout, { selected, select }, fits)),
      legend(traffic.estimated),
    ];
  }

  function render() {
    const { selected, q } = parameters();
    const linked = new Set(graph.edges.flatMap((edge) => [edge.from, edge.to]));
    const idle = graph.nodes.filter((node) => !linked.has(node));
    const chosen = [...graph.nodes, ...graph.edges].find((item) => item.id === selected);
    const found = q ? searched(traffic.services, (s) => `${s.name}.${s.namespace}`) : [];
    const isCrowded = graph.edges.length > MOST_LISTED || graph.nodes.some((node) => node.kind === "namespace");
    const rows = graph.edges.slice(0, MOST_LISTED);
    const byNamespace = isByNamespace(traffic, scope);
    const subtitle = focus
      ? [`${focus} with its callers and destinations · `, link(to.map(), "whole mesh")]
      : `${plural(traffic.services.filter((s) => !namespace || s.namespace === namespace).length, "service")}${byNamespace ? ", by namespace" : ""}`;
    const close = () => setParameters({ selected: "" });
    return h("div", { class: "stack", onkeydown: (/** @type {KeyboardEvent} */ event) => event.key === "Escape" && close() },
      header("Map", subtitle, search("Find a service"), namespaceChoice()),
      q && card("Focus on a service", found.length ? chips(found, focusOn) : nothingFound()),
      h("section", { class: "card", "data-key": "canvas", "aria-label": "Map" }, canvas({ nodes: graph.nodes.filter((node) => linked.has(node)), edges: graph.edges })),
      chosen && panel(chosen, close),
      gapNotices(traffic),
      isCrowded && graph.failing.length > 0 &&
        card("Failing calls", table("Failing calls", [...COLUMNS, { title: "Open", cell: failedRequests }], graph.failing)),
      rows.length > 0 && card("Calls", table("Calls", COLUMNS, rows),
        rows.length < graph.edges.length && `${rows.length} of ${graph.edges.length}; focus on a service for the others`),
      idle.length > 0 && card(byNamespace ? "Without calls to other namespaces" : "Without calls in the last hour", chips(idle, addressOf)));
  }

  return {
    title: "Map",
    every: 2000,
    async load() {
      const read = (/** @type {boolean} */ history) => get("/v1/traffic", { namespace, service: focus, history });
      const hadPlots = Boolean(traffic) && traffic.edges.length <= MOST_PLOTS;
      traffic = await read(hadPlots);
      graph = buildGraph(traffic, scope);
      this.every = traffic.edges.length > MOST_PLOTS ? 5000 : hadPlots ? 2000 : 1; // the plots follow the first picture
    },
    render,
  };
}
