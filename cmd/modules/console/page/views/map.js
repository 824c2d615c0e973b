// The first screen: what needs attention, and the map of who calls whom.
import { h } from "../lib/dom.js";
import { isPlaintext, judge, nameOf, severityOf } from "../lib/flow.js";
import { plural } from "../lib/format.js";
import { problemsOf } from "../lib/problems.js";
import { currentRange } from "../lib/range.js";
import { go, page, parameters, setParameters, to } from "../lib/route.js";
import { isAdmin, readablePart } from "../lib/session.js";
import { loadStatus } from "../lib/status.js";
import { countsFilter, loadCounts, loadTraffic } from "../lib/traffic.js";
import { attention, causesIn, isUrgent } from "../map/attention.js";
import { Camera } from "../map/camera.js";
import { draw } from "../map/drawing.js";
import { buildGraph, needsGroups, troubledCalls, withDestinations } from "../map/graph.js";
import { pack } from "../map/pack.js";
import { expandedNamespaces, panel } from "../map/panel.js";
import { loadPlaces, loadZoneCalls } from "../map/zones.js";
import { badge, card, command, empty, header, iconButton, link, nothingFound, search, searched, table, tabs } from "../parts/blocks.js";
import { icon } from "../parts/icons.js";
import { coverage, periodLabel, rangeChoice } from "../parts/period.js";
import { addressOf, flowColumns, gapNotices, namespaceChoice, partyLink, stateColumn } from "../parts/traffic.js";

const MOST_PLOTS = 120; // edges
const MOST_DRAWN = 400; // nodes
const MOST_CHIPS = 120;
const FIRST_CALLS = 15;
/** A map with more calls opens with the failing ones alone, if there are any. */
const MOST_IN_VIEW = 16;
const STATUS_MS = 15000;
/** @type {Record<string, string>} */
const GROUPED = { namespaces: ", by namespace", zones: ", by zone" };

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

/** What the numbers lack, in a few words; empty if nothing. @param {MeshTraffic} traffic */
function gapOf({ silent, silentServers = [], incomplete }) {
  if (silent.length > 0) return `Numbers of ${plural(silent.length, "host")} are missing`;
  return silentServers.length > 0 || incomplete ? "Some numbers are missing" : "";
}

/** @param {MeshTraffic} traffic @param {Call[]} troubled @param {import("../map/graph.js").Scope} scope */
function summary(traffic, troubled, scope) {
  const incidents = causesIn(traffic, scope).filter((finding) => finding.active || !traffic.range.isLive).length;
  const failing = troubled.filter((call) => judge(call.flow).tone === "bad").length;
  const plain = traffic.calls.filter((call) => isPlaintext(call)).length;
  const gap = gapOf(traffic);
  return h("div", { class: "actions" },
    failing > 0 && badge("bad", `${plural(failing, "edge")} failing`),
    troubled.length > failing && badge("warn", `${plural(troubled.length - failing, "edge")} to look at`),
    troubled.length === 0 && (incidents > 0 ? badge("warn", plural(incidents, "incident")) : gap ? badge("plain", "No failure is reported") : badge("good", traffic.range.isLive ? "No edge is failing" : "No edge failed")),
    gap && badge("warn", gap),
    plain > 0 && badge("warn", `${plain} in plaintext`, "plaintext"));
}

/** @param {MeshTraffic} traffic @param {MapStyle} style @param {string | undefined} mode */
function legend({ range, period }, style, mode) {
  const sample = (/** @type {string} */ kind, /** @type {string} */ text) => h("span", {}, h("i", { class: `sample ${kind}` }), text);
  const note = () => {
    if (style.isDense) return "Most calls go from left to right. Select a box to see its calls.";
    if (mode === "zones" && range.isLive) return "State, rate and p99 of the last minute";
    return [range.isLive ? "State, rate and p95 of the last 15 seconds; plots of " : "State, mean rate, p99 and plots of ", periodLabel(period)];
  };
  return h("div", { class: "legend muted" },
    sample("ok", "OK"), sample("ok unread", "TCP, content not judged"), sample("failing", "failing"), sample("ok suspect", "to look at"), sample("plaintext", "plaintext"), sample("idle", "idle"),
    h("span", { class: "legend-note" }, note()));
}

