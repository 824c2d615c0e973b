// Draws a graph at the places of its layout. Nodes and labels are buttons that select.
import { svg } from "../lib/dom.js";
import { describeLoad, isPlaintext, judge, nameOf } from "../lib/flow.js";
import { cut, plural } from "../lib/format.js";
import { icon } from "../parts/icons.js";
import { sparkline } from "../parts/plot.js";
import { healthOf } from "../parts/traffic.js";
import { LABEL, STYLES } from "./layout.js";

/** What the server calls all that the caller may not read. */
const OTHER_NAMESPACES = "other namespaces";

/** @typedef {{selected?: string, select(id: string): void}} Selection */

/** @param {string} id @param {Point} center @param {{width: number, height: number}} size @param {Selection} selection */
function asButton(id, center, size, selection) {
  return {
    "data-key": id,
    transform: `translate(${center.x - size.width / 2} ${center.y - size.height / 2})`,
    role: "button",
    tabindex: 0,
    "aria-pressed": String(selection.selected === id),
    onclick: () => selection.select(id),
    onkeydown(/** @type {KeyboardEvent} */ event) {
      if (event.key !== "Enter" && event.key !== " ") return;
      event.preventDefault();
      selection.select(id);
    },
  };
}

/** @param {GraphNode} node @returns {[Tone, string]} */
export function captionOf(node) {
  /** @type {Record<string, string>} */
  const kinds = { address: "outside the mesh", unknown: "not a service", host: "host" };
  const [tone, health] = healthOf(node);
  const place = node.isForeign ? `${node.namespace} · ` : "";
  if (node.kind === "namespace") {
    if (node.failing > 0) return ["bad", `${plural(node.failing, "edge")} failing`];
    return node.serving === node.instances ? ["plain", plural(node.members ?? 0, "service")] : ["warn", health];
  }
  if (node.kind === "zone") return node.failing > 0 ? ["bad", "calls fail here"] : node.instances ? [tone, health] : ["plain", "other hosts"];
  if (node.name === OTHER_NAMESPACES) return ["plain", "hidden from your role"];
  if (node.kind in kinds) return ["plain", kinds[node.kind]];
  return tone === "good" ? [tone, `${node.kind === "gateway" ? "gateway · " : place}${health}`] : [tone, health];
}

/** @param {GraphNode} node @param {Point} center @param {MapStyle} style @param {Selection} selection @param {boolean} isRemote it has nothing to do with the selection */
function drawNode(node, center, style, selection, isRemote) {
  const [tone, caption] = captionOf(node);
  const isTroubled = tone === "bad" || tone === "warn";
  const classes = ["node", node.kind, tone, node.failing > 0 && (node.isVictim ? "victim" : "failed"), isRemote && "remote"];
  const whole = `${nameOf(node)}, ${caption}`;
  const shown = style === STYLES.compact ? [cut(nameOf(node), 16)] : [cut(node.name, 14), cut(caption, 24)];
  // Voice control finds a button by the words that it shows.
  const label = whole.startsWith(shown.join(", ")) ? whole : `${whole}: ${shown.join(", ")}`;
  const attributes = { ...asButton(node.id, center, style.node, selection), class: classes.filter(Boolean).join(" "), "aria-label": label };
  if (style === STYLES.compact) {
    return svg("g", attributes, svg("title", {}, whole), svg("rect", { class: "box", ...style.node, rx: 5 }), svg("text", { class: "short", x: 6, y: 15.5 }, shown[0]));
  }
  return svg("g", attributes,
    svg("title", {}, nameOf(node)),
    svg("rect", { class: "box", ...style.node, rx: 10 }),
    svg("rect", { class: "tile", x: 10, y: 10, width: 24, height: 24, rx: 6 }),
    icon(node.kind, { x: 14, y: 14 }),
    svg("text", { class: "name", x: 42, y: 27 }, shown[0]),
    svg("g", { class: "caption" },
      isTroubled && icon(tone, { x: 10, y: 38 }),
      svg("text", { x: isTroubled ? 30 : 11, y: 50 }, shown[1])));
}

/** @param {GraphEdge} edge */
function classOf(edge) {
  const { state, tone } = judge(edge.flow);
  return `${state}${tone === "warn" ? " suspect" : ""}${isPlaintext(edge) ? " plaintext" : ""}${state === "ok" && tone === "plain" ? " unread" : ""}`;
}