/** @param {MeshTraffic} traffic */
function callsCard({ calls, range, period }) {
  const rows = searched(calls, (call) => `${nameOf(call.from)} ${nameOf(call.to)}`)
    .toSorted((a, b) => severityOf(b.flow) - severityOf(a.flow) || b.flow.total.calls - a.flow.total.calls);
  /** @type {Column<Call>[]} */
  const columns = [
    { title: "Caller", cell: (call) => partyLink(call.from), order: (call) => nameOf(call.from) },
    { title: "Destination", cell: (call) => partyLink(call.to), order: (call) => nameOf(call.to) },
    stateColumn(range),
    ...flowColumns(rows, range),
  ];
  return rows.length > 0 && card("Calls", table("Calls", columns, rows, (call) => call.id, FIRST_CALLS), periodLabel(period));
}

/** @returns {View} */
export function mapView() {
  const { namespace, focus } = parameters();
  const [scope, range, camera] = [{ namespace, focus }, currentRange(), new Camera()];
  /** @type {MeshTraffic} */
  let traffic;
  /** @type {Problem[]} */
  let problems = [];
  /** The plots of the selection, which a large map does not have. @type {{id: string, total?: Totals} | undefined} */
  let detail;
  /** @type {{shape: string, layout: Layout} | undefined} */
  let placed;
  /** @type {import("../map/zones.js").Places | undefined} */
  let places;
  /** @type {Call[]} */
  let zoneCalls = [];

  /** @param {Graph} part */
  function layoutOf(part) {
    const shape = part.edges.map((edge) => edge.id).join("\n");
    if (placed?.shape !== shape) placed = { shape, layout: pack(part, innerWidth > innerHeight) };
    return placed.layout;
  }

  /** The graph that the address chooses. */
  function chosenGraph() {
    const troubled = troubledCalls(traffic.calls);
    const failing = troubled.filter((call) => judge(call.flow).tone === "bad");
    const isLarge = !focus && traffic.calls.length > MOST_IN_VIEW;
    const { show = isLarge && failing.length > 0 ? "failing" : "namespaces" } = parameters();
    const choices = /** @type {[string, string][]} */ ([
      isLarge && troubled.length > 0 && ["failing", "Failing"],
      needsGroups(traffic, scope) && new Set(traffic.services.map((s) => s.namespace)).size > 1 && ["namespaces", "Namespaces"],
      ["all", "All services"],
      places && places.zones.length > 1 && ["zones", "Zones"],
    ].filter(Boolean));
    const mode = choices.some(([value]) => value === show) ? show : choices.find(([value]) => value !== "failing")?.[0];
    if (mode === "zones") return { troubled, choices, mode, graph: buildGraph(places?.zones ?? [], zoneCalls, scope, mode) };
    const calls = mode !== "failing" ? traffic.calls : withDestinations(failing.length > 0 ? failing : troubled, traffic.calls);
    return { troubled, choices, mode, graph: buildGraph(traffic.services, calls, { ...scope, expanded: expandedNamespaces() }, mode) };
  }

  /** @param {Graph} graph */
  function selectionOf(graph) {
    return [...graph.nodes, ...graph.edges].find((item) => item.id === parameters().selected);
  }

  async function loadDetail() {
    const chosen = selectionOf(chosenGraph().graph);
    if (!chosen || chosen.flow.total.timeline) return;
    const isCalled = (/** @type {GraphNode} */ node) => traffic.calls.some((call) => call.to.name === node.name && call.to.namespace === node.namespace);
    const ends = "from" in chosen ? { caller: chosen.from, service: chosen.to } : isCalled(chosen) ? { service: chosen } : { caller: chosen };
    if (Object.values(ends).some((node) => ["namespace", "zone", "unknown"].includes(node.kind))) return;
    const counts = await loadCounts(range, Object.fromEntries(Object.entries(ends).map(([end, node]) => [end, countsFilter(node)])), traffic.findings);
    detail = { id: chosen.id, total: counts.rows[0] };
  }

  /** @param {string} id */
  function select(id) {
    if (camera.isDragging()) return;
    setParameters({ selected: id === parameters().selected ? "" : id });
    page.reload();
  }

  /** @param {Graph} part the nodes that have edges @param {string | undefined} mode */
  function canvas(part, mode) {
    if (part.edges.length === 0) {
      if (traffic.services.length === 0) return empty("map", `There is no service in ${readablePart()} yet`, "A host joins with a token and weft join.", isAdmin() && command("weft token create"));
      return empty("map", traffic.calls.length ? `No calls between ${mode === "zones" ? "zones" : "namespaces"}` : "No calls in this range", "An edge appears a few seconds after the first call.");
    }
    if (part.nodes.length > MOST_DRAWN) {
      return empty("map", `${plural(part.nodes.length, "service")} are too many for one picture`, "Choose a namespace, or search for a service to see it with its neighbours.");
    }
    const layout = layoutOf(part);
    return [
      h("div", { class: "canvas", tabindex: 0, role: "group", "aria-label": "Map; plus and minus zoom, the arrow keys pan", ...camera.handlers() },
        draw(part, layout, { selected: parameters().selected, select }, camera.attributes(layout))),
      legend(traffic, layout.style, mode),
    ];
  }

  function render() {
    const { troubled, choices, mode, graph } = chosenGraph();
    const linked = new Set(graph.edges.flatMap((edge) => [edge.from, edge.to]));
    const idle = graph.nodes.filter((node) => !linked.has(node));
    const chosen = selectionOf(graph);
    const { q } = parameters();
    const found = q ? searched(traffic.services, (s) => `${s.name}.${s.namespace}`) : [];
    const subject = focus
      ? [`${focus} with its callers and destinations · `, link(to.map(), "whole mesh")]
      : `${plural(traffic.services.filter((s) => !namespace || s.namespace === namespace).length, "service")}${GROUPED[mode ?? ""] ?? ""}`;
    const close = () => {
      const origin = document.querySelector(".map [aria-pressed=true]");
      if (origin instanceof SVGElement && document.querySelector(".panel:focus-within")) origin.focus();
      setParameters({ selected: "" });
    };
    const show = (/** @type {string} */ value) => {
      camera.frame = undefined;
      setParameters({ show: value, selected: "" });
      if (value === "zones") page.reload();
    };
    const ownProblems = focus || namespace || !range.isLive ? [] : problems;
    const cards = attention(traffic, troubled, ownProblems, scope);
    const comesFirst = isUrgent(traffic, troubled, ownProblems, scope);
    return h("div", { class: "stack", onkeydown: (/** @type {KeyboardEvent} */ event) => event.key === "Escape" && close() },
      header("Map", [subject, " · ", coverage(range, traffic.period)], rangeChoice(range), search("Find a service"),
        namespaceChoice(traffic.services, (name) => go(to.map({ namespace: name })))),
      q && card("Focus on a service", found.length ? chips(found, focusOn) : nothingFound()),
      comesFirst && cards,
      h("section", { class: "card", "data-key": "canvas", "data-mode": mode, "aria-label": "Map" },
        traffic.calls.length > 0 && h("div", { class: "card-head" }, summary(traffic, troubled, scope),
          h("div", { class: "actions tight" }, choices.length > 1 && tabs("Shown on the map", choices, mode, show),
            iconButton("Zoom out", "minus", () => camera.zoom(-1)), iconButton("Zoom in", "plus", () => camera.zoom(1)), iconButton("Show the whole map", "fit", () => camera.fit()))),
        canvas({ nodes: [...linked].sort((a, b) => (a.id < b.id ? -1 : 1)), edges: graph.edges }, mode)),
      !comesFirst && cards,
      chosen && panel(chosen, (detail?.id === chosen.id && detail.total) || chosen.flow.total, traffic.period, close),
      gapNotices(traffic),
      callsCard(traffic),
      idle.length > 0 && card(mode && mode in GROUPED ? `Without calls to other ${mode}` : "Without calls in this range", chips(idle, addressOf)));
  }

  return {
    title: "Map",
    every: 2000,
    async load() {
      /** @type {MeshState} */
      let status;
      [traffic, status] = await Promise.all([loadTraffic(range, scope, MOST_PLOTS), loadStatus(STATUS_MS)]);
      problems = problemsOf(status).filter((problem) => problem.tone === "bad");
      if (!namespace && !focus) places = await loadPlaces();
      if (places && parameters().show === "zones") zoneCalls = await loadZoneCalls(places, range);
      await loadDetail();
      this.every = !range.isLive ? 30000 : traffic.calls.length > MOST_PLOTS || range.seconds > 3600 ? 5000 : 2000;
    },
    render,
  };
}