/** @param {GraphEdge} edge @param {Point} center @param {Selection} selection */
function drawLabel(edge, center, selection) {
  const { state, tone, text, brief = text } = judge(edge.flow);
  const { timeline } = edge.flow.total;
  const [mark, words] = tone === "bad" || tone === "warn" ? [state === "refused" ? state : tone, brief] : isPlaintext(edge) ? ["plaintext", "plaintext"] : [];
  // The visible words keep their order, for voice control.
  const description = [...new Set([`${nameOf(edge.from)} calls ${nameOf(edge.to)}: ${describeLoad(edge.flow)}`, words, text, isPlaintext(edge) && "plaintext"])];
  const plotBox = mark ? { x: 9, y: 36, width: LABEL.width - 18, height: 8 } : { x: 9, y: 25, width: LABEL.width - 18, height: 17 };
  const top = timeline ? 0 : 5;
  return svg("g", { ...asButton(edge.id, center, LABEL, selection), class: `label ${classOf(edge)}`, "aria-label": description.filter(Boolean).join(", ") },
    svg("rect", { class: "box", ...LABEL, rx: 8 }),
    svg("text", { x: 9, y: mark ? 16 + top : timeline ? 18 : 29 }, describeLoad(edge.flow)),
    mark && svg("g", { class: "mark" }, icon(mark, { x: 7, y: 19 + top }), svg("text", { x: 26, y: 31 + top }, words)),
    sparkline(timeline, plotBox));
}

function arrows() {
  const arrow = (/** @type {string} */ name) =>
    svg("marker", { id: `arrow-${name}`, class: `arrow ${name}`, viewBox: "0 0 8 8", refX: 1, refY: 4, markerWidth: 8, markerHeight: 8, markerUnits: "userSpaceOnUse", orient: "auto" },
      svg("path", { d: "M0 0L8 4L0 8z" }));
  return svg("defs", {}, ["ok", "idle", "failing", "refused", "waiting", "plaintext", "unread"].map(arrow));
}

/** @param {GraphEdge} edge @param {string | undefined} selected */
function isChosen(edge, selected) {
  return [edge.id, edge.from.id, edge.to.id].includes(selected ?? "");
}

/** @param {GraphEdge} edge @param {string} path @param {Point | undefined} offset @param {string | undefined} selected */
function drawLine(edge, path, offset, selected) {
  const { state, tone } = judge(edge.flow);
  const arrow = tone === "warn" || (state === "ok" && isPlaintext(edge)) ? "plaintext" : state === "ok" && tone === "plain" ? "unread" : state;
  const transform = offset && `translate(${offset.x} ${offset.y})`;
  return svg("path", { d: path, transform, class: `edge ${classOf(edge)}${isChosen(edge, selected) ? " chosen" : ""}`, "marker-end": `url(#arrow-${arrow})` });
}

/** @param {Graph} graph @param {Layout} layout @param {Selection} selection @param {import("../lib/dom.js").Attributes} frame the size and the part in view */
export function draw(graph, layout, selection, frame) {
  const { style } = layout;
  const near = new Set(graph.edges.filter((edge) => isChosen(edge, selection.selected)).flatMap((edge) => [edge.from, edge.to]));
  const placed = graph.edges.flatMap((edge) => {
    const place = layout.edges.get(edge.id);
    return place ? [{ edge, ...place }] : [];
  });
  const buttons = [
    ...graph.nodes.flatMap((node) => {
      const at = layout.nodes.get(node.id);
      return at ? [{ at, element: drawNode(node, at, style, selection, style.isDense && near.size > 0 && !near.has(node)) }] : [];
    }),
    ...placed.flatMap(({ edge, label }) => (label ? [{ at: label, element: drawLabel(edge, label, selection) }] : [])),
  ];
  // The edges of a dense map overlap, so those that matter are drawn in front.
  const isInFront = (/** @type {GraphEdge} */ edge) => style.isDense && (judge(edge.flow).tone === "bad" || isChosen(edge, selection.selected));
  const lines = (/** @type {boolean} */ inFront) =>
    svg("g", {}, placed.filter(({ edge }) => isInFront(edge) === inFront).map(({ edge, path, offset }) => drawLine(edge, path, offset, selection.selected)));
  return svg("svg", { ...frame, role: "group", "aria-label": "Map of the calls", class: `map${style.isDense ? " dense" : ""}` },
    arrows(),
    lines(false),
    svg("g", {}, buttons.sort((a, b) => a.at.x - b.at.x || a.at.y - b.at.y).map(({ element }) => element)),
    lines(true));
}
